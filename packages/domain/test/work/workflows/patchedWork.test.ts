/**
 * Tests `WeftWorkflow.patched` after a rollback, and with child workflows and `DurableQueue` items. As in Temporal,
 * `patched` guards a step (an activity) that a deploy adds. Its option `before` names the work that follows the new
 * step, children and items by their keys. If that work has not started, `patched` returns true: the patch is taken. Old
 * code that lacks a taken patch must stall before that work: its run fails and is retried, as after a nondeterminism
 * error in Temporal. The helpers, such as `does` (a step that logs its name), are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Layer, Schema } from "effect"
import { PersistedQueue } from "effect/persistence"
import { Activity, DurableQueue, Workflow } from "effect/workflow"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import type { Next } from "../../../src/work/workflows/operations/patches.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { loggedStep, race, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { inOrder, wait3s, type WorkflowCode, failingStep, law } from "./laws.ts"

const { patched } = WeftWorkflow
const aLongWhile = Effect.sleep("8 seconds")

/** Starts the workers of a child workflow and of a queue with this name. Both log the keys that they get. */
const startConsumers = Effect.fnUntraced(function* (log: Array<string>, name = "Invoice") {
  const note = (key: string) => Effect.sync(() => void log.push(key))
  const { work, workflow } = yield* scenario(note, { workflow: name })
  const queue = DurableQueue.make({ name, payload: { key: Schema.String }, idempotencyKey: ({ key }) => key })
  const services = [WeftWorkflow.layer(), Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore())] as const
  const context = yield* Layer.build(Layer.mergeAll(...services))
  yield* Effect.provide(Layer.build(DurableQueue.worker(queue, ({ key }) => note(key))), context)
  yield* work
  const factory = yield* Effect.provide(PersistedQueue.PersistedQueueFactory, context)
  return {
    child: (key: string): WorkflowCode => workflow.execute({ key }),
    detached: (key: string) => workflow.execute({ key }, { discard: true, detached: true }),
    item: (key: string): WorkflowCode =>
      Effect.provideService(DurableQueue.process(queue, { key }), PersistedQueue.PersistedQueueFactory, factory)
  }
})

for (const kind of ["child", "item"] as const) {
  for (const prefix of ["", "Invoice/"])
    law(`a patch added to a loop before ${kind} ${prefix}KEY skips started iterations`, function* ({ log, does }) {
      const bill = (yield* startConsumers([]))[kind]
      let isNew = false
      const month = (i: number) => {
        const patchedMail = Effect.when(
          does(`mail ${i}`),
          patched(`mail ${i}`, { before: { [kind]: `${prefix}bill/${i}` } })
        )
        return inOrder(isNew ? patchedMail : Effect.void, bill(`bill/${i}`), sleep(`month ${i}`, 10_000))
      }
      const app = yield* scenario(() => Effect.forEach([1, 2, 3], month, { discard: true }))
      yield* Effect.all([app.work, app.start, Effect.sleep(15_000)])
      isNew = true
      yield* app.result
      assert.deepStrictEqual(log, ["mail 3"])
    })

  law(`patched() rejects an ambiguous ${kind} key, and accepts it as NAME/KEY`, function* ({ log, does }) {
    const [pay, ship] = [(yield* startConsumers(log, "Payment"))[kind], (yield* startConsumers(log, "Shipping"))[kind]]
    let name = "A17"
    const check = Effect.suspend(() => Effect.when(does("check"), patched("check", { before: { [kind]: name } })))
    const app = yield* scenario(() => inOrder(pay("A17"), check, ship("A17")))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.include((yield* app.job)!.failure, '"NAME/A17"')
    name = "Shipping/A17"
    yield* Effect.all([app.resume, app.result])
    assert.deepStrictEqual(log, ["A17", "check", "A17"])
  })
}

type Consumers = Effect.Success<ReturnType<typeof startConsumers>>

/** Each kind of work that can follow a patch, with the `before` that names it. Each logs "pay" when it runs. */
const guardedWork: Record<string, readonly [Next, (pay: WorkflowCode, startConsumers: Consumers) => WorkflowCode]> = {
  "a step": [{ step: "pay" }, (pay) => pay],
  "a step inside a step": [{ step: "pay" }, (pay) => step("outer", pay)],
  "a retried step": [{ step: "pay" }, (pay) => Activity.retry(pay, { times: 1 })],
  "a sleep": [{ sleep: "nap" }, (pay) => inOrder(sleep("nap", 2_000), pay)],
  "a signal": [{ signal: "verdict 2" }, (pay) => inOrder(signal("verdict 2"), pay)],
  "a race": [{ race: "race" }, (pay) => race(pay)],
  "a child": [{ child: "pay" }, (_, { child }) => child("pay")],
  "a detached child": [{ child: "pay" }, (_, { detached }) => detached("pay")],
  "a child started in a transaction": [{ child: "pay" }, (_, { detached }) => transactional("starts", detached("pay"))],
  "an item": [{ item: "pay" }, (_, { item }) => item("pay")]
}

