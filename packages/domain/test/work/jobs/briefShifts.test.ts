/** A job costs the same whatever the pause before it, and survives faults at the edges of its shift. In simulated time. */
import { Clock, Duration, Effect, Fiber, Layer, Schedule, Schema } from "effect"
import { DurableClock, Workflow } from "effect/workflow"
import { describe, expect } from "vitest"
import { unavailable } from "../../../src/backend/errors.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { DCounter, DJobs, Lock, Store } from "../../../src/index.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { transactional } from "../../support/workflows/support.ts"
import {
  anHour,
  type Commit,
  day,
  inRoundTrips,
  mails,
  minute,
  none,
  second,
  test,
  untilRest,
  value,
  warmUp,
  type World
} from "./restingWorld.ts"

const aSecond = Effect.sleep(second)

describe("the commits of a job, with its add", () => {
  const rhythms = [1, 2, 3, 12, 60, 3_600]
  /** `awake` is what a job costs at the first two rhythms if the workers stay awake. `brief` is for all others. */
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
    test(`with ${name}, at pauses of ${rhythms.join(", ")} s`, function* ({ callsIn, run, start }) {
      const jobs = DJobs.make("mails", { value, ...options })
      let [added, runs] = [0, 0]
      yield* Effect.replicateEffect(start(jobs.worker(() => Effect.sync(() => void runs++), { concurrency })), workers)
      for (const seconds of rhythms) {
        const one = Effect.suspend(() =>
          Effect.andThen(run(jobs.add(`${added++}`, { delay })), Effect.sleep(seconds * second))
        )
        const [before, count, max] = seconds < 3 ? [5, 10 * workers, 1.1 * awake[seconds - 1]!] : [1, 2, brief]
        yield* Effect.andThen(untilRest, Effect.replicateEffect(one, before))
        const { commits } = yield* callsIn(Effect.replicateEffect(one, count))
        expect(commits / count, `each ${seconds} s`).toBeLessThanOrEqual(max)
      }
      expect(runs).toBe(added)
    })

  test("are three a minute after frequent jobs", function* ({ callsIn, note, run, start }) {
    yield* start(mails.worker(note))
    yield* Effect.andThen(run(warmUp), Effect.sleep(minute))
    const calls = yield* callsIn(Effect.andThen(run(mails.add("a")), Effect.sleep(minute)))
    expect(calls).toEqual({ commits: 3, reads: 3 })
  })
})

