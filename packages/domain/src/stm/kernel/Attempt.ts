/**
 * One attempt of a transaction: what its operations read and write, and its snapshot of the store.
 *
 * The first read fixes the snapshot, and all other reads see the same state of the store. If the store changes later,
 * the engine does one of these:
 * - It keeps the snapshot. For a long attempt that has not written, it *holds* that version, whatever others commit.
 * - It checks that everything read so far is unchanged, and moves the snapshot forward.
 * - It aborts the attempt. Every further read then throws the bailout `restart`, so the body ends soon.
 *
 * A nested transaction, and each side of `Tx.orElse`, is a *branch*: an attempt that reads from the one around it.
 * That one is its *parent*. The parent sees the branch's writes only when the branch has succeeded and `merge` passes
 * them on. Branches can run concurrently. If another branch has changed what a branch read, that branch runs again.
 * What a branch reads from the store is in the read set of the whole transaction, even if the branch fails.
 *
 * The fiber of the body and fibers forked inside it can use an attempt, unless the `Guard` refuses them. Any use
 * after its end is the defect `TransactionEnded`.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { askForTime, followedClock, storeMillis } from "../../backend/time/storeTime.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import { Journal } from "../../core/commits/Journal.ts"
import { isUncounted, JournalEntry, placeholderOf, WriteKind } from "../../core/commits/JournalEntry.ts"
import { maxAppendIndex } from "../../core/commits/Limits.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { fromCounter, toCounter, type Value } from "../../core/values/Value.ts"
import { TransactionEnded } from "./defects.ts"
import { Draws } from "./Draws.ts"
import { type Abort, conflictOn, newEpoch } from "./AbortReason.ts"
import type { EngineParts, ReadSource, WakeFilter } from "./EngineParts.ts"
import { checkThrown, type Opening, type OperationSpec } from "./OperationSpec.ts"
import { mayReturn } from "./Participant.ts"
import { itemsOf, noItems, readMerged } from "./readMerged.ts"
import { failedAddition, notCounter, overflow, tooManyAppends, writeInReadOnly } from "./refusals.ts"
import type { RunningTransaction } from "./RunningTransaction.ts"
import { hasEndedByBailout, hasBailout, restart, restartExit, suspend, Bailout } from "./bailouts.ts"
import type { ReadPoint, Snapshot } from "./Snapshot.ts"
import { outsideBody, type TransactionHandle } from "./Transaction.ts"
import { type CommitHook, type Item, retry, type TxView } from "./TxView.ts"
import { checkKey, checkOpenWrites, checkValue, checkWrites } from "./writeLimits.ts"

/** What a branch reads from: its parent, or an earlier state of that (`FrozenRanges.ts`). */
export type BranchBase = Pick<Attempt, "getUnchecked" | "rangeUnchecked" | "prefetchUnchecked">

/**
 * The reader of a branch, which asks the parent instead of the store. It uses the parent's `Unchecked` methods, because
 * the branch has called `check` on all attempts around it already. If each of them did that again, a read would cost
 * the square of its depth.
 */
const branchReader = (parent: BranchBase): ReadSource => ({
  cell: (_, entry) => {
    const value = parent.getUnchecked(entry.key)
    // `entry.known` stays false, so the next read asks the parent again. If an operation is undone and runs again, the
    // key thus returns to the parent's read set.
    entry.base = value && { value, version: 0 }
  },
  range: (_, range) => parent.rangeUnchecked(range).map(({ key, value }) => ({ key, cell: { value, version: 0 } })),
  prefetch: (_, keys, ranges) => parent.prefetchUnchecked(keys, ranges)
})

interface Savepoint {
  readonly branch: Attempt
  readonly isInside: (fiber: Fiber.Fiber<any, any>) => boolean
}

