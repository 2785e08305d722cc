/** Lists of articles. Each one chooses its page from ids alone, and then reads only the articles that it shows. */
import { Array, Effect, Option } from "effect"
import { Tx } from "@weft/domain"
import { viewsOf } from "./articles.ts"
import { type ArticleId, articles, favorites, follows, type UserId, users } from "./data.ts"
import { together, type Viewer } from "./users.ts"

interface Window {
  readonly limit?: number
  readonly offset?: number
}

interface Filters {
  readonly tag?: string
  readonly author?: string
  readonly favorited?: string
}

const pageOf = Effect.fnUntraced(function* (viewer: Viewer, ids: ReadonlyArray<ArticleId>, articlesCount: number) {
  const found = Array.getSomes(yield* articles.getMany(ids))
  return { articles: yield* viewsOf(viewer, found), articlesCount }
})

// Each list has the ids of its articles, the newest first, and their number.

const all = { ids: (window: Window) => articles.keys({ ...window, reverse: true }), count: articles.size }

type List = typeof all

const none: List = { ids: () => Effect.succeed([]), count: Effect.succeed(0) }

const withTag = (tag: string): List => ({
  ids: (window) => articles.by.tag.keys({ ...window, equals: tag, reverse: true }),
  count: articles.by.tag.count({ equals: tag })
})

const writtenBy = (userId: UserId): List => ({
  ids: (window) => articles.by.author.keys({ ...window, equals: userId, reverse: true }),
  count: articles.by.author.count({ equals: userId })
})

const favoritesOf = (userId: UserId): List => ({
  ids: (window) =>
    Effect.map(favorites.by.user.keys({ ...window, equals: userId, reverse: true }), (keys) => keys.map(([id]) => id)),
  count: favorites.by.user.count({ equals: userId })
})

const ofUser = (name: string, listOf: (userId: UserId) => List) =>
  Effect.map(users.by.username.get(name), Option.match({ onNone: () => none, onSome: ([id]) => listOf(id) }))

export const listArticles = Tx.fn("listArticles")(function* (viewer: Viewer, query: Filters & Window) {
  const { author, favorited, limit = 20, offset = 0, tag } = query
  const lists: Array<List> = []
  if (tag !== undefined) lists.push(withTag(tag))
  if (author !== undefined) lists.push(yield* ofUser(author, writtenBy))
  if (favorited !== undefined) lists.push(yield* ofUser(favorited, favoritesOf))
  if (lists.length <= 1) {
    const [list = all] = lists
    const [ids, count] = yield* Effect.all([list.ids({ limit, offset }), list.count], together)
    return yield* pageOf(viewer, ids, count)
  }
  // No index has several filters, so this intersects their ids.
  const sets = yield* Effect.forEach(lists, (list) => Effect.map(list.ids({}), (ids) => new Set(ids)), together)
  const ids = [...sets[0]!].filter((id) => sets.every((set) => set.has(id)))
  return yield* pageOf(viewer, ids.slice(offset, offset + limit), ids.length)
})

export const feed = Tx.fn("feed")(function* (viewer: UserId, { limit = 20, offset = 0 }: Window) {
  const followed = yield* follows.keys({ prefix: [viewer] })
  // The API asks for the number of all these articles. Without that, `limit: offset + limit` for each author would do.
  const lists = yield* Effect.forEach(followed, ([, id]) => articles.by.author.keys({ equals: id }), together)
  const ids = lists.flat().toSorted().toReversed()
  return yield* pageOf(viewer, ids.slice(offset, offset + limit), ids.length)
})

/** Returns the 100 tags with the most articles. Totals sort by key, so this reads one count for each tag. */
export const popularTags = Effect.map(articles.totals.tags.entries(), (totals) => {
  const sorted = totals.toSorted(([, a], [, b]) => b.count - a.count)
  return { tags: sorted.slice(0, 100).map(([tag]) => tag) }
})
