/**
 * Grants the locks of one process. A lock covers the path of a tree and everything below it. All data is in memory, and
 * every call is synchronous: a waiting request has a callback, `granted`.
 *
 * A request queues one ticket at each node of its paths. This takes O(depth x paths), whatever else is held. Each node
 * has a list of tickets per mode, in the order of their stamps. A count per mode shows immediately if nothing
 * conflicts.
 *
 * V8's Map becomes very slow if a hot key is deleted and set again and again. So nodes without tickets stay in the map,
 * and are removed many at a time.
 */
import * as Rules from "./LockRules.ts"
import type { Mode, NodeMode } from "./LockRules.ts"
import {
  linkTickets,
  latestBefore,
  type NodeEntry,
  countConflicting,
  Request,
  type CachedNodeMode,
  Ticket
} from "./LockTickets.ts"

export { Request } from "./LockTickets.ts"

/** Nodes without tickets are removed only when there are more than this, and they are more than half of all nodes. */
export const minUnusedNodes = 4096

/**
 * A deadlock: requests that each wait for the next, and the last for the first. The first is the new request that would
 * have closed the cycle.
 */
export type Cycle = ReadonlyArray<Request>

export class LockTable {
  private nodes = new Map<string, NodeEntry>()
  private lastStamp = 0
  private unusedNodes = 0
  /**
   * How often a waiting request was checked again, for tests. A release should cause one or two checks, however many
   * requests wait.
   */
  wakeUps = 0

  /** Returns the requests at a node in order, holders first. */
  requestsAt(node: string): ReadonlyArray<{ readonly request: Request; readonly mode: Mode }> {
    const entry = this.nodes.get(node)
    if (entry === undefined) return []
    const found: Array<{ request: Request; mode: Mode }> = []
    for (const last of entry.tails) {
      for (let t = last; t !== undefined; t = t.before) found.push({ request: t.request, mode: t.mode })
    }
    return found.sort((a, b) => a.request.stamp - b.request.stamp)
  }

  /** Returns the nodes with a ticket. */
  occupiedNodes(): ReadonlyArray<string> {
    const found: Array<string> = []
    for (const entry of this.nodes.values()) if (entry.total > 0) found.push(entry.node)
    return found
  }

  /** Returns the number of nodes in memory, including unused ones. */
  get size(): number {
    return this.nodes.size
  }

  /**
   * Makes a request. Its `state` is "granted" or "waiting". If the request waits, `granted` is called once, later.
   *
   * `holding` lists the requests that the caller holds already. If waiting would be a deadlock, this removes the
   * request again and returns the cycle.
   */
  request(
    nodes: ReadonlyArray<CachedNodeMode>,
    options: { readonly owner: unknown; readonly holding?: ReadonlyArray<Request>; readonly granted: () => void }
  ): Request | { readonly cycle: Cycle } {
    const request = this.appendRequest(nodes, options.owner, options.holding ?? noRequests)
    if (this.grantOrWait(request)) return request
    request.granted = options.granted
    // A cycle would lead back to this request through one that waits for a lock of its caller.
    if (request.holding.some(mayBeAwaited)) {
      const cycle = this.cycleThrough(request)
      if (cycle !== undefined) {
        this.release(request)
        return { cycle }
      }
    }
    return request
  }

  /** As `request`, but returns `undefined` instead of waiting. */
  requestIfFree(nodes: ReadonlyArray<CachedNodeMode>, owner: unknown): Request | undefined {
    for (const nodeMode of nodes) {
      // `nodeMode` caches the entry of its node. That entry is valid only if it is still in this table's current map.
      const entry = nodeMode.entry?.map === this.nodes ? nodeMode.entry : this.nodes.get(nodeMode.node)
      if (entry !== undefined && countConflicting(entry, nodeMode.mode) > 0) return undefined
    }
    const request = this.appendRequest(nodes, owner, noRequests)
    request.state = "granted"
    return request
  }

  /**
   * Returns a request in `holding` that belongs to this table and conflicts with `nodes`. A caller that holds such a
   * request and asks for `nodes` would wait for itself.
   */
  ownConflict(holding: ReadonlyArray<Request>, nodes: ReadonlyArray<NodeMode>): Request | undefined {
    return holding.find(
      ({ first, nodes: held, state }) =>
        state !== "ended" && first?.entry.map === this.nodes && Rules.conflict(held, nodes)
    )
  }

