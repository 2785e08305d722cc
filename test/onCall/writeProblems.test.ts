/**
 * Tests `watchWrites`, the probe by which a server checks that its store accepts writes: how often it probes, and how
 * long a request waits for the result.
 */
import { Effect } from "effect"
import { expect, it } from "vitest"
import { Backend } from "@weft/domain/Backend"
import { denied } from "@weft/domain/internal/errors"
import { simulate, World } from "../../packages/domain/test/admin/move/World.ts"
import { watchWrites, writeProblemsOf } from "../../packages/server/src/admin/writeProblems.ts"

it("a server shares one probe, reports commits that hang, and notices the recovery", () =>
  simulate(
    Effect.gen(function* () {
      const world = new World()
      const store = world.locations["a"]!
      let [commits, hangs] = [0, false]
      const commit: typeof store.commit = (requests) => {
        commits++
        return hangs ? Effect.never : store.commit(requests)
      }
      const problems = yield* Effect.provideService(watchWrites, Backend, { ...store, commit })
      expect(yield* Effect.all([problems, problems, Effect.delay(problems, "20 seconds")], { concurrency: 3 })).toEqual(
        [[], [], []]
      )
      yield* Effect.sleep("1 hour")
      expect([commits, yield* world.cellsOf("a")]).toEqual([2, []])

      hangs = true
      expect(yield* problems).toEqual([])
      expect(yield* Effect.delay(problems, "10 seconds")).toEqual([expect.stringContaining("no response")])
      hangs = false
      expect(yield* Effect.delay(problems, "5 seconds")).toEqual([])
    })
  ))

it("a read-only process does not report its denied probe as a problem", async () => {
  const store = { ...new World().locations["a"]!, commit: () => Effect.fail(denied("This role may only read")) }
  expect(await Effect.runPromise(Effect.flatten(writeProblemsOf(store)))).toEqual([])
})
