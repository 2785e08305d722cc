/**
 * Counts the calls, conflicts, failures and times of transactions, for the reports that a process writes to its store
 * (`Reporter.ts`). `CountedCall` is a participant. It joins a named transaction at the start (`runTransaction.ts`), and
 * an unnamed transaction at its first conflict (`countConflict`).
 *
 * Each run of a body counts once: as a call if it has given the result, and otherwise as lost, unless it has asked to
 * wait. A server runs the bodies of many calls in one attempt, and says how many (`countRuns`).
 */
import * as Cause from "effect/Cause"
import type * as Clock from "effect/Clock"
import type * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { rangeOf } from "../../core/commits/Reads.ts"
import { asRange } from "../../core/keyNames.ts"
import type { Key } from "../../core/keys/Key.ts"
import { isSystemKey } from "../../core/SystemKeys.ts"
import { typeId } from "../../core/typeId.ts"
import type { AbortReason, OutdatedRead } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { TransactOptions } from "../kernel/TransactOptions.ts"
import type { Reporter } from "./Reporter.ts"
import type { OpenCall, Tally } from "./Tally.ts"

/** The maximum number of changed keys that are counted for one conflict. */
const maxCountedKeys = 8

interface Engine {
  readonly reporter: Reporter | undefined
  readonly clock: Clock.Clock
}

type CallsOf = (cause: Cause.Cause<unknown> | undefined) => number
type CauseOf = (index: number) => Cause.Cause<unknown> | undefined

/** The data that has cost an attempt. */
export interface Contested {
  readonly keys: ReadonlyArray<{ readonly key: Key }>
  readonly ranges: ReadonlyArray<Range>
}

/** Conflicts on Weft's system keys are normal, and no user could prevent them, so these keys are left out. */
const userKeysOf = ({ keys, ranges }: Contested): ReadonlyArray<Key> =>
  [
    ...keys.slice(0, maxCountedKeys).map(({ key }) => key),
    ...ranges.slice(0, 1).map(({ start }) => asRange(start))
  ].filter((key) => !isSystemKey(key))

const hotKeysOf = (hot: ReadonlyArray<Range>): ReadonlyArray<Key> => {
  const isOneKey = ({ end, start }: Range) => end === rangeOf(start).end
  const keys = hot.filter(isOneKey).map(({ start }) => ({ key: start }))
  return userKeysOf({ keys, ranges: hot.filter((range) => !isOneKey(range)) })
}

export class CountedCall implements Participant, OpenCall {
  static readonly is = typeId(this, "CountedCall")
  declare readonly tally: Tally
  declare private readonly transaction: RunningTransaction
  declare private readonly clock: Clock.Clock
  /**
   * How many calls the time of this call represents, because a name with many calls times only a sample of them. 0
   * means that this call is not timed.
   */
  declare private readonly timeWeight: number
  private isRunning = false
  beganMillis = 0
  /** See `countAsCalls`. */
  declare callsOf: CallsOf | undefined
  declare causeOf: CauseOf | undefined
  /** The runs of bodies in this attempt that have not been counted. */
  runs = 1
  /** See `blameLeftOut`. */
  declare leftOutBy: ReadonlyArray<Key> | undefined
  /** The keys of each `countMiss` in this attempt. */
  declare misses: Array<ReadonlyArray<Key>> | undefined

  constructor({ clock }: Engine, transaction: RunningTransaction, tally: Tally, timeWeight: number) {
    this.tally = tally
    this.transaction = transaction
    this.clock = clock
    this.timeWeight = timeWeight
  }

  beforeBody(): undefined {
    this.runs = 1
    if (this.timeWeight === 0 || this.isRunning) return
    this.isRunning = true
    this.beganMillis = monotonicMillis(this.clock)
    this.tally.enter(this)
  }

  /** Counts the runs of this attempt as lost. */
  lose(keys: ReadonlyArray<Key>): void {
    if (this.runs > 0) this.tally.conflict(keys, this.runs)
    this.runs = 0
  }