  /** Releases a request, or cancels one that waits. Idempotent. */
  release(request: Request): void {
    if (request.state === "ended") return
    const { granted, upgrade } = request
    request.state = "ended"
    if (request.waitsFor !== undefined) this.stopWaiting(request)
    if (upgrade !== undefined) this.cancelUpgrade(request)
    this.removeTickets(request.first)
    // The upgrade's caller still waits for its callback. Call it, so that the caller wakes and finds the request ended.
    if (upgrade !== undefined) granted?.()
  }

  /**
   * Upgrades a granted request, so that it also covers `target`. The request keeps its stamp. Returns `undefined` and
   * calls `granted`, immediately or when the upgrade is possible.
   *
   * If waiting would be a deadlock, as when two readers of one node both upgrade, returns the cycle instead. The
   * request then holds what it held before.
   */
  upgrade(
    request: Request,
    target: ReadonlyArray<NodeMode>,
    options: { readonly holding?: ReadonlyArray<Request>; readonly granted: () => void }
  ): { readonly cycle: Cycle } | undefined {
    const changed = Rules.strengthened(request.nodes, target)
    if (changed.length === 0) {
      options.granted()
      return undefined
    }
    // The *reservation* is a request for the stronger modes, at the end of the queue. It keeps later requests out while
    // the upgrade waits.
    const reservation = this.appendRequest(changed, request.owner, [request, ...(options.holding ?? noRequests)])
    request.upgrade = { changed, reservation }
    request.state = "upgrading"
    request.granted = options.granted
    if (this.grantOrWaitForUpgrade(request)) return undefined
    const cycle = this.cycleThrough(reservation)
    if (cycle === undefined) return undefined
    this.cancelUpgrade(request)
    return { cycle }
  }

  /** Whether `upgrade` would have to wait. */
  isUpgradeBlocked(request: Request, target: ReadonlyArray<NodeMode>): boolean {
    return this.upgradeBlockers(request, Rules.strengthened(request.nodes, target), "latest").length > 0
  }

  /** Cancels a waiting upgrade. The request holds what it held before. */
  cancelUpgrade(request: Request): void {
    const upgrade = request.upgrade
    if (upgrade === undefined) return
    request.upgrade = undefined
    request.granted = undefined
    if (request.state === "upgrading") request.state = "granted"
    this.release(upgrade.reservation)
  }

  /** Reduces a granted request to `nodes`, which the request must cover already. The request keeps its stamp. */
  downgrade(request: Request, nodes: ReadonlyArray<NodeMode>): void {
    const old = request.first
    // Removing the old tickets checks the requests that waited for them. The new tickets must be there by then, or a
    // conflicting request would be granted.
    request.first = linkTickets(nodes.map(({ mode, node }) => this.insert(this.getOrAddNode(node), request, mode)))
    this.removeTickets(old)
  }

  private appendRequest(
    nodes: ReadonlyArray<CachedNodeMode>,
    owner: unknown,
    holding: ReadonlyArray<Request>
  ): Request {
    const request = new Request(++this.lastStamp, owner, holding)
    let last: Ticket | undefined
    for (let i = 0; i < nodes.length; i++) {
      const nodeMode = nodes[i]!
      const { mode } = nodeMode
      const entry =
        nodeMode.entry?.map === this.nodes ? nodeMode.entry : (nodeMode.entry = this.getOrAddNode(nodeMode.node))
      const tail = entry.tails[mode]
      const ticket = new Ticket(entry, request, mode, tail, undefined)
      if (tail === undefined) entry.heads[mode] = ticket
      else tail.after = ticket
      entry.tails[mode] = ticket
      this.adjustCounts(entry, mode, 1)
      if (last === undefined) request.first = ticket
      else last.next = ticket
      last = ticket
    }
    return request
  }

  private getOrAddNode(node: string): NodeEntry {
    let entry = this.nodes.get(node)
    if (entry === undefined) {
      if (this.unusedNodes > minUnusedNodes && this.unusedNodes * 2 > this.nodes.size) this.removeUnusedNodes()
      entry = {
        node,
        map: this.nodes,
        heads: [undefined, undefined, undefined, undefined, undefined],
        tails: [undefined, undefined, undefined, undefined, undefined],
        counts: [0, 0, 0, 0, 0],
        total: 0
      }
      this.nodes.set(node, entry)
      this.unusedNodes++
    }
    return entry
  }

