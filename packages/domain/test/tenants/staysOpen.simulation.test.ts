/**
 * Tests that running jobs keep a tenant open, that `maxBusy` limits how many such tenants a process has, and that a
 * closed tenant reopens for its pending work. A tenant drains if it takes no new jobs, so that it can close. `web` is a
 * process without workers, and `use` runs a request in a tenant (`Fleet.ts`).
 */
import { Clock, type Duration, Effect, Layer, Option, Schedule, Schema, type Scope } from "effect"
import { ClusterSchema } from "effect/cluster"
import { Activity, DurableClock, Workflow } from "effect/workflow"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { DJobs, DQueue, Sessions, type Store, Tenants, Tx } from "../../src/index.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import { type Fleet, type ProcessOptions, seconds, simulate, wakeUps } from "./Fleet.ts"

type Body = (fleet: Fleet) => Generator<Effect.Effect<any, any, Scope.Scope>, void>

/** Heartbeats would take most of a test's time, so the lease is long unless its end matters. */
const test = (name: string, body: Body, lease: Duration.Input = "6 hours") =>
  it(name, () => simulate((fleet) => Effect.provideService(Effect.fnUntraced(body)(fleet), Sessions.Lease, lease)))

/** A job's value is how many seconds it takes. */
const jobs = DJobs.make("jobs", { value: Schema.Number })
const other = DJobs.make("other", { value: Schema.Number, keepCompleted: "1 day" })
const jobsLasting = (...all: Array<number>) => all.map((value) => ({ value }))

const running = (worker: Effect.Effect<unknown, unknown, Store>) => Layer.effectDiscard(Effect.forkScoped(worker))
const atClose = (last: Effect.Effect<unknown, unknown, Store>) =>
  Layer.effectDiscard(Effect.addFinalizer(() => Effect.orDie(last)))

type Handler = (time: number) => Effect.Effect<void>
type Application = (handler: Handler) => Layer.Layer<never, unknown, Store>

const workers = {
  worker: (handler) => running(jobs.worker(handler)),
  process: (handler) => running(Effect.forever(jobs.process(handler)))
} satisfies Record<string, Application>

/** Starts a process with workers, and one without. `begun` and `done` have the tenant of each run. */
const start = Effect.fnUntraced(function* (fleet: Fleet, application: Application, options: ProcessOptions = {}) {
  const [begun, done] = [[] as Array<string>, [] as Array<string>]
  const layer = (name: string) =>
    application(
      Effect.fnUntraced(function* (time) {
        begun.push(name)
        yield* Effect.sleep(time * 1000)
        done.push(name)
      })
    )
  const web = yield* fleet.start()
  yield* web.create("a")
  return { ...(yield* fleet.start({ ...options, layer })), begun, done, web }
})

const addJobAndWait = (time: number) => Effect.andThen(jobs.add(time), Effect.sleep(100))

