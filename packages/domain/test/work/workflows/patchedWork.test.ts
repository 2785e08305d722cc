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
import { logged, race, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { all, aWhile, type Code, fails, law } from "./laws.ts"

const { patched } = WeftWorkflow
const aLongWhile = Effect.sleep("8 seconds")

/** Starts the workers of a child workflow and of a queue with this name. Both log the keys that they get. */
const others = Effect.fnUntraced(function* (log: Array<string>, name = "Invoice") {
  const note = (key: string) => Effect.sync(() => void log.push(key))
  const { work, workflow } = yield* scenario(note, { workflow: name })
  const queue = DurableQueue.make({ name, payload: { key: Schema.String }, idempotencyKey: ({ key }) => key })
  const services = [WeftWorkflow.layer(), Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore())] as const
  const context = yield* Layer.build(Layer.mergeAll(...services))
  yield* Effect.provide(Layer.build(DurableQueue.worker(queue, ({ key }) => note(key))), context)
  yield* work
  const factory = yield* Effect.provide(PersistedQueue.PersistedQueueFactory, context)
  return {
    child: (key: string): Code => workflow.execute({ key }),
    detached: (key: string) => workflow.execute({ key }, { discard: true, detached: true }),
    item: (key: string): Code =>
      Effect.provideService(DurableQueue.process(queue, { key }), PersistedQueue.PersistedQueueFactory, factory)
  }
})

for (const kind of ["child", "item"] as const) {
  for (const prefix of ["", "Invoice/"])
    law(`a patch added to a loop before ${kind} ${prefix}KEY skips started iterations`, function* ({ log, does }) {
      const bill = (yield* others([]))[kind]
      let isNew = false
      const month = (i: number) => {
        const mail = Effect.when(does(`mail ${i}`), patched(`mail ${i}`, { before: { [kind]: `${prefix}bill/${i}` } }))
        return all(isNew ? mail : Effect.void, bill(`bill/${i}`), sleep(`month ${i}`, 10_000))
      }
      const app = yield* scenario(() => Effect.forEach([1, 2, 3], month, { discard: true }))
      yield* Effect.all([app.work, app.start, Effect.sleep(15_000)])
      isNew = true
      yield* app.result
      assert.deepStrictEqual(log, ["mail 3"])
    })

  law(`patched() rejects an ambiguous ${kind} key, and accepts it as NAME/KEY`, function* ({ log, does }) {
    const [pay, ship] = [(yield* others(log, "Payment"))[kind], (yield* others(log, "Shipping"))[kind]]
    let name = "A17"
    const check = Effect.suspend(() => Effect.when(does("check"), patched("check", { before: { [kind]: name } })))
    const app = yield* scenario(() => all(pay("A17"), check, ship("A17")))
    yield* Effect.all([app.work, app.start, aWhile])
    assert.include((yield* app.job)!.failure, '"NAME/A17"')
    name = "Shipping/A17"
    yield* Effect.all([app.resume, app.result])
    assert.deepStrictEqual(log, ["A17", "check", "A17"])
  })
}

type Others = Effect.Success<ReturnType<typeof others>>

/** Each kind of work that can follow a patch, with the `before` that names it. Each logs "pay" when it runs. */
const payouts: Record<string, readonly [Next, (pay: Code, others: Others) => Code]> = {
  "a step": [{ step: "pay" }, (pay) => pay],
  "a step inside a step": [{ step: "pay" }, (pay) => step("outer", pay)],
  "a retried step": [{ step: "pay" }, (pay) => Activity.retry(pay, { times: 1 })],
  "a sleep": [{ sleep: "nap" }, (pay) => all(sleep("nap", 2_000), pay)],
  "a signal": [{ signal: "verdict 2" }, (pay) => all(signal("verdict 2"), pay)],
  "a race": [{ race: "race" }, (pay) => race(pay)],
  "a child": [{ child: "pay" }, (_, { child }) => child("pay")],
  "a detached child": [{ child: "pay" }, (_, { detached }) => detached("pay")],
  "a child started in a transaction": [{ child: "pay" }, (_, { detached }) => transactional("starts", detached("pay"))],
  "an item": [{ item: "pay" }, (_, { item }) => item("pay")]
}

