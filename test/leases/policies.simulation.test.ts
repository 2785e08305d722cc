/** The `retry` and `onDead` of a worker must behave alike for each kind of work, on a store and in a typed client. */
import { Context, Data, Effect, Schedule, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DCounter, DJobs, DTopic, Migrations, Partitions } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { storeError } from "@weft/domain/internal/errors"
import { CommitUnknown } from "@weft/domain/StoreError"
import * as Sim from "@weft/domain/testing/Sim"
import type { Step } from "../outages/table.ts"
import { inThreads } from "./simulatedThreads.ts"
import { endSessions, note } from "./rows.ts"
import { type Column, type Options, paid, Site } from "./Site.ts"

class Http extends Data.TaggedError("Http")<{ readonly status: number }> {}
class Policy extends Context.Service<Policy, { readonly seconds: number }>()("Policy") {}

const news = DTopic.make("work", { value: Schema.String })
const subscribed = (topic: any) => topic.subscribe("mail", { from: "start" }) as Effect.Effect<any>
const fail = (status = 503) => Effect.fail(new Http({ status }))
const spaced = (seconds: number, times: number) => Schedule.upTo(Schedule.spaced(seconds * 1000), { times })
const ifServerError = (self: Schedule.Schedule<unknown>) =>
  Schedule.while(self, ({ input }: any) => input.status >= 500)

type Way = "items" | "tuples" | "jobs" | "batches" | "messages"
type Handler = (value: string, number: number) => Step

/** Returns the text in a value, a tuple or a message. */
const textOf = (work: any): string => (typeof work === "string" ? work : (work.value ?? work[0]))

class Stage {
  readonly site: Site
  readonly way: Way
  /** When each call of a handler began, in seconds. */
  readonly times: Array<number> = []
  readonly deaths: Array<string> = []

  constructor(way: Way, side: Column["side"], options: Options = {}, work = way === "messages" ? news : undefined) {
    const kind = way === "items" || way === "tuples" ? way : "jobs"
    this.site = new Site({ kind, way: "process", side }, options, work)
    this.way = way
  }

  readonly onDead = (work: unknown, { attempts, deliveries = attempts, failure }: any) =>
    Effect.map(Policy, () => this.deaths.push(`${textOf(work)} ${deliveries} ${failure}`))

  get backoffs(): Array<number> {
    return this.times.slice(1).map((time, i) => Math.round(time - this.times[i]!))
  }

  put(value: string) {
    return this.way === "messages" ? this.site.run(news.publish(value)) : this.site.put(value)
  }

  countDead() {
    const { kind, work } = this.site
    const all =
      this.way === "messages" ? Effect.flatMap(subscribed(work), (it) => it.deadLetters()) : kind.deadLetters(work)
    return Effect.map(this.site.run<any>(all as Step), ({ length }) => length)
  }

  /** Starts a process whose worker has the service `Policy`. */
  start(handler: Handler, options: object | ((worker: any) => object)) {
    const timed: Handler = (...args) => note(this.times, this.site.seconds, handler(...args))
    return this.site.start((worker) => {
      const given = typeof options === "function" ? options(worker) : options
      return Effect.provideService(this.worker(worker.work, timed, given), Policy, { seconds: 3 })
    })
  }

  private worker(work: any, handler: Handler, options: object): Step {
    if (this.way === "messages") {
      return Effect.flatMap(subscribed(work), ({ worker }): Step =>
        worker(({ value }: any, { deliveries }: any) => handler(value, deliveries), options)
      )
    }
    if (this.way !== "batches") return this.site.kind.worker(work, (it) => handler(it.value, it.number), options)
    const each = ([{ run, value }]: any) => Effect.map(Effect.exit(handler(value, run.attempts)), Array.of)
    return work.batchWorker(each, { size: 1, ...options })
  }

  play(body: (stage: Stage) => Generator<any, void, any>) {
    return this.site.play(Effect.gen(() => body(this)) as Effect.Effect<void>)
  }
}

const places = (["items", "tuples", "jobs", "batches", "messages"] as const).flatMap((way) =>
  (["local", "remote", "LocalTupleSpace"] as const)
    .filter((side) => side !== "LocalTupleSpace" || way === "tuples")
    .map((side) => ({ way, side }))
)

