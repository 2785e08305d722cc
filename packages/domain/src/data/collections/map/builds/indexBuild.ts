/**
 * Builds (backfills) new indexes and totals from the stored entries of a map, for `MapIndexes.ts`. It works in *runs*:
 * each reads some entries, writes their cells in sorted order (`indexPass.ts`), and records the progress.
 *
 * A cell of each generation has that progress, and the lease of the process that builds. The other processes wait, and
 * continue from there if that lease ends.
 *
 * The lease only saves work. All steps are idempotent, so a wrong clock or a paused builder does no harm.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { engineIn } from "../../../../stm/engine/Engine.ts"
import { retry, type TxView } from "../../../../stm/kernel/TxView.ts"
import { presenceMarker } from "../../base/Collection.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { maxBuildItems } from "./indexEntries.ts"
import { type Indexes, inBatches, type Pace, readRun, thenYield } from "./indexPass.ts"
import { type BuildProgress, jsonValue, rangeWithin } from "../stored/IndexRegistry.ts"

type Index = IndexCells<any, any>

/**
 * The maximum number of entries in a run. A process begins with a short run, and doubles the length up to this. So if
 * it dies, the unfinished run is at most about half of its work.
 */
const maxRunEntries = 50_000

/** How long the other processes wait for a builder that has died. */
const leaseMillis = 1_000

/** The error of each total whose stored entries overflow a sum, by the id of its generation. */
export type Overflows = ReadonlyMap<number, StoreError>

/**
 * Returns when the lease of another process ends, if there is one. A lease far in the future comes from a wrong clock.
 */
const endOfOtherLease = (tx: TxView, progress: BuildProgress | undefined): number | undefined => {
  if (progress?.lease === undefined || progress.lease.clientId === engineIn(tx).clientId) return undefined
  const left = progress.lease.untilMillis - tx.nowMillis()
  return left > 0 && left <= 2 * leaseMillis ? progress.lease.untilMillis : undefined
}

/**
 * Takes or renews the leases that no other process has. To save writes, it renews a lease only when a third of it has
 * passed.
 */
const renewLeases = (tx: TxView, { registry }: Indexes, indexes: ReadonlyArray<Index>): void => {
  const lease = { clientId: engineIn(tx).clientId, untilMillis: tx.nowMillis() + leaseMillis }
  for (const index of indexes) {
    const progress = registry.progressOf(tx, index)
    if (progress === undefined || endOfOtherLease(tx, progress) !== undefined) continue
    const isFresh = Math.abs(lease.untilMillis - (progress.lease?.untilMillis ?? -Infinity)) < leaseMillis / 3
    if (!isFresh) tx.set(index.progress, jsonValue({ ...progress, lease } satisfies BuildProgress))
  }
}

/** Returns those indexes that are `building`, each with its stored progress. */
const unfinishedBuilds = (tx: TxView, { registry }: Indexes, indexes: ReadonlyArray<Index>) => {
  const building = indexes.filter(({ id }) => registry.stateOf(tx, id) === "building")
  tx.prefetch(
    building.map(({ progress }) => progress),
    []
  )
  return building.map((index) => ({ index, stored: registry.progressOf(tx, index) }))
}

/** Begins the build of an index, or continues it. */
const resumeBuild = (tx: TxView, { registry }: Indexes, index: Index) => {
  // Unless the fingerprint of this process's code is recorded, other code has begun this build. The generation then
  // gets cells from both, and may match neither. So no fingerprint counts as verified any more.
  if (index.verified !== "all") registry.amend(tx, index.id, { verifiedCode: [] })
  const stored = registry.progressOf(tx, index)
  const progress = stored ?? { id: crypto.randomUUID(), after: "", count: 0 }
  if (stored === undefined) tx.set(index.progress, jsonValue(progress))
  const { epoch } = tx
  // A `clear`, an import, a drop and a restore remove entries without stale flags. If a run has read these entries
  // earlier and writes their cells afterwards, the cells would stay forever. So each write of the run checks that the
  // build and the epoch are still the same.
  const isValid = (later: TxView) => registry.progressOf(later, index)?.id === progress.id && later.epoch === epoch
  return { index, isValid, ...progress }
}

