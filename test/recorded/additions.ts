/**
 * What the recordings have since 2f76a096e: a subscription's dead letters and a schedule with `catchUp`, which need format
 * 2 of exports, and a workflow execution that waits for its key. The rules of `contents.ts` hold.
 */
import { strict as assert } from "node:assert"
import { Effect, Layer, Option, Schedule, Schema } from "effect"
import { DurableDeferred, Workflow } from "effect/workflow"
import { DJobs, DTopic } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"

const letters = DTopic.make("letters", { value: Schema.String })
const reports = DJobs.make("reports", { value: Schema.String })

export const collections = [letters, reports]

const schedule = Schedule.spaced(10)

export const fill = Effect.gen(function* () {
  const reader = yield* letters.subscribe("reader")
  yield* letters.publishAll(["retried", "dead"])
  yield* Effect.raceFirst(
    reader.worker(() => Effect.fail("declined"), { retry: Schedule.recurs(1) }),
    Effect.repeat(reader.deadLetters(), { until: ({ length }) => length === 2, schedule })
  )
  yield* reader.retryDeadLetters(1)
  yield* letters.publish("unread")
  yield* reports.repeat("daily", "1 day", "report", { start: "2200-01-01T00:00Z", catchUp: "7 days" })
})

export const checkCollections = Effect.gen(function* () {
  const reader = yield* letters.subscribe("reader")
  assert.deepEqual(
    (yield* reader.deadLetters()).map(({ deliveries, failure, value }) => [value, deliveries, failure]),
    [[Option.some("dead"), 2, "declined"]]
  )
  const next = reader.process(({ value }) => Effect.succeed(value))
  assert.deepEqual([yield* next, yield* next], ["retried", "unread"])
  const [daily] = yield* reports.schedules()
  assert.equal(daily?.catchUpMillis, 7 * 86_400_000)
})

const Sync = WeftWorkflow.withScheduling(
  Workflow.make("Sync", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id, success: Schema.Int }),
  () => ({ open: { key: "ada" } })
)
const Go = DurableDeferred.make("go", { success: Schema.Int })
const [holder, waiter] = [{ id: "holder" }, { id: "waiter" }]

const workerWith = (begun: Set<string>) =>
  Sync.toLayer(({ id }) =>
    Effect.andThen(
      Effect.sync(() => begun.add(id)),
      DurableDeferred.await(Go)
    )
  ).pipe(Layer.provideMerge(WeftWorkflow.layer()))

export const startWorkflows = Effect.gen(function* () {
  const id = yield* Sync.execute(holder, { discard: true })
  yield* Effect.repeat(Sync.poll(id), { until: Option.isSome, schedule })
  yield* Sync.execute(waiter, { discard: true })
}).pipe(Effect.provide(workerWith(new Set())))

const signal = (payload: { readonly id: string }, value: number) =>
  Effect.flatMap(DurableDeferred.tokenFromPayload(Go, { workflow: Sync, payload }), (token) =>
    DurableDeferred.succeed(Go, { token, value })
  )

/** Fails unless the waiting execution begins after the one that holds the key, although its signal comes first. */
export const checkWorkflows = Effect.suspend(() => {
  const begun = new Set<string>()
  return Effect.gen(function* () {
    yield* signal(waiter, 2)
    yield* signal(holder, 1)
    assert.deepEqual([yield* Sync.execute(holder), yield* Sync.execute(waiter)], [1, 2])
    assert.deepEqual([...begun], ["holder", "waiter"])
  }).pipe(Effect.provide(workerWith(begun)))
})