describe.each(Object.entries(workers))("a job run by `%s`", (_, application) => {
  for (const options of [{}, { idleTimeToLive: 120_000 }, { maxWoken: 0 }])
    test(`keeps its tenant open, and delays no request: ${JSON.stringify(options)}`, function* (fleet) {
      const [{ begun, done, run, seen, Orgs, use }, from] = [yield* start(fleet, application, options), yield* seconds]
      yield* Effect.andThen(use("a", addJobAndWait(240)), use("a", jobs.counts))
      expect(Option.isSome(yield* run(Effect.scoped(Orgs.contextEffectOption("a"))))).toBe(true)
      expect((yield* seconds) - from).toBeLessThan(1)
      yield* Effect.sleep("245 seconds")
      expect([begun, done, seen.openings, seen.open.size]).toEqual([["a"], ["a"], ["a"], 0])
    })

  test("runs once, whenever the request that added it ends, even if the Layer closes slowly", function* (fleet) {
    const slow: Application = (handler) => Layer.provide(atClose(Effect.sleep(500)), application(handler))
    const { begun, use } = yield* start(fleet, slow)
    for (let millis = 0; millis < 16; millis += 2)
      yield* Effect.andThen(use("a", Effect.andThen(jobs.add(12), Effect.sleep(millis))), Effect.sleep("30 seconds"))
    expect(begun).toHaveLength(8)
  })

  test(
    "runs once if its store is briefly down when the job ends",
    function* (fleet) {
      const { begun, seen, use } = yield* start(fleet, application)
      yield* use("a", addJobAndWait(1))
      fleet.down.add("a")
      yield* Effect.sleep("20 seconds")
      fleet.down.clear()
      yield* Effect.sleep("4 minutes")
      expect([begun, seen.open.size]).toEqual([["a"], 0])
    },
    "2 minutes"
  )

  test("still runs while a finalizer of the tenant waits for an empty queue", function* (fleet) {
    const untilEmpty = Tx.transact(Effect.flatMap(jobs.counts, ({ waiting }) => Tx.check(waiting === 0)))
    const flush = atClose(Effect.andThen(jobs.add(0), Effect.timeout(untilEmpty, "20 seconds")))
    const { done, use } = yield* start(fleet, (it) => Layer.provide(flush, application(it)), { maxWoken: 0 })
    yield* Effect.andThen(use("a", Effect.void), Effect.sleep("20 seconds"))
    expect(done).toEqual(["a"])
  })

  test("finishes before the oldest tenant closes for a tenant that waits at maxBusy", function* (fleet) {
    const { begun, seen, web } = yield* start(fleet, application, { maxBusy: 2 })
    yield* web.create("b", "c")
    for (const name of "abc")
      yield* Effect.andThen(web.use(name, jobs.addMany(jobsLasting(40, 40))), Effect.sleep(10_000))
    yield* Effect.sleep("3 minutes")
    expect([begun.slice(0, 3), begun.length, seen.mostOpen]).toEqual([[..."abc"], 6, 2])
  })

  test("starts in a draining tenant again once no other tenant waits", function* (fleet) {
    const { begun, web } = yield* start(fleet, (it) => Layer.merge(application(it), application(it)), { maxBusy: 2 })
    yield* web.create("b", "c")
    yield* web.use("a", jobs.addMany(jobsLasting(100, 10, 0)))
    yield* Effect.all([web.use("b", addJobAndWait(20)), web.use("c", addJobAndWait(0)), Effect.sleep("15 seconds")])
    expect(begun).toHaveLength(3)
    yield* Effect.sleep("10 seconds")
    expect(begun).toHaveLength(5)
  })
})

describe("the worker of a queue", () => {
  const items = DQueue.make("items", { value: Schema.Number })
  const application: Application = (handler) => running(items.worker(handler))
  const offerAndWait = (...times: Array<number>) => Effect.andThen(items.offerAll(times), Effect.sleep(100))

  test("keeps its tenant open while a handler runs, and no longer", function* (fleet) {
    const { done, seen, use } = yield* start(fleet, application)
    yield* Effect.andThen(use("a", offerAndWait(240)), Effect.sleep("245 seconds"))
    expect([done, seen.open.size]).toEqual([["a"], 0])
  })

  test("keeps its tenant open between the items of a backlog", function* (fleet) {
    const { done, use } = yield* start(fleet, application)
    yield* Effect.andThen(use("a", offerAndWait(...Array(300).fill(0.011))), Effect.sleep("1 minute"))
    expect(done).toHaveLength(300)
  })

  test(
    "acknowledges an item if its store is briefly down when the handler ends",
    function* (fleet) {
      const { begun, use } = yield* start(fleet, application)
      yield* use("a", offerAndWait(1))
      fleet.down.add("a")
      yield* Effect.sleep("20 seconds")
      fleet.down.clear()
      yield* Effect.andThen(Effect.sleep("4 minutes"), use("a", Effect.sleep("5 minutes")))
      expect(begun).toEqual(["a"])
    },
    "2 minutes"
  )

  test("continues in a draining tenant while a job waits for it", function* (fleet) {
    const steps = DQueue.make("steps", { value: Schema.Number, capacity: 1 })
    const both: Application = (handler) =>
      Layer.merge(
        running(steps.worker(() => Effect.sleep("5 seconds"))),
        running(
          jobs.worker((time) =>
            Effect.andThen(
              Effect.forEach(Array(8).fill(0), (n) => steps.offer(n)),
              handler(time)
            )
          )
        )
      )
    const { done, use, web } = yield* start(fleet, both, { maxBusy: 1 })
    yield* web.create("b")
    yield* use("a", Effect.andThen(jobs.add(0), Effect.sleep(100)))
    yield* Effect.andThen(web.use("b", jobs.add(0)), Effect.sleep("3 minutes"))
    expect(done).toEqual(["a", "b"])
  })

  test("takes no more in a tenant that drains for another", function* (fleet) {
    const both: Application = (handler) => Layer.merge(application(handler), workers.worker(handler))
    const { begun, use, web } = yield* start(fleet, both, { maxBusy: 1 })
    yield* web.create("b")
    yield* use("a", offerAndWait(20, 20, 20))
    yield* Effect.andThen(web.use("b", jobs.add(0)), Effect.sleep("35 seconds"))
    expect(begun).toEqual(["a", "b"])
  })
})

