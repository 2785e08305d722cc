/**
 * The messages for code outside steps that a replay would get wrong. Each says only what the run knows of the cause. A
 * job keeps 500 characters of its failure, so they must stay short.
 */
import * as Duration from "effect/Duration"
import * as Fiber from "effect/Fiber"
import type { AnyFiber } from "../../../stm/interop/fibers.ts"
import { isTimer } from "../stored/entries.ts"
import { describe, listOf } from "../stored/timeline.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"

/** Says where in the workflow a fiber is. */
const placeOf = (run: WorkflowRun, fiber: AnyFiber | undefined): string => {
  const [{ state }, label] = [run, fiber && run.values.labelBefore(run.coroutineOf(fiber))]
  if (label !== undefined) return `outside a step, after ${describe(label)}`
  return state._tag === "finalizing"
    ? `outside a step, while it undoes ${describe(state.compensates)}`
    : "outside a step"
}

/** The arguments are those of `InWorkflow`. */
export const refusalOfStore = (run: WorkflowRun, holds: string | undefined, read: string | undefined): string => {
  const place = placeOf(run, Fiber.getCurrent())
  if (read !== undefined)
    return `It reads a store (${read}) ${place}. A replay could get another value. Put the read into an Activity, deploy, and resume`
  return holds === undefined
    ? `It writes to a store ${place}. Each replay would write again. Nothing was written. Put the write into an Activity, deploy, and resume`
    : `It asks for ${holds} ${place}. A suspension or a crash would release that. Nothing was taken. Take it inside one Activity. To keep something across steps, store a claim in a transactional step. Then deploy, and resume`
}

const causeAndCureOfTimer = (run: WorkflowRun, fiber: AnyFiber, time: string): readonly [string, string] => {
  const coroutine = run.coroutineOf(fiber)
  const [{ isSideOfRace, parent }, place] = [coroutine, placeOf(run, fiber)]
  const failed = run.failures.latestOf(coroutine)
  if (failed !== undefined && failed === run.values.labelBefore(coroutine) && !isSideOfRace)
    return [
      `sleeps for ${time} outside a step, after ${describe(failed)} has failed`,
      "To retry, use Activity.retry. Otherwise use DurableClock.sleep"
    ]
  if (parent === undefined) return [`sleeps for ${time} ${place}`, "Use DurableClock.sleep"]
  const rivals = [...run.waits.values()].filter(
    (wait) => isSideOfRace && wait.coroutine.ancestry.some((it) => it.isSideOfRace && it.parent === parent)
  )
  // Effect does not say who has forked a fiber, so a Pool looks like a branch of `Effect.all`, or like a timeout.
  if (rivals.length === 0)
    return [
      `starts a timer of ${time} in a forked fiber, ${place}`,
      "If it is your own, move it into a step, or use DurableClock.sleep. If it belongs to a service, such as a Pool, provide that to toLayer"
    ]
  const isOfStep = rivals.length === 1 && rivals[0]!.kind === "step" && !isTimer(rivals[0]!.name)
  const around = listOf(rivals.map(({ label }) => label))
  return [
    `has a timeout of ${time} outside a step, around ${around}`,
    isOfStep ? "Put the timeout inside the step" : "Use Effect.raceFirst with DurableClock.sleep"
  ]
}

export const refusalOfTimer = (run: WorkflowRun, fiber: AnyFiber, duration: Duration.Duration): string => {
  const [cause, cure] = causeAndCureOfTimer(run, fiber, Duration.format(duration))
  return `It ${cause}. Each replay would restart that timer. ${cure}. Then deploy, and resume`
}
