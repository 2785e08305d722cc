/**
 * Documents (`DDoc`) over RPC: the operations of the server, and the handle of a client. A part of a document travels
 * as JSON, together with its path, because its Schema depends on the path.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaIssue from "effect/SchemaIssue"
import * as Stream from "effect/Stream"
import type { Change, Options } from "@weft/domain/Changes"
import type { DDoc } from "@weft/domain/DDoc"
import { JsonCodec } from "@weft/domain/internal"
import { docChildOf, noSuchDocChild, onRealTimers } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../client/Remote.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"
import { disputedInput, disputedOutput, unreadableValue } from "../../protocol/protocolError.ts"
import { changeOf, wire } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import {
  type Stub,
  collectionKind,
  type KindTypes,
  pointRead,
  rpc,
  type ServerCall,
  signed,
  type Types
} from "../Kind.ts"
import { isUnchangedFrom } from "../writes/nondeterministic.ts"
import { readFirst } from "../writes/readFirst.ts"
import { retryUntilWritten } from "../writes/retryUntilWritten.ts"
import { decodeReportingDropped, wouldDrop } from "../writes/sentFields.ts"

type Path = ReadonlyArray<string>
type AnyDoc = DDoc<any, any>

/** The value of a part on the wire. Without a `value` the part is absent. */
interface PartJson {
  readonly value?: Schema.Json
}

interface Located {
  readonly path: Path
  readonly value: unknown
}

const path = { path: Schema.Array(Schema.String) }
const part = { value: Schema.optionalKey(Schema.Json) }

const mismatch =
  (keys: Path) =>
  ({ message }: Schema.SchemaError) =>
    invalidInput(`${keys.join(".") || "The document"} does not match its Schema: ${message}. Nothing was written`)

/** Converts the parts of a document to JSON and back. */
class PartCodec {
  private readonly schema: Schema.Constraint
  private readonly codecs = new WeakMap<SchemaAST.AST, Schema.Codec<unknown, Schema.Json, any, any>>()

  constructor(schema: Schema.Constraint) {
    this.schema = schema
  }

  private astAt(keys: Path): SchemaAST.AST | undefined {
    return keys.reduce<SchemaAST.AST | undefined>((above, key) => above && docChildOf(above, key), this.schema.ast)
  }

  /** Appends a key to a path of the document `name`. Throws `RangeError` if the Schema has no such part. */
  childPath(name: string, keys: Path, key: string): Path {
    const ast = this.astAt(keys)!
    if (docChildOf(ast, key) === undefined) throw noSuchDocChild([JSON.stringify(name), ...keys].join("."), ast, key)
    return [...keys, key]
  }

  private codec(keys: Path): Schema.Codec<unknown, Schema.Json, any, any> | undefined {
    const ast = this.astAt(keys)
    if (ast !== undefined && !this.codecs.has(ast)) this.codecs.set(ast, JsonCodec.of(Schema.make<Schema.Top>(ast)))
    return ast && this.codecs.get(ast)
  }

  toJson(keys: Path, value: unknown): Effect.Effect<PartJson, StoreError, any> {
    const codec = this.codec(keys)
    if (value === undefined || codec === undefined) return Effect.succeed({})
    const encoded = Effect.mapError(Schema.encodeUnknownEffect(codec)(value), mismatch(keys))
    return Effect.map(encoded, (json) => ({ value: json }))
  }

  /**
   * Decodes a part. If the value is about to be stored, pass the name of the document as `writtenTo`. It then fails if
   * decoding would drop a field.
   */
  fromJson(keys: Path, { value }: PartJson, writtenTo?: string): Effect.Effect<unknown, StoreError, any> {
    const codec = this.codec(keys)
    if (codec === undefined)
      return Effect.fail(invalidInput(`The document has no part ${keys.join(".")}. Nothing was done`))
    if (value === undefined) return Effect.undefined
    return Effect.flatMap(Effect.mapError(decodeReportingDropped(codec, value), mismatch(keys)), ({ dropped, value }) =>
      dropped === undefined || writtenTo === undefined ? Effect.succeed(value) : wouldDrop(writtenTo, dropped)
    )
  }

