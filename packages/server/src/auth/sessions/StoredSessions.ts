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

type InStore<A> = Effect.Effect<A, StoreError, Store>

export const newToken = (): string => Buffer.from(crypto.getRandomValues(new Uint8Array(32))).toString("base64url")

export const isToken = (text: string): boolean => /^[\w-]{43}$/.test(text)

/** The package's main entry is also bundled for browsers, so this imports no module of Node. */
const hashOf = (token: string): string => process.getBuiltinModule("node:crypto").hash("sha256", token, "base64url")

const usersByHash = (name: string, timeToLive: number): DMap.DMap<string, string> =>
  DMap.make(name, { key: Schema.String, value: Schema.String, timeToLive, partitionBy: "local" })

export class StoredSessions {
  private readonly sessions: DMap.DMap<string, string>
  private readonly links: DMap.DMap<string, string>
  private readonly disconnect: (user: string) => InStore<void>

  constructor(name: string, millis: { session: number; link: number }, disconnect: (user: string) => InStore<void>) {
    this.sessions = usersByHash(`logins/${name}/sessions`, millis.session)
    this.links = usersByHash(`logins/${name}/links`, millis.link)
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

  /** Ends the browser's `previous` session, because no logout could reach it once its cookie is replaced. */
  start(token: string, user: string, previous: string | undefined): InStore<void> {
    return Tx.transact(Effect.andThen(this.end(previous), this.sessions.set(hashOf(token), user)))
  }

  addLink(link: string, user: string): InStore<void> {
    return this.links.set(hashOf(link), user)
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
      Effect.flatMap(this.links.remove(hashOf(link)), (user) =>
        Option.isSome(user)
          ? Effect.as(this.start(token, user.value, previous), token)
          : Effect.map(this.find(token), (session) => session && token)
      )
    )
  }
}
