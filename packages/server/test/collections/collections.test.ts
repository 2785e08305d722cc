/**
 * Tests remote handles over real sockets: both wire formats, exactly-once effects when responses are lost, interrupted
 * takes, and errors.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as RpcClient from "effect/rpc/RpcClient"
import { describe, expect, it } from "vitest"
import { DCounter, DMap, DQueue, DRef, DDoc, Store, type StoreError, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import * as Prng from "@weft/domain/testing/Prng"
import * as Interruptions from "@weft/domain/test/collections/interruptionLaws"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Collections from "../../src/Collections.ts"
import { lastCallsOf } from "../../src/serve/calls/storedCalls.ts"
import { type Format, protocol, proxy, serve, throughCuts } from "../support/connection.ts"
import { longQueueTime } from "../support/longQueueTime.ts"

const seed = Prng.chooseSeed()
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/server/test/collections/collections.test.ts`

const User = Schema.Struct({ name: Schema.String, age: Schema.BigInt })
const collections = {
  users: DMap.make("users", { key: Schema.Tuple([Schema.String, Schema.BigInt]), value: User }),
  inbox: DQueue.make("inbox", { value: Schema.Number }),
  box: DQueue.make("box", { value: Schema.Number, capacity: 1 }),
  total: DCounter.make("total"),
  clock: DRef.make("clock", { value: Schema.Number, initial: 0 }),
  form: DDoc.make("form", {
    value: Schema.Struct({ hits: Schema.Number, note: Schema.String, sent: Schema.Date }),
    initial: { hits: 0, note: "", sent: new Date(0) }
  })
}
const group = Collections.rpcs(collections)
const client = Collections.remote(collections)
const handlers = Collections.layerHandlers(collections, longQueueTime)
const quick = { retry: Schedule.spaced("5 millis") }

/** Runs a program of a client in the scope of a server and a store, through a proxy. */
const connected = <A, E>(
  run: (world: {
    readonly cut: () => number
    readonly swallowResponses: () => void
    readonly port: number
  }) => Effect.Effect<A, E, Collections.Remote | Store>,
  options: {
    readonly format?: Format
    readonly timeout?: number
    readonly maxCalls?: number
  } = {}
) =>
  Effect.gen(function* () {
    const port = yield* serve(group, handlers, options.format)
    const between = yield* proxy(() => port)
    const { maxCalls, timeout = 60_000 } = options
    const remote = Collections.layerRemote(collections, { ...quick, timeout, maxCalls }).pipe(
      Layer.provide(protocol(between.port, options.format))
    )
    return yield* Effect.provide(run({ ...between, port }), remote)
  }).pipe(
    Effect.provide(Store.layer(MemoryBackend.layer())),
    // Servers log each connection that was cut.
    Effect.provideService(References.MinimumLogLevel, "None"),
    Effect.scoped,
    Effect.runPromise
  )

it("getVersioned gives a client the expiry time of an entry", () =>
  connected(() =>
    Effect.gen(function* () {
      const key = ["a", 1n] as const
      yield* client.users.set(key, { name: "Ada", age: 36n }, { timeToLive: "1 day" })
      const stored = yield* collections.users.getVersioned(key)
      expect(Option.getOrThrow(stored).expiresAtMillis).toBeTypeOf("number")
      expect(yield* client.users.getVersioned(key)).toEqual(stored)
    })
  ))

