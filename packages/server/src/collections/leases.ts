/**
 * Leases over RPC, for the tables and handles of queues, job queues and tuple spaces. Here a *lease* is one item, job
 * or tuple that a client holds under its session while it handles it. If the session ends, the item is requeued.
 *
 * The client gives each lease an id, retries the request until a server responds, and reports the handler's outcome.
 * The file begins with these calls, and continues with the client's side: `acquire`, and `remoteHandlers`, which runs
 * the user's handlers.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import {
  closedWithoutDone,
  leaseEndedError,
  describeCause,
  exitWithinGrace,
  failIfInterruptedByItself,
  isCausedByLeaseLoss,
  type ItemWorker,
  LeaseLost,
  messageOf,
  leaseLostError,
  Owner,
  RemoteFailure,
  retryUnreadableMillis,
  runItemWorker,
  runWhileLeased,
  SessionLost,
  shorten,
  type SlotLeases,
  type Restore,
  warnWithoutDone
} from "@weft/domain/internal/client"
import { StoreError } from "@weft/domain/StoreError"
import { hasCode, isOutage, isStoreFailure } from "@weft/domain/internal/errors"
import { type ClientSession, UnderSession } from "../client/ClientSession.ts"
import { pinnedTo, type OwnConnection } from "../client/ownConnection.ts"
import { beginWait, retryingInOutages } from "../client/retryingInOutages.ts"
import type { Remote, RemoteShape } from "../client/Remote.ts"
import type { CallId } from "../protocol/calls/callId.ts"
import { hasNoSession, Name } from "../protocol/calls/sessionHeaders.ts"
import { omittable, type Wire } from "../protocol/Wire.ts"
import type { Call } from "./Kind.ts"
import type { Reader } from "./Reader.ts"
import { RequestId } from "./locks/fields.ts"

type RemoteEffect<A> = Effect.Effect<A, StoreError, Remote>

/**
 * Identifies an item, a tuple or a job that a client holds. Put it into the payload of a function that calls
 * `ServerFunction.complete`. Only the user whose client holds the lease can use it. A function gets the id of its job
 * from `ServerFunction.withRun`.
 */
export const LeaseName = Schema.Struct({
  /** The session of the client. */
  session: Name,
  /** The request by which that client took the work. */
  id: RequestId
}).annotate({ isLease: true })

/** What a client adds to the work that it gives to a handler. */
export type WithLease = {
  /** Identifies this lease. Send it to a function that calls `ServerFunction.complete`. */
  readonly lease: typeof LeaseName.Type
}

export const leaseLost = (collection: string, job?: string): LeaseLost => {
  const work = job === undefined ? "The job, item or tuple" : `Job ${JSON.stringify(job)}`
  const message = `${work} of ${JSON.stringify(collection)} no longer belongs to this handler. It was completed, requeued or removed, or its client lost its lease. Nothing was done`
  return new LeaseLost({ id: job, message })
}

/** The Schema of a result that the queue does not keep. It sends `null` in the place of any value. */
export const Dropped = Schema.Null.pipe(
  Schema.decodeTo(Schema.Unknown, {
    decode: SchemaGetter.succeed(undefined),
    encode: SchemaGetter.transform(() => null)
  })
)

/**
 * The options of the call that waits for a lease. It needs no stored result, because a retry finds the same item by the
 * id of the lease.
 */
export const leasing = { runs: "standalone", permission: "write" } as const

/**
 * In the call that waits for a lease: the digest of the client's Schema. The server skips the items that this Schema
 * has failed to decode (`Reader.ts`).
 */
export const readerField = { reader: omittable(Schema.Int) }

/**
 * The payload of the `lease` call of a queue or a job queue. Without an `id`, the client only parks: it waits until
 * there may be an item, and takes none.
 */
export const leaseFields = { id: omittable(RequestId), ...readerField }

/**
 * The call that ends a lease. Reporting a success or a failure needs a permission, but requeuing the item does not. Its
 * mode is `read` although it writes, because it is idempotent and needs no stored result.
 */
