/**
 * Lets the handlers of a queue skip items that this process can't decode. During a deploy, for example, a newer
 * release may offer items that only its own processes can read.
 *
 * Requeuing such an item with a delay would not leave it to the others, because this process could take it again each
 * time. So the item moves to the delayed section of the queue, as an item that is due already. Every take reads the due
 * items first, so a process that can decode the item takes it immediately. This process keeps a skip cursor: it can't
 * decode any due item before that key, so its next read begins there. A server keeps one for each digest of a
 * client's Schema (`leases/schemaDigests.ts`).
 */
import * as Result from "effect/Result"
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, successor } from "../../../core/keys/Key.ts"
import { isUnreadableFor } from "../../../core/values/ValueMetadata.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { retryUnreadableMillis } from "../../leases/leasedRuns.ts"
import { forDigest } from "../../leases/schemaDigests.ts"
import type { Collection } from "../base/Collection.ts"
import type { QueueCells } from "./QueueCells.ts"

/**
 * After this many milliseconds, a process discards its skip cursor. It then tries the skipped items again, so that
 * `LeasedHandlers.ts` warns again. It also finds an item that a slow commit has put before the cursor.
 */
const skipTtlMillis = retryUnreadableMillis

/** The minimum number of due items that a take reads while there is a skip cursor. */
const minPageItems = 128

interface SkipCursor {
  /** All due items before this key are undecodable for this process. */
  end: Key
  readonly sinceMillis: number
}

export class UnreadableItems {
  private readonly base: Collection<any>
  private readonly cells: QueueCells
  private readonly skipCursor = new WeakMap<object, SkipCursor>()

  constructor(base: Collection<any>, cells: QueueCells) {
    this.base = base
    this.cells = cells
  }

  /** Skips an item, and leaves it to other processes. This does not count as a delivery. */
  leave(tx: TxView, item: Item, schemaDigest: number | undefined): void {
    this.cells.setAside(tx, item)
    const cacheKey = forDigest(tx.store, schemaDigest)
    if (!this.skipCursor.has(cacheKey))
      this.skipCursor.set(cacheKey, { end: this.cells.delayed, sinceMillis: tx.nowMillis() })
  }

  /** Like `QueueCells.nextAvailable`, without the skipped items. `hasMore` says that it has not read all due items. */
  nextAvailable(
    tx: TxView,
    max: number,
    schemaDigest: number | undefined
  ): { readonly items: ReadonlyArray<Item>; readonly hasMore: boolean } {
    const cells = this.cells
    const skipCursor = this.skipCursorOf(tx, forDigest(tx.store, schemaDigest))
    if (skipCursor === undefined) return { items: cells.nextAvailable(tx, max), hasMore: false }
    tx.wakeAt(skipCursor.sinceMillis + skipTtlMillis)
    // The operation runs again after each fetch. If `skipCursor.end` advanced in each of these runs, one transaction
    // would read all due items. So it advances only below, after all reads have succeeded.
    let [end, hasMore] = [skipCursor.end, false]
    const read = (range: Range) => {
      if (range.start !== cells.delayed) return tx.range(range)
      const [dueEnd, limit] = [cells.dueEnd(tx), Math.max(range.limit!, minPageItems)]
      const found = skipCursor.end < range.end ? tx.range({ start: skipCursor.end, end: range.end, limit }) : []
      const due = found.filter(({ key }) => key < dueEnd)
      const { values } = this.base
      const isReadable = values.convertAll(
        due,
        ({ key, value }) => !isUnreadableFor(value, schemaDigest) && Result.isSuccess(values.decodeWork(tx, value, key))
      )
      const last = due[(isReadable.includes(true) ? isReadable.indexOf(true) : due.length) - 1]
      if (last !== undefined) end = successor(last.key)
      hasMore = due.length === limit
      return due.filter((_, i) => isReadable[i]).slice(0, range.limit)
    }
    const items = cells.nextAvailable(tx, max, read)
    skipCursor.end = end
    return { items, hasMore }
  }

  private skipCursorOf(tx: TxView, cacheKey: object): SkipCursor | undefined {
    const skipCursor = this.skipCursor.get(cacheKey)
    if (skipCursor === undefined || Math.abs(tx.nowMillis() - skipCursor.sinceMillis) < skipTtlMillis) return skipCursor
    return void this.skipCursor.delete(cacheKey)
  }
}
