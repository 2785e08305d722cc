/**
 * Defines the two collections in which a server keeps the permissions of its users and its audit log.
 * `../Permissions.ts` exports the public part.
 */
import * as Schema from "effect/Schema"
import { auditLog, permissionsMap } from "@weft/domain/core/SystemKeys"
import * as DMap from "@weft/domain/DMap"
import * as DTopic from "@weft/domain/DTopic"
import { Entry } from "./needs.ts"

/** The permissions of each user, by name. A user without an entry may do nothing. */
export const permissions: DMap.DMap<string, typeof Entry.Type> = DMap.make(permissionsMap, {
  partitionBy: "local",
  key: Schema.String,
  value: Entry
})

/** An entry of the audit log: who changed which collections, and when. */
export const Commit = Schema.Struct({
  /** `undefined`: an administrator, or the server itself. */
  user: Schema.optionalKey(Schema.String),
  /** The name of the administrator's token or certificate, if that has one. */
  administrator: Schema.optionalKey(Schema.String),
  /** The client id and the number of the transaction, as in `Store.changes`. Only for a commit to the raw store. */
  client: Schema.optionalKey(Schema.String),
  /** The commit's sequence number within `client`. Only for a commit to the raw store. */
  sequence: Schema.optionalKey(Schema.Int),
  /** When the server received the commit, by its own clock, in milliseconds since 1970. */
  atMillis: Schema.Finite,
  /** Names of all collections whose data or Schemas it wrote. `*`: it deleted a key range that spans several. */
  collections: Schema.Array(Schema.String),
  /** The users whose ended sessions it cleaned up, for example by requeuing their items. */
  cleanupOf: Schema.optionalKey(Schema.Array(Schema.String))
})

/**
 * The audit log: every client commit that changed a collection, if the server has `audit`. Kept for 90 days. A named
 * store and a partition have their own log. To read it, provide that store as `Store`.
 */
export const audit: DTopic.DTopic<typeof Commit.Type> = DTopic.make(auditLog, {
  value: Commit,
  partitionBy: "local",
  timeToLive: "90 days"
})
