/**
 * The pass over a map that builds or verifies its indexes and totals. It decodes each entry once for all of them. It gathers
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
import type { KeyOf } from "../../schema/Key.ts"
import { inSmallSteps, StepLimit } from "../../store/StepLimit.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import { type Collection, presenceMarker } from "../base/Collection.ts"
import type { IndexCells } from "./IndexCells.ts"
import { maxBuildItems } from "./indexEntries.ts"
import { type IndexRecords, jsonOf, jsonValue } from "./IndexRecords.ts"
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
const recordsPerStep = 1_000

/** Most entries of a run of a build, which records and logs its progress after each. */
const maxRunEntries = 50_000

const readPage = (
  tx: TxView,
  { base: { items } }: Indexes,
  indexes: ReadonlyArray<Index>,
  after: Key,
  limit: number
) => {
  const entries = tx.range({ start: successor(items + after), end: prefixEnd(items), limit })
  // `failed` has the suffixes of the entries whose cells this process can't compute.
  const expected = indexes.map((index) => ({ index, records: Array<Key>(), failed: Array<Key>() }))
  for (const { key, value } of entries) {
    const entrySuffix = key.slice(items.length)
    for (const { failed, index, records } of expected) {
      const found = index.cellsOf(tx, key, value)
      if (Result.isFailure(found)) failed.push(entrySuffix)
      else for (const record of index.recordsOf(entrySuffix, found.success)) records.push(record)
    }
  }
  const last = entries.at(-1)?.key.slice(items.length) ?? after
  return { expected, last, count: entries.length, hasMore: entries.length === limit }
}

/** Reads about `maxEntries` entries after a suffix, which is empty at the start. Returns their records, sorted. */
export const readRun = Effect.fnUntraced(function* (
  map: Indexes,
  indexes: ReadonlyArray<Index>,
  after: Key,
  maxEntries: number,
  pace: Pace
) {
  const expected = indexes.map((index) => ({ index, records: new SortedRun(), failed: new SortedRun() }))
  const run = { expected, last: after, count: 0, hasMore: true }
  const nextPage = inSmallSteps(maxBuildItems, (limit) =>
    map.operation((tx) => readPage(tx, map, indexes, run.last, limit))
  )
  const bytes = () => expected.reduce((sum, { failed, records }) => sum + failed.bytes + records.bytes, 0)
  while (run.hasMore && run.count < maxEntries && bytes() < maxRunBytes) {
    const page = yield* pace(nextPage)
    for (const [i, { failed, records }] of page.expected.entries()) {
      expected[i]!.records.add(records)
      expected[i]!.failed.add(failed)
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

/** How far a build is. `began` is the version at which it did. */
interface Progress {
  readonly began: number
  readonly after: Key
  readonly count: number
}

const progressOf = (tx: TxView, { records }: Indexes, index: Index): Progress | undefined => {
  const stored = records.stateOf(tx, index.id) === "building" ? tx.get(index.progress) : undefined
  return stored && (jsonOf(stored) as Progress)
}

/** Returns the progress of those indexes that are `building`. */
const resume = (tx: TxView, map: Indexes, indexes: ReadonlyArray<Index>) => {
  const building = indexes.filter(({ id }) => map.records.stateOf(tx, id) === "building")
  tx.prefetch(
    building.map(({ progress }) => progress),
    []
  )
  return building.map((index) => {
    // The generation now gets cells from two versions of the code, so it may fit neither.
    if (index.verified !== "all") map.records.amend(tx, index.id, { verifiedCode: [] })
    const stored = progressOf(tx, map, index)
    const progress = stored ?? { began: tx.version, after: "", count: 0 }
    if (stored === undefined) tx.set(index.progress, jsonValue(progress))
    const { epoch } = tx
    // A `clear`, an import, a drop and a restore remove entries without marks. The run must not be written after these.
    const isValid = (later: TxView) => progressOf(later, map, index)?.began === progress.began && later.epoch === epoch
    return { index, isValid, ...progress }
  })
}

/**
 * Builds those indexes that are `building`. With `maxEntries`, it ends after one run of about so many. The progress is in the
 * store. So several processes may build at once, and another process can finish the build of one that has died.
 */
export const build = Effect.fnUntraced(function* (map: Indexes, indexes: ReadonlyArray<Index>, maxEntries = Infinity) {
  for (let isFirst = true; isFirst || maxEntries === Infinity; isFirst = false) {
    const builds = yield* map.operation((tx) => resume(tx, map, indexes))
    if (builds.length === 0) return
    const first = builds.reduce((a, b) => (b.after < a.after ? b : a))
    const building = builds.map(({ index }) => index)
    const run = yield* readRun(map, building, first.after, Math.min(maxEntries, maxRunEntries), thenYield)
    for (const [i, { failed, index, records }] of run.expected.entries()) {
      const write = (all: Iterable<Key>, add: (tx: TxView, some: ReadonlyArray<Key>) => void) =>
        inSteps(map, all, thenYield, (tx, some) => {
          const isValid = builds[i]!.isValid(tx)
          if (isValid) add(tx, some)
          return isValid
        })
      yield* write(records, (tx, some) => index.addRecords(tx, some))
      yield* write(failed, (tx, some) => some.forEach((each) => tx.set(index.changedEntries + each, presenceMarker)))
    }
    const count = first.count + run.count
    yield* map.operation((tx) => {
      for (const { began, index } of builds.filter(({ isValid }) => isValid(tx))) {
        if (!run.hasMore) {
          tx.delete(index.progress)
          map.records.setState(tx, index.id, "ready")
        } else if (progressOf(tx, map, index)!.after < run.last)
          tx.set(index.progress, jsonValue({ began, after: run.last, count } satisfies Progress))
      }
    })
    if (!run.hasMore || maxEntries < Infinity) continue
    const size = yield* map.operation((tx) => tx.counter(map.base.sizeKey))
    for (const { label } of building) yield* Effect.logInfo(`Building the ${label}: ${count} of about ${size} entries`)
  }
})
