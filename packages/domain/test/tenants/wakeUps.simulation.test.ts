/**
 * Tests that a closed tenant is opened (woken) when it has work due. The simulated processes are from `Fleet.ts`: `use`
 * runs a request in a tenant, and `seen.openings` lists the tenants that a process has opened.
 */
import { type Duration, Effect, Layer, Option, Schedule, Schema } from "effect"
import { ClusterSchema } from "effect/cluster"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { describe, expect, it } from "vitest"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { DJobs, DSet, Sessions, Store, Tx } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import { directory, type Fleet, seconds, simulate, wakeUps } from "./Fleet.ts"

/** A job's value is how many seconds it takes. */
const jobsFrom = (least: number) =>
  DJobs.make("jobs", { value: Schema.Number.check(Schema.makeFilter((time) => time >= least)) })
const jobs = jobsFrom(0)
const unserved = DJobs.make("unserved", { value: Schema.Number })

const running = (worker: Effect.Effect<never, unknown, Store>) => Layer.effectDiscard(Effect.forkScoped(worker))

const hasWakeUp = (name: string) => Effect.map(wakeUps.jobs.get(name), Option.isSome)

/** Heartbeats would take most of the time of a test that lasts for days. */
const forDays: typeof simulate = (test) =>
  simulate((fleet) => Effect.provideService(test(fleet), Sessions.Lease, "6 hours"))

/** Starts a process with the worker of a queue. `done` has the tenant and the second of each job that has ended. */
const withWorker = Effect.fnUntraced(function* (
  fleet: Fleet,
  options: { maxWoken?: number; idleTimeToLive?: Duration.Input } = {},
  queue: DJobs.DJobs<number> = jobs
) {
  const [start, done] = [yield* seconds, [] as Array<[string, number]>]
  const note = (name: string) => Effect.map(seconds, (now) => void done.push([name, Math.floor(now - start)]))
  const layer = (name: string) => running(queue.worker((time) => Effect.andThen(Effect.sleep(time * 1000), note(name))))
  return { ...(yield* fleet.start({ ...options, layer })), done }
})

