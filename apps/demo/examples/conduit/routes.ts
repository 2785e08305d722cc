/** Connects each endpoint with its transaction. */
import { Effect, Layer, Option, SchemaIssue } from "effect"
import { HttpApiBuilder, HttpApiMiddleware } from "effect/http-api"
import { StoreError, Tx } from "@weft/domain"
import { Api, Validation } from "./api.ts"
import { createArticle, getArticle, setFavorite, updateArticle } from "./articles.ts"
import * as Auth from "./auth.ts"
import { deleteArticle, deleteUser } from "./cascades.ts"
import { addComment, deleteComment, listComments } from "./comments.ts"
import type { User, UserId } from "./data.ts"
import { about, Invalid, Unavailable } from "./errors.ts"
import { feed, listArticles, popularTags } from "./lists.ts"
import { getProfile, register, setFollowing, updateUser, userById, type Viewer } from "./users.ts"

/** An error of the store becomes a 503 if a retry may help, and else a 500. */
const respond = <A, E, R>(work: Effect.Effect<A, E | StoreError, R>) =>
  Effect.catchIf(work, StoreError.is, (error) =>
    error.isRetryable ? Effect.fail(new Unavailable(about("store", "is unavailable"))) : Effect.die(error)
  )

const asUser = <A, E, R>(work: (id: UserId) => Effect.Effect<A, E, R>) => respond(Effect.flatMap(Auth.loggedIn, work))

const asAnyone = <A, E, R>(work: (id: Viewer) => Effect.Effect<A, E, R>) => respond(Effect.flatMap(Auth.viewer, work))

const withNewToken = (user: User) => Effect.map(Auth.newToken(user), (token) => ({ user: { ...user, token } }))

const withToken = (user: User) => Effect.map(Auth.token, (token) => ({ user: { ...user, token } }))

const unlessBlank = Option.filter((text: string) => text !== "")

const users = HttpApiBuilder.group(Api, "users", (group) =>
  group.handleAll({
    register: Effect.fnUntraced(
      function* ({ payload }) {
        const { password, ...names } = payload.user
        return yield* withNewToken(yield* register({ ...names, passwordHash: yield* Auth.hash(password) }))
      },
      (work) => respond(work)
    ),
    logIn: ({ payload: { user } }) =>
      respond(Effect.flatMap(Auth.authenticate(user.email, user.password), withNewToken)),
    get: () => asUser((id) => Effect.flatMap(userById(id), withToken)),
    update: ({ payload }) =>
      asUser(
        Effect.fnUntraced(function* (id) {
          const { bio, image, password, ...names } = payload.user
          const update = updateUser(id, {
            ...names,
            ...(password !== undefined && { passwordHash: yield* Auth.hash(password) }),
            ...(bio && { bio: unlessBlank(bio) }),
            ...(image && { image: unlessBlank(image) })
          })
          const endTokens = password === undefined ? Effect.void : Auth.endOtherTokens()
          return yield* withToken(yield* Tx.transact(Effect.andThen(endTokens, update)))
        })
      ),
    delete: () => asUser(deleteUser),
    profile: ({ params }) => asAnyone((id) => getProfile(id, params.name)),
    follow: ({ params }) => asUser((id) => setFollowing(id, params.name, true)),
    unfollow: ({ params }) => asUser((id) => setFollowing(id, params.name, false))
  })
)

const articles = HttpApiBuilder.group(Api, "articles", (group) =>
  group.handleAll({
    list: ({ query }) => asAnyone((id) => listArticles(id, query)),
    feed: ({ query }) => asUser((id) => feed(id, query)),
    create: ({ payload }) => asUser((id) => createArticle(id, { tagList: [], ...payload.article })),
    get: ({ params }) => asAnyone((id) => getArticle(id, params.slug)),
    update: ({ params, payload }) => asUser((id) => updateArticle(id, params.slug, payload.article)),
    delete: ({ params }) => asUser((id) => deleteArticle(id, params.slug)),
    favorite: ({ params }) => asUser((id) => setFavorite(id, params.slug, true)),
    unfavorite: ({ params }) => asUser((id) => setFavorite(id, params.slug, false)),
    tags: () => respond(popularTags)
  })
)

const comments = HttpApiBuilder.group(Api, "comments", (group) =>
  group.handleAll({
    list: ({ params }) => asAnyone((id) => listComments(id, params.slug)),
    add: ({ params, payload }) => asUser((id) => addComment(id, params.slug, payload.comment.body)),
    delete: ({ params }) => asUser((id) => deleteComment(id, params.slug, params.id))
  })
)

const validation = HttpApiMiddleware.layerSchemaErrorTransform(Validation, ({ cause }) => {
  const [first] = SchemaIssue.makeFormatterStandardSchemaV1()(cause.issue).issues
  return Effect.fail(new Invalid(about(String(first?.path?.at(-1) ?? "body"), first?.message ?? "is invalid")))
})

export const routes = HttpApiBuilder.layer(Api).pipe(
  Layer.provide([users, articles, comments]),
  Layer.provide(validation)
)
