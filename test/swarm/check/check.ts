/**
 * Decides whether a history is strictly serializable.
 *
 * A search alone would drown in the orders of blind writes, such as offers. But each value belongs to one call, so the
 * first commit with a value in the store's log is that call's commit. This gives most writers their version, and decides
 * most unknown outcomes.
 */
import { isSystemKey } from "../../../packages/domain/src/core/SystemKeys.ts"
import { valuesIn } from "../kinds/arguments.ts"
import { kinds } from "../kinds/kinds.ts"
import { hasEvent, hasOutages, mayKeepExpired, mayWrite, operationsOf, type Plan, rowOf } from "../plan/Plan.ts"
import { type Failure, type History, mayTakeEffect, type Observation } from "./History.ts"
import { isTake } from "./requeue.ts"
import { type Candidate, never, Search } from "./Search.ts"

type Commit = History["commits"][number]

/** How long after an unknown outcome a server may still run the call. */
const maxLateMillis = 30_000

const firstCommits = ({ commits }: History): ReadonlyMap<string, Commit> => {
  const first = new Map<string, Commit>()
  for (const commit of commits)
    for (const { after, key } of commit.record.changes) {
      // A server also stores the results of calls that have failed.
      if (after === undefined || isSystemKey(key)) continue
      for (const value of valuesIn(Buffer.from(after.value.bytes).toString("latin1")))
        if (!first.has(value)) first.set(value, commit)
    }
  return first
}

/**
 * Adds what the log says about each call that may have written. With `arePrompt`, it assumes that no call commits after
 * it has ended.
 */
const withLog = (history: History, arePrompt = false): Array<Candidate> => {
  const first = firstCommits(history)
  return history.observations.flatMap((observation: Observation): Array<Candidate> => {
    const { end, outcome, steps, who } = observation
    if (!mayTakeEffect(observation)) return [observation]
    if (!mayWrite(steps)) return outcome === "done" ? [observation] : []
    const values = valuesIn(JSON.stringify(steps))
    const [commit] = values.flatMap((value) => first.get(value) ?? [])
    // A value that expires immediately may be evicted before its commit, but the model keeps it.
    const mustBeLogged = history.hasAllCommits && !JSON.stringify(steps).includes('"timeToLive":0')
    const unwritten = mustBeLogged ? values.filter((value) => !first.has(value)) : []
    const latest = outcome === "unknown" && !arePrompt ? { tick: never, millis: end.millis + maxLateMillis } : end
    if (commit === undefined) return outcome === "refused" ? [] : [{ ...observation, end: latest, unwritten }]

    const { version } = commit.record
    if (outcome === "refused" || version !== (observation.version ?? version))
      history.fail(
        "wrong commit",
        `${who} has ended as "${outcome}" with version ${observation.version}, but commit ${version} has its values`
      )
    if (outcome === "unknown") history.situations.add("an unknown outcome was a commit")
    return [
      {
        ...observation,
        outcome: "done",
        end: { ...latest, millis: Math.min(latest.millis, commit.millis) },
        // A commit comes before the readers of its version.
        version: version - 0.5,
        unwritten
      }
    ]
  })
}

/**
 * Fails if the log shows that an entry of a map has returned, and no take whose caller got no result can have removed
 * it. The search notices a reversed removal only if a call has read the key between the two commits.
 */
const checkReturns = (history: History): void => {
  const ofMaps = history.observations
    .flatMap(({ steps }) => operationsOf(steps))
    .filter(({ on }) => "DMap.takeFirst" in kinds[on].rows)
  const maps = new Map(ofMaps.flatMap(({ args, on }) => valuesIn(JSON.stringify(args)).map((value) => [value, on])))
  const takes = history.observations
    .filter(({ outcome }) => outcome === "unknown" || outcome === "refused")
    .flatMap(({ start, steps }) =>
      operationsOf(steps)
        .filter(isTake)
        .map(({ on }) => ({ on, millis: start.millis }))
    )
    .sort((a, b) => a.millis - b.millis)
  const last = new Map<string, string>()
  const removedMillis = new Map<string, number>()
  for (const { millis, record } of history.commits.filter(({ isCopy }) => isCopy !== true))
    for (const { after, key } of record.changes) {
      if (after === undefined) {
        removedMillis.set(key + last.get(key), millis)
        continue
      }
      const text = Buffer.from(after.value.bytes).toString("latin1")
      last.set(key, text)
      const value = valuesIn(text).find((each) => maps.has(each))
      const removal = removedMillis.get(key + text)
      if (value === undefined || removal === undefined || isSystemKey(key)) continue
      removedMillis.delete(key + text)
      // Each take explains one returned entry. Choosing the latest take leaves the most candidates for other returns.
      const take = takes.findLastIndex(({ millis, on }) => on === maps.get(value) && millis <= removal)
      if (take >= 0) takes.splice(take, 1)
      else history.fail("wrong commit", `commit ${record.version} has brought back ${value}, which no take had removed`)
    }
}

export const check = (plan: Plan, history: History, clockErrorMillis: number): Failure | undefined => {
  const calls = withLog(history)
  checkReturns(history)
  const requeues = calls
    .filter(
      ({ outcome, isInterrupted, steps }) => outcome === "unknown" && isInterrupted && operationsOf(steps).some(isTake)
    )
    .map((call) => ({ ...call, follows: call, isRequeue: true }))
  const candidates = [...calls, ...requeues]
  const circumstances = {
    mayRequeue:
      hasOutages(plan) ||
      plan.calls.some(({ steps }) => operationsOf(steps).some((operation) => rowOf(operation).requeues)) ||
      // A take that reserves returns its items if the codec waits there for the first time (see modelling-in-depth.md).
      // No process can know that beforehand, and without reservations, competing takers are 2.5 times slower.
      plan.schemas.value === "sometimesWaits" ||
      hasEvent(plan, "deploy", "drop") ||
      plan.calls.some(
        ({ modifiers, steps }) =>
          modifiers.includes("interrupt") && operationsOf(steps).some((each) => rowOf(each).takes)
      ),
    mayRewrite: hasEvent(plan, "migrate") || requeues.length > 0,
    mayRaiseEpoch: hasEvent(plan, "newEpoch", "move"),
    // `size` counts expired items until the cleanup, which searches only the front of a queue (GUARANTEES-LEASES.md).
    mayKeepExpired: mayKeepExpired(plan) || plan.constants.some(([name]) => name === "QueueCells.maxEvictedItems")
  }
  const hasOneClock = plan.processes.length === 1 && plan.events.length === 0 && plan.faults.length === 0
  const search = () => new Search({ circumstances, clockErrorMillis, hasOneClock, unknownTakes: history.unknownTakes })
  const failure = history.failures[0] ?? search().run(candidates)
  // Late commits are rare, and there are far fewer orders without them.
  return failure?.kind === "undecided" && search().run(withLog(history, true)) === undefined ? undefined : failure
}
