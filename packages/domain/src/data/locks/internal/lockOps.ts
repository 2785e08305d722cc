/**
 * Requests, grants and releases locks on paths in a store. Each function is synchronous and is one step of a
 * transaction. Names in brackets are steps of the protocol in docs/internals/LOCKS.md.
 *
 * A request consists of a cleanup action in the session, and of one ticket at each *node*. The nodes are its paths and
 * all their ancestors. Action and tickets have the same stamp, from the commit that wrote them. An upgrade waits as a
 * second request, its *reservation*. `StoreLock.ts` and `HeldLock.ts` run these steps.
 */
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import * as KeyDecode from "../../../core/keys/KeyDecode.ts"
import * as Cells from "../../../core/locks/LockCells.ts"
import * as Rules from "../../../core/locks/LockRules.ts"
import type { Mode, NodeMode } from "../../../core/locks/LockRules.ts"
import { conflicting, exclusive, firstLimit, TicketsAhead } from "../../../core/locks/TicketsAhead.ts"
import {
  prefixes,
  sidOf,
  type Unlock,
  cleanupOf,
  cleanupValue,
  isOpen,
  ownPrefix,
  type SessionRef
} from "../../../core/sessions/SessionCells.ts"
import { Value } from "../../../core/values/Value.ts"
import { decodeString } from "../../../core/values/ValueCodec.ts"
import { restrictedTo } from "../../../stm/kernel/refusals.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"

/** A request as read from the store. */
export interface StoredRequest {
  readonly sid: string
  readonly stamp: Key
  readonly actionKey: Key
  readonly cleanup: Unlock
}

/** Makes the value of a ticket, which is the id of its session (`sid`). Such an id is ASCII (`SessionNames`). */
const sidValue = (sid: string): Value => new Value(undefined, sidCodec, sid, 0)
const sidCodec = {}
const sidOfTicket = (value: Value): string =>
  value.codec === sidCodec ? (value.decoded as string) : decodeString(value.bytes)

/**
 * [Request] Writes a cleanup action and its tickets with one stamp. Returns the index of the stamp, or `undefined` if
 * the session has ended.
 */
export const append = (tx: TxView, session: SessionRef, cleanup: Unlock): number | undefined => {
  if (!isOpen(tx, session)) return undefined
  const index = tx.nextIndex()
  const value = sidValue(session.id)
  tx.append(Cells.actionPrefix(session.id), index, "", cleanupValue(cleanup))
  for (const node of cleanup.nodes) tx.append(Cells.ticketRangesOf(cleanup.tree, node).prefix, index, "", value)
  return index
}

/**
 * Makes a request. Also returns whether it is granted by this commit, if `conflictRanges` are given. Returns
 * `undefined` if the session has ended.
 */
export const request = (
  tx: TxView,
  session: SessionRef,
  cleanup: Unlock,
  conflictRanges: ReadonlyArray<Range> | undefined
): { readonly index: number; readonly isGranted: boolean } | undefined => {
  const isGranted = conflictRanges !== undefined && isFree(tx, conflictRanges, session.existsKey)
  const index = append(tx, session, cleanup)
  return index === undefined ? undefined : { index, isGranted }
}

/**
 * [Try] Returns the ranges of all tickets that conflict with nodes, including those that wait. The limit is 1, since
 * any ticket is enough.
 */
export const conflictRanges = (tree: Key, nodes: ReadonlyArray<NodeMode>): ReadonlyArray<Range> => {
  const ranges: Array<Range> = []
  for (const node of nodes) for (const range of Cells.ticketRangesOf(tree, node).conflictRanges) ranges.push(range)
  return ranges
}

/** Returns whether the ranges are empty. Fetches `key` in the same round trip. */
export const isFree = (tx: TxView, ranges: ReadonlyArray<Range>, key: Key): boolean => {
  if (ranges.length > 0) tx.prefetch([key], ranges)
  return ranges.every((range) => tx.range(range).length === 0)
}

