/**
 * Takers that compete for one collection may take in another way than a lone one. That must change nothing but their
 * speed. The first part compares them with a lone worker. The second checks each option of a queue with only remote
 * workers on two servers. Each server and each local process has its own engine, and is 1 ms away from the store.
 */
import { Effect, Fiber, Schedule, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DPriorityQueue, Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { Collections } from "@weft/server"
import { type SimulatedApi, withApi } from "../../packages/server/test/support/simulatedApi.ts"
import type { Step } from "../outages/table.ts"
import { type Handler, items, jobs, type Kind, name, tuples } from "./kinds.ts"

const numbers = (length: number, prefix = "") => Array.from({ length }, (_, i) => `${prefix}${i}`)

/** The slots of all takers together. */
const slots = 16

interface Layout {
  readonly side: "local" | "remote"
  /** The number of servers, or of local processes. */
  readonly processes: number
  /** Whether each slot is a loop of `process`. By default, each process has one worker. */
  readonly hasLoops?: boolean
  /** Whether the connections of clients break again and again. */
  readonly hasCuts?: boolean
}

const twoServers: Layout = { side: "remote", processes: 2 }

/** One run of a handler. Its times are in milliseconds. */
interface Run {
  readonly value: string
  readonly number: number
  readonly process: number
  readonly start: number
  end: number
}

/** Takes 2 to 12 ms, by the value. So the takers don't keep step. */
const work: Handler = ({ value }) => Effect.sleep(2 + ((Number(value.replace(/\D/g, "")) * 7) % 11))

/** The processes of a layout, and the runs of their handlers. `apiOf` gives each client its release. */
const setUp = Effect.fnUntraced(function* (
  site: SimulatedApi,
  kind: Kind,
  { hasCuts, hasLoops, processes, side }: Layout,
  apiOf: (process: number) => { readonly work: any }
) {
  const runs: Array<Run> = []
  const now = () => site.sim.elapsedMillis
  const local = (step: Step) => site.local(step) as Effect.Effect<any, unknown>
  const stores = yield* Effect.forEach(numbers(processes, "s"), (server) => site.serve(server, 1))
  const noting =
    (process: number, handler: Handler): Handler =>
    (delivery) => {
      const run = { value: delivery.value, number: delivery.number, process, start: now(), end: Infinity }
      runs.push(run)
      return Effect.ensuring(
        handler(delivery),
        Effect.sync(() => (run.end = now()))
      )
    }
  const take = (h: unknown, handler: Handler) => {
    if (hasLoops !== true) return kind.worker(h, handler, { concurrency: slots / processes })
    const once = Effect.catchIf(kind.ways.process!(h, handler), (error) => error === "failed", Effect.succeed)
    return Effect.all(Array(slots / processes).fill(Effect.forever(once)), { concurrency: "unbounded" })
  }
  const startOne = Effect.fnUntraced(function* (i: number, handler: Handler) {
    const api = apiOf(i)
    if (side === "local")
      return yield* Effect.forkChild(Effect.provideService(take(api.work, noting(i, handler)), Store, stores[i]!))
    const client = yield* site.connect(`s${i}`, {}, api)
    const cut = Effect.sync(() => site.network.cut(client.host))
    if (hasCuts === true) yield* Effect.forkChild(Effect.replicateEffect(Effect.delay(cut, 61 + 12 * i), 12))
    return yield* client.start(take(Collections.remote<any>(api).work, noting(i, handler)))
  })
  const takers: Array<Fiber.Fiber<unknown, unknown>> = []
  return {
    local,
    now,
    runs,
    runsOf: (prefix: string) => runs.filter(({ value }) => value.startsWith(prefix)),
    /** Runs `add` for each value, in one transaction. */
    fill: (values: ReadonlyArray<string>, add = (value: string, _: number) => kind.put(apiOf(0).work, value)) =>
      local(Tx.transact(Effect.forEach(values, add))),
    start: (handler = work) =>
      Effect.forEach(stores, (_, i) => Effect.map(startOne(i, handler), (fiber) => takers.push(fiber))),
    untilStarted: (count: number) => until(() => runs.length >= count, { maxPauses: 1000, what: `${count} runs` }),
    /** Waits for so many runs and for any that follow, and stops the takers. */
    finish: Effect.fnUntraced(function* (count: number, mustShare = true) {
      yield* until(() => runs.length >= count, { pause: Effect.sleep(50), maxPauses: 400, what: `${count} runs` })
      yield* Effect.sleep(500)
      expect(takers.map((fiber) => fiber.pollUnsafe()).filter(Boolean), "takers that have ended").toEqual([])
      yield* Fiber.interruptAll(takers)
      expect(runs).toHaveLength(count)
      if (mustShare) expect(new Set(runs.map(({ process }) => process)).size, "processes with work").toBe(processes)
    })
  }
})

type Stage = Effect.Success<ReturnType<typeof setUp>>

const apis = new Map<unknown, { readonly work: unknown }>()

/** The tests share their APIs, because it takes long to compile the Schemas of one. */
const apiWith = (handle: unknown) => apis.get(handle) ?? apis.set(handle, { work: handle }).get(handle)!

const onStage = <A>(
  kind: Kind,
  handle: unknown,
  test: (stage: Stage) => Effect.fn.Return<A, unknown, any>,
  layout = twoServers,
  handleOf = (_process: number) => handle
) =>
  withApi(apiWith(handle), function* (site) {
    return yield* test(yield* setUp(site, kind, layout, (process) => apiWith(handleOf(process))))
  })

/** Returns by how many later values a value was overtaken at most. `order` is that of a lone taker. */
const maxOvertaken = (runs: ReadonlyArray<Run>, order: ReadonlyArray<string>): number => {
  const ranks = runs.filter(({ number }) => number === 1).map(({ value }) => order.indexOf(value))
  return Math.max(...ranks.map((rank, i) => ranks.slice(0, i).filter((earlier) => earlier > rank).length))
}

/** Returns how many runs have overlapped at most. */
const peakOf = (runs: ReadonlyArray<Run>): number =>
  Math.max(...runs.map(({ start }) => runs.filter((run) => run.start <= start && start < run.end).length))

/** Returns how many runs have started within `millis` at most. */
const maxStartsIn = (runs: ReadonlyArray<Run>, millis: number): number =>
  Math.max(...runs.map(({ start }) => runs.filter((run) => run.start >= start && run.start < start + millis).length))

const competitions: Record<string, Layout> = {
  "2 servers": twoServers,
  "4 servers": { side: "remote", processes: 4 },
  "2 servers whose connections break": { ...twoServers, hasCuts: true },
  "loops on 2 servers": { ...twoServers, hasLoops: true },
  "2 local workers": { side: "local", processes: 2 },
  "loops in 4 local processes": { side: "local", processes: 4, hasLoops: true }
}

describe.each(Object.entries({ items, tuples, jobs }))("%s", (kindName, kind) => {
  const backoff = kindName === "jobs" ? {} : { redeliverAfter: 100 }
  const handle = kind.make({ value: Schema.String, maxDeliveries: 3, ...backoff })

  describe("have the results and the deliveries of a lone worker, nearly in its order", () => {
    const values = numbers(78)
    /** How many deliveries of a value fail. After 3, it is dead. */
    const failuresOf = (value: string) => [0, 0, 1, 0, 0, 0, 3, 0, 0, 2, 0, 0, 0][Number(value) % 13]!
    const handler: Handler = (delivery) => {
      const fails = delivery.number <= failuresOf(delivery.value)
      return Effect.andThen(work(delivery), fails ? Effect.fail("failed") : Effect.void)
    }
    const expected = {
      deliveries: values.map((value) => [1, 2, 3].slice(0, failuresOf(value) + 1)),
      dead: values.filter((value) => failuresOf(value) === 3),
      isEmpty: true
    }
    const deadValues: Step =
      kindName === "jobs" ? handle.list("dead", { limit: values.length }) : handle.deadLetters({ limit: values.length })

    const play = (layout: Layout) =>
      onStage(
        kind,
        handle,
        function* ({ fill, finish, local, runs, start }) {
          yield* fill(values)
          yield* start(handler)
          yield* finish(expected.deliveries.flat().length)
          const dead: Array<any> = yield* local(deadValues)
          const next = Effect.timeoutOption(local(kind.ways.process!(handle, work)), "5 seconds")
          // A response that is lost delays its items.
          if (layout.hasCuts !== true) expect(maxOvertaken(runs, values)).toBeLessThanOrEqual(slots)
          return {
            deliveries: values.map((value) => runs.filter((run) => run.value === value).map(({ number }) => number)),
            dead: dead
              .map((each) => String((each.value ?? each.tuple).value))
              .toSorted((a, b) => Number(a) - Number(b)),
            isEmpty: (yield* next)._tag === "None"
          }
        },
        layout
      )

    it.each(["local", "remote"] as const)("the lone worker, %s", async (side) => {
      expect(await play({ side, processes: 1 })).toEqual(expected)
    })

    it.each(Object.entries(competitions))("%s", async (_, layout) => {
      expect(await play(layout)).toEqual(expected)
    })
  })

  it("that have expired in a backlog never run", () =>
    onStage(kind, handle, function* ({ fill, finish, runs, start }) {
      const values = numbers(150)
      const expires = (i: number) => i % 3 === 1 || (i >= 80 && i < 110)
      yield* fill(values, (value, i) => kind.put(handle, value, expires(i) ? 50 : "1 hour"))
      yield* Effect.delay(start(), 100)
      const live = values.filter((_, i) => !expires(i))
      yield* finish(live.length)
      expect(runs.map(({ value }) => value).toSorted()).toEqual(live.toSorted())
    }))

  it("that one client can't decode go to the other, and lose no delivery", () => {
    const older = kind.make({ value: Schema.String.check(Schema.isPattern(/^\d/)), maxDeliveries: 3, ...backoff })
    return onStage(
      kind,
      handle,
      function* ({ fill, finish, runs, runsOf, start }) {
        const values = numbers(80).map((value, i) => (i % 5 === 4 ? `new ${value}` : value))
        yield* fill(values)
        yield* start()
        yield* finish(values.length)
        expect(runs.map(({ number, value }) => `${value} ${number}`).toSorted()).toEqual(
          values.map((value) => `${value} 1`).toSorted()
        )
        expect(runsOf("new").filter(({ process }) => process !== 0)).toEqual([])
      },
      twoServers,
      (process) => (process === 0 ? handle : older)
    )
  })
})

/** Fails in the first delivery of each value that begins with `retried`. */
const failOnce: Handler = (delivery) =>
  delivery.value.startsWith("retried") && delivery.number === 1 ? Effect.fail("failed") : work(delivery)

describe("while a backlog keeps all workers busy", () => {
  const backlog = numbers(300)
  const [delayMillis, backoffMillis] = [80, 40]

  /** What is due goes before the backlog: a job by its priority, and the others by their position. */
  const cases = {
    items: [items, items.make({ value: Schema.String, redeliverAfter: backoffMillis }), "offer"],
    tuples: [tuples, tuples.make({ value: Schema.String, redeliverAfter: backoffMillis }), undefined],
    jobs: [jobs, DJobs.make(name, { value: Schema.String, retry: Schedule.spaced(backoffMillis) }), "add"]
  } as const

  it.each(Object.entries(cases))("%s that are delayed or retried run when they are due", (_, [kind, handle, add]) =>
    onStage(kind, handle, function* ({ fill, finish, now, runs, runsOf, start }) {
      const urgent = (value: string, delay?: number) =>
        kind === jobs ? handle.add(value, { delay, priority: -1 }) : handle.offer(value, { delay })
      const [delayed, retried] = [numbers(add === undefined ? 0 : 4, "delayed"), numbers(4, "retried")]
      const dueMillis = now() + delayMillis
      yield* fill(delayed, (value) => urgent(value, delayMillis))
      yield* fill(retried, kind === jobs ? (value) => urgent(value) : undefined)
      yield* fill(backlog)
      yield* start(failOnce)
      yield* finish(backlog.length + delayed.length + 2 * retried.length)
      const due = [
        ...runsOf("delayed").map((run) => ({ run, millis: dueMillis })),
        ...retried.map(runsOf).map(([first, run]) => ({ run: run!, millis: first!.end + backoffMillis }))
      ]
      for (const { millis, run } of due) {
        expect(run.start, run.value).toBeGreaterThanOrEqual(millis - 1)
        const before = runs.filter(({ start }) => start > millis && start < run.start)
        expect(before.length, `runs that overtook ${run.value}`).toBeLessThanOrEqual(5 * slots)
        expect(runs.length - runs.indexOf(run), `runs after ${run.value}`).toBeGreaterThan(slots)
      }
    })
  )

  const ordered = {
    "a priority queue": [items, DPriorityQueue.make(name, { value: Schema.String })],
    "a job queue": [jobs, DJobs.make(name, { value: Schema.String })]
  } as const

  it.each(Object.entries(ordered))("%s hands out by priority", (_, [kind, handle]) =>
    onStage(kind, handle, function* ({ fill, finish, runs, runsOf, start, untilStarted }) {
      const [values, urgent] = [numbers(150), numbers(4, "urgent")]
      const put = (value: string, priority: number): Step =>
        "add" in handle ? handle.add(value, { priority }) : handle.offer(value, { priority })
      yield* fill(values, (value, i) => put(value, i % 3))
      yield* start()
      yield* untilStarted(60)
      yield* fill(urgent, (value) => put(value, -1))
      const started = runs.length
      yield* finish(values.length + urgent.length)
      const order = values.toSorted((a, b) => (Number(a) % 3) - (Number(b) % 3))
      const others = runs.filter((run) => !urgent.includes(run.value))
      expect(maxOvertaken(others, order)).toBeLessThanOrEqual(slots)
      for (const run of runsOf("urgent")) expect(runs.indexOf(run) - started).toBeLessThanOrEqual(slots + urgent.length)
    })
  )
})

describe("a job queue with a backlog", () => {
  const plain = DJobs.make(name, { value: Schema.String })
  const rateLimit = { max: 20, per: 200 }
  /** A rate limit counts a job at its take, and its handler starts up to this many milliseconds later. */
  const startMillis = 40

  it("runs the jobs of a group in order, and no more than its concurrency", () =>
    onStage(jobs, plain, function* ({ fill, finish, runsOf, start }) {
      const groups = { a: 1, b: 1, c: 3 }
      const values = numbers(120).map((n, i) => `${"abcc--"[i % 6]}${n}`)
      yield* fill(values, (value) => {
        const concurrency = groups[value[0] as "a"] as number | undefined
        return plain.add(value, { group: concurrency === undefined ? undefined : { key: value[0]!, concurrency } })
      })
      yield* start()
      yield* finish(values.length)
      expect(Object.keys(groups).map((key) => peakOf(runsOf(key)))).toEqual(Object.values(groups))
      for (const key of ["a", "b"])
        expect(runsOf(key).map(({ value }) => value)).toEqual(values.filter((value) => value.startsWith(key)))
    }))

  it("keeps the rate limit of a group", () =>
    onStage(jobs, plain, function* ({ fill, finish, runsOf, start }) {
      const values = numbers(120).map((n, i) => `${i % 2 === 0 ? "limited" : ""}${n}`)
      const group = { key: "limited", concurrency: slots, rateLimit }
      yield* fill(values, (value, i) => plain.add(value, { group: i % 2 === 0 ? group : undefined }))
      yield* start()
      yield* finish(values.length)
      expect(maxStartsIn(runsOf("limited"), rateLimit.per - startMillis)).toBeLessThanOrEqual(rateLimit.max)
    }))

  const limits = {
    rateLimit: (runs: ReadonlyArray<Run>) =>
      expect(maxStartsIn(runs, rateLimit.per - startMillis)).toBeLessThanOrEqual(rateLimit.max),
    maxActive: (runs: ReadonlyArray<Run>) => expect(peakOf(runs)).toBeLessThanOrEqual(5)
  }

  describe.each(Object.entries(limits))("keeps its %s", (option, check) => {
    const limit = option === "rateLimit" ? { rateLimit } : { maxActive: 5 }
    /** Runs for longer than a take, so that the runs of surplus takes would overlap. */
    const slow: Handler = (delivery) => Effect.delay(work(delivery), 20)

    it("from `make`", () =>
      onStage(jobs, DJobs.make(name, { value: Schema.String, ...limit }), function* ({ fill, finish, runs, start }) {
        yield* fill(numbers(100))
        yield* start(slow)
        // One worker may keep all that `maxActive` allows.
        yield* finish(100, option !== "maxActive")
        check(runs)
      }))

    it("from `setLimits`, while the workers compete", () =>
      onStage(jobs, plain, function* ({ fill, finish, local, runs, start, untilStarted }) {
        yield* fill(numbers(180))
        yield* start(slow)
        yield* untilStarted(80)
        yield* local(plain.setLimits(limit))
        // Each slot may have taken a job before the limit.
        const unlimited = runs.length + slots
        yield* finish(180)
        check(runs.slice(unlimited))
      }))
  })

  it("starts no job while it is paused, and loses none", () =>
    onStage(jobs, plain, function* ({ fill, finish, local, runs, start, untilStarted }) {
      yield* fill(numbers(240))
      yield* start()
      for (const count of [50, 110, 170]) {
        yield* untilStarted(count)
        yield* local(plain.pause)
        const started = runs.length
        yield* Effect.sleep("1 second")
        expect(runs.length - started).toBeLessThanOrEqual(slots)
        expect(yield* local(plain.counts)).toMatchObject({ active: 0, waiting: 240 - runs.length })
        yield* local(plain.resume)
      }
      yield* finish(240)
      expect(runs.filter(({ number }) => number > 1)).toEqual([])
    }))

  it("makes a job dead that has missed its deadline behind the others, or has run into its timeout", () =>
    onStage(jobs, plain, function* ({ fill, finish, local, runsOf, start }) {
      const values = numbers(200).map((n, i) => `${i % 40 === 39 ? "slow" : i > 100 && i % 4 === 0 ? "late" : ""}${n}`)
      const optionsOf = (value: string) =>
        value.startsWith("late") ? { startWithin: 40 } : { startWithin: 60_000, timeout: 500, maxAttempts: 1 }
      yield* fill(values, (value) => plain.add(value, { id: value, ...optionsOf(value) }))
      yield* start((delivery) => (delivery.value.startsWith("slow") ? Effect.never : work(delivery)))
      yield* finish(values.filter((value) => !value.startsWith("late")).length)
      expect(runsOf("late")).toEqual([])
      const dead: Array<{ id: string }> = yield* local(plain.list("dead", { limit: 200 }))
      expect(dead.map(({ id }) => id).toSorted()).toEqual(values.filter((value) => /^\D/.test(value)).toSorted())
    }))
})
