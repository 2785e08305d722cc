/**
 * Sends random batches of requests to a store and to the reference store of the tests. Both must give the same replies,
 * contents and changes.
 */
import * as Effect from "effect/Effect"
import type { Write } from "../../src/core/commits/Commit.ts"
import { Prng } from "../Prng.ts"
import { BatchMaker, comparable } from "./Histories.ts"
import { Model } from "./Model.ts"
import { entryToArray } from "./values.ts"
import {
  add,
  assert,
  changesUpTo,
  Client,
  deleteKey,
  deleteRange,
  everything,
  law,
  type Law,
  set,
  take,
  versionOf
} from "./Law.ts"

export const historyLaws: ReadonlyArray<Law> = [
  law("random histories give the same replies, cells and changes as the reference store", ({ scale, seed, store }) =>
    Effect.gen(function* () {
      const draw = new Prng(seed)
      // Each history has four clients. The store must not forget any, because the reference never does.
      const histories = Math.min(12 * scale, Math.floor(store.capabilities.limits.clients / 4))
      for (let historyIndex = 0; historyIndex < histories; historyIndex++) {
        yield* store.commit([deleteEverything(historyIndex, yield* versionOf(store))])
        const begin = yield* versionOf(store)
        const model = new Model(store.capabilities.limits, begin)
        const maker = new BatchMaker(model, draw.fork(), `h${historyIndex}`)
        for (let i = 0; i < 30 && model.version - begin < model.limits.recentCommits - 10; i++) {
          const batch = maker.nextBatch()
          const expected = model.commit(batch)
          assert.deepEqual(
            (yield* store.commit(batch)).map(comparable),
            expected.map(comparable),
            `history ${historyIndex}, batch ${i}: ${JSON.stringify(batch)}`
          )
        }
        const { ranges, version } = yield* store.read({ keys: [], ranges: [everything] })
        assert.equal(version, model.version)
        assert.deepEqual(
          ranges[0]!.map(entryToArray),
          model.entries(everything.start, everything.end).map(entryToArray)
        )
        const changes = yield* changesUpTo(store, begin, version)
        assert.deepEqual(
          changes.map((change) => [change._tag, "id" in change && change.id]),
          model.commits.map(({ _tag, id }) => [_tag, id])
        )
        for (const client of ["x", "y"]) {
          const id = { client: `h${historyIndex}-${client}`.padEnd(22, "."), sequence: draw.below(20) }
          assert.deepEqual(yield* store.outcome(id), model.outcome(id), JSON.stringify(id))
        }
      }
    })
  ),
  law("long batches that fill and drain two queues give the same replies as the reference store", (context) =>
    Effect.gen(function* () {
      const { scale, seed, store } = context
      const draw = new Prng(seed)
      const model = new Model(store.capabilities.limits, yield* versionOf(store))
      const client = new Client(store, "one")
      const length = Math.min(24, model.limits.batchRequests)
      for (let i = 0; i < 12 * scale; i++) {
        const batch = Array.from({ length }, () => client.request(model.version, { writes: queueWrites(draw) }))
        const expected = model.commit(batch).map(comparable)
        assert.deepEqual((yield* store.commit(batch)).map(comparable), expected, `batch ${i}: ${JSON.stringify(batch)}`)
      }
      const { ranges } = yield* store.read({ keys: [], ranges: [everything] })
      assert.deepEqual(ranges[0]!.map(entryToArray), model.entries(everything.start, everything.end).map(entryToArray))
    })
  )
]

/** The writes of a request on the queues "p" and "q". Some requests are refused at their end, so their takes are undone. */
const queueWrites = (draw: Prng): ReadonlyArray<Write> => {
  const writes = Array.from({ length: 1 + draw.below(8) }, () => {
    const [queue, other] = draw.shuffle(["p", "q"]) as [string, string]
    const key = `${queue}${draw.below(60)}`
    if (draw.chance(0.7)) return set(key, `${draw.below(100)}`)
    if (draw.chance(0.2)) return draw.chance(0.7) ? deleteKey(key) : deleteRange(key, `${key}5`)
    return take(draw.chance(0.8) ? queue : key.slice(0, 2), 1 + draw.below(5), draw.chance(0.5) ? other : undefined)
  })
  return draw.chance(0.1) ? [...writes, set("text", "no counter"), add("text", 1)] : writes
}

/** Empties the store between histories. */
const deleteEverything = (historyIndex: number, base: number) => ({
  id: { client: `wipe-${historyIndex}`.padEnd(22, "."), sequence: 0 },
  resolvedBelow: 0,
  base,
  atMillis: 0,
  reads: [],
  ranges: [],
  writes: [{ _tag: "DeleteRange" as const, start: everything.start, end: everything.end }]
})
