/** How the application uses one feature of Weft, and the ledger in which all handlers count their runs. */
import { Effect, type Scope } from "effect"
import type { Store } from "@weft/domain"
import { Handles, type Task } from "./api.ts"
import { assertSame, sampleOf } from "./samples.ts"

export type Step<A = unknown> = Effect.Effect<A, unknown, Handles | Store | Scope.Scope>

export interface Feature {
  /** Stores data, and leaves work for another process. */
  readonly write: (batch: string) => Step
  /** The names in the ledger that must each count one run when the work of a batch is done. */
  readonly tasks?: ReadonlyArray<string>
  /** Checks what `write` has left, before any worker runs. */
  readonly inspect?: (batch: string) => Step
  /** Each takes a piece of work, and runs `hang` in its handler. */
  readonly takers?: (hang: Effect.Effect<never>) => ReadonlyArray<Step>
  /** Does the work of a batch. It is interrupted when `check` has succeeded. */
  readonly work?: (batch: string) => Step
  /** Checks the data and the results of all batches so far. It may wait for the workers. */
  readonly check?: (batches: ReadonlyArray<string>) => Step
}

/** Longer than any stall of a busy machine. `timeouts.ts` has the same, but would load the new code. */
export const generousMillis = 600_000

/** A worker that is stopped finishes its handlers, however slow the machine is. */
export const graceful = { grace: generousMillis }

export const taskOf = (batch: string, name: string): Task => ({ batch, name, sample: sampleOf(batch) })

/** Counts a run. It is no part of the work's own commit, so a repeated handler shows. */
export const count = ({ batch, name }: Omit<Task, "sample">) =>
  Handles.use(({ ledger }) => ledger.add([batch, name], 1))

/** Counts a run with the right value. */
export const handle = (task: Task) =>
  Effect.suspend(() => {
    assertSame(task.sample, sampleOf(task.batch))
    return count(task)
  })

export const has = <E, R>(actual: Effect.Effect<unknown, E, R>, expected: unknown) =>
  Effect.map(actual, (value) => assertSame(value, expected))
