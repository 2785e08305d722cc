/**
 * With `WeftWorkflow.withScheduling`, the execution with the lowest priority number runs next. Within one priority, new
 * executions (*starts*) and those that continue after a suspension (*wake-ups*) take turns, so neither starves the
 * other.
 *
 * For example, while "a" runs, "a z !1", "a y", "a x" and "a w !-1" are started. They run in the order w, y, x, z.
 *
 * In the key "a x !-1" of an execution, "a" is the customer, whose group has one permit by default, and -1 is the
 * priority. `timedStep` takes 10 seconds of simulated time, and `app.work` starts a worker, with four slots by default
 * (`shop.ts`). `note` adds a text to `log`.
 */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import * as Operation from "../../../../src/stm/operations/Operation.ts"
import { Store } from "../../../../src/stm/store/Store.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import { JobStates } from "../../../../src/work/jobs/stored/states/JobStates.ts"
import { signal, sleep } from "../../../support/workflows/support.ts"
import { inOrder, law, wait3s } from "../laws.ts"
import { byCustomer, byPriority, openShop, range, timedStep } from "./shop.ts"

/** Runs for 10 seconds and suspends for 2, 25 times. */
const loop = Effect.forEach(range(25), (i) => inOrder(timedStep(`work ${i}`), sleep(`pause ${i}`, 2_000)))

// Executions wait either for the one permit of their group, or for the one slot of their worker.
for (const [where, scheduling, concurrency] of [
  ["in a group", byCustomer(), 4],
  ["in a worker", byPriority, 1]
] as const) {
  law(`${where}, lower priorities run first, and equal ones in order`, function* ({ log, note }) {
    const body = (key: string) => inOrder(note(key), timedStep())
    const { app, secondsUntilEnd, start } = yield* openShop(body, scheduling, { concurrency })
    yield* Effect.all([app.work, start("a"), wait3s])
    yield* Tx.transact(Effect.forEach(["a z !1", "a y", "a x", "a w !-1", "a v", "a u !-1000"], start))
    yield* secondsUntilEnd("a z !1")
    assert.deepStrictEqual(log, ["a", "a u !-1000", "a w !-1", "a y", "a x", "a v", "a z !1"])
  })

  law(`${where}, a wake-up does not wait for a batch`, function* () {
    const body = (key: string) => (key === "a first !2" ? sleep("s", 5_000) : timedStep())
    const { app, secondsUntilEnd, start, startMany } = yield* openShop(body, scheduling, { concurrency })
    yield* Effect.all([app.work, start("a first !2"), startMany("a", 20, " !2")])
    assert.strictEqual(yield* secondsUntilEnd("a first !2"), 10)
  })

  law(`${where}, wake-ups starve no start, even between the runs of an urgent loop`, function* () {
    const body = (key: string) => (key === "a late !1" ? timedStep() : loop)
    const { app, secondsUntilEnd, start, startMany } = yield* openShop(body, scheduling, { concurrency })
    yield* Effect.all([
      app.work,
      startMany("a", 3, " !1"),
      Effect.sleep(55_000),
      start("a urgent"),
      Effect.sleep(40_000)
    ])
    assert.isBelow(yield* secondsUntilEnd("a late !1"), 50)
  })

  law(`${where}, a start whose turn it is still waits for more urgent work`, function* ({ log, note }) {
    const body = (key: string) => inOrder(key === "a" ? signal("go") : Effect.void, note(key), timedStep())
    const { app, secondsUntilEnd, start } = yield* openShop(body, scheduling, { concurrency })
    yield* Effect.all([app.work, start("a"), wait3s, app.send("go"), wait3s, start("a next"), start("a urgent !-1")])
    yield* secondsUntilEnd("a next")
    assert.deepStrictEqual(log, ["a", "a urgent !-1", "a next"])
  })
}

law("an urgent execution takes the permit of one that still waits for a worker", function* ({ log, note }) {
  const body = (key: string) => inOrder(note(key), timedStep())
  const { app, secondsUntilEnd, start, startMany } = yield* openShop(body, byCustomer(2), { concurrency: 1 })
  yield* Effect.all([app.work, ...["b", "c", "d"].map((key) => startMany(key, 1)), wait3s])
  yield* Effect.forEach(["a z !2", "a y !1", "a x !2", "a w !-1", "a v !1", "b urgent !-1"], start)
  yield* secondsUntilEnd("a x !2")
  const first = ["b 0", "a w !-1", "b urgent !-1", "c 0", "d 0"]
  assert.deepStrictEqual(log, [...first, "a y !1", "a v !1", "a z !2", "a x !2"])
})

law("an urgent execution with a lower limit takes no permit of a full group", function* () {
  const { app, secondsUntilEnd, start, startMany } = yield* openShop(
    () => timedStep(),
    (key) => byCustomer(key.includes("!") ? 1 : 2)(key)
  )
  yield* Effect.all([startMany("a", 2), start("a !-1"), app.work])
  assert.strictEqual(yield* secondsUntilEnd("a !-1"), 20)
})

law("an urgent wake-up in a group overtakes those that were due before it", function* () {
  const { app, start, startMany, stateOf } = yield* openShop((key) => sleep("s", key.includes("!") ? 20_000 : 10_000))
  const [worker] = yield* Effect.all([app.work, startMany("a", 5), start("b !-1"), wait3s])
  // All six are due, but only two become ready.
  const wakeTwo = Operation.make(Store, "wake", (tx) => new JobStates("workflow/runs/Law").makeDueJobsReady(tx, 2))
  yield* Effect.all([worker.stop, Effect.delay(wakeTwo, 30_000)])
  assert.deepStrictEqual(yield* Effect.forEach(["b !-1", "a 4"], stateOf), ["ready", "suspended"])
})