/** Members without a comment are described in `TxView`. */
export class Attempt implements TxView, TransactionHandle {
  // With `declare`, the constructor sets each field once, not first to `undefined`. This makes transactions in memory 8 %
  // faster.
  declare readonly engine: EngineParts
  declare readonly transaction: RunningTransaction
  declare readonly parent: Attempt | undefined
  /** The outermost attempt, which reads from the store. */
  declare readonly root: Attempt
  /** The number of attempts around this one. */
  declare readonly depth: number
  declare private readonly source: ReadSource
  /** An attempt and its branches have one snapshot. */
  declare readonly snapshot: Snapshot
  /** What `EngineParts.opened` was when the attempt began. If the two differ, the store has begun a new epoch since. */
  declare readonly opened: object
  /** If the transaction has the option `readOnly`, the journal is replaced after each operation (`forgetReads`). */
  journal: Journal = new Journal()
  /** Whether operations may still use the attempt. */
  active = true
  /** Whether the body ran to its end, so that all its reads are known. */
  hasBodyEnded = false
  /** Why the attempt can't commit, whatever its body returns. */
  abortReason: Abort | undefined = undefined
  /** Effects to run after the commit. */
  hooks: Array<CommitHook> | undefined = undefined
  /** How many `hooks` the attempt had before the running operation, for `rollback`. */
  private hookCountBefore = 0
  /** What to wait for before an operation that threw `suspend` runs again. */
  private suspension: Effect.Effect<void, StoreError> | undefined = undefined
  /** Only in a branch: `changeCount` of the parent's journal at the branch's last operation, or -1 before the first. */
  private seenParentChanges = -1
  /** The fibers of the body that have asked to wait for a change (`Tx.retry`). */
  private waitingFibers: Array<Fiber.Fiber<unknown, unknown>> | undefined = undefined
  /** If this attempt waits for a change, the wait ends at this time of the store at the latest (`wakeAt`). */
  wakeMillis = Number.POSITIVE_INFINITY
  /** Chooses the changes that end that wait (`retryUntil`). Without a filter, any change to the read set ends it. */
  wakes: WakeFilter | undefined = undefined
  /** Only in the root: the effects that run for as long as that wait lasts (`duringWait`). */
  declare duringWait: Map<unknown, Effect.Effect<never>> | undefined
  /** The lowest append index that `nextIndex` has not returned yet. */
  private nextFreeIndex = 0
  /** The unique values that the running operation has generated with `draw`, also in its earlier runs. */
  private draws: Draws | undefined = undefined
  /** What `nowMillis` returns, or -1 before its first call. */
  clockMillis = -1
  /** The version and position that the snapshot had at the first call of `nowMillis`. */
  declare clockPoint: ReadPoint | undefined
  /**
   * Set if `clockMillis` is the past time of a held version. The attempt must not write then: a time to live that
   * counted from that time could be over before the commit.
   */
  declare hasOldTime: true | undefined
  /** Only in a branch: set if it is a nested transaction with `readOnly`. */
  declare isReadOnly: true | undefined
  /** Whether the attempt has asked the store for the current time. */
  declare private hasAskedTime: true | undefined
  /**
   * Set if the attempt was committed together with an *external transaction*, which is a SQL transaction of the user
   * (`PostgresTx`), and that commit took effect or may have. The body must then not run again, because its writes could
   * be applied twice.
   */
  declare isDecided: true | undefined
  /** While an external transaction has a savepoint open: the branch that collects the writes since, and which fibers use it. */
  declare savepoint: Savepoint | undefined
  /** Only in a branch: called once, when the branch has merged or is discarded. */
  declare onEnd: ((isMerged: boolean) => void) | undefined
  /** Only in the root: the bailout by which this attempt and its branches ask to wait. */
  declare private retryBailout: Bailout | undefined

  constructor(transaction: RunningTransaction, parent?: Attempt, base: BranchBase | undefined = parent) {
    const { engine } = transaction
    this.engine = engine
    this.transaction = transaction
    this.parent = parent
    this.root = parent?.root ?? this
    this.depth = parent === undefined ? 0 : parent.depth + 1
    this.source = base === undefined ? engine.reader : branchReader(base)
    this.snapshot = parent?.snapshot ?? engine.reader.openSnapshot(transaction.attempt)
    this.opened = engine.opened
  }

