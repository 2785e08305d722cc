/** Measures what waits in a job queue. */
import { prefixEnd } from "../../core/keys/Key.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"
import { states } from "../types/JobSchemas.ts"
import type { State } from "../types/JobTypes.ts"

export const countsOf = (tx: TxView, cells: JobCells): Readonly<Record<State, number>> => {
  cells.prefetchCounts(tx)
  // The cast is right, because the object has an entry for each state.
  return Object.fromEntries(states.map((state) => [state, cells.count(tx, state)])) as Record<State, number>
}

/**
 * The waiting list is sorted by priority first, so each priority has its own oldest job. Finding it costs a round trip,
 * so `oldestAge` looks at so many priorities at most.
 */
const maxPriorities = 16

/**
 * Returns for how many milliseconds the oldest job has waited that could start, or 0. A delayed job that is due counts,
 * too, because it stays delayed if no worker runs. Workers change these lists all the time, so the reads stay out of
 * the read set. Otherwise the transaction would keep conflicting.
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
    // In the key of a waiting job, the time since which it can start follows the priority.
    oldest = Math.min(oldest, Math.floor(decodePart(first.key, next).part as number))
    start = prefixEnd(first.key.slice(0, next))
  }
  return now - oldest
}
