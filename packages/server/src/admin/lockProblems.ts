/** Finds the locks that are held for long while others wait. Pure. */
import { electionTree } from "@weft/domain/core/locks/CoordinationCells"
import { claimOf } from "@weft/domain/core/locks/LockRules"
import type { InspectProcesses } from "@weft/domain/internal"
import type { Problem } from "../protocol/AdminAnswers.ts"
import { minutes, some } from "./words.ts"

type Request = InspectProcesses.LockRequest

/** The store does not know when a lock was granted. So this is the time for which a request has waited. */
const longMillis = 60_000

const maxListed = 10

/** Whether one of two paths is the other, or is below it. */
const overlap = (a: Request, b: Request): boolean =>
  a.tree === b.tree && a.path.every((step, i) => i >= b.path.length || step === b.path[i])

/** The candidates of an election are meant to wait. Requests in the modes `IS` and `IX` only mark the paths above a lock. */
export const lockProblems = (all: ReadonlyArray<Request>, nowMillis: number): ReadonlyArray<Problem> => {
  const requests = all.filter(({ mode, tree }) => tree !== electionTree && mode !== "IS" && mode !== "IX")
  const holders = requests.filter(({ state }) => state === "holds")
  const waiters = requests.filter(({ state }) => state === "waits")
  const late = waiters
    .filter(({ since = nowMillis }) => nowMillis - since >= longMillis)
    .sort((a, b) => a.since! - b.since!)
  const longest = [...Map.groupBy(late, ({ path, tree }) => [tree, ...path.map(String)].join("/")).values()]
  return longest.slice(0, maxListed).map(([first]) => {
    const near = holders.filter((each) => overlap(each, first!))
    // The person on call may end the session that is named. A reader keeps no other reader waiting.
    const holder = near.find(({ mode }) => claimOf(mode) !== "read" || claimOf(first!.mode) !== "read")
    const count = waiters.filter((each) => overlap(each, first!)).length
    const name = JSON.stringify(first!.path.map(String).join("/") || first!.tree)
    return {
      kind: "longLock",
      level: "warning",
      message: `The lock ${name} has kept ${some(count, "request")} waiting for up to ${minutes(nowMillis - first!.since!)}`,
      detail: holder && `${holder.owner} holds it`
    }
  })
}