/** Returns whether the nodes of any of these requests conflict with a ticket of another request. */
export const hasOtherTickets = (
  tx: TxView,
  tree: Key,
  requests: ReadonlyArray<{ readonly nodes: ReadonlyArray<NodeMode>; readonly stamp: Key }>
): boolean => {
  // One of the two tickets may be that of the request itself.
  const checks = requests.flatMap(({ nodes, stamp }) =>
    conflictRanges(tree, nodes).map((range) => ({ range: { ...range, limit: 2 }, stamp }))
  )
  tx.prefetch(
    [],
    checks.map(({ range }) => range)
  )
  return checks.some(({ range, stamp }) => tx.range(range).some(({ key }) => Cells.stampOf(key) !== stamp))
}

/** Returns the sessions of the tickets in some ranges. */
export const sessionsIn = (tx: TxView, ranges: ReadonlyArray<Range>): ReadonlyArray<string> =>
  ranges.flatMap((range) => tx.peek(range)).map(({ value }) => sidOfTicket(value))

/**
 * Lets `LockRules` read tickets from the store. Each range ends at the request's own stamp, so later requests cause no
 * conflict.
 */
const ticketsIn = (tx: TxView, prefixOf: (node: Key, mode: Mode) => Key): Rules.Tickets<Key, Key> => ({
  nearest: (node, mode, before) => {
    const start = prefixOf(node, mode)
    const [item] = tx.range({ start, end: start + before, limit: 1, reverse: true })
    return item === undefined ? undefined : item.key.slice(start.length)
  }
})

/** Returns the stamp of the latest earlier conflicting ticket, or `undefined` if the request is granted. */
export const latestBlocker = (tx: TxView, tree: Key, nodes: ReadonlyArray<NodeMode>, stamp: Key): Key | undefined => {
  const prefixOf = Cells.ticketPrefixes(tree)
  const ranges: Array<Range> = []
  for (const { mode, node } of nodes) {
    for (const other of Rules.conflictingModes[mode]!) {
      const start = prefixOf(node, other)
      ranges.push({ start, end: start + stamp, limit: 1, reverse: true })
    }
  }
  tx.prefetch([], ranges)
  return Rules.latestBlocker(ticketsIn(tx, prefixOf), nodes, stamp)
}

/**
 * [Check] Returns the earlier tickets that conflict with a request, or `undefined` if its cleanup action is gone. Costs
 * one round trip.
 */
export const ticketsAhead = (
  tx: TxView,
  actionKey: Key,
  tree: Key,
  nodes: ReadonlyArray<NodeMode>
): TicketsAhead | undefined => {
  const limit = firstLimit(exclusive)
  const before = conflictingTicketRanges(tree, nodes, Cells.stampOf(actionKey))
  const ranges = before.map(({ end, start }) => ({ start, end, limit, reverse: true }))
  tx.prefetch([actionKey], ranges)
  if (tx.get(actionKey) === undefined) return undefined
  return TicketsAhead.of(
    exclusive,
    ranges.map((range) => tx.range(range).map(({ key }) => [key, conflicting])),
    limit
  )
}

/**
 * [Check] A cheaper check for a request that is probably granted. It reads one range for each group of adjacent modes,
 * where `ticketsAhead` reads one for each mode. These ranges have later tickets too, so `false` proves nothing.
 */
export const isSurelyGranted = (tx: TxView, actionKey: Key, tree: Key, nodes: ReadonlyArray<NodeMode>): boolean => {
  const ranges: Array<Range> = []
  for (const node of nodes) {
    const ticketRanges = Cells.ticketRangesOf(tree, node)
    // X is the last mode, so only later requests follow the request's own ticket of that mode.
    for (const range of ticketRanges.conflictRanges)
      ranges.push(node.mode === Rules.X ? { ...range, end: ticketRanges.prefix + Cells.stampOf(actionKey) } : range)
  }
  return isFree(tx, ranges, actionKey) && tx.get(actionKey) !== undefined
}

