/**
 * Tests parked workers (`Parker.ts`). They make no call to the store, yet delays, retention and recovery still happen
 * on time. A worker that is not parked is *awake*, and an awake worker that waits for a job is *idle*. The *scheduler*
 * is the one awake worker that does a queue's timed work.
 *
 * Each test gets a fixture (`World`) from `workerWorld.ts`. `open` starts a process, and `start` runs a worker in a new
 * process. `note` is a handler that records its start time in `starts`. `callsIn` counts the calls to the store during
 * an effect, such as the sleep `anHour`. `warmUp` adds enough jobs to keep a worker awake, and `untilIdle` sleeps until
 * all workers have parked.
 */
import { Clock, Effect, Fiber, Option, Schema } from "effect"
import { describe, expect } from "vitest"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { Operation } from "../../../src/unstable.ts"
import { DJobs, Lock, Store } from "../../../src/index.ts"
import { Slot } from "../../../src/work/jobs/worker/LentSlots.ts"
import type { RunningHandlers } from "../../../src/data/leases/workerLifecycle.ts"
import { runWorker } from "../../../src/work/jobs/worker/runWorker.ts"
import { SharedPermits } from "../../../src/work/jobs/worker/SharedPermits.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import {
  addRow,
  anHour,
  cells,
  day,
  hour,
  inRoundTrips,
  mails,
  minute,
  none,
  roundTripMillis,
  second,
  takeDelayMillis,
  test,
  untilIdle,
  value,
  warmUp,
  type World
} from "./workerWorld.ts"

describe("calls to the store", () => {
  test("a second worker on an empty queue only makes three reads", function* ({ callsIn, note, open, start }) {
    yield* start(mails.worker(note))
    const { run } = yield* open
    const started = yield* callsIn(Effect.timeoutOption(run(mails.worker(note)), hour))
    // It reads the Schema, the queue and the sessions.
    expect(started).toEqual({ reads: 3, commits: 0 })
  })

  test("workers make no call once they have run all jobs", function* ({ callsIn, note, run, start, starts }) {
    yield* start(mails.worker(note))
    yield* start(mails.worker(note, { concurrency: 4 }))
    yield* start(
      mails.batchWorker((jobs) => Effect.forEach(jobs, (job) => Effect.exit(note(job.value))), {
        size: 2,
        concurrency: 2
      })
    )
    yield* run(mails.addMany([..."abcdefghi"].map((value) => ({ value }))))
    yield* untilIdle
    expect([starts.size, yield* callsIn(anHour)]).toEqual([9, none])
  })

  test("a worker in a paused queue makes no call until it is resumed", function* ({
    callsIn,
    hasScheduler,
    millisUntil,
    note,
    run,
    start
  }) {
    yield* start(mails.worker(note))
    yield* run(Effect.all([mails.add("first"), Effect.sleep(second), mails.pause]))
    yield* untilIdle
    const calls = yield* callsIn(run(Effect.all([mails.add("held"), Effect.sleep(second)])))
    // These include the calls of `add`. If the job woke the worker, there would be a third read.
    expect(calls).toEqual({ reads: 2, commits: 1 })
    yield* run(mails.add("later", { delay: day }))
    yield* Effect.sleep(second)
    expect([yield* hasScheduler, yield* callsIn(anHour)]).toEqual([false, none])
    // One round trip for the read of `resume`, and four from its commit to the start of the job.
    expect(inRoundTrips(yield* millisUntil("held", mails.resume))).toBe(1 + 4)
  })

  test("an awake worker stops making calls after its queue is paused", function* ({ callsIn, note, run, start }) {
    yield* start(mails.worker(note))
    yield* run(Effect.all([mails.add("first"), Effect.sleep(second), mails.pause, mails.add("held")]))
    yield* untilIdle
    expect(yield* callsIn(anHour)).toEqual(none)
  })

  test("pausing or resuming an empty queue starts no scheduler", function* ({ hasScheduler, note, run, start }) {
    yield* start(mails.worker(note))
    for (const change of [mails.pause, mails.resume]) {
      yield* Effect.andThen(run(change), Effect.sleep(second))
      expect(yield* hasScheduler).toBe(false)
    }
  })

  test("a worker makes no call until the rate limit lets a job start", function* ({
    callsIn,
    note,
    run,
    start,
    starts
  }) {
    const limited = DJobs.make("mails", { value, rateLimit: { max: 1, per: "2 hours" } })
    yield* start(limited.worker(note))
    yield* run(limited.addMany([{ value: "a" }, { value: "b" }]))
    yield* untilIdle
    expect(yield* callsIn(anHour)).toEqual(none)
    yield* anHour
    expect((starts.get("b")! - starts.get("a")!) / second).toBeCloseTo(2 * 3_600, 0)
  })

  test("waiting for a delayed job takes no call, and parking delays it by at most a round trip", function* (world) {
    const { callsIn, note, run, start, starts } = world
    yield* start(mails.worker(note))
    yield* run(warmUp)
    const soon = (yield* Clock.currentTimeMillis) + 6 * second
    yield* Effect.andThen(run(mails.add("soon", { at: new Date(soon) })), Effect.sleep(7 * second))
    const whileAwake = starts.get("soon")! - soon
    const due = (yield* Clock.currentTimeMillis) + 2 * hour
    yield* run(mails.add("late", { at: new Date(due) }))
    yield* untilIdle
    expect(yield* callsIn(anHour)).toEqual(none)
    yield* anHour
    expect(starts.get("late")! - due).toBeGreaterThanOrEqual(0)
    expect(inRoundTrips(starts.get("late")! - due)).toBeLessThanOrEqual(inRoundTrips(whileAwake) + 1)
    expect(inRoundTrips(whileAwake)).toBe(5)
  })
})

