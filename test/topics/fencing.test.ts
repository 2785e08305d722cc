/** What the handler of a subscription's worker may write, while its worker has its turn and after it has lost it. */
import { AsyncLocalStorage } from "node:async_hooks"
import { Context, Deferred, Effect, Fiber, Latch, Layer, Logger, Schema, type Scope } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DCounter, DQueue, DRef, DTopic, Partitions, Store } from "@weft/domain"
import { endSession, InspectProcesses } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Client, Collections, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { setInherited } from "../../packages/domain/src/stm/interop/asyncContext.ts"

class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => MemoryBackend.layer() }) {}

const changes = DTopic.make("changes", { value: Schema.String })
const status = DRef.make("status", { value: Schema.String, initial: "placed" })
const visits = DCounter.make("visits", { partitionBy: "local" })
const visit = ServerFunction.make("visit", {
  payload: { user: Schema.String },
  partition: { of: Shards, by: ({ user }) => user },
  run: () => visits.add(1)
})
const replies = DQueue.make("replies", { value: Schema.String })
const api = { changes, replies, status, visit }

type Step<A = unknown> = Effect.Effect<A, unknown, any>

const endSessions = Effect.flatMap(
  InspectProcesses.sessions,
  Effect.forEach(({ session }) => endSession(Store, session))
)

describe.each(["on a store", "in a typed client", "in a client without async context"])("a handler %s", (side) => {
  // The cast hides only which service the handles need.
  const h = side === "on a store" ? api : (Collections.remote(api) as unknown as typeof api)

  /** A browser has no async context, by which a lock also follows its work. */
  const start = (handler: Step, options?: { grace: "1 minute" | 0 }) =>
    Effect.flatMap(h.changes.subscribe("copy", { from: "start" }), (subscription) => {
      const forget = Effect.sync(() => side.includes("without") && setInherited([]))
      return Effect.forkScoped(subscription.worker(() => Effect.andThen(forget, handler), options))
    })

  const test = (name: string, body: () => Effect.fn.Return<void, unknown, any>) =>
    it(name, () =>
      Effect.gen(function* () {
        const server = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
        yield* changes.publish("paid")
        const client = Client.layer(api, `weft://${Context.get(server, SocketServer).address}`)
        yield* Effect.provide(Effect.scoped(Effect.gen(body)) as Effect.Effect<void, unknown, Scope.Scope>, client)
      }).pipe(Effect.scoped, Effect.provide([Store.layerMemory, Shards.layer, Logger.layer([])]), Effect.runPromise)
    )

  test("writes nothing after its worker has lost its turn", function* () {
    const [begun, resumed, ended] = [Latch.makeUnsafe(), Latch.makeUnsafe(), Latch.makeUnsafe()]
    // No interruption reaches this handler, as none reaches one in a paused process.
    const late = Effect.all([begun.open, resumed.await, Effect.exit(h.status.set("paid")), ended.open])
    yield* start(Effect.suspend(() => (begun.isOpen() ? Effect.void : Effect.uninterruptible(late))))
    yield* begun.await
    yield* Effect.all([endSessions, status.set("shipped"), resumed.open, ended.await])
    expect(yield* status.get).toBe("shipped")
  })

  test("writes during the grace period", function* () {
    const [begun, resumed] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const worker = yield* start(Effect.all([begun.open, resumed.await, h.status.set("paid")]), { grace: "1 minute" })
    yield* begun.await
    const stopping = yield* Effect.forkChild(Fiber.interrupt(worker), { startImmediately: true })
    yield* Effect.all([h.status.get, resumed.open, Fiber.join(stopping)])
    expect(yield* status.get).toBe("paid")
  })

  test("leaves running a fiber that writes after its worker has stopped", function* () {
    const [scope, forked] = [yield* Effect.scope, Deferred.makeUnsafe<Fiber.Fiber<unknown, unknown>>()]
    const background = Effect.flatMap(h.replies.take, (reply) => h.status.set(reply))
    const isBusy = Latch.makeUnsafe()
    const first = Deferred.into(Effect.forkIn(background, scope, { startImmediately: true }), forked)
    // The stop interrupts the handler of a later message.
    const later = Effect.andThen(isBusy.open, Effect.never)
    const worker = yield* start(
      Effect.suspend(() => (Deferred.isDoneUnsafe(forked) ? later : first)),
      { grace: 0 }
    )
    yield* Effect.all([changes.publish("shipped"), isBusy.await, Fiber.interrupt(worker), endSessions])
    yield* Effect.all([replies.offer("delivered"), Effect.flatMap(Deferred.await(forked), Fiber.join)])
    expect(yield* status.get).toBe("delivered")
  })

  if (!side.includes("without"))
    test("writes nothing in async code that outlives its interruption", function* () {
      const [begun, resumed] = [Latch.makeUnsafe(), Promise.withResolvers<void>()]
      const write = Effect.provideContext(h.status.set("paid"), yield* Effect.context<Store>())
      let late: Promise<unknown>
      const call = Effect.promise(() => (late = resumed.promise.then(() => Effect.runPromiseExit(write))))
      const worker = yield* start(Effect.all([call, begun.open], { concurrency: 2 }), { grace: 0 })
      yield* Effect.all([begun.await, Fiber.interrupt(worker), endSessions])
      resumed.resolve()
      expect(String(yield* Effect.promise(() => late))).toContain("nothing was written")
      expect(yield* status.get).toBe("placed")
    })

  if (!side.includes("without"))
    test("leaves running a timer that writes after a stop has interrupted it", function* () {
      const begun = Deferred.makeUnsafe<ReturnType<typeof AsyncLocalStorage.snapshot>>()
      const write = Effect.provideContext(h.status.set("paid"), yield* Effect.context<Store>())
      const startTimer = Effect.suspend(() => Deferred.succeed(begun, AsyncLocalStorage.snapshot()))
      const worker = yield* start(Effect.andThen(startTimer, Effect.never), { grace: 0 })
      const asTimer = yield* Deferred.await(begun)
      yield* Fiber.interrupt(worker)
      yield* Effect.promise(() => asTimer(() => Effect.runPromise(write)))
      expect(yield* status.get).toBe("paid")
    })

  test("writes to a partition", function* () {
    const outcome = Latch.makeUnsafe()
    const write: Step =
      side === "on a store"
        ? Effect.provide(visits.add(1), Shards.get("ada"))
        : Collections.remote(api).visit({ user: "ada" })
    yield* start(Effect.ensuring(write, outcome.open))
    yield* outcome.await
    expect(yield* Effect.provide(visits.get, Shards.get("ada"))).toBe(1)
  })
})