test("`onDead` keeps its tenant open", function* (fleet) {
  let runs = 0
  const onDead = () =>
    Effect.andThen(
      Effect.sync(() => runs++),
      Effect.sleep("3 seconds")
    )
  const failing = DJobs.make("failing", { value: Schema.Int, retry: Schedule.recurs(0), onDead })
  const { use } = yield* start(fleet, () => running(failing.worker(() => Effect.fail("no"))))
  yield* Effect.andThen(use("a", Effect.andThen(failing.add(0), Effect.sleep(100))), Effect.sleep("10 seconds"))
  expect(runs).toBe(1)
})

describe("a running job", () => {
  for (const how of ["remove", "invalidate", "stop"] as const)
    test(`is stopped by ${how}`, function* (fleet) {
      const { done, run, seen, stop, Orgs, use } = yield* start(fleet, workers.worker, { maxWoken: 0 })
      yield* use("a", addJobAndWait(20))
      yield* how === "stop" ? stop : run<void, unknown>(Orgs[how]("a"))
      yield* Effect.sleep("30 seconds")
      expect([done, seen.open.size]).toEqual([[], 0])
    })

  test("is stopped when the last caller leaves after `invalidate`", function* (fleet) {
    const { seen, Orgs, use } = yield* start(fleet, workers.worker, { maxWoken: 0 })
    yield* use("a", Effect.andThen(addJobAndWait(20), Orgs.invalidate("a")))
    yield* Effect.sleep("11 seconds")
    expect(seen.open.size).toBe(0)
  })

  const opensSlowly: Application = (it) => Layer.merge(workers.worker(it), Layer.effectDiscard(Effect.sleep(2_000)))

  test("survives a caller that leaves while the Layer is built", function* (fleet) {
    const { done, seen, use, web } = yield* start(fleet, opensSlowly, { maxWoken: 0 })
    yield* web.use("a", jobs.add(20))
    yield* Effect.andThen(Effect.timeoutOption(use("a", Effect.void), 1_000), Effect.sleep("25 seconds"))
    expect([done, seen.open.size]).toEqual([["a"], 0])
  })

  test("is stopped by an `invalidate` that came while the Layer was built", function* (fleet) {
    const { begun, done, run, Orgs, use } = yield* start(fleet, opensSlowly, { maxWoken: 0 })
    yield* Effect.forkScoped(use("a", addJobAndWait(20)))
    yield* Effect.all([Effect.sleep(1_000), run(Orgs.invalidate("a")), Effect.sleep("25 seconds")])
    expect([begun, done]).toEqual([["a"], []])
  })

  test("finishes, and closes its tenant, if it is the last user after `invalidate`", function* (fleet) {
    const underGet: Application = (it) => workers.worker((time) => Effect.orDie(process.use("a", it(time))))
    const process = yield* start(fleet, underGet)
    yield* process.use("a", Effect.andThen(addJobAndWait(5), process.Orgs.invalidate("a")))
    yield* Effect.sleep("6 seconds")
    expect([process.done, process.seen.open.size]).toEqual([["a"], 0])
  })

  test("has stopped when `invalidate` returns", function* (fleet) {
    const { run, seen, Orgs, use } = yield* start(fleet, workers.worker, { maxWoken: 0, idleTimeToLive: 60_000 })
    yield* Effect.andThen(use("a", addJobAndWait(20)), run(Orgs.invalidate("a")))
    expect(seen.open.size).toBe(0)
  })

  test("can invalidate its own tenant", function* (fleet) {
    const invalidating: Application = (it) =>
      workers.worker((time) => Effect.andThen(it(time), process.run(process.Orgs.invalidate("a"))))
    const process = yield* start(fleet, invalidating)
    yield* Effect.andThen(process.use("a", addJobAndWait(1)), Effect.sleep("2 seconds"))
    expect([process.done, process.seen.open.size]).toEqual([["a"], 0])
  })

  test("keeps a tenant open that has no directory", function* (fleet) {
    class Plain extends Tenants.Service<Plain>()("Plain", {
      backend: (name: string) => Layer.succeed(Backend, fleet.server(name)),
      layer: workers.worker((time) => Effect.sleep(time * 1000))
    }) {}
    yield* Effect.provide(
      Effect.andThen(Effect.provide(addJobAndWait(30), Plain.get("a")), Effect.sleep(40_000)),
      Plain.layer
    )
    expect(yield* fleet.directly("a")(jobs.counts)).toMatchObject({ waiting: 0, active: 0 })
  })

  test("does not keep its tenant open in another process, which takes the job if the worker stops", function* (fleet) {
    const { done, run, seen, Orgs } = yield* start(fleet, workers.worker)
    const work = Effect.timeoutOption(
      jobs.worker(() => Effect.never),
      "30 seconds"
    )
    yield* Effect.forkScoped(fleet.directly("a")(Effect.andThen(jobs.add(0), work)))
    yield* Effect.all([Effect.sleep(100), run(Orgs.wake("a")), Effect.sleep("5 seconds")])
    expect([seen.openings, seen.open.size]).toEqual([["a"], 0])
    yield* Effect.sleep("1 minute")
    expect(done).toEqual(["a"])
  })
})

