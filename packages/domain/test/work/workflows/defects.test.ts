/** Tests that a defect ends no execution, and undoes nothing, unless its workflow has `CaptureDefects: true`. */
import { assert } from "@effect/vitest"
import { Cause, Effect, Exit, Fiber, Option, Schema } from "effect"
import { DurableDeferred, Workflow } from "effect/workflow"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, race, scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { deployed, executeChild, failingStep, inOrder, inParallel, law, makeOutage, wait3s } from "./laws.ts"
import type { WorkflowCode } from "./laws.ts"

const go = signal("go")
const bug = Effect.sync(() => {
  throw new TypeError("a bug")
})
const byDefault = { isPlain: true }

const ownDefects: Record<string, WorkflowCode> = {
  "a throw": bug,
  "a defect that is no error": Effect.die("a bug"),
  "a throw in a branch": inParallel(bug, signal("never")),
  "a throw in a race": race(bug),
  "a throw in the handler of a failed step": Effect.catch(failingStep, () => bug),
  "a throw beside a typed error": Effect.ensuring(Effect.fail("no"), bug)
}

for (const [what, code] of Object.entries(ownDefects))
  law(`${what} stalls the execution, and fixed code continues by itself`, function* ({ does, log, undone }) {
    const codeOf = (middle: WorkflowCode) => inOrder(undone(does("charge"), "refund"), go, middle, does("ship"))
    const app = yield* deployed(codeOf(Effect.void), byDefault)
    yield* inOrder(app.deploy(codeOf(code)), app.send("go"))
    assert.match(yield* app.failure, /has stalled, because its code has a defect.*Deploy a fix.*a bug/)
    yield* inOrder(
      app.deploy(codeOf(what.includes("failed step") ? Effect.ignore(failingStep) : Effect.void)),
      app.result
    )
    assert.deepStrictEqual(log, ["charge", "ship"])
  })

law("a bug before finished work is reported, and not the cleanup step that it leads to", function* ({ does, log }) {
  const codeOf = (first: WorkflowCode) => Effect.onError(inOrder(first, does("charge"), go), () => does("alert"))
  const app = yield* deployed(codeOf(Effect.void), byDefault)
  yield* inOrder(app.deploy(codeOf(bug)), app.send("go"))
  assert.match(yield* app.failure, /its code has a defect.*a bug/)
  yield* inOrder(app.deploy(codeOf(Effect.void)), app.result)
  assert.deepStrictEqual(log, ["charge"])
})

law("a renamed cleanup after a caught defect is reported as a rename", function* ({ does }) {
  const codeOf = (name: string) => inOrder(Effect.exit(Effect.onError(bug, () => does(name))), go)
  const app = yield* deployed(codeOf("alert"), byDefault)
  yield* inOrder(app.deploy(codeOf("warn")), app.resume)
  assert.include(yield* app.failure, "--renamed alert --to warn")
})

law("the failure of a stalled execution has the stack of its defect", function* () {
  const app = yield* deployed(bug, byDefault)
  const [failure] = yield* executions.queue("Law").failures(app.id)
  assert.match(failure!.cause, /TypeError: a bug\n\s+at .*defects\.test\.ts/)
})

const storedDefects: Record<string, (call: WorkflowCode) => WorkflowCode> = {
  "a step's defect": (call) => step("ship", Effect.orDie(call)),
  "a step's error that the code turns into a defect": (call) => Effect.orDie(step("ship", call)),
  "a step's error that the code wraps in a defect": (call) =>
    Effect.catch(step("ship", call), (cause) => Effect.die(new Error("wrapped", { cause }))),
  "a nested step's defect": (call) => step("outer", step("ship", Effect.orDie(call))),
  "a step's defect in a race": (call) => race(step("ship", Effect.orDie(call)))
}

for (const [what, codeOf] of Object.entries(storedDefects))
  for (const how of ["resume", "interrupt"] as const)
    law(`${what} leaves the execution failed, for an operator's ${how}`, function* ({ does, log, undone }) {
      const { call, end } = makeOutage()
      const app = yield* deployed(inOrder(undone(does("charge"), "refund"), codeOf(call), does("mail")), byDefault)
      assert.deepStrictEqual([yield* app.state, log], ["failed", ["charge"]])
      yield* inOrder(end, app[how], wait3s)
      const { outcome } = Option.getOrThrow(yield* app.call(WeftWorkflow.get(app.workflow, app.id)))
      const expected = how === "resume" ? ["success", "charge", "mail"] : ["interrupted", "charge", "refund"]
      assert.deepStrictEqual([outcome, ...log], expected)
    })

