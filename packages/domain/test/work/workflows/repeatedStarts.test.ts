/** A caller starts an execution whose idempotency key is known, or only waits for it. The helpers are in `laws.ts`. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Redacted, Schema, SchemaGetter } from "effect"
import { Workflow } from "effect/workflow"
import { hasCode } from "../../../src/backend/errors.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, transactional } from "../../support/workflows/support.ts"
import { failingStep, inOrder, law, wait3s, type WorkflowCode } from "./laws.ts"

const orderOf = (payload: Schema.Struct.Fields): Workflow.Workflow<"Order", any, any, any> =>
  Workflow.make("Order", { payload, idempotencyKey: () => "one" })
const Order = orderOf({ cents: Schema.Int })
const start = (workflow: typeof Order, payload: object): WorkflowCode => workflow.execute(payload, { discard: true })

/** Returns the message if the call is refused for its payload. */
const refusalOf = (call: WorkflowCode) =>
  Effect.catchDefect(Effect.as(call, undefined), (defect) =>
    hasCode(defect, "IdempotencyKeyReused") ? Effect.succeed(String(defect)) : Effect.die(defect)
  )

let calls = 0
const Encrypted = Schema.String.pipe(
  Schema.decodeTo(Schema.Int, {
    decode: SchemaGetter.transformEffect((text) => Effect.as(Effect.sleep(1), parseInt(text))),
    encode: SchemaGetter.transform((value) => `${value} ${calls++}`)
  })
)
const SaltedHash = Schema.String.pipe(
  Schema.decodeTo(Schema.String, {
    decode: SchemaGetter.passthrough(),
    encode: SchemaGetter.transform((text) => (text.startsWith("#") ? text : `#${calls++}`))
  })
)
const byDefault = (value: () => number) => Schema.withConstructorDefault(Effect.sync(value))
const Now = Schema.Finite.pipe(byDefault(() => Date.now()) as never)
const OneIfMade = Schema.optionalKey(Schema.Int).pipe(byDefault(() => 1) as never)
const OneIfRead = Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(1)))
const [Tags, Secret] = [Schema.Record(Schema.String, Schema.Int), Schema.Redacted(Schema.String)]
const [Numbers, Prices] = [Schema.ReadonlySet(Schema.Int), Schema.ReadonlyMap(Schema.String, Schema.Int)]
const Lines = Schema.Array(Schema.Struct({ at: Now, n: Schema.Int }))

type Start = readonly [schema: Schema.Top | undefined, value?: unknown]
const pairs: Record<string, readonly [isRefused: boolean, first: Start, second: Start]> = {
  "another number": [true, [Schema.Int, 1], [Schema.Int, 2]],
  "an optional field that the first lacks": [
    true,
    [Schema.optionalKey(Schema.Int)],
    [Schema.optionalKey(Schema.Int), 1]
  ],
  "keys in another order": [false, [Tags, { a: 1, b: 2 }], [Tags, { b: 2, a: 1 }]],
  "a set in another order": [false, [Numbers, new Set([1, 2])], [Numbers, new Set([2, 1])]],
  "another set": [true, [Numbers, new Set([1, 2])], [Numbers, new Set([2, 3])]],
  "a map in another order": [
    false,
    [
      Prices,
      new Map([
        ["a", 1],
        ["b", 2]
      ])
    ],
    [
      Prices,
      new Map([
        ["b", 2],
        ["a", 1]
      ])
    ]
  ],
  "another map": [true, [Prices, new Map([["a", 1]])], [Prices, new Map([["a", 2]])]],
  "other keys": [true, [Tags, { hunter2: 1 }], [Tags, { b: 1 }]],
  "a longer array": [true, [Lines, []], [Lines, [{ at: 1, n: 1 }]]],
  "the same encrypted value": [false, [Encrypted, 1], [Encrypted, 1]],
  "another encrypted value": [true, [Encrypted, 1], [Encrypted, 2]],
  "the same secret": [false, [Secret, Redacted.make("hunter2")], [Secret, Redacted.make("hunter2")]],
  "another secret": [true, [Secret, Redacted.make("hunter2")], [Secret, Redacted.make("hunter3")]],
  "a salted hash": [false, [SaltedHash, "a"], [SaltedHash, "a"]],
  "a time by default": [false, [Now, 1], [Now]],
  "a nested time by default": [false, [Lines, [{ at: 1, n: 1 }]], [Lines, [{ n: 1 }]]],
  "another number beside such a time": [true, [Lines, [{ at: 1, n: 1 }]], [Lines, [{ n: 2 }]]],
  "a new constructor default": [false, [undefined], [OneIfMade]],
  "another value than a new constructor default": [true, [undefined], [OneIfMade, 2]],
  "a default for what the first has given": [true, [OneIfMade, 2], [OneIfMade]],
  "a new decoding default": [false, [undefined], [OneIfRead, 1]],
  "another value than a new decoding default": [true, [undefined], [OneIfRead, 2]],
  "a field that a deploy has removed": [false, [Schema.Int, 1], [undefined]],
  "a Schema that can't read the first payload": [false, [Schema.Int, 1], [Schema.String, "2"]]
}
for (const [what, [isRefused, ...starts]] of Object.entries(pairs))
  law(`a second start with ${what} is ${isRefused ? "refused" : "accepted"}`, function* () {
    const { call } = yield* scenario(() => Effect.void)
    const [first, second] = starts.map(([field, value]) =>
      start(orderOf({ id: Schema.Int, ...(field && { field }) }), {
        id: 1,
        ...(value !== undefined && { field: value })
      })
    )
    yield* call(first!)
    for (const refusal of [yield* call(refusalOf(second!)), yield* call(refusalOf(Tx.transact(second!)))]) {
      assert.strictEqual(refusal?.includes(': "field" differs. That execution stands') ?? false, isRefused)
      assert.notInclude(refusal ?? "", "hunter")
    }
  })