describe("at maxBusy", () => {
  const warnings = (fleet: Fleet) => fleet.logs.filter((line) => line.includes("maxBusy"))

  test("a process warns of its oldest busy tenants after a minute, even if no other waits", function* (fleet) {
    const { create, use } = yield* start(fleet, workers.worker, { maxBusy: 2 })
    yield* Effect.all([
      create("b"),
      use("b", addJobAndWait(200)),
      Effect.sleep("70 seconds"),
      use("a", addJobAndWait(200))
    ])
    yield* Effect.sleep("58 seconds")
    expect(warnings(fleet)).toEqual([])
    yield* Effect.sleep("4 minutes")
    expect(warnings(fleet)).toEqual([expect.stringMatching(/maxBusy \(2 tenants\) for 1 min.* "b", "a"\./)])
  })

  test("a process also warns if its busy tenants change while others keep waiting", function* (fleet) {
    const { web } = yield* start(fleet, workers.worker, { maxBusy: 1 })
    yield* Effect.forEach("bcdef", (name) => Effect.andThen(web.create(name), web.use(name, jobs.add(20))))
    yield* Effect.sleep("70 seconds")
    expect(warnings(fleet)).toHaveLength(1)
  })

  test("the second oldest tenant drains if the oldest has a long job", function* (fleet) {
    const { begun, web } = yield* start(fleet, workers.worker, { maxBusy: 3 })
    yield* web.create("b", "c", "d")
    for (const [name, time] of Object.entries({ a: 900, b: 40, c: 40, d: 0 }))
      yield* Effect.andThen(web.use(name, jobs.addMany(jobsLasting(time, time, time))), Effect.sleep(2_000))
    yield* Effect.sleep("90 seconds")
    expect(begun.join("")).toMatch(/^abcbcc?d/)
  })

  test("half of the open tenants keep taking jobs, however many others wait", function* (fleet) {
    const { begun, web } = yield* start(fleet, workers.worker, { maxBusy: 2 })
    yield* web.create("b", "c", "d")
    for (const [name, time] of Object.entries({ a: 900, b: 10, c: 0, d: 0 }))
      yield* Effect.andThen(web.use(name, jobs.addMany(jobsLasting(time, time))), Effect.sleep(1_500))
    yield* Effect.sleep("10 seconds")
    expect(begun).toEqual([..."abb"])
  })

  test("a full process leaves a tenant with due jobs to a process that has capacity", function* (fleet) {
    const { web } = yield* start(fleet, workers.worker, { maxBusy: 1 })
    yield* Effect.all([web.create("b"), web.use("a", addJobAndWait(100)), web.use("b", addJobAndWait(0))])
    const { done } = yield* start(fleet, workers.worker)
    yield* Effect.sleep("15 seconds")
    expect(done).toEqual(["b"])
  })

  test("two full processes drain a tenant, and don't pass a waiting one back and forth", function* (fleet) {
    const both = yield* Effect.replicateEffect(start(fleet, workers.worker, { maxBusy: 1 }), 2)
    const { web } = both[0]!
    yield* web.create("0", "1")
    for (const [i, { use }] of both.entries()) yield* use(`${i}`, Effect.andThen(addJobAndWait(40), jobs.add(40)))
    yield* Effect.andThen(web.use("a", addJobAndWait(0)), Effect.sleep("20 seconds"))
    const wakeUp = Effect.delay(web.run(wakeUps.jobs.counts), "2 seconds")
    for (let i = 0; i < 5; i++) expect(yield* wakeUp).toMatchObject({ waiting: 1, active: 0 })
    yield* Effect.sleep("15 seconds")
    expect(both.flatMap(({ done }) => done)).toContain("a")
  })

  test("a draining tenant still takes jobs while a request uses it", function* (fleet) {
    const both: Application = (handler) => running(jobs.worker(handler, { concurrency: 2 }))
    const { done, use, web } = yield* start(fleet, both, { maxBusy: 1 })
    yield* Effect.all([
      web.create("b"),
      web.use("a", addJobAndWait(100)),
      web.use("b", addJobAndWait(0)),
      Effect.sleep(10_000)
    ])
    yield* use("a", Effect.andThen(jobs.add(0), Effect.sleep(3_000)))
    expect(done.toSorted()).toEqual(["a", "b"])
  })

  const Child = Workflow.make("Child", { payload: {}, idempotencyKey: () => "one" })
  const children = Layer.merge(
    Child.toLayer(() => Effect.void),
    running(other.worker(() => Effect.void))
  )
  const calls = { job: Effect.andThen(other.add(0, { id: "1" }), other.awaitResult("1")), workflow: Child.execute({}) }
  for (const [what, call] of Object.entries<Effect.Effect<unknown, unknown, any>>(calls))
    test(`a handler in a draining tenant gets the result of a ${what}`, function* (fleet) {
      const application: Application = (handler) =>
        running(jobs.worker((time) => Effect.andThen(handler(time), call))).pipe(
          Layer.provide(Layer.provideMerge(children, WeftWorkflow.layer()))
        )
      const { done, web } = yield* start(fleet, application, { maxBusy: 1 })
      yield* Effect.all([
        web.create("b"),
        web.use("a", addJobAndWait(10)),
        web.use("b", addJobAndWait(0)),
        Effect.sleep(20_000)
      ])
      expect(done).toEqual(["a", "b"])
    })

  const Track = Workflow.make("Track", { payload: {}, idempotencyKey: () => "one" })
  /** With a long journal, a run stays in its worker during a short sleep. */
  const polling = Effect.gen(function* () {
    for (let i = 0; i < 70; i++) yield* Activity.make({ name: `step ${i}`, execute: Effect.void })
    for (let i = 0; i < 9; i++) yield* DurableClock.sleep({ name: `sleep ${i}`, duration: "30 seconds" })
  })
  const tracking =
    (body: typeof polling): Application =>
    (handler) =>
      Layer.provideMerge(
        Layer.merge(
          Track.toLayer(() => body),
          workers.worker(handler)
        ),
        WeftWorkflow.layer()
      )

  const inStep = (duration: Duration.Input) =>
    Activity.make({ name: "step", execute: DurableClock.sleep({ name: "sleep", duration }) })
  const sleepers = { "between steps": polling, "in a step": inStep("5 minutes"), "briefly in a step": inStep(30_000) }
  for (const [where, body] of Object.entries(sleepers))
    test(`a tenant does not count as busy while its workflow sleeps ${where}`, function* (fleet) {
      const { done, seen, use, web } = yield* start(fleet, tracking(body), { maxWoken: 1, maxBusy: 1 })
      yield* Effect.all([web.create("b"), use("a", Track.execute({}, { discard: true })), Effect.sleep(10_000)])
      yield* web.use("b", addJobAndWait(0))
      expect([done, seen.open.has("a")]).toEqual([["b"], true])
    })

  test("a sleeping workflow does not keep a draining tenant open", function* (fleet) {
    const { done, seen, use, web } = yield* start(fleet, tracking(polling), { maxBusy: 1 })
    yield* use("a", Effect.andThen(Track.execute({}, { discard: true }), addJobAndWait(10)))
    yield* Effect.all([web.create("b"), web.use("b", addJobAndWait(0)), Effect.sleep("15 seconds")])
    expect([done, seen.open.size]).toEqual([["a", "b"], 0])
  })
})

