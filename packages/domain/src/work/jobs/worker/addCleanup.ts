/** Ties the active jobs of a worker to its session, so that other processes requeue them if this process dies. */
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
