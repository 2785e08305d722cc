/** Words the problems that only a tenant can have, for `weft problems --module`. */
import type { Problem } from "../../protocol/operators/AdminResponses.ts"
import { minutes } from "../words.ts"

/** The subjects whose work a wake-up gets done. */
const woken: ReadonlySet<Problem["subject"]> = new Set(["job", "schedule", "workflow", "inbox"])

/**
 * Rewords a problem of a closed tenant whose wake-up is due in so many milliseconds. Such a tenant has no worker, and
 * lacks none. If no process takes its wake-up, that is a problem of the directory's store.
 */
export const whileClosed = (problem: Problem, inMillis: number): Problem => {
  if (problem.kind !== "overdue" || problem.level !== "error" || !woken.has(problem.subject)) return problem
  const detail = `The tenant is closed, and its wake-up is due${inMillis > 0 ? ` in ${minutes(inMillis)}` : ""}`
  return { ...problem, level: "warning", detail }
}

/** Names a `create` or `remove` that has not ended. It may still run, so this is only a warning. */
export const unfinished = (state: "refused" | "creating" | "removing" | "removed"): ReadonlyArray<Problem> => {
  if (state === "refused" || state === "removed") return []
  const message = state === "creating" ? "has not been created yet" : "is closed, but some of its data may remain"
  const detail =
    state === "creating"
      ? "Call `create` or `adopt` again, unless it is still running"
      : "A process with the `layer` of its class finishes the removal. If none is running, call `remove` again"
  return [{ kind: "overdue", subject: "store", level: "warning", message, detail }]
}
