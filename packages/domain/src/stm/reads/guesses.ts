/**
 * Lets an operation guess what the store has, which saves the round trip of a read. The guess joins the read set, so
 * the commit validates it. After a wrong guess the transaction runs again, but that does not count as a conflict. Only
 * the first attempt of a transaction guesses. It does not guess on a store in memory, nor if it holds its version.
 *
 * The caller never gets an error because of a wrong guess. An attempt that has guessed either commits writes, or runs
 * again without guessing.
 */
import { isTooLarge } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell, Entry, Range } from "../../core/commits/Commit.ts"
import { JournalEntry, WriteKind } from "../../core/commits/JournalEntry.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { Restart } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { Item, TxView } from "../kernel/TxView.ts"
import type { AsyncReader } from "./AsyncReader.ts"
import { type AsyncAttempt, isAsync } from "./AsyncSnapshot.ts"

/** The maximum number of keys that an engine remembers for `getUsuallyAbsent` and `getRarelyChanged`. */
const maxRememberedKeys = 65_536

export const mayGuess = (attempt: Attempt): attempt is AsyncAttempt =>
  isAsync(attempt) &&
  attempt.parent === undefined &&
  attempt.transaction.number === 1 &&
  !attempt.transaction.keepsSnapshot &&
  attempt.snapshot.past === undefined

// The cast is right, because only an `AsyncReader` opens the snapshot of an `AsyncAttempt`.
export const readerOf = ({ engine }: AsyncAttempt) => engine.reader as AsyncReader

const unchecked: Restart = { _tag: "Restart", reason: "its outcome had rested on a guess" }

/**
 * Restarts an attempt that has guessed, unless the store validates the guess. The store does that only for a commit
 * with writes, and only after it has checked the limits and the permission to write. So a result without writes, or
 * such a refusal, might be the effect of a wrong guess.
 */
class GuessCheck implements Participant {
  private readonly guessing: Attempt

  constructor(guessing: Attempt) {
    this.guessing = guessing
  }

  beforeCommit(attempt: Attempt, isWriting: boolean): void {
    if (attempt === this.guessing && !isWriting) attempt.abort(unchecked)
  }

  onFailedCommit(error: StoreError): Restart | undefined {
    const isRefused = isTooLarge(error) || error.reason._tag === "Denied"
    return isRefused && this.guessing.transaction.attempt === this.guessing ? unchecked : undefined
  }
}

const noteAssumption = (attempt: AsyncAttempt): void => {
  if (!attempt.snapshot.hasAssumptions) attempt.transaction.join(new GuessCheck(attempt))
  attempt.snapshot.hasAssumptions = true
}

/**
 * Returns a cell that the attempt has read, so that the caller can pass it to `assume` in a later transaction. Returns
 * `undefined` if the cell came from a pending commit, instead of waiting for that commit.
 */
export const acknowledgedCell = (tx: TxView, key: Key): Cell | undefined => {
  const entry = asAttempt(tx).root.journal.find(key)
  return entry?.dependsOn === undefined ? entry?.base : undefined
}

/**
 * Guesses that a cell is as this process last saw it, so that a `get` of that key needs no round trip. This is only for
 * operations that write, and that are a transaction of their own.
 */
export const assume = (tx: TxView, key: Key, cell: Cell | undefined): void => {
  const attempt = asAttempt(tx)
  if (!mayGuess(attempt)) return
  const { journal } = attempt
  // If the operation runs again after a fetch, its journal entries still exist, but `rollback` has cleared their cells.
  const entry = journal.find(key) ?? journal.addEntry(new JournalEntry(key))
  if (entry.known || entry.kind !== WriteKind.none) return
  entry.base = cell
  entry.known = true
  noteAssumption(attempt)
}

/**
 * Guesses that some ranges are empty, as `assume` does for a cell. Returns `false` if the operation must read them
 * instead: if no guess is allowed, if this process is writing there, or if the store is on this host, where a read is
 * cheap.
 */
