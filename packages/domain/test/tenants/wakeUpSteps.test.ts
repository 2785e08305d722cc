/**
 * Tests the rules of `WakeUps.ts` and `nextWork` one by one. A wake-up is a job in the directory that opens a closed
 * tenant when its work is due. A queue is stuck if its due job does not start, for example because it has no worker.
 * The simulated processes are from `Fleet.ts`.
 */
import { Effect, Exit, Layer, Option, Schema, Scope } from "effect"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { DJobs, DMap, Tx } from "../../src/index.ts"
import { nextWork, markStuck } from "../../src/tenants/nextWork.ts"
import { keysIn } from "../support/tenantSuite.ts"
import { directory, type Fleet, seconds, Shared, simulate, wakeUps } from "./Fleet.ts"

const test = (name: string, body: (fleet: Fleet) => Generator<Effect.Effect<any, any, Scope.Scope>, void>) =>
  it(name, () => simulate(Effect.fnUntraced(body)))

/** A job's value is how many seconds it takes. */
const jobs = DJobs.make("jobs", { value: Schema.Number })
const other = DJobs.make("other", { value: Schema.Number })
const withWorker = () => Layer.effectDiscard(Effect.forkScoped(jobs.worker((time) => Effect.sleep(time * 1000))))

const wakeUpOf = (name: string) => Effect.map(wakeUps.jobs.get(name), Option.getOrUndefined)
const inSeconds = (time: number) => Effect.map(seconds, (now) => Math.ceil(now + time) * 1000)

/** The seconds until the wake-up of a tenant. */
const dueIn = (name: string) =>
  Effect.zipWith(wakeUpOf(name), seconds, (job, now) => job && Math.max(0, Math.round(job.readyMillis / 1000 - now)))

describe("a wake-up", () => {
  test("that is due is not postponed, and is not written again", function* (fleet) {
    const { run } = yield* fleet.start()
    const later = yield* inSeconds(100)
    yield* run(wakeUps.wakeBy("a", later))
    yield* run(Effect.all([wakeUps.wakeBy("a"), Effect.sleep("1 second"), wakeUps.wakeBy("a", later)]))
    expect(yield* run(dueIn("a"))).toBe(0)
    const version = Effect.map(fleet.server(directory).read({ keys: [], ranges: [] }), (reply) => reply.version)
    const before = yield* version
    yield* run(wakeUps.wakeBy("a"))
    expect(yield* version).toBe(before)
  })

  for (const [what, times, runs] of [
    ["is followed by a wake-up that is set meanwhile", [20], [1, 2]],
    ["is followed by the earlier of two that are set meanwhile", [0, 20], [2, 2]]
  ] as const)
    test(`that is running ${what}`, function* (fleet) {
      const [{ run }, started] = [yield* fleet.start(), [] as Array<unknown>]
      const handler = (wakeUp: unknown) =>
        Effect.andThen(
          Effect.sync(() => started.push(wakeUp)),
          Effect.sleep("3 seconds")
        )
      yield* Effect.forkScoped(run(wakeUps.jobs.worker(handler)))
      yield* Effect.andThen(run(wakeUps.wakeBy("a")), Effect.sleep("1 second"))
      for (const time of times) yield* run(wakeUps.wakeBy("a", yield* inSeconds(time)))
      for (const count of runs) {
        yield* Effect.sleep("12 seconds")
        expect(started).toHaveLength(count)
      }
    })

  test("is dropped for a tenant that is gone, and kept for one whose store is down", function* (fleet) {
    const { create, run } = yield* fleet.start({ layer: withWorker })
    yield* create("down")
    fleet.down.add("down")
    yield* run(Effect.all([wakeUps.wakeBy("gone"), wakeUps.wakeBy("down"), Effect.sleep("5 seconds")]))
    expect([yield* run(wakeUpOf("gone")), yield* run(wakeUpOf("down"))]).toEqual([undefined, expect.anything()])
  })

  test("is set only when the tenant closes, and covers a job that a finalizer adds", function* (fleet) {
    const last = Layer.effectDiscard(Effect.addFinalizer(() => Effect.orDie(jobs.add(0, { delay: "1 minute" }))))
    const { create, run, use } = yield* fleet.start({ layer: () => last })
    yield* create("a")
    const add = Effect.all([jobs.add(0, { delay: "1 hour" }), Effect.sleep("3 seconds")])
    expect(yield* use("a", Effect.andThen(add, dueIn("a")))).toBeUndefined()
    expect(yield* run(dueIn("a"))).toBe(60)
  })

  test("follows the earliest job of an open tenant without workers, and is set only on a change", function* (fleet) {
    const { create, run, use } = yield* fleet.start({ idleTimeToLive: "1 hour" })
    const after = (change: Effect.Effect<unknown, unknown, any>) =>
      use("a", Effect.andThen(Effect.andThen(change, Effect.sleep("2 seconds")), dueIn("a")))
    yield* create("a")
    expect(yield* after(jobs.add(0, { delay: "102 seconds" }))).toBe(100)
    expect(yield* after(jobs.add(0, { delay: "52 seconds" }))).toBe(50)
    expect(yield* after(jobs.add(0, { id: "first" }))).toBe(0)
    // A worker may run one job, and close the tenant just before the next comes.
    yield* run(wakeUps.jobs.remove("a"))
    expect(yield* after(Effect.void)).toBeUndefined()
    expect(yield* after(Tx.transact(Effect.all([jobs.remove("first"), jobs.add(0)])))).toBe(0)
  })
})

