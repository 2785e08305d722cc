/**
 * Runs a subgroup: as many of the next calls of a group (`runGroup.ts`) as can share one transaction.
 *
 * Each call has a fiber and a branch. A call that has to wait for the store lets the next one begin, so they share
 * their round trips. The branches merge in the order of the calls. One that fails with a declared error is dropped, and
 * the error is its result.
 *
 * The subgroup ends before the first call that can't join it: see `sharedCommits.ts`, and any other failure or wait.
 * That call begins the next subgroup. If it can't even be the first of a subgroup, or is slow, the group stops there.
 *
 * A body may wait uninterruptibly. The subgroup then ends without it. Its branch is aborted, as after a conflict, so it
 * can't use the transaction any more.
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { isTagged } from "effect/Predicate"
import {
  asOwnSide,
  type Attempt,
  attemptOf,
  beginSharing,
  blameLeftOut,
  contentOf,
  countRuns,
  isBailout,
  dependsOn,
  needsOwnTransaction,
  monotonicMillis,
  outsideTransactions
} from "@weft/domain/internal"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { StoreKey } from "@weft/domain/unstable"
import { absent, maxBatchLength } from "../../../collections/batches/batches.ts"
import { hasGivenUp, type Outcome } from "../outcomes.ts"
import type { AnyEffect } from "../PipelinedCall.ts"
import type { State } from "./progress.ts"

/** What a subgroup needs of its group. */
export interface Group {
  readonly store: StoreKey<any>
  readonly calls: ReadonlyArray<string>
  /** When the function's `timeout` ends for the calls of the current subgroup, on the monotonic clock. */
  readonly deadlineMillis: number
  readonly decode: (text: string) => AnyEffect
  readonly body: (payload: unknown, index: number) => AnyEffect
  /** Set if the calls have idempotency keys. Returns the stored outcome for a key, or stores that of `next`. */
  readonly oncePerKey:
    | ((payload: unknown, next: AnyEffect<Outcome<unknown>>) => AnyEffect<Outcome<unknown>>)
    | undefined
  readonly encode: (outcome: Outcome<unknown>) => AnyEffect<string>
  /** Takes over the fiber of an interrupted call that has not ended with its subgroup. */
  readonly adopt: (fiber: Fiber.Fiber<unknown, unknown>) => void
  /** Why each call has failed in its last run, for reports and spans. */
  readonly causes: Array<Cause.Cause<unknown> | undefined>
  /** For how long its bodies have kept the process busy. */
  busyMillis: number
  /** How often a body has run without joining its subgroup, and without fetching data for its next run. */
  wastedRuns: number
  /** The attempt of its last subgroup, if that had only one call. */
  lastSingle: Attempt | undefined
  /** How many calls of the function in a row have depended on the one before. */
  readonly streak: { length: number }
}

/** A waiting call is looked at after each `millis` and a round trip to the store, at most `checks` times. */
const patience = { millis: 5, checks: 12 }

/** The calls of a group run without a pause, in which no response is sent. */
const maxBusyMillis = 100

/** After a streak of this length, the calls seem to share a key. Each then begins a subgroup, instead of running twice. */
const hotStreak = 2

/** Ends the branch of a call that can't join, or whose writes must be dropped. */
const leftOut = Effect.fail("leftOut")

/** Weft's own errors are redacted, retried, or not stored under a key. Only a call that goes alone gets all that. */
const isResult = (outcome: Outcome<unknown>): boolean =>
  Exit.isSuccess(outcome) ||
  (outcome.cause.reasons.length === 1 &&
    outcome.cause.reasons.every(
      (reason) => Cause.isFailReason(reason) && !StoreError.is(reason.error) && !isTagged(reason.error, "LeaseLost")
    ) &&
    !hasGivenUp(outcome))

/** Runs a branch. It fails if it would wait for data. */
const inBranch = <A>(run: (branch: Attempt) => AnyEffect<A>): AnyEffect<A> =>
  Tx.orElse(
    Effect.withFiber((fiber) => run(attemptOf(fiber)!)),
    () => leftOut
  )

