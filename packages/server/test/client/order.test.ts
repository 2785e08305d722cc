/**
 * The writes of a typed client to one collection, and its calls of one function, take effect in the order of the calls
 * (a pipeline). Only a call that waits for data may be overtaken. A "copy" is one transmission of a call. Runs in
 * simulated time.
 */
import * as Array from "effect/Array"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DList, DMap, DRef, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { overloaded, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { toData } from "@weft/tuplespace/internal/client"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { maxLeadMillis, toHeaders } from "../../src/protocol/calls/callId.ts"
import { orderHeader, orderToText } from "../../src/protocol/calls/callOrder.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { layerOf, linkTo, serveApi, simulated, when } from "../support/clients.ts"

const log = DList.make("log", { value: Schema.Int })
const cells = DMap.make("cells", { key: Schema.Int, value: Schema.Int })
const draft = DRef.make("draft", { value: Schema.Int, initial: 0 })

/** While `draft` has this value, a step that takes time is refused. */
const busy = 99

/** Takes `millis`, waits until `draft` is `needs`, and logs `n`. A negative `n` sets `draft`. */
const step = ServerFunction.make("step", {
  payload: { n: Schema.Int, millis: Schema.optional(Schema.Int), needs: Schema.optional(Schema.Int) },
  success: Schema.Void,
  run: Effect.fnUntraced(function* ({ millis, n, needs }) {
    if (millis !== undefined && (yield* draft.get) === busy)
      return yield* overloaded("The function is busy", { limit: "steps", max: 0 })
    if (millis !== undefined) yield* Effect.sleep(millis)
    if (needs !== undefined) yield* Tx.check((yield* draft.get) === needs)
    if (n < 0) yield* draft.set(n)
    yield* log.append(n)
  })
})

const wait = ServerFunction.make("wait", { payload: {}, success: Schema.Void, run: () => Tx.check(false) })

const put = ServerFunction.make("put", {
  payload: { n: Schema.Int },
  success: Schema.Void,
  run: ({ n }) => draft.set(n)
})

/** Sets `draft` to `n`, and fails unless it was `n - 1`. */
const next = ServerFunction.make("next", {
  payload: { n: Schema.Int },
  success: Schema.Void,
  error: Schema.Int,
  run: Effect.fnUntraced(function* ({ n }) {
    const last = yield* draft.get
    if (last !== n - 1) return yield* Effect.fail(last)
    yield* draft.set(n)
  })
})

const api = { cells, draft, log, next, put, step, wait }
const remote = Collections.remote(api)

/**
 * Two servers, whose store is 10 ms away. `onCommit` runs before each batch of the first that writes. The client's clock
 * is `aheadMillis` ahead.
 */
const setUp = Effect.fnUntraced(function* (options: Client.Options = {}) {
  const store = MemoryBackend.make()
  const state = { aheadMillis: 0, batches: 0, onCommit: Effect.void as Effect.Effect<void, any> }
  const distantStore = (isFirst: boolean): Backend["Service"] => ({
    capabilities: { ...store.capabilities, reach: "network" },
    changes: store.changes,
    outcome: store.outcome,
    read: (request) => Effect.delay(store.read(request), 10),
    commit: (requests) => {
      const isWrite = isFirst && requests.some(({ id }) => id !== undefined)
      if (isWrite) state.batches++
      return Effect.andThen(isWrite ? state.onCommit : Effect.void, Effect.delay(store.commit(requests), 10))
    }
  })
  const [first, second] = [yield* serveApi(api, distantStore(true)), yield* serveApi(api, distantStore(false))]
  const link = yield* linkTo(first)
  const clock = yield* Clock.Clock
  const clientClock: Clock.Clock = Object.create(clock, {
    currentTimeMillisUnsafe: { value: () => clock.currentTimeMillisUnsafe() + state.aheadMillis }
  })
  const client = Layer.build(Client.layer(api, `weft://127.0.0.1:${link.port}`, options))
  const context = yield* Effect.provideService(client, Clock.Clock, clientClock)
  const use = Effect.provideContext(context)
  const start = <A, E>(call: Effect.Effect<A, E, Collections.Remote>) =>
    Effect.forkChild(use(call), { startImmediately: true })
  const local = Effect.provideContext(yield* Layer.build(Store.layer(layerOf(store))))
  yield* use(remote.draft.get)
  return { link, local, second, start, state, use }
})

it("writes keep their order across reconnects, lost responses and failovers", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, second, start } = yield* setUp()
      const servers = [link.target, second]
      const calls = []
      for (let n = 0; n < 60; n++) {
        calls.push(yield* start(remote.log.append(n)))
        if (n % 3 === 0) yield* Effect.sleep(20)
        if (n % 20 === 3) link.losesResponses = true
        if (n % 20 === 8) {
          link.isDown = true
          link.cut()
        }
        if (n % 20 === 17) {
          link.isDown = false
          link.target = servers.reverse()[0]!
          yield* Effect.sleep(600)
        }
      }
      yield* Fiber.joinAll(calls)
      expect(yield* local(log.values())).toEqual(Array.range(0, 59))
    })
  ))

