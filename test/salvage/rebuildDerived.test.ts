/**
 * Tests `rebuildDerived`, by which a salvage of a corrupt store recomputes sizes, counts and indexes. It must produce
 * the same cells as the collections' own operations, even if their Schemas are lost.
 */
import { Effect, Layer, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DBytes, DCounter, DJobs, DList, DMap, DQueue, DRef, DSet, Migrations, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { Key } from "@weft/domain/core/keys/Key"
import { decode } from "@weft/domain/core/keys/KeyDecode"
import { fromCounter, toCounter, type Value } from "@weft/domain/core/values/Value"
import { rebuildDerived } from "@weft/domain/internal/salvage"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreTupleSpace } from "@weft/tuplespace"

const value = Schema.Int
const expiring = { timeToLive: "1000 days" } as const
const queue = DQueue.make("queue", { value, maxDeliveries: 1 })
const jobs = DJobs.make("jobs", { value })
const server = MemoryBackend.make()

const intactCells = await Effect.gen(function* () {
  yield* DMap.make("single", { key: value, value: Schema.Uint8Array }).set(0, new Uint8Array(9))
  yield* Effect.andThen(DList.make("dropped", { value }).append(1), Migrations.drop("dropped"))
  yield* DBytes.make("bytes").write(40_000, Uint8Array.of(1))
  yield* DRef.make("ref", { value, initial: 0 }).set(1, expiring)
  for (const i of [1, 2, 3, 4]) {
    yield* DMap.make("map", { key: value, value }).set(i, i, expiring)
    yield* DSet.make("set", { value }).add(i, expiring)
    yield* DCounter.byKey("counters", { key: value }).add(i, 1, expiring)
    yield* DList.make("list", { value }).append(i)
    yield* StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]) }).out([i])
    yield* queue.offer(i, expiring)
    yield* jobs.add(i, { id: `${i}`, group: `${i % 2}` })
  }
  yield* jobs.add(5, { id: "5", delay: "1000 days", priority: 1 })
  yield* Effect.flip(queue.process(Effect.fail))
  yield* Effect.flip(jobs.process(Effect.fail))
  // An item and a job are in flight.
  return yield* queue.process(() =>
    jobs.process(() => Effect.sync(() => server.sync!.range({ start: "", end: "\xff" })))
  )
}).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, server))), Effect.runPromise)

const nameOf = (key: Key) => decode(key).map(String).join(" ")
const cellsOf = () => new Map(intactCells.map(({ cell, key }) => [key, cell.value]))

const salvage = (...lost: ReadonlyArray<RegExp>) => {
  const cells = cellsOf()
  for (const key of cells.keys()) if (lost.some((pattern) => pattern.test(nameOf(key)))) cells.delete(key)
  const notes = rebuildDerived(
    {
      get: (key) => cells.get(key),
      set: (key, value) => void cells.set(key, value),
      delete: (key) => void cells.delete(key),
      add: (key, delta) => void cells.set(key, fromCounter(toCounter(cells.get(key) ?? fromCounter(0))! + delta)),
      scan: (start, end) =>
        [...cells.keys()]
          .filter((key) => start <= key && key < end)
          .sort()
          .map((key) => ({ key, value: cells.get(key)! }))
    },
    true
  )
  return { cells, notes }
}

const salvaged = (...lost: ReadonlyArray<RegExp>) => salvage(...lost).cells

it("a salvage reports no lost Schema for a dropped collection", () =>
  expect(salvage().notes.filter((note) => note.includes('"dropped"'))).toEqual([]))

/** Returns the cells whose names match, as text. A counter of 0 counts as absent. */
const matching = (cells: ReadonlyMap<Key, Value>, pattern: RegExp) =>
  [...cells]
    .filter(([key, value]) => pattern.test(nameOf(key)) && toCounter(value) !== 0)
    .map(([key, value]) => `${nameOf(key)}: ${toCounter(value) ?? value.bytes.join()}`)
    .sort()

const derived = {
  "sizes and expiry indexes": /^(map|set) (false|null size)/,
  "the expiry index of counters": /^counters false/,
  "the size of a map that looks like bytes": /^single null size/,
  "the length of bytes that begin with a hole": /^bytes null length/,
  "the end of a list": /^list null end/,
  "the count of items in flight and dead letters": /^queue null taken/,
  "the locators, counts, indexes and groups of jobs": /^jobs (true|null (?!failure|last value))/
}

describe.each([
  ["with Schemas", /^$/],
  ["without Schemas", /^null schema/]
])("%s, a salvage", (_, schemas) => {
  it("keeps the last values of job ids", () => {
    const pattern = /^jobs null last value/
    expect(matching(salvaged(schemas), pattern)).toHaveLength(5)
  })

  it.each(Object.entries(derived))("restores %s", (_, pattern) => {
    const expected = matching(cellsOf(), pattern)
    expect(expected).not.toEqual([])
    expect(matching(salvaged(schemas, pattern), pattern)).toEqual(expected)
    expect(matching(salvaged(schemas), pattern)).toEqual(expected)
  })

  it("does not count an in-flight item whose cell is lost", () =>
    expect(matching(salvaged(schemas, /^queue false inFlight/), /^queue null taken/)).toEqual(["queue null taken: 1"]))

  it("resets the job counts if all jobs are lost", () =>
    expect(matching(salvaged(schemas, /^jobs false/), /^jobs null (waiting|delayed|blocked|dead)$/)).toEqual([]))

  it("removes the index cells of lost tuples", () =>
    expect(matching(salvaged(schemas, /^space true/), /^space false/)).toEqual([]))
})
