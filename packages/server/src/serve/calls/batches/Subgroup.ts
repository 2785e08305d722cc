/**
 * Runs a subgroup: as many of the next calls of a group (`runGroup.ts`) as can share one transaction.
 *
 * Each call has a fiber and a branch. A call that has to wait for the store lets the next one begin, so they share
 * their round trips. The branches merge in the order of the calls. A function that fails with a declared error is
 * dropped, and the error is its result.
 *
 * The subgroup ends before the first call that can't join it: see `sharedCommits.ts`, and any other failure or wait.
 * That call begins the next subgroup. If it can't even be the first of a subgroup, or is slow, it must go alone. The
 * group then stops there, or *skips* it if its calls need no order.
 *
 * The first function that pauses for anything but a distant store is a *probe*: the later calls begin only when it has
 * ended. So if a function is slow, only one of its bodies runs in vain. After a slow call, any pause begins a probe.
 *
 * A body may wait uninterruptibly. The subgroup then ends without it. Its branch is aborted, as after a conflict, so it
 * can't use the transaction any more.
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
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
  monotonicMillis
} from "@weft/domain/internal"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { StoreKey } from "@weft/domain/unstable"
import { absent } from "../../../collections/batches/batches.ts"
import { hasGivenUp, type Outcome } from "../outcomes.ts"
import type { AnyEffect } from "../PipelinedCall.ts"
import type { GroupCalls } from "./GroupCalls.ts"
import { untilStalled } from "./patience.ts"
import type { State } from "./progress.ts"

/** What the earlier groups with the same tag suggest of the next one. */
export interface History {
  /** How many calls in a row have depended on the one before. */
  streak: number
  /** Whether a call has been too slow for the last subgroup. */
  wasSlow: boolean
}

/** What a subgroup needs of its group. */
export interface Group {
  readonly store: StoreKey<any>
  readonly calls: GroupCalls
  readonly history: History
  /** When the function's `timeout` ends for the calls of the current subgroup, on the monotonic clock. */
  readonly deadlineMillis: number
  /** Runs a call in its spans. */
  readonly body: (payload: unknown, index: number) => AnyEffect
  /** Interrupts a call, and returns whether it still runs. */
  readonly abandon: (fiber: Fiber.Fiber<unknown, unknown>) => boolean
  /** Why each call has failed in its last run, for reports and spans. */
  readonly causes: Array<Cause.Cause<unknown> | undefined>
  /** For how long its bodies have kept the process busy. */
  busyMillis: number
  readonly isTooBusy: (millis: number) => boolean
  /** How often a body has run without joining its subgroup, and without fetching data for its next run. */
  wastedRuns: number
  /** The attempt of its last subgroup, if that had only one call. */
  lastSingle: Attempt | undefined
}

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

/** A fiber leaves its attempt while it waits for the store. */
const isAtStore = (fiber: Fiber.Fiber<unknown, unknown> | undefined): boolean =>
  fiber !== undefined && fiber.pollUnsafe() === undefined && attemptOf(fiber) === undefined

/** Runs a branch. It fails if it would wait for data. */
const inBranch = <A>(run: (branch: Attempt) => AnyEffect<A>): AnyEffect<A> =>
  Tx.orElse(
    Effect.withFiber((fiber) => run(attemptOf(fiber)!)),
    () => leftOut
  )

export class Subgroup {
  /** The results of the calls that have joined or were left out for good. */
  readonly results: Array<string> = []
  /** What each of them has taken. */
  readonly taken: Array<string> = []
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
  /** Completes when no further call can join. */
  private readonly done = Deferred.makeUnsafe<void, unknown>()
  private context: Context.Context<any> | undefined
  /** Whether calls begin while earlier ones still run. */
  private overlaps = false
  private hasJoined = false
  /** The last call that was too slow. */
  private slowIndex: number | undefined
  private isStopped = false
  private begunCalls = 0
  private runs = 0

  constructor(group: Group, attempt: Attempt, from: number, isSingle: boolean, room: number) {
    this.group = group
    this.attempt = attempt
    this.from = from
    this.isSingle = isSingle
    this.room = room
  }

