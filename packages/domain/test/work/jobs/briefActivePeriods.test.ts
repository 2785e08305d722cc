/**
 * Tests the brief active period in which a parked worker runs an occasional job (`runWorker.ts`). Its first take opens
 * a session, and its last completion closes it. A job must cost few commits at any arrival rate, and survive a fault in
 * either commit. The simulated processes and their helpers are from `workerWorld.ts`.
 */
import { Clock, Duration, Effect, Fiber, Latch, Layer, Schedule, Schema } from "effect"
import { DurableClock, Workflow } from "effect/workflow"
import { describe, expect } from "vitest"
import { unavailable } from "../../../src/backend/errors.ts"
import * as SessionCells from "../../../src/core/sessions/SessionCells.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { DCounter, DJobs, Lock, Store } from "../../../src/index.ts"
import { Operation } from "../../../src/unstable.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { transactional } from "../../support/workflows/support.ts"
import {
  anHour,
  cells,
  type Commit,
  day,
  endsRunIn,
  inRoundTrips,
  mails,
  minute,
  none,
  type Process,
  second,
  takeDelayMillis,
  test,
  untilIdle,
  value,
  warmUp
} from "./workerWorld.ts"

const aSecond = Effect.sleep(second)

/** Starts a parked worker in a process of its own. */
const startIn = <E>(process: Process, worker: Effect.Effect<unknown, E, Store>) =>
  Effect.tap(Effect.forkScoped(process.run(worker)), aSecond)

describe("the commits per job, including its add,", () => {
  const intervals = [1, 2, 3, 12, 60, 3_600]
  /**
   * Commits per job. `awake` is for the first two intervals, at which workers stay active. `brief` is for all others.
   */
  const rows = [
    { name: "one worker", awake: [4.4, 4.8], brief: 3 },
    { name: "three workers", workers: 3, concurrency: 4, awake: [4.3, 5.7], brief: 5 },
    {
      name: "a delay and a removal",
      delay: 500,
      options: { keepCompleted: day, maxCompleted: 1 },
      awake: [6.4, 6.8],
      brief: 5
    },
    { name: "a rate limit", options: { rateLimit: { max: 9, per: second } }, awake: [5.4, 5.8], brief: 4 }
  ]
  for (const { awake, brief, concurrency, delay, name, options, workers = 1 } of rows)
    test(`are bounded with ${name}, at intervals of ${intervals.join(", ")} s`, function* ({ callsIn, run, start }) {
      const jobs = DJobs.make("mails", { value, ...options })
      let [added, runs] = [0, 0]
      yield* Effect.replicateEffect(start(jobs.worker(() => Effect.sync(() => void runs++), { concurrency })), workers)
      for (const seconds of intervals) {
        const one = Effect.suspend(() =>
          Effect.andThen(run(jobs.add(`${added++}`, { delay })), Effect.sleep(seconds * second))
        )
        const [before, count, max] = seconds < 3 ? [5, 10 * workers, 1.1 * awake[seconds - 1]!] : [1, 2, brief]
        yield* Effect.andThen(untilIdle, Effect.replicateEffect(one, before))
        const { commits } = yield* callsIn(Effect.replicateEffect(one, count))
        expect(commits / count, `each ${seconds} s`).toBeLessThanOrEqual(max)
      }
      expect(runs).toBe(added)
    })

  test("drop to three again, a minute after frequent jobs have ended", function* ({ callsIn, note, run, start }) {
    yield* start(mails.worker(note))
    yield* Effect.andThen(run(warmUp), Effect.sleep(minute))
    const calls = yield* callsIn(Effect.andThen(run(mails.add("a")), Effect.sleep(minute)))
    expect(calls).toEqual({ commits: 3, reads: 3 })
  })
})

