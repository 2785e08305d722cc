/**
 * The pass over a map that builds, checks or verifies its indexes and totals (`indexBuild.ts`, `dryBuild.ts`,
 * `indexVerification.ts`). It decodes each entry once for all of them.
 *
 * The pass gathers the postings (an index key with its entry's key) of many entries in a *run*. It visits them in the
 * order of the store, so that neighbours share a block or a page. An entry's *suffix* is its key without the prefix of
 * the map.
 *
 * An entry may change between the time it is read and the time its postings are visited. For a build that does no harm:
 * while a generation is `building`, all writers mark their entries as pending, and set stale flags. A verification
 * reads the entry again, in a transaction, before it reports that the index lacks the entry.
 */
import * as Effect from "effect/Effect"
import * as Iterable from "effect/Iterable"
import * as Result from "effect/Result"
import type { StoreError } from "../../../../backend/StoreError.ts"
import { type Key, prefixEnd, successor } from "../../../../core/keys/Key.ts"
import type { KeyOf } from "../../../schema/keys/Key.ts"
import { bytesOfItem, PageLength } from "../../../../stm/store/PageLength.ts"
import { inSmallSteps, StepLimit } from "../../../../stm/store/StepLimit.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { Collection } from "../../base/Collection.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { maxBuildItems } from "./indexEntries.ts"
import type { IndexRegistry } from "../stored/IndexRegistry.ts"
import { SortedRun } from "./SortedRun.ts"

type Index = IndexCells<any, any>
export type Work<A> = Effect.Effect<A, StoreError, any>

/** The part of `MapIndexes` that a pass uses. */
export interface Indexes {
  readonly base: Collection<any>
  readonly key: KeyOf<any>
  readonly registry: IndexRegistry
  operation<A>(run: (tx: TxView) => A): Work<A>
}

/** Throttles a pass: runs one step, and then yields or pauses, so that other fibers can run. */
export type Pace = <A>(step: Work<A>) => Work<A>

export const thenYield: Pace = (step) => Effect.tap(step, Effect.yieldNow)

/** The maximum size of the postings of a run, in bytes. */
const maxRunBytes = 8 * 1024 * 1024

/** Postings that one transaction writes or looks for. */
export const postingsPerStep = 1_000

const readPage = (
  tx: TxView,
  map: Indexes,
  indexes: ReadonlyArray<Index>,
  after: Key,
  allowed: number,
  lengths: PageLength
) => {
  const { items } = map.base
  const limit = Math.min(allowed, lengths.next)
  const all = tx.range({ start: successor(items + after), end: prefixEnd(items), limit })
  const entries = lengths.fit(all, bytesOfItem)
  // `failed` has the suffixes of the entries whose cells this process can't compute.
  const expected = indexes.map((index) => ({ index, postings: Array<Key>(), failed: Array<Key>() }))
  // A verification stores no cells, and must not stop the reads of those that exist.
  const isNew = new Set(
    indexes.filter(({ hasTransformedKeys, id }) => hasTransformedKeys && map.registry.stateOf(tx, id) !== "ready")
  )
  for (const { key, value } of entries) {
    const entrySuffix = key.slice(items.length)
    for (const { failed, index, postings } of expected) {
      const cells = index.cellsOf(tx, key, value)
      const found = isNew.has(index) ? index.ifStorable(tx, key, value, cells) : cells
      if (Result.isFailure(found)) failed.push(entrySuffix)
      else for (const posting of index.postingsOf(entrySuffix, found.success)) postings.push(posting)
    }
  }
  const last = entries.at(-1)?.key.slice(items.length) ?? after
  return { expected, last, count: entries.length, hasMore: entries !== all || all.length === limit }
}

/**
 * Reads one run: about `maxEntries` entries after a suffix, which is empty at the start. Returns their postings,
 * sorted.
 */
export const readRun = Effect.fnUntraced(function* (
  map: Indexes,
  indexes: ReadonlyArray<Index>,
  after: Key,
  maxEntries: number,
  pace: Pace
) {
  const expected = indexes.map((index) => ({ index, postings: new SortedRun(), failed: new SortedRun() }))
  const run = { expected, last: after, count: 0, hasMore: true }
  const lengths = new PageLength(maxBuildItems)
  const nextPage = inSmallSteps(maxBuildItems, (limit) =>
    map.operation((tx) => readPage(tx, map, indexes, run.last, limit, lengths))
  )
  const bytes = () => expected.reduce((sum, { failed, postings }) => sum + failed.bytes + postings.bytes, 0)
  while (run.hasMore && run.count < maxEntries && bytes() < maxRunBytes) {
    const page = yield* pace(nextPage)
    for (const [i, { failed, postings }] of page.expected.entries()) {
      expected[i]!.postings.add(postings)
      expected[i]!.failed.add(failed)
    }
    Object.assign(run, { count: run.count + page.count, hasMore: page.hasMore, last: page.last })
  }
  return run
})

/**
 * Passes the strings of `all` to `use` in batches, each in a transaction of its own. Stops if `use` returns `false`.
 */
export const inBatches = Effect.fnUntraced(function* (
  map: Indexes,
  all: Iterable<Key>,
  pace: Pace,
  use: (tx: TxView, batch: ReadonlyArray<Key>) => boolean
) {
  const limits = new StepLimit(postingsPerStep)
  for (const chunk of Iterable.chunksOf(all, postingsPerStep)) {
    while (chunk.length > 0) {
      const step = (limit: number) => map.operation((tx) => (use(tx, chunk.slice(0, limit)) ? limit : undefined))
      const used = yield* pace(limits.run(step))
      if (used === undefined) return
      chunk.splice(0, used)
    }
  }
})
