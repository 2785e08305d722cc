/**
 * Searches an index for cells that don't match their entries. It reads all cells of the index, but only few entries.
 *
 * - `removeStaleCells` removes the outdated cells of the entries that have a stale flag (`IndexCells.ts`). It runs in
 *   the background, and in `migrate`.
 * - `surplusPages` finds cells without such a flag, for `indexVerification.ts`. These show that other code than this
 *   process's `of` has computed the index keys.
 *
 * An entry's *suffix* is its key without the prefix of the map.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { ownerIn } from "../../../../core/commits/Generations.ts"
import type { Version } from "../../../../core/commits/Version.ts"
import { type Key, prefixEnd, successor } from "../../../../core/keys/Key.ts"
import { StepLimit } from "../../../../stm/store/StepLimit.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { maxBuildItems } from "../builds/indexEntries.ts"
import { type Indexes, inBatches, type Pace } from "../builds/indexPass.ts"

/**
 * Calls `use` in a transaction for each page of the cells with a prefix, beginning at `prefix + from`. Emits its
 * results, each with the position of the next page. It does not conflict with the writers of these cells.
 */
const pagesOf = <A>(
  map: Indexes,
  prefix: Key,
  pace: Pace,
  use: (tx: TxView, cells: ReadonlyArray<Item>) => A,
  from: Key = ""
) =>
  Stream.suspend(() => {
    const limits = new StepLimit(maxBuildItems)
    const read = (at: Key) => (limit: number) =>
      map.operation((tx) => {
        const cells = tx.peek({ start: prefix + at, end: prefixEnd(prefix), limit })
        const next = cells.length < limit ? undefined : successor(cells.at(-1)!.key).slice(prefix.length)
        return [[{ result: use(tx, cells), next }], Option.fromUndefinedOr(next)] as const
      })
    return Stream.paginate(from, (at) => pace(limits.run(read(at))))
  })

/** Calls `keep` once with each result of `pagesOf`. `use` can't do that, because a transaction may run again. */
const forEachPage = <A>(
  map: Indexes,
  prefix: Key,
  pace: Pace,
  use: (tx: TxView, cells: ReadonlyArray<Item>) => A,
  keep: (result: A) => void
) => Stream.runForEach(pagesOf(map, prefix, pace, use), ({ result }) => Effect.sync(() => keep(result)))

/**
 * Removes the stale cells of an index, and then its stale flags. This only makes reads faster. They are correct without
 * it, but must decode the flagged entries.
 */
export const removeStaleCells = Effect.fnUntraced(function* (map: Indexes, index: IndexCells<any, any>, pace: Pace) {
  const isReady = (tx: TxView) => map.registry.stateOf(tx, index.id) === "ready"
  // Do nothing while the index is building, because the build may still write stale cells.
  const epoch = yield* map.operation((tx) => (isReady(tx) ? tx.epoch : undefined))
  if (epoch === undefined) return
  const staleFlags = new Map<Key, Version>()
  const versionsOf = (tx: TxView, cells: ReadonlyArray<Item>) => {
    const keys = cells.map(({ key }) => key)
    tx.prefetch(keys, [])
    return keys.map((key) => [key.slice(index.staleFlags.length), tx.versionOf(key)] as const)
  }
  yield* forEachPage(map, index.staleFlags, pace, versionsOf, (found) =>
    found.forEach((each) => staleFlags.set(...each))
  )
  if (staleFlags.size === 0) return
  const removableFlags = new Set(staleFlags.keys())
  const remove = (tx: TxView, cells: ReadonlyArray<Item>) =>
    isReady(tx) ? index.removeFlagged(tx, cells, staleFlags) : []
  yield* forEachPage(map, index.cells, pace, remove, (kept) =>
    kept.forEach((staleFlag) => removableFlags.delete(staleFlag))
  )
  yield* inBatches(map, [...removableFlags], pace, (tx, some) => {
    if (!isReady(tx) || tx.epoch !== epoch) return false
    tx.prefetch(
      some.map((staleFlag) => index.staleFlags + staleFlag),
      []
    )
    // Delete a flag only if no writer has set it again. Otherwise a cell may have become stale after the search has
    // passed it.
    for (const staleFlag of some)
      if (tx.versionOf(index.staleFlags + staleFlag) === staleFlags.get(staleFlag))
        tx.delete(index.staleFlags + staleFlag)
    return true
  })
})

/**
 * Compares two large sets of postings (index keys, each with its entry's key) in little memory. It keeps a sum of
 * hashes for each of 65,536 groups. The caller adds one set and subtracts the other. A group whose sum is not 0 then
 * has postings that are in only one of them.
 */
export class Checksums {
  private readonly sums = new Int32Array(0x10000)

  add(posting: Key, sign = 1): void {
    const hash = hashOf(posting)
    this.sums[hash >>> 16]! += sign * hash
  }

  /** Adds postings as they are read. */
  *adding(postings: Iterable<Key>): Iterable<Key> {
    for (const posting of postings) {
      this.add(posting)
      yield posting
    }
  }

  differsAt(posting: Key): boolean {
    return this.sums[hashOf(posting) >>> 16] !== 0
  }

  get differ(): boolean {
    return this.sums.some((sum) => sum !== 0)
  }
}

/**
 * The FNV-1a hash. It works on the string itself, without converting it to bytes, and so is much faster than `murmur3`.
 * It is never 0.
 */
export const hashOf = (posting: Key): number => {
  let hash = 0x811c9dc5
  for (let i = 0; i < posting.length; i++) hash = Math.imul(hash ^ posting.charCodeAt(i), 0x01000193)
  return hash | 1
}

const postingOf = ({ key, value }: Item): Key => key + ownerIn(value)

/**
 * Emits, page by page, the suffixes of entries that have more index cells than this process's `of` gives.
 *
 * `expected` has the checksums of the postings that a pass over the map has computed. This subtracts the stored cells
 * from them. A group that differs proves nothing yet: the pass may have been resumed in the middle, and writers have
 * changed entries since. So the cells of such groups are then compared with their entries.
 *
 * `from` resumes an earlier search. The checksums are not used then, and all cells from that position on are compared.
 */
export const surplusPages = (
  map: Indexes,
  index: IndexCells<any, any>,
  expected: Checksums,
  pace: Pace,
  from?: Key
) => {
  const compare = (tx: TxView, cells: ReadonlyArray<Item>) => {
    // Writers ignore a generation that is being dropped.
    if (map.registry.stateOf(tx, index.id) !== "ready") return []
    return index.surplusAmong(
      tx,
      from === undefined ? cells.filter((cell) => expected.differsAt(postingOf(cell))) : cells
    )
  }
  const compared = pagesOf(map, index.cells, pace, compare, from)
  if (from !== undefined) return compared
  const subtract = (postings: ReadonlyArray<Key>) => postings.forEach((posting) => expected.add(posting, -1))
  const subtracted = forEachPage(map, index.cells, pace, (_, cells) => cells.map(postingOf), subtract)
  return Stream.unwrap(Effect.map(subtracted, () => (expected.differ ? compared : Stream.empty)))
}
