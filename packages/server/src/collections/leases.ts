/**
 * Leases over RPC, for the tables and handles of queues, job queues and tuple spaces. Here a *lease* is one item, job
 * or tuple that a client holds under its session while it handles it. If the session ends, the item goes back.
 *
 * The client names each lease by an id, asks for it until a server answers, and tells a server how it has ended. The
 * file begins with these calls, and goes on with the client's side: `acquire`, and `remoteHandlers`, which runs the
 * user's handlers.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import {
  describeCause,
  exitWithinGrace,
  failIfInterruptedByItself,
  failUnlessGone,
  messageOf,
  Owner,
  RemoteFailure,
  runWhileLeased,
  SessionLost,
  shorten,
  type Restore
} from "@weft/domain/internal/client"
import { StoreError } from "@weft/domain/StoreError"
import { hasCode, isOutage, isStoreFailure } from "@weft/domain/internal/errors"
import { steadyMillis } from "../client/callTimeouts.ts"
import { type ClientSession, UnderSession } from "../client/ClientSession.ts"
import { beginWait, patiently } from "../client/patiently.ts"
import { Remote, currentRemote } from "../client/Remote.ts"
import type { CallId } from "../protocol/calls/callId.ts"
import { hasNoSession } from "../protocol/calls/sessionHeaders.ts"
import { isOfUnreadableResult } from "../protocol/protocolError.ts"
import { omittable, type Wire } from "../protocol/Wire.ts"
import type { Call } from "./Kind.ts"
import { RequestId } from "./locks/fields.ts"

type Calling<A> = Effect.Effect<A, StoreError, Remote>

/** The Schema of a result that the queue does not keep. It sends `null` in the place of any value. */
export const Dropped = Schema.Null.pipe(
  Schema.decodeTo(Schema.Unknown, {
    decode: SchemaGetter.succeed(undefined),
    encode: SchemaGetter.transform(() => null)
  })
)

/** The options of the call that waits for a lease. A copy of that call gets the same item. */
export const leasing = { runs: "standalone", right: "write" } as const

/** The call that ends a lease. Everybody may give an item back. To acknowledge it, or to count a failure, needs the right. */
export const endCall = <B>(
  end: (id: CallId, exit: Exit.Exit<B, unknown> | undefined) => Effect.Effect<boolean, StoreError, any>,
  result: Wire<B>,
  error?: Wire<any>
): Call<{ readonly id: typeof RequestId.Type; readonly end: End<B> }, boolean, never> => ({
  mode: "read",
  payload: { id: RequestId, end: endOf(result, error) },
  success: Schema.Boolean,
  run: ({ end: how, id }, { permit }) =>
    how._tag === "Succeeded" || how._tag === "Failed" ? permit(end(id, toExit(how))) : end(id, toExit(how)),
  right: "own",
  isUpkeep: true
})

/**
 * The call that ends a lease with a success, for a caller that must know the outcome. As a write, it stores its result. So
 * a copy of it gets that result even after the end of the session, which `end` can't tell from a lost lease.
 */
export const acknowledgeCall = <B>(
  acknowledge: (id: CallId, result: B) => Effect.Effect<boolean, StoreError, any>,
  result: Wire<B>
): Call<{ readonly id: typeof RequestId.Type; readonly result: B }, boolean, never> => ({
  mode: "write",
  payload: { id: RequestId, result },
  success: Schema.Boolean,
  run: (p) => acknowledge(p.id, p.result),
  isUpkeep: true
})

/**
 * The error of a handler. A schedule of retries sees it as it is if it has a Schema. Otherwise it sees an `Error` with its
 * `_tag` and message, or a string. `told` is what the store keeps.
 */
const failureFields = {
  name: omittable(Schema.String),
  tag: omittable(Schema.String),
  message: Schema.String,
  told: Schema.Struct({ message: Schema.String, cause: Schema.String, worker: omittable(Schema.String) })
}

/** How a handler has ended. `Cancelled`: it never got the item, or its worker stops. Nothing counts against the item then. */
const endOf = <S extends Schema.Constraint>(result: S, error: Schema.Codec<any, unknown> = Schema.Null) =>
  Schema.Union([
    Schema.TaggedStruct("Succeeded", { result }),
    Schema.TaggedStruct("Failed", { ...failureFields, error: omittable(error) }),
    Schema.TaggedStruct("Interrupted", {}),
    Schema.TaggedStruct("Cancelled", {})
  ])