describe("the list of open tenants", () => {
  const listed = Effect.map(
    DMap.make("weft.tenants.Tenants/open", {
      key: Schema.Tuple([Schema.String, Schema.String, Schema.Finite]),
      value: Schema.Null,
      store: Shared,
      partitionBy: "local"
    }).keys(),
    (all) => all.map(([, name]) => name)
  )
  const open = (name: string, scope: Scope.Scope) =>
    Scope.provide(wakeUps.whileOpen(name, Effect.succeed(Infinity)), scope)
  const waiting = Effect.map(wakeUps.jobs.counts, (counts) => counts.waiting)

  test("lists a tenant until its last opening has closed, and no other tenant", function* (fleet) {
    const [{ run }, first, second] = [yield* fleet.start(), yield* Scope.make(), yield* Scope.make()]
    const areClosed = Effect.forEach(["a", "b"], (name) => Effect.map(wakeUps.closedFor(name), Number.isFinite))
    yield* run(Effect.all([wakeUps.wakeBy("a"), wakeUps.wakeBy("b"), open("a", first), open("a", second)]))
    yield* Scope.close(first, Exit.void)
    expect(yield* run(areClosed)).toEqual([false, true])
    yield* Scope.close(second, Exit.void)
    expect(yield* run(areClosed)).toEqual([true, true])
  })

  test("lets `takeOver` wake all tenants of a dead process, and none of a live process", function* (fleet) {
    const [dying, { run }, scope] = [yield* fleet.start(), yield* fleet.start(), yield* Effect.scope]
    const names = Array.from({ length: 101 }, (_, i) => `t${i}`)
    yield* run(open("alive", scope))
    const never = yield* Scope.make()
    for (const name of names) yield* dying.run(open(name, never))
    yield* Effect.all([dying.kill, Effect.sleep("1 minute")])
    const takeOver = Effect.map(Effect.timeoutOption(run(wakeUps.takeOver), "5 seconds"), Option.isSome)
    expect(yield* Effect.replicateEffect(takeOver, 3)).toEqual([true, true, false])
    expect(yield* run(Effect.all([waiting, listed]))).toEqual([101, ["alive"]])
  })

  test("lists a tenant again after its process has lost its session", function* (fleet) {
    const [first, { run }] = [yield* fleet.start({ idleTimeToLive: "1 hour" }), yield* fleet.start()]
    yield* Effect.all([first.create("a"), first.use("a", Effect.void), run(open("b", yield* Effect.scope))])
    first.cutOff.add(directory)
    yield* Effect.timeout(run(wakeUps.takeOver), "1 minute")
    first.cutOff.clear()
    yield* Effect.sleep("30 seconds")
    expect(yield* run(listed)).toHaveLength(2)
  })
})

