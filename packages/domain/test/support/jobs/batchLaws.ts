/** Tests for workers that run many jobs in one call. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

export const batchLaws: ReadonlyArray<Law> = [
  {
    name: "each job of a batch gets its own outcome, and a failed call or a missing outcome fails them all",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-batches", {
        value: ofKind(Schema.Int),
        result: Schema.Int,
        retry: Schedule.recurs(0)
      })
      const added = yield* jobs.addMany(Array.from({ length: 12 }, (_, value) => ({ value })))
      const calls: Array<ReadonlyArray<number>> = []
      const handler = Effect.fnUntraced(function* (batch: ReadonlyArray<{ value: number; run: DJobs.Run<number> }>) {
        const call = calls.push(batch.map(({ value }) => value))
        if (call === 1) return [Exit.succeed(10), Exit.fail("only this one"), Exit.succeed(12)]
        if (call === 2) return yield* Effect.andThen(batch[0]!.run.complete(13), Effect.fail("the whole call"))
        // Callers without types may return anything.
        return call === 3
          ? [Exit.succeed(0), Exit.succeed(0)]
          : ([Exit.succeed(19), undefined, 0] as ReadonlyArray<any>)
      })
      const worker = yield* Effect.forkChild(jobs.batchWorker(handler, { size: 3, wait: "1 hour" }))
      const outcomes = yield* Effect.forEach(added, ({ id }) =>
        Effect.catchTag(jobs.awaitResult(id), "NoJobResult", ({ message }) =>
          Effect.succeed(/only this one|the whole call|2 for 3|index \d/.exec(message)?.[0])
        )
      )
      yield* Fiber.interrupt(worker)
      assert.equal(calls.join(" "), "0,1,2 3,4,5 6,7,8 9,10,11")
      assert.equal(
        outcomes.join(),
        "10,only this one,12,13,the whole call,the whole call,2 for 3,2 for 3,2 for 3,19,index 1,index 2"
      )
    })
  }
]
