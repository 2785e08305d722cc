/** Runs the features together: one process writes a batch, and others finish its work and check all data. */
import { Deferred, Effect, Fiber, Schedule } from "effect"
import { until } from "../../../packages/domain/test/support/until.ts"
import { denial } from "./access.ts"
import { Handles } from "./api.ts"
import { data, functions } from "./data.ts"
import { items, messages, tuples } from "./deliveries.ts"
import { type Feature, has } from "./Feature.ts"
import { checkpoints, crowd, flows, jobs, results, schedules } from "./jobs.ts"
import { locks } from "./locks.ts"
import { remoteWorkflows, workflows } from "./workflows.ts"

const exported = { data, items, messages, jobs, results, checkpoints, flows, schedules, crowd }
const typed = { ...exported, functions, tuples, locks }

/** The sets of features that a test can ask for. */
const selections = {
  all: { ...typed, workflows },
  "of a user": { ...typed, workflows, denial },
  "of a typed client": typed,
  "of an export": exported,
  "remote workflows": { remoteWorkflows },
  crowd: { crowd }
}

export type Selection = keyof typeof selections

/** Runs a step of each feature, and names the feature in its errors. */
const forEach = <A, E, R>(selection: Selection, step: (feature: Feature) => Effect.Effect<A, E, R> | undefined) =>
  Effect.forEach(
    Object.entries<Feature>(selections[selection]),
    ([name, feature]) => Effect.withSpan(step(feature) ?? Effect.void, name),
    { concurrency: "unbounded", discard: true }
  )

export const write = (selection: Selection, batch: string) => forEach(selection, (feature) => feature.write(batch))

export const inspect = (selection: Selection, batch: string) =>
  forEach(selection, (feature) => feature.inspect?.(batch))

/** Returns when each taker is inside its handler, where it stays. If a stall costs one its lease, it takes again. */
export const takeAndHang = forEach("all", ({ takers }) =>
  Effect.forEach(
    takers?.(Effect.never) ?? [],
    Effect.fnUntraced(function* (_, i) {
      const reached = yield* Deferred.make<void>()
      const taker = takers!(Effect.andThen(Deferred.succeed(reached, undefined), Effect.never))[i]!
      yield* Effect.forkScoped(Effect.retry(Effect.tapError(taker, Effect.logWarning), Schedule.spaced(100)))
      yield* Deferred.await(reached)
    })
  )
)

/** Does the work of the last batch, beside any other process. Then checks all batches, and that each task ran once. */
export const finish = Effect.fnUntraced(function* (selection: Selection, batches: ReadonlyArray<string>) {
  const { ledger } = yield* Handles
  const batch = batches.at(-1)!
  const tasks = Object.values<Feature>(selections[selection]).flatMap((feature) => feature.tasks ?? [])
  const runs = Effect.map(ledger.entries({ prefix: [batch] }), (entries) => {
    const counted = new Map(entries.map(([[, name], runs]) => [name, runs]))
    return Object.fromEntries(tasks.map((name) => [name, counted.get(name) ?? 0]))
  })
  const workers = yield* Effect.forkChild(forEach(selection, (feature) => feature.work?.(batch)))
  const done = Effect.andThen(
    until(runs, (all) => !Object.values(all).includes(0), { pause: Effect.sleep(100) }),
    forEach(selection, (feature) => feature.check?.(batches))
  )
  yield* Effect.raceFirst(done, Effect.andThen(Fiber.join(workers), Effect.never)).pipe(
    Effect.timeoutOrElse({
      duration: "5 minutes",
      orElse: () => Effect.flatMap(runs, (all) => Effect.die(`The work hangs. Its runs: ${JSON.stringify(all)}`))
    })
  )
  yield* Fiber.interrupt(workers)
  yield* has(runs, Object.fromEntries(tasks.map((name) => [name, 1])))
})