describe("`nextWork`", () => {
  const next = Effect.map(Tx.transact(nextWork), (all) => all.map((it) => [it.queue, Math.round(it.inMillis / 1000)]))
  const markFirstStuck = Effect.flatMap(Tx.transact(nextWork), ([first]) => markStuck(first!))

  test("lists the queues by the time of their earliest job", function* (fleet) {
    yield* fleet.directly("a")(Effect.all([jobs.add(0, { delay: 20_000 }), other.add(0, { delay: 10_000 })]))
    expect((yield* fleet.directly("a")(next)).join(" ")).toBe("other,10 jobs,20")
  })

  test("omits a job that is delayed by more than 100 years", function* (fleet) {
    expect(yield* fleet.directly("a")(Effect.andThen(jobs.add(0, { delay: "40000 days" }), next))).toEqual([])
  })

  test("postpones only the jobs that `markStuck` has marked", function* (fleet) {
    const after = (change: Effect.Effect<unknown, unknown, any>) =>
      Effect.map(fleet.directly("a")(Effect.andThen(change, next) as typeof next), ([first]) => first![1])
    expect(yield* after(Effect.all([jobs.add(0, { id: "stuck" }), markFirstStuck]))).toBe(60)
    expect(yield* after(jobs.add(0, { delay: "10 seconds" }))).toBe(10)
    expect(yield* after(jobs.setLimits({ maxActive: 2 }))).toBe(0)
    expect(yield* after(markFirstStuck)).toBe(10)
    expect(yield* after(Effect.all([jobs.remove("stuck"), jobs.add(0)]))).toBe(0)
  })

  test("reports a job that a worker can't decode as due now, despite its backoff", function* (fleet) {
    const strict = DJobs.make("jobs", { value: Schema.Number.check(Schema.makeFilter((time) => time >= 0)) })
    const work = Effect.timeoutOption(
      strict.worker(() => Effect.void),
      "200 millis"
    )
    expect(yield* fleet.directly("a")(Effect.andThen(Effect.all([jobs.add(-1), work]), next))).toEqual([["jobs", 0]])
    yield* fleet.directly("a")(markFirstStuck)
    expect(yield* fleet.directly("a")(next)).toEqual([["jobs", 60]])
  })
})

describe("a woken tenant", () => {
  test("stays open for a job that is due in a moment", function* (fleet) {
    const { create, run, seen, Orgs } = yield* fleet.start({ layer: withWorker })
    yield* Effect.all([create("a"), fleet.directly("a")(jobs.add(0, { delay: "4 seconds" })), run(Orgs.wake("a"))])
    yield* Effect.sleep("10 seconds")
    expect(seen.openings).toEqual(["a"])
  })

  test("stays open for half a minute after the last progress of a queue", function* (fleet) {
    const { create, run, seen, Orgs } = yield* fleet.start({ layer: withWorker })
    const inA = fleet.directly("a")
    yield* Effect.all([
      create("a"),
      inA(Effect.all([other.add(0, { id: "first" }), other.add(0)])),
      run(Orgs.wake("a"))
    ])
    yield* Effect.all([Effect.sleep("20 seconds"), inA(other.remove("first")), Effect.sleep("20 seconds")])
    expect(seen.open.size).toBe(1)
    yield* Effect.sleep("15 seconds")
    expect(seen.open.size).toBe(0)
  })

  test("is not marked as stuck while its job runs", function* (fleet) {
    const { create, run, Orgs } = yield* fleet.start({ layer: withWorker })
    yield* Effect.all([create("a"), fleet.directly("a")(jobs.add(40)), run(Orgs.wake("a"))])
    yield* Effect.sleep("35 seconds")
    expect((yield* keysIn(Layer.succeed(Backend, fleet.server("a")))).join()).not.toContain("stuck")
  })

  test("counts towards maxWoken for five seconds", function* (fleet) {
    const [{ seen }, web] = [yield* fleet.start({ layer: withWorker, maxWoken: 1 }), yield* fleet.start()]
    yield* Effect.all([web.create("a", "b"), web.use("a", jobs.add(100)), web.use("b", jobs.add(0))])
    yield* Effect.sleep("4 seconds")
    expect(seen.openings).toEqual(["a"])
    yield* Effect.sleep("2 seconds")
    expect(seen.openings).toEqual(["a", "b"])
  })

  test("counts towards maxBusy while the directory is down", function* (fleet) {
    const [{ cutOff, seen }, web] = [yield* fleet.start({ layer: withWorker, maxBusy: 1 }), yield* fleet.start()]
    yield* Effect.all([web.create("a", "b"), web.use("a", jobs.add(100)), Effect.sleep("1 second")])
    cutOff.add(directory)
    yield* Effect.all([Effect.sleep("20 seconds"), web.run(wakeUps.jobs.remove("a")), web.use("b", jobs.add(100))])
    cutOff.clear()
    yield* Effect.sleep("30 seconds")
    expect(seen.mostOpen).toBe(1)
  })
})
