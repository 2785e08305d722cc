/** Where a problem leads: to the list with what it speaks of, and there to its one job, execution or message. */
import type { ExecutionState, Problem, Status } from "../src/protocol/operators/AdminResponses.ts"
import { link } from "./route.ts"

/** A workflow is a job queue, so a problem may name a list of jobs. */
const executionStates: Readonly<Record<string, ExecutionState>> = {
  active: "running",
  waiting: "ready",
  blocked: "ready",
  planned: "suspended",
  failing: "stalled"
}

export const linkOf = (
  { collection, item, list, name, subject }: Problem,
  { collections, queues, user }: Pick<Status, "collections" | "queues" | "user">
): string => {
  if (subject === "workflow")
    return link("workflows", { queue: collection, state: list && (executionStates[list] ?? list), execution: item })
  if (subject === "transaction") return link("transactions", { name, span: "week" })
  if (subject === "key") return link("conflicts", { key: name })
  if (subject === "lock") return link("locks")
  if (subject === "process") return link("clients")
  if (subject === "store") return link(user === undefined ? "load" : "overview")
  if (subject === "schedule") return link("jobs", { queue: collection, state: list ?? "schedules" })
  if (queues.some((queue) => queue.name === collection))
    return link("jobs", { queue: collection, state: list, name: subject === "job" ? name : undefined, job: item })
  if (!collections.some((each) => each.name === collection)) return link("overview")
  if (subject === "subscription")
    return link("data", { name: collection, section: list, subscription: list && name, message: item })
  return link("data", { name: collection, section: ["queue", "space"].includes(subject) ? list : undefined })
}