it("a burst of writes keeps its order, although its fibers yield", () =>
  simulated(
    Effect.gen(function* () {
      const { local, use } = yield* setUp()
      const all = Array.range(0, 2_999)
      yield* use(Effect.forEach(all, (n) => remote.log.append(n), { concurrency: "unbounded" }))
      expect(yield* local(log.values())).toEqual(all)
    })
  ))

it("a slow call is not overtaken", () =>
  simulated(
    Effect.gen(function* () {
      const { local, start } = yield* setUp()
      const calls = yield* Effect.forEach([90, 0, 60, 0, 30], (millis, n) => start(remote.step({ n, millis })))
      yield* Fiber.joinAll(calls)
      expect(yield* local(log.values())).toEqual([0, 1, 2, 3, 4])
    })
  ))

it("concurrent writes of one client share round trips to the store", () =>
  simulated(
    Effect.gen(function* () {
      const { state, use } = yield* setUp()
      const burst = use(Effect.forEach(Array.range(1, 50), (n) => remote.cells.set(n, n), { concurrency: "unbounded" }))
      yield* burst
      state.batches = 0
      yield* burst
      expect(state.batches).toBeLessThan(8)
    })
  ))

it("a call that waits for data lets later calls overtake it, also after a reconnect", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, start, use } = yield* setUp()
      const waiting = yield* start(remote.step({ n: 1, needs: -1 }))
      const waitingLonger = yield* start(remote.step({ n: 2, needs: -2 }))
      yield* use(remote.step({ n: -1 }))
      yield* Fiber.join(waiting)
      link.isDown = true
      link.cut()
      yield* Effect.delay(local(draft.set(-2)), 200)
      link.isDown = false
      yield* Fiber.join(waitingLonger)
      expect(yield* local(log.values())).toEqual([-1, 1, 2])
    })
  ))

it("a stalled write that ended with CommitUnknown does not overwrite a later write", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, second, state, use } = yield* setUp({ timeout: 800 })
      yield* use(remote.draft.set(1))
      const stalled = Latch.makeUnsafe()
      let hasGone = false
      state.onCommit = Effect.map(stalled.await, () => void (hasGone = true))
      expect((yield* Effect.flip(use(remote.draft.set(2)))).reason._tag).toBe("CommitUnknown")
      link.target = second
      link.cut()
      // The pipeline order must stop the stalled call, not a reused series. So a call of another collection takes that
      // series first.
      yield* use(Effect.all([remote.cells.set(1, 1), remote.draft.set(3)], { concurrency: 2 }))
      yield* stalled.open
      yield* Effect.andThen(
        when(() => hasGone),
        Effect.sleep(200)
      )
      expect(yield* local(draft.get)).toBe(3)
    })
  ))

