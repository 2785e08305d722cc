/**
 * Pauses, holds, deadlines, rate limits and `maxActive` of a job queue apply to each way to run a job, both in a
 * process that has the store and in a typed client. In simulated time.
 */
import { Array, Effect, Exit, Fiber, Layer, Logger, Redacted, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { openProcess, remote } from "@weft/domain/test/FarStore"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import * as Collections from "../../src/Collections.ts"
import { OpenPort } from "../../src/serve/net/listen.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { layerConnection } from "../client/simulation/connection.ts"
import { Network } from "../client/simulation/Network.ts"
import { World } from "../client/simulation/World.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })

type Runner = Pick<DJobs.DJobs<number, unknown, any>, "batchWorker" | "process" | "worker">
type Handle = (runs: ReadonlyArray<{ readonly attempts: number }>) => Effect.Effect<void>

const inBatches = (options: DJobs.BatchOptions) => (queue: Runner, handle: Handle) =>
  queue.batchWorker(
    (batch) =>
      Effect.as(
        handle(batch.map(({ run }) => run)),
        batch.map(() => Exit.void)
      ),
    { grace: 0, ...options }
  )

const ways: Record<string, (queue: Runner, handle: Handle) => Effect.Effect<unknown, unknown, any>> = {
  process: (queue, handle) => Effect.forever(queue.process((_, run) => handle([run]))),
  worker: (queue, handle) => queue.worker((_, run) => handle([run]), { concurrency: 4, grace: 0 }),
  "a batch": inBatches({ size: 8 }),
  "a batch that waits": inBatches({ size: 8, wait: "5 seconds" })
}

/**
 * The state of a running worker. The rule under test sets how long each handler call takes. `starts` has the time of
 * each job's start.
 */
interface Work {
  callMillis: number
  readonly starts: Array<number>
}

type Rule = (work: Work) => Effect.Effect<void, unknown, any>

const add = (count: number, options?: DJobs.JobOptions) =>
  jobs.addMany(Array.makeBy(count, (value) => ({ ...options, value })))

const group = { key: "ada", concurrency: 8 }
const rateLimit = { max: 2, per: "1 second" } as const

/**
 * Checks that no job starts between `stop` and `resume`. The second job is added while the first job runs, or waits for
 * its batch.
 */
const ruleOfStop = (stop: Effect.Effect<unknown, unknown, any>, resume: typeof stop): Rule =>
  Effect.fnUntraced(function* (work) {
    work.callMillis = 2_000
    yield* Effect.replicateEffect(Effect.andThen(add(1, { group }), Effect.sleep(500)), 2)
    yield* stop
    const before = work.starts.length
    yield* Effect.sleep("8 seconds")
    expect(work.starts).toHaveLength(before)
    yield* Effect.andThen(resume, Effect.sleep("7 seconds"))
    expect(work.starts).toHaveLength(2)
  })

const ruleOfRateLimit = (begin: Effect.Effect<unknown, unknown, any>): Rule =>
  Effect.fnUntraced(function* (work) {
    work.callMillis = 2_500
    yield* Effect.andThen(begin, Effect.sleep("22 seconds"))
    expect(work.starts).toHaveLength(7)
    for (const [i, millis] of work.starts.slice(2).entries()) expect(millis - work.starts[i]!).toBeGreaterThan(850)
  })

/**
 * Checks that jobs don't wait for a batch to fill while other jobs are blocked behind them. Only the last jobs may
 * wait.
 */
const startsPromptly =
  (begin: Effect.Effect<unknown, unknown, any>): Rule =>
  (work) =>
    Effect.map(Effect.andThen(begin, Effect.sleep("7 seconds")), () => expect(work.starts).toHaveLength(12))

const rules: Record<string, Rule> = {
  "a pause": ruleOfStop(jobs.pause, jobs.resume),
  "a hold": ruleOfStop(jobs.hold("9 seconds"), Effect.void),
  "the pause of a group": ruleOfStop(jobs.group("ada").pause, jobs.group("ada").resume),
  "the hold of a group": ruleOfStop(jobs.group("ada").hold("9 seconds"), Effect.void),
  "a deadline": Effect.fnUntraced(function* (work) {
    work.callMillis = 6_000
    for (const _ of [1, 2]) yield* Effect.andThen(add(1, { startWithin: "2 seconds" }), Effect.sleep("2 seconds"))
    const inTime = work.starts.length
    yield* Effect.sleep("10 seconds")
    expect([inTime > 0, work.starts.length, (yield* jobs.counts).dead]).toEqual([true, inTime, 2 - inTime])
  }),
  "a rate limit": ruleOfRateLimit(Effect.andThen(jobs.setLimits({ rateLimit }), add(7))),
  "the rate limit of a group": ruleOfRateLimit(add(7, { group: { ...group, rateLimit } })),
  "the backlog of three groups": startsPromptly(Effect.forEach(["a", "b", "c"], (key) => add(4, { group: key }))),
  maxActive: startsPromptly(Effect.andThen(jobs.setLimits({ maxActive: 3 }), add(12)))
}

/** Starts a server, and returns the layer of a client. */
const connect = Effect.fnUntraced(function* (sim: Sim, store: Backend["Service"]) {
  const world = new World(sim, new Prng(1), yield* Effect.context<never>())
  const network = new Network(world, { delay: 0, loss: 0 })
  const server = StoreServer.layerWith({ jobs }, { token: Redacted.make(tokenOf("client")) })
  yield* Layer.build(Layer.provide(server, Store.layer(Layer.succeed(Backend, store)))).pipe(
    Effect.provideService(OpenPort, () => network.listen(world.addHost("server")))
  )
  const connection = layerConnection(network, world.addHost("client"), ["server"], () => {})
  return Layer.provide(Collections.layerRemote({ jobs }), connection)
})

describe.each(["process", "client"].flatMap((where) => Object.keys(ways).map((way) => [way, where])))(
  "%s in a %s",
  (way, where) => {
    it.each(Object.keys(rules))("respects %s", (rule) => {
      const sim = new Sim({ seed: 1 })
      const program = Effect.gen(function* () {
        const store = MemoryBackend.make()
        const { run } = yield* openProcess(remote(store))
        const work: Work = { callMillis: 0, starts: [] }
        const attempts = new Set<number>()
        const handle: Handle = (runs) => {
          work.starts.push(...runs.map(() => sim.elapsedMillis))
          for (const each of runs) attempts.add(each.attempts)
          return Effect.sleep(work.callMillis)
        }
        const worker =
          where === "client"
            ? Effect.provide(ways[way]!(Collections.remote({ jobs }).jobs, handle), yield* connect(sim, store))
            : run(ways[way]!(jobs, handle))
        yield* Effect.forkScoped(worker)
        yield* run(Effect.delay(rules[rule]!(work), "1 second"))
        expect([...attempts]).toEqual([1])
      })
      // The cast is right, because `run` and the client provide what the handles need.
      return sim.run(Effect.provide(Effect.scoped(program), Logger.layer([])) as Effect.Effect<void, unknown>)
    })
  }
)

it.each(["process", "client"])("a worker in a %s logs the jobs that delay its shutdown", (where) => {
  const [sim, logs] = [new Sim({ seed: 1 }), [] as Array<string>]
  const program = Effect.gen(function* () {
    const store = MemoryBackend.make()
    const { run } = yield* openProcess(remote(store))
    const handler = (seconds: number) => Effect.uninterruptible(Effect.sleep(seconds * 1_000))
    const worker =
      where === "client"
        ? Effect.provide(
            Collections.remote({ jobs }).jobs.worker(handler, { concurrency: 2 }),
            yield* connect(sim, store)
          )
        : run(jobs.worker(handler, { concurrency: 2 }))
    const stopWith = Effect.fnUntraced(function* (seconds: Record<string, number>) {
      yield* run(jobs.addMany(Object.entries(seconds).map(([id, value]) => ({ id, value }))))
      const fiber = yield* Effect.forkScoped(worker)
      yield* Effect.all([Effect.sleep("1 second"), Fiber.interrupt(fiber), run(jobs.removeAll("waiting"))])
      return logs.splice(0).filter((line) => line.includes("stopping"))
    })
    expect(yield* stopWith({ short: 14 })).toEqual([])
    expect(yield* stopWith({ short: 5, stuck: 20 })).toEqual([
      expect.stringMatching(/"jobs".* handlers of job "stuck"\. They were interrupted/)
    ])
  })
  const logger = Logger.make(({ message }) => void logs.push(String(message)))
  return sim.run(Effect.provide(Effect.scoped(program), Logger.layer([logger])) as Effect.Effect<void, unknown>)
})

it("if a client reuses the id of an expired job, a worker runs `onDead` for the old job, then the new job", () => {
  const [sim, log] = [new Sim({ seed: 1 }), [] as Array<string>]
  const note = (what: string) => (value: number) => Effect.sync(() => void log.push(`${what} ${value}`))
  const program = Effect.gen(function* () {
    const store = MemoryBackend.make()
    const { run } = yield* openProcess(remote(store))
    const add = (value: number) => Collections.remote({ jobs }).jobs.add(value, { id: "a", startWithin: "2 seconds" })
    yield* run(jobs.pause)
    yield* Effect.forkScoped(run(DJobs.make("jobs", { value: Schema.Int, onDead: note("dead") }).worker(note("ran"))))
    yield* Effect.provide(Effect.andThen(add(1), Effect.delay(add(2), "3 seconds")), yield* connect(sim, store))
    yield* Effect.all([Effect.sleep("1 second"), run(jobs.resume), Effect.sleep("1 second")])
    expect(log).toEqual(["dead 1", "ran 2"])
  })
  return sim.run(Effect.scoped(program) as Effect.Effect<void, unknown>)
})
