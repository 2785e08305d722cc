/**
 * Queries (`ServerQuery`) over RPC: their types, the call for one result, and the client's handle. Their live results
 * travel as texts in the stream of `liveTable.ts`, and this file decodes them.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import { hasProperty } from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import {
  contentText,
  hasWaited,
  isSameValue,
  mustBeSynchronous,
  runForCaller,
  runSchema,
  type SchemaContext
} from "@weft/domain/internal/client"
import { JsonCodec } from "@weft/domain/internal"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { LiveQuery } from "../../client/live/LiveTypes.ts"
import { withUnchangedParts } from "../../client/live/structuralSharing.ts"
import type { OwnConnection } from "../../client/ownConnection.ts"
import type { Origin } from "../../client/apiIdentity.ts"
import type { Remote } from "../../client/Remote.ts"
import { outdated, signatureOf } from "../../protocol/calls/signatures.ts"
import { valuePrefix } from "../../protocol/live/liveFrames.ts"
import { failuresOf, ServerDefect } from "../../protocol/protocolError.ts"
import { wire, type Wire } from "../../protocol/Wire.ts"
import { type Stub, kind, type KindTypes, type Member, type QueryBody, rpc, type Types } from "../Kind.ts"
import type { Declaration, ServerNeeds } from "./serverFunction.ts"
import { compareCall } from "../signatureTable.ts"
import { argumentsOf } from "../../protocol/calls/payloads.ts"

/** A read-only transaction with a name. Call it for one result. */
export interface Query<in P, out A, out E, out R> {
  /**
   * Runs the query once.
   *
   * - Errors: the declared `error`, or `StoreError`. `Denied` without permission, or if `authorize` returns `false`.
   */
  (payload: P): Effect.Effect<A, E | StoreError, R>
  /**
   * Streams the result, and each later one that differs, as `Tx.live` does. A client's stream continues after a lost
   * connection, on any server, and never emits a result older than the previous one.
   *
   * - Errors: the declared `error`, or `StoreError`. `Denied` without permission, or if `authorize` returns `false`.
   */
  readonly live: (payload: P) => Stream.Stream<A, E | StoreError, R>
}

/** A query on a client. */
export interface RemoteQuery<in P, out A, out E> extends Query<P, A, E, Remote> {
  /** Returns a description of the query with this payload, for `Live.client` to subscribe to. Pure. */
  readonly with: (payload: P) => LiveQuery<A, E>
  readonly "~connection": OwnConnection
}

/** A query on the server, which runs directly on its store. */
export interface ServerQuery<in P, out A, out E, out R> extends Query<P, A, E, R> {
  readonly "~serverQuery": Declaration & QueryBody<any, A, E>
}

const queryTable = <P, A, E>(h: ServerQuery<P, A, E, any>, declaration: Declaration) => {
  const args: Wire<P> = wire(argumentsOf(declaration.payload))
  const value: Wire<A> = wire(declaration.success)
  const error = declaration.error && wire<E>(declaration.error)
  return { call: rpc("read", { args }, value, (p) => h(p.args), { error }) }
}

type QueryTable<P, A, E> = ReturnType<typeof queryTable<P, A, E>>

const isServerDefect: (error: unknown) => boolean = Schema.is(ServerDefect)

const textCodec = <A>(schema: Schema.Constraint) => Schema.fromJsonString(JsonCodec.of(wire<A>(schema)))

/** Returns the JSON of a payload, if its encoder has succeeded without running an effect. */
const textIfKnown = (encoding: Effect.Effect<unknown, unknown, unknown>): string | undefined =>
  Exit.isExit(encoding) && Exit.isSuccess(encoding) ? JSON.stringify(encoding.value) : undefined

/** A counter that gives a unique id to each payload that can't be identified by its JSON or its content. */
const opaquePayloads = /* @__PURE__ */ sharedByCopies("opaquePayloads", () => ({ count: 0 }))

/**
 * Returns a function that makes the `LiveQuery` of a payload: its key, its encoded payload, and how to decode a result.
 * The first character of a result's text tells a value from an error.
 */
