/**
 * Reserves the items of a queue (`leases/reservations.ts`). The store moves the first items, whichever they are by
 * then, to a prefix that only this reservation uses. Its cleanup action moves them back.
 */
import * as Effect from "effect/Effect"
import { prefixEnd } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import type { MoveBack } from "../../../core/sessions/SessionCells.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import type { ClientTake } from "../../leases/ClientTake.ts"
import { type Reservation, type Reserver, stillThere } from "../../leases/reservations.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { Collection } from "../base/Collection.ts"
import { moveBack, type QueueCells } from "./QueueCells.ts"

/** Takes reserved items, by removing their cells. Items whose cells it leaves alone go back to the queue. */
type Accept<A> = (
  tx: TxView,
  items: ReadonlyArray<Item>,
  session: Sessions.Session,
  client?: ClientTake
) => ReadonlyArray<A>

export const queueReserver = <A>(base: Collection<any>, cells: QueueCells, accept: Accept<A>): Reserver<A> => {
  const actionOf = ({ name, session }: Omit<Reservation, "count">): MoveBack => ({
    kind: "moveBack",
    from: cells.reservedItems + encodePart(session.id) + name,
    to: cells.items
  })
  return {
    key: cells.items,
    // A delayed item that is due must come first.
    canReserve: (tx) => !cells.isAnyDue(tx),
    reserve: (tx, reservation) => {
      const action = actionOf(reservation)
      Sessions.addCleanup(tx, reservation.session, reservation.name, action)
      tx.take(action.to, reservation.count, action.from)
      return 0
    },
    prepare: (reserved) =>
      Effect.succeed((tx, max, client) => {
        const { name, session, taken } = reserved
        const action = actionOf(reserved)
        const all = taken ? stillThere(tx, taken) : tx.range({ start: action.from, end: prefixEnd(action.from) })
        const live = all.filter((item) => {
          const isExpired = base.isExpired(tx, item.value, item.key)
          if (isExpired) cells.remove(tx, item)
          return !isExpired
        })
        const results = accept(tx, live.slice(0, max), session, client)
        const surplus = live.filter(({ key }) => tx.get(key) !== undefined)
        moveBack(tx, action, surplus)
        Sessions.dropCleanup(tx, session, name)
        return results
      }),
    cancel: (tx, reservation) => {
      moveBack(tx, actionOf(reservation))
      Sessions.dropCleanup(tx, reservation.session, reservation.name)
    }
  }
}
