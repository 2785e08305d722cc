/**
 * Counts the calls, conflicts, failures and times of transactions, for the reports that a process writes to its store
 * (`Reporter.ts`). `CountedCall` is a participant. It joins a named transaction at the start (`runTransaction.ts`), and
 * an unnamed transaction at its first conflict (`countConflict`).
 */
import * as Cause from "effect/Cause"
import type * as Clock from "effect/Clock"
import type * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { asRange } from "../../core/keyNames.ts"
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

  constructor({ clock }: Engine, transaction: RunningTransaction, tally: Tally, timeWeight: number) {
    this.tally = tally
    this.transaction = transaction
    this.clock = clock
    this.timeWeight = timeWeight
  }

  beforeBody(): undefined {
    if (this.timeWeight === 0 || this.isRunning) return
    this.isRunning = true
    this.beganMillis = monotonicMillis(this.clock)
    this.tally.enter(this)
  }

  /** A transaction that waits for a change is not slow, so its time begins anew. */
  aroundWait(wait: Effect.Effect<void, unknown>, { _tag }: AbortReason): Effect.Effect<void, unknown> {
    if (_tag !== "Wait") return wait
    this.isRunning = false
    this.tally.leave(this)
    return wait
  }

  /** A transaction that was interrupted has neither a result nor a time. */
  afterEnd(exit: Exit.Exit<unknown, unknown>): void {
    const { isRunning, tally } = this
    if (isRunning) tally.leave(this)
    if (exit._tag === "Failure" && Cause.hasInterruptsOnly(exit.cause)) return
    const cause = exit._tag === "Failure" ? exit.cause : undefined
    const calls = this.callsOf?.(cause) ?? 1
    for (let i = 0; i < calls; i++) tally.call(cause ?? this.causeOf?.(i), this.transaction.roundTrips)
    if (isRunning) tally.time(monotonicMillis(this.clock) - this.beganMillis, this.timeWeight * calls)
  }
}

/**
 * Counts a named transaction as several calls, or as none. `callsOf` gets the cause if the transaction has failed. If it
 * has succeeded, `causeOf` tells which of the calls have failed.
 */
export const countAsCalls = (
  { transaction }: { readonly transaction: RunningTransaction },
  callsOf: CallsOf,
  causeOf?: CauseOf
): void => {
  const counted = transaction.find(CountedCall.is)
  if (counted !== undefined) Object.assign(counted, { callsOf, causeOf })
}

/** Returns the counters of a transaction that the user has named, or `undefined` for any other. */
export const tallyOf = ({ reporter }: Engine, { isOwn, label }: TransactOptions): Tally | undefined =>
  label === undefined || isOwn === true ? undefined : reporter?.transaction(label)

/**
 * Counts an attempt that has ended in a conflict. Conflicts on Weft's system keys are normal, and no user could prevent
 * them, so these keys are left out.
 */
export const countConflict = (
  engine: Engine,
  transaction: RunningTransaction,
  { keys, ranges }: OutdatedRead
): void => {
  const { reporter } = engine
  if (reporter === undefined) return
  const changed = [
    ...keys.slice(0, maxCountedKeys).map(({ key }) => key),
    ...ranges.slice(0, 1).map(({ start }) => asRange(start))
  ]
  const userKeys = changed.filter((key) => !isSystemKey(key))
  if (userKeys.length > 0 && transaction.find(CountedCall.is) === undefined)
    transaction.join(
      new CountedCall(engine, transaction, reporter.tally("unnamed", transaction.label ?? "(no name)"), 0)
    )
  transaction.find(CountedCall.is)?.tally.conflict(userKeys)
}

/** Counts the failure of a transaction that no `CountedCall` has joined. */
export const countFailure = (
  { reporter }: Engine,
  transaction: RunningTransaction,
  cause: Cause.Cause<unknown>
): void => {
  if (transaction.find(CountedCall.is) === undefined) reporter?.failed(transaction.label ?? "(no name)", cause)
}
