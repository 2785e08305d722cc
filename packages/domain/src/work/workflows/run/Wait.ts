/**
 * The types of a wait: a step, signal, sleep or child that a coroutine has asked its run for, and has not received yet.
 * `WorkflowRun.ts` keeps the waits of a run, and `decide.ts` chooses which to start or end.
 */
import type * as Effect from "effect/Effect"
import { capitalize } from "effect/String"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { AnyFiber } from "../../../stm/interop/fibers.ts"
import type { Store } from "../../../stm/store/Store.ts"
import type { Transaction } from "../../../stm/Tx.ts"
import type { LeaseLost } from "../../jobs/DJobs.ts"
import { type Entry, isTimer } from "../stored/entries.ts"
import { describe } from "../stored/timeline.ts"
import type { Compensation, OuterStep } from "./Coroutine.ts"
import type { Probe } from "./DataWaits.ts"

/** An effect that runs inside the next commit of the run, such as the start of a child. */
export type Command = Effect.Effect<void, LeaseLost | StoreError, Store | Transaction>

/**
 * What the run must start so that a wait gets its outcome: the code of a step (`plain`), a step that commits together
 * with its result (`transactional`), or a child or an item that runs elsewhere (`outside`). `decide.ts` chooses when.
 */
export type Work =
  | {
      readonly _tag: "plain" | "transactional"
      readonly start: (wait: Wait) => AnyFiber
      /** Whether the step returns `void`, so that the workflow can continue without the step. */
      readonly isVoid: boolean
    }
  | { readonly _tag: "outside"; readonly start: Command }

export interface Request {
  /** The kind and the name of the entry that ends the wait. A sleep also ends when its time has come. */
  readonly kind: "step" | "signal" | "owned" | "detached"
  readonly name: string
  readonly work?: Work | undefined
}

/**
 * Only a step leaves the state `idle`.
 *
 * | state | the step | next |
 * | --- | --- | --- |
 * | `idle` | has not begun, or has ended | `running` |
 * | `running` | runs its code | any |
 * | `committing` | has asked the store to commit, so it must not be interrupted | `idle`; `running` after a conflict |
 * | `waitsForData` | is a transaction that has called `Tx.retry` | `running`, `aborting` |
 * | `aborting` | is interrupted, and runs its finalizers | `idle` |
 * | `paused` | has called `Workflow.suspend`, or has a `fault` that needs an operator. Any refused wait has a `fault` | none in this run |
 */
export type StepState =
  | { readonly _tag: "idle" | "running" | "committing" | "aborting" }
  | { readonly _tag: "waitsForData"; readonly probe: Probe }
  | { readonly _tag: "paused"; readonly fault?: string }

/**
 * The time that a step has lost because no worker was running its execution.
 *
 * For example, a workflow waits for a signal and then runs a step, both under one time limit. The signal arrives in
 * time (`cameMillis`), but a run delivers it only after the limit (`deliveredMillis`). The timeout would then win
 * immediately. So the run delays the timeout, and the step gets the time that it would have had (`headStart.ts`).
 */
export interface HeadStart {
  readonly cameMillis: number
  readonly deliveredMillis: number
}

export interface Wait extends Request, OuterStep {
  readonly id: string
  /** The attempt number of the `Activity.retry` around the wait, or else 1. */
  readonly attempt: number
  readonly compensations: ReadonlyArray<Compensation>
  readonly headStart: HeadStart | undefined
  /** Whether an earlier run may have started this step, and have ended before it could store that (`progress.ts`). */
  readonly mayHaveRun: boolean
  /**
   * Whether its coroutine was shielded when the run dropped another wait. An `Effect.all` then interrupts its other
   * branches, which looks like a lost race.
   */
  isShielded: boolean
  state: StepState
  /**
   * The names of the children that the step has started without waiting. Its coroutine takes them over when the step
   * ends.
   */
  readonly children: Set<string>
  /** The fiber of the step's code. */
  fiber: AnyFiber | undefined
  resume: (self: Effect.Effect<Entry>) => void
}

/** Whether its coroutine will not continue, so that the wait must start nothing new. */
export const isCancelled = (wait: Wait): boolean => wait.interruption !== undefined || wait.coroutine.isDoomed

/** Whether a defect in another coroutine interrupts the one of this wait, at once or after its compensation. */
export const hasMetDefect = ({ coroutine, interruption }: Wait): boolean =>
  (interruption ?? coroutine.ancestry.find(({ deferred }) => deferred)?.deferred!.reason) === "died"

/** Whether the wait has lost a race, so that its step need not finish. */
export const hasLostRace = ({ interruption, isShielded }: Wait): boolean => interruption === "lost" && !isShielded

/** Whether the work can take effect before its outcome is stored. */
export const isPlainStep = ({ name, work }: Request): boolean => work?._tag === "plain" && !isTimer(name)

export const hasFault = ({ state }: Wait): boolean => state._tag === "paused" && state.fault !== undefined

/** Returns the error message for work whose `withCompensation` is inside `step`. */
export const compensationInside = (step: OuterStep): string =>
  `It has a compensation inside ${describe(step.label)}. No replay would find it, so its work was not started. Move withCompensation out of that step, deploy, and resume`

/** Returns the error message for a step whose outcome can't be stored. */
export const unstorable = (label: string, why: string): string =>
  `${capitalize(describe(label))} has run, but its result can't be stored. Fix it, and resume. ${why}`
