/**
 * Commits the calls of a pipeline (`protocol/callOrder.ts`) in their order.
 *
 * One call after the other would cost a round trip to the store for each. So all run at once, and each checks an entry of
 * its pipeline at the end of its transaction. The entry has the number of the last call. A transaction sees the commits of
 * its process before the store has acknowledged them, so the calls still share a batch.
 *
 * - If the call before it has neither ended nor written the entry, a call is too early. It waits, and runs again.
 * - If a later call has written the entry, this is a late copy, perhaps on another server. It does nothing.
 *
 * A local tuple space has no store, and so no entry (`RecentPipelines.ts`).
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Fiber from "effect/Fiber"
import type { ServerClient } from "effect/rpc/Rpc"
import * as DMap from "@weft/domain/DMap"
import { heldFor } from "@weft/domain/core/sessions/SessionCells"
import type { StoreKey } from "@weft/domain/extension"
import { isInTransaction, storeMillis } from "@weft/domain/internal"
import { unavailable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { reserved } from "../../auth/needs.ts"
import { callerOf, currentCaller } from "../../auth/Caller.ts"
import { defaultMaxCalls } from "../../protocol/callLimits.ts"
import type { Order } from "../../protocol/callOrder.ts"
import { isClockSkew } from "../../protocol/protocolError.ts"
import { aloneInPipeline, lastOfPipeline } from "./RecentPipelines.ts"

type AnyEffect<A = any> = Effect.Effect<A, any, any>

/** An entry stays at least so long after its last call, in milliseconds. No server runs a call that is so old. */
const keepMillis = 3_600_000

/** How long a call waits inside its transaction for the call before it, in milliseconds. */
const briefMillis = 1000

const maps = new Map<StoreKey<any>, DMap.DMap<string, string, any>>()

/** For each pipeline, the number of its last call, and when the next call must prolong the life of the entry. */
const entriesOf = (store: StoreKey<any>) => {
  let map = maps.get(store)
  if (map === undefined) {
    const options = { key: Schema.String, value: Schema.String, store, timeToLive: 2 * keepMillis }
    maps.set(store, (map = DMap.make(`${reserved}pipelines`, options)))
  }
  return map
}

/** How the work of a call has ended in one attempt. */
type End = "success" | "failure" | "wait"

const waits = Symbol("waits")

/** The calls of one pipeline on one connection. */
interface Pipeline {
  /** The call with the highest number. Each call points to the next lower one. */
  last: PipelinedCall | undefined
  /** How many calls have arrived, and how many have succeeded. */
  arrivals: number
  successes: number
  /** The calls that have not ended, by the number of the call before them. No set is empty. */
  readonly open: Map<number, Set<PipelinedCall>>
  /** Numbers of calls that have failed, and that their client may send again. The calls after them must fail, too. */
  readonly owed: Set<number>
}

/** A call in its pipeline. */
export class PipelinedCall {
  /**
   * The write of the entry, for a call that takes. Only a transaction that has written nothing else can tell what it
   * has taken. So `idempotency.ts` notes that first, and then runs this.
   */
  lastWrite: AnyEffect | undefined
  readonly #order: Order
  readonly #pipeline: Pipeline
  readonly #arrival: number
  #previous: PipelinedCall | undefined
  #hasLeft = false
  #isEarly = false
  #wasChecked = false
  /** Whether the call before it has failed. A new copy of that call does not change this: it arrives behind this one. */
  #followsFailure: boolean
  /** How often it has written the entry. */
  #writes = 0
  #waiting: Array<() => void> = []

