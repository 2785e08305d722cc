/**
 * Requests, grants and releases semaphores and locks with custom modes in a store. Each function is synchronous and is
 * one step of a transaction.
 *
 * A request has two cells with the same stamp: its *position* in the queue of the lock, and a cleanup action in its
 * session. The action has a *nonce*, by which a process finds a request whose stamp it never learned.
 * `StoreModeLock.ts` and `HeldModeRequest.ts` run these steps.
 */
import { memoize } from "effect/Function"
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { stampBytes } from "../../../core/keys/KeyCodec.ts"
import * as KeyDecode from "../../../core/keys/KeyDecode.ts"
import * as Cells from "../../../core/locks/CoordinationCells.ts"
import { stampOf } from "../../../core/locks/LockCells.ts"
import {
  countGrantable,
  type Holds,
  type Modes,
  permitModes,
  tally,
  reasonNeverGranted
} from "../../../core/locks/ModeRules.ts"
import { countGranted, type Demand, firstLimit, TicketsAhead } from "../../../core/locks/TicketsAhead.ts"
import {
  type Remove,
  type Ticket,
  cleanupOf,
  cleanupValue,
  isOpen,
  type SessionRef
} from "../../../core/sessions/SessionCells.ts"
import type { Value } from "../../../core/values/Value.ts"
import * as lockErrors from "../../locks/internal/lockErrors.ts"
import type { Appended } from "../../locks/internal/requestUnderSession.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { oncePerAttempt } from "../../../stm/operations/oncePerAttempt.ts"
import type { NamedStatus } from "../CoordinationTypes.ts"
import { holdsOf, type Totals, totalsOf } from "./QueueTotals.ts"

/** The maximum number of *followers* of a grant: waiting requests behind it that the same commit grants, too. */
const maxFollowers = 256

/** The queue of one lock. */
export interface LockQueue {
  readonly label: string
  readonly prefix: Key
  readonly modes: Modes
  readonly definition: string
  /** Set only for a semaphore: its number of permits. Other processes may have queued requests with another number. */
  readonly permits: number | undefined
}

export interface StoredRequest extends Cells.StoredModeRequest {
  readonly stamp: Key
}

/** Fields of a request that the caller chooses. */
export type RequestFields = Pick<Cells.StoredModeRequest, "mode" | "weight" | "owner" | "since" | "holding">

const storedRequestOf = (value: Value): Cells.StoredModeRequest => Cells.fromValue(value)

const readRequest = (tx: TxView, queue: LockQueue, key: Key): Cells.StoredModeRequest | undefined => {
  const value = tx.get(key)
  return value === undefined ? undefined : checkDefinition(queue, storedRequestOf(value))
}

/** Throws if other processes use this lock with another definition. */
const checkDefinition = <A extends { readonly definition: string }>(queue: LockQueue, value: A): A => {
  if (value.definition === queue.definition || queue.permits !== undefined) return value
  throw lockErrors.otherDefinition(queue.label, value.definition, queue.definition)
}

const readRequests = (tx: TxView, queue: LockQueue): ReadonlyArray<StoredRequest> => {
  const { prefix } = queue
  const requests = tx
    .range({ start: prefix, end: prefixEnd(prefix) })
    .map(({ key, value }) => ({ ...checkDefinition(queue, storedRequestOf(value)), stamp: stampOf(key) }))
  return queue.permits === undefined ? requests : withGrants(requests)
}

const demandOf = ({ definition, weight }: Cells.StoredModeRequest): Demand => ({
  weight,
  permits: Cells.permitsOf(definition)
})

/**
 * `demandOf` for a stored value. It is cached, because all waiters of a process read the same values, and decoding them
 * would take most of their time.
 */
export const storedDemandOf = /* @__PURE__ */ memoize((value: Value): Demand => demandOf(Cells.fromValue(value)))

