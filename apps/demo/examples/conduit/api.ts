/** The endpoints of RealWorld's specification, and `DELETE /api/user`. */
import { Schema, Struct } from "effect"
import { HttpApi, HttpApiEndpoint, HttpApiGroup, HttpApiMiddleware, HttpApiSchema } from "effect/http-api"
import { Forbidden, Invalid, NotFound, Taken, Unauthorized, Unavailable } from "./errors.ts"

const Text = Schema.String.check(Schema.isMinLength(1, { message: "can't be blank" }))
// These texts become keys of indexes, which have a limit.
const Name = Text.check(Schema.isMaxLength(200))
const Email = Name.check(Schema.isPattern(/^[^@\s]+@[^@\s]+$/, { message: "is invalid" }))
const Tags = Schema.Array(Name).check(Schema.isMaxLength(20))
const Password = Text.check(Schema.isMinLength(8))

const optional = Struct.map(Schema.optionalKey)
const created = HttpApiSchema.status(201)
const times = { createdAt: Schema.DateTimeUtc, updatedAt: Schema.DateTimeUtc }
const details = { bio: Schema.OptionFromNullOr(Schema.String), image: Schema.OptionFromNullOr(Schema.String) }
const error = [Unauthorized, Forbidden, NotFound, Taken, Invalid, Unavailable] as const

const account = { username: Name, email: Email, password: Password }
const Me = Schema.Struct({ user: Schema.Struct({ email: Text, username: Text, token: Text, ...details }) })
const Profile = Schema.Struct({ username: Text, ...details, following: Schema.Boolean })
const ofProfile = { params: { name: Name }, success: Schema.Struct({ profile: Profile }), error }

const users = HttpApiGroup.make("users").add(
  HttpApiEndpoint.post("register", "/users", {
    payload: Schema.Struct({ user: Schema.Struct(account) }),
    success: created(Me),
    error
  }),
  HttpApiEndpoint.post("logIn", "/users/login", {
    payload: Schema.Struct({ user: Schema.Struct({ email: Email, password: Text }) }),
    success: Me,
    error
  }),
  HttpApiEndpoint.get("get", "/user", { success: Me, error }),
  HttpApiEndpoint.put("update", "/user", {
    payload: Schema.Struct({ user: Schema.Struct({ ...account, ...details }).mapFields(optional) }),
    success: Me,
    error
  }),
  HttpApiEndpoint.delete("delete", "/user", { error }),
  HttpApiEndpoint.get("profile", "/profiles/:name", ofProfile),
  HttpApiEndpoint.post("follow", "/profiles/:name/follow", ofProfile),
  HttpApiEndpoint.delete("unfollow", "/profiles/:name/follow", ofProfile)
)

const Draft = Schema.Struct({ title: Text, description: Text, body: Text, tagList: Tags })
const Article = Schema.Struct({
  ...Draft.fields,
  ...times,
  slug: Text,
  favorited: Schema.Boolean,
  favoritesCount: Schema.Int,
  author: Profile
})
const One = Schema.Struct({ article: Article })
const Many = Schema.Struct({
  articles: Schema.Array(Article.mapFields(Struct.omit(["body"]))),
  articlesCount: Schema.Int
})

const upTo = (maximum: number) => Schema.optionalKey(Schema.Int.check(Schema.isBetween({ minimum: 0, maximum })))
// The cost of a page grows with its offset.
const window = { limit: upTo(100), offset: upTo(10_000) }
const filter = Schema.optionalKey(Name)
const ofArticle = { params: { slug: Name }, error }

const articles = HttpApiGroup.make("articles").add(
  HttpApiEndpoint.get("list", "/articles", {
    query: { ...window, tag: filter, author: filter, favorited: filter },
    success: Many,
    error
  }),
  HttpApiEndpoint.get("feed", "/articles/feed", { query: window, success: Many, error }),
  HttpApiEndpoint.post("create", "/articles", {
    payload: Schema.Struct({ article: Schema.Struct({ ...Draft.fields, tagList: Schema.optionalKey(Tags) }) }),
    success: created(One),
    error
  }),
  HttpApiEndpoint.get("get", "/articles/:slug", { ...ofArticle, success: One }),
  HttpApiEndpoint.put("update", "/articles/:slug", {
    ...ofArticle,
    payload: Schema.Struct({ article: Draft.mapFields(optional) }),
    success: One
  }),
  HttpApiEndpoint.delete("delete", "/articles/:slug", ofArticle),
  HttpApiEndpoint.post("favorite", "/articles/:slug/favorite", { ...ofArticle, success: One }),
  HttpApiEndpoint.delete("unfavorite", "/articles/:slug/favorite", { ...ofArticle, success: One }),
  HttpApiEndpoint.get("tags", "/tags", { success: Schema.Struct({ tags: Schema.Array(Text) }), error })
)

const Comment = Schema.Struct({ id: Schema.Int, body: Text, ...times, author: Profile })

const comments = HttpApiGroup.make("comments").add(
  HttpApiEndpoint.get("list", "/articles/:slug/comments", {
    ...ofArticle,
    success: Schema.Struct({ comments: Schema.Array(Comment) })
  }),
  HttpApiEndpoint.post("add", "/articles/:slug/comments", {
    ...ofArticle,
    payload: Schema.Struct({ comment: Schema.Struct({ body: Text }) }),
    success: created(Schema.Struct({ comment: Comment }))
  }),
  HttpApiEndpoint.delete("delete", "/articles/:slug/comments/:id", { params: { slug: Name, id: Schema.Int }, error })
)

/** Answers a request that does not fit its Schema with `Invalid`. */
export class Validation extends HttpApiMiddleware.Service<Validation>()("Validation", { error: Invalid }) {}

export const Api = HttpApi.make("conduit").add(users, articles, comments).middleware(Validation).prefix("/api")