describe("a closed tenant wakes", () => {
  it("once for each delayed job, at its time", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const { create, done, run, seen, use } = yield* withWorker(fleet)
        yield* create("a", "b")
        yield* use("a", jobs.add(0, { delay: "2 hours" }))
        yield* use("a", jobs.add(0, { delay: "1 hour" }))
        yield* use("b", jobs.counts)
        expect(yield* run(Effect.forEach(["a", "b"], hasWakeUp))).toEqual([true, false])
        yield* Effect.sleep("2 days")
        expect(done).toEqual([
          ["a", 3600],
          ["a", 7200]
        ])
        expect(seen.openings).toEqual(["a", "a", "b", "a", "a"])
      })
    ))

  it("for a schedule, a retry and an `onDead` that has failed", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const events: Array<string> = []
        const onDead = () => Effect.suspend(() => (events.push("dead") < 9 ? Effect.fail("down") : Effect.void))
        const retry = Schedule.max([Schedule.spaced("10 minutes"), Schedule.recurs(1)])
        const failing = DJobs.make("failing", { value: Schema.String, retry, onDead })
        const worker = failing.worker((event) => {
          events.push(event)
          return event === "try" ? Effect.fail("no") : Effect.void
        })
        const { create, use } = yield* fleet.start({ layer: () => running(worker) })
        yield* create("a")
        yield* use("a", failing.add("try"))
        yield* Effect.sleep("1 hour")
        expect(events.splice(0)).toEqual(["try", "try", ...Array(7).fill("dead")])
        yield* use("a", failing.repeat("hourly", "1 hour", "tick"))
        yield* Effect.sleep("3 hours")
        expect(events).toEqual(["tick", "tick", "tick"])
      })
    ))

  it("for an execution that is admitted to its open key, which each tenant has for itself", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const Sync = WeftWorkflow.withScheduling(
          Workflow.make("Sync", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id }),
          () => ({ open: { key: "ada" } })
        )
        const [start, ends] = [yield* seconds, [] as Array<string>]
        const sync = Sync.toLayer(({ id }) => {
          const execute = Effect.map(seconds, (now) => void ends.push(`${id} ${Math.round((now - start) / 86_400)}`))
          return Effect.andThen(
            DurableClock.sleep({ name: "s", duration: "1 day" }),
            Activity.make({ name: "end", execute })
          )
        })
        const { create, use } = yield* fleet.start({ layer: () => Layer.provideMerge(sync, WeftWorkflow.layer()) })
        yield* create("a", "b")
        for (const id of ["a1", "a2", "b1"]) yield* use(id[0]!, Sync.execute({ id }, { discard: true }))
        yield* Effect.sleep("3 days")
        expect(ends.toSorted()).toEqual(["a1 1", "a2 2", "b1 1"])
      })
    ))

  it("for a workflow's timer and signal, and by `wake` for data that a step waits for", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const Shipping = Workflow.make("Shipping", { payload: {}, idempotencyKey: () => "one" })
        const [start, days] = [yield* seconds, [] as Array<number>]
        const note = Effect.map(seconds, (now) => void days.push(Math.floor((now - start) / 60) / 1440))
        const [receipt, paid] = [DurableDeferred.make("receipt"), DSet.make("paid", { value: Schema.Int })]
        const untilPaid = Effect.orDie(Tx.transact(Effect.flatMap(paid.has(1), Tx.check)))
        const shipping = Shipping.toLayer(
          Effect.fnUntraced(function* () {
            for (const name of ["first", "second"]) yield* DurableClock.sleep({ name, duration: "1 day" })
            yield* Activity.make({ name: "ship", execute: note })
            yield* DurableDeferred.await(receipt)
            yield* Activity.make({ name: "bill", execute: note })
            yield* Activity.make({ name: "payment", execute: untilPaid }).annotate(ClusterSchema.WithTransaction, true)
            yield* Activity.make({ name: "thank", execute: note })
          })
        )
        const layer = () => Layer.provideMerge(shipping, WeftWorkflow.layer())
        const { create, run, use } = yield* fleet.start({ layer })
        yield* create("a")
        const executionId = yield* use("a", Shipping.execute({}, { discard: true }))
        yield* Effect.sleep("3 days")
        expect([days, yield* run(hasWakeUp("a"))]).toEqual([[2], false])
        const web = yield* fleet.start({ layer: () => WeftWorkflow.layer(), maxWoken: 0 })
        const token = DurableDeferred.tokenFromExecutionId(receipt, { workflow: Shipping, executionId })
        yield* Effect.andThen(
          web.use("a", DurableDeferred.succeed(receipt, { token, value: undefined })),
          Effect.sleep("1 day")
        )
        yield* Effect.all([web.use("a", paid.add(1)), web.run(web.Orgs.wake("a")), Effect.sleep("1 minute")])
        expect(days).toEqual([2, 3, 4])
      })
    ))

  it.each([{}, { layer: () => Layer.empty, maxWoken: 0 }])(
    "in a worker process, while a process without workers has it open: %o",
    (options) =>
      simulate(
        Effect.fnUntraced(function* (fleet) {
          const { done } = yield* withWorker(fleet)
          const web = yield* fleet.start({ ...options, idleTimeToLive: "1 hour" })
          yield* web.create("a")
          for (const delay of [0, 0, 20_000])
            yield* Effect.andThen(web.use("a", jobs.add(0, { delay })), Effect.sleep(30_000))
          expect(done.map(([, second]) => second)).toEqual([0, 30, 80])
          fleet.calls.length = 0
          yield* Effect.sleep("1 minute")
          expect(fleet.calls).not.toContain("a")
        })
      )
  )

  it("by `wake`, for work that was added directly to its store", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const { create, done, run, Orgs } = yield* withWorker(fleet)
        yield* create("a")
        yield* fleet.directly("a")(jobs.add(0, { delay: "1 hour" }))
        yield* run(Orgs.wake("a"))
        expect((yield* Effect.flip(run(Orgs.wake("b")))).reason).toMatchObject({ code: "NoSuchTenant" })
        yield* Effect.sleep("2 hours")
        expect(done).toEqual([["a", 3600]])
      })
    ))

  it("for a row of the inbox, also if the tenant's name has the maximum length", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const [{ done }, web, name] = [yield* withWorker(fleet), yield* fleet.start(), "界".repeat(255)]
        const row = InboxCells.rowValue(JSON.stringify({ id: "row", addedMillis: 0, options: {}, value: 0 }))
        const key = InboxCells.rowKey("jobs", "waiting", encodePart(1))
        expect((yield* Effect.flip(web.create(`${name}x`))).message).toContain("maxTenantNameCharacters")
        yield* Effect.all([web.create(name), web.use(name, jobs.add(0)), Effect.sleep("10 seconds")])
        yield* web.use(
          name,
          Operation.make(Store, "addRow", (tx) => tx.set(key, row))
        )
        yield* Effect.sleep("10 seconds")
        expect(done).toHaveLength(2)
      })
    ))

  it("at the earliest time that any process has set", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const { run } = yield* fleet.start()
        const now = 1000 * Math.ceil(yield* seconds)
        for (const later of [2000, 1000, 3000]) yield* run(wakeUps.wakeBy("a", now + later))
        expect(Math.floor(Option.getOrThrow(yield* run(wakeUps.jobs.get("a"))).readyMillis)).toBe(now + 1000)
      })
    ))
})

