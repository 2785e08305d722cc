/** The code that the call sites of `everywhere.test.ts` run, as a module that `weft serve --module` can load. */
import { Cause, Context, Effect, Layer, Queue, Schedule, Schema } from "effect"
import { DJobs, DMap, Tx } from "@weft/domain"
import { ServerFunction, ServerQuery } from "@weft/server"
import { application, features, type Step } from "./features.ts"

/** The last failure of each row. Most call sites hide it from their caller. */
export class Failures extends Context.Service<Failures, Map<string, string>>()("Failures") {}

/** Calls the feature with this name. */
export const act = (name: string): Effect.Effect<void, never, any> =>
  features
    .find((feature) => feature.name === name)!
    .call.pipe(
      Effect.tapCause((cause) => Failures.useSync((failures) => failures.set(name, String(Cause.squash(cause))))),
      Effect.asVoid,
      Effect.orDie
    )

const contested = DMap.make("contested", { key: Schema.String, value: Schema.Boolean })

/** The body of a transaction whose first attempt has a conflict. */
export const actTwice = (name: string): Step<void> =>
  Effect.gen(function* () {
    const isRetry = yield* contested.has(name)
    yield* act(name)
    if (!isRetry) yield* Tx.outside(contested.set(name, false))
    yield* contested.set(name, true)
  })

const schemas = { payload: { name: Schema.String }, success: Schema.Void }

/** The services of the rows are not in their types, which `Step` has erased. */
const erased = (step: Step<void>) => Effect.orDie(step) as Effect.Effect<void>

export const api = {
  tasks: DJobs.make("remote tasks", { value: Schema.String, result: Schema.Void, retry: Schedule.recurs(0) }),
  call: ServerFunction.make("call", { ...schemas, run: ({ name }) => erased(actTwice(name)) }),
  after: ServerFunction.make("after", { ...schemas, run: ({ name }) => Tx.onCommit(erased(act(name))) }),
  query: ServerQuery.make("query", { ...schemas, run: ({ name }) => erased(act(name)) })
}
export const { after, call, query } = api

export const services = Layer.merge(
  application,
  Layer.sync(Failures, () => new Map())
)

/** Gets the services that `weft serve` has built, so that the test can look at their data. */
export const built = Effect.runSync(Queue.unbounded<Context.Context<any>>())

/** @public `weft serve --module` reads this export. */
export const layer = Layer.provideMerge(
  Layer.effectDiscard(Effect.flatMap(Effect.context<any>(), (context) => Queue.offer(built, context))),
  services
)
