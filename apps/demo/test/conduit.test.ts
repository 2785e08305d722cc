/** The example Conduit: its API from end to end, and what its lists cost. */
import { readFileSync } from "node:fs"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Effect, Layer, Option, Redacted } from "effect"
import { HttpClient, HttpClientRequest, HttpRouter } from "effect/http"
import { HttpApiClient } from "effect/http-api"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Description } from "@weft/domain/internal"
import { Sim } from "@weft/domain/testing/Sim"
import { Api } from "../examples/conduit/api.ts"
import { authenticate, newToken } from "../examples/conduit/auth.ts"
import * as Data from "../examples/conduit/data.ts"
import { feed, listArticles } from "../examples/conduit/lists.ts"
import { routes } from "../examples/conduit/routes.ts"
import { register, setFollowing } from "../examples/conduit/users.ts"

const server = HttpRouter.serve(routes, { disableLogger: true, disableListenLog: true }).pipe(
  Layer.provideMerge([NodeHttpServer.layerTest, Store.layerMemory])
)

const clientOf = (token: string) =>
  HttpApiClient.make(Api, {
    transformClient: HttpClient.mapRequest(HttpClientRequest.setHeader("authorization", `Token ${token}`))
  })

const account = (username: string) => ({ username, email: `${username}@example.org`, password: "a password" })

const signUp = Effect.fnUntraced(function* (username: string) {
  const { user } = yield* (yield* clientOf("")).users.register({ payload: { user: account(username) } })
  return yield* clientOf(user.token)
})

type Client = Effect.Success<ReturnType<typeof clientOf>>

const post = (client: Client, title: string, tagList: ReadonlyArray<string>) =>
  Effect.map(
    client.articles.create({ payload: { article: { title, description: "d", body: "b", tagList } } }),
    ({ article: { slug } }) => ({ params: { slug } })
  )

const errorsOf = <A, E, R>(call: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.flip(call), (error) => (error as { readonly errors?: unknown }).errors)

it("users register, log in, and change their account", () =>
  Effect.gen(function* () {
    const [visitor, ada] = [yield* clientOf(""), yield* signUp("ada")]
    const twin = { ...account("eve"), email: "ADA@example.org" }
    expect(yield* errorsOf(visitor.users.register({ payload: { user: twin } }))).toEqual({
      email: ["has already been taken"]
    })
    expect(yield* errorsOf(visitor.users.get())).toEqual({ token: ["is missing"] })
    yield* ada.users.update({ payload: { user: { password: "another one", bio: Option.some("Hello") } } })
    const logIn = (password: string) => visitor.users.logIn({ payload: { user: { ...account("ada"), password } } })
    expect(yield* errorsOf(logIn("a password"))).toEqual({ credentials: ["invalid"] })
    expect((yield* logIn("another one")).user).toMatchObject({ username: "ada", bio: Option.some("Hello") })
  }).pipe(Effect.provide(server), Effect.runPromise))

it("a new password ends all tokens of its user but the caller's", () =>
  Effect.gen(function* () {
    const [visitor, laptop, bob] = [yield* clientOf(""), yield* signUp("ada"), yield* signUp("bob")]
    const phone = yield* clientOf((yield* visitor.users.logIn({ payload: { user: account("ada") } })).user.token)
    yield* phone.users.update({ payload: { user: { bio: Option.some("Hello") } } })
    yield* errorsOf(phone.users.update({ payload: { user: { password: "another one", username: "bob" } } }))
    expect((yield* laptop.users.get()).user.username).toBe("ada")
    const checked = yield* authenticate("ada@example.org", "a password")
    yield* phone.users.update({ payload: { user: { password: "another one" } } })
    expect(yield* errorsOf(laptop.users.get())).toEqual({ token: ["is missing"] })
    expect([(yield* phone.users.get()).user.username, (yield* bob.users.get()).user.username]).toEqual(["ada", "bob"])
    // This login had checked the old password before the change.
    expect(yield* errorsOf(newToken(checked))).toEqual({ credentials: ["invalid"] })
  }).pipe(Effect.provide(server), Effect.runPromise))