describe("work that can't run", () => {
  it("wakes no tenant while its queue is paused or held", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const { create, done, seen, use } = yield* withWorker(fleet)
        yield* create("paused", "held")
        yield* use("paused", Effect.andThen(jobs.pause, jobs.add(0)))
        yield* use("held", Effect.andThen(jobs.hold("1 day"), jobs.add(0)))
        yield* Effect.sleep("3 days")
        expect([done, seen.openings]).toEqual([[["held", 86_400]], ["paused", "held", "held"]])
      })
    ))

  it.each([
    ["has no worker", unserved.add(0), { warnings: 1, hours: 200 * 24, mostOpenings: 24, isGivenUp: true }],
    ["can't be read", jobsFrom(-1).add(-1), { warnings: 0, hours: 1, mostOpenings: 9, isGivenUp: false }]
  ])("wakes its tenant with a backoff, and delays no other job, if it %s", (_, add, expected) =>
    simulate((fleet) =>
      Effect.gen(function* () {
        const { create, done, run, seen, use } = yield* withWorker(fleet)
        yield* create("a")
        yield* use("a", Effect.andThen(add, jobs.add(0, { delay: "50 minutes" })))
        yield* Effect.sleep(expected.hours * 3_600_000)
        expect(done).toEqual([["a", 3000]])
        expect(seen.openings.length).toBeLessThanOrEqual(expected.mostOpenings)
        expect([seen.open.size, yield* run(hasWakeUp("a"))]).toEqual([0, !expected.isGivenUp])
        expect(fleet.logs.filter((log) => log.includes("maxWoken: 0"))).toHaveLength(expected.warnings)
      }).pipe(Effect.provideService(Sessions.Lease, "20 days"))
    )
  )

  it("runs once a later release has its worker", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const old = yield* withWorker(fleet)
        yield* old.create("a")
        yield* old.use("a", unserved.add(0))
        yield* Effect.andThen(Effect.sleep("10 minutes"), old.stop)
        const { done } = yield* withWorker(fleet, {}, unserved)
        yield* Effect.sleep("11 minutes")
        expect(done).toHaveLength(1)
      })
    ))
})

describe("woken tenants", () => {
  it("number at most `maxWoken` when many are due, whatever `idleTimeToLive` is", () =>
    simulate(
      Effect.fnUntraced(function* (fleet) {
        const names = Array.from({ length: 12 }, (_, i) => `t${i}`)
        const web = yield* fleet.start()
        yield* web.create(...names)
        for (const name of names) yield* web.use(name, jobs.add(2))
        const { done, seen } = yield* withWorker(fleet, { maxWoken: 3, idleTimeToLive: "2 minutes" })
        yield* Effect.sleep("30 seconds")
        expect([done.length, seen.mostOpen, seen.open.size]).toEqual([12, 3, 0])
      })
    ))

  it("stay open for a request that has arrived meanwhile", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const { create, run, seen, Orgs, use } = yield* withWorker(fleet)
        yield* create("a")
        yield* run(Orgs.wake("a"))
        yield* use("a", Effect.andThen(Effect.sleep("1 minute"), use("a", jobs.counts)))
        expect(seen.openings).toEqual(["a"])
      })
    ))

  it("stay open for a long job while no other tenant waits", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const [{ done, seen }, web] = [yield* withWorker(fleet, { maxWoken: 1 }), yield* fleet.start()]
        yield* web.create("a")
        yield* web.use("a", jobs.add(400))
        yield* Effect.sleep("7 minutes")
        expect([done, seen.openings]).toEqual([[["a", 400]], ["a"]])
      })
    ))

  it("are reopened with a backoff while their Layer fails", () =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        let isBroken = true
        const check = Layer.effectDiscard(Effect.suspend(() => (isBroken ? Effect.fail("broken") : Effect.void)))
        const layer = () => Layer.provide(running(jobs.worker(() => Effect.void)), check)
        const [{ seen, use }, web] = [yield* fleet.start({ layer }), yield* fleet.start()]
        yield* web.create("a")
        yield* web.use("a", jobs.add(0))
        yield* Effect.sleep("1 hour")
        expect(seen.openings.splice(0).length).toBeLessThan(20)
        // A failed request does not reset the backoff.
        yield* Effect.andThen(Effect.flip(use("a", Effect.void)), Effect.sleep("2 minutes"))
        expect(seen.openings.length).toBeLessThan(3)
        isBroken = false
        yield* Effect.sleep("15 minutes")
        expect(yield* fleet.directly("a")(jobs.counts)).toMatchObject({ waiting: 0, active: 0 })
      })
    ))
})