type End<B> = ReturnType<typeof endOf<Schema.Codec<B>>>["Type"]

/** Most characters of a handler's error that a client sends. The store keeps even fewer. */
const maxMessageLength = 1_000

const toEnd = <B>(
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
const toExit = <B>(end: End<B>): Exit.Exit<B, unknown> | undefined => {
  if (end._tag === "Cancelled") return undefined
  if (end._tag !== "Failed") return end._tag === "Succeeded" ? Exit.succeed(end.result) : Exit.interrupt()
  const { message, tag, name = tag } = end
  const error = end.error ?? (name === undefined ? message : Object.assign(new Error(message), { name, _tag: tag }))
  return Exit.failCause(Cause.annotate(Cause.fail(error), Context.make(RemoteFailure, end.told)))
}

/** The calls of a member that leases its items. */
export interface LeaseCalls<A, B> {
  /** Key of the member's store. */
  readonly store: string | undefined
  /** Waits for an item. `None`: the request has ended without one. */
  readonly take: (id: CallId) => Calling<Option.Option<A>>
  /** Returns whether the item still belonged to the lease. Idempotent. */
  readonly end: (id: CallId, end: End<B>) => Calling<boolean>
  /** Whether an error of a handler fits the Schema that `end` has for it. */
  readonly isTyped?: ((error: unknown) => boolean) | undefined
}

export interface Lease<A, B> {
  readonly item: A
  readonly id: CallId
  readonly session: ClientSession
  /** Runs a call under the session, and retries it in an outage. Returns `ifLost` if the session has ended. */
  readonly call: <C>(call: Calling<C>, ifLost: C) => Effect.Effect<C, StoreError>
  /**
   * Ends the lease. If no server answers for some seconds, that goes on in the background. Returns `false` if the lease
   * is known to be lost. `true` confirms nothing.
   */
  readonly end: (end: End<B>) => Effect.Effect<boolean>
}

const orIfLost = <A, R>(call: Effect.Effect<A, StoreError | SessionLost, R>, result: A) =>
  Effect.catchTag(call, "SessionLost", () => Effect.succeed(result))

/**
 * Whether `end` has failed because of the handler's result or error, which can't be sent or stored. A refused result
 * makes the run a failure. A refused error is sent again, as text only.
 */
const isRefusedResult = (error: StoreError) => !isStoreFailure(error)

/**
 * Whether the error of a cancellation shows that the request holds nothing, so that the session need not end. The
 * server has then also refused the request, as one without this member does.
 */
const holdsNothing = (error: unknown, refusal: StoreError | undefined): boolean =>
  StoreError.is(error) && !error.isRetryable && error.reason._tag === refusal?.reason._tag

/** Waits for an item. Call it in an uninterruptible region, whose `restore` this is. The caller must end the lease. */
export const acquire = <A, B>(calls: LeaseCalls<A, B>, restore: Restore): Calling<Lease<A, B>> =>
  Effect.gen(function* () {
    const remote = yield* currentRemote
    const worker = yield* Owner
    const provided = <C>(call: Calling<C>) => Effect.provideService(call, Remote, remote)
    for (;;) {
      const session = yield* remote.session(calls.store)
      const id = session.requests.next()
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
              return calls.end(id, toEnd<B>(Exit.fail(error), worker))
            }
          )
          const settled = session.settle(
            Effect.tap(provided(sent), () => Effect.sync(() => session.requests.release(id))),
            (error) => hasCode(error, "Dropped") || (how._tag === "Cancelled" && holdsNothing(error, refusal))
          )
          return Effect.map(session.withinGrace(settled), () => {
            const exit = settled.pollUnsafe()
            if (exit === undefined || Exit.isSuccess(exit)) return exit?.value ?? true
            // After a pause, the lease may run out before the response is read. The outcome is unknown then.
            return SessionLost.is(Cause.squash(exit.cause)) && !session.isEndedByStore
          })
        })
      // The response may have waited while the machine slept. A copy of the call gets the item only if it is still ours.
      const take = Effect.filterOrElse(
        beginWait(calls.take(id)),
        () => !session.mayBeOver(),
        () => patiently(calls.take(id))
      )
      const taken = yield* Effect.exit(restore(orIfLost(session.run(take), Option.none())))
      if (Exit.isSuccess(taken) && Option.isSome(taken.value)) {
        // If overload refused this call, the handler would fail, and its work would be done again. So the call is
        // patient.
        const call = <C>(call: Calling<C>, ifLost: C) => orIfLost(session.run(provided(patiently(call))), ifLost)
        return { item: taken.value.value, id, session, call, end }
      }
      yield* end({ _tag: "Cancelled" }, Option.getOrUndefined(Exit.findErrorOption(taken)))
      yield* taken
    }
  }).pipe(
    // The session may fail to open.
    beginWait
  )

