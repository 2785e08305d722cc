/**
 * Tests child workflows that start again with the same idempotency key and a changed payload (input). Such a child must
 * never reuse the step results or signals of its old payload. If it has results, the start is refused: the parent halts
 * with an error until an operator resumes it. `anew` removes and restarts the parent, `keep` resumes it with
 * `keepPayload`, which reuses the child's old payload, and `isRefused` asserts the refusal. The other helpers are in
 * `laws.ts`.
 */
import { assert, it as test } from "@effect/vitest"
import { Context, DateTime, Effect, Equal, Hash, Layer, Schema, SchemaGetter, SchemaTransformation } from "effect"
import { DurableDeferred, Workflow } from "effect/workflow"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as Payload from "../../../src/work/workflows/stored/Payload.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, sleep, step, transactional } from "../../support/workflows/support.ts"
import { inOrder, wait3s, inParallel, type WorkflowCode, failingStep, law } from "./laws.ts"

class Vault extends Context.Service<Vault, { iv: number }>()("Vault") {}
const withVault = Effect.provideService(Vault, { iv: 0 })

/** A codec that needs a service, decodes asynchronously, and encodes to different JSON each time. */
const Encrypted = Schema.String.pipe(
  Schema.decodeTo(Schema.Int, {
    decode: SchemaGetter.transformEffect((text) => Vault.use(() => Effect.as(Effect.sleep(1), parseInt(text)))),
    encode: SchemaGetter.transformEffect((value) => Vault.useSync((vault) => `${value} ${vault.iv++}`))
  })
)

const Salary = Workflow.make("Salary", { payload: { cents: Encrypted }, error: Schema.Any, idempotencyKey: () => "a" })
const approved = DurableDeferred.make("approved")
const approval = DurableDeferred.await(approved)
const salary = (cents: number) => withVault(Salary.execute({ cents }))
const startSalary = (cents: number, detached = false) =>
  withVault(Salary.execute({ cents }, { discard: true, detached }))

const startPayroll = Effect.fnUntraced(function* (
  parent: () => WorkflowCode,
  child: (cents: number) => WorkflowCode,
  halts = false
) {
  const app = yield* scenario(parent, { halts })
  const executionId = yield* Salary.executionId({ cents: 0 })
  const token = DurableDeferred.tokenFromExecutionId(approved, { workflow: Salary, executionId })
  yield* inOrder(
    app.call(withVault(Layer.build(Salary.toLayer(({ cents }) => inOrder(child(cents)))))),
    app.work,
    app.start,
    wait3s
  )
  return {
    ...app,
    anew: inOrder(app.call(WeftWorkflow.remove(app.workflow, app.id)), app.start, wait3s),
    approve: inOrder(app.call(DurableDeferred.succeed(approved, { token, value: undefined })), wait3s),
    keep: inOrder(app.call(WeftWorkflow.resume(app.workflow, app.id, { keepPayload: true })), wait3s),
    removeChild: app.call(WeftWorkflow.remove(Salary, executionId)),
    isRefused: Effect.map(app.job, (job) => {
      assert.strictEqual(job?.state, "dead")
      assert.match(job!.failure!, new RegExp(`"cents" differs.*step "tax".*weft workflow remove Salary ${executionId}`))
    })
  }
})

/** Deducts a tax, and pays the rest. The first payment fails. */
const taxed = (log: Array<string>) => {
  let attempts = 0
  const pay = (net: number) => (attempts++ === 0 ? Effect.fail("no") : Effect.sync(() => log.push(`pay ${net}`)))
  return (cents: number) =>
    Effect.flatMap(step("tax", Effect.succeed(cents * 0.8)), (net) =>
      step(
        "pay",
        Effect.suspend(() => pay(net))
      )
    )
}

const starts: Record<string, (cents: number) => WorkflowCode> = {
  "awaited directly": salary,
  "awaited in a step": (cents) => step("outer", salary(cents)),
  "not awaited": (cents) => inOrder(startSalary(cents), sleep("rest", 2_000)),
  "started in a transaction": (cents) => inOrder(transactional("starts", startSalary(cents)), sleep("rest", 2_000))
}
for (const [how, start] of Object.entries(starts))
  law(`a changed payload halts the parent until its child (${how}) is removed`, function* ({ does, log, undone }) {
    let code = start(100_000)
    const app = yield* startPayroll(() => code, taxed(log))
    code = inOrder(
      undone(does("fee"), "refund"),
      Effect.catchCause(start(1_000), () => does("handler"))
    )
    yield* inOrder(app.anew, app.isRefused, app.resume, wait3s, app.isRefused)
    yield* inOrder(app.removeChild, app.resume, app.result)
    assert.deepStrictEqual(log, ["fee", "pay 800"])
  })

for (const [how, start] of Object.entries(starts))
  law(`keepPayload resumes a parent whose child (${how}) has a changed payload`, function* ({ log }) {
    let cents = 100
    const app = yield* startPayroll(() => start(cents), taxed(log))
    cents = 200
    yield* inOrder(app.anew, app.isRefused, app.keep, app.result)
    assert.deepStrictEqual(log, ["pay 80"])
  })

