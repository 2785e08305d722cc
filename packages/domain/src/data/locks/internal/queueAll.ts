/**
 * [Request] for several requests of one client, in one commit. They get their positions in their order. The commit
 * grants each whose lock is free, which it is not if an earlier one of them conflicts.
 */
import type { Unlock, SessionRef } from "../../../core/sessions/SessionCells.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import * as ClientRequests from "../../sessions/ClientRequests.ts"
import * as lockOps from "./lockOps.ts"

export interface Queueing {
  readonly id: ClientRequests.RequestId
  readonly cleanup: Unlock
  /** Whether the request is queued even if its lock is taken. */
  readonly mayWait: boolean
}

/**
 * Returns the body of the transaction. Its result has the index of the stamp of each request that it grants. A request
 * that has come before stays as it is.
 *
 * As in `checkingOnce`, a request reads no tickets after a conflict, or once it has found its lock taken. Otherwise each
 * release of one contended lock would abort all requests.
 */
export const queueAll = (session: SessionRef, requests: ReadonlyArray<Queueing>) => {
  const series = requests.map(({ id }) => ClientRequests.rangeOf(session, id))
  const conflicts = requests.map(({ cleanup }) => lockOps.conflictRanges(cleanup.tree, cleanup.nodes))
  const taken = new Set<number>()
  let first: TxView | undefined
  return (tx: TxView): ReadonlyArray<number | undefined> => {
    const [checks, knownTaken] = [tx === (first ??= tx), taken.size]
    tx.prefetch([session.existsKey], checks ? [...series, ...new Set(conflicts.flat())] : series)
    const indexes = requests.map(({ cleanup, id, mayWait }, i) => {
      const { earlier, record } = ClientRequests.find(tx, session, id, series[i])
      if (earlier !== undefined) return undefined
      const isFree = checks && !taken.has(i) && conflicts[i]!.every((range) => tx.range(range).length === 0)
      if (checks && !isFree) taken.add(i)
      const index = isFree || mayWait ? lockOps.append(tx, session, cleanup) : undefined
      if (index !== undefined) record(index)
      return isFree ? index : undefined
    })
    return taken.size > knownTaken ? tx.startOver() : indexes
  }
}
