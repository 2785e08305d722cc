/**
 * Tests `resume`, `interrupt`, `list` and `get` while executions change. A resume applies only to the failure that its
 * caller could have seen, and a replay does not send it again. `resume` retries the failed step (activity) of an
 * execution that waits for an operator. The option `halts` makes a failure wait like that (`SuspendOnFailure`).
 * `app.work` starts a worker. The helpers are in `laws.ts`.
 */
import { assert, expect } from "@effect/vitest"
import { Effect, Logger, Option, Schedule, Schema, Stream } from "effect"
import { Activity, Workflow } from "effect/workflow"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { openProcess } from "../../support/FarStore.ts"
import {
  executions,
  scenario,
  signal,
  sleep,
  step,
  transactional,
  workflowNamed
} from "../../support/workflows/support.ts"
import { inOrder, wait3s, failingStep, law, resumeWith } from "./laws.ts"

const [Law, inspected] = [workflowNamed("Law"), inspect.of(executions, "Law")]

law("`list` of failed executions ends, although they fail again and new ones fail meanwhile", function* () {
  const app = yield* scenario(() => failingStep, { halts: true })
  const start = (key: string) => Law.execute({ key }, { discard: true })
  yield* app.call(Tx.transact(inOrder(...Array.from({ length: 102 }, (_, i) => start(`${i}`)))))
  yield* inOrder(app.work, wait3s)
  const count = WeftWorkflow.list(Law, { state: "failed" }).pipe(
    Stream.tap(({ id }) =>
      Effect.when(inOrder(WeftWorkflow.resume(Law, id), start(id), wait3s), Effect.succeed(id < "1"))
    ),
    Stream.runCount
  )
  assert.strictEqual(yield* app.call(count), 102)
})

law("a resume that is sent while a step runs does not retry its later failure", function* ({ log, note }) {
  const charge = step("charge", inOrder(note("charge"), wait3s, Effect.fail("no")))
  const app = yield* scenario(() => inOrder(note("run"), charge), { halts: true })
  yield* inOrder(app.work, app.start, Effect.sleep("1 second"))
  assert.isFalse(yield* resumeWith(app))
  yield* inOrder(app.resume, wait3s, wait3s, wait3s)
  assert.deepStrictEqual([yield* app.state, log], ["failed", ["run", "charge"]])
})

law("a resume with an old `failureId` does not retry a later failure", function* ({ log, note }) {
  const app = yield* scenario(() => step("charge", inOrder(note("charge"), Effect.fail("no"))), { halts: true })
  yield* inOrder(app.work, app.start, wait3s)
  const { failureId } = (yield* inspect.show(inspected, app.id))!
  assert.isTrue((yield* inspect.resume(inspected, app.id, { failureId })).isResumed)
  yield* wait3s
  expect((yield* inspect.resume(inspected, app.id, { failureId })).idle).toMatchSnapshot()
  yield* wait3s
  assert.lengthOf(log, 2)
})

law("a resume during a step's retry backoff does nothing, and logs why", function* ({ log, note }) {
  const charge = step("charge", inOrder(note("charge"), Effect.fail("no")))
  const app = yield* scenario(() => Activity.retry(charge, { schedule: Schedule.spaced("10 minutes") }))
  yield* inOrder(app.work, app.start, wait3s)
  assert.isFalse(yield* app.call(WeftWorkflow.resume(Law, app.id)))
  const logger = Logger.layer([Logger.make(({ message }) => log.push(String(message)))])
  yield* inOrder(wait3s, Effect.provide(app.resume, logger), wait3s)
  expect(log.join("\n")).toMatchSnapshot()
})

law("two compensations each resume another execution once, despite replays", function* ({ log, note }) {
  const charge = step("charge", inOrder(note("charge"), Effect.fail("no")))
  const other = yield* scenario(() => charge, { workflow: "Other", halts: true })
  const undo = () => Effect.andThen(sleep("nap", 2_000), other.workflow.resume(other.id))
  const book = (name: string) => Workflow.withCompensation(step(name, Effect.void), undo)
  const app = yield* scenario(() => inOrder(book("a"), book("b"), failingStep))
  yield* inOrder(other.work, other.start, app.work, Effect.flip(app.result), wait3s)
  assert.lengthOf(log, 3)
})

law("each `resume` call in a workflow is sent once, despite replays", function* ({ log, note }) {
  const charge = step("charge", inOrder(note("charge"), Effect.fail("no")))
  const other = yield* scenario(() => charge, { workflow: "Other", halts: true })
  const resume = other.workflow.resume(other.id)
  const calls = [resume, resume, step("resume", resume), WeftWorkflow.resume(other.workflow, other.id)]
  const app = yield* scenario(() => inOrder(...calls.flatMap((call, i) => [call, sleep(`${i}`, 5_000)])))
  yield* inOrder(other.work, other.start, wait3s, app.work, app.result, wait3s)
  assert.lengthOf(log, 1 + calls.length)
})

