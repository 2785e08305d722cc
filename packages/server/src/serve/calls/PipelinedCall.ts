/**
 * Commits the calls of a pipeline (`protocol/calls/callOrder.ts`) in their order.
 *
 * One call after the other would cost a round trip to the store for each. So all run at once, and each checks the entry
 * of its pipeline at the end of its transaction. The *entry* is a cell with the number of the last call that has
 * committed (`pipelineEntries.ts`). A transaction sees the commits of its process before the store has acknowledged
 * them, so the calls still share a batch.
 *
 * | state | meaning | at its check, the call | later calls |
 * | --- | --- | --- | --- |
 * | `ordered` | It must commit in order. | writes the entry, or is refused as a late copy | wait for it |
 * | `behindFailure` | The call before it has failed, and may come again. | is refused | wait, and are refused, too |
 * | `waiting` | It is a function that waits, perhaps for a later call. | leaves the entry as it is | pass it |
 * | `ended` | Its handler has returned. | has no check | pass it |
 *
 * A call only moves down this table. A new copy of a failed call arrives behind the later calls, so it does not bring
 * them back to `ordered`. A late copy finds that a later call has written the entry, perhaps on another server.
 *
 * In each state, an attempt can reach its check before the previous call has ended or written the entry:
 *
 * | timing | meaning | what follows |
 * | --- | --- | --- |
 * | `unchecked` | No attempt has reached the check. | The first one waits briefly, inside its transaction. |
 * | `checked` | An attempt has reached it. | Further attempts don't wait there. |
 * | `early` | The check has missed the previous call. | The call waits outside, and runs again as `checked`. |
 *
 * The queue of a page has a stricter check (`Mutation.ts`).
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { invariant } from "@weft/domain/core/invariant"
import type { StoreKey } from "@weft/domain/extension"
import { isInTransaction } from "@weft/domain/internal"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { callerOf } from "../../auth/Caller.ts"
import type { Order } from "../../protocol/calls/callOrder.ts"
import { readEntry, writeEntry } from "./pipelineEntries.ts"

export type AnyEffect<A = any> = Effect.Effect<A, any, any>

/** How long a call waits inside its transaction for the call before it, in milliseconds. */
const briefMillis = 1000

/** How the work of a call has ended in one attempt. */
type End = "success" | "failure" | "wait"

const waits = Symbol("waits")

/** The calls of one pipeline on one connection. */
export interface Pipeline {
  /** The call with the highest number. Each call points to the next lower one. */
  last: PipelinedCall | undefined
  /** How many calls have arrived, and how many have succeeded. */
  arrivals: number
  successes: number
  /** The calls that have not ended, by the number of the call before them. No set is empty. */
  readonly open: Map<number, Set<PipelinedCall>>
  /** Numbers of calls that have failed, and that their client may send again. Later calls must fail, too. */
  readonly owed: Set<number>
  /** Whether the body of a function has written, or may have, in any of its calls. */
  hasDataWrites?: true
}

/** A call in its pipeline. */
export class PipelinedCall {
  /**
   * The write of the entry, for a call that takes. Only a transaction that has written nothing else can tell what it
   * has taken. So `idempotency.ts` notes that first, and then runs this.
   */
  lastWrite: AnyEffect | undefined
  private readonly callOrder: Order
  private readonly pipeline: Pipeline
  private readonly arrival: number
  /** Whether all calls before it had ended when it arrived. */
  private readonly wasFirst: boolean
  private previous: PipelinedCall | undefined
  private state: "ordered" | "behindFailure" | "waiting" | "ended"
  private timing: "unchecked" | "checked" | "early" = "unchecked"
  /** How often it has written the entry. */
  private writes = 0
  /** The later calls that wait until this one writes the entry or leaves. */
  private waiters: Array<() => void> = []

  constructor(order: Order, pipeline: Pipeline) {
    this.callOrder = order
    this.pipeline = pipeline
    this.arrival = ++pipeline.arrivals
    this.state = pipeline.owed.has(order.previous) ? "behindFailure" : "ordered"
    // A new copy of a failed call arrives behind later calls. It is inserted by its number, so those stay in the list.
    let higher: PipelinedCall | undefined
    let lower = pipeline.last
    while (lower !== undefined && lower.callOrder.number > order.number) lower = (higher = lower).lower
    this.previous = lower
    if (higher === undefined) pipeline.last = this
    else higher.previous = this
    this.wasFirst = order.previous === 0 && this.before === undefined
  }

  get order(): Order {
    return this.callOrder
  }

  /** Whether the call before has failed. Then the calls after this one must fail, even if it has a stored result. */
  get isBehindFailure(): boolean {
    return this.state === "behindFailure"
  }

  /** Whether a result may come from a snapshot that lacks the commits of the calls before this one (`asReader`). */
  get mayMissCommits(): boolean {
    return !this.callOrder.followsUnknown && (this.wasFirst || this.pipeline.hasDataWrites !== true)
  }

