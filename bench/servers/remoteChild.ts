/**
 * The servers of the benchmarks over TCP: `remoteChild.ts collections` serves collections in memory, `remoteChild.ts bare` a plain
 * map by Effect's RPC alone. Sends its port.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcServer from "effect/rpc/RpcServer"
import { SocketServer } from "effect/socket/SocketServer"
import * as DMap from "@weft/domain/DMap"
import * as DRef from "@weft/domain/DRef"
import * as MemoryBackend from "@weft/domain/MemoryBackend"
import { Store } from "@weft/domain/Store"
import * as StoreServer from "@weft/server/StoreServer"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { listen } from "../../packages/server/test/support/connection.ts"

export const KEYS = 64
export const keyOf = (i: number): string => `user ${i % KEYS}`
export const text = "x".repeat(100)

const tuple = Schema.Tuple([Schema.String, Schema.String, Schema.Int])

export const collections = {
  users: DMap.make("users", { key: Schema.String, value: Schema.String }),
  number: DRef.make("number", { value: Schema.Int, initial: 0 }),
  space: StoreTupleSpace.make("space", { tuple })
}

/** The same reads and writes without Weft. */
export class Bare extends RpcGroup.make(
  Rpc.make("get", { payload: { key: Schema.String }, success: Schema.Option(Schema.String) }),
  Rpc.make("set", { payload: { key: Schema.String, value: Schema.String }, success: Schema.Option(Schema.String) })
) {}

const values = new Map<string, string>()

const bare = RpcServer.layer(Bare, { disableTracing: true }).pipe(
  Layer.provide(
    Bare.toLayer({
      get: ({ key }) => Effect.succeed(Option.fromUndefinedOr(values.get(key))),
      set: ({ key, value }) =>
        Effect.sync(() => {
          const old = Option.fromUndefinedOr(values.get(key))
          values.set(key, value)
          return old
        })
    })
  )
)

const ours = StoreServer.layerWith(collections, { port: 0 }).pipe(Layer.provide(Store.layer(MemoryBackend.layer())))

const listenTcp = Effect.map(Layer.build(ours), (context) => Context.get(context, SocketServer).address)

if (process.argv[1] === import.meta.filename) {
  // The parent was stopped before it could end this process.
  process.once("disconnect", () => process.exit(1))
  const listening =
    process.argv[2] === "bare"
      ? listen(bare, "binary")
      : Effect.map(listenTcp, (address) => ("port" in address ? address.port : 0))
  const serving = Effect.flatMap(listening, (port) => {
    process.send!(port)
    return Effect.never
  })
  await Effect.runPromise(Effect.scoped(serving))
}