/** Marks the requests for a semaphore that hold their permits. */
const withGrants = <R extends StoredRequest>(requests: ReadonlyArray<R>): ReadonlyArray<R> => {
  const holders = countGranted(requests.map(demandOf))
  return requests.map((request, i) => ({ ...request, granted: i < holders }))
}

/** All requests for locks with modes, whatever their names. */
export const listAll = (tx: TxView): ReadonlyArray<StoredRequest & Pick<NamedStatus, "kind" | "name">> => {
  const all = tx.range({ start: Cells.modesRoot, end: prefixEnd(Cells.modesRoot) }).map(({ key, value }) => {
    const [, , kind, name] = KeyDecode.decode(key)
    const request = Cells.fromValue<Cells.StoredModeRequest>(value)
    return { ...request, stamp: stampOf(key), kind: kind as NamedStatus["kind"], name: name as string }
  })
  const queues = Map.groupBy(all, ({ kind, name }) => `${kind}/${name}`)
  return [...queues.values()].flatMap((queue) => (queue[0]!.kind === "semaphore" ? withGrants(queue) : queue))
}

/**
 * The range of the first request in the queue. A new request reads only this. If it read the whole queue, simultaneous
 * requests would conflict with each other.
 */
export const frontOf = ({ prefix }: LockQueue): Range => ({ start: prefix, end: prefixEnd(prefix), limit: 1 })

/** The value of a request's cleanup action. */
export const actionValue = ({ prefix }: LockQueue, nonce: string) => cleanupValue({ kind: "ticket", prefix, nonce })

const isCompatible = ({ modes, label }: LockQueue, { mode, weight }: RequestFields, holds: Holds): boolean => {
  try {
    return modes[mode]!(holds, weight)
  } catch (cause) {
    throw lockErrors.compatibilityThrew(label, mode, cause)
  }
}

/** Writes a request's cleanup action and its position with one stamp. Returns the index of the stamp. */
const append = (
  tx: TxView,
  queue: LockQueue,
  sid: string,
  nonce: string,
  fields: RequestFields,
  isGranted: boolean
): number => {
  const index = tx.nextIndex()
  tx.append(Cells.modesActionPrefix(sid), index, "", actionValue(queue, nonce))
  const { holding, mode, owner, since, weight } = fields
  // The grant of a semaphore is never stored. It follows from the requests ahead (`withGrants`).
  const granted = isGranted && queue.permits === undefined
  const value = { sid, mode, weight, granted, owner, since, holding, definition: queue.definition }
  tx.append(queue.prefix, index, "", Cells.toValue(value))
  return index
}

/**
 * Queues a request for a semaphore. `isEmpty` says that the caller has found or assumed an empty queue, which the
 * commit checks. The request is then granted immediately. Returns `undefined` if the session has ended.
 */
export const requestPermits = (
  tx: TxView,
  queue: LockQueue,
  session: SessionRef,
  nonce: string,
  fields: RequestFields,
  isEmpty: boolean
): Appended | undefined =>
  isOpen(tx, session) ? { index: append(tx, queue, session.id, nonce, fields, isEmpty), isGranted: isEmpty } : undefined

/**
 * Returns the earlier requests for a semaphore, or `undefined` if the cleanup action is gone. Costs one round trip, or
 * more if there are enough permits for many of these requests together. With `onlyNearest` it stops after the first,
 * and the result then has a `nextLimit`.
 */
export const ticketsAhead = (
  tx: TxView,
  queue: Key,
  actionKey: Key,
  own: Demand,
  onlyNearest = false
): TicketsAhead | undefined => {
  const range = { start: queue, end: queue + stampOf(actionKey), limit: firstLimit(own), reverse: true }
  tx.prefetch([actionKey], [range])
  if (tx.get(actionKey) === undefined) return undefined
  const read = (limit: number): TicketsAhead => {
    const tickets = tx.range({ ...range, limit }).map(({ key, value }) => [key, storedDemandOf(value)] as const)
    const ahead = TicketsAhead.of(own, [tickets], limit)
    return onlyNearest || ahead.nextLimit === undefined ? ahead : read(ahead.nextLimit)
  }
  return read(range.limit)
}

