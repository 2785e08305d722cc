/**
 * Makes the handle of an index, such as `users.by.email`, for `DMap.indexed`. All its reads go through `read`, which
 * first indexes the pending entries: those that processes without this index have changed. `totalReads.ts` uses `read`
 * for totals.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import { invalidInput, isDenial, unavailable } from "../../../../backend/errors.ts"
import { ifBounded } from "../../../../backend/selections.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import { noReads, type Reads } from "../../../../core/commits/Reads.ts"
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import { scheduleEviction } from "../../../expiry/scheduleEviction.ts"
import { tryRead } from "../../../schema/CollectionValues.ts"
import { pageOptionNames, type Range, readAroundGaps, type SelectedRange } from "../../../schema/keys/KeyRange.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { attemptOf, transact } from "../../../../stm/run/runTransaction.ts"
import { outdatedIndex } from "../../base/Collection.ts"
import { inPages, type RangeSlice } from "../../base/inPages.ts"
import { removeByIndex, removeFirstByIndex } from "../../base/removeByKeys.ts"
import { decodeEntries, decodeKey, type EntrySource } from "../ranges/EntrySource.ts"
import { followIndex, type Row } from "./followIndex.ts"
import { holderRangeOf, type IndexCells, type Match } from "../stored/IndexCells.ts"
import { catchUp, firstPending, maxIndexWrites, notIndexedError, type UnreadableEntry } from "../builds/indexEntries.ts"
import { rangeWithin } from "../stored/IndexRegistry.ts"
import type { MapIndexes } from "./MapIndexes.ts"
import type { Placement } from "../../base/Placement.ts"
import type { DMap, MapIndex, UniqueIndex } from "../MapTypes.ts"
import { selectCells } from "./nullGaps.ts"
import { planPage } from "../ranges/pages.ts"
import { rangeReads } from "../ranges/rangeReads.ts"
import { schemaContextOf } from "../../../../stm/engine/Engine.ts"
import type { SchemaContext } from "../../../schema/synchronous.ts"
import { callerContext } from "../../../../stm/interop/settings.ts"

/**
 * A read inside a transaction indexes pending entries only in memory, and undoes these writes afterwards. This is the
 * maximum number of such writes. If it needs more, the entries are first indexed permanently, in other transactions.
 */
const maxUndoneWrites = 500

/**
 * What a read will fetch. For a range, `cells` is the range of index cells, and `further` has other ranges to fetch in
 * the same round trip. For `get` of a total, `keys` has the counters.
 */
type Plan =
  | { readonly cells: CellRange; readonly further?: ReadonlyArray<CellRange> }
  | { readonly keys: ReadonlyArray<Key> }

const readsOf = (plan: Plan): Reads =>
  "cells" in plan ? { keys: [], ranges: [plan.cells, ...(plan.further ?? [])] } : { keys: plan.keys, ranges: [] }

interface CachedPlan<K, V, P extends Plan> {
  readonly index: IndexCells<K, V>
  /**
   * If planning a page fails, the error is thrown only after the snapshot has confirmed `index`. After a rebuild, this
   * process may use another generation than the snapshot, and would refuse a valid cursor.
   */
  readonly plan: Result.Result<P, unknown>
  readonly reads: Reads
}

/**
 * Whether a read may return an entry that has this index cell. A page may begin at a cursor that lies among the cells
 * of one index key, so the start is compared with the end of these cells.
 */
const mayRead = (plan: Plan, cell: Key): boolean =>
  "cells" in plan ? cell < plan.cells.end && plan.cells.start < prefixEnd(cell) : plan.keys.includes(cell)

/** The plan for one page of a range. */
interface PagePlan {
  readonly range: SelectedRange
  readonly page: RangeSlice
  readonly cells: CellRange
  readonly further: ReadonlyArray<CellRange>
}

/** What a read works with. */
interface ReadContext<K, V, P extends Plan = PagePlan> {
  readonly tx: TxView
  readonly index: IndexCells<K, V>
  readonly plan: P
  /**
   * Changed entries that this process could not index. Only `results` and `follow` accept such entries. All other reads
   * fail at the first.
   */
  readonly unreadable: ReadonlyArray<UnreadableEntry>
}