  private removeUnusedNodes(): void {
    const kept = new Map([...this.nodes].filter(([, entry]) => entry.total > 0))
    for (const entry of kept.values()) entry.map = kept
    // An idle lock caches its node entries, and these refer to the old map. Clearing that map keeps it from holding all
    // removed nodes in memory.
    this.nodes.clear()
    this.nodes = kept
    this.unusedNodes = 0
  }

  private adjustCounts(entry: NodeEntry, mode: Mode, by: 1 | -1): void {
    entry.counts[mode] += by
    if (by === 1 && entry.total === 0) this.unusedNodes--
    entry.total += by
    if (entry.total === 0) this.unusedNodes++
  }

  /** Inserts a ticket into the list of its mode, by its stamp. Only downgrades and upgrades need this. */
  private insert(entry: NodeEntry, request: Request, mode: Mode): Ticket {
    let after: Ticket | undefined
    let before = entry.tails[mode]
    while (before !== undefined && before.request.stamp > request.stamp) {
      after = before
      before = before.before
    }
    const ticket = new Ticket(entry, request, mode, before, after)
    if (before === undefined) entry.heads[mode] = ticket
    else before.after = ticket
    if (after === undefined) entry.tails[mode] = ticket
    else after.before = ticket
    this.adjustCounts(entry, mode, 1)
    return ticket
  }

  /**
   * Removes the ticket `first` and the further tickets of its request. Then checks each request that waited for one of
   * these tickets, and grants it or lets it wait for another ticket.
   */
  private removeTickets(first: Ticket | undefined): void {
    let woken: Array<Request> | undefined
    for (let ticket = first; ticket !== undefined; ticket = ticket.next) {
      const { after, before, entry, mode } = ticket
      if (before === undefined) entry.heads[mode] = after
      else before.after = after
      if (after === undefined) entry.tails[mode] = before
      else after.before = before
      this.adjustCounts(entry, mode, -1)
      if (ticket.waiters !== undefined) {
        woken ??= []
        for (const waiter of ticket.waiters) {
          waiter.waitsFor = undefined
          woken.push(waiter)
        }
        ticket.waiters = undefined
      }
    }
    if (woken === undefined) return
    for (const request of woken) {
      if (request.waitsFor !== undefined || request.state === "ended") continue
      this.wakeUps++
      if (request.state === "upgrading") this.grantOrWaitForUpgrade(request)
      else if (request.state === "waiting" && this.grantOrWait(request)) notifyGranted(request)
    }
  }

  /** Grants a request if nothing earlier conflicts. Otherwise it waits for the latest conflicting ticket. */
  private grantOrWait(request: Request): boolean {
    let latest: Ticket | undefined
    for (let ticket = request.first; ticket !== undefined; ticket = ticket.next) {
      if (!hasConflict(ticket)) continue
      for (const mode of Rules.conflictingModes[ticket.mode]!) {
        const found = latestBefore(ticket.entry, mode, request.stamp)
        if (found !== undefined && (latest === undefined || found.request.stamp > latest.request.stamp)) latest = found
      }
    }
    if (latest === undefined) {
      request.state = "granted"
      // A request's fencing token is at first its stamp. While the request waited, others may have received higher
      // tokens by a grant or an upgrade. So it takes a new token that is above all of them.
      if (this.lastStamp > request.stamp) request.token = ++this.lastStamp
      return true
    }
    this.waitFor(request, latest)
    return false
  }

  private grantOrWaitForUpgrade(request: Request): boolean {
    const { changed, reservation } = request.upgrade!
    let latest: Ticket | undefined
    for (const ticket of this.upgradeBlockers(request, changed, "latest")) {
      if (latest === undefined || ticket.request.stamp > latest.request.stamp) latest = ticket
    }
    if (latest !== undefined) {
      this.waitFor(request, latest)
      return false
    }
    request.upgrade = undefined
    const old: Array<Ticket> = []
    const held = Array.from(request.tickets)
    for (const { mode, node } of changed) {
      const index = held.findIndex((t) => t.entry.node === node)
      const stronger = this.insert(this.getOrAddNode(node), request, mode)
      if (index === -1) held.push(stronger)
      else {
        old.push(held[index]!)
        held[index] = stronger
      }
    }
    request.first = linkTickets(held)
    request.state = "granted"
    request.token = ++this.lastStamp
    reservation.state = "ended"
    this.removeTickets(linkTickets(old))
    this.removeTickets(reservation.first)
    notifyGranted(request)
    return true
  }

