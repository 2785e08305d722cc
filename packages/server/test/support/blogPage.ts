/** A well-behaved browser client of `blog.ts`, over a real WebSocket. */
import { Effect, Layer } from "effect"
import { until } from "@weft/domain/test/until"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import * as Live from "../../src/Live.ts"
import { blog, remote } from "./blog.ts"

const api = Api.of(blog)

/** Returns when the client shows the likes. Without a user, the client is not logged in. */
export const blogPage = Effect.fnUntraced(function* (port: number, user?: string) {
  const client = BrowserClient.layer(api, `ws://127.0.0.1:${port}`, { credentials: Effect.succeed(user) })
  const use = Effect.provideContext(yield* Layer.build(client))
  const live = yield* use(Live.client)
  /** Returns the first results, and the function that ends the queries. */
  const follow = Effect.fnUntraced(function* (queries: ReadonlyArray<Live.LiveQuery<unknown, unknown>>) {
    const ends = queries.map(live.subscribe)
    yield* until(() => queries.every((query) => live.snapshot().get(query) !== undefined))
    return { exits: queries.map((query) => live.snapshot().get(query)!), end: () => ends.forEach((end) => end()) }
  })
  const likes = remote.likes.with({})
  live.subscribe(likes)
  yield* until(() => live.snapshot().get(likes)?._tag === "Success")
  const page = { follow, live, like: use(remote.like({})), wasAway: false }
  live.onSnapshot(({ connection }) => (page.wasAway ||= connection !== "connected"))
  return page
})