test(
  "a look at work in flight does not keep a tenant open",
  function* (fleet) {
    const uploads = DQueue.make("uploads", { value: Schema.Int })
    const { seen, use, web } = yield* start(fleet, () => Layer.empty)
    yield* Effect.forkScoped(
      web.use(
        "a",
        Effect.andThen(
          uploads.offer(1),
          uploads.process(() => Effect.never)
        )
      )
    )
    yield* Effect.all([Effect.sleep("1 second"), use("a", uploads.size), Effect.sleep("5 seconds")])
    expect([seen.openings, seen.open.size]).toEqual([["a"], 0])
  },
  "10 seconds"
)

describe("a workflow step that waits for data", () => {
  const payments = DQueue.make("payments", { value: Schema.Int })
  const Order = Workflow.make("Order", { payload: {}, idempotencyKey: () => "one" })
  const order = Effect.andThen(Order.execute({}, { discard: true }), Effect.sleep("2 seconds"))
  const engine = WeftWorkflow.layer()
  /** `closing` closes after the workflow, and before its engine. */
  const ordering =
    (closing: Effect.Effect<unknown, unknown, Store> = Effect.sleep(100)): Application =>
    (ship) => {
      const execute = Effect.asVoid(Effect.orDie(Tx.transact(payments.take)))
      const payment = Activity.make({ name: "payment", execute }).annotate(ClusterSchema.WithTransaction, true)
      const layer = Order.toLayer(() => Effect.andThen(payment, Activity.make({ name: "ship", execute: ship(0) })))
      return layer.pipe(Layer.provide(atClose(closing)), Layer.provideMerge(engine))
    }

  test("lets its tenant stay closed, until a request writes that data", function* (fleet) {
    const { done, seen, use } = yield* start(fleet, ordering())
    yield* Effect.andThen(use("a", order), Effect.sleep("1 minute"))
    expect([seen.openings, seen.open.size]).toEqual([["a"], 0])
    yield* Effect.andThen(use("a", payments.offer(1)), Effect.sleep("5 seconds"))
    expect(done).toEqual(["a"])
  })

  for (const delay of [0, 60_000])
    test(`sees what a finalizer writes, with a delay of ${delay} ms`, function* (fleet) {
      const { done, use } = yield* start(fleet, ordering(payments.offer(1, { delay })))
      yield* Effect.andThen(use("a", order), Effect.sleep(delay + 5_000))
      expect(done).toEqual(["a"])
    })

  test("continues although the tenant closes as soon as it has opened", function* (fleet) {
    const { done, use } = yield* start(fleet, ordering())
    yield* Effect.all([use("a", order), fleet.directly("a")(payments.offer(1)), use("a", Effect.void)])
    yield* Effect.sleep("5 seconds")
    expect(done).toEqual(["a"])
  })

  test(
    "is taken over from a process that has died",
    function* (fleet) {
      const dying = yield* start(fleet, ordering(), { idleTimeToLive: "1 day" })
      yield* Effect.all([dying.use("a", order), dying.kill, fleet.directly("a")(payments.offer(1))])
      const { done, seen } = yield* start(fleet, ordering())
      yield* Effect.sleep("40 seconds")
      expect([done, seen.open.size]).toEqual([["a"], 0])
    },
    "10 seconds"
  )
})