  aroundWait(wait: Effect.Effect<void, unknown>, reason: AbortReason): Effect.Effect<void, unknown> {
    if (reason._tag === "Wait") {
      // A transaction that waits for a change is not slow, so its time begins anew.
      this.isRunning = false
      this.tally.leave(this)
    } else this.lose("hotRanges" in reason ? hotKeysOf(reason.hotRanges) : "keys" in reason ? userKeysOf(reason) : [])
    this.runs = 0
    this.leftOutBy = this.misses = undefined
    return wait
  }

  /** A transaction that was interrupted has neither a result nor a time. */
  afterEnd(exit: Exit.Exit<unknown, unknown>): void {
    const { isRunning, tally } = this
    if (isRunning) tally.leave(this)
    const cause = exit._tag === "Failure" ? exit.cause : undefined
    if (cause !== undefined && Cause.hasInterruptsOnly(cause)) return this.callsOf && this.lose([])
    const calls = this.callsOf === undefined && this.misses === undefined ? 1 : this.settleRuns(cause)
    for (let i = 0; i < calls; i++) tally.call(cause ?? this.causeOf?.(i), this.transaction.roundTrips)
    if (isRunning) tally.time(monotonicMillis(this.clock) - this.beganMillis, this.timeWeight * calls)
  }

  /** Counts the runs of the last attempt that were no calls as lost, and returns the number of calls. */
  private settleRuns(cause: Cause.Cause<unknown> | undefined): number {
    const ended = this.callsOf?.(cause) ?? 1
    const misses = (cause === undefined && this.misses) || []
    for (const keys of misses) this.tally.conflict(keys)
    this.runs -= ended
    this.lose(this.leftOutBy ?? [])
    return ended - misses.length
  }
}

type InTransaction = { readonly transaction: RunningTransaction }

/**
 * Counts a named transaction as several calls, or as none. `callsOf` gets the cause if the transaction has failed. If it
 * has succeeded, `causeOf` tells which of the calls have failed.
 */
export const countAsCalls = ({ transaction }: InTransaction, callsOf: CallsOf, causeOf?: CauseOf): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted !== undefined) Object.assign(counted, { callsOf, causeOf })
}

/** Says how many bodies of calls this attempt of a named transaction has begun. Default: 1. */
export const countRuns = ({ transaction }: InTransaction, runs: number): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted !== undefined) counted.runs = runs
}

/** Names the data because of which some bodies that this attempt has begun must run again in another transaction. */
export const blameLeftOut = ({ transaction }: InTransaction, contested: Contested): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted !== undefined) counted.leftOutBy = userKeysOf(contested)
}

/** Counts one call of this attempt as a lost run: its client has read data that has changed, and will try again. */
export const countMiss = ({ transaction }: InTransaction, contested: Contested): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted !== undefined) (counted.misses ??= []).push(userKeysOf(contested))
}

/** Returns the counters of a transaction that the user has named, or `undefined` for any other. */
export const tallyOf = ({ reporter }: Engine, { isOwn, label }: TransactOptions): Tally | undefined =>
  label === undefined || isOwn === true ? undefined : reporter?.transaction(label)

/** Counts an attempt that has ended in a conflict, even if no further attempt follows. */
export const countConflict = (engine: Engine, transaction: RunningTransaction, conflict: OutdatedRead): void => {
  const { reporter } = engine
  if (reporter === undefined) return
  const userKeys = userKeysOf(conflict)
  if (userKeys.length > 0 && transaction.find(CountedCall.is) === undefined)
    transaction.join(
      new CountedCall(engine, transaction, reporter.tally("unnamed", transaction.label ?? "(no name)"), 0)
    )
  transaction.find(CountedCall.is)?.lose(userKeys)
}

/** Counts the failure of a transaction that no `CountedCall` has joined. */
export const countFailure = (
  { reporter }: Engine,
  transaction: RunningTransaction,
  cause: Cause.Cause<unknown>
): void => {
  if (transaction.find(CountedCall.is) === undefined) reporter?.failed(transaction.label ?? "(no name)", cause)
}
