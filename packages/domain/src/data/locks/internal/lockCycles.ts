/**
 * Finds deadlocks between the lock requests of a store. Starts at one request and follows the requests that it waits
 * for. `HeldLock.ts` calls this when a caller that holds a lock must wait for another. This is the step Deadlock of
 * docs/internals/LOCKS.md.
 *
 * The search follows a graph of requests. A waiting request has an edge to every request that blocks it. A granted
 * request has an edge to every other request that its holder has made and is waiting for. To find these, the search
 * reads the cleanup actions of the holder's session. The action of each request lists the locks that its caller holds.
 */
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import * as Cells from "../../../core/locks/LockCells.ts"
import * as Rules from "../../../core/locks/LockRules.ts"
import { type Unlock, cleanupOf } from "../../../core/sessions/SessionCells.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { maxListedLocks } from "./heldLocks.ts"
import { latestBlocker, conflictingTicketRanges, hasOtherTickets, type StoredRequest, requestsIn } from "./lockOps.ts"

/**
 * Returns a cycle of waits that starts at this request, or `undefined`. Only the youngest request of a cycle must fail.
 * So a cycle that contains a younger request than this one is left for that request to find. For each request that the
 * search reaches, it reads the conflicting tickets, and the cleanup actions of that request's session.
 */
export const cycleThrough = (tx: TxView, actionKey: Key, sid: string): ReadonlyArray<StoredRequest> | undefined => {
  const action = tx.get(actionKey)
  if (action === undefined) return undefined
  const stamp = Cells.stampOf(actionKey)
  const start: StoredRequest = { sid, stamp, actionKey, cleanup: cleanupOf(action) as Unlock }
  if (!mayBeAwaited(tx, start)) return undefined
  const graph = new WaitGraph(tx, start)
  return Rules.cycleThrough(start, (request) => graph.waitsFor(request))
}

/**
 * Whether any request may wait for a lock that the caller of this one holds. If not, there is no cycle, and the search
 * need not read the queue ahead, which may be long.
 */
const mayBeAwaited = (tx: TxView, { cleanup: { holding, tree, upgrades }, sid }: StoredRequest): boolean => {
  if (upgrades !== undefined || holding.length > maxListedLocks) return true
  const keys = holding.map((stamp) => Cells.actionPrefix(sid) + stamp)
  tx.prefetch(keys, [])
  const inTree = keys.flatMap((key) => {
    const action = tx.get(key)
    const held = action && (cleanupOf(action) as Unlock)
    return held?.tree === tree ? [{ nodes: held.nodes, stamp: Cells.stampOf(key) }] : []
  })
  return hasOtherTickets(tx, tree, inTree)
}

class WaitGraph {
  private readonly tx: TxView
  private readonly start: StoredRequest
  /** Makes each request one node of the graph, however often it is reached. */
  private readonly known = new Map<Key, StoredRequest>()
  /** For each range of tickets, by its start: the key up to which the search has listed that range. */
  private readonly listedUpTo = new Map<Key, Key>()
  /**
   * For each session, and each stamp of a held request: the further requests that its holder has made while holding it.
   */
  private readonly nested = new Map<string, ReadonlyMap<Key, ReadonlyArray<StoredRequest>>>()

  constructor(tx: TxView, start: StoredRequest) {
    this.tx = tx
    this.start = start
    this.known.set(start.actionKey, start)
  }

  /**
   * Returns the edges from a request. Leaves out requests that are younger than the start, which find their own cycles.
   */
  waitsFor(request: StoredRequest): ReadonlyArray<StoredRequest> {
    const ranges = this.unlistedRanges(request)
    // Most upgrades need not wait, and then don't need the cleanup actions of their session, which may be many.
    const mayBeFree = request === this.start && request.cleanup.upgrades !== undefined
    this.tx.prefetch([], mayBeFree || this.nested.has(request.sid) ? ranges : [...ranges, actionsOf(request.sid)])
    const blockers = this.blockers(request, ranges)
    // Without a wait there is no cycle.
    if (request === this.start && blockers.length === 0) return blockers
    // The newest blocker comes first. Its ranges include those of the others, which would each cost a round trip.
    return [...blockers.toReversed(), ...this.waitingRequestsOfHolder(request)].filter(
      ({ stamp }) => stamp <= this.start.stamp
    )
  }

