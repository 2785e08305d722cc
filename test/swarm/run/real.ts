/**
 * Runs a plan on a real store, in real time. Each process of the plan is a `Store` with its own connections, in this one
 * thread. So there are no kills, pauses or faults of messages, and a slow call is no failure.
 */
import { randomUUID } from "node:crypto"
import { Effect, Layer, type Scope, Stream } from "effect"
import { Backends } from "@weft/backends"
import { Changes, DCounter, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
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

/** A Raft URL starts a node, which can run only once. So the processes share it, and it outlives them. */
const backendAt = (url: string): Effect.Effect<() => Layer.Layer<Backend, unknown>, unknown, Scope.Scope> =>
  url.startsWith("raft:")
    ? Effect.map(Layer.build(Backends.layer(url)), (node) => () => Layer.succeedContext(node))
    : Effect.succeed(() => Backends.layer(url))

const run = Effect.fnUntraced(function* (plan: Plan, history: History, urls: ReadonlyArray<string>) {
  const backends = yield* Effect.forEach(urls, backendAt, { concurrency: "unbounded" })
  let opened = 0
  const store = () => Store.layer(backends[opened++ % backends.length]!(), plan.hasReports ? {} : { reportInterval: 0 })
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
    return yield* Effect.forkScoped(keep)
  })
  const direct = Effect.gen(function* () {
    const following = yield* followLog
    yield* new Director(plan, history, stage).run()
    // Only a complete log shows that a call with an unknown outcome has not committed.
    const { version } = yield* Tx.versioned(DCounter.make("end of the log").add(1))
    const isComplete = () => history.commits.some(({ record }) => record.version === version)
    while (!isComplete() && following.pollUnsafe() === undefined) yield* Effect.sleep(10)
    history.hasAllCommits = isComplete()
  })
  const watchdog = untilFailure(history, () => {
    if (history.millis() > maxRunMillis) history.fail("endless", `The run has not ended after ${maxRunMillis} ms`)
  })
  yield* Effect.raceFirst(direct, watchdog).pipe(Effect.scoped, Effect.provide(store()))
})

/** Each run needs an empty store, so it replaces `NAME` in the URLs by a new name. The processes use the URLs in turn. */
export const runOnStore = async (plan: Plan, patterns: ReadonlyArray<string>): Promise<History> => {
  const name = `swarm${randomUUID().slice(0, 8)}`
  const urls = patterns.map((pattern) => pattern.replaceAll("NAME", name))
  const startMillis = performance.now()
  const history = new History(() => performance.now() - startMillis)
  const program = run(plan, history, urls).pipe(Effect.scoped, Effect.provide(logTo(history)))
  // The cast is right: the program needs only a store and a scope.
  await Effect.runPromise(program as Effect.Effect<unknown, unknown>)
  return history
}
