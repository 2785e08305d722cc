/** Rows like those of `table.ts`, for calls that change what starts next: cancels, pauses, limits and urgent jobs. */
import { Deferred, Duration, Effect, Option } from "effect"
import { Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import type { Step } from "../../outages/table.ts"
import { type Backlog, type Body, count, range, warm } from "./Backlog.ts"
import { all, maxHeldMillis, onlyItems, onlyJobs, onlyLocalJobs, type Row, slower } from "./rows.ts"

/** The handler calls `act` in its own process. */
const inHandler = (act: (work: any, n: number) => Step, expected: string, differences = onlyJobs): Row => ({
  *play(backlog) {
    yield* backlog.put()
    const quickly: Body = (at, work) => {
      // A slow call would let the held work expire, which proves nothing. -3 ms cancels the delays of the network.
      backlog.site.storeMillis = 0.05
      return act(work, at)
    }
    backlog.site.network.latencies.set("worker", -3)
    const { n } = yield* backlog.flow({ act: quickly })
    yield* backlog.settle()
    const next = backlog.order.slice(n + 1, n + 4).map((each) => (each < 0 ? "urgent" : `+${each - n}`))
    const active = backlog.kind === "jobs" ? (yield* backlog.atOnce(backlog.site.work.counts)).active : 0
    return { next: next.join(" "), active, logs: backlog.site.logs }
  },
  expected: { next: expected, active: 0, logs: [] },
  differences
})

/** Another process calls `act`. `isWrong` picks the starts that it forbids. They may still come for a short time. */
const elsewhere = (
  act: (work: any, n: number) => Step,
  isWrong: (start: Backlog["starts"][number], n: number, backlog: Backlog) => boolean,
  differences = onlyJobs,
  options = {}
): Row => ({
  *play(backlog) {
    yield* backlog.put()
    const { n } = yield* backlog.flow({ later: slower, options })
    yield* backlog.atOnce(act(backlog.site.work, n))
    const deadline = backlog.millis + backlog.roundTripMillis + maxHeldMillis
    yield* backlog.settle()
    const late = backlog.starts.filter((start) => start.millis > deadline && isWrong(start, n, backlog))
    const active = backlog.kind === "jobs" ? (yield* backlog.atOnce(backlog.site.work.counts)).active : 0
    return { late: late.map((start) => start.n), active }
  },
  expected: { late: [], active: 0 },
  differences
})

/** Another process calls `act` when a commit has reserved jobs, of which `last` is the last. They have not started. */
const whileReserved = (act: (work: any, last: number) => Step): Row => ({
  *play(backlog) {
    yield* backlog.put()
    yield* backlog.flow()
    const { site, waiting } = backlog
    let last: number | undefined
    site.afterCommit = Effect.suspend(() => {
      if (last !== undefined || backlog.waiting === waiting) return Effect.void
      last = count - backlog.waiting - 1
      return Effect.orDie(Effect.asVoid(backlog.atOnce(act(site.work, last))))
    })
    yield* backlog.settle()
    const before = backlog.order.slice(0, backlog.order.includes(-1) ? backlog.order.indexOf(-1) : undefined)
    return { hasActed: last !== undefined, hasStarted: before.includes(last!) }
  },
  expected: { hasActed: true, hasStarted: false },
  differences: onlyLocalJobs
})

/**
 * Removes or cancels the jobs while a worker holds some behind a handler that hangs. None of these may start afterwards,
 * although that handler then ends.
 */
const inBulk = (act: (work: any) => Step, by: "its process" | "another process", changesRunning = false): Row => ({
  *play(backlog) {
    yield* backlog.put()
    const hasActed = Deferred.makeUnsafe<number>()
    const call = (work: any) => Effect.forkDetach(Deferred.into(act(work) as Effect.Effect<number>, hasActed))
    const { n } = yield* backlog.flow({
      act: (_, work) => Effect.andThen(by === "its process" ? call(work) : Effect.void, Deferred.await(hasActed))
    })
    if (by === "another process") yield* backlog.atOnce(call(backlog.site.work))
    const changed = yield* Deferred.await(hasActed)
    const started = backlog.starts.length
    yield* backlog.settle(1_000)
    // A cancel of the active jobs also counts those that have run, and are not completed yet.
    const missed = Math.max(changesRunning ? 0 : -Infinity, count - (n + 1) - (changed - Number(changesRunning)))
    return { missed, later: backlog.starts.length - started, waiting: backlog.waiting }
  },
  expected: { missed: 0, later: 0, waiting: 0 },
  differences: onlyJobs
})

const urgent = (work: any) => work.add("-1", { priority: -1 })

/** An urgent job is cancelled at first. */
const revived = (act: (work: any) => Step): Row => {
  const row = inHandler(act, "urgent +1 +2")
  return {
    ...row,
    *play(backlog) {
      const { work } = backlog.site
      yield* backlog.atOnce(Effect.andThen(work.add("-1", { id: "u", priority: -1 }), work.cancel("u")))
      return yield* row.play(backlog)
    }
  }
}

export const controls: Record<string, Row> = {
  "a job that its process cancels never starts": inHandler((work, n) => work.cancel(`${n + 1}`), "+2 +3 +4"),
  "an urgent job that its process retries is next": revived((work) => work.retry("u")),
  "so is one that it retries in bulk": revived((work) => work.retryAll("cancelled")),
  "a job that its process removes never starts": inHandler((work, n) => work.remove(`${n + 1}`), "+2 +3 +4"),
  "an item that its process clears never starts": inHandler((work) => work.clear, "", onlyItems),
  "nor if the clear needs several transactions": inHandler(
    (work) => Effect.andThen(work.offerAll(Array(1_100).fill("999")), work.clear),
    "",
    onlyItems
  ),
  "a clear of several transactions removes what is prefetched between them": {
    *play(backlog) {
      yield* backlog.put(1_200)
      yield* backlog.flow({ later: () => (backlog.waiting < 200 ? Effect.never : undefined) })
      yield* Effect.andThen(backlog.site.run(backlog.site.work.clear), backlog.settle())
      return { waiting: backlog.waiting }
    },
    expected: { waiting: 0 },
    differences: onlyItems
  },
  "a clear of held items frees their room once": {
    options: () => ({ capacity: count, strategy: "dropping" }),
    *play(backlog) {
      yield* backlog.put()
      const { stop } = yield* backlog.flow({ act: () => backlog.atOnce(backlog.site.work.clear) })
      yield* Effect.andThen(backlog.settle(), stop)
      yield* backlog.put(count + 5)
      return { room: backlog.waiting }
    },
    expected: { room: count },
    differences: onlyItems
  },
  "a clear leaves an item that was not prefetched, whatever its last error says": {
    options: () => ({ redeliverAfter: 1 }),
    *play(backlog) {
      yield* backlog.put(1)
      backlog.work((_, work, { number }) =>
        number < 3 ? Effect.andThen(work.clear, Effect.fail("prefetched")) : undefined
      )
      yield* backlog.settle()
      return { runs: backlog.runs() }
    },
    expected: { runs: "0 0#2 0#3" },
    differences: onlyItems
  },
  "no job starts after its process has paused the queue": inHandler((work) => work.pause, ""),
  "no job starts after its process has put the queue on hold": inHandler((work) => work.hold("1 hour"), ""),
  "a limit that its process sets counts at once": inHandler(
    (work) => work.setLimits({ rateLimit: { max: 1, per: "1 hour" } }),
    "+1"
  ),
  "an urgent job that its process adds is next": inHandler(urgent, "urgent +1 +2"),
  "so is one that it adds among others": inHandler(
    (work) => work.addMany([{ value: "999" }, { value: "-1", priority: -1 }]),
    "urgent +1 +2"
  ),
  "so is one that it makes urgent": {
    ...inHandler(
      (work) => Effect.andThen(work.add("-1", { id: "u" }), work.change("u", { priority: -1 })),
      "urgent +1 +2"
    )
  },

  "after a cancel elsewhere, a job starts within 20 ms or never": elsewhere(
    (work, n) => Effect.forEach(range(n + 1, count), (each) => work.cancel(`${each}`)),
    () => true
  ),
  "after a clear elsewhere, an item starts within 20 ms or never": elsewhere(
    (work) => work.clear,
    () => true,
    onlyItems
  ),
  "after a pause elsewhere, a job starts within 20 ms or never": elsewhere(
    (work) => work.pause,
    () => true
  ),
  "an urgent job from elsewhere is overtaken for at most 20 ms": elsewhere(urgent, (start, _, { starts }) => {
    const first = starts.find(({ n }) => n === -1)
    return first === undefined || start.millis < first.millis
  }),
  "a `maxActive` from elsewhere is exact after 20 ms": elsewhere(
    (work) => work.setLimits({ maxActive: 2 }),
    ({ beside }) => beside >= 2,
    onlyJobs,
    { concurrency: 4 }
  ),

  "after a pause, a removal of the waiting jobs misses none that was held": {
    *play(backlog) {
      const { work } = backlog.site
      yield* backlog.put()
      const { n } = yield* backlog.flow({ act: () => Effect.sleep("10 seconds") })
      yield* backlog.atOnce(work.pause)
      const removed: number = yield* backlog.atOnce(work.removeAll("waiting"))
      yield* backlog.settle()
      return { missed: count - (n + 1) - removed, waiting: backlog.waiting }
    },
    expected: { missed: 0, waiting: 0 },
    differences: onlyJobs
  },

  "a removal of the waiting jobs misses none that its process holds": inBulk(
    (work) => work.removeAll("waiting"),
    "its process"
  ),
  "nor any that another process holds": inBulk((work) => work.removeAll("waiting"), "another process"),
  "nor does a cancel with further conditions": inBulk(
    (work) => work.cancelAll({ state: ["waiting", "delayed"], error: false, where: (value: string) => value !== "" }),
    "another process"
  ),
  "no held job starts after a cancel of all states has returned": inBulk(
    (work) => work.cancelAll({ error: false }),
    "another process",
    true
  ),
  "a bulk action does not wait for running jobs that it leaves alone": {
    *play(backlog) {
      const { work } = backlog.site
      const millisOf = (call: Step) => Effect.map(Effect.timed(backlog.atOnce(call)), ([it]) => Duration.toMillis(it))
      const waits = (call: Step) => Effect.map(millisOf(call), (millis) => millis > 200)
      yield* backlog.put(2, (n) => ({ name: `job ${n}` }))
      backlog.work(() => Effect.uninterruptible(Effect.sleep("20 seconds")))
      yield* backlog.settle()
      return {
        other: yield* waits(work.removeAll({ state: "waiting", name: "job 1" })),
        otherValue: yield* waits(work.removeAll({ state: "waiting", where: () => false })),
        otherState: yield* waits(work.removeAll("delayed")),
        inTransaction: yield* waits(Tx.transact(work.removeAll("waiting"))),
        justTaken: yield* waits(work.removeAll("waiting")),
        alone: yield* waits(work.cancelAll({ name: "job 0" })),
        longAgo: yield* Effect.delay(waits(work.removeAll("waiting")), "11 seconds")
      }
    },
    expected: {
      other: false,
      otherValue: false,
      otherState: false,
      inTransaction: false,
      justTaken: true,
      alone: false,
      longAgo: false
    },
    differences: onlyJobs
  },

  "a reserved job does not start after a cancel elsewhere": whileReserved((work, last) => work.cancel(`${last}`)),
  "a reserved job does not start after a pause elsewhere": whileReserved((work) => work.pause),
  "a reserved job does not overtake an urgent one from elsewhere": whileReserved(urgent),

  "a held job that starts after a cancel elsewhere is interrupted, and can't complete": {
    *play(backlog) {
      const { work } = backlog.site
      yield* backlog.put()
      const completes: Array<string> = []
      const later: Body = (each, _, { done }) => {
        const complete = Effect.map(Effect.flip(done), (error: any) => void completes.push(error._tag))
        return each === n + 1 ? Effect.onInterrupt(Effect.never, () => complete) : undefined
      }
      const { n } = yield* backlog.flow({ act: (at) => backlog.atOnce(work.cancel(`${at + 1}`)), later })
      yield* backlog.settle(3_000)
      const job: Option.Option<any> = yield* backlog.atOnce(work.get(`${n + 1}`))
      return { completes, state: Option.getOrThrow(job).state, runs: backlog.runs() }
    },
    expected: { completes: ["LeaseLost"], state: "cancelled", runs: all },
    differences: onlyJobs
  },

  "a take that a stop interrupts uses up nothing of a group's rate": {
    *play(backlog) {
      yield* backlog.put(3, () => ({ group: { key: "rated", concurrency: 3, rateLimit: { max: 3, per: "1 hour" } } }))
      const { stop } = backlog.work(undefined, { concurrency: 3 })
      backlog.site.afterCommit = Effect.suspend(() => (backlog.waiting < 3 ? Effect.sleep(5) : Effect.void))
      yield* Effect.andThen(
        until(() => backlog.waiting < 3, { pause: Effect.sleep(1), maxPauses: 1_000 }),
        stop
      )
      const before = backlog.runs()
      backlog.work()
      yield* backlog.settle()
      return { before, runs: backlog.runs() }
    },
    expected: { before: "", runs: "0-2" },
    differences: onlyLocalJobs
  },

  "jobs that are given back use up nothing of their group's rate": {
    *play(backlog) {
      const group = { key: "rated", concurrency: 5, rateLimit: { max: 3, per: "1 hour" } }
      yield* backlog.put(warm + 55, (n) => (n >= warm + 50 ? { group } : undefined))
      yield* backlog.flow()
      yield* backlog.settle()
      return { runs: backlog.runs() }
    },
    expected: { runs: `0-${warm + 52}` },
    differences: onlyJobs
  }
}