  noteDataWrite(): void {
    this.pipeline.hasDataWrites = true
  }

  /** Notes that the call before it has failed, and may come again. */
  noteFailure(): void {
    if (this.state === "ordered") this.state = "behindFailure"
  }

  /** Notes that a function waits. A later call may bring what it needs, so later calls pass it. */
  noteWait(fiber: Fiber.Fiber<unknown, unknown>): void {
    if (!this.hasLeft) this.leave("waiting", fiber)
  }

  /** Notes that an attempt writes the entry. */
  noteWrite(fiber: Fiber.Fiber<unknown, unknown>): void {
    this.writes++
    this.wakeNext(fiber)
  }

  end(fiber: Fiber.Fiber<unknown, unknown>): void {
    this.leave("ended", fiber)
  }

  /** Whether the call has *left* the pipeline: later calls don't wait for it any more. */
  private get hasLeft(): boolean {
    return this.state === "waiting" || this.state === "ended"
  }

  /** The next call below this one that is still in the pipeline. */
  private get lower(): PipelinedCall | undefined {
    let lower = this.previous
    while (lower !== undefined && lower.hasLeft) lower = lower.previous
    return (this.previous = lower)
  }

  /** The call that must commit before this one. A copy that arrived later may queue behind it, and is skipped. */
  private get before(): PipelinedCall | undefined {
    let before = this.lower
    while (before !== undefined && (before.arrival > this.arrival || before.callOrder.number === this.callOrder.number))
      before = before.lower
    invariant(
      before === undefined || before.callOrder.number < this.callOrder.number,
      "a call waits only for earlier calls"
    )
    return before
  }

  private leave(state: "waiting" | "ended", fiber: Fiber.Fiber<unknown, unknown>): void {
    this.previous = this.lower
    this.state = state
    this.wakeNext(fiber)
  }

  /** The next call runs in a later iteration of the event loop, when the commit of this one is queued. */
  private wakeNext(fiber: Fiber.Fiber<unknown, unknown>): void {
    if (this.waiters.length > 0)
      for (const wake of this.waiters.splice(0)) fiber.currentDispatcher.scheduleTask(wake, 0)
  }

  private untilProgress(): Effect.Effect<void> {
    return Effect.callback((resume) => void this.waiters.push(() => resume(Effect.void)))
  }

  /** Whether a copy of an earlier call may still come. Most calls are alone, and need not record their number. */
  private get mustRecordNumber(): boolean {
    return this.callOrder.previous !== 0 || this.callOrder.followsUnknown
  }

  /** `last`: the highest number that the pipeline has recorded. */
  private refusal(last: number): Effect.Effect<never, StoreError> | undefined {
    if (last > this.callOrder.number) return refusal("Overtaken", "a later call of this client has taken effect first")
    if (this.isBehindFailure) return refusal("StoreLost", "the store has failed at the call before it")
    return undefined
  }

  /** Runs a call when all calls before it have ended. */
  afterEarlier<A>(run: AnyEffect<A>): AnyEffect<A> {
    return Effect.suspend(() => {
      const before = this.before
      return before === undefined ? run : Effect.andThen(before.untilProgress(), this.afterEarlier(run))
    })
  }

  /**
   * Runs a call when the one before it has written the entry, so that both can share a batch. A conflict may undo that
   * write. The call then fails as early, and runs again when all before it have ended.
   */
  afterEarlierWrite<A>(run: AnyEffect<A>, isEarly: (error: unknown) => boolean): AnyEffect<A> {
    return Effect.flatMap(this.untilEarlierWrite(), () =>
      this.before === undefined ? run : Effect.catchIf(run, isEarly, () => this.afterEarlier(run))
    )
  }

  private untilEarlierWrite(): Effect.Effect<void> {
    return Effect.suspend(() => {
      const before = this.before
      if (before === undefined || before.writes > 0) return Effect.void
      return Effect.andThen(before.untilProgress(), this.untilEarlierWrite())
    })
  }

  /**
   * Runs the transaction of a call, and again each time that `checked` finds it too early.
   *
   * A copy that finds its stored outcome is not checked. After an immediate response, its client would conclude that
   * the calls before it wait, and would retry them out of order. So a result waits until those have ended or left.
   */
  retryingIfEarly<A>(transaction: AnyEffect<A>): AnyEffect<A> {
    return Effect.suspend(() => {
      const first = this.before
      if (first === undefined) return transaction
      const writes = first.writes
      const answered = Effect.flatMap(transaction, (value) => this.afterEarlier(Effect.succeed(value)))
      return Effect.catchCause(answered, (cause) => {
        if (this.timing !== "early") return Effect.failCause(cause)
        this.timing = "checked"
        const again = this.retryingIfEarly(transaction)
        return this.before === first && first.writes === writes ? Effect.andThen(first.untilProgress(), again) : again
      })
    })
  }

