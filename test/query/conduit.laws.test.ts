/**
 * Ten SQL queries on the data of the example app Conduit get the same results from `weft query` as from code that reads
 * the maps.
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "@effect/vitest"
import { DateTime, Effect, Option, Redacted } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import * as Data from "../../apps/demo/examples/conduit/data.ts"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import * as Permissions from "../../packages/server/src/auth/Permissions.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { serve } from "../../packages/server/test/support/served.ts"

const seed = chooseSeed()
const hourMillis = 3_600_000
const start = Date.parse("2024-01-01T00:00:00Z")

const fill = Effect.suspend(() => {
  const random = new Prng(seed)
  const times = <A>(count: number, make: (i: number) => A) => Array.from({ length: count }, (_, i) => make(i))
  const anyOf = <A>(all: ReadonlyArray<A>) => all[random.below(all.length)]!
  const users = times(40, (i) =>
    Data.User.make({
      id: Data.UserId.make(`user-${i}`),
      username: `name${i}`,
      email: `${i}@${anyOf(["example.org", "example.com", "example.net"])}`,
      passwordHash: Redacted.make(`hash${i}`),
      bio: i % 3 === 0 ? Option.none() : Option.some(`It's me, "${i}"`),
      image: Option.none()
    })
  )
  // Twelve articles a day, so that a wrong comparison within a day shows.
  const articles = times(1200, (i) => {
    const createdAt = start + i * 2 * hourMillis + random.below(2 * hourMillis)
    return Data.Article.make({
      id: Data.ArticleId.make(`article-${i}`),
      authorId: anyOf(users.slice(5)).id,
      slug: `slug-${i}`,
      title: `Title ${i}`,
      description: "",
      body: "text",
      tagList: ["effect", "sql", "locks", "raft"].filter(() => random.chance(0.3)),
      createdAt: DateTime.makeUnsafe(createdAt),
      updatedAt: DateTime.makeUnsafe(createdAt + (random.chance(0.5) ? 0 : random.below(72 * hourMillis)))
    })
  })
  const comments = times(300, (id) => {
    const article = anyOf(articles.slice(0, 100))
    const createdAt = DateTime.add(article.createdAt, { milliseconds: random.below(48 * hourMillis) })
    return [[article.id, id], { id, authorId: anyOf(users).id, body: "Nice", createdAt }] as const
  })
  const favorites = times(300, () => ({ articleId: anyOf(articles.slice(0, 60)).id, userId: anyOf(users).id }))
  const follows = times(400, () => [anyOf(users).id, anyOf(users).id] as const)
  return Effect.all([
    Data.users.setMany(users.map((user) => [user.id, user])),
    Data.articles.setMany(articles.map((article) => [article.id, article])),
    Data.comments.setMany(comments),
    Data.favorites.setMany(favorites.map((each) => [[each.articleId, each.userId], each])),
    Data.follows.setMany(follows.map((key) => [key, { followedId: key[1] }])),
    Data.logins.setMany(times(30, (i) => [`digest${i}`, { userId: anyOf(users).id }]))
  ])
})

const readMaps = Effect.all({
  users: Data.users.values(),
  articles: Data.articles.values(),
  comments: Data.comments.entries(),
  favorites: Data.favorites.values(),
  follows: Data.follows.keys(),
  logins: Data.logins.values()
})

type Rows = ReadonlyArray<ReadonlyArray<unknown>>

const millis = DateTime.toEpochMillis
const byFirst = (rows: Rows): Rows => rows.toSorted(([a], [b]) => (String(a) < String(b) ? -1 : 1))

/** How often each name occurs, in the order of the names. */
const countsOf = (names: ReadonlyArray<string>): Rows =>
  byFirst(Array.from(Map.groupBy(names, String), ([name, all]) => [name, all.length]))

const topOf = (counts: Rows, limit: number): Rows =>
  counts.toSorted(([, a], [, b]) => Number(b) - Number(a)).slice(0, limit)

