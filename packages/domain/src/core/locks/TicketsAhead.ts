/**
 * Decides when a lock request that waits in a store is granted. Tree locks, mutexes, elections and semaphores all wait
 * this way.
 *
 * A new ticket always goes to the end of its queue. So a waiter reads the tickets ahead of it once, and drops each from
 * its list when the store reports that its key has changed. The commit that removes the last obstacle grants the
 * request, without a write or a read.
 *
 * Only an upgrade or a downgrade puts a ticket ahead of a waiter. That ticket has a key which the waiter has not read,
 * so the waiter reads again.
 *
 * The alternative is to store each grant by a commit. Measured that way, a busy semaphore used only 8 of its 20
 * permits, and a mutex on Redis lay idle for 3.5 round trips between two holders.
 */
import type { Key } from "../keys/Key.ts"

/** A request takes `weight` permits. It is granted if it and all requests before it take at most `permits` together. */
export interface Demand {
  readonly weight: number
  readonly permits: number
}

/**
 * The demand of a request for a tree lock. It reads only the tickets that conflict with it, and any one of them blocks
 * it.
 */
export const exclusive: Demand = { weight: 1, permits: 1 }

/**
 * The demand of a ticket ahead of a request for a tree lock. The ticket blocks that request whether it holds or waits,
 * so its own permits must not matter.
 */
export const conflicting: Demand = { weight: 1, permits: Number.POSITIVE_INFINITY }

/**
 * Returns how many requests at the front of a queue hold their permits. Each must fit into its own `permits` together
 * with all requests before it. A request behind one that does not fit waits, too. Earlier requests can only leave, so a
 * request that is granted stays granted, and the grant need not be stored.
 */
export const countGranted = (queue: ReadonlyArray<Demand>): number => {
  let taken = 0
  const firstWaiting = queue.findIndex(({ permits, weight }) => (taken += weight) > permits)
  return firstWaiting < 0 ? queue.length : firstWaiting
}

/** The maximum number of tickets in a waiter's first read, and the maximum factor by which each further read grows. */
const maxFirstTickets = 64
const maxGrowth = 16

/** Returns how many tickets of this weight add up to twice the permits, plus a margin. */
const ticketsToRead = ({ permits, weight }: Demand): number => 2 * Math.ceil(permits / weight) + 8

/**
 * Returns how many tickets of one range a waiter reads at first, the nearest first. If each waiter read all of a long
 * queue, each release would cost O(waiters). Permits may be bytes, so only their ratio to a weight counts.
 */
export const firstLimit = (own: Demand): number => Math.min(ticketsToRead(own), maxFirstTickets)

/** Whether a first read can't decide a request behind this many like it. */
export const outgrowsFirstRead = (own: Demand, ahead: number): boolean =>
  ahead >= firstLimit(own) && !provesWaiting(firstLimit(own) * own.weight, own)

const provesWaiting = (weight: number, own: Demand): boolean => weight >= 1.5 * own.permits

/**
 * A waiter that could not read all tickets ahead of it reads again when only this fraction of the known weight is left.
 * That is still more than its permits (`nextLimit`). So it reads again while it must wait anyway, and the read does not
 * delay its grant.
 */
const rereadFraction = 3 / 4

const weightOf = (tickets: Iterable<readonly [Key, Demand]>): number => {
  let sum = 0
  for (const [, { weight }] of tickets) sum += weight
  return sum
}

/** What a waiter knows after a commit. With `unknown`, it must read the store again. */
export type RequestState = "granted" | "waits" | "unknown"

export class TicketsAhead {
  /**
   * The tickets ahead that the waiter has read, and that are still there. The tickets of one range are in the order of
   * their queue.
   */
  readonly tickets: Map<Key, Demand>
  /**
   * The waiter reads again when the weight of the remaining tickets falls to this. `undefined` if it has read all
   * tickets.
   */
  readonly lowWatermark: number | undefined
  private readonly own: Demand
  private weight: number

  private constructor(own: Demand, tickets: Iterable<readonly [Key, Demand]>, lowWatermark: number | undefined) {
    this.own = own
    this.tickets = new Map(tickets)
    this.lowWatermark = lowWatermark
    this.weight = weightOf(this.tickets)
  }

  /** Each of `ranges` has up to `limit` tickets, the nearest first. */
  static of(own: Demand, ranges: ReadonlyArray<ReadonlyArray<readonly [Key, Demand]>>, limit: number): TicketsAhead {
    const tickets = ranges.flat().reverse()
    const hasAll = ranges.every(({ length }) => length < limit)
    return new TicketsAhead(own, tickets, hasAll ? undefined : Math.floor(weightOf(tickets) * rereadFraction))
  }

  /**
   * Returns the higher limit with which a new waiter must repeat its read, or `undefined` if it has read enough. If the
   * tickets that it has read weigh too little, they don't prove that it must wait, and it would not be notified of the
   * unread ones before them.
   */
  get nextLimit(): number | undefined {
    const { lowWatermark, own, tickets, weight } = this
    if (lowWatermark === undefined || provesWaiting(weight, own)) return undefined
    return Math.min(ticketsToRead({ permits: own.permits, weight: weight / tickets.size }), maxGrowth * tickets.size)
  }

  /** For the model checker, whose states never change. */
  copy(): TicketsAhead {
    return new TicketsAhead(this.own, this.tickets, this.lowWatermark)
  }

  get isGranted(): boolean {
    const { own, tickets } = this
    // Most waiters are far from their grant. The sum of the weights shows that without a walk through the queue.
    if (this.lowWatermark !== undefined || this.weight + own.weight > own.permits) return false
    return countGranted([...tickets.values()]) === tickets.size
  }

  /**
   * Removes the tickets that one commit has deleted. `keys` are the keys that the commit has changed among those that
   * the waiter watches: the tickets ahead, and its own cleanup action. Any key that is not a known ticket gives
   * `unknown`. The caller must pass each such commit, in order.
   */
  strikeOff(keys: ReadonlyArray<Key>): RequestState {
    for (const key of keys) {
      const ticket = this.tickets.get(key)
      if (ticket === undefined) return "unknown"
      this.tickets.delete(key)
      // A larger sum is rounded, and a subtraction would keep its error.
      this.weight = Number.isSafeInteger(this.weight) ? this.weight - ticket.weight : weightOf(this.tickets)
    }
    if (this.lowWatermark !== undefined && this.weight <= this.lowWatermark) return "unknown"
    return this.isGranted ? "granted" : "waits"
  }
}
