/**
 * Counts a conflict in two metrics, for the engine and for a server: one by collection, and one by key.
 *
 * The number of time series is limited, so occasional conflicts on other keys soon evict the series of a key
 * (`backend/metricSeries.ts`). A sum over those series would then decrease, which Prometheus takes for a counter reset.
 * So each collection has a counter of its own.
 */
import type * as Context from "effect/Context"
import * as Metric from "effect/Metric"
import * as Result from "effect/Result"
import { useLabel } from "../../backend/metricSeries.ts"
import type { Key, KeySpan } from "../../core/keys/Key.ts"
import { decodePart, format } from "../../core/keys/KeyDecode.ts"

/**
 * The maximum number of keys counted per conflict. A long transaction may conflict on thousands, which would evict all
 * series.
 */
const maxCountedKeys = 8

/** The collection of Weft's own keys, and of a conflict that names no key. */
const noCollection = "other"

const collectionOf = (key: Key): string => {
  const name = Result.getOrUndefined(Result.try(() => decodePart(key, 0).part))
  return typeof name === "string" ? name : noCollection
}

export interface ConflictCounters {
  readonly byCollection: Metric.Counter<number>
  readonly byKey: Metric.Counter<number>
}

/** What a transaction has read, and another one has changed. */
export interface ConflictingReads {
  readonly keys: ReadonlyArray<{ readonly key: Key }>
  readonly ranges: ReadonlyArray<KeySpan>
}

/**
 * Counts once for each collection in which the transaction has had a conflict. All ranges of a collection have the key
 * `range`.
 */
export const updateConflictMetrics = (
  { byCollection, byKey }: ConflictCounters,
  { keys, ranges }: ConflictingReads,
  context: Context.Context<never>
): void => {
  const collections = new Set([...keys.map(({ key }) => key), ...ranges.map(({ start }) => start)].map(collectionOf))
  for (const collection of collections.size === 0 ? [noCollection] : collections) {
    useLabel(context, "collection", collection)
    Metric.withAttributes(byCollection, { collection }).updateUnsafe(1, context)
  }
  const conflicting = [
    ...keys.slice(0, maxCountedKeys).map(({ key }) => ({ collection: collectionOf(key), key: format(key) })),
    ...ranges.slice(0, 1).map(({ start }) => ({ collection: collectionOf(start), key: "range" }))
  ]
  for (const labels of conflicting) {
    useLabel(context, "key", labels.key)
    Metric.withAttributes(byKey, labels).updateUnsafe(1, context)
  }
}
