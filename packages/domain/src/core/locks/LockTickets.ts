/**
 * The data structures in which `LockTable.ts` keeps the locks of one process. The *stamp* of a request is here just its
 * number in that table. Locks are taken on the paths of a tree. A request has one ticket at each node of its paths.
 * Each node keeps its tickets in the order of the requests, in one list per mode.
 */
import * as Rules from "./LockRules.ts"
import type { Mode, NodeMode } from "./LockRules.ts"
import { typeId } from "../typeId.ts"

/**
 * A request's ticket at one node.
 *
 * `Ticket` and `Request` are classes instead of object literals, and tickets are linked without arrays. Both help the
 * garbage collector. If some objects made by a literal live long, V8 allocates all later ones in its old generation,
 * which halves the speed of locks.
 */
export class Ticket {
  readonly entry: NodeEntry
  readonly request: Request
  readonly mode: Mode
  /** Neighbours in the list of the node. */
  before: Ticket | undefined
  after: Ticket | undefined
  /** The request's ticket at its next node. */
  next: Ticket | undefined
  /** Requests that wait for this ticket to be removed. */
  waiters: Set<Request> | undefined

  constructor(entry: NodeEntry, request: Request, mode: Mode, before: Ticket | undefined, after: Ticket | undefined) {
    this.entry = entry
    this.request = request
    this.mode = mode
    this.before = before
    this.after = after
    this.next = undefined
    this.waiters = undefined
  }
}

/** The tickets at one node of the tree. `counts` has their number for each mode, and `total` for all modes. */
export interface NodeEntry {
  readonly node: string
  /**
   * The map that contains this node. Locks cache their entries, and compare this with the table's map to see whether an
   * entry is still in use.
   */
  map: Map<string, NodeEntry>
  /** First and last ticket of each mode. */
  readonly heads: Array<Ticket | undefined>
  readonly tails: Array<Ticket | undefined>
  readonly counts: [number, number, number, number, number]
  total: number
}

/** A node of a request, with its cached entry. */
export interface CachedNodeMode extends NodeMode {
  entry?: NodeEntry | undefined
}

export type State = "waiting" | "granted" | "upgrading" | "ended"

/** A request, until it is released or cancelled. Callers must not write its fields. */
export class Request {
  static readonly is = typeId(this, "LockRequest")
  readonly stamp: number
  /**
   * The fencing token. It is taken at the grant or upgrade, so it is greater than the token of every request that this
   * request has waited for.
   */
  token: number
  /** The ticket at the first node. The others follow by `next`. */
  first: Ticket | undefined
  /** Name of the caller, to show in `status` and errors. */
  readonly owner: unknown
  /** The requests that the caller held when it made this request. The search for deadlocks needs them. */
  readonly holding: ReadonlyArray<Request>
  state: State
  waitsFor: Ticket | undefined
  /** Called once when the request or its upgrade is granted, or when the request is released during its upgrade. */
  granted: (() => void) | undefined
  upgrade: Upgrade | undefined

  constructor(stamp: number, owner: unknown, holding: ReadonlyArray<Request>) {
    this.stamp = stamp
    this.token = stamp
    this.first = undefined
    this.owner = owner
    this.holding = holding
    this.state = "waiting"
    this.waitsFor = undefined
    this.granted = undefined
    this.upgrade = undefined
  }

  get tickets(): ReadonlyArray<Ticket> {
    const tickets: Array<Ticket> = []
    for (let t = this.first; t !== undefined; t = t.next) tickets.push(t)
    return tickets
  }

  get nodes(): ReadonlyArray<NodeMode> {
    return this.tickets.map(({ entry, mode }) => ({ node: entry.node, mode }))
  }
}

/** Links tickets and returns the first. */
export const linkTickets = (tickets: ReadonlyArray<Ticket>): Ticket | undefined => {
  for (let i = 0; i < tickets.length; i++) tickets[i]!.next = tickets[i + 1]
  return tickets[0]
}

/** A granted request that waits for stronger modes. */
export interface Upgrade {
  /** The nodes at which the request needs a stronger mode, each with that mode. */
  readonly changed: ReadonlyArray<NodeMode>
  /** Tickets of the wanted modes at the end of the queue. They keep later requests out while the upgrade waits. */
  readonly reservation: Request
}

/** Returns how many tickets of a node conflict with a mode. */
export const countConflicting = ({ counts, total }: NodeEntry, mode: Mode): number => {
  switch (mode) {
    case Rules.IS:
      return counts[4]
    case Rules.IX:
      return counts[2] + counts[3] + counts[4]
    case Rules.S:
      return counts[1] + counts[3] + counts[4]
    case Rules.SIX:
      return total - counts[0]
    default:
      return total
  }
}

/**
 * Returns the latest ticket of a node in a mode before a stamp. Searches from both ends together: new requests are near
 * the end, and those to be granted next near the start.
 */
export const latestBefore = (entry: NodeEntry, mode: Mode, before: number): Ticket | undefined => {
  let front = entry.heads[mode]
  if (front === undefined || front.request.stamp >= before) return undefined
  // The first ticket is before the stamp, so neither search can run off its end of the list.
  let back = entry.tails[mode]!
  for (;;) {
    if (back.request.stamp < before) return back
    back = back.before!
    const next: Ticket | undefined = front.after
    if (next === undefined || next.request.stamp >= before) return front
    front = next
  }
}
