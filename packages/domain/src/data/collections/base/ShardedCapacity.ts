/**
 * Counts the items of a queue or another collection, and limits their number over all writers of a store.
 *
 * With a single counter, each writer would read it to check the limit, and all writers would conflict. So the free
 * capacity is split over up to 16 counters, the *shards* (the escrow method). A writer takes its capacity from one
 * shard, so two writers conflict only one time in 16. One more counter, the *total*, has the number of items plus the
 * capacity in all shards.
 *
 * The limit is not stored. Each process applies its own, so it can be added, changed or removed while others run:
 * - Without a limit, a process only adds to the total. It reads nothing.
 * - With a limit, a process moves capacity out of a shard and back, as long as the total equals its limit. Otherwise it
 *   reads all counters and splits the free capacity again.
 */
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { toCounter } from "../../../core/values/Value.ts"
import type { ExpiredItems } from "../../expiry/ExpiredItems.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { oncePerAttempt } from "../../../stm/operations/oncePerAttempt.ts"

/** The maximum number of counters that the free capacity is split over. */
const maxShards = 16

/**
 * A collection may be far over its limit, because that was lowered. A transaction then looks for at most this many
 * expired items beyond those whose capacity it needs.
 */
const maxExcess = 256

export class ShardedCapacity {
  /** The maximum number of items. `Infinity`: no limit. */
  readonly max: number
  private readonly prefix: Key
  private readonly total: Key
  /** The keys of all shards. A process with a higher capacity may fill more shards than this process does. */
  private readonly keys: ReadonlyArray<Key>
  /** The number of shards that this process fills. */
  private readonly shards: number
  /**
   * How many attempts have reserved capacity, and how many have released some. These counts choose the shards
   * round-robin.
   */
  private reservations = 0
  private releases = 0
  private readonly firstShard = oncePerAttempt(() => this.reservations++ % this.shards)

  /** The keys of the counters begin with `prefix`. */
  constructor(prefix: Key, max: number = Number.POSITIVE_INFINITY) {
    this.max = max
    this.prefix = prefix
    this.total = prefix + encodePart(null)
    this.keys = Array.from({ length: maxShards }, (_, i) => prefix + encodePart(i))
    this.shards = Math.min(maxShards, max)
  }

  get isBounded(): boolean {
    return this.max !== Number.POSITIVE_INFINITY
  }

  /** Returns the number of items. Reads all counters. */
  count(tx: TxView): number {
    let count = 0
    for (const { key, value } of tx.range({ start: this.prefix, end: prefixEnd(this.prefix) })) {
      count += (key === this.total ? 1 : -1) * (toCounter(value) ?? tx.counter(key))
    }
    return count
  }

  /**
   * Reserves capacity for up to `wanted` new items, as far as the limit allows. Returns how many. Each attempt starts
   * at another shard, to spread conflicts, and reads shards until it has found enough.
   */
  reserve(tx: TxView, wanted: number): number {
    if (!this.isBounded || wanted === 0) {
      this.reserveBeyondLimit(tx, wanted)
      return wanted
    }
    const first = this.firstShard(tx)
    tx.prefetch([this.total, this.keys[first]!], [])
    if (tx.counter(this.total) !== this.max) return this.reserveAndSplit(tx, wanted)
    let missing = wanted
    for (let i = 0; i < maxShards && missing > 0; i++) {
      if (i === 1) tx.prefetch(this.keys, [])
      const key = this.keys[(first + i) % maxShards]!
      const free = tx.counter(key)
      if (free > 0) tx.add(key, -Math.min(free, missing))
      missing -= Math.min(free, missing)
    }
    return wanted - missing
  }

  /** Like `reserve`, but if the capacity does not suffice, `evict` first removes expired items, and releases theirs. */
  reserveEvicting(
    tx: TxView,
    wanted: number,
    expired: ExpiredItems,
    evict: (keys: ReadonlyArray<Key>) => void
  ): number {
    const reserved = this.reserve(tx, wanted)
    if (reserved === wanted) return reserved
    // If the total equals the limit, `reserve` has emptied all shards, and the count is known without another read.
    const excess = tx.counter(this.total) === this.max ? 0 : this.count(tx) - this.max
    const found = expired.find(tx, Math.min(excess, maxExcess) + wanted - reserved)
    if (found.length === 0) return reserved
    evict(found.map(({ key }) => key))
    return reserved + this.reserve(tx, wanted - reserved)
  }

  /** Whether `reserveEvicting` would find no capacity for an item. Writes nothing. */
  isFull(tx: TxView, expired: ExpiredItems): boolean {
    const excess = this.count(tx) - this.max
    return excess >= 0 && expired.find(tx, Math.min(excess, maxExcess) + 1).length <= excess
  }

  /**
   * Like `reserve`, but reads all counters to find the free capacity. Splits what is left of it evenly among the
   * shards, and sets the total to this process's limit.
   */
  private reserveAndSplit(tx: TxView, wanted: number): number {
    const free = this.max - this.count(tx)
    if (free <= 0) return 0
    const reserved = Math.min(free, wanted)
    const [left, shards] = [free - reserved, this.shards]
    tx.prefetch(this.keys, [])
    for (const [i, key] of this.keys.entries()) {
      const share = i < shards ? Math.floor(left / shards) + (i < left % shards ? 1 : 0) : 0
      if (share !== tx.counter(key)) tx.add(key, share - tx.counter(key))
    }
    tx.add(this.total, this.max - tx.counter(this.total))
    return reserved
  }

  /** Reserves capacity even if that exceeds the limit. For requeued items, which can't be refused. Reads nothing. */
  reserveBeyondLimit(tx: TxView, count = 1): void {
    if (count > 0) tx.add(this.total, count)
  }

  /** Records that `count` items were removed, which frees their capacity. Reads nothing. */
  release(tx: TxView, count = 1): void {
    if (count <= 0) return
    // Other writers may use this capacity immediately. If an interrupted take then requeued its items and subtracted
    // them from this shard, the shard could become negative, while other shards still admit offers to the full queue.
    // So the last argument makes a requeue add to the total instead, as `reserveBeyondLimit` does.
    if (this.isBounded) tx.add(this.keys[this.releaseShard(tx)]!, count, this.total)
    else tx.add(this.total, -count)
  }

  /**
   * Returns the shard that gets the capacity of a removed item. A write to a shard conflicts with the offers that read
   * it. So all items of an attempt go to the same shard, and so do those of several attempts in a row.
   */
  private readonly releaseShard = oncePerAttempt(() => {
    const attemptsPerShard = Math.ceil(this.max / maxShards ** 2)
    return Math.floor(this.releases++ / attemptsPerShard) % this.shards
  })

  /** Sets the number of items to `count`. Reads nothing. */
  reset(tx: TxView, count: number): void {
    tx.deleteRange(this.prefix, prefixEnd(this.prefix))
    this.reserveBeyondLimit(tx, count)
  }
}
