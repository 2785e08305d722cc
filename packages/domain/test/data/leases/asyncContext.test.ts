/** No handler inherits the async context of another. `test/leases/prefetch` has the workers that prefetch. */
import { AsyncLocalStorage } from "node:async_hooks"
import { Effect, Exit, Latch, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DQueue, DTopic, Store } from "../../../src/index.ts"

type Step = Effect.Effect<unknown, unknown, Store>

const value = Schema.Int
const [jobs, queue, topic] = [DJobs.make("j", { value }), DQueue.make("q", { value }), DTopic.make("t", { value })]
const numbers = [1, 2, 3, 4, 5, 6]
const addJobs = jobs.addMany(numbers.map((value) => ({ value })))
const tenant = new AsyncLocalStorage<string>()
const enter = (name: string) => Effect.sync(() => tenant.enterWith(name))

it.each<readonly [string, add: Step, work: (handler: Effect.Effect<void>) => Step]>([
  ["a worker of jobs", addJobs, (handler) => jobs.worker(() => handler)],
  ["a batch worker", addJobs, (handler) => jobs.batchWorker(() => Effect.as(handler, [Exit.void]), { size: 1 })],
  ["a loop of `process`", queue.offerAll(numbers), (handler) => Effect.forever(queue.process(() => handler))],
  [
    "a subscription",
    Effect.andThen(
      topic.subscribe("s"),
      Effect.forEach(numbers, (n) => topic.publish(n))
    ),
    (handler) => Effect.flatMap(topic.subscribe("s"), ({ worker }) => worker(() => handler))
  ]
])("each handler of %s starts in the context of its caller", async (_, add, work) => {
  const [seen, isDone] = [[] as Array<string | undefined>, Latch.makeUnsafe()]
  const handler = Effect.gen(function* () {
    if (seen.push(tenant.getStore()) === numbers.length) isDone.openUnsafe()
    yield* Effect.all([enter("before"), Effect.yieldNow, enter("after")])
  })
  const program = Effect.all([add, Effect.yieldNow, enter("caller"), Effect.raceFirst(work(handler), isDone.await)])
  await Effect.runPromise(Effect.provide(program, Store.layerMemory))
  expect(seen).toEqual(numbers.map(() => "caller"))
})
