/**
 * What a worker promises although it prefetches (`leases/Prefetch.ts`). As in `../table.ts`, a row is a situation with its
 * expected result, and a column may differ only for a stated reason. `Backlog.flow` proves that work is held.
 */
import { Duration, Effect, Fiber, Option, Schedule, Scheduler, Schema, Stream } from "effect"
import { Archive, Store } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { cleanupPrefix } from "@weft/domain/core/sessions/SessionCells"
import { until } from "@weft/domain/test/until"
import * as Sessions from "../../../packages/domain/src/data/sessions/Sessions.ts"
import type { Step } from "../../outages/table.ts"
import { deadLetters, endSessions } from "../rows.ts"
import type { Column } from "../Site.ts"
import { type Backlog, count, range, warm } from "./Backlog.ts"
import { controls } from "./controls.ts"
import { options } from "./options.ts"
import {
  all,
  lostReply,
  maxHeldMillis,
  notJobs,
  onlyItems,
  onlyJobs,
  onlyLocalJobs,
  onlyRemote,
  retryDelayed,
  type Row,
  slower,
  without
} from "./rows.ts"

/** One handler runs all work once and in order, whatever `act` does. */
const inOrder = (act: (backlog: Backlog, work: any) => Step | undefined): Row => ({
  *play(backlog) {
    yield* backlog.put()
    yield* backlog.flow({ act: (_, work) => act(backlog, work) })
    yield* backlog.settle(300)
    return { runs: backlog.runs(), held: backlog.held, logs: backlog.site.logs }
  },
  expected: { runs: all, held: 0, logs: [] }
})

