/** A schedule whose jobs kill their processes, in simulated time. */
import { Effect, Latch, Logger, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, Sessions } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import { makeProcesses } from "./model/processes.ts"

const jobs = DJobs.make("sync", { value: Schema.String })

it("a schedule resumes at its next occurrence after its jobs have crashed for a while", () => {
  const sim = new Sim({ seed: 2, idleIterations: 1 })
  const mendedMillis = 10 * 60_000
  const program = Effect.gen(function* () {
    const { open, revive } = makeProcesses()
    for (let hasRun = false; !hasRun;) {
      const [{ run, state }, started] = [yield* open, Latch.makeUnsafe()]
      const handler = () => {
        state.isKilled = sim.elapsedMillis < mendedMillis
        return Effect.andThen(started.open, Effect.never)
      }
      yield* Effect.forkScoped(
        run(Effect.andThen(jobs.repeat("sync", "1 minute", "all"), jobs.worker(handler, { grace: 0 })))
      )
      yield* started.await
      hasRun = !state.isKilled
    }
    const lateMillis = sim.elapsedMillis - mendedMillis
    yield* revive
    expect(lateMillis).toBeLessThan(90_000)
  })
  return sim.run(
    program.pipe(Effect.scoped, Effect.provideService(Sessions.Lease, "20 seconds"), Effect.provide(Logger.layer([])))
  )
})
