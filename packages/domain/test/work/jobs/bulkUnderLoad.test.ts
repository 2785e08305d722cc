/** Tests `cancelAll`, `retryAll` and `removeAll` while other processes add and run jobs, in simulated time. */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { DJobs, type Store, Tx } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import { makeProcesses } from "./model/processes.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int, retry: Schedule.spaced(40) })
const numbered = (length: number, options?: DJobs.AddOptions) =>
  Array.from({ length }, (_, value) => ({ value, ...options }))

type Elsewhere = (self: Effect.Effect<unknown, unknown, Store>) => Effect.Effect<unknown, unknown, Scope.Scope>

const test = (name: string, body: (elsewhere: Elsewhere) => Effect.Effect<void, unknown, Store | Scope.Scope>) =>
  it(name, { timeout: 120_000 }, () => {
    const { open } = makeProcesses({ limits: { valueBytes: 9_000, requestBytes: 200_000 } })
    const elsewhere: Elsewhere = (self) => Effect.flatMap(open, ({ run }) => Effect.forkScoped(run(self)))
    const played = Effect.flatMap(open, ({ run }) => run(Effect.timeout(body(elsewhere), "2 seconds")))
    return new Sim({ seed: 1 }).run(Effect.provide(Effect.scoped(played), Logger.layer([])))
  })

test("`cancelAll` ends despite busy workers, and every job that it counts is cancelled", (elsewhere) =>
  Effect.gen(function* () {
    yield* jobs.addMany(numbered(600))
    const completed: Array<number> = []
    const handler = (n: number) => Effect.sync(() => void completed.push(n))
    for (let i = 0; i < 3; i++) yield* elsewhere(jobs.worker(handler, { concurrency: 2, grace: 0 }))
    yield* Effect.sleep(20)
    const count = yield* jobs.cancelAll({ where: (n) => n % 2 === 0 })
    const before = completed.length
    yield* Effect.sleep(500)
    expect(count).toBeGreaterThan(150)
    expect(yield* jobs.counts).toMatchObject({ cancelled: count, waiting: 0 })
    expect(completed.slice(before).filter((n) => n % 2 === 0)).toEqual([])
    expect(completed.filter((n) => n % 2 === 1)).toHaveLength(300)
  }))

test("`cancelAll` finds a job that fails meanwhile, and so moves to a state already scanned", () =>
  Effect.gen(function* () {
    yield* jobs.addMany(numbered(40))
    let failures = 0
    const onProgress = ({ changed }: DJobs.BulkProgress) =>
      changed > 0 && failures++ === 0 ? Effect.flip(jobs.process(() => Effect.fail("no"))) : Effect.void
    expect(yield* jobs.cancelAll({ where: () => true }, { onProgress })).toBe(40)
  }))

for (const method of ["retryAll", "cancelAll", "removeAll"] as const)
  test(`\`${method}\` ends although 300 jobs arrive after each batch, and skips the new jobs`, () =>
    Effect.gen(function* () {
      yield* jobs.addMany([...numbered(20, { delay: "1 minute" }), { value: 0, delay: "1 day" }])
      const onProgress = () => Effect.andThen(Effect.sleep(1), jobs.addMany(numbered(300, { delay: "1 hour" })))
      expect(yield* jobs[method]("delayed", { onProgress })).toBe(21)
    }))

test("a job that changes between the search and the commit is matched against the filter again", (elsewhere) =>
  Effect.gen(function* () {
    yield* jobs.addMany(numbered(30).map((job) => ({ ...job, id: `j${job.value}`, group: "old", delay: "1 hour" })))
    const moved: Array<string> = []
    const move = (id: string) =>
      Tx.transact(
        Effect.flatMap(jobs.get(id), ({ _tag }) =>
          _tag === "None" ? Effect.succeed(false) : Effect.as(jobs.add(0, { id, onDuplicate: "replace" }), true)
        )
      )
    for (let i = 0; i < 10; i++)
      yield* elsewhere(Effect.map(Effect.delay(move(`j${i}`), 2 * i), (isMoved) => isMoved && moved.push(`j${i}`)))
    const count = yield* jobs.removeAll({ state: "delayed", group: "old" })
    yield* Effect.sleep(100)
    const left = (yield* jobs.list("delayed")).map(({ id }) => id)
    expect(left.toSorted()).toEqual(moved.toSorted())
    expect([left.length > 0, count + left.length]).toEqual([true, 30])
  }))

test("`cancelAll` cancels 150 children of one parent in under 40 round trips", () =>
  Effect.gen(function* () {
    yield* jobs.add(0, { children: (yield* jobs.addMany(numbered(150))).map(({ id }) => jobs.ref(id)) })
    const [took, count] = yield* Effect.timed(jobs.cancelAll("waiting"))
    // A round trip takes 2 ms.
    expect([count, Duration.toMillis(took) < 2 * 40]).toEqual([150, true])
  }))

test("a flow that exceeds one commit is cancelled and retried", () =>
  Effect.gen(function* () {
    const parts = DJobs.make("parts", { value: Schema.String })
    const addPart = Effect.flatMap(
      parts.addMany(Array.from({ length: 20 }, () => ({ value: "x".repeat(4_000) }))),
      (added) => jobs.add(0, { children: added.map(({ id }) => parts.ref(id)), onChildFailure: "continue" })
    )
    const flow = yield* jobs.add(1, { children: (yield* Effect.replicateEffect(addPart, 3)).map(jobs.ref) })
    expect(yield* jobs.cancelAll({ flow })).toBe(64)
    expect(yield* jobs.retryAll({ flow })).toBe(64)
    expect([(yield* parts.counts).waiting, (yield* jobs.counts).blocked]).toEqual([60, 4])
  }))

for (const action of ["cancelAll", "removeAll", "retryAll"] as const)
  test(`\`${action}\` finds a job that its transaction has just retried`, () =>
    Effect.gen(function* () {
      const id = yield* jobs.add(1, { delay: "1 day" })
      yield* Effect.sleep(5)
      // `retryAll` applies to no waiting job.
      const retry = action === "retryAll" ? Effect.tap(jobs.retry(id), jobs.cancel(id)) : jobs.retry(id)
      const all = jobs[action](action === "retryAll" ? "cancelled" : "waiting")
      expect(yield* Tx.transact(Effect.andThen(retry, all))).toBe(1)
    }))

test("inside a transaction, `cancelAll` finds each job that the transaction sees", (elsewhere) =>
  Effect.gen(function* () {
    yield* jobs.add(1)
    yield* elsewhere(Effect.delay(jobs.add(2), 50))
    // The second job arrives after the call has begun, and before it reads the waiting list.
    const onProgress = ({ examined }: DJobs.BulkProgress) => Effect.sleep(examined === 0 ? 100 : 0)
    const cancel = jobs.cancelAll({ state: ["delayed", "waiting"] }, { onProgress })
    expect(yield* Tx.transact(Effect.all([cancel, jobs.list("waiting")]))).toEqual([2, []])
  }))

test("a `cancelAll` that is resumed inside a transaction leaves the jobs that were added after its start", () =>
  Effect.gen(function* () {
    yield* jobs.add(1)
    const from = yield* Effect.flip(jobs.cancelAll("waiting", { onProgress: ({ cursor }) => Effect.fail(cursor) }))
    yield* jobs.add(2)
    expect(yield* Tx.transact(jobs.cancelAll("waiting", { from: String(from) }))).toBe(1)
  }))
