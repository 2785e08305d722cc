/** Tests that tenants and partitions share a workflow engine only on purpose. */
import { assert, it } from "@effect/vitest"
import { Cause, Effect, Exit, Layer, Logger, Option, Schedule, Schema, Stream } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as Partitions from "../../../src/partitions/Partitions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tenants from "../../../src/tenants/Tenants.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { Sim } from "../../../testing/Sim.ts"
import { race, signal, sleep, step } from "../../support/workflows/support.ts"
import type { WorkflowCode } from "./laws.ts"

const Invoice = Workflow.make("Invoice", {
  payload: { customer: Schema.String },
  idempotencyKey: () => "1",
  success: Schema.String
})
const worker = Invoice.toLayer(({ customer }) =>
  Activity.make({ name: "write", success: Schema.String, execute: Effect.succeed(customer) })
)
const workflows = (options?: WeftWorkflow.Options) => Layer.provideMerge(worker, WeftWorkflow.layer(options))
const invoice = (customer: string) => Invoice.execute({ customer })

const Paid = DurableDeferred.make("paid")
const token = DurableDeferred.tokenFromExecutionId(Paid, { workflow: Invoice, executionId: "id" })
const calls: Record<string, WorkflowCode> = {
  execute: invoice("Ada"),
  start: Invoice.execute({ customer: "Ada" }, { discard: true }),
  poll: Invoice.poll("id"),
  interrupt: Invoice.interrupt("id"),
  interruptUnsafe: WorkflowEngine.use((engine) => engine.interruptUnsafe(Invoice, "id")),
  resume: Invoice.resume("id"),
  signal: DurableDeferred.succeed(Paid, { token, value: undefined }),
  toLayer: Effect.scoped(Layer.build(Layer.fresh(worker))),
  awaitResult: WeftWorkflow.awaitResult(Invoice, "id"),
  get: WeftWorkflow.get(Invoice, "id"),
  list: Stream.runCollect(WeftWorkflow.list(Invoice, { state: "ended" })),
  "WeftWorkflow.resume": WeftWorkflow.resume(Invoice, "id"),
  interruptAll: WeftWorkflow.interruptAll(Invoice, { key: "Ada" }),
  remove: WeftWorkflow.remove(Invoice, "id")
}

class Shared extends Store.named<Shared>()("shared") {}

type AnyLayer = Layer.Layer<any, any, any>

const backends =
  (all = new Map<unknown, Backend["Service"]>()) =>
  (key: unknown) =>
    Layer.succeed(Backend, all.get(key) ?? all.set(key, MemoryBackend.make()).get(key)!)

const withDirectory = (layer?: AnyLayer) => {
  class Orgs extends Tenants.Service<Orgs>()("Orgs", { directory: Shared, backend: backends(), layer }) {}
  const created = Layer.effectDiscard(Effect.forEach(["0", "1"], Orgs.create))
  return { Orgs, layer: Layer.provideMerge(Layer.merge(Orgs.layer, created), Shared.layerMemory) }
}

const owners: Record<string, (layer?: AnyLayer) => { layer: AnyLayer; get: (index: number) => AnyLayer }> = {
  tenants: (layer) => {
    class Orgs extends Tenants.Service<Orgs>()("Orgs", { backend: backends(), layer }) {}
    return { layer: Orgs.layer, get: Orgs.get }
  },
  "tenants in a directory": (given) => {
    const { layer, Orgs } = withDirectory(given)
    return { layer, get: (index) => Orgs.get(`${index}`) }
  },
  partitions: (layer) => {
    class Shop extends Partitions.Service<Shop>()("Shop", { count: 2, backend: backends(), layer }) {}
    return { layer: Shop.layer, get: Shop.at }
  }
}

const run = (layers: ReadonlyArray<AnyLayer>, body: () => Generator<WorkflowCode, void, never>) =>
  new Sim().run(Effect.provide(Effect.gen(body), Layer.mergeAll(Logger.layer([]), ...layers)) as Effect.Effect<void>)

const outside = (options?: WeftWorkflow.Options) => Layer.provide(workflows(options), Store.layerMemory)

for (const [kind, make] of Object.entries(owners)) {
  it(`an engine outside the ${kind} refuses each of their calls`, () => {
    const { get, layer } = make()
    return run([layer, outside()], function* () {
      for (const [name, call] of Object.entries(calls)) {
        const exit = yield* Effect.exit(Effect.provide(call, get(1)))
        const text = Exit.isFailure(exit) ? String(Cause.squash(exit.cause)) : ""
        assert.match(text, /(tenant "1"|partition 1) of .* engine on another store.*shared: true/, name)
      }
      assert.strictEqual(yield* invoice("nobody's"), "nobody's")
    })
  })

  for (const isShared of [false, true])
    it(`${kind} use ${isShared ? "an engine that is shared on purpose" : "one Layer for their own engines"}`, () => {
      const { get, layer } = make(isShared ? undefined : workflows())
      return run([layer, outside({ shared: isShared })], function* () {
        const FirstWins = WeftWorkflow.withOptions(Invoice, { onOtherPayload: "ignore" })
        const both = yield* Effect.forEach(["Ada", "Bob"], (customer, i) =>
          Effect.provide(FirstWins.execute({ customer }), get(i))
        )
        assert.deepStrictEqual(both, ["Ada", isShared ? "Ada" : "Bob"])
      })
    })
}

it("a tenant's engine accepts a second opening of its store, and refuses that of another tenant", () => {
  const { layer, Orgs } = withDirectory(workflows())
  return run([layer], function* () {
    const onStore = (name: string) =>
      Effect.provide(invoice("Ada"), Layer.provideMerge(Orgs.store(name), Orgs.get("0")))
    assert.strictEqual(yield* onStore("0"), "Ada")
    assert.isTrue(Exit.hasDies(yield* Effect.exit(onStore("1"))))
  })
})

it("a shared workflow may work in a tenant, and stops without undoing anything if it starts a child there", () => {
  const { get, layer } = owners["tenants"]!()
  const log: Array<string> = []
  const note = (name: string) =>
    Effect.orDie(
      step(
        name,
        Effect.sync(() => log.push(name))
      )
    )
  const Billing = Workflow.make("Billing", { payload: {}, idempotencyKey: () => "1" })
  const inTenant = Effect.all([note("nested"), race(sleep("nap", 100), signal("never")), note("raced"), invoice("Ada")])
  const body = Effect.all([
    Workflow.withCompensation(note("book"), () => Effect.asVoid(note("cancel"))),
    step("bill", Effect.provide(inTenant, get(0)))
  ])
  const billing = Billing.toLayer(() => Effect.asVoid(Effect.orDie(body)))
  return run([Layer.provideMerge(billing, Layer.merge(layer, outside()))], function* () {
    const id = yield* Billing.execute({}, { discard: true })
    const { failure } = yield* Effect.map(WeftWorkflow.get(Billing, id), Option.getOrThrow).pipe(
      Effect.repeat({ until: ({ state }) => state === "failed", schedule: Schedule.spaced(100) })
    )
    assert.include(failure, "engine on another store")
    assert.deepStrictEqual(log, ["book", "nested", "raced"])
  })
})