  get store(): object {
    return this.engine
  }

  get epoch(): number {
    return this.engine.epoch
  }

  get version(): Version {
    return this.snapshot.version
  }

  get label(): string | undefined {
    return this.transaction.label
  }

  // Abort reasons ----------------------------------------------------------------------------------------------------

  /**
   * Keeps the attempt from committing. If this is called several times, the first reason counts, except that `Refused`
   * replaces any other. Aborting a branch only makes that branch run again. So a feature that wants to abort the whole
   * transaction calls this on the `root`.
   */
  abort(reason: Abort): void {
    if (this.abortReason === undefined || (reason._tag === "Refused" && this.abortReason._tag !== "Refused"))
      this.abortReason = reason
  }

  /** Aborts the attempt from inside an operation, and throws the bailout that ends its body. */
  abandon(reason: Abort): never {
    this.abort(reason)
    throw restart
  }

  restart(reason: string, first?: Effect.Effect<void, StoreError, any>): never {
    return this.root.abandon({ _tag: "Restart", reason, first })
  }

  /** Ends the whole transaction with a defect, even if its body handles the failure. */
  refuse(defect: Error): void {
    if (this.root.active) this.root.abort({ _tag: "Refused", defect })
  }

  /** Whether the attempt, or one around it, can't commit any more. */
  get isAborted(): boolean {
    return this.abortReason !== undefined || this.parent?.isAborted === true
  }

  /** Aborts the attempt if the store has begun a new epoch since the attempt began. */
  checkEpoch(): void {
    if (this.opened !== this.engine.opened) this.abort(newEpoch)
  }

  /** Throws if the attempt, or one around it, has ended or can't commit any more. */
  check(): void {
    if (!this.active) throw new TransactionEnded(this.label)
    if (this.abortReason !== undefined) throw restart
    if (this.parent !== undefined) this.parent.check()
  }

  /** The result of an effect that asks this attempt to wait for a change. */
  get retryExit(): Exit.Exit<never> {
    return Exit.die((this.root.retryBailout ??= new Bailout("retry")))
  }

  /** Records that a fiber of the body asks to wait (`Tx.retry`). */
  addWaitingFiber(fiber: Fiber.Fiber<unknown, unknown>): void {
    if (this.waitingFibers === undefined) this.waitingFibers = [fiber]
    else this.waitingFibers.push(fiber)
  }

  /**
   * Whether the attempt must wait for a change, although its body has ended with `exit`.
   *
   * `Tx.retry` ends its fiber with a bailout. A body could catch that bailout with `catchCause`, and commit although its
   * condition is not met. So the attempt waits if a fiber has called `Tx.retry`, and has not ended with the bailout. A
   * forked fiber that has ended with the bailout does not count: the body may continue without that fiber, as a race
   * does when another fiber wins.
   */
  isBlocked(exit: Exit.Exit<unknown, unknown>): boolean {
    if (Exit.isFailure(exit) && hasBailout(exit.cause, this.root.retryBailout)) return true
    return this.waitingFibers !== undefined && !this.waitingFibers.every(hasEndedByBailout)
  }

  /**
   * Whether a fiber that ends with `exit` has asked to wait for a change, or propagates that request from another
   * fiber.
   */
  hasAskedToWait(fiber: Fiber.Fiber<unknown, unknown>, exit: Exit.Exit<unknown, unknown>): boolean {
    if (Exit.isFailure(exit) && hasBailout(exit.cause, this.root.retryBailout)) return true
    return this.waitingFibers?.includes(fiber) === true
  }

  onCommit(hook: CommitHook): void {
    if (this.hooks === undefined) this.hooks = [hook]
    else this.hooks.push(hook)
  }

  // Operations and branches ------------------------------------------------------------------------------------------

