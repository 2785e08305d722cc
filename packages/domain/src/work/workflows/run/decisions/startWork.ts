/** Decides which steps, children and queued items start. */
import type { Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import type { Decision } from "./Decision.ts"
import { canStart } from "./waitStatus.ts"

/**
 * Returns the decision that starts the work of those waits that may start. Waits with one name share their work, so
 * only the first starts it. Work that is held back does not start (`holdBack.ts`).
 */
export const startWork = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision | undefined => {
  const wanted = waits.filter((wait) => canStart(run, wait) && run.unclaimed.holding(wait).length === 0)
  if (wanted.length === 0) return undefined
  // Count only waits whose work has a fiber. A wait that was refused for breaking a rule has none. If it blocked
  // another wait with the same name, a step around both would count as in flight forever.
  const begun = [...run.waits.values()].filter(({ fiber, state }) => fiber !== undefined && state._tag !== "idle")
  const names = new Set(begun.map(({ name }) => name))
  // Keep a wait only if its name is new: adding the name makes the set grow.
  const firsts = wanted.filter(({ name }) => names.size < names.add(name).size)
  return firsts.length === 0 ? undefined : { _tag: "start", waits: firsts }
}