/**
 * Makes a read of an index or a total. Processes without this index may have changed entries, so the read first indexes
 * those. If the read is a transaction of its own, it commits these writes.
 *
 * A read inside the caller's transaction must not add writes to it, and a user who may only read can't commit any. In
 * these cases the read undoes its writes once it has its result.
 *
 * But the read then leaves the work undone, and a server's queries and functions always read inside transactions. The
 * pending entries and stale cells that another release has left would slow them down forever. So the
 * process repeats such a read in the background, and this time commits its writes.
 */
export const read = <K, V, P extends Plan, A>(
  indexes: MapIndexes<K, V>,
  name: string,
  label: string,
  planOf: (index: IndexCells<K, V>, context: SchemaContext) => P,
  run: (reading: ReadContext<K, V, P>) => A
): Effect.Effect<A, StoreError, any> => {
  // The operation may run again after a fetch, and needs the same plan each time.
  let planned: CachedPlan<K, V, P> | undefined
  let plannedFor: unknown
  const plannedIn = (tx: TxView) => {
    const index = indexes.usedIn(tx, name)
    if (index === undefined) throw outdatedIndex
    // A key's Schema may read a setting, so each caller must encode it.
    const caller = index.key.hasUsedContext ? callerContext() : undefined
    if (planned?.index === index && plannedFor === caller) return planned
    const context = schemaContextOf(tx)
    const plan = label === "page" ? Result.try(() => planOf(index, context)) : Result.succeed(planOf(index, context))
    const { keys, ranges } = Result.isSuccess(plan) ? readsOf(plan.success) : noReads
    const reads = { keys: [indexes.registry.listKey, ...keys], ranges: [firstPending(index, tx), ...ranges] }
    plannedFor = caller
    return (planned = { index, plan, reads })
  }
  // `writes` says what becomes of the writes that index pending entries. `keep` commits them, and `undo` takes them
  // back. `defer` takes them back, and has the read repeated in the background with `keep`.
  const operation = (maxWrites: number, writes: "keep" | "undo" | "defer"): Effect.Effect<A, StoreError, any> => {
    const body = (tx: TxView) => {
      const { plan: planOrError, reads } = plannedIn(tx)
      tx.prefetch(reads.keys, reads.ranges)
      const index = indexes.requireReady(tx, name)
      const plan = Result.getOrThrow(planOrError)
      const unreadable: Array<UnreadableEntry> = []
      catchUp(index, tx, maxWrites, (entry) => {
        if (entry.cells?.some((cell) => mayRead(plan, cell)) === false) return
        if (label !== "results" && label !== "follow") throw notIndexedError(index, entry)
        unreadable.push(entry)
      })
      const result = run({ tx, index, plan, unreadable })
      const hasUndone = writes !== "keep" && tx.undoWrites()
      if (hasUndone && writes === "defer") {
        // `scheduleEviction` runs any cleanup task in the background, not only evictions. If this one fails or leaves
        // some work, a later read schedules it again.
        const step = Effect.as(Effect.ignore(operation(maxIndexWrites, "keep")), undefined)
        scheduleEviction(tx, { key: index.changedEntries, store: indexes.base.store, step }, Infinity, "foreignWrite")
      }
      return result
    }
    return indexes.readOperation(name, `${name}.${label}`, body, (tx) => plannedIn(tx).reads)
  }
  return Effect.withFiber((fiber) =>
    attemptOf(fiber) === undefined
      ? Effect.catchIf(operation(maxIndexWrites, "keep"), isDenial, () => operation(maxIndexWrites, "undo"))
      : operation(maxUndoneWrites, "defer")
  )
}

/** Makes the `read` of one page of a range. */
const readPage = <K, V, A>(
  indexes: MapIndexes<K, V>,
  name: string,
  label: string,
  cellsOf: (index: IndexCells<K, V>, context: SchemaContext) => SelectedRange,
  run: (reading: ReadContext<K, V>) => A,
  page: RangeSlice
): Effect.Effect<A, StoreError, any> => {
  const planOf = (index: IndexCells<K, V>, context: SchemaContext): PagePlan => {
    const range = cellsOf(index, context)
    const usesRows = label === "keys" || label === "count" || range.offset !== undefined
    return { range, page, cells: page.within(range), further: usesRows ? index.trustRanges : [] }
  }
  return read(indexes, name, label, planOf, run)
}

