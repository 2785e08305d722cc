/** Lets four processes sell from one hot key, in each way that a program can, and counts the runs of their code. */
import { Context, Effect, Layer, Option, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { DDoc, DMap, DRef, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { StoreError } from "@weft/domain/StoreError"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { serve } from "../support/served.ts"

const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
const total = DRef.make("total", { value: Schema.Int, initial: 0 })
const sums = DDoc.make("sums", { value: Schema.Struct({ tea: Schema.Int }), initial: { tea: 0 } })

/** For each way, its name in the reports, and the collection of its hot key. */
export const ways = {
  transaction: ["sell", "stock"],
  "transaction on a RemoteStore": ["sell", "stock"],
  "transaction without a name": ["(no name)", "stock"],
  "server function": ["sell.call", "stock"],
  "server function on a RemoteStore": ["sell.call", "stock"],
  "update of a client's map": ["stock.replace", "stock"],
  "update of a client's ref": ["total.replace", "total"],
  "update of a client's document": ["sums.replace", "sums"]
} as const

export const sales = 80

/** Returns how often the code of a sale has run. The processes go on reporting until the scope ends. */
export const sellInProcesses = Effect.fnUntraced(function* (
  way: keyof typeof ways,
  backend: Layer.Layer<Backend>,
  concurrency: number
) {
  let runs = 0
  const counted = (n: number) => {
    runs++
    return n + 1
  }
  const body = Effect.suspend(() => {
    runs++
    return Effect.flatMap(Effect.tap(stock.get("tea"), Effect.yieldNow), (n) =>
      stock.set("tea", Option.getOrThrow(n) + 1)
    )
  })
  const app = {
    stock,
    total,
    sums,
    sell: ServerFunction.make("sell", { payload: {}, success: Schema.Void, run: () => body })
  }
  const remote = Collections.remote(app)
  const reached: Layer.Layer<Backend, StoreError> = way.endsWith("RemoteStore")
    ? RemoteStore.layer({ url: `weft://127.0.0.1:${yield* serve({}, backend)}` })
    : backend
  const store = Layer.fresh(
    Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend), { reportInterval: 20 }), reached)
  )
  const server = Effect.map(
    Layer.build(Layer.fresh(Layer.provide(StoreServer.layerWith(app, { port: 0, ...longQueueTime }), store))),
    (context) => {
      const { address } = Context.get(context, SocketServer)
      return `weft://127.0.0.1:${"port" in address ? address.port : 0}`
    }
  )
  const inProcesses = <R>(
    layers: ReadonlyArray<Layer.Layer<R, StoreError>>,
    sell: Effect.Effect<unknown, unknown, R>
  ) =>
    Effect.flatMap(
      Effect.forEach(layers, (layer) => Layer.build(Layer.fresh(layer))),
      Effect.forEach((process) => Effect.provide(Effect.replicateEffect(sell, sales / 4, { concurrency }), process), {
        concurrency: 4
      })
    )
  yield* Effect.provide(stock.set("tea", 0), store)
  if (way.startsWith("transaction")) {
    const label = way === "transaction without a name" ? undefined : "sell"
    yield* inProcesses([store, store, store, store], Tx.transactWith(body, { label }))
    return runs
  }
  const urls = [yield* server, yield* server]
  const calls = {
    "sell.call": remote.sell({}),
    "stock.replace": remote.stock.update("tea", counted),
    "total.replace": remote.total.update(counted),
    "sums.replace": remote.sums.at("tea").update(counted)
  }
  const clients = [...urls, ...urls].map((url) => Client.layer(app, url))
  yield* inProcesses(clients, calls[ways[way][0] as keyof typeof calls])
  return runs
})