describe("a brief active period", () => {
  for (const count of [10, 60])
    test(`runs ${count} jobs at one per round trip, and leaves no cells`, function* (world) {
      const { hasScheduler, idleKeys, note, run, sessionCells, start, starts } = world
      yield* start(mails.worker(note))
      yield* Effect.andThen(run(mails.addMany(Array.from({ length: count }, (_, i) => ({ value: `${i}` })))), aSecond)
      expect(inRoundTrips(starts.get(`${count - 1}`)! - starts.get("0")!)).toBeLessThanOrEqual(count / 0.9)
      expect([yield* sessionCells, yield* hasScheduler, yield* idleKeys]).toEqual([0, false, []])
    })

  test("starts new and delayed jobs during a long job", function* ({ hasScheduler, millisUntil, note, run, start }) {
    yield* start(mails.worker((name) => (name === "long" ? anHour : note(name)), { concurrency: 2, grace: 0 }))
    yield* Effect.all([run(warmUp), untilIdle, run(mails.add("long")), aSecond])
    expect(inRoundTrips((yield* millisUntil("new", mails.add("new"))) - takeDelayMillis)).toBeLessThanOrEqual(4)
    const dueMillis = yield* millisUntil("due", mails.add("due", { delay: 500 }))
    expect(inRoundTrips(dueMillis - 500 - takeDelayMillis)).toBeLessThanOrEqual(8)
    expect(yield* hasScheduler).toBe(false)
  })

  test("starts a new job while a failed run is slow to end", function* ({ millisUntil, note, run, start }) {
    const retry = Schedule.tap(Schedule.spaced(day), () => Effect.sleep(2 * second))
    const jobs = DJobs.make("mails", { value, retry })
    yield* start(jobs.worker((name) => (name === "bad" ? Effect.fail("no") : note(name))))
    yield* Effect.andThen(run(jobs.add("bad")), Effect.sleep(200))
    expect(yield* millisUntil("good", jobs.add("good"), 3 * second)).toBeLessThan(second / 10)
  })

  test("closes its session after a failure", function* ({ run, sessionCells, start }) {
    yield* start(DJobs.make("mails", { value, retry: Schedule.spaced(day) }).worker(() => Effect.fail("no")))
    yield* Effect.andThen(run(mails.add("a")), aSecond)
    expect([(yield* run(mails.counts)).delayed, yield* sessionCells]).toEqual([1, 0])
  })

  test("shares its session with another queue's worker, and the last job closes it", function* (world) {
    const { note, run, sessionCells, start, starts } = world
    const slow = DJobs.make("slow", { value })
    yield* start(
      Effect.raceFirst(
        mails.worker(note),
        slow.worker((name) => Effect.delay(note(name), 1_500))
      )
    )
    yield* Effect.andThen(run(Effect.all([mails.add("a"), slow.add("b")], { concurrency: 2 })), aSecond)
    expect([yield* sessionCells, yield* Effect.delay(sessionCells, second), starts.size]).toEqual([4, 0, 2])
  })

  test("leaves the session open if other code has used it", function* ({ run, start }) {
    const sessions: Array<Sessions.Session> = []
    yield* start(mails.worker(() => Effect.map(Sessions.current(Store), (session) => void sessions.push(session))))
    yield* Effect.andThen(run(mails.add("a")), Effect.sleep(9 * second))
    expect(sessions[0]!.isLost()).toBe(false)
  })

  test("has a session whose fencing tokens rise", function* ({ run, start }) {
    const tokens: Array<number> = []
    yield* start(
      mails.worker(() => Effect.scoped(Effect.map(Lock.write("/a").scoped, ({ token }) => void tokens.push(token))))
    )
    yield* Effect.replicateEffect(Effect.andThen(run(mails.add("a")), untilIdle), 2)
    expect(tokens[1]).toBeGreaterThan(tokens[0]!)
  })
})

/** Injects a fault into one of the next commits of a process. The returned function says whether it has happened. */
const injectFault = ({ state }: Process, number: number, fault: (commit: Commit) => Commit) => {
  let commits = 0
  state.aroundCommit = (commit) => Effect.suspend(() => (++commits === number ? fault(commit) : commit))
  return () => commits >= number
}

/** The commit reaches the store after 5 ms, and its reply comes after 10. */
const meanwhile = (millis: number, act: () => unknown) => (commit: Commit) =>
  Effect.andThen(Effect.forkDetach(Effect.delay(Effect.sync(act), millis)), commit)

const killAfter = (millis: number, { state }: Process) => meanwhile(millis, () => (state.isKilled = true))

test("in an outage, takes that open a session neither pile up nor block `Sessions.current`", function* (world) {
  const { callsIn, note, open, run, starts } = world
  const queues = ["a", "b", "c", "d"].map((name) => DJobs.make(name, { value }))
  const process = yield* open
  for (const jobs of queues) yield* Effect.tap(Effect.forkScoped(process.run(jobs.worker(note))), aSecond)
  injectFault(
    process,
    1,
    meanwhile(2, () => (process.state.isRefused = true))
  )
  yield* run(Effect.forEach(queues, (jobs) => jobs.add(jobs.name), { concurrency: "unbounded" }))
  const [waited] = yield* Effect.delay(Effect.timed(Effect.flip(process.run(Sessions.current(Store)))), 15)
  const calls = yield* Effect.replicateEffect(callsIn(Effect.sleep(10 * second)), 4)
  expect(calls[3]!.reads).toBeLessThan(1.2 * calls[1]!.reads)
  expect(inRoundTrips(Duration.toMillis(waited))).toBeLessThanOrEqual(2)
  process.state.isRefused = false
  yield* untilIdle
  expect(starts.size).toBe(queues.length)
  expect((yield* callsIn(Effect.andThen(run(queues[0]!.add("a")), aSecond))).commits).toBe(3)
})