describe("recovery", () => {
  const openFor = { idleTimeToLive: "1 day" } as const

  it("if a process dies, its open tenants wake elsewhere within two leases", () =>
    simulate(
      Effect.fnUntraced(function* (fleet) {
        const dying = yield* withWorker(fleet, openFor)
        yield* dying.create("a")
        yield* dying.use("a", Effect.andThen(jobs.add(0, { delay: "70 seconds" }), Effect.sleep("1 minute")))
        const { done } = yield* withWorker(fleet)
        yield* dying.kill
        yield* Effect.sleep("20 seconds")
        expect(done).toHaveLength(1)
      })
    ))

  it("if the only process with a worker dies, its job does not keep the tenant open", () =>
    simulate(
      Effect.fnUntraced(function* (fleet) {
        const dying = yield* withWorker(fleet, openFor)
        yield* Effect.all([dying.create("a"), dying.use("a", jobs.add(1000)), Effect.sleep("1 second"), dying.kill])
        const { seen } = yield* fleet.start({ layer: () => Layer.empty })
        yield* Effect.sleep("80 seconds")
        expect([seen.openings, seen.open.size]).toEqual([["a"], 0])
      })
    ))

  it("open tenants keep working while the directory is down, and are then listed as open again", () =>
    simulate(
      Effect.fnUntraced(function* (fleet) {
        const first = yield* withWorker(fleet, openFor)
        yield* first.create("used", "woken")
        yield* first.use("used", Effect.void)
        yield* fleet.directly("woken")(jobs.add(40))
        yield* Effect.andThen(first.run(first.Orgs.wake("woken")), Effect.sleep("1 second"))
        fleet.down.add(directory)
        yield* Effect.andThen(Effect.sleep("50 seconds"), first.use("used", jobs.add(0)))
        yield* Effect.sleep("10 seconds")
        expect(first.done).toEqual([
          ["woken", 40],
          ["used", 51]
        ])
        fleet.down.clear()
        yield* Effect.sleep("1 minute")
        yield* Effect.andThen(first.use("used", jobs.add(0, { delay: "5 seconds" })), first.kill)
        const { done } = yield* withWorker(fleet)
        yield* Effect.sleep("30 seconds")
        expect(done.map(([name]) => name)).toEqual(["used"])
      })
    ))

  it("if a process dies while cut off from the directory, its last jobs run within an hour", () =>
    simulate((fleet) =>
      Effect.gen(function* () {
        const [{ done }, web] = [yield* withWorker(fleet), yield* fleet.start(openFor)]
        yield* Effect.andThen(web.create("a"), web.use("a", jobs.add(0)))
        yield* Effect.sleep("10 seconds")
        web.cutOff.add(directory)
        yield* Effect.sleep("10 minutes")
        yield* Effect.andThen(web.use("a", jobs.add(0)), web.kill)
        yield* Effect.sleep("1 hour")
        expect(done).toHaveLength(2)
      }).pipe(Effect.provideService(Sessions.Lease, "2 minutes"))
    ))

  it.each([directory, "a"])("a tenant still wakes if the store of %s is down when it closes", (store) =>
    forDays(
      Effect.fnUntraced(function* (fleet) {
        const { create, done, use } = yield* withWorker(fleet)
        yield* create("a")
        yield* use(
          "a",
          Effect.map(jobs.add(0, { delay: "5 minutes" }), () => fleet.down.add(store))
        )
        yield* Effect.sleep("2 minutes")
        fleet.down.clear()
        yield* Effect.sleep("4 minutes")
        expect(done).toEqual([["a", 300]])
      })
    )
  )
})

it("more open idle tenants cause no more calls to the directory", () =>
  simulate(
    Effect.fnUntraced(function* (fleet) {
      const { create, use } = yield* fleet.start({ layer: () => Layer.empty, idleTimeToLive: "1 day" })
      const callsWith = Effect.fnUntraced(function* (names: Array<string>) {
        yield* Effect.andThen(
          create(...names),
          Effect.forEach(names, (name) => use(name, Effect.void))
        )
        yield* Effect.sleep("1 minute")
        fleet.calls.length = 0
        yield* Effect.sleep("2 minutes")
        expect(new Set(fleet.calls)).toEqual(new Set([directory]))
        return fleet.calls.length
      })
      const withOne = yield* callsWith(["a"])
      expect(yield* callsWith([..."bcdefghijk"])).toBeLessThan(withOne + 5)
    })
  ))