it("a stalled write does not overwrite a later one, even after a call deduplicated by its idempotency key", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, second, state, use } = yield* setUp({ timeout: 800 })
      const keyed = remote.put({ n: 1 }, { idempotencyKey: "first" })
      yield* use(keyed)
      const stalled = Latch.makeUnsafe()
      let hasGone = false
      state.onCommit = Effect.map(stalled.await, () => void (hasGone = true))
      expect((yield* Effect.flip(use(remote.put({ n: 2 })))).reason._tag).toBe("CommitUnknown")
      link.target = second
      link.cut()
      // A call that waits keeps the series of the stalled one busy.
      const waiting = yield* Effect.forkChild(use(remote.wait({})), { startImmediately: true })
      yield* use(Effect.andThen(keyed, remote.put({ n: 3 })))
      yield* stalled.open
      yield* Effect.andThen(
        when(() => hasGone),
        Effect.sleep(200)
      )
      expect(yield* local(draft.get)).toBe(3)
      yield* Fiber.interrupt(waiting)
    })
  ))

it("later calls don't overtake a call that is retried after a store error", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, start, state, use } = yield* setUp()
      yield* use(remote.step({ n: 0 }))
      // After a lost response, a client retries a call that is refused.
      link.isSilent = true
      const calls = yield* Effect.forEach([1, 2, 3], (n) => start(remote.step({ n })))
      yield* Effect.sleep(50)
      state.onCommit = Effect.suspend(() => {
        state.onCommit = Effect.void
        return Effect.fail(unavailable("no leader"))
      })
      link.isSilent = false
      link.cut()
      yield* Fiber.joinAll(calls)
      expect(yield* local(log.values())).toEqual([0, 1, 2, 3])
    })
  ))

it("in memory, a write that arrives after a later write is refused, and a duplicate is deduplicated", () =>
  simulated(
    Effect.gen(function* () {
      const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int]) })
      const inMemory = { log, space }
      const { port } = yield* serveApi(inMemory, MemoryBackend.layer(), { rawStore: false })
      const connect = Effect.flatMap(
        Layer.build(RemoteStore.layerConnection({ url: `weft://127.0.0.1:${port}` })),
        (connection) => Effect.provideContext(RpcClient.make(Collections.rpcs(inMemory)), connection)
      )
      const [old, current] = [yield* connect, yield* connect]
      const copy = (pipeline: string, number: number) => ({
        headers: {
          ...toHeaders({ series: `${pipeline}-${number}`, sequence: 1 }),
          [orderHeader]: orderToText({ pipeline, number, previous: 0, followsUnknown: true })
        }
      })
      const writes = [
        (client: typeof old, n: number) => Effect.asVoid(client["log.appendAll"]({ values: [n] }, copy("log", n))),
        (client: typeof old, n: number) => client["space.out"]({ tuple: [n] }, copy("space", n))
      ]
      for (const write of writes) {
        yield* Effect.andThen(write(current, 1), write(current, 3))
        expect(yield* Effect.flip(write(old, 2))).toMatchObject({ reason: { _tag: "Unavailable", code: "Overtaken" } })
        yield* write(old, 1)
      }
      expect(yield* current["log.values"]({})).toEqual([1, 3])
      expect(yield* current["space.readAll"]({ template: JSON.stringify(toData([any])) })).toEqual([[1], [3]])
    })
  ))

it("a mutation is refused if its predecessor has not run, or if a later mutation has run", () =>
  simulated(
    Effect.gen(function* () {
      const { port } = yield* serveApi(api, MemoryBackend.layer(), { rawStore: false })
      const connection = yield* Layer.build(RemoteStore.layerConnection({ url: `weft://127.0.0.1:${port}` }))
      const client = yield* Effect.provideContext(RpcClient.make(Collections.rpcs(api)), connection)
      const copy = (number: number, previous: number, needs = 0) => {
        const order = orderToText({ pipeline: "page", number, previous, followsUnknown: false, isMutation: true })
        const headers = { ...toHeaders({ series: `s${number}`, sequence: 1 }), [orderHeader]: order }
        return client["step.call"]({ n: number, needs }, { headers })
      }
      expect(yield* Effect.flip(copy(2, 1))).toMatchObject({ isPast: false })
      // The client abandons the first mutation, and later the third, which waits.
      yield* copy(2, 0)
      expect(yield* Effect.flip(copy(1, 0))).toMatchObject({ isPast: true })
      const waiting = yield* Effect.forkChild(Effect.flip(copy(3, 0, 7)), { startImmediately: true })
      yield* Effect.all([copy(4, 3), copy(2, 1), copy(5, 0)])
      expect(yield* Fiber.join(waiting)).toMatchObject({ isPast: true })
      expect(yield* client["log.values"]({})).toEqual([2, 4, 5])
    })
  ))