describe("the latency of a parked worker", () => {
  test("the first job starts in 3 round trips, and frequent ones in 2", function* ({ millisUntil, note, run, start }) {
    yield* start(mails.worker(note))
    yield* Effect.andThen(run(warmUp), untilIdle)
    const millis = yield* Effect.forEach("abcde", (name) => millisUntil(name, mails.add(name)))
    expect([millis[0]!, millis[4]!].map(inRoundTrips)).toEqual([3, 2])
  })

  test("a job starts within 3 round trips after a timed pause (`hold`) ends", function* ({
    millisUntil,
    note,
    run,
    start
  }) {
    yield* start(mails.worker(note))
    yield* run(warmUp)
    yield* Effect.all([run(mails.hold("3 minutes")), run(mails.add("held"))])
    expect(inRoundTrips((yield* millisUntil("held", Effect.void, 4 * minute)) - 3 * minute)).toBeLessThanOrEqual(3)
  })
})

describe("parking and pending work", () => {
  const staysAwake = Effect.fnUntraced(function* ({ hasScheduler }: World) {
    yield* Effect.sleep(140 * second)
    expect(yield* hasScheduler).toBe(true)
  })

  test("a worker stays awake while jobs keep coming", function* ({ millisUntil, note, run, start }) {
    yield* start(mails.worker(note))
    yield* run(warmUp)
    for (const name of "abcd") expect(inRoundTrips(yield* millisUntil(name, mails.add(name), 9 * second))).toBe(2)
  })

  test("a worker stays awake while a handler runs", function* ({ millisUntil, note, run, start }) {
    const handler = (name: string) => (name === "long" ? Effect.sleep(3 * minute) : note(name))
    yield* start(mails.worker(handler, { concurrency: 2 }))
    yield* Effect.all([run(warmUp), run(mails.add("long")), untilIdle])
    expect(inRoundTrips((yield* millisUntil("short", mails.add("short"))) - takeDelayMillis)).toBe(2)
  })

  test("a worker stays awake while a waiting handler has released its slot", function* ({ millisUntil, note, start }) {
    const lend = Effect.flatMap(Slot, ({ lend }) => lend(Effect.sleep(2 * minute)))
    yield* start(mails.worker((name) => Effect.andThen(lend, note(name))))
    expect(yield* millisUntil("a", mails.add("a"), 3 * minute)).toBeLessThan(2 * minute + second)
  })

  test("a worker that waits for a shared permit blocks no other worker", function* ({ note, run, start, starts }) {
    const permits = new SharedPermits(1)
    const other = DJobs.make("other", { value })
    const options = { concurrency: 1, permits }
    permits.occupy(1)
    yield* start(Effect.raceFirst(mails.worker(note, options), other.worker(note, options)))
    yield* run(Effect.flatMap(Effect.tap(mails.add("removed"), Effect.sleep(second)), mails.remove))
    yield* Effect.andThen(untilIdle, run(other.add("a")))
    permits.release(1)
    yield* Effect.sleep(second)
    expect([...starts.keys()]).toEqual(["a"])
  })

  test("a worker stays awake if a handler starts while it asks the store for work", function* ({ run }) {
    const noLoops = { loops: [Effect.never], stop: Effect.void }
    const handler = yield* Effect.forkScoped(Effect.never)
    let running: RunningHandlers
    let idlePeriods = 0
    const worker = runWorker({
      label: "mails",
      outages: Effect.map(Store, ({ engine }) => engine.outages),
      isClosing: Effect.succeed(false),
      options: undefined,
      leaseMillis: Effect.succeed(second),
      parker: {
        untilWork: () =>
          Effect.as(
            Effect.sync(() => idlePeriods++),
            "job" as const
          ),
        hasWork: Effect.as(
          Effect.sync(() => running.set(handler, "a")),
          false
        )
      },
      start: (_, handlers) => {
        running = handlers
        return { ...noLoops, stopIfIdle: () => true }
      },
      scheduler: () => ({ ...noLoops, begin: Effect.void })
    })
    yield* Effect.timeoutOption(run(worker), minute)
    expect([running!.size, idlePeriods]).toEqual([1, 1])
  })

  test("a parked worker wakes when the inbox gets a row, as in a restore", function* ({ millisUntil, note, start }) {
    yield* start(mails.worker(note))
    expect(yield* millisUntil("restored", addRow("restored"))).toBeLessThan(second)
  })

  test("a worker stays awake while the inbox has an invalid row", function* (world) {
    yield* world.start(mails.worker(world.note))
    yield* Effect.andThen(world.run(addRow(1)), Effect.sleep(second))
    // It commits only heartbeats, one every 2.5 seconds for 140 seconds. So it does not park and wake again.
    expect((yield* world.callsIn(staysAwake(world))).commits).toBe(140 / 2.5)
  })

  test("a new worker does not wait out the delay of a job that an older one could not decode", function* (world) {
    const { note, open, run, start, starts } = world
    const older = DJobs.make("mails", { value: Schema.Literals(["a"]) })
    const newer = DJobs.make("mails", { value: Schema.Literals(["a", "b"]) })
    const old = yield* open
    yield* old.run(Effect.flatMap(older.add("a"), older.remove))
    yield* run(newer.add("b"))
    // The older worker can't decode the job, so it delays it, for longer each time.
    yield* Effect.timeoutOption(old.run(older.worker(note)), 3 * minute)
    const { readyMillis } = (yield* run(newer.list("delayed")))[0]!
    yield* start(newer.worker(note))
    expect(starts.get("b")).toBeLessThan(readyMillis - 2 * second)
  })
})

