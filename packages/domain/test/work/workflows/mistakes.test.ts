/**
 * Tests workflow code that Weft detects as wrong, such as a write outside a step or a repeated step name. A step is an
 * activity. The execution must halt with an error, in the state `failed`. It then continues if the code follows the
 * error's advice, or is compensated after an interrupt. `does(name)` is a step that logs, and `undone(step, name)`
 * gives a step a compensation (`laws.ts`).
 */
import { assert } from "@effect/vitest"
import { Duration, Effect, Logger, Schedule, Schema } from "effect"
import { RateLimiterStore } from "effect/persistence/RateLimiter"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import * as WeftRateLimiter from "../../../src/effect/WeftRateLimiter.ts"
import * as LocalLock from "../../../src/data/locks/LocalLock.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { race, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { inOrder, wait3s, inParallel, failingStep, law, type WorkflowCode } from "./laws.ts"

const counter = DCounter.make("counter")
const queue = DQueue.make("queue", { value: Schema.Int })
const latch = Coordination.latch("latch", { count: 1 })
const adds = counter.add(1)
const twice = (part: WorkflowCode) => inOrder(part, part)
const emptyStep = step("nothing", Effect.void)

const takeToken = RateLimiterStore.use((limits) =>
  limits.fixedWindow({ key: "key", tokens: 1, limit: 10, refillRate: Duration.seconds(1) })
)

const onlyInSteps: Record<string, WorkflowCode> = {
  "a lock": Lock.write("/a").withLock(adds),
  "a lock in a scope": inOrder(Lock.write("/a").scoped, adds),
  "a local lock": LocalLock.make("local").write("/a").withLock(adds),
  "a permit": Coordination.semaphore("permits", { permits: 1 }).take().withLock(adds),
  "an election": Coordination.election("leader").lead(() => adds),
  "a leased take": queue.process(() => adds),
  "a take": inOrder(queue.take, adds),
  "a write": adds,
  "a transaction whose error is ignored": Effect.ignore(Tx.transact(adds)),
  "Tx.outside": Tx.outside(adds),
  "a latch": inOrder(latch.countDown(), adds)
}
for (const [what, part] of Object.entries(onlyInSteps))
  law(`${what} outside a step halts the execution, and works once moved into a step`, function* () {
    let code = part
    const app = yield* scenario(() => code)
    yield* Effect.all([queue.offer(1), app.work, app.start, wait3s])
    assert.match(
      (yield* app.job)!.failure!,
      /lock|permit|election|leased/.test(what) ? /asks for/ : /writes to a store/
    )
    assert.deepStrictEqual([yield* app.state, yield* counter.get], ["failed", 0])
    assert.deepStrictEqual([yield* queue.size, yield* latch.count], [1, 1])
    code = step("inside", Effect.asVoid(part))
    yield* Effect.all([app.resume, app.result])
    assert.strictEqual(yield* counter.get, 1)
  })

const mistakes: Record<string, readonly [WorkflowCode, RegExp]> = {
  "a lock": [Lock.write("/a").withLock(emptyStep), /outside a step/],
  "a rate limiter": [Effect.provide(takeToken, WeftRateLimiter.layerStore()), /writes to a store/],
  "a wait under the lock of a step": [step("outer", Lock.write("/a").withLock(signal("go"))), /which has taken/],
  "a compensation inside a step": [
    step(
      "outer",
      Workflow.withCompensation(emptyStep, () => Effect.void)
    ),
    /Move withCompensation out/
  ],
  "a repeated step": [twice(emptyStep), /the step "nothing" twice/],
  "a step inside one of the same name": [step("nothing", emptyStep), /twice/],
  "one step in two parallel branches": [inParallel(emptyStep, emptyStep), /twice/],
  "Effect.retry": [Effect.retry(failingStep, { times: 1 }), /Effect\.retry.*Activity\.retry/],
  "a repeated sleep": [twice(sleep("nap", 500)), /the sleep "nap" twice/],
  "a repeated race": [twice(race(Effect.void)), /the race "race.*" twice/],
  "a repeated time limit that loses": [
    inOrder(sleep("nap", 100), Effect.raceFirst(emptyStep, sleep("nap", 100))),
    /twice/
  ]
}
for (const [what, [part, message]] of Object.entries(mistakes))
  law(`${what} halts the execution, and an interrupt compensates it`, function* ({ does, log, undone }) {
    const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), part, does("ship")))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.match((yield* app.job)!.failure!, message)
    assert.deepStrictEqual([yield* app.state, log], ["failed", ["charge"]])
    yield* Effect.all([app.interrupt, Effect.exit(app.result)])
    assert.deepStrictEqual(log, ["charge", "refund"])
  })

const contexts: Record<string, (part: WorkflowCode) => WorkflowCode> = {
  "the function": (part) => part,
  "a plain step": (part) => step("place", part),
  "a transactional step": (part) => transactional("place", part),
  "a race": (part) =>
    DurableDeferred.raceAll({ name: "place", success: Schema.Any, error: Schema.Any, effects: [part] }),
  "a compensation": (part) =>
    inOrder(
      Workflow.withCompensation(step("place", Effect.void), () => Effect.asVoid(Effect.orDie(part))),
      Effect.fail("undo")
    )
}

/**
 * Returns the expected outcome of a mistake in a context. A step may write and take locks, and a transactional step
 * does not check the names of its nested steps.
 */
