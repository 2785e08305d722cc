/**
 * Tests the graceful shutdown of workers of jobs, workflows and `DurableQueue`s. If they are started as the guide says,
 * they stop concurrently, and their handlers get one grace period to finish.
 */
import { assert } from "@effect/vitest"
import { Duration, Effect, Fiber, Layer, Logger, Schema } from "effect"
import { PersistedQueue } from "effect/persistence"
import { DurableQueue } from "effect/workflow"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as WeftPersistedQueue from "../../../src/effect/WeftPersistedQueue.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { itemQueue } from "../../../src/work/workflows/stored/items.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, scenario, step, workflowNamed } from "../../support/workflows/support.ts"
import { inOrder, wait3s, law } from "./laws.ts"

const persistedQueues = Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore())
const services = Layer.merge(WeftWorkflow.layer(), persistedQueues)
const ended = DCounter.make("ended")
const durableQueue = (name: string) =>
  DurableQueue.make({ name, payload: { key: Schema.String }, idempotencyKey: ({ key }) => key })
const oneItem = Effect.provide(DurableQueue.process(durableQueue("a"), { key: "1" }), persistedQueues)
const itemsOf = (name: string) => itemQueue(`effect/queue/DurableQueue/${name}`)
const millisToStop = (fiber: Fiber.Fiber<unknown, unknown>) =>
  Effect.map(Effect.timed(Fiber.interrupt(fiber)), ([duration]) => Duration.toMillis(duration))

for (const seconds of [8, 60])
  law(`six workers with handlers of ${seconds} seconds stop within one grace period`, function* ({ log, note }) {
    const work = Effect.orDie(
      inOrder(note("begins"), Effect.sleep(seconds * 1_000), ended.add(1))
    ) as Effect.Effect<void>
    const [names, keys] = [
      ["a", "b"],
      ["1", "2", "3"]
    ]
    const jobs = names.map((name) => DJobs.make(name, { value: Schema.String }))
    const flows = names.map(workflowNamed)
    const Offers = workflowNamed("Offers")
    const layers = Layer.mergeAll(
      Offers.toLayer(({ key }) =>
        Effect.as(
          Effect.forEach(names, (name) => DurableQueue.process(durableQueue(name), { key }), { concurrency: 2 }),
          null
        )
      ),
      ...flows.map((flow) => flow.toLayer(() => step("work", work))),
      ...names.map((name, i) => DurableQueue.worker(durableQueue(name), () => work, { concurrency: i + 1 }))
    )
    const workers = [...jobs.map((queue) => queue.worker(() => work)), Layer.launch(layers)]
    const cutOff: Array<string> = []
    const logger = Logger.make(({ message }) =>
      cutOff.push(...(/"(.*?)": .* had not ended/.exec(String(message))?.slice(1) ?? []))
    )
    const start = Effect.forkChild(
      Effect.provide(
        Effect.all(workers, { concurrency: "unbounded" }),
        Layer.provideMerge(Layer.fresh(services), Logger.layer([logger]))
      )
    )
    const call = Effect.provideContext(yield* Layer.build(services))
    for (const key of keys) {
      for (const queue of jobs) yield* queue.add(key, { id: key })
      for (const flow of [...flows, Offers]) yield* call(flow.execute({ key }, { discard: true }))
    }
    const first = yield* Effect.tap(start, wait3s)
    const running = 2 + 6 + 3
    assert.lengthOf(log, running)

    assert.closeTo(yield* millisToStop(first), Math.min(seconds - 3, 10) * 1_000, 500)
    assert.deepStrictEqual([log.length, yield* ended.get], [running, seconds < 10 ? running : 0])
    const queues = [...jobs, ...names.map(itemsOf), ...names.map((name) => executions.queue(name))]
    assert.sameMembers([...new Set(cutOff)], seconds < 10 ? [] : queues.map(({ name }) => name))
    for (const queue of queues) {
      const { active, dead } = yield* queue.counts
      const left = [...(yield* queue.list("waiting")), ...(yield* queue.list("delayed"))]
      assert.deepStrictEqual([active, dead, left.filter((job) => job.attempts > 0 || job.failure)], [0, 0, []])
      if (seconds > 10) assert.lengthOf(left, 3)
    }

    yield* Effect.andThen(start, Effect.sleep(seconds * 3_000 + 5_000))
    assert.strictEqual(yield* ended.get, 18)
  })

law("the worker of a DurableQueue stops immediately if it is idle after handling an item", function* () {
  const call = Effect.provideContext(yield* Layer.build(services))
  const app = yield* scenario(() => oneItem)
  const worker = yield* Effect.forkChild(call(DurableQueue.makeWorker(durableQueue("a"), () => Effect.void)))
  yield* Effect.all([app.work, app.result, wait3s])
  assert.isBelow(yield* millisToStop(worker), 100)
})

law("a queue item interrupted by a shutdown is rerun before it is compensated", function* ({ log, note, undone }) {
  const call = Effect.provideContext(yield* Layer.build(services))
  const app = yield* scenario(() => undone(oneItem, "undo"))
  const handler = () => Effect.andThen(note("begins"), Effect.delay(note("ends"), "20 seconds"))
  const start = Effect.forkChild(call(DurableQueue.makeWorker(durableQueue("a"), handler)))
  const worker = yield* start
  yield* Effect.all([app.work, app.start, wait3s, Fiber.interrupt(worker), app.interrupt, wait3s])
  yield* Effect.all([start, Effect.exit(app.result)])
  assert.deepStrictEqual(log, ["begins", "begins", "ends", "undo"])
})
