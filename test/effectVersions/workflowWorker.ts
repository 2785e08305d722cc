/**
 * Takes some executions through one stage of a workflow, on a file. Each stage but the last ends at a signal: inside a
 * retry, a race, and `into`. Prints what has happened to each execution, as JSON pairs of its id and a text.
 */
import { Effect, Layer, Logger, Option, Schedule, Schema } from "effect"
import { ClusterSchema } from "effect/cluster"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { FileBackend } from "@weft/backends"
import { DMap, Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { unions } from "./unions.ts"

const [path, stageText, ...ids] = process.argv.slice(2)
const stage = Number(stageText)
const lastStage = 3

class Refused extends Schema.TaggedError<Refused>()("Refused", {}) {}

const shape = { payload: { id: Schema.String }, success: Schema.String, error: Refused }
const Order = Workflow.make("Order", { ...shape, idempotencyKey: ({ id }) => id })
const Child = Workflow.make("Child", { ...shape, idempotencyKey: ({ id }) => id })
const reached = DMap.make("reached", { key: Schema.String, value: Schema.Int })
const gate = (number: number) => DurableDeferred.make(`gate ${number}`)

const events: Array<readonly [string, string]> = []

const order = Effect.fnUntraced(function* ({ id }: { readonly id: string }) {
  const step = (name: string, isRefused = (_attempt: number) => false) =>
    Activity.make({
      name,
      error: Refused,
      execute: Activity.CurrentAttempt.use((attempt) => {
        events.push([id, `${name} ${attempt}`])
        return isRefused(attempt) ? Effect.fail(new Refused()) : Effect.void
      })
    })
  const undoable = (name: string) => Workflow.withCompensation(step(name), () => Effect.orDie(step(`undo ${name}`)))
  const wait = (number: number) =>
    Activity.make({ name: `reach ${number}`, execute: Effect.orDie(reached.set(id, number)) })
      .annotate(ClusterSchema.WithTransaction, true)
      .pipe(Effect.andThen(DurableDeferred.await(gate(number))))
  const key = (name: string) => Activity.make({ name, success: Schema.String, execute: Activity.idempotencyKey("key") })
  const { schema, value } = unions["of classes"]

  const firstKey = yield* key("first key")
  const owner = yield* Activity.make({ name: "owner", success: schema, execute: Effect.succeed(value) })
  yield* undoable("reserve")
  const flaky = step("flaky", (attempt) => attempt < 3)
  yield* Activity.retry(Effect.andThen(flaky, wait(1)), { times: 5 })
  const limit = DurableClock.sleep({ name: "limit", duration: "3 days" })
  const effects = [Effect.as(wait(2), "signal"), Effect.as(limit, "limit")] as const
  const winner = yield* DurableDeferred.raceAll({ name: "race", success: Schema.String, error: Schema.Never, effects })
  yield* DurableDeferred.into(
    Effect.andThen(undoable("pay"), wait(3)),
    DurableDeferred.make("paid", { error: Refused })
  )
  const child = yield* Child.execute({ id })
  const isSameKey = (yield* key("second key")) === firstKey
  yield* step("ship", () => id.startsWith("refused"))
  return `${JSON.stringify(owner)} ${winner} ${child} ${isSameKey}`
})

const advance = Effect.fnUntraced(function* (id: string) {
  const executionId = yield* Order.executionId({ id })
  if (stage === 0) yield* Order.execute({ id }, { discard: true })
  else {
    const token = DurableDeferred.tokenFromExecutionId(gate(stage), { workflow: Order, executionId })
    yield* DurableDeferred.succeed(gate(stage), { token, value: undefined })
  }
  if (stage === lastStage)
    events.push([id, yield* Effect.catch(Order.execute({ id }), ({ _tag }) => Effect.succeed(_tag))])
  else yield* Effect.repeat(reached.get(id), { until: Option.contains(stage + 1), schedule: Schedule.spaced(50) })
})

const application = Layer.mergeAll(
  Order.toLayer(order),
  Child.toLayer(() => Effect.succeed("child"))
).pipe(
  Layer.provideMerge(WeftWorkflow.layer()),
  Layer.provideMerge(Store.layer(FileBackend.layer({ path: path! }))),
  Layer.provideMerge(Logger.layer([]))
)
await Effect.runPromise(Effect.provide(Effect.forEach(ids, advance, { concurrency: "unbounded" }), application))
console.log(JSON.stringify(events))
