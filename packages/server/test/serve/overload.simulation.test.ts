/** Load shedding of an overloaded server, in simulated time. The store handles 50 operations a second. */
import { Clock, Context, Effect, Fiber, Layer, Logger, Metric, Random, Schema, type Scope } from "effect"
import * as Headers from "effect/http/Headers"
import { ServerClient } from "effect/rpc/Rpc"
import { describe, expect, it } from "vitest"
import { DMap, Store, type StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { ReadBatcher, ReadCache } from "@weft/domain/unstable"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sim from "@weft/domain/testing/Sim"
import { administrator, Caller, userNamed } from "../../src/auth/Caller.ts"
import { guards } from "../../src/serve/calls/middleware.ts"
import { withLimits } from "../../src/serve/limits/withLimits.ts"
import { type WorkLimits, Workload } from "../../src/serve/limits/Workload.ts"

const capacity = 50
const orders = DMap.make("orders", { key: Schema.Int, value: Schema.Int })

type Call = (i: number) => Effect.Effect<unknown, StoreError>

const logs: Array<string> = []
const logger = Logger.layer([Logger.make(({ message }) => void logs.push(String(message)))])

const simulate = <A, E>(program: (sim: Sim.Sim) => Effect.Effect<A, E, Scope.Scope>): Promise<A> => {
  const sim = Sim.make()
  logs.length = 0
  return sim.run(
    Effect.scoped(program(sim)).pipe(
      Effect.provide(logger),
      Effect.provideService(Metric.MetricRegistry, new Map()),
      Effect.orDie
    )
  )
}

/** Simulates a device that handles one operation at a time. */
const makeDevice = (sim: Sim.Sim) => {
  let freeMillis = 0
  const occupy = (millis: number) =>
    Effect.suspend(() => {
      freeMillis = Math.max(freeMillis, sim.elapsedMillis) + millis
      return Effect.sleep(freeMillis - sim.elapsedMillis)
    })
  return { occupy, work: (things: number) => (things === 0 ? Effect.void : occupy((things * 1000) / capacity)) }
}

/** Sends calls at random times (Poisson arrivals), whatever their results. */
const sendLoad = Effect.fnUntraced(function* (call: Call, perSecond: number, seconds: number) {
  const accepted: Array<number> = []
  const millis: Array<number> = []
  const errors: Array<StoreError> = []
  const timed = Effect.fnUntraced(function* (i: number) {
    const start = yield* Clock.currentTimeMillis
    const result = yield* Effect.result(call(i))
    if (result._tag === "Failure") return void errors.push(result.failure)
    accepted.push(i)
    millis.push((yield* Clock.currentTimeMillis) - start)
  })
  const fibers = []
  while (fibers.length < seconds * perSecond) {
    fibers.push(yield* Effect.forkChild(timed(fibers.length)))
    yield* Effect.sleep((-Math.log(1 - (yield* Random.next)) * 1000) / perSecond)
  }
  yield* Fiber.joinAll(fibers)
  return { accepted, errors, p99: millis.toSorted((a, b) => a - b)[Math.floor(millis.length * 0.99)]! }
})

const expectShed = ({ accepted, errors, p99 }: Effect.Success<ReturnType<typeof sendLoad>>, seconds: number) => {
  expect(p99).toBeLessThan(2000)
  expect(accepted.length).toBeGreaterThan(0.9 * capacity * seconds)
  expect(new Set(errors.map(({ isRetryable, reason }) => `${reason._tag} ${isRetryable}`))).toEqual(
    new Set(["Overloaded true"])
  )
}

const all = <A, E>(count: number, call: (i: number) => Effect.Effect<A, E>) =>
  Effect.forEach(Array.from({ length: count }), (_, i) => call(i), { concurrency: "unbounded" })

describe("typed calls", () => {
  const target = { name: "orders", isWrite: true, store: undefined, waits: false }

  /** Each `connect` returns the calls of a new connection. */
  const typedServer = (sim: Sim.Sim, limits: WorkLimits = {}) => {
    const device = makeDevice(sim)
    const guard = guards(limits)
    const started: Array<unknown> = []
    const handler = (payload: unknown) =>
      Effect.suspend(() => {
        started.push(payload)
        return device.work(1)
      })
    const connect = (user: string | undefined) => {
      const call = { client: new ServerClient(0), headers: Headers.empty }
      const send = (more: object) => (payload: unknown) =>
        Effect.provideService(
          guard.call("orders.set", { ...target, ...more }, handler)(payload, call),
          Caller,
          user === undefined ? administrator : userNamed(user)
        )
      // The handler needs no services.
      return { write: send({}), renew: send({ isKeepAlive: true }) } as Record<
        "write" | "renew",
        (payload: unknown) => Effect.Effect<unknown, StoreError>
      >
    }
    return { connect, device, started }
  }

  it("at ten times the capacity, accepted calls end soon, and the rest is refused before it starts", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { connect, started } = typedServer(sim)
        const result = yield* sendLoad(connect("flood").write, 10 * capacity, 20)
        expectShed(result, 20)
        expect(started).toEqual(result.accepted)
        const refusals = (yield* Metric.snapshot).find(({ id }) => id === "weft_server_refusals_total")
        expect(refusals).toMatchObject({
          attributes: { reason: "maxQueueTime" },
          state: { count: result.errors.length }
        })
        expect(logs.filter((line) => line.includes("(maxQueueTime)"))).toHaveLength(2)
      })
    ))

  it("one user can't starve another, nor the administrator, nor its own heartbeats", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { connect } = typedServer(sim)
        const many = Array.from({ length: 20 }, () => connect("many"))
        const [ofMany, ofOne, ...modest] = yield* Effect.all(
          [
            sendLoad((i) => many[i % many.length]!.write(i), 8 * capacity, 10),
            sendLoad(connect("one").write, 2 * capacity, 10),
            sendLoad(connect("modest").write, 2, 10),
            sendLoad(connect(undefined).write, 2, 10),
            sendLoad(many[0]!.renew, 2, 10),
            sendLoad(connect("one").write, 2, 10)
          ],
          { concurrency: "unbounded" }
        )
        expect(ofOne.accepted.length / ofMany.accepted.length).toBeGreaterThan(0.7)
        expect(modest.map(({ errors }) => errors.length)).toEqual([0, 0, 0, 0])
        for (const { p99 } of modest) expect(p99).toBeLessThan(2000)
      })
    ))

  it("after an overload, neither a burst nor closed-loop callers are refused", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { write } = typedServer(sim).connect("shop")
        yield* sendLoad(write, 10 * capacity, 3)
        yield* Effect.sleep("10 seconds")
        yield* all(8 * capacity, write)
        yield* all(3 * capacity, (i) => Effect.repeat(write(i), { times: 5 }))
      })
    ))

  it("calls wait through a failover of the store", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { connect, device } = typedServer(sim)
        yield* Effect.forkChild(Effect.delay(device.occupy(4000), 1000))
        expect((yield* sendLoad(connect("shop").write, capacity / 2, 12)).errors).toEqual([])
      })
    ))

  it("no call waits longer than 20 times maxQueueTime, even if none ends", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { connect, device, started } = typedServer(sim, { maxQueueTime: 100 })
        const { write } = connect("shop")
        yield* Effect.forkChild(device.occupy(3_600_000))
        const ended: Array<string> = []
        yield* Effect.forkChild(
          all(30, (i) => Effect.map(Effect.flip(write(i)), ({ reason }) => ended.push(reason._tag)))
        )
        yield* Effect.sleep(1900)
        expect(ended).toEqual([])
        yield* Effect.sleep(200)
        expect(ended).toEqual(Array(30 - started.length).fill("Overloaded"))
        expect(started).toHaveLength(8)
      })
    ))

  it("queued bytes are limited per connection and per user, and interrupted calls free their share", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const limits = { maxQueueBytes: 1_150_000, maxUserQueueBytes: 1_550_000, maxCalls: 12 }
        const { connect, device } = typedServer(sim, limits)
        const [first, second, other] = [connect("shop"), connect("shop"), connect("other")]
        const large = { nested: [new Map([["bytes", new Uint8Array(50_000)]]), "x".repeat(50_000)] }
        const limitsOf = (count: number, call: Call) =>
          Effect.gen(function* () {
            const refused: Array<unknown> = []
            const noted = (i: number) =>
              Effect.catch(call(i), ({ reason }) => Effect.sync(() => refused.push("limit" in reason && reason.limit)))
            yield* Effect.forkScoped(all(count, noted))
            return yield* Effect.as(Effect.sleep(10), refused)
          })
        const fill = Effect.gen(function* () {
          expect(yield* limitsOf(12, () => first.write(large))).toEqual(["maxQueueBytes"])
          expect(yield* limitsOf(5, () => second.write(large))).toEqual(["maxUserQueueBytes"])
          expect(yield* limitsOf(11, () => other.write(large))).toEqual([])
          expect(yield* limitsOf(2, first.write)).toEqual(["maxCalls"])
          expect(yield* limitsOf(1, first.renew)).toEqual([])
          expect(yield* limitsOf(1, () => connect("shop").write("x".repeat(30_000)))).toEqual([])
        })
        yield* Effect.forkChild(device.occupy(3_600_000))
        yield* Effect.repeat(Effect.scoped(fill), { times: 1 })
      })
    ))

  it("calls that block the event loop alternate with those of other users", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const order: Array<unknown> = []
        const blocking = guards({}).call("compute", target, (user) =>
          Effect.sync(() => {
            sim.elapsedMillis += 6
            order.push(user)
          })
        )
        const send = (user: string) =>
          Effect.provideService(blocking(user, { client, headers: Headers.empty }), Caller, userNamed(user))
        const client = new ServerClient(0)
        // The handler needs no services.
        yield* all(101, (i) => send(i < 100 ? "flood" : "modest") as Effect.Effect<unknown, StoreError>)
        expect(order.indexOf("modest")).toBeLessThan(10)
      })
    ))
})