  /** Runs the calls, and returns the state of the group after them. */
  run(): AnyEffect<State> {
    const { group, results } = this
    if (!beginSharing(this.attempt)) return Effect.succeed("stopped")
    const { transaction } = this.attempt
    const { roundTrips } = transaction
    return Effect.map(
      !group.calls.isFunction && group.history.streak >= hotStreak ? this.runFirst() : this.runAll(),
      () => {
        group.lastSingle = results.length === 1 ? this.attempt : undefined
        group.history.wasSlow = this.slowIndex !== undefined
        if (transaction.roundTrips === roundTrips) group.wastedRuns += Math.max(0, this.begunCalls - results.length)
        if (results.length > 1) group.history.streak = 0
        if (results.length === 0) return "stopped"
        return results.length === this.size ? "complete" : this.isStopped ? "stopped" : "open"
      }
    )
  }

  /** Only one write of a hot key can join. It waits only for the store, so it needs no fiber of its own. */
  private runFirst(): AnyEffect<void> {
    return Effect.flatMap(this.call(0), () => {
      Deferred.doneUnsafe(this.done, Exit.void)
      return Deferred.await(this.done)
    })
  }

  private runAll(): AnyEffect<void> {
    const { done, group } = this
    // A race would wait until its loser has ended. So the calls run outside of it.
    const raced = Effect.contextWith((context: Context.Context<any>) => {
      this.context = context
      this.beginCalls()
      // The call of a collection waits only for the store, as it would alone.
      if (Deferred.isDoneUnsafe(done) || !group.calls.isFunction) return Deferred.await(done)
      return Effect.raceFirst(asOwnSide(Deferred.await(done)), this.untilSlow())
    })
    return Effect.onExitPrimitive(raced, () => this.end())
  }

  /** How many calls the group has from this subgroup on. */
  private get size(): number {
    return this.group.calls.texts.length - this.from
  }

  /** Begins the next calls, up to a probe. */
  private beginCalls(): void {
    const { attempt, done, fibers, group, results, size } = this
    const isDistant = attempt.engine.backend.capabilities.reach === "network"
    while (fibers.length < size && !Deferred.isDoneUnsafe(done)) {
      const index = fibers.length
      if (index === results.length && this.isFull) return void Deferred.doneUnsafe(done, Exit.void)
      const { roundTrips } = attempt.transaction
      const fiber = Effect.runForkWith(this.context!)(this.call(index))
      if (fiber.pollUnsafe() !== undefined) continue
      fiber.addObserver(() => {
        if (index < fibers.length - 1) return void (results.length === size && Deferred.doneUnsafe(done, Exit.void))
        if (index === this.slowIndex) return
        this.overlaps = true
        this.beginCalls()
      })
      const isFetching = isDistant && (isAtStore(fiber) || attempt.transaction.roundTrips > roundTrips)
      this.overlaps ||= !group.calls.isFunction || (isFetching && !group.history.wasSlow)
      if (!this.overlaps) return
    }
    if (results.length === size) Deferred.doneUnsafe(done, Exit.void)
  }

  /** Interrupts the calls that have not joined, without waiting for them. None of them can join afterwards. */
  private end(): undefined {
    Deferred.doneUnsafe(this.done, Exit.void)
    for (const index of this.fibers.keys()) if (index !== this.slowIndex || this.isStopped) this.abandon(index)
  }

  private abandon(index: number): void {
    if (this.group.abandon(this.fibers[index]!))
      this.branches[index]?.abort({ _tag: "Restart", reason: "its call had left its batch" })
  }

  /** Ends when the group stops at a call that has waited for something other than the store, or for very long. */
  private untilSlow(): AnyEffect<void> {
    const { attempt, fibers, group, results } = this
    const progress = () => results.length + attempt.transaction.roundTrips
    return Effect.flatMap(
      untilStalled(group.store, progress, () => isAtStore(fibers[results.length])),
      () => {
        // After two slow calls, probably all are. Skipping them one by one would add up their delays.
        this.isStopped = !group.calls.maySkip || this.slowIndex !== undefined
        const index = (this.slowIndex = results.length)
        if (this.isStopped) return Effect.void
        this.abandon(index)
        this.add(index, absent)
        this.turns[index + 1]?.(Effect.void)
        this.beginCalls()
        return this.untilSlow()
      }
    )
  }