describe.each(places)("$way, $side", ({ side, way }) => {
  const [isJob, isItem] = [way === "jobs" || way === "batches", way === "items" || way === "tuples"]
  const test = (name: string, body: Parameters<Stage["play"]>[0], applies = true, options?: Options) => {
    if (applies) it(name, () => new Stage(way, side, options).play(body))
  }

  test("`retry` gets the value, the error and the services, and `onDead` follows its end", function* (stage) {
    const retry = (work: unknown) =>
      Effect.map(Policy, ({ seconds }) => ifServerError(spaced(seconds, textOf(work) === "a" ? 2 : 9)))
    stage.start((value, n) => fail(value === "b" && n === 2 ? 404 : 503), { retry, onDead: stage.onDead })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
    expect([stage.backoffs, stage.deaths]).toEqual([[3, 3], ['a 3 Http: {"status":503}']])
    yield* Effect.andThen(stage.put("b"), Effect.sleep("20 seconds"))
    expect([stage.deaths.slice(1), yield* stage.countDead()]).toEqual([['b 2 Http: {"status":404}'], 2])
  })

  test("a Schedule steps once for each failure, with its services, and beyond the default limit", function* (stage) {
    let steps = 0
    const retry = Schedule.tap(spaced(0.1, 38), () => Effect.map(Policy, () => steps++))
    stage.start(() => fail(), { retry })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
    expect([stage.times.length, steps, yield* stage.countDead()]).toEqual([39, 38, 1])
  })

  test("the next worker continues the count and the elapsed time", function* (stage) {
    const options = { retry: Schedule.while(Schedule.spaced("4 seconds"), ({ elapsed }) => elapsed < 10_000) }
    const first = stage.start(() => fail(), options)
    yield* Effect.andThen(stage.put("a"), Effect.delay(first.stop, "6 seconds"))
    stage.start(() => fail(), options)
    yield* Effect.sleep("30 seconds")
    expect([stage.backoffs, yield* stage.countDead()]).toEqual([[4, 4, 4], 1])
  })

  test("a defect advances a Schedule that does not look at it", function* (stage) {
    stage.start(() => Effect.die("a bug"), { retry: spaced(3, 1), onDead: stage.onDead })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
    expect([stage.backoffs, stage.deaths]).toEqual([[3], ["a 2 a bug"]])
  })

  test("a handler that interrupts itself has failed", function* (stage) {
    stage.start(() => Effect.interrupt, { retry: spaced(3, 1), onDead: stage.onDead })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
    expect([stage.backoffs, stage.deaths.length]).toEqual([[3], 1])
  })

  test("a Schedule that reads the error leaves a defect to the collection, if that has a policy", function* (stage) {
    stage.start((_, n) => (n === 1 ? Effect.die(new Error("a bug")) : fail()), { retry: ifServerError(spaced(3, 2)) })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
    expect([stage.backoffs, yield* stage.countDead()]).toEqual([way === "messages" ? [] : [1, 3], 1])
    expect(stage.site.logs.filter((line) => line.includes("schedule"))).toEqual([])
  })

  test("a Schedule that fails kills no work", function* (stage) {
    const retry = Schedule.while(Schedule.forever, () => Effect.fail("no setting"))
    stage.start((_, n) => (n === 1 ? fail() : Effect.void), { retry })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("5 seconds"))
    expect([stage.times.length, yield* stage.countDead()]).toEqual([2, 0])
    expect(stage.site.logs).toContainEqual(expect.stringContaining("the retry schedule of a worker failed"))
  })

  test("a stop costs no retry", function* (stage) {
    const first = stage.start(() => Effect.never, { retry: spaced(0, 0), onDead: stage.onDead, grace: 0 })
    yield* Effect.andThen(stage.put("a"), Effect.delay(first.stop, "1 second"))
    expect([stage.deaths, yield* stage.countDead()]).toEqual([[], 0])
  })

  test(
    "a crash uses up no retry, even beyond the default limit",
    function* (stage) {
      const options = { retry: spaced(0.1, 37) }
      const { host } = stage.start((_, n) => (n < 37 ? fail() : Effect.never), options)
      yield* Effect.andThen(stage.put("a"), Effect.sleep("15 seconds"))
      host.pause()
      yield* stage.site.run(endSessions)
      stage.start(() => fail(), options)
      yield* Effect.sleep(isItem ? "60 seconds" : "20 seconds")
      if (isItem) yield* Effect.andThen(stage.site.run(stage.site.work.retryDelayed()), Effect.sleep("2 seconds"))
      expect([stage.times.length, yield* stage.countDead()]).toEqual([39, 1])
    },
    side !== "LocalTupleSpace"
  )

  test("`onDead` runs again after a failure, whose writes a store undoes", function* (stage) {
    let calls = 0
    stage.start(
      () => fail(),
      (worker) => ({
        retry: spaced(0, 0),
        onDead: () => Effect.andThen(worker.paid.add(1), () => (++calls < 3 ? Effect.fail("down") : Effect.void))
      })
    )
    yield* Effect.andThen(stage.put("a"), Effect.sleep("40 seconds"))
    const expected = { calls: 3, runs: 1, dead: 1, paid: side === "local" ? 1 : 3 }
    expect({
      calls,
      runs: stage.times.length,
      dead: yield* stage.countDead(),
      paid: yield* stage.site.run(paid.get)
    }).toEqual(expected)
  })

  test("an `onDead` that hangs still leaves a dead letter", function* (stage) {
    stage.start(() => fail(), { retry: spaced(0, 0), onDead: () => Effect.never })
    yield* Effect.andThen(stage.put("a"), Effect.sleep("50 seconds"))
    expect([stage.times.length, yield* stage.countDead()]).toEqual([1, 1])
    expect(stage.site.logs).toContainEqual(expect.stringContaining("`onDead` failed"))
  })

  test(
    "`onDead` alone follows the collection's policy",
    function* (stage) {
      stage.start(() => fail(), { onDead: stage.onDead })
      yield* Effect.andThen(stage.put("a"), Effect.sleep("10 seconds"))
      expect(stage.deaths).toEqual([`a ${isJob ? 2 : 36} Http: {"status":503}`])
    },
    way !== "messages",
    isJob ? { maxDeliveries: 2 } : { redeliverAfter: 0 }
  )

  test(
    "a `maxDeliveries` that is set limits `retry`, and the `retry` of a job queue does not",
    function* (stage) {
      stage.start(() => fail(), { retry: spaced(3, 3), onDead: stage.onDead })
      yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
      expect([stage.backoffs, stage.deaths.length]).toEqual([isJob ? [3, 3, 3] : [3], 1])
    },
    way !== "messages",
    { maxDeliveries: 2 }
  )

  test(
    "work that is acknowledged before its handler fails is not dead",
    function* ({ deaths, onDead, site }) {
      site.start(({ work }) => {
        const worker = site.kind.worker(work, ({ done }) => Effect.andThen(done, fail()), {
          retry: spaced(0, 0),
          onDead
        })
        return Effect.provideService(worker, Policy, { seconds: 0 })
      })
      yield* Effect.andThen(site.put("a"), Effect.sleep("5 seconds"))
      expect(deaths).toEqual([])
    },
    isItem || way === "jobs"
  )

  test(
    "a retry without a backoff comes before the backlog",
    function* (stage) {
      const seen: Array<string> = []
      yield* stage.site.put(...Array.from({ length: 200 }, (_, i) => (i === 150 ? "b" : "a")))
      stage.start((value, n) => note(seen, value, value === "b" && n === 1 ? fail() : Effect.void), {
        retry: spaced(0, 1)
      })
      yield* Effect.sleep("5 seconds")
      expect(seen.slice(149, 153)).toEqual(["a", "b", "b", "a"])
    },
    way === "items"
  )

  test(
    "`onDead` writes once if the reply to its commit is lost",
    function* ({ site }) {
      const lost = storeError(new CommitUnknown({ message: "The reply was lost.", client: "", sequence: 0 }))
      let calls = 0
      const loseReply = Effect.sync(() => {
        if (calls++ === 0)
          site.afterCommit = Effect.suspend(() => (site.afterCommit = Effect.void) && Effect.fail(lost))
      })
      site.start(({ work }) =>
        site.kind.worker(work, () => fail(), {
          retry: spaced(0, 0),
          onDead: () => Effect.andThen(paid.add(1), loseReply)
        })
      )
      yield* Effect.andThen(site.put("a"), Effect.sleep("20 seconds"))
      expect(yield* site.run(paid.get)).toBe(1)
    },
    side === "local" && isItem
  )

  test(
    "work that a reset has removed is not dead",
    function* (stage) {
      stage.start(() => Effect.delay(fail(), "2 seconds"), { retry: spaced(0, 0), onDead: () => paid.add(1) })
      yield* Effect.andThen(stage.put("a"), Effect.delay(stage.site.run(Migrations.reset()), "1 second"))
      yield* Effect.sleep("5 seconds")
      expect([stage.times.length, yield* stage.site.run(paid.get)]).toEqual([1, 0])
    },
    side === "local" && isItem
  )

  test("an invalid option stops the worker", function* (stage) {
    for (const options of [{ retry: { times: 3 } }, { onDead: "log" }])
      expect(yield* stage.start(() => Effect.void, options).outcome()).toContain("InvalidInput")
  })
})