describe("a parked worker", () => {
  const cancelled = (jobs: typeof mails, id: string) =>
    Effect.andThen(jobs.add(id, { id, delay: day }), jobs.cancel(id))

  test("takes over the job of a process that has died", function* ({ note, open, run, start, starts }) {
    const dying = yield* open
    yield* run(mails.add("abandoned"))
    yield* Effect.forkScoped(dying.run(mails.process(() => Effect.never)))
    yield* Effect.sleep(second)
    yield* Effect.andThen(start(mails.worker(note)), untilIdle)
    dying.state.isKilled = true
    yield* Effect.sleep(16 * second)
    expect([...starts.keys()]).toEqual(["abandoned"])
  })

  test("gives up the scheduler role and its idle entry, even if its session stays open", function* (world) {
    yield* world.start(Effect.raceFirst(mails.worker(world.note), Lock.write("/a").withLock(Effect.never)))
    yield* Effect.andThen(world.run(mails.add("a")), untilIdle)
    expect([yield* world.hasScheduler, yield* world.idleKeys]).toEqual([false, []])
  })

  test("listens to the inbox, and to one channel of its queue", function* ({ note, open }) {
    const { run, state } = yield* open
    yield* Effect.andThen(Effect.forkScoped(run(mails.worker(note))), untilIdle)
    const queue = encodePart("mails")
    expect([state.inboxWatches, [...state.followed].filter((start) => start.startsWith(queue))]).toEqual([1, [queue]])
  })

  test("wakes no other worker by parking, and does not replace the scheduler when it wakes", function* (world) {
    const { idleKeys, note, roleVersion, run, start } = world
    yield* start(
      mails.worker((name) => (name === "long" ? Effect.sleep(hour) : note(name)), { concurrency: 2, grace: 0 })
    )
    yield* Effect.all([run(warmUp), run(mails.add("long")), Effect.sleep(second)])
    const awake = yield* idleKeys
    // The end of its session would wake a worker, so a lock keeps the session open.
    yield* Effect.andThen(start(Lock.write("/a").withLock(mails.worker(note))), Effect.sleep(minute))
    expect(yield* idleKeys).toEqual(awake)
    const before = yield* roleVersion
    yield* run(warmUp)
    expect([(yield* idleKeys).length, yield* roleVersion]).toEqual([2, before])
  })

  test("removes a cancelled job after `keepCancelled`", function* ({ note, run, start }) {
    const jobs = DJobs.make("mails", { value, keepCancelled: "1 hour" })
    yield* start(jobs.worker(note))
    yield* run(cancelled(jobs, "a"))
    const isKept = Effect.map(run(jobs.get("a")), Option.isSome)
    expect([yield* Effect.delay(isKept, hour - second), yield* Effect.delay(isKept, 2 * second)]).toEqual([true, false])
  })

  test("removes the cancelled jobs beyond `maxCancelled`", function* ({ hasScheduler, note, run, start }) {
    const jobs = DJobs.make("mails", { value, maxCancelled: 1 })
    yield* start(jobs.worker(note))
    yield* Effect.andThen(run(cancelled(jobs, "a")), Effect.sleep(second))
    expect(yield* hasScheduler).toBe(false)
    yield* Effect.andThen(run(cancelled(jobs, "b")), Effect.sleep(second))
    expect(yield* run(jobs.counts)).toMatchObject({ cancelled: 1 })
  })

  test("stores `keepCancelled`, so that old jobs are removed after it stops", function* ({ note, run, start }) {
    yield* run(cancelled(mails, "a"))
    for (const keepCancelled of [1_000 * day, hour])
      yield* Effect.flatMap(start(DJobs.make("mails", { value, keepCancelled }).worker(note)), Fiber.interrupt)
    yield* Effect.sleep(3 * day)
    expect(yield* run(mails.counts)).toMatchObject({ cancelled: 0 })
  })

  test("schedules the next cleanup earlier if its retention is shorter", function* ({ note, run, start }) {
    yield* run(cancelled(mails, "a"))
    for (const keepCancelled of [1_000 * day, 4 * day]) {
      yield* Effect.flatMap(start(DJobs.make("mails", { value, keepCancelled }).worker(note)), Fiber.interrupt)
      yield* Effect.sleep(3 * day)
    }
    expect(yield* run(mails.counts)).toMatchObject({ cancelled: 0 })
  })

  test("does not overwrite a newer worker's longer retention", function* (world) {
    const startWith = (keepCancelled: number) =>
      world.start(DJobs.make("mails", { value, keepCancelled }).worker(world.note))
    // The second worker finds its retention already stored, so it never writes it.
    yield* Effect.replicateEffect(startWith(hour), 2)
    expect((yield* world.callsIn(startWith(day))).commits).toBe(1)
  })

  for (const keepCancelled of [1_000 * day, Infinity])
    test(`keeps its jobs for ${keepCancelled} ms after a worker with a shorter retention has left`, function* (world) {
      const startWith = (keepCancelled: number) =>
        world.start(DJobs.make("mails", { value, keepCancelled }).worker(world.note))
      yield* world.run(cancelled(mails, "a"))
      yield* startWith(keepCancelled)
      const shorter = yield* startWith(2 * hour)
      expect(yield* world.callsIn(anHour)).toEqual(none)
      yield* Effect.andThen(Fiber.interrupt(shorter), Effect.sleep(3 * day))
      expect(yield* world.run(mails.counts)).toMatchObject({ cancelled: 1 })
    })

  test("stays parked if another worker has a longer `keepDead` but a shorter `keepCancelled`", function* (world) {
    yield* world.start(DJobs.make("mails", { value, keepCancelled: day, keepDead: hour }).worker(world.note))
    yield* world.start(DJobs.make("mails", { value, keepCancelled: hour, keepDead: day }).worker(world.note))
    expect(yield* world.callsIn(Effect.sleep(10 * second))).toEqual(none)
  })

  test("cleans up after a group's timed pause (`hold`) has expired", function* ({ note, open, run, start }) {
    yield* start(mails.worker(note))
    yield* Effect.andThen(run(mails.group("g").hold("1 hour")), Effect.sleep(hour + 3 * second))
    const holdExpiries = Operation.make(Store, "lapses", (tx) =>
      tx.range({ start: cells.groups.lapses, end: `${cells.groups.lapses}\xff` })
    )
    expect(yield* (yield* open).run(holdExpiries)).toEqual([])
  })

  const addDeadJob = Effect.andThen(
    mails.add("dead", { maxAttempts: 1 }),
    Effect.ignore(mails.process(() => Effect.fail("no")))
  )

  test("runs `onDead` for a job that fails in a process without `onDead`", function* ({
    note,
    open,
    run,
    start,
    starts
  }) {
    const other = yield* open
    yield* run(mails.add("dead", { maxAttempts: 1 }))
    yield* Effect.forkScoped(other.run(mails.process(() => Effect.delay(Effect.fail("no"), 3 * minute))))
    yield* Effect.sleep(second)
    yield* start(DJobs.make("mails", { value, onDead: note }).worker(() => Effect.void))
    yield* Effect.sleep(3 * minute)
    expect([...starts.keys()]).toEqual(["dead"])
  })

  test("drops pending `onDead` calls after a week if it has no `onDead`", function* ({ note, run, start }) {
    yield* Effect.flatMap(start(DJobs.make("mails", { value, onDead: note }).worker(note)), Fiber.interrupt)
    yield* run(addDeadJob)
    yield* start(mails.worker(note))
    const pendingCalls = run(Operation.make(Store, "deaths", (tx) => cells.onDeadQueue.first(tx, 1).length))
    expect([yield* Effect.delay(pendingCalls, 7 * day - minute), yield* Effect.delay(pendingCalls, minute)]).toEqual([
      1, 0
    ])
  })
})

