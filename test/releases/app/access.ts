/** The ways in which a process reaches the data, and the server. */
import { Effect, Layer, Redacted, Schema } from "effect"
import { SocketServer } from "effect/socket"
import { Backends } from "@weft/backends"
import { DMap, Store } from "@weft/domain"
import { Client, Collections } from "@weft/server"
import { permissions } from "@weft/server/Permissions"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as StoreServer from "@weft/server/StoreServer"
import { api, Handles } from "./api.ts"
import { type Feature, generousMillis, has } from "./Feature.ts"

/** `url` is that of a store for `direct`, and otherwise that of a server, which the user "shop" calls. */
export interface Access {
  readonly by: "direct" | "RemoteStore" | "typed client"
  readonly url: string
}

const token = Redacted.make("the token of the shop")
const timeout = generousMillis

export const layerOf = ({ by, url }: Access): Layer.Layer<Handles | Store, unknown> => {
  if (by === "typed client") {
    // The remote handles have the same methods. They need the client where the others need a store.
    const handles = Layer.succeed(Handles, Collections.remote(api) as any)
    return Layer.merge(handles, Client.layer(api, url, { token, timeout })) as Layer.Layer<any, unknown>
  }
  const backend = by === "direct" ? Backends.layer(url) : RemoteStore.layer({ url, token, timeout })
  return Layer.merge(Layer.succeed(Handles, api), Store.layer(backend))
}

/** Serves the store until the scope closes. Returns the server's URL. */
export const serve = Effect.gen(function* () {
  const server = StoreServer.layerWith(api, {
    port: 0,
    rawStore: true,
    token: Redacted.make("the token of the administrator"),
    users: { shop: token },
    handshakeTimeout: generousMillis,
    maxQueueTime: generousMillis
  })
  const { address } = yield* Effect.provide(SocketServer.SocketServer, yield* Layer.build(server))
  return `weft://${address}`
})

export const grant = permissions.set("shop", {
  write: [...Object.keys(api), "orders", "workflow/*"],
  locks: [{ tree: "locks", path: "/" }],
  coordination: ["*"],
  functions: ["*"]
})

const salaries = DMap.make("salaries", { key: Schema.String, value: Schema.Int })

/** The user has no more than its permissions. */
export const denial: Feature = {
  write: () => Effect.void,
  check: () =>
    has(
      Effect.map(Effect.flip(salaries.get("ada")), ({ reason }) => reason._tag),
      "Denied"
    )
}