/** How long a taker leaves an item that it can't read to others, and the least time between two warnings about that. */
const unreadableMillis = { backoff: 1_000, warning: 10_000 }

/**
 * Like `acquire`, but leaves an item that this client can't read to one of a newer release. The server would give it the
 * same item again, so it waits for as long as that item is the first.
 */
const acquireReadable = <A, B>(calls: LeaseCalls<A, B>): ((restore: Restore) => Calling<Lease<A, B>>) => {
  let warnedMillis = Number.NEGATIVE_INFINITY
  const leave = Effect.fnUntraced(function* ({ message }: StoreError) {
    const now = steadyMillis(yield* Clock.Clock)
    if (now - warnedMillis >= unreadableMillis.warning) {
      warnedMillis = now
      yield* Effect.logWarning(
        `This client cannot read its next job or item, and leaves it for one that can. ${message}`
      )
    }
    yield* Effect.sleep(unreadableMillis.backoff)
  })
  const next = (restore: Restore): Calling<Lease<A, B>> =>
    Effect.catchIf(acquire(calls, restore), isOfUnreadableResult, (error) =>
      Effect.flatMap(restore(leave(error)), () => next(restore))
    )
  return next
}

interface HandleOptions<A, B> {
  /** For how long the handler may go on after its caller is interrupted. */
  readonly graceMillis?: number | undefined
  /** `false` if the store has decided the end of the run already, so that the result needs no confirmation. */
  readonly needsResult?: (lease: Lease<A, B>) => boolean
}

export interface HandlerCalls<A, B> extends LeaseCalls<A, B> {
  /** Returns `false` if the item was removed. Fails if the session has ended. Idempotent while the session lasts. */
  readonly acknowledge: (id: CallId, result: B) => Calling<boolean>
}

type Outcome = "acknowledged" | "removed" | "lost"

/** Acknowledges an item, and waits until a server tells the outcome. Fails with `CommitUnknown` if none can any more. */
const confirm = <A, B>(calls: HandlerCalls<A, B>, { id, session }: Lease<A, B>, result: B): Calling<Outcome> =>
  Effect.flatMap(currentRemote, ({ outages }) => {
    if (session.isLost()) return Effect.succeed("lost")
    let unknown: StoreError | undefined
    // The end of the session must not interrupt the call: its response tells whether the item has gone back.
    const sent = Effect.tapError(Effect.provideService(calls.acknowledge(id, result), UnderSession, session), (error) =>
      Effect.sync(() => {
        if (error.mayHaveTakenEffect) unknown = error
      })
    )
    return Effect.matchEffect(outages.retry(sent, isOutage), {
      onFailure: (error) =>
        unknown === undefined && hasNoSession(error) ? Effect.succeed<Outcome>("lost") : Effect.fail(unknown ?? error),
      onSuccess: (isOurs) => {
        session.requests.release(id)
        return Effect.succeed<Outcome>(isOurs ? "acknowledged" : "removed")
      }
    })
  })

const warnOfItem = (label: string, { leaseMillis }: ClientSession, isLost: boolean) =>
  Effect.logWarning(
    isLost
      ? `${label} lost its lease of ${leaseMillis} ms. What its handler did is not acknowledged, and it will be delivered again. If this happens often, set a longer Sessions.Lease`
      : `${label} was removed while its handler ran. What the handler did is not acknowledged`
  )

