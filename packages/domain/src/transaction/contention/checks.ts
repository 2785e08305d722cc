/**
 * The checks for contention that each transaction passes before its first read and before its commit: must it queue for
 * a key, line up for a turn, or wait for another transaction's priority?
 *
 * Most transactions meet no other. So these functions return early in that case, and create no `Contender`.
 */
import type * as Effect from "effect/Effect"
import type { Write } from "../../core/commits/Commit.ts"
import { WriteKind } from "../../core/commits/JournalEntry.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { LineUp } from "../kernel/Ending.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { changes, type ContendedEngine, contenderIn, obeysTurns } from "./Contender.ts"

/**
 * Returns what a transaction must wait for before its first read fixes its snapshot: its turn, or the queue of `key`. It waits
 * only once this way, so two never wait for each other. An external one never does, because its SQL transaction is open.
 */
export const beforeFirstRead = (
  engine: ContendedEngine,
  transaction: RunningTransaction,
  key: Key,
  reads?: Reads
): Effect.Effect<void> | undefined => {
  const { keyQueues, line } = engine
  if (keyQueues.size === 0 && line.hotSpots.isEmpty) return undefined
  const { number, options } = transaction
  const { standing = "new", wait } = contenderIn(transaction) ?? {}
  // If one fiber of a body waits in line, the read of another one would fix an outdated snapshot.
  if (standing !== "new" || options.external !== undefined) return number === 1 ? wait : undefined
  const first = reads ?? { keys: [key], ranges: [] }
  const spots = line.hotSpots.isEmpty || !obeysTurns(engine, transaction) ? [] : line.spotsAmong(first)
  if (spots.length === 0 && !keyQueues.has(key)) return undefined
  return engine.contenderOf(transaction).beforeFirstRead(key, spots, first)
}

/** Returns the ending of an attempt that must line up instead of committing `writes`. That attempt was its *trial run*. */
export const beforeCommit = (
  engine: ContendedEngine,
  attempt: Attempt,
  writes: ReadonlyArray<Write>
): LineUp | undefined => {
  const { line, sharedPriority } = engine
  const taken = sharedPriority.takenSpotOf(writes)
  if (taken === undefined && line.hotSpots.isEmpty) return undefined
  const { transaction } = attempt
  const { fetched, reads } = engine.trialRunOf(attempt)
  const spots = line.spotsAmong(reads)
  if (taken === undefined && spots.length === 0) return undefined
  const { bodyMillis = 0, turn } = contenderIn(transaction) ?? {}
  const isMember = turn !== undefined
  if (transaction.number === 1) {
    if (writes.length > 0) for (const spot of spots) spot.noteWriter(changes(attempt, spot))
    // Outside a turn, one round trip may have fetched the hot data. The turn brings that anyway.
    const saved = Number(!isMember && (transaction.isOneOperation || line.spotsAmong(fetched).length > 0))
    const waits = Math.floor(bodyMillis / Math.max(2 * engine.groupCommit!.batchMillis, engine.options.keyHoldMillis))
    line.noteCost(transaction.label, Math.max(transaction.roundTrips - saved, waits, Number(writes.length === 0)))
  }
  if (writes.length === 0 || isMember || !obeysTurns(engine, transaction)) return undefined
  if (taken !== undefined) return { _tag: "LineUp", spots: [taken] }
  const mustWait = spots.some((spot) => spot.isWorthTurns || (spot.users > 0 && changes(attempt, spot)))
  return mustWait ? { _tag: "LineUp", spots } : undefined
}

/**
 * Returns `"obeys"` if the store should reject this commit while another process has a turn on its keys
 * (`CommitRequest.turn`). Two kinds of commit need not obey. A write without a read can't have a conflict. And a member
 * whose turn is only a priority cell has waited already.
 */
export const turnRuleOf = (engine: ContendedEngine, { journal, transaction }: Attempt): "obeys" | undefined => {
  if (engine.backend.capabilities.hasKeyTurns !== true || contenderIn(transaction)?.turn?.isInStore === false)
    return undefined
  const { hotSpots } = engine.line
  const isUpdate = journal.entries.some(
    ({ key, kind, read }) => read && kind !== WriteKind.none && hotSpots.mayBeHot(key)
  )
  return isUpdate && obeysTurns(engine, transaction) ? "obeys" : undefined
}

/** Whether the commit of an attempt must wait, because a transaction with priority has read what it writes. */
export const isHeldBack = (engine: ContendedEngine, { journal, transaction }: Attempt): boolean => {
  if (!engine.localPriority.isInUse) return false
  const { priority, turn } = engine.contenderOf(transaction)
  const isBlocked = engine.localPriority.blocks(priority?.isHeld === true ? priority : turn, journal.writes())
  if (isBlocked) priority?.stopTimer()
  else priority?.startTimer()
  return isBlocked
}
