/** Ties the active jobs of a worker to its session. */
import { existsOf } from "../../core/sessions/SessionCells.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { TxView } from "../../transaction/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"

/** Makes the end of a session return its jobs. A caller has checked its session, so the name costs no further read. */
export const addCleanup = (tx: TxView, session: Sessions.Session, { lists, name }: JobCells): void => {
  const exists = tx.get(session.existsKey)
  Sessions.addCleanup(tx, session, lists.active, { kind: "jobs", name, worker: exists && existsOf(exists)?.name })
}
