/**
 * Checks the sessions and the tickets of locks in a commit of a user. `Access.ts` has checked each write alone, and
 * this checks that the writes fit together. Other processes rely on these rules, because they clean up after the user
 * and wait behind its tickets. Pure.
 * - A session has both of its cells, `exists` and `heartbeat`, or none. So an observer finds it when it is dead.
 * - A user has at most `maxSessions` sessions. Every observer reads them all.
 * - The *record* of a request for a lock is the cleanup action that names its tickets. It begins as an append, so its
 *   stamp is the user's own. The tickets with that stamp are exactly those that the record names. So a user reaches no
 *   ticket of others, and none of its own outlives its session.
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
import { isTicket, recordAt } from "./Access.ts"

/** Sessions that one user may have open over the raw store. Servers hold as many more for its clients. */
export const maxSessions = 4096

export const tooManySessions = (user: string): Overloaded =>
  new Overloaded({
    message: `User ${JSON.stringify(user)} has ${maxSessions} sessions open (maxSessions). No further one was opened. Wait until some have ended, or give some clients another user`,
    limit: "maxSessions",
    max: maxSessions
  })

const { exists, heartbeat } = Cells.prefixes

/** The last value that a commit writes to each of Weft's own cells. `undefined`: it deletes the cell. */
type Written = ReadonlyMap<Key, Value | undefined>

/** Stands for the stamp that an append will get. No stored key has these characters. */
const newStamp = (index: number): Key => `\u0100${index}`.padEnd(stampLength, "\u0100")
const isAppended = (key: Key): boolean => key.endsWith("\u0100")

const isOwned = (key: Key): boolean => key.startsWith(SystemKeys.shared.sessions) || isTicket(key)

const writtenBy = (writes: ReadonlyArray<Write>): Written => {
  const written = new Map<Key, Value | undefined>()
  for (const write of writes) {
    if (write._tag === "Append" && isOwned(write.prefix)) written.set(write.prefix + newStamp(write.index), write.value)
    else if ((write._tag === "Set" || write._tag === "Delete") && isOwned(write.key))
      written.set(write.key, write._tag === "Set" ? write.value : undefined)
  }
  return written
}

/** What the server makes of a commit. */
export type Verdict =
  | { readonly _tag: "Allowed"; readonly request: CommitRequest }
  | { readonly _tag: "Forbidden"; readonly key: Key }
  | { readonly _tag: "TooManySessions" }

/** What the server has read for the checks of a batch. */
export interface Stored {
  readonly version: Version
  readonly records: ReadonlyMap<Key, Cell | undefined>
  /** The number of cells in `sessionsOf`. */
  readonly sessions: number
}

export const sessionsOf = (user: string): Range => ({ ...Cells.rangeOf(exists, user), limit: maxSessions })

/** The check of one commit, and what it needs to have read. */
export interface OwnCellsCheck {
  readonly records: ReadonlyArray<Key>
  readonly opensSessions: boolean
  readonly verdict: (stored: Stored) => Verdict
}

/** Returns `undefined` for a commit that writes no session and no ticket. */
export const checkOwnCells = (user: string, request: CommitRequest): OwnCellsCheck | undefined => {
  const written = writtenBy(request.writes)
  if (written.size === 0) return undefined
  const changed = [...written.keys()].filter((key) => !isAppended(key))
  // A grant changes a ticket, and only reads its record.
  const named = changed.some(isTicket) ? [...changed, ...request.reads.map(({ key }) => key)] : changed
  const records = new Set(named.filter((key) => recordAt(key) !== undefined))
  const opened = changed.filter((key) => key.startsWith(exists) && written.get(key) !== undefined).length
  const verdict = (stored: Stored): Verdict => {
    if (opened > 0 && opened + stored.sessions > maxSessions) return { _tag: "TooManySessions" }
    const versionOf = (key: Key) => stored.records.get(key)?.version ?? 0
    const stale = request.reads.find(
      ({ after, key, version }) =>
        (records.has(key) && (after !== undefined || version !== versionOf(key))) ||
        (key.startsWith(exists) && after !== undefined && written.has(heartbeat + key.slice(exists.length)))
    )
    // The client has read other versions than the server has, so its transaction must run again. The server sends a
    // commit that is sure to conflict instead: no cell has the version that it claims to have read.
    if (stale !== undefined) {
      const reads = [{ key: stale.key, version: Number.MAX_SAFE_INTEGER }]
      return { _tag: "Allowed", request: { ...request, reads, writes: [] } }
    }
    const before = new Map([...records].map((key) => [key, stored.records.get(key)?.value]))
    const key = unpairedKey(written, request) ?? unownedKey(written, before)
    if (key !== undefined) return { _tag: "Forbidden", key: isAppended(key) ? key.slice(0, -stampLength) : key }
    const reads = [...request.reads, ...[...records].map((each) => ({ key: each, version: versionOf(each) }))]
    const counted = opened === 0 ? [] : [{ ...Cells.rangeOf(exists, user), version: stored.version }]
    return { _tag: "Allowed", request: { ...request, reads, ranges: [...request.ranges, ...counted] } }
  }
  return { records: [...records], opensSessions: opened > 0, verdict }
}

/** Returns a cell of a session that the commit would leave without the other one. */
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

/** Returns the session of each ticket that some records name. */
const ticketsOf = (records: Iterable<readonly [Key, Value | undefined]>): ReadonlyMap<Key, string> => {
  const tickets = new Map<Key, string>()
  for (const [key, value] of records) {
    const record = recordAt(key)
    if (record === undefined || value === undefined) continue
    for (const prefix of checkAction(value)?.prefixes ?? []) tickets.set(prefix + key.slice(-stampLength), record.sid)
  }
  return tickets
}

/** Returns a record or ticket that is not the user's own, or that the commit would leave without the other. */
const unownedKey = (written: Written, stored: Written): Key | undefined => {
  const before = ticketsOf(stored)
  const after = ticketsOf(new Map([...stored, ...written]))
  for (const [key, value] of written) {
    if (stored.has(key) && stored.get(key) === undefined && value !== undefined) return key
    if (!isTicket(key)) continue
    if (value === undefined ? !before.has(key) : !isTicketOf(after.get(key), key, value)) return key
  }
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