/** Makes a `read` for each page of a range. */
export const readRange = <K, V, A>(
  indexes: MapIndexes<K, V>,
  name: string,
  label: string,
  cellsOf: (index: IndexCells<K, V>, context: SchemaContext) => SelectedRange,
  run: (reading: ReadContext<K, V>) => ReadonlyArray<A>
): Effect.Effect<ReadonlyArray<A>, StoreError, any> =>
  inPages(indexes.base, `${name}.${label}`, (page) => readPage(indexes, name, label, cellsOf, run, page))

/** Returns the cells of a page after the offset, without their entries. */
const rowsOf = ({ index, plan: { page, range }, tx }: ReadContext<any, any>) =>
  page.read(range, (cells) => index.rows(tx, cells))

/**
 * Returns the cells of a page after the offset, with their entries. Leaves out the entries whose keys are in
 * `skipped`.
 */
const matchesOf = (reading: ReadContext<any, any>, skipped?: ReadonlyMap<Key, unknown>): ReadonlyArray<Match> => {
  const { index, plan, tx } = reading
  if (plan.range.offset === undefined || (skipped?.size ?? 0) > 0)
    return plan.page.read(plan.range, (cells) => index.matches(tx, cells, skipped))
  // `index.matches` would also read the entries that the offset skips. So find the index cells first, and read only the
  // entries that are returned.
  const cells = rowsOf(reading)
  tx.prefetch(
    cells.map(({ cellKey }) => cellKey),
    []
  )
  return cells.flatMap(({ cellKey, key }) => {
    const value = tx.get(cellKey)
    return value === undefined ? [] : [{ key, item: { key: cellKey, value } }]
  })
}

/** Encodes the key for `get` of a unique index. Throws `StoreError` (`InvalidInput`) if entries may share that key. */
const uniqueCellOf = (index: IndexCells<any, any>, key: unknown, context: SchemaContext): Key => {
  const cell = index.key.encode(index.cells, key, context)
  if (index.isUniqueCell(cell)) return cell
  throw invalidInput(
    `This key of the unique ${index.label} has a null, so many entries may have it. Nothing was read. \`entries({ equals: key })\` returns them`
  )
}

const itemsOf = (matches: ReadonlyArray<Match>) => matches.map(({ item }) => item)

const rebuiltError = ({ label }: IndexCells<any, any>): StoreError =>
  unavailable(
    `The ${label} was replaced by another build, so this stream can't continue. Nothing was written. Start it again`,
    {
      code: "SnapshotLost"
    }
  )

/** The entries of a map in the order of an index. */
const indexSource = <K, V>(indexes: MapIndexes<K, V>, name: string): EntrySource<any, K, V> => ({
  base: indexes.base,
  key: indexes.key,
  labelOf: (operation) => `${name}.${operation}`,
  readItems: (label, range, slice, use) => {
    const cellsOf = (index: IndexCells<K, V>, context: SchemaContext) => {
      if (label === "stream" && slice.after?.startsWith(index.cells) === false) throw rebuiltError(index)
      return selectCells(index, range, context)
    }
    return readPage(indexes, name, label, cellsOf, (reading) => use(reading.tx, itemsOf(matchesOf(reading))), slice)
  },
  readKeys: (label, range, slice, use) => {
    const run = (reading: ReadContext<K, V>) =>
      use(
        reading.tx,
        rowsOf(reading).map(({ cellKey }) => cellKey)
      )
    return readPage(indexes, name, label, (index, context) => selectCells(index, range, context), run, slice)
  },
  readPage: (options, use) => {
    const planOf = (index: IndexCells<K, V>, context: SchemaContext) => {
      const range = selectCells(index, options, context, pageOptionNames)
      return { ...planPage({ label: index.label, prefix: index.cells }, range, options), gaps: range.gaps }
    }
    return read(indexes, name, "page", planOf, ({ index, plan, tx }) => {
      const page = plan.pageOf(readAroundGaps(plan.cells, plan.gaps, (cells) => index.matches(tx, cells)))
      return use(tx, { ...page, entries: itemsOf(page.entries) })
    })
  },
  cellsOf: (tx) => {
    const { base } = indexes
    const { cells, changedEntries, violatingEntries, staleFlags } = indexes.requireReady(tx, name)
    return [base.items, base.index, cells, changedEntries, violatingEntries, staleFlags].map(rangeWithin)
  }
})

