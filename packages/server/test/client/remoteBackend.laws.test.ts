/**
 * Tests `RemoteBackend` over real sockets. When connections break, each commit must apply once, and streams must
 * resume.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { describe, expect, it } from "vitest"
import { DMap, DRef, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { Value } from "@weft/domain/core/values/Value"
import { storeError } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreError from "@weft/domain/StoreError"
import { generousMillis } from "@weft/domain/test/timeouts"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import { layerHandlers } from "../support/wholeStore.ts"
import * as RpcServer from "effect/rpc/RpcServer"
import { listen, protocol, type Proxy, openRemote, proxy, storeServer as server } from "../support/connection.ts"

describe("a remote store whose connections break", () => {
  /** Runs a program on a remote store behind a proxy. */
  const behindProxy = <A, E>(run: (between: Proxy) => Effect.Effect<A, E, Store>) =>
    Effect.gen(function* () {
      const port = yield* listen(server, "binary")
      const between = yield* proxy(() => port)
      const backend = RemoteBackend.layer({ retry: Schedule.spaced("5 millis") }).pipe(
        Layer.provide(protocol(between.port, "binary"))
      )
      return yield* Effect.provide(run(between), Store.layer(backend))
    }).pipe(
      Effect.provide(MemoryBackend.layer()),
      // Servers log each connection that was cut.
      Effect.provideService(References.MinimumLogLevel, "None"),
      Effect.scoped,
      Effect.runPromise
    )

  it("counts each increment once while connections are cut and responses are lost", async () => {
    const total = DRef.make("total", { value: Schema.Int, initial: 0 })
    let round = 0
    let cuts = 0
    const found = await behindProxy((between) =>
      Effect.gen(function* () {
        const one = total.update((n) => n + 1)
        // On a busy machine, a round may end before it has a connection to cut.
        for (; round < 30 || cuts <= 15; round++) {
          const work = yield* Effect.forkChild(
            Effect.all(
              Array.from({ length: 8 }, () => one),
              { concurrency: "unbounded" }
            )
          )
          yield* Effect.yieldNow
          if (round % 2 === 0) between.swallowResponses()
          yield* Effect.sleep(5)
          cuts += between.cut()
          yield* Fiber.join(work)
        }
        return yield* total.get
      })
    )
    expect(found).toBe(8 * round)
  })

  it("resumes a stream of changes without a gap or a duplicate", async () => {
    const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })
    const heard = await behindProxy((between) =>
      Effect.gen(function* () {
        yield* numbers.set(0, 0)
        const heard = yield* numbers.follow().pipe(
          Stream.filter(({ _tag }) => _tag === "Added"),
          Stream.take(20),
          Stream.runCollect,
          Effect.forkChild
        )
        for (let i = 1; heard.pollUnsafe() === undefined; i++) {
          yield* numbers.set(i, i)
          if (i % 4 === 0) between.cut()
          yield* Effect.sleep(2)
        }
        return yield* Fiber.join(heard)
      })
    )
    const keys = heard.map((change) => ("key" in change ? change.key : -1))
    expect(keys).toEqual(keys.map((_, i) => keys[0]! + i))
  })

  it("keeps an idle stream open, although its connection breaks once an hour", async () => {
    const total = DRef.make("total", { value: Schema.Int, initial: 0 })
    const heard = await behindProxy((between) =>
      Effect.gen(function* () {
        let aheadMillis = 0
        const clock = yield* Clock.Clock
        const later: Clock.Clock = Object.assign(Object.create(clock) as Clock.Clock, {
          currentTimeMillisUnsafe: () => clock.currentTimeMillisUnsafe() + aheadMillis,
          currentTimeMillis: Effect.sync(() => clock.currentTimeMillisUnsafe() + aheadMillis)
        })
        const heard = yield* Store.changes({ from: 0 }).pipe(
          Stream.runHead,
          Effect.provideService(Clock.Clock, later),
          Effect.forkChild
        )
        for (let cuts = 0; cuts < 3; cuts++) {
          yield* Effect.sleep(100)
          between.cut()
          aheadMillis += 3_600_000
        }
        yield* total.set(7)
        return yield* Fiber.join(heard)
      })
    )
    expect(Option.isSome(heard)).toBe(true)
  })
})

const busy = { message: "too many calls", limit: "maxCalls", max: 1 }

it.for([
  ["the store is unavailable", Effect.fail(storeError(new StoreError.Unavailable({ message: "no leader" })))],
  ["the server is overloaded", Effect.fail(storeError(new StoreError.Overloaded(busy)))],
  ["the store has forgotten it", Effect.succeed([{ _tag: "TooOld", versionWatermark: 0, version: 0 } as const])]
] as const)("a commit whose response was lost counts once, even if %s when it is retried", async ([, response]) => {
  const total = DRef.make("total", { value: Schema.Int, initial: 0 })
  const inner = MemoryBackend.make()
  let commits = 0
  const failing: Backend["Service"] = {
    ...inner,
    sync: undefined,
    commit: (requests) => {
      commits++
      // An interrupt by the server is a lost response.
      if (commits === 3) return Effect.andThen(inner.commit(requests), Effect.interrupt)
      if (commits !== 4) return inner.commit(requests)
      return response
    }
  }
  const found = await Effect.gen(function* () {
    const port = yield* listen(server, "binary")
    const backend = RemoteBackend.layer().pipe(Layer.provide(protocol(port, "binary")))
    const one = total.update((n) => n + 1)
    return yield* Effect.provide(Effect.andThen(Effect.repeat(one, { times: 4 }), total.get), Store.layer(backend))
  }).pipe(Effect.provideService(Backend, failing), Effect.scoped, Effect.runPromise)
  expect(found).toBe(5)
  expect(commits).toBeGreaterThan(5)
})

