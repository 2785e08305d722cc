/**
 * Checks the sessions and the tickets of locks in a commit of a user. `Access.ts` has checked each write alone, and
 * this checks that the writes are consistent. Other processes rely on these rules, because they clean up after the user
 * and wait behind its tickets. Pure.
 * - A session has both of its cells, `exists` and `heartbeat`, or none. So the processes that watch heartbeats notice
 *   when it is dead.
 * - A user has at most `maxSessions` sessions, because each of these processes reads them all.
 * - Each request for a lock has a cleanup action that names its tickets. The action must be created by an
 *   append, so the user can't choose its stamp. The tickets with that stamp must be exactly those that the action
 *   names. So a user can't touch the tickets of others, and none of its own outlives its session.
 *
 * The check needs stored cells. The server reads them first, and the commit checks that they are unchanged.
 */
import * as Schema from "effect/Schema"
import type { Cell, CommitRequest, Range, Write } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampLength } from "@weft/domain/core/keys/KeyCodec"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import { jsonOf } from "@weft/domain/core/values/JsonValue"
import type { Value } from "@weft/domain/core/values/Value"
import { decodeString } from "@weft/domain/core/values/ValueCodec"
import { checkAction } from "@weft/domain/internal"
import { Overloaded } from "@weft/domain/StoreError"
import { isTicket, lockActionAt } from "./Access.ts"

/**
 * How many sessions one user may have open through the raw store. The sessions that servers hold for that user's typed
 * clients are counted separately, with the same limit.
 */
export const maxSessions = 4096

export const tooManySessions = (user: string): Overloaded =>
  new Overloaded({
    message: `User ${JSON.stringify(user)} has ${maxSessions} sessions open (maxSessions). No new session was opened. Wait until some have ended, or give some clients another user`,
    limit: "maxSessions",
    max: maxSessions
  })

const { exists, heartbeat } = Cells.prefixes

/** The last value that a commit writes to each of Weft's own cells. `undefined`: it deletes the cell. */
type Written = ReadonlyMap<Key, Value | undefined>

/** Returns a placeholder for the stamp that an append will get. No stored key has these characters. */
const placeholderStamp = (index: number): Key => `\u0100${index}`.padEnd(stampLength, "\u0100")
const isAppended = (key: Key): boolean => key.endsWith("\u0100")

const isSessionOrTicket = (key: Key): boolean => key.startsWith(SystemKeys.shared.sessions) || isTicket(key)

const writtenBy = (writes: ReadonlyArray<Write>): Written => {
  const written = new Map<Key, Value | undefined>()
  for (const write of writes) {
    if (write._tag === "Append" && isSessionOrTicket(write.prefix))
      written.set(write.prefix + placeholderStamp(write.index), write.value)
    else if ((write._tag === "Set" || write._tag === "Delete") && isSessionOrTicket(write.key))
      written.set(write.key, write._tag === "Set" ? write.value : undefined)
  }
  return written
}

/**
 * The result of the check of a commit. If it is allowed, `request` is what the server sends to the store in its place.
 */
export type Verdict =
  | { readonly _tag: "Allowed"; readonly request: CommitRequest }
  | { readonly _tag: "Forbidden"; readonly key: Key }
  | { readonly _tag: "TooManySessions" }

/** What the server has read for the checks of a batch. */
export interface Stored {
  readonly version: Version
  readonly actions: ReadonlyMap<Key, Cell | undefined>
  /** How many sessions the user has: the number of cells in the range `sessionsOf(user)`. */
  readonly sessions: number
}

export const sessionsOf = (user: string): Range => ({ ...Cells.rangeOf(exists, user), limit: maxSessions })

/**
 * The check of one commit. Before it calls `verdict`, the server must read the cleanup `actions`, and count the user's
 * sessions if `opensSessions` is set.
 */
export interface OwnCellsCheck {
  readonly actions: ReadonlyArray<Key>
  readonly opensSessions: boolean
  readonly verdict: (stored: Stored) => Verdict
}

