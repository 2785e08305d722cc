/**
 * A job's retry Schedule must decide alike wherever its handler runs. Each place plays the same situations as a worker
 * on the store, and must get the same backoffs. The wall clock of each client is wrong.
 */
import { Cause, Effect, type Exit, Queue, Schedule, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, StoreError } from "@weft/domain"
import { Api } from "@weft/server"
import { leaseSchemas } from "../../packages/server/src/collections/leases/exchanges.ts"
import type { Step } from "../outages/table.ts"
import {
  BadUrl,
  badUrl,
  Declared,
  once,
  Patience,
  situations,
  thrice,
  unavailable,
  unlessBadUrl,
  when
} from "./retrySituations.ts"
import { inThreads, type JobHandler } from "./simulatedThreads.ts"
import { Site } from "./Site.ts"

const queueWith = (retry?: Schedule.Schedule<unknown> | ((value: string) => Schedule.Schedule<unknown>)) =>
  DJobs.make("work", { value: Schema.String, error: Declared, result: Schema.Int, retry })

/** `work` is a local or a remote handle of `queue`. */
type Way = (work: any, handler: JobHandler, queue: unknown) => Step

const ways = {
  worker: (work, handler) => work.worker(handler),
  batchWorker: (work, handler) =>
    work.batchWorker(([job]: any) => Effect.map(Effect.exit(handler(job.value, job.run)), Array.of), { size: 1 }),
  process: (work, handler) => Effect.forever(Effect.exit(work.process(handler))),
  thread: (work, handler, queue) => Effect.flatMap(inThreads(queue, handler), work.worker)
} satisfies Record<string, Way>

const places = (["local", "remote"] as const).flatMap((side) =>
  (Object.keys(ways) as Array<keyof typeof ways>).map((way) => ({ side, way }))
)

const siteOf = (side: "local" | "remote", queue: unknown) => new Site({ kind: "jobs", way: "process", side }, {}, queue)

/** Adds a job, waits until it is dead, and returns its backoffs in seconds. */
const backoffsOf = (site: Site, value: string, options?: DJobs.AddOptions) =>
  Effect.flatMap(site.run<string>(site.work.add(value, options)), (id) => untilDead(site, id))

const untilDead = Effect.fnUntraced(function* (site: Site, id: string) {
  yield* Effect.timeout(Effect.flip(site.run(site.work.awaitResult(id))), "1 minute")
  const failures = yield* site.run<ReadonlyArray<DJobs.Failure<unknown>>>(site.work.failures(id))
  const all = failures.toSorted((a, b) => a.startedMillis - b.startedMillis)
  return all.slice(1).map(({ startedMillis }, i) => Math.round(Math.abs(startedMillis - all[i]!.finishedMillis) / 1000))
})

const warningsOf = (site: Site) => site.logs.filter((line) => line.includes("`retry` has asked"))

describe.each(places)("$side, $way", ({ side, way }) => {
  /** Only the worker's declaration has `retry`. */
  const play = <A>(queue: unknown, handler: JobHandler, script: (site: Site) => Effect.Effect<A, unknown>) => {
    const site = siteOf(side, queueWith())
    const start = Effect.sync(() => {
      const program = ({ work }: any) => Effect.provideService(ways[way](work, handler, queue), Patience, 5_000)
      site.start(program, queue).host.aheadMillis = side === "remote" ? -3_604_000 : 0
    })
    return site.play(Effect.andThen(start, () => script(site)))
  }

  it("each Schedule gives the backoffs that it gives on a store", () =>
    play(
      queueWith((name) => situations[name]!.retry),
      (name, { attempts }) => situations[name]!.handle(attempts),
      Effect.fnUntraced(function* (site) {
        yield* Effect.sleep(60_000 - ((yield* Effect.clockWith((clock) => clock.currentTimeMillis)) % 60_000))
        for (const [name, { backoffs, options }] of Object.entries(situations))
          expect([name, yield* backoffsOf(site, name, options)]).toEqual([name, backoffs])
        expect(warningsOf(site)).toEqual([])
      })
    ))

  it("the Schedule steps once for each failure but the last of maxAttempts, and anew after `retry`", () => {
    const steps: Array<number> = []
    const retry = Schedule.tap(thrice, ({ attempt }) => Effect.sync(() => steps.push(attempt)))
    return play(
      queueWith(retry),
      unavailable,
      Effect.fnUntraced(function* (site) {
        yield* backoffsOf(site, "a", { id: "a", maxAttempts: 3 })
        yield* site.run(site.work.retryAll("dead"))
        expect([(yield* untilDead(site, "a")).slice(-2), steps]).toEqual([
          [1, 2],
          [1, 2, 1, 2]
        ])
      })
    )
  })

  it("a cancel beats a slow Schedule", () =>
    play(
      queueWith(once(() => Effect.delay(Effect.succeed(0), "20 seconds"))),
      unavailable,
      Effect.fnUntraced(function* (site) {
        yield* site.run(site.work.add("a", { id: "a" }))
        yield* Effect.delay(site.run(site.work.cancel("a")), "1 second")
        expect(yield* Effect.flip(site.run(site.work.awaitResult("a")))).toMatchObject({ state: "cancelled" })
      })
    ))

  // A thread encodes the result itself, so its error is that of the Schema.
  if (way !== "thread") {
    it("the Schedule gets the `StoreError` of a refused result", () =>
      play(
        queueWith(once((error) => Effect.succeed(error instanceof StoreError ? 3_000 : 0))),
        () => Effect.succeed(0.5),
        (site) => Effect.map(backoffsOf(site, "a"), (backoffs) => expect(backoffs).toEqual([3]))
      ))
  }
})

