/** The clients of `overload.ts`. Each call starts when it is due, however many are in flight. */
import { Effect, Fiber, Layer } from "effect"
import { Store, type StoreError } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as Tcp from "@weft/server/Tcp"
import { serveParent, childSettings } from "../support/children.ts"
import {
  type Flow,
  type FlowResult,
  type LoadApi,
  orders,
  type Ports,
  served,
  type Settings,
  tokenOf
} from "./overloadModel.ts"

// `overload.ts` has passed them.
const { bottleneck, capacity } = childSettings() as Settings

const remote = Collections.remote(served)
const value = "x".repeat(1000)

/** Writes go to so many keys, so that the data does not grow. Each read has a new key, so that no cache has it. */
const writtenKeys = 1000
let lastKey = 0

interface Client {
  readonly call: () => Effect.Effect<unknown, StoreError>
  /** Runs `work` under a lock if the client has a session. Returns whether it has kept the lock. */
  readonly keepsLock: (work: Effect.Effect<unknown>) => Effect.Effect<boolean>
}

const rawClient = Effect.fnUntraced(function* (port: number, user: Flow["user"], index: number) {
  const url = `weft://127.0.0.1:${port}`
  const context = yield* Layer.build(Store.layer(RemoteStore.layer({ url, token: tokenOf(user) })))
  const call = (): Effect.Effect<unknown, StoreError, Store> =>
    bottleneck === "reads" ? orders.get(++lastKey) : orders.set(++lastKey % writtenKeys, value)
  const lock = Lock.write(`/${user}/${index}`)
  // The session is open before the load begins.
  yield* Effect.provideContext(lock.withLock(Effect.void), context)
  return {
    call: () => Effect.provideContext(call(), context),
    keepsLock: (work) => Effect.provideContext(Effect.isSuccess(lock.withLock(work)), context)
  } satisfies Client
})

const typedClient = Effect.fnUntraced(function* (port: number, user: Flow["user"]) {
  const context = yield* Layer.build(
    Layer.provide(Collections.layerRemote(served), Tcp.layerClient({ port, token: tokenOf(user) }))
  )
  const call = (): Effect.Effect<unknown, StoreError, Collections.Remote> => {
    if (bottleneck === "cpu") return remote.compute({ millis: 1000 / capacity })
    return bottleneck === "reads" ? remote.orders.get(++lastKey) : remote.orders.set(++lastKey % writtenKeys, value)
  }
  yield* Effect.provideContext(call(), context)
  return {
    call: () => Effect.provideContext(call(), context),
    keepsLock: (work) => Effect.as(work, true)
  } satisfies Client
})

/** Sends the calls of a flow, and waits for their results. */
const offer = Effect.fnUntraced(function* (flow: Flow, clients: ReadonlyArray<Client>, seconds: number) {
  const offered = Math.round(flow.perSecond * seconds)
  const ends: Record<string, number> = { accepted: 0 }
  const millis: Array<number> = []
  let open = 0
  const end = (how: string): void => {
    ends[how] = (ends[how] ?? 0) + 1
    open--
  }
  const start = performance.now()
  for (let i = 0; i < offered; i++) {
    const due = start + (i * 1000) / flow.perSecond
    if (due > performance.now()) yield* Effect.sleep(due - performance.now())
    open++
    const call = Effect.match(clients[i % clients.length]!.call(), {
      onSuccess: () => {
        millis.push(performance.now() - due)
        end("accepted")
      },
      onFailure: ({ reason }) => end(reason._tag)
    })
    yield* Effect.forkChild(call)
  }
  yield* Effect.repeat(Effect.sleep(50), { until: () => open === 0 })
  millis.sort((a, b) => a - b)
  const quantile = (share: number) => Math.round(millis[Math.floor(millis.length * share)] ?? Infinity)
  return {
    user: flow.user,
    protocol: flow.protocol,
    offered,
    p50: quantile(0.5),
    p99: quantile(0.99),
    ends
  } satisfies FlowResult
})

const run = Effect.fnUntraced(function* (ports: Ports, flows: ReadonlyArray<Flow>, seconds: number) {
  const clients = yield* Effect.forEach(flows, ({ connections, protocol, user }) =>
    Effect.forEach(Array.from({ length: connections }), (_, index) =>
      protocol === "raw" ? rawClient(ports.raw, user, index) : typedClient(ports.typed, user)
    )
  )
  // Each lock is released while the load lasts.
  const holding = Effect.sleep(seconds * 900)
  const locks = yield* Effect.forkChild(
    Effect.forEach(clients.flat(), ({ keepsLock }) => keepsLock(holding), { concurrency: "unbounded" })
  )
  yield* Effect.sleep(500)
  const results = yield* Effect.forEach(flows, (flow, i) => offer(flow, clients[i]!, seconds), {
    concurrency: "unbounded"
  })
  return { results, keptLocks: (yield* Fiber.join(locks)).every(Boolean) }
})

serveParent({ run: (...given) => Effect.runPromise(Effect.scoped(run(...given))) } satisfies LoadApi)
