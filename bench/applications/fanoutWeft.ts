/** Weft's side of `fanout.ts`: a live query of a map in memory, and a `BrowserClient` for each reader. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import * as DMap from "@weft/domain/DMap"
import * as MemoryBackend from "@weft/domain/MemoryBackend"
import { Store } from "@weft/domain/Store"
import * as Api from "@weft/server/Api"
import * as BrowserClient from "@weft/server/BrowserClient"
import * as Login from "@weft/server/Login"
import * as ServerQuery from "@weft/server/ServerQuery"
import * as StoreServer from "@weft/server/StoreServer"
import type { Chat } from "./fanoutChild.ts"

const Message = Schema.Struct({ n: Schema.Int, from: Schema.String, text: Schema.String })
const api = { latest: Api.query("latest", { payload: { room: Schema.Int }, success: Schema.Array(Message) }) }
const messages = DMap.make("messages", { key: Schema.Tuple([Schema.Int, Schema.Int]), value: Message })
const members = DMap.make("members", { key: Schema.Tuple([Schema.Int, Schema.String]), value: Schema.Boolean })
const remote = Api.remote(api)

const login = Login.make({
  authenticate: ({ token }) => Effect.succeed({ user: token!, expiresAtMillis: Infinity }),
  rights: { default: { functions: ["latest"] } }
})

const isMember = ({ room }: { readonly room: number }) =>
  Effect.flatMap(login.identity, ({ user }) => members.has([room, user]))

export const chat: Chat = {
  serve: async ({ isPrivate, readers, rooms, shown }, first) => {
    let runs = 0
    const latest = ServerQuery.make("latest", {
      ...api.latest.options,
      authorize: isPrivate ? isMember : undefined,
      run: ({ room }) => {
        runs++
        return messages.values({ prefix: [room], reverse: true, limit: shown })
      }
    })
    const backend = MemoryBackend.layer()
    const options = { port: 0, maxConnections: readers + 24, login: isPrivate ? login : undefined }
    const server = Layer.provide(StoreServer.layerWith({ latest }, options), Store.layer(backend))
    const runtime = ManagedRuntime.make(Layer.merge(server, Store.layer(backend)))
    for (let room = 0; room < rooms; room++)
      await runtime.runPromise(messages.setMany(first.map((message) => [[room, message.n], message])))
    await runtime.runPromise(members.setMany(Array.from({ length: readers }, (_, i) => [[i % rooms, String(i)], true])))
    const { address } = await runtime.runPromise(SocketServer)
    return {
      port: "port" in address ? address.port : 0,
      say: (room, message) => runtime.runPromise(messages.set([room, message.n], message)),
      runs: () => runs
    }
  },
  open: (port, room, see, user) => {
    const credentials = user === undefined ? undefined : Effect.succeed(user)
    const page = Stream.runForEach(remote.latest.live({ room }), ([newest]) => Effect.sync(() => see(newest!.n)))
    // An error ends the process.
    void Effect.runPromise(Effect.provide(page, BrowserClient.layer(api, `ws://127.0.0.1:${port}`, { credentials })))
  }
}
