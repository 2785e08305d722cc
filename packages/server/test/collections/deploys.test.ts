/** A rolling deploy of typed clients must not use up the attempts of their jobs, or the deliveries of their items. */
import { Context, Deferred, Effect, Exit, Fiber, Layer, Logger, References, Schema, Scope } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { run } from "../support/served.ts"

const releaseOf = (kinds: ReadonlyArray<string>) => {
  const value = Schema.Literals(kinds)
  return { jobs: DJobs.make("jobs", { value }), items: DQueue.make("items", { value, maxDeliveries: 1 }) }
}
const [before, after] = [releaseOf(["old"]), releaseOf(["old", "new"])]
type Release = typeof before
type Handler = (attempt: number) => Effect.Effect<void>

const serve = Effect.gen(function* () {
  const served = Layer.provide(
    StoreServer.layerWith(after, { port: 0, ...longQueueTime }),
    Store.layer(MemoryBackend.layer())
  )
  const { address } = Context.get(yield* Layer.build(served), SocketServer)
  return (release: Release) =>
    Layer.build(Layer.fresh(Client.layer(release, `weft://127.0.0.1:${"port" in address ? address.port : 0}`)))
})

const subjects = {
  jobs: {
    add: (kind: string) => Effect.asVoid(Collections.remote(after).jobs.add(kind, { maxAttempts: 1 })),
    work: (release: Release, handler: Handler, grace: number) =>
      Collections.remote(release).jobs.worker((_, { attempts }) => handler(attempts), { grace })
  },
  items: {
    add: (kind: string) => Effect.asVoid(Collections.remote(after).items.offer(kind)),
    work: (release: Release, handler: Handler, grace: number) =>
      Effect.forever(Collections.remote(release).items.process((_, { deliveries }) => handler(deliveries), { grace }))
  }
}

describe.each(Object.entries(subjects))("%s", (_, { add, work }) => {
  /** Starts a client with a worker, and waits until its handler runs. */
  const begin = Effect.fnUntraced(function* (
    connect: Effect.Success<typeof serve>,
    rest: Effect.Effect<void>,
    grace = 0
  ) {
    const [scope, began] = [yield* Scope.fork(yield* Effect.scope), Deferred.makeUnsafe<number>()]
    const client = yield* Scope.provide(connect(after), scope)
    const handler: Handler = (attempt) => Effect.andThen(Deferred.succeed(began, attempt), rest)
    const worker = yield* Effect.forkScoped(Effect.provideContext(work(after, handler, grace), client))
    return { worker, attempt: yield* Deferred.await(began), close: Scope.close(scope, Exit.void) }
  })

  it("stopping a worker or closing its client costs no attempt, and a handler may finish in the grace period", () =>
    run(
      Effect.gen(function* () {
        const connect = yield* serve
        yield* Effect.provideContext(add("old"), yield* connect(after))
        for (const isClosed of [false, true]) {
          const { attempt, close, worker } = yield* begin(connect, Effect.never)
          expect(attempt).toBe(1)
          yield* isClosed ? close : Fiber.interrupt(worker)
        }
        const [mayEnd, ended] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
        const rest = Effect.andThen(Deferred.await(mayEnd), Effect.asVoid(Deferred.succeed(ended, undefined)))
        const { attempt, worker } = yield* begin(connect, rest, 3_600_000)
        worker.interruptUnsafe()
        yield* Effect.andThen(Deferred.succeed(mayEnd, undefined), Fiber.await(worker))
        expect([attempt, yield* Deferred.isDone(ended)]).toEqual([1, true])
      })
    ))

  it("an older client leaves a value that it can't decode to a newer client, and continues", () =>
    run(
      Effect.gen(function* () {
        const connect = yield* serve
        const [warned, handled] = [Deferred.makeUnsafe<void>(), Deferred.makeUnsafe<void>()]
        const logger = Logger.make(({ message }) => {
          if (String(message).includes("leaves it")) Deferred.doneUnsafe(warned, Effect.void)
        })
        const client = yield* connect(after)
        yield* Effect.provideContext(add("new"), client)
        const old = work(before, () => Effect.asVoid(Deferred.succeed(handled, undefined)), 0)
        const worker = yield* Effect.forkScoped(
          old.pipe(
            Effect.provide(Logger.layer([logger])),
            Effect.provideService(References.MinimumLogLevel, "Warn"),
            Effect.provideContext(yield* connect(before))
          )
        )
        yield* Effect.raceFirst(Deferred.await(warned), Fiber.join(worker))
        expect((yield* begin(connect, Effect.never)).attempt).toBe(1)
        yield* Effect.andThen(Effect.provideContext(add("old"), client), Deferred.await(handled))
      })
    ))
})