/** [Release] Deletes a cleanup action and its tickets. Returns false if they were gone. */
export const release = (tx: TxView, actionKey: Key): boolean => {
  const value = tx.get(actionKey)
  if (value === undefined) return false
  const cleanup = cleanupOf(value) as Unlock
  tx.delete(actionKey)
  for (const key of Cells.ticketKeys(cleanup.tree, cleanup.nodes, Cells.stampOf(actionKey))) tx.delete(key)
  return true
}

/**
 * Removes a request whose stamp is unknown, because the response to its commit was lost or interrupted. It is found by
 * its *nonce*, a unique name that the requester has put into the cleanup action.
 */
export const releaseByNonce = (tx: TxView, sid: string, nonce: string): void => {
  const start = Cells.actionPrefix(sid)
  for (const { key, value } of tx.range({ start, end: prefixEnd(start) })) {
    if ((cleanupOf(value) as Unlock).nonce === nonce) release(tx, key)
  }
}

/** [Downgrade] Reduces a request to `nodes`, with its old stamp. Returns false if the request is gone. */
export const downgrade = (tx: TxView, actionKey: Key, nodes: ReadonlyArray<NodeMode>): boolean => {
  const value = tx.get(actionKey)
  if (value === undefined) return false
  replaceTickets(tx, actionKey, cleanupOf(value) as Unlock, nodes)
  return true
}

const replaceTickets = (tx: TxView, actionKey: Key, cleanup: Unlock, nodes: ReadonlyArray<NodeMode>): void => {
  const stamp = Cells.stampOf(actionKey)
  const wanted = new Set(Cells.ticketKeys(cleanup.tree, nodes, stamp))
  const held = new Set(Cells.ticketKeys(cleanup.tree, cleanup.nodes, stamp))
  // Every transaction under the lock reads its cleanup action. Writing it without need would make all of them conflict.
  if (wanted.size === held.size && Array.from(wanted).every((key) => held.has(key))) return
  const value = sidValue(sidOf(actionKey, prefixes.cleanup))
  for (const key of held) if (!wanted.has(key)) tx.delete(key)
  for (const key of wanted) if (!held.has(key)) tx.set(key, value)
  tx.set(actionKey, cleanupValue({ ...cleanup, nodes }))
}

/** Returns the request of a ticket, or `undefined` if its cleanup action is already deleted. */
export const requestOf = (tx: TxView, tree: Key, ticketKey: Key, value: Value): StoredRequest | undefined => {
  const { stamp } = Cells.ticketOf(ticketKey, tree)
  const sid = sidOfTicket(value)
  const actionKey = Cells.actionPrefix(sid) + stamp
  const action = tx.get(actionKey)
  return action === undefined ? undefined : { sid, stamp, actionKey, cleanup: cleanupOf(action) as Unlock }
}

/** Returns the ranges of tickets that conflict with nodes: all of them, or those before a stamp. */
export const conflictingTicketRanges = (
  tree: Key,
  nodes: ReadonlyArray<NodeMode>,
  before?: Key
): ReadonlyArray<Range> =>
  nodes.flatMap(({ mode, node }) =>
    Rules.conflictingModes[mode]!.map((other) => {
      const start = Cells.ticketPrefix(tree, node, other)
      return { start, end: before === undefined ? prefixEnd(start) : start + before }
    })
  )

/**
 * Whether this process may read the cleanup action of a ticket. Behind a server, a user's process can't read those of
 * other users.
 */
const isReadable = (tx: TxView, ticket: Value): boolean => sidOfTicket(ticket).startsWith(ownPrefix(restrictedTo(tx)))

/**
 * Yields the request of each ticket in the ranges, if this process may read it. Costs one round trip for all ranges,
 * and one per range for the cleanup actions.
 */