  /** Runs an operation. If it needs data that is not in memory, runs it again when the data has arrived. */
  perform<A>(
    operation: (tx: Attempt) => A,
    fiber: Fiber.Fiber<any, any>,
    opening?: Opening<unknown>,
    earlierDraws?: Draws
  ): Effect.Effect<A, StoreError> {
    const { guard, options } = this.transaction
    const refused = guard.refuseUse(fiber, this) ?? options.refuse?.(fiber.context)
    if (refused !== undefined) return refused
    const { nextFreeIndex } = this
    this.draws = earlierDraws
    let lastIndex = maxAppendIndex
    try {
      this.begin()
      lastIndex = this.journal.lastAppendIndex
      const { changeCount } = this.journal
      const value = operation(this)
      if (this.journal.changeCount !== changeCount) {
        // `changeCount` also rises if the operation has written and then undone its writes. That does not count as a
        // write.
        if (this.journal.hasWrites) this.noteWrite()
        opening?.afterWrite(this)
        const error = guard.refuseWrite(fiber, this)
        if (error !== undefined) throw error
        checkWrites(this)
      } else {
        opening?.afterRead(this)
        const refusal = guard.refuseRead(fiber, this)
        if (refusal !== undefined) return refusal
      }
      if (options.readOnly === true && !this.transaction.isWriter) this.forgetReads()
      return mayReturn(this.root) ? Exit.succeed(value) : restartExit
    } catch (caught) {
      const thrown = checkThrown(this, caught, opening, this.parent !== undefined)
      if (thrown === restart) return restartExit
      this.rollback(thrown === suspend)
      if (thrown === suspend) {
        this.nextFreeIndex = nextFreeIndex
        this.journal.freeIndexesAbove(lastIndex)
        if (opening !== undefined) this.snapshot.expect(opening.fenceKey)
        return this.performAfterSuspension(operation, fiber, opening)
      }
      // A wait and an error also depend on what the operation has read.
      const refusal = guard.refuseRead(fiber, this)
      if (refusal !== undefined) return refusal
      if (thrown === retry) {
        this.addWaitingFiber(fiber)
        return this.retryExit
      }
      if (!StoreError.is(thrown)) return Exit.die(thrown)
      return mayReturn(this.root) ? Exit.fail(thrown) : restartExit
    }
  }

  private performAfterSuspension<A>(
    operation: (tx: Attempt) => A,
    fiber: Fiber.Fiber<any, any>,
    opening: Opening<unknown> | undefined
  ): Effect.Effect<A, StoreError> {
    const suspension = this.root.suspension!
    // The fetch must not run with the attempt in its context, so `outsideBody` takes the attempt out. An operation
    // that is called directly, without a body, never had the attempt in its context.
    const wait = this.transaction.directOperation === undefined ? outsideBody(suspension) : suspension
    const { draws } = this
    return Effect.flatMap(wait, () => this.perform(operation, fiber, opening, draws?.rewind()))
  }

  private noteWrite(): void {
    const { transaction } = this
    if (this.isReadOnly === true || transaction.options.readOnly === true) throw writeInReadOnly(this.label)
    if (this.parent !== undefined) return this.parent.noteWrite()
    transaction.isWriter = true
  }

  /**
   * Drops the read set after an operation of a transaction with `readOnly`. Such a transaction holds its version, so
   * its reads are never validated. This is not called for an external transaction, which holds no version, and whose
   * SQL may write.
   */
  private forgetReads(): void {
    this.journal = new Journal()
    if (this.parent === undefined) this.snapshot.trim()
    else this.parent.forgetReads()
  }

  /** Runs the only operation of a transaction, once its first reads are in memory. */
  performAlone<A>({
    firstReads,
    opening,
    run
  }: Pick<OperationSpec<A>, "firstReads" | "opening" | "run">): Effect.Effect<A, StoreError> {
    const perform = () => this.perform(run, this.transaction.fiber, opening)
    const { reader } = this.engine
    if (firstReads === undefined || reader.fetchFirst === undefined || this.snapshot.state !== "empty") return perform()
    try {
      this.begin()
      const { keys, ranges } = firstReads(this)
      return reader.fetchFirst(this, { keys: opening ? [...keys, opening.fenceKey] : keys, ranges }, perform)
    } catch (thrown) {
      return StoreError.is(thrown) ? Exit.fail(thrown) : Exit.die(thrown)
    }
  }

