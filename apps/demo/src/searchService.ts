/** The search as a function of a server, and a typed client that calls it. Both are derived from the same Schemas. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as ServerFunction from "@weft/server/ServerFunction"
import * as StoreServer from "@weft/server/StoreServer"
import { SearchResult } from "./SearchResult.ts"
import * as Concordance from "./Concordance.ts"

const api = {
  search: ServerFunction.make("search", {
    payload: { word: Schema.String, limit: Schema.Int },
    success: SearchResult,
    run: ({ limit, word }) => Concordance.search(word, limit)
  })
}

const client = Collections.remote(api)

/** Serves the index on a free port of this machine, and searches for each word over TCP. */
export const searchOverRpc = Effect.fn("searchOverRpc")(function* (words: ReadonlyArray<string>, limit: number) {
  const { address } = Context.get(yield* Layer.build(StoreServer.layerWith(api, { port: 0 })), SocketServer)
  const url = `weft://${address}`
  const searches = Effect.forEach(words, (word) => client.search({ word, limit }))
  return { url, answers: yield* Effect.provide(searches, Client.layer(api, url)) }
}, Effect.scoped)