const order: Record<string, Row> = {
  "most of a backlog starts without a round trip, in order": {
    *play(backlog) {
      yield* backlog.put()
      yield* backlog.flow()
      yield* backlog.settle()
      const waits = backlog.starts.slice(warm).filter(({ isPrompt }) => !isPrompt)
      return {
        runs: backlog.runs(),
        waitsRarely: waits.length < 15,
        first: backlog.starts.findIndex((each) => each.isPrompt) >= 32
      }
    },
    expected: { runs: all, waitsRarely: true, first: true }
  },
  "the order holds around a slow handler": inOrder(() => Effect.sleep(60)),
  "the order holds around a handler that ends as the work is given back": inOrder(() => Effect.sleep(maxHeldMillis)),
  "the order holds around a handler that blocks the event loop": inOrder((backlog) => backlog.block(40)),
  "the order holds around a pause": {
    ...inOrder(({ site }) =>
      Effect.forkDetach(site.run(Effect.andThen(site.work.pause, Effect.delay(site.work.resume, 30))))
    ),
    differences: onlyJobs
  },

  "the order holds although the store loses replies": {
    *play(backlog) {
      yield* backlog.put()
      yield* backlog.flow()
      let commits = 0
      backlog.site.afterCommit = Effect.suspend(() => (commits++ % 3 === 0 ? lostReply : Effect.void))
      yield* backlog.settle(2_000)
      return { runs: backlog.runs(), hasLost: commits > 0 }
    },
    expected: { runs: all, hasLost: true }
  },

  "the order holds although a connection is cut": {
    *play(backlog) {
      yield* backlog.put()
      const { host } = yield* backlog.flow()
      yield* backlog.afterNextCommit(Effect.sync(() => backlog.site.network.cut(host)))
      yield* backlog.settle(2_000)
      return { runs: backlog.runs() }
    },
    expected: { runs: all },
    differences: onlyRemote
  },

  "work that the worker can't read is left to others, and the rest keeps its order": {
    *play(backlog) {
      const { kind } = backlog.site
      yield* backlog.put(count, (n) => (n === count - 10 ? { padding: 9 } : undefined))
      const older = kind.make({ value: Schema.String.check(Schema.isMaxLength(5)) })
      backlog.site.start(
        ({ work }) =>
          kind.worker(
            work,
            backlog.handler(() => undefined, work)
          ),
        older
      )
      yield* backlog.settle()
      const [runs, hasPrefetched] = [backlog.runs(), backlog.starts.some(({ isPrompt }) => isPrompt)]
      return { runs, hasPrefetched, levels: [...backlog.site.levels], newer: yield* backlog.site.next() }
    },
    expected: {
      runs: `0-${count - 11} ${count - 9}-${count - 1}`,
      hasPrefetched: true,
      levels: ["Warn"],
      newer: `${count - 10}${" ".repeat(10)}1`
    }
  },

  "the first prefetch from a store that is 30 ms away is not given back": {
    *play(backlog) {
      backlog.site.storeMillis = 15
      yield* backlog.put(60)
      backlog.work()
      yield* backlog.settle(500)
      return { hasPrefetched: backlog.starts.some(({ isPrompt }) => isPrompt), runs: backlog.runs() }
    },
    expected: { hasPrefetched: true, runs: "0-59" },
    differences: [
      ...without("only a reservation measures the round trip before work is held", "items", "tuples"),
      { where: { side: "remote" }, because: "a client reserves nothing", gives: "does not apply" }
    ]
  },

  "several handlers start their work in order, too": {
    *play(backlog) {
      yield* backlog.put(300)
      backlog.work((n) => Effect.sleep(0.7 * (n % 5)), { concurrency: 8 })
      yield* backlog.settle()
      const isInOrder = backlog.order.every((n, i) => Math.abs(n - i) < 8)
      return {
        isInOrder,
        hasPrefetched: backlog.starts.some(({ isPrompt }) => isPrompt),
        starts: backlog.starts.length
      }
    },
    expected: { isInOrder: true, hasPrefetched: true, starts: 300 }
  },

  "no more handlers run than the concurrency allows": {
    *play(backlog) {
      yield* backlog.put()
      yield* backlog.flow({ options: { concurrency: 4 } })
      yield* backlog.settle()
      const peak = Math.max(...backlog.starts.map(({ beside }) => beside + 1))
      return { peak, ran: backlog.order.toSorted((a, b) => a - b).join() === range(0, count).join() }
    },
    expected: { peak: 4, ran: true }
  },

  "each job is completed once, wherever the fibers of its worker yield": {
    *play(backlog) {
      const { site } = backlog
      yield* backlog.put(300)
      site.start(({ work }) => {
        const worker = work.worker(() => Effect.yieldNow, { concurrency: 8 })
        return Effect.provideService(worker, Scheduler.MaxOpsBeforeYield, 11)
      })
      yield* until(() => backlog.waiting === 0, { pause: Effect.sleep(20) })
      yield* Effect.sleep(50)
      return { active: (yield* backlog.atOnce(site.work.counts)).active, logs: site.logs }
    },
    expected: { active: 0, logs: [] },
    differences: onlyLocalJobs
  },

  "an export shows no error for held items": {
    *play(backlog) {
      yield* backlog.put()
      yield* backlog.flow({ act: () => Effect.sleep(10) })
      const lines = yield* backlog.atOnce(Stream.runCollect(Archive.export([backlog.site.work])))
      const text: string = lines.join("")
      return { hasLeased: text.includes('"deliveries":1'), hasError: text.includes('"failure":"') }
    },
    expected: { hasLeased: true, hasError: false },
    differences: onlyItems
  },

  "the last work waits in the store until a handler is free": {
    *play(backlog) {
      yield* backlog.put()
      let waiting: number | undefined
      yield* backlog.flow({ later: (n) => void (n === count - 2 && (waiting = backlog.waiting)) })
      yield* backlog.settle()
      return { waiting }
    },
    expected: { waiting: 1 },
    differences: [
      {
        where: { kind: "jobs" },
        because: "`counts` shows a held job as active, so no queue looks done",
        gives: { waiting: 0 }
      }
    ]
  }
}

