/**
 * Sorts the keys that a pass over a map collects for its indexes (`indexPass.ts`). Pure.
 *
 * It keeps them outside V8's heap. V8 lets its old generation grow to four times what is alive there, so strings would
 * add four times their size to the peak of the process.
 *
 * It keeps each page of keys as sorted bytes, and merges the pages while it is read. So no step blocks the process for long.
 */
import { fromBytes, type Key, toBytes } from "../../../../core/keys/Key.ts"

interface Page {
  readonly bytes: Uint8Array
  /** Where each key ends in `bytes`. */
  readonly ends: Uint32Array
}

/** The next key of a page. */
interface Cursor {
  readonly page: Page
  at: number
  key: Key
}

const keyAt = ({ bytes, ends }: Page, at: number): Key => fromBytes(bytes.subarray(ends[at - 1] ?? 0, ends[at]))

export class SortedRun implements Iterable<Key> {
  private readonly pages: Array<Page> = []
  /** The memory that the keys take. */
  bytes = 0

  add(keys: ReadonlyArray<Key>): void {
    if (keys.length === 0) return
    const sorted = keys.toSorted()
    let end = 0
    const page = { bytes: toBytes(sorted.join("")), ends: Uint32Array.from(sorted, ({ length }) => (end += length)) }
    this.pages.push(page)
    this.bytes += page.bytes.byteLength + page.ends.byteLength
  }

  *[Symbol.iterator](): Iterator<Key> {
    const cursors: Array<Cursor> = []
    for (const page of this.pages) insert(cursors, { page, at: 0, key: keyAt(page, 0) })
    for (let cursor; (cursor = cursors.pop()) !== undefined;) {
      yield cursor.key
      if (++cursor.at === cursor.page.ends.length) continue
      cursor.key = keyAt(cursor.page, cursor.at)
      insert(cursors, cursor)
    }
  }
}

/** Keeps cursors in descending order of their keys. */
const insert = (cursors: Array<Cursor>, cursor: Cursor): void => {
  let [low, high] = [0, cursors.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (cursors[middle]!.key > cursor.key) low = middle + 1
    else high = middle
  }
  cursors.splice(low, 0, cursor)
}
