/** Single articles, and their favorites. */
import { DateTime, Effect } from "effect"
import { Tx } from "@weft/domain"
import { Article, articles, favorites, type UserId } from "./data.ts"
import { about, Forbidden, orNotFound } from "./errors.ts"
import { profilesOf, together, userById, type Viewer } from "./users.ts"

export const articleBySlug = Effect.fnUntraced(function* (slug: string) {
  const [, article] = yield* orNotFound("article", yield* articles.by.slug.get(slug))
  return article
})

export const ownArticle = Effect.fnUntraced(function* (viewer: UserId, slug: string) {
  const article = yield* articleBySlug(slug)
  if (article.authorId !== viewer) return yield* new Forbidden(about("article", "forbidden"))
  return article
})

/** Joins articles with their authors and favorites. It reads each relation for all of them at once. */
export const viewsOf = Effect.fnUntraced(function* (viewer: Viewer, list: ReadonlyArray<Article>) {
  const ids = list.map(({ id }) => id)
  const authorIds = list.map(({ authorId }) => authorId)
  const [authors, totals, own] = yield* Effect.all(
    [
      profilesOf(viewer, authorIds),
      favorites.totals.ofArticle.getMany(ids),
      favorites.getMany(viewer === undefined ? [] : ids.map((id) => [id, viewer]))
    ],
    together
  )
  return list.map((article, i) => ({
    ...article,
    tagList: article.tagList.toSorted(),
    author: authors[i]!,
    favoritesCount: totals[i]!.count,
    favorited: own[i]?._tag === "Some"
  }))
})

const viewOf = (viewer: Viewer, article: Article) =>
  Effect.map(viewsOf(viewer, [article]), ([view]) => ({ article: view! }))

export const getArticle = Tx.fn("getArticle")(function* (viewer: Viewer, slug: string) {
  return yield* viewOf(viewer, yield* articleBySlug(slug))
})

type Draft = Pick<Article, "title" | "description" | "body" | "tagList">

const slugOf = (title: string) => {
  const words = title.toLowerCase().replace(/[^a-z0-9]+/g, "-")
  return `${words.slice(0, 80)}-${crypto.randomUUID().slice(-12)}`
}

export const createArticle = Tx.fn("createArticle")(function* (authorId: UserId, draft: Draft) {
  yield* userById(authorId)
  const row = yield* Effect.orDie(Article.insert.makeEffect({ ...draft, authorId, slug: slugOf(draft.title) }))
  const article = new Article(row)
  yield* articles.set(article.id, article)
  return yield* viewOf(authorId, article)
})

export const updateArticle = Tx.fn("updateArticle")(function* (viewer: UserId, slug: string, patch: Partial<Draft>) {
  const old = yield* ownArticle(viewer, slug)
  const { title = old.title } = patch
  const updatedAt = yield* DateTime.now
  const article = new Article({ ...old, ...patch, slug: title === old.title ? slug : slugOf(title), updatedAt })
  yield* articles.set(article.id, article)
  return yield* viewOf(viewer, article)
})

export const setFavorite = Tx.fn("setFavorite")(function* (userId: UserId, slug: string, isFavorite: boolean) {
  const [article] = yield* Effect.all([articleBySlug(slug), userById(userId)], together)
  const articleId = article.id
  yield* isFavorite ? favorites.set([articleId, userId], { articleId, userId }) : favorites.remove([articleId, userId])
  return yield* viewOf(userId, article)
})
