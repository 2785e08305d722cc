/**
 * Sends random batches of requests to a store and to the reference store of the tests. Both must give the same replies,
 * contents and changes.
 */
import * as Effect from "effect/Effect"
import { Prng } from "../Prng.ts"
import { BatchMaker, comparable } from "./Histories.ts"
import { Model } from "./Model.ts"
import { entryToArray } from "./values.ts"
import { assert, changesUpTo, everything, law, type Law, versionOf } from "./Law.ts"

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
  )
]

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
