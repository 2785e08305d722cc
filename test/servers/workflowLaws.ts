/** The laws of a workflow in a typed client. Two servers and a worker are three processes of one store. */
import { Context, Effect, Exit, Fiber, Layer, Option, Scope } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import type { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Store } from "@weft/domain/Store"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { Api, Client } from "@weft/server"
import * as ServerWorkflow from "@weft/server/ServerWorkflow"
import * as StoreServer from "@weft/server/StoreServer"
import { proxy } from "../../packages/server/test/support/connection.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"
import { Order, Refused, signals } from "../../packages/server/test/support/orderApi.ts"
import { orderWorker, steps } from "../../packages/server/test/support/orders.ts"
import { run } from "../../packages/server/test/support/served.ts"

const api = { order: Api.workflow(Order, { signals }) }
const served = Api.implement(api, { order: ServerWorkflow.make(Order, api.order.options) })
const { order } = Api.remote(api)

type EmptyStore = Effect.Effect<Layer.Layer<Backend, unknown>, unknown, Scope.Scope>

const setUp = Effect.fnUntraced(function* (store: EmptyStore) {
  const backend = yield* store
  const open = <A, E, R>(layer: Layer.Layer<A, E, R>) =>
    Layer.build(
      Layer.fresh(layer.pipe(Layer.provideMerge(WeftWorkflow.layer()), Layer.provideMerge(longLeaseStore(backend))))
    )
  const serve = Effect.gen(function* () {
    const scope = yield* Scope.fork(yield* Effect.scope)
    const context = yield* Scope.provide(open(StoreServer.layerWith(served, { port: 0, ...longQueueTime })), scope)
    const { port } = Context.get(context, SocketServer).address as { port: number }
    return { port, stats: Context.get(context, Store).engine.stats, stop: Scope.close(scope, Exit.void) }
  })
  const [first, second, worker] = [yield* serve, yield* serve, yield* open(orderWorker)]
  let target = first
  const link = yield* proxy(() => target.port)
  const client = yield* Layer.build(Client.layer(api, `weft://127.0.0.1:${link.port}`, { timeout: "10 minutes" }))
  const loseFirstServer = Effect.suspend(() => {
    target = second
    link.cut()
    return first.stop
  })
  return { context: Context.merge(worker, client), first, link, loseFirstServer }
})

const untilSuspended = (id: string) =>
  until(
    order.get(id),
    Option.exists(({ state }) => state === "suspended")
  )

/** `store` makes an empty store, which each build of its Layer opens. */
export const workflowLaws = (store: EmptyStore): void => {
  const law = (
    name: string,
    test: (stage: Effect.Success<ReturnType<typeof setUp>>) => Effect.fn.Return<void, unknown, any>
  ) =>
    it(name, () =>
      run(
        Effect.flatMap(setUp(store), (stage) =>
          Effect.provideContext(
            Effect.gen(() => test(stage)),
            stage.context as Context.Context<any>
          )
        )
      )
    )

  law("a client gets the workflow's own result and error, and the first start and signal win", function* () {
    const id = yield* order.start({ key: "a", cents: 5n })
    expect(id).toBe(yield* Order.executionId({ key: "a", cents: 5n }))
    expect(yield* order.start({ key: "a", cents: 5n })).toBe(id)
    const { reason } = yield* Effect.flip(order.start({ key: "a", cents: 6n }))
    expect(reason).toMatchObject({ _tag: "InvalidInput", code: "IdempotencyKeyReused" })
    expect(Option.getOrThrow(yield* untilSuspended(id))).toEqual({
      id,
      state: "suspended",
      startedMillis: expect.any(Number),
      waitsFor: [{ kind: "signal", name: "decision" }]
    })
    yield* Effect.all([order.signal(id, "decided", "yes"), order.signal(id, "decided", "no")], { concurrency: 2 })
    expect(yield* order.awaitResult(id)).toEqual({ cents: 5n, decision: "yes" })
    yield* Effect.all([order.start({ key: "a", cents: 5n }), order.signal(id, "decided", "no"), order.interrupt(id)])
    expect(yield* order.awaitResult(id)).toEqual({ cents: 5n, decision: "yes" })
    expect(Option.getOrThrow(yield* order.get(id))).toMatchObject({ state: "ended", outcome: "success" })
    expect(yield* steps.entries()).toEqual([[["a", "reserve"], 1]])

    const refused = yield* order.start({ key: "b", cents: 1n })
    yield* order.signal(refused, "decided", "no")
    expect(yield* Effect.flip(order.awaitResult(refused))).toStrictEqual(new Refused({ at: new Date(7) }))
  })

  law("an interrupt ends an execution after its compensations", function* () {
    const id = yield* order.start({ key: "a", cents: 5n })
    yield* untilSuspended(id)
    yield* order.interrupt(id)
    expect(yield* Effect.flip(order.awaitResult(id))).toMatchObject({
      _tag: "NoWorkflowResult",
      id,
      state: "interrupted"
    })
    expect(yield* steps.get(["a", "release"])).toBe(1)
  })

  law("an unknown or removed id fails, and its signal reaches no later execution", function* () {
    const id = yield* Order.executionId({ key: "a", cents: 5n })
    const expectGone = Effect.gen(function* () {
      for (const call of [order.signal(id, "decided", "no"), order.interrupt(id), order.awaitResult(id)])
        expect(yield* Effect.flip(call)).toMatchObject({ _tag: "NoWorkflowResult", id, state: "gone" })
      expect(yield* order.get(id)).toEqual(Option.none())
    })
    yield* expectGone
    yield* order.signal(yield* order.start({ key: "a", cents: 5n }), "decided", "yes")
    expect(yield* order.awaitResult(id)).toEqual({ cents: 5n, decision: "yes" })
    yield* WeftWorkflow.remove(Order, id)
    yield* expectGone
  })

  law(
    "a wait outlives its server, and its interruption leaves the execution alone",
    function* ({ first, loseFirstServer }) {
      const id = yield* order.start({ key: "a", cents: 5n })
      const { waits } = first.stats
      const [left, kept] = [
        yield* Effect.forkChild(order.awaitResult(id)),
        yield* Effect.forkChild(order.awaitResult(id))
      ]
      yield* until(
        Effect.sync(() => first.stats.waits),
        (now) => now >= waits + 2
      )
      yield* Effect.all([Fiber.interrupt(left), loseFirstServer, order.signal(id, "decided", "yes")])
      expect(yield* Fiber.join(kept)).toEqual({ cents: 5n, decision: "yes" })
    }
  )

  law(
    "a start whose response is lost does not run again, even if its key is free by then",
    function* ({ link, loseFirstServer }) {
      const payload = { key: "a", cents: 5n }
      const id = yield* Order.executionId(payload)
      yield* order.get(id)
      link.swallowResponses()
      const started = yield* Effect.forkChild(order.start(payload))
      yield* until(WeftWorkflow.get(Order, id), Option.isSome)
      yield* Order.interrupt(id)
      yield* until(
        WeftWorkflow.get(Order, id),
        Option.exists(({ state }) => state === "ended")
      )
      yield* Effect.all([WeftWorkflow.remove(Order, id), loseFirstServer])
      expect(yield* Fiber.join(started)).toBe(id)
      expect(yield* order.get(id)).toEqual(Option.none())
    }
  )
}