const approval = (before: Next) => Effect.when(signal("verdict"), patched("verdict", { before }))

for (const [what, [before, payout]] of Object.entries(guardedWork))
  law(`after a rollback, old code stalls before ${what} that a taken patch guards`, function* ({ log, does }) {
    const old = payout(does("pay"), yield* startConsumers(log))
    let code = inOrder(approval(before), old)
    const app = yield* scenario(() => code)
    yield* Effect.all([app.work, app.start, app.send("verdict 2"), wait3s])
    code = old
    yield* Effect.all([app.send("verdict"), aLongWhile])
    assert.deepStrictEqual(log, [])
    assert.match((yield* app.job)!.failure!, /(without the patch|not reached the signal) "verdict"/)
    code = inOrder(approval(before), old)
    yield* Effect.all([app.resume, app.result, wait3s])
    assert.deepStrictEqual(log, ["pay"])
  })

law("an old worker stalls on a taken patch, and a new worker takes over", function* ({ log, does, elsewhere }) {
  const failingPatch = Effect.when(
    inOrder(signal("verdict"), failingStep),
    patched("verdict", { before: { step: "pay" } })
  )
  const [old, next] = [yield* scenario(() => does("pay")), yield* scenario(() => inOrder(failingPatch, does("pay")))]
  const { stop } = yield* next.work
  yield* Effect.all([next.start, wait3s, stop, old.work, old.send("verdict"), Effect.sleep("100 seconds")])
  yield* Effect.all([elsewhere(next.work), wait3s])
  assert.deepStrictEqual([log, yield* next.state], [[], "ended"])
})

law("if a worker stops in new step B, old code does not run step A that B replaces", function* ({ log, does, slow }) {
  const charge = Effect.flatMap(patched("B", { before: { step: "A" } }), (isNew) => (isNew ? slow("B") : does("A")))
  const [old, next] = [yield* scenario(() => does("A")), yield* scenario(() => charge)]
  const { stop } = yield* next.work
  yield* Effect.all([next.start, Effect.sleep(500), stop])
  const rollback = yield* old.work
  yield* Effect.all([aLongWhile, rollback.stop, next.work, next.result])
  assert.deepStrictEqual(log, ["B begins", "B begins", "B"])
})

/**
 * Runs the code `first` until it waits, deploys `second`, and sends the signal "go" or an interrupt. Returns the state
 * of the execution.
 */
const afterDeploy = Effect.fnUntraced(function* (
  first: WorkflowCode,
  second: WorkflowCode,
  trigger: "go" | "interrupt" = "go"
) {
  let code = first
  const app = yield* scenario(() => code)
  yield* Effect.all([app.work, app.start, wait3s])
  code = second
  yield* Effect.all([trigger === "go" ? app.send("go") : app.interrupt, aLongWhile])
  return yield* app.state
})

const patchedMail = (log: Array<string>, before: Next) =>
  Effect.asVoid(Effect.when(loggedStep(log, "mail"), patched("mail", { before })))

law("after a rollback, old code continues if the step in `before` has already started", function* ({ log, does }) {
  const old = inOrder(does("pay"), signal("go"), does("ship"))
  assert.strictEqual(yield* afterDeploy(inOrder(patchedMail(log, { step: "pay" }), old), old), "ended")
  assert.deepStrictEqual(log, ["mail", "pay", "ship"])
})

law("after a rollback, old code continues if `patched` had returned false", function* ({ log, does }) {
  const old = inOrder(does("book"), signal("go"), signal("end"), does("pay"))
  let code = old
  const app = yield* scenario(() => code)
  yield* Effect.all([app.work, app.start, wait3s])
  code = inOrder(patchedMail(log, { step: ["book", "pay"] }), old)
  yield* Effect.all([app.send("go"), wait3s])
  code = old
  yield* Effect.all([app.send("end"), app.result])
  assert.deepStrictEqual(log, ["book", "pay"])
})

law("a patch whose name matches no step does not stall the code that calls `patched`", function* ({ does }) {
  const code = inOrder(patched("second version", { before: { step: "pay" } }), signal("go"), does("pay"))
  assert.strictEqual(yield* afterDeploy(code, code), "ended")
})

for (const kind of ["step", "child", "item"] as const)
  law(`a deploy can drop patched() if it keeps the new ${kind} under the patch's name`, function* ({ log, does }) {
    const added = { ...(yield* startConsumers(log)), step: does }[kind]("mail")
    const rest = inOrder(added, signal("go"), does("pay"))
    assert.strictEqual(yield* afterDeploy(inOrder(patched("mail", { before: { step: "pay" } }), rest), rest), "ended")
    assert.deepStrictEqual(log, ["mail", "pay"])
  })