law("the defect of a child that has ended leaves its parent failed", function* ({ does, log, undone }) {
  const { call, end } = makeOutage(Effect.die("a bug"))
  const child = yield* scenario(() => step("pay", call), { workflow: "Child" })
  yield* child.work
  const app = yield* deployed(inOrder(undone(does("book"), "cancel"), executeChild(child), does("ship")), byDefault)
  assert.strictEqual(yield* app.state, "failed")
  yield* inOrder(end, app.resume, app.result)
  assert.deepStrictEqual(log, ["book", "ship"])
})

law("a signal with a defect leaves the execution failed", function* ({ does, log, undone }) {
  const Paid = DurableDeferred.make("paid")
  const app = yield* deployed(inOrder(undone(does("book"), "cancel"), DurableDeferred.await(Paid)), byDefault)
  const token = DurableDeferred.tokenFromExecutionId(Paid, { workflow: app.workflow, executionId: app.id })
  yield* inOrder(app.call(DurableDeferred.done(Paid, { token, exit: Exit.die("a bug") })), wait3s)
  assert.deepStrictEqual([yield* app.state, log], ["failed", ["book"]])
})

law("a resume repeats a step whose defect has cancelled its wait for a signal", function* ({ does, log }) {
  const { call, end } = makeOutage(bug)
  const both = step("both", inParallel(go, inOrder(Effect.sleep(500), call)))
  const app = yield* deployed(inOrder(both, does("ship")), byDefault)
  assert.strictEqual(yield* app.state, "failed")
  yield* inOrder(end, app.send("go"), app.resume, wait3s)
  assert.deepStrictEqual([yield* app.state, log], ["ended", ["ship"]])
})

const Quote = DurableDeferred.make("quote", { success: Schema.Any, error: Schema.Any })
const forkInto = (code: WorkflowCode) => Effect.forkChild(DurableDeferred.into(Effect.as(code, 1), Quote))
const senders: Record<string, (call: WorkflowCode) => WorkflowCode> = {
  "its own code": forkInto,
  "its own code, after a handled failure": (call) =>
    inOrder(Effect.ignore(failingStep), step("instead", Effect.void), forkInto(call)),
  "a step": (call) => forkInto(step("ask", call))
}

for (const [what, send] of Object.entries(senders))
  law(`a resume gets past the defect that "into" has stored for ${what}`, function* ({ does, log }) {
    const { call, end } = makeOutage(bug)
    const app = yield* deployed(inOrder(send(call), DurableDeferred.await(Quote), does("ship")), byDefault)
    assert.strictEqual(yield* app.state, "failed")
    yield* inOrder(end, app.resume, wait3s)
    assert.deepStrictEqual([yield* app.state, log], ["ended", ["ship"]])
  })

for (const where of ["its function", "a step"])
  law(`the interrupt of a child that ${where} awaits still ends the parent`, function* ({ does, log, undone }) {
    const child = yield* scenario(() => go, { workflow: "Child" })
    const wait = where === "a step" ? step("waits", executeChild(child)) : executeChild(child)
    const app = yield* Effect.andThen(child.work, deployed(inOrder(undone(does("book"), "cancel"), wait), byDefault))
    const exit = yield* Effect.andThen(child.interrupt, Effect.exit(app.result))
    assert.match(Exit.isFailure(exit) ? Cause.pretty(exit.cause) : "", /was interrupted/)
    assert.deepStrictEqual(log, ["book", "cancel"])
  })

for (const [what, code, options] of [
  ["a typed error", Effect.fail("no"), byDefault],
  ["a defect that the code turns into an error", Effect.catchDefect(bug, () => Effect.fail("no")), byDefault],
  ["a defect under CaptureDefects: true", bug, {}],
  ["a step's defect under CaptureDefects: true", step("ship", bug), {}]
] as const)
  law(`${what} compensates, and ends the execution`, function* ({ does, log, undone }) {
    const app = yield* deployed(inOrder(undone(does("charge"), "refund"), code), options)
    assert.deepStrictEqual([yield* app.state, log], ["ended", ["charge", "refund"]])
  })

