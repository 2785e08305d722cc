/**
 * Opening and closing an existing tenant must take few calls to its store. Tenants may share definitions such as
 * handles, but no data.
 */
import { Effect, Layer, Option, Schema, Stream } from "effect"
import { HttpRouter } from "effect/http"
import { Activity, DurableClock, Workflow, WorkflowEngine } from "effect/workflow"
import { expect, it } from "vitest"
import { DJobs, DMap, Migrations, Tenants, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Sim } from "@weft/domain/testing/Sim"
import { Login, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { engines } from "../../packages/domain/src/work/workflows/manage.ts"
import { remote } from "../../packages/domain/test/support/FarStore.ts"

const orders = DMap.make("orders", { key: Schema.String, value: Schema.String })
const mails = DJobs.make("mails", { value: Schema.String })
const place = ServerFunction.make("place", {
  payload: { id: Schema.String },
  success: Schema.Void,
  run: ({ id }) => Effect.asVoid(mails.add(id))
})
const list = ServerQuery.make("list", { payload: {}, success: Schema.Array(Schema.String), run: () => orders.values() })
const login = Login.make({ authenticate: () => Effect.undefined, permissions: {} })

const Shipping = Workflow.make("Shipping", {
  payload: { id: Schema.String },
  success: Schema.String,
  idempotencyKey: ({ id }) => id
})
const ship = Effect.fnUntraced(function* ({ id }: { readonly id: string }) {
  yield* DurableClock.sleep({ name: "delay", duration: "2 minutes" })
  const execute = Effect.orDie(Effect.map(orders.get(id), Option.getOrThrow))
  return yield* Activity.make({ name: "read", success: Schema.String, execute })
})

const inBackground = <E, R>(work: Effect.Effect<unknown, E, R>) => Layer.effectDiscard(Effect.forkScoped(work))

/** The parts of docs/guide/tenants.md. */
const application = Layer.mergeAll(
  inBackground(Stream.runDrain(Tx.live(orders.values()))),
  inBackground(mails.worker(() => Effect.void)),
  Layer.provideMerge(Shipping.toLayer(ship), WeftWorkflow.layer()),
  Layer.provide(StoreServer.layerRoute({ place, list }, { path: "/weft", login }), HttpRouter.layer)
).pipe(Layer.provide(Migrations.layerCheck([orders, mails])))

/**
 * Tenants whose stores have a latency of 1 ms, and keep their data when they close. `calls` counts the calls to all
 * these stores.
 */
const makeTenants = () => {
  const calls = { reads: 0, commits: 0, streams: 0, inboxes: [] as Array<string> }
  const count = (kind: "reads" | "commits" | "streams") => Effect.sync(() => calls[kind]++)
  const servers = { a: MemoryBackend.make(), b: MemoryBackend.make() }
  const backend = (name: keyof typeof servers) => {
    const far = remote(servers[name])
    return Layer.succeed(Backend, {
      ...far,
      read: (request) => Effect.andThen(count("reads"), far.read(request)),
      commit: (requests) => Effect.andThen(count("commits"), far.commit(requests)),
      changes: (request) => Stream.onStart(far.changes(request), count("streams")),
      inbox: {
        call: () => ({ strings: [], values: [] }),
        watch: (queue) => Effect.sync(() => void calls.inboxes.push(queue))
      }
    })
  }
  class Orgs extends Tenants.Service<Orgs>()("Tenants", { backend, layer: application }) {}
  return { Orgs, calls }
}

it("a tenant opens and closes with few reads, and without a commit", async () => {
  const { calls, Orgs } = makeTenants()
  const test = Effect.gen(function* () {
    yield* Effect.provide(Effect.andThen(orders.set("1", "anvil"), Effect.sleep("1 second")), Orgs.get("a"))
    Object.assign(calls, { reads: 0, commits: 0, streams: 0, inboxes: [] })
    yield* Effect.provide(Effect.andThen(orders.get("1"), Effect.sleep("1 second")), Orgs.get("a"))
  })
  await new Sim().run(Effect.provide(test, Orgs.layer))
  // These are the calls of the engine. PostgreSQL and Redis send the reads that start together as one message.
  expect(calls.reads).toBeLessThanOrEqual(25)
  expect(calls.commits).toBe(0)
  expect(calls.streams).toBeLessThanOrEqual(7)
  // SQL adds no jobs to the queues of workflows.
  expect(calls.inboxes).toEqual(["mails"])
})

it("tenants share the handles of the workflow engine, and run the same execution id independently", async () => {
  const { Orgs } = makeTenants()
  const run = Effect.fnUntraced(function* (item: string) {
    yield* orders.set("1", item)
    const { executions } = engines.get(yield* WorkflowEngine.WorkflowEngine)!
    return { executions, result: yield* Shipping.execute({ id: "1" }) }
  })
  const both = Effect.all([Effect.provide(run("anvil"), Orgs.get("a")), Effect.provide(run("bell"), Orgs.get("b"))], {
    concurrency: "unbounded"
  })
  const [a, b] = await new Sim().run(Effect.provide(both, Orgs.layer))
  expect([a.result, b.result]).toEqual(["anvil", "bell"])
  expect(a.executions).toBe(b.executions)
})