  /** Ends the running operation. It runs again after `suspension`. */
  suspend(suspension: Effect.Effect<void, StoreError>): never {
    this.root.suspension = suspension
    throw suspend
  }

  /**
   * Begins an operation, which `rollback` can undo. Also returns `lastAppendIndex`. This method visits all parents
   * anyway, so a deeply nested branch need not visit them again for that index.
   */
  begin(): number {
    this.journal.beginOperation()
    this.hookCountBefore = this.hooks?.length ?? 0
    if (this.parent === undefined) {
      if (this.engine.isClosed) throw this.engine.closedError()
      return this.journal.lastAppendIndex
    }
    const parentLastIndex = this.parent.begin()
    this.catchUpWithParent(this.parent, parentLastIndex)
    return Math.max(this.journal.lastAppendIndex, parentLastIndex)
  }

  /**
   * Other branches may have merged into the parent since the last operation of this branch. If they have overwritten what
   * this branch read, it would see two different states. So it is abandoned, and its body runs again. One check for each
   * operation is enough, because operations are synchronous.
   */
  private catchUpWithParent(parent: Attempt, parentLastIndex: number): void {
    const { journal } = this
    // Merged branches may have used the same append indexes as this one. Its appends get new ones, after theirs.
    if (journal.firstAppendIndex <= parentLastIndex) {
      journal.renumber(parentLastIndex + 1)
      this.nextFreeIndex = 0
      if (journal.lastAppendIndex > maxAppendIndex) throw tooManyAppends(journal.lastAppendIndex)
    }
    const { changeCount } = parent.journal
    if (this.seenParentChanges === changeCount) return
    if (this.seenParentChanges >= 0 && parent.journal.hasChanged(journal, this.seenParentChanges)) {
      this.abandon(conflictOn({ keys: [], ranges: [] }, true))
    }
    this.seenParentChanges = changeCount
  }

  /** The greatest append index that a branch of this attempt sees. */
  private get lastAppendIndex(): number {
    const { lastAppendIndex } = this.journal
    return this.parent === undefined ? lastAppendIndex : Math.max(lastAppendIndex, this.parent.lastAppendIndex)
  }

  /** Undoes the writes and `onCommit` of the running operation. If `reads` is true, also forgets its reads. */
  rollback(reads: boolean): void {
    this.journal.rollback(reads)
    this.hooks?.splice(this.hookCountBefore)
    if (this.parent !== undefined) this.parent.rollback(reads)
  }

  /** Passes the writes of a branch to its parent. Throws, and changes nothing, if what the branch read has changed. */
  merge(): void {
    const parent = this.parent!
    parent.check()
    this.catchUpWithParent(parent, parent.lastAppendIndex)
    // A concurrent branch has set or deleted a counter to which the store should add (`setCounted`).
    if (this.journal.entries.some((entry) => isUncounted(entry) && parent.determines(entry.counter!.key)))
      this.abandon(conflictOn({ keys: [], ranges: [] }, true))
    if (this.journal.hasWrites) {
      parent.journal.beginOperation()
      const failed = parent.journal.merge(this.journal)
      if (failed !== undefined) {
        parent.journal.rollback(false)
        throw failedAddition(failed)
      }
      checkWrites(parent)
    }
    for (const hook of this.hooks ?? []) parent.onCommit(hook)
    this.callOnEnd(true)
  }

  /** Tells `onEnd` that a branch has ended without a merge. Does nothing after a merge. */
  discard(): void {
    this.callOnEnd(false)
  }

  private callOnEnd(isMerged: boolean): void {
    const { onEnd } = this
    if (onEnd === undefined) return
    this.onEnd = undefined
    onEnd(isMerged)
  }

