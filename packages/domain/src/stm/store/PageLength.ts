/**
 * Sizes the pages of a long read by bytes. A store can limit a range only by the number of its entries, so the first
 * page is short, and each page tells how long the next may be.
 */
import type { Entry } from "../../core/commits/Commit.ts"
import type { Item } from "../kernel/TxView.ts"
import { maxPageBytes } from "../operations/pagesByBytes.ts"

export const firstLength = 16

export class PageLength {
  private readonly max: number
  private length: number
  /** Small values reach the maximum with their second page. Where large ones have followed small ones, pages only double. */
  private growth = 64

  constructor(max: number) {
    this.max = max
    this.length = Math.min(max, firstLength)
  }

  /** How many entries to read next. */
  get next(): number {
    return this.length
  }

  /** Learns from a page that was read. */
  note(count: number, bytes: number): void {
    if (count === 0) return
    if (bytes > 2 * maxPageBytes && count > firstLength) this.growth = 2
    const fitting = Math.ceil((count * maxPageBytes) / Math.max(1, bytes))
    this.length = Math.min(this.max, this.growth * this.length, fitting)
  }

  /** Like `note`, and returns the part of the page to use. That is all of it, unless it is much larger than expected. */
  fit<A>(page: ReadonlyArray<A>, bytesOf: (entry: A) => number): ReadonlyArray<A> {
    let [fitting, bytes] = [0, 0]
    for (const entry of page) {
      if (bytes <= 2 * maxPageBytes) fitting++
      bytes += bytesOf(entry)
    }
    this.note(page.length, bytes)
    return fitting === page.length ? page : page.slice(0, fitting)
  }
}

export const bytesOfItem = ({ key, value }: Item): number => key.length + value.size

export const bytesOfEntry = ({ cell, key }: Entry): number => key.length + cell.value.size