export function* requestsIn(tx: TxView, tree: Key, ranges: ReadonlyArray<Range>): Generator<StoredRequest | undefined> {
  tx.prefetch([], ranges)
  for (const range of ranges) {
    const tickets = tx.range(range).filter(({ value }) => isReadable(tx, value))
    tx.prefetch(tickets.map(actionKeyOf), [])
    for (const { key, value } of tickets) yield requestOf(tx, tree, key, value)
  }
}

interface Ticket {
  readonly key: Key
  readonly value: Value
}

const actionKeyOf = ({ key, value }: Ticket): Key => Cells.actionPrefix(sidOfTicket(value)) + Cells.stampOf(key)

/** The number of tickets of each range that an upgrade reads first. */
const frontTickets = 8

/**
 * [Upgrade] Applies an upgrade if no other request blocks it. Returns "wait" if one does. The transaction has then read
 * all that blocks the upgrade, so a `retry` wakes when that changes. Returns "gone" if the request no longer exists.
 *
 * `before` is what the holder relies on so far. The store may have stronger tickets than that, from an earlier upgrade
 * that was given up and not yet undone. These are removed.
 */
export const applyUpgrade = (
  tx: TxView,
  actionKey: Key,
  reservationKey: Key,
  before: ReadonlyArray<NodeMode>,
  changed: ReadonlyArray<NodeMode>
): "done" | "wait" | "gone" => {
  const base = tx.get(actionKey)
  if (base === undefined || tx.get(reservationKey) === undefined) return "gone"
  const cleanup = cleanupOf(base) as Unlock
  const own = new Set([actionKey, reservationKey])
  const ranges = conflictingTicketRanges(cleanup.tree, changed)
  const blocks = (request: StoredRequest | undefined): boolean =>
    request === undefined ||
    (!own.has(request.actionKey) && blocksUpgrade(tx, Cells.stampOf(actionKey), changed, request))
  // One blocking request is enough, and holders come first. If an upgrade read all of them, so would each release.
  const fronts = ranges.map((range) => ({ ...range, limit: frontTickets }))
  if (requestsIn(tx, cleanup.tree, fronts).some(blocks)) return "wait"
  const long = ranges.filter((_, i) => tx.range(fronts[i]!).length === frontTickets)
  if (requestsIn(tx, cleanup.tree, long).some(blocks)) return "wait"
  if (mayBeHeldByOthers(tx, cleanup.tree, Cells.stampOf(actionKey), before, changed)) return "wait"
  release(tx, reservationKey)
  const stronger = new Map(changed.map(({ mode, node }) => [node, mode]))
  const kept = before.filter(({ node }) => !stronger.has(node))
  replaceTickets(tx, actionKey, cleanup, [...kept, ...changed])
  return "done"
}

/**
 * Whether a request of another user may block an upgrade. This process can't read the cleanup action of such a request,
 * only its tickets, and so can't compute whether it is granted. So it counts as blocking, unless its tickets prove that
 * it waits behind the lock that is being upgraded. They do if they are later than that lock's stamp `base`, and
 * conflict with the nodes `held` that the lock has already.
 */
const mayBeHeldByOthers = (
  tx: TxView,
  tree: Key,
  base: Key,
  held: ReadonlyArray<NodeMode>,
  changed: ReadonlyArray<NodeMode>
): boolean => {
  if (restrictedTo(tx) === undefined) return false
  const stampsAgainst = (nodes: ReadonlyArray<NodeMode>): ReadonlyArray<Key> => {
    const ranges = conflictingTicketRanges(tree, nodes)
    tx.prefetch([], ranges)
    const tickets = ranges.flatMap((range) => tx.range(range))
    return tickets.filter(({ value }) => !isReadable(tx, value)).map(({ key }) => Cells.stampOf(key))
  }
  const waiting = new Set(stampsAgainst(held))
  return stampsAgainst(changed).some((stamp) => stamp < base || !waiting.has(stamp))
}

