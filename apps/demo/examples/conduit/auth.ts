/** Passwords and tokens. Hashing is slow, so it runs outside of transactions, which may run several times. */
import { createHash, randomBytes, scrypt, timingSafeEqual } from "node:crypto"
import { Effect, Equal, Option, Redacted } from "effect"
import { HttpServerRequest } from "effect/http"
import { Tx } from "@weft/domain"
import { logins, type User, users } from "./data.ts"
import { about, Unauthorized } from "./errors.ts"

const derive = (password: string, salt: string) =>
  Effect.callback<Buffer>((resume) =>
    scrypt(password, salt, 32, (error, key) => resume(error ? Effect.die(error) : Effect.succeed(key)))
  )

export const hash = Effect.fnUntraced(function* (password: string) {
  const salt = randomBytes(16).toString("hex")
  const key = yield* derive(password, salt)
  return Redacted.make(`${salt}:${key.toString("hex")}`)
})

/** Returns the user with this address and password. */
export const authenticate = Effect.fnUntraced(function* (email: string, password: string) {
  const found = yield* users.by.email.get(email.toLowerCase())
  if (Option.isSome(found)) {
    const [, user] = found.value
    const [salt = "", key = ""] = Redacted.value(user.passwordHash).split(":")
    if (timingSafeEqual(yield* derive(password, salt), Buffer.from(key, "hex"))) return user
  }
  return yield* new Unauthorized(about("credentials", "invalid"))
})

const digestOf = (token: string) => createHash("sha256").update(token).digest("base64url")

/** Fails if the password has changed since it was checked, because that change could not end this token. */
export const newToken = Tx.fn("newToken")(function* ({ id, passwordHash }: User) {
  const isCurrent = Option.exists(yield* users.get(id), (user) => Equal.equals(user.passwordHash, passwordHash))
  if (!isCurrent) return yield* new Unauthorized(about("credentials", "invalid"))
  const token = randomBytes(24).toString("base64url")
  yield* logins.set(digestOf(token), { userId: id })
  return token
})

/** The token of the request. Empty if it has none. */
export const token = HttpServerRequest.HttpServerRequest.useSync(({ headers }) =>
  (headers["authorization"] ?? "").replace(/^Token /, "")
)

export const viewer = Effect.gen(function* () {
  const given = yield* token
  return given === "" ? undefined : Option.getOrUndefined(yield* logins.get(digestOf(given)))?.userId
})

export const loggedIn = Effect.filterOrFail(
  viewer,
  (id) => id !== undefined,
  () => new Unauthorized(about("token", "is missing"))
)

/** Ends all tokens of the caller, except that of the request. Fails if another request has ended that one meanwhile. */
export const endOtherTokens = Tx.fn("endOtherTokens")(function* () {
  const [id, own] = [yield* loggedIn, digestOf(yield* token)]
  for (const digest of yield* logins.by.user.keys({ equals: id })) if (digest !== own) yield* logins.remove(digest)
})
