/**
 * Tests the `Workers` of a tuple space in threads and in processes. Runs their suite, and workers that fail, crash or
 * are stopped (`failingWorker.ts`). Each failure must become a `failed` tuple.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Option } from "effect"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store } from "@weft/domain/Store"
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Worker from "@weft/tuplespace/Worker"
import * as WorkerRuntimes from "@weft/tuplespace/WorkerRuntimes"
import * as Workers from "@weft/tuplespace/Workers"
import { isFullScale } from "@weft/domain/testing/scale"
import { dies, DiskFull, space } from "./failingWorker.ts"
import { newFiles } from "./files.ts"
import { suiteOptions } from "./suiteOptions.ts"

const newFile = newFiles()

for (const workers of isFullScale ? (["processes", "threads"] as const) : (["processes"] as const)) {
  const options = suiteOptions({ address: () => `file:${newFile()}`, workers })
  TupleSpaceSuite.workers(`a tuple space in a file, its workers in ${workers}`, options)
}

const test = <E>(
  title: string,
  kind: "threads" | "processes",
  body: (workers: Workers.Workers<typeof dies>) => Effect.Effect<void, E, Store>
) =>
  it.live(title, () => {
    const file = newFile()
    const runtime = WorkerRuntimes[kind](new URL("./failingWorker.ts", import.meta.url), {
      argv: [file],
      grace: "20 seconds"
    })
    return Effect.scoped(
      Effect.flatMap(Workers.makeIn(runtime, space, { workers: [dies], failed: Worker.toTuple, maxWorkers: 2 }), body)
    ).pipe(Effect.provide(Store.layer(FileBackend.layer({ path: file }))))
  })

const isAlive = (pid: number): boolean => {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

for (const kind of ["threads", "processes"] as const) {
  describe(`workers in ${kind}`, () => {
    test("a declared error, a defect and an exit each become a `failed` tuple", kind, (workers) =>
      Effect.gen(function* () {
        assert.isFalse(yield* (yield* workers.start(dies, "fails")).ended)
        const [, , name, error] = yield* space.take(["failed", "DiskFull", any, any])
        assert.deepStrictEqual([name, error.bytes, error instanceof DiskFull], ["dies", 7, true])

        assert.isFalse(yield* (yield* workers.start(dies, "throws")).ended)
        const [, , , defect] = yield* space.take(["failed", "WorkerDefect", any, any])
        assert.deepStrictEqual([defect.errorClass, defect.message], ["RangeError", "out of range"])

        assert.isFalse(yield* (yield* workers.start(dies, "exits")).ended)
        const [, , , died] = yield* space.take(["failed", "WorkerDied", any, any])
        assert.strictEqual(died.exitCode, 3)

        assert.isFalse(yield* (yield* workers.start(dies, "throws elsewhere")).ended)
        yield* space.take(["failed", "WorkerDied", any, any])

        assert.isTrue(yield* (yield* workers.start(dies, "ends")).ended)
        assert.strictEqual(yield* space.count(["failed", any, any, any]), 0)
      })
    )

    test("start refuses excess or unknown workers and invalid input, and a stop is no failure", kind, (workers) =>
      Effect.gen(function* () {
        const first = yield* workers.start(dies, "waits")
        yield* workers.start(dies, "waits")
        assert.strictEqual((yield* Effect.flip(workers.start(dies, "ends"))).reason, "too many workers")
        const untyped = workers.start as (
          worker: unknown,
          input: unknown
        ) => Effect.Effect<unknown, Worker.WorkerRefused>
        assert.strictEqual((yield* Effect.flip(untyped(dies, "sings"))).reason, "invalid input")
        assert.strictEqual((yield* Effect.flip(untyped({ ...dies, name: "nobody" }, "ends"))).reason, "unknown worker")
        yield* space.take(["at work", any])
        yield* space.take(["at work", any])
        yield* first.stop
        assert.isFalse(yield* first.ended)
        assert.strictEqual(yield* workers.running, 1)
        assert.strictEqual(yield* space.count(["failed", any, any, any]), 0)
      })
    )
  })
}

describe("workers in processes", () => {
  test("a killed worker becomes a `WorkerDied` tuple, and its leased tuple is requeued", "processes", (workers) =>
    Effect.gen(function* () {
      yield* workers.start(dies, "is killed")
      const [, , , error] = yield* space.take(["failed", "WorkerDied", any, any])
      assert.deepStrictEqual([error.signal, error.exitCode], ["SIGKILL", undefined])

      yield* space.out(["job", 1])
      yield* workers.start(dies, "holds a job")
      const [, pid] = yield* space.take(["at work", any])
      assert.isTrue(Option.isNone(yield* space.takeIfPresent(["job", 1])))
      process.kill(pid, "SIGKILL")
      yield* space.take(["failed", "WorkerDied", any, any])
      const lease = yield* Effect.scoped(Effect.tap(space.takeLeased(["job", 1]), ({ done }) => done))
      assert.strictEqual(lease.deliveries, 2)
    })
  )

  it.live("closing the supervisor's scope ends the worker processes", () =>
    Effect.gen(function* () {
      const file = newFile()
      const runtime = WorkerRuntimes.processes(new URL("./failingWorker.ts", import.meta.url), { argv: [file] })
      const pid = yield* Effect.scoped(
        Effect.gen(function* () {
          const workers = yield* Workers.makeIn(runtime, space, { workers: [dies], failed: Worker.toTuple })
          yield* workers.start(dies, "waits")
          const [, pid] = yield* space.take(["at work", any])
          assert.isTrue(isAlive(pid))
          return pid
        })
      ).pipe(Effect.provide(Store.layer(FileBackend.layer({ path: file }))))
      assert.isFalse(isAlive(pid))
    })
  )
})