export const assumeEmpty = (tx: TxView, ranges: ReadonlyArray<Range>): boolean => {
  const attempt = asAttempt(tx)
  if (!mayGuess(attempt) || attempt.engine.backend.capabilities.reach === "host") return false
  if (ranges.some(({ end, start }) => readerOf(attempt).speculativeReads.isWritten(start, end))) return false
  for (const { end, start } of ranges) attempt.journal.addRange({ start, end, entries: [], isAssumed: true })
  noteAssumption(attempt)
  return true
}

/**
 * Like `get`, for a key that in most stores never exists. If the key was absent the last time, this assumes that it
 * still is, and costs no round trip. Only the commit checks that assumption. So the result may decide what is
 * written, but nothing that the caller sees.
 */
export const getUsuallyAbsent = (tx: TxView, key: Key): Value | undefined => getRemembered(tx, key, "ifAbsent")

/** Like `getUsuallyAbsent`, but also assumes that a present cell is unchanged. Its value must refer to no other cell. */
export const getRarelyChanged = (tx: TxView, key: Key): Value | undefined => getRemembered(tx, key, "always")

const getRemembered = (tx: TxView, key: Key, guesses: "ifAbsent" | "always"): Value | undefined => {
  const { root } = asAttempt(tx)
  if (!isAsync(root)) return tx.get(key)
  const { journal } = root
  const { rememberedCells } = readerOf(root)
  const last = rememberedCells.get(key)
  const hasGuess = last === undefined ? rememberedCells.has(key) : guesses === "always"
  if (mayGuess(root) && hasGuess && journal.find(key)?.read !== true) journal.addRead(key, last)
  const value = tx.get(key)
  const cell = value && acknowledgedCell(tx, key)
  const isUncommitted = value !== undefined && cell === undefined
  if (isUncommitted || rememberedCells.size >= maxRememberedKeys) rememberedCells.delete(key)
  else rememberedCells.set(key, cell)
  return value
}

/** A short range that rarely changes. It remembers the entries that each opened store has last read there. */
export class StableRange {
  readonly range: Range
  private readonly lastRead = new WeakMap<object, ReadonlyArray<Entry>>()

  constructor(range: Range) {
    this.range = range
  }

  /** Like `tx.range`. */
  read(tx: TxView): ReadonlyArray<Item> {
    const items = tx.range(this.range)
    const read = isAsync(asAttempt(tx)) ? this.inReadSet(tx) : undefined
    if (read !== undefined) this.lastRead.set(tx.store, read.entries)
    return items
  }

  /**
   * Like `read`, but assumes that the range is unchanged if a read would cost a round trip. This is only for operations
   * that write, and that are a transaction of their own.
   */
  guess(tx: TxView): ReadonlyArray<Item> {
    const attempt = asAttempt(tx)
    if (!mayGuess(attempt)) return this.read(tx)
    const entries = this.lastRead.get(tx.store)
    const { end, start } = this.range
    if (entries === undefined || this.isInMemory(attempt) || readerOf(attempt).speculativeReads.isWritten(start, end))
      return this.read(tx)
    attempt.journal.addRange({ start, end, entries, isAssumed: true })
    noteAssumption(attempt)
    return entries.map(({ cell, key }) => ({ key, value: cell.value }))
  }

  /**
   * Whether the range can be read without a round trip. A real read is then better than a guess. The store can validate
   * a real read by looking at its recent commits, while for a guess it must compare the entries.
   */
  private isInMemory(attempt: AsyncAttempt): boolean {
    if (attempt.engine.backend.capabilities.reach === "host" || this.inReadSet(attempt) !== undefined) return true
    return readerOf(attempt).isCached(attempt, this.range)
  }

  private inReadSet(tx: TxView) {
    const { end, start } = this.range
    return asAttempt(tx).journal.ranges?.findLast((each) => each.start === start && each.end === end)
  }
}
