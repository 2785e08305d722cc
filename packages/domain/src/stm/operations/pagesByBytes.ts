/**
 * Reads lists in pages that are bounded in bytes. A job or an item may have a value of megabytes, so a page
 * that was bounded only in number could exhaust the memory of a process or a server.
 */
import type { Range } from "../../core/commits/Commit.ts"
import { successor } from "../../core/keys/Key.ts"
import type { Item, TxView } from "../kernel/TxView.ts"

/** A page ends with the item that brings it to this many bytes: 4 MiB. */
export const maxPageBytes = 4 * 1024 * 1024

/** How many cells the first read asks for. It is small, because their size is not known yet. */
const firstRead = 16

/**
 * Yields the cells of a range, at most `limit`. Each read asks for about `maxPageBytes` at most, estimated from the
 * largest cell of the previous read.
 */
export function* readInSteps(tx: TxView, { end, limit = Number.POSITIVE_INFINITY, start }: Range): Generator<Item> {
  let [from, left, wanted] = [start, limit, Math.min(firstRead, limit)]
  while (wanted > 0) {
    const cells = tx.range({ start: from, end, limit: wanted })
    yield* cells
    if (cells.length < wanted) return
    const largest = cells.reduce((max, { key, value }) => Math.max(max, key.length + value.size), 1)
    from = successor(cells.at(-1)!.key)
    left -= wanted
    wanted = Math.min(left, 8 * wanted, Math.ceil(maxPageBytes / largest))
  }
}

/** Returns the first items, up to `limit` and `maxPageBytes`. The page is empty only if there are no items. */
export const pageOf = <A>(items: Iterable<A>, limit: number, bytesOf: (item: A) => number): ReadonlyArray<A> => {
  const page: Array<A> = []
  let bytes = 0
  for (const item of items) {
    page.push(item)
    bytes += bytesOf(item)
    if (page.length >= limit || bytes >= maxPageBytes) break
  }
  return page
}
