/** Workflows whose code, data or callers are unusual or wrong. None of them may lose an execution, or hang its caller. */
import { assert, expect, it as test } from "@effect/vitest"
import { Cause, Effect, Exit, Fiber, Layer, Schedule, Schema, type Scope } from "effect"
import { Activity, Workflow } from "effect/workflow"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"
import {
  asTimePasses,
  executions,
  loggedStep,
  scenario,
  signal,
  step,
  transactional,
  waitUntil
} from "../../support/workflows/support.ts"
import { stableText } from "../../support/stableText.ts"

const counter = DCounter.make("counter")
const valueBytes = 20_000

const law = (name: string, body: () => Generator<Effect.Effect<any, any, Store | Scope.Scope>, void, never>) =>
  test.effect(name, () => {
    const store = Store.layer(withoutSyncMethods(MemoryBackend.layer({ limits: { valueBytes } })))
    return Effect.provide(Effect.scoped(Effect.gen(body)), store)
  })

type Scenario = Effect.Success<ReturnType<typeof scenario>>

const defectOf = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.exit(self), (exit) =>
    Exit.isFailure(exit) && Cause.hasDies(exit.cause) ? String(Cause.squash(exit.cause)) : "no defect"
  )

/** Waits until a run has failed, and returns why. */
const failureOf = ({ job }: Scenario) => {
  const failure = Effect.map(job, (found) => found?.failure)
  return Effect.andThen(waitUntil("a run fails", Effect.map(failure, Boolean)), failure)
}

/** The workflow of a scenario, as other code declares it. */
const declared = {
  payload: { key: Schema.String },
  success: Schema.Any as Schema.Codec<unknown>,
  idempotencyKey: ({ key }: { readonly key: string }) => key
}

law("an activity inside a transactional step commits with that step, or not at all", function* () {
  const add = step("add", counter.add(1))
  const failing = transactional("failing", Effect.andThen(add, Effect.fail("no")))
  const app = yield* scenario(() => Effect.andThen(Effect.ignore(failing), transactional("working", add)))
  yield* Effect.andThen(app.work, app.result)
  assert.strictEqual(yield* counter.get, 1)
})

law("an activity inside a plain Tx.transact is a defect, and does not run", function* () {
  const log: Array<string> = []
  const app = yield* scenario(() => Tx.transact(loggedStep(log, "mail")))
  yield* app.work
  assert.include(yield* defectOf(app.result), `The activity "mail" can't run inside a transaction`)
  assert.isEmpty(log)
})

law("a transactional step refuses a store other than its workflow's", function* () {
  const app = yield* scenario(() =>
    Effect.provide(transactional("add", counter.add(1)), Layer.fresh(Store.layerMemory))
  )
  yield* app.work
  assert.include(yield* defectOf(app.result), "not of the workflows' store")
  assert.strictEqual(yield* counter.get, 0)
})

law("an error that does not match its Schema is a defect", function* () {
  const app = yield* scenario(() => Activity.make({ name: "half", error: Schema.Int, execute: Effect.fail(0.5) }))
  yield* app.work
  assert.include(yield* defectOf(app.result), "0.5")
})

law("a step whose result is too large for the store runs once, and fails its execution", function* () {
  let runs = 0
  const large = Effect.sync(() => String(++runs).repeat(valueBytes))
  const app = yield* scenario(() => step("large", large))
  yield* Effect.all([app.work, app.start])
  assert.include(yield* failureOf(app), `The step "large" has run, but its result can't be stored`)
  assert.deepStrictEqual([yield* app.state, runs], ["failed", 1])
})

for (const [what, schemas] of [
  ["payload", { payload: { key: Schema.String.check(Schema.isMinLength(2)) } }],
  ["result", { success: Schema.Int as Schema.Codec<unknown> }]
] as const)
  law(`an execution stalls while its ${what} fails its Schema, and ends after a deploy`, function* () {
    const app = yield* scenario(() => Effect.succeed("done"))
    const wrongCode = Workflow.make("Law", { ...declared, ...schemas }).toLayer(() => Effect.succeed(0.5))
    yield* app.start
    const failure = yield* Effect.scoped(Effect.andThen(app.call(Layer.build(wrongCode)), failureOf(app)))
    expect(stableText(failure!)).toMatchSnapshot()
    yield* app.work
    assert.strictEqual(yield* asTimePasses(app.result), "done")
  })

law("with suspendedRetrySchedule, a caller gets the result without waiting for a retry", function* () {
  const app = yield* scenario(() => signal("paid"))
  const hourly = Workflow.make("Law", { ...declared, suspendedRetrySchedule: Schedule.spaced("1 hour") })
  const fewRetries = Workflow.make("Law", { ...declared, suspendedRetrySchedule: Schedule.recurs(0) })
  yield* Effect.all([app.work, app.start, app.reaches("suspended")])
  const caller = yield* Effect.forkChild(app.call(hourly.execute({ key: "a" })))
  assert.include(yield* defectOf(app.call(fewRetries.execute({ key: "a" }))), "suspendedRetrySchedule")
  yield* app.send("paid")
  assert.strictEqual(yield* Fiber.join(caller), "paid")
})

law("a waiting caller fails instead of hanging if the result expires before it is read", function* () {
  const app = yield* scenario(() => Effect.void)
  const { waiters } = (yield* Store).engine
  const caller = yield* Effect.forkChild(defectOf(app.result))
  yield* waitUntil(
    "the caller waits",
    Effect.sync(() => waiters.size > 0)
  )
  yield* executions.journal.remove(["Law", app.id, "start", ""])
  // As after a gap in the stream of changes.
  waiters.wakeAll()
  assert.include(yield* Fiber.join(caller), "its result has expired")
})
