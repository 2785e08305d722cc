/**
 * Lets an operation skip the part of a long range that earlier transactions of this process have read. The caller keeps
 * what it has learned from the keys there, such as a sum, or that none of them matches a template.
 *
 * This class says for which keys that may no longer hold: the *open* keys, which the caller must read again. A key opens
 * if a commit changes it, which the process knows from the store's recent keys (`ReadCache.recentKeys`). So nothing is
 * stored for this, and the writers need not cooperate. A key with an uncommitted write stays open, because that write
 * may still fail.
 *
 * The skipped part joins the read set. So a change in it causes a conflict, or ends a wait, as if it had been read.
 */
import { sharedByCopies } from "../../backend/copies.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import { channelOf } from "../../core/keys/Channels.ts"
import { type Key, successor } from "../../core/keys/Key.ts"
import { OrderedKeys } from "../../core/keys/OrderedKeys.ts"
import { overwrittenBy } from "../commits/PendingCommit.ts"
import { lossesOf } from "../contention/Contender.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"
import { isAsync } from "./AsyncSnapshot.ts"
import { readerOf } from "./guesses.ts"

/**
 * A store that has forgotten the commits since a snapshot can validate a range only by its entries, which a skipped
 * range lacks. So after this many conflicts, a transaction reads the range.
 */
const maxLosses = 8

/**
 * An operation runs again after each fetch. If the range has changed each time, it would keep fetching other keys, and
 * never get to a conflict, which gives it a turn. So this many such runs of one attempt count as a conflict.
 */
const maxMoves = 8

/** An attempt that holds its version can't conflict. After `maxMoves`, it reads all ranges instead. */
const outrun = sharedByCopies("outrunAttempts", () => new WeakSet<object>())

/** The length of a page, if the range must be read to find its new keys. */
const entriesPerRead = 10_000

/** The attempt and those of which it is a branch. */
const lineOf = (attempt: Attempt): ReadonlyArray<Attempt> =>
  attempt.parent === undefined ? [attempt] : [attempt, ...lineOf(attempt.parent)]

const pendingWritesOf = ({ root }: Attempt) =>
  isAsync(root) ? readerOf(root).speculativeReads.unacknowledged : undefined

/** Returns the keys of a range that the transaction or a pending commit writes, or `undefined` if they are not known. */
const uncommittedKeys = (attempt: Attempt, range: Range): ReadonlyArray<Key> | undefined => {
  const { end, start } = range
  const keys: Array<Key> = []
  for (const { journal } of lineOf(attempt)) {
    if (journal.deletedRanges?.some((deleted) => deleted.start < end && start < deleted.end)) return undefined
    for (const { appendedKey, key } of journal.writesWithin(range)) {
      if (appendedKey !== undefined) return undefined
      keys.push(key)
    }
  }
  const pending = pendingWritesOf(attempt)
  if (pending?.writesUnknownKeys(start, end, attempt.version) !== undefined) return undefined
  pending?.forEach(start, end, (key) => keys.push(key) > 0)
  return keys
}

export class KnownRange {
  readonly start: Key
  /** The end of the known part. */
  end: Key
  readonly open = new OrderedKeys<Key>()
  /** The version at which the keys that are not open are as the caller knows them. */
  private version: Version = -1
  /** For each attempt: the state that it has last seen, and how often others have changed that. */
  private readonly lastSeen = new WeakMap<object, { readonly version: Version; end: Key; readonly moves: number }>()
  private readonly cells: { readonly size: number; delete(key: Key): unknown } | undefined

  /**
   * `cells` has each key that the caller knows, and loses it when it opens. Without `cells`, the caller only knows that
   * it needs none of these keys, so it does not matter if one is deleted.
   */
  constructor(start: Key, cells?: KnownRange["cells"]) {
    this.start = this.end = start
    this.cells = cells
  }

