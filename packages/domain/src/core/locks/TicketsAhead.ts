/**
 * Decides when a request that waits in a store is granted. Tree locks, mutexes, elections and semaphores all wait this way.
 *
 * A new ticket always goes to the end of its queue. So a waiter reads the tickets ahead of it once, and strikes them off as
 * the store reports their keys. The commit that removes the last obstacle grants the request, without a write or a read.
 *
 * Only an upgrade or a downgrade puts a ticket ahead of a waiter. That ticket has a key which the waiter has not read, so
 * the waiter reads again.
 *
 * If each grant were a commit, a busy semaphore would use 8 of its 20 permits, and a mutex on Redis would lie idle for
 * 3.5 round trips between two holders.
 */
import type { Key } from "../keys/Key.ts"

/** What a request takes, and how much the request and all before it may take together. */
export interface Demand {
  readonly weight: number
  readonly permits: number
}

/** A request for a tree lock reads only the tickets that conflict with it, and tolerates none of them. */
export const exclusive: Demand = { weight: 1, permits: 1 }

/**
 * The demand of a ticket ahead of such a request. The ticket is in the way whether it holds or waits, so its own
 * permits must not matter.
 */
export const conflicting: Demand = { weight: 1, permits: Number.POSITIVE_INFINITY }

/**
 * Returns how many requests at the front of a queue hold their permits. Each must fit into its own permits together with
 * all before it. A request behind one that does not fit waits, too. The sums only fall, so a grant lasts without being stored.
 */
export const countGranted = (queue: ReadonlyArray<Demand>): number => {
  let taken = 0
  const firstWaiting = queue.findIndex(({ permits, weight }) => (taken += weight) > permits)
  return firstWaiting < 0 ? queue.length : firstWaiting
}

/**
 * Returns how many tickets of one range a waiter reads at most, the nearest first. With all of a long queue, each release
 * would cost as much as there are waiters.
 */
export const maxTicketsRead = ({ permits }: Demand): number => Math.min(2 * permits + 8, 2 ** 30)

/**
 * A waiter that has not read all tickets reads again when only this part of those that it knows is left. These still take
 * more than its permits, so the read ends before it can be granted.
 */
const readAgainAt = 3 / 4

/** What a waiter knows after a commit. With `unknown`, it must read the store again. */
export type Standing = "granted" | "waits" | "unknown"

export class TicketsAhead {
  /**
   * The tickets ahead that the waiter has read, and that are still there. The tickets of one range are in the order of
   * their queue.
   */
  readonly tickets: Map<Key, Demand>
  /** The waiter reads again when so many tickets are left. `undefined` if it has read all. */
  readonly lowWatermark: number | undefined
  private readonly own: Demand
  private weight = 0

  private constructor(own: Demand, tickets: Iterable<readonly [Key, Demand]>, lowWatermark: number | undefined) {
    this.own = own
    this.tickets = new Map(tickets)
    this.lowWatermark = lowWatermark
    for (const { weight } of this.tickets.values()) this.weight += weight
  }

  /** Each of `ranges` has up to `maxTicketsRead` tickets, the nearest first. */
  static of(own: Demand, ranges: ReadonlyArray<ReadonlyArray<readonly [Key, Demand]>>): TicketsAhead {
    const tickets = ranges.flat().reverse()
    const hasAll = ranges.every(({ length }) => length < maxTicketsRead(own))
    return new TicketsAhead(own, tickets, hasAll ? undefined : Math.floor(tickets.length * readAgainAt))
  }

  /** For the model checker, whose states never change. */
  copy(): TicketsAhead {
    return new TicketsAhead(this.own, this.tickets, this.lowWatermark)
  }

  get isGranted(): boolean {
    const { own, tickets } = this
    // The sum spares most waiters the walk through the queue.
    if (this.lowWatermark !== undefined || this.weight + own.weight > own.permits) return false
    return countGranted([...tickets.values()]) === tickets.size
  }

  /**
   * `keys` are all that one commit has changed of what the waiter has read, which includes its own record. The caller must
   * pass each such commit, in order.
   */
  strikeOff(keys: ReadonlyArray<Key>): Standing {
    for (const key of keys) {
      const ticket = this.tickets.get(key)
      if (ticket === undefined) return "unknown"
      this.tickets.delete(key)
      this.weight -= ticket.weight
    }
    if (this.lowWatermark !== undefined && this.tickets.size <= this.lowWatermark) return "unknown"
    return this.isGranted ? "granted" : "waits"
  }
}