/** Returns `undefined` for a commit that writes no session and no ticket. */
export const checkOwnCells = (user: string, request: CommitRequest): OwnCellsCheck | undefined => {
  const written = writtenBy(request.writes)
  if (written.size === 0) return undefined
  const changed = [...written.keys()].filter((key) => !isAppended(key))
  // A commit that grants a lock changes a ticket, but only reads the ticket's cleanup action. So if a commit changes
  // tickets, the cleanup actions that it reads are needed for the check, too.
  const candidateKeys = changed.some(isTicket) ? [...changed, ...request.reads.map(({ key }) => key)] : changed
  const actions = new Set(candidateKeys.filter((key) => lockActionAt(key) !== undefined))
  const opened = changed.filter((key) => key.startsWith(exists) && written.get(key) !== undefined).length
  const verdict = (stored: Stored): Verdict => {
    if (opened > 0 && opened + stored.sessions > maxSessions) return { _tag: "TooManySessions" }
    const versionOf = (key: Key) => stored.actions.get(key)?.version ?? 0
    // Look for a read that the check can't rely on: a cleanup action that the client has read at another version than
    // the server, or a speculative read (`after`) of an action or of a session whose heartbeat the commit writes.
    const stale = request.reads.find(
      ({ after, key, version }) =>
        (actions.has(key) && (after !== undefined || version !== versionOf(key))) ||
        (key.startsWith(exists) && after !== undefined && written.has(heartbeat + key.slice(exists.length)))
    )
    // The client's transaction must run again. To force that, the server sends a commit that is sure to conflict: it
    // has no writes, and claims to have read a version that no cell has.
    if (stale !== undefined) {
      const reads = [{ key: stale.key, version: Number.MAX_SAFE_INTEGER }]
      return { _tag: "Allowed", request: { ...request, reads, writes: [] } }
    }
    const before = new Map([...actions].map((key) => [key, stored.actions.get(key)?.value]))
    const key = unpairedKey(written, request) ?? unownedKey(written, before)
    if (key !== undefined) return { _tag: "Forbidden", key: isAppended(key) ? key.slice(0, -stampLength) : key }
    // Add the server's own reads to the commit, so that it conflicts if any of them has changed since the check.
    const reads = [...request.reads, ...[...actions].map((each) => ({ key: each, version: versionOf(each) }))]
    const sessionRanges = opened === 0 ? [] : [{ ...Cells.rangeOf(exists, user), version: stored.version }]
    return { _tag: "Allowed", request: { ...request, reads, ranges: [...request.ranges, ...sessionRanges] } }
  }
  return { actions: [...actions], opensSessions: opened > 0, verdict }
}

/**
 * Returns the key of an `exists` or `heartbeat` cell that the commit writes or deletes without its counterpart. A
 * heartbeat may be written alone, if the commit has read that the session exists.
 */
const unpairedKey = (written: Written, { reads }: CommitRequest): Key | undefined => {
  const found = new Set(reads.filter(({ after, version }) => after === undefined && version > 0).map(({ key }) => key))
  for (const [key, value] of written) {
    const isHeartbeat = key.startsWith(heartbeat)
    if (!isHeartbeat && !key.startsWith(exists)) continue
    const other = isHeartbeat ? exists + key.slice(heartbeat.length) : heartbeat + key.slice(exists.length)
    const isPaired = written.has(other)
      ? (written.get(other) === undefined) === (value === undefined)
      : isHeartbeat && value !== undefined && found.has(other)
    if (!isPaired) return key
  }
  return undefined
}

/** Returns the keys of all tickets that these cleanup actions name, each with the session of its action. */
const ticketsOf = (actions: Iterable<readonly [Key, Value | undefined]>): ReadonlyMap<Key, string> => {
  const tickets = new Map<Key, string>()
  for (const [key, value] of actions) {
    const action = lockActionAt(key)
    if (action === undefined || value === undefined) continue
    for (const prefix of checkAction(value)?.prefixes ?? []) tickets.set(prefix + key.slice(-stampLength), action.sid)
  }
  return tickets
}

/**
 * Returns the key of a cleanup action or a ticket that breaks the third rule at the top of this file, or `undefined`.
 */
const unownedKey = (written: Written, stored: Written): Key | undefined => {
  const before = ticketsOf(stored)
  const after = ticketsOf(new Map([...stored, ...written]))
  for (const [key, value] of written) {
    // A cleanup action that is not stored yet may only be created by an append.
    if (stored.has(key) && stored.get(key) === undefined && value !== undefined) return key
    if (!isTicket(key)) continue
    if (value === undefined ? !before.has(key) : !isTicketOf(after.get(key), key, value)) return key
  }
  // A ticket that no cleanup action names any more must be deleted in the same commit.
  return [...before.keys()].find((key) => !after.has(key) && !written.has(key))
}

const isModeRequest = Schema.is(
  Schema.Struct({
    sid: Schema.String,
    mode: Schema.String,
    weight: Schema.Int.check(Schema.isGreaterThan(0)),
    granted: Schema.Boolean,
    owner: Schema.String,
    holding: Schema.Array(Schema.String),
    definition: Schema.String
  })
)

/** Whether a value is a ticket of this session. */
const isTicketOf = (sid: string | undefined, key: Key, value: Value): boolean => {
  try {
    if (key.startsWith(SystemKeys.shared.locks)) return decodeString(value.bytes) === sid
    const request = jsonOf(value)
    return isModeRequest(request) && request.sid === sid
  } catch {
    return false
  }
}