  private get isFull(): boolean {
    return this.hasJoined && (this.isSingle || this.group.history.streak >= hotStreak)
  }

  /** Waits until the calls before this one have joined. */
  private turn(index: number): Effect.Effect<void> {
    if (this.results.length >= index) return Effect.void
    return Effect.callback((resume) =>
      this.results.length >= index ? resume(Effect.void) : void (this.turns[index] = resume)
    )
  }

  /** Runs one call. If it can't join, the subgroup ends. */
  private call(index: number): AnyEffect<void> {
    const { done, from, group } = this
    const { calls } = group
    const begin = () => {
      if (this.isFull || group.isTooBusy(group.busyMillis)) return leftOut
      this.begunCalls = Math.max(this.begunCalls, index + 1)
      return Effect.flatMapEager(calls.decode(from + index), (payload) => this.join(payload, index))
    }
    const joined = Effect.withFiber((fiber) => {
      this.fibers[index] = fiber
      if (calls.texts[from + index] === absent) return Effect.map(this.turn(index), () => this.add(index, absent))
      // Bodies that pause and share a key would all run again in each subgroup, so they begin in their turn, too.
      const first =
        calls.beforeRepeatedTake?.(from + index, from) ?? (group.wastedRuns > calls.texts.length && Effect.void)
      return first ? Effect.flatMapEager(this.turn(index), () => Effect.flatMapEager(first, begin)) : begin()
    })
    const next = () => {
      this.turns[index + 1]?.(Effect.void)
      return Effect.void
    }
    const leave = () => {
      if (this.hasJoined || !calls.maySkip) return Deferred.done(done, Exit.void)
      this.add(index, absent)
      return next()
    }
    return Effect.matchCauseEffect(calls.isFunction ? asOwnSide(joined) : joined, {
      onSuccess: next,
      onFailure: (cause): AnyEffect =>
        isBailout(cause) ? Deferred.failCause(done, cause) : Effect.flatMap(this.turn(index), leave)
    })
  }

  private join(payload: unknown, index: number): AnyEffect<void> {
    const { oncePerKey } = this.group.calls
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
    const { calls } = group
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
          if (this.isFull || calls.needsOwnTransaction?.(branch) === true || calls.dependsOn(branch, attempt)) {
            blameLeftOut(attempt, contentOf(branch, attempt))
            return leftOut
          }
          const { history, lastSingle } = group
          if (index === 0 && lastSingle !== undefined)
            history.streak = calls.dependsOn(branch, lastSingle) ? history.streak + 1 : 0
          const ended = next(outcome, branch)
          return Exit.isSuccess(outcome) ? ended : Effect.flatMap(ended, drop)
        })
      }
      return Effect.matchCauseEffect(group.body(payload, from + index), {
        onSuccess: (value) => end(Exit.succeed(value)),
        onFailure: (cause) =>
          calls.isFunction && isResult(Exit.failCause(cause)) ? end(Exit.failCause(cause)) : Effect.failCause(cause)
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
    const { calls } = this.group
    return Effect.flatMapEager(calls.encode(outcome, this.from + index), (text) => {
      const taken = calls.takenBy?.(branch, this.from + index) ?? ""
      if (text.length + taken.length > this.room) return leftOut
      if (!merges) return Effect.succeed(() => this.add(index, text, outcome))
      branch.onEnd = (isMerged) => isMerged && this.add(index, text, outcome, taken)
      return Effect.undefined
    })
  }

  private add(index: number, text: string, outcome: Outcome<unknown> = Exit.void, taken = ""): void {
    this.results.push(text)
    this.taken.push(taken)
    this.hasJoined ||= text !== absent
    this.room -= text.length + taken.length
    this.group.causes[this.from + index] = Exit.isSuccess(outcome) ? undefined : outcome.cause
  }
}
