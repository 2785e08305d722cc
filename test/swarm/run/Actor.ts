/**
 * An `Actor` is one running process of a swarm run, as its calls and watchers see it. This file also decides which
 * errors the plan's faults can explain.
 */
import { Cause, Effect } from "effect"
import { StoreError } from "@weft/domain"
import type { History } from "../check/History.ts"
import type { Work } from "../kinds/Kind.ts"
import { hasEvent, hasOutages, type Plan, type Release } from "../plan/Plan.ts"
import type { Remote } from "./api.ts"
import { Application, tagOf } from "./Application.ts"

export interface Actor {
  readonly plan: Plan
  readonly history: History
  readonly application: Application
  /** Set in a typed client. */
  readonly remote?: Remote | undefined
}

export const actorOf = (plan: Plan, history: History, name: string, lacks: Release = [], remote?: Remote): Actor => ({
  plan,
  history,
  application: new Application(plan, history, name, lacks, { ...remote }),
  remote
})

/** Whether something in the plan explains an error. */
const isExplained = ({ application, history, plan }: Actor, error: unknown): boolean => {
  const mayLoseStore = hasOutages(plan) || hasEvent(plan, "drop")
  if (!(error instanceof StoreError)) return ["LockLost", "LeaseLost"].includes(tagOf(error)) && mayLoseStore
  const { reason } = error
  const mayLoseSnapshot = mayLoseStore || plan.limits.length > 0
  switch (reason._tag) {
    case "Unavailable":
      return reason.code === "SnapshotLost" ? mayLoseSnapshot : mayLoseStore
    case "CommitUnknown":
    case "Overloaded":
      return mayLoseStore
    case "Undecodable":
      // An addition that is sent again learns that it has committed, but the store keeps no sum for it.
      return reason.code === "ResultOfWrite" && mayLoseStore
    case "LimitExceeded":
      return reason.limit === "maxPriorityTime"
        ? mayLoseStore
        : ["maxSnapshotBytes", "recentCommits"].includes(reason.limit) && mayLoseSnapshot
    case "InvalidInput":
      // A move is refused while a process has not confirmed that it can follow.
      return reason.code === "NeedsForce" && (hasEvent(plan, "kill", "pause", "killServer") || plan.faults.length > 0)
    case "SchemaMismatch":
      return (
        history.situations.has("event drop") ||
        (history.situations.has("event migrate") && application.lacks.includes("migration"))
      )
    default:
      return false
  }
}

/** Notes an error, and fails the run if nothing explains it. */
export const reportError = (actor: Actor, who: string, cause: Cause.Cause<unknown>): void => {
  if (Cause.hasInterruptsOnly(cause)) return
  const error = Cause.squash(cause)
  if (Cause.hasDies(cause)) actor.history.fail("error", `${who}: ${Cause.pretty(cause)}`)
  else if (isExplained(actor, error)) actor.history.note(`${who}: ${error}`)
  else actor.history.fail("error", `${who}: ${tagOf(error)}: ${error}`)
}

/** Starts a program again after each error, as a supervisor does. */
export const untilItSucceeds = (actor: Actor, program: Work): Work =>
  Effect.catchCause(program, (cause) => {
    reportError(actor, actor.application.name, cause)
    return Effect.delay(untilItSucceeds(actor, program), 200)
  })

/** Completes once the run has failed, so that it need not continue. */
export const untilFailure = Effect.fnUntraced(function* (history: History, inspect: () => void) {
  for (let millis = 100; history.failures.length === 0; millis *= 1.2) {
    yield* Effect.sleep(millis)
    inspect()
  }
})