describe("over every format", () => {
  for (const format of ["ndjson", "binary"] as const) {
    it(`${format}: keys, values, ranges, changes and errors round-trip`, () =>
      connected(
        () =>
          Effect.gen(function* () {
            const heard = yield* client.users.changes().pipe(Stream.take(2), Stream.runCollect, Effect.forkChild)
            // The stream misses changes until the server has opened it, so this keeps writing.
            const sets = Effect.repeat(client.users.set(["a", 7n], { name: "Ada", age: 36n }), { times: 200 })
            yield* Effect.raceFirst(Fiber.await(heard), Effect.andThen(sets, Effect.never))
            const changes = yield* Fiber.join(heard)
            expect(changes.map((change) => change._tag === "Updated" || change._tag === "Added")).toEqual([true, true])
            expect(changes.every((change) => change._tag !== "Gap" && change.key?.[1] === 7n)).toBe(true)
            yield* client.users.set(["b", -1n], { name: "Bob", age: 2n ** 70n })
            expect(yield* client.users.keys({ prefix: ["b"] })).toEqual([["b", -1n]])
            expect(yield* client.users.entries({ from: ["a", 8n], reverse: true })).toEqual([
              [["b", -1n], { name: "Bob", age: 2n ** 70n }]
            ])
            expect(yield* client.users.values()).toHaveLength(2)
            yield* client.form.set({ hits: 0, note: "x", sent: new Date(7) })
            const fields = yield* client.form.changes({ from: 0 }).pipe(Stream.take(3), Stream.runCollect)
            expect(fields).toMatchObject([
              { key: ["hits"], value: 0 },
              { key: ["note"], value: "x" },
              { key: ["sent"], value: new Date(7) }
            ])
            const error = yield* Effect.flip(client.total.add(0.5))
            expect([error._tag, error.reason._tag]).toEqual(["StoreError", "InvalidInput"])
          }),
        { format }
      ))
  }
})

describe("update functions, which run in the client,", () => {
  it("lose no update under concurrency", () =>
    connected(() =>
      Effect.gen(function* () {
        const key = ["k", 1n] as const
        yield* client.users.set(key, { name: "", age: 0n })
        const older = (user: typeof User.Type) => ({ ...user, age: user.age + 1n })
        const eight = <A, E, R>(self: Effect.Effect<A, E, R>) =>
          Effect.all(
            Array.from({ length: 8 }, () => self),
            { concurrency: "unbounded" }
          )
        yield* eight(client.users.modify(key, older))
        yield* eight(client.users.modifyAt(key, Option.map(older)))
        yield* eight(client.clock.update((n) => n + 1))
        yield* eight(client.form.at("hits").update((n) => n + 1))
        expect(yield* client.users.get(key)).toEqual(Option.some({ name: "", age: 16n }))
        expect([yield* client.clock.get, yield* client.form.at("hits").get]).toEqual([8, 8])
        yield* client.users.modifyAt(key, () => Option.none())
        expect(yield* client.users.isEmpty).toBe(true)
      })
    ))
})

