/**
 * Tests that deploys, shutdowns and store moves cost jobs and queue items no attempt, and that a process leaves work
 * that it can't decode to those that can.
 */
import { Clock, Deferred, Effect, Exit, Layer, Schema, Scope } from "effect"
import { Workflow } from "effect/workflow"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DJobs, DPriorityQueue, DQueue, type Store } from "../../../src/index.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import * as FarStore from "../../support/FarStore.ts"
import { executions } from "../../support/workflows/support.ts"
import { simulate, World } from "../../admin/move/World.ts"

type Kind = "both" | "old" | "new"
interface Task {
  readonly kind: Kind
  readonly n: number
  readonly text: string
}
type Handler = (task: Task, attempt: number) => Effect.Effect<void, unknown, Store>

const schemaOf = (kinds: ReadonlyArray<Kind>): Schema.Codec<Task> =>
  Schema.Struct({ kind: Schema.Literals(kinds), n: Schema.Int, text: Schema.String })

const newSchema = schemaOf(["both", "old", "new"])
const oldSchema = schemaOf(["both", "old"])
const upTo = (length: number) => Array.from({ length }, (_, i) => i)

/** A collection and a way to consume it. Each task has only one attempt, so a wasted attempt loses the task. */
interface Subject {
  readonly add: (value: Schema.Codec<Task>, task: Task) => Effect.Effect<unknown, unknown, Store>
  readonly work: (value: Schema.Codec<Task>, handler: Handler) => Effect.Effect<unknown, unknown, Store>
}

const grace = "5 seconds"
const jobsOf = (value: Schema.Codec<Task>) => DJobs.make("tasks", { value })

const jobs = (options?: (task: Task) => DJobs.AddOptions): Subject => ({
  add: (value, task) => jobsOf(value).add(task, { maxAttempts: 1, ...options?.(task) }),
  work: (value, handler) => jobsOf(value).worker((task, run) => handler(task, run.attempts), { concurrency: 4, grace })
})

const items = (
  make: (name: string, options: { value: Schema.Codec<Task>; maxDeliveries?: number }) => DQueue.DQueue<Task>,
  options?: { grace: typeof grace }
): Subject => ({
  add: (value, task) => make("tasks", { value }).offer(task),
  work: (value, handler) => {
    const queue = make("tasks", { value, maxDeliveries: 1 })
    return Effect.forever(queue.process((task, { deliveries }) => handler(task, deliveries), options))
  }
})

const withGrace: Record<string, Subject> = {
  jobs: jobs(),
  "jobs in groups": jobs(({ n }) => ({ group: `${n % 5}` })),
  "large jobs": { ...jobs(), add: (value, task) => jobs().add(value, { ...task, text: "x".repeat(5_000) }) },
  "jobs under limits": {
    ...jobs(),
    add: (value, task) =>
      Effect.andThen(
        jobsOf(value).setLimits({ maxActive: 8, rateLimit: { max: 1_000, per: "1 second" } }),
        jobs().add(value, task)
      )
  },
  batches: {
    ...jobs(),
    work: (value, handler) =>
      jobsOf(value).batchWorker(
        (batch) => Effect.forEach(batch, (job) => Effect.map(handler(job.value, job.run.attempts), Exit.succeed)),
        { size: 4, grace }
      )
  },
  items: items(DQueue.make, { grace }),
  "items with priorities": items(DPriorityQueue.make, { grace })
}

const subjects: Record<string, Subject> = {
  ...withGrace,
  "jobs by `process`": {
    ...jobs(),
    work: (value, handler) => Effect.forever(jobsOf(value).process((task, run) => handler(task, run.attempts)))
  },
  "items without a grace period": items(DQueue.make)
}

/** Returns a function that starts a process. All share one store, which is 1 ms away. */
const cluster = () => {
  const server = MemoryBackend.make()
  return Effect.map(
    Effect.suspend(() => FarStore.openProcess(FarStore.remote(server))),
    ({ run }) => run
  )
}

