/**
 * Models the copy of a map or set that the consumer of `follow` keeps. `follow.ts` passes each stored row and change
 * through it, and gets the elements to emit, so that each element is consistent with that copy. Pure.
 *
 * The copy differs from the store in two ways. It lacks the entries that this process can't read. And it loses an entry
 * at its expiry time, by this process's clock, although no process may have removed the entry yet. So the follower
 * remembers the entries of the copy that have an expiry time.
 */
import * as Result from "effect/Result"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Version } from "../../../core/commits/Version.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { OrderedKeys } from "../../../core/keys/OrderedKeys.ts"
import type { Added, Followed, Snapshot, UnreadableEntry } from "./Changes.ts"

/** A cell as this process reads it. */
export interface Row<K, V> {
  /** The key of the cell. */
  readonly at: Key
  /** In milliseconds since 1970. */
  readonly expiry: number | undefined
  /** `undefined` if this process can't read the key. */
  readonly key: K | undefined
  readonly entry: Result.Result<readonly [K, V], StoreError>
}

/** The metadata of a change, such as the version, id and time of its commit. */
type Commit = Omit<Added<unknown, unknown>, "_tag" | "key" | "value">

/** What a commit has done to one cell. */
export interface RowChange<K, V> {
  readonly at: Key
  readonly before: Row<K, V> | undefined
  readonly after: Row<K, V> | undefined
  readonly commit: Commit
}

const expiryKeyOf = ({ at, expiry }: Row<unknown, unknown>): Key => encodePart(expiry!) + at

export class FollowedCopy<K, V> {
  /** The rows of the copy that expire, by their expiry time. */
  private readonly expiring = new OrderedKeys<Row<K, V>>()
  /**
   * The position of the last change. When an entry expires there is no commit, so its `Evicted` reuses this position.
   */
  private position: Pick<Commit, "version" | "index" | "origin"> = {
    version: 0,
    index: -1,
    origin: { client: "", sequence: 0 }
  }

  /** When the next entry of the copy expires, in milliseconds since 1970. */
  get nextExpiry(): number | undefined {
    return this.expiring.first("", "\xff")?.expiry
  }

  /**
   * Adds `rows`, which are in key order, to the copy, and returns a `Snapshot` of those that have not expired. For a
   * large snapshot, the follower calls this several times and joins the results.
   */
  begin(rows: ReadonlyArray<Row<K, V>>, version: Version, nowMillis: number): Snapshot<K, V> {
    this.position = { ...this.position, version }
    const entries: Array<readonly [K, V]> = []
    const unreadable: Array<UnreadableEntry<K>> = []
    for (const row of rows) {
      if (row.expiry !== undefined && row.expiry <= nowMillis) continue
      this.add(row)
      if (Result.isSuccess(row.entry)) entries.push(row.entry.success)
      else unreadable.push({ key: row.key, error: row.entry.failure })
    }
    return { _tag: "Snapshot", version, entries, unreadable }
  }

  /** Returns the element for a change, or none if the change leaves the copy as it is. */
  apply({ after, before, commit }: RowChange<K, V>): ReadonlyArray<Followed<K, V>> {
    this.position = { version: commit.version, index: commit.index, origin: commit.origin }
    // An old row with an expiry time is in the copy only if `expire` has not dropped it yet.
    const isInCopy = before !== undefined && (before.expiry === undefined || this.expiring.remove(expiryKeyOf(before)))
    if (after === undefined) return isInCopy ? [removalOf(before, commit)] : []
    this.add(after)
    if (Result.isFailure(after.entry))
      return [{ _tag: "Unreadable", key: after.key, ...commit, isPresent: true, error: after.entry.failure }]
    const [key, value] = after.entry.success
    return isInCopy && Result.isSuccess(before.entry)
      ? [{ _tag: "Updated", key, ...commit, value, oldValue: before.entry.success[1] }]
      : [{ _tag: "Added", key, ...commit, value }]
  }

  /** Drops at most `limit` entries that have expired by `nowMillis` from the copy, and returns an element for each. */
  expire(nowMillis: number, limit: number): ReadonlyArray<Followed<K, V>> {
    const expired: Array<Row<K, V>> = []
    this.expiring.forEach("", "\xff", (row) => row.expiry! <= nowMillis && expired.push(row) < limit)
    for (const row of expired) this.expiring.remove(expiryKeyOf(row))
    return expired.map((row) => removalOf(row, { ...this.position, isLocal: false, atMillis: row.expiry! }))
  }

  private add(row: Row<K, V>): void {
    if (row.expiry !== undefined) this.expiring.insert(expiryKeyOf(row), row)
  }
}

const removalOf = <K, V>({ entry, expiry = Infinity, key }: Row<K, V>, commit: Commit): Followed<K, V> => {
  if (Result.isFailure(entry)) return { _tag: "Unreadable", key, ...commit, isPresent: false, error: entry.failure }
  const [readKey, oldValue] = entry.success
  return { _tag: expiry <= commit.atMillis ? "Evicted" : "Deleted", key: readKey, ...commit, oldValue }
}
