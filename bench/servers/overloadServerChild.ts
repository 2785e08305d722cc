/** The server of `overload.ts`: a file store with a bottleneck, served raw and typed. */
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { Context, Effect, Layer, References } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Permissions from "@weft/server/Permissions"
import * as StoreServer from "@weft/server/StoreServer"
import { serveParent, childSettings } from "../support/children.ts"
import { orders, served, type ServerApi, type Settings, tokenOf, users } from "./overloadModel.ts"

// `overload.ts` has passed them.
const { bottleneck, capacity, path } = childSettings() as Settings

setFlagsFromString("--expose-gc")
const collectGarbage: () => void = runInNewContext("gc")

let freeMillis = 0

/** Waits for a device that does `capacity` things a second, one after the other. */
const device = (things: number) =>
  Effect.suspend(() => {
    if (things === 0) return Effect.void
    const now = performance.now()
    freeMillis = Math.max(now, freeMillis) + (things * 1000) / capacity
    return Effect.sleep(freeMillis - now)
  })

const prefix = encode([orders.name])

const slowed = Effect.map(Backend, (store) =>
  Backend.of({
    capabilities: store.capabilities,
    changes: (request) => store.changes(request),
    outcome: (id) => store.outcome(id),
    read: (request) => {
      const count = bottleneck === "reads" ? request.keys.filter((key) => key.startsWith(prefix)).length : 0
      return Effect.andThen(device(count), store.read(request))
    },
    commit: (requests) => Effect.andThen(device(bottleneck === "writes" ? requests.length : 0), store.commit(requests))
  })
)

const portOf = (context: Context.Context<SocketServer>): number => {
  const { address } = Context.get(context, SocketServer)
  return "port" in address ? address.port : 0
}

const serve = Effect.gen(function* () {
  const right = { read: [], write: [orders.name], functions: ["compute"], locks: [{ path: "/" }] }
  for (const user of users) yield* Permissions.permissions.set(user, right)
  yield* orders.set(-1, "")
  const options = {
    port: 0,
    token: tokenOf("administrator"),
    users: Object.fromEntries(users.map((user) => [user, tokenOf(user)]))
  }
  const raw = yield* Layer.build(StoreServer.layer(options))
  const typed = yield* Layer.build(StoreServer.layerWith(served, options))
  serveParent({
    ports: () => ({ raw: portOf(raw), typed: portOf(typed) }),
    memory: () => {
      collectGarbage()
      const { heapUsed, rss } = process.memoryUsage()
      return { heapMiB: Math.round(heapUsed / 2 ** 20), residentMiB: Math.round(rss / 2 ** 20) }
    }
  } satisfies ServerApi)
  return yield* Effect.never
})

const backend = Layer.provide(Layer.effect(Backend, slowed), FileBackend.layer({ path }))

await serve.pipe(
  Effect.provide(Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), backend)),
  Effect.provideService(References.MinimumLogLevel, "Error"),
  Effect.scoped,
  Effect.runPromise
)