const givingBack: Record<string, Row> = {
  "beside a slow handler, held work is given back within 20 ms, and earlier work is acknowledged": {
    *play(backlog) {
      yield* backlog.put()
      const worker = yield* backlog.flow({ act: () => Effect.never })
      // A take may be in flight, and a large give-back needs a read.
      yield* Effect.sleep(maxHeldMillis + 4 * backlog.roundTripMillis)
      const { held } = backlog
      yield* backlog.kill(worker)
      backlog.work()
      yield* backlog.settle(3_000)
      const again = backlog.starts.filter(({ number }) => number > 1).map(({ n }) => n - worker.n)
      return { held, again, starts: backlog.starts.length }
    },
    expected: { held: 0, again: [0], starts: count + 1 }
  },

  "a slow handler holds back nothing that an idle worker could run": {
    *play(backlog) {
      yield* backlog.put(warm + 60)
      yield* backlog.flow({ act: () => Effect.never })
      backlog.work()
      yield* backlog.settle()
      return {
        ran: backlog.order.toSorted((a, b) => a - b),
        numbers: [...new Set(backlog.starts.map((each) => each.number))]
      }
    },
    expected: { ran: range(0, warm + 60), numbers: [1] }
  },

  "held work does not start after the event loop was blocked for 20 ms": {
    *play(backlog) {
      yield* backlog.put()
      const { n } = yield* backlog.flow({ act: () => backlog.block(40) })
      yield* backlog.settle()
      return { isPrompt: backlog.starts[n + 1]!.isPrompt }
    },
    expected: { isPrompt: false }
  },

  "after a give-back, a worker prefetches again, but later than at first": {
    *play(backlog) {
      yield* backlog.put(count + 50)
      const { n } = yield* backlog.flow({ act: () => Effect.sleep(60) })
      yield* backlog.settle()
      const streak = backlog.starts.slice(n + 1).findIndex(({ isPrompt }) => isPrompt)
      return { isDoubled: streak >= 63 }
    },
    expected: { isDoubled: true }
  },

  "one commit gives back at most 128": {
    *play(backlog) {
      yield* backlog.put(720)
      let [most, waiting] = [0, Infinity]
      const note = Effect.sync(() => void (most = Math.max(most, -waiting + (waiting = backlog.waiting))))
      backlog.site.afterCommit = note
      backlog.work((n) => (n === 400 ? Effect.never : Effect.sleep(0.03)))
      yield* backlog.settle()
      return { most, held: backlog.held }
    },
    expected: { most: 128, held: 0 },
    differences: [{ where: { side: "remote" }, because: "each exchange has that limit", gives: "does not apply" }]
  },

  "a stop starts nothing more, leaves nothing leased, and costs no attempt": {
    *play(backlog) {
      yield* backlog.put()
      const { n, stop } = yield* backlog.flow({ act: slower })
      yield* stop
      const [startedAfter, { held }] = [backlog.starts.length - n - 1, backlog]
      backlog.work()
      yield* backlog.settle()
      return { startedAfter, held, runs: backlog.runs(), logs: backlog.site.logs }
    },
    expected: { startedAfter: 0, held: 0, runs: all, logs: [] }
  },

  "so does a stop at any moment of a take, which also leaves no reservation": {
    *play(backlog) {
      const held: Array<number> = []
      let reservations = 0
      for (const millis of [0, 0.7, 1.4]) {
        yield* backlog.put(100)
        const from = backlog.starts.length
        const { stop } = backlog.work()
        yield* until(() => backlog.starts.length > from + warm + 5, { pause: Effect.sleep(0.2), maxPauses: 9_000 })
        yield* Effect.sleep(millis)
        const before = backlog.held
        yield* stop
        held.push(before > 0 ? backlog.held : NaN)
        const { ranges } = yield* backlog.site.store.read({
          keys: [],
          ranges: [{ start: "", end: "\xff\xff", limit: 2_000 }]
        })
        reservations += ranges[0]!.filter(({ key }) => key.includes("prefetch")).length
      }
      return { held, reservations, isInOrder: /^0-\d+$/.test(backlog.runs()) }
    },
    expected: { held: [0, 0, 0], reservations: 0, isInOrder: true }
  },

  "a stop gives work back before its timer would": {
    *play(backlog) {
      backlog.site.network.latencies.set("worker", -3)
      yield* backlog.put()
      const { stop } = yield* backlog.flow({ act: slower })
      backlog.site.storeMillis = 0.05
      const [duration] = yield* Effect.timed(stop)
      return { held: backlog.held, isQuick: Duration.toMillis(duration) < 10 }
    },
    expected: { held: 0, isQuick: true }
  },

  "a worker that stops gives work back while its last handler still runs": {
    *play(backlog) {
      yield* backlog.put()
      const { stop } = yield* backlog.flow({ act: () => Effect.sleep("5 seconds") })
      yield* Effect.forkChild(stop)
      yield* Effect.sleep(maxHeldMillis + 4 * backlog.roundTripMillis)
      return { held: backlog.held }
    },
    expected: { held: 0 }
  },

  "a worker that has given jobs back keeps no reservation, and counts no job of its session": {
    *play(backlog) {
      yield* backlog.put(count + 60, (n) => (n === count + 50 ? { maxAttempts: 1 } : undefined))
      let session: any
      const remember = Effect.map(Sessions.ofWorker(Store), (own) => (session = own))
      const { stop } = yield* backlog.flow({ act: () => Effect.delay(remember, 30) })
      yield* backlog.settle()
      const start = cleanupPrefix(session.id)
      const { ranges } = yield* backlog.site.store.read({
        keys: [],
        ranges: [{ start, end: prefixEnd(start), limit: 9 }]
      })
      yield* stop
      return { jobs: session.jobs, reservations: ranges[0]!.filter(({ key }) => key.includes("prefetch")).length }
    },
    expected: { jobs: 0, reservations: 0 },
    differences: onlyLocalJobs
  },

  "a held tuple reaches the taker of another template": {
    *play(backlog) {
      yield* backlog.put()
      const { n } = yield* backlog.flow({ act: () => Effect.never })
      const take = backlog.site.run(backlog.site.work.take([`${n + 2}`]))
      // The taker first builds an index and opens a session, and its ticket may then meet the tuple's release.
      const taken = yield* Effect.timeoutOption(take, maxHeldMillis + 8 * backlog.roundTripMillis + 10)
      return { isTaken: Option.isSome(taken) }
    },
    expected: { isTaken: true },
    differences: without("only tuples have templates", "items", "jobs")
  },

  "a tuple for which another taker waits is not prefetched": {
    *play(backlog) {
      const { site } = backlog
      yield* backlog.put()
      const taker = yield* Effect.forkChild(site.run(site.work.take([`${count + 5}`])))
      yield* Effect.sleep(50)
      yield* backlog.flow({ act: () => backlog.put(60) })
      yield* backlog.settle()
      return { taken: yield* Effect.timeout(Fiber.join(taker), 100), runs: backlog.runs() }
    },
    expected: { taken: [`${count + 5}`], runs: `0-${count + 4} ${count + 6}-${count + 59}` },
    differences: without("only tuples have templates", "items", "jobs")
  }
}

