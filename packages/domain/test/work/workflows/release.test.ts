/** Tests how an operator releases an execution whose code has passed over its work. */
import { assert } from "@effect/vitest"
import { Clock, Effect, Layer, Schedule } from "effect"
import { PersistedQueue } from "effect/persistence"
import { Activity, DurableQueue } from "effect/workflow"
import * as WeftPersistedQueue from "../../../src/effect/WeftPersistedQueue.ts"
import { SeenAt } from "../../../src/stm/context/SeenAt.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { deployed, executeChild, failingStep, inOrder, law, makeOutage, wait3s, type WorkflowCode } from "./laws.ts"

type App = Effect.Success<ReturnType<typeof deployed>>
type Request = Parameters<typeof WeftWorkflow.release>[2]

const go = signal("go")
const release = ({ call, id, workflow }: App, request: Request) => call(WeftWorkflow.release(workflow, id, request))
const renamed = (from: string, to: string): Request => ({ renamed: { from, to } })

law("a renamed step keeps its result and its compensation, also after a rollback", function* ({ log, note, undone }) {
  const codeOf = (name: string) =>
    Effect.flatMap(undone(step(name, Effect.as(note(name), `receipt of ${name}`)), "refund"), (receipt) =>
      inOrder(go, step("ship", note(`${receipt}`)), signal("next"), Effect.fail("no"))
    )
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), app.send("go"))
  assert.include(
    yield* app.failure,
    `Or run weft workflow release Law ${app.id} with --renamed charge --to pay if it is the same work, or with --gone charge --gone go if it is other work that must run`
  )
  assert.deepStrictEqual((yield* inspect.show(inspect.of(executions, "Law"), app.id))!.stall, {
    passed: [
      { kind: "step", name: "charge", mayBeRenamed: true },
      { kind: "signal", name: "go", mayBeRenamed: false }
    ],
    next: { kind: "step", name: "pay" }
  })
  assert.strictEqual(yield* release(app, renamed("charge", "pay")), 1)
  yield* inOrder(wait3s, app.deploy(codeOf("charge")), app.send("next"), Effect.exit(app.result))
  assert.deepStrictEqual(log, ["charge", "receipt of charge", "refund"])
})

law("a release of all that an operator has seen includes one whose retry is under way", function* ({ does }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  yield* inOrder(app.deploy(inOrder(does("pay"), go)), app.resume, wait3s)
  const seenAt = { millis: yield* Clock.currentTimeMillis, version: 0 }
  const releaseAll = inspect.releaseAll(inspect.of(executions, "Law"), renamed("charge", "pay"))
  const duringRetry = executions.queue("Law").process(() => Effect.provideService(releaseAll, SeenAt, seenAt))
  assert.strictEqual(yield* Effect.andThen(app.stop, duringRetry), 1)
})

law("the error of a removal does not offer a later step as its new name", function* ({ does }) {
  const app = yield* deployed(inOrder(does("mail"), sleep("nap", 2_000), go))
  yield* inOrder(app.deploy(inOrder(sleep("nap", 2_000), go, does("ship"))), app.send("go"))
  assert.match(yield* app.failure, /gone and the new must run: weft workflow release Law \w+ --gone mail$/)
})

law("the error of a rename behind a removed sleep offers that rename", function* ({ does }) {
  const app = yield* deployed(inOrder(sleep("nap", 500), does("charge"), go))
  yield* inOrder(app.deploy(inOrder(does("pay"), go)), app.resume)
  assert.include(yield* app.failure, "with --renamed charge --to pay if it is the same work")
})

law("a renamed step keeps all its attempts", function* ({ log, note }) {
  const second = Activity.CurrentAttempt.use((attempt) => (attempt === 1 ? Effect.fail("no") : note("paid")))
  const codeOf = (name: string) => inOrder(Activity.retry(step(name, second), { schedule: Schedule.spaced(100) }), go)
  const app = yield* deployed(codeOf("charge"))
  yield* inOrder(app.deploy(codeOf("pay")), app.send("go"), wait3s, release(app, renamed("charge", "pay")), app.result)
  assert.deepStrictEqual(log, ["paid"])
})