export const endCall = <B>(
  end: (
    id: CallId,
    exit: Exit.Exit<B, unknown> | undefined,
    reader?: number
  ) => Effect.Effect<boolean, StoreError, any>,
  result: Wire<B>,
  error?: Wire<any>
): Call<{ readonly id: typeof RequestId.Type; readonly end: End<B> }, boolean, never> => ({
  mode: "read",
  payload: { id: RequestId, end: endSchemaOf(result, error) },
  success: Schema.Boolean,
  run: ({ end: how, id }, { permit }) =>
    how._tag === "Interrupted" || how._tag === "Cancelled"
      ? end(id, decodeExit(how), how._tag === "Cancelled" ? how.reader : undefined)
      : permit(end(id, decodeExit(how))),
  permission: "own",
  isKeepAlive: true
})

/**
 * The call that ends a lease with a success, for a caller that must know whether that has worked. It is a `write`, so
 * the server stores its result, and a retry gets that result even after the session has ended. After the session has
 * ended, a retry of `end` could not tell whether its first copy had worked or the lease was lost.
 */
export const acknowledgeCall = <B>(
  acknowledge: (id: CallId, result: B) => Effect.Effect<boolean, StoreError, any>,
  result: Wire<B>
): Call<{ readonly id: typeof RequestId.Type; readonly result: B }, boolean, never> => ({
  mode: "write",
  payload: { id: RequestId, result },
  success: Schema.Boolean,
  run: (p) => acknowledge(p.id, p.result),
  isKeepAlive: true
})

/**
 * How a client sends the error of a handler. The server needs it for the queue's retry schedule. The schedule gets the
 * error itself if the queue has a Schema for it. Otherwise it gets an `Error` with this `name`, `tag` and `message`, or
 * only the message. `told` is the description of the failure that the store keeps.
 */
const failureFields = {
  name: omittable(Schema.String),
  tag: omittable(Schema.String),
  message: Schema.String,
  told: Schema.Struct({ message: Schema.String, cause: Schema.String, worker: omittable(Schema.String) })
}

/**
 * How a handler has ended. `Cancelled` means that the handler never got the item, or that its worker is stopping. The
 * item then goes back without counting as a delivery. It has a `reader` if the client could not decode the item.
 * `WithoutDone` means that a scope of `takeLeased` has succeeded without `done`.
 */
const endSchemaOf = <S extends Schema.Constraint>(result: S, error: Schema.Codec<any, unknown> = Schema.Null) =>
  Schema.Union([
    Schema.TaggedStruct("Succeeded", { result }),
    Schema.TaggedStruct("Failed", { ...failureFields, error: omittable(error) }),
    Schema.TaggedStruct("Interrupted", {}),
    Schema.TaggedStruct("WithoutDone", {}),
    Schema.TaggedStruct("Cancelled", readerField)
  ])

type End<B> = ReturnType<typeof endSchemaOf<Schema.Codec<B>>>["Type"]

/** The maximum number of characters of a handler's error that a client sends. The store keeps even fewer. */
const maxMessageLength = 1_000

const encodeExit = <B>(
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
    told: { message: text, cause: describeCause(cause), worker },
    error: cause.reasons.filter(Cause.isFailReason).find(({ error }) => isTyped?.(error))?.error
  } as const
  return error instanceof Error && text.startsWith(error.name)
    ? { ...failed, name: error.name, message: text.slice(error.name.length + 2) }
    : { ...failed, message: text }
}

/** Converts the end that a client has sent into the exit of its handler. `undefined` if the take is to be undone. */
const decodeExit = <B>(end: End<B>): Exit.Exit<B, unknown> | undefined => {
  if (end._tag === "Cancelled") return undefined
  if (end._tag === "WithoutDone") return closedWithoutDone
  if (end._tag !== "Failed") return end._tag === "Succeeded" ? Exit.succeed(end.result) : Exit.interrupt()
  const { message, tag, name = tag } = end
  const error = end.error ?? (name === undefined ? message : Object.assign(new Error(message), { name, _tag: tag }))
  return Exit.failCause(Cause.annotate(Cause.fail(error), Context.make(RemoteFailure, end.told)))
}

