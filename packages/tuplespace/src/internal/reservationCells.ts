/**
 * Finds the tuples of a reservation, for `tupleReserver.ts` ("Reserve" in docs/internals/TUPLES.md). Takers with equal
 * templates get the matches in the order of their tickets. So the taker with n tickets ahead of it gets match n + 1,
 * and needn't wait until the others have taken theirs.
 */
import { isExpiredNow, type TxView } from "@weft/domain/unstable"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import { type Compiled, doesMatch } from "../core/Template.ts"
import { withDue } from "./DelayedTuples.ts"
import * as matchInStore from "./matchInStore.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import { rangeOf, stampOf, templateClass } from "./SpaceKeys.ts"
import type { Found } from "./SpaceTypes.ts"
import { type FoundTicket, matchesTicket } from "./TakerQueue.ts"
import type { Templates } from "./TakerTickets.ts"

/** The maximum number of tickets that a take counts to decide on a reservation. */
const maxCompared = 64

/** The context of one reservation: its space and its template, which has only values and `any`. */
export interface Takers<T extends ReadonlyArray<unknown>> {
  readonly cells: SpaceCells<T>
  readonly compiled: Compiled
  readonly templates: Templates
}

/** The wait queue of a template at one version. */
export interface Queue {
  /** Stamps of the tickets with this template. */
  readonly tickets: ReadonlyArray<Key>
  /** Keys of the oldest matches in the index. */
  readonly tuples: ReadonlyArray<Key>
  /** Whether any tuple of the space is in backoff, and so has no index entries. */
  readonly isAnyDelayed: boolean
  /** The tickets with other templates. */
  readonly rivals: ReadonlyArray<FoundTicket>
}

/** Returns the prefix of the tickets of a template that has an index. */
export const ticketsOf = <T extends ReadonlyArray<unknown>>({ cells, compiled }: Takers<T>): Key =>
  cells.keys.tickets + templateClass(compiled, true)

/**
 * Returns whether the template has tickets, and more matches than tickets. A reservation would then get a tuple.
 * Without tickets, this needs only the ranges that a take of `max` tuples fetches first. Adds nothing to the read set.
 */
export const isBusy = <T extends ReadonlyArray<unknown>>(tx: TxView, takers: Takers<T>, max: number): boolean => {
  const [tickets, entries] = [ticketsOf(takers), entriesOf(takers)]
  tx.prefetch([], [rangeOf(tickets, 1), rangeOf(entries, max), takers.cells.keys.firstDelayed])
  if (tx.peek(rangeOf(tickets, 1)).length === 0 || tx.peek(rangeOf(entries, max)).length === 0) return false
  const pages = [rangeOf(tickets, maxCompared), rangeOf(entries, maxCompared + 1)] as const
  tx.prefetch([], pages)
  return tx.peek(pages[1]).length > tx.peek(pages[0]).length
}

export const entriesOf = <T extends ReadonlyArray<unknown>>({ cells, compiled }: Takers<T>): Key =>
  cells.keys.entries + templateClass(compiled, true)

/**
 * Returns the tuples of the reservation's tickets (`own`), by the stamp of the ticket. Only these tuples join the
 * read set. `keys` are fetched in the same round trip, because the caller is about to read them. There are two other
 * results:
 *
 * - "outdated": another taker has taken one of the tuples, or an expired tuple was removed here. Read the queue again.
 * - "irregular": the positions don't tell who gets what, because a tuple is unreadable, or also matches one of the
 *   `rivals`.
 */
export const tuplesFor = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  { cells, compiled, templates }: Takers<T>,
  { isAnyDelayed, rivals, tickets, tuples }: Queue,
  own: ReadonlySet<Key>,
  keys: ReadonlyArray<Key>
): ReadonlyMap<Key, Found<T>> | "outdated" | "irregular" => {
  const due = isAnyDelayed ? cells.delayed.dueFor(tx, compiled, true) : []
  const entries = withDue(tuples, due, "", tickets.length)
    .map((key, i) => ({ stamp: stampOf(key), key, ticket: tickets[i]!, isOwn: own.has(tickets[i]!) }))
    // Without rivals, the tuples of the tickets ahead don't matter, and need not be read.
    .filter(({ isOwn }) => isOwn || rivals.length > 0)
  const rangeAt = (key: Key) => ({ start: key, end: successor(key), limit: 1 })
  tx.prefetch(
    [...keys, ...entries.filter(({ isOwn }) => isOwn).map(({ key }) => key)],
    [cells.masksRange(compiled), ...entries.filter(({ isOwn }) => !isOwn).map(({ key }) => rangeAt(key))]
  )
  const found = new Map<Key, Found<T>>()
  for (const { isOwn, key, stamp, ticket } of entries) {
    const value = isOwn ? tx.get(key) : tx.peek(rangeAt(key))[0]?.value
    if (value === undefined) {
      if (isOwn) return "outdated"
      continue
    }
    const read = cells.base.values.decodeOrError(tx, value, key)
    if (read._tag === "Failure" || !doesMatch(compiled, read.success)) return "irregular"
    if (isExpiredNow(tx, value)) {
      cells.removeExpired(tx, [key])
      return "outdated"
    }
    const tuple = read.success
    if (rivals.some(({ content, template }) => matchesTicket(templates, content.nonce, template, tuple)))
      return "irregular"
    if (isOwn) found.set(ticket, { stamp, key, value, tuple })
  }
  return found
}

/**
 * The fallback for an "irregular" result of `tuplesFor`: finds the tuples by the general rules. The take can't just
 * give up, because other takers have skipped the tuples of these tickets. If it left them, a `takeIfPresent` would have
 * returned nothing although a match stayed in the space.
 */
export const dueTuples = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  takers: Takers<T>,
  stamps: ReadonlyArray<Key>
): ReadonlyMap<Key, Found<T>> => {
  const keys = stamps.map((stamp) => ticketsOf(takers) + stamp)
  const pairs = matchInStore.plan(tx, takers.cells, takers.templates, keys)
  return new Map(pairs.map(({ ticket, tuple }) => [ticket.stamp, tuple]))
}
