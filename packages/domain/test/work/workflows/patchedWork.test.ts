/**
 * Tests `WeftWorkflow.patched` with children and queued items, which `before` names by their keys, and after a
 * rollback. A patch is taken once it has returned true. Old code without it must then stall before the work in
 * `before`. The helpers are in `laws.ts`.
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
    law(`a step before the ${kind} ${prefix}KEY runs only in later iterations`, function* ({ log, does }) {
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

  law(`a key that an earlier ${kind} shares is refused, and NAME/KEY is accepted`, function* ({ log, does }) {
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

/** Each of these logs "pay". */
const payouts: Record<string, readonly [Next, (pay: Code, others: Others) => Code]> = {
  "a step": [{ step: "pay" }, (pay) => pay],
  "a step inside a step": [{ step: "pay" }, (pay) => step("outer", pay)],
  "a retried step": [{ step: "pay" }, (pay) => Activity.retry(pay, { times: 1 })],
  "a sleep": [{ sleep: "nap" }, (pay) => all(sleep("nap", 2_000), pay)],
  "a signal": [{ signal: "verdict 2" }, (pay) => all(signal("verdict 2"), pay)],
  "a race": [{ race: "race" }, (pay) => race(pay)],
  "a child": [{ child: "pay" }, (_, { child }) => child("pay")],
  "a detached child": [{ child: "pay" }, (_, { detached }) => detached("pay")],
  "a child of a transaction": [{ child: "pay" }, (_, { detached }) => transactional("starts", detached("pay"))],
  "an item": [{ item: "pay" }, (_, { item }) => item("pay")]
}

const approval = (before: Next) => Effect.when(signal("verdict"), patched("verdict", { before }))

