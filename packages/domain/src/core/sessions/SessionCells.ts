/**
 * Defines where a store keeps sessions, and the actions to run when a session ends. A session shows that a process is
 * alive. `sid` is its id.
 *
 * | cell | key | use |
 * |---|---|---|
 * | exists | `(null, "session", false, sid)` | the lease and the name of the process, written once, deleted at the end. Every request under the session reads it |
 * | heartbeat | `(null, "session", true, sid)` | a count and the store's time, written every quarter of a lease. Only observers read it |
 * | cleanup action | `(null, "session", null, sid, ...)` | one for each thing to release when the session ends |
 *
 * `exists` and `heartbeat` are separate cells. Otherwise every heartbeat would conflict with the requests under the
 * session.
 *
 * The id names the owner of a session, if the store has a server with users:
 *
 * | id | opened by | who reaches its cells |
 * |---|---|---|
 * | `ada/name` | a process of the user Ada, over the raw store | Ada and administrators |
 * | `ada:name` | a server, for a client of Ada's | administrators |
 * | any other | an administrator, or a process without a server | administrators |
 */
import { type Key, type KeySpan, prefixEnd } from "../keys/Key.ts"
import { encodePart, encodeStringPrefix } from "../keys/KeyCodec.ts"
import { decodePart } from "../keys/KeyDecode.ts"
import type { NodeMode } from "../locks/LockRules.ts"
import { jsonOf, jsonValue } from "../values/JsonValue.ts"
import { fromCounter, toCounter, type Value } from "../values/Value.ts"
import * as SystemKeys from "../SystemKeys.ts"

/** Prefixes of the three kinds of cells. */
export const prefixes = {
  exists: SystemKeys.shared.sessions + encodePart(false),
  heartbeat: SystemKeys.shared.sessions + encodePart(true),
  cleanup: SystemKeys.shared.sessions + encodePart(null)
} as const

export const existsKey = (sid: string): Key => prefixes.exists + encodePart(sid)
export const heartbeatKey = (sid: string): Key => prefixes.heartbeat + encodePart(sid)
/** Prefix of a session's cleanup actions. */
export const cleanupPrefix = (sid: string): Key => prefixes.cleanup + encodePart(sid)

/**
 * A user's name as it appears in the id of a session: in ASCII, and with `/` and `:` escaped. Otherwise the prefix of
 * the user "ada" would also match the sessions of a user "ada/x".
 */
const userPart = (user: string): string => encodeURIComponent(user.toWellFormed())

/** What the ids of the sessions of a user's own processes begin with. Empty for an administrator. */
export const ownPrefix = (user: string | undefined): string => (user === undefined ? "" : `${userPart(user)}/`)

/** Returns the user before `separator` in the id of a session. */
const userBefore = (separator: "/" | ":", sid: string): string | undefined => {
  const part = sid.slice(0, Math.max(0, sid.search(/[/:]/)))
  if (part === "" || sid[part.length] !== separator) return undefined
  try {
    const user = decodeURIComponent(part)
    return userPart(user) === part ? user : undefined
  } catch {
    return undefined
  }
}

/** Returns the user whose own process has opened a session. `undefined` for all other sessions. */
export const userOf = (sid: string): string | undefined => userBefore("/", sid)

/** Returns the user for whose client a server holds a session. `undefined` for all other sessions. */
export const clientUserOf = (sid: string): string | undefined => userBefore(":", sid)

/**
 * Returns the range of the cells under one of the `prefixes` that a user may access. An administrator may access all.
 */
export const rangeOf = (prefix: Key, user: string | undefined): KeySpan => {
  const start = user === undefined ? prefix : prefix + encodeStringPrefix(ownPrefix(user))
  return { start, end: prefixEnd(start) }
}

/** Returns the id of a session that a server holds for a client. `user` is `undefined` for an administrator. */
export const heldFor = (user: string | undefined, name: string): string => `${userPart(user ?? "")}:${name}`

/** A session, as the requests of its own process name it. */
export interface SessionRef {
  readonly id: string
  /** Key of the cell that exists as long as the session. */
  readonly existsKey: Key
  /** Whether the store has begun a new epoch since the session opened. */
  readonly isOutdated?: () => boolean
}

/**
 * Returns whether a request can be made under a session. The session's cell is read before `isOutdated` is asked,
 * because that read may be how the process learns of a new epoch.
 */
