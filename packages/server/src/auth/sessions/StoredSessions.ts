/**
 * Keeps the sessions and the unused links of one login in the store, until they expire. Each has a random token, and
 * the store has only its SHA-256 hash. So processes share no secret, and a copy of these maps lets nobody log in.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { Identity } from "../identity.ts"
import { isValidEndUser } from "../../protocol/connection/userNames.ts"

type InStore<A> = Effect.Effect<A, StoreError, Store>

export const newToken = (): string => Buffer.from(crypto.getRandomValues(new Uint8Array(32))).toString("base64url")

export const isToken = (text: string): boolean => /^[\w-]{43}$/.test(text)

/** The package's main entry is also bundled for browsers, so this imports no module of Node. */
const hashOf = (token: string): string => process.getBuiltinModule("node:crypto").hash("sha256", token, "base64url")

/** An invalid name can't log in, and may be too long for a key. */
const indexes = { user: { key: Schema.String, of: (user: string) => (isValidEndUser(user) ? [user] : []) } }

const usersByHash = (name: string, timeToLive: number) =>
  DMap.indexed(name, { key: Schema.String, value: Schema.String, indexes, timeToLive, partitionBy: "local" })

type UsersByHash = ReturnType<typeof usersByHash>

/**
 * Anybody can ask for a user's link, and each is an email. So a user with this many recent, unused links gets no more.
 * That locks nobody out: those links still work, and 15 minutes after the last one they no longer count.
 */
const maxUnusedLinks = 5
const recentMillis = 15 * 60_000

export class StoredSessions {
  private readonly sessions: UsersByHash
  private readonly links: UsersByHash
  /** The hashes of each user's recent links. */
  private readonly recent: DMap.DMap<string, ReadonlyArray<string>>
  private readonly disconnect: (user: string) => InStore<void>

  constructor(name: string, millis: { session: number; link: number }, disconnect: (user: string) => InStore<void>) {
    this.sessions = usersByHash(`logins/${name}/sessions`, millis.session)
    this.links = usersByHash(`logins/${name}/links`, millis.link)
    this.recent = DMap.make(`logins/${name}/recent`, {
      key: Schema.String,
      value: Schema.Array(Schema.String),
      timeToLive: recentMillis,
      partitionBy: "local"
    })
    this.disconnect = disconnect
  }

  find(token: string): InStore<Identity | undefined> {
    return Effect.map(this.sessions.getVersioned(hashOf(token)), (found) =>
      Option.isSome(found) ? { user: found.value.value, expiresAtMillis: found.value.expiresAtMillis ?? 0 } : undefined
    )
  }

  /** All connections of the session's user reconnect, and only those of other sessions get in again. */
  end(token: string | undefined): InStore<void> {
    if (token === undefined) return Effect.void
    return Tx.transact(
      Effect.flatMap(this.sessions.remove(hashOf(token)), (user) =>
        Option.isSome(user) ? this.disconnect(user.value) : Effect.void
      )
    )
  }

  /** Removes the sessions of a user, and the unused links, each of which could start one. Returns how many it removed. */
  removeAllOf(user: string): InStore<number> {
    const own = { equals: user }
    return Effect.zipWith(this.sessions.by.user.removeRange(own), this.links.by.user.removeRange(own), (a, b) => a + b)
  }

  /** Ends the browser's `previous` session, because no logout could reach it once its cookie is replaced. */
  start(token: string, user: string, previous: string | undefined): InStore<void> {
    return Tx.transact(Effect.andThen(this.end(previous), this.sessions.set(hashOf(token), user)))
  }

  /** Returns `false`, and stores nothing, if the user has too many unused links. */
  addLink(link: string, user: string): InStore<boolean> {
    return Tx.transact(
      Effect.gen({ self: this }, function* () {
        const recent = Option.getOrElse(yield* this.recent.get(user), () => [])
        const unused = yield* Effect.filter(recent, (hash) => this.links.has(hash))
        if (unused.length >= maxUnusedLinks) return false
        yield* this.links.set(hashOf(link), user)
        yield* this.recent.set(user, [...unused, hashOf(link)])
        return true
      })
    )
  }

  hasLink(link: string): InStore<boolean> {
    return this.links.has(hashOf(link))
  }

  /**
   * Exchanges a link for a session, and returns that session's token. A browser ignores the response to the first click
   * of a double click. So the token is made of the link and the form's random `nonce`, and the same form gets it again.
   */
  useLink(link: string, nonce: string, previous: string | undefined): InStore<string | undefined> {
    const token = `${link}.${nonce}`
    return Tx.transact(
      Effect.gen({ self: this }, function* () {
        const user = yield* this.links.remove(hashOf(link))
        if (Option.isSome(user)) yield* this.start(token, user.value, previous)
        else if ((yield* this.find(token)) === undefined) return undefined
        else if (previous !== token) yield* this.end(previous)
        return token
      })
    )
  }
}
