/** Code that Weft knows to be wrong stops its execution. The advice mends it, and an interrupt ends it. */
import { assert } from "@effect/vitest"
import { Effect, Schedule, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import * as DCounter from "../../src/collections/DCounter.ts"
import * as DQueue from "../../src/collections/queue/DQueue.ts"
import * as Coordination from "../../src/coordination/Coordination.ts"
import * as LocalLock from "../../src/locks/LocalLock.ts"
import * as Lock from "../../src/locks/Lock.ts"
import * as Tx from "../../src/transaction/Tx.ts"
import { race, scenario, signal, sleep, step } from "../../testing/workflows/support.ts"
import { all, aWhile, beside, fails, law, type Part } from "./laws.ts"

const counter = DCounter.make("counter")
const queue = DQueue.make("queue", { value: Schema.Int })
const adds = counter.add(1)
const twice = (part: Part) => all(part, part)
const nothing = step("nothing", Effect.void)

const onlyInSteps: Record<string, Part> = {
  "a lock": Lock.write("/a").withLock(adds),
  "a lock in a scope": all(Lock.write("/a").scoped, adds),
  "a local lock": LocalLock.make("local").write("/a").withLock(adds),
  "a permit": Coordination.semaphore("permits", { permits: 1 }).take().withLock(adds),
  "an election": Coordination.election("leader").lead(() => adds),
  "a leased take": queue.process(() => adds),
  "a take": all(queue.take, adds),
  "a write": adds,
  "a transaction whose error is ignored": Effect.ignore(Tx.transact(adds)),
  "a latch": all(Coordination.latch("latch", { count: 1 }).countDown(), adds)
}
for (const [what, part] of Object.entries(onlyInSteps))
  law(`${what} stops the execution, until it is in a step`, function* () {
    let code = part
    const it = yield* scenario(() => all(counter.get, code))
    yield* Effect.all([queue.offer(1), it.work, it.start, aWhile])
    assert.match((yield* it.job)!.failure!, /lock|permit|election|leased/.test(what) ? /asks for/ : /writes to a store/)
    assert.deepStrictEqual([yield* it.state, yield* counter.get], ["failed", 0])
    code = step("inside", Effect.asVoid(part))
    yield* Effect.all([it.resume, it.result])
    assert.strictEqual(yield* counter.get, 1)
  })

const mistakes: Record<string, readonly [Part, RegExp]> = {
  "a lock": [Lock.write("/a").withLock(nothing), /outside a step/],
  "a wait under the lock of a step": [step("outer", Lock.write("/a").withLock(signal("go"))), /which has taken/],
  "a repeated step": [twice(nothing), /the step "nothing" twice/],
  "a step inside its namesake": [step("nothing", nothing), /twice/],
  "one step side by side": [beside(nothing, nothing), /twice/],
  "Effect.retry": [Effect.retry(fails, { times: 1 }), /use Activity.retry/],
  "a repeated sleep": [twice(sleep("nap", 500)), /the sleep "nap" twice/],
  "a repeated race": [twice(race(Effect.void)), /the race "race" twice/],
  "a repeated time limit that loses": [all(sleep("nap", 100), Effect.raceFirst(nothing, sleep("nap", 100))), /twice/]
}
for (const [what, [part, message]] of Object.entries(mistakes))
  law(`${what} stops the execution, and an interrupt undoes it`, function* ({ does, log, undone }) {
    const it = yield* scenario(() => all(undone(does("charge"), "refund"), part, does("ship")))
    yield* Effect.all([it.work, it.start, aWhile])
    assert.match((yield* it.job)!.failure!, message)
    assert.deepStrictEqual([yield* it.state, log], ["failed", ["charge"]])
    yield* Effect.all([it.interrupt, Effect.exit(it.result)])
    assert.deepStrictEqual(log, ["charge", "refund"])
  })

for (const first of ["charge", "charge 0"])
  law(`a loop that is mended with "${first}" for its first round charges no round twice`, function* ({ log, note }) {
    let nameOf = (_: number) => "charge"
    const it = yield* scenario(() => all(...[0, 1].map((i) => step(nameOf(i), note(`${i}`)))))
    yield* Effect.all([it.work, it.start, aWhile])
    nameOf = (i) => (i === 0 ? first : `charge ${i}`)
    yield* Effect.all([it.resume, aWhile])
    assert.deepStrictEqual([yield* it.state, log], first === "charge" ? ["ended", ["0", "1"]] : ["failed", ["0"]])
  })

law("finalizers may share the names of their steps and backoffs", function* ({ log, note }) {
  const cancel = (i: number) =>
    step(
      "cancel",
      Effect.flatMap(Activity.CurrentAttempt, (n) => (n === 1 ? Effect.fail("busy") : note(`${i}`)))
    ).pipe(Activity.retry({ schedule: Schedule.spaced("2 minutes") }), Effect.orDie)
  const it = yield* scenario(() =>
    all(...[1, 2, 3].map((i) => Workflow.withCompensation(Effect.void, () => cancel(i))), fails)
  )
  yield* Effect.all([it.work, Effect.flip(it.result)])
  assert.deepStrictEqual(log, ["3", "2", "1"])
})
