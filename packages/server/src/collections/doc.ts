/**
 * Documents (`DDoc`) over RPC: the operations of the server, and the handle of a client. A part of a document travels
 * as JSON, together with its path, because its Schema depends on the path.
 */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { Change } from "@weft/domain/Changes"
import type { DDoc } from "@weft/domain/DDoc"
import { DocNode, JsonCodec } from "@weft/domain/internal"
import { InvalidInput, make as storeError, type StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { changeOf } from "../protocol/Wire.ts"
import { rpc, changesPayload, type OperationTable } from "./call.ts"
import type { Listen, Send } from "./Send.ts"
import { ifWritten, retryUntilWritten } from "./retryUntilWritten.ts"

type Path = ReadonlyArray<string>
type AnyDoc = DDoc<any, any>

/** The value of a part on the wire. Without a `value` the part is absent. */
interface PartJson {
  readonly value?: Schema.Json
}

const path = { path: Schema.Array(Schema.String) }
const part = { value: Schema.optionalKey(Schema.Json) }

const invalid = (message: string): StoreError => storeError(new InvalidInput({ message }))

/** Converts the parts of a document to JSON and back. */
class PartCodec {
  readonly #root: DocNode

  constructor(schema: Schema.Constraint) {
    this.#root = new DocNode(schema.ast)
  }

  #codec(keys: Path): Schema.Codec<unknown, Schema.Json, any, any> | undefined {
    const node = keys.reduce<DocNode | undefined>((above, key) => above?.child(key), this.#root)
    return node && JsonCodec.of(node.schema)
  }

  toJson(keys: Path, value: unknown): Effect.Effect<PartJson, StoreError, any> {
    const codec = this.#codec(keys)
    if (value === undefined || codec === undefined) return Effect.succeed({})
    return Effect.mapBoth(Schema.encodeUnknownEffect(codec)(value), {
      onFailure: ({ message }) => invalid(`${keys.join(".")} does not fit its Schema: ${message}. Nothing was written`),
      onSuccess: (json) => ({ value: json })
    })
  }

  fromJson(keys: Path, { value }: PartJson): Effect.Effect<unknown, StoreError, any> {
    const codec = this.#codec(keys)
    if (codec === undefined) return Effect.fail(invalid(`The document has no part ${keys.join(".")}. Nothing was done`))
    if (value === undefined) return Effect.undefined
    return Effect.mapError(Schema.decodeUnknownEffect(codec)(value), ({ message }) =>
      invalid(`${keys.join(".")} does not fit its Schema: ${message}. Nothing was written`)
    )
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

export const docTable = (schema: Schema.Constraint): OperationTable => {
  const parts = new PartCodec(schema)
  /** Runs it with the part of a path, and the value that was sent. */
  const withPart = (
    doc: AnyDoc,
    { path: keys, ...json }: PartJson & { readonly path: Path },
    run: (part: AnyDoc, value: unknown) => Effect.Effect<any, any, any>
  ): Effect.Effect<any, any, any> =>
    Effect.flatMap(parts.fromJson(keys, json), (value) =>
      run(
        keys.reduce((above, key) => above.at(key), doc),
        value
      )
    )
  return {
    get: rpc("read", path, Schema.Struct(part), (h, p) =>
      withPart(h, p, ({ get }) => Effect.flatMap(get, (value) => parts.toJson(p.path, value)))
    ),
    set: rpc("write", { ...path, ...part }, Schema.Void, (h, p) => withPart(h, p, (doc, value) => doc.set(value))),
    // Writes only if the part is still as it was read.
    replace: rpc(
      "write",
      { ...path, ...part, before: Schema.Struct(part) },
      Schema.Boolean,
      (h, { before, ...p }) =>
        withPart(h, p, (doc, value) =>
          Effect.flatMap(doc.get, (now) =>
            Effect.flatMap(parts.toJson(p.path, now), (json) =>
              Equal.equals(json, before)
                ? Effect.as(
                    doc.update(() => value),
                    true
                  )
                : Effect.succeed(false)
            )
          )
        ),
      { transact: true }
    ),
    changes: rpc(
      "feed",
      { ...path, ...changesPayload },
      changeOf(path.path, Schema.Struct(part)),
      (h, { from, path: keys }) =>
        Stream.unwrap(
          withPart(h, { path: keys }, (doc) =>
            Effect.succeed(
              Stream.mapEffect(doc.changes({ from }), (change) =>
                parts.change(change, (at, value) => parts.toJson(at, value))
              )
            )
          )
        )
    )
  }
}

/** `local` is the same part on the server's side, which knows the parts that there are. */
export const docHandle = (
  name: string,
  send: Send,
  listen: Listen,
  schema: Schema.Constraint,
  local: AnyDoc,
  parts = new PartCodec(schema)
): DDoc<any, Remote> => {
  const { path: keys } = local
  const get = send("get", { path: keys }) as Effect.Effect<PartJson, StoreError, Remote>
  const sent = (value: unknown) => Effect.map(parts.toJson(keys, value), (json) => ({ path: keys, ...json }))
  return {
    name,
    path: keys,
    at: (key) => docHandle(name, send, listen, schema, local.at(key), parts),
    get: Effect.flatMap(get, (json) => parts.fromJson(keys, json)),
    set: (value) => Effect.flatMap(sent(value), (payload) => send("set", payload)),
    update: (f) =>
      retryUntilWritten<void>(
        name,
        Effect.gen(function* () {
          const before = yield* get
          const next = yield* sent(f(yield* parts.fromJson(keys, before)))
          return yield* ifWritten(send("replace", { ...next, before }), undefined)
        })
      ),
    changes: (options) =>
      Stream.mapEffect(listen({ path: keys, ...options }), (change) =>
        parts.change(change, (at, json) => parts.fromJson(at, json))
      )
  }
}
