/**
 * Implements `DJobs.group`: the controls and the counts of one group.
 *
 * The controls are stored in the group's *gate*: one cell with its pause, its hold and its rate limit (`gates.ts`).
 */
import { invalidInput } from "../../../backend/errors.ts"
import { millisOf } from "../../../backend/input/durations.ts"
import { checkCallOptions } from "../../../backend/input/knownOptions.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"
import * as Gates from "../stored/limits/gates.ts"
import { finiteMillis, groupOf, rateOf } from "../stored/newJob.ts"
import { readInSteps } from "../../../stm/operations/pagesByBytes.ts"
import type { JobGroup } from "../types/ControlTypes.ts"
import { limitOptionNames, withoutPause } from "../types/optionNames.ts"
import { dueRanges, withDueJobs } from "./backlog.ts"
import { type JobQueue, lookAtJobs } from "./JobQueue.ts"

const countsOf = (tx: TxView, cells: JobCells, group: string) => {
  const { groups } = cells
  tx.prefetch([groups.lengthKey(group)], [groups.permitRange(group), ...dueRanges(tx, cells)])
  const counts = { waiting: 0, delayed: 0, blocked: tx.counter(groups.lengthKey(group)), active: 0 }
  const permits = groups.permitsOf(tx, group)
  // The cell of a permit says where its job is, but a worker's take does not update that cell. So if a permit says
  // "waiting", and its job is not in the waiting list, the job is active.
  const taken = permits.flatMap(({ id, place }) => (place[0] === "waiting" ? [cells.keyAt(id, place)] : []))
  tx.prefetch(taken, [])
  for (const key of taken) counts[tx.get(key) === undefined ? "active" : "waiting"]++
  for (const state of ["delayed", "blocked"] as const) {
    counts[state] += permits.filter(({ place }) => place[0] === state).length
    for (const _ of readInSteps(tx, groups.outside(group, state))) counts[state]++
  }
  return withDueJobs(tx, cells, counts, group)
}

export const jobGroup = <A>(queue: JobQueue<A>, given: string): JobGroup<any> => {
  const { base, catchUp, cells } = queue
  const group = () => groupOf({ key: given }).key
  const change = (label: string, next: (before: Gates.Gate, tx: TxView) => Gates.Gate) =>
    base.operation(`group.${label}`, (tx) => {
      const key = group()
      tx.prefetch([cells.groups.gateKey(key)], [cells.groups.permitRange(key)])
      const before = Gates.read(tx, cells, key)
      const after = next(before, tx)
      if (JSON.stringify(after) === JSON.stringify(before)) return
      // The queue may have no jobs yet. Without a stored schema an export would lose the gate.
      base.values.registerCollection(tx)
      Gates.write(tx, cells, key, after)
      cells.applyGate(tx, key)
    })
  return {
    pause: change("pause", (before) => ({ ...before, isPaused: true })),
    resume: change("resume", (before) => ({ ...before, isPaused: undefined, heldUntil: undefined })),
    hold: (duration) =>
      change("hold", (before, tx) => {
        const now = Gates.nowOf(tx, cells, given, before)
        const heldUntil = finiteMillis(now + millisOf("The duration of a hold", duration))
        return heldUntil > (before.heldUntil ?? now) ? { ...before, heldUntil } : before
      }),
    setLimits: (limits) =>
      change("setLimits", (before) => {
        if ("maxActive" in limits && limits.maxActive !== undefined)
          throw invalidInput("A group has no maxActive. Nothing was done. Add its jobs with a `concurrency` instead")
        checkCallOptions("`setLimits` of a group", withoutPause(limits), { rateLimit: limitOptionNames.rateLimit })
        return { ...before, rateLimit: limits.rateLimit && rateOf(limits.rateLimit) }
      }),
    controls: base.operation("group.controls", (tx) => {
      const gate = Gates.read(tx, cells, group())
      const { isPaused = false, rateLimit } = gate
      const heldUntilMillis = Gates.endOfHold(tx, cells, given, gate)
      return {
        isPaused,
        ...(heldUntilMillis !== undefined && { heldUntilMillis }),
        ...(rateLimit !== undefined && { rateLimit: rateLimit && { ...rateLimit } })
      }
    }),
    counts: base.checkedOperation("group.counts", (tx) =>
      lookAtJobs(queue, tx, () => catchUp.observe(tx, () => countsOf(tx, cells, group())))
    )
  }
}