describe("the raw store", () => {
  const prefix = encode([orders.name, true])

  /** Each `connect` opens a store as `RemoteStore` does, without the network. */
  const rawServer = (sim: Sim.Sim, slow: "reads" | "commits") => {
    const device = makeDevice(sim)
    const memory = MemoryBackend.make()
    const workload = new Workload({})
    const slowed: Backend["Service"] = {
      capabilities: { ...memory.capabilities, reach: "network" },
      changes: memory.changes,
      outcome: memory.outcome,
      read: (request) => {
        const things = slow === "reads" ? request.keys.filter((key) => key.startsWith(prefix)).length : 0
        return Effect.andThen(device.work(things), () => memory.read(request))
      },
      commit: (requests) =>
        Effect.andThen(device.work(slow === "commits" ? requests.length : 0), () => memory.commit(requests))
    }
    const connect = Effect.fnUntraced(function* (user: string | undefined) {
      const limited = withLimits(slowed, { workload, user, maxSubscriptions: 16 })
      const read = yield* ReadBatcher.make({
        cache: new ReadCache(),
        send: (request) => limited.read(request),
        maxCalls: 4,
        maxQueueMillis: limited.capabilities.maxQueueMillis
      })
      const store = Context.get(yield* Layer.build(Store.layer(Layer.succeed(Backend, { ...limited, read }))), Store)
      const use = Effect.provideService(Store, store)
      yield* use(orders.set(-1, 0))
      return use
    })
    return { connect, device }
  }

  it("at ten times the capacity, a refused commit has changed nothing, and clients keep their locks", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { connect } = rawServer(sim, "commits")
        const clients = yield* Effect.forEach([0, 1, 2, 3], () => connect("flood"))
        const holds = all(4, (i) => clients[i]!(Lock.write(`/${i}`).withLock(Effect.sleep("15 seconds"))))
        const held = yield* Effect.forkChild(holds)
        yield* Effect.sleep(500)
        const result = yield* sendLoad((i) => clients[i % 4]!(orders.set(i, i)), 10 * capacity, 20)
        expectShed(result, 20)
        yield* Fiber.join(held)
        const other = yield* connect("other")
        expect(yield* other(orders.keys())).toEqual([-1, ...result.accepted.toSorted((a, b) => a - b)])
        // The releases got through, so no lease has to end first.
        const start = sim.elapsedMillis
        yield* other(Lock.write("/").withLock(Effect.void))
        expect(sim.elapsedMillis - start).toBeLessThan(1000)
      })
    ))

  it("at ten times the capacity, excess reads fail with Overloaded, and accepted reads end soon", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const use = yield* rawServer(sim, "reads").connect("flood")
        expectShed(yield* sendLoad((i) => use(orders.get(i)), 10 * capacity, 20), 20)
      })
    ))

  it("no commit is refused in a burst, or while the store fails over", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const { connect, device } = rawServer(sim, "commits")
        const use = yield* connect("shop")
        yield* all(8 * capacity, (i) => use(orders.set(i, i)))
        yield* all(3 * capacity, (i) => Effect.repeat(use(orders.set(i, i)), { times: 5 }))
        yield* Effect.forkChild(Effect.delay(device.occupy(12_000), 1000))
        expect((yield* sendLoad((i) => use(orders.set(i, i)), capacity / 5, 20)).errors).toEqual([])
      })
    ))

  it("a burst that is longer than a lease does not end the session", () =>
    simulate(
      Effect.fnUntraced(function* (sim) {
        const use = yield* rawServer(sim, "commits").connect("shop")
        const held = yield* Effect.forkChild(use(Lock.write("/a").withLock(Effect.sleep("15 seconds"))))
        yield* Effect.sleep(2400)
        yield* all(20 * capacity, (i) => Effect.ignore(use(orders.set(i, i))))
        yield* Fiber.join(held)
      })
    ))
})