  /** Adds the check to a transaction. A failure or a wait is checked, too: it may come from running too early. */
  checked<A>(store: StoreKey<any>, run: AnyEffect<A>, { isFunction, takes }: Ordered): AnyEffect<A> {
    // Once a body has called `Tx.retry`, only `orElse` can keep its transaction from waiting.
    const tried: AnyEffect<A | typeof waits> = isFunction ? Tx.orElse(run, () => Effect.succeed(waits)) : run
    return Effect.withFiber((fiber) => {
      const body = Effect.suspend(() => {
        const [first, { successes }] = [this.before, this.pipeline]
        // A commit checks its reads. A failure or a wait does not, and may have missed a call that has just ended.
        const mustSee = (end: End) =>
          end === "success" || this.hasLeft || this.pipeline.successes === successes ? this.before : first
        const check = (end: End) =>
          Effect.flatMap(this.briefWait(), () => this.check(store, fiber, end, mustSee, takes))
        return Effect.matchCauseEffect(tried, {
          onSuccess: (value) =>
            value === waits ? Effect.andThen(check("wait"), Tx.retry) : Effect.as(check("success"), value),
          onFailure: (cause) => Effect.andThen(check("failure"), Effect.failCause(cause))
        })
      })
      return isInTransaction(fiber.context) ? body : Tx.transactWith(body, { store })
    })
  }

  /**
   * Waits inside the transaction until the call before has written the entry. New attempts would fetch their reads
   * again, one call after the other. But an attempt may hold keys for which that call queues. So only the first attempt
   * waits, and not long.
   */
  private briefWait(): Effect.Effect<unknown> {
    const isFirst = this.timing === "unchecked"
    this.timing = "checked"
    const before = this.before
    return isFirst && before !== undefined && before.writes === 0
      ? Effect.timeoutOption(this.untilEarlierWrite(), briefMillis)
      : Effect.void
  }

  /**
   * The check at the end of an attempt. It reads the entry, and ends the attempt if that is too early, or refuses the
   * call if it is too late. Otherwise a successful call writes its number. `mustSee` returns the call whose write of
   * the entry the attempt must find.
   */
  private check(
    store: StoreKey<any>,
    fiber: Fiber.Fiber<unknown, unknown>,
    end: End,
    mustSee: (end: End) => PipelinedCall | undefined,
    takes: boolean
  ): AnyEffect<unknown> {
    const { pipeline, number } = this.callOrder
    invariant(this.state !== "ended", "a call that has ended commits nothing")
    this.lastWrite = undefined
    // A function that waits must not read the entry. Each later call writes it, and would wake the function.
    if (this.hasLeft && this.before === undefined) return Effect.void
    return Effect.flatMap(readEntry(store, callerOf(fiber).user, pipeline), (entry): AnyEffect => {
      const { last } = entry
      const before = mustSee(end)
      if (before !== undefined && last < before.callOrder.number) {
        this.timing = "early"
        // An interruption is no outcome of the call, so nothing records it.
        return Effect.interrupt
      }
      // The call before has taken effect on another server, and may have written anything.
      if (before !== undefined && before.writes === 0) this.noteDataWrite()
      if (this.hasLeft) return Effect.void
      // A function that waits may have been passed on an earlier connection, without its client knowing.
      const refused = this.refusal(end === "wait" ? 0 : last)
      if (refused !== undefined) return refused
      // The next call waits for the end of one that has not written the entry.
      if (end !== "success" || !this.mustRecordNumber) return Effect.void
      invariant(this.state === "ordered" && last <= number, "calls write the entry of their pipeline in order")
      this.noteWrite(fiber)
      const write = writeEntry(store, { ...entry, last: number })
      if (!takes) return write
      this.lastWrite = write
      return Effect.void
    })
  }
}

const refusal = (code: "Overtaken" | "StoreLost", why: string): Effect.Effect<never, StoreError> => {
  const message = `The call was not run, because ${why}. Nothing was changed. Repeat it only if its order does not matter`
  return Effect.fail(unavailable(message, { code }))
}

interface Ordered {
  /** The store in whose transaction the operation runs, if any. */
  readonly store: StoreKey<any> | undefined
  readonly takes: boolean
  /** A function may take any time, or wait. The calls after it must not wait for its end. */
  readonly isFunction: boolean
}

/** Runs the `work` of a call in its order. `transact` runs it at most once, and in a transaction if it needs one. */
export const inOrder = (
  call: PipelinedCall | undefined,
  ordered: Ordered,
  work: AnyEffect,
  transact: (work: AnyEffect) => AnyEffect
): AnyEffect => {
  if (call === undefined) return transact(work)
  const { store } = ordered
  if (store === undefined) return call.afterEarlier(transact(work))
  return call.retryingIfEarly(transact(call.checked(store, work, ordered)))
}