law("markers know a renamed step by its new name", function* ({ does, log }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  yield* inOrder(app.deploy(inOrder(does("pay"), go)), app.resume, wait3s, release(app, renamed("charge", "pay")))
  const fee = Effect.when(does("fee"), WeftWorkflow.patched("fee", { before: { step: "pay" } }))
  yield* inOrder(app.deploy(inOrder(fee, WeftWorkflow.removed("pay"), go, does("ship"))), app.send("go"), app.result)
  assert.deepStrictEqual(log, ["charge", "ship"])
})

law("a renamed sleep keeps its end", function* ({ does, log }) {
  const app = yield* deployed(inOrder(sleep("trial", 60_000), does("bill")))
  yield* inOrder(app.deploy(inOrder(sleep("free", 600_000), does("bill"))), app.resume, wait3s)
  yield* inOrder(release(app, renamed("trial", "free")), Effect.sleep("1 minute"))
  assert.deepStrictEqual(log, ["bill"])
})

for (const hasArrived of [true, false])
  law(`a renamed signal keeps its value, or else comes under its new name: ${hasArrived}`, function* () {
    const app = yield* deployed(signal("approved"))
    yield* inOrder(app.deploy(signal("accepted")), hasArrived ? app.send("approved") : app.resume, wait3s)
    yield* inOrder(release(app, renamed("approved", "accepted")), app.send("accepted"))
    assert.strictEqual(yield* app.result, hasArrived ? "approved" : "accepted")
  })

law("a renamed child that still runs is awaited", function* ({ does, log }) {
  const childNamed = (workflow: string) => scenario(() => Effect.andThen(does(workflow), go), { workflow })
  const [first, second] = yield* Effect.all([childNamed("Charge"), childNamed("Pay")])
  const app = yield* Effect.andThen(inOrder(first.work, second.work), deployed(executeChild(first)))
  yield* inOrder(app.deploy(executeChild(second)), app.resume, wait3s, release(app, renamed("Charge", "Pay")))
  yield* first.send("go", "receipt")
  assert.deepStrictEqual([yield* app.result, log], ["receipt", ["Charge"]])
})

law("a renamed queue keeps its item", function* ({ log, note }) {
  const queues = yield* Layer.build(Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))
  const [charges, payments] = ["charges", "payments"].map((name) =>
    DurableQueue.make({ name, payload: {}, idempotencyKey: () => "a" })
  )
  const codeOf = (queue: typeof charges) => Effect.provide(inOrder(DurableQueue.process(queue!, {}), go), queues)
  const app = yield* deployed(codeOf(charges))
  for (const queue of [charges!, payments!])
    yield* app.call(Effect.provide(Layer.build(DurableQueue.worker(queue, () => note(queue.name))), queues))
  yield* inOrder(wait3s, app.deploy(codeOf(payments)), app.send("go"), wait3s)
  yield* inOrder(release(app, renamed("charges", "payments")), app.result)
  assert.deepStrictEqual(log, ["charges"])
})

law("a release lets fixed code past the step that has reported its bug", function* ({ does, log }) {
  const { call, end } = makeOutage(Effect.die("a bug"))
  const code = Effect.tapCause(inOrder(does("reserve"), call, does("ship")), () => does("alert"))
  const app = yield* deployed(code, { isPlain: true })
  yield* inOrder(end, app.resume)
  assert.include(yield* app.failure, "--gone alert")
  yield* inOrder(release(app, { gone: ["alert"] }), app.result)
  assert.deepStrictEqual(log, ["reserve", "alert", "ship"])
})

law("work that is called gone, but is still there, keeps its result and its protection", function* ({ does, log }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  const codeOf = (name: string) => inOrder(does("fee"), does(name), go)
  yield* inOrder(app.deploy(codeOf("charge")), app.resume, wait3s, release(app, { gone: ["charge", "go"] }), wait3s)
  yield* inOrder(app.deploy(codeOf("pay")), app.resume)
  assert.match(yield* app.failure, /"pay" is new.*the step "charge"/)
  assert.deepStrictEqual(log, ["charge", "fee"])
})