  /**
   * Returns the ranges of tickets that may block a request, without the parts that were listed for other requests.
   * Otherwise the search would read the whole queue again for each request in it.
   */
  private unlistedRanges({ stamp, cleanup }: StoredRequest): ReadonlyArray<Range> {
    const { nodes, tree, upgrades } = cleanup
    if (upgrades !== undefined) return conflictingTicketRanges(tree, nodes)
    return conflictingTicketRanges(tree, nodes, stamp).flatMap(({ end, start }) => {
      const from = this.listedUpTo.get(start) ?? start
      if (from >= end) return []
      this.listedUpTo.set(start, end)
      return [{ start: from, end }]
    })
  }

  /**
   * Returns the requests that block a request. An upgrade waits for all conflicting requests that are older than the
   * lock that it extends, and for younger requests only if they are granted.
   */
  private blockers(request: StoredRequest, ranges: ReadonlyArray<Range>): ReadonlyArray<StoredRequest> {
    const { upgrades } = request.cleanup
    const conflicting = this.requestsOf(request, ranges)
    if (upgrades === undefined) return conflicting
    return conflicting.filter(
      (other) =>
        other.stamp < upgrades ||
        (other.stamp > upgrades && other.cleanup.upgrades === undefined && !this.isBlocked(other))
    )
  }

  private isBlocked({ stamp, cleanup }: StoredRequest): boolean {
    return latestBlocker(this.tx, cleanup.tree, cleanup.nodes, stamp) !== undefined
  }

  /** Returns the other requests with tickets in the ranges. */
  private requestsOf({ stamp, cleanup }: StoredRequest, ranges: ReadonlyArray<Range>): ReadonlyArray<StoredRequest> {
    const found = new Set<StoredRequest>()
    for (const other of requestsIn(this.tx, cleanup.tree, ranges)) {
      if (other !== undefined && other.stamp !== stamp) found.add(this.nodeOf(other))
    }
    return [...found]
  }

  /** Returns the requests for which the holder of the given request is waiting. */
  private waitingRequestsOfHolder({ sid, stamp, cleanup }: StoredRequest): ReadonlyArray<StoredRequest> {
    const nested = this.nestedRequests(sid).get(stamp) ?? []
    return nested.filter(
      (other) => other.cleanup.tree === cleanup.tree && (other.cleanup.upgrades !== undefined || this.isBlocked(other))
    )
  }

  private nestedRequests(sid: string): ReadonlyMap<Key, ReadonlyArray<StoredRequest>> {
    const known = this.nested.get(sid)
    if (known !== undefined) return known
    const byHeldStamp = new Map<Key, Array<StoredRequest>>()
    for (const { key, value } of this.tx.range(actionsOf(sid))) {
      const cleanup = cleanupOf(value) as Unlock
      if (cleanup.holding.length === 0) continue
      const request = this.nodeOf({ sid, stamp: Cells.stampOf(key), actionKey: key, cleanup })
      for (const held of cleanup.holding) {
        const found = byHeldStamp.get(held)
        if (found === undefined) byHeldStamp.set(held, [request])
        else found.push(request)
      }
    }
    this.nested.set(sid, byHeldStamp)
    return byHeldStamp
  }

  private nodeOf(request: StoredRequest): StoredRequest {
    const known = this.known.get(request.actionKey)
    if (known === undefined) this.known.set(request.actionKey, request)
    return known ?? request
  }
}

/** Returns the range of a session's cleanup actions. */
const actionsOf = (sid: string): Range => {
  const start = Cells.actionPrefix(sid)
  return { start, end: prefixEnd(start) }
}