/** Each query with its expected result, computed from the maps. */
const queriesOn = (maps: Effect.Success<typeof readMaps>): ReadonlyArray<readonly [string, Rows]> => {
  const { articles, comments, favorites, follows, logins, users } = maps
  const nameOf = (id: string) => users.find((user) => user.id === id)!.username
  const articleOf = (id: string) => articles.find((article) => article.id === id)!
  const isFollowing = (a: string, b: string) => follows.some(([from, to]) => from === a && to === b)
  const noon = Date.parse("2024-02-10T12:00:00Z")
  return [
    [
      `SELECT username FROM users u
       WHERE bio IS NULL AND NOT EXISTS (SELECT 1 FROM articles WHERE authorId = u.id) ORDER BY 1`,
      byFirst(
        users
          .filter(({ bio, id }) => Option.isNone(bio) && !articles.some(({ authorId }) => authorId === id))
          .map(({ username }) => [username])
      )
    ],
    [
      `SELECT username, count(*) FROM articles JOIN users ON users.key = authorId
       GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5`,
      topOf(countsOf(articles.map(({ authorId }) => nameOf(authorId))), 5)
    ],
    [
      "SELECT strftime(createdAt, '%Y-%m'), count(*) FROM articles GROUP BY 1 ORDER BY 1",
      countsOf(articles.map(({ createdAt }) => DateTime.formatIso(createdAt).slice(0, 7)))
    ],
    [
      "SELECT tag, count(*) FROM articles, unnest(tagList) AS t(tag) GROUP BY 1 ORDER BY 1",
      countsOf(articles.flatMap(({ tagList }) => tagList))
    ],
    [
      `SELECT slug, floor(epoch(createdAt)) FROM articles
       WHERE createdAt >= '2024-02-10 12:00:00' AND createdAt < timestamptz '2024-02-10 12:00:00' + interval '1 day'
       ORDER BY createdAt DESC`,
      articles
        .filter(({ createdAt }) => millis(createdAt) >= noon && millis(createdAt) < noon + 24 * hourMillis)
        .toSorted((a, b) => millis(b.createdAt) - millis(a.createdAt))
        .map(({ createdAt, slug }) => [slug, Math.floor(millis(createdAt) / 1000)])
    ],
    [
      `SELECT date(a.createdAt), count(*) FROM comments c JOIN articles a ON a.id = c.key1
       WHERE c.createdAt < a.createdAt + interval '12 hours' GROUP BY 1 ORDER BY 1`,
      countsOf(
        comments
          .map(([[id], comment]) => [articleOf(id).createdAt, comment.createdAt] as const)
          .filter(([published, commented]) => millis(commented) - millis(published) < 12 * hourMillis)
          .map(([published]) => DateTime.formatIsoDate(published))
      )
    ],
    [
      `SELECT username, count(*) FROM favorites f JOIN articles a ON a.id = f.articleId JOIN users u ON u.id = a.authorId
       WHERE a.updatedAt > a.createdAt GROUP BY 1 HAVING count(*) > 3 ORDER BY 1`,
      countsOf(
        favorites
          .map(({ articleId }) => articleOf(articleId))
          .filter(({ createdAt, updatedAt }) => millis(updatedAt) > millis(createdAt))
          .map(({ authorId }) => nameOf(authorId))
      ).filter(([, count]) => Number(count) > 3)
    ],
    [
      `SELECT a.key1, count(*) FROM follows a JOIN follows b ON (b.key1, b.key2) = (a.key2, a.key1)
       GROUP BY 1 ORDER BY 1`,
      countsOf(follows.filter(([from, to]) => isFollowing(to, from)).map(([from]) => from))
    ],
    [
      `SELECT username, bio, count(userId) FROM users LEFT JOIN logins ON userId = users.id
       WHERE email LIKE '%.org' GROUP BY 1, 2 ORDER BY 1`,
      byFirst(
        users
          .filter(({ email }) => email.endsWith(".org"))
          .map(({ bio, id, username }) => [
            username,
            Option.getOrNull(bio),
            logins.filter(({ userId }) => userId === id).length
          ])
      )
    ],
    [
      `WITH ranked AS (SELECT *, rank() OVER (PARTITION BY authorId ORDER BY createdAt DESC) AS place FROM articles)
       SELECT authorId, title FROM ranked WHERE place = 1 ORDER BY 1`,
      byFirst(
        Array.from(
          Map.groupBy(articles, ({ authorId }) => authorId),
          ([id, own]) => [id, own.toSorted((a, b) => millis(b.createdAt) - millis(a.createdAt))[0]!.title]
        )
      )
    ]
  ]
}

const query = (address: string, ...args: ReadonlyArray<string>) =>
  Effect.promise(() => runWeft({ WEFT_STORE: address })("query", ...args))

const on = (address: string) => Effect.provide(Store.layer(Backends.layer(address)))

const checkQueries = Effect.fnUntraced(function* (address: string, readerAddress = address) {
  const maps = yield* on(address)(Effect.andThen(fill, readMaps))
  for (const [sql, expected] of queriesOn(maps)) {
    const { errors, printed } = yield* query(readerAddress, sql, "--json")
    const about = `${sql}; replay: WEFT_SEED=${seed}`
    expect(errors, about).toBe("")
    expect(expected.length, about).toBeGreaterThan(1)
    expect(
      printed.split("\n").map((line) => Object.values(JSON.parse(line))),
      about
    ).toEqual(expected)
  }
})

it.live("weft query returns the expected results on a file", ({ onTestFinished }) => {
  const directory = temporaryDirectory("query", true)
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return checkQueries(`file:${join(directory, "conduit.weft")}`)
})

onPostgres(
  "on PostgreSQL",
  ({ address }) => void it.live("weft query returns the expected results", () => checkQueries(address()))
)

it.live("weft query needs only read permission on a server, and sees only permitted tables", () =>
  Effect.gen(function* () {
    const users = { eve: Redacted.make("eve"), bob: Redacted.make("bob") }
    const port = yield* serve({ token: Redacted.make("admin"), users })
    const as = (token: string) => `weft://${token}@127.0.0.1:${port}`
    yield* on(as("admin"))(
      Permissions.permissions.setMany([
        ["eve", { read: ["*"], write: [] }],
        ["bob", { read: ["articles"], write: [] }]
      ])
    )
    yield* checkQueries(as("admin"), as("eve"))
    expect((yield* query(as("bob"), "SELECT count(*) AS n FROM articles", "--json")).printed).toBe('{"n":1200}')
    expect(yield* query(as("bob"), "SELECT count(*) FROM users")).toMatchObject({
      exitCode: 1,
      errors: expect.stringContaining("The tables are articles.")
    })
  })
)
