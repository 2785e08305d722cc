/**
 * What an operation of a collection can do in its transaction: read and write cells of the store. It is synchronous,
 * and reads include the transaction's own writes.
 *
 * An operation is one synchronous function `(tx: TxView) => A`. If data is not in memory, a read throws a private
 * signal. The engine then fetches the data, undoes what the operation did, and calls the function again. So an
 * operation must be repeatable. It reads before it writes where it can, has no effects outside `tx`, and never puts
 * `try` around calls of `tx`. `tx.prefetch` fetches several things in one round trip.
 *
 * An operation fails by throwing a `StoreError`, which becomes its typed error. It waits by throwing `retry`.
 */
import type * as Effect from "effect/Effect"
import type { Key } from "../../core/keys/Key.ts"
import type { Cell, Range } from "../../core/commits/Commit.ts"
import type { Value } from "../../core/values/Value.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Chore, EvictionCause } from "../engine/DueWork.ts"
import type { WriteFence } from "../engine/writeFences.ts"

export interface Item {
  readonly key: Key
  readonly value: Value
}

/** The chore that removes the expired values of a collection. */
export interface ExpiringCollection extends Chore {
  /** Records in the store that a value expires at this time, in case this process does not live that long. */
  readonly remind?: (tx: TxView, millis: number) => void
}

