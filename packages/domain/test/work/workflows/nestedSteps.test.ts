/**
 * Tests steps (activities) inside other steps and races. A nested step keeps its own transaction and Schemas. Its name
 * must stay unique in the execution, also when a replay skips the step around it. A step waits for data by `Tx.check`.
 * The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Cause, Effect, Schema } from "effect"
import { ClusterSchema } from "effect/cluster"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { storeError } from "../../../src/backend/errors.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { race, scenario, signal, sleep, step, workflowNamed } from "../../support/workflows/support.ts"
import { inOrder, wait3s, inParallel, type WorkflowCode, law } from "./laws.ts"

const [wallet, invoiced] = [DCounter.make("wallet"), DCounter.make("invoiced")]
const balances = Effect.all([wallet.get, invoiced.get])

/** Only its annotation makes this step a transaction. */
const atomic = (name: string, code: WorkflowCode) => step(name, code).annotate(ClusterSchema.WithTransaction, true)
/** Adds a fallback, which writes an invoice if `pay` fails. */
const orInvoice = (pay: WorkflowCode) => Effect.catchCause(pay, () => atomic("invoice", invoiced.add(30)))
const namedRace = (name: string, code: WorkflowCode) =>
  DurableDeferred.raceAll({ name, success: Schema.Any, error: Schema.Any, effects: [code] })

const overdraws = inOrder(wallet.add(-30), Effect.fail("overdrawn"))
const debits: Record<string, WorkflowCode> = {
  fails: atomic("debit", overdraws),
  "fails under Transact": step("debit", overdraws).annotate(WeftWorkflow.Transact, Tx.transact),
  "returns an invalid value": Activity.make({
    name: "debit",
    success: Schema.Int,
    execute: Effect.as(Effect.orDie(wallet.add(-30)), 0.5)
  }).annotate(ClusterSchema.WithTransaction, true)
}

for (const [where, outer] of Object.entries({ "a plain step": step, "a transactional step": atomic })) {
  for (const [how, debit] of Object.entries(debits))
    law(`in ${where}, a transactional step that ${how} writes nothing`, function* () {
      const app = yield* scenario(() => outer("pay", orInvoice(debit)))
      yield* Effect.all([app.work, app.result])
      assert.deepStrictEqual(yield* balances, [0, 30])
    })

  law(`in ${where}, a nested step has its own scope and Schemas`, function* ({ log, note }) {
    const [Id, value] = [Schema.Struct({ id: Schema.Int }), { id: 1, extra: 2 }]
    const load = Activity.make({
      name: "load",
      success: Id,
      execute: Effect.as(
        Effect.addFinalizer(() => note("closed")),
        value
      )
    })
    const fail = Activity.make({ name: "fail", error: Id, execute: Effect.fail(value) })
    const noteResult = (code: WorkflowCode) => Effect.flatMap(code, (result) => note(JSON.stringify(result)))
    const app = yield* scenario(() => outer("outer", inOrder(noteResult(load), noteResult(Effect.flip(fail)))))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["closed", '{"id":1}', '{"id":1}'])
  })

  law(`in ${where}, a store outage in a nested step is retried, and runs no fallback`, function* () {
    let outages = 1
    const away = storeError(new StoreError.Unavailable({ message: "away" }))
    const debit = Effect.suspend(() => (outages-- > 0 ? Effect.fail(away) : wallet.add(-30)))
    const app = yield* scenario(() => outer("pay", orInvoice(atomic("debit", debit))))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(yield* balances, [-30, 0])
  })

  law(`in ${where}, a step waits for data although a library wraps its Tx.retry in an error`, function* () {
    const funded = Effect.flatMap(wallet.get, (left) => Tx.check(left > 0))
    const inOwnFiber = inParallel(funded, invoiced.get)
    const execute = Effect.catchDefect(inOwnFiber, (cause) => Effect.fail(new Cause.UnknownError(cause)))
    const app = yield* scenario(() => outer("pay", atomic("outer", step("check", execute))))
    yield* inOrder(app.work, app.start, wait3s)
    assert.strictEqual(yield* app.state, "suspended")
    yield* inOrder(wallet.add(1), app.result)
  })

  law(`in ${where}, a defect runs no fallback without CaptureDefects`, function* () {
    let debit: WorkflowCode = Effect.die("bug")
    const app = yield* scenario(() => outer("pay", orInvoice(atomic("debit", debit))), { escapes: true })
    yield* inOrder(app.work, app.start, wait3s)
    debit = wallet.add(-30)
    yield* app.result
    assert.deepStrictEqual(yield* balances, [-30, 0])
  })

  law(`in ${where}, two parallel steps wait for funds, and both debit one counter`, function* () {
    const debit = Effect.flatMap(wallet.addAndGet(-30), (left) => Tx.check(left >= 0))
    const app = yield* scenario(() => outer("pay", inParallel(atomic("a", debit), atomic("b", debit))))
    yield* Effect.all([app.work, app.start, wait3s, wallet.add(70), app.result])
    assert.strictEqual(yield* wallet.get, 10)
  })
}

