/**
 * [Request] for several requests of one client, in one commit. They get their positions in their order. The commit
 * grants each whose lock is free, which it is not if an earlier one of them conflicts.
 */
import { conflictingModes, type NodeMode } from "../../../core/locks/LockRules.ts"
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

/** `queued` has the mode and the node of each ticket that the commit writes. */
const conflictsWith = (queued: ReadonlySet<string>, { mode, node }: NodeMode): boolean =>
  conflictingModes[mode]!.some((other) => queued.has(other + node))

/**
 * Returns the body of the transaction. Its result has the index of the stamp of each request that it grants. A request
 * that has come before stays as it is, and only the first of a series is made.
 *
 * As in `checkingOnce`, a request reads no tickets after a conflict, or once it has found its lock taken. Otherwise each
 * release of one contended lock would abort all requests.
 */
export const queueAll = (session: SessionRef, requests: ReadonlyArray<Queueing>) => {
  const series = requests.map(({ id }) => ClientRequests.rangeOf(session, id))
  const conflicts = requests.map(({ cleanup }) => lockOps.conflictRanges(cleanup.tree, cleanup.nodes))
  const isFirstOfSeries = requests.map(({ id }, i) => requests.findIndex((each) => each.id.series === id.series) === i)
  const taken = new Set<number>()
  let first: TxView | undefined
  return (tx: TxView): ReadonlyArray<number | undefined> => {
    const [checks, knownTaken] = [tx === (first ??= tx), taken.size]
    tx.prefetch([session.existsKey], checks ? [...series, ...new Set(conflicts.flat())] : series)
    // All reads come before the first write. A range with an own ticket would be read from that ticket on, which the
    // prefetch does not cover.
    const queued = new Set<string>()
    const plans = requests.map(({ cleanup: { nodes }, id, mayWait }, i) => {
      if (!isFirstOfSeries[i]) return undefined
      const { earlier, record } = ClientRequests.find(tx, session, id, series[i])
      if (earlier !== undefined) return undefined
      const mayBeFree = checks && !taken.has(i) && !nodes.some((node) => conflictsWith(queued, node))
      const isFree = mayBeFree && conflicts[i]!.every((range) => tx.range(range).length === 0)
      if (mayBeFree && !isFree) taken.add(i)
      if (!isFree && !mayWait) return undefined
      for (const { mode, node } of nodes) queued.add(mode + node)
      return { isFree, record }
    })
    if (taken.size > knownTaken) return tx.startOver()
    return plans.map((plan, i) => {
      const index = plan && lockOps.append(tx, session, requests[i]!.cleanup)
      if (index !== undefined) plan!.record(index)
      return plan?.isFree === true ? index : undefined
    })
  }
}
