/** What the store is asked for when the jobs of schedules that catch up end. */
import { Effect } from "effect"
import { expect } from "vitest"
import { hour, mails, second, test } from "./workerWorld.ts"

test("jobs that end together fetch their schedules together", function* (world) {
  const ids = Array.from({ length: 40 }, (_, i) => `${i}`)
  yield* world.run(Effect.forEach(ids, (id) => mails.repeat(id, hour, "", { catchUp: "1 day" })))
  yield* Effect.andThen(world.run(mails.pause), Effect.sleep(3 * hour))
  const worker = mails.worker(() => Effect.void)
  yield* Effect.timeoutOption((yield* world.open).run(worker), 10 * second)
  const { run } = yield* world.open
  const { reads } = yield* world.callsIn(run(mails.removeAll("waiting")))
  expect(reads).toBeLessThan(ids.length)
  // Each schedule is due again.
  const [first] = yield* run(mails.schedules())
  expect(yield* run(mails.get("39"))).toMatchObject({ value: { readyMillis: first!.nextMillis } })
})
