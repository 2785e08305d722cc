/** Release 2 adds a field with a default, and release 3 changes that default. An execution of release 1 must not notice. */
import { assert } from "@effect/vitest"
import { Context, Effect, Exit, Layer, Option, Redacted, Schema, SchemaGetter, Scope } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import * as Secrets from "../../../src/core/values/Secrets.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, signal, step } from "../../support/workflows/support.ts"
import { inOrder, law, makeOutage, wait3s } from "./laws.ts"

type Value = Schema.Codec<any, any>

const { Int, optionalKey, String, Struct, Union } = Schema
const name = String
const V1 = Struct({ name })
const ada = { name: "Ada" }
const defaulting = (schema: Value, value: unknown, encodingStrategy: "omit" | "passthrough" = "passthrough") =>
  schema.pipe(
    Schema.withDecodingDefaultKey(Effect.isEffect(value) ? (value as Effect.Effect<any>) : Effect.succeed(value), {
      encodingStrategy
    })
  )
const withPlan = (plan: unknown, strategy?: "omit") => Struct({ name, plan: defaulting(String, plan, strategy) })

const sources = ["payload", "result", "error", "signal"] as const

/**
 * Starts an execution that stores `value` in its `source`. `replay` runs it with a release whose Schema for that is the
 * given one, and returns what the function has read, or else why it has stalled.
 */
const started = Effect.fnUntraced(function* (source: (typeof sources)[number], first: Value, value: unknown) {
  const workflowOf = (schema: Value) =>
    Workflow.make("Plan", { payload: { by: source === "payload" ? schema : Schema.Any }, idempotencyKey: () => "a" })
  const signalOf = (success: Value) => DurableDeferred.make("user", { success })
  const layer = WeftWorkflow.layer({ grace: 0 })
  const call = Effect.provideService(WorkflowEngine, Context.get(yield* Layer.build(layer), WorkflowEngine))
  const workflow = workflowOf(first)
  const executionId = yield* call(workflow.execute({ by: source === "payload" ? value : null }, { discard: true }))
  const token = DurableDeferred.tokenFromExecutionId(signalOf(first), { workflow, executionId })
  if (source === "signal") yield* call(DurableDeferred.succeed(signalOf(first), { token, value }))
  const ref = ["Plan", executionId] as const
  const replay = Effect.fnUntraced(function* (schema: Value, then: Effect.Effect<unknown, any, any> = Effect.void) {
    let read: any
    const worker = workflowOf(schema).toLayer(
      Effect.fnUntraced(function* ({ by }) {
        read = yield* {
          payload: Effect.succeed(by),
          result: Activity.make({ name: "load", success: schema, execute: Effect.succeed(value) }),
          error: Effect.flip(Activity.make({ name: "load", error: schema, execute: Effect.fail(value) })),
          signal: DurableDeferred.await(signalOf(schema))
        }[source]
        yield* Effect.andThen(then, signal("never"))
      }, Effect.orDie)
    ) as Layer.Layer<never, never, WorkflowEngine>
    const scope = yield* Scope.fork(yield* Effect.scope)
    yield* call(workflow.resume(executionId))
    yield* Layer.buildWithScope(Layer.fresh(Layer.provide(worker, layer)), scope)
    yield* Effect.andThen(wait3s, Scope.close(scope, Exit.void))
    return read ?? (yield* executions.find(ref)).job?.failure
  })
  yield* replay(first)
  return { replay, kept: executions.journal.entries({ prefix: [...ref, "sent"] }) }
})

for (const source of sources) {
  law(`the ${source} keeps the default with which it was first read, also through a rollback`, function* () {
    const { replay } = yield* started(source, V1, ada)
    assert.deepStrictEqual(yield* replay(withPlan("free")), { ...ada, plan: "free" })
    assert.deepStrictEqual(yield* replay(withPlan("trial")), { ...ada, plan: "free" })
    assert.deepStrictEqual(yield* replay(V1), ada)
    assert.deepStrictEqual(yield* replay(withPlan("trial")), { ...ada, plan: "free" })
    assert.deepStrictEqual(yield* replay(Struct({ name, plan: optionalKey(String) })), { ...ada, plan: "free" })
  })

  law(`if the ${source} needs no default, nothing more is stored or encoded`, function* () {
    let encodings = 0
    const counted = String.pipe(
      Schema.middlewareEncoding((self) => Effect.tap(self, () => Effect.sync(() => encodings++)))
    )
    const schemaOf = (plan: string) =>
      Struct({ name: counted, plan: defaulting(String, plan), note: Schema.OptionFromOptionalKey(String) })
    const value = { ...ada, plan: "pro", note: Option.none() }
    const { kept, replay } = yield* started(source, schemaOf("free"), value)
    encodings = 0
    assert.deepStrictEqual(yield* replay(schemaOf("trial")), value)
    assert.deepStrictEqual([yield* kept, encodings], [[], 0])
  })
}

