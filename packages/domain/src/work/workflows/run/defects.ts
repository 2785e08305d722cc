/**
 * Says which defects must not end an execution. A defect is usually a bug, and a deploy can fix it. If it ended the
 * execution, the compensations would undo work that nobody wants undone.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Workflow from "effect/workflow/Workflow"
import type { Ref } from "../stored/entries.ts"

/** As in Effect's engines, the interrupt of a child is a defect of its parent. */
export const interruptedChild = ([workflow, id]: Ref): string =>
  `${workflow}.execute: execution "${id}" was interrupted`

/** The defect is stored as a string if it passes through a step, a race or another child. */
export const isInterruptedChild = (defect: unknown): boolean =>
  typeof defect === "string" && /\.execute: execution "[^"]*" was interrupted$/.test(defect)

/** Returns the annotation `CaptureDefects`, but only if the workflow has it. Effect's default is `true`. */
export const capturesDefects = ({ annotations }: Workflow.Any): boolean | undefined =>
  Context.getOrUndefined(annotations, Workflow.CaptureDefects)

export const defectsOf = ({ reasons }: Cause.Cause<unknown>): ReadonlyArray<unknown> =>
  reasons.filter(Cause.isDieReason).map(({ defect }) => defect)

/** Returns the defects of a cause that don't become the execution's result. */
export const uncapturedDefects = (workflow: Workflow.Any, cause: Cause.Cause<unknown>): ReadonlyArray<unknown> => {
  const captures = capturesDefects(workflow)
  return captures ? [] : defectsOf(cause).filter((defect) => captures === false || !isInterruptedChild(defect))
}
