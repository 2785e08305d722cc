/**
 * Counts the calls, conflicts, failures and times of transactions, for the reports that a process writes to its store
 * (`Reporter.ts`). `CountedCall` is a participant. It joins a named transaction at the start (`runTransaction.ts`), and
 * an unnamed transaction at its first lost attempt (`countLoss`).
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
import { dependencyOf } from "../commits/PendingCommit.ts"
import type { AbortReason, NeedsTurn, OutdatedRead } from "../kernel/AbortReason.ts"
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

/** One of the calls that a transaction stands for. */
interface SharingCall {
  /** Default: the name of the transaction. */
  readonly label?: string | undefined
  /** Why it has failed, although the transaction has succeeded. */
  readonly cause?: Cause.Cause<unknown> | undefined
  /** See `countMiss`. */
  readonly miss?: Contested | undefined
}

type CallsOf = (cause: Cause.Cause<unknown> | undefined) => ReadonlyArray<SharingCall>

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
  declare private readonly engine: Engine
  /**
   * How many calls the time of this call represents, because a name with many calls times only a sample of them. 0
   * means that this call is not timed.
   */
  declare private readonly timeWeight: number
  private isRunning = false
  beganMillis = 0
  /** See `countAsCalls`. */
  declare callsOf: CallsOf | undefined
  declare labelOfRun: ((run: number) => string) | undefined
  /** The runs of bodies in this attempt that have not been counted. */
  runs = 1
  /** See `blameLeftOut`. */
  declare leftOutBy: ReadonlyArray<Key> | undefined
  /** See `countMiss`. */
  declare miss: Contested | undefined

  constructor(engine: Engine, transaction: RunningTransaction, tally: Tally, timeWeight: number) {
    this.tally = tally
    this.transaction = transaction
    this.engine = engine
    this.timeWeight = timeWeight
  }

  beforeBody(): undefined {
    this.runs = 1
    if (this.timeWeight === 0 || this.isRunning) return
    this.isRunning = true
    this.beganMillis = monotonicMillis(this.engine.clock)
    this.tally.enter(this)
  }

  /** Counts the runs of this attempt as lost, except for the first `from`. */
  lose(keys: ReadonlyArray<Key>, from = 0): void {
    for (let run = from; run < this.runs; run++) this.tallyNamed(this.labelOfRun?.(run)).conflict(keys)
    this.runs = 0
  }

  private tallyNamed(label: string | undefined): Tally {
    return label === undefined ? this.tally : this.engine.reporter!.transaction(label)
  }

  aroundWait(wait: Effect.Effect<void, unknown>, reason: AbortReason): Effect.Effect<void, unknown> {
    if (reason._tag === "Wait") {
      // A transaction that waits for a change is not slow, so its time begins anew.
      this.isRunning = false
      this.tally.leave(this)
    } else this.lose([])
    this.runs = 0
    this.leftOutBy = this.miss = undefined
    return wait
  }

  /** A transaction that was interrupted has neither a result nor a time. */
  afterEnd(exit: Exit.Exit<unknown, unknown>): void {
    const { isRunning, tally } = this
    if (isRunning) tally.leave(this)
    const cause = exit._tag === "Failure" ? exit.cause : undefined
    if (cause !== undefined && Cause.hasInterruptsOnly(cause)) return this.callsOf && this.lose([])
    const millis = isRunning ? monotonicMillis(this.engine.clock) - this.beganMillis : undefined
    if (this.callsOf === undefined) return this.count(tally, cause, cause ? undefined : this.miss, millis)
    const calls = this.callsOf(cause)
    this.lose(this.leftOutBy ?? [], calls.length)
    for (const call of calls)
      this.count(this.tallyNamed(call.label), cause ?? call.cause, cause ? undefined : (call.miss ?? this.miss), millis)
  }

  private count(tally: Tally, cause: Cause.Cause<unknown> | undefined, miss: Contested | undefined, millis?: number) {
    if (miss !== undefined) return tally.conflict(userKeysOf(miss))
    tally.call(cause, this.transaction.roundTrips)
    if (millis !== undefined) tally.time(millis, this.timeWeight)
  }
}

type InTransaction = { readonly transaction: RunningTransaction }

/**
 * Counts a named transaction as several calls, or as none. `callsOf` gets the cause if the transaction has failed.
 * `labelOfRun` names the bodies that an attempt begins, in their order.
 */
export const countAsCalls = (
  { transaction }: InTransaction,
  callsOf: CallsOf,
  labelOfRun?: (run: number) => string
): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted === undefined) return
  counted.callsOf = callsOf
  counted.labelOfRun ??= labelOfRun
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

/** Counts this attempt as a lost run, not as a call: its client has read data that has changed, and will try again. */
export const countMiss = ({ transaction }: InTransaction, contested: Contested): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted !== undefined) counted.miss = contested
}

/** Returns the counters of a transaction that the user has named, or `undefined` for any other. */
export const tallyOf = ({ reporter }: Engine, { isOwn, label }: TransactOptions): Tally | undefined =>
  label === undefined || isOwn === true ? undefined : reporter?.transaction(label)

/** The store names no key if it refuses a commit because that has read from a refused one of the same batch. */
const contestedIn = ({ attempt }: RunningTransaction, loss: OutdatedRead): Contested =>
  loss.keys.length + loss.ranges.length > 0
    ? loss
    : { keys: attempt!.journal.entries.filter((entry) => dependencyOf(entry)?.status === "failed"), ranges: [] }

/** Counts an attempt that another transaction has cost its result, even if no further attempt follows. */
export const countLoss = (engine: Engine, transaction: RunningTransaction, loss: OutdatedRead | NeedsTurn): void => {
  const { reporter } = engine
  if (reporter === undefined) return
  const userKeys = loss._tag === "NeedsTurn" ? hotKeysOf(loss.hotRanges) : userKeysOf(contestedIn(transaction, loss))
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
