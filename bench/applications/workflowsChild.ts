/** The process of `workflows.ts`. It starts, runs and approves orders. Their steps do nothing, so it measures the engine. */
import { strict as assert } from "node:assert"
import { setTimeout as sleep } from "node:timers/promises"
import { type Plan, runCallers } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import type { Counts } from "../support/counts.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import type { Address } from "../support/systems.ts"

/** How long an order sleeps, and how long after its third step it is approved. Longer waits would decide the rate. */
const WAIT_MILLIS = 50

/** Is called with the name of each step, by the id of its order. */
const listeners = new Map<string, (name: string) => void>()
const step = async (id: string, name: string): Promise<string> => {
  listeners.get(id)!(name)
  return `${name} ${id}`
}

interface Engine {
  readonly run: (id: string) => Promise<string>
  readonly approve: (id: string) => Promise<unknown>
  readonly counts: () => Counts
}

const weft = async (address: Address): Promise<Engine> => {
  const { Effect, Layer, Schema, Scope } = await import("effect")
  const { Activity, DurableClock, DurableDeferred, Workflow } = await import("effect/workflow")
  const WeftWorkflow = await import("@weft/domain/effect/WeftWorkflow")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const success = Schema.String
  const Order = Workflow.make("Order", { payload: { id: Schema.String }, success, idempotencyKey: ({ id }) => id })
  const Approval = DurableDeferred.make("Approval", { success })
  const orders = Order.toLayer(
    Effect.fnUntraced(function* ({ id }) {
      const activity = (name: string) => Activity.make({ name, success, execute: Effect.promise(() => step(id, name)) })
      yield* activity("reserve")
      yield* activity("charge")
      yield* DurableClock.sleep({ name: "cool off", duration: WAIT_MILLIS })
      yield* activity("pack")
      yield* DurableDeferred.await(Approval)
      yield* activity("ship")
      return yield* activity("mail")
    })
  )
  const engine = await run(Layer.buildWithScope(Layer.provideMerge(orders, WeftWorkflow.layer()), Scope.makeUnsafe()))
  const approve = Effect.fnUntraced(function* (id: string) {
    const token = yield* DurableDeferred.tokenFromPayload(Approval, { workflow: Order, payload: { id } })
    yield* DurableDeferred.succeed(Approval, { token, value: "yes" })
  })
  return {
    counts,
    run: (id) => run(Effect.provideContext(Order.execute({ id }), engine)),
    approve: (id) => run(Effect.provideContext(approve(id), engine))
  }
}

const dbos = async ({ port }: Address): Promise<Engine> => {
  const { DBOS } = await import("@dbos-inc/dbos-sdk")
  const order = DBOS.registerWorkflow(
    async (id: string) => {
      const activity = (name: string) => DBOS.runStep(() => step(id, name), { name })
      await activity("reserve")
      await activity("charge")
      await DBOS.sleep(WAIT_MILLIS)
      await activity("pack")
      await DBOS.recv("approval", 3600)
      await activity("ship")
      return activity("mail")
    },
    { name: "order" }
  )
  DBOS.setConfig({ name: "orders", systemDatabaseUrl: postgresUrl(port), logLevel: "error" })
  await DBOS.launch()
  return {
    counts: () => ({}),
    run: async (id) => (await DBOS.startWorkflow(order, { workflowID: id })(id)).getResult(),
    approve: (id) => DBOS.send(id, "yes", "approval")
  }
}

// The cast is right, because `workflows.ts` passes an address.
const address = childSettings() as Address
const engine = await (address.system === "DBOS" ? dbos(address) : weft(address))

const order = async (): Promise<void> => {
  const id = crypto.randomUUID()
  const steps: Array<string> = []
  const packed = new Promise<void>((resolve) =>
    listeners.set(id, (name) => {
      steps.push(name)
      return name === "pack" && resolve()
    })
  )
  const approved = packed.then(() => sleep(WAIT_MILLIS)).then(() => engine.approve(id))
  const [result] = await Promise.all([engine.run(id), approved])
  assert.deepEqual([result, steps], [`mail ${id}`, ["reserve", "charge", "pack", "ship", "mail"]])
  listeners.delete(id)
}

const api = { run: (plan: Plan) => runCallers(plan, order, engine.counts) }
export type Api = typeof api
answer(api)
