/**
 * A handler or a body that returns a promise does not compile, and dies. Otherwise a job or a commit would count as
 * done while the promise is still pending.
 */
// These tests make the mistakes that the two lint rules below report.
// @effect-diagnostics promiseInEffectSuccess:off lazyPromiseInEffectSync:off
import { Cause, Context, Deferred, Effect, Exit, Fiber, Layer, Logger, Option, References, Schema } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DCounter, DJobs, DQueue, DTopic, Lock, Store, Tx } from "@weft/domain"
import * as LocalLock from "@weft/domain/LocalLock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { stableText } from "@weft/domain/test/stableText"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const value = Schema.String
const local = {
  jobs: DJobs.make("jobs", { value }),
  queue: DQueue.make("queue", { value }),
  topic: DTopic.make("topic", { value })
}

const send = async (): Promise<void> => {}
const returnsPromise = Effect.sync(send)

const dies = <R>(self: Effect.Effect<unknown, unknown, R>) =>
  Effect.map(Effect.exit(self), (exit) =>
    expect(Exit.isFailure(exit) && Cause.pretty(exit.cause)).toContain("Effect.tryPromise")
  )

const asClient = Effect.fnUntraced(function* <A, E>(self: Effect.Effect<A, E, any>) {
  const served = yield* Layer.build(
    Layer.provide(StoreServer.layerWith(local, { port: 0 }), Store.layer(MemoryBackend.layer()))
  )
  const { address } = Context.get(served, SocketServer)
  return yield* Effect.provide(self, Client.layer(local, `weft://127.0.0.1:${"port" in address ? address.port : 0}`))
})

describe.each(["in a process", "on a client"])("handlers %s", (where) => {
  // The casts hide only which service the handles need.
  const { jobs, queue, topic } =
    where === "on a client" ? (Collections.remote(local) as unknown as typeof local) : local
  const test = (name: string, body: () => Generator<Effect.Effect<any, unknown, Store>, void, any>) =>
    it(name, () => {
      const self = Effect.gen(body)
      return run(
        (where === "on a client" ? asClient(self) : Effect.provide(self, Store.layerMemory)) as Effect.Effect<void>
      )
    })

  test("fail the job's attempt if they return a promise, in process and in each kind of worker", function* () {
    // @ts-expect-error the result is a promise
    const worker = jobs.worker(() => returnsPromise)
    // @ts-expect-error each outcome is a promise
    const batches = jobs.batchWorker((all) => Effect.succeed(all.map(() => Exit.succeed(send()))), { size: 2 })
    // @ts-expect-error the handler is async
    const asyncWorker = jobs.worker(send)
    // @ts-expect-error the result is a promise
    const once = jobs.process(() => returnsPromise)
    const ways: ReadonlyArray<Effect.Effect<unknown, unknown, Store>> = [worker, batches, asyncWorker, once] as any
    for (const way of ways) {
      const id = yield* jobs.add("ada", { maxAttempts: 1 })
      const fiber = yield* Effect.forkChild(way)
      yield* until(
        Effect.map(jobs.get(id), (job) => !["waiting", "active"].includes(Option.getOrUndefined(job)?.state ?? "gone"))
      )
      expect((yield* jobs.failures(id))[0]?.message).toContain("Effect.tryPromise")
      yield* Fiber.interrupt(fiber)
    }
  })

  test("die if they return a promise, and the queue item or topic message is delivered again", function* () {
    const subscription = yield* topic.subscribe("mail")
    yield* Effect.all([queue.offer("ada"), topic.publish("ada")])
    // @ts-expect-error the result is a promise
    yield* dies(queue.process(() => returnsPromise))
    // @ts-expect-error the result is a promise
    yield* dies(subscription.process(() => returnsPromise))
    expect(yield* queue.process(Effect.succeed)).toBe("ada")
    expect((yield* subscription.process(Effect.succeed)).value).toBe("ada")
  })
})

it("the body of a transaction or of withLock dies if it returns a promise, and commits nothing", () =>
  Effect.gen(function* () {
    const count = DCounter.make("count")
    const body = Effect.andThen(count.increment, returnsPromise)
    // As a query of Drizzle or Prisma, which is a thenable, not a Promise.
    const query: PromiseLike<void> = { then: (...next) => send().then(...next) }
    // @ts-expect-error the result is a promise
    yield* dies(Tx.transact(body))
    // @ts-expect-error the result is a promise
    yield* Tx.transact(dies(Tx.transact(body)))
    // @ts-expect-error the result is a promise
    const fn = Tx.fn("fn")(function* () {
      return yield* Effect.as(count.increment, query)
    })
    yield* dies(fn())
    expect(yield* count.get).toBe(0)
    // @ts-expect-error the result is a promise
    yield* dies(Lock.write("/a").withLock(returnsPromise))
    // @ts-expect-error the result is a promise
    yield* dies(LocalLock.make("tree").write("/a").withLock(returnsPromise))
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

it.each(["store", "connection"])("a worker logs nothing when its program closes the %s", async (what) => {
  const log: Array<unknown> = []
  const logger = Logger.make(({ message }) => log.push(message))
  // The casts hide only which service the handle needs.
  const { jobs, topic } = what === "store" ? local : (Collections.remote(local) as unknown as typeof local)
  const start = Effect.gen(function* () {
    const worker = yield* Effect.forkDetach(jobs.worker(() => Effect.void))
    yield* jobs.add("ada")
    yield* until(Effect.map(jobs.counts, ({ active, waiting }) => active + waiting === 0))
    const isHandled = yield* Deferred.make<void>()
    const { worker: read } = yield* Effect.tap(topic.subscribe("mail"), topic.publish("ada"))
    const reader = yield* Effect.forkDetach(
      read(() => Effect.andThen(Deferred.succeed(isHandled, undefined), Effect.never))
    )
    return yield* Effect.as(Deferred.await(isHandled), [worker, reader])
  })
  const closed = what === "store" ? Effect.provide(start, Store.layerMemory) : asClient(start)
  const ended = Effect.provideService(Effect.flatMap(closed, Fiber.awaitAll), References.MinimumLogLevel, "Warn")
  await run(Effect.provide(ended, Logger.layer([logger])) as Effect.Effect<unknown>)
  expect(log).toEqual([])
})

it("a worker logs an error when it fails, but not when it is interrupted", async () => {
  const log: Array<string> = []
  const logger = Logger.make(({ cause, logLevel, message }) =>
    log.push(`${logLevel} ${String(message)} ${Cause.pretty(cause)}`)
  )
  await Effect.gen(function* () {
    yield* local.jobs.add("ada")
    const worker = yield* Effect.forkChild(local.jobs.worker(() => Effect.void))
    yield* until(Effect.map(local.jobs.counts, ({ active, waiting }) => active + waiting === 0))
    yield* Fiber.interrupt(worker)
    yield* Effect.exit(DJobs.make("jobs", { value: Schema.Int }).worker(() => Effect.void))
    yield* Effect.exit(local.jobs.batchWorker(() => Effect.succeed([]), { size: 0 }))
  }).pipe(Effect.provide([Store.layerMemory, Logger.layer([logger])]), Effect.runPromise)
  expect(log.map(stableText)).toMatchSnapshot()
})