it("a refused call does not run on retry if a later call has committed and its response was lost", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, start, use } = yield* setUp()
      yield* use(remote.step({ n: 0 }))
      // The server refuses the first call and commits the second, and the client learns of neither.
      link.losesResponses = true
      yield* local(draft.set(busy))
      const refused = yield* start(remote.step({ n: 1, millis: 300 }))
      const committed = yield* start(remote.step({ n: 2 }))
      while (!(yield* local(log.values())).includes(2)) yield* Effect.sleep(10)
      yield* local(draft.set(0))
      link.cut()
      // If the second call returned before the first call had ended, the cut below would lose the first call's retry.
      yield* Fiber.join(committed)
      link.cut()
      expect((yield* Effect.flip(Fiber.join(refused))).message).toContain("a later call of this client")
      expect(yield* local(log.values())).toEqual([0, 2])
    })
  ))

it("concurrent calls of a function each see the writes of the previous call", () =>
  simulated(
    Effect.gen(function* () {
      const { local, start } = yield* setUp()
      yield* Fiber.joinAll(yield* Effect.forEach([1, 2, 3], (n) => start(remote.next({ n }))))
      expect(yield* local(draft.get)).toBe(3)
    })
  ))

it("a call that needs the write of the call before it keeps its position in the order", () =>
  simulated(
    Effect.gen(function* () {
      const { local, start } = yield* setUp({ timeout: 3000 })
      const steps = [{ n: -1, millis: 100 }, { n: 2, needs: -1 }, { n: -3 }]
      yield* Fiber.joinAll(yield* Effect.forEach(steps, (payload) => start(remote.step(payload))))
      expect(yield* local(log.values())).toEqual([-1, 2, -3])
    })
  ))

it("a call keeps waiting after a reconnect, although its client has not learned that a later one overtook it", () =>
  simulated(
    Effect.gen(function* () {
      const { link, local, start } = yield* setUp()
      link.losesResponses = true
      const waiting = yield* start(remote.step({ n: 1, needs: -1 }))
      const passing = yield* start(remote.step({ n: 2 }))
      while (!(yield* local(log.values())).includes(2)) yield* Effect.sleep(10)
      link.cut()
      yield* Fiber.join(passing)
      yield* local(draft.set(-1))
      yield* Fiber.join(waiting)
      expect(yield* local(log.values())).toEqual([2, 1])
    })
  ))

it("a call that is refused because its client's clock is ahead is retried before later calls", () =>
  simulated(
    Effect.gen(function* () {
      const { local, start, state } = yield* setUp()
      state.aheadMillis = maxLeadMillis + 60_000
      const refused = yield* start(remote.log.append(1))
      state.aheadMillis = maxLeadMillis - 60_000
      yield* Fiber.joinAll([refused, yield* start(remote.log.append(2))])
      expect(yield* local(log.values())).toEqual([1, 2])
    })
  ))

it("a call that is refused because its client's clock is ahead is not blocked by a waiting function", () =>
  simulated(
    Effect.gen(function* () {
      const { local, start, state, use } = yield* setUp({ timeout: 3000 })
      const waiting = yield* start(remote.step({ n: 1, needs: -1 }))
      yield* use(remote.step({ n: 0 }))
      state.aheadMillis = 2 * maxLeadMillis
      yield* use(remote.draft.set(-1))
      yield* Fiber.join(waiting)
      expect(yield* local(log.values())).toEqual([0, 1])
    })
  ))