export const isOpen = (tx: { readonly get: (key: Key) => Value | undefined }, session: SessionRef): boolean =>
  tx.get(session.existsKey) !== undefined && session.isOutdated?.() !== true

/**
 * The key of a cleanup action that does nothing. It only says that the session has ended by an orderly stop or in a new
 * epoch, so that its jobs and items are not charged an attempt. Actions are run and deleted in key order. The name of
 * this action is a tuple, which sorts last, so the cell is still there while the other actions run.
 */
export const plannedEndKey = (sid: string): Key => cleanupPrefix(sid) + encodePart(["planned"])

/** Returns the session of a heartbeat or a cleanup action. */
export const sidOf = (key: Key, prefix: Key): string => decodePart(key, prefix.length).part as string

/**
 * As `sidOf`, but returns `undefined` for a malformed key. A single such cell must not stop the cleanup of all
 * sessions.
 */
export const trySidOf = (key: Key, prefix: Key): string | undefined => {
  try {
    const { part } = decodePart(key, prefix.length)
    return typeof part === "string" && key.startsWith(encodePart(part), prefix.length) ? part : undefined
  } catch {
    return undefined
  }
}

/**
 * The maximum length of the process name that a session stores. The limit is low because every process that watches
 * sessions reads the names.
 */
export const maxNameLength = 100

/**
 * The value of an `exists` cell. A lease of 1 means that the session does not say how long its lease is. `name` is for
 * people who look at the store.
 */
export const existsValue = (leaseMillis = 1, name?: string): Value =>
  name === undefined
    ? fromCounter(Math.ceil(leaseMillis))
    : jsonValue([Math.ceil(leaseMillis), name.slice(0, maxNameLength)])

/** Decodes an `exists` cell. `undefined` if it is malformed. */
export const existsOf = (value: Value): { readonly leaseMillis: number; readonly name?: string } | undefined => {
  const counter = toCounter(value)
  if (counter !== undefined) return Number.isSafeInteger(counter) ? { leaseMillis: counter } : undefined
  // JSON has up to 6 bytes for a character.
  const [leaseMillis, name] = fieldsOf(value, 8 * maxNameLength)
  return Number.isSafeInteger(leaseMillis) && typeof name === "string" ? { leaseMillis, name } : undefined
}

/** Decodes an array of JSON. Returns an empty one for any other value, and for a larger one. */
const fieldsOf = (value: Value, maxBytes: number): ReadonlyArray<any> => {
  try {
    const stored = value.size <= maxBytes ? jsonOf(value) : undefined
    return Array.isArray(stored) ? stored : []
  } catch {
    return []
  }
}

export const leaseOf = (value: Value): number | undefined => {
  const millis = existsOf(value)?.leaseMillis ?? 1
  return millis > 1 ? millis : undefined
}

/**
 * `atMillis` is the store's time. Without it, other processes can't tell from the age of the heartbeat that the session
 * may be dead.
 */
export const heartbeatValue = (count: number, atMillis?: number): Value =>
  atMillis === undefined ? fromCounter(count) : jsonValue([count, Math.floor(atMillis)])

/**
 * The maximum size of a heartbeat's value, in bytes. Two safe integers fit. A larger value counts as malformed, and is
 * not parsed.
 */
const maxHeartbeatBytes = 64

/** Decodes a heartbeat. `undefined` if it is malformed. */
export const decodeHeartbeat = (value: Value): { readonly count: number; readonly atMillis?: number } | undefined => {
  const counter = toCounter(value)
  if (counter !== undefined) return Number.isSafeInteger(counter) ? { count: counter } : undefined
  const [count, atMillis] = fieldsOf(value, maxHeartbeatBytes)
  return Number.isSafeInteger(count) && Number.isSafeInteger(atMillis) ? { count, atMillis } : undefined
}

export const heartbeatOf = (value: Value): number => decodeHeartbeat(value)?.count ?? -1

/**
 * Returns a queue item to its queue, for its next delivery. After `maxDeliveries` deliveries it becomes a dead letter.
 */