for (const [what, work] of Object.entries({
  "a step": atomic("debit", wallet.add(-30)),
  "a child": workflowNamed("Child").execute({ key: "a" }, { discard: true, detached: true })
}))
  law(`withCompensation of ${what} inside a transactional step is refused after a wait`, function* ({ log, undone }) {
    const funded = Effect.flatMap(wallet.get, (left) => Tx.check(left > 0))
    let code: WorkflowCode = atomic("pay", inOrder(funded, orInvoice(undone(work, "refund"))))
    const app = yield* scenario(() => inOrder(code, Effect.fail("no")))
    yield* Effect.all([app.work, app.start, wait3s, wallet.add(30), wait3s])
    assert.match((yield* app.job)!.failure!, /Move withCompensation out/)
    assert.deepStrictEqual(yield* balances, [30, 0])
    code = undone(atomic("pay", work), "refund")
    yield* Effect.all([app.resume, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["refund"])
  })

law("races with the same name in transactional steps each get their own winner", function* () {
  const bill = (i: number) => Effect.tap(atomic(`bill ${i}`, race(Effect.succeed(i))), sleep(`nap ${i}`, 1_500))
  const app = yield* scenario(() => Effect.all([bill(1), bill(2), race(Effect.succeed(3))]))
  yield* app.work
  assert.deepStrictEqual(yield* app.result, [1, 2, 3])
})

law("a race in Tx.transact is a defect, unless the transaction is in a step", function* () {
  const read = Tx.transact(race(wallet.get))
  const app = yield* scenario(() =>
    Effect.all([Effect.catchDefect(read, (error) => Effect.succeed(String(error))), step("read", read)])
  )
  yield* app.work
  assert.match(String(yield* app.result), /Put the transaction into an Activity,0$/)
})

const wrappers: Record<string, (name: string, code: WorkflowCode) => WorkflowCode> = {
  "a step": step,
  "a race": namedRace,
  "a race in a step": (name, code) => step(name, namedRace(name, code)),
  "a step that loses a race": (name, code) =>
    Effect.raceFirst(step(name, inOrder(code, signal("never"))), sleep(name, 70_000))
}
const waits: Record<string, (name: string) => WorkflowCode> = {
  step: (name) => step(name, Effect.void),
  race: (name) => namedRace(name, Effect.void),
  sleep: (name) => sleep(name, 61_000)
}
for (const [where, wrap] of Object.entries(wrappers))
  for (const [kind, wait] of Object.entries(waits))
    law(`reusing the name of a ${kind} in ${where} is refused after a replay`, function* ({ does, log }) {
      let second = "charge"
      const month = (i: number, name: string) =>
        inOrder(wrap(`month ${i}`, inOrder(wait(name), does(`book ${i}`))), sleep(`nap ${i}`, 1_500))
      const app = yield* scenario(() => inOrder(month(1, "charge"), month(2, second)))
      yield* Effect.all([app.work, app.start, Effect.sleep(75_000)])
      assert.include((yield* app.job)?.failure, `the ${kind} "charge" twice`)
      assert.deepStrictEqual(log, ["book 1"])
      second = "charge 2"
      yield* Effect.all([app.resume, app.result])
      assert.deepStrictEqual(log, ["book 1", "book 2"])
    })

law("reusing a nested step's name is refused while its outer step is suspended", function* ({ does, log }) {
  const later = inOrder(sleep("nap", 1_500), does("charge"), does("ship"))
  const app = yield* scenario(() => inParallel(step("bill", inOrder(does("charge"), signal("go"))), later))
  yield* Effect.all([app.work, app.start, wait3s])
  assert.deepStrictEqual([yield* app.state, log], ["failed", ["charge"]])
})

law("a timer that has lost one race can still fire in another branch's race", function* () {
  const limit = sleep("limit", 4_000)
  const first = Effect.raceFirst(limit, sleep("a", 1_500))
  const app = yield* scenario(() =>
    inOrder(inParallel(race(inOrder(sleep("b", 3_000), limit)), inOrder(sleep("c", 1), first)), sleep("rest", 1_500))
  )
  yield* Effect.all([app.work, app.result])
})

law("compensations may share the names of their nested steps across a replay", function* ({ does, log }) {
  const undo = () => Effect.orDie(inOrder(step("undo", does("mail")), sleep("nap", 1_500)))
  const book = (name: string) => Workflow.withCompensation(step(name, Effect.void), undo)
  const app = yield* scenario(() => inOrder(step("greet", does("mail")), book("a"), book("b"), Effect.fail("no")))
  yield* Effect.all([app.work, Effect.flip(app.result)])
  assert.deepStrictEqual(log, ["mail", "mail", "mail"])
})