/** The calls of a member that leases its items. */
export interface LeaseCalls<A, B> {
  readonly connection: OwnConnection
  /** Key of the member's store. */
  readonly store: string | undefined
  /** Waits for an item. `None`: the request has ended without one. */
  readonly take: (id: CallId, reader: number | undefined) => RemoteEffect<Option.Option<A>>
  /**
   * Waits without a session until there may be an item. If this is set, a take that has waited long lets its session
   * close. Tuple spaces don't set it, because their takers would lose their positions in the wait queue.
   */
  readonly park?: ((reader: number | undefined) => RemoteEffect<unknown>) | undefined
  /** If set, a take skips the items that this client can't decode. Otherwise the take fails at such an item. */
  readonly reader?: Reader | undefined
  /** Returns whether the item still belonged to the lease. Idempotent. */
  readonly end: (id: CallId, end: End<B>) => RemoteEffect<boolean>
  /** Whether an error of a handler matches the Schema that `end` has for it. */
  readonly isTyped?: ((error: unknown) => boolean) | undefined
}

export interface HeldLease<A, B> {
  readonly item: A
  readonly id: CallId
  readonly session: ClientSession
  /** The connection that holds it. */
  readonly remote: RemoteShape
  /**
   * `done`: the handler has called `done`, and a server has confirmed it. `ended`: the handler or scope has ended
   * first.
   */
  state?: "done" | "ended"
  /** Frees the series of `id` for reuse by a later request. Call it once a server has ended the lease. Idempotent. */
  readonly release: () => void
  /** Runs a call under the session, and retries it in an outage. Returns `ifLost` if the session has ended. */
  readonly call: <C>(call: RemoteEffect<C>, ifLost: C) => Effect.Effect<C, StoreError>
  /**
   * Ends the lease. Waits some seconds for a server's response, and then leaves the retries to the background. Returns
   * `false` if the lease is known to be lost. `true` does not prove that a server has received the end.
   */
  readonly end: (end: End<B>) => Effect.Effect<boolean>
}

const orIfLost = <A, R>(call: Effect.Effect<A, StoreError | SessionLost, R>, result: A) =>
  Effect.catchTag(call, "SessionLost", () => Effect.succeed(result))

/**
 * Whether `end` has failed because the handler's result or error can't be sent or stored. If it was a result, the
 * client reports the run as failed instead. If it was an error, the client sends it again as text only.
 */
const isRefusedResult = (error: StoreError) => !isStoreFailure(error)

/**
 * Whether a request for a lease is sure to hold nothing, although its cancellation has failed with `error`. That is so
 * if the server has refused the request itself (`refusal`) for the same permanent reason, for example because it does
 * not have this collection. The client then need not end its session to release the item.
 */
const holdsNothing = (error: unknown, refusal: StoreError | undefined): boolean =>
  StoreError.is(error) && !error.isRetryable && error.reason._tag === refusal?.reason._tag

/**
 * The backoff after an item that this client can't decode, if the store could not record that failure. In milliseconds.
 */
const unreadableBackoffMillis = 1_000

/** A take parks after it has waited this many lease durations (`LeaseCalls.park`). */
const maxWaitLeases = 3

/**
 * With a `reader`, a wait skips undecodable items. This times the wait out when these items are due for another try.
 */
const untilReadRetry = <A>(
  reader: number | undefined,
  wait: RemoteEffect<Option.Option<A>>
): RemoteEffect<Option.Option<A>> =>
  reader === undefined ? wait : Effect.map(Effect.timeoutOption(wait, retryUnreadableMillis), Option.flatten)

/** Waits without a session until there may be an item. */
const park = <A, B>(calls: LeaseCalls<A, B>, reader: number | undefined): RemoteEffect<unknown> =>
  untilReadRetry(reader, Effect.asSome(retryingInOutages(calls.connection, calls.park!(reader))))

/**
 * Waits for an item. Call it inside `Effect.uninterruptibleMask`, and pass the `restore` of that mask. The caller must
 * end the lease.
 */