  /** On a server: fails if the caller has another meaning for a `null` in a part (`ServerCall.findDisputed`). */
  requireUndisputed(
    server: ServerCall,
    keys: Path,
    { value }: PartJson,
    errorOf: typeof disputedInput
  ): Effect.Effect<void, StoreError> {
    const disputed = server.findDisputed?.(
      this.schema,
      keys.reduceRight<unknown>((below, key) => ({ [key]: below }), value)
    )
    return disputed === undefined ? Effect.void : Effect.fail(errorOf(server.name, disputed))
  }

  /** On a server: returns the JSON of a part for the caller. */
  forCaller(server: ServerCall, keys: Path, value: unknown): Effect.Effect<PartJson, StoreError, any> {
    const json = this.toJson(keys, value)
    if (server.findDisputed === undefined) return json
    return Effect.tap(json, (part) => this.requireUndisputed(server, keys, part, disputedOutput))
  }

  /** On a client: decodes a part of the document `name` that the server has sent. */
  read(name: string, keys: Path, { value }: PartJson): Effect.Effect<unknown, StoreError, any> {
    if (value === undefined) return Effect.undefined
    // A change may be of a part that only the server's Schema has.
    const codec = this.codec(keys) ?? Schema.Never
    const decoded = catchDecoderDefect(Schema.decodeUnknownEffect(codec)(value), Effect.fail)
    return Effect.mapError(onRealTimers(decoded), (why) => unreadableValue(name, why))
  }

  /** The Schema of a part with its path. Unlike the JSON of a part, it fails on a client that can't read the part. */
  get located() {
    const asIssue = Effect.mapError(({ message }: StoreError) => new SchemaIssue.InvalidValue({ message }))
    type Sent = PartJson & { readonly path: Path }
    const decode = SchemaGetter.transformEffect((sent: Sent) =>
      asIssue(Effect.map(this.fromJson(sent.path, sent), (value) => ({ path: sent.path, value })))
    )
    const encode = SchemaGetter.transformEffect(({ path, value }: Located) =>
      asIssue(Effect.map(this.toJson(path, value), (json): Sent => ({ path, ...json })))
    )
    return wire<Located>(Schema.Struct({ ...path, ...part }).pipe(Schema.decodeTo(Schema.Any, { decode, encode })))
  }

  /** Converts the values of a change. */
  change(
    change: Change<Path, any>,
    convert: (keys: Path, value: any) => Effect.Effect<unknown, StoreError, any>
  ): Effect.Effect<any, StoreError, any> {
    return Effect.gen(function* () {
      if (change._tag === "Gap") return change
      return {
        ...change,
        ...("value" in change ? { value: yield* convert(change.key, change.value) } : {}),
        ...("oldValue" in change ? { oldValue: yield* convert(change.key, change.oldValue) } : {})
      }
    })
  }
}

const keep = (server: ServerCall, doc: AnyDoc, value: unknown, write: AnyDoc["set"], wasRead = false) =>
  server.keeping(
    value,
    (merge) => merge(Effect.map(doc.get, Option.fromUndefinedOr), value, { path: doc.path, wasRead }),
    write
  )

