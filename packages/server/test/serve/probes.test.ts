/**
 * A server probes its store to notice an outage (`watchStore`), and sends and schedules little while it is idle. A
 * store counts as late (`isLate`) if its reads or commits hang, and as lost (`lost`) if its reads hang.
 */
import { EventEmitter } from "node:events"
import type * as net from "node:net"
import { PassThrough } from "node:stream"
import { Clock, Effect, Layer, type Scope } from "effect"
import type * as Socket from "effect/socket/Socket"
import { expect, it } from "vitest"
import { Backend } from "@weft/domain/Backend"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sim from "@weft/domain/testing/Sim"
import { keepAlive } from "../../src/serve/net/keepAlive.ts"
import { type StoreWatch, watchStore } from "../../src/serve/store/storeWatch.ts"

const timeouts = timeoutsOf()
const { checkMillis, silenceMillis } = timeouts

/**
 * Runs a test in simulated time. `timersIn(millis)` sleeps, and returns how many other timers were started meanwhile.
 */
const simulate = (
  test: (timersIn: (millis: number) => Effect.Effect<number>) => Effect.Effect<void, unknown, Scope.Scope>
) => {
  const sim = Sim.make()
  let timers = 0
  const clock: Clock.Clock = {
    ...sim.clock,
    sleep: (duration) =>
      Effect.andThen(
        Effect.sync(() => timers++),
        sim.clock.sleep(duration)
      )
  }
  const timersIn = (millis: number) =>
    Effect.suspend(() => {
      const before = timers
      return Effect.map(Effect.sleep(millis), () => timers - before - 1)
    })
  return Effect.runPromise(sim.provide(Effect.provideService(Effect.scoped(test(timersIn)), Clock.Clock, clock)))
}

/** The keep-alive uses only the events of a socket, and its counts. */
const newSocket = () =>
  Object.assign(new EventEmitter(), { closed: false, bytesRead: 0, bytesWritten: 0 }) as net.Socket

/** Watches a store whose calls hang while `hangs` names their kind. */
const watched = Effect.fnUntraced(function* (connections: object | undefined) {
  const inner = yield* Effect.provide(Backend, yield* Layer.build(Layer.fresh(MemoryBackend.layer())))
  const store = { calls: 0, hangs: "" }
  const call = <A, E>(kind: string, send: Effect.Effect<A, E>) =>
    Effect.gen(function* () {
      store.calls++
      yield* Effect.sleep(1)
      while (store.hangs === kind) yield* Effect.sleep(10)
      return yield* send
    })
  const backend: Backend["Service"] = {
    ...inner,
    capabilities: { ...inner.capabilities, connections: connections && (() => connections) },
    read: (request) => call("reads", inner.read(request)),
    commit: (requests) => call("commits", inner.commit(requests))
  }
  return Object.assign(store, yield* Effect.provideService(watchStore(timeouts), Backend, backend))
})

const connect = ({ addClient, untilCurrent }: StoreWatch) => Effect.suspend(() => Effect.as(untilCurrent, addClient()))

const storesWithClient = (count: number, connections: object | undefined) =>
  Effect.replicateEffect(Effect.tap(watched(connections), connect), count)

const callsIn = Effect.fnUntraced(function* (millis: number, stores: ReadonlyArray<{ calls: number }>) {
  for (const store of stores) store.calls = 0
  yield* Effect.sleep(millis)
  return stores.reduce((sum, { calls }) => sum + calls, 0)
})

it("a server has no timer and makes no call before its first client, and after its last", () =>
  simulate(
    Effect.fnUntraced(function* (timersIn) {
      const store = yield* watched(undefined)
      const wrap = yield* keepAlive(() => ({}), store.onLate)
      expect([yield* timersIn(60_000), store.calls]).toEqual([0, 0])
      const sockets = [newSocket(), newSocket()]
      for (const socket of sockets) {
        wrap({} as Socket.Socket, socket, socket)
        socket.once("close", yield* connect(store))
      }
      for (const socket of sockets) {
        yield* Effect.sleep(silenceMillis)
        expect(yield* callsIn(silenceMillis, [store])).toBeGreaterThan(0)
        socket.emit("close")
      }
      yield* Effect.sleep(silenceMillis)
      expect([yield* timersIn(60_000), yield* callsIn(60_000, [store])]).toEqual([0, 0])
    })
  ))

it("the first client after an idle period learns in its handshake that the store is late", () =>
  simulate(
    Effect.fnUntraced(function* () {
      const store = yield* watched(undefined)
      const leave = yield* connect(store)
      expect(store.isLate()).toBe(false)
      leave()
      yield* Effect.sleep(60_000)
      store.hangs = "reads"
      yield* connect(store)
      expect(store.isLate()).toBe(true)
    })
  ))

it("50 stores that share connections send as many probes as a single store, and each store is probed", () =>
  simulate(
    Effect.fnUntraced(function* () {
      const [one, many] = [yield* storesWithClient(1, undefined), yield* storesWithClient(50, {})]
      yield* Effect.sleep(silenceMillis)
      expect(yield* callsIn(30_000, many)).toBeLessThan(1.1 * (yield* callsIn(30_000, one)))
      for (const store of many) expect(store.calls).toBeGreaterThan(0)
    })
  ))

it.for(["reads", "commits"])("if the %s of 20 stores hang, each is noticed as fast as a single store", (kind) =>
  simulate(
    Effect.fnUntraced(function* () {
      const stores = yield* storesWithClient(20, {})
      yield* Effect.sleep(10_100)
      for (const store of stores) store.hangs = kind
      yield* Effect.sleep(1.5 * silenceMillis + 20)
      for (const { isLate, lost } of stores) expect([isLate(), lost() !== undefined]).toEqual([true, kind === "reads"])
      for (const store of stores) store.hangs = ""
      yield* Effect.sleep(checkMillis)
      for (const { isLate, lost } of stores) expect([isLate(), lost()]).toEqual([false, undefined])
    })
  )
)

it("one store that hangs does not make the others count as lost, or stop their probes", () =>
  simulate(
    Effect.fnUntraced(function* () {
      const [first, ...others] = yield* storesWithClient(5, {})
      first!.hangs = "reads"
      for (let i = 0; i < 200; i++) {
        yield* Effect.sleep(50)
        for (const { lost } of others) expect(lost()).toBeUndefined()
      }
      expect(first!.lost()).toBeDefined()
      for (const store of others) store.hangs = "reads"
      yield* Effect.sleep(1.5 * silenceMillis + 20)
      for (const { lost } of others) expect(lost()).toBeDefined()
    })
  ))

it("an idle browser client needs no timer, and is notified when the store is lost and when it is back", () =>
  simulate(
    Effect.fnUntraced(function* (timersIn) {
      const idle = yield* keepAlive(() => ({}))
      idle({} as Socket.Socket, newSocket(), new PassThrough())
      yield* Effect.sleep(silenceMillis)
      expect(yield* timersIn(60_000)).toBe(0)

      const [store] = yield* storesWithClient(1, undefined)
      const { isLate, lost, onLate } = store!
      const wrap = yield* keepAlive(() => ({ isLate: isLate(), hasLostStore: lost() !== undefined }), onLate)
      const page = new PassThrough()
      wrap({} as Socket.Socket, newSocket(), page)
      yield* Effect.sleep(silenceMillis)
      for (const hangs of ["reads", ""]) {
        store!.hangs = hangs
        yield* Effect.sleep(2 * silenceMillis)
        expect(String(page.read())).toContain(`"hasLostStore":${hangs !== ""}`)
      }
    })
  ))
