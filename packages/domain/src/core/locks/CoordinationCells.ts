/**
 * Defines where a store keeps latches, barriers, elections and locks with custom modes: the keys and values of their
 * cells. `sid` is the id of a session. `coordination/` reads and writes these cells. A *party* is one of the callers
 * that meet at a barrier. A barrier's *generation* counts how often it has released its parties, and is unrelated to
 * that of an index.
 *
 * | cell | key | value |
 * |---|---|---|
 * | request for a lock with modes | `(null, "modes", kind, name, stamp)` | session, mode, weight, granted, what the caller holds |
 * | its cleanup | `(null, "session", null, sid, "modes", stamp)` | deletes the request |
 * | count of a latch | `(null, "latch", name)` | counter |
 * | arrival at a barrier | `(null, "barrier", name, 0, stamp)` | session, parties |
 * | its cleanup | `(null, "session", null, sid, "barrier", stamp)` | deletes the arrival |
 * | release of a party | `(null, "barrier", name, 1, stamp)` | generation and index, until the party has read them |
 * | generation | `(null, "barrier", name, 2)` | the number of releases, and the time of the last |
 * | term of an election | `(null, "election", name)` | number, leader, token, the action key of the leader's lock |
 */
import type { Key } from "../keys/Key.ts"
import { checkLength, encodePart } from "../keys/KeyCodec.ts"
import { cleanupPrefix } from "../sessions/SessionCells.ts"
import { Value } from "../values/Value.ts"
import { codecBytes, decodeString, encodeString } from "../values/ValueCodec.ts"
import * as SystemKeys from "../SystemKeys.ts"

/** The tree of locks in which each mutex and read-write lock is a path of one step, its name. */
export const mutexTree = "coordination"

/** The lock tree of elections. */
export const electionTree = "elections"

/**
 * Each topic has a lock tree, whose name is this prefix and the topic's name. The active worker of a subscription holds
 * the path of one step, the subscription's name.
 */
export const topicTreePrefix = "weft.topic."

/** Whether the locks of a tree choose an active instance. They are meant to be held, awaited and lost. */
export const isLeadership = (tree: string): boolean => tree === electionTree || tree.startsWith(topicTreePrefix)

/** The kinds of locks with modes. */
export const modeKinds = ["semaphore", "lock with modes"] as const

/** The key prefix of all requests for locks with custom modes. */
export const modesRoot: Key = SystemKeys.shared.modeLocks

/** Key of a request for a lock with modes, without its stamp. */
export const modesPrefix = (kind: string, name: string): Key =>
  checkLength(modesRoot + encodePart(kind) + encodePart(name))
export const modesActionPrefix = (sid: string): Key => cleanupPrefix(sid) + encodePart("modes")

export interface StoredModeRequest {
  readonly sid: string
  readonly mode: string
  readonly weight: number
  /** Always false for a semaphore, whose grants follow from its queue (`TicketsAhead.ts`). */
  readonly granted: boolean
  readonly owner: string
  /** When the request was made, by the clock of its process. Only for display. */
  readonly since?: number | undefined
  /** The stamps of the requests for this lock that the caller held when it made this one. */
  readonly holding: ReadonlyArray<Key>
  /**
   * How the requesting process has defined the lock: the names of its modes, or the permits of a semaphore. It must be
   * the same for all requests in the queue, except for a semaphore.
   */
  readonly definition: string
}

/** The definition of a semaphore. Another process may define it with another number of permits. */
export const semaphoreDefinition = (permits: number): string => `${permits} permits`
export const permitsOf = (definition: string): number => Number.parseInt(definition, 10)

export const latchKey = (name: string): Key => checkLength(SystemKeys.shared.latches + encodePart(name))

export const barrierPrefix = (name: string): Key => checkLength(SystemKeys.shared.barriers + encodePart(name))
export const arrivalPrefix = (barrier: Key): Key => barrier + encodePart(0)
export const releasePrefix = (barrier: Key): Key => barrier + encodePart(1)
export const generationKey = (barrier: Key): Key => barrier + encodePart(2)
export const barrierActionPrefix = (sid: string): Key => cleanupPrefix(sid) + encodePart("barrier")

export interface ArrivalValue {
  readonly sid: string
  readonly parties: number
  /**
   * The nonce of the arrival's cleanup action: a name by which its process finds the arrival before it knows the stamp.
   */
  readonly nonce: string
}

export interface ReleaseValue {
  readonly generation: number
  readonly index: number
}

export interface GenerationValue {
  readonly releases: number
  readonly atMillis: number
}

/** The store evicts a barrier or an election that has not been used for this time, in milliseconds. */
export const keepUnusedMillis = 40 * 86_400_000

export const termKey = (name: string): Key => checkLength(SystemKeys.shared.elections + encodePart(name))

export interface TermValue {
  readonly number: number
  readonly leader: string
  readonly token: number
  /**
   * The origin of the fencing tokens that the leader's session uses (`TokenRules.ts`). While it stays the same, the
   * store has lost no term, so the next term can take the next number.
   */
  readonly firstToken: number
  /** The key of the cleanup action of the leader's lock. If that cell is gone, the term has ended. */
  readonly actionKey: Key
  /** When the term began. */
  readonly atMillis: number
}

export const toValue = (value: StoredModeRequest | ArrivalValue | ReleaseValue | GenerationValue | TermValue): Value =>
  new Value(encodeString(JSON.stringify(value), 0, codecBytes.json))

/** Decodes a value. Throws `SyntaxError` or `RangeError` for other bytes. The key determines the type. */
export const fromValue = <A>(value: Value): A => JSON.parse(decodeString(value.bytes, codecBytes.json)) as A
