/**
 * Compares `KnownRows`, a cache of key ranges and their rows, with the store that it caches, and checks its memory
 * limit. Replay with `WEFT_SEED=<seed> npx vitest run packages/domain/test/core/knownRows.test.ts`.
 */
import { describe, expect, it } from "vitest"
import type { Entry, Range } from "../../src/core/commits/Commit.ts"
import { keysWithin, onlyKey, prefixEnd } from "../../src/core/keys/Key.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { KnownRows } from "../../src/core/machine/KnownRows.ts"
import { Value } from "../../src/core/values/Value.ts"
import * as Prng from "../../testing/Prng.ts"

const seed = Prng.chooseSeed()
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/domain/test/core/knownRows.test.ts`
const keyOf = (n: number) => `k${String(n).padStart(2, "0")}`
const rowOf = (key: string, version: number): Entry => ({ key, cell: { value: new Value(new Uint8Array(8)), version } })

it("returns what the store has in the cached ranges", () => {
  const random = Prng.make(seed)
  let hits = 0
  for (let round = 0; round < 100; round++) {
    const known = new KnownRows(random.chance(0.2) ? 2_000 : 1e9)
    const store = new Map<string, Entry>()
    const read = ({ end, limit, reverse, start }: Range) => {
      const rows = [...store.values()].filter(({ key }) => key >= start && key < end)
      rows.sort((a, b) => (a.key < b.key === (reverse === true) ? 1 : -1))
      return rows.slice(0, limit)
    }
    for (let step = 1; step < 150; step++) {
      const key = keyOf(random.below(40))
      const draw = random.unit()
      if (draw < 0.25) {
        store.set(key, rowOf(key, step))
        known.set(store.get(key)!)
      } else if (draw < 0.4) {
        store.delete(key)
        known.delete(key)
      } else if (draw < 0.45) {
        known.forget(key)
        expect(known.has(key), replay).toBe(false)
      } else {
        const start = random.below(40)
        const range: Range = {
          start: keyOf(start),
          end: keyOf(start + random.between(1, 12)),
          limit: random.chance(0.6) ? random.between(1, 4) : undefined,
          reverse: random.chance(0.3)
        }
        const found = known.range(range)
        if (found !== undefined) {
          hits++
          expect(found, `${replay} (${round}, ${step})`).toEqual(read(range))
        }
        // Loads each uncached part of the range.
        const since = known.overflows
        for (let i = 0; known.range(range) === undefined; i++) {
          expect(i, `${replay} (${round}, ${step})`).toBeLessThan(50)
          const missing = { ...range, ...known.firstUnknownPart(range) }
          known.addRead(missing, read(missing), since)
        }
        expect(known.range(range), `${replay} (${round}, ${step})`).toEqual(read(range))
      }
    }
  }
  expect(hits, replay).toBeGreaterThan(500)
})

describe("memory", () => {
  const rows = Array.from({ length: 2_000 }, (_, i) => rowOf(`k${String(i).padStart(4, "0")}`, 1))
  const countKnown = (known: KnownRows) => rows.filter(({ key }) => known.has(key)).length
  // A row or range takes 200 bytes.
  const few = 20

  it("does not grow with all that was ever read", () => {
    const known = new KnownRows(2_000)
    for (const row of rows) known.addRead({ start: row.key, end: `${row.key}\0` }, [row], known.overflows)
    expect(countKnown(known)).toBeLessThan(few)
  })

  it("does not grow with all that was ever written after the end of a queue", () => {
    const known = new KnownRows(2_000)
    known.addRead({ start: "", end: "l" }, [], known.overflows)
    let most = 0
    for (const row of rows) {
      known.set(row)
      known.trim()
      most = Math.max(most, known.range({ start: "", end: "l" })?.length ?? 0)
    }
    expect(most).toBeLessThan(few)
  })

  it("exceeds its limit for a reader that needs many rows together, and shrinks afterwards", () => {
    const known = new KnownRows(2_000)
    const since = known.overflows
    const wanted = rows.slice(0, 100)
    let loads = 0
    for (let missing = wanted; missing.length > 0; missing = wanted.filter(({ key }) => !known.has(key))) {
      const [row] = missing
      known.addRead({ start: row!.key, end: `${row!.key}\0` }, [row!], since)
      expect(++loads).toBeLessThan(1_000)
    }
    for (const row of rows) known.addRead({ start: row.key, end: `${row.key}\0` }, [row], known.overflows)
    expect(countKnown(known)).toBeLessThan(few)
  })
})

it("forgets a key together with the rest of its range, and no other range", () => {
  const known = new KnownRows(1e9)
  known.addRead(
    { start: "a", end: "d" },
    ["a", "b", "c"].map((key) => rowOf(key, 1)),
    0
  )
  known.addRead({ start: "e", end: "f" }, [rowOf("e", 1)], 0)
  expect([known.forgetFrom("d"), known.forgetFrom("b")]).toEqual([false, true])
  expect(["a", "b", "c", "e"].map((key) => known.has(key))).toEqual([true, false, false, true])
  known.addRead({ start: "b", end: "d" }, [], 0)
  expect(known.range({ start: "a", end: "d" })).toEqual([rowOf("a", 1)])
})

describe("the channels of the known ranges", () => {
  const [jobs, map] = [encodePart("jobs"), encodePart("map")]
  const delayed = jobs + encodePart(false) + encodePart("delayed")
  const entryOf = (collection: string, n: number) => onlyKey(collection + encodePart(true) + encodePart(n))
  const channelsOf = (ranges: ReadonlyArray<Range>, max = 2) => {
    const known = new KnownRows(1e9)
    for (const range of ranges) known.addRead(range, [], 0)
    return known.channels(max)
  }

  it("are the narrowest ones, each once", () =>
    expect(channelsOf([keysWithin(delayed), entryOf(map, 1), entryOf(map, 2)])).toEqual([delayed, map]))

  it("cover a range that begins in a channel of an earlier one, and ends beyond it", () => {
    const beyond = { start: `${delayed}b`, end: `${prefixEnd(delayed)}z` }
    expect(channelsOf([onlyKey(`${delayed}a`), beyond])).toEqual([delayed, jobs])
    expect(channelsOf([{ start: jobs, end: prefixEnd(map) }])).toEqual([""])
  })

  it("are unknown if there are too many", () =>
    expect(channelsOf([entryOf(jobs, 1), entryOf(map, 1)], 1)).toBeUndefined())
})