law("a parent whose child is refused finishes its step, and can be interrupted", function* ({ log, slow, undone }) {
  let code: WorkflowCode = salary(100)
  const app = yield* startPayroll(() => code, taxed(log))
  code = inParallel(undone(slow("fee"), "refund"), inOrder(sleep("nap", 100), undone(salary(200), "recall")))
  yield* inOrder(app.anew, wait3s, app.isRefused, app.interrupt, Effect.exit(app.result))
  assert.deepStrictEqual(log, ["fee begins", "fee", "refund"])
})

for (const advice of ["the old payload", "a removal"])
  law(`a resume that changes a child's payload is refused, but works with ${advice}`, function* ({ log }) {
    let cents = 100
    const app = yield* startPayroll(() => salary(cents), taxed(log), true)
    assert.include((yield* Effect.flip(app.removeChild)).message, "has not ended")
    cents = 200
    yield* inOrder(app.resume, wait3s, app.isRefused)
    if (advice === "a removal") yield* app.removeChild
    else cents = 100
    yield* inOrder(app.resume, app.result)
    assert.deepStrictEqual(log, [`pay ${cents * 0.8}`])
  })

law("an interrupted child with a completed step refuses a detached start with a new payload", function* ({ does }) {
  const app = yield* startPayroll(
    () => inOrder(Effect.race(salary(1), sleep("limit", 500)), sleep("rest", 4_000), startSalary(2, true)),
    () => inOrder(does("tax"), approval)
  )
  yield* inOrder(Effect.flip(app.removeChild), wait3s, app.isRefused)
})

for (const by of ["its parent", "itself"])
  for (const second of [100, 90_000])
    law(
      `a child compensated by ${by} keeps its signal only if restarted with the same payload: 100, then ${second}`,
      function* ({ does, log, undone }) {
        let [cents, rest]: [number, WorkflowCode] = [100, Effect.fail("no")]
        const undoing = (who: string, self: WorkflowCode) => (who === by ? inOrder(undone(self, "refund"), rest) : self)
        const app = yield* startPayroll(
          () => undoing("its parent", salary(cents)),
          (amount) => inOrder(approval, undoing("itself", does(`pay ${amount}`)))
        )
        yield* app.approve
        cents = second
        rest = Effect.void
        yield* app.anew
        assert.lengthOf(log, second === 100 ? 3 : 2)
        yield* inOrder(app.approve, app.result)
        assert.deepStrictEqual(log, ["pay 100", "refund", `pay ${second}`])
      }
    )

law("an interrupted child that ran no step accepts a new payload, and drops old signals", function* ({ does, log }) {
  const app = yield* startPayroll(
    () => inOrder(Effect.race(salary(1), sleep("limit", 500)), sleep("rest", 4_000), salary(2)),
    (cents) => inOrder(sleep("nap", 10), approval, does(`pay ${cents}`))
  )
  yield* app.approve
  assert.deepStrictEqual(log, [])
  yield* inOrder(app.approve, app.result)
  assert.deepStrictEqual(log, ["pay 2"])
})

law("a compensated child reruns its steps, even if its restart was first aborted", function* ({ log, note, undone }) {
  let code = inOrder(undone(salary(100), "refund"), Effect.fail("no"))
  const app = yield* startPayroll(
    () => code,
    (cents) => step("pay", note(`pay ${cents}`))
  )
  const [runs, id] = [executions.queue("Salary"), yield* Salary.executionId({ cents: 0 })]
  code = salary(200)
  yield* inOrder(runs.pause, app.anew, inspect.stop(inspect.of(executions, "Salary"), id, "abort"), wait3s)
  yield* inOrder(runs.resume, app.anew)
  assert.deepStrictEqual(log, ["pay 100", "refund", "pay 200"])
})

law("a running or successful child ignores a changed payload", function* ({ does, log }) {
  let code = inOrder(startSalary(1), salary(2))
  const app = yield* startPayroll(
    () => code,
    (cents) => inOrder(approval, does(`pay ${cents}`))
  )
  yield* app.approve
  code = salary(3)
  yield* inOrder(app.anew, app.result)
  assert.deepStrictEqual(log, ["pay 1"])
})

law("keepPayload has no effect on a child that was removed after the refusal", function* ({ log }) {
  let cents = 100
  const app = yield* startPayroll(() => salary(cents), taxed(log))
  cents = 200
  yield* inOrder(app.anew, app.isRefused, app.removeChild, app.keep, app.result)
  assert.deepStrictEqual(log, ["pay 160"])
})

law("keepPayload applies to only one resume", function* () {
  let cents = 100
  const app = yield* startPayroll(
    () => salary(cents),
    () => step("tax", Effect.fail("no")),
    true
  )
  cents = 200
  yield* inOrder(app.resume, wait3s, app.isRefused, app.keep)
  assert.include((yield* app.job)?.failure, 'The child "Salary" has failed')
  yield* inOrder(app.resume, wait3s, app.isRefused)
})