test("a new worker becomes the scheduler, so that its options apply", function* ({ note, run, start }) {
  const keeping = (keepCompleted: number) => DJobs.make("mails", { value, keepCompleted })
  yield* start(keeping(10 * second).worker(note))
  yield* Effect.andThen(run(mails.add("a")), Effect.sleep(second))
  yield* start(keeping(hour).worker(note))
  yield* Effect.sleep(20 * second)
  expect(yield* run(mails.counts)).toMatchObject({ completed: 1 })
})

for (const [older, newer] of [
  [{ keepCompleted: 10 * second }, { keepCompleted: day }],
  [
    { keepCompleted: day, maxCompleted: 1 },
    { keepCompleted: day, maxCompleted: 100 }
  ]
])
  test(`a worker with ${JSON.stringify(older)} removes no job that the newest worker retains`, function* (world) {
    const { callsIn, note, run, start } = world
    const startWith = (options: typeof older) => start(DJobs.make("mails", { value, ...options }).worker(note))
    yield* startWith(older)
    yield* Effect.flatMap(startWith(newer), Fiber.interrupt)
    // The frequent jobs make it the scheduler.
    for (const pause of [minute, second])
      yield* Effect.replicateEffect(Effect.delay(run(mails.add("a", { delay: 100 })), pause), 6)
    yield* untilIdle
    expect([(yield* run(mails.counts)).completed, yield* callsIn(anHour)]).toEqual([12, none])
    yield* startWith(older)
    expect((yield* run(mails.counts)).completed).toBeLessThan(2)
  })