export class Subgroup {
  /** The results of the calls that have joined. */
  readonly results: Array<string> = []
  private readonly group: Group
  private readonly attempt: Attempt
  /** The index of its first call in the group. */
  private readonly from: number
  /** If set, only one call joins. The others begin only while that waits, to fetch their data. */
  private readonly isSingle: boolean
  /** How many more characters its results may have. */
  private room: number
  private readonly fibers: Array<Fiber.Fiber<unknown, unknown>> = []
  /** The latest branch of each call's body. */
  private readonly branches: Array<Attempt | undefined> = []
  private readonly turns: Array<((turn: Effect.Effect<void>) => void) | undefined> = []
  private isStopped = false
  private begunCalls = 0
  private runs = 0

  constructor(group: Group, attempt: Attempt, from: number, isSingle: boolean, usedLength: number) {
    this.group = group
    this.attempt = attempt
    this.from = from
    this.isSingle = isSingle
    this.room = 2 * maxBatchLength - usedLength
  }

  /** Runs the calls, and returns the state of the group after them. */
  run(): AnyEffect<State> {
    const { from, group, results } = this
    if (!beginSharing(this.attempt)) return Effect.succeed("stopped")
    const { transaction } = this.attempt
    const { roundTrips } = transaction
    const all = Effect.forEach(group.calls.slice(from), (text, i) => this.call(text, i), {
      concurrency: "unbounded",
      discard: true
    })
    // A race would wait until its loser has ended. So the calls run outside of it.
    let runner: Fiber.Fiber<void, unknown> | undefined
    const raced = Effect.withFiber(({ context }) => {
      runner = Effect.runForkWith(context as Context.Context<any>)(asOwnSide(all))
      return runner.pollUnsafe() ?? Effect.raceFirst(asOwnSide(Fiber.join(runner)), this.untilSlow(patience.checks))
    })
    const ended = Effect.catch(
      Effect.onExitPrimitive(raced, () => runner && this.end(runner)),
      () => Effect.void
    )
    return Effect.map(ended, () => {
      group.lastSingle = results.length === 1 ? this.attempt : undefined
      if (transaction.roundTrips === roundTrips) group.wastedRuns += Math.max(0, this.begunCalls - results.length)
      if (results.length > 1) group.streak.length = 0
      if (results.length === 0) return "stopped"
      return from + results.length === group.calls.length ? "complete" : this.isStopped ? "stopped" : "open"
    })
  }

  /** Interrupts the calls that have not joined, without waiting for them. None of them can join afterwards. */
  private end(runner: Fiber.Fiber<unknown, unknown>): undefined {
    runner.interruptUnsafe()
    this.fibers.forEach((fiber, index) => {
      if (fiber.pollUnsafe() !== undefined) return
      this.branches[index]?.abort({ _tag: "Restart", reason: "its call had left its batch" })
      this.group.adopt(fiber)
    })
  }

  /** Ends when the next call has waited for something other than the store, or for very many round trips. */
  private untilSlow(checks: number): AnyEffect<void> {
    return Effect.flatMap(this.group.store, ({ engine }) => {
      const { attempt, fibers, results } = this
      const [next, { roundTrips }] = [results.length, attempt.transaction]
      const roundTrip = Effect.ignore(outsideTransactions(engine.retryingReads.read({ keys: [], ranges: [] })))
      return Effect.flatMap(Effect.delay(roundTrip, patience.millis), () => {
        // A fiber leaves its attempt while it waits for the store.
        const fiber = fibers[next]
        const isAtStore = fiber !== undefined && fiber.pollUnsafe() === undefined && attemptOf(fiber) === undefined
        const hasMoved = results.length > next || attempt.transaction.roundTrips > roundTrips
        if (checks > 1 && (isAtStore || hasMoved)) return this.untilSlow(checks - 1)
        this.isStopped = true
        return Effect.void
      })
    })
  }

  private get isFull(): boolean {
    return this.results.length > 0 && (this.isSingle || this.group.streak.length >= hotStreak)
  }

  /** Waits until the calls before this one have joined. */
  private turn(index: number): Effect.Effect<void> {
    if (this.results.length >= index) return Effect.void
    return Effect.callback((resume) =>
      this.results.length >= index ? resume(Effect.void) : void (this.turns[index] = resume)
    )
  }