export const acquire = <A, B>(calls: LeaseCalls<A, B>, restore: Restore): RemoteEffect<HeldLease<A, B>> =>
  Effect.gen(function* () {
    const remote = yield* calls.connection
    const worker = yield* Owner
    for (;;) {
      const session = yield* remote.session(calls.store)
      const id = session.requests.next()
      const reader = calls.reader && (yield* calls.reader.current)
      let isReleased = false
      const release = () => {
        if (!isReleased) session.requests.release(id)
        isReleased = true
      }
      const end = (how: End<B>, refusal?: StoreError): Effect.Effect<boolean> =>
        Effect.suspend(() => {
          if (session.isLost()) return Effect.succeed(false)
          const sent = Effect.catchIf(
            calls.end(id, how),
            (error) =>
              (how._tag === "Succeeded" || (how._tag === "Failed" && how.error !== undefined)) &&
              isRefusedResult(error) &&
              !hasNoSession(error),
            (error) => {
              if (how._tag === "Failed") return calls.end(id, { ...how, error: undefined })
              return calls.end(id, encodeExit<B>(Exit.fail(error), worker))
            }
          )
          const settled = session.settle(
            Effect.tap(pinnedTo(remote, sent), () => Effect.sync(release)),
            (error) => hasCode(error, "Dropped") || (how._tag === "Cancelled" && holdsNothing(error, refusal))
          )
          return Effect.map(session.withinGrace(settled), () => {
            const exit = settled.pollUnsafe()
            if (exit === undefined || Exit.isSuccess(exit)) return exit?.value ?? true
            // After a pause of this process, the session may expire here before the response is read. The end may have
            // worked then, so the lease counts as lost only if a server has said that the session is gone.
            return SessionLost.is(Cause.squash(exit.cause)) && !session.isEndedByStore
          })
        })
      // If the machine has slept while the response was waiting, the lease may be over. So in that case ask again with
      // the same id. The server returns the item only if it is still ours.
      const take = Effect.filterOrElse(
        beginWait(calls.connection, calls.take(id, reader)),
        () => !session.mayBeOver(),
        () => retryingInOutages(calls.connection, calls.take(id, reader))
      )
      let mustPark = false
      const parkNow = Effect.sync(() => {
        mustPark = true
        return Option.none<A>()
      })
      const limited =
        calls.park === undefined
          ? take
          : Effect.timeoutOrElse(take, { duration: maxWaitLeases * session.leaseMillis, orElse: () => parkNow })
      const taken = yield* Effect.exit(restore(orIfLost(session.run(untilReadRetry(reader, limited)), Option.none())))
      if (Exit.isSuccess(taken) && Option.isSome(taken.value)) {
        // The handler's calls are retried under overload. Otherwise the handler would fail, and its work would be done
        // again.
        const call = <C>(call: RemoteEffect<C>, ifLost: C) =>
          orIfLost(session.run(pinnedTo(remote, retryingInOutages(calls.connection, call))), ifLost)
        return { item: taken.value.value, id, session, remote, call, end, release }
      }
      // There is no item. Cancel the request, in case a server still has it. Then rethrow its failure, or try again.
      const refusal = Option.getOrUndefined(Exit.findErrorOption(taken))
      if (refusal?.reason._tag === "Undecodable" && calls.reader !== undefined) {
        const wasRecorded = yield* end({ _tag: "Cancelled", reader: yield* calls.reader.noteFailure(refusal) }, refusal)
        if (!wasRecorded) yield* restore(Effect.sleep(unreadableBackoffMillis))
        continue
      }
      yield* end({ _tag: "Cancelled" }, refusal)
      yield* taken
      if (mustPark) yield* restore(park(calls, reader))
    }
  }).pipe(
    // Opening the session may fail in an outage. `beginWait` then retries.
    (self) => beginWait(calls.connection, self)
  )

interface HandleOptions<A, B> {
  /** For how long the handler may continue after its caller is interrupted. */
  readonly graceMillis?: number | undefined
  /**
   * Returns `false` if the lease has ended in the store already, as for a postponed job. The handler's result is then
   * not acknowledged.
   */
  readonly needsResult?: (lease: HeldLease<A, B>) => boolean
}

export interface HandlerCalls<A, B> extends LeaseCalls<A, B> {
  /** Returns `false` if the item was removed. Fails if the session has ended. Idempotent while the session lasts. */
  readonly acknowledge: (id: CallId, result: B) => RemoteEffect<boolean>
  /** Returns the name of an item in messages, with that of its collection. */
  readonly labelOf: (item: A) => string
}