describe("calls take effect exactly once", () => {
  it("increments, offers and takes apply once each while connections are cut", () =>
    connected(({ cut, swallowResponses }) =>
      Effect.gen(function* () {
        const random = Prng.make(seed)
        const calls = isFullScale ? 1_000 : 50
        const faultsMin = isFullScale ? 200 : 20
        let asked = 0
        const taken: Array<number> = []
        const round = Effect.suspend(() => {
          const values = Array.from({ length: calls }, (_, i) => asked + i)
          asked += calls
          return Effect.andThen(
            Effect.forEach(
              values,
              (i) => Effect.all([client.total.increment, client.inbox.offer(i)], { discard: true }),
              {
                concurrency: 8,
                discard: true
              }
            ),
            Effect.forEach(values, () => Effect.map(client.inbox.take, (value) => void taken.push(value)), {
              concurrency: 8,
              discard: true
            })
          )
        })
        const faults = yield* throughCuts(round, { cut, swallowResponses }, random, faultsMin)
        // The client's last connection may still swallow responses.
        cut()
        expect(yield* client.total.get, replay).toBe(asked)
        expect(
          taken.toSorted((a, b) => a - b),
          replay
        ).toEqual(Array.from({ length: asked }, (_, i) => i))
        expect(faults, replay).toBeGreaterThanOrEqual(faultsMin)
        // One result is remembered for each call that was in flight at the same time.
        const kept = yield* lastCallsOf(Store).size
        expect(kept, replay).toBeLessThan(40)
        expect(kept, replay).toBeGreaterThan(0)
      })
    ))

  it("a waiting take that is interrupted takes nothing, and other waiting takes and offers complete", () =>
    connected(() =>
      Effect.gen(function* () {
        const waiting = yield* Effect.forkChild(client.inbox.take)
        yield* Effect.sleep("20 millis")
        yield* Fiber.interrupt(waiting)
        yield* client.inbox.offer(1)
        expect(yield* client.inbox.size).toBe(1)
        const next = yield* Effect.forkChild(client.inbox.takeN(2))
        yield* client.inbox.offer(2)
        expect(yield* Fiber.join(next)).toEqual([1, 2])
        // An offer to a full queue waits, and continues when there is capacity.
        yield* client.box.offer(1)
        const full = yield* Effect.forkChild(client.box.offer(2))
        expect(yield* client.box.take).toBe(1)
        expect(yield* Fiber.join(full)).toBe(true)
        expect(yield* client.box.takeBetween(2, Infinity)).toEqual([2])
      })
    ))

  it("a retry gets the stored response, and a copy that arrives after the next call does nothing", () =>
    connected(({ port }) =>
      Effect.gen(function* () {
        const raw = yield* RpcClient.make(group)
        const as = (id: string) => ({ headers: { "weft-call": id } })
        const again = raw["total.addAndGet"]({ delta: 5 }, as("me:1"))
        expect([yield* again, yield* again]).toEqual([5, 5])
        // The next call of the series acknowledges the response to the first.
        yield* raw["total.addAndGet"]({ delta: 1 }, as("me:2"))
        const late = yield* Effect.flip(again)
        expect(late._tag === "StoreError" && late.reason._tag).toBe("CommitUnknown")
        expect(yield* raw["total.get"]({})).toBe(6)
        const bad = yield* Effect.flip(raw["total.add"]({ delta: 5 }, as("no id")))
        expect(bad._tag === "StoreError" && bad.reason._tag).toBe("InvalidInput")
        // A client without ids is served too.
        yield* raw["total.add"]({ delta: 4 })
        expect(yield* raw["total.get"]({})).toBe(10)
      }).pipe(Effect.provide(protocol(port)), Effect.scoped)
    ))
})

describe("a take that is interrupted at any moment has taken nothing", () => {
  const taken = Interruptions.collections
  const ways = Interruptions.takeMethods(Collections.remote(taken))

  const cases = ways.map((way, i) => ({ way, i, name: way.name }))
  it.each(cases)("$name", { timeout: 600_000 }, ({ i, way }) =>
    Effect.gen(function* () {
      const port = yield* serve(Collections.rpcs(taken), Collections.layerHandlers(taken, longQueueTime))
      const between = yield* proxy(() => port)
      const remote = Collections.layerRemote(taken, quick).pipe(Layer.provide(protocol(between.port)))
      // Responses that cross a cut connection are lost as well.
      const cuts = Effect.forever(Effect.andThen(Effect.sleep("50 millis"), Effect.sync(between.cut)))
      yield* Effect.forkScoped(cuts)
      const count = isFullScale ? (i === 0 ? 20_000 : 1_000) : 40
      const interrupted = yield* Effect.provide(Interruptions.checkInterruptedTakes(way, count), remote)
      expect(interrupted).toBe(count)
    }).pipe(
      Effect.provide(Store.layer(CollectionSuite.withoutSyncMethods(MemoryBackend.layer()))),
      Effect.provideService(References.MinimumLogLevel, "None"),
      Effect.scoped,
      Effect.runPromise
    )
  )

  it("a poll that arrives after its own requeue fails with CommitUnknown, and takes nothing", () =>
    connected(({ port }) =>
      Effect.gen(function* () {
        const raw = yield* RpcClient.make(group)
        const as = (id: string) => ({ headers: { "weft-call": id } })
        yield* collections.inbox.offerAll([1, 2])
        const take = raw["inbox.pollUpTo"]({ max: 1 }, as("me:1"))
        const requeue = raw["inbox.requeue"]({ series: "me", sequence: 1 })
        expect(yield* take).toEqual([1])
        yield* requeue
        yield* requeue
        expect(yield* collections.inbox.values()).toEqual([1, 2])
        yield* raw["inbox.requeue"]({ series: "me", sequence: 2 })
        for (const late of [take, raw["inbox.pollUpTo"]({ max: 1 }, as("me:2"))]) {
          const error = yield* Effect.flip(late)
          expect(error._tag === "StoreError" && error.reason._tag).toBe("CommitUnknown")
        }
        expect(yield* collections.inbox.values()).toEqual([1, 2])
      }).pipe(Effect.provide(protocol(port)), Effect.scoped)
    ))
})

