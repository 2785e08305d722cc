/** Users, their profiles, and whom they follow. */
import { Effect, Option } from "effect"
import { Tx } from "@weft/domain"
import { follows, User, type UserId, users } from "./data.ts"
import { about, orNotFound, Taken } from "./errors.ts"

/** The user who asks, or `undefined` for a visitor. */
export type Viewer = UserId | undefined

/** Reads of a transaction that run together share their round trips. */
export const together = { concurrency: "unbounded" } as const

/**
 * A write that refers to a user reads that user first. If the user is deleted meanwhile, the write runs again and fails,
 * so it leaves no orphan.
 */
export const userById = Effect.fnUntraced(function* (id: UserId) {
  return yield* orNotFound("user", yield* users.get(id))
})

const userByName = Effect.fnUntraced(function* (name: string) {
  const [, user] = yield* orNotFound("profile", yield* users.by.username.get(name))
  return user
})

const save = (user: User) =>
  users.set(user.id, user).pipe(
    Effect.catchReason("StoreError", "NotUnique", ({ index }) => new Taken(about(index, "has already been taken"))),
    Effect.as(user)
  )

export const register = Tx.fn("register")(function* (given: Pick<User, "username" | "email" | "passwordHash">) {
  const row = yield* Effect.orDie(User.insert.makeEffect({ ...given, bio: Option.none(), image: Option.none() }))
  return yield* save(new User(row))
})

export const updateUser = Tx.fn("updateUser")(function* (id: UserId, patch: Partial<Omit<User, "id">>) {
  return yield* save(new User({ ...(yield* userById(id)), ...patch }))
})

export const profilesOf = Effect.fnUntraced(function* (viewer: Viewer, ids: ReadonlyArray<UserId>) {
  const pairs = viewer === undefined ? [] : ids.map((id) => [viewer, id] as const)
  const [found, followed] = yield* Effect.all([users.getMany(ids), follows.getMany(pairs)], together)
  // Deleting a user deletes all that refers to them, so each id has its user.
  return found.map(Option.getOrThrow).map(({ bio, image, username }, i) => ({
    username,
    bio,
    image,
    following: followed[i]?._tag === "Some"
  }))
})

export const getProfile = Tx.fn("getProfile")(function* (viewer: Viewer, name: string) {
  const { id } = yield* userByName(name)
  const [profile] = yield* profilesOf(viewer, [id])
  return { profile: profile! }
})

export const setFollowing = Tx.fn("setFollowing")(function* (viewer: UserId, name: string, isFollowing: boolean) {
  const [{ id }] = yield* Effect.all([userByName(name), userById(viewer)], together)
  yield* isFollowing ? follows.set([viewer, id], { followedId: id }) : follows.remove([viewer, id])
  return yield* getProfile(viewer, name)
})