  /**
   * Opens the keys that may differ for this transaction, and adds the known part to its read set. Returns `false` if it
   * can't tell, and the caller must then start a new `KnownRange`.
   *
   * `first` is a short range that the caller has fetched. Its read brings the snapshot up to the pending commits.
   */
  skip(tx: TxView, first: Range): boolean {
    const attempt = asAttempt(tx)
    const range = { start: this.start, end: this.end }
    tx.peek(first)
    const uncommitted = uncommittedKeys(attempt, range)
    if (uncommitted === undefined || epochOf(tx.version) !== epochOf(this.version)) return false
    const recent = lossesOf(tx) < maxLosses ? this.recentKeys(attempt, range) : undefined
    const changed = recent ?? this.readNewKeys(attempt)
    if (changed === undefined) return false
    for (const key of [...changed, ...uncommitted]) this.reopen(key)
    this.version = Math.max(this.version, tx.version)
    if (this.countMoves(tx, changed.length > 0) > maxMoves) {
      if (attempt.snapshot.state !== "held") attempt.abandon(overwrittenBy(range))
      outrun.add(tx.root)
    }
    if (outrun.has(tx.root)) return false
    attempt.transaction.contender?.willRead(range)
    const read = { ...range, entries: [], isUnchanged: this.comparisonAt(tx.version, uncommitted) }
    for (const { journal } of lineOf(attempt))
      if (recent !== undefined || journal !== attempt.root.journal) journal.addRange(read)
    return true
  }

  private countMoves({ root }: TxView, hasChanged: boolean): number {
    const { end, version } = this
    const last = this.lastSeen.get(root) ?? { version, end, moves: 0 }
    const moves = last.moves + Number(version !== last.version && (hasChanged || end !== last.end))
    this.lastSeen.set(root, { version, end, moves })
    return moves
  }

  /** Returns the keys that differ between the known version and the snapshot, if this process knows them. */
  private recentKeys({ engine, version }: Attempt, range: Range): ReadonlyArray<Key> | undefined {
    if (version === this.version) return []
    const [from, to] = [Math.min(version, this.version), Math.max(version, this.version)]
    const commits = (engine.backend.readCache ?? engine.backend.sync)?.recentKeys?.(from, to, [channelOf(range)]) ?? []
    return commits.length === 0 ? undefined : commits.flat().filter((key) => key >= range.start && key < range.end)
  }

  /** Reads the known part, and returns its keys that are newer than the known version. That can't show deleted keys. */
  private readNewKeys({ root }: Attempt): ReadonlyArray<Key> | undefined {
    if (this.cells !== undefined || root.version < this.version) return undefined
    const keys: Array<Key> = []
    for (let start = this.start; ;) {
      const page = root.storedRange({ start, end: this.end, limit: entriesPerRead })
      for (const { cell, key } of page) if (cell.version > this.version) keys.push(key)
      if (page.length < entriesPerRead) return keys
      start = successor(page.at(-1)!.key)
    }
  }

  /** Returns the `isUnchanged` of the read set. It leaves out keys that the caller reads by themselves if it needs them. */
  private comparisonAt(version: Version, uncommitted: ReadonlyArray<Key>): (now: ReadonlyArray<Entry>) => boolean {
    const size = this.cells?.size
    const ignored = new Set(size === undefined ? uncommitted : this.openKeys(this.start, Infinity))
    return (now) => {
      const compared = now.filter(({ key }) => !ignored.has(key))
      return compared.length === (size ?? compared.length) && compared.every(({ cell }) => cell.version <= version)
    }
  }

  private reopen(key: Key): void {
    if (this.open.get(key) === undefined) this.open.insert(key, key)
    this.cells?.delete(key)
  }

  /** Returns up to `max` open keys, from `start` on. */
  openKeys(start: Key, max: number): ReadonlyArray<Key> {
    const keys: Array<Key> = []
    this.open.forEach(start, this.end, (key) => keys.push(key) < max)
    return keys
  }

  /** Closes a key that the transaction has read after `skip`. Returns whether the caller may keep what it has read. */
  close(tx: TxView, key: Key): boolean {
    const isCommitted = !tx.hasWritten(key) && pendingWritesOf(asAttempt(tx))?.get(key) === undefined
    return isCommitted && tx.version === this.version && this.open.remove(key)
  }

  /**
   * Extends the known part up to `end`. The transaction must have read the keys up to there, after `skip` unless this is
   * the first call. The keys in `open` stay open, and so do those with uncommitted writes. Returns `false` if the known
   * part stays as it is.
   */
  extend(tx: TxView, end: Key, open: ReadonlyArray<Key>): boolean {
    if (end <= this.end || (this.version >= 0 && this.version !== tx.version)) return false
    const uncommitted = uncommittedKeys(asAttempt(tx), { start: this.end, end })
    if (uncommitted === undefined) return false
    for (const key of [...open, ...uncommitted]) if (key >= this.end) this.reopen(key)
    this.end = end
    this.version = tx.version
    const last = this.lastSeen.get(tx.root)
    if (last !== undefined) last.end = end
    return true
  }
}