  /** Reads a cell from the snapshot and adds it to the read set. Returns its entry. */
  private readCell(key: Key, known: JournalEntry | undefined): JournalEntry {
    const entry = known ?? new JournalEntry(key)
    if (!entry.read) this.transaction.contender?.willRead(key)
    if (!entry.known) this.source.cell(this, entry)
    if (known === undefined) this.journal.addEntry(entry)
    this.journal.markRead(entry)
    return entry
  }

  // Reads ------------------------------------------------------------------------------------------------------------

  get(key: Key): Value | undefined {
    this.check()
    return this.getUnchecked(key)
  }

  getUnchecked(key: Key): Value | undefined {
    const entry = this.journal.find(key)
    switch (entry?.kind) {
      case WriteKind.set:
      case WriteKind.append:
        return entry.value
      case WriteKind.delete:
        return undefined
      case WriteKind.add:
        return fromCounter(this.sum(entry))
      default:
        if (entry?.appendedKey !== undefined || this.journal.isInDeletedRange(key)) return undefined
        return (entry?.known === true && entry.read ? entry : this.readCell(key, entry)).base?.value
    }
  }

  versionOf(key: Key): Version {
    this.check()
    return this.versionOfUnchecked(key)
  }

  private versionOfUnchecked(key: Key): Version {
    const known = this.journal.find(key)
    if (known?.appendedKey !== undefined) return 0
    if (this.parent !== undefined) return this.parent.versionOfUnchecked(key)
    const entry = this.readCell(key, known)
    if (entry.dependsOn !== undefined) this.source.awaitVersion?.(this, entry)
    return entry.base === undefined ? 0 : entry.base.version
  }

  hasWritten(key: Key): boolean {
    return (this.journal.find(key)?.kind ?? WriteKind.none) !== WriteKind.none || this.parent?.hasWritten(key) === true
  }

  counter(key: Key): number {
    const value = this.get(key)
    return value === undefined ? 0 : this.numberOf(key, value)
  }

  private numberOf(key: Key, value: Value): number {
    const number = toCounter(value)
    if (number !== undefined) return number
    throw notCounter(key)
  }

  /**
   * Returns the value of a counter, including this attempt's additions. Each key that was written by `setCounted` for
   * this counter adds 1 if the store does not have that key yet.
   */
  private sum(entry: JournalEntry): number {
    if (this.journal.isInDeletedRange(entry.key)) return entry.delta
    const uncounted = entry.counted?.filter(isUncounted) ?? []
    const unread = uncounted.filter(({ read }) => !read).map(({ key }) => key)
    if (unread.length > 0) this.prefetch([entry.key, ...unread], [])
    this.readCell(entry.key, entry)
    let sum = (entry.base === undefined ? 0 : this.numberOf(entry.key, entry.base.value)) + entry.delta
    for (const each of uncounted) if (this.readCell(each.key, each).base === undefined) sum++
    if (Number.isSafeInteger(sum)) return sum
    throw overflow(entry.key, `hold ${sum}`)
  }

  range(range: Range): ReadonlyArray<Item> {
    this.check()
    return this.rangeUnchecked(range)
  }

  rangeUnchecked(range: Range): ReadonlyArray<Item> {
    const limit = range.limit ?? Number.POSITIVE_INFINITY
    if (!(range.start < range.end) || limit <= 0) return []
    this.transaction.contender?.willRead(range)
    const { journal } = this
    const rest = journal.skipEmptyRange(range)
    if (!(rest.start < rest.end)) return noItems
    let items: ReadonlyArray<Item>
    if (journal.deletedRanges === undefined && journal.writesWithin(rest, 1).length === 0) {
      const entries = this.source.range(this, rest)
      this.addRangeToReadSet(rest, entries, entries.length >= limit ? entries[entries.length - 1]!.key : undefined)
      items = itemsOf(entries)
    } else items = this.rangeWithOwnWrites(rest, limit)
    this.engine.workBudget.spend(items.length)
    journal.addEmptyRange(rest, items[0]?.key)
    return items
  }