/**
 * Queues a request with a custom mode, and grants it if the queue is empty. Returns `undefined` if the session has
 * ended.
 */
export const request = (
  tx: TxView,
  queue: LockQueue,
  session: Sessions.Session,
  nonce: string,
  fields: RequestFields
): Appended | undefined => {
  if (!Sessions.exists(tx, session)) return undefined
  const [first] = tx.range(frontOf(queue))
  if (first !== undefined) checkDefinition(queue, storedRequestOf(first.value))
  const granted = first === undefined && isCompatible(queue, fields, tally([]))
  return { index: append(tx, queue, session.id, nonce, fields, granted), isGranted: granted }
}

/** Returns the totals of the requests up to the key `end`, and perhaps of later ones. */
const totalsBefore = (tx: TxView, queue: LockQueue, end: Key, first: Range): Totals => {
  const totals = totalsOf(tx, { start: queue.prefix, end }, first)
  for (const group of totals.groups) checkDefinition(queue, group)
  return totals
}

/** Whether no request of the queue waits. A semaphore's do only if they take more than one of them has declared. */
const areAllGranted = (tx: TxView, queue: LockQueue, { groups }: Totals): boolean => {
  if (queue.permits === undefined) return groups.every(({ granted }) => granted)
  const taken = holdsOf(groups).weight("permit")
  if (taken > queue.permits) return false
  const fitsAll = groups.every(({ definition }) => taken <= Cells.permitsOf(definition))
  return fitsAll || readRequests(tx, queue).every(({ granted }) => granted)
}

/** Returns how many permits of a semaphore are held. Reads each request only if some wait. */
export const heldPermits = (tx: TxView, queue: LockQueue): number => {
  const totals = totalsBefore(tx, queue, prefixEnd(queue.prefix), frontOf(queue))
  const holds = areAllGranted(tx, queue, totals)
    ? holdsOf(totals.groups)
    : tally(readRequests(tx, queue).filter(({ granted }) => granted))
  return holds.weight("permit")
}

/**
 * As `request`, but writes nothing unless the request is granted. Otherwise returns `taken`, and passes the sessions of
 * the other requests to `onTaken`.
 */
export const requestIfFree = (
  tx: TxView,
  queue: LockQueue,
  session: Sessions.Session,
  nonce: string,
  fields: RequestFields,
  onTaken?: (sessions: Totals["sessions"]) => void
): Appended | "taken" | undefined => {
  const totals = totalsBefore(tx, queue, prefixEnd(queue.prefix), frontOf(queue))
  if (!areAllGranted(tx, queue, totals) || !isCompatible(queue, fields, holdsOf(totals.groups))) {
    onTaken?.(totals.sessions)
    return "taken"
  }
  if (!Sessions.exists(tx, session)) return undefined
  return { index: append(tx, queue, session.id, nonce, fields, true), isGranted: true }
}

/**
 * Grants a request with a custom mode if it is next. With `withFollowers`, also grants the next compatible requests. If
 * it does not grant the request, it returns:
 * - `{ behind }`: the request with this key is before it, and still waits. The caller watches that request, so only the
 *   first waiter reads the holders.
 * - `"wait"`: it is the first waiter, but is incompatible with the holders.
 * - `"gone"`: the request no longer exists.
 */
export const grant = (
  tx: TxView,
  queue: LockQueue,
  actionKey: Key,
  withFollowers: boolean
): "granted" | "gone" | "wait" | { readonly behind: Key } => {
  const stamp = stampOf(actionKey)
  const own = readRequest(tx, queue, queue.prefix + stamp)
  if (own === undefined || tx.get(actionKey) === undefined) return "gone"
  if (own.granted) return "granted"
  const nearest = { start: queue.prefix, end: queue.prefix + stamp, limit: 1, reverse: true }
  const [last] = tx.range(nearest)
  if (last !== undefined && !checkDefinition(queue, storedRequestOf(last.value)).granted) return { behind: last.key }
  // Grants are in order, so the granted requests are exactly those before this one.
  const holds = holdsOf(totalsBefore(tx, queue, nearest.end, nearest).groups.filter(({ granted }) => granted))
  if (!isCompatible(queue, own, holds)) return "wait"
  if (withFollowers) grantFollowers(tx, queue, tally([own], holds), { ...own, stamp })
  tx.set(queue.prefix + stamp, Cells.toValue({ ...own, granted: true }))
  return "granted"
}

