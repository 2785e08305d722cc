/** Measures what waits in a job queue. */
import { prefixEnd } from "../../core/keys/Key.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"
import { states } from "../types/JobSchemas.ts"
import type { State } from "../types/JobTypes.ts"

export const countsOf = (tx: TxView, cells: JobCells): Readonly<Record<State, number>> => {
  cells.prefetchCounts(tx)
  // It has an entry for each state.
  return Object.fromEntries(states.map((state) => [state, cells.count(tx, state)])) as Record<State, number>
}

/** Most priorities whose first job is looked at, with a round trip for each. */
const maxPriorities = 16

/**
 * Returns for how many milliseconds the oldest job has waited that could start, or 0. A delayed job that is due counts,
 * because it stays delayed while no worker runs. Adds nothing to the read set: workers change these lists all the time.
 */
export const oldestAge = (tx: TxView, cells: JobCells): number => {
  const { delayed, waiting } = cells.lists
  const now = tx.nowMillis()
  const [due] = tx.peek({ start: delayed, end: prefixEnd(delayed), limit: 1 })
  let oldest = due === undefined ? now : Math.min(now, cells.timeAt("delayed", due.key))
  let start = waiting
  for (let i = 0; i < maxPriorities; i++) {
    const [first] = tx.peek({ start, end: prefixEnd(waiting), limit: 1 })
    if (first === undefined) break
    const { next } = decodePart(first.key, waiting.length)
    // The time follows the priority.
    oldest = Math.min(oldest, Math.floor(decodePart(first.key, next).part as number))
    start = prefixEnd(first.key.slice(0, next))
  }
  return now - oldest
}
