/** Ties the active jobs of a worker to its session, so that other processes requeue them if this process dies. */
import type { Key } from "../../../core/keys/Key.ts"
import { encode } from "../../../core/keys/KeyCodec.ts"
import { existsOf, type Jobs, type SessionRef } from "../../../core/sessions/SessionCells.ts"
import * as Sessions from "../../../data/sessions/Sessions.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"

/**
 * Adds the cleanup action that requeues the session's active jobs of this queue when the session ends. The action also
 * has the name of the process, which is in the session's cell. Each caller has read that cell already, so this costs no
 * further read.
 */
export const addCleanup = (
  tx: TxView,
  session: SessionRef,
  { lists, name }: JobCells,
  server?: Jobs["server"]
): void => {
  const exists = tx.get(session.existsKey)
  Sessions.addCleanup(tx, session, lists.active, {
    kind: "jobs",
    name,
    worker: exists && existsOf(exists)?.name,
    server
  })
}

/** A session's actions run in the order of their names. That of a reservation must precede that of all active jobs. */
export const reservationName = (cells: JobCells, name: Key): Key => encode([cells.name, null]) + name

/** Makes the end of the session requeue the jobs that it has taken at `started`, without counting a crash. */
export const addReservation = (tx: TxView, session: SessionRef, cells: JobCells, name: Key, started: number): void =>
  Sessions.addCleanup(tx, session, reservationName(cells, name), { kind: "reservedJobs", name: cells.name, started })

export const dropReservation = (tx: TxView, session: SessionRef, cells: JobCells, name: Key): void =>
  Sessions.dropCleanup(tx, session, reservationName(cells, name))
