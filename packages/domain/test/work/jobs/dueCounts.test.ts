/** What it costs that due jobs count as waiting, and when a wait for a count ends. `countLaws.ts` has the counts. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as SubscriptionRef from "effect/SubscriptionRef"
import { expect } from "vitest"
import { DRef, type Store, Tx, View } from "../../../src/index.ts"
import { mails, test } from "./workerWorld.ts"

const [second, minute] = [1_000, 60_000]
const total = DRef.make("total", { value: Schema.Int, initial: 0 })

for (const [what, counts] of [
  ["a queue", mails.counts],
  ["a group", mails.group("a").counts]
] as const) {
  const check = Effect.flatMap(counts, ({ waiting }) => Tx.check(waiting > 0))
  const view = Effect.flatMap(View.make(Effect.map(counts, ({ waiting }) => waiting)), (made) =>
    Stream.runHead(Stream.filter(SubscriptionRef.changes(made.ref), ({ value }) => value > 0))
  )
  const waits: Record<string, Effect.Effect<unknown, unknown, Store>> = {
    transaction: Tx.transact(check),
    "transaction that has written": Tx.transact(Effect.andThen(total.set(1), check)),
    view: Effect.scoped(view)
  }

  for (const [waiter, wait] of Object.entries(waits))
    test(`a ${waiter} sees when a job of ${what} is due, also after the job got an earlier time`, function* (world) {
      yield* world.run(mails.add("", { id: "x", group: "a", delay: "1 day" }))
      yield* Effect.forkScoped((yield* world.open).run(Effect.andThen(wait, world.note("woken"))))
      yield* Effect.sleep(minute)
      const millis = yield* world.millisUntil("woken", mails.change("x", { delay: minute }), 2 * minute)
      expect(Math.round(millis / second)).toBe(60)
    })

  test(`the counts of ${what} take one round trip, and write nothing`, function* (world) {
    yield* world.run(mails.addMany([second, 10 * minute].map((delay) => ({ value: "", group: "a", delay }))))
    const { run } = yield* world.open
    yield* Effect.andThen(run(counts), Effect.sleep(minute))
    const read = Effect.map(run(counts), (found) => expect(found).toMatchObject({ waiting: 1, delayed: 1 }))
    expect(yield* world.callsIn(read)).toEqual({ reads: 1, commits: 0 })
  })

  test(`a wait for the counts of ${what} ends when a job is due within the same second`, function* (world) {
    yield* Effect.sleep(second - ((yield* Clock.currentTimeMillis) % second))
    const add = Effect.andThen(mails.add("", { group: "a", delay: 400 }), Tx.transact(check))
    const millis = yield* world.millisUntil(
      "woken",
      Effect.timeout(Effect.andThen(add, world.note("woken")), minute).pipe(Effect.orDie)
    )
    expect(Math.floor(millis / 100)).toBe(4)
  })

  test(`a busy writer reads the counts of ${what} from its cache`, function* (world) {
    yield* world.run(mails.add("", { group: "a", delay: "1 day" }))
    const write = world.run(Tx.transact(Effect.andThen(counts, total.set(1))))
    const writes = Effect.replicateEffect(write, 20)
    yield* writes
    expect((yield* world.callsIn(writes)).reads).toBeLessThanOrEqual(1)
  })

  test(`a writer that has read the counts of ${what} does not conflict with a debounce`, function* (world) {
    yield* world.run(
      mails.addMany(
        [1, 10 * minute].map((delay) => ({ value: "", id: `${delay}`, group: delay === 1 ? "b" : "a", delay }))
      )
    )
    const { run } = yield* world.open
    let attempts = 0
    const body = Effect.all([Effect.sync(() => attempts++), counts, Effect.sleep(minute), total.set(1)])
    const debounced = what === "a group" ? ["1", `${10 * minute}`] : [`${10 * minute}`]
    const debounce = Effect.forEach(debounced, (id) => mails.change(id, { delay: "1 hour" }))
    yield* Effect.all([run(Tx.transact(body)), Effect.delay(world.run(debounce), second)], { concurrency: 2 })
    expect(attempts).toBe(1)
  })
}

test("a writer that has counted a due job runs again if that job is postponed", function* (world) {
  yield* world.run(mails.add("", { id: "x", delay: 1 }))
  const { run } = yield* world.open
  const write = Tx.transact(
    Effect.flatMap(mails.counts, ({ waiting }) => Effect.delay(total.set(10 + waiting), minute))
  )
  const postpone = Effect.delay(world.run(mails.change("x", { delay: "1 hour" })), second)
  yield* Effect.all([run(write), postpone], { concurrency: 2 })
  expect(yield* run(total.get)).toBe(10)
})