export interface RequeueItem {
  readonly kind: "requeueItem"
  /** Key of the item while it is processed. */
  readonly inFlight: Key
  /** Its key when it is available again, and when it is a dead letter. */
  readonly ready: Key
  readonly dead: Key
  readonly maxDeliveries: number
  /** Key of the queue's counter of items in flight and dead letters. */
  readonly taken: Key
  /**
   * Where and how long the item waits after a failed delivery. With 0 it goes back to its old position immediately.
   * Without `millis`, the default backoffs apply.
   */
  readonly backoff: { readonly delayed: Key; readonly tail: Key; readonly millis?: number | undefined }
  /** If a client of a server has leased the item: when, by the store's clock. */
  readonly since?: number | undefined
}

/** Undoes a `Take`: moves the cells whose keys begin with `from` back to the prefix `to`. */
export interface MoveBack {
  readonly kind: "moveBack"
  readonly from: Key
  readonly to: Key
}

/** Deletes keys. */
export interface Remove {
  readonly kind: "remove"
  readonly keys: ReadonlyArray<Key>
  /** A name that the caller has given its request, by which it finds this action if it never learns the stamp. */
  readonly nonce?: string | undefined
}

/** A request for tree locks. Deletes its tickets, whose stamp is that of the action's key. */
export interface Unlock {
  readonly kind: "unlock"
  readonly tree: Key
  /** Nodes and modes, ancestors first. */
  readonly nodes: ReadonlyArray<NodeMode>
  /** Stamps of the requests that the caller held when it made this one. */
  readonly holding: ReadonlyArray<Key>
  /** Name to show in errors and in `status`. */
  readonly owner: string
  /** When the request was made, by the clock of its process. Only for display. */
  readonly since?: number | undefined
  /** Identifies the request until its stamp is known. */
  readonly nonce: string
  /** Stamp of the request that this one upgrades. */
  readonly upgrades?: Key | undefined
}

/** A waiting take or request. Deletes its ticket, whose stamp is that of the action's key. */
export interface Ticket {
  readonly kind: "ticket"
  /** Key of the ticket without its stamp. */
  readonly prefix: Key
  /** Identifies the request until its stamp is known. */
  readonly nonce: string
}

/** What a tuple needs to return to the indexes of its space. */
export interface TupleEntries {
  /**
   * The keys of the tuple's index entries, and the masks that they belong to. A mask is the set of fields that an index
   * covers. If a mask was registered while the tuple was away, its index lacks the tuple and must be built again.
   */
  readonly index: ReadonlyArray<Key>
  readonly masks: ReadonlyArray<Key>
  /** Prefix of the masks of the tuple's arity. */
  readonly registry: Key
}

/** A tuple that was handed to a taker. Requeues it with its index entries. */
export interface RequeueTuple extends TupleEntries {
  readonly kind: "requeueTuple"
  readonly nonce: string
  /** If a client of a server has leased the tuple: when, by the store's clock. */
  readonly since?: number | undefined
  /** Key of the tuple while it is taken, and when it is available again. */
  readonly inFlight: Key
  readonly ready: Key
  /**
   * What a failure leads to, if a handler gets the tuple. `meta` is the prefix under which the tuple then backs off, or
   * becomes a dead letter. A plain `take` has no handler, so its tuple returns immediately.
   */
  readonly delivery?:
    | { readonly meta: Key; readonly maxDeliveries: number; readonly backoffMillis?: number | undefined }
    | undefined
}

/** The jobs of a job queue that run under the session. They start again. */
export interface Jobs {
  readonly kind: "jobs"
  /** Name of the job queue. */
  readonly name: string
  /** Name of the process, for the failures of its jobs. The `exists` cell is gone when the action runs. */
  readonly worker?: string | undefined
  /** In the session of a server's client: which server has last taken jobs, and its lane (`startMillisInLane`). */
  readonly server?: { readonly name: string; readonly lane: number } | undefined
}

/** The jobs that a take has reserved. They wait again, and their runs don't count. */
export interface ReservedJobs {
  readonly kind: "reservedJobs"
  /** Name of the job queue. */
  readonly name: string
  /** The start time in the keys of their entries. */
  readonly started: number
}

export type CleanupAction = RequeueItem | MoveBack | Remove | Unlock | Ticket | RequeueTuple | Jobs | ReservedJobs

/** Makes the value of an action, which must not change afterwards. */
export const cleanupValue = (cleanup: CleanupAction): Value => jsonValue(cleanup)

/** Decodes an action. Throws `RangeError` or `SyntaxError` for other bytes. */
export const cleanupOf = (value: Value): CleanupAction => jsonOf(value) as CleanupAction