/**
 * Whether another request blocks the upgrade of the lock with the stamp `base`. An earlier conflicting request always
 * does, and a later one only if it is granted.
 */
const blocksUpgrade = (
  tx: TxView,
  base: Key,
  changed: ReadonlyArray<NodeMode>,
  { stamp, cleanup }: StoredRequest
): boolean => {
  const modes = new Map(cleanup.nodes.map(({ mode, node }) => [node, mode]))
  const otherRequest = { stamp, granted: true, modeOf: (node: Key): Mode | undefined => modes.get(node) }
  if (!Rules.blocksUpgrade(base, changed, otherRequest)) return false
  // A later request that is the reservation of another upgrade holds nothing, and is skipped. The request that it
  // extends is checked separately.
  if (stamp > base && cleanup.upgrades !== undefined) return false
  return stamp < base || latestBlocker(tx, cleanup.tree, cleanup.nodes, stamp) === undefined
}

/** Returns all tickets of a tree, for `status`. Costs two round trips. */
export const list = (tx: TxView, tree: Key) => statusOf(tx, tree, fetchRequests(tx, tree))

/** As `list`, for all trees. */
export const listAll = (tx: TxView) =>
  [...Map.groupBy(fetchRequests(tx, Cells.root), treeNameOf)].flatMap(([tree, tickets]) =>
    statusOf(tx, Cells.treePrefix(tree), tickets).map((status) => ({ ...status, tree }))
  )

const treeNameOf = ({ key }: Ticket): string => String(KeyDecode.decodePart(key, Cells.root.length).part)

/** Returns the tickets below a prefix, and fetches all their cleanup actions at once. */
const fetchRequests = (tx: TxView, start: Key): ReadonlyArray<Ticket> => {
  const tickets = tx.range({ start, end: prefixEnd(start) })
  tx.prefetch([...new Set(tickets.map(actionKeyOf))], [])
  return tickets
}

/** `all` has every ticket of the tree, so it shows who blocks whom without further reads. */
const statusOf = (tx: TxView, tree: Key, all: ReadonlyArray<Ticket>) => {
  const tickets = all.map(({ key, value }) => ({ key, value, ...Cells.ticketOf(key, tree) }))
  // The tickets of one node and mode are in the order of their stamps.
  const earliest = new Map(tickets.toReversed().map(({ mode, node, stamp }) => [mode + node, stamp]))
  const isBlocked = ({ cleanup, stamp }: StoredRequest) =>
    cleanup.nodes.some(({ mode, node }) =>
      Rules.conflictingModes[mode]!.some((other) => (earliest.get(other + node) ?? stamp) < stamp)
    )
  // Caches the state of each request by its stamp, because a request may have thousands of tickets.
  const known = new Map<Key, { owner: string; session: string; since: number | undefined; state: "holds" | "waits" }>()
  return tickets.map(({ key, mode, node, stamp, value }) => {
    if (!known.has(stamp)) {
      const request = requestOf(tx, tree, key, value)
      known.set(stamp, {
        owner: request?.cleanup.owner ?? "a session that has ended",
        session: sidOfTicket(value),
        since: request?.cleanup.since,
        state: request === undefined || isBlocked(request) ? "waits" : "holds"
      })
    }
    return {
      path: KeyDecode.decode(node),
      mode: Rules.modeNames[mode],
      ...known.get(stamp)!,
      ...Cells.positionOf(stamp)
    }
  })
}

/** The names of all trees with requests. */
export const names = (tx: TxView): ReadonlyArray<string> => {
  const found: Array<string> = []
  let start = Cells.root
  for (;;) {
    const [first] = tx.range({ start, end: prefixEnd(Cells.root), limit: 1 })
    if (first === undefined) return found
    const name = treeNameOf(first)
    found.push(name)
    start = prefixEnd(Cells.treePrefix(name))
  }
}
