/** Several processes delete the executions that have expired, in simulated time. */
import { assert, it } from "@effect/vitest"
import { Effect, Latch } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { expireSome, startExpiry } from "../../../src/work/workflows/stored/expiry.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { executions } from "../../support/workflows/support.ts"

const { ended, journal, results } = executions
const start = ["Order", "a", "start", ""] as const
const keepMillis = 1_000

it("a late expiry keeps the journal of a new execution with the same id", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const fast = yield* openProcess(remote(server))
    yield* fast.run(journal.set(start, { at: 1, value: "old" }))
    yield* fast.run(results.set(["Order", "a"], { at: 2, value: null }))
    yield* fast.run(ended.set(["Order", 2, "a"], "success"))

    const [hasSent, arrives] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const commit: typeof server.commit = (requests) =>
      Effect.andThen(hasSent.open, arrives.whenOpen(server.commit(requests)))
    const late = yield* openProcess(remote({ ...server, commit }))
    const overtake = Effect.gen(function* () {
      yield* hasSent.await
      yield* fast.run(expireSome(executions, keepMillis))
      assert.isFalse(yield* fast.run(journal.has(start)))
      yield* fast.run(journal.set(start, { at: 3, value: "new" }))
      yield* arrives.open
    })
    yield* Effect.all([late.run(expireSome(executions, keepMillis)), overtake], { concurrency: 2 })
    assert.deepStrictEqual(yield* fast.run(journal.values()), [{ at: 3, value: "new" }])
  }).pipe(Effect.scoped, (test) => new Sim().run(test)))

it("a process that has found no ended execution for long still deletes that of another process", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const [resting, other] = [yield* openProcess(remote(server)), yield* openProcess(remote(server))]
    yield* resting.run(startExpiry(executions, 60_000, yield* Effect.scope))
    for (const id of ["a", "b"]) {
      yield* Effect.sleep("3 hours")
      yield* other.run(ended.set(["Order", other.engine.nowMillis(), id], "success"))
      assert.strictEqual(yield* other.run(Effect.delay(ended.size, "59 seconds")), 1)
      assert.strictEqual(yield* other.run(Effect.delay(ended.size, "10 seconds")), 0)
    }
  }).pipe(Effect.scoped, (test) => new Sim().run(test)))