law("the default that the execution has read counts, and not a later one", function* () {
  const { call } = yield* scenario(() => Effect.void)
  const withDefault = (n: number) => orderOf({ n: Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(n))) })
  yield* call(inOrder(start(orderOf({}), {}), Layer.build(withDefault(1).toLayer(() => signal("go"))), wait3s))
  assert.isUndefined(yield* call(refusalOf(start(withDefault(2), { n: 1 }))))
  assert.isString(yield* call(refusalOf(start(withDefault(2), { n: 2 }))))
})

law("a refusal aborts its transaction, and holds for as long as the first payload is stored", function* () {
  const [{ call }, count] = [yield* scenario(() => Effect.void), DCounter.make("count")]
  const [ref, other] = [["Order", yield* Order.executionId({ cents: 1 })] as const, Order.execute({ cents: 2 })]
  yield* call(start(Order, { cents: 1 }))
  assert.isString(yield* call(refusalOf(Tx.transact(inOrder(count.add(1), start(Order, { cents: 2 }))))))
  yield* call(inOrder(Layer.build(Order.toLayer(() => Effect.void)), Order.execute({ cents: 1 })))
  assert.deepStrictEqual([yield* count.get, typeof (yield* call(refusalOf(other)))], [0, "string"])
  // The deletion of a long journal begins with this entry.
  yield* executions.journal.remove([...ref, "start", ""])
  assert.isUndefined(yield* call(refusalOf(other)))
})

law("the payload of an execution that waits for its key is compared, too", function* () {
  const { call } = yield* scenario(() => Effect.void)
  const payload = { id: Schema.String, cents: Schema.Int }
  const Queued = WeftWorkflow.withScheduling(
    Workflow.make("Queued", { payload, idempotencyKey: ({ id }) => id }),
    () => ({ open: { key: "" } })
  )
  const refusals = [
    ["a", 1],
    ["b", 1],
    ["b", 1],
    ["b", 2]
  ].map(([id, cents]) => refusalOf(start(Queued as never, { id, cents })))
  assert.deepStrictEqual((yield* call(Effect.all(refusals))).map(Boolean), [false, false, false, true])
})

law("the first payload wins if the workflow says so, or if an earlier release has begun the execution", function* () {
  const { call } = yield* scenario(() => Effect.void)
  const ignoring = WeftWorkflow.withOptions(Order, { onOtherPayload: "ignore" })
  const id = yield* Order.executionId({ cents: 1 })
  yield* call(start(Order, { cents: 1 }))
  yield* call(
    start(WeftWorkflow.withOptions(ignoring, { onOtherPayload: undefined, onParentSuccess: "stop" }), { cents: 2 })
  )
  yield* Tx.transact(
    inOrder(
      executions.journal.remove(["Order", id, "start", ""]),
      executions.setStart(["Order", id], { at: 0, value: { cents: 1 } })
    )
  )
  yield* call(start(Order, { cents: 3 }))
  assert.deepStrictEqual(Option.getOrThrow(yield* call(WeftWorkflow.get(Order, id))).payload, Option.some({ cents: 1 }))
})

law("no workflow is refused, even one of another engine", function* () {
  const other = yield* scenario(() => Effect.void, { name: "other" })
  const starts = inOrder(start(Order, { cents: 1 }), Order.execute({ cents: 2 }, { discard: true, detached: true }))
  const app = yield* scenario(() => Effect.as(inOrder(starts, other.call(starts)), "done"))
  yield* app.work
  assert.strictEqual(yield* app.result, "done")
})

it("withOptions refuses what it does not know", () => {
  assert.throws(() => WeftWorkflow.withOptions(Order, { onParentSuccess: "abandon" as never }), '"continue" or "stop"')
  assert.throws(() => WeftWorkflow.withOptions(Order, { onFull: "skip" } as never), "onFull")
})

law("awaitResult returns a result or an error, and starts nothing", function* () {
  const app = yield* scenario((key) => (key === "a" ? signal("go") : failingStep))
  const resultOf = (id: string) => app.call(WeftWorkflow.awaitResult(app.workflow, id))
  assert.include((yield* Effect.flip(resultOf(app.id))).message, "has no execution")
  assert.include(String(yield* Effect.flip(Tx.transact(inOrder(app.start, resultOf(app.id))))), "has no execution")
  const waiter = yield* scenario(() => transactional("wait", WeftWorkflow.awaitResult(app.workflow, app.id)), {
    workflow: "Waiter"
  })
  yield* inOrder(app.work, waiter.work, app.start)
  const waiting = yield* Effect.forkChild(Effect.all([resultOf(app.id), waiter.result], { concurrency: 2 }))
  yield* inOrder(wait3s, app.send("go"))
  assert.deepStrictEqual(yield* Fiber.join(waiting), ["go", "go"])
  const failed = yield* app.call(app.workflow.execute({ key: "b" }, { discard: true }))
  assert.strictEqual(yield* Effect.flip(resultOf(failed)), "no")
  const Other = Workflow.make("Law", { payload: {}, success: Schema.Int, idempotencyKey: () => "" })
  assert.strictEqual((yield* Effect.flip(app.call(WeftWorkflow.awaitResult(Other, app.id)))).reason._tag, "Undecodable")
})
