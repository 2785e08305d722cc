/** What schedules that catch up read and store. */
import { Effect } from "effect"
import { expect } from "vitest"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { jsonValue } from "../../../src/core/values/JsonValue.ts"
import { Store } from "../../../src/index.ts"
import { Operation } from "../../../src/unstable.ts"
import { cells, hour, mails, second, test } from "./workerWorld.ts"

const metadataOf = (id: string) => Operation.make(Store, "metadata", (tx) => cells.getJob(tx, id)!.metadata)
const promote = (max?: number) => Operation.make(Store, "promote", (tx) => cells.makeDueJobsReady(tx, max))
const lastJob = Effect.map(mails.schedules(), ([first]) => first!.lastJob!)

for (const [options, wakes] of [
  [{}, undefined],
  [{ catchUp: "1 day", overlap: "allow" }, undefined],
  [{ catchUp: "1 day" }, true]
] as const)
  test(`a schedule that is on time stores only what it needs: ${JSON.stringify(options)}`, function* ({ run }) {
    yield* run(Effect.all([mails.repeat("a", hour, "", options), Effect.sleep(hour), promote()]))
    const [schedule, job] = yield* run(Effect.all([metadataOf("a"), Effect.flatMap(lastJob, metadataOf)]))
    expect([schedule.backlog, job.wakesSchedule]).toEqual([undefined, wakes])
  })

test("schedules that wait for their jobs share a batch, and the removal of an old job wakes none", function* ({ run }) {
  yield* run(Effect.forEach(["a", "b"], (id) => mails.repeat(id, hour, "", { catchUp: "1 day" })))
  yield* run(Effect.andThen(Effect.sleep(4 * hour), promote()))
  const old = yield* run(Effect.tap(lastJob, mails.cancel))
  yield* run(Effect.all([promote(), mails.remove(old)]))
  expect((yield* run(promote())).count).toBe(0)
  expect((yield* run(Effect.delay(promote(), hour))).count).toBe(2)
})

test("a page of missed times is fetched together, and is no longer than the batch", function* (world) {
  yield* world.run(mails.repeat("a", second, "", { catchUp: "1 day", overlap: "allow" }))
  const { reads } = yield* world.callsIn((yield* world.open).run(Effect.delay(promote(20), hour)))
  expect(yield* world.run(mails.list("waiting"))).toHaveLength(20)
  expect(reads).toBeLessThan(20)
})

test("a schedule whose stored backlog is outdated continues after its last job", function* ({ run }) {
  yield* run(Effect.all([mails.repeat("a", hour, "", { catchUp: "1 day" }), Effect.sleep(4 * hour), promote()]))
  // 8045a955e added the job of the next time, and kept the fields that it did not know.
  const passBacklog = Operation.make(Store, "pass", (tx) => {
    const job = cells.getJob(tx, "a")!
    const { ready, schedule } = job.metadata
    cells.move(tx, job, { ...job.metadata, ready: ready + hour, schedule: { ...schedule!, last: ready } })
    return ready + hour
  })
  const next = yield* run(Effect.delay(passBacklog, hour))
  yield* run(Effect.delay(promote(), hour))
  expect(yield* run(lastJob)).toBe(`a@${new Date(next).toISOString()}`)
})

test("the cell by which 2f76a096e has marked a schedule is deleted with that schedule", function* ({ run }) {
  const key = cells.catchingUp + encodePart("a")
  yield* run(mails.repeat("a", hour, "", { catchUp: "1 day" }))
  yield* run(Operation.make(Store, "mark", (tx) => tx.set(key, jsonValue({}))))
  yield* run(mails.remove("a"))
  expect(yield* run(Operation.make(Store, "find", (tx) => tx.get(key)))).toBeUndefined()
})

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