law("a replayed `resume` call gets its recorded result or error", function* ({ log, note }) {
  const other = yield* scenario(() => failingStep, { workflow: "Other", halts: true })
  const resume = (name: string) =>
    Effect.matchEffect(WeftWorkflow.resume(other.workflow, other.id, { steps: [name] }), {
      onSuccess: (isResumed) => note(`${isResumed}`),
      onFailure: ({ reason }) => note(reason._tag)
    })
  const app = yield* scenario(() =>
    inOrder(resume("typo"), resume("fails"), signal("go"), other.workflow.resume(other.id))
  )
  yield* inOrder(other.work, other.start, wait3s, app.work, app.start, wait3s, other.interrupt, wait3s)
  yield* inOrder(app.send("go"), app.result)
  assert.deepStrictEqual(log, ["InvalidInput", "true", "InvalidInput", "true"])
})

law("resuming an execution of another engine is refused outside a step", function* ({ log, note }) {
  const charge = step("charge", inOrder(note("charge"), Effect.fail("no")))
  const other = yield* scenario(() => charge, { name: "other", halts: true })
  let resume: ReturnType<typeof inOrder> = other.resume
  const app = yield* scenario(() => inOrder(resume, sleep("rest", 5_000)))
  yield* inOrder(other.work, other.start, wait3s, app.work, app.start, wait3s)
  assert.include((yield* app.job)?.failure, "outside a step")
  resume = step("resume", resume)
  yield* inOrder(app.resume, app.result, wait3s)
  assert.lengthOf(log, 2)
})

law("`get` returns the same execution as `list`, in each state", function* () {
  const app = yield* scenario(() => inOrder(signal("go"), failingStep), { halts: true })
  const get = app.call(WeftWorkflow.get(Law, app.id))
  assert.deepStrictEqual(yield* get, Option.none())
  for (const [state, action] of [
    ["ready", app.start],
    ["suspended", app.work],
    ["failed", app.send("go")],
    ["ended", app.interrupt]
  ] as const) {
    yield* inOrder(action, wait3s)
    const execution = Option.getOrThrow(yield* get)
    assert.deepStrictEqual([execution.state, execution.payload], [state, Option.some({ key: "a" })])
    assert.deepStrictEqual(yield* app.call(Stream.runCollect(WeftWorkflow.list(Law, { state }))), [execution])
  }
})

law(
  "the guide's continue-as-new loop stops, even if the cancel races with the start of the next execution",
  function* ({ does, log }) {
    const currentExecutions = DMap.make("present", { key: Schema.String, value: Schema.String })
    const startAt = (id: string, key: string) =>
      Effect.flatMap(Law.execute({ key }, { discard: true, detached: true }), (executionId) =>
        currentExecutions.set(id, executionId)
      )
    const cancel = Tx.fn("cancel")(function* (id: string) {
      const executionId = Option.getOrThrow(yield* currentExecutions.get(id))
      yield* inOrder(currentExecutions.remove(id), Law.interrupt(executionId))
      return executionId
    })
    const app = yield* scenario((key) => {
      const id = key.split(" ")[0]!
      // The pause keeps the transaction open after its read.
      const proceed = Effect.when(
        inOrder(Tx.outside(Effect.sleep(10)), startAt(id, `${key} next`)),
        currentExecutions.has(id)
      )
      return inOrder(sleep("day", 120_000), does(`charge ${key}`), transactional("go on", Effect.asVoid(proceed)))
    })
    const cancelsFirst = Effect.fnUntraced(function* (millis: number) {
      yield* Tx.transact(startAt(`${millis}`, `${millis}`))
      yield* Effect.sleep(120_000 + millis)
      return (yield* cancel(`${millis}`)) === (yield* Law.executionId({ key: `${millis}` }))
    })
    yield* app.work
    const offsets = Array.from({ length: 16 }, (_, i) => 6 * i)
    const winners = yield* app.call(Effect.forEach(offsets, cancelsFirst))
    yield* Effect.sleep("5 minutes")
    assert.sameMembers([...new Set(winners)], [true, false])
    assert.notInclude(log.join(), "next")
    assert.deepStrictEqual(
      [yield* currentExecutions.keys(), (yield* inspect.summaryOf(inspected)).counts.suspended],
      [[], 0]
    )
  }
)

law("`resumeFailed` skips an execution that fails again meanwhile", function* ({ log, note }) {
  const app = yield* scenario(() => step("charge", inOrder(note("charge"), Effect.fail("no"))), { halts: true })
  yield* inOrder(app.work, app.start, wait3s)
  // Each commit of `resumeFailed` takes 5 seconds. Meanwhile another operator resumes the execution.
  const { backend } = (yield* Store).engine
  const commit: typeof backend.commit = (requests) =>
    Effect.andThen(Effect.sleep("5 seconds"), backend.commit(requests))
  const slow = yield* openProcess({ ...backend, commit })
  const [{ resumed }] = yield* Effect.all(
    [slow.run(inspect.resumeFailed(inspected)), Effect.delay(app.resume, 1_000)],
    {
      concurrency: 2
    }
  )
  yield* wait3s
  assert.deepStrictEqual([resumed, log], [0, ["charge", "charge"]])
})