const expectedOf = (what: string, where: string, message: RegExp): RegExp => {
  if (!where.endsWith("step") || what === "a compensation inside a step") return message
  if (what === "a rate limiter" || /sleep|time limit/.test(what)) return /^Success/
  if (where === "a plain step") return what === "a lock" ? /which has taken/ : message
  return what.includes("lock") ? /inside a transaction/ : what === "Effect.retry" ? /Fail\("no"\)/ : /^Success/
}

for (const [where, inContext] of Object.entries(contexts)) {
  for (const [what, [part, message]] of Object.entries(mistakes))
    law(`${what} in ${where} has the same outcome in the first run and in a replay`, function* () {
      const app = yield* scenario(() => inContext(part))
      yield* app.work
      for (const run of [Effect.asVoid(app.start), Effect.ignoreCause(app.resume)]) {
        yield* Effect.andThen(run, wait3s)
        const end = (yield* app.job)?.failure ?? String(yield* Effect.exit(app.result))
        assert.match(end, expectedOf(what, where, message))
      }
    })

  if (where !== "the function")
    for (const [what, part] of Object.entries(onlyInSteps))
      law(`${what} in ${where} takes effect once, or is refused`, function* () {
        const app = yield* scenario(() => inOrder(inContext(Effect.asVoid(part)), sleep("after", 1_500)))
        yield* Effect.all([queue.offer(1), app.work, app.start, wait3s])
        const end = (yield* app.job)?.failure ?? String(yield* Effect.exit(app.result))
        const needsSession = /^a lock|permit|election|leased/.test(what)
        const isAllowed = where === "a plain step" || (where === "a transactional step" && !needsSession)
        assert.match(end, isAllowed ? /^Success/ : /outside a step|inside a transaction/)
        assert.strictEqual(yield* counter.get, isAllowed ? 1 : 0)
      })
}

law("after a loop's step gets unique names, a resume repeats no iteration", function* ({ log, note }) {
  let nameOf = (_: number) => "charge"
  const app = yield* scenario(() => inOrder(...[0, 1].map((i) => step(nameOf(i), note(`${i}`)))))
  yield* Effect.all([app.work, app.start, wait3s])
  nameOf = (i) => (i === 0 ? "charge" : `charge ${i}`)
  yield* Effect.all([app.resume, app.result])
  assert.deepStrictEqual(log, ["0", "1"])
})

const insideRetry: Record<string, (index: string, work: WorkflowCode) => WorkflowCode> = {
  "a time limit": (index, work) =>
    DurableDeferred.raceAll({
      name: `race${index}`,
      success: Schema.Any,
      error: Schema.Any,
      effects: [step("work", work), Effect.andThen(sleep(`limit${index}`, 500), Effect.fail("late"))]
    }),
  "a retry": (index, work) => Activity.retry(step(`work${index}`, work), { schedule: Schedule.spaced(200), times: 1 })
}
for (const [what, inner] of Object.entries(insideRetry))
  law(`${what} inside Activity.retry repeats a name, until the name has the attempt`, function* () {
    let [isFixed, calls] = [false, 0]
    const failures = what === "a retry" ? 3 : 2
    const work = Effect.suspend(() => (++calls > failures ? Effect.void : Effect.fail("busy")))
    const attempt = Activity.CurrentAttempt.use((n) => inner(isFixed && n > 1 ? ` ${n}` : "", work))
    const app = yield* scenario(() => Activity.retry(attempt, { times: 2 }))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.match((yield* app.job)!.failure!, /twice.*Activity.CurrentAttempt/)
    isFixed = true
    yield* Effect.all([app.resume, app.result])
    assert.strictEqual(calls, failures + 1)
  })

law(
  "interrupting an unknown execution is a defect for a client, but not in a workflow, where it may have expired",
  function* () {
    const other = yield* scenario(() => emptyStep, { workflow: "Other" })
    const app = yield* scenario(() => other.workflow.interrupt("a"))
    for (const unknown of [other.resume, other.interrupt])
      assert.match(String(yield* Effect.exit(unknown)), /has no execution/)
    yield* Effect.all([app.work, app.result, app.resume, app.interrupt])
  }
)

law("a failed execution logs only one line, which says to resume or interrupt it", function* ({ log }) {
  const app = yield* scenario(() => failingStep, { halts: true })
  const logger = Logger.layer([Logger.make(({ message }) => log.push(String(message)))])
  yield* Effect.all([Effect.provide(app.work, logger), app.start, wait3s])
  assert.lengthOf(log, 1)
  assert.match(log[0]!, /waits to be resumed or interrupted/)
})

law("finalizers may share the names of their steps and backoffs", function* ({ log, note }) {
  const cancel = (i: number) =>
    step(
      "cancel",
      Effect.flatMap(Activity.CurrentAttempt, (n) => (n === 1 ? Effect.fail("busy") : note(`${i}`)))
    ).pipe(Activity.retry({ schedule: Schedule.spaced("2 minutes") }), Effect.orDie)
  const app = yield* scenario(() =>
    inOrder(...[1, 2, 3].map((i) => Workflow.withCompensation(Effect.void, () => cancel(i))), failingStep)
  )
  yield* Effect.all([app.work, Effect.flip(app.result)])
  assert.deepStrictEqual(log, ["3", "2", "1"])
})
