/**
 * The RPCs by which a client ends its leases and takes new ones. All three run an exchange (`LeaseExchange.ts` of
 * `@weft/domain`). `Exchanger.ts` sends them.
 *
 * Each item travels as JSON of its own, and its taker decodes it. So an unreadable item does not spoil the response.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { type Exchange, type Exchanged, JsonCodec } from "@weft/domain/internal"
import {
  closedWithoutDone,
  Decided,
  describeCause,
  messageOf,
  RemoteFailure,
  shorten
} from "@weft/domain/internal/client"
import { isTransient, undecodable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { copyOf } from "../../client/calls/copyOf.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"
import { disputedOutput, unreadableValue } from "../../protocol/protocolError.ts"
import { omittable, wire, type Wire } from "../../protocol/Wire.ts"
import type { Call, ServerCall } from "../Kind.ts"
import { RequestId } from "../locks/fields.ts"

/** The maximum number of ends, and of takes, in one exchange. */
export const maxExchangeItems = 128

/** The maximum number of leases by which a waiting client shows how busy it is. */
export const maxRunningLeases = 8

/** The options of a call that waits for a worker. It needs no stored result. */
export const leasing = { runs: "standalone", permission: "write" } as const

/**
 * The digest of the client's Schema. The server skips the items that this Schema has failed to decode
 * (`SchemaDigest.ts`).
 */
export const schemaDigestField = { schemaDigest: omittable(Schema.Int) }

/** What a worker's `retry` and `onDead` must know of an item or a tuple (`Standing`). */
export const standingField = {
  standing: omittable(Schema.Struct({ crashes: Schema.Int, limit: omittable(Schema.Literals(["set", "default"])) }))
}

/**
 * How a client sends the error of a handler. `failure` is the description that the store keeps. `decision` is that of
 * the client's retry schedule. Without it, the server decides. A job's schedule there gets the error itself if the queue
 * has a Schema for it. Otherwise it gets an `Error` with this `name`, `tag` and `message`, or only the message.
 */
const failureFields = {
  decision: omittable(Schema.Union([Schema.Finite.check(Schema.isGreaterThanOrEqualTo(0)), Schema.Literal("dead")])),
  name: omittable(Schema.String),
  tag: omittable(Schema.String),
  message: Schema.String,
  failure: Schema.Struct({ message: Schema.String, cause: Schema.String, worker: omittable(Schema.String) })
}

/**
 * How a handler has ended. `Cancelled` means that the handler never got the item, or that its worker is stopping. The
 * item then goes back without counting as a delivery. It has a `schemaDigest` if the client could not decode the item.
 * `WithoutDone` means that a scope of `takeLeased` has succeeded without `done`.
 */
const endSchemaOf = <S extends Schema.Constraint>(result: S, error: Schema.Codec<any, unknown> = Schema.Null) =>
  Schema.Union([
    Schema.TaggedStruct("Succeeded", { result }),
    Schema.TaggedStruct("Failed", { ...failureFields, error: omittable(error) }),
    Schema.TaggedStruct("Interrupted", {}),
    Schema.TaggedStruct("WithoutDone", {}),
    Schema.TaggedStruct("Cancelled", schemaDigestField)
  ])

export type End<B> = ReturnType<typeof endSchemaOf<Schema.Codec<B>>>["Type"]

/** The maximum number of characters of a handler's error that a client sends. The store keeps even fewer. */
const maxMessageLength = 1_000

export const encodeExit = <B>(
  exit: Exit.Exit<B, unknown>,
  worker: string | undefined,
  isTyped?: (error: unknown) => boolean
): End<B> => {
  if (Exit.isSuccess(exit)) return { _tag: "Succeeded", result: exit.value }
  const { cause } = exit
  if (Cause.hasInterruptsOnly(cause)) return { _tag: "Interrupted" }
  const error = Cause.squash(cause)
  const text = shorten(messageOf(cause), maxMessageLength)
  const failed = {
    _tag: "Failed",
    tag: Predicate.hasProperty(error, "_tag") ? String(error._tag) : undefined,
    failure: { message: text, cause: describeCause(cause), worker },
    error: cause.reasons.filter(Cause.isFailReason).find(({ error }) => isTyped?.(error))?.error
  } as const
  if (error instanceof Error && text.startsWith(error.name))
    return { ...failed, name: error.name, message: text.slice(error.name.length + 2) }
  // If an object became a string, the server could not notice that its schedule asks for a lost field.
  return { ...failed, name: Predicate.isObject(error) ? (failed.tag ?? "Error") : undefined, message: text }
}

