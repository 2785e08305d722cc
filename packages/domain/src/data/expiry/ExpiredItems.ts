/**
 * Finds the expired items that fill a queue or a tuple space. They count towards its capacity until they are removed.
 * If the process that added them has ended, no running process may know of them.
 *
 * Items have no index by expiry time. Usually the first ones expire first, so a search reads each section up to its
 * first living item. With priorities or different times to live, expired items may be anywhere. So once a minute a search
 * is *deep*: it reads one more page, and also starts the collection's eviction, which searches the rest in the background.
 */
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import { mayWait, transactionOf } from "../../stm/operations/waits.ts"
import { limitsOf } from "../../stm/kernel/refusals.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { peekWithOwnWrites } from "../../stm/operations/ownWrites.ts"
import { fetchAlong } from "../../stm/reads/expectedReads.ts"
import { nextPageLength } from "../../stm/store/scan.ts"
import { type ExpiringCollection, scheduleEviction } from "./scheduleEviction.ts"

/**
 * A deep search leaves a section when it has passed this many living items. Its caller waits, although most collections
 * have no expired item at all.
 */
const maxLivingItems = 16

const deepIntervalMillis = 60_000

/** A read of the size looks at the first items at most this often, because it must fetch their values. */
const noticeIntervalMillis = 10_000

export class ExpiredItems {
  /** The first item of each section, which each search reads. */
  readonly fronts: ReadonlyArray<{ readonly start: Key; readonly end: Key; readonly limit: number }>
  private readonly expiring: ExpiringCollection
  /** The last deep search of each engine. While it may have left expired items, all searches are deep. */
  private readonly lastDeep = new WeakMap<object, { beganMillis: number; mayHaveLeftAny: boolean }>()
  /**
   * Those whose search must stay deep when it runs again: an attempt that has begun one, which runs again after each
   * fetch, and a transaction that has found expired items, which runs again after a conflict.
   */
  private readonly deepSearchers = new WeakSet<object>()
  /** When each engine has last looked at the first items for a count. */
  private readonly noticedMillis = new WeakMap<object, number>()

  /** `sections` are the key prefixes of the items that can expire. */
  constructor(expiring: ExpiringCollection, sections: ReadonlyArray<Key>) {
    this.expiring = expiring
    this.fronts = sections.map((start) => ({ start, end: prefixEnd(start), limit: 1 }))
  }

  /** For a full collection: returns up to `wanted` expired items. Adds nothing to the read set. */
  find(tx: TxView, wanted: number): ReadonlyArray<Item> {
    const [root, transaction] = [tx.root, transactionOf(tx)]
    const last = this.lastDeep.get(tx.store) ?? { beganMillis: Number.NEGATIVE_INFINITY, mayHaveLeftAny: true }
    this.lastDeep.set(tx.store, last)
    if (Math.abs(tx.nowMillis() - last.beganMillis) >= deepIntervalMillis) {
      last.beganMillis = tx.nowMillis()
      this.deepSearchers.add(root)
      this.evictSoon(tx)
    }
    if (!last.mayHaveLeftAny && !this.deepSearchers.has(root) && !this.deepSearchers.has(transaction)) {
      tx.wakeAt(last.beganMillis + deepIntervalMillis)
      return this.search(tx, wanted, 1)
    }
    const found = this.search(tx, wanted, maxLivingItems)
    last.mayHaveLeftAny = found.length === wanted
    if (found.length > 0) this.deepSearchers.add(transaction)
    return found
  }

  /** Returns the result of `count`, and starts the eviction if the first item of a section has expired. */
  whileCounting(tx: TxView, count: () => number): number {
    const sinceMillis = tx.nowMillis() - (this.noticedMillis.get(tx.store) ?? Number.NEGATIVE_INFINITY)
    // A transaction that waits must know when the first item expires.
    if (Math.abs(sinceMillis) < noticeIntervalMillis && !mayWait(tx)) return count()
    fetchAlong(tx, this.fronts)
    const size = count()
    if (size > 0) this.search(tx, 1, 1)
    this.noticedMillis.set(tx.store, tx.nowMillis())
    return size
  }

  private search(tx: TxView, wanted: number, maxLiving: number): ReadonlyArray<Item> {
    const found: Array<Item> = []
    tx.prefetch([], this.fronts)
    for (let range of this.fronts) {
      for (let living = 0; found.length < wanted && living < maxLiving;) {
        const page = peekWithOwnWrites(tx, range)
        for (const item of page) {
          if (hasExpired(tx, item)) found.push(item)
          else living++
        }
        if (page.length < range.limit) break
        const isSmall = maxLiving * page[0]!.value.size < limitsOf(tx).requestBytes / 4
        const limit = Math.max(nextPageLength(tx, page), isSmall ? maxLiving : 0)
        range = { ...range, start: successor(page.at(-1)!.key), limit }
      }
    }
    if (found.length > 0) this.evictSoon(tx)
    return found.slice(0, wanted)
  }

  private evictSoon(tx: TxView): void {
    scheduleEviction(tx, this.expiring, tx.nowMillis(), "foreignWrite")
  }
}

/** If the item expires later, a transaction that waits wakes then. */
const hasExpired = (tx: TxView, { value }: Item): boolean => {
  const expiry = expiryOf(value)
  if (expiry === undefined) return false
  if (expiry > tx.nowMillis()) tx.wakeAt(expiry)
  return expiry <= tx.nowMillis()
}
