/** Tests for the checkpoints of jobs, and for `run.check`. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { expectStates } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) =>
  DJobs.make(name, {
    value: ofKind(Schema.Int),
    checkpoint: Schema.BigInt,
    retry: Schedule.recurs(0),
    keepCompleted: "1 day"
  })

type Run = DJobs.Run<unknown, Store, bigint>

/** Runs the next job, which adds 1 to its checkpoint and then does `end`. Returns the checkpoint that it has found. */
const step = Effect.fnUntraced(function* <E>(
  jobs: ReturnType<typeof make>,
  end: (run: Run) => Effect.Effect<unknown, E, Store>
) {
  let found: bigint | undefined
  const handler = Effect.fnUntraced(function* (_: number, run: Run) {
    found = Option.getOrElse(yield* run.checkpoint, () => 0n)
    yield* run.saveCheckpoint(found + 1n)
    yield* end(run)
  })
  yield* Effect.ignore(jobs.process(handler))
  return found
})

const fails = () => Effect.fail("no")

export const checkpointLaws: ReadonlyArray<Law> = [
  {
    name: "a checkpoint survives a failure, `postpone`, a cancel, `retry` and an export, but no new value or completion",
    run: Effect.gen(function* () {
      const jobs = make("law-checkpoint")
      const id = yield* jobs.add(0, { id: "a" })
      assert.equal(yield* step(jobs, fails), 0n)
      yield* jobs.retry(id)
      assert.equal(yield* step(jobs, (run) => run.postpone(0)), 1n)
      assert.equal(yield* step(jobs, () => jobs.cancel(id)), 2n)
      yield* jobs.retry(id)
      const imported = importText([jobs], yield* exportText([jobs]))
      assert.equal(yield* inNewStore(Effect.andThen(imported, step(jobs, fails))), 3n)
      assert.equal(yield* step(jobs, () => Effect.void), 3n)
      assert.equal(Option.getOrThrow(yield* jobs.get(id)).checkpoint, undefined)
      yield* jobs.retry(id)
      assert.equal(yield* step(jobs, (run) => run.postpone(0)), 0n)
      yield* jobs.add(1, { id, onDuplicate: "replace" })
      assert.equal(yield* step(jobs, () => Effect.andThen(jobs.add(2, { id }), fails())), 0n)
      assert.equal(yield* step(jobs, fails), 0n)
    })
  },
  {
    name: "a checkpoint commits with its work or not at all, and it and `check` fence a run that has lost its job",
    run: Effect.gen(function* () {
      const [jobs, work] = [make("law-fenced-checkpoint"), DCounter.make("law-checkpoint-work")]
      const withWork = <E>(self: Effect.Effect<unknown, E, Store>) => Tx.transact(Effect.andThen(work.add(1), self))
      const expectLost = (run: Run) =>
        Effect.forEach([run.check, run.checkpoint, run.saveCheckpoint(9n)], (each) =>
          Effect.map(Effect.flip(withWork(each)), ({ _tag }) => assert.equal(_tag, "LeaseLost"))
        )
      yield* jobs.add(0, { id: "a" })
      let first: Run | undefined
      yield* jobs.process((_, run) =>
        Effect.all([
          withWork(run.check),
          withWork(run.saveCheckpoint(1n)),
          run.postpone(0),
          Effect.sync(() => (first = run))
        ])
      )
      const second = Effect.fnUntraced(function* (_: number, run: Run) {
        yield* expectLost(first!)
        yield* Effect.flip(withWork(Effect.andThen(run.saveCheckpoint(2n), fails())))
        assert.deepEqual(yield* run.checkpoint, Option.some(1n))
        const tooLong = yield* Effect.flip(run.saveCheckpoint(10n ** 16_000n))
        assert.equal(tooLong._tag === "StoreError" && tooLong.reason._tag, "LimitExceeded")
        yield* jobs.cancel("a")
        yield* expectLost(run)
      })
      yield* jobs.process(second)
      assert.equal(yield* work.get, 2)
    })
  },
  {
    name: "a process that can't read all of a checkpoint leaves the job for another one",
    run: Effect.gen(function* () {
      const row = { row: Schema.Int }
      const jobsOf = (checkpoint?: Schema.Codec<object, unknown>) =>
        DJobs.make("law-unreadable-checkpoint", { value: ofKind(Schema.Int), checkpoint })
      const newer = jobsOf(Schema.Struct({ ...row, sum: Schema.optionalKey(Schema.Int) }))
      for (const older of [jobsOf(Schema.Struct(row)), jobsOf()]) {
        const id = yield* newer.add(1)
        yield* newer.process((_, run) => Effect.andThen(run.saveCheckpoint({ row: 1, sum: 7 }), run.postpone(0)))
        yield* older.add(2, { priority: 1 })
        assert.equal(yield* older.process(Effect.succeed), 2)
        yield* expectStates(newer, { [id]: "delayed" })
        assert.equal(yield* newer.process((_, run) => Effect.succeed(run.id)), id)
      }
    })
  }
]
