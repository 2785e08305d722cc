/**
 * Finds the locks that are held for too long, or keep others waiting, for the list of problems (`../status.ts`). "Too
 * long" is measured against the usual time of that lock in the reports. Pure.
 */
import { isLeadership } from "@weft/domain/core/locks/CoordinationCells"
import { claimOf } from "@weft/domain/core/locks/LockRules"
import { lockName } from "@weft/domain/core/reports/Stats"
import type { InspectProcesses } from "@weft/domain/internal"
import type { Problem } from "../../protocol/operators/AdminResponses.ts"
import { lockArguments } from "../lockPaths.ts"
import { minutes, plural } from "../words.ts"
import type { CheckContext } from "./CheckContext.ts"
import { usualRun } from "./Past.ts"
import { problemsAbout, isLate, isLong, overdue, describeUsualRun } from "./questions.ts"

type Request = InspectProcesses.LockRequest

const maxListed = 10

/** Whether one of two paths is the other, or is below it. */
const overlap = (a: Request, b: Request): boolean =>
  a.tree === b.tree && a.path.every((step, i) => i >= b.path.length || step === b.path[i])

const subjectOf = ({ path, tree }: Request) => ({ subject: "lock", name: path.map(String).join("/") || tree }) as const

/** Names the holder's own path, which may lie above or below that of a waiter. */
const howToFree = ({ path, tree }: Request): string =>
  `\`weft lock free ${lockArguments(path, tree)} --yes\` ends the sessions of its holders, with all their locks`

/** Returns the oldest request for each lock, the oldest first. */
const oldestOf = (requests: ReadonlyArray<Request>): ReadonlyArray<Request> => {
  const sorted = requests.toSorted((a, b) => a.since! - b.since!)
  const byLock = Map.groupBy(sorted, ({ path, tree }) => [tree, ...path.map(String)].join("/"))
  return Array.from(byLock.values(), ([first]) => first!).slice(0, maxListed)
}

/**
 * Returns the problems among all lock requests. It leaves out elections and the workers of subscriptions, which are
 * meant to wait, and the modes `IS` and `IX`, which only mark the paths above a lock.
 */
export const lockProblems = (
  { nowMillis, past }: CheckContext,
  all: ReadonlyArray<Request>
): ReadonlyArray<Problem> => {
  const requests = all.filter(({ mode, tree }) => !isLeadership(tree) && mode !== "IS" && mode !== "IX")
  const holders = requests.filter(({ state }) => state === "holds")
  const waiters = requests.filter(({ state }) => state === "waits")
  // The store does not know when a lock was granted. So the age of a lock and its usual duration are both measured from
  // the request.
  const ageOf = ({ since = nowMillis }: Request) => nowMillis - since
  const usualMillisOf = ({ path, tree }: Request) => usualRun(past.of("lock", lockName(tree, path)))
  const isOld = (request: Request) => isLate(ageOf(request)) && isLate(ageOf(request), usualMillisOf(request))
  const late = oldestOf(waiters.filter(isOld))
  const waiterProblems = late.flatMap((first) => {
    const overlappingHolders = holders.filter((each) => overlap(each, first))
    // An operator may end the session that the message names, so name a holder that really blocks. A read lock does not
    // block another read lock.
    const holder = overlappingHolders.find(({ mode }) => claimOf(mode) !== "read" || claimOf(first.mode) !== "read")
    const count = waiters.filter((each) => overlap(each, first)).length
    const message = `has kept ${plural(count, "request")} waiting for up to ${minutes(ageOf(first))}`
    const detail =
      holder === undefined
        ? `It waits behind other requests in the tree ${JSON.stringify(first.tree)}. See \`weft lock list\``
        : `${holder.owner} holds it. ${howToFree(holder)}`
    return problemsAbout(subjectOf(first), overdue(message, { detail }))
  })
  // A *skip* is a request that found the lock taken or gave up its wait, so that its caller's work did not run.
  const causesSkips = (holder: Request) => {
    const skips = past.of("skip", lockName(holder.tree, holder.path))?.total.course
    return skips !== undefined && isLate(skips.lastMillis - holder.since!, usualMillisOf(holder))
  }
  // A lock that was never released before, and that nobody else requests, may be held on purpose for the lifetime of
  // its process.
  const stuck = holders.filter(
    (each) => isOld(each) && (causesSkips(each) || isLong(ageOf(each), usualMillisOf(each), Infinity))
  )
  const holderProblems = oldestOf(stuck.filter((each) => !late.some((waiter) => overlap(each, waiter)))).flatMap(
    (holder) => {
      const message = `has been held for ${minutes(ageOf(holder))}${causesSkips(holder) ? ", and others skip their work" : ""}`
      return problemsAbout(
        subjectOf(holder),
        overdue(message, {
          detail: `${holder.owner} holds it. ${describeUsualRun(usualMillisOf(holder))}. ${howToFree(holder)}`
        })
      )
    }
  )
  return [...waiterProblems, ...holderProblems]
}