/** Kills a worker while it holds work, and lets another finish with `body`. */
const crash = Effect.fnUntraced(function* (backlog: Backlog, body?: (n: number, deadly: number) => Step | undefined) {
  yield* backlog.put()
  const worker = yield* backlog.flow({ act: () => Effect.never })
  yield* backlog.kill(worker)
  backlog.work((n) => body?.(n, worker.n))
  yield* backlog.settle(3_000)
  return { deadly: worker.n, after: backlog.starts.slice(worker.n + 1) }
})

/** A worker dies in the handler before work with these options. That work must not have been held. */
const neverHeld = (options: (kind: Column["kind"]) => object, differences?: Row["differences"]): Row => ({
  *play(backlog) {
    const special = warm + 50
    yield* backlog.put(special + 20, (n) => (n === special ? options(backlog.kind) : undefined))
    const isDeadly = (n: number) => n === special - 1
    const worker = yield* backlog.flow({
      later: (n): Step | undefined => (isDeadly(n) ? Effect.sync(() => worker.host.pause()) : undefined)
    })
    yield* backlog.settle()
    const before = backlog.runs()
    yield* backlog.kill(worker)
    backlog.work()
    yield* backlog.settle()
    return { before, numbers: backlog.starts.filter(({ n }) => n === special).map(({ number }) => number) }
  },
  expected: { before: `0-${warm + 49}`, numbers: [1] },
  differences: differences ?? []
})

/**
 * A client's machine sleeps for an hour while the response to a prefetch waits, and `act` runs meanwhile. Returns the
 * first work of that response.
 */
const oversleep = Effect.fnUntraced(function* (backlog: Backlog, act: Step) {
  yield* backlog.put()
  const { host } = yield* backlog.flow()
  const { site, waiting } = backlog
  site.afterCommit = Effect.suspend(() => {
    if (backlog.waiting === waiting) return Effect.void
    site.afterCommit = Effect.void
    host.aheadMillis += 3_600_000
    return Effect.orDie(Effect.asVoid(backlog.atOnce(act)))
  })
  yield* backlog.settle(200)
  return count - waiting
})

