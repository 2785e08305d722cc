/** A public site whose small requests can have large results. */
import { Effect, Schema } from "effect"
import { DCounter, DMap, Tx } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"

export const posts = DMap.make("posts", { key: Schema.Int, value: Schema.String })
export const likes = DCounter.make("likes")
const comments = DMap.make("comments", { key: Schema.Int, value: Schema.Int })

/** A million characters, which take two bytes each. */
export const fill = Effect.andThen(
  posts.setMany(Array.from({ length: 20 }, (_, i) => [i, `${i} – `.padEnd(50_000, "x")])),
  comments.setMany(Array.from({ length: 5000 }, (_, i) => [i, i]))
)

const payload = { from: Schema.Int }

export const blog = {
  posts: ServerQuery.make("posts", {
    payload,
    success: Schema.Array(Schema.String),
    run: ({ from }) => posts.values({ from, limit: 20 })
  }),
  comments: ServerQuery.make("comments", {
    payload,
    success: Schema.Int,
    run: ({ from }) => Effect.map(comments.keys({ from }), ({ length }) => length)
  }),
  likes: ServerQuery.make("likes", { payload: {}, success: Schema.Int, run: () => likes.get }),
  like: ServerFunction.make("like", { payload: {}, success: Schema.Int, run: () => likes.addAndGet(1) }),
  untilPost: ServerQuery.make("untilPost", {
    payload,
    success: Schema.Void,
    run: ({ from }) => Effect.flatMap(posts.has(from), (exists) => Tx.check(exists))
  })
}

export const permissions = { nobody: { functions: ["*"] } }

export const remote: Collections.Client<typeof blog> = Collections.remote(blog)
