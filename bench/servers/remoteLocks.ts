/**
 * A lock that is taken and released over typed RPC, beside the same lock of a client that runs the engine on a
 * `RemoteStore`. Both use the same server, 1 ms away. Rates are by the wall clock.
 */
import { join } from "node:path"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type * as Lock from "@weft/domain/Lock"
import { Store } from "@weft/domain/Store"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import { type Measure, type Subject, warmUp, type Workload } from "../lib.ts"
import { withChildren } from "../support/children.ts"
import { must } from "../support/peers.ts"
import { type Proxy, withProxy } from "../support/proxy.ts"
import { type Api, locks } from "./remoteLocksChild.ts"

const delayMillis = 1

interface Load {
  readonly name: string
  readonly clients: number
  /** The path of a client's request number `i`. */
  readonly pathOf: (i: number) => string
}

interface Way<R> {
  readonly name: string
  readonly tree: Lock.Tree<Lock.Path, R>
  readonly connect: (url: string) => Layer.Layer<R, unknown>
}

const measure = <R>({ connect, tree }: Way<R>, { clients, pathOf }: Load, { counts, port }: Proxy, seconds: number) =>
  Effect.gen(function* () {
    let done = 0
    let inside = 0
    const work = Effect.gen(function* () {
      must(++inside === 1, "two clients hold the lock")
      yield* Effect.yieldNow
      inside--
    })
    const client = Effect.forever(
      Effect.suspend(() => Effect.map(tree.write(pathOf(done)).withLock(work), () => done++)),
      {
        disableYield: true
      }
    )
    for (let i = 0; i < clients; i++)
      yield* Effect.forkChild(Effect.provide(client, connect(`weft://127.0.0.1:${port}`)))
    yield* Effect.sleep(warmUp(seconds) * 1000)
    const before = { done, millis: performance.now(), ...counts }
    yield* Effect.sleep(seconds * 1000)
    const count = done - before.done
    return {
      value: (count * 1000) / (performance.now() - before.millis),
      details: {
        roundTrips: (counts.roundTrips - before.roundTrips) / count,
        wireBytes: (counts.wireBytes - before.wireBytes) / count
      }
    } satisfies Measure
  })

const subject = <R>(way: Way<R>, load: Load): Subject => ({
  name: way.name,
  run: (seconds) =>
    withChildren<Api, Measure>(
      { program: join(import.meta.dirname, "remoteLocksChild.ts"), settings: {}, count: 1 },
      async ([server]) =>
        withProxy(await server!.call("listen"), delayMillis, (proxy) =>
          Effect.runPromise(measure(way, load, proxy, seconds))
        )
    )
})

const typed: Way<Collections.Remote> = {
  name: "withLock over typed RPC",
  tree: Collections.remote(locks).desk,
  connect: (url) => Client.layer(locks, url)
}

const raw: Way<Store> = {
  name: "withLock on a RemoteStore",
  tree: locks.desk,
  connect: (url) => Store.layer(RemoteStore.layer({ url }))
}

const loads: ReadonlyArray<Load> = [
  { name: "one client, always the same path", clients: 1, pathOf: () => "/orders/7" },
  { name: "one client, another path each time", clients: 1, pathOf: (i) => `/orders/${i}` },
  { name: "8 clients wait for one path", clients: 8, pathOf: () => "/orders/7" }
]

export const workloads: ReadonlyArray<Workload> = loads.map((load) => ({
  name: `${load.name}, ${delayMillis} ms each way`,
  unit: "perSecond",
  ours: subject(typed, load),
  peer: subject(raw, load),
  bounds: [{ of: "roundTrips", max: load.clients === 1 ? 1.1 : 2.1 }]
}))
