/**
 * Runs a plan on a real store, in real time. Each process of the plan is a `Store` with its own connections, in this one
 * thread. So there are no kills, pauses or faults of messages, and a slow call is no failure.
 */
import { randomUUID } from "node:crypto"
import { Effect, Layer, Stream } from "effect"
import { Backends } from "@weft/backends"
import { Changes, Store } from "@weft/domain"
import { History } from "../check/History.ts"
import { type Event, mayWait, type Plan } from "../plan/Plan.ts"
import { actorOf, untilFailure, untilItSucceeds } from "./Actor.ts"
import { Director, logTo, type Stage } from "./Director.ts"

const maxRunMillis = 180_000

/** Longer than each delay and each time to live that a run can reach. */
const quietMillis = 2_000

const realEvents: ReadonlyArray<Event["is"]> = ["deploy", "migrate", "dropIndexes", "drop", "export", "check"]

/** Leaves out what only a simulation can do. */
export const forRealStore = (plan: Plan): Plan => ({
  ...plan,
  faults: [],
  limits: [],
  events: plan.events.filter(({ is }) => realEvents.includes(is))
})

/** Each run needs an empty store, so it replaces `NAME` in the URL by a new name. */
export const runOnStore = async (plan: Plan, pattern: string): Promise<History> => {
  const url = pattern.replaceAll("NAME", `swarm${randomUUID().slice(0, 8)}`)
  const startMillis = performance.now()
  const history = new History(() => performance.now() - startMillis)
  const store = () => Store.layer(Backends.layer(url), plan.hasReports ? {} : { reportMillis: 0 })
  const stage: Stage = {
    store,
    events: {},
    machineFor: ({ lacks, name }) => {
      const actor = actorOf(plan, history, name, lacks)
      return {
        actor,
        start: (program) => Effect.forkScoped(untilItSucceeds(actor, Effect.provide(program, store(), { local: true })))
      }
    },
    settle: Effect.fnUntraced(function* (calls) {
      const isBusy = () => calls.some(({ call, observation }) => observation === undefined && !mayWait(call.steps))
      const quietSince = () => history.observations.at(-1)?.end.millis ?? 0
      while (isBusy() || history.millis() < quietSince() + quietMillis) yield* Effect.sleep(100)
    })
  }
  const followLog = Effect.gen(function* () {
    const changes = yield* Changes.listen(Store.changes())
    const keep = Stream.runForEach(
      Stream.takeWhile(changes, ({ _tag }) => _tag !== "Gap"),
      (record) =>
        Effect.sync(() => record._tag === "Commit" && history.commits.push({ record, millis: history.millis() }))
    )
    yield* Effect.forkScoped(keep)
  })
  const watchdog = untilFailure(history, () => {
    if (history.millis() > maxRunMillis) history.fail("endless", `The run has not ended after ${maxRunMillis} ms`)
  })
  const program = Effect.andThen(followLog, Effect.raceFirst(new Director(plan, history, stage).run(), watchdog)).pipe(
    Effect.scoped,
    Effect.provide(Layer.provideMerge(store(), logTo(history)))
  )
  // The cast is right: the program needs only a store and a scope.
  await Effect.runPromise(program as Effect.Effect<unknown, unknown>)
  return history
}
