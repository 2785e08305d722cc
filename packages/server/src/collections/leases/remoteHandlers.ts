/**
 * Runs a user's handlers in a client, and ends their leases (`leases.ts`). There are three forms: `process` handles one
 * item, a `worker` handles items until it stops, and `takeLeased` holds an item until its scope closes.
 *
 * The end of a lease has one of three outcomes. It is `acknowledged` if the client still held the item. The item was
 * `removed` if another caller has deleted it meanwhile. It was `lost` if the session has ended, which requeues it.
 *
 * For example, a client calls `mails.process(send)`, and pauses during `send` until its session expires:
 *
 * 1. The store requeues the mail. When the client notices that, it interrupts `send`.
 * 2. The outcome is `lost`, so the client logs a warning.
 * 3. The caller has not asked for that interruption. So `process` takes another mail, and runs `send` again.
 * 4. `send` succeeds. Once a server has acknowledged the mail, `process` returns the result.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import {
  exitWithinGrace,
  failIfInterruptedByItself,
  isCausedByLeaseLoss,
  type ItemWorker,
  leaseEndedError,
  leaseLostError,
  Owner,
  type Restore,
  revokePrefetched,
  runItemWorker,
  runWhileLeased,
  type SlotLeases,
  warnWithoutDone
} from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import type { OwnConnection } from "../../client/ownConnection.ts"
import type { Remote } from "../../client/Remote.ts"
import { acquire, prefetcherOf } from "./acquire.ts"
import type { Outcome } from "./Exchanger.ts"
import { encodeExit, type End } from "./exchanges.ts"
import type { EndWait, HeldLease } from "./HeldLease.ts"
import type { LeaseCalls } from "./leases.ts"

// Decisions ----------------------------------------------------------------------------------------------------------

/** How a form of handler ends its leases. */
interface Form {
  /** The end of an interrupted handler. Neither counts as a delivery, but many `Interrupted` cause a backoff. */
  readonly ifInterrupted: "Interrupted" | "Cancelled"
  readonly wait: EndWait
}

/** A worker, or a `process` with the option `grace`, is interrupted by a shutdown. That is no fault of the item. */
const forms = {
  worker: { ifInterrupted: "Cancelled", wait: "untilStop" },
  processWithGrace: { ifInterrupted: "Cancelled", wait: "grace" },
  processOrScope: { ifInterrupted: "Interrupted", wait: "grace" }
} as const satisfies Record<string, Form>

/** `wasHeld` is the result of `lease.end`. */
const outcomeOf = <A, B>({ session }: HeldLease<A, B>, wasHeld: boolean): Outcome => {
  if (wasHeld) return "acknowledged"
  return session.isLost() ? "lost" : "removed"
}

/**
 * What `process` does after its handler has ended with `exit`. A lost item will be delivered again. So `process`
 * reports no success then, and no failure that the loss has caused. It still reports the handler's own failure.
 */
const nextStep = (outcome: Outcome, exit: Exit.Exit<unknown, unknown>): "return" | "takeAnother" =>
  outcome === "lost" && (Exit.isSuccess(exit) || isCausedByLeaseLoss(exit)) ? "takeAnother" : "return"

// Ending a lease -----------------------------------------------------------------------------------------------------

const warnUnlessAcknowledged = <A, B>(
  calls: LeaseCalls<A, B>,
  { isPrefetched, item, session }: HeldLease<A, B>,
  outcome: Outcome
) => {
  if (outcome === "acknowledged" || (outcome === "removed" && isPrefetched && calls.clearsPrefetched))
    return Effect.void
  const label = calls.labelOf(item)
  return Effect.logWarning(
    outcome === "lost"
      ? `${label} lost its lease of ${session.leaseMillis} ms. What its handler did is not acknowledged, and it will be delivered again. If this happens often, set a longer Sessions.Lease`
      : `${label} was removed while its handler ran. What the handler did is not acknowledged`
  )
}

/** Tells a server how the handler has ended, without insisting on a response. Returns the `nextStep`. */
const finish = <A, B>(calls: LeaseCalls<A, B>, lease: HeldLease<A, B>, exit: Exit.Exit<B, unknown>, form: Form) =>
  Effect.gen(function* () {
    const encoded = encodeExit(exit, yield* Owner, calls.isTyped)
    const decided = encoded._tag === "Failed" ? { ...encoded, decision: lease.decision } : encoded
    const end: End<B> = decided._tag === "Interrupted" ? { _tag: form.ifInterrupted } : decided
    const wasHeld = yield* lease.end(end, form.wait, Exit.isFailure(exit) ? exit.cause : undefined)
    const outcome = outcomeOf(lease, wasHeld)
    yield* warnUnlessAcknowledged(calls, lease, outcome)
    return nextStep(outcome, exit)
  })

/**
 * Tells a server that the handler has succeeded, and waits for the outcome. Returns the `nextStep`. If that wait fails
 * or is interrupted, this falls back to `lease.end`, so that the item is not held forever.
 */
const acknowledge = <A, B>(
  calls: LeaseCalls<A, B>,
  lease: HeldLease<A, B>,
  exit: Exit.Success<B, unknown>,
  restore: Restore
) =>
  restore(lease.acknowledge(exit.value)).pipe(
    Effect.onError(() => lease.end({ _tag: "Succeeded", result: exit.value })),
    Effect.tap((outcome) => warnUnlessAcknowledged(calls, lease, outcome)),
    Effect.map((outcome) => nextStep(outcome, exit))
  )

/**
 * Ends the lease of a scope that has succeeded without `done`. That is a failed delivery, unless a server function
 * has completed the item, which then counts as `removed`. Only the server knows that.
 */