law("code that has only the second of two taken patches stalls before its new step", function* ({ log, does }) {
  const first = inOrder(patchedMail(log, { step: "pay" }), does("pay"))
  const check = patched("check", { before: { step: ["mail", "pay"] } })
  yield* afterDeploy(inOrder(check, patched("mail", { before: { step: "pay" } }), signal("go")), first)
  assert.deepStrictEqual(log, [])
})

for (const [what, around] of [
  ["step", (self: WorkflowCode) => step("outer", self)],
  ["race", race]
] as const) {
  law(`a replay that skips a completed ${what} does not stall on the patch inside it`, function* ({ log, does }) {
    const code = inOrder(around(patchedMail(log, { step: "pay" })), signal("go"), does("pay"))
    assert.strictEqual(yield* afterDeploy(code, code), "ended")
  })

  law(`old code stalls inside a ${what} if it lacks a patch that was taken there`, function* ({ log, does }) {
    yield* afterDeploy(
      around(inOrder(patchedMail(log, { step: "pay" }), signal("go"))),
      around(inOrder(signal("go"), does("pay")))
    )
    assert.deepStrictEqual(log, ["mail"])
  })
}

law("old code can compensate an interrupted execution that has taken a patch", function* ({ log, does, undone }) {
  const [book, pay] = [undone(does("book"), "cancel"), does("pay")]
  assert.strictEqual(
    yield* afterDeploy(inOrder(book, approval({ step: "pay" }), pay), inOrder(book, pay), "interrupt"),
    "ended"
  )
  assert.deepStrictEqual(log, ["book", "cancel"])
})

law("even after an interrupt, old code starts no step that a taken patch guards", function* ({ log, does, undone }) {
  const [book, pay] = [undone(does("book"), "cancel"), does("pay")]
  const slowly = step("outer", inOrder(wait3s, pay))
  const next = inOrder(book, patched("check", { before: { step: "pay" } }), step("outer", Effect.never))
  const [old, app] = [yield* scenario(() => inOrder(book, slowly)), yield* scenario(() => next)]
  const { stop } = yield* app.work
  yield* Effect.all([app.start, wait3s, stop, app.interrupt, old.work, aLongWhile])
  assert.deepStrictEqual(log, ["book"])
})

law("after a patched step has failed, old code can finish the compensations", function* ({ log, does }) {
  const book = Workflow.withCompensation(does("book"), () => Effect.orDie(inOrder(signal("go"), does("cancel"))))
  const failingPatch = Effect.when(failingStep, patched("fails", { before: { step: "pay" } }))
  assert.strictEqual(yield* afterDeploy(inOrder(book, failingPatch, does("pay")), inOrder(book, does("pay"))), "ended")
  assert.deepStrictEqual(log, ["book", "cancel"])
})

law("`patched` is false if the workflow already awaits the next item, in an external queue", function* ({ log }) {
  const queue = DurableQueue.make({ name: "Far", payload: {}, idempotencyKey: () => "bill" })
  const externalQueue = Layer.provide(PersistedQueue.layer, PersistedQueue.layerStoreMemory)
  const old = Effect.race(Effect.provide(DurableQueue.process(queue, {}), externalQueue), signal("go"))
  assert.strictEqual(yield* afterDeploy(old, inOrder(patchedMail(log, { item: "bill" }), old)), "ended")
  assert.deepStrictEqual(log, [])
})

law("a patch taken in a completed compensation does not stall the next compensation", function* ({ does }) {
  const book = (name: string, first: WorkflowCode) =>
    Workflow.withCompensation(does(name), () => Effect.orDie(inOrder(first, sleep("nap", 10))))
  const code = inOrder(
    book("hotel", signal("go")),
    book("flight", patched("new", { before: { sleep: "nap" } })),
    failingStep
  )
  assert.strictEqual(yield* afterDeploy(code, code), "ended")
})

law("after a rollback, old code still runs the steps that are not in a patch's `before`", function* ({ log, does }) {
  const old = inOrder(signal("go"), does("pack"), does("pay"))
  yield* afterDeploy(inOrder(patched("check", { before: { step: "pay" } }), old), old)
  assert.deepStrictEqual(log, ["pack"])
})

// After a child, the check for missing patches hashes a key, which is asynchronous. If the run stored the sleep
// meanwhile, the sleep would count as started, and old code would continue.
law("old code stalls at a sleep that a taken patch guards, even right after a child", function* ({ log, does }) {
  const [first, rest] = [(yield* startConsumers([])).child("first"), inOrder(sleep("nap", 10), does("pay"))]
  yield* afterDeploy(inOrder(first, patched("check", { before: { sleep: "nap" } }), signal("go")), inOrder(first, rest))
  assert.deepStrictEqual(log, [])
})
