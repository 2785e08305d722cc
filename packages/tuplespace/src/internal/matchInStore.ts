/**
 * Reads from a store which waiting taker is due which tuple, by the rules of `matchTakers`. Each taker then takes its
 * own tuple.
 */
import type { TxView } from "@weft/domain/extension"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampLength } from "@weft/domain/core/keys/KeyCodec"
import { cleanupOf } from "@weft/domain/core/sessions/SessionCells"
import { StoreError } from "@weft/domain/StoreError"
import * as matchTakers from "../core/matchTakers.ts"
import { PredicateFailed } from "../core/Template.ts"
import type { FoundTicket } from "./TakerQueue.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import type { Found } from "./SpaceTypes.ts"
import { rangeOf, stampOf, takesPrefix, templateClass } from "./SpaceKeys.ts"
import { fromValue, type Templates } from "./TakerTickets.ts"

export type Pair<T> = matchTakers.Pair<FoundTicket, Found<T>>

/** [12] Returns the pairs of the tickets with these keys, and of the earlier ones that they depend on. Writes nothing. */
export const plan = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: SpaceCells<T>,
  templates: Templates,
  keys: ReadonlyArray<Key>
): ReadonlyArray<Pair<T>> => {
  const reader: matchTakers.SpaceReader<FoundTicket, Found<T>> = {
    fits: (waiting) => matchesOf(tx, cells, templates, waiting),
    first: ({ tuple }, except) => cells.firstWaiter(tx, tuple, templates, except)
  }
  const firstEntry = (ofClass: Key) => rangeOf(cells.keys.entries + ofClass, 1)
  // Fetch what `SpaceCells.matches` reads first, for all tickets in one round trip. A ticket's key has the prefix of
  // its index entries (its class), unless an index is new. The second prefetch covers that case.
  tx.prefetch(
    keys,
    keys.map((key) => firstEntry(key.slice(cells.keys.tickets.length, -stampLength)))
  )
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
    const record = fromValue(value)
    const template = templates.templateOf(record)
    if (template !== undefined) yield { key, stamp: stampOf(key), record, template }
  }
}

/**
 * If a predicate throws, or this process can't read a tuple that may match, the template matches nothing more. Its taker
 * fails if it is of this process. Otherwise its own process finds out whether it can go on.
 */
function* matchesOf<T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: SpaceCells<T>,
  templates: Templates,
  { record, template }: FoundTicket
): Generator<Found<T>> {
  try {
    yield* cells.matches(tx, template)
  } catch (error) {
    const isUnreadable = StoreError.is(error) && error.reason._tag === "Undecodable"
    if (!isUnreadable && !PredicateFailed.is(error)) throw error
    templates.recordFailure(record.nonce, error)
  }
}

/**
 * [16] Removes those of the tickets that no session would remove, since each would hold back a tuple for ever. The
 * salvage of a damaged store may have lost the session, and whoever may write to the space can make up a ticket.
 * Returns the keys that are gone.
 */
export const removeOrphans = (tx: TxView, tickets: ReadonlyArray<FoundTicket>): ReadonlyArray<Key> => {
  const cleanupKeyOf = ({ record, stamp }: FoundTicket) => takesPrefix(record.sid) + stamp
  tx.prefetch([...tickets.map(({ key }) => key), ...tickets.map(cleanupKeyOf)], [])
  const gone = tickets.filter((ticket) => {
    const stored = tx.get(cleanupKeyOf(ticket))
    const cleanup = stored && cleanupOf(stored)
    return cleanup?.kind !== "ticket" || cleanup.prefix + ticket.stamp !== ticket.key
  })
  for (const { key } of gone) if (tx.get(key) !== undefined) tx.delete(key)
  return gone.map(({ key }) => key)
}