const finishWithoutDone = <A, B>(calls: LeaseCalls<A, B>, lease: HeldLease<A, B>, collection: string) =>
  Effect.flatMap(lease.end({ _tag: "WithoutDone" }), (wasHeld) => {
    if (wasHeld) return warnWithoutDone(lease.exchanger.remote, collection)
    return lease.session.isLost() ? warnUnlessAcknowledged(calls, lease, "lost") : Effect.void
  })

/**
 * Returns what a handler gets together with its item or tuple: the name of the lease, and `done`, which acknowledges
 * the item before the handler ends.
 */
export const deliveryOf = <A>(calls: LeaseCalls<A, unknown>, lease: HeldLease<A, unknown>) => {
  const { grant, item, session } = lease
  const done = Effect.uninterruptibleMask((restore): Effect.Effect<void, StoreError> => {
    if (lease.state !== "held") return Effect.fail(leaseEndedError(calls.labelOf(item)))
    // If the caller is interrupted, the removal continues. After an error, the handler or the scope ends the lease.
    const confirmed = Effect.onInterrupt(restore(lease.acknowledge(undefined)), () =>
      lease.end({ _tag: "Succeeded", result: undefined })
    )
    return Effect.flatMap(confirmed, (outcome) => {
      if (outcome === "lost") return Effect.fail(leaseLostError(calls.labelOf(item)))
      lease.state = "done"
      return Effect.void
    })
  })
  return { done, lease: { session: session.id, id: grant.lease } }
}

// The three forms ----------------------------------------------------------------------------------------------------

/** Returns the takes and ends of a worker's slots. */
export const slotLeases = <A, B>(calls: LeaseCalls<A, B>): SlotLeases<HeldLease<A, B>, B> => ({
  take: (restore, previous) => acquire(calls, restore, previous),
  end: (lease, exit) => {
    if (lease.state === "done") return Effect.void
    lease.state = "ended"
    return finish(calls, lease, exit, forms.worker)
  },
  prefetcherOf: (last) => prefetcherOf(calls, last)
})

/** Runs a call that changes what starts next. Afterwards, nothing that this client has prefetched will start. */
export const revoking = <A, E, R>(
  { connection, name }: Pick<LeaseCalls<any, any>, "connection" | "name">,
  call: Effect.Effect<A, E, R>
): Effect.Effect<A, E, R | Remote> =>
  Effect.ensuring(call, Effect.ignore(Effect.flatMap(connection, (remote) => revokePrefetched(remote, name))))

/** What a worker needs of its connection. */
export const connectionStateOf = (connection: OwnConnection) => ({
  outages: Effect.map(connection, ({ outages }) => outages),
  isClosing: Effect.match(connection, { onFailure: () => false, onSuccess: ({ outages }) => outages.owner.isClosed() })
})

/** Implements the `worker` of a queue or a tuple space. */
export const runRemoteWorker = <A>(
  collection: { readonly name: string; readonly label: string },
  calls: LeaseCalls<A, unknown>,
  handler: (lease: HeldLease<A, unknown>) => Effect.Effect<unknown, unknown, any>,
  worker: ItemWorker<HeldLease<A, unknown>>
): Effect.Effect<never, StoreError, any> =>
  runItemWorker({ ...collection, ...connectionStateOf(calls.connection), ...slotLeases(calls) }, handler, worker)

interface HandleOptions<A, B> {
  /** For how long the handler may continue after its caller is interrupted. */
  readonly graceMillis?: number | undefined
  /** Whether the handler's result counts, so that a server must confirm it. That of a postponed job does not. */
  readonly needsResult?: (lease: HeldLease<A, B>) => boolean
}

/** Runs handlers with items, tuples or jobs, as `LeasedHandlers` does in a process that has the store. */
export const remoteHandlers = <A, B>(calls: LeaseCalls<A, B>) => {
  /**
   * Implements `process`: takes an item and runs `handler`. Ends like the handler, or with the error of the call that
   * acknowledges its result.
   */
  const handle = <C extends B, E, R>(
    handler: (lease: HeldLease<A, B>) => Effect.Effect<C, E, R>,
    { graceMillis, needsResult = () => true }: HandleOptions<A, B>
  ): Effect.Effect<C, E | StoreError, R | Remote> =>
    Effect.uninterruptibleMask(
      Effect.fnUntraced(function* (restore) {
        const form = graceMillis === undefined ? forms.processOrScope : forms.processWithGrace
        for (;;) {
          const lease = yield* acquire(calls, restore)
          const exit = yield* exitWithinGrace(runWhileLeased(lease, handler), graceMillis, restore, () =>
            calls.labelOf(lease.item)
          )
          // The caller gets `exit`. For the server, a handler that has interrupted itself has failed.
          const reported = yield* failIfInterruptedByItself(lease, exit, restore)
          if (lease.state === "done") {
            // The item is acknowledged. But a handler that the end of the session has stopped has no result to return.
            if (lease.session.isLost() && isCausedByLeaseLoss(exit)) continue
            return yield* exit
          }
          lease.state = "ended"
          const next = yield* Exit.isSuccess(reported) && needsResult(lease)
            ? acknowledge(calls, lease, reported, restore)
            : finish(calls, lease, reported, form)
          if (next === "return") return yield* exit
        }
      })
    )

  /** Implements `takeLeased`: holds an item until the scope closes. `collection` is a name for messages. */
  const scoped = (collection: string) =>
    Effect.uninterruptibleMask((restore) =>
      Effect.tap(acquire(calls, restore), (lease) =>
        Effect.addFinalizer((exit) => {
          if (lease.state === "done") return Effect.void
          lease.state = "ended"
          return Exit.isSuccess(exit)
            ? finishWithoutDone(calls, lease, collection)
            : finish(calls, lease, Exit.failCause(exit.cause), forms.processOrScope)
        })
      )
    )

  return { handle, scoped }
}