  /** Returns all tickets that block an upgrade, or the latest of each node and mode. */
  private upgradeBlockers(
    request: Request,
    changed: ReadonlyArray<NodeMode>,
    which: "all" | "latest"
  ): ReadonlyArray<Ticket> {
    const found: Array<Ticket> = []
    const reservation = request.upgrade?.reservation
    for (const { mode, node } of changed) {
      for (const conflictingMode of Rules.conflictingModes[mode]!) {
        for (let t = this.nodes.get(node)?.tails[conflictingMode]; t !== undefined; t = t.before) {
          const { request: holder } = t
          if (holder === request || holder === reservation) continue
          const granted = holder.state === "granted" || holder.state === "upgrading"
          const otherRequest = {
            stamp: holder.stamp,
            granted,
            modeOf: (at: string) => (at === node ? t.mode : undefined)
          }
          if (!Rules.blocksUpgrade(request.stamp, changed, otherRequest)) continue
          found.push(t)
          if (which === "latest") break
        }
      }
    }
    return found
  }

  private waitFor(request: Request, ticket: Ticket): void {
    request.waitsFor = ticket
    if (ticket.waiters === undefined) ticket.waiters = new Set([request])
    else ticket.waiters.add(request)
  }

  private stopWaiting(request: Request): void {
    request.waitsFor!.waiters!.delete(request)
    request.waitsFor = undefined
  }

  /**
   * Returns the requests that block a waiting request or upgrade, for the search for a deadlock.
   *
   * In a long queue, each request is blocked by all earlier requests, so the search would take O(n^2). `listed`
   * prevents that. For each node and mode, it has a stamp below which this search has returned all tickets already.
   * These tickets are skipped.
   */
  private blockersOf(request: Request, listed: Map<NodeEntry, Array<number>>): ReadonlyArray<Request> {
    const upgrading = request.holding.find((h) => h.upgrade?.reservation === request)
    if (upgrading !== undefined)
      return this.upgradeBlockers(upgrading, upgrading.upgrade!.changed, "all").map((ticket) => ticket.request)
    const found: Array<Request> = []
    for (const { entry, mode } of request.tickets) {
      let listedBefore = listed.get(entry)
      if (listedBefore === undefined) listed.set(entry, (listedBefore = Rules.modes.map(() => 0)))
      for (const other of Rules.conflictingModes[mode]!) {
        const from = listedBefore[other]!
        if (request.stamp <= from) continue
        listedBefore[other] = request.stamp
        let t = latestBefore(entry, other, request.stamp)
        for (; t !== undefined && t.request.stamp >= from; t = t.before) found.push(t.request)
      }
    }
    return found
  }

  /**
   * Returns a deadlock that includes the waiting request `start`, or `undefined`. The search follows two kinds of
   * edges: from a waiting request to the requests that block it, and from a held request to the requests that its
   * holder waits for.
   */
  private cycleThrough(start: Request): Cycle | undefined {
    const waitingByHeld = new Map<Request, Set<Request>>()
    const listed = new Map<NodeEntry, Array<number>>()
    for (const entry of this.nodes.values()) {
      for (const tail of entry.tails) {
        for (let t = tail; t !== undefined; t = t.before) {
          const { request } = t
          if (request.state !== "waiting") continue
          for (const held of request.holding) {
            const waitingRequests = waitingByHeld.get(held)
            if (waitingRequests === undefined) waitingByHeld.set(held, new Set([request]))
            else waitingRequests.add(request)
          }
        }
      }
    }
    return Rules.cycleThrough(start, (request) => [
      ...(request.state === "waiting" ? this.blockersOf(request, listed) : noRequests),
      ...(waitingByHeld.get(request) ?? noRequests)
    ])
  }
}

const noRequests: ReadonlyArray<Request> = []

/** Whether another request has a ticket that conflicts with one of this request. */
const mayBeAwaited = ({ tickets }: Request): boolean => tickets.some(hasConflict)

/** The counts include the ticket itself, and SIX and X conflict with themselves. */
const hasConflict = ({ entry, mode }: Ticket): boolean => countConflicting(entry, mode) > (mode >= Rules.SIX ? 1 : 0)

const notifyGranted = (request: Request): void => {
  const granted = request.granted
  request.granted = undefined
  granted?.()
}