  /** Runs one call. Fails if it can't join, which interrupts the later ones. */
  private call(text: string, index: number): AnyEffect<void> {
    const { group } = this
    const begin = () => {
      if (this.isFull || group.busyMillis > maxBusyMillis) return leftOut
      this.begunCalls = Math.max(this.begunCalls, index + 1)
      return Effect.flatMapEager(group.decode(text), (payload) => this.join(payload, index))
    }
    const joined = Effect.withFiber((fiber) => {
      this.fibers[index] = fiber
      if (text === absent) return Effect.map(this.turn(index), () => this.add(index, absent))
      // Otherwise bodies that pause and share a key would all run again in each subgroup.
      return group.wastedRuns > group.calls.length ? Effect.flatMapEager(this.turn(index), begin) : begin()
    })
    return Effect.matchCauseEffect(joined, {
      onSuccess: () => {
        this.turns[index + 1]?.(Effect.void)
        return Effect.void
      },
      onFailure: (cause) => (isBailout(cause) ? Effect.failCause(cause) : Effect.andThen(this.turn(index), leftOut))
    })
  }

  private join(payload: unknown, index: number): AnyEffect<void> {
    const { oncePerKey } = this.group
    if (oncePerKey === undefined) {
      const added = this.inOwnBranch(payload, index, (outcome, branch) => this.addWith(branch, index, outcome))
      return Effect.map(added, (add) => add?.())
    }
    const outcome = this.inOwnBranch(payload, index, Effect.succeed)
    return inBranch((branch) =>
      Effect.flatMap(oncePerKey(payload, outcome), (kept) =>
        Effect.asVoid(Effect.andThen(this.turn(index), this.addWith(branch, index, kept, true)))
      )
    )
  }

  /** Runs a body, and then `next` in the call's turn. Keeps the writes only if the body has succeeded. */
  private inOwnBranch<A>(
    payload: unknown,
    index: number,
    next: (outcome: Outcome<unknown>, branch: Attempt) => AnyEffect<A>
  ): AnyEffect<A> {
    const { attempt, fibers, from, group } = this
    const { transaction } = attempt
    let afterDrop: AnyEffect<A> | undefined
    const drop = (value: A) => {
      afterDrop = Effect.succeed(value)
      return leftOut
    }
    const run = inBranch((branch) => {
      afterDrop = undefined
      this.branches[index] = branch
      countRuns(attempt, ++this.runs)
      const [beganMillis, { roundTrips }] = [monotonicMillis(transaction.clock()), transaction]
      const end = (outcome: Outcome<unknown>): AnyEffect<A> => {
        const now = monotonicMillis(transaction.clock())
        if (fibers.length === index + 1 && transaction.roundTrips === roundTrips) group.busyMillis += now - beganMillis
        if (now >= group.deadlineMillis) return leftOut
        return Effect.flatMapEager(this.turn(index), () => {
          if (this.isFull || needsOwnTransaction(branch) || dependsOn(branch, attempt)) {
            blameLeftOut(attempt, contentOf(branch, attempt))
            return leftOut
          }
          const { lastSingle, streak } = group
          if (index === 0 && lastSingle !== undefined)
            streak.length = dependsOn(branch, lastSingle) ? streak.length + 1 : 0
          const ended = next(outcome, branch)
          return Exit.isSuccess(outcome) ? ended : Effect.flatMap(ended, drop)
        })
      }
      return Effect.matchCauseEffect(group.body(payload, from + index), {
        onSuccess: (value) => end(Exit.succeed(value)),
        onFailure: (cause) => (isResult(Exit.failCause(cause)) ? end(Exit.failCause(cause)) : Effect.failCause(cause))
      })
    })
    return Effect.catch(run, (error) => afterDrop ?? Effect.fail(error))
  }

  /**
   * Adds an outcome in the same step in which its branch merges. Otherwise an interruption in between would leave the
   * writes of a call without its result. If the branch does not merge, returns the function that adds the outcome.
   */
  private addWith(
    branch: Attempt,
    index: number,
    outcome: Outcome<unknown>,
    merges: boolean = Exit.isSuccess(outcome)
  ): AnyEffect<(() => void) | undefined> {
    if (!isResult(outcome)) return leftOut
    return Effect.flatMapEager(this.group.encode(outcome), (text) => {
      if (text.length > this.room) return leftOut
      if (!merges) return Effect.succeed(() => this.add(index, text, outcome))
      branch.onEnd = (isMerged) => isMerged && this.add(index, text, outcome)
      return Effect.undefined
    })
  }

  private add(index: number, text: string, outcome: Outcome<unknown> = Exit.void): void {
    this.results.push(text)
    this.room -= text.length
    this.group.causes[this.from + index] = Exit.isSuccess(outcome) ? undefined : outcome.cause
  }
}