describe("errors say what happened", () => {
  it("a call beyond maxCalls is refused unsent, and succeeds once the calls in flight have ended", () =>
    connected(
      () =>
        Effect.gen(function* () {
          const limitOf = <A>(self: Effect.Effect<A, StoreError, Collections.Remote>) =>
            Effect.map(Effect.flip(self), ({ reason }) => (reason._tag === "Overloaded" ? reason.limit : reason._tag))
          const waits = [
            yield* Effect.forkChild(client.inbox.take, { startImmediately: true }),
            yield* Effect.forkChild(client.inbox.take, { startImmediately: true })
          ]
          expect(yield* limitOf(client.total.add(1))).toBe("maxCalls")
          expect(yield* limitOf(Stream.runDrain(client.total.changes()))).toBe("maxCalls")
          yield* Fiber.interrupt(waits.pop()!)
          yield* client.inbox.offer(7)
          expect(yield* Fiber.join(waits[0]!)).toBe(7)
          yield* Effect.all([client.total.increment, client.total.increment], { concurrency: 2 })
          expect(yield* client.total.get).toBe(2)
        }),
      { maxCalls: 2 }
    ))

  it("without a server, reads and writes fail with Unavailable, because none is sent", () =>
    Effect.gen(function* () {
      const between = yield* proxy(() => 1)
      const remote = Collections.layerRemote(collections, { ...quick, timeout: 100 }).pipe(
        Layer.provide(protocol(between.port))
      )
      yield* Effect.gen(function* () {
        const read = yield* Effect.flip(client.total.get)
        const write = yield* Effect.flip(client.total.increment)
        expect([read.reason._tag, read.isRetryable]).toEqual(["Unavailable", true])
        expect([write.reason._tag, write.isRetryable]).toEqual(["Unavailable", true])
      }).pipe(Effect.provide(remote))
    }).pipe(Effect.scoped, Effect.runPromise))

  it("if a server stops during a call, another server of the store completes it", () =>
    Effect.gen(function* () {
      let port = 0
      const between = yield* proxy(() => port)
      const remote = Collections.layerRemote(collections, quick).pipe(Layer.provide(protocol(between.port)))
      yield* Effect.gen(function* () {
        const first = yield* Effect.forkChild(
          Effect.scoped(
            Effect.flatMap(serve(group, handlers), (made) => {
              port = made
              return Effect.never
            })
          )
        )
        yield* client.total.increment
        const waiting = yield* Effect.forkChild(client.inbox.take)
        yield* Effect.sleep("20 millis")
        yield* Fiber.interrupt(first)
        port = yield* serve(group, handlers)
        yield* collections.inbox.offer(7)
        expect(yield* Fiber.join(waiting)).toBe(7)
        expect(yield* client.total.get).toBe(1)
      }).pipe(Effect.provide(remote))
    }).pipe(Effect.provide(Store.layer(MemoryBackend.layer())), Effect.scoped, Effect.runPromise))

  it("a remote handle inside a local transaction dies, and says that it belongs to another store", () =>
    connected(() =>
      Effect.gen(function* () {
        const inside = Tx.transact(
          Effect.andThen(collections.total.increment, client.total.get as Effect.Effect<number>)
        )
        const exit = yield* Effect.exit(inside)
        expect(String(exit)).toContain("belongs to another store")
        expect(yield* client.total.get).toBe(0)
      })
    ))

  it("Collections.rpcs throws for an entry that is not a collection", () => {
    expect(() => Collections.rpcs({ wrong: 5 as never })).toThrowErrorMatchingInlineSnapshot(
      `[TypeError: "wrong" is not a collection: pass handles from DMap.make and the like]`
    )
  })
})
