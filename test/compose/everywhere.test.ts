/**
 * Calls each feature (`features.ts`) from each call site of an application (`callSites.ts`), such as a server function
 * or a workflow. Either the call takes effect exactly once, even if its site runs it again. Or it is refused without an
 * effect, and the advice in its error can be followed at that site.
 */
import { basename } from "node:path"
import { Cause, Effect, Exit } from "effect"
import { expect, it } from "vitest"
import { until } from "@weft/domain/test/until"
import { run } from "../../packages/server/test/support/served.ts"
import { publicModules } from "../../scripts/api/modules.ts"
import { type Feature, features, others, type Step } from "./features.ts"
import { type CallSite, callSites } from "./callSites.ts"
import { Failures } from "./served.ts"

/** Advice to move the call out of the transaction. */
const adviceToLeave = /outside|(before|after|around) the transaction|out of it|provide the same store/

/** Returns the advice that the error must give for this site and feature, or `undefined` if the call must work. */
const adviceOf = ({ kind: siteKind }: CallSite, { count, kind, name }: Feature): RegExp | undefined => {
  if (siteKind === "workflow")
    return (count === undefined && kind !== "reads" && !/^(Tx: live|Migrations)$/.test(name)) ||
      isSafeToReplay.test(name)
      ? undefined
      : /outside a step.* Activity/
  if (siteKind === "plain" || kind === "reads" || kind === "commitsAlone") return undefined
  if (kind === "writes") return siteKind === "query" ? /may only read.* server function/ : undefined
  if (siteKind === "query") return /client make the other call.* RPC of your own/
  return siteKind === "function" ? /job with a result.* lock, let the client.* RPC of your own/ : adviceToLeave
}

/** What the function of a workflow may do outside its steps. */
const isSafeToReplay = /^(WeftWorkflow|WeftPersistence)/

/** Calls a feature from a site, and returns what is wrong, if anything. */
const problemOf = Effect.fnUntraced(function* (site: CallSite, feature: Feature, call: (name: string) => Step) {
  const { before = Effect.void, count, isLate, name } = feature
  yield* before
  const exit = yield* Effect.exit(call(name))
  const failure = (yield* Failures).get(name) ?? (Exit.isFailure(exit) ? String(Cause.squash(exit.cause)) : undefined)
  const advice = adviceOf(site, feature)
  if (advice === undefined ? failure !== undefined : !advice.test(failure ?? "")) return failure ?? "is not refused"
  if (["function", "query"].includes(site.kind) && adviceToLeave.test(failure ?? "")) return `leads nowhere: ${failure}`
  const wanted = advice === undefined ? 1 : 0
  const times = yield* until(count ?? Effect.succeed(wanted), (found) => isLate !== true || found >= wanted)
  // The guide says that these take effect in each attempt.
  const isPerAttempt = feature.kind === "commitsAlone" && ["transaction", "function"].includes(site.kind)
  return times === wanted || (isPerAttempt && times === 2) ? undefined : `has taken effect ${times} times`
})

it.for(callSites)("each feature works in $name, or is refused with advice that applies there", (site) =>
  Effect.gen(function* () {
    const { call, context } = yield* site.open
    const cells = Effect.forEach(features, (feature) => problemOf(site, feature, call))
    const faults = yield* Effect.provideContext(cells, context)
    expect(features.flatMap(({ name }, i) => (faults[i] === undefined ? [] : `${name}: ${faults[i]}`))).toEqual([])
  }).pipe((test) => run(test as Effect.Effect<void>))
)

it("each public module has an entry in features.ts, or a reason why it needs none", () => {
  const modules = publicModules()
    .filter(({ home, isMain }) => !isMain && ["domain", "server", "tuplespace"].includes(home))
    .map(({ path }) => basename(path))
  const known = [
    ...features.map(({ name }) => name.split(":")[0]!),
    ...Object.values(others).flatMap((names) => names.trim().split(/\s+/))
  ]
  expect(new Set(known)).toEqual(new Set(modules))
})
