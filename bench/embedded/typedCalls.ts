/** A server of Weft's collections, and its typed client. */
import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Option from "effect/Option"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as StoreServer from "@weft/server/StoreServer"
import { serverUrl } from "../support/store.ts"
import { anyKey, anyUser, type Driver, inFibers } from "./model.ts"
import { inbox, users } from "./weft.ts"

const api = { inbox, users }
const remote = Collections.remote(api)

const works = {
  get: () => Effect.map(remote.users.get(anyKey()), Option.getOrThrow),
  set: () => remote.users.set(anyKey(), anyUser()),
  queue: () => Effect.andThen(remote.inbox.offer(anyUser()), remote.inbox.take)
}

export const server = (port: number) => StoreServer.layerWith(api, { port })

export const client = (port: number): Driver["run"] => {
  const runtime = ManagedRuntime.make(Client.layer(api, serverUrl(port)))
  return (load) => runtime.runPromise(inFibers<Collections.Remote>(works, load))
}
