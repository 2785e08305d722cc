/**
 * Computes what the writes of one commit request do to each key, or why they are refused. `Apply.ts` calls `plan` once
 * the request's reads have passed their checks. Nothing is changed here, so a refused request leaves no trace.
 */
import type { Cell, Entry, Range, Refused, Take, Write } from "./Commit.ts"
import { type Key, prefixEnd } from "../keys/Key.ts"
import * as Limits from "./Limits.ts"
import { fromCounter, type Value } from "../values/Value.ts"
import * as Version from "./Version.ts"
import * as Writes from "./Writes.ts"

/** The store, including the earlier requests of the batch. */
interface State {
  readonly version: Version.Version
  readonly cell: (key: Key) => Cell | undefined
  readonly entries: (start: Key, end: Key, limit: number) => ReadonlyArray<Entry>
}

/** What the writes of one request have found so far. The reply includes the sums and the taken cells. */
export class Results {
  /**
   * The stored cells in the request's deleted ranges. `Apply.ts` needs them as the old cells of the changes. If it read
   * them again by their keys, a file store would cache each of them, and the drop of a large index would fill that
   * cache with deleted keys.
   */
  deleted: Map<Key, Cell> | undefined = undefined
  sums: Array<number> | undefined = undefined
  taken: Array<ReadonlyArray<Entry>> | undefined = undefined
  takenKeys = 0
  takenBytes = 0
}

/** Returns the new value of each key, or why the request is refused. Fills in `results`. */
export const plan = (
  state: State,
  limits: Limits.Limits,
  writes: ReadonlyArray<Write>,
  results: Results
): Map<Key, Value | undefined> | Refused => {
  const planned = new Map<Key, Value | undefined>()
  let appended: Set<Key> | undefined
  const valueOf = (key: Key) => (planned.has(key) ? planned.get(key) : state.cell(key)?.value)
  for (let i = 0; i < writes.length; i++) {
    const write = writes[i]!
    switch (write._tag) {
      case "Set":
        planned.set(write.key, write.value)
        break
      case "Delete":
        planned.set(write.key, undefined)
        break
      case "DeleteRange": {
        const removed = planDeleteRange(state, planned, write, limits.deleteRangeKeys + 1, results)
        if (removed > limits.deleteRangeKeys) return Limits.exceeded("deleteRangeKeys", limits, removed, write.start)
        break
      }
      case "Add":
      case "Count": {
        const delta = write._tag === "Add" ? write.delta : Writes.totalOf(writes, i, (key) => !valueOf(key))
        if (write._tag === "Count" && delta === 0) break
        const sum = Writes.add(valueOf(write.key), delta, write.key)
        if (typeof sum !== "number") return sum
        planned.set(write.key, fromCounter(sum))
        if (write._tag === "Add") (results.sums ??= []).push(sum)
        break
      }
      case "Take": {
        const refused = planTake(state, limits, planned, write, results)
        if (refused !== undefined) return refused
        break
      }
      case "Append": {
        const key = Writes.appendKey(write, Version.next(state.version))
        appended ??= new Set()
        if (appended.has(key)) {
          return duplicateAppend(write.prefix, write.index)
        }
        appended.add(key)
        planned.set(key, write.value)
      }
    }
  }
  return planned
}

/** Refuses two appends with the same key. */
export const duplicateAppend = (prefix: Key, index: number): Refused => ({
  _tag: "Refused",
  reason: "InvalidInput",
  key: prefix,
  message: `Two appends of one request have the same prefix, suffix and index (${index}), so one item would be lost. Nothing was written. Give them different indexes`
})

/**
 * Plans the deletion of all keys in a range, including those written by the same request. Returns how many present keys
 * it removes. Stops at `max`, because the request is refused then.
 */
const planDeleteRange = (
  state: State,
  planned: Map<Key, Value | undefined>,
  { end, start }: Range,
  max: number,
  results: Results
): number => {
  let removed = 0
  const deleted = (results.deleted ??= new Map())
  for (const { cell, key } of state.entries(start, end, max + planned.size)) {
    deleted.set(key, cell)
    if (!planned.has(key)) planned.set(key, undefined)
    else if (planned.get(key) === undefined) continue
    removed++
    planned.set(key, undefined)
  }
  for (const [key, value] of planned) {
    if (value === undefined || key < start || key >= end) continue
    removed++
    planned.set(key, undefined)
  }
  return Math.min(removed, max)
}

/** Plans the moves of a take. It sees the earlier writes of its request. */
const planTake = (
  state: State,
  limits: Limits.Limits,
  planned: Map<Key, Value | undefined>,
  take: Take,
  results: Results
): Refused | undefined => {
  const limit = Math.max(1, Math.min(take.limit, Limits.maxTakenKeys - results.takenKeys))
  const version = Version.next(state.version)
  const moved: Array<Entry> = []
  for (const [source, value] of firstCells(state, planned, take.from, limit)) {
    const key = Writes.targetOf(take, source)
    const bytes = key.length + value.size
    if (moved.length > 0 && results.takenBytes + bytes > Limits.maxTakenBytes) break
    if (key.length > limits.keyBytes) return Limits.exceeded("keyBytes", limits, key.length, source)
    planned.set(source, undefined)
    if (take.to !== undefined) planned.set(key, value)
    moved.push({ key, cell: { value, version } })
    results.takenKeys++
    results.takenBytes += bytes
  }
  results.taken ??= []
  results.taken.push(moved)
  return undefined
}

/** Returns the first `limit` keys with a prefix and their values, as the planned writes leave them. */
const firstCells = (
  state: State,
  planned: ReadonlyMap<Key, Value | undefined>,
  start: Key,
  limit: number
): ReadonlyArray<readonly [Key, Value]> => {
  const end = prefixEnd(start)
  const cells: Array<readonly [Key, Value]> = []
  let deletedCount = 0
  planned.forEach((value, key) => {
    if (key < start || key >= end) return
    if (value === undefined) deletedCount++
    else cells.push([key, value])
  })
  // The stored cells are in order, and usually the request has added none.
  const isSorted = cells.length === 0
  for (const { cell, key } of state.entries(start, end, limit + deletedCount))
    if (!planned.has(key)) cells.push([key, cell.value])
  if (!isSorted) cells.sort(([a], [b]) => (a < b ? -1 : 1))
  return cells.length > limit ? cells.slice(0, limit) : cells
}