export interface TxView {
  /** Returns the value of a key, including own writes, appends and additions. Adds the key to the read set. */
  readonly get: (key: Key) => Value | undefined
  /**
   * Like `get`, for a key that in most stores never exists. If the key was absent the last time, this assumes that it
   * still is, and costs no round trip. Only the commit checks that assumption. So the result may decide what is
   * written, but nothing that the caller sees.
   */
  readonly getUsuallyAbsent: (key: Key) => Value | undefined
  /**
   * Returns the version of a key's cell without own writes, or 0 if absent. Adds the key to the read set. If the newest
   * write is not acknowledged yet, the engine waits for its version.
   */
  readonly versionOf: (key: Key) => Version
  /** Returns a cell that was read, for a later `assume`. Never waits: `undefined` if it came from a pending commit. */
  readonly acknowledgedCell: (key: Key) => Cell | undefined
  /** Whether the transaction has written or deleted this very key. Reads nothing. */
  readonly hasWritten: (key: Key) => boolean
  /** Whether the transaction's own writes alone determine what a key holds, as after a `set` but not an `add`. */
  readonly determines: (key: Key) => boolean
  /** Like `get` for a counter, 0 if absent. Throws `StoreError` (`Corrupt`) if the cell is no counter. */
  readonly counter: (key: Key) => number
  /** Returns the items of a range, including own writes. Adds the range up to the last key returned to the read set. */
  readonly range: (range: Range) => ReadonlyArray<Item>
  /**
   * Returns stored items of a range without own writes, and adds nothing to the read set. They may have changed by the
   * commit, so use them only as hints, or `get` those that you depend on.
   */
  readonly peek: (range: Range) => ReadonlyArray<Item>
  /**
   * Tells the engine what a cell held when this process last saw it, so that a `get` of that key needs no round trip.
   * The commit validates the assumption. After a conflict, the cell is read as usual. This is only for operations that
   * write, and that are a transaction of their own.
   */
  readonly assume: (key: Key, cell: Cell | undefined) => void
  /**
   * Assumes that ranges are empty, which saves the round trip of reading them. The commit validates the assumption.
   * Returns `false` if the operation must read the ranges instead: after a conflict, or where a read is cheap. This is
   * only for operations that write, and that are a transaction of their own.
   */
  readonly assumeEmpty: (ranges: ReadonlyArray<Range>) => boolean
  /** Fetches keys and ranges in one round trip, if the store is on a network. Adds nothing to the read set. */
  readonly prefetch: (keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>) => void
  /**
   * Makes the commit check that this process may still write to a collection. Throws `StoreError` (`SchemaMismatch`) if
   * it is known that it may not. The engine calls this for the collection of each operation that writes.
   */
  readonly addWriteFence: (fence: WriteFence) => void
  /**
   * Runs `read`, and reads the cell of a fence in the same round trip. If the cell has changed, the transaction opens the
   * collection again, and starts over.
   */
  readonly readWithFence: <A>(fence: WriteFence, read: (tx: TxView) => A) => A
  /** Ends the attempt. The transaction opens the collection of the fence again, and starts over. */
  readonly reopen: (fence: WriteFence) => never
  readonly set: (key: Key, value: Value) => void
  /**
   * Sets a key, and adds 1 to `counter` if the key was absent. On a store in memory it reads the key. On other stores
   * it reads nothing, until the transaction reads the counter.
   *
   * Use it only for a counter of keys. Change that counter by `add` alone, and delete it only by `deleteRange`, together
   * with all its keys. Don't add to these keys.
   */
  readonly setCounted: (key: Key, value: Value, counter: Key) => void
  /**
   * `held` is the cell's value, for operations that return it to the caller. If a commit did nothing but take, and its
   * caller is interrupted before the outcome arrives, the engine requeues the cell.
   */
  readonly delete: (key: Key, held?: Value) => void
  readonly deleteRange: (start: Key, end: Key) => void
  /** Adds to a counter without reading it, so it doesn't conflict with other additions. */
  readonly add: (key: Key, delta: number) => void
  /**
   * Appends at `prefix + stamp + suffix`. Returns a placeholder key, which sorts after all stored ones. It is valid
   * only within this operation, because concurrent branches may change it later.
   */
  readonly append: (prefix: Key, index: number, suffix: Key, value: Value) => Key
  /**
   * Lets the store move the first `limit` cells whose keys begin with `from`, each to `to + rest + suffix`. Without
   * `to`, it deletes them. It reads nothing, so it doesn't conflict. The move happens at the commit, after all other
   * writes, and reads of this transaction don't see it. Calls that differ only in `limit` become one take.
   * `versionedOf` returns what was moved.
   */
  readonly take: (from: Key, limit: number, to?: Key, suffix?: Key) => void
  /** Returns a number that no other append of this transaction has, for `index`. */
  readonly nextIndex: () => number
  /**
   * Runs the operation again, and forgets what it has read and written so far. A later change of those reads then
   * causes no conflict.
   */
  readonly startOver: () => never
  /** Ends the attempt, so that the whole transaction runs again on a newer snapshot. */
  readonly restart: () => never
  /** Grows with each write. */
  readonly changeCount: number
  /** Drops what the running operation has written so far, and returns whether it had. Its reads stay in the read set. */
  readonly undoWrites: () => boolean
  /** Runs an effect once, after the transaction has committed. */
  readonly onCommit: (hook: { readonly effect: Effect.Effect<unknown> }) => void
  /** Whether the attempt before this one waited for a change (`retry`). */
  readonly isAfterWait: boolean
  /** Whether this attempt follows a conflict, and there was one with another process since the last wait. */
  readonly hasLostToOtherProcess: boolean
  /** The version of the snapshot, or -1 before the first read from the store. */
  readonly snapshotVersion: Version
  /** The newest epoch that the store has reported to this process. */
  readonly epoch: number
  /**
   * Returns the store's time in milliseconds since 1970 (`storeTime.ts`). It is read once per attempt. Like a read, it
   * may make the operation run again.
   */
  readonly nowMillis: () => number
  /**
   * Returns the time by which a rate limit or a hold counts. `storedMillis` is the latest time that this limit has stored
   * as the present, and the result is never before it (`FutureTimes.ts`). So the result may be ahead of `nowMillis`, to
   * which `wakeAt` refers.
   */
  readonly nowMillisAfter: (limit: Key, storedMillis: number | undefined) => number
  /**
   * If this attempt waits (`retry`), it wakes at the latest when `nowMillis` reaches this time. For items
   * that become visible at a certain time.
   */
  readonly wakeAt: (millis: number) => void
  /**
   * Whether an expiry time that the attempt has read has passed. If not, calls `wakeAt`. If it may have passed only after
   * the read, another transaction may have renewed it in time. The engine then checks the reads before it returns a result.
   */
  readonly hasExpired: (expiryMillis: number) => boolean
  /** Whether the transaction may wait after this operation. If not, the operation need not read a time for `wakeAt`. */
  readonly mayWait: boolean
  /**
   * Waits like `retry`, in a queue of all operations with the same `waitsFor`, such as all takers of one collection.
   * Waking them all for a single item would only make them conflict. So if the operation is a transaction of its own, a
   * change wakes only the first operation in the queue. The next is woken when the first has succeeded.
   */
  readonly waitInQueue: (waitsFor: object) => never
  /**
   * Tells the engine that a value expires at this time of the store. This process then evicts the
   * value soon after that time. `cause` says whether this transaction writes the value, or another process may have
   * written it. The writer may also set a reminder for other processes, which reads nothing.
   */
  readonly scheduleEviction: (expiring: ExpiringCollection, millis: number, cause: EvictionCause) => void
  /** Identifies the engine, one per opened store. Collections use it as a key for what they remember per store. */
  readonly store: object
  /** Identifies the attempt, and is the same in all its branches. A key for what a collection remembers per attempt. */
  readonly root: { hasPartialReads: boolean }
}

/** Thrown by an operation to wait until something that it read changes, like `Tx.retry`. */
export const retry: unique symbol = Symbol.for("@weft/domain/retry")
