/** The comments of an article. */
import { DateTime, Effect } from "effect"
import { Tx } from "@weft/domain"
import { articleBySlug } from "./articles.ts"
import { type Comment, comments, lastCommentIds, type UserId } from "./data.ts"
import { about, Forbidden, orNotFound } from "./errors.ts"
import { profilesOf, together, userById, type Viewer } from "./users.ts"

const viewsOf = Effect.fnUntraced(function* (viewer: Viewer, list: ReadonlyArray<Comment>) {
  const authorIds = list.map(({ authorId }) => authorId)
  const authors = yield* profilesOf(viewer, authorIds)
  return list.map((comment, i) => ({ ...comment, updatedAt: comment.createdAt, author: authors[i]! }))
})

export const listComments = Tx.fn("listComments")(function* (viewer: Viewer, slug: string) {
  const article = yield* articleBySlug(slug)
  return { comments: yield* viewsOf(viewer, yield* comments.values({ prefix: [article.id] })) }
})

export const addComment = Tx.fn("addComment")(function* (authorId: UserId, slug: string, body: string) {
  const [article] = yield* Effect.all([articleBySlug(slug), userById(authorId)], together)
  const id = yield* lastCommentIds.addAndGet(article.id, 1)
  const comment = { id, authorId, body, createdAt: yield* DateTime.now }
  yield* comments.set([article.id, id], comment)
  const [view] = yield* viewsOf(authorId, [comment])
  return { comment: view! }
})

export const deleteComment = Tx.fn("deleteComment")(function* (viewer: UserId, slug: string, id: number) {
  const article = yield* articleBySlug(slug)
  const comment = yield* orNotFound("comment", yield* comments.remove([article.id, id]))
  // The failure undoes the removal.
  if (comment.authorId !== viewer) return yield* new Forbidden(about("comment", "forbidden"))
})