describe("the take that opens a session", () => {
  test("requeues its job and closes the session if it is interrupted", function* ({ note, open, run, sessionCells }) {
    const process = yield* open
    const worker = yield* startIn(process, mails.worker(note))
    const interrupt = meanwhile(2, () => worker.interruptUnsafe())
    injectFault(process, 1, interrupt)
    yield* Effect.andThen(run(mails.add("a")), aSecond)
    expect([(yield* run(mails.counts)).waiting, yield* sessionCells]).toEqual([1, 0])
  })

  test("registers `onDead`, so that it runs if a crash kills the job", function* ({ note, open, run, start, starts }) {
    const withOnDead = DJobs.make("mails", { value, onDead: note })
    const process = yield* open
    const die = Effect.sync(() => void (process.state.isKilled = true))
    yield* startIn(
      process,
      withOnDead.worker(() => die)
    )
    // The worker also announces its `onDead` in the background, but that commit may fail while the take succeeds.
    process.state.refuses = ({ writes }) => writes.length === 1
    const forget = Operation.make(Store, "forget", (tx) => tx.delete(cells.onDeadQueue.wanted))
    yield* Effect.all([run(forget), aSecond, run(mails.add("a", { maxAttempts: 1 })), aSecond])
    yield* Effect.all([start(mails.worker(() => Effect.void)), Effect.sleep(minute)])
    expect([(yield* run(mails.counts)).dead, starts.size]).toEqual([1, 0])
    yield* start(withOnDead.worker(() => Effect.void))
    expect([...starts.keys()]).toEqual(["a"])
  })

  test("does not keep the process from cleaning up after another, dead session", function* (world) {
    const { run, sessionCells, start } = world
    const queues = [mails, DJobs.make("others", { value })]
    const workers = queues.map((jobs) => jobs.worker(() => aSecond))
    yield* start(Effect.raceAllFirst(workers))
    yield* run(Effect.forEach(queues, (jobs) => jobs.add("a")))
    // It sorts after the two cleanup actions of the workers' session.
    const leftover = Operation.make(Store, "leave", (tx) =>
      tx.set(`${SessionCells.cleanupPrefix("~")}a`, SessionCells.cleanupValue({ kind: "remove", keys: [] }))
    )
    yield* Effect.all([Effect.delay(run(leftover), 300), Effect.sleep(minute)])
    expect(yield* sessionCells).toBe(0)
  })
})

describe("the completion that closes a session", () => {
  const getSession = ({ run }: Process) => run(Sessions.current(Store))
  const exists = (session: Sessions.Session) => Operation.make(Store, "exists", (tx) => Sessions.exists(tx, session))

  test("makes other code wait for a new session while it is in flight", function* ({ note, open, run }) {
    const process = yield* open
    yield* startIn(process, mails.worker(note))
    const isSent = Latch.makeUnsafe()
    injectFault(process, 2, (commit) => Effect.andThen(isSent.open, commit))
    const session = yield* Effect.andThen(run(mails.add("a")), isSent.whenOpen(getSession(process)))
    expect(yield* Effect.delay(run(exists(session)), second)).toBe(true)
  })

  test("gives other code a new session if its worker stops waiting for it", function* ({ note, open, run }) {
    const process = yield* open
    const worker = yield* startIn(process, mails.worker(note, { grace: 0 }))
    const [isSent, arrives] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    injectFault(process, 2, (commit) => Effect.tap(commit, Effect.andThen(isSent.open, arrives.await)))
    yield* Effect.all([run(mails.add("a")), isSent.await])
    worker.interruptUnsafe()
    const getting = yield* Effect.forkScoped(getSession(process))
    yield* Effect.delay(arrives.open, 7 * second)
    expect(yield* Effect.delay(run(exists(yield* Fiber.join(getting))), second)).toBe(true)
  })

  for (const how of ["opened the session", "came later", "belongs to `process`"])
    test(`keeps the session if another queue's job can't commit its end, and its take ${how}`, function* (world) {
      const { note, open, run, start, starts } = world
      const others = DJobs.make("others", { value })
      const process = yield* open
      const refuseItsEnd = () =>
        Effect.andThen(
          Effect.sync(() => (process.state.refuses = endsRunIn(others.name))),
          Effect.fail("no")
        )
      yield* startIn(
        process,
        mails.worker(() => aSecond)
      )
      yield* startIn(
        process,
        how === "belongs to `process`" ? others.process(refuseItsEnd) : others.worker(refuseItsEnd)
      )
      const adds = [others.add("a"), mails.add("b")]
      for (const add of how === "came later" ? adds.toReversed() : adds) yield* Effect.delay(run(add), 100)
      yield* Effect.sleep(20 * second)
      process.state.isKilled = true
      yield* Effect.andThen(start(others.worker(note)), Effect.sleep(minute))
      expect([...starts.keys()]).toEqual(["a"])
    })

  test("reads under 10 kB with 5,000 active jobs, as do the other ways to close it", function* (world) {
    const { open, run, sessionCells } = world
    const jobs = DJobs.make("mails", { value, retry: Schedule.spaced(day) })
    yield* run(jobs.addMany(Array.from({ length: 5_000 }, () => ({ value: "other" }))))
    const take = Operation.make(Store, "take", (tx) => cells.take(tx, 1_000, "other", tx.nowMillis()))
    yield* run(Effect.replicateEffect(take, 5))
    const process = yield* open
    const worker = jobs.worker((name) => (name === "bad" ? Effect.fail("no") : Effect.void), { concurrency: 3 })
    yield* startIn(process, worker)
    for (const add of [jobs.add("good"), jobs.add("bad"), Effect.as(warmUp, "")]) {
      process.state.rangeBytes = 0
      yield* Effect.andThen(run(add), Effect.sleep(minute))
      expect([process.state.rangeBytes < 10_000, yield* sessionCells]).toEqual([true, 0])
    }
    expect((yield* run(jobs.counts)).active).toBe(5_000)
  })
})

