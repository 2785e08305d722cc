/** Groups and flows of jobs over typed RPC. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DJobs, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Permissions from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const collections = {
  parts: DJobs.make("parts", { value: Schema.Int, result: Schema.BigInt }),
  sums: DJobs.make("sums", { value: Schema.Int })
}
const { parts, sums } = Collections.remote(collections)
const [token, ada] = [Redacted.make("secret"), Redacted.make("ada's")]

it("a client adds and runs a flow, but not with children that it may not write", () =>
  run(
    Effect.gen(function* () {
      const served = StoreServer.layerWith(collections, { port: 0, token, users: { ada } })
      const { address } = Context.get(
        yield* Layer.build(Layer.provide(served, Store.layer(MemoryBackend.layer()))),
        SocketServer
      )
      const url = `weft://127.0.0.1:${"port" in address ? address.port : 0}`
      const grant = Permissions.permissions.set("ada", { read: ["parts"], write: ["sums"] })
      yield* Effect.provide(grant, Store.layer(RemoteStore.layer({ url, token })))
      yield* Effect.gen(function* () {
        const children = (yield* Effect.forEach([1, 2], (n) => parts.add(n, { group: "g" }))).map(parts.ref)
        const refused = yield* Effect.flip(
          Effect.provide(sums.add(0, { children }), Client.layer(collections, url, { token: ada }))
        )
        expect(refused.reason._tag).toBe("Denied")
        yield* sums.add(0, { children })
        expect(yield* parts.list("blocked")).toMatchObject([
          { group: { key: "g", position: 0 }, parents: [{ queue: "sums" }] }
        ])
        yield* Effect.forkScoped(parts.worker((n) => Effect.succeed(BigInt(n))))
        const results = yield* sums.process((_, job) => parts.childrenOf(job))
        expect(results.map(({ result }) => Option.getOrThrow(result))).toEqual([1n, 2n])
      }).pipe(Effect.scoped, Effect.provide(Client.layer(collections, url, { token })))
    })
  ))
