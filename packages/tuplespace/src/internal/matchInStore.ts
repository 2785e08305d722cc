/**
 * Reads from a store which waiting taker should get which tuple, by the rules of `matchTakers`. Each taker then takes
 * its own tuple.
 */
import type { TxView } from "@weft/domain/unstable"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampLength } from "@weft/domain/core/keys/KeyCodec"
import { cleanupOf } from "@weft/domain/core/sessions/SessionCells"
import { StoreError } from "@weft/domain/StoreError"
import * as matchTakers from "../core/matchTakers.ts"
import { type Compiled, PredicateFailed } from "../core/Template.ts"
import type { FoundTicket } from "./TakerQueue.ts"
import type { Found } from "./SpaceTypes.ts"
import { rangeOf, type SpaceKeys, stampOf, takesPrefix, templateClass } from "./SpaceKeys.ts"
import { fromValue, type Templates } from "./TakerTickets.ts"

/** The reads of `SpaceCells` that a plan needs. */
interface Space<T> {
  readonly keys: SpaceKeys
  isReady(tx: TxView, template: Compiled): boolean
  matches(tx: TxView, template: Compiled, expired?: undefined, skips?: undefined, expected?: number): Iterable<Found<T>>
  firstWaiter(tx: TxView, tuple: T, templates: Templates, except: ReadonlySet<Key>): FoundTicket | undefined
}

/**
 * The first page of matches for a class with several tickets. Pages that grow from 1 would need so many round trips that
 * a hundred later tuples could overtake those of these tickets.
 */
const sharedPageTuples = 64

export type Pair<T> = matchTakers.Pair<FoundTicket, Found<T>>

/**
 * [Lookup] Returns the pairs of the tickets with these keys, and of the earlier ones that they depend on. Writes
 * nothing.
 */
export const plan = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: Space<T>,
  templates: Templates,
  keys: ReadonlyArray<Key>
): ReadonlyArray<Pair<T>> => {
  // The middle of a ticket's key is usually the class under which its matches are indexed (`SpaceKeys.ts`).
  const classOf = (key: Key) => key.slice(cells.keys.tickets.length, -stampLength)
  const byClass = Map.groupBy(keys, classOf)
  const expectedIn = (ofClass: Key) => ((byClass.get(ofClass)?.length ?? 0) > 1 ? sharedPageTuples : 1)
  const reader: matchTakers.SpaceReader<FoundTicket, Found<T>> = {
    matches: (waiting) => matchesOf(tx, cells, templates, waiting, expectedIn(classOf(waiting.key))),
    first: ({ tuple }, except) => cells.firstWaiter(tx, tuple, templates, except)
  }
  const firstEntry = (ofClass: Key) => rangeOf(cells.keys.entries + ofClass, expectedIn(ofClass))
  // Fetch what `SpaceCells.matches` reads first, for all tickets in one round trip. The second prefetch covers an index
  // that is newer than the ticket.
  tx.prefetch(keys, [cells.keys.firstDelayed, ...Array.from(byClass.keys(), firstEntry)])
  const tickets = [...ticketsAt(tx, templates, keys)].sort((a, b) => (a.stamp < b.stamp ? -1 : 1))
  tx.prefetch(
    [],
    tickets.map(({ template }) => firstEntry(templateClass(template, cells.isReady(tx, template))))
  )
  return matchTakers.plan(reader, tickets)
}

function* ticketsAt(tx: TxView, templates: Templates, keys: ReadonlyArray<Key>): Generator<FoundTicket> {
  for (const key of keys) {
    const value = tx.get(key)
    if (value === undefined) continue
    const content = fromValue(value)
    const template = templates.templateOf(content)
    if (template !== undefined) yield { key, stamp: stampOf(key), content, template }
  }
}

/**
 * Yields the matches of a ticket. They end early if a predicate throws, or at a tuple that may match and that this
 * process can't read. The ticket's take then fails if it belongs to this process. Otherwise the process that owns the
 * take decides.
 */
function* matchesOf<T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: Space<T>,
  templates: Templates,
  { content, template }: FoundTicket,
  expected: number
): Generator<Found<T>> {
  try {
    yield* cells.matches(tx, template, undefined, undefined, expected)
  } catch (error) {
    const isUnreadable = StoreError.is(error) && error.reason._tag === "Undecodable"
    if (!isUnreadable && !PredicateFailed.is(error)) throw error
    templates.recordFailure(content.nonce, error)
  }
}

/**
 * [Cleanup] Removes those of these tickets that have no cleanup action. No end of a session would remove them, so each
 * would hold back a tuple forever. Such a ticket can exist because the salvage of a damaged store has lost its session,
 * or because a writer of the space has forged it. Returns the keys that are gone.
 */
export const removeOrphans = (tx: TxView, tickets: ReadonlyArray<FoundTicket>): ReadonlyArray<Key> => {
  const cleanupKeyOf = ({ content, stamp }: FoundTicket) => takesPrefix(content.sid) + stamp
  tx.prefetch([...tickets.map(({ key }) => key), ...tickets.map(cleanupKeyOf)], [])
  const gone = tickets.filter((ticket) => {
    const stored = tx.get(cleanupKeyOf(ticket))
    const cleanup = stored && cleanupOf(stored)
    return cleanup?.kind !== "ticket" || cleanup.prefix + ticket.stamp !== ticket.key
  })
  for (const { key } of gone) if (tx.get(key) !== undefined) tx.delete(key)
  return gone.map(({ key }) => key)
}