it("articles are listed by each filter, and deleting a user leaves nothing of them", () =>
  Effect.gen(function* () {
    const [ada, bob] = [yield* signUp("ada"), yield* signUp("bob")]
    const [tea, rum] = [yield* post(ada, "Tea", ["hot", "drink"]), yield* post(ada, "Rum", ["drink"])]
    const soup = yield* post(bob, "Soup", ["hot"])
    yield* Effect.all([bob.articles.favorite(tea), ada.articles.favorite(soup), ada.articles.favorite(rum)])
    yield* Effect.all([bob.users.follow({ params: { name: "ada" } }), ada.users.follow({ params: { name: "bob" } })])
    const payload = { comment: { body: "Nice" } }
    yield* Effect.all([bob.comments.add({ ...tea, payload }), ada.comments.add({ ...soup, payload })])

    const titles = (query: Parameters<Client["articles"]["list"]>[0]["query"]) =>
      Effect.map(bob.articles.list({ query }), (list) => [list.articlesCount, ...list.articles.map((a) => a.title)])
    expect((yield* bob.articles.get(tea)).article.tagList).toEqual(["drink", "hot"])
    expect(yield* titles({ offset: 1, limit: 1 })).toEqual([3, "Rum"])
    expect(yield* titles({ tag: "hot" })).toEqual([2, "Soup", "Tea"])
    expect(yield* titles({ author: "ada", offset: 1 })).toEqual([2, "Tea"])
    expect(yield* titles({ favorited: "ada" })).toEqual([2, "Soup", "Rum"])
    expect(yield* titles({ favorited: "ada", tag: "drink" })).toEqual([1, "Rum"])
    expect(yield* titles({ author: "nobody" })).toEqual([0])
    expect((yield* bob.articles.feed({ query: {} })).articles).toMatchObject([
      { title: "Rum", favorited: false, favoritesCount: 1, author: { username: "ada", following: true } },
      { title: "Tea", favorited: true }
    ])
    expect(yield* errorsOf(bob.articles.delete(tea))).toEqual({ article: ["forbidden"] })
    expect(yield* errorsOf(ada.comments.delete({ params: { ...tea.params, id: 1 } }))).toEqual({
      comment: ["forbidden"]
    })
    expect((yield* ada.comments.list(tea)).comments).toMatchObject([{ id: 1, author: { username: "bob" } }])

    yield* ada.users.delete()
    const { articles, comments, favorites, follows, logins, users } = Data
    const sizes = [users.size, logins.size, articles.size, comments.size, favorites.size, follows.size]
    expect(yield* Effect.all(sizes)).toEqual([1, 1, 1, 0, 0, 0])
    expect(yield* bob.articles.tags()).toEqual({ tags: ["hot"] })
    expect(yield* bob.articles.get(soup)).toMatchObject({ article: { favoritesCount: 0 } })
  }).pipe(Effect.provide(server), Effect.runPromise))

it("the feed and page 50 of each list decode only the articles that they show", () =>
  Effect.gen(function* () {
    const addUser = (name: string) => register({ username: name, email: name, passwordHash: Redacted.make("") })
    const reader = yield* addUser("reader")
    const authors = yield* Effect.forEach(
      Array.from({ length: 20 }, (_, i) => `author ${i}`),
      addUser
    )
    for (const { username } of authors) yield* setFollowing(reader.id, username, true)
    const all = Array.from({ length: 1_100 }, (_, i) => {
      const texts = { slug: `${i}`, title: `${i}`, description: "", body: "", tagList: ["tag"] }
      return new Data.Article(Data.Article.insert.make({ ...texts, authorId: authors[i % 20]!.id }))
    })
    yield* Data.articles.setMany(all.map((article) => [article.id, article]))

    const codec = Description.of(Data.articles)!.base.codec!
    const [copyOf, decode] = [codec.copyOf.bind(codec), codec.decode.bind(codec)]
    let decoded = 0
    codec.decode = (value, key) => {
      decoded++
      return decode(value, key)
    }
    // A reader of a cached value gets a copy instead.
    codec.copyOf = (value) => {
      const copy = copyOf(value)
      if (copy !== undefined) decoded++
      return copy
    }
    const page50 = { offset: 980 }
    for (const [list, newest] of [
      [feed(reader.id, {}), "1099"],
      [feed(reader.id, page50), "119"],
      [listArticles(reader.id, page50), "119"],
      [listArticles(reader.id, { ...page50, tag: "tag" }), "119"]
    ] as const) {
      decoded = 0
      const { articles, articlesCount } = yield* list
      expect([articles.length, articles[0]!.title, articlesCount]).toEqual([20, newest, 1_100])
      expect(decoded).toBe(20)
    }
    // On the real clock, the store's background work could make a list run twice.
  }).pipe(Effect.provide(Store.layerMemory), (test) => new Sim().run(test)))

it("the guide quotes the example", () => {
  const read = (path: string) => readFileSync(new URL(path, import.meta.url), "utf8")
  const quotes = [
    ...read("../../../docs/guide/modelling-in-depth.md").matchAll(/```ts sketch\n\/\/ (.+)\n([^]+?)\n```/g)
  ]
  expect(quotes).not.toHaveLength(0)
  for (const [, file, code] of quotes) expect(read(`../examples/conduit/${file}`)).toContain(code)
})