  constructor(order: Order, pipeline: Pipeline) {
    this.#order = order
    this.#pipeline = pipeline
    this.#arrival = ++pipeline.arrivals
    this.#followsFailure = pipeline.owed.has(order.previous)
    // A new copy of a failed call arrives behind later calls. Those must not drop out of the pipeline for the calls after them.
    let higher: PipelinedCall | undefined
    let lower = pipeline.last
    while (lower !== undefined && lower.#order.number > order.number) lower = (higher = lower).#lower
    this.#previous = lower
    if (higher === undefined) pipeline.last = this
    else higher.#previous = this
  }

  /** Whether the call before it may come again. The calls after it must then fail, even if this one has a stored result. */
  get passesOnFailure(): boolean {
    return this.#followsFailure && !this.#hasLeft
  }

  /** Notes that the call before it has failed, and may come again. */
  noteFailure(): void {
    this.#followsFailure = true
  }

  /** The next call below this one that is still in the pipeline. */
  get #lower(): PipelinedCall | undefined {
    let lower = this.#previous
    while (lower !== undefined && lower.#hasLeft) lower = lower.#previous
    return (this.#previous = lower)
  }

  /** The call that must commit before this one. A copy that has arrived later may queue behind it, and does not count. */
  get #before(): PipelinedCall | undefined {
    let before = this.#lower
    while (before !== undefined && (before.#arrival > this.#arrival || before.#order.number === this.#order.number))
      before = before.#lower
    return before
  }

  /** Later calls no longer wait for this one. A function leaves when it waits: a later call may bring what it needs. */
  leave(fiber: Fiber.Fiber<unknown, unknown>): void {
    this.#previous = this.#lower
    this.#hasLeft = true
    this.#wakeNext(fiber)
  }

  /** The next call runs in a later turn, when the commit of this one is queued. */
  #wakeNext(fiber: Fiber.Fiber<unknown, unknown>): void {
    if (this.#waiting.length > 0)
      for (const wake of this.#waiting.splice(0)) fiber.currentDispatcher.scheduleTask(wake, 0)
  }

  #nextStep(): Effect.Effect<void> {
    return Effect.callback((resume) => void this.#waiting.push(() => resume(Effect.void)))
  }

  /** Whether a copy of an earlier call may still come. Most calls are alone, and need not record their number. */
  get #mayBeFollowed(): boolean {
    return this.#order.previous !== 0 || this.#order.followsUnknown
  }

  /** `last`: the highest number that the pipeline has recorded. */
  #refusal(last: number): Effect.Effect<never, StoreError> | undefined {
    if (last > this.#order.number) return refusal("Overtaken", "a later call of this client has taken effect first")
    if (this.#followsFailure) return refusal("StoreLost", "the store has failed at the call before it")
    return undefined
  }

  /** Runs a call when all calls before it have ended. */
  afterEarlier<A>(run: AnyEffect<A>): AnyEffect<A> {
    return Effect.suspend(() => {
      const before = this.#before
      return before === undefined ? run : Effect.andThen(before.#nextStep(), this.afterEarlier(run))
    })
  }

  /** Refuses a late copy of a call, for data in memory. A copy whose outcome is known must not get as far as `work`. */
  checkedInMemory<A>(work: AnyEffect<A>): AnyEffect<A> {
    return Effect.flatMap(currentCaller, ({ user }) => {
      const key = heldFor(user, this.#order.pipeline)
      const checked = Effect.suspend(() => this.#refusal(lastOfPipeline(key)) ?? work)
      return aloneInPipeline(key, this.#mayBeFollowed ? this.#order.number : 0, checked)
    })
  }

  /**
   * Runs the transaction of a call, and again each time that `checked` finds it too early.
   *
   * A copy that finds its stored outcome is not checked. If it were answered at once, its client would conclude that the
   * calls before it wait, and would retry them outside the pipeline. So a result waits until those have ended or left.
   */
  repeated<A>(transaction: AnyEffect<A>): AnyEffect<A> {
    return Effect.suspend(() => {
      const first = this.#before
      if (first === undefined) return transaction
      const writes = first.#writes
      const answered = Effect.flatMap(transaction, (value) => this.afterEarlier(Effect.succeed(value)))
      return Effect.catchCause(answered, (cause) => {
        if (!this.#isEarly) return Effect.failCause(cause)
        this.#isEarly = false
        const again = this.repeated(transaction)
        return this.#before === first && first.#writes === writes ? Effect.andThen(first.#nextStep(), again) : again
      })
    })
  }

  /** Adds the check to the work of a transaction. A failure or a wait is checked, too: it may come from running too early. */
  checked<A>(store: StoreKey<any>, run: AnyEffect<A>, { isFunction, takes }: Ordered): AnyEffect<A> {
    // Once a body has called `Tx.retry`, only `orElse` can keep its transaction from waiting.
    const tried: AnyEffect<A | typeof waits> = isFunction ? Tx.orElse(run, () => Effect.succeed(waits)) : run
    return Effect.withFiber((fiber) => {
      const body = Effect.suspend(() => {
        const [first, { successes }] = [this.#before, this.#pipeline]
        // A commit checks its reads. A failure or a wait does not, and may have missed a call that has ended meanwhile.
        const mustSee = (end: End) =>
          end === "success" || this.#hasLeft || this.#pipeline.successes === successes ? this.#before : first
        const check = (end: End) =>
          Effect.flatMap(this.#briefWait(), () => this.#check(store, fiber, end, mustSee, takes))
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
   * Waits inside the transaction until the call before has written the entry. A new attempt would fetch all its reads again,
   * one call after the other. But an attempt may hold keys for which that call queues. So only the first waits, and not long.
   */
  #briefWait(): Effect.Effect<unknown> {
    const isFirst = !this.#wasChecked
    this.#wasChecked = true
    const wait: Effect.Effect<void> = Effect.suspend(() => {
      const before = this.#before
      return before === undefined || before.#writes > 0 ? Effect.void : Effect.andThen(before.#nextStep(), wait)
    })
    const before = this.#before
    return isFirst && before !== undefined && before.#writes === 0
      ? Effect.timeoutOption(wait, briefMillis)
      : Effect.void
  }

  /** `mustSee` returns the call whose write of the entry the attempt must find. */
  #check(
    store: StoreKey<any>,
    fiber: Fiber.Fiber<unknown, unknown>,
    end: End,
    mustSee: (end: End) => PipelinedCall | undefined,
    takes: boolean
  ): AnyEffect<unknown> {
    const { pipeline, number } = this.#order
    this.#isEarly = false
    this.lastWrite = undefined
    // A function that waits would wake at each later call.
    if (this.#hasLeft && this.#before === undefined) return Effect.void
    const entries = entriesOf(store)
    const key = heldFor(callerOf(fiber).user, pipeline)
    return Effect.flatMap(entries.get(key), (entry): AnyEffect => {
      const [last = 0, renewMillis = 0] = Option.isSome(entry) ? entry.value.split(" ").map(Number) : []
      const before = mustSee(end)
      // An interruption is no outcome of the call, so nothing records it.
      if ((this.#isEarly = before !== undefined && last < before.#order.number)) return Effect.interrupt
      if (this.#hasLeft) return Effect.void
      // A function that waits may have been passed on an earlier connection, and its client may not have heard of that.
      const refused = this.#refusal(end === "wait" ? 0 : last)
      if (refused !== undefined) return refused
      // The next call waits for the end of one that has not written the entry.
      if (end !== "success" || !this.#mayBeFollowed) return Effect.void
      this.#writes++
      this.#wakeNext(fiber)
      const now = storeMillis(Context.getUnsafe(fiber.context, store).capabilities, fiber.getRef(Clock.Clock))
      // A new expiry time costs two more writes.
      const write =
        now < renewMillis
          ? entries.modify(key, () => `${number} ${renewMillis}`)
          : entries.set(key, `${number} ${now + keepMillis}`)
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

/** Whether the client sends a call again by itself after this error (`client/retry.ts`). */
const mayComeAgain = (error: unknown): boolean => {
  if (!StoreError.is(error)) return isClockSkew(error)
  const { reason } = error
  if (reason._tag === "Unavailable") return reason.code !== "ServerFault" && reason.code !== "Overtaken"
  return reason._tag === "CommitUnknown"
}

interface Ordered {
  /** The store in whose transaction the operation runs, if any. */
  readonly store: StoreKey<any> | undefined
  readonly takes: boolean
  /** A function may take any time, or wait. The calls after it must not wait for its end. */
  readonly isFunction: boolean
}

/** Runs the `work` of a call in its turn. `transact` runs it at most once, and in a transaction if it needs one. */
export const inOrder = (
  pipelined: PipelinedCall | undefined,
  ordered: Ordered,
  work: AnyEffect,
  transact: (work: AnyEffect) => AnyEffect
): AnyEffect => {
  if (pipelined === undefined) return transact(work)
  const { store } = ordered
  if (store === undefined) return pipelined.afterEarlier(transact(work))
  return pipelined.repeated(transact(pipelined.checked(store, work, ordered)))
}

interface Connection {
  readonly pipelines: Map<string, Pipeline>
  /** How many of its calls have failed and may come again. */
  failures: number
}

/**
 * A client could make calls fail, by a wrong time, and never send them again. So after each so many failures, a
 * connection that owes more calls than that is forgiven all. A copy that still comes may then be refused as overtaken.
 */
const maxOwedCalls = 2 * defaultMaxCalls

const limitOwed = ({ pipelines }: Connection): void => {
  if ([...pipelines.values()].reduce((sum, { owed }) => sum + owed.size, 0) <= maxOwedCalls) return
  for (const [name, { open, owed }] of pipelines) open.size === 0 ? pipelines.delete(name) : owed.clear()
}

/** The pipelines of a server. */
export class Pipelines {
  readonly #connections = new WeakMap<ServerClient, Connection>()

  /** Keeps a call in its pipeline until it ends. Call this in the order in which the calls arrive. */
  call<A>(client: ServerClient, order: Order, run: (pipelined: PipelinedCall) => AnyEffect<A>): AnyEffect<A> {
    let connection = this.#connections.get(client)
    if (connection === undefined) this.#connections.set(client, (connection = { pipelines: new Map(), failures: 0 }))
    const { pipelines } = connection
    return Effect.withFiber((fiber) => {
      const pipeline: Pipeline = pipelines.get(order.pipeline) ?? {
        last: undefined,
        arrivals: 0,
        successes: 0,
        open: new Map(),
        owed: new Set()
      }
      if (pipeline.open.size === 0) pipelines.set(order.pipeline, pipeline)
      pipeline.owed.delete(order.number)
      // All earlier calls have ended in the client. Later ones may still come again.
      if (order.previous === 0)
        for (const number of pipeline.owed) if (number < order.number) pipeline.owed.delete(number)
      const pipelined = new PipelinedCall(order, pipeline)
      const followers = pipeline.open.get(order.previous) ?? new Set()
      pipeline.open.set(order.previous, followers.add(pipelined))
      return Effect.onExitPrimitive(run(pipelined), (exit) => {
        if (followers.delete(pipelined) && followers.size === 0) pipeline.open.delete(order.previous)
        if (Exit.isSuccess(exit)) pipeline.successes++
        if (
          pipelined.passesOnFailure ||
          (Exit.isFailure(exit) && Option.exists(Exit.findErrorOption(exit), mayComeAgain))
        ) {
          pipeline.owed.add(order.number)
          for (const other of pipeline.open.get(order.number) ?? []) other.noteFailure()
          if (++connection.failures % maxOwedCalls === 0) limitOwed(connection)
        }
        if (pipeline.open.size === 0 && pipeline.owed.size === 0) pipelines.delete(order.pipeline)
        return void pipelined.leave(fiber)
      })
    })
  }
}