for (const [what, [before, payout]] of Object.entries(payouts))
  law(`after a rollback, old code does not begin ${what} that follows a taken patch`, function* ({ log, does }) {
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

law("an old worker leaves the execution to a new one, whose new step fails it", function* ({ log, does, elsewhere }) {
  const refusal = Effect.when(all(signal("verdict"), fails), patched("verdict", { before: { step: "pay" } }))
  const [old, next] = [yield* scenario(() => does("pay")), yield* scenario(() => all(refusal, does("pay")))]
  const { stop } = yield* next.work
  yield* Effect.all([next.start, aWhile, stop, old.work, old.send("verdict"), Effect.sleep("100 seconds")])
  yield* Effect.all([elsewhere(next.work), aWhile])
  assert.deepStrictEqual([log, yield* next.state], [[], "ended"])
})

law("after a stop in a replacement step, old code does not run the replaced step", function* ({ log, does, slow }) {
  const charge = Effect.flatMap(patched("B", { before: { step: "A" } }), (isNew) => (isNew ? slow("B") : does("A")))
  const [old, next] = [yield* scenario(() => does("A")), yield* scenario(() => charge)]
  const { stop } = yield* next.work
  yield* Effect.all([next.start, Effect.sleep(500), stop])
  const rollback = yield* old.work
  yield* Effect.all([aLongWhile, rollback.stop, next.work, next.result])
  assert.deepStrictEqual(log, ["B begins", "B begins", "B"])
})

/** Runs `first` until it waits, and then `second` with the signal "go". Returns the state of the execution. */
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

law("old code continues if what follows the patch has begun", function* ({ log, does }) {
  const old = all(does("pay"), signal("go"), does("ship"))
  assert.strictEqual(yield* afterDeploy(all(mail(log, { step: "pay" }), old), old), "ended")
  assert.deepStrictEqual(log, ["mail", "pay", "ship"])
})

law("a skipped patch does not stall old code", function* ({ log, does }) {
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

law("code that calls `patched` needs no step with the patch's name", function* ({ does }) {
  const code = all(patched("second version", { before: { step: "pay" } }), signal("go"), does("pay"))
  assert.strictEqual(yield* afterDeploy(code, code), "ended")
})

for (const kind of ["step", "child", "item"] as const)
  law(`the patch can be removed, if the new ${kind} keeps its name`, function* ({ log, does }) {
    const added = { ...(yield* others(log)), step: does }[kind]("mail")
    const rest = all(added, signal("go"), does("pay"))
    assert.strictEqual(yield* afterDeploy(all(patched("mail", { before: { step: "pay" } }), rest), rest), "ended")
    assert.deepStrictEqual(log, ["mail", "pay"])
  })

law("a release that has only the later of two patches stalls at the earlier", function* ({ log, does }) {
  const first = all(mail(log, { step: "pay" }), does("pay"))
  const check = patched("check", { before: { step: ["mail", "pay"] } })
  yield* afterDeploy(all(check, patched("mail", { before: { step: "pay" } }), signal("go")), first)
  assert.deepStrictEqual(log, [])
})

for (const [what, around] of [
  ["step", (self: Code) => step("outer", self)],
  ["race", race]
] as const) {
  law(`a patch inside a ${what} that has ended does not stall the code that has it`, function* ({ log, does }) {
    const code = all(around(mail(log, { step: "pay" })), signal("go"), does("pay"))
    assert.strictEqual(yield* afterDeploy(code, code), "ended")
  })

  law(`a patch inside a ${what} stalls old code there`, function* ({ log, does }) {
    yield* afterDeploy(around(all(mail(log, { step: "pay" }), signal("go"))), around(all(signal("go"), does("pay"))))
    assert.deepStrictEqual(log, ["mail"])
  })
}

law("old code can end an interrupted execution", function* ({ log, does, undone }) {
  const [book, pay] = [undone(does("book"), "cancel"), does("pay")]
  assert.strictEqual(
    yield* afterDeploy(all(book, approval({ step: "pay" }), pay), all(book, pay), "interrupt"),
    "ended"
  )
  assert.deepStrictEqual(log, ["book", "cancel"])
})

law("an interrupt does not let a step of old code pass the patch", function* ({ log, does, undone }) {
  const [book, pay] = [undone(does("book"), "cancel"), does("pay")]
  const slowly = step("outer", all(aWhile, pay))
  const next = all(book, patched("check", { before: { step: "pay" } }), step("outer", Effect.never))
  const [old, app] = [yield* scenario(() => all(book, slowly)), yield* scenario(() => next)]
  const { stop } = yield* app.work
  yield* Effect.all([app.start, aWhile, stop, app.interrupt, old.work, aLongWhile])
  assert.deepStrictEqual(log, ["book"])
})

law("old code can finish the compensation that a failed new step has begun", function* ({ log, does }) {
  const book = Workflow.withCompensation(does("book"), () => Effect.orDie(all(signal("go"), does("cancel"))))
  const refusal = Effect.when(fails, patched("fails", { before: { step: "pay" } }))
  assert.strictEqual(yield* afterDeploy(all(book, refusal, does("pay")), all(book, does("pay"))), "ended")
  assert.deepStrictEqual(log, ["book", "cancel"])
})

law("an item in another store counts as begun once the workflow waits for it", function* ({ log }) {
  const queue = DurableQueue.make({ name: "Far", payload: {}, idempotencyKey: () => "bill" })
  const far = Layer.provide(PersistedQueue.layer, PersistedQueue.layerStoreMemory)
  const old = Effect.race(Effect.provide(DurableQueue.process(queue, {}), far), signal("go"))
  assert.strictEqual(yield* afterDeploy(old, all(mail(log, { item: "bill" }), old)), "ended")
  assert.deepStrictEqual(log, [])
})

law("a patch in a compensation that is done does not stall the next compensation", function* ({ does }) {
  const book = (name: string, first: Code) =>
    Workflow.withCompensation(does(name), () => Effect.orDie(all(first, sleep("nap", 10))))
  const code = all(book("hotel", signal("go")), book("flight", patched("new", { before: { sleep: "nap" } })), fails)
  assert.strictEqual(yield* afterDeploy(code, code), "ended")
})

law("old code does the work that a taken patch does not name", function* ({ log, does }) {
  const old = all(signal("go"), does("pack"), does("pay"))
  yield* afterDeploy(all(patched("check", { before: { step: "pay" } }), old), old)
  assert.deepStrictEqual(log, ["pack"])
})

// After a child, the check hashes a key. The run may commit meanwhile, and a stored sleep would count as begun.
law("old code stores nothing of the sleep at which it stalls", function* ({ log, does }) {
  const [first, rest] = [(yield* others([])).child("first"), all(sleep("nap", 10), does("pay"))]
  yield* afterDeploy(all(first, patched("check", { before: { sleep: "nap" } }), signal("go")), all(first, rest))
  assert.deepStrictEqual(log, [])
})
