/** `count` and other calls that scan many rows and return few need memory for only a few pages. */
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { beforeAll, expect, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DList from "../../../src/data/collections/DList.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { pageItems } from "../../../src/stm/store/scan.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { withoutReports } from "../../support/withoutReports.ts"

setFlagsFromString("--expose-gc")
const collect: () => void = runInNewContext("gc")
const liveBytes = () => {
  collect()
  return process.memoryUsage().heapUsed
}

const pages = 20
const rows = pages * pageItems
const tags = Array.from({ length: pageItems }, (_, i) => i)
const posts = DMap.indexed("posts", {
  key: Schema.Int,
  value: Schema.Struct({ tags: Schema.Array(Schema.Int) }),
  indexes: { tag: { fields: ["tags"] } }
})
const list = DList.make("list", { value: Schema.Int })
const server = MemoryBackend.make()

type Call = Effect.Effect<unknown, StoreError, Store>

const runOn = (backend: Backend["Service"], call: Call) =>
  new Sim().run(
    Effect.orDie(Effect.scoped(withoutReports(Effect.flatMap(FarStore.openProcess(backend), ({ run }) => run(call)))))
  )

/** Runs a call in a new process. `onPage` runs after the store has read many rows, and gets the number of pages so far. */
const runWatched = (call: Call, onPage: (page: number) => Effect.Effect<unknown, StoreError>) => {
  let page = 0
  const read: typeof server.read = (request) =>
    Effect.tap(server.read(request), ({ ranges }) => {
      const found = ranges.find((entries) => entries.length >= pageItems / 4)
      return found === undefined ? Effect.void : onPage((page += found.length / pageItems))
    })
  // A read cache would keep rows up to its own limit, and hide what the call keeps.
  return runOn(FarStore.uncached({ ...server, read }), call)
}

beforeAll(async () => {
  const fill = Effect.forEach(tags.slice(0, pages), (key) =>
    Effect.andThen(posts.set(key, { tags }), list.appendAll(tags.map(() => 0)))
  )
  await runOn(server, fill)
  // Otherwise the first test would see the heap shrink by what the fill has left.
  await runWatched(posts.by.tag.count(), (page) => Effect.sync(() => page % 8 === 0 && collect()))
})

it.each<[string, Call, unknown]>([
  ["count of an index", posts.by.tag.count(), rows],
  ["count of an index in a reader", Tx.transactWith(posts.by.tag.count(), { readOnly: true }), rows],
  ["stream of an index", Stream.runCount(posts.by.tag.stream()), rows],
  ["a large offset", posts.by.tag.keys({ offset: rows - 1 }), [pages - 1]],
  ["count of a list", list.count(0), rows],
  ["indexOf of a list", list.indexOf(1), Option.none()]
])("%s does not retain the rows that it has scanned", async (_, call, expected) => {
  const [first, last] = [6, 18]
  const bytes: Array<number> = []
  const measure = (page: number) =>
    Effect.sync(() => page >= ([first, last][bytes.length] ?? Infinity) && bytes.push(liveBytes()))
  expect(await runWatched(call, measure)).toEqual(expected)
  const perRow = (bytes[1]! - bytes[0]!) / ((last - first) * pageItems)
  // A read set takes at least 90 bytes for a row. The pages that a reader holds temporarily add up to 25 bytes per row.
  expect(perRow).toBeLessThan(50)
})

it("a count fails if writers push it over maxSnapshotBytes, and the error's advice works", () =>
  new Sim().run(
    Effect.gen(function* () {
      const notes = DMap.indexed("notes", {
        key: Schema.Int,
        value: Schema.Struct({ state: Schema.Int, text: Schema.String }),
        indexes: { state: { fields: ["state"] } }
      })
      const store = MemoryBackend.make()
      const write = (length: number) => notes.setMany(Array.from({ length }, (_, key) => [key, { state: 0, text: "" }]))
      const writer = yield* FarStore.openProcess(store)
      yield* writer.run(write(2 * pageItems))
      // Before each read, the writer changes entries, but none of their index cells.
      const far = FarStore.remote(store, { there: Effect.andThen(Effect.sleep(1), writer.run(write(20))) })
      const { run } = yield* FarStore.openProcess(far, { maxSnapshotBytes: 5000 })
      expect((yield* Effect.flip(run(notes.by.state.count()))).message).toContain("Tx.transact without readOnly")
      expect(yield* run(Tx.transact(notes.by.state.count()))).toBe(2 * pageItems)
    }).pipe(withoutReports, Effect.scoped, Effect.orDie)
  ))

it("a count succeeds although a new epoch ends its snapshot", async () => {
  const raiseEpoch = (page: number) => (page === 3 ? server.raiseEpoch!(0) : Effect.void)
  expect(await runWatched(posts.by.tag.count(), raiseEpoch)).toBe(rows)
})

it("a count of a whole map reads no entry, and leaves out those that have expired", () =>
  new Sim().run(
    Effect.gen(function* () {
      const notes = DMap.make("notes", { key: Schema.Int, value: Schema.Int })
      const store = MemoryBackend.make()
      const writer = yield* FarStore.openProcess(store)
      yield* writer.run(notes.setMany(tags.map((key) => [key, 0])))
      let cells = 0
      const read: typeof store.read = (request) =>
        Effect.tap(store.read(request), ({ ranges }) => Effect.sync(() => (cells += ranges.flat().length)))
      const { run } = yield* FarStore.openProcess(FarStore.remote({ ...store, read }))
      expect(yield* run(Effect.all([notes.count(), notes.count({})]))).toEqual([pageItems, pageItems])
      expect(cells).toBeLessThan(10)
      const withOwnWrites = Effect.gen(function* () {
        yield* Effect.all([notes.set(0, 1), notes.set(-1, 1)])
        const before = yield* notes.count()
        yield* notes.set(1, 1, { timeToLive: 0 })
        return [before, yield* notes.count(), yield* notes.count({ limit: 3 })]
      })
      expect(yield* run(Tx.transact(withOwnWrites))).toEqual([pageItems + 1, pageItems, 3])
    }).pipe(withoutReports, Effect.scoped, Effect.orDie)
  ))
