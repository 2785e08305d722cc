/** Tests the races of a worker's dispatches, in simulated time. */
import { Array as Arr, Effect, Fiber, Latch, Scheduler, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, Store } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import { waitIterations } from "../../support/internal/Interruptions.ts"

const mails = DJobs.make("mails", { value: Schema.Int })

/** Stops a busy worker some `iterations` of the event loop after its first handler has begun. */
const stopBusyWorker = Effect.fnUntraced(function* (steps: number, iterations: number) {
  for (const n of Arr.range(1, 4)) yield* mails.add(n)
  const hasBegun = Latch.makeUnsafe()
  let succeeded = 0
  const worker = mails.worker(() => Effect.map(hasBegun.open, () => void succeeded++), { concurrency: 2 })
  const fiber = yield* Effect.forkChild(Effect.provideService(worker, Scheduler.MaxOpsBeforeYield, steps))
  yield* hasBegun.await
  yield* waitIterations(iterations)
  yield* Fiber.interrupt(fiber)
  expect(yield* mails.counts, `${iterations} iterations`).toMatchObject({ active: 0, waiting: 4 - succeeded })
})

it.each([3, 4, 5])("a stopping worker completes each succeeded job, if fibers yield after %i steps", async (steps) => {
  for (const iterations of Arr.range(0, 60))
    await new Sim({ idleIterations: 1 }).run(Effect.provide(stopBusyWorker(steps, iterations), Store.layerMemory))
})
