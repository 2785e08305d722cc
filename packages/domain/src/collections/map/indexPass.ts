/**
 * The pass over a map that builds, checks or verifies its indexes and totals. It decodes each entry once for all of them. It gathers
 * their records in a *run*, and visits these in the order of the store, so that neighbours share a block or a page.
 *
 * The entries of a run may change before its records are visited. So while a generation is `building`, all writers leave
 * notes and marks in it. A verification compares an entry again, in a transaction, before it calls that entry missing.
 */
import * as Effect from "effect/Effect"
import * as Iterable from "effect/Iterable"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import type { Shape } from "../../core/values/Shape.ts"
import type { KeyOf } from "../../schema/Key.ts"
import { inSmallSteps, StepLimit } from "../../store/StepLimit.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import type { Collection } from "../base/Collection.ts"
import type { IndexCells } from "./IndexCells.ts"
import { maxBuildItems } from "./indexEntries.ts"
import type { IndexRecords } from "./IndexRecords.ts"
import { SortedRun } from "./SortedRun.ts"

type Index = IndexCells<any, any>
export type Work<A> = Effect.Effect<A, StoreError, any>

/** The part of `MapIndexes` that a pass uses. */
export interface Indexes {
  readonly base: Collection<any>
  readonly key: KeyOf<any>
  readonly records: IndexRecords
  operation<A>(run: (tx: TxView) => A): Work<A>
}

/** Runs a step, and then lets others run. */
export type Pace = <A>(step: Work<A>) => Work<A>

export const thenYield: Pace = (step) => Effect.tap(step, Effect.yieldNow)

/** Most bytes of the records of a run. */
const maxRunBytes = 8 * 1024 * 1024

/** Records that one transaction writes or looks for. */
export const recordsPerStep = 1_000

const readPage = (
  tx: TxView,
  { base: { items } }: Indexes,
  indexes: ReadonlyArray<Index>,
  hinting: ReadonlyArray<Index>,
  after: Key,
  limit: number
) => {
  const entries = tx.range({ start: successor(items + after), end: prefixEnd(items), limit })
  // `failed` has the suffixes of the entries whose cells this process can't compute.
  const expected = indexes.map((index) => ({
    index,
    records: Array<Key>(),
    failed: Array<Key>(),
    changedBy: new Set<Shape>()
  }))
  const cellKeys = entries.map(({ key }) => key)
  tx.prefetch(
    indexes.flatMap((index) => index.hints.toFetch(cellKeys)),
    []
  )
  for (const { key, value } of entries) {
    const entrySuffix = key.slice(items.length)
    for (const { changedBy, failed, index, records } of expected) {
      const found = index.cellsOf(tx, key, value)
      if (Result.isFailure(found)) failed.push(entrySuffix)
      else for (const record of index.recordsOf(entrySuffix, found.success)) records.push(record)
      const from = hinting.includes(index) ? index.migrationThatChanges(tx, key, value, found) : undefined
      if (from !== undefined) changedBy.add(from)
    }
  }
  const last = entries.at(-1)?.key.slice(items.length) ?? after
  return { expected, last, count: entries.length, hasMore: entries.length === limit }
}

/**
 * Reads about `maxEntries` entries after a suffix, which is empty at the start. Returns their records, sorted. For the indexes in
 * `hinting`, `changedBy` has the old shapes of the migrations that change an index key.
 */
export const readRun = Effect.fnUntraced(function* (
  map: Indexes,
  indexes: ReadonlyArray<Index>,
  after: Key,
  maxEntries: number,
  pace: Pace,
  hinting: ReadonlyArray<Index> = []
) {
  const expected = indexes.map((index) => ({
    index,
    records: new SortedRun(),
    failed: new SortedRun(),
    changedBy: new Set<Shape>()
  }))
  const run = { expected, last: after, count: 0, hasMore: true }
  const nextPage = inSmallSteps(maxBuildItems, (limit) =>
    map.operation((tx) => readPage(tx, map, indexes, hinting, run.last, limit))
  )
  const bytes = () => expected.reduce((sum, { failed, records }) => sum + failed.bytes + records.bytes, 0)
  while (run.hasMore && run.count < maxEntries && bytes() < maxRunBytes) {
    const page = yield* pace(nextPage)
    for (const [i, { changedBy, failed, records }] of page.expected.entries()) {
      expected[i]!.records.add(records)
      expected[i]!.failed.add(failed)
      for (const from of changedBy) expected[i]!.changedBy.add(from)
    }
    Object.assign(run, { count: run.count + page.count, hasMore: page.hasMore, last: page.last })
  }
  return run
})

/** Calls `use` for some strings at a time, each in a transaction, until it returns `false`. */
export const inSteps = Effect.fnUntraced(function* (
  map: Indexes,
  all: Iterable<Key>,
  pace: Pace,
  use: (tx: TxView, some: ReadonlyArray<Key>) => boolean
) {
  const limits = new StepLimit(recordsPerStep)
  for (const chunk of Iterable.chunksOf(all, recordsPerStep)) {
    while (chunk.length > 0) {
      const step = (limit: number) => map.operation((tx) => (use(tx, chunk.slice(0, limit)) ? limit : undefined))
      const used = yield* pace(limits.run(step))
      if (used === undefined) return
      chunk.splice(0, used)
    }
  }
})
