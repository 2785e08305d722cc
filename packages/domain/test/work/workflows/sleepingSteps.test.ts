/** A sleep of up to an hour inside a plain step does not repeat that step while its worker lives. */
import { assert } from "@effect/vitest"
import { Effect, Logger, Schedule } from "effect"
import { Activity } from "effect/workflow"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { executions, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { all, aWhile, beside, type Code, law, millisOf } from "./laws.ts"

const hour = 3_600_000
const nap = sleep("nap", 61_000)
const queue = executions.queue("Law")
const logInto = (lines: Array<string>) => Logger.layer([Logger.make(({ message }) => lines.push(String(message)))])

const confirm = step(
  "confirm",
  Activity.CurrentAttempt.use((n) => (n < 4 ? Effect.fail("pending") : Effect.void))
)

const waits: Record<string, readonly [Code, transfers: number]> = {
  "backs off for more than a minute": [Activity.retry(confirm, { schedule: Schedule.exponential("32 seconds") }), 1],
  "sleeps for an hour": [sleep("nap", hour), 1],
  "sleeps in a nested step": [step("inner", nap), 1],
  "waits for a signal with a time limit": [Effect.raceFirst(signal("go"), nap), 1],
  "sleeps twice for more than an hour": [all(sleep("first", hour + 1), sleep("second", hour + 1)), 3]
}
for (const [what, [wait, transfers]] of Object.entries(waits))
  law(`a step that ${what} runs ${transfers === 1 ? "once" : "again, with one warning"}`, function* ({ log, note }) {
    const warnings: Array<string> = []
    const it = yield* scenario(() => step("pay", all(note("transfer"), wait)))
    yield* Effect.all([Effect.provide(it.work, logInto(warnings)), it.result])
    assert.deepStrictEqual([log.length, warnings.length], [transfers, transfers === 1 ? 0 : 1])
    for (const warning of warnings) assert.match(warning, /suspends inside the step "pay".*repeat its calls/)
  })

/** Starts `code`. While it sleeps, another execution takes the worker's only slot for 100 seconds. */
const inFullWorker = Effect.fnUntraced(function* (code: Code, options?: Parameters<typeof scenario>[1]) {
  const it = yield* scenario((key) => (key === "a" ? code : step("slow", Effect.sleep(100_000))), {
    concurrency: 1,
    ...options
  })
  yield* Effect.all([it.work, it.start, aWhile, it.call(it.workflow.execute({ key: "b" }, { discard: true })), aWhile])
  yield* it.work
  return it
})

for (const [what, limits] of Object.entries({
  "no limit": {},
  maxActive: { maxActive: 5 },
  "a rate limit": { rateLimit: { max: 100, per: 1_000 } }
}))
  law(`with ${what}, a sleeping step lends its slot, and waits for one in its own worker`, function* ({ log, note }) {
    const it = yield* inFullWorker(step("pay", all(note("transfer"), nap, note("done"))), limits)
    yield* Effect.sleep(90_000)
    assert.deepStrictEqual(log, ["transfer"])
    yield* it.result
    assert.deepStrictEqual(log, ["transfer", "done"])
  })

for (const seconds of [10, 70])
  law(
    `an interrupt after ${seconds} s reaches a sleeping step in a full worker`,
    function* ({ does, log, note, undone }) {
      const pay = step("pay", all(note("transfer"), nap, sleep("long", hour)))
      const it = yield* inFullWorker(all(undone(does("book"), "cancel"), pay), { maxActive: 5 })
      yield* Effect.all([Effect.sleep(seconds * 1_000), it.interrupt, Effect.sleep("5 seconds")])
      assert.deepStrictEqual([yield* it.state, log], ["ended", ["book", "transfer", "cancel"]])
    }
  )

law("an interrupt in a full worker repeats no sleeping step that must finish", function* ({ does, log, note }) {
  const pay = Effect.uninterruptible(step("pay", all(note("transfer"), nap)))
  const it = yield* inFullWorker(beside(pay, Effect.ensuring(signal("go"), does("cleanup"))))
  yield* Effect.all([it.interrupt, Effect.exit(it.result)])
  assert.deepStrictEqual(log, ["transfer", "cleanup"])
})

law("a pause holds back a sleeping step, and does not repeat it", function* ({ log, note }) {
  const it = yield* scenario(() => step("pay", all(note("transfer"), nap, note("done"))))
  yield* Effect.all([it.work, it.start, aWhile, queue.pause, Effect.sleep(70_000)])
  assert.deepStrictEqual(log, ["transfer"])
  yield* Effect.all([queue.resume, it.result])
  assert.deepStrictEqual(log, ["transfer", "done"])
})

law("a sleeping step holds up no stop, and its sleep keeps its end", function* ({ log, note }) {
  const it = yield* scenario(() => step("pay", all(note("transfer"), nap)), { grace: undefined })
  const { stop } = yield* Effect.provide(it.work, logInto(log))
  yield* Effect.all([it.start, Effect.sleep(40_000)])
  assert.isBelow(yield* millisOf(stop), 1_000)
  assert.closeTo(yield* millisOf(Effect.andThen(it.work, it.result)), 21_000, 1_000)
  assert.deepStrictEqual(log, ["transfer", "transfer"])
})

law("a sleep of more than a minute is refused after a lock, and in a transaction", function* ({ log }) {
  let code: Code = step("pay", Lock.write("/a").withLock(nap))
  const it = yield* scenario(() => code)
  yield* Effect.all([Effect.provide(it.work, logInto(log)), it.start, aWhile])
  assert.include((yield* it.job)?.failure, "which has taken")
  assert.notInclude(log.join(), "suspends inside")
  code = transactional("pay", nap)
  assert.include(String(yield* Effect.exit(Effect.andThen(it.resume, it.result))), "can't wait for the sleep")
})
