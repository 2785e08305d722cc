/** Jobs, in each state and with each kind of stored option. */
import { strict as assert } from "node:assert"
import { Effect, Option } from "effect"
import type { DJobs } from "@weft/domain"
import { until } from "../../../packages/domain/test/support/until.ts"
import { century, Handles, type Task } from "./api.ts"
import { count, type Feature, graceful, handle, has, taskOf } from "./Feature.ts"
import { assertSame, sampleOf } from "./samples.ts"

const drained = (queue: Pick<DJobs.DJobs<unknown>, "counts">) =>
  until(queue.counts, ({ active, blocked, delayed, waiting }) => active + blocked + delayed + waiting === 0)

const ofGroup = ["group 1", "group 2", "group 3"]
const names = ["slow", "urgent", "debounced", ...ofGroup]

/** Priorities, groups and debouncing. */
export const jobs: Feature = {
  tasks: names,
  write: Effect.fnUntraced(function* (batch) {
    const { jobs } = yield* Handles
    const add = (name: string, options: DJobs.AddOptions) =>
      jobs.add(taskOf(batch, name), { id: `${batch} ${name}`, ...options })
    yield* add("slow", { priority: 5 })
    yield* add("urgent", { priority: -5 })
    for (const name of ofGroup) yield* add(name, { group: batch, priority: 1 })
    for (const name of ["replaced", "debounced"])
      yield* add(name, { id: `${batch} debounced`, onDuplicate: "debounce", delay: century })
  }),
  inspect: Effect.fnUntraced(function* (batch) {
    const waiting = (yield* (yield* Handles).jobs.list("waiting")).map(({ id }) => id)
    assertSame([waiting[0], waiting.at(-1)], [`${batch} urgent`, `${batch} slow`])
  }),
  // The second is the first of its group, which then waits for it.
  takers: (hang) => Array(2).fill(Handles.use(({ jobs }) => jobs.process(() => hang))),
  work: Effect.fnUntraced(function* (batch) {
    const { jobs, ledger } = yield* Handles
    const run = Effect.fnUntraced(function* (task: Task) {
      for (const earlier of ofGroup.slice(0, Math.max(0, ofGroup.indexOf(task.name))))
        yield* has(ledger.get([batch, earlier]), 1)
      return yield* Effect.as(handle(task), task.sample)
    })
    yield* jobs.change(`${batch} debounced`, { delay: 0 })
    return yield* jobs.worker(run, { concurrency: 3, ...graceful })
  }),
  check: Effect.fnUntraced(function* (batches) {
    const { jobs } = yield* Handles
    yield* drained(jobs)
    for (const batch of batches) yield* has(jobs.awaitResult(`${batch} slow`), sampleOf(batch))
  })
}

/** Jobs that the writer has completed, or given up. */
export const results: Feature = {
  write: Effect.fnUntraced(function* (batch) {
    const { reports } = yield* Handles
    yield* reports.add(batch, { id: batch })
    yield* reports.process(() => Effect.succeed(sampleOf(batch)))
    yield* reports.add(batch, { id: `${batch} dead`, maxAttempts: 1 })
    yield* has(Effect.flip(reports.process(() => Effect.fail("no such address"))), "no such address")
  }),
  check: Effect.fnUntraced(function* (batches) {
    const { reports } = yield* Handles
    for (const batch of batches) {
      yield* has(reports.awaitResult(batch), sampleOf(batch))
      assert.match(JSON.stringify(yield* reports.failures(`${batch} dead`)), /no such address/)
    }
  })
}

export const checkpoints: Feature = {
  tasks: ["import"],
  write: Effect.fnUntraced(function* (batch) {
    const { imports } = yield* Handles
    yield* imports.add(taskOf(batch, "import"))
    const attempt = imports.process((task, run) => Effect.andThen(run.saveCheckpoint(task.sample), Effect.fail("cut")))
    yield* has(Effect.flip(attempt), "cut")
  }),
  takers: (hang) => [Handles.use(({ imports }) => imports.process(() => hang))],
  work: () =>
    Handles.use(({ imports }) =>
      imports.worker(
        (task, run) => Effect.andThen(has(run.checkpoint, Option.some(task.sample)), handle(task)),
        graceful
      )
    ),
  check: () => Handles.use(({ imports }) => drained(imports))
}

/** The writer completes one child, so the parent gets results from both processes. */
export const flows: Feature = {
  tasks: ["chapter 1", "chapter 2", "book"],
  write: Effect.fnUntraced(function* (batch) {
    const { books, chapters } = yield* Handles
    const ids = yield* Effect.forEach(["chapter 1", "chapter 2"], (name) => chapters.add(taskOf(batch, name)))
    yield* books.add(taskOf(batch, "book"), { children: ids.map((id) => chapters.ref(id)) })
    yield* chapters.process(writeChapter)
  }),
  work: Effect.fnUntraced(function* () {
    const { books, chapters } = yield* Handles
    const binder = books.worker(
      Effect.fnUntraced(function* (task, run) {
        const results = (yield* chapters.childrenOf(run)).map(({ result }) => result)
        assertSame(results, [Option.some({ name: "chapter 1" }), Option.some({ name: "chapter 2" })])
        yield* handle(task)
      }),
      graceful
    )
    return yield* Effect.all([chapters.worker(writeChapter, graceful), binder], { concurrency: 2 })
  }),
  check: () => Handles.use(({ books }) => drained(books))
}

const writeChapter = (task: Task) => Effect.as(handle(task), { name: task.name })

/** The number of ticks depends on the clock, so the first one ends the schedule, and only that one counts. */
export const schedules: Feature = {
  tasks: ["tick"],
  write: (batch) => Handles.use(({ ticks }) => ticks.repeat(batch, "1 second", taskOf(batch, "tick"))),
  work: () =>
    Handles.use(({ ticks }) => ticks.worker((task) => Effect.when(handle(task), ticks.remove(task.batch)), graceful))
}

const crowdNames = Array.from({ length: 60 }, (_, i) => `crowd ${i}`)

/** Many small jobs. Callers of `process` that compete for them reserve jobs, which a worker alone never does. */
export const crowd: Feature = {
  tasks: crowdNames,
  write: (batch) => Handles.use(({ crowd }) => crowd.addMany(crowdNames.map((name) => ({ value: { batch, name } })))),
  inspect: () =>
    Handles.use(({ crowd }) =>
      has(
        Effect.map(crowd.counts, ({ waiting }) => waiting),
        crowdNames.length
      )
    ),
  work: () => Handles.use(({ crowd }) => Effect.forever(crowd.process(count))),
  check: () => Handles.use(({ crowd }) => drained(crowd))
}
