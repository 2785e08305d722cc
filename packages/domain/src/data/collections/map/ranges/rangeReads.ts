/**
 * Implements the reads of ranges (`entries`, `keys`, `count`, `page` and so on) once, for maps and indexes alike. The
 * `EntrySource` finds the stored entries in its order, and this file pages and decodes them.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { countInPages, firstRow, inPages } from "../../base/inPages.ts"
import { decodeEntries, decodeKey, decodeValues, type EntrySource } from "./EntrySource.ts"
import type { RangeReads } from "../MapTypes.ts"
import { streamEntries } from "./streamEntries.ts"

export const rangeReads = <I, K, V>(source: EntrySource<I, K, V>): RangeReads<I, K, V, any> => {
  const { base } = source
  return {
    entries: (range) =>
      inPages(base, source.labelOf("entries"), (page) =>
        source.readItems("entries", range, page, (tx, items) => decodeEntries(source, tx, items))
      ),
    values: (range) =>
      inPages(base, source.labelOf("values"), (page) =>
        source.readItems("values", range, page, (tx, items) => decodeValues(source, tx, items))
      ),
    keys: (range) =>
      inPages(base, source.labelOf("keys"), (page) =>
        source.readKeys("keys", range, page, (tx, cellKeys) =>
          cellKeys.map((cellKey) => decodeKey(source, tx, cellKey))
        )
      ),
    first: (range) =>
      source.readItems("first", range, firstRow, (tx, items) => {
        if (items.length === 0) return Option.none()
        const { key, value } = items[0]!
        const decoded = base.values.decode(tx, value, key)
        return Option.some([decodeKey(source, tx, key), decoded] as const)
      }),
    count: (range) => {
      const counted = countInPages(base, source.labelOf("count"), (page) =>
        source.readKeys("count", range, page, (_, cellKeys) => cellKeys)
      )
      const known = source.knownCount?.(range)
      return known === undefined
        ? counted
        : Effect.flatMap(known, (n) => (n === undefined ? counted : Effect.succeed(n)))
    },
    page: (options) =>
      source.readPage(options, (tx, page) => ({ ...page, entries: decodeEntries(source, tx, page.entries) })),
    stream: (range) => streamEntries(source, range)
  }
}