/** Converts the end that a client has sent into the exit of its handler. `undefined` if the take is to be undone. */
const decodeExit = <B>(end: End<B>): Exit.Exit<B, unknown> | undefined => {
  if (end._tag === "Cancelled") return undefined
  if (end._tag === "WithoutDone") return closedWithoutDone
  if (end._tag !== "Failed") return end._tag === "Succeeded" ? Exit.succeed(end.result) : Exit.interrupt()
  const { decision, message, tag, name = tag } = end
  const error = end.error ?? (name === undefined ? message : Object.assign(new Error(message), { name, _tag: tag }))
  const described = Context.make(RemoteFailure, end.failure)
  const all = decision === undefined ? described : Context.add(described, Decided, { decision, error })
  return Exit.failCause(Cause.annotate(Cause.fail(error), all))
}

/** The Schemas of a collection's leases: of an item, and of the end of its handler. */
export interface LeaseSchemas<A, B> {
  readonly item: Wire<A>
  readonly end: Wire<End<B>>
}

export const leaseSchemas = <A, B>(item: Wire<A>, result: Wire<B>, error?: Wire<any>): LeaseSchemas<A, B> => ({
  item,
  end: wire(endSchemaOf(result, error))
})

const codecOf = /* @__PURE__ */ memoize((schema: Wire<any>) => {
  const codec = JsonCodec.of(schema)
  return { decode: Schema.decodeEffect(codec), encode: Schema.encodeEffect(codec) }
})

/** Returns the JSON of an end, unless that is invalid, or its Schema needs an effect. */
export const encodeEnd = <B>(schemas: LeaseSchemas<any, B>, end: End<B>): unknown => {
  const encoded: unknown = Result.getOrUndefined(Result.try(() => codecOf(schemas.end).encode(end)))
  return Exit.isExit(encoded) && Exit.isSuccess(encoded) ? copyOf(encoded.value) : undefined
}

/** A codec that throws counts as one that fails. The result is an `Exit` if the codec has succeeded without an effect. */
const convert = <A>(run: () => Effect.Effect<A, unknown>, errorOf: (why: unknown) => StoreError) =>
  Effect.mapErrorEager(catchDecoderDefect(Result.getOrElse(Result.try(run), Effect.fail), Effect.fail), errorOf)

/** As for any response, the Schema gets the services of the caller, and else those of the client's Layer. */
export const decodeItem = <A>(
  name: string,
  { item }: LeaseSchemas<A, any>,
  json: Schema.Json,
  ofLayer: Context.Context<never>
): Effect.Effect<A, StoreError> => {
  const decoded = convert<A>(
    () => codecOf(item).decode(json),
    (why) => unreadableValue(name, why)
  )
  return Exit.isExit(decoded as unknown)
    ? decoded
    : Effect.updateContext(decoded, (own: Context.Context<never>) => Context.merge(ofLayer, own))
}

export interface Request<B> extends Pick<
  Exchange<B>,
  "fields" | "id" | "isPrefetch" | "keep" | "schemaDigest" | "running" | "want"
> {
  readonly ends: ReadonlyArray<{ readonly lease: string; readonly end: End<B> }>
}

/** The Schema of `NeededFields`. */
export const Needs = Schema.Array(Schema.Tuple([Schema.String, Schema.String]))

/** A lease has an `error` if the server can't read its item. It may have neither field (`Exchanged`). */
const Response = Schema.Struct({
  ended: Schema.Array(Schema.Boolean),
  taken: Schema.Array(
    Schema.Struct({
      lease: Schema.String,
      item: Schema.optionalKey(Schema.Json),
      error: Schema.optionalKey(StoreError),
      needs: Schema.optionalKey(Needs)
    })
  ),
  isFull: Schema.Boolean,
  mayPrefetch: omittable(Schema.Boolean),
  /** For a prefetch: `taken` as one JSON text, unless it has an error. That saves both sides a tenth of their CPU. */
  takenText: omittable(Schema.String)
})
export type Response = typeof Response.Type

export const takenIn = ({ taken, takenText }: Response): Response["taken"] =>
  takenText === undefined ? taken : JSON.parse(takenText)

const responseOf = <A>(
  { findDisputed, name }: ServerCall,
  schemas: LeaseSchemas<A, any>,
  isPrefetch: boolean,
  { ended, isFull = false, mayPrefetch, taken }: Exchanged<A>
) => {
  // The reason may show stored data or a secret of the server, so the client does not get it.
  const unreadable = () => undecodable(`The server can't read or send an item of "${name}"`, { key: name })
  const encode = (value: A) => convert(() => codecOf(schemas.item).encode(value), unreadable)
  const encoded = taken.map(({ item, lease, needs }): Effect.Effect<Response["taken"][number]> => {
    if (item === undefined) return Effect.succeed({ lease })
    return Effect.matchEager(Result.isSuccess(item) ? encode(item.success) : Effect.failSync(unreadable), {
      onFailure: (error) => ({ lease, error }),
      onSuccess: (json) => {
        const disputed = findDisputed?.(schemas.item, json)
        return disputed === undefined
          ? { lease, item: json, ...(needs && { needs }) }
          : { lease, error: disputedOutput(name, disputed) }
      }
    })
  })
  const concurrency = encoded.every(Exit.isExit) ? 1 : "unbounded"
  return Effect.map(Effect.all(encoded, { concurrency }), (all): Response =>
    isPrefetch && all.every(({ error }) => error === undefined)
      ? { ended, isFull, mayPrefetch, taken: [], takenText: JSON.stringify(all) }
      : { ended, isFull, mayPrefetch, taken: all }
  )
}

