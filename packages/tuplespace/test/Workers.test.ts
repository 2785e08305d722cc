/** Tests the supervisor of workers. `test/tuples/workers.processes.test.ts` has tests with threads and processes. */
import { assert, it } from "@effect/vitest"
import { Effect, Queue, Schema } from "effect"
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

it.live("a worker gets the input that it was started with", () =>
  Effect.gen(function* () {
    const inputs = yield* Queue.unbounded<unknown>()
    const input = Schema.Union([Schema.String, Schema.BigInt, Schema.Null, Schema.Undefined])
    const echo = Worker.make("echo", { input, run: (given) => Queue.offer(inputs, given) })
    const space = LocalTupleSpace.make("jobs", { tuple: Worker.failures([]) })
    const workers = yield* Workers.make(space, { workers: [echo], failed: Worker.toTuple })
    for (const given of ["007", 7n, null, undefined]) {
      yield* workers.start(echo, given)
      assert.strictEqual(yield* Queue.take(inputs), given)
    }
  })
)
