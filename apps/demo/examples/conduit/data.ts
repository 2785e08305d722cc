/** What Conduit stores. `docs/guide/modelling-in-depth.md` explains the patterns. */
import { Schema } from "effect"
import { Model } from "effect/schema"
import { DCounter, DMap } from "@weft/domain"

export const UserId = Schema.String.pipe(Schema.brand("UserId"))
export type UserId = typeof UserId.Type

export const ArticleId = Schema.String.pipe(Schema.brand("ArticleId"))
export type ArticleId = typeof ArticleId.Type

export class User extends Model.Class<User>("User")({
  id: Model.UuidV4Insert(UserId),
  username: Schema.NonEmptyString,
  email: Schema.NonEmptyString,
  passwordHash: Model.Sensitive(Schema.Redacted(Schema.String)),
  bio: Model.FieldOption(Schema.String),
  image: Model.FieldOption(Schema.String)
}) {}

export const users = DMap.indexed("users", {
  key: UserId,
  value: User,
  indexes: {
    username: { fields: ["username"], unique: true },
    email: { key: Schema.String, of: (user) => [user.email.toLowerCase()], unique: true }
  }
})

export class Article extends Model.Class<Article>("Article")({
  // These ids sort by time. So the map, and each key of its indexes, has the newest article last.
  id: Model.UuidV7Insert(ArticleId),
  authorId: UserId,
  slug: Schema.NonEmptyString,
  title: Schema.NonEmptyString,
  description: Schema.String,
  body: Schema.String,
  tagList: Schema.Array(Schema.String),
  createdAt: Model.DateTimeInsert,
  updatedAt: Model.DateTimeUpdate
}) {}

export const articles = DMap.indexed("articles", {
  key: ArticleId,
  value: Article,
  indexes: {
    slug: { fields: ["slug"], unique: true },
    author: { fields: ["authorId"] },
    tag: { fields: ["tagList"] }
  },
  totals: { tags: { fields: ["tagList"] } }
})

export const Comment = Schema.Struct({
  id: Schema.Int,
  authorId: UserId,
  body: Schema.NonEmptyString,
  createdAt: Schema.DateTimeUtc
})
export type Comment = typeof Comment.Type

export const comments = DMap.indexed("comments", {
  key: Schema.Tuple([ArticleId, Schema.Int]),
  value: Comment,
  indexes: { author: { fields: ["authorId"] } }
})

/** The API wants whole numbers as ids of comments. With a counter for each article, only its own comments conflict. */
export const lastCommentIds = DCounter.byKey("lastCommentIds", { key: ArticleId })

export const favorites = DMap.indexed("favorites", {
  key: Schema.Tuple([ArticleId, UserId]),
  value: Schema.Struct({ articleId: ArticleId, userId: UserId }),
  indexes: { user: { fields: ["userId"] } },
  totals: { ofArticle: { fields: ["articleId"] } }
})

/** The key is the follower, and then the followed user. */
export const follows = DMap.indexed("follows", {
  key: Schema.Tuple([UserId, UserId]),
  value: Schema.Struct({ followedId: UserId }),
  indexes: { followed: { fields: ["followedId"] } }
})

/** The key is the digest of a token, so a copy of the store lets nobody log in. */
export const logins = DMap.indexed("logins", {
  key: Schema.String,
  value: Schema.Struct({ userId: UserId }),
  indexes: { user: { fields: ["userId"] } },
  timeToLive: "30 days"
})
