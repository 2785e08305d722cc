/**
 * How a server's concurrency limits apply to work that spans several calls: the runs of live queries, and the calls of
 * a job's handler.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { DCounter, DJobs, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const counter = DCounter.make("counter")

it("the runs of live queries have the same concurrency limit as calls", () =>
  run(
    Effect.gen(function* () {
      const gate = yield* Deferred.make<void>()
      let begun = 0
      const slow = ServerQuery.make("slow", {
        payload: { n: Schema.Int },
        success: Schema.Int,
        run: () =>
          Effect.suspend(() => {
            begun++
            return Effect.andThen(Deferred.await(gate), counter.get)
          })
      })
      const all = { counter, slow }
      const remote = Collections.remote(all)
      const { use } = yield* (yield* twoServers(all)).client()
      const untilOne = (_: unknown, n: number) =>
        Stream.runDrain(Stream.takeUntil(remote.slow.live({ n }), (count) => count === 1))
      const queries = yield* Effect.forkChild(
        use(Effect.forEach(Array.from({ length: 100 }), untilOne, { concurrency: "unbounded" }))
      )
      yield* until(
        Effect.sync(() => begun),
        (count) => count >= 8
      )
      // The server has begun all earlier calls of the connection when it responds to this one.
      yield* use(remote.counter.add(1))
      expect(begun).toBeLessThan(50)
      yield* Deferred.succeed(gate, undefined)
      yield* Fiber.join(queries)
    })
  ))

it("overload delays the completion of a job, and does not fail its handler", () =>
  run(
    Effect.gen(function* () {
      const isOpen = Effect.flatMap(counter.get, (count) => Tx.check(count > 0))
      const all = {
        counter,
        jobs: DJobs.make("jobs", { value: Schema.Int }),
        blocker: ServerFunction.make("blocker", { payload: {}, success: Schema.Void, run: () => isOpen })
      }
      const remote = Collections.remote(all)
      // With this limit, a connection can have only one write in flight.
      const { client, local } = yield* twoServers(all, { maxQueueBytes: 1 })
      const { use } = yield* client()
      yield* local(all.jobs.add(1))
      const refused = until(Effect.isFailure(remote.counter.add(0)), (isRefused) => isRefused)
      const completeUnderLoad = Effect.fnUntraced(function* (
        complete: Effect.Effect<void, unknown, Collections.Remote>
      ) {
        yield* Effect.forkChild(remote.blocker({}), { startImmediately: true })
        yield* refused
        const completed = yield* Effect.forkChild(complete, { startImmediately: true })
        yield* refused
        yield* local(counter.add(1))
        yield* Fiber.join(completed)
      })
      yield* use(remote.jobs.process((_, job) => completeUnderLoad(job.complete())))
      expect(yield* local(all.jobs.counts)).toMatchObject({ waiting: 0, delayed: 0, active: 0 })
    })
  ))
