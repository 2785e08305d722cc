/**
 * A process closes its shared session (`Sessions.current`) once the session holds nothing, and stops its periodic
 * checks for dead sessions (its watch). A process that waits in `onCall` has no session, but still cleans up dead
 * sessions. In simulated time.
 */
import { Effect, Fiber, Latch, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { CommitRequest, Range } from "../../../src/core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../../src/core/keys/Key.ts"
import * as Cells from "../../../src/core/sessions/SessionCells.ts"
import { shared } from "../../../src/core/SystemKeys.ts"
import { jsonValue } from "../../../src/core/values/JsonValue.ts"
import { commitUnknown, unavailable } from "../../../src/backend/errors.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { onCall } from "../../../src/data/sessions/SessionWatch.ts"
import { DJobs, DMap, DQueue, DRef, Lock, Store } from "../../../src/index.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { addCleanup } from "../../../src/work/jobs/worker/addCleanup.ts"
import { JobStates } from "../../../src/work/jobs/stored/states/JobStates.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

const queue = DQueue.make("queue", { value: Schema.Int, redeliverAfter: 0 })
const jobs = DJobs.make("jobs", { value: Schema.Int })
const current = Sessions.current(Store)

const endsSession = ({ writes }: CommitRequest) =>
  writes.some((write) => write._tag === "Delete" && write.key.startsWith(Cells.prefixes.exists))

const isCleanupRangeOfOneSession = ({ end, start }: Range) =>
  start !== Cells.prefixes.cleanup && start.startsWith(Cells.prefixes.cleanup) && end === prefixEnd(start)

const makeWorld = () => {
  const server = MemoryBackend.make()
  const count = (start: Key) => server.sync!.range({ start, end: prefixEnd(start) }).length
  const open = Effect.fnUntraced(function* () {
    const state = { calls: 0, commits: 0, isDead: false, losesClose: false, refusesClose: false }
    /** Runs before each read of the cleanup actions of one session, with which a close begins. */
    const hooks: { onCheck: Effect.Effect<unknown, StoreError> } = { onCheck: Effect.void }
    /** `isClosing` opens when a commit that ends a session is on its way. It arrives once `mayClose` is open. */
    const [isClosing, mayClose] = [Latch.makeUnsafe(), Latch.makeUnsafe(true)]
    const there = Effect.suspend(() => {
      state.calls++
      return state.isDead ? unavailable("Dead.") : Effect.sleep(1)
    })
    const commit: typeof server.commit = Effect.fnUntraced(function* (requests) {
      state.commits++
      if (requests.some(endsSession)) yield* Effect.andThen(isClosing.open, mayClose.await)
      if (state.refusesClose && requests.some(endsSession)) return yield* unavailable("Busy.")
      const replies = yield* server.commit(requests)
      if (!state.losesClose || !requests.some(endsSession)) return replies
      state.isDead = true
      return yield* commitUnknown("The reply was lost.", { client: "", sequence: 0 })
    })
    const read: typeof server.read = (request) =>
      Effect.andThen(
        request.ranges.some(isCleanupRangeOfOneSession) ? hooks.onCheck : Effect.void,
        server.read(request)
      )
    const { run } = yield* FarStore.openProcess(FarStore.remote({ ...server, commit, read }, { there }), {
      reportInterval: 0,
      commitGracePeriod: 100
    })
    const fork = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.forkScoped(run(self))
    return { state, hooks, isClosing, mayClose, run, fork }
  })
  return { open, count, sessions: () => count(Cells.prefixes.exists) }
}

const inWorld = (test: (world: ReturnType<typeof makeWorld>) => Effect.fn.Return<void, unknown, Scope.Scope>) => () =>
  new Sim({ idleIterations: 1 }).run(
    Effect.scoped(
      Effect.timeout(
        Effect.gen(() => test(makeWorld())),
        "1 day"
      )
    )
  )

describe("the shared session", () => {
  it(
    "closes one lease period after its last use, leaves no cells, and reopens on demand",
    inWorld(function* ({ count, open, sessions }) {
      const { run, state } = yield* open()
      yield* run(Effect.andThen(jobs.add(1), jobs.process(Effect.succeed)))
      const first = yield* run(current)
      for (let i = 0; i < 5; i++) expect(yield* run(Effect.delay(current, 9_900))).toBe(first)
      yield* Effect.sleep(15_100)
      expect([first.isLost(), Object.values(Cells.prefixes).map(count)]).toEqual([true, [0, 0, 0]])
      yield* Effect.sleep("5 minutes")
      const { calls } = state
      yield* Effect.sleep("5 minutes")
      expect(state.calls).toBe(calls)
      yield* run(Lock.write("/a").withLock(Effect.sync(() => expect(sessions()).toBe(1))))
    })
  )

  it.for(["pin", "whenLost"] as const)("stays open during %s, and for one more lease", (how) =>
    inWorld(function* ({ open }) {
      const session = yield* (yield* open()).run(current)
      const end = how === "pin" ? session.pin() : session.whenLost(() => {})
      yield* Effect.sleep(64_000)
      end()
      yield* Effect.sleep(9_900)
      expect(session.isLost()).toBe(false)
      yield* Effect.sleep(5_200)
      expect(session.isLost()).toBe(true)
    })()
  )

  it(
    "stays open while it has a cleanup action, even one that sorts after many empty actions",
    inWorld(function* ({ open }) {
      const { run } = yield* open()
      const session = yield* run(current)
      const write = (step: Parameters<typeof Operation.make>[2]) => run(Operation.make(Store, "test", step))
      yield* write((tx) => {
        for (let i = 0; i < 40; i++) addCleanup(tx, session, new JobStates(`queue ${i}`))
        Sessions.addCleanup(tx, session, "\xfe", { kind: "remove", keys: [] })
      })
      yield* Effect.sleep("1 minute")
      expect(session.isLost()).toBe(false)
      yield* write((tx) => Sessions.dropCleanup(tx, session, "\xfe"))
      yield* Effect.sleep(15_000)
      expect(session.isLost()).toBe(true)
    })
  )

  it.for(["answers", "fails"])(
    "stays open if a job is taken under it while its close is in flight, and the store then %s",
    (how) =>
      inWorld(function* ({ open }) {
        const { hooks, isClosing, mayClose, run } = yield* open()
        const other = yield* open()
        const cells = new JobStates("jobs")
        const session = yield* run(current)
        yield* run(Operation.make(Store, "test", (tx) => addCleanup(tx, session, cells)))
        yield* Effect.andThen(mayClose.close, isClosing.await)
        yield* other.run(jobs.add(1))
        yield* other.run(
          Operation.make(Store, "test", (tx) => cells.take(tx, 1, session.id, tx.nowMillis(), undefined))
        )
        if (how === "fails") hooks.onCheck = unavailable("Busy.")
        yield* Effect.andThen(mayClose.open, Effect.sleep("1 minute"))
        expect([session.isLost(), (yield* run(jobs.counts)).active]).toEqual([false, 1])
        hooks.onCheck = Effect.void
      })()
  )

  it(
    "stays open if it is used while its close reads the store",
    inWorld(function* ({ open }) {
      const { hooks, run } = yield* open()
      const session = yield* run(current)
      hooks.onCheck = Effect.sync(session.pin)
      yield* Effect.sleep("20 seconds")
      expect(session.isLost()).toBe(false)
    })
  )

  it(
    "closes in one commit, which also removes its empty actions",
    inWorld(function* ({ count, open }) {
      const { isClosing, run, state } = yield* open()
      yield* run(Effect.andThen(jobs.add(1), jobs.process(Effect.succeed)))
      yield* isClosing.await
      const { commits } = state
      yield* Effect.sleep(1)
      expect(count(Cells.prefixes.cleanup)).toBe(0)
      yield* Effect.sleep(100)
      expect(state.commits).toBe(commits)
    })
  )

  it.for(["holds something", "could not be closed"])("closes when its store closes if it %s", (why) =>
    inWorld(function* ({ open, sessions }) {
      const process = Effect.gen(function* () {
        const { run, state } = yield* open()
        const session = yield* run(current)
        if (why === "could not be closed") state.refusesClose = true
        else
          yield* run(
            Operation.make(Store, "test", (tx) => Sessions.addCleanup(tx, session, "a", { kind: "remove", keys: [] }))
          )
        yield* Effect.sleep("17 seconds")
        state.refusesClose = false
        expect(sessions()).toBe(1)
      })
      yield* Effect.scoped(process)
      expect(sessions()).toBe(0)
    })()
  )

  it(
    "is not closed immediately when it is lost, because the work under it may still be stopping",
    inWorld(function* ({ open, sessions }) {
      const { run } = yield* open()
      yield* run(Effect.flatMap(current, (session) => Sessions.renew(Store, session)))
      yield* Effect.sleep(1_000)
      expect(sessions()).toBe(1)
    })
  )

  it(
    "is not returned to a caller while its close is in flight",
    inWorld(function* ({ open }) {
      const { fork, isClosing, mayClose, run } = yield* open()
      const first = yield* run(current)
      yield* Effect.andThen(mayClose.close, isClosing.await)
      const caller = yield* fork(current)
      yield* Effect.delay(mayClose.open, 10)
      const second = yield* Fiber.join(caller)
      yield* Effect.sleep(100)
      expect([first.isLost(), second.isLost()]).toEqual([true, false])
    })
  )

  it(
    "ends if the outcome of its close is unknown",
    inWorld(function* ({ open }) {
      const { isClosing, run, state } = yield* open()
      const session = yield* run(current)
      state.losesClose = true
      yield* Effect.andThen(isClosing.await, Effect.sleep(2_000))
      expect(session.isLost()).toBe(true)
      state.isDead = state.losesClose = false
    })
  )

  it(
    "stops calling the store if it is lost in an outage and never used again",
    inWorld(function* ({ open, sessions }) {
      const { run, state } = yield* open()
      const session = yield* run(current)
      state.isDead = true
      yield* Effect.sleep("30 seconds")
      state.isDead = false
      yield* Effect.sleep("5 minutes")
      const { calls } = state
      yield* Effect.sleep("5 minutes")
      expect([session.isLost(), sessions(), state.calls - calls]).toEqual([true, 0, 0])
    })
  )

  it(
    "may close while its process keeps watching other sessions, and removes a dead session",
    inWorld(function* ({ open, sessions }) {
      const [brief, dying] = [yield* open(), yield* open()]
      yield* brief.run(current)
      yield* dying.fork(Lock.write("/a").withLock(Effect.never))
      yield* Effect.sleep(14_000)
      dying.state.isDead = true
      yield* Effect.sleep(15_000)
      expect(sessions()).toBe(0)
    })
  )

  it(
    "leaves a watch for dead sessions behind when it closes, which survives a failed read",
    inWorld(function* ({ open, sessions }) {
      const [brief, dying] = [yield* open(), yield* open()]
      yield* brief.run(current)
      yield* dying.fork(Lock.write("/a").withLock(Effect.never))
      yield* Effect.sleep(16_000)
      brief.state.isDead = dying.state.isDead = true
      yield* Effect.sleep(3_000)
      brief.state.isDead = false
      yield* Effect.sleep(20_000)
      expect(sessions()).toBe(0)
    })
  )

  it(
    "leaves a watch behind when it closes, which runs orphaned cleanup actions before it stops",
    inWorld(function* ({ count, open }) {
      const { run } = yield* open()
      yield* Effect.andThen(run(current), Effect.sleep(5_000))
      const action = Cells.cleanupValue({ kind: "remove", keys: [] })
      yield* run(Operation.make(Store, "test", (tx) => tx.set(`${Cells.cleanupPrefix("gone")}a`, action)))
      yield* Effect.sleep(20_000)
      expect(count(Cells.prefixes.cleanup)).toBe(0)
    })
  )
})

it(
  "a process with a session from Sessions.make watches for dead sessions only until it closes its session",
  inWorld(function* ({ open, sessions }) {
    const [{ run, state }, dying, other] = [yield* open(), yield* open(), yield* open()]
    yield* dying.run(current)
    dying.state.isDead = true
    const work = Effect.gen(function* () {
      yield* Effect.andThen(Sessions.make(), Effect.sleep(15_000))
      expect(sessions()).toBe(1)
      yield* other.run(Effect.map(current, (session) => session.pin()))
    })
    yield* Effect.andThen(run(Effect.scoped(work)), Effect.sleep(100))
    const { calls } = state
    yield* Effect.sleep(10_000)
    expect(state.calls).toBe(calls)
  })
)

describe("a process in onCall", () => {
  it(
    "requeues the item of a dead process, and two such processes then make no more calls",
    inWorld(function* ({ open, sessions }) {
      const [a, b, dying] = [yield* open(), yield* open(), yield* open()]
      // The first of two callers leaves.
      const first = yield* a.fork(onCall(Store))
      yield* a.fork(onCall(Store))
      yield* Effect.delay(Fiber.interrupt(first), "1 minute")
      yield* dying.run(queue.offer(1))
      yield* dying.fork(queue.process(() => Effect.never))
      yield* Effect.sleep(100)
      dying.state.isDead = true
      yield* Effect.sleep(15_000)
      expect([sessions(), yield* b.run(queue.values())]).toEqual([0, [1]])
      yield* Effect.andThen(b.fork(onCall(Store)), Effect.sleep("1 minute"))
      const calls = a.state.calls + b.state.calls
      yield* Effect.sleep("2 minutes")
      expect(a.state.calls + b.state.calls).toBe(calls)
    })
  )

  it(
    "removes a dead session that holds nothing, and also a second session that dies later",
    inWorld(function* ({ open, sessions }) {
      yield* (yield* open()).fork(onCall(Store))
      for (const dying of [yield* open(), yield* open()]) {
        yield* Effect.delay(dying.run(current), "1 minute")
        dying.state.isDead = true
        yield* Effect.sleep(15_000)
        expect(sessions()).toBe(0)
      }
    })
  )

  it(
    "stops watching when its last caller is interrupted",
    inWorld(function* ({ open }) {
      const [left, other] = [yield* open(), yield* open()]
      yield* Effect.timeoutOption(left.run(Effect.raceFirst(onCall(Store), onCall(Store))), "1 minute")
      const { calls } = left.state
      yield* Effect.andThen(other.run(current), Effect.sleep("1 minute"))
      expect(left.state.calls).toBe(calls)
    })
  )

  it.for([
    ["onCall", onCall(Store)],
    ["an idle `process`", queue.process(Effect.succeed)]
  ] as const)("evicts expired entries whose writer has exited: %s", ([, wait]) =>
    inWorld(function* ({ count, open }) {
      const cache = DMap.make("cache", { key: Schema.Int, value: Schema.Int, timeToLive: "1 hour" })
      yield* (yield* open()).fork<unknown, unknown>(wait)
      yield* Effect.sleep("1 minute")
      yield* Effect.scoped(Effect.flatMap(open(), ({ run }) => run(cache.set(1, 1))))
      expect(count(shared.reminders)).toBe(1)
      yield* Effect.sleep("80 minutes")
      expect(count(shared.reminders)).toBe(0)
    })()
  )

  it(
    "runs an orphaned cleanup action, and retries an action of an unknown kind only every four leases",
    inWorld(function* ({ count, open }) {
      const [{ fork, state }, other] = [yield* open(), yield* open()]
      yield* Effect.andThen(fork(onCall(Store)), Effect.sleep("1 minute"))
      yield* other.run(
        Operation.make(Store, "test", (tx) => {
          tx.set(`${Cells.cleanupPrefix("gone")}a`, Cells.cleanupValue({ kind: "remove", keys: [] }))
          tx.set(`${Cells.cleanupPrefix("gone")}b`, jsonValue({ kind: "of a newer version" }))
        })
      )
      yield* Effect.sleep(3_000)
      expect(count(Cells.prefixes.cleanup)).toBe(1)
      const { calls } = state
      yield* Effect.sleep(400_000)
      expect(state.calls - calls).toBeLessThan(120)
    })
  )
})

it(
  "a process evicts its record of recent commits after a minute",
  inWorld(function* ({ open }) {
    const { run } = yield* open()
    const ref = DRef.make("ref", { value: Schema.Int, initial: 0 })
    for (let i = 0; i < 100; i++) yield* run(Effect.delay(ref.set(i), "5 seconds"))
    const { engine } = yield* run(Store)
    expect(engine.groupCommit!.speculativeReads["recent"].length).toBeLessThan(15)
  })
)
