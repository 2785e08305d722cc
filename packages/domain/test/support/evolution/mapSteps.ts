/** The steps of a history that read a map in pages and by its index and its total. Other kinds read all their values instead. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { Page, PageOptions } from "../../../src/data/collections/map/DMap.ts"
import type { Operation, Target } from "./kinds.ts"
import { type Entry, isReadable } from "./Model.ts"
import { eraOffset, indexFields, indexKeys } from "./releases.ts"
import { valueSteps } from "./valueSteps.ts"
import type { Process, World } from "./World.ts"

type Pair = readonly [string, unknown]
type Expected = ReadonlyArray<Target & Entry>

const verifyKeys = (expected: Expected, pairs: ReadonlyArray<Pair>): void => {
  const [wanted, found] = [expected.map(({ key }) => key).join(), pairs.map(([key]) => key).join()]
  if (wanted !== found) throw new Error(`Wrong entries: [${found}] in place of [${wanted}]`)
}

const verifyPairs = (world: World, process: Process, expected: Expected, pairs: ReadonlyArray<Pair>): void => {
  verifyKeys(expected, pairs)
  pairs.forEach(([, value], i) => world.verify(process, expected[i]!, value))
}

/** Reads all pages. Stops at a number that no history reaches, so a cursor that does not advance gives wrong entries. */
const allPages = Effect.fnUntraced(function* <K>(
  page: (options: PageOptions<K>) => Operation<Page<Pair>>,
  options: PageOptions<K>
) {
  const pairs: Array<Pair> = []
  let cursor: string | undefined
  for (let pages = 0; pages < 20 && (pages === 0 || cursor !== undefined); pages++) {
    const found: Page<Pair> = yield* page({ ...options, cursor })
    pairs.push(...found.entries)
    cursor = found.next
  }
  return pairs
})

const pages = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model, random } = world
  const { handle, release } = process
  if (handle.map === undefined) return yield* valueSteps.readAll(world, process)
  const options = { limit: random.between(1, 3), reverse: random.chance(0.3) }
  const read = allPages(handle.map.page, options)
  const result = yield* world.attempt(process, `pages ${JSON.stringify(options)}`, read, model.promises(release))
  if (Result.isFailure(result)) return
  verifyPairs(world, process, options.reverse ? entries.toReversed() : entries, result.success)
  world.count("map: pages")
})

/** Reads each value by itself, so one that must fail does not hide the others. */
const results = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model } = world
  const { handle, release } = process
  if (handle.map === undefined) return yield* valueSteps.readAll(world, process)
  const isAdmitted = model.admits(release)
  const result = yield* world.attempt(process, "results", handle.map.results(), isAdmitted)
  if (Result.isFailure(result)) return
  verifyKeys(entries, result.success)
  for (const [i, [key, each]] of result.success.entries()) {
    if (Result.isSuccess(each)) world.verify(process, entries[i]!, each.success)
    else if (isAdmitted && isReadable(release, entries[i]!))
      throw new Error(`${key} must be readable. ${each.failure.message}`)
  }
})

const indexRead = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model, random } = world
  const { handle, release } = process
  if (handle.index === undefined || release.index === undefined) return yield* results(world, process)
  const { field, key } = release.index
  const how = random.pick(["get", "entries", "pages"] as const)
  const low = random.below(how === "get" ? 4 : 3)
  const high = how === "get" ? low : random.between(low, 14)
  const reverse = how !== "get" && random.chance(0.3)
  const keyOf = (rank: number): unknown => indexKeys[key].of(rank + release.version.era * eraOffset)
  const range = { from: keyOf(low), through: keyOf(high), reverse }
  const read: Operation<ReadonlyArray<Pair>> =
    how === "pages"
      ? allPages(handle.index.page, { ...range, limit: random.between(1, 3) })
      : how === "get"
        ? handle.index.entries({ equals: range.from })
        : handle.index.entries(range)
  // The read may have to build the index.
  const isPromised = model.promises(release) && model.admitsWrites(release)
  const text = `index ${how}, ranks ${low} to ${high}${reverse ? " in reverse" : ""}`
  const result = yield* world.attempt(process, text, read, isPromised)
  if (Result.isFailure(result)) return
  const expected = entries
    .flatMap((entry) => indexFields[field](entry.ranks).map((rank) => ({ ...entry, rank })))
    .filter(({ rank }) => rank >= low && rank <= high)
    .sort((a, b) => a.rank - b.rank)
  const ordered = reverse ? expected.toReversed() : expected
  // A release without the constraint may have added duplicates to a unique index. Their order is not promised.
  const positionOf = (entry: (typeof ordered)[number]) =>
    result.success.findIndex(([found], i) => found === entry.key && ordered[i]?.rank === entry.rank)
  const inOrder = release.index.unique ? ordered.toSorted((a, b) => positionOf(a) - positionOf(b)) : ordered
  verifyPairs(world, process, inOrder, result.success)
  if (expected.length > 0) world.count(`index: ${how}`)
  const totals = yield* world.attempt(
    process,
    "totals of these ranks",
    handle.total!.entries({ ...range, reverse: false }),
    isPromised
  )
  if (Result.isFailure(totals)) return
  const sums = Array.from(
    Map.groupBy(expected, ({ rank }) => rank),
    ([rank, own]) => {
      const sum = own.reduce((all, { ranks }) => all + ranks.id + release.version.era * eraOffset, 0)
      return [keyOf(rank), { count: own.length, sum }]
    }
  )
  assert.deepEqual(totals.success, sums)
})

export const mapSteps = { pages, results, indexRead }