  private rangeWithOwnWrites(range: Range, limit: number): ReadonlyArray<Item> {
    const read = (chunk: Range) => this.source.range(this, chunk)
    const merged = readMerged(this.journal, range, limit, read, (entry) => this.ownValue(entry))
    this.addRangeToReadSet(range, merged.entries, this.mayBeOvertaken(merged.last, range) ? undefined : merged.last)
    return merged.items
  }

  /**
   * Whether a range read has reached its limit at an append of this branch. If another branch merges first, that branch's
   * appends come before this one, although their placeholder keys may be greater now. The read would then be wrong. So
   * the whole range goes into the read set, not only the part up to `last`.
   */
  private mayBeOvertaken(last: Key | undefined, { reverse }: Range): boolean {
    if (this.parent === undefined || last === undefined || reverse === true) return false
    return this.journal.find(last)?.appendedKey !== undefined
  }

  peek(range: Range): ReadonlyArray<Item> {
    this.check()
    const { root } = this
    return itemsOf(root.source.range(root, range))
  }

  /** Returns stored entries without own writes, and adds them to the read set. Only for the root. */
  storedRange(range: Range): ReadonlyArray<Entry> {
    this.transaction.contender?.willRead(range)
    const entries = this.source.range(this, range)
    this.addRangeToReadSet(range, entries, entries.length === range.limit ? entries.at(-1)!.key : undefined)
    return entries
  }

  /** Like `storedRange`, for one key. */
  storedValue(key: Key): Value | undefined {
    return this.readCell(key, this.journal.find(key)).base?.value
  }

  /** Fetches for `storedValue` and `storedRange`. */
  prefetchStored(keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): void {
    this.source.prefetch?.(this, keys, ranges)
  }

  private ownValue(entry: JournalEntry): Value {
    return entry.kind === WriteKind.add ? fromCounter(this.sum(entry)) : entry.value!
  }

  /** Adds a range to the read set: up to the last key returned if the limit was reached, else all of it. */
  private addRangeToReadSet(range: Range, entries: ReadonlyArray<Entry>, last: Key | undefined): void {
    const { end, start } = range
    if (last === undefined) this.journal.addRange({ start, end, entries })
    else if (range.reverse === true) this.journal.addRange({ start: last, end, entries })
    else this.journal.addRange({ start, end: `${last}\0`, entries })
  }

  prefetch(keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): void {
    this.check()
    this.prefetchUnchecked(keys, ranges)
  }

  prefetchUnchecked(keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): void {
    if (this.engine.reader.prefetch === undefined) return
    // A key whose value this transaction has written needs no fetch.
    this.source.prefetch!(this, this.journal.hasWrites ? keys.filter((key) => !this.determines(key)) : keys, ranges)
  }

  // Writes -----------------------------------------------------------------------------------------------------------

  set(key: Key, value: Value): void {
    checkKey(this, key)
    checkValue(this, key, value)
    this.journal.set(key, value)
    checkOpenWrites(this)
  }

  setCounted(key: Key, value: Value, counter: Key): void {
    checkKey(this, key)
    checkValue(this, key, value)
    // Usually the store finds out at the commit whether the key is new. In two cases the attempt reads the key instead.
    // If the transaction has read the counter, each further `sum` would have to look at all such keys again. If the
    // parent has deleted the counter, this branch may set it to a number (see `add`), to which the store can't add.
    const isCounterKnown = this.root.journal.find(counter)?.read === true || this.parent?.determines(counter) === true
    if (this.engine.reader.prefetch === undefined || isCounterKnown) this.get(key)
    const failed = this.journal.setCounted(key, value, counter)
    if (failed !== undefined) throw failedAddition(failed)
    checkOpenWrites(this)
  }

  delete(key: Key, held?: Value): void {
    checkKey(this, key)
    this.journal.delete(key, held)
    checkOpenWrites(this)
  }

  asTake<A>(remove: () => A): A {
    return this.journal.asTake(remove)
  }

  asMaintenance(write: () => void): void {
    this.journal.asMaintenance(write)
  }

