/** What a read or a commit without company costs below `Backend`, on real connections. */
import { createHook } from "node:async_hooks"
import { Socket } from "node:net"
import { assert, it, vi } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as RemoteStore from "@weft/server/RemoteStore"
import { open } from "../../packages/backends/test/postgres/operations/support.ts"
import { Client } from "../../packages/backends/test/redis/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { serve } from "../../packages/server/test/support/served.ts"

const nextFiberId = () => Effect.runFork(Effect.void).id

/** `deferrals` are turns of the event loop, timers, promises, and writes that wait for others. */
const costOf = Effect.fnUntraced(function* <E>(call: Effect.Effect<unknown, E>) {
  let deferrals = 0
  const init = (_: number, type: string) =>
    void (deferrals += Number(["Immediate", "Timeout", "PROMISE"].includes(type)))
  const write = vi.spyOn(Socket.prototype, "write")
  const cork = vi.spyOn(Socket.prototype, "cork")
  const hook = createHook({ init }).enable()
  yield* Effect.addFinalizer(() => Effect.sync(() => [hook.disable(), vi.restoreAllMocks()]))
  const fiberId = nextFiberId()
  yield* call
  deferrals += cork.mock.calls.length
  return { messages: write.mock.calls.length, fibers: nextFiberId() - fiberId - 1, deferrals }
}, Effect.scoped)

/** The first calls expect company, and any call may meet a ping or a check of its connection. So the least counts. */
const leastCostOf = <E>(call: Effect.Effect<unknown, E>) =>
  Effect.map(Effect.replicateEffect(costOf(call), 30), (costs) => {
    const least = (name: keyof (typeof costs)[number]) => Math.min(...costs.map((cost) => cost[name]))
    return { messages: least("messages"), fibers: least("fibers"), deferrals: least("deferrals") }
  })

const costsOf = Effect.fnUntraced(function* (client: Client) {
  const base = yield* client.version
  const add = () => client.store.commit([client.request(base, [{ _tag: "Add", key: "a", delta: 1 }])])
  return { read: yield* leastCostOf(client.get("b")), commit: yield* leastCostOf(Effect.suspend(add)) }
})

// A read has the fiber of `Calls.ts`. A commit gets that from the engine, above `Backend`.
onPostgres("a lone call of PostgreSQL", ({ fresh, url }) => {
  it.live("is one message, and waits for nothing but its response", () =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* costsOf(yield* open(url(), { schema: fresh().schema })), {
        read: { messages: 1, fibers: 1, deferrals: 0 },
        commit: { messages: 1, fibers: 0, deferrals: 0 }
      })
    })
  )
})

const openServed = Effect.gen(function* () {
  const remote = yield* Layer.build(RemoteStore.layer({ url: `weft://127.0.0.1:${yield* serve({})}` }))
  return new Client(Context.get(remote, Backend))
})

// The counts include the server. `effect/rpc` has one fiber on each side.
it.live("a lone call of a server is one message each way, and neither side waits for anything else", () =>
  Effect.gen(function* () {
    assert.deepStrictEqual(yield* costsOf(yield* openServed), {
      read: { messages: 2, fibers: 3, deferrals: 0 },
      commit: { messages: 2, fibers: 2, deferrals: 0 }
    })
  })
)

it.live("concurrent calls of a server are written together, except the first after lone calls", () =>
  Effect.gen(function* () {
    const client = yield* openServed
    const outcome = client.store.outcome({ client: "a", sequence: 1 })
    yield* Effect.replicateEffect(outcome, 3)
    const writev = vi.spyOn(Socket.prototype, "_writev")
    yield* Effect.addFinalizer(() => Effect.sync(() => writev.mockRestore()))
    yield* Effect.replicateEffect(outcome, 8, { concurrency: "unbounded" })
    assert.isAtLeast(writev.mock.calls[0]![0].length, 7)
  })
)
