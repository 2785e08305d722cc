/**
 * Implements `retryDelayed` for queues and tuple spaces: ends the backoffs of their items, one page in each commit. It
 * decodes no value. Each kind of collection says only how it requeues a delayed item.
 *
 * The pages go through the delayed items by their due time. An item that a page has requeued may fail again at once,
 * and then be due later than the cursor. If the call retried it again and again, it would use up the item's deliveries.
 * So later pages skip what was written after the first one.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { wholeNumber } from "../../backend/input/numbers.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { isInTransaction } from "../../stm/context/currentAttempt.ts"
import { SeenAt } from "../../stm/context/SeenAt.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import type { Collection } from "../collections/base/Collection.ts"
import { maxRetriedInPage, type RetryCursor, retryInPages, type RetryPage } from "./retryInPages.ts"

/** What differs between the kinds of collections. */
interface DelayedCells {
  /** Prefix of one key for each delayed item. The time at which it is due follows. */
  readonly prefix: Key
  /** Whether the item of such a cell waits for a redelivery. */
  readonly isInBackoff: (tx: TxView, item: Item) => boolean
  /** Deletes these cells, and makes their items available. */
  readonly requeue: (tx: TxView, items: ReadonlyArray<Item>) => void
}

export class DelayedWork {
  private readonly base: Collection<any>
  private readonly cells: DelayedCells

  constructor(base: Collection<any>, cells: DelayedCells) {
    this.base = base
    this.cells = cells
  }

  /** In the caller's transaction, all other commits are ordered before the call or after it. So it skips nothing. */
  readonly retry = () =>
    Effect.withFiber(({ context }) =>
      retryInPages((limit, cursor) =>
        this.page(
          limit,
          cursor,
          isInTransaction(context) ? undefined : (cursor?.began ?? Context.get(context, SeenAt)?.version)
        )
      )
    )

  readonly retryPage: RetryPage<any> = (limit, cursor) => this.page(limit, cursor, cursor?.began)

  /** Skips what was written after the version `began`. */
  private page(limit: number, cursor: RetryCursor | undefined, began: Version | undefined): ReturnType<RetryPage<any>> {
    return this.base.operation("retryDelayed", (tx) => {
      wholeNumber("The limit", limit, 1, maxRetriedInPage)
      const { isInBackoff, prefix, requeue } = this.cells
      const start =
        cursor === undefined ? prefixEnd(prefix + encodePart(tx.nowMillis())) : successor(prefix + cursor.after)
      const page = tx.range({ start, end: prefixEnd(prefix), limit })
      let items = page.filter((item) => isInBackoff(tx, item))
      if (began !== undefined) {
        tx.prefetch(
          items.map(({ key }) => key),
          []
        )
        items = items.filter(({ key }) => tx.versionOf(key) <= began)
      }
      requeue(tx, items)
      if (page.length < limit) return { retried: items.length }
      const after = page.at(-1)!.key.slice(prefix.length)
      return { retried: items.length, next: { after, began: began ?? tx.version } }
    })
  }
}
