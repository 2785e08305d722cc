/**
 * Counts the messages, fibers and deferrals that a lone read or commit (one without concurrent calls) costs below
 * `Backend`, on real connections.
 */
import { createHook } from "node:async_hooks"
import { subscribe, unsubscribe } from "node:diagnostics_channel"
import type { Socket } from "node:net"
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as RemoteStore from "@weft/server/RemoteStore"
import { open } from "../../packages/backends/test/postgres/operations/support.ts"
import { Client } from "../../packages/backends/test/redis/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { serve } from "../../packages/server/test/support/served.ts"

const nextFiberId = () => Effect.runFork(Effect.void).id

/** For each message, whether it has waited in its socket for others. */
type Writes = Array<boolean>

/** Records the writes to the sockets that are opened until the scope closes. */
const recordWrites = Effect.gen(function* () {
  const writes: Writes = []
  const onSocket = (event: unknown) => {
    const { socket } = event as { readonly socket: Socket }
    const write = socket.write.bind(socket)
    const recorded = (bytes: Uint8Array) => {
      writes.push(socket.writableCorked > 0)
      return write(bytes)
    }
    // `connect` puts Node's own method back.
    queueMicrotask(() => (socket.write = recorded))
  }
  for (const channel of ["net.client.socket", "net.server.socket"]) {
    subscribe(channel, onSocket)
    yield* Effect.addFinalizer(() => Effect.sync(() => unsubscribe(channel, onSocket)))
  }
  return writes
})

/** `deferrals` are iterations of the event loop, timers, promises, and messages that wait for others. */
const costOf = Effect.fnUntraced(function* <E>(writes: Writes, call: Effect.Effect<unknown, E>) {
  let deferrals = 0
  const init = (_: number, type: string) => {
    if (["Immediate", "Timeout", "PROMISE"].includes(type)) deferrals++
  }
  const hook = createHook({ init }).enable()
  const fiberId = nextFiberId()
  writes.length = 0
  yield* Effect.ensuring(
    call,
    Effect.sync(() => hook.disable())
  )
  deferrals += writes.filter(Boolean).length
  return { messages: writes.length, fibers: nextFiberId() - fiberId - 1, deferrals }
})

/**
 * Returns the minimum cost of 30 calls. The first calls still wait for concurrent calls to batch with, and any call may
 * coincide with a ping or a check of its connection.
 */
const leastCostOf = <E>(writes: Writes, call: Effect.Effect<unknown, E>) =>
  Effect.map(Effect.replicateEffect(costOf(writes, call), 30), (costs) => {
    const least = (name: keyof (typeof costs)[number]) => Math.min(...costs.map((cost) => cost[name]))
    return { messages: least("messages"), fibers: least("fibers"), deferrals: least("deferrals") }
  })

const costsOf = Effect.fnUntraced(function* (writes: Writes, client: Client) {
  const base = yield* client.version
  const add = () => client.store.commit([client.request(base, [{ _tag: "Add", key: "a", delta: 1 }])])
  return { read: yield* leastCostOf(writes, client.get("b")), commit: yield* leastCostOf(writes, Effect.suspend(add)) }
})

// `Calls.ts` forks a fiber for a read. For a commit, the engine forks that fiber above `Backend`, so it is not counted.
onPostgres("a lone call to PostgreSQL", ({ fresh, url }) => {
  it.live("is one message, and waits for nothing but its response", () =>
    Effect.gen(function* () {
      assert.deepStrictEqual(yield* costsOf(yield* recordWrites, yield* open(url(), { schema: fresh().schema })), {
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
it.live("a lone call to a server is one message each way, and neither side waits for anything else", () =>
  Effect.gen(function* () {
    assert.deepStrictEqual(yield* costsOf(yield* recordWrites, yield* openServed), {
      read: { messages: 2, fibers: 3, deferrals: 0 },
      commit: { messages: 2, fibers: 2, deferrals: 0 }
    })
  })
)

it.live("concurrent calls to a server share a socket write, except the first one after lone calls", () =>
  Effect.gen(function* () {
    const writes = yield* recordWrites
    const client = yield* openServed
    const outcome = client.store.outcome({ client: "a", sequence: 1 })
    yield* Effect.replicateEffect(outcome, 3)
    writes.length = 0
    yield* Effect.replicateEffect(outcome, 8, { concurrency: "unbounded" })
    assert.isAtLeast(writes.filter(Boolean).length, 7)
  })
)