const docTable = (h: AnyDoc, parts: PartCodec) => {
  const partAt = (keys: Path) =>
    // The cast is right: the Schema has the path, so `at` throws only for a key that the store can't hold.
    Effect.try({ try: () => keys.reduce((above, key) => above.at(key), h), catch: (error) => error as StoreError })
  /** Calls `run` with the part at a path, and the value that was sent. Fails if there is no such part. */
  const withPart = <A>(
    sent: PartJson & { readonly path: Path },
    server: ServerCall,
    run: (part: AnyDoc, value: unknown) => Effect.Effect<A, StoreError, any>
  ) =>
    Effect.flatMap(
      Effect.flatMapEager(parts.requireUndisputed(server, sent.path, sent, disputedInput), () =>
        parts.fromJson(sent.path, sent, h.name)
      ),
      (value) => Effect.flatMap(partAt(sent.path), (doc) => run(doc, value))
    )
  const jsonOf = (server: ServerCall, doc: AnyDoc) =>
    Effect.flatMap(doc.get, (value) => parts.forCaller(server, doc.path, value))
  const changesOf = (server: ServerCall, doc: AnyDoc, from: Options["from"]) =>
    Stream.mapEffect(doc.changes({ from }), (change) =>
      parts.change(change, (at, value) => parts.forCaller(server, at, value))
    )
  return {
    get: rpc(
      "read",
      path,
      Schema.Struct(part),
      (p, server) => withPart(p, server, (doc) => jsonOf(server, doc)),
      pointRead
    ),
    set: rpc(
      "write",
      { ...path, ...part },
      Schema.Void,
      (p, server) => withPart(p, server, (doc, value) => keep(server, doc, value, doc.set)),
      signed
    ),
    getAndSet: readFirst(
      rpc("write", { ...path, ...part }, parts.located, (p, server) =>
        withPart(p, server, (doc, value) =>
          doc.getAndSet(value).pipe(
            Effect.tap((old) =>
              server.findDisputed === undefined ? Effect.void : parts.forCaller(server, p.path, old)
            ),
            Effect.map((old) => ({ path: p.path, value: old }))
          )
        )
      ),
      (old) => (old.value === undefined ? [] : [[["value", ...old.path], old.value]])
    ),
    // Writes only if the part is still as it was read.
    replace: rpc(
      "write",
      { ...path, ...part, before: Schema.Struct(part) },
      Schema.Boolean,
      (p, server) =>
        withPart(p, server, (doc, value) => {
          const write = (next: unknown) => doc.update(() => next)
          const isUnchanged = isUnchangedFrom(h.name, p.before, jsonOf(server, doc), (json) =>
            parts.fromJson(doc.path, json)
          )
          return server.replacing(isUnchanged, keep(server, doc, value, write, true))
        }),
      signed
    ),
    changes: changesFeed(
      changeOf(path.path, Schema.Struct(part)),
      (p, server) =>
        Stream.unwrap(withPart({ path: p.path }, server, (doc) => Effect.succeed(changesOf(server, doc, p.from)))),
      path
    )
  }
}

type DocTable = ReturnType<typeof docTable>

/** Makes the client's handle of one part. */
const docHandle = (stub: Stub<DocTable>, keys: Path, parts: PartCodec): DDoc<any, Remote> => {
  const { listen, name, send } = stub
  const get = send("get", { path: keys })
  const sent = (value: unknown) => Effect.map(parts.toJson(keys, value), (json) => ({ path: keys, ...json }))
  return {
    name,
    path: keys,
    at: (key) => docHandle(stub, parts.childPath(name, keys, key), parts),
    get: Effect.flatMap(get, (json) => parts.read(name, keys, json)),
    set: (value) => Effect.flatMap(sent(value), (payload) => send("set", payload)),
    getAndSet: (value) =>
      Effect.flatMap(sent(value), (payload) => Effect.map(send("getAndSet", payload), (old) => old.value)),
    update: (f) =>
      retryUntilWritten(stub, get, (before) =>
        Effect.flatMap(parts.read(name, keys, before), (old) => sent(f(old))).pipe(
          Effect.flatMap((next) => send("replace", { ...next, before }))
        )
      ).pipe(Effect.asVoid),
    changes: (options) =>
      Stream.mapEffect(withoutStart(listen("changes", { path: keys, ...options })), (change) =>
        parts.change(change, (at, json) => parts.read(name, at, json))
      )
  }
}

export interface DocKind extends KindTypes {
  readonly types: this["handle"] extends DDoc<infer A, infer R> ? Types<DocTable, DDoc<A, Remote>, R> : never
}

export const docKind = collectionKind<DocKind>(["DDoc"], (handle, { value }) => {
  const parts = new PartCodec(value!)
  return { table: docTable(handle, parts), client: (stub) => docHandle(stub, [], parts) }
})