type Check = NonNullable<Exchange<unknown>["authorize"]>

const isRequeue = ({ end }: Request<unknown>["ends"][number]) => end._tag === "Cancelled" || end._tag === "Interrupted"

/** A second try without the take would fail in the same way. */
const isStoreDown = (error: unknown) =>
  StoreError.is(error) && (error.mayHaveTakenEffect || (isTransient(error) && error.reason._tag === "Unavailable"))

/** Returns the three RPCs of a collection. `fields` say what to take, such as a template. */
export const exchangeTable = <A, B, const F extends Schema.Struct.Fields>(
  schemas: LeaseSchemas<A, B>,
  fields: F,
  exchange: (request: Exchange<B> & Schema.Struct.Type<F>, server: ServerCall) => Effect.Effect<Exchanged<A>, any, any>
): Record<"acknowledge" | "end" | "lease", Call<Request<B> & Schema.Struct.Type<F>, Response, never>> => {
  const count = Schema.Int.check(Schema.isBetween({ minimum: 0, maximum: maxExchangeItems }))
  const ends = Schema.Array(Schema.Struct({ lease: Schema.String, end: schemas.end }))
  const payload = {
    id: RequestId,
    ends: ends.check(Schema.isMaxLength(maxExchangeItems)),
    want: count,
    isPrefetch: omittable(Schema.Boolean),
    keep: omittable(count),
    fields: omittable(Schema.Int),
    running: omittable(Schema.Array(Schema.String).check(Schema.isMaxLength(maxRunningLeases))),
    ...schemaDigestField,
    ...fields
  }
  const run = (p: Request<B> & Schema.Struct.Type<F>, server: ServerCall, overrides: Partial<Exchange<B>>) => {
    const exits = p.ends.map(({ end, lease }) => ({
      lease,
      exit: decodeExit(end),
      schemaDigest: end._tag === "Cancelled" ? end.schemaDigest : undefined
    }))
    const request: Exchange<B> = { ...(p as Request<B>), ends: exits, ...overrides }
    const exchanged = exchange({ ...(p as Schema.Struct.Type<F>), ...request }, server)
    return Effect.flatMap(exchanged, (response) => responseOf(server, schemas, p.isPrefetch === true, response))
  }
  /** Runs an exchange that takes. A wait has been authorized, so it needs `check` only for its permit. */
  const take = (p: Request<B> & Schema.Struct.Type<F>, server: ServerCall, check: Check, isWait = false) =>
    Effect.flatMap(server.permit, (permit) =>
      permit === undefined
        ? run(p, server, isWait ? {} : { authorize: check })
        : run(p, server, { authorize: permit.after(check), isStillAuthorized: permit.isCurrent })
    )
  const common = { payload, success: Response }
  return {
    /** Waits for an item, unless it has ends. The caller's locks fence it. */
    lease: {
      ...common,
      ...leasing,
      mode: "wait",
      run: (p, server) => take(p, server, server.requireWrite([server.name]), p.ends.length === 0 && !p.isPrefetch)
    },
    /**
     * Never waits, and ends its leases even if its take is refused. Requeuing needs no permission. The mode is `read`
     * although it writes, because the receipt makes it idempotent.
     */
    end: {
      ...common,
      mode: "read",
      permission: "own",
      isKeepAlive: true,
      run: (p, server) => {
        const authorize = server.authorize(Effect.void)
        const onlyEnd = () => run(p, server, { want: 0, authorize: p.ends.every(isRequeue) ? undefined : authorize })
        const wouldWait = p.ends.length === 0 && p.keep === undefined && !p.isPrefetch
        if (p.want === 0 || wouldWait || server.isOverloaded()) return onlyEnd()
        return Effect.catchIf(server.asNewWork(take(p, server, authorize)), Predicate.not(isStoreDown), onlyEnd)
      }
    },
    /**
     * Ends leases for callers that must know whether that has worked. It is a `write`, so the server stores its result,
     * and a retry gets that even after the session and its receipts have ended.
     */
    acknowledge: { ...common, mode: "write", isKeepAlive: true, run: (p, server) => run(p, server, { want: 0 }) }
  }
}