describe.each(["local", "remote"] as const)("a worker of jobs, %s", (side) => {
  const onQueue = (options: object, body: Parameters<Stage["play"]>[0]) =>
    new Stage("jobs", side, {}, DJobs.make("work", { value: Schema.String, ...options }) as never).play(body)

  it("runs `onDead` for a job that has died in a crash, or while no worker ran", () =>
    onQueue({}, function* (stage) {
      const { site } = stage
      const { host } = stage.start(() => Effect.never, { onDead: stage.onDead })
      yield* Effect.andThen(site.run(site.work.add("a", { maxAttempts: 1 })), Effect.sleep("1 second"))
      host.pause()
      yield* site.run(endSessions)
      stage.start(() => Effect.void, { onDead: stage.onDead })
      yield* Effect.sleep("60 seconds")
      expect(stage.deaths).toEqual([expect.stringMatching(/^a 1 .*heartbeat/)])
    }))

  it("runs `onDead` for the first job of its queue", () =>
    onQueue({}, function* (stage) {
      yield* stage.put("a")
      stage.start(() => fail(), { retry: spaced(0, 0), onDead: stage.onDead })
      yield* Effect.sleep("60 seconds")
      expect(stage.deaths).toHaveLength(1)
    }))

  it("has the only `onDead`: it replaces the queue's, and a server that has one refuses it", () =>
    onQueue({ onDead: () => paid.add(1) }, function* (stage) {
      const worker = stage.start(() => fail(), { retry: spaced(0, 0), onDead: stage.onDead })
      const outcome = yield* Effect.andThen(stage.put("a"), worker.outcome())
      const expected = side === "local" ? ["waits", 1, 0] : [expect.stringContaining("InvalidInput"), 0, 0]
      expect([outcome, stage.deaths.length, yield* stage.site.run(paid.get)]).toEqual(expected)
    }))

  it.each<[string, () => Step]>([
    ["a timeout", () => Effect.never],
    ["a refused result", () => Effect.succeed(0.5)]
  ])("leaves %s to the queue if its Schedule reads the error", (_, handler) =>
    onQueue({ timeout: 100, result: Schema.Int, retry: spaced(5, 1) }, function* (stage) {
      stage.start(handler, { retry: ifServerError(spaced(1, 9)) })
      yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
      expect(stage.backoffs).toEqual([5])
    })
  )

  it("obeys the `maxAttempts` of a job", () =>
    onQueue({}, function* (stage) {
      stage.start(() => fail(), { retry: spaced(3, 9) })
      yield* Effect.andThen(stage.site.run(stage.site.work.add("a", { maxAttempts: 2 })), Effect.sleep("20 seconds"))
      expect([stage.backoffs, yield* stage.countDead()]).toEqual([[3], 1])
    }))

  it("decides on the typed error of a thread, instead of the queue's `retry` there", () => {
    const error = Schema.Struct({ status: Schema.Int })
    return onQueue({ error, retry: spaced(0, 0) }, function* (stage) {
      const { site, times } = stage
      const handler = () => note(times, site.seconds, Effect.fail({ status: 503 }))
      site.start(({ work }) =>
        Effect.flatMap(inThreads(site.work, handler), (it): Step =>
          work.worker(it, { retry: ifServerError(spaced(3, 2)) })
        )
      )
      yield* Effect.andThen(stage.put("a"), Effect.sleep("20 seconds"))
      expect(stage.backoffs).toEqual([3, 3])
    })
  })
})

it("a worker of partitions runs its `retry` and `onDead` in the partition of each job", async () => {
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => MemoryBackend.layer() }) {}
  const [jobs, attempts] = [
    DJobs.make("work", { value: Schema.Int }),
    DCounter.make("attempts", { partitionBy: "local" })
  ]
  const worker = Shards.worker(jobs, () => fail(), {
    retry: (times) => Schedule.recurs(times),
    onDead: (_, job) => attempts.add(job.attempts)
  })
  const added = Effect.forEach([0, 1], (index) => Effect.provide(jobs.add(index + 1), Shards.at(index)))
  const program = added.pipe(
    Effect.andThen(Effect.timeoutOption(worker, "5 seconds")),
    Effect.andThen(Shards.all(attempts.get))
  )
  expect(await Sim.make().run(Effect.provide(program, Shards.layer))).toEqual([2, 3])
})