const onSite = (side: "local" | "remote", queue: unknown, script: (site: Site) => Generator<any, void, any>) => {
  const site = siteOf(side, queue)
  return site.play(Effect.gen(() => script(site)) as Effect.Effect<void>)
}

describe.each(["local", "remote"] as const)("%s", (side) => {
  it("two workers replay the steps that they have missed, also after a `retry`", () =>
    onSite(
      side,
      queueWith(Schedule.upTo(Schedule.exponential("1 second"), { duration: "5 seconds" })),
      function* (site) {
        const turns = [yield* Queue.unbounded<void>(), yield* Queue.unbounded<void>()]
        const ended = yield* Queue.unbounded<unknown>()
        for (const turn of turns) {
          const next = (work: any) =>
            Effect.flatMap(Effect.exit(work.process(unavailable)), (exit) => Queue.offer(ended, exit))
          site.start(({ work }) => Effect.forever(Effect.andThen(Queue.take(turn), next(work))))
        }
        const fail = (...workers: Array<number>) =>
          Effect.forEach(workers, (i) => Effect.andThen(Queue.offer(turns[i]!, undefined), Queue.take(ended)))
        yield* site.run(site.work.add("a", { id: "a" }))
        yield* fail(0)
        // The state that the first worker has of the job is then too old to continue.
        yield* Effect.delay(site.run(site.work.cancel("a")), "10 seconds")
        yield* site.run(site.work.retry("a"))
        yield* Effect.timeout(fail(1, 1, 0, 0), "1 minute")
        expect((yield* untilDead(site, "a")).slice(1)).toEqual([1, 2, 4])
      }
    ))

  it.each([
    ["has no `retry`", queueWith(), (run: any) => run],
    [
      "gets a run that no worker has made",
      queueWith(unlessBadUrl),
      (run: any) => Object.fromEntries(Object.entries(run))
    ]
  ])("if a thread %s, its worker decides on a copy, and warns once", (_, declared, runOf) =>
    onSite(side, queueWith(unlessBadUrl), function* (site) {
      site.start(({ work }) =>
        Effect.flatMap(inThreads(declared, badUrl), (inThread) =>
          work.worker((value: string, run: unknown) => inThread(value, runOf(run)))
        )
      )
      expect([yield* backoffsOf(site, "a"), warningsOf(site).length]).toEqual([[1, 2, 4], 1])
    })
  )

  it("a thread's decision holds only for its own run and error", () =>
    onSite(side, queueWith(unlessBadUrl), function* (site) {
      const fails: JobHandler = (value) => (value === "bad" ? badUrl() : unavailable())
      const handlers = (inThread: JobHandler): Record<string, JobHandler> => {
        let saved: Exit.Exit<unknown, unknown> | undefined
        return {
          saves: (_, run) => Effect.flatMap(Effect.exit(inThread("bad", run)), (exit) => (saved = exit)),
          repeats: () => saved!,
          callsTwice: (_, run) => Effect.andThen(Effect.exit(inThread("busy", run)), inThread("bad", run)),
          addsError: (_, run) =>
            Effect.catchCause(inThread("bad", run), (cause) =>
              Effect.failCause(Cause.combine(Cause.fail("another error"), cause))
            )
        }
      }
      site.start(({ work }) =>
        Effect.flatMap(Effect.map(inThreads(site.work, fails), handlers), (all) =>
          work.worker((name: string, run: unknown) => all[name]!(name, run))
        )
      )
      const all = yield* Effect.forEach(["saves", "repeats", "callsTwice", "addsError"], (name) =>
        backoffsOf(site, name)
      )
      expect(all).toEqual([[], [1, 2, 4], [], [1, 2, 4]])
    }))
})