it("a response that is too long for a message arrives in chunks, and other calls continue", async () => {
  const photos = DMap.make("photos", { key: Schema.Int, value: Schema.Uint8Array })
  const count = 9
  await Effect.gen(function* () {
    const port = yield* listen(server, "binary")
    const photo = new Uint8Array(15 * 1024 * 1024)
    const served = Layer.effect(Backend, Backend)
    yield* Effect.provide(
      Effect.forEach(
        Array.from({ length: count }, (_, key) => key),
        (key) => photos.set(key, photo)
      ),
      Store.layer(served)
    )
    const remote = RemoteBackend.layer({ timeout: generousMillis }).pipe(Layer.provide(protocol(port, "binary")))
    yield* Effect.gen(function* () {
      const waiting = yield* Effect.forkChild(Stream.runHead(Store.changes()))
      expect((yield* photos.values()).map(({ length }) => length)).toEqual(Array(count).fill(photo.length))
      expect(yield* photos.size).toBe(count)
      expect(yield* photos.entries({ limit: 1 })).toHaveLength(1)
      yield* photos.removeMany([0])
      expect(Option.isSome(yield* Fiber.join(waiting))).toBe(true)
    }).pipe(Effect.provide(Store.layer(remote)))
  }).pipe(Effect.provide(MemoryBackend.layer()), Effect.scoped, Effect.runPromise)
})

it("a batch of commits that exceeds one message fails with LimitExceeded, so that it can be split", async () => {
  const value = new Value(new Uint8Array(40 * 1024 * 1024))
  const rest = { resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [] }
  const commits = ["a", "b"].map((client) => ({
    id: { client, sequence: 1 },
    writes: [{ _tag: "Set", key: client, value } as const],
    ...rest
  }))
  const { reason } = await Effect.flatMap(Backend, ({ commit }) => Effect.flip(commit(commits))).pipe(
    Effect.provide(openRemote("long commit")),
    Effect.runPromise
  )
  expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "requestBytes" })
})

describe("a server that a client does not understand", () => {
  const open = (serving: Effect.Effect<number, unknown, Backend | Scope.Scope>) =>
    Effect.gen(function* () {
      const port = yield* serving
      const backend = RemoteBackend.layer().pipe(Layer.provide(protocol(port, "binary")))
      return yield* Effect.flip(Layer.build(backend))
    }).pipe(Effect.provide(MemoryBackend.layer()), Effect.scoped, Effect.runPromise)

  it("is reported with Denied if it speaks another protocol version", async () => {
    const newer = StoreRpcs.toLayerHandler("Store.open", () =>
      Effect.fail(storeError(new StoreError.Denied({ message: "The client speaks protocol 1 and the server 2" })))
    )
    const others = Layer.merge(layerHandlers, newer)
    const error = await open(listen(RpcServer.layer(StoreRpcs).pipe(Layer.provide(others)), "binary"))
    expect(error.reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining("protocol") })
  })

  it("is reported with Unavailable if it serves other RPCs than those of a store", async () => {
    const Other = RpcGroup.make(Rpc.make("hello"))
    const other = RpcServer.layer(Other).pipe(Layer.provide(Other.toLayer({ hello: () => Effect.void })))
    const error = await open(listen(other, "binary"))
    expect(error.reason).toMatchObject({
      _tag: "Unavailable",
      message: expect.stringContaining("does not serve a store")
    })
  })
})

it("a new client of a store beyond its first epoch opens it with one call", () =>
  Effect.gen(function* () {
    yield* Effect.flatMap(Backend, (store) => store.raiseEpoch!(0))
    const port = yield* listen(server, "binary")
    const openAndRead = Effect.gen(function* () {
      const tags: Array<string> = []
      const inner = yield* RpcClient.Protocol
      const send: typeof inner.send = (client, message) => {
        if (message._tag === "Request") tags.push(message.tag)
        return inner.send(client, message)
      }
      const store = yield* Effect.provideService(RemoteBackend.make(), RpcClient.Protocol, { ...inner, send })
      yield* store.read({ keys: [], ranges: [] })
      return tags
    }).pipe(Effect.scoped, Effect.provide(protocol(port, "binary")))
    yield* openAndRead
    expect(yield* openAndRead).toEqual(["Store.open", "Store.read"])
  }).pipe(Effect.provide(MemoryBackend.layer()), Effect.scoped, Effect.runPromise))