const Gift = Struct({ code: String })
// The cast is right, because the class is a Schema, whatever its missing type argument.
const classOf = (fields: Schema.Struct.Fields) => Schema.Class<any>("User")(fields) as unknown as Value
const treeOf = (user: Value): Value => {
  const Tree: Value = Struct({ user, below: Schema.Array(Schema.suspend(() => Tree)) })
  return Tree
}
const leaf = { user: ada, below: [] }

/** Wraps the Schema of a user, and has a value of that, and the way to its user. */
const places: Record<string, readonly [(user: Value) => Value, unknown, (read: any) => any]> = {
  "an array": [Schema.Array, [ada, ada], (all) => all[1]],
  "a record": [(user) => Schema.Record(String, user), { a: ada }, ({ a }) => a],
  "an Option": [Schema.Option, Option.some(ada), Option.getOrThrow],
  "a Map": [(user) => Schema.ReadonlyMap(Int, user), new Map([[1, ada]]), (all) => all.get(1)],
  "a union without tags": [(user) => Union([Gift, user]), ada, (user) => user],
  "a recursive Schema": [treeOf, { ...leaf, below: [leaf] }, ({ below }) => below[0].user],
  "a secret": [Schema.Redacted, Redacted.make(ada), Redacted.value]
}

for (const [place, [wrap, value, userOf]] of Object.entries(places))
  law(`a default is kept inside ${place}`, function* () {
    const { replay } = yield* started("result", wrap(V1), value)
    yield* replay(wrap(withPlan("free")))
    assert.deepStrictEqual(userOf(yield* replay(wrap(withPlan("trial")))), { ...ada, plan: "free" })
    assert.deepStrictEqual(userOf(yield* replay(wrap(V1))), ada)
  })

law("a default is kept in a class, under another key, and in place of undefined", function* () {
  const schemaOf = (plan: string) =>
    Struct({
      user: classOf(withPlan(plan).fields),
      renamed: withPlan(plan).pipe(Schema.encodeKeys({ plan: "tier" })),
      plan: String.pipe(Schema.withDecodingDefault(Effect.succeed(plan)))
    })
  const first = Struct({ user: V1, renamed: V1, plan: Schema.optional(String) })
  const { replay } = yield* started("result", first, { user: ada, renamed: ada, plan: undefined })
  yield* replay(schemaOf("free"))
  const { plan, renamed, user } = yield* replay(schemaOf("trial"))
  assert.deepStrictEqual([user.plan, renamed.plan, plan], ["free", "free", "free"])
})

law("a kept default may gain a field with a default, which is then kept, too", function* () {
  const schemaOf = (owner: Value, value: unknown) => Struct({ name, owner: defaulting(owner, value) })
  const { replay } = yield* started("result", V1, ada)
  yield* replay(schemaOf(V1, { name: "Bob" }))
  yield* replay(schemaOf(withPlan("free"), { name: "Eve" }))
  assert.deepStrictEqual((yield* replay(schemaOf(withPlan("trial"), ada))).owner, { name: "Bob", plan: "free" })
})

law("a default that differs at each call keeps its first value, and stalls nothing", function* () {
  let calls = 0
  const next = Effect.sync(() => `${calls++}`)
  const { replay } = yield* started("payload", V1, ada)
  const first = yield* replay(withPlan(next))
  assert.deepStrictEqual(yield* replay(withPlan(next)), { ...ada, plan: first.plan })
  const omitting = yield* started("payload", V1, ada)
  const schema = Struct({ name, token: defaulting(String, next, "omit") })
  for (let i = 0; i < 2; i++) assert.isString((yield* omitting.replay(schema)).token)
})

law("a default is stored before a step acts on it", function* ({ log }) {
  const { kept, replay } = yield* started("payload", V1, ada)
  const count = Effect.map(kept, ({ length }) => log.push(`${length}`))
  yield* replay(withPlan("free"), Effect.andThen(WeftWorkflow.added("act"), step("act", count)))
  assert.deepStrictEqual(log, ["1"])
})

law("tools hide a kept default that is a secret", function* () {
  const { kept, replay } = yield* started("result", V1, ada)
  yield* replay(Struct({ name, key: defaulting(Schema.RedactedFromValue(String), "hunter2") }))
  const { value } = (yield* kept)[0]![1]
  assert.include(JSON.stringify(value), "hunter2")
  assert.notInclude(JSON.stringify(Secrets.hideLabelled(value)), "hunter2")
})

law("an execution stalls if its kept default no longer fits the Schema", function* () {
  const { replay } = yield* started("result", V1, ada)
  yield* replay(withPlan("free"))
  assert.match(yield* replay(Struct({ name, plan: defaulting(Int, 1) })), /has stalled.*Roll back.*"plan"/s)
  assert.deepStrictEqual(yield* replay(withPlan("trial")), { ...ada, plan: "free" })
})

