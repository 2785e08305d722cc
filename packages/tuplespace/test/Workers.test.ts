/** Tests the supervisor of workers. `test/tuples/workers.processes.test.ts` has tests with threads and processes. */
import { assert, it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import * as LocalTupleSpace from "../src/LocalTupleSpace.ts"
import * as Worker from "../src/Worker.ts"
import * as Workers from "../src/Workers.ts"

it.live("a supervisor whose scope was closed starts no worker, and says so", () =>
  Effect.gen(function* () {
    let runs = 0
    const count = Worker.make("count", { input: Schema.Int, run: () => Effect.sync(() => runs++) })
    const space = LocalTupleSpace.make("jobs", { tuple: Worker.failures([]) })
    const workers = yield* Effect.scoped(Workers.make(space, { workers: [count], failed: Worker.toTuple }))
    const refused = yield* Effect.flip(workers.start(count, 1))
    assert.deepStrictEqual([refused.reason, yield* workers.running, runs], ["closed", 0, 0])
  })
)
