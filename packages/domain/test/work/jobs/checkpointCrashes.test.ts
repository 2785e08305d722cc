/** A job that makes progress survives any number of crashes. One that makes none is dead after ten. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DJobs, Sessions } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import { Sealed } from "../../support/schemas/misleading.ts"
import { until } from "../../support/until.ts"
import { makeProcesses } from "./model/processes.ts"

/** Kills up to 12 processes, each after its handler has saved a checkpoint. Returns the job after each crash. */
const crashes = (checkpointOf: (attempt: number) => number, checkpoint: Schema.Codec<number, unknown> = Schema.Int) =>
  Effect.gen(function* () {
    const jobs = DJobs.make("jobs", { value: Schema.Int, checkpoint })
    const processes = makeProcesses()
    const caller = yield* processes.open
    const id = yield* caller.run(jobs.add(0))
    const seen: Array<DJobs.Job<number>> = []
    const read = Effect.map(caller.run(jobs.get(id)), Option.getOrThrow)
    // A session of the caller notices the deaths of the others.
    yield* Effect.forkScoped(caller.run(DJobs.make("other", { value: Schema.Int }).worker(Effect.succeed)))
    while (seen.length < 12 && seen.at(-1)?.state !== "dead") {
      const [process, saved] = [yield* processes.open, yield* Deferred.make<void>()]
      const handler = (_: number, run: DJobs.Run) =>
        Effect.all([run.saveCheckpoint(checkpointOf(run.attempts)), Deferred.succeed(saved, undefined), Effect.never])
      yield* Effect.forkScoped(process.run(jobs.process(handler)))
      yield* Deferred.await(saved)
      process.state.isKilled = true
      seen.push(yield* until(read, ({ state }) => state !== "active", { pause: Effect.sleep("1 hour") }))
    }
    yield* processes.revive
    return seen
  }).pipe(Effect.scoped, Effect.provideService(Sessions.Lease, "4 hours"), Effect.provide(Logger.layer([])))

it("a new checkpoint resets the count of crashes, but not the attempts", async () => {
  const seen = await new Sim({ seed: 1 }).run(crashes((attempt) => attempt))
  expect(seen.map(({ attempts, checkpoint, state }) => [state, attempts, checkpoint])).toEqual(
    Array.from({ length: 12 }, (_, i) => ["waiting", i + 1, i + 1])
  )
})

it("saving the same checkpoint again does not reset the count of crashes", async () => {
  const seen = await new Sim({ seed: 1 }).run(crashes(() => 7))
  expect(seen.at(-1)).toMatchObject({ state: "dead", attempts: 10, checkpoint: 7 })
})

it("the same checkpoint, encrypted to different bytes, does not reset the count of crashes", async () => {
  const seen = await new Sim({ seed: 1 }).run(crashes(() => 7, Sealed.pipe(Schema.decodeTo(Schema.FiniteFromString))))
  expect(seen.at(-1)).toMatchObject({ state: "dead", attempts: 10 })
})