law("a rollback works if the earlier Schema refuses unknown fields", function* () {
  const first = Schema.Record(String, Int)
  const { replay } = yield* started("result", first, { seats: 1 })
  yield* replay(Struct({ seats: Int, plan: defaulting(String, "free") }))
  assert.deepStrictEqual(yield* replay(first), { seats: 1 })
})

law("the default of another member of a union may change", function* () {
  const schemaOf = (plan: string, gift: Value = Gift) => Union([Struct({ plan: defaulting(String, plan), name }), gift])
  // Only a value with an unknown field gets as far as the defaults of the first member.
  const first = schemaOf("free", Struct({ ...Gift.fields, note: optionalKey(String) }))
  const { kept, replay } = yield* started("result", first, { code: "a", note: "thanks" })
  for (const plan of ["free", "trial"]) assert.deepStrictEqual(yield* replay(schemaOf(plan)), { code: "a" })
  assert.deepStrictEqual(yield* kept, [])
})

for (const plan of ["free", "trial"])
  law(`a child that starts again compares the plan "${plan}" with its kept default`, function* ({ does, log, note }) {
    const childOf = (by: Value) =>
      Workflow.make("Child", { payload: { by }, error: Schema.Any, idempotencyKey: () => "a" })
    const outage = makeOutage()
    const work = Effect.fnUntraced(function* (by: Value) {
      const worker = childOf(by).toLayer(({ by }) => inOrder(note(by.plan), does("book"), step("pay", outage.call)))
      const scope = yield* Scope.fork(yield* Effect.scope)
      const layer = Layer.fresh(Layer.provide(worker, WeftWorkflow.layer({ grace: 0 }))) as Layer.Layer<never>
      yield* inOrder(Layer.buildWithScope(layer, scope), wait3s, Scope.close(scope, Exit.void))
    })
    let child = childOf(V1).execute({ by: ada })
    const app = yield* scenario(() => child, { halts: true })
    yield* inOrder(app.work, app.start, work(withPlan("free")))
    child = childOf(withPlan("trial")).execute({ by: { ...ada, plan } })
    yield* inOrder(outage.end, app.resume, work(withPlan("trial")))
    assert.deepStrictEqual(log, plan === "free" ? ["free", "book", "free"] : ["free", "book"])
    if (plan === "trial") assert.include((yield* app.job)!.failure, '"by.plan" differs')
  })

law("a default is not put into the wrong place if a transformation moves the parts", function* () {
  const users = (plan: string) => Schema.Array(Struct({ name, plan: defaulting(String, plan) }))
  const reversing = (plan: string) =>
    users(plan).pipe(
      Schema.decodeTo(Schema.toType(users(plan)), {
        decode: SchemaGetter.transform((all) => all.toReversed()),
        encode: SchemaGetter.passthrough()
      })
    )
  const bob = { name: "Bob", plan: "pro" }
  const { replay } = yield* started("result", Schema.Array(Struct({ name, plan: optionalKey(String) })), [ada, bob])
  for (let i = 0; i < 2; i++) assert.deepStrictEqual(yield* replay(reversing("free")), [bob, { ...ada, plan: "free" }])
})

law("an outcome that a resume has replaced does not get the defaults of the earlier one", function* ({ log, note }) {
  let [schema, execute]: [Value, Effect.Effect<unknown, unknown>] = [V1, Effect.fail(ada)]
  const load = () => Activity.make({ name: "load", success: schema, error: schema, execute })
  const body = () => Effect.tapError(load(), (error) => inOrder(note(`${error.plan}`), signal("go")))
  const app = yield* scenario(body, { halts: true })
  yield* inOrder(app.work, app.start, wait3s)
  schema = withPlan("free")
  yield* inOrder(app.send("go"), wait3s)
  execute = Effect.succeed({ ...ada, plan: "pro" })
  yield* app.resume
  assert.deepStrictEqual([log, yield* app.result], [["undefined", "free"], { ...ada, plan: "pro" }])
})

const many = Array.from({ length: 1_000 }, () => ada)

/** The Schema of release 1, its value, and the Schema with a default. */
const unkeepable: Record<string, readonly [Value, unknown, (plan: string) => Value]> = {
  "that its Schema leaves out": [V1, ada, (plan) => withPlan(plan, "omit")],
  "inside a string": [Schema.fromJsonString(V1), ada, (plan) => Schema.fromJsonString(withPlan(plan))],
  "of very many elements": [Schema.Array(V1), many, (plan) => Schema.Array(withPlan(plan))]
}

for (const [which, [first, value, schemaOf]] of Object.entries(unkeepable))
  law(`an execution stalls at a change of a default ${which}, until a rollback`, function* () {
    const { replay } = yield* started("result", first, value)
    const read = yield* replay(schemaOf("free"))
    assert.strictEqual([read].flat()[0].plan, "free")
    assert.match(yield* replay(schemaOf("trial")), /has stalled.*"load".*another default for "plan".*Roll back/s)
    assert.deepStrictEqual(yield* replay(schemaOf("free")), read)
    assert.deepStrictEqual(yield* replay(first), value)
  })
