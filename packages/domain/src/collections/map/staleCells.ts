/**
 * Removes the stale cells of an index, and then its marks. It reads all cells of the index, but only the entries that have a
 * mark. Reads are exact without it. They only decode more.
 */
import * as Effect from "effect/Effect"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { inSmallSteps } from "../../store/StepLimit.ts"
import type { Item, TxView } from "../../transaction/kernel/TxView.ts"
import type { IndexCells } from "./IndexCells.ts"
import { maxBuildItems } from "./indexEntries.ts"
import { type Indexes, inSteps, type Pace } from "./indexPass.ts"

/** Returns what `use` makes of each page of the cells with a prefix. It does not conflict with their writers. */
const fromPages = Effect.fnUntraced(function* <A>(
  map: Indexes,
  prefix: Key,
  pace: Pace,
  use: (tx: TxView, cells: ReadonlyArray<Item>) => ReadonlyArray<A>
) {
  const all: Array<A> = []
  let start: Key | undefined = prefix
  const step = inSmallSteps(maxBuildItems, (limit) =>
    map.operation((tx) => {
      const cells = tx.peek({ start: start!, end: prefixEnd(prefix), limit })
      return { found: use(tx, cells), next: cells.length < limit ? undefined : successor(cells.at(-1)!.key) }
    })
  )
  while (start !== undefined) {
    const { found, next } = yield* pace(step)
    all.push(...found)
    start = next
  }
  return all
})

export const removeStaleCells = Effect.fnUntraced(function* (map: Indexes, index: IndexCells<any, any>, pace: Pace) {
  const isReady = (tx: TxView) => map.records.stateOf(tx, index.id) === "ready"
  // A build may still write stale cells.
  const epoch = yield* map.operation((tx) => (isReady(tx) ? tx.epoch : undefined))
  if (epoch === undefined) return
  const versions = yield* fromPages(map, index.marks, pace, (tx, cells) => {
    const keys = cells.map(({ key }) => key)
    tx.prefetch(keys, [])
    return keys.map((key): readonly [Key, Version] => [key.slice(index.marks.length), tx.versionOf(key)])
  })
  if (versions.length === 0) return
  const marks = new Map(versions)
  const kept = new Set(yield* fromPages(map, index.cells, pace, (tx, cells) => index.removeMarked(tx, cells, marks)))
  const done = [...marks.keys()].filter((mark) => !kept.has(mark))
  yield* inSteps(map, done, pace, (tx, some) => {
    if (!isReady(tx) || tx.epoch !== epoch) return false
    tx.prefetch(
      some.map((mark) => index.marks + mark),
      []
    )
    // A mark that was set again may stand for a cell that has become stale behind the search.
    for (const mark of some) if (tx.versionOf(index.marks + mark) === marks.get(mark)) tx.delete(index.marks + mark)
    return true
  })
})
