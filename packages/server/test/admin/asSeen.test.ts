/** The dashboard's actions change only what their caller has seen, and a bulk action outlives its request. */
import { assert, it } from "@effect/vitest"
import { Array, Effect, Fiber, Latch, Layer, Logger, Redacted, Schedule, Schema } from "effect"
import { DJobs, DQueue, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { StoreError, Unavailable } from "@weft/domain/StoreError"
import { withLongLease } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { makeBulkRuns } from "../../src/admin/bulkRuns.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import type { JobList } from "../../src/protocol/operators/AdminResponses.ts"
import { client, loggedIn, served } from "./servedDashboard.ts"
import { openShop, Order, reaches } from "./shop.ts"

const queue = "mails"
const mails = DJobs.make(queue, { value: Schema.String, retry: Schedule.spaced("1 hour"), keepCompleted: 10 })

const onDashboard = <A, E>(test: Effect.Effect<A, E, any>, dashboard = served()) =>
  // The cast is right, because `served` provides the store and the HTTP server.
  test.pipe(withLongLease, Effect.scoped, Effect.provide([dashboard, Logger.layer([])])) as Effect.Effect<A, E>

const fail = Effect.ignore(mails.process(() => Effect.fail("mailbox full")))
const complete = mails.process(() => Effect.void)

/** Starts the next job, and returns a function that sets its progress. */
const startJob = Effect.gen(function* () {
  const started = Promise.withResolvers<(progress: number) => Effect.Effect<unknown, unknown, any>>()
  yield* Effect.forkScoped(
    mails.process((_, run) =>
      Effect.andThen(
        Effect.sync(() => started.resolve(run.progress)),
        Effect.never
      )
    )
  )
  return yield* Effect.promise(() => started.promise)
})

/** What moves a job from the waiting list to another, and the options that it needs for that. */
const ways: Partial<Record<JobList, readonly [Effect.Effect<unknown, unknown, any>, { maxAttempts?: number }]>> = {
  active: [startJob, {}],
  failing: [fail, {}],
  completed: [complete, {}],
  dead: [fail, { maxAttempts: 1 }]
}

for (const [list, [move, options]] of Object.entries(ways) as Array<[JobList, NonNullable<(typeof ways)[JobList]>]>)
  it.live(`Admin.changeJobs spares an old job that has become ${list} after seenAt`, () =>
    onDashboard(
      Effect.gen(function* () {
        const admin = yield* client
        for (const id of ["seen", "unseen"]) yield* mails.add(id, { id, ...options })
        yield* move
        const { seenAt, size } = yield* admin["Admin.jobs"]({ queue, list })
        yield* move
        assert.deepStrictEqual(
          [size, yield* admin["Admin.changeJobs"]({ queue, list, action: "remove", seenAt })],
          [1, 1]
        )
        const { jobs } = yield* admin["Admin.jobs"]({ queue, list })
        assert.deepStrictEqual(
          jobs.flatMap(({ id, isCancelling }) => (isCancelling ? [] : id)),
          ["unseen"]
        )
      })
    )
  )

it.live("Admin.changeJobs cancels an active job that has only reported progress after seenAt", () =>
  onDashboard(
    Effect.gen(function* () {
      const admin = yield* client
      yield* mails.add("hello", { id: "m1" })
      const setProgress = yield* startJob
      const { jobs } = yield* admin["Admin.jobs"]({ queue, list: "active" })
      const isLater = ({ seenAt }: { seenAt?: { millis: number } | undefined }) =>
        seenAt!.millis > jobs[0]!.startedMillis! + 1
      const { seenAt } = yield* until(admin["Admin.jobs"]({ queue, list: "active" }), isLater)
      yield* setProgress(50)
      yield* until(admin["Admin.job"]({ queue, id: "m1" }), (job) => job?.progress === 50)
      assert.strictEqual(yield* admin["Admin.changeJobs"]({ queue, list: "active", action: "cancel", seenAt }), 1)
    })
  )
)

it.live("Admin.changeJobs cancels a failing job that has failed again after seenAt", () =>
  onDashboard(
    Effect.gen(function* () {
      const admin = yield* client
      const calls = DJobs.make("calls", { value: Schema.String, retry: Schedule.spaced("1 hour") })
      const failCall = Effect.ignore(calls.process(() => Effect.fail("busy")))
      const failing = { queue: "calls", list: "failing" } as const
      yield* Effect.andThen(calls.add("hello", { id: "c1" }), failCall)
      const [{ finishedMillis }] = (yield* calls.failures("c1")) as [DJobs.Failure]
      const { seenAt } = yield* until(admin["Admin.jobs"](failing), ({ seenAt }) => seenAt!.millis > finishedMillis + 2)
      yield* Effect.andThen(calls.change("c1", { delay: 0 }), failCall)
      assert.strictEqual(yield* admin["Admin.changeJobs"]({ ...failing, action: "cancel", seenAt }), 1)
    })
  )
)

const addMany = (prefix: string, options: (i: number) => DJobs.AddOptions) =>
  mails.addMany(Array.makeBy(40, (i) => ({ value: "hello", id: `${prefix}${i}`, ...options(i) })))

/** Groups and flows, in which the change of one job rewrites others. */
const entangled = Effect.all([
  addMany("member", (i) => ({ group: { key: `${i % 2}`, concurrency: 10 }, priority: i % 3 })),
  addMany("child", () => ({})),
  addMany("parent", (i) => ({ children: [mails.ref(`child${i}`), mails.ref(`member${i}`)] })),
  addMany("grandparent", (i) => ({ children: [mails.ref(`parent${i}`)] }))
])

for (const list of ["waiting", "blocked", "dead", "cancelled"] as const)
  it.live(`Admin.changeJobs does not take its own writes to ${list} jobs for changes after seenAt`, () => {
    const change = Effect.fnUntraced(function* (isLimited: boolean) {
      const admin = yield* client
      const isEnded = list === "dead" || list === "cancelled"
      yield* Effect.andThen(entangled, isEnded ? mails.cancelAll("waiting") : Effect.void)
      const seenAt = isLimited ? (yield* admin["Admin.jobs"]({ queue, list })).seenAt : undefined
      return yield* admin["Admin.changeJobs"]({ queue, list, action: isEnded ? "retry" : "remove", seenAt })
    })
    return Effect.zipWith(onDashboard(change(true)), onDashboard(change(false)), (limited, all) => {
      assert.isAtLeast(all, 40)
      assert.strictEqual(limited, all)
    })
  })

it.live("Admin.changeJob follows a job through its open states, but not beyond its end or to its successor", () =>
  onDashboard(
    Effect.gen(function* () {
      const admin = yield* client
      const look = Effect.map(admin["Admin.job"]({ queue, id: "m1" }), (job) => ({
        state: job!.state,
        addedMillis: job!.addedMillis
      }))
      const remove = (seen: Effect.Success<typeof look>) =>
        admin["Admin.changeJob"]({ queue, id: "m1", action: "remove", seen })
      yield* mails.add("hello", { id: "m1" })
      const first = yield* look
      yield* complete
      assert.isFalse(yield* remove(first))
      assert.isTrue(yield* remove(yield* look))
      yield* mails.add("again", { id: "m1" })
      const second = yield* look
      assert.isFalse(yield* remove({ ...second, addedMillis: second.addedMillis - 1 }))
      yield* fail
      assert.isTrue(yield* remove(second))
    })
  )
)

it.live("Admin.retryDelayed spares a backoff that has begun after seenAt", () =>
  onDashboard(
    Effect.gen(function* () {
      const admin = yield* client
      const scans = DQueue.make("scans", { value: Schema.String, redeliverAfter: () => "1 day" })
      const failItem = Effect.ignore(scans.process(() => Effect.fail("503")))
      yield* Effect.andThen(scans.offerAll(["seen", "unseen"]), failItem)
      const { seenAt } = yield* admin["Admin.rows"]({ collection: "scans", section: "delayed" })
      yield* failItem
      assert.strictEqual(yield* admin["Admin.retryDelayed"]({ collection: "scans", seenAt }), 1)
      assert.deepStrictEqual(yield* scans.values(), ["seen"])
    })
  )
)

it.live("the actions on executions spare those that have failed or started after the caller has looked", () =>
  onDashboard(
    Effect.gen(function* () {
      const [admin, queue] = [yield* client, "workflow/runs/Order"]
      const { call } = yield* openShop(Layer.succeed(Backend, yield* Backend), {})
      const ofAda = WeftWorkflow.withScheduling(Order, () => ({ open: { key: "ada", max: 2 } }))
      const failOrder = (order: string) =>
        call(Effect.tap(ofAda.execute({ order }, { discard: true }), reaches(order, "failed")))
      yield* failOrder("declined-1")
      const { seenAt } = yield* admin["Admin.status"]()
      const id = yield* failOrder("declined-2")
      assert.strictEqual(yield* admin["Admin.resumeFailed"]({ queue, seenAt }), 1)
      assert.strictEqual(yield* admin["Admin.interruptKey"]({ queue, key: "ada", seenAt }), 1)
      const { startedMillis, state } = (yield* admin["Admin.execution"]({ queue, id }))!
      assert.strictEqual(state, "failed")
      const interrupt = (startedMillis: number) =>
        admin["Admin.changeExecution"]({ queue, id, action: "interrupt", startedMillis })
      assert.deepStrictEqual([yield* interrupt(startedMillis! - 1), yield* interrupt(startedMillis!)], [false, true])
    })
  )
)

it.live("a bulk run outlives its caller, tells its progress and its failure, and runs once for each id", () =>
  onDashboard(
    Effect.gen(function* () {
      const { progressOf, run } = yield* makeBulkRuns
      const [hasBegun, mayEnd] = [yield* Latch.make(), yield* Latch.make()]
      const slow = run({ bulkId: "a" }, (report) =>
        Effect.as(Effect.all([Effect.sync(() => report(3)), hasBegun.open, mayEnd.await]), 7)
      )
      const caller = yield* Effect.forkChild(slow)
      yield* Effect.andThen(hasBegun.await, Fiber.interrupt(caller))
      assert.deepStrictEqual([progressOf("a"), progressOf("b")], [{ state: "running", changed: 3 }, null])
      yield* mayEnd.open
      assert.strictEqual(yield* run({ bulkId: "a" }, () => Effect.succeed(0)), 7)
      assert.deepStrictEqual(progressOf("a"), { state: "finished", changed: 7 })
      const outage = new StoreError({ reason: new Unavailable({ message: "No answer" }) })
      yield* Effect.flip(
        run({ bulkId: "b" }, (report) =>
          Effect.andThen(
            Effect.sync(() => report(2)),
            outage
          )
        )
      )
      assert.deepStrictEqual(progressOf("b"), { state: "stopped", changed: 2, problem: "No answer" })
      for (const i of Array.range(1, 99)) yield* run({ bulkId: `${i}` }, () => Effect.succeed(0))
      assert.deepStrictEqual([progressOf("a"), progressOf("b")?.state], [null, "stopped"])
    })
  )
)

it.live("a user sees a dead child in another queue, but not the bulk actions of others", () =>
  onDashboard(
    Effect.gen(function* () {
      const digests = DJobs.make("digests", { value: Schema.String })
      yield* permissions.set("ada", { read: ["digests"] })
      const [admin, ada] = [yield* loggedIn("root"), yield* loggedIn("ada")]
      const parent = digests.add("all", { id: "d1", children: [mails.ref("m1")] })
      yield* Effect.andThen(Tx.transact(Effect.andThen(mails.add("hello", { id: "m1", maxAttempts: 1 }), parent)), fail)
      const { children } = (yield* ada["Admin.job"]({ queue: "digests", id: "d1" }))!
      assert.deepStrictEqual(children, [{ queue, id: "m1", state: "dead", failure: "mailbox full" }])
      yield* admin["Admin.changeJobs"]({ queue, list: "dead", action: "retry", bulkId: "a" })
      assert.deepStrictEqual(yield* admin["Admin.progress"]({ bulkId: "a" }), { state: "finished", changed: 1 })
      assert.isNull(yield* ada["Admin.progress"]({ bulkId: "a" }))
    }),
    served({ token: Redacted.make("root"), users: { ada: Redacted.make("ada") } })
  )
)