law("an interrupt ends an execution that a defect has stalled", function* ({ does, log, undone }) {
  const app = yield* deployed(inOrder(undone(does("charge"), "refund"), bug), byDefault)
  yield* inOrder(app.interrupt, wait3s)
  assert.deepStrictEqual([yield* app.state, log], ["ended", ["charge", "refund"]])
})

law("a defect does not stop a compensation that has begun", function* ({ does, log }) {
  const charge = Workflow.withCompensation(does("charge"), () => Effect.orDie(inOrder(go, does("refund"))))
  const app = yield* deployed(inOrder(charge, Effect.fail("no")), byDefault)
  yield* inOrder(app.deploy(inOrder(charge, bug)), app.send("go"), Effect.exit(app.result))
  assert.deepStrictEqual(log, ["charge", "refund"])
})

type Tools = Parameters<Parameters<typeof law>[1]>[0]

/** Each runs a child beside a branch that may have a defect. */
const besideChild: Record<string, (child: WorkflowCode, branch: WorkflowCode, tools: Tools) => WorkflowCode> = {
  "with a compensation": (child, branch, { undone }) => inParallel(undone(child, "undo child"), branch),
  "beside a running step": (child, branch, { slow }) => inParallel(child, branch, inOrder(go, slow("slow"))),
  "before a cleanup step": (child, branch, { does }) => Effect.onError(inParallel(child, branch), () => does("alert")),
  "before a cleanup that suspends": (child, branch) =>
    Effect.onError(inParallel(child, branch), () => sleep("backoff", 5_000)),
  "beside a cleanup that suspends": (child, branch) =>
    inParallel(
      child,
      branch,
      Effect.onInterrupt(sleep("long", 600_000), () => sleep("backoff", 5_000))
    ),
  "beside a step that sleeps": (child, branch, { undone }) =>
    inParallel(child, branch, inOrder(go, undone(step("nap", sleep("inside", 70_000)), "wake"))),
  "in a fork": (child, branch, { does }) =>
    Effect.onError(
      Effect.flatMap(Effect.forkChild(child), (it) => inOrder(branch, Fiber.join(it))),
      () => does("alert")
    )
}

const startChild = ({ does, undone }: Tools) =>
  Effect.tap(
    scenario(() => inOrder(undone(does("charge"), "refund"), signal("paid")), { workflow: "Child" }),
    ({ work }) => work
  )

for (const [where, codeOf] of Object.entries(besideChild))
  law(`a defect does not stop a child ${where}`, function* (tools) {
    const [child, { call, end }] = [yield* startChild(tools), makeOutage(bug)]
    const app = yield* deployed(codeOf(executeChild(child), inOrder(signal("next"), call), tools), byDefault)
    yield* inOrder(app.send("go"), wait3s, app.send("next"), Effect.sleep("80 seconds"))
    assert.include(yield* app.failure, "has a defect")
    yield* inOrder(end, child.send("paid"), app.result)
    assert.deepStrictEqual(
      tools.log.filter((it) => /charge|refund|undo/.test(it)),
      ["charge"]
    )
  })

law("an interrupt compensates a child that has succeeded since a defect beside it", function* (tools) {
  const child = yield* startChild(tools)
  const dies = step("dies", inOrder(Effect.sleep(1_000), bug))
  const app = yield* deployed(inParallel(tools.undone(executeChild(child), "undo child"), dies), byDefault)
  assert.strictEqual(yield* app.state, "failed")
  yield* inOrder(child.send("paid"), wait3s, app.interrupt, wait3s)
  assert.deepStrictEqual([yield* app.state, tools.log], ["ended", ["charge", "undo child"]])
})

for (const [how, rest] of Object.entries({ waits: go, ends: Effect.void }))
  law(`a caught defect stops the child beside it when the execution ${how}`, function* (tools) {
    const child = yield* startChild(tools)
    const both = inParallel(executeChild(child), inOrder(signal("next"), bug))
    const app = yield* deployed(
      inOrder(
        Effect.catchDefect(both, () => Effect.void),
        rest
      ),
      byDefault
    )
    yield* inOrder(app.send("next"), wait3s)
    assert.deepStrictEqual(tools.log, ["charge", "refund"])
  })
