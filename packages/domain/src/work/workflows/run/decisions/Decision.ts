/** The actions that `decide.ts` can choose for a workflow run. `drive.ts` carries them out. */
import type { Entry } from "../../stored/entries.ts"
import type { Coroutine } from "../Coroutine.ts"
import type { Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"

/**
 * `deliver` ends a wait with its outcome, and `drop` ends a cancelled wait without an outcome. `isLogged`: the history
 * may record an event for this.
 */
type EndWait =
  | { readonly _tag: "deliver"; readonly wait: Wait; readonly entry: Entry; readonly isLogged: boolean }
  | { readonly _tag: "drop"; readonly wait: Wait; readonly isLogged: boolean }

/** Departs from the history, because the code has changed. */
type Diverge =
  | { readonly _tag: "discardEvent"; readonly wait: Wait }
  | { readonly _tag: "skipEvents"; readonly until: number }

/** `abort` interrupts a running step, and `release` stops a child or a queued item. */
type Cancel =
  | { readonly _tag: "abort" | "release"; readonly wait: Wait }
  | { readonly _tag: "interruptCoroutine"; readonly coroutine: Coroutine }

/** `skip` continues past a step without running it. `stall` fails the job, because the code lacks a compensation. */
type InterruptExecution =
  | { readonly _tag: "releaseAll" | "interruptFunction" | "stall" }
  | { readonly _tag: "skip"; readonly wait: Wait }

/**
 * `stallAtNew` fails the job, because the code has passed over other work to come to this wait. `pass` lets a race store
 * its winner, once that is no longer so.
 */
type HoldBack = { readonly _tag: "stallAtNew" | "pass"; readonly wait: Wait }

type Advance = { readonly _tag: "start"; readonly waits: ReadonlyArray<Wait> } | { readonly _tag: "readInbox" }

/**
 * Stays in this process until something changes. With `lend`, another execution may use the run's concurrency slot
 * meanwhile. With `keep`, the run also wakes if its worker needs that slot.
 */
type Stay = { readonly _tag: "wait" | "lend" | "keep"; readonly untilMillis: number }

/** Ends the run. After `handOver`, the next run is due immediately. */
type EndRun = { readonly _tag: "suspend" | "handOver" }

export type Decision = EndWait | Diverge | Cancel | InterruptExecution | HoldBack | Advance | Stay | EndRun

/** Returns a decision that waits until this time, unless it has passed. */
export const waitUntil = (run: WorkflowRun, untilMillis: number): Decision | undefined =>
  run.nowMillis < untilMillis ? { _tag: "wait", untilMillis } : undefined