test("a new worker makes due jobs ready before its first take", function* ({ note, run, start, starts }) {
  yield* run(
    mails.addMany([
      { value: "waiting", priority: 2 },
      { value: "urgent", priority: 1, delay: 100 }
    ])
  )
  yield* Effect.delay(start(mails.worker(note)), second)
  expect([...starts.keys()]).toEqual(["urgent", "waiting"])
})

describe("with two idle workers", () => {
  /** Starts two workers and keeps them awake. A new job wakes the first. The second is the scheduler. */
  const startBoth = Effect.fnUntraced(function* ({ note, open, run, start }: World, permits?: SharedPermits) {
    const first = yield* open
    const options = { concurrency: 1, permits }
    const fiber = yield* Effect.forkScoped(first.run(mails.worker(note, options)))
    yield* Effect.andThen(run(warmUp), start(mails.worker(note)))
    return { state: first.state, stop: Fiber.interrupt(fiber) }
  })
  /** The scheduler would find the job only in its next tick. */
  const promptly = 10 * roundTripMillis

  test("a worker that stops after missing a wake-up passes it to the other", function* (world) {
    const { state, stop } = yield* startBoth(world)
    state.isDeaf = true
    expect(yield* world.millisUntil("a", Effect.andThen(mails.add("a"), stop))).toBeLessThan(promptly)
  })

  test("a worker that is woken in a paused queue and then stops passes the wake-up to the other", function* (world) {
    const { stop } = yield* startBoth(world)
    yield* world.run(Effect.all([mails.pause, mails.add("a"), Effect.sleep(promptly), stop]))
    expect(yield* world.millisUntil("a", mails.resume)).toBeLessThan(promptly)
  })

  test("a worker that has no permit passes its wake-up to the other", function* (world) {
    const permits = new SharedPermits(1)
    yield* startBoth(world, permits)
    permits.occupy(1)
    expect(yield* world.millisUntil("a", mails.add("a"))).toBeLessThan(promptly)
  })

  test("a worker that stops leaves the other's scheduler role untouched", function* (world) {
    const { stop } = yield* startBoth(world)
    const before = yield* world.roleVersion
    yield* Effect.andThen(stop, Effect.sleep(second))
    expect(yield* world.roleVersion).toBe(before)
  })
})

