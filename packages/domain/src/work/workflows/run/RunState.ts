/**
 * The states of a run, and `RunState`: the interface by which the helpers of a run, such as `RunStorage` and
 * `OwnedWork`, see it. `WorkflowRun.ts` implements that interface. The *function* is the body of the workflow.
 */
import type * as Cause from "effect/Cause"
import type { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import type { Recognizer } from "../../../stm/interop/compensations.ts"
import type * as DJobs from "../../jobs/DJobs.ts"
import type { Store } from "../../../stm/store/Store.ts"
import type { Ref } from "../stored/entries.ts"
import type { Executions } from "../stored/Executions.ts"
import type { Journal } from "../stored/Journal.ts"
import type { Coroutines } from "./Coroutines.ts"
import type { DataWaits } from "./DataWaits.ts"
import type { History } from "./History.ts"
import type { Wait } from "./Wait.ts"

/** What all runs of an engine share. */
export interface Shared {
  readonly store: Store.Shape
  /** Whether tenants may use the engine although it is not on their store. */
  readonly isShared: boolean
  readonly executions: Executions
  readonly dataWaits: DataWaits
  readonly recognizer: Recognizer
  readonly maxJournalEntries: number
  readonly maxJournalBytes: number
  readonly settleMillis: number
  /** The warnings that this process has logged. */
  readonly reported: Set<string>
}

/**
 * | state | when | starts |
 * | --- | --- | --- |
 * | `running` | at first | all work |
 * | `stopping` | an interrupt is known, and the function has not received it yet | only steps that had begun |
 * | `unwinding` | the function is interrupted, or has ended | the work of its handlers |
 * | `collecting` | an earlier run has begun to compensate, and the function is replayed for its compensations | nothing |
 * | `finalizing` | a compensation or another finalizer runs. `compensates` is its work's label or its position | all work |
 * | `closed` | the run suspends or ends. With `broken`, its job fails. With `fault`, it halts | nothing |
 */
export type State =
  | { readonly _tag: "running" | "stopping" | "unwinding" | "collecting" }
  | { readonly _tag: "finalizing"; readonly compensates: string }
  | { readonly _tag: "closed"; readonly broken?: Cause.Cause<unknown>; readonly fault?: string }

export interface RunState {
  readonly shared: Shared
  readonly ref: Ref
  readonly label: string
  readonly job: DJobs.Run<unknown, Store, number>
  readonly instance: WorkflowInstance["Service"]
  readonly journal: Journal
  readonly history: History
  readonly coroutines: Coroutines
  readonly waits: ReadonlyMap<string, Wait>
  readonly nowMillis: number
  state: State
  /** Wakes the run's main loop. */
  changed(): void
  /** Stops the execution as failed, because its code does something that can't be replayed. Returns `text`. */
  refuse(text: string): string
}
