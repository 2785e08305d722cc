/** Checkpoints and batches of handlers that run in a client. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DCounter, DJobs } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const stored = DCounter.make("stored")
const jobs = DJobs.make("jobs", {
  value: Schema.Int,
  result: Schema.Int,
  checkpoint: Schema.BigInt,
  retry: Schedule.recurs(1)
})
const store = ServerFunction.make("store", {
  payload: { lease: ServerFunction.Lease, next: Schema.BigInt },
  success: Schema.Void,
  error: DJobs.LeaseLost,
  run: ({ lease, next }) =>
    Effect.andThen(
      stored.add(1),
      ServerFunction.withRun(jobs, lease, (run) => run.saveCheckpoint(next))
    )
})
const all = { jobs, store }
const remote = Collections.remote(all)

it("a client saves checkpoints directly or in a server function, and gets LeaseLost after its run", () =>
  run(
    Effect.gen(function* () {
      const { client, local } = yield* twoServers(all)
      const { failOver, use } = yield* client()
      const id = yield* local(jobs.add(0))
      let first: Collections.RemoteRun<number, bigint> | undefined
      const failing = remote.jobs.process(
        Effect.fnUntraced(function* (_, run) {
          first = run
          expect(yield* run.checkpoint).toEqual(Option.none())
          yield* Effect.all([run.saveCheckpoint(1n), failOver, run.check])
          expect(yield* run.checkpoint).toEqual(Option.some(1n))
          yield* remote.store({ lease: run.lease, next: 2n })
          return yield* Effect.fail("no")
        })
      )
      expect(yield* Effect.flip(use(failing))).toBe("no")
      expect(Option.getOrThrow(yield* use(remote.jobs.get(id))).checkpoint).toBeDefined()
      const { check, checkpoint, lease, saveCheckpoint } = first!
      const resumed = remote.jobs.process(
        Effect.fnUntraced(function* (_, run) {
          for (const late of [check, checkpoint, saveCheckpoint(9n), remote.store({ lease, next: 9n })])
            expect((yield* Effect.flip(Effect.asVoid(late)))._tag).toBe("LeaseLost")
          return Number(Option.getOrThrow(yield* run.checkpoint))
        })
      )
      expect([yield* use(resumed), yield* local(stored.get)]).toEqual([2, 1])
    })
  ))

it("a client runs a batch, and each job gets its own outcome", () =>
  run(
    Effect.gen(function* () {
      const { client, local } = yield* twoServers(all)
      const { use } = yield* client()
      const values = Array.from({ length: 20 }, (_, n) => n)
      yield* local(jobs.addMany(values.map((value) => ({ value, id: `${value}`, maxAttempts: 1 }))))
      const sizes: Array<number> = []
      const worker = remote.jobs.batchWorker(
        (batch) =>
          Effect.sync(() => {
            sizes.push(batch.length)
            return batch.map(({ value }) => (value === 7 ? Exit.fail("no") : Exit.succeed(value * 2)))
          }),
        { size: 10, wait: "1 hour" }
      )
      yield* Effect.forkChild(use(worker))
      const outcomeOf = (n: number) =>
        Effect.catchTag(jobs.awaitResult(`${n}`), "NoJobResult", ({ state }) => Effect.succeed(state))
      expect(yield* local(Effect.forEach(values, outcomeOf))).toEqual(values.map((n) => (n === 7 ? "dead" : n * 2)))
      expect(sizes).toEqual([10, 10])
    })
  ))
