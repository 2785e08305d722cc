/** Tests the races of a worker's slots, in simulated time. `test/leases` has the rules of all workers. */
import { Effect, Exit, Fiber, Logger, Schema } from "effect"
import { expect, it } from "vitest"
import { runUntilStopped } from "../../../src/data/leases/workerLifecycle.ts"
import type { SlotLeases } from "../../../src/data/leases/SlotLeases.ts"
import { handleNext } from "../../../src/data/leases/workerSlots.ts"
import { DQueue, Store } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"

const simulate = <A, E>(self: Effect.Effect<A, E, any>) =>
  new Sim({ seed: 1 }).run(Effect.provide(self, [Store.layerMemory, Logger.layer([])]) as Effect.Effect<A, E>)

const held = { session: { isLost: () => false, whenLost: () => () => {} } }

it("work that arrives after the grace period is requeued, and its handler does not start", async () => {
  const seen: Array<string> = []
  const leases: SlotLeases<typeof held, unknown> = {
    take: () => Effect.delay(Effect.succeed(held), "2 seconds"),
    end: (_, exit) => Effect.sync(() => seen.push(exit._tag))
  }
  const handler = { labelOf: () => "a", run: () => Effect.sync(() => seen.push("ran")), logFailure: () => Effect.void }
  const worker = runUntilStopped({ label: "mails", options: { grace: 0 } }, (_, running) =>
    running.repeat([handleNext(leases, handler, running)])
  )
  await simulate(Effect.timeoutOption(worker, "1 second"))
  expect(seen).toEqual(["Failure"])
})

it("a handler that is interrupted before the stop has reached its slot has not interrupted itself", async () => {
  const exits: Array<Exit.Exit<unknown, unknown>> = []
  const leases: SlotLeases<typeof held, unknown> = {
    take: () => Effect.succeed(held),
    end: (_, exit) => Effect.sync(() => exits.push(exit))
  }
  const handler = { labelOf: () => "a", run: () => Effect.never, logFailure: () => Effect.void }
  // The stop passes through several fibers, and each of them may yield. This slot is interrupted a second late.
  const worker = runUntilStopped({ label: "mails", options: { grace: 0 } }, (_, running) =>
    Effect.andThen(
      Effect.forkChild(handleNext(leases, handler, running)),
      Effect.ensuring(Effect.never, Effect.sleep("1 second"))
    )
  )
  await simulate(Effect.timeoutOption(worker, "1 second"))
  expect(exits.map(Exit.hasInterrupts)).toEqual([true])
})

it("20 bad items among 200 don't delay the good ones", () =>
  simulate(
    Effect.gen(function* () {
      const mails = DQueue.make("mails", { value: Schema.Int })
      yield* mails.offerAll(Array.from({ length: 200 }, (_, i) => i))
      let sent = 0
      const send = (n: number) =>
        Effect.delay(n % 10 === 0 ? Effect.fail("no such address") : Effect.sync(() => sent++), 10)
      const worker = yield* Effect.forkChild(mails.worker(send))
      yield* Effect.delay(Fiber.interrupt(worker), 2_500)
      expect(sent).toBe(180)
    })
  ))