law("keepPayload accepts only children that differ in the fields that the error listed", function* ({ does, log }) {
  const requestedAt = Schema.DateTimeUtc.pipe(Schema.withConstructorDefault(DateTime.now))
  const payload = { key: Schema.String, cents: Schema.Int, requestedAt }
  const Ship = Workflow.make("Ship", { payload, error: Schema.Any, idempotencyKey: ({ key }) => key })
  let [cents, carrier]: [number, WorkflowCode] = [1, Effect.fail("down")]
  const ship = (key: string, cents: number) => Effect.ignore(Ship.execute({ key, cents }))
  const app = yield* scenario(() => inParallel(ship("x", 1), ship("y", 1), ship("z", cents)))
  const children = Ship.toLayer(({ cents, key }) =>
    inOrder(does(`charge ${key}`), step("ship", carrier), does(`${key} ${cents}`))
  )
  const anew = inOrder(app.call(WeftWorkflow.remove(app.workflow, app.id)), app.start, wait3s)
  const keep = inOrder(app.call(WeftWorkflow.resume(app.workflow, app.id, { keepPayload: true })), wait3s)
  const failure = Effect.map(app.job, (job) => job?.failure)
  yield* inOrder(app.call(Layer.build(children)), app.work, app.result)
  ;[cents, carrier] = [2, Effect.void]
  yield* anew
  assert.match((yield* failure)!, /: "requestedAt" differs.*--keep-payload \(keepPayload\)/)
  yield* keep
  assert.include(yield* failure, '"cents", "requestedAt" differ')
  assert.sameMembers(log, ["charge x", "charge y", "charge z", "x 1", "y 1"])
})

law("the error about a changed payload truncates a long list of steps, and keeps its advice", function* ({ does }) {
  const reserve = Effect.forEach(["the stock", "the truck", "the driver"], (what) => does(`reserve ${what}`))
  let cents = 100
  const app = yield* startPayroll(
    () => salary(cents),
    () => inOrder(reserve, does("charge the card"), failingStep)
  )
  cents = 200
  yield* app.anew
  assert.match((yield* app.job)!.failure!, /"cents" differs.*\.\.\..*keepPayload.*remove Salary.*old idempotency keys/)
})

const amounts = new WeakMap<object, number>()

/** Hides its amount, and equals any other. */
class Money {
  constructor(cents: number) {
    amounts.set(this, cents)
  }
  get cents() {
    return amounts.get(this)!
  }
  [Equal.symbol]() {
    return true
  }
  [Hash.symbol]() {
    return 0
  }
}

const asMoney = SchemaTransformation.transform({ decode: (n: number) => new Money(n), encode: (money) => money.cents })
const MoneyFromInt = Schema.Int.pipe(Schema.decodeTo(Schema.instanceOf(Money), asMoney))

law("payloads are compared correctly if one field contains both encrypted data and a class", function* () {
  const schema = Schema.Struct({ lines: Schema.Array(Schema.Struct({ iban: Encrypted, money: MoneyFromInt })) })
  const { differenceFrom } = yield* withVault(Payload.make(schema, { lines: [{ iban: 7, money: new Money(1) }] }))
  const line = { iban: "7 old", money: 1 }
  assert.isUndefined(yield* differenceFrom({ lines: [line] }))
  for (const lines of [[], [line, line, line]])
    assert.strictEqual(yield* differenceFrom({ lines }), '"lines.*" differs')
  assert.strictEqual(yield* differenceFrom({ lines: [{ ...line, money: 2 }] }), '"lines.*.money" differs')
  assert.strictEqual(yield* differenceFrom({ lines: [{ ...line, iban: "8 old" }] }), '"lines.*.iban" differs')
})

test.effect("payloads are compared field by field, under the current Schema", () =>
  Effect.gen(function* () {
    const schema = Schema.Struct({
      money: MoneyFromInt,
      currency: Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("EUR"))),
      memo: Schema.optionalKey(Schema.String)
    }).pipe(Schema.encodeKeys({ memo: "text" }))
    const { differenceFrom } = yield* Payload.make(schema, { money: new Money(1), currency: "EUR" })
    assert.isUndefined(yield* differenceFrom({ money: 1, dropped: true }))
    assert.strictEqual(yield* differenceFrom({ money: 2 }), '"money" differs')
    assert.strictEqual(yield* differenceFrom({ money: 1, text: "bonus" }), '"memo" differs')
    assert.include(yield* differenceFrom({}), "can't read")
    const nested = yield* Payload.make(Schema.Struct({ order: schema }), {
      order: { money: new Money(1), currency: "EUR" }
    })
    const order = { money: 2, currency: "USD" }
    assert.strictEqual(yield* nested.differenceFrom({ order }), '"order.currency", "order.money" differ')
  })
)