describe("a brief shift", () => {
  for (const count of [10, 60])
    test(`runs ${count} jobs at one a round trip, and leaves nothing`, function* (world) {
      const { hasScheduler, idleKeys, note, run, sessionCells, start, starts } = world
      yield* start(mails.worker(note))
      yield* Effect.andThen(run(mails.addMany(Array.from({ length: count }, (_, i) => ({ value: `${i}` })))), aSecond)
      expect(inRoundTrips(starts.get(`${count - 1}`)! - starts.get("0")!)).toBeLessThanOrEqual(count / 0.9)
      expect([yield* sessionCells, yield* hasScheduler, yield* idleKeys]).toEqual([0, false, []])
    })

  test("starts new and delayed jobs beside a long one", function* ({ hasScheduler, millisUntil, note, run, start }) {
    yield* start(mails.worker((name) => (name === "long" ? anHour : note(name)), { concurrency: 2, grace: 0 }))
    yield* Effect.all([run(warmUp), untilRest, run(mails.add("long")), aSecond])
    expect(inRoundTrips(yield* millisUntil("new", mails.add("new")))).toBeLessThanOrEqual(4)
    expect(inRoundTrips((yield* millisUntil("due", mails.add("due", { delay: 500 }))) - 500)).toBeLessThanOrEqual(8)
    expect(yield* hasScheduler).toBe(false)
  })

  test("closes its session after a failure", function* ({ run, sessionCells, start }) {
    yield* start(DJobs.make("mails", { value, retry: Schedule.spaced(day) }).worker(() => Effect.fail("no")))
    yield* Effect.andThen(run(mails.add("a")), aSecond)
    expect([(yield* run(mails.counts)).delayed, yield* sessionCells]).toEqual([1, 0])
  })

  test("shares its session with the worker of another queue, and the last closes it", function* (world) {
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

  test("leaves the session open if other code has got it", function* ({ run, start }) {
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
    yield* Effect.replicateEffect(Effect.andThen(run(mails.add("a")), untilRest), 2)
    expect(tokens[1]).toBeGreaterThan(tokens[0]!)
  })
})

type Process = Effect.Success<World["open"]>

/** Lets a fault hit one of the next commits of a process. Returns whether it has. */
const hitCommit = ({ state }: Process, number: number, fault: (commit: Commit) => Commit) => {
  let commits = 0
  state.aroundCommit = (commit) => Effect.suspend(() => (++commits === number ? fault(commit) : commit))
  return () => commits >= number
}

/** The commit reaches the store after 5 ms, and its reply comes after 10. */
const meanwhile = (millis: number, act: () => unknown) => (commit: Commit) =>
  Effect.andThen(Effect.forkDetach(Effect.delay(Effect.sync(act), millis)), commit)

const killAfter = (millis: number, { state }: Process) => meanwhile(millis, () => (state.isKilled = true))

test("takes that fail in an outage neither pile up nor hold up other callers", function* (world) {
  const { callsIn, note, open, run, starts } = world
  const queues = ["a", "b", "c", "d"].map((name) => DJobs.make(name, { value }))
  const process = yield* open
  for (const jobs of queues) yield* Effect.tap(Effect.forkScoped(process.run(jobs.worker(note))), aSecond)
  hitCommit(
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
  yield* untilRest
  expect(starts.size).toBe(queues.length)
  expect((yield* callsIn(Effect.andThen(run(queues[0]!.add("a")), aSecond))).commits).toBe(3)
})

for (const [number, edge] of [
  [1, "take that opens"],
  [2, "completion that closes"]
] as const)
  describe(`a job is done, and nothing is left, if the ${edge} the session`, () => {
    const faults: Record<
      string,
      (process: Process, worker: Fiber.Fiber<unknown, unknown>) => (commit: Commit) => Commit
    > = {
      "dies on its way": (process) => killAfter(2, process),
      "dies before its reply": (process) => killAfter(7, process),
      "is refused": () => () => Effect.fail(unavailable("no")),
      "is answered after two leases": () => (commit) => Effect.tap(commit, Effect.sleep(20 * second)),
      "is interrupted": (_, worker) => meanwhile(2, () => worker.interruptUnsafe())
    }
    for (const [name, fault] of Object.entries(faults))
      test(name, function* ({ callsIn, open, run, sessionCells, start }) {
        const starts: Array<number> = []
        const worker = mails.worker(() => Effect.map(Clock.currentTimeMillis, (now) => void starts.push(now)))
        const process = yield* open
        const fiber = yield* Effect.tap(Effect.forkScoped(process.run(worker)), aSecond)
        const hasHit = hitCommit(process, number, fault(process, fiber))
        const since = yield* Clock.currentTimeMillis
        yield* Effect.all([run(mails.add("a")), aSecond, start(worker), untilRest])
        const isCompletionLost = number === 2 && name === "dies on its way"
        expect([hasHit(), starts.length]).toEqual([true, isCompletionLost ? 2 : 1])
        expect(starts.at(-1)! - since).toBeLessThan((/dies|leases/.test(name) ? 17 : 2) * second)
        expect(yield* run(mails.counts)).toMatchObject({ active: 0, waiting: 0, delayed: 0, dead: 0 })
        expect([yield* sessionCells, yield* callsIn(anHour)]).toEqual([0, none])
      })
  })

describe("a workflow with two brief shifts makes each step once", () => {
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
        const hasHit = hitCommit(process, ++orders, killAfter(millis, process))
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
