/**
 * Decides whether a run with nothing to deliver or start stays in its process, or suspends. A suspension frees the
 * worker, but costs some commits and a replay.
 */
import { isTestClock } from "../../../../backend/time/StoreClock.ts"
import { childSignal, type Entry, isTimer } from "../../stored/entries.ts"
import { promptMillis } from "../PromptWaits.ts"
import type { Wait } from "../Wait.ts"
import { wakesByItself } from "../Coroutine.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { fiberWaitMillis, preventsSuspension, waitsInMemory } from "./blockedFibers.ts"
import { discardCancellation } from "./cancellation.ts"
import { type Decision, waitUntil } from "./Decision.ts"
import { faultToReport, firstDue, isInFlight } from "./waitStatus.ts"

/**
 * A run stays for sleeps of up to this many milliseconds in total, because a suspension would cost four commits and a
 * replay. Without a limit on the sum, a loop of short sleeps would keep other executions from running.
 */
const maxSleepInRunMillis = 1_000

/**
 * A run whose journal has more than `minEntries` stays for each sleep of up to `maxMillis`, and lends its concurrency
 * slot to another execution meanwhile. If each iteration of a loop caused a replay, the total cost would be quadratic.
 */
const longJournal = { minEntries: 60, maxMillis: 60_000 }

/**
 * A parent with more than `minChildren` children does not suspend immediately, but waits for the next child to end:
 * `millisEach` for each child that it has, up to `maxMillis`. If the end of each child caused a replay, the total cost
 * would be quadratic. A run in a group does so only for its first `maxPermitMillis`, because it holds up that group.
 */
const linger = { minChildren: 16, millisEach: 25, maxMillis: 60_000, maxPermitMillis: 5_000 }

/** The longest sleep inside a step for which the run stays in its process. */
const maxSleepInStepMillis = 3_600_000

/**
 * Whether the run must stay in its process because a step sleeps. After a suspension, that step would start again, and
 * repeat its calls. Only a stop of the worker, or a fault that must be reported, ends such a run.
 */
export const isPinned = (run: WorkflowRun): boolean => {
  const { journal, stopped, waits } = run
  const isSleepInStep = ({ coroutine, name }: Wait) => {
    const clock = coroutine.step && journal.get("clock", name)
    return clock !== undefined && Math.floor(clock.value - clock.at) <= maxSleepInStepMillis
  }
  return [...waits.values()].some(isSleepInStep) && faultToReport(run) === undefined && !stopped.isOpen()
}

/**
 * For an execution that was interrupted before this run began: whether an earlier run may have got further without a
 * commit. That is so if this run waits in memory, or has begun a short sleep that the journal did not have.
 */
export const mayBeBehind = (run: WorkflowRun): boolean => {
  const { journal, startMillis } = run
  const isNewAndShort = ({ at, value }: Entry<"clock">) =>
    at >= startMillis && Math.floor(value - at) <= maxSleepInRunMillis
  if ((journal.get("interrupt")?.at ?? Infinity) > startMillis) return false
  return waitsInMemory(run) || [...journal.all("clock").values()].some(isNewAndShort)
}

/** Whether the run has a permit of a group. Only a suspension frees that permit, so such a run stays for no sleep. */
const hasPermit = ({ journal }: WorkflowRun): boolean => journal.get("start")!.scheduling?.group !== undefined

/** Whether the run stays for the sleep that ends at `dueMillis`. */
const staysForSleep = ({ journal, nowMillis, startMillis }: WorkflowRun, dueMillis: number): boolean => {
  let millis = dueMillis - nowMillis
  for (const { at, value } of journal.all("clock").values()) {
    if (at >= startMillis && value <= nowMillis) millis += value - at
    if (millis > maxSleepInRunMillis) return false
  }
  return millis <= maxSleepInRunMillis
}

/**
 * Whether an idle run may stay to save a replay. A paused wait needs the end of the run: its fault is reported then, or
 * the next run starts it again.
 */
const mayStay = (run: WorkflowRun): boolean =>
  !hasPermit(run) && !run.mustLeave && !run.waits.values().some(({ state }) => state._tag === "paused")

/** Whether the run lends its slot until `dueMillis`, instead of suspending. */
const lendsSlotUntil = ({ journal, nowMillis }: WorkflowRun, dueMillis: number): boolean =>
  journal.size > longJournal.minEntries && Math.floor(dueMillis - nowMillis) <= longJournal.maxMillis

/** Whether the run keeps its slot for a prompt signal or child. A `TestClock` would never end that stay. */
const keepsSlotUntil = (run: WorkflowRun, untilMillis: number): boolean =>
  run.promptWaits.areExpected &&
  run.nowMillis < untilMillis &&
  run.waits.values().some(({ kind, name }) => kind === "signal" && !isTimer(name)) &&
  run.slot.mayKeep() &&
  !isTestClock(run.shared.store.engine.clock)

/** Returns how long after its last event a parent waits for the next child to end (`linger`). */
const childWaitMillis = (run: WorkflowRun): number => {
  const children = run.journal.all("owned").size
  const active = children > linger.minChildren ? run.owned.namesIn("running", "released", "stopping") : []
  const millis = active.length > 0 ? Math.min(children * linger.millisEach, linger.maxMillis) : 0
  if (!hasPermit(run)) return millis
  // Each workflow has its own groups, so only a child of the same workflow may need this very permit.
  if (active.some((name) => name.startsWith(childSignal([run.ref[0], ""])))) return 0
  return Math.min(millis, run.startMillis + linger.maxPermitMillis - run.lastEventMillis)
}

/** Returns how long after its last event the run delays a suspension, because more is likely to happen. */
const lingerMillis = (run: WorkflowRun): number => {
  const absent = run.coroutines.absent()
  return Math.max(
    childWaitMillis(run),
    absent.length > 0 ? fiberWaitMillis : 0,
    // The function may be waiting for a forked fiber through a queue, as a stream does. If that fiber awaits a
    // promise and the run suspended, each replay would start it anew. So the run stays for up to `settleTime`.
    waitsInMemory(run) && absent.some(wakesByItself) ? run.shared.settleMillis : 0
  )
}

export const waitOrSuspend = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision => {
  const dueMillis = firstDue(run, waits, run.storage.knownMillis)
  const absent = run.coroutines.absent()
  const isBusy = waits.some((wait) => isInFlight(run, wait)) || absent.some(preventsSuspension)
  if (isBusy || (absent.length > 0 && run.waits.size === 0 && waitsInMemory(run)))
    return { _tag: "wait", untilMillis: dueMillis }
  const discard = discardCancellation(run)
  if (discard !== undefined) return discard
  if (!hasPermit(run) && staysForSleep(run, dueMillis)) return { _tag: "wait", untilMillis: dueMillis }
  const stayMillis = lingerMillis(run)
  const stay = stayMillis > 0 ? waitUntil(run, Math.min(dueMillis, run.lastEventMillis + stayMillis)) : undefined
  if (stay !== undefined) return stay
  if (isPinned(run) || (mayStay(run) && lendsSlotUntil(run, dueMillis))) return { _tag: "lend", untilMillis: dueMillis }
  // If a sleep ends first, `staysForSleep` has decided against a stay.
  const untilMillis = run.lastEventMillis + promptMillis
  const keeps = untilMillis < dueMillis && mayStay(run) && keepsSlotUntil(run, untilMillis)
  return keeps ? { _tag: "keep", untilMillis } : { _tag: "suspend" }
}