type Outcome = "acknowledged" | "removed" | "lost"

/**
 * Acknowledges an item, and waits until a server tells the outcome. Fails with `CommitUnknown` if a copy may have taken
 * effect, and no server can tell that any more.
 */
const acknowledgeAndWait = <A, B>(
  calls: HandlerCalls<A, B>,
  { id, release, session }: HeldLease<A, B>,
  result: B
): RemoteEffect<Outcome> =>
  Effect.flatMap(calls.connection, ({ outages }) => {
    if (session.isLost()) return Effect.succeed("lost")
    let commitUnknown: StoreError | undefined
    // This sets `UnderSession` instead of using `session.run`, so that the end of the session does not interrupt the
    // call. Only its response tells whether the item was acknowledged or has gone back.
    const sent = Effect.tapError(Effect.provideService(calls.acknowledge(id, result), UnderSession, session), (error) =>
      Effect.sync(() => {
        if (error.mayHaveTakenEffect) commitUnknown = error
      })
    )
    return Effect.matchEffect(outages.retry(sent, isOutage), {
      onFailure: (error): Effect.Effect<Outcome, StoreError> => {
        if (hasCode(error, "Dropped")) return Effect.succeed("removed")
        return commitUnknown === undefined && hasNoSession(error)
          ? Effect.succeed("lost")
          : Effect.fail(commitUnknown ?? error)
      },
      onSuccess: (isStillLeased) => {
        release()
        return Effect.succeed<Outcome>(isStillLeased ? "acknowledged" : "removed")
      }
    })
  })

/** Returns what a handler gets together with its item or tuple: `done`, and the name of the lease. */
export const deliveryOf = <A>(calls: HandlerCalls<A, unknown>, lease: HeldLease<A, unknown>) => {
  const { id, item, remote, session } = lease
  const done = Effect.uninterruptibleMask((restore): Effect.Effect<void, StoreError> => {
    if (lease.state !== undefined) return Effect.fail(leaseEndedError(calls.labelOf(item)))
    // If the caller is interrupted, the removal continues. After an error, the handler or the scope ends the lease.
    const confirmed = Effect.onInterrupt(restore(pinnedTo(remote, acknowledgeAndWait(calls, lease, undefined))), () =>
      lease.end({ _tag: "Succeeded", result: undefined })
    )
    return Effect.flatMap(confirmed, (outcome) => {
      if (outcome === "lost") return Effect.fail(leaseLostError(calls.labelOf(item)))
      lease.state = "done"
      return Effect.void
    })
  })
  return { done, lease: { session: session.id, id } }
}

const warnUnacknowledged = (label: string, { leaseMillis }: ClientSession, isLost: boolean) =>
  Effect.logWarning(
    isLost
      ? `${label} lost its lease of ${leaseMillis} ms. What its handler did is not acknowledged, and it will be delivered again. If this happens often, set a longer Sessions.Lease`
      : `${label} was removed while its handler ran. What the handler did is not acknowledged`
  )

/**
 * Tells a server how the handler has ended, and warns if this client no longer held the item. Returns `false` if the
 * lease was lost and the handler has not failed by itself, in which case the caller takes another item.
 */
const finish = <A, B>(
  calls: HandlerCalls<A, B>,
  lease: HeldLease<A, B>,
  exit: Exit.Exit<B, unknown>,
  isInWorker = false
) =>
  Effect.gen(function* () {
    const { item, session } = lease
    const how = encodeExit(exit, yield* Owner, calls.isTyped)
    if (yield* lease.end(isInWorker && how._tag === "Interrupted" ? { _tag: "Cancelled" } : how)) return true
    const isLost = session.isLost()
    yield* warnUnacknowledged(calls.labelOf(item), session, isLost)
    return !isLost || (Exit.isFailure(exit) && !isCausedByLeaseLoss(exit))
  })

/**
 * Acknowledges an item, and returns `false` if the lease was lost. If the wait for the outcome fails or is interrupted,
 * it falls back to `lease.end`, so that the item is not held forever.
 */