/** Runs handlers with the items of a queue or a job queue, as `LeasedHandlers` does where the store is. */
export const remoteHandlers = <A, B>(calls: HandlerCalls<A, B>, labelOf: (item: A) => string) => {
  const take = acquireReadable(calls)
  const end = (lease: Lease<A, B>, exit: Exit.Exit<B, unknown>, isOfWorker: boolean) =>
    Effect.flatMap(Owner, (worker) => {
      const how = toEnd(exit, worker, calls.isTyped)
      return lease.end(isOfWorker && how._tag === "Interrupted" ? { _tag: "Cancelled" } : how)
    })

  /** Returns `false` if the item will be delivered again, although its handler has not failed. */
  const finish = (lease: Lease<A, B>, exit: Exit.Exit<B, unknown>, isOfWorker = false): Effect.Effect<boolean> =>
    Effect.flatMap(end(lease, exit, isOfWorker), (isOurs) => {
      if (isOurs) return Effect.succeed(true)
      const { item, session } = lease
      const isLost = session.isLost()
      const warning = warnOfItem(labelOf(item), session, isLost)
      return Effect.as(warning, !isLost || (Exit.isFailure(exit) && !Exit.hasInterrupts(exit)))
    })

  /** Returns whether the item is gone. After an interruption or an error, `end` takes over, so that the item is not held for ever. */
  const acknowledge = (lease: Lease<A, B>, result: B, restore: Restore): Calling<boolean> =>
    restore(confirm(calls, lease, result)).pipe(
      Effect.onError(() => lease.end({ _tag: "Succeeded", result })),
      Effect.tap((outcome) =>
        outcome === "acknowledged" ? Effect.void : warnOfItem(labelOf(lease.item), lease.session, outcome === "lost")
      ),
      Effect.map((outcome) => outcome !== "lost")
    )

  /**
   * Takes an item and runs `handler`. Ends like the handler, but fails if its result was needed and not confirmed. If the
   * lease was lost, takes the next item.
   */
  const handle = <C extends B, E, R>(
    handler: (lease: Lease<A, B>) => Effect.Effect<C, E, R>,
    { graceMillis, needsResult = () => true }: HandleOptions<A, B>
  ): Effect.Effect<C, E | StoreError, R | Remote> =>
    Effect.uninterruptibleMask(
      Effect.fnUntraced(function* (restore) {
        for (;;) {
          const lease = yield* take(restore)
          const exit = yield* exitWithinGrace(runWhileLeased(lease, handler), graceMillis, restore)
          const ended = yield* failIfInterruptedByItself(lease, exit, restore)
          const isOver = yield* Exit.isSuccess(ended) && needsResult(lease)
            ? acknowledge(lease, ended.value, restore)
            : finish(lease, ended, graceMillis !== undefined)
          if (isOver) return yield* exit
        }
      })
    )

  /** For a worker that repeats this. If you interrupt it, the handler continues. `running` has the fibers of all handlers. */
  const handleNext = <E, R>(
    handler: (lease: Lease<A, B>) => Effect.Effect<B, E, R>,
    running: Set<Fiber.Fiber<unknown, unknown>>
  ): Effect.Effect<void, StoreError, R | Remote> =>
    Effect.uninterruptibleMask(
      Effect.fnUntraced(function* (restore) {
        const lease = yield* take(restore)
        const exit = yield* Effect.exit(runWhileLeased(lease, handler, running))
        // The end travels with the next take. The worker waits for it when it ends.
        const finished = finish(lease, yield* failIfInterruptedByItself(lease, exit, restore), true)
        yield* Effect.forkChild(finished, { startImmediately: true, uninterruptible: true })
      })
    )

  /** Takes an item until the scope closes. If that succeeds, the run has this result. */
  const scoped = (result: B) =>
    Effect.uninterruptibleMask((restore) =>
      Effect.tap(take(restore), (lease) =>
        Effect.addFinalizer((exit) =>
          Exit.isSuccess(exit)
            ? failUnlessGone(acknowledge(lease, result, restore), labelOf(lease.item))
            : finish(lease, Exit.failCause(exit.cause))
        )
      )
    )

  return { handle, handleNext, scoped }
}