/** Indexes about `maxEntries` further entries, and records the progress. */
const buildRun = Effect.fnUntraced(function* (
  map: Indexes,
  builds: ReadonlyArray<ReturnType<typeof resumeBuild>>,
  maxEntries: number,
  pace: Pace
): Effect.fn.Return<Overflows, StoreError, any> {
  const first = builds.reduce((a, b) => (b.after < a.after ? b : a))
  const indexes = builds.map(({ index }) => index)
  const run = yield* readRun(map, indexes, first.after, maxEntries, pace)
  const overflows = new Map<number, StoreError>()
  for (const [i, { failed, index, postings }] of run.expected.entries()) {
    const write = (all: Iterable<Key>, add: (tx: TxView, some: ReadonlyArray<Key>) => void) =>
      inBatches(map, all, pace, (tx, some) => {
        const isValid = builds[i]!.isValid(tx)
        if (isValid) add(tx, some)
        return isValid
      })
    yield* Effect.catchIf(
      write(postings, (tx, some) => index.addPostings(tx, some)),
      ({ reason }) => index.kind === "total" && reason._tag === "InvalidInput",
      (error) => Effect.sync(() => overflows.set(index.id, error))
    )
    yield* write(failed, (tx, some) => some.forEach((each) => tx.set(index.changedEntries + each, presenceMarker)))
  }
  yield* map.operation((tx) => {
    for (const { index, isValid } of builds) {
      if (!isValid(tx)) continue
      const stored = map.registry.progressOf(tx, index)!
      const save = (change: Partial<BuildProgress>) => tx.set(index.progress, jsonValue({ ...stored, ...change }))
      if (overflows.has(index.id)) save({ lease: undefined })
      else if (!run.hasMore) {
        // The build has marked each duplicate, and each entry that it can't index, as pending. So there may be
        // violations if any entry is pending.
        if (tx.peek({ ...rangeWithin(index.changedEntries), limit: 1 }).length > 0)
          map.registry.amend(tx, index.id, { mayHaveViolations: true })
        tx.delete(index.progress)
        map.registry.setState(tx, index.id, "ready")
      } else if (stored.after < run.last) save({ after: run.last, count: first.count + run.count })
    }
  })
  return overflows
})

/**
 * Indexes one page of entries, which completes a small map. Returns whether a build is still unfinished. Each process
 * calls this when it opens the map, even if another has the lease. Otherwise the lease of a short-lived process that
 * has ended would keep all processes that start in the next second from making progress.
 */
export const buildOnePage = Effect.fnUntraced(function* (map: Indexes, indexes: ReadonlyArray<Index>) {
  const builds = yield* map.operation((tx) =>
    unfinishedBuilds(tx, map, indexes).map(({ index }) => resumeBuild(tx, map, index))
  )
  if (builds.length === 0) return false
  yield* buildRun(map, builds, maxBuildItems, thenYield)
  return yield* map.operation((tx) => unfinishedBuilds(tx, map, indexes).length > 0)
})

/**
 * Acquires the leases of the builds that no other process runs. If other processes run all builds, waits until a lease
 * ends, or their progress differs from `lastCounts`. Also returns the number of indexed entries of each build.
 */
const acquireBuilds = (
  tx: TxView,
  map: Indexes,
  indexes: ReadonlyArray<Index>,
  lastCounts: ReadonlyMap<Index, number>
) => {
  const all = unfinishedBuilds(tx, map, indexes)
  const counts = new Map(all.map(({ index, stored }) => [index, stored?.count ?? 0]))
  const free = all.filter(({ stored }) => endOfOtherLease(tx, stored) === undefined).map(({ index }) => index)
  if (all.length > 0 && free.length === 0 && all.every(({ index }) => counts.get(index) === lastCounts.get(index))) {
    for (const { stored } of all) tx.wakeAt(endOfOtherLease(tx, stored)!)
    throw retry
  }
  const builds = free.map((index) => resumeBuild(tx, map, index))
  renewLeases(tx, map, free)
  return { builds, counts }
}

/** Waits until none of the indexes is `building`, except totals that overflow. Builds them if no other process does. */
export const build = Effect.fnUntraced(function* (
  map: Indexes,
  indexes: ReadonlyArray<Index>
): Effect.fn.Return<Overflows, StoreError, any> {
  const overflows = new Map<number, StoreError>()
  let lastCounts: ReadonlyMap<Index, number> = new Map()
  for (let length = maxBuildItems; ;) {
    const open = indexes.filter(({ id }) => !overflows.has(id))
    const { builds, counts } = yield* map.operation((tx) => acquireBuilds(tx, map, open, lastCounts))
    if (counts.size === 0) return overflows
    lastCounts = counts
    const size = yield* map.operation((tx) => tx.counter(map.base.sizeKey))
    for (const [{ label }, count] of counts)
      if (count > maxBuildItems) yield* Effect.logInfo(`Building the ${label}: ${count} of about ${size} entries`)
    if (builds.length === 0) continue
    const own = builds.map(({ index }) => index)
    const renew = map.operation((tx) => renewLeases(tx, map, own))
    const failed = yield* buildRun(map, builds, length, (step) => thenYield(Effect.tap(step, renew)))
    for (const [id, error] of failed) overflows.set(id, error)
    length = Math.min(2 * length, maxRunEntries)
  }
})