/** A handler that takes some time, and notes each start and each end. */
const recorder = (millis = 0) => {
  const starts: Array<{ readonly task: Task; readonly attempt: number; readonly atMillis: number }> = []
  const ends: Array<number> = []
  const handler: Handler = Effect.fnUntraced(function* (task, attempt) {
    starts.push({ task, attempt, atMillis: yield* Clock.currentTimeMillis })
    yield* Effect.sleep(millis)
    ends.push(task.n)
  })
  return { starts, ends, handler, attempts: () => starts.map(({ attempt }) => attempt) }
}

const test = (name: string, body: () => Generator<Effect.Effect<unknown, unknown, Scope.Scope>, void, never>) =>
  it(name, () => simulate(Effect.gen(body)))

const plainTask: Task = { kind: "both", n: 0, text: "" }

describe.each(Object.entries(subjects))("%s", (_, { add, work }) => {
  test("old workers leave new work to an idle new worker immediately", function* () {
    const start = cluster()
    const { attempts, handler, starts } = recorder()
    for (const value of [oldSchema, oldSchema, oldSchema, newSchema, oldSchema]) {
      yield* Effect.forkScoped((yield* start)(work(value, handler)))
      yield* Effect.sleep(100)
    }
    const run = yield* start
    for (const n of upTo(12)) {
      yield* run(add(newSchema, { kind: n % 3 === 0 ? "both" : "new", n, text: "" }))
      yield* Effect.sleep(200)
      expect(starts.at(-1)?.task.n).toBe(n)
    }
    expect(attempts()).toEqual(Array(12).fill(1))
  })

  test("an old worker skips a backlog of new work, which a new worker gets as soon as it starts", function* () {
    const start = cluster()
    const { attempts, ends, handler } = recorder()
    const [old, next] = [yield* start, yield* start]
    yield* old(add(oldSchema, plainTask))
    yield* Effect.forkScoped(old(work(oldSchema, handler)))
    for (const n of upTo(140)) yield* next(add(newSchema, { kind: "new", n: 5 * n + 1, text: "" }))
    yield* Effect.sleep("35 seconds")
    yield* old(add(oldSchema, { ...plainTask, n: 5 }))
    yield* Effect.sleep("1 second")
    expect(ends).toEqual([0, 5])
    yield* Effect.forkScoped(next(work(newSchema, handler)))
    yield* Effect.sleep("5 seconds")
    expect(attempts()).toEqual(Array(142).fill(1))
  })

  test("a store that closes before its worker costs no attempt", function* () {
    const start = cluster()
    const { attempts, handler } = recorder(60_000)
    yield* (yield* start)(add(newSchema, plainTask))
    for (const _ of upTo(3)) {
      const scope = yield* Scope.make()
      yield* Effect.forkScoped((yield* Scope.provide(start, scope))(work(newSchema, handler)))
      yield* Effect.sleep(200)
      yield* Scope.close(scope, Exit.void)
    }
    expect(attempts()).toEqual([1, 1, 1])
  })

  test("a move of the store costs no attempt", function* () {
    const world = new World()
    const { attempts, ends, handler } = recorder(30_000)
    const run = yield* world.start("worker")
    yield* run(add(newSchema, plainTask))
    yield* Effect.forkScoped(run(work(newSchema, handler)))
    yield* Effect.andThen(Effect.sleep(100), world.move("a", "b"))
    yield* Effect.andThen(Effect.sleep("2 seconds"), world.move("b", "c"))
    yield* Effect.sleep("33 seconds")
    expect([attempts(), ends]).toEqual([[1, 1, 1], [0]])
  })
})