const acknowledge = <A, B>(calls: HandlerCalls<A, B>, lease: HeldLease<A, B>, result: B, restore: Restore) =>
  restore(acknowledgeAndWait(calls, lease, result)).pipe(
    Effect.onError(() => lease.end({ _tag: "Succeeded", result })),
    Effect.tap((outcome) =>
      outcome === "acknowledged"
        ? Effect.void
        : warnUnacknowledged(calls.labelOf(lease.item), lease.session, outcome === "lost")
    ),
    Effect.map((outcome) => outcome !== "lost")
  )

/** Returns the takes and ends of a worker's slots. */
export const slotLeases = <A, B>(calls: HandlerCalls<A, B>): SlotLeases<HeldLease<A, B>, B> => ({
  take: (restore) => acquire(calls, restore),
  end: (lease, exit) => {
    if (lease.state === "done") return Effect.void
    lease.state = "ended"
    return finish(calls, lease, exit, true)
  }
})

/** What a worker needs of its connection. */
export const connectionStateOf = (connection: OwnConnection) => ({
  outages: Effect.map(connection, ({ outages }) => outages),
  isClosing: Effect.match(connection, { onFailure: () => false, onSuccess: ({ outages }) => outages.owner.isClosed() })
})

/** Implements the `worker` of a queue or a tuple space. */
export const runRemoteWorker = <A>(
  collection: { readonly name: string; readonly label: string },
  calls: HandlerCalls<A, unknown>,
  handler: (lease: HeldLease<A, unknown>) => Effect.Effect<unknown, unknown, any>,
  worker: ItemWorker<HeldLease<A, unknown>>
): Effect.Effect<never, StoreError, any> =>
  runItemWorker({ ...collection, ...connectionStateOf(calls.connection), ...slotLeases(calls) }, handler, worker)

/** Runs handlers with items, tuples or jobs, as `LeasedHandlers` does in a process that has the store. */
export const remoteHandlers = <A, B>(calls: HandlerCalls<A, B>) => {
  const take = (restore: Restore) => acquire(calls, restore)

  /**
   * Takes an item and runs `handler`. Ends like the handler, but fails if its result was needed and not confirmed. If the
   * lease was lost, takes the next item.
   */
  const handle = <C extends B, E, R>(
    handler: (lease: HeldLease<A, B>) => Effect.Effect<C, E, R>,
    { graceMillis, needsResult = () => true }: HandleOptions<A, B>
  ): Effect.Effect<C, E | StoreError, R | Remote> =>
    Effect.uninterruptibleMask(
      Effect.fnUntraced(function* (restore) {
        for (;;) {
          const lease = yield* take(restore)
          const exit = yield* exitWithinGrace(runWhileLeased(lease, handler), graceMillis, restore)
          const ended = yield* failIfInterruptedByItself(lease, exit, restore)
          if (lease.state === "done") {
            if (lease.session.isLost() && isCausedByLeaseLoss(exit)) continue
            return yield* exit
          }
          lease.state = "ended"
          const isOver = yield* Exit.isSuccess(ended) && needsResult(lease)
            ? acknowledge(calls, lease, ended.value, restore)
            : finish(calls, lease, ended, graceMillis !== undefined)
          if (isOver) return yield* exit
        }
      })
    )

  /**
   * Takes an item, and holds it until the scope closes. A scope that succeeds without `done` is a failed delivery,
   * unless a function has completed the item. Only the server knows that. `collection` is a name for messages.
   */
  const scoped = (collection: string) =>
    Effect.uninterruptibleMask((restore) =>
      Effect.tap(take(restore), (lease) =>
        Effect.addFinalizer((exit) => {
          if (lease.state === "done") return Effect.void
          lease.state = "ended"
          if (Exit.isFailure(exit)) return finish(calls, lease, exit as Exit.Exit<never, unknown>) // it has no result
          return Effect.flatMap(lease.end({ _tag: "WithoutDone" }), (hasFailed) => {
            if (hasFailed) return warnWithoutDone(lease.remote, collection)
            const { item, session } = lease
            return session.isLost() ? warnUnacknowledged(calls.labelOf(item), session, true) : Effect.void
          })
        })
      )
    )

  return { handle, scoped }
}