  deleteRange(start: Key, end: Key): void {
    this.check()
    if (start < end) this.journal.deleteRange(start, end)
  }

  add(key: Key, delta: number, opposite?: Key): void {
    checkKey(this, key)
    // The parent may have set the key to something that is not a counter. Then the addition would fail only in `merge`,
    // where the body can't handle the error. So the branch copies the parent's value, and adds to that now.
    if (this.parent?.determines(key) === true && (this.journal.find(key)?.kind ?? WriteKind.none) === WriteKind.none) {
      const value = this.get(key)
      if (value === undefined) this.journal.delete(key)
      else this.journal.set(key, value)
    }
    const reason = this.journal.add(key, delta, opposite)
    if (reason !== undefined) throw failedAddition({ key, delta, reason })
    checkOpenWrites(this)
  }

  determines(key: Key): boolean {
    const entry = this.journal.find(key)
    if (entry !== undefined && entry.kind !== WriteKind.none && entry.kind !== WriteKind.add) return true
    return this.journal.isInDeletedRange(key) || (this.parent !== undefined && this.parent.determines(key))
  }

  append(prefix: Key, index: number, suffix: Key, value: Value): Key {
    const appendedKey = { prefix, index, suffix }
    const placeholder = placeholderOf(appendedKey, index)
    checkKey(this, prefix, placeholder.length)
    checkValue(this, prefix, value)
    this.journal.append(placeholder, appendedKey, value)
    checkOpenWrites(this)
    return placeholder
  }

  take(from: Key, limit: number, to?: Key, suffix: Key = ""): void {
    checkKey(this, from)
    if (limit !== 0) this.journal.take({ _tag: "Take", from, limit, to, suffix })
  }

  nextIndex(): number {
    this.check()
    const index = Math.max(this.nextFreeIndex, this.lastAppendIndex + 1)
    if (index > maxAppendIndex) throw tooManyAppends(index)
    this.nextFreeIndex = index + 1
    return index
  }

  draw<A>(source: (tx: TxView) => A): A {
    return (this.draws ??= new Draws()).next(source, this)
  }

  startOver(): never {
    return this.suspend(Effect.void)
  }

  get changeCount(): number {
    return this.journal.changeCount
  }

  undoWrites(): boolean {
    const { changeCount } = this.journal
    this.rollback(false)
    return this.journal.changeCount !== changeCount
  }

  // Time -------------------------------------------------------------------------------------------------------------

  wakeAt(millis: number): void {
    if (this.parent !== undefined) this.parent.wakeAt(millis)
    else if (millis < this.wakeMillis) this.wakeMillis = millis
  }

  nowMillis(): number {
    if (this.parent !== undefined) return this.parent.nowMillis()
    if (this.clockMillis >= 0) return this.clockMillis
    const { asOf } = this.transaction.options
    if (asOf !== undefined) return asOf.nowMillis
    const { backend } = this.engine
    if (this.mustAskTime) this.suspend(Effect.map(askForTime(backend), () => void (this.hasAskedTime = true)))
    const now = storeMillis(backend.capabilities, this.transaction.clock())
    const { heldSinceMillis, position, version } = this.snapshot
    this.clockPoint = { version, position }
    if (heldSinceMillis === undefined || this.transaction.isWriter) return (this.clockMillis = now)
    // A held version must be read with the time at which it was current. Otherwise a value whose expiry was extended
    // since would seem to have expired.
    this.hasOldTime = true
    return (this.clockMillis = now - Math.floor(monotonicMillis(this.engine.clock) - heldSinceMillis))
  }

  /** Whether `nowMillis` needs a round trip, because the process is in doubt about the store's time. */
  get mustAskTime(): boolean {
    const { capabilities } = this.engine.backend
    if (capabilities.clock === undefined || this.hasAskedTime === true) return false
    return followedClock(capabilities, this.transaction.clock())?.isInDoubt() === true
  }
}

/** Returns the attempt behind a view, for a feature that takes part in transactions. No other class implements `TxView`. */
export const asAttempt = (tx: TxView): Attempt => tx as Attempt