const approval = (before: Next) => Effect.when(signal("verdict"), patched("verdict", { before }))

for (const [what, [before, payout]] of Object.entries(payouts))
  law(`after a rollback, old code stalls before ${what} that a taken patch guards`, function* ({ log, does }) {
    const old = payout(does("pay"), yield* others(log))
    let code = all(approval(before), old)
    const app = yield* scenario(() => code)
    yield* Effect.all([app.work, app.start, app.send("verdict 2"), aWhile])
    code = old
    yield* Effect.all([app.send("verdict"), aLongWhile])
    assert.deepStrictEqual(log, [])
    assert.include((yield* app.job)!.failure, 'without the patch "verdict"')
    code = all(approval(before), old)
    yield* Effect.all([app.resume, app.result, aWhile])
    assert.deepStrictEqual(log, ["pay"])
  })

law("an old worker stalls on a taken patch, and a new worker takes over", function* ({ log, does, elsewhere }) {
  const refusal = Effect.when(all(signal("verdict"), fails), patched("verdict", { before: { step: "pay" } }))
  const [old, next] = [yield* scenario(() => does("pay")), yield* scenario(() => all(refusal, does("pay")))]
  const { stop } = yield* next.work
  yield* Effect.all([next.start, aWhile, stop, old.work, old.send("verdict"), Effect.sleep("100 seconds")])
  yield* Effect.all([elsewhere(next.work), aWhile])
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
const afterDeploy = Effect.fnUntraced(function* (first: Code, second: Code, outcome: "go" | "interrupt" = "go") {
  let code = first
  const app = yield* scenario(() => code)
  yield* Effect.all([app.work, app.start, aWhile])
  code = second
  yield* Effect.all([outcome === "go" ? app.send("go") : app.interrupt, aLongWhile])
  return yield* app.state
})

const mail = (log: Array<string>, before: Next) =>
  Effect.asVoid(Effect.when(logged(log, "mail"), patched("mail", { before })))

law("after a rollback, old code continues if the step in `before` has already started", function* ({ log, does }) {
  const old = all(does("pay"), signal("go"), does("ship"))
  assert.strictEqual(yield* afterDeploy(all(mail(log, { step: "pay" }), old), old), "ended")
  assert.deepStrictEqual(log, ["mail", "pay", "ship"])
})

law("after a rollback, old code continues if `patched` had returned false", function* ({ log, does }) {
  const old = all(does("book"), signal("go"), signal("end"), does("pay"))
  let code = old
  const app = yield* scenario(() => code)
  yield* Effect.all([app.work, app.start, aWhile])
  code = all(mail(log, { step: ["book", "pay"] }), old)
  yield* Effect.all([app.send("go"), aWhile])
  code = old
  yield* Effect.all([app.send("end"), app.result])
  assert.deepStrictEqual(log, ["book", "pay"])
})

law("a patch whose name matches no step does not stall the code that calls `patched`", function* ({ does }) {
  const code = all(patched("second version", { before: { step: "pay" } }), signal("go"), does("pay"))
  assert.strictEqual(yield* afterDeploy(code, code), "ended")
})

for (const kind of ["step", "child", "item"] as const)
  law(`a deploy can drop patched() if it keeps the new ${kind} under the patch's name`, function* ({ log, does }) {
    const added = { ...(yield* others(log)), step: does }[kind]("mail")
    const rest = all(added, signal("go"), does("pay"))
    assert.strictEqual(yield* afterDeploy(all(patched("mail", { before: { step: "pay" } }), rest), rest), "ended")
    assert.deepStrictEqual(log, ["mail", "pay"])
  })

law("code that has only the second of two taken patches stalls before its new step", function* ({ log, does }) {
  const first = all(mail(log, { step: "pay" }), does("pay"))
  const check = patched("check", { before: { step: ["mail", "pay"] } })
  yield* afterDeploy(all(check, patched("mail", { before: { step: "pay" } }), signal("go")), first)
  assert.deepStrictEqual(log, [])
})

for (const [what, around] of [
  ["step", (self: Code) => step("outer", self)],
  ["race", race]
] as const) {
  law(`a replay that skips a completed ${what} does not stall on the patch inside it`, function* ({ log, does }) {
    const code = all(around(mail(log, { step: "pay" })), signal("go"), does("pay"))
    assert.strictEqual(yield* afterDeploy(code, code), "ended")
  })

  law(`old code stalls inside a ${what} if it lacks a patch that was taken there`, function* ({ log, does }) {
    yield* afterDeploy(around(all(mail(log, { step: "pay" }), signal("go"))), around(all(signal("go"), does("pay"))))
    assert.deepStrictEqual(log, ["mail"])
  })
}

law("old code can compensate an interrupted execution that has taken a patch", function* ({ log, does, undone }) {
  const [book, pay] = [undone(does("book"), "cancel"), does("pay")]
  assert.strictEqual(
    yield* afterDeploy(all(book, approval({ step: "pay" }), pay), all(book, pay), "interrupt"),
    "ended"
  )
  assert.deepStrictEqual(log, ["book", "cancel"])
})

law("even after an interrupt, old code starts no step that a taken patch guards", function* ({ log, does, undone }) {
  const [book, pay] = [undone(does("book"), "cancel"), does("pay")]
  const slowly = step("outer", all(aWhile, pay))
  const next = all(book, patched("check", { before: { step: "pay" } }), step("outer", Effect.never))
  const [old, app] = [yield* scenario(() => all(book, slowly)), yield* scenario(() => next)]
  const { stop } = yield* app.work
  yield* Effect.all([app.start, aWhile, stop, app.interrupt, old.work, aLongWhile])
  assert.deepStrictEqual(log, ["book"])
})

law("after a patched step has failed, old code can finish the compensations", function* ({ log, does }) {
  const book = Workflow.withCompensation(does("book"), () => Effect.orDie(all(signal("go"), does("cancel"))))
  const refusal = Effect.when(fails, patched("fails", { before: { step: "pay" } }))
  assert.strictEqual(yield* afterDeploy(all(book, refusal, does("pay")), all(book, does("pay"))), "ended")
  assert.deepStrictEqual(log, ["book", "cancel"])
})

law("`patched` is false if the workflow already awaits the next item, in an external queue", function* ({ log }) {
  const queue = DurableQueue.make({ name: "Far", payload: {}, idempotencyKey: () => "bill" })
  const far = Layer.provide(PersistedQueue.layer, PersistedQueue.layerStoreMemory)
  const old = Effect.race(Effect.provide(DurableQueue.process(queue, {}), far), signal("go"))
  assert.strictEqual(yield* afterDeploy(old, all(mail(log, { item: "bill" }), old)), "ended")
  assert.deepStrictEqual(log, [])
})

law("a patch taken in a completed compensation does not stall the next compensation", function* ({ does }) {
  const book = (name: string, first: Code) =>
    Workflow.withCompensation(does(name), () => Effect.orDie(all(first, sleep("nap", 10))))
  const code = all(book("hotel", signal("go")), book("flight", patched("new", { before: { sleep: "nap" } })), fails)
  assert.strictEqual(yield* afterDeploy(code, code), "ended")
})

law("after a rollback, old code still runs the steps that are not in a patch's `before`", function* ({ log, does }) {
  const old = all(signal("go"), does("pack"), does("pay"))
  yield* afterDeploy(all(patched("check", { before: { step: "pay" } }), old), old)
  assert.deepStrictEqual(log, ["pack"])
})

// After a child, the check for missing patches hashes a key, which is asynchronous. If the run stored the sleep
// meanwhile, the sleep would count as started, and old code would continue.
law("old code stalls at a sleep that a taken patch guards, even right after a child", function* ({ log, does }) {
  const [first, rest] = [(yield* others([])).child("first"), all(sleep("nap", 10), does("pay"))]
  yield* afterDeploy(all(first, patched("check", { before: { sleep: "nap" } }), signal("go")), all(first, rest))
  assert.deepStrictEqual(log, [])
})
