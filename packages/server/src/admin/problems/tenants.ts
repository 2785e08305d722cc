/**
 * Describes the problems that only a tenant can have, for `weft problems --module`. An idle tenant's store is closed,
 * and a scheduled wake-up opens it again when work is due.
 */
import type { Problem } from "../../protocol/operators/AdminResponses.ts"
import { minutes } from "../words.ts"

/** The subjects whose overdue work runs when the tenant is woken. */
const subjectsRunOnWake: ReadonlySet<Problem["subject"]> = new Set(["job", "schedule", "workflow", "inbox"])

/**
 * Rewords a problem of a closed tenant whose wake-up is due in `inMillis`. A closed tenant is expected to have no
 * worker, so the error becomes a warning. If no process runs the wake-up, that is reported for the store of the tenant
 * directory.
 */
export const whileClosed = (problem: Problem, inMillis: number): Problem => {
  if (problem.kind !== "overdue" || problem.level !== "error" || !subjectsRunOnWake.has(problem.subject)) return problem
  const detail = `The tenant is closed, and its wake-up is due${inMillis > 0 ? ` in ${minutes(inMillis)}` : ""}`
  return { ...problem, level: "warning", detail }
}

/** Reports a `create` or `remove` of a tenant that has not finished. It may still run, so this is only a warning. */
export const unfinished = (state: "refused" | "creating" | "removing" | "removed"): ReadonlyArray<Problem> => {
  if (state === "refused" || state === "removed") return []
  const message = state === "creating" ? "has not been created yet" : "is closed, but some of its data may remain"
  const detail =
    state === "creating"
      ? "Call `create` or `adopt` again, unless it is still running"
      : "A process with the `layer` of its class finishes the removal. If none is running, call `remove` again"
  return [{ kind: "overdue", subject: "store", level: "warning", message, detail }]
}
