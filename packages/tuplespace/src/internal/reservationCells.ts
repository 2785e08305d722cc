/**
 * The steps of a two-phase take for `TupleTwoPhaseTakes.ts`, each within one transaction ("Two-phase take" in
 * docs/internals/TUPLES.md). Takers with equal templates get the matches in the order of their tickets. So the taker
 * with n tickets ahead of it gets match n + 1, and needn't wait until the others have taken theirs.
 */
import { isExpiredNow, type TxView } from "@weft/domain/unstable"
import { type Key, prefixEnd, successor } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { type Compiled, doesMatch, keyOfPlainTemplate } from "../core/Template.ts"
import { withDue } from "./DelayedTuples.ts"
import * as matchInStore from "./matchInStore.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import { maskPrefix, rangeOf, stampOf, templateClass } from "./SpaceKeys.ts"
import type { Found } from "./SpaceTypes.ts"
import { type FoundTicket, matchesTicket } from "./TakerQueue.ts"
import { fromValue, type Templates } from "./TakerTickets.ts"

/**
 * The maximum number of tickets that a two-phase take reads in each of three ranges: the tickets with its own indexed
 * values, and the tickets of the masks that sort before and after its own mask.
 */
const maxTickets = 4_096
/** The maximum number of tickets that a take counts to decide on a two-phase take. */
const maxCompared = 64

/** The context of one two-phase take: its space and its template, which has only values and `any`. */
export interface Takers<T extends ReadonlyArray<unknown>> {
  readonly cells: SpaceCells<T>
  readonly compiled: Compiled
  readonly templates: Templates
}

/** The wait queue of a template at one version. */
export interface Queue {
  /** Stamps of the tickets with this template, up to the last one of the two-phase take. */
  readonly tickets: ReadonlyArray<Key>
  /** Keys of the tuples for these tickets, as far as there are any. */
  readonly tuples: ReadonlyArray<Key>
  /** Earlier tickets with other templates. */
  readonly rivals: ReadonlyArray<FoundTicket>
}

/** Returns the prefix of the tickets of a template that has an index. */
export const ticketsOf = <T extends ReadonlyArray<unknown>>({ cells, compiled }: Takers<T>): Key =>
  cells.keys.tickets + templateClass(compiled, true)

/**
 * Returns whether the template has tickets, and more matches than tickets. A two-phase take would then get a tuple. The
 * caller has already read the first ticket and the first `max` matches, so the early return costs no round trip. Adds
 * nothing to the read set.
 */
export const isBusy = <T extends ReadonlyArray<unknown>>(tx: TxView, takers: Takers<T>, max: number): boolean => {
  const [tickets, entries] = [ticketsOf(takers), entriesOf(takers)]
  if (tx.peek(rangeOf(tickets, 1)).length === 0 || tx.peek(rangeOf(entries, max)).length === 0) return false
  const pages = [rangeOf(tickets, maxCompared), rangeOf(entries, maxCompared + 1)] as const
  tx.prefetch([], pages)
  return tx.peek(pages[1]).length > tx.peek(pages[0]).length
}

const entriesOf = <T extends ReadonlyArray<unknown>>({ cells, compiled }: Takers<T>): Key =>
  cells.keys.entries + templateClass(compiled, true)

/**
 * Reads the queue up to the ticket with the stamp `last`. That takes one round trip if the queue has at most `expected`
 * tickets. Returns `undefined` if the index is not ready, or if there are too many tickets.
 */
export const readQueue = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  takers: Takers<T>,
  last: Key,
  expected: number
): Queue | undefined => {
  const { cells, compiled, templates } = takers
  const own = ticketsOf(takers)
  const ofArity = cells.keys.tickets + encodePart(compiled.arity)
  const ofMask = cells.keys.tickets + maskPrefix(compiled.arity, compiled.mask)
  const ranges = [
    { start: own, end: successor(own + last), limit: maxTickets },
    { start: ofArity, end: ofMask, limit: maxTickets },
    { start: prefixEnd(ofMask), end: prefixEnd(ofArity), limit: maxTickets }
  ]
  const entries = entriesOf(takers)
  tx.prefetch([cells.maskKey(compiled)], [...ranges, rangeOf(entries, expected), cells.keys.firstDelayed])
  const pages = ranges.map((range) => tx.range(range))
  if (!cells.isReady(tx, compiled) || pages.some(({ length }) => length === maxTickets)) return undefined
  const name = keyOfPlainTemplate(compiled)
  const tickets: Array<Key> = []
  const rivals: Array<FoundTicket> = []
  for (const { key, value } of pages.flat()) {
    const stamp = stampOf(key)
    const content = fromValue(value)
    const template = templates.templateOf(content)
    if (template === undefined || stamp > last) continue
    if (key.startsWith(own) && keyOfPlainTemplate(template) === name) tickets.push(stamp)
    else rivals.push({ key, stamp, content, template })
  }
  const first = tx.range(rangeOf(entries, Math.max(expected, tickets.length)))
  const indexed = first.map(({ key }) => cells.keys.tuples + stampOf(key))
  return { tickets, rivals, tuples: withDue(indexed, cells.delayed.dueFor(tx, compiled, true), "", tickets.length) }
}

/**
 * Returns the tuples of the two-phase take's tickets (`own`), by the stamp of the ticket. Only these tuples join the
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
  { rivals, tickets, tuples }: Queue,
  own: ReadonlySet<Key>,
  keys: ReadonlyArray<Key>
): ReadonlyMap<Key, Found<T>> | "outdated" | "irregular" => {
  const entries = tuples.map((key, i) => ({ stamp: stampOf(key), key, isOwn: own.has(tickets[i]!) }))
  const rangeAt = (key: Key) => ({ start: key, end: successor(key), limit: 1 })
  tx.prefetch(
    [...keys, ...entries.filter(({ isOwn }) => isOwn).map(({ key }) => key)],
    [cells.masksRange(compiled), ...entries.filter(({ isOwn }) => !isOwn).map(({ key }) => rangeAt(key))]
  )
  const found = new Map<Key, Found<T>>()
  for (const [i, { isOwn, key, stamp }] of entries.entries()) {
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
    if (isOwn) found.set(tickets[i]!, { stamp, key, value, tuple })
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
