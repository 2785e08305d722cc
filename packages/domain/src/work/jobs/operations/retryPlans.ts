/**
 * Keeps the order of each group in `retryAll`. The lists are sorted by when their jobs have ended or are due, and a
 * group's first job may be anywhere in them. So a call that meets a job of a group reads the rest of its lists at once,
 * and makes a *plan*: the keys of its jobs, in the order in which its steps retry them.
 *
 * A plan is too large for a cursor, so the process keeps it. Any other process makes a new one from the jobs that are left.
 */
import { sharedByCopies } from "../../../backend/copies.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { firstPosition } from "../stored/generatedIds.ts"
import type { JobCells } from "../stored/JobCells.ts"
import type { StoredJob } from "../stored/JobKeys.ts"
import type { Found } from "./findJobs.ts"

/** A job's group, and its place there. */
export interface Ranked {
  readonly group?: string | undefined
  readonly rank?: readonly [number, number]
}

/** What a bulk action remembers of a job that it has found. `valueKey` is set if the value has a cell of its own. */
export interface Target extends Ranked {
  readonly key: Key
  readonly bytes: number
  readonly valueBytes: number
  readonly valueKey: Key | undefined
}

/**
 * A job that is delayed before it joins its group would have joined when it is due. The second number orders the jobs
 * whose `added` has no fraction: those of schedules and of earlier releases. The groups of workflows have an order of
 * their own.
 */
export const rankOf = ({ id, metadata: { added, group, permit, ready, state } }: StoredJob): Ranked => {
  if (group === undefined || group.byPriority) return {}
  const joins = state === "delayed" && permit === undefined ? ready : added
  return { group: group.key, rank: [joins, firstPosition(id)?.ready ?? ready] }
}

export const targetOf = (cells: JobCells, { bytes, job, key }: Found): Target => ({
  key,
  bytes,
  valueBytes: job.metadata.valueBytes ?? 0,
  valueKey: cells.valueKeys([job])[0],
  ...rankOf(job)
})

/** Sorts the jobs of each group among the places that they have. All other jobs keep theirs. */
export const inGroupOrder = <J extends Ranked>(targets: ReadonlyArray<J>): ReadonlyArray<J> => {
  const grouped = targets.filter(({ group }) => group !== undefined)
  grouped.sort(({ rank: a }, { rank: b }) => a![0] - b![0] || a![1] - b![1]).reverse()
  const stacks = Map.groupBy(grouped, ({ group }) => group)
  return targets.map((target) => stacks.get(target.group)?.pop() ?? target)
}

/** The plans of unfinished calls. A caller may give up without a word, so only the newest are kept. */
export const plans = sharedByCopies("retryPlans", () => new Map<string, ReadonlyArray<Target>>())

const maxPlans = 16

export const keepPlan = (name: string, plan: ReadonlyArray<Target>): void => {
  plans.set(name, plan)
  if (plans.size > maxPlans) plans.delete(plans.keys().next().value!)
}
