/**
 * The types of an application's own login. It turns the request of a WebSocket into the `Identity` of an end user, and
 * that into permissions. `logIn.ts` runs it.
 */
import type * as Effect from "effect/Effect"
import type { Permissions } from "./needs.ts"

/** What a server needs to know about an end user. Add any fields of your own. */
export interface Identity {
  /** Identifies the user permanently, such as the `sub` of a token. From 1 to 256 characters. */
  readonly user: string
  /** When the server closes the connection, in milliseconds since 1970. `Infinity`: never. */
  readonly expiresAtMillis: number
  /** Names in `permissions.roles`. Other names grant no permission. */
  readonly roles?: ReadonlyArray<string> | undefined
}

/** The request with which a client opens its WebSocket. The server has checked its origin. */
export interface Request {
  /** The cookies of the `Cookie` header, by name. */
  readonly cookies: Readonly<Record<string, string | undefined>>
  /**
   * Header names are lowercase. Trust a header only if your proxy sets it, and overwrites any value that the client has
   * sent.
   */
  readonly headers: Readonly<Record<string, string | undefined>>
  /** What the client's `credentials` returned, or else the token of the header `Authorization: Bearer`. */
  readonly token: string | undefined
  /** The path and the query. */
  readonly url: string
}

/** The functions of a login. `authenticate` returns `undefined` for a caller who has not logged in. */
export interface Implementation<out R> {
  readonly name: string | undefined
  readonly authenticate: (request: Request) => Effect.Effect<Identity | undefined, unknown, R>
  /** Whether clients without a login may connect. */
  readonly admitsNobody: boolean
  readonly permissionsOf: (identity: Identity | undefined) => Permissions
}

/** A login, as a server takes it. */
export interface AnyLogin<out R = unknown> {
  readonly "~login": Implementation<R>
}
