/**
 * Decides which waiting taker gets which tuple in a store, by the rules of `matchTakers`, and hands the tuples over.
 * Any process that waits may do this for all. A hand-over fails if its ticket or tuple has gone in the meantime.
 */
import type { TxView } from "@weft/domain/extension"
import type { Key } from "@weft/domain/core/keys/Key"
import { cleanupOf } from "@weft/domain/core/sessions/SessionCells"
import { StoreError } from "@weft/domain/StoreError"
import * as matchTakers from "../core/matchTakers.ts"
import { PredicateFailed } from "../core/Template.ts"
import type { FoundTicket } from "./TakerQueue.ts"
import type { SpaceCells } from "./SpaceCells.ts"
import type { Found } from "./SpaceTypes.ts"
import { rangeOf, stampOf, takesPrefix, templateClass } from "./SpaceKeys.ts"
import { fromValue, takeCleanupOf, type Templates } from "./TakerTickets.ts"

/** Most tuples to hand over in one commit. */
export const maxHandOvers = 64

/**
 * New tickets or tuples for one plan. It begins again whenever it needs something that is not in memory, so a plan for
 * thousands would take very long.
 */
export const maxNewKeys = 256

/** So many new tuples are read at once for each tuple that one commit may hand over. */
const readPerHandOver = 4

/** What is new since the last call. */
export interface NewKeys {
  /** Keys of this process's new tickets. */
  readonly tickets: ReadonlyArray<Key>
  /** Keys of new tuples. */
  readonly tuples: ReadonlyArray<Key>
  /** Called if this process can't read one of the tuples. */
  readonly onUnreadable?: (() => void) | undefined
}

export type Pair<T> = matchTakers.Pair<FoundTicket, Found<T>>

/** Returns the next pairs of a ticket and its tuple, at most `maxPairs`. Writes nothing. */
export const plan = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: SpaceCells<T>,
  templates: Templates,
  newKeys: NewKeys,
  maxPairs: number = maxHandOvers
): matchTakers.Plan<FoundTicket, Found<T>> => {
  const reader: matchTakers.SpaceReader<FoundTicket, Found<T>> = {
    fits: (waiting) => matchesOf(tx, cells, templates, waiting),
    first: ({ tuple }, except) => cells.firstWaiter(tx, tuple, templates, except)
  }
  // Read the changes in few trips. Many are gone if other processes were faster.
  const readAtOnce = readPerHandOver * maxPairs
  tx.prefetch([...newKeys.tickets, ...newKeys.tuples.slice(0, readAtOnce)], [])
  const tickets = [...ticketsAt(tx, templates, newKeys.tickets)]
  // What `SpaceCells.matches` reads first, for all of them in one trip.
  tx.prefetch(
    [],
    tickets.map(({ template }) => rangeOf(cells.keys.entries + templateClass(template, cells.isReady(tx, template)), 1))
  )
  const stillStored = {
    tickets,
    tuples: tuplesAt(tx, cells, newKeys, readAtOnce)
  }
  return matchTakers.plan(reader, stillStored, maxPairs)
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

function* tuplesAt<T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: SpaceCells<T>,
  newKeys: NewKeys,
  readAtOnce: number
): Generator<Found<T>> {
  const keys = newKeys.tuples
  for (const [i, key] of keys.entries()) {
    if (i > 0 && i % readAtOnce === 0) tx.prefetch(keys.slice(i, i + readAtOnce), [])
    const value = tx.get(key)
    const read = value === undefined ? undefined : cells.base.values.decodeOrError(tx, value, key)
    if (read?._tag === "Success") yield { key, stamp: stampOf(key), value: value!, tuple: read.success }
    else if (read !== undefined) newKeys.onUnreadable?.()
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

/** Hands over the planned pairs if all are still valid. Otherwise returns false: plan again. */
export const handOver = <T extends ReadonlyArray<unknown>>(
  tx: TxView,
  cells: SpaceCells<T>,
  pairs: ReadonlyArray<Pair<T>>
): boolean => {
  const cleanupKeys = pairs.map(({ ticket: { record, stamp } }) => takesPrefix(record.sid) + stamp)
  tx.prefetch([...pairs.flatMap(({ ticket, tuple }) => [ticket.key, tuple.key]), ...cleanupKeys], [])
  for (const [i, { ticket, tuple }] of pairs.entries()) {
    const stored = tx.get(cleanupKeys[i]!)
    const cleanup = stored && cleanupOf(stored)
    const isTicketThere = tx.get(ticket.key) !== undefined
    // Whoever may write to the space can make up a ticket, and name the take of another space in it.
    if (isTicketThere && (cleanup?.kind !== "ticket" || cleanup.prefix + ticket.stamp !== ticket.key)) {
      tx.delete(ticket.key)
      return false
    }
    const state: matchTakers.PairState = {
      cleanup: takeCleanupOf(cleanup),
      isTicketThere,
      isTupleThere: tx.get(tuple.key) !== undefined
    }
    if (!matchTakers.canHandOver(state)) return false
  }
  for (const [i, { ticket, tuple }] of pairs.entries()) {
    tx.delete(ticket.key)
    cells.handOver(tx, tuple, cleanupKeys[i]!, ticket.record.nonce)
  }
  return true
}