test("a worker without a free slot leaves the list of idle workers", function* ({ idleKeys, note, open, run, start }) {
  const older = yield* Effect.replicateEffect(open, 3)
  for (const each of older) yield* Effect.forkScoped(each.run(mails.worker(note)))
  yield* run(warmUp)
  // Three wake-ups follow: from the `add`, from the new scheduler, and from the new worker as it leaves the list. Each
  // removes one older worker from the list. These miss the notification, so they neither take the job nor rejoin.
  for (const { state } of older) state.isDeaf = true
  yield* Effect.andThen(run(mails.add("long")), start(mails.worker(() => Effect.never, { grace: 0 })))
  expect(yield* idleKeys).toEqual([])
})

test("a scheduler with a backlog and no idle worker commits only heartbeats", function* ({ callsIn, run, start }) {
  yield* run(mails.addMany([{ value: "a" }, { value: "b" }]))
  yield* start(mails.worker(() => Effect.never, { grace: 0 }))
  expect((yield* callsIn(Effect.sleep(10 * second))).commits).toBe(4)
})

const firstSeed = chooseSeed()

for (let seed = firstSeed; seed < firstSeed + (isFullScale ? 200 : 4); seed++) {
  test(`jobs run on time although workers are killed while parking or waking (WEFT_SEED=${seed})`, function* (world) {
    const { callsIn, note, open, run, starts } = world
    const random = new Prng(seed)
    const handler = (name: string) => Effect.delay(note(name), random.pick([0, 30, 500]))
    const startWorker = Effect.tap(open, ({ run }) =>
      Effect.forkScoped(run(mails.worker(handler, { concurrency: random.between(1, 3), grace: 0 })))
    )
    const workers = yield* Effect.replicateEffect(startWorker, 2)
    for (let round = 0; round < 5; round++) {
      if (random.chance(0.5)) yield* run(warmUp)
      // The pauses aim at the thresholds of `IdlePolicy.ts`. If jobs are 2.5 seconds or more apart, a worker parks as
      // soon as the queue is empty. After frequent jobs, it parks once it has been idle for 10 to 12.5 seconds.
      const pause = random.pick([0.1, 1, 2.5, 10, 12.5, 200]) * second + random.between(0, 150)
      const delay = random.pick([0, 0, pause])
      const kill = Effect.suspend(() => {
        const victim = random.below(workers.length)
        workers[victim]!.state.isKilled = true
        return Effect.map(Effect.delay(startWorker, 30 * second), (next) => void (workers[victim] = next))
      })
      const isKilling = random.chance(0.6)
      if (isKilling) yield* Effect.forkScoped(Effect.delay(kill, pause + random.between(-60, 120)))
      const due = (yield* Clock.currentTimeMillis) + pause
      yield* Effect.delay(run(mails.add(`${round}`, { delay })), pause - delay)
      yield* Effect.sleep(delay)
      while (!starts.has(`${round}`) && (yield* Clock.currentTimeMillis) < due + 20 * second) yield* Effect.sleep(50)
      expect(starts.get(`${round}`)! - due).toBeLessThan(isKilling ? 17 * second : second)
      // The other worker must not die before this one is replaced.
      if (isKilling) yield* Effect.sleep(31 * second)
    }
    yield* Effect.sleep(3 * minute)
    expect(yield* callsIn(anHour)).toEqual(none)
  })
}