/** Makes the handle of an index. */
export const indexHandle = <K, V>(
  map: DMap<K, V, any>,
  indexes: MapIndexes<K, V>,
  name: string,
  isUnique: boolean,
  placement: Placement<K>
): MapIndex<any, K, V, any> | UniqueIndex<any, K, V, any> => {
  const { base } = indexes
  const source = indexSource(indexes, name)
  const entriesOf = (tx: TxView, matches: ReadonlyArray<Match>) => decodeEntries(source, tx, itemsOf(matches))
  const entries = (reading: ReadContext<K, V>) => entriesOf(reading.tx, matchesOf(reading))
  /**
   * Returns the entries as rows, each with the key of its cell in the map. An entry with several index keys in the
   * range occurs several times.
   */
  const rows = (reading: ReadContext<K, V>): ReadonlyArray<readonly [string, Row<K, V>]> => {
    const { plan, tx, unreadable } = reading
    const unindexed = new Map(unreadable.map((each) => [base.items + each.entrySuffix, each.error]))
    const row = (cellKey: string, stored: Row<K, V>["stored"], value: Row<K, V>["value"]) =>
      [cellKey, { stored, key: decodeKey(source, tx, cellKey), value }] as const
    // An entry that could not be indexed may still have index cells, but these belong to an earlier value. So `matches`
    // skips such entries, and they are added at the end.
    const indexed = matchesOf(reading, unindexed).map(({ item }) =>
      row(
        item.key,
        item.value,
        tryRead(() => base.values.decode(tx, item.value, item.key))
      )
    )
    // The entries without a position in the index come at the end of the last page.
    if (plan.page.lastKey !== undefined) return indexed
    return [...indexed, ...[...unindexed].map(([cellKey, error]) => row(cellKey, undefined, Result.fail(error)))]
  }
  const results = (reading: ReadContext<K, V>) => rows(reading).map(([, { key, value }]) => [key, value] as const)
  const cellsWithin = (range: Range<any> | undefined) => (index: IndexCells<K, V>, context: SchemaContext) =>
    selectCells(index, range, context)
  const handle: MapIndex<any, K, V, any> = {
    ...rangeReads(source),
    get: (at) =>
      readRange(
        indexes,
        name,
        "get",
        (index, context) => rangeWithin(index.key.encode(index.cells, at, context)),
        entries
      ),
    removeRange: (bounds) => {
      const atomically = <A>(body: Effect.Effect<A, StoreError, any>) =>
        transact(body, base.store, { label: `${base.name}.${name}.removeRange` })
      const steps = removeByIndex((limit) => atomically(removeFirstByIndex(handle, map, { ...bounds, limit })))
      return ifBounded(
        bounds,
        Effect.withFiber((fiber) => (attemptOf(fiber) === undefined ? steps : atomically(steps)))
      )
    },
    results: (range) => readRange(indexes, name, "results", cellsWithin(range), results),
    follow: (range) => {
      const readRows = Effect.map(readRange(indexes, name, "follow", cellsWithin(range), rows), (all) => new Map(all))
      return followIndex(readRows, base.store, `${base.name}.${name}.follow`)
    }
  }
  if (!isUnique) return handle
  const onlyEntry = (reading: ReadContext<K, V>) => {
    placement.checkDeclared(reading.tx)
    const found = matchesOf(reading)
    if (found.length > 1) throw reading.index.sharedBy(found.map(({ item }) => item.key))
    return entriesOf(reading.tx, found)
  }
  const holderRange = (at: unknown) => (index: IndexCells<K, V>, context: SchemaContext) =>
    holderRangeOf(uniqueCellOf(index, at, context))
  const get = (at: unknown) => readRange(indexes, name, "get", holderRange(at), onlyEntry)
  return { ...handle, get: (at) => Effect.map(get(at), ([entry]) => Option.fromUndefinedOr(entry)) }
}
