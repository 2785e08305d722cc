/**
 * Reserves the tuples of a template (`leases/reservations.ts` of `domain`, and "Reserve" in docs/internals/TUPLES.md).
 *
 * A reservation appends a ticket for each tuple. It then reads the positions of these tickets, and collects the tuples
 * at the same positions. The tickets are ordinary ones, so they keep the order among all takers, and end with their
 * session.
 */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import type { TxView } from "@weft/domain/unstable"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampBytes } from "@weft/domain/core/keys/KeyCodec"
import { isUnreadableFor } from "@weft/domain/core/values/ValueMetadata"
import type { Collect, Reserver } from "@weft/domain/internal"
import type * as Sessions from "@weft/domain/internal/Sessions"
import { type Compiled, keyOfPlainTemplate } from "../core/Template.ts"
import { dueTuples, isBusy, type Queue, ticketsOf, tuplesFor } from "./reservationCells.ts"
import type { Holder, SpaceCells } from "./SpaceCells.ts"
import { takesPrefix } from "./SpaceKeys.ts"
import type { Found } from "./SpaceTypes.ts"
import type { SpaceWatcher } from "./SpaceWatcher.ts"
import { ticketContent } from "./TakerTickets.ts"

/** How often a reservation reads its position, before it finds its tuples by the general rules. */
const maxReads = 8

type Reservation = Parameters<Reserver<unknown>["cancel"]>[1]

/** Takes the tuple that a ticket gets. The ticket and its cleanup action have just been removed. */
type Accept<T, A> = (
  tx: TxView,
  found: Found<T>,
  ticket: { readonly session: Sessions.Session; readonly cleanupKey: Key; readonly nonce: string }
) => A

const nonceOf = ({ name, session }: Reservation): string => `${session.id}:${name}`

/** Also requeues the tuples that were leased with the nonce of the reservation. */
export const cancelReservation = (cells: SpaceCells<any>, tx: TxView, reservation: Reservation): void =>
  cells.cancelByNonce(tx, reservation.session.id, nonceOf(reservation))

/** Returns `undefined` for a template with a pattern, whose matches have no positions in an index. */
export const tupleReserver = <T extends ReadonlyArray<unknown>, A>(
  {
    cells,
    compiled,
    watcher
  }: { readonly cells: SpaceCells<T>; readonly compiled: Compiled; readonly watcher: SpaceWatcher<T> },
  accept: Accept<T, A>,
  holder: Holder
): Reserver<A> | undefined => {
  const templateKey = keyOfPlainTemplate(compiled)
  if (templateKey === undefined) return undefined
  const takers = { cells, compiled, templates: watcher.templates }
  return {
    key: cells.keys.tickets + templateKey,
    canReserve: (tx) => cells.guessIsReady(tx, compiled),
    isBehindOthers: (tx, count) => isBusy(tx, takers, count),
    reserve: (tx, reservation) => {
      const content = ticketContent(reservation.session.id, nonceOf(reservation), compiled.fields)
      return Array.from({ length: reservation.count }, () => cells.appendTicket(tx, ticketsOf(takers), content))[0]!
    },
    prepare: (reserved, tries) => {
      const { count, note: firstIndex, session, version } = reserved
      const stamps = Array.from({ length: count }, (_, i) => stampBytes(version, firstIndex + i))
      const keys = stamps.map((stamp) => takesPrefix(session.id) + stamp)
      const collectBy =
        (queue: Queue | undefined): Collect<A> =>
        (tx, max, client) => {
          const seen = queue === undefined ? "irregular" : tuplesFor(tx, takers, queue, new Set(stamps), keys)
          if (seen === "outdated" && tries + 1 < maxReads) return undefined
          const tuples = typeof seen === "string" ? dueTuples(tx, takers, stamps) : seen
          const due = stamps.flatMap((stamp, i) => {
            const [found, cleanupKey] = [tuples.get(stamp), keys[i]!]
            const wasWaiting = cells.settle(tx, cleanupKey, "cancelled")
            const isUsable = wasWaiting && found !== undefined && !isUnreadableFor(found.value, client?.schemaDigest)
            return isUsable && cells.whyNotToHold(tx, found, holder) === undefined ? [{ found, cleanupKey }] : []
          })
          const wanted = Arr.takeWhile(
            due.slice(0, max),
            ({ found }) => holder !== "prefetcher" || cells.mayPrefetch(tx, found)
          )
          const kept = client?.select(wanted, ({ found }) => found.value.size) ?? wanted
          return kept.map(({ cleanupKey, found }) =>
            accept(tx, found, { session, cleanupKey, nonce: nonceOf(reserved) })
          )
        }
      return Effect.map(watcher.queueReader.read(takers, version, count), collectBy)
    },
    cancel: (tx, reservation) => cancelReservation(cells, tx, reservation)
  }
}