describe("a client", () => {
  it("uses the `retry` of `Api.jobs`, and beats the server's", () =>
    onSite("remote", queueWith(Schedule.recurs(0)), function* (site) {
      const declared = Api.jobs("work", { value: Schema.String, retry: when(({ status }) => status === 503) })
      site.start(({ work }) => work.worker(unavailable), declared)
      expect(yield* backoffsOf(site, "a")).toEqual([1, 2, 4])
    }))

  it.each<[string, () => Step, Schedule.Schedule<unknown>, number]>([
    ["a class", badUrl, unlessBadUrl, 1],
    ["a constructor", badUrl, when((error) => error.constructor !== BadUrl), 1],
    ["a field", unavailable, when(({ status }) => status !== 404), 1],
    ["whether it has a field", unavailable, when((error) => !("status" in error)), 1],
    ["a field of a plain object", () => Effect.fail({ status: 404 }), when(({ status }) => status !== 404), 1],
    ["a tag and a message", unavailable, when(({ _tag, message }) => _tag === "Http" && message !== "no"), 0],
    ["a declared class", () => new Declared(), when((error) => error instanceof Declared), 0],
    ["nothing", unavailable, thrice, 0]
  ])("without `retry` lets the server decide, whose Schedule asks for %s", (_, handler, retry, warnings) =>
    onSite("remote", queueWith(retry), function* (site) {
      site.start(({ work }) => work.worker(handler), queueWith())
      expect([yield* backoffsOf(site, "a"), warningsOf(site).length]).toEqual([[1, 2, 4], warnings])
    })
  )

  it("takes no further job into a slot whose Schedule hangs, and interrupts that Schedule at its stop", () => {
    let isInterrupted = false
    const hang = Effect.onInterrupt(Effect.never, () => Effect.sync(() => (isInterrupted = true)))
    return onSite("remote", queueWith(once(() => hang)), function* (site) {
      yield* site.put("a", "b")
      const worker = site.start(({ work }) => work.worker(unavailable))
      expect(yield* Effect.delay(site.run(site.work.counts), "5 seconds")).toMatchObject({ active: 1, waiting: 1 })
      yield* Effect.timeout(worker.stop, "30 seconds")
      expect(isInterrupted).toBe(true)
    })
  })

  it("steps once for each failure, although the responses to its failures are lost", () => {
    let [steps, loseResponse] = [0, () => {}]
    const retry = Schedule.tap(thrice, () => Effect.sync(() => [steps++, loseResponse()]))
    return onSite("remote", queueWith(retry), function* (site) {
      const { host } = site.start(({ work }) => work.worker(unavailable))
      loseResponse = () => {
        const heal = site.network.partition((from) => from === "server")
        const reconnect = Effect.sync(() => [site.network.cut(host), heal()])
        host.start(Effect.delay(reconnect, 100))
      }
      expect([yield* backoffsOf(site, "a"), steps]).toEqual([[1, 2, 4], 3])
    })
  })

  it("can send only a backoff that is finite and not negative", () => {
    const isEnd = Schema.is(leaseSchemas(Schema.Null, Schema.Null).end)
    const failed = { _tag: "Failed", message: "", failure: { message: "", cause: "" } }
    const all = [0, 1.5, "dead", -1, Number.NaN, Number.POSITIVE_INFINITY, null, "5"]
    expect(all.filter((decision) => isEnd({ ...failed, decision }))).toEqual([0, 1.5, "dead"])
  })
})