law("a new check stalls an execution that is past it, until that is released", function* ({ does, log, undone }) {
  const codeOf = (check: WorkflowCode) => inOrder(undone(does("charge"), "refund"), check, does("ship"), go)
  const app = yield* deployed(codeOf(Effect.void))
  yield* inOrder(app.deploy(codeOf(Effect.fail("no"))), app.resume)
  assert.match(yield* app.failure, /it fails, and this code has not reached the step "ship"/)
  assert.include((yield* Effect.flip(release(app, renamed("ship", "post")))).message, "has no new work")
  yield* inOrder(release(app, { gone: ["ship", "go"] }), Effect.exit(app.result))
  assert.deepStrictEqual(log, ["charge", "ship", "refund"])
})

law("a release of all applies to those with that stall, and to no others", function* ({ does, log }) {
  let isNew = false
  const nameOf = (key: string) => (key === "c" ? (isNew ? "post" : "mail") : isNew ? "pay" : "charge")
  const { call, work, workflow } = yield* scenario((key) => inOrder(does(nameOf(key)), sleep("nap", 10_000), does(key)))
  yield* inOrder(work, ...["a", "b", "c"].map((key) => call(workflow.execute({ key }, { discard: true }))), wait3s)
  isNew = true
  yield* Effect.sleep("10 seconds")
  const all = (request: Request) => Effect.tap(call(WeftWorkflow.release(workflow, { all: true }, request)), wait3s)
  assert.deepStrictEqual([yield* all(renamed("charge", "post")), yield* all(renamed("charge", "pay"))], [0, 2])
  assert.deepStrictEqual(log.toSorted(), ["a", "b", "charge", "charge", "mail"])
})

law("the command of a replaced step releases it, and for all, spares other stalls", function* ({ does, log }) {
  const codes = { a: inOrder(does("charge"), go), b: inOrder(go) }
  const { call, work, workflow } = yield* scenario((key) => codes[key as "a"])
  const ids = yield* Effect.forEach(["a", "b"], (key) => call(workflow.execute({ key }, { discard: true })))
  yield* inOrder(work, wait3s)
  Object.assign(codes, { a: inOrder(does("invoice"), go), b: inOrder(does("fee"), go) })
  yield* inOrder(...ids.map((id) => call(workflow.resume(id))), wait3s)
  assert.strictEqual(yield* call(WeftWorkflow.release(workflow, { all: true }, { gone: ["charge", "go"] })), 1)
  yield* wait3s
  assert.deepStrictEqual(log, ["charge", "invoice"])
})

for (const [request, why] of [
  [{ gone: ["chrage"] }, 'has passed over the step "charge", the signal "go", and you have named none'],
  [renamed("charge", "post"), 'the new work at that place is the step "pay"'],
  [renamed("go", "pay"), `the step "pay" can't take over the result of the signal "go"`],
  [{ gone: [] }, "needs either"],
  [{ gone: "charge" }, "needs either"],
  [{ gone: ["charge"], renamed: { from: "charge", to: "pay" } }, "needs either"],
  [{ renamed: { from: "charge" } }, "needs either"]
] as const)
  law(`a release with ${JSON.stringify(request)} is refused`, function* ({ does, log }) {
    const app = yield* deployed(inOrder(does("charge"), go))
    yield* inOrder(app.deploy(inOrder(does("pay"), go)), app.resume, wait3s)
    assert.include((yield* Effect.flip(release(app, request as Request))).message, why)
    yield* wait3s
    assert.deepStrictEqual(log, ["charge"])
  })

law("an execution that has not stalled, or no longer is, can't be released", function* ({ does }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  const refusal = Effect.map(Effect.flip(release(app, { gone: ["charge"] })), ({ message }) => message)
  assert.include(yield* refusal, "has not stalled")
  yield* inOrder(app.deploy(failingStep), app.resume, wait3s, app.deploy(inOrder(does("charge"), go)), wait3s, wait3s)
  assert.include(yield* refusal, "has not stalled")
})

law("a release joins a transaction", function* ({ does, log }) {
  const app = yield* deployed(inOrder(does("charge"), go))
  yield* inOrder(app.deploy(inOrder(go, does("ship"))), app.send("go"), wait3s)
  const released = release(app, { gone: ["charge"] })
  yield* inOrder(Effect.flip(Tx.transact(Effect.andThen(released, Effect.fail("no")))), wait3s)
  assert.deepStrictEqual(log, ["charge"])
  yield* inOrder(Tx.transact(released), app.result)
})
