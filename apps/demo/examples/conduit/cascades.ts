/** Deletes an article or a user with all that refers to it, in one transaction. */
import { Effect } from "effect"
import { Tx } from "@weft/domain"
import { ownArticle } from "./articles.ts"
import {
  type ArticleId,
  articles,
  comments,
  favorites,
  follows,
  lastCommentIds,
  logins,
  type UserId,
  users
} from "./data.ts"
import { together } from "./users.ts"

const removeArticle = Effect.fnUntraced(function* (id: ArticleId) {
  yield* comments.removeRange({ prefix: [id] })
  yield* favorites.removeRange({ prefix: [id] })
  yield* lastCommentIds.reset(id)
  yield* articles.remove(id)
})

export const deleteArticle = Tx.fn("deleteArticle")(function* (viewer: UserId, slug: string) {
  const { id } = yield* ownArticle(viewer, slug)
  yield* removeArticle(id)
})

export const deleteUser = Tx.fn("deleteUser")(function* (id: UserId) {
  yield* Effect.forEach(yield* articles.by.author.keys({ equals: id }), removeArticle, together)
  yield* comments.by.author.removeRange({ equals: id })
  yield* favorites.by.user.removeRange({ equals: id })
  yield* follows.by.followed.removeRange({ equals: id })
  yield* follows.removeRange({ prefix: [id] })
  yield* logins.by.user.removeRange({ equals: id })
  yield* users.remove(id)
})