/**
 * Adds to a request the compatibility function of its mode. If its process has defined the lock with other modes, we
 * don't have that function, and the request counts as incompatible.
 */
const withCompatibility = <R extends Cells.StoredModeRequest>(queue: LockQueue, request: R) => {
  const { definition, mode } = request
  const modes = queue.permits === undefined ? queue.modes : permitModes(Cells.permitsOf(definition))
  const isKnown = queue.permits !== undefined || definition === queue.definition
  return { ...request, compatible: (isKnown ? modes[mode] : undefined) ?? (() => false) }
}

const versionOfAttempt = oncePerAttempt((tx) => tx.version)

/**
 * Grants the waiting requests behind the last holder, as far as they are compatible. Otherwise each would need a commit
 * of its own, one after the other. The lock would then admit one request in five round trips, however many are
 * compatible.
 *
 * A read to the end of the queue would conflict with each new request. So the read stops before the requests that were
 * queued after this attempt began.
 */
const grantFollowers = (tx: TxView, queue: LockQueue, holds: Holds, last: StoredRequest): void => {
  // Decide how many requests to read, by guessing that they are like the last holder. So nothing more is read if the
  // lock has no capacity left.
  const limit = countGrantable(holds, new Array(maxFollowers).fill(withCompatibility(queue, last)))
  const cells = tx.range({
    start: successor(queue.prefix + last.stamp),
    end: queue.prefix + stampBytes(versionOfAttempt(tx) + 1, 0),
    limit
  })
  const next = cells.map(({ value }) => Cells.fromValue<Cells.StoredModeRequest>(value))
  const count = countGrantable(
    holds,
    next.map((request) => withCompatibility(queue, request))
  )
  for (let i = 0; i < count; i++) tx.set(cells[i]!.key, Cells.toValue({ ...next[i]!, granted: true }))
}

/** Returns whether a request still waits. Adds it to the read set. */
export const waits = (tx: TxView, queue: LockQueue, key: Key): boolean => readRequest(tx, queue, key)?.granted === false

/** Returns why a nested request can never be granted, or `undefined` if it can. */
export const whyNeverGranted = (tx: TxView, queue: LockQueue, stamp: Key): ReturnType<typeof reasonNeverGranted> =>
  reasonNeverGranted(
    readRequests(tx, queue).map((request) => ({ ...withCompatibility(queue, request), id: request.stamp })),
    stamp
  )

/**
 * Deletes the cleanup action of a request and its position in the queue, if they exist. Barriers use this, too. For a
 * party that the barrier has let through, it deletes the action and the party's release cell.
 */
export const release = (tx: TxView, actionKey: Key): void => {
  const action = tx.get(actionKey)
  if (action === undefined) return
  const cleanup = cleanupOf(action) as Ticket | Remove
  tx.delete(actionKey)
  if (cleanup.kind === "remove") for (const key of cleanup.keys) tx.delete(key)
  else tx.delete(cleanup.prefix + stampOf(actionKey))
}

/** Removes a request whose stamp is unknown. `prefix` is that of the session's cleanup actions. */
export const releaseByNonce = (tx: TxView, prefix: Key, nonce: string): void => {
  for (const { key, value } of tx.range({ start: prefix, end: prefixEnd(prefix) })) {
    if ((cleanupOf(value) as Ticket | Remove).nonce === nonce) release(tx, key)
  }
}

/** Returns all requests in order. */
export const list = (tx: TxView, queue: LockQueue): ReadonlyArray<StoredRequest> => readRequests(tx, queue)