const crashes: Record<string, Row> = {
  "after a crash, all that was held runs at once and in order, as a second attempt": {
    *play(backlog) {
      const { after, deadly } = yield* crash(backlog)
      const again = after.filter(({ number }) => number === 2).map(({ n }) => n)
      return {
        runs: backlog.runs(deadly + 1).replace(/^\d+-\d+#2 \d+-/, "…-…#2 …-"),
        hasHeld: again[0]! <= deadly && again.at(-1)! > deadly,
        isComplete: after.length === count - again[0]!,
        dead: yield* deadLetters(backlog.site)
      }
    },
    expected: { runs: `…-…#2 …-${count - 1}`, hasHeld: true, isComplete: true, dead: [] }
  },

  "a crash does not count for jobs that are only reserved": {
    *play(backlog) {
      yield* backlog.put()
      const worker = yield* backlog.flow()
      const { waiting } = backlog
      backlog.site.afterCommit = Effect.sync(() => void (backlog.waiting < waiting && worker.host.pause()))
      yield* backlog.settle()
      const last = count - backlog.waiting - 1
      backlog.site.afterCommit = Effect.void
      yield* backlog.kill(worker)
      backlog.work()
      yield* backlog.settle()
      return { numbers: backlog.starts.filter(({ n }) => n === last).map(({ number }) => number) }
    },
    expected: { numbers: [1] },
    differences: onlyLocalJobs
  },

  "a crash costs held work no retry": {
    options: (kind) => (kind === "jobs" ? { retry: Schedule.recurs(35) } : { redeliverAfter: 1 }),
    *play(backlog) {
      const fails = (n: number, deadly: number) => n === deadly + 1 || n === count - 1
      const { after, deadly } = yield* crash(backlog, (n, at) => (fails(n, at) ? Effect.fail("503") : undefined))
      const numbersOf = (n: number) => after.filter((each) => each.n === n).map(({ number }) => number)
      return {
        held: numbersOf(deadly + 1),
        other: numbersOf(count - 1),
        dead: (yield* deadLetters(backlog.site)).length
      }
    },
    expected: { held: range(2, 38), other: range(1, 37), dead: 2 }
  },

  "a crash does count towards a `maxDeliveries` of the user": {
    options: () => ({ maxDeliveries: 2, redeliverAfter: 1 }),
    *play(backlog) {
      yield* backlog.put(1)
      const first = backlog.work(() => Effect.never)
      yield* backlog.settle()
      yield* backlog.kill(first)
      backlog.work(() => Effect.fail("503"))
      yield* backlog.settle()
      return { runs: backlog.runs() }
    },
    expected: { runs: "0 0#2" },
    differences: notJobs
  },

  "a worker whose session is ended during a take continues with a new one": {
    *play(backlog) {
      yield* backlog.put()
      yield* backlog.flow({ act: () => backlog.atOnce(endSessions) })
      yield* backlog.settle(3_000)
      return { ran: new Set(backlog.order).size, waiting: backlog.waiting }
    },
    expected: { ran: count, waiting: 0 }
  },

  "a client that has slept starts nothing that it has prefetched under an ended session": {
    *play(backlog) {
      const first = yield* oversleep(backlog, endSessions)
      return { numbers: backlog.starts.filter(({ n }) => n === first).map(({ number }) => number) }
    },
    expected: { numbers: [2] },
    differences: onlyRemote
  },

  "a client that has slept skips the items that were cleared meanwhile, and continues": {
    *play(backlog) {
      const first = yield* oversleep(backlog, backlog.site.work.clear)
      yield* Effect.andThen(backlog.put(1), backlog.settle())
      return { later: backlog.order.filter((n) => !(n < first)), logs: backlog.site.logs }
    },
    expected: { later: [count], logs: [] },
    differences: [...onlyItems, ...onlyRemote]
  },

  "work that has had a crash is not held again": {
    *play(backlog) {
      yield* backlog.put(50)
      const first = backlog.work(() => Effect.never, { concurrency: 50 })
      yield* backlog.settle()
      yield* backlog.kill(first)
      yield* backlog.site.run(retryDelayed(backlog))
      yield* backlog.put(count - 50)
      yield* backlog.flow()
      yield* backlog.settle()
      const again = backlog.starts.filter(({ number }) => number > 1)
      return { again: again.length, prompt: again.filter(({ isPrompt }) => isPrompt).length }
    },
    expected: { again: 50, prompt: 0 }
  },

  "work that kills each process is dead after ten crashes, and no neighbour dies of it": {
    *play(backlog) {
      yield* backlog.put()
      let worker: ReturnType<Backlog["work"]> & { n?: number } = yield* backlog.flow({ act: () => Effect.never })
      const poison = worker.n
      for (let round = 0; round < 12 && (yield* deadLetters(backlog.site)).length === 0; round++) {
        yield* backlog.kill(worker)
        yield* backlog.site.run(retryDelayed(backlog))
        worker = backlog.work((n) => (n === poison ? Effect.never : undefined))
        yield* backlog.settle()
      }
      const neighbours = backlog.starts.filter(({ n }) => n !== poison)
      return {
        poison: backlog.starts.filter(({ n }) => n === poison).map(({ number }) => number),
        dead: (yield* deadLetters(backlog.site)).length,
        neighbours: new Set(neighbours.map(({ n }) => n)).size,
        mostAttempts: Math.max(...neighbours.map(({ number }) => number))
      }
    },
    expected: { poison: range(1, 11), dead: 1, neighbours: count - 1, mostAttempts: 2 }
  },

  "a worker whose session is ended starts held work for at most 20 ms": {
    *play(backlog) {
      yield* backlog.put()
      yield* backlog.flow({ later: slower })
      yield* backlog.atOnce(endSessions)
      const ended = backlog.millis
      yield* backlog.settle(3_000)
      const isLate = ({ millis }: { millis: number }) => millis > ended + maxHeldMillis + 2 * backlog.roundTripMillis
      const twice = backlog.starts.filter((each) =>
        backlog.starts.some(({ n, number }) => n === each.n && number > each.number)
      )
      return { late: twice.filter(isLate).length, ran: new Set(backlog.order).size }
    },
    expected: { late: 0, ran: count }
  },

  "competing workers hold nothing that can expire, either": {
    *play(backlog) {
      const { kind, site } = backlog
      const [fit, unfit] = [count + 90, { [kind === "jobs" ? "startWithin" : "timeToLive"]: "1 hour" }]
      yield* backlog.put(fit + 30, (n) => (n < fit ? undefined : unfit))
      backlog.work()
      yield* Effect.forkChild(
        site.run(
          site.kind.worker(
            site.work,
            backlog.handler(() => undefined, site.work),
            { prefetch: 0 }
          )
        )
      )
      yield* backlog.settle()
      const prompt = backlog.starts.filter(({ isPrompt }) => isPrompt).map(({ n }) => n)
      return {
        hasPrefetched: prompt.length > 0,
        unfit: prompt.filter((n) => n >= fit),
        starts: backlog.starts.length - fit
      }
    },
    expected: { hasPrefetched: true, unfit: [], starts: 30 },
    differences: [
      {
        where: { kind: "tuples" },
        because: "long reservations would slow down all takers",
        gives: { hasPrefetched: false }
      }
    ]
  },

  "a crash repeats the work of at most three takes": {
    *play(backlog) {
      yield* backlog.put(900)
      let isStalled = false
      const stall = Effect.suspend(() => {
        isStalled = true
        return backlog.site.stall(0.5)
      })
      const worker = yield* backlog.flow({ later: (n) => (n === 600 ? stall : Effect.void) })
      yield* backlog.settle()
      const finished = new Set(backlog.order)
      yield* backlog.kill(worker)
      const next = yield* backlog.site.next()
      return { isStalled, isWithin: finished.size - Number.parseInt(String(next)) <= 3 * 128 }
    },
    expected: { isStalled: true, isWithin: true }
  },

  "large work is never held": neverHeld((kind) => ({ padding: kind === "jobs" ? 40_000 : 5_000 })),
  "work that can expire is never held": neverHeld((kind) => ({
    [kind === "jobs" ? "startWithin" : "timeToLive"]: "1 hour"
  })),
  "a job with `maxAttempts` is never held": neverHeld(() => ({ maxAttempts: 1 }), onlyJobs),
  "a job of a group is never held": neverHeld(() => ({ group: "a" }), onlyJobs)
}

export const table: Record<string, Row> = { ...order, ...givingBack, ...crashes, ...controls, ...options }