for (const [number, edge] of [
  [1, "take that opens"],
  [2, "completion that closes"]
] as const)
  describe(`a job completes, and no session remains, if the ${edge} the session`, () => {
    const faults: Record<
      string,
      (process: Process, worker: Fiber.Fiber<unknown, unknown>) => (commit: Commit) => Commit
    > = {
      "dies on its way": (process) => killAfter(2, process),
      "dies before its reply": (process) => killAfter(7, process),
      "is refused": () => () => Effect.fail(unavailable("no")),
      "gets its response after two leases": () => (commit) => Effect.tap(commit, Effect.sleep(20 * second)),
      "is interrupted": (_, worker) => meanwhile(2, () => worker.interruptUnsafe())
    }
    for (const [name, fault] of Object.entries(faults))
      test(name, function* ({ callsIn, open, run, sessionCells, start }) {
        const starts: Array<number> = []
        const worker = mails.worker(() => Effect.map(Clock.currentTimeMillis, (now) => void starts.push(now)))
        const process = yield* open
        const fiber = yield* Effect.tap(Effect.forkScoped(process.run(worker)), aSecond)
        const hasHit = injectFault(process, number, fault(process, fiber))
        const since = yield* Clock.currentTimeMillis
        yield* Effect.all([run(mails.add("a")), aSecond, start(worker), untilIdle])
        const isCompletionLost = number === 2 && name === "dies on its way"
        expect([hasHit(), starts.length]).toEqual([true, isCompletionLost ? 2 : 1])
        expect(starts.at(-1)! - since).toBeLessThan((/dies|leases/.test(name) ? 17 : 2) * second)
        expect(yield* run(mails.counts)).toMatchObject({ active: 0, waiting: 0, delayed: 0, dead: 0 })
        expect([yield* sessionCells, yield* callsIn(anHour)]).toEqual([0, none])
      })
  })

describe("a workflow that spans two brief active periods runs each step once", () => {
  const steps = DCounter.make("steps")
  const Order = Workflow.make("Order", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id })
  const step = (name: string, amount: number) => Effect.orDie(transactional(name, Effect.asVoid(steps.add(amount))))
  const body = Effect.all(
    [step("charge", 1), DurableClock.sleep({ name: "wait", duration: 2 * minute }), step("ship", 10)],
    { discard: true }
  )
  const work = Layer.launch(
    Layer.provide(
      Order.toLayer(() => body),
      WeftWorkflow.layer()
    )
  )

  for (const millis of [2, 7])
    test(`if its process dies ${millis} ms into any commit`, function* ({ open, run, sessionCells, start }) {
      let orders = 0
      for (let isKilled = true; isKilled;) {
        const process = yield* open
        const first = yield* Effect.tap(Effect.forkScoped(process.run(work)), aSecond)
        const hasHit = injectFault(process, ++orders, killAfter(millis, process))
        yield* run(Effect.provide(Order.execute({ id: `${orders}` }, { discard: true }), WeftWorkflow.layer()))
        yield* Effect.sleep(3 * minute)
        isKilled = hasHit()
        const survivor = isKilled ? yield* start(work) : first
        yield* Effect.delay(Fiber.interrupt(survivor), 3 * minute)
        expect([yield* run(steps.get), yield* sessionCells], `commit ${orders}`).toEqual([11 * orders, 0])
      }
      expect(orders).toBeGreaterThan(4)
    })
})
