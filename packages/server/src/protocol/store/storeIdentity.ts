/**
 * Defines the header by which a client says which store, and which version of it, it has seen. After a reconnect, the
 * server at the same address may have another store, or an older copy. So each call carries this header
 * (`client/SeenStore.ts`), and the server compares it with what it has (`serve/store/StoreCheck.ts`).
 */
import * as Schema from "effect/Schema"
import type { Seen } from "@weft/domain/core/StoreIdentity"

export const identityHeader = "weft-store"

export const headerOf = ({ atMillis, identity, location, version }: Seen): string =>
  `${version} ${Math.floor(atMillis)} ${location}${identity === location ? "" : ` ${identity}`}`

export const seenIn = (headers: Readonly<Record<string, string | undefined>>): Seen | undefined => {
  if (headers[identityHeader] === undefined) return undefined
  const [version, atMillis, location = "", identity = location] = headers[identityHeader].split(" ", 4)
  return { identity, location, version: Number(version) || 0, atMillis: Number(atMillis) || 0 }
}

/** The server's current store and version (`seen`), and how they compare with what the client had seen (`verdict`). */
export const Identified = Schema.Struct({
  seen: Schema.Struct({
    identity: Schema.String,
    location: Schema.String,
    version: Schema.Finite,
    atMillis: Schema.Finite
  }),
  verdict: Schema.Literals(["same", "rolledBack", "emptied"]),
  /** The limit of the store, for a typed client (`largeCalls.ts`). */
  requestWrites: Schema.optionalKey(Schema.Int)
})
export type Identified = typeof Identified.Type
