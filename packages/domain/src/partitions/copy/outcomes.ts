/**
 * Copies the stored outcomes of a server's calls, so that a call that a client retries after `copyFrom` takes effect
 * once. Only the server knows where it will route that call, so each partition gets all outcomes.
 *
 * If several sources have the same entry, the latest wins. The server's `storedCalls.ts` and `pipelineEntries.ts` keep
 * the format on which `rankOf` and `firstChunkKeyOf` rely.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { Line } from "../../admin/archive/Layout.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { callMaps } from "../../core/SystemKeys.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import * as Description from "../../data/collections/base/Description.ts"
import * as DMap from "../../data/collections/map/DMap.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import { type Page, pagesOf, type Stored } from "./Sources.ts"

export const outcomeMaps: ReadonlyArray<Stored> = Object.values(callMaps).map((name) => ({
  name,
  kind: "DMap"
}))

/**
 * Returns the key of an outcome's first chunk. A long outcome has further chunks, which must come from the same source.
 */
const firstChunkKeyOf = (key: string): string => key.replace(/\.\d+$/, "")

/**
 * Returns a sort key that is highest for the latest version of an entry. The text begins with the number of the last
 * call, unless the entry is for an idempotency key. For equal numbers the shorter text is the later one, because an
 * entry then only shrinks: when a mutation stops waiting, or the items that the call took are requeued.
 */
const rankOf = (text: string, expiryMillis = 0) => [Number(/^[\d.]+ /.exec(text) ?? 0), expiryMillis, -text.length]

const ranksHigher = (a: ReadonlyArray<number>, b: ReadonlyArray<number>): boolean =>
  (a.map((part, i) => part - b[i]!).find((difference) => difference !== 0) ?? 0) > 0

/**
 * Streams the latest version of each entry. Looks each page up in all sources, so that memory use does not grow with
 * their size.
 */
export const latestPagesOf = (sources: ReadonlyArray<StoreShape>, stored: Stored) => {
  const { base } = Description.of(
    DMap.make(stored.name, { key: Schema.String, value: Schema.String, partitionBy: "local" })
  )!
  const ranksIn = (store: StoreShape, cells: ReadonlyArray<string>) => {
    const ranks = base.operation("copyFrom", (tx) => {
      tx.prefetch(cells, [])
      return cells.map((cell) => {
        const value = tx.get(cell)
        return value === undefined ? [-1] : rankOf(base.values.decode(tx, value, cell), expiryOf(value))
      })
    })
    return Effect.provideService(ranks, base.store, store)
  }
  const latestOf = Effect.fnUntraced(function* (page: Page) {
    const cells = page.lines.map(
      (line) => base.items + encodePart(firstChunkKeyOf(page.source.layout.keyOf!(line) as string))
    )
    const ranks = yield* Effect.forEach(sources, (store) => ranksIn(store, cells), { concurrency: "unbounded" })
    const isLatest = (_: Line, i: number) =>
      sources[ranks.reduce((best, each, index) => (ranksHigher(each[i]!, ranks[best]![i]!) ? index : best), 0)] ===
      page.store
    return { ...page, lines: page.lines.filter(isLatest) }
  })
  return Stream.mapEffect(pagesOf(sources, stored), sources.length === 1 ? Effect.succeed<Page> : latestOf)
}