const limited = DJobs.make("limited", { value: Schema.Number, rateLimit: { max: 1, per: "1 minute" } })
const withLimit: Application = (handler) => running(limited.worker(handler))

describe("a closed tenant", () => {
  test("wakes when its rate limit lets a job start, and not when a job is added", function* (fleet) {
    const { done, seen, web } = yield* start(fleet, withLimit)
    yield* Effect.all([web.use("a", limited.addMany(jobsLasting(0, 0))), Effect.sleep("10 seconds")])
    seen.openings.length = 0
    yield* Effect.all([web.use("a", limited.add(0)), Effect.sleep("115 seconds")])
    expect([done.length, seen.openings.length, seen.open.size, fleet.logs]).toEqual([3, 2, 0, []])
  })

  for (const rateLimit of [null, { max: 2, per: 60_000 }, { max: 1, per: 19_000 }])
    test(`wakes when its rate limit changes to ${JSON.stringify(rateLimit)}`, function* (fleet) {
      const { done, web } = yield* start(fleet, withLimit)
      yield* Effect.all([web.use("a", limited.addMany(jobsLasting(0, 0))), Effect.sleep("10 seconds")])
      yield* Effect.all([web.use("a", limited.setLimits({ rateLimit })), Effect.sleep("10 seconds")])
      expect(done).toHaveLength(2)
    })

  for (const [state, stop] of Object.entries({ paused: jobs.pause, held: jobs.hold("1 day") }))
    for (const [overlap, count] of [["allow", 3] as const, ["skip", 1] as const])
      test(`wakes for each job that a schedule adds to a ${state} queue: ${overlap}`, function* (fleet) {
        const { seen, web } = yield* start(fleet, workers.worker)
        yield* web.use("a", Effect.andThen(stop, jobs.repeat("tick", "5 minutes", 0, { overlap })))
        yield* Effect.sleep("901 seconds")
        // `counts` would also count the due schedule, whose occurrence is about to be skipped.
        expect([(yield* web.use("a", jobs.list("waiting"))).length, seen.openings.length]).toEqual([count, count])
      })

  test("retries `onDead` while its queue is paused", function* (fleet) {
    let tries = 0
    const onDead = () => Effect.suspend(() => (++tries < 6 ? Effect.fail("down") : Effect.void))
    const failing = DJobs.make("failing", { value: Schema.Int, retry: Schedule.recurs(0), onDead })
    const { use } = yield* start(fleet, () => running(failing.worker(() => Effect.fail("no"))))
    yield* Effect.andThen(
      use("a", Effect.all([failing.add(0), Effect.sleep(100), failing.pause])),
      Effect.sleep(60_000)
    )
    expect(tries).toBe(6)
  })
})

