/**
 * Decides which waiting taker gets which tuple of a tuple space, based on one version of the store. Takers are served
 * in order of arrival. Each gets the oldest matching tuple that no earlier taker would get.
 *
 * A ticket stands for a waiting taker. Stamps give the age of tickets and tuples: a smaller one is older. They compare
 * as strings. Names in brackets are operations of the algorithm in docs/internals/TUPLES.md.
 */

interface Stamped {
  readonly stamp: string
}

/** Reads tickets and tuples from the store. Lazy, so that a plan reads only what it needs. */
export interface SpaceReader<Ticket extends Stamped, Tuple extends Stamped> {
  /** Returns the tuples that match a ticket, oldest first. */
  readonly matches: (ticket: Ticket) => Iterable<Tuple>
  /** Returns the first ticket that a tuple matches, without those in `except`. */
  readonly first: (tuple: Tuple, except: ReadonlySet<string>) => Ticket | undefined
}

/** A ticket, and the tuple that its taker should get. */
export interface Pair<Ticket, Tuple> {
  readonly ticket: Ticket
  readonly tuple: Tuple
}

/**
 * [Lookup] Returns the tuple that each of these tickets gets. The result also has the pairs of the earlier tickets that
 * had to be served first. Before a ticket gets its oldest match, the earlier tickets that match the same tuple get
 * theirs. So the result is the same as if all tickets were served in order, although most of them are never read.
 */
export const plan = <Ticket extends Stamped, Tuple extends Stamped>(
  reader: SpaceReader<Ticket, Tuple>,
  tickets: Iterable<Ticket>
): ReadonlyArray<Pair<Ticket, Tuple>> => {
  const pairs: Array<Pair<Ticket, Tuple>> = []
  /** Tickets that got a tuple, or that none matches. They get nothing more in this plan. */
  const settled = new Set<string>()
  const takenTuples = new Set<string>()
  const oldestMatch = (ticket: Ticket): Tuple | undefined => {
    for (const tuple of reader.matches(ticket)) if (!takenTuples.has(tuple.stamp)) return tuple
    return undefined
  }
  for (const requested of tickets) {
    // Tickets to serve first, the earliest at the end.
    const queue = settled.has(requested.stamp) ? [] : [requested]
    while (queue.length > 0) {
      const ticket = queue[queue.length - 1]!
      const tuple = oldestMatch(ticket)
      const first = tuple === undefined ? undefined : reader.first(tuple, settled)
      if (first !== undefined && first.stamp < ticket.stamp) {
        queue.push(first)
        continue
      }
      queue.pop()
      settled.add(ticket.stamp)
      if (tuple === undefined) continue
      takenTuples.add(tuple.stamp)
      pairs.push({ ticket, tuple })
    }
  }
  return pairs
}

/**
 * [Take] Serves `max` takes with equal templates without waiting. Returns their oldest matches, and stops at the first
 * tuple that another taker waits for. The remaining takes must queue even if younger matches are free, because the
 * other taker may leave the older tuple to them after all.
 */
export const oldestUpToAwaited = <Tuple>(
  matches: Iterable<Tuple>,
  isAwaited: (tuple: Tuple) => boolean,
  max: number
): ReadonlyArray<Tuple> => {
  const free: Array<Tuple> = []
  for (const tuple of matches) if (isAwaited(tuple) || free.push(tuple) === max) break
  return free
}

/** [Take] Returns the oldest match that no taker waits for, for a take that doesn't wait. */
export const oldestUnawaited = <Tuple>(
  matches: Iterable<Tuple>,
  isAwaited: (tuple: Tuple) => boolean
): Tuple | undefined => {
  for (const tuple of matches) if (!isAwaited(tuple)) return tuple
  return undefined
}

/**
 * [Read] Returns whether a waiting reader must be shown a tuple that was added at `version`. It has already looked at
 * all tuples up to its `snapshot`.
 */
export const isNewFor = (version: number, snapshot: number): boolean => version > snapshot