describe.each(Object.entries(withGrace))("%s", (_, { add, work }) => {
  const workBriefly = (start: ReturnType<typeof cluster>, handler: Handler) =>
    Effect.scoped(
      Effect.flatMap(start, (run) =>
        Effect.andThen(Effect.forkScoped(run(work(newSchema, handler))), Effect.sleep(200))
      )
    )

  test("a worker that stops finishes work that is shorter than its grace period", function* () {
    const start = cluster()
    const { ends, handler, starts } = recorder(4_000)
    yield* (yield* start)(add(newSchema, plainTask))
    for (const _ of upTo(2)) yield* workBriefly(start, handler)
    expect([starts.length, ends]).toEqual([1, [0]])
  })

  test("work that exceeds the grace period goes to the next worker, and never uses an attempt", function* () {
    const start = cluster()
    const { attempts, handler } = recorder(60_000)
    yield* (yield* start)(add(newSchema, plainTask))
    for (const _ of upTo(12)) yield* workBriefly(start, handler)
    expect(attempts()).toEqual(Array(12).fill(1))
  })
})

test("a handler that fails because of a move has used no attempt", function* () {
  const world = new World()
  const run = yield* world.start("worker")
  const [queue, moved] = [jobsOf(newSchema), Deferred.makeUnsafe<void>()]
  const id = yield* run(queue.add(plainTask, { maxAttempts: 1, keepResult: "1 hour" }))
  const handler = (_: Task, { check }: DJobs.Run) =>
    Effect.uninterruptible(Effect.andThen(Deferred.await(moved), check))
  yield* Effect.forkScoped(run(queue.worker(handler)))
  yield* Effect.andThen(Effect.sleep(100), world.move("a", "b"))
  yield* Deferred.succeed(moved, undefined)
  yield* run(queue.awaitResult(id))
})

test("an item whose `process` always times out is not dead-lettered, and blocks no others", function* () {
  const run = yield* cluster()
  const queue = DQueue.make("slow", { value: Schema.Int, maxDeliveries: 1 })
  const seen: Array<number> = []
  const handler = (millis: number) =>
    Effect.andThen(
      Effect.sync(() => seen.push(millis)),
      Effect.sleep(millis)
    )
  yield* run(queue.offerAll([5_000, 1]))
  for (const _ of upTo(5)) yield* run(Effect.timeoutOption(queue.process(handler), 100))
  expect(seen).toEqual([5_000, 5_000, 5_000, 5_000, 1])
  expect(yield* run(queue.process((_, { deliveries }) => Effect.succeed(deliveries)))).toBe(1)
})

test("each old worker tries an undecodable workflow execution once, and leaves it to a new worker", function* () {
  const start = cluster()
  const ran: Array<number> = []
  const workflowOf = (task: Schema.Codec<Task>) =>
    Workflow.make("Task", { payload: { task }, idempotencyKey: ({ task }) => `${task.n}` })
  const startWorker = Effect.fnUntraced(function* (task: Schema.Codec<Task>) {
    const worker = workflowOf(task).toLayer(({ task }) => Effect.sync(() => void ran.push(task.n)))
    yield* (yield* start)(Layer.build(Layer.provide(worker, WeftWorkflow.layer())))
    yield* Effect.sleep(300)
  })
  const run = yield* start
  const execute = (n: number) =>
    workflowOf(newSchema)
      .execute({ task: { kind: "new", n, text: "" } }, { discard: true })
      .pipe(Effect.provide(WeftWorkflow.layer()), run)
  yield* Effect.forEach([oldSchema, oldSchema, oldSchema], startWorker)
  yield* Effect.andThen(execute(0), Effect.sleep("1 second"))
  const [stalled] = yield* run(executions.queue("Task").list("delayed"))
  // The fourth attempt has followed the backoff.
  expect(stalled?.attempts).toBe(4)
  yield* Effect.andThen(Effect.sleep("1 minute"), startWorker(newSchema))
  expect(ran).toEqual([0])
  yield* Effect.andThen(execute(1), Effect.sleep(300))
  expect(ran).toEqual([0, 1])
})