describe("after a clock was a year ahead", () => {
  const withClockAhead = <A, E, R>(self: Effect.Effect<A, E, R>) =>
    Clock.clockWith((clock) => {
      const currentTimeMillisUnsafe = () => clock.currentTimeMillisUnsafe() + 365 * 86_400_000
      const wrong = { ...clock, currentTimeMillisUnsafe, currentTimeMillis: Effect.sync(currentTimeMillisUnsafe) }
      return Effect.provideService(self, Clock.Clock, wrong)
    })

  const work = {
    "a delay": limited.add(0, { delay: "1 minute" }),
    "a schedule": limited.repeat("tick", "1 minute", 0),
    "a hold": Effect.andThen(limited.hold("1 minute"), limited.add(0)),
    "a rate limit": limited.addMany(jobsLasting(0, 0))
  }
  for (const [what, add] of Object.entries<Effect.Effect<unknown, unknown, Store>>(work))
    test(`a closed tenant wakes to correct the time of ${what}`, function* (fleet) {
      const before = Effect.flatMap(start(fleet, withLimit), ({ use }) =>
        use("a", Effect.andThen(add, Effect.sleep(2_000)))
      )
      yield* withClockAhead(Effect.scoped(before))
      const { done } = yield* start(fleet, withLimit)
      yield* Effect.sleep("130 seconds")
      expect(done).toContain("a")
    })

  test("a process without workers wakes the tenant to correct a delay", function* (fleet) {
    const { done, web } = yield* start(fleet, withLimit)
    yield* Effect.all([
      withClockAhead(fleet.directly("a")(work["a delay"])),
      web.use("a", Effect.void),
      Effect.sleep(65_000)
    ])
    expect(done).toEqual(["a"])
  })
})