const liveQueriesOf = <A, E>({ api, tag }: Origin, { error, name, payload, store, success }: Declaration) => {
  const encode = Schema.encodeUnknownEffect(JsonCodec.of(wire(argumentsOf(payload))))
  const decodeValue = Schema.decodeUnknownEffect(textCodec<A>(success))
  const decodeError = Schema.decodeUnknownEffect(textCodec<E | StoreError>(failuresOf(error)))
  const asyncSchemaError = () =>
    invalidInput(mustBeSynchronous("a live query's payload, result or error", `${tag}.live returns no result`), {
      code: "AsynchronousSchema"
    })
  const unreadable = (exit: Exit.Failure<unknown, unknown>) =>
    Exit.fail(hasWaited(exit) ? asyncSchemaError() : outdated(name, String(Cause.squash(exit.cause))))
  // Subscribers share the payload and the results, which are converted without a caller. If that has needed an effect,
  // each stream converts them again, to find a setting that only its own caller has.
  let hasUsedContext = false
  const run = <B>(effect: Effect.Effect<B, unknown, unknown>, context: SchemaContext) => {
    hasUsedContext ||= !Exit.isExit(effect)
    return runSchema(effect, context)
  }
  const refusalOf = (convert: () => Effect.Effect<unknown, unknown, unknown>, context: SchemaContext) => {
    try {
      return void (hasUsedContext && runForCaller(convert, context, () => `${tag}.live`))
    } catch (error) {
      // The cast is right, because `runForCaller` throws only its refusal.
      return Exit.fail(error as StoreError)
    }
  }
  const decodeIn =
    (context: SchemaContext) =>
    (text: string, earlier?: Exit.Exit<unknown, unknown>): Exit.Exit<A, E | StoreError> => {
      if (text.startsWith(valuePrefix)) {
        const value = run(decodeValue(text.slice(1)), context)
        if (Exit.isFailure(value)) return unreadable(value)
        return Exit.succeed(earlier?._tag === "Success" ? withUnchangedParts(earlier.value, value.value) : value.value)
      }
      const failure = run(decodeError(text.slice(1)), context)
      if (Exit.isFailure(failure)) return unreadable(failure)
      return isServerDefect(failure.value) ? Exit.die(failure.value) : Exit.fail(failure.value)
    }
  return (args: unknown = {}): LiveQuery<A, E> => {
    const encoding = encode(args)
    const encodeWith = memoize((context: SchemaContext) => {
      const encoded = run(encoding, context)
      const text = Exit.isSuccess(encoded) ? JSON.stringify(encoded.value) : String(Cause.squash(encoded.cause))
      const refusal = Exit.isSuccess(encoded)
        ? undefined
        : Exit.fail(hasWaited(encoded) ? asyncSchemaError() : invalidInput(`${tag}.live was not sent: ${text}`))
      return { payload: text, refusal, decode: decodeIn(context) }
    })
    const checkSettings = (context: SchemaContext, text?: string) =>
      refusalOf(
        () => (text ? (text.startsWith(valuePrefix) ? decodeValue : decodeError)(text.slice(1)) : encode(args)),
        context
      )
    // The JSON can't be the key if it needs a client's context, or has a random IV. Each render of a component would
    // have a new key, and subscribe again.
    const [first, second] = [encoding, encode(args)].map(textIfKnown)
    const id =
      (first === second ? first : undefined) ?? contentText(args, "exact") ?? first ?? `#${opaquePayloads.count++}`
    return { key: `${tag} ${id}`, "~request": { store: store.key, tag, api, encodeWith, checkSettings } }
  }
}

const queryHandle = <P, A, E>(
  { connection, send }: Stub<QueryTable<unknown, A, E>>,
  origin: Origin,
  declaration: Declaration
): RemoteQuery<P, A, E> => {
  const liveQuery = liveQueriesOf<A, E>(origin, declaration)
  return Object.assign((args: unknown = {}) => send("call", { args }), {
    with: liveQuery,
    "~connection": connection,
    live: (args: P) =>
      Stream.unwrap(Effect.map(connection, ({ follow }) => follow(liveQuery(args)))).pipe(
        // The server only skips a result whose text is unchanged, but a Schema that encrypts gives a new text each
        // time. So compare the values, too.
        Stream.changesWith((a, b) => isSameValue(a, b, "exact"))
      )
  })
}

export interface QueryKind extends KindTypes {
  readonly types: this["handle"] extends ServerQuery<infer P, infer A, infer E, infer R>
    ? Types<QueryTable<Exclude<P, void>, A, E>, RemoteQuery<P, A, E>, ServerNeeds<R>>
    : never
}

type AnyQuery = ServerQuery<unknown, unknown, unknown, unknown>

/** Makes the member for a query. `local` is the real query. A client does not have it, and never runs the table. */
export const queryMember = (declaration: Declaration, local?: AnyQuery): Member => ({
  name: declaration.name,
  need: "function",
  store: declaration.store,
  table: { ...queryTable(local!, declaration), compare: compareCall() },
  signature: signatureOf("query", declaration),
  query: local?.["~serverQuery"] ?? { ...declaration, body: () => Effect.never },
  client: (stub, origin) => queryHandle(stub, origin, declaration)
})

export const queryKind = /* @__PURE__ */ kind<QueryKind>((local: AnyQuery) =>
  hasProperty(local, "~serverQuery") ? queryMember(local["~serverQuery"], local) : undefined
)
