/** Tests the read cache and the read batching of `RemoteBackend`, while another process writes to the store. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { ReadCache } from "@weft/domain/unstable"
import type { ReadCheck, ReadReply, ReadRequest } from "@weft/domain/core/commits/Commit"
import { maxRecentCommits } from "@weft/domain/core/machine/KeyLog"
import { Value } from "@weft/domain/core/values/Value"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreError from "@weft/domain/StoreError"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import { chunkBytes } from "../../src/protocol/store/readChunks.ts"
import { listen, protocol, proxy, storeServer } from "../support/connection.ts"
import { run } from "../support/served.ts"
import { originKey } from "@weft/domain/core/StoreIdentity"
import { storeError } from "@weft/domain/internal/errors"

let sequence = 0

const set = (store: Backend["Service"], key: string, size = 3, reads: ReadonlyArray<ReadCheck> = []) => {
  const id = { client: "test", sequence: ++sequence }
  const writes = [{ _tag: "Set", key, value: new Value(new Uint8Array(size)) } as const]
  return store.commit([{ id, resolvedBelow: 0, base: 0, atMillis: 0, reads, ranges: [], writes }])
}

const get = (store: Backend["Service"], key: string, at?: number) => store.read({ keys: [key], ranges: [], at })

/** Serves a new store. `afterRead` runs in the server between a read and its response. */
const serve = Effect.fnUntraced(function* (
  afterRead: (request: ReadRequest) => Effect.Effect<unknown, StoreError.StoreError> = () => Effect.void
) {
  const store = MemoryBackend.make()
  const calls: Array<ReadRequest> = []
  const served = Backend.of({
    ...store,
    location: undefined,
    read: (request) =>
      Effect.tap(store.read(request), () => {
        // The server reads which store it has.
        if (request.keys[0] === originKey) return Effect.void
        calls.push(request)
        return afterRead(request)
      })
  })
  return { store, calls, port: yield* Effect.provideService(listen(storeServer), Backend, served) }
})

const connect = (port: number) =>
  Effect.map(Layer.build(Layer.provide(RemoteBackend.layer(), protocol(port))), Context.get(Backend))

it("concurrent reads share one call, and a read at a cached version needs none", () =>
  run(
    Effect.gen(function* () {
      const { calls, port, store } = yield* serve()
      const client = yield* connect(port)
      const keys = Array.from({ length: 40 }, (_, i) => `k${i}`)
      for (const key of keys) yield* set(store, key)
      const replies = yield* Effect.forEach(keys, (key) => get(client, key), { concurrency: "unbounded" })
      expect(replies.map(({ cells }) => cells[0]?.version)).toEqual(keys.map((_, i) => i + 1))
      yield* set(client, "k1")
      expect(yield* get(client, "k0", 40)).toMatchObject({ version: 40, cells: [{ version: 1 }] })
      expect(calls).toHaveLength(1)
      expect(yield* get(client, "k1", 40)).toMatchObject({ version: 41, cells: [{ version: 41 }], changed: ["k1"] })
    })
  ))

it("a conflict evicts only the cached cells that other processes have changed", () =>
  run(
    Effect.gen(function* () {
      const { calls, port, store } = yield* serve()
      const client = yield* connect(port)
      yield* client.read({ keys: ["a", "b"], ranges: [] })
      yield* set(store, "a")
      expect(yield* set(client, "c", 3, [{ key: "a", version: 0 }])).toMatchObject([{ _tag: "Conflict" }])
      yield* set(store, "d")
      yield* set(client, "c")
      const cache = client.readCache!
      expect(cache.version()).toBe(3)
      expect(["a", "b", "c"].map((key) => cache.cell(key))).toMatchObject(["unknown", undefined, { version: 3 }])
      expect(calls).toHaveLength(1)
    })
  ))

it("a read does not join a call that was sent, and a late response puts no stale cell into the cache", () =>
  run(
    Effect.gen(function* () {
      const [hasRead, mayRespond] = [yield* Latch.make(), yield* Latch.make()]
      const { calls, port, store } = yield* serve((): Effect.Effect<void> =>
        calls.length === 2 ? Effect.andThen(hasRead.open, mayRespond.await) : Effect.void
      )
      const client = yield* connect(port)
      yield* get(client, "other")
      const first = yield* Effect.forkChild(get(client, "a"))
      yield* hasRead.await
      yield* set(store, "a")
      expect((yield* get(client, "a")).cells).toMatchObject([{ version: 1 }])
      yield* mayRespond.open
      expect((yield* Fiber.join(first)).cells).toEqual([undefined])
      expect(client.readCache!.cell("a")).toMatchObject({ version: 1 })
    })
  ))

it("a denied read does not fail the other reads of its batch", () =>
  run(
    Effect.gen(function* () {
      const denied = storeError(new StoreError.Denied({ message: "no right" }))
      const { port } = yield* serve(({ keys }: ReadRequest) => (keys.includes("c") ? Effect.fail(denied) : Effect.void))
      const client = yield* connect(port)
      const keys = ["a", "b", "c", "d", "e"]
      const failed = yield* Effect.forEach(keys, (key) => Effect.isFailure(get(client, key)), { concurrency: 5 })
      expect(failed).toEqual([false, false, true, false, false])
    })
  ))

it("the cache survives neither a switch to another store with the same versions, nor a new epoch", () =>
  run(
    Effect.gen(function* () {
      const [one, other] = [yield* serve(), yield* serve()]
      yield* set(one.store, "a", 3)
      yield* set(other.store, "a", 4)
      let { port } = one
      const between = yield* proxy(() => port)
      const client = yield* connect(between.port)
      yield* get(client, "a")
      port = other.port
      between.cut()
      yield* get(client, "b")
      expect(client.readCache!.cell("a")).toBe("unknown")
      yield* other.store.raiseEpoch!(1)
      yield* get(client, "c")
      expect(client.readCache!.cell("b")).toBe("unknown")
    })
  ))

it("a cached get takes one round trip despite other commits, and never returns a stale value", () =>
  run(
    Effect.gen(function* () {
      const { calls, port, store } = yield* serve()
      const notes = DMap.make("notes", { key: Schema.String, value: Schema.Int })
      const here = yield* Layer.build(Store.layer(Layer.succeed(Backend, yield* connect(port))))
      const there = yield* Layer.build(Store.layer(Layer.succeed(Backend, store)))
      const getAfter = Effect.fnUntraced(function* (write: Effect.Effect<unknown, StoreError.StoreError, Store>) {
        yield* Effect.provide(write, there)
        calls.length = 0
        return [Option.getOrUndefined(yield* Effect.provide(notes.get("a"), here)), calls.length]
      })
      yield* getAfter(notes.set("a", 1))
      expect(yield* getAfter(notes.set("b", 1))).toEqual([1, 1])
      expect(yield* getAfter(notes.set("a", 2))).toEqual([2, 2])
      expect(yield* getAfter(notes.remove("a"))).toEqual([undefined, 2])
      expect(yield* getAfter(notes.set("a", 3))).toEqual([3, 2])
      // More commits than a response lists.
      const many = Effect.forEach(Array.from({ length: maxRecentCommits }), (_, i) => notes.set("b", i))
      expect((yield* getAfter(Effect.andThen(notes.set("a", 4), many)))[0]).toBe(4)
    })
  ))

it("the chunks of a large reply are joined to the same cells and ranges", () =>
  run(
    Effect.gen(function* () {
      const { calls, port, store } = yield* serve()
      const client = yield* connect(port)
      for (const key of "abcd") yield* set(store, key, chunkBytes / 2)
      const all = { start: "a", end: "z" }
      const none = { start: "x", end: "y" }
      const request = { keys: ["a", "x", "b", "c"], ranges: [none, all, none, { ...all, reverse: true }, none] }
      const outline = ({ cells, ranges }: ReadReply) => [
        cells.map((cell) => cell?.version),
        ranges.map((range) => range.map(({ cell, key }) => [key, cell.value.size]))
      ]
      expect(outline(yield* client.read(request))).toEqual(outline(yield* store.read(request)))
      expect(calls).toHaveLength(1)
    })
  ))

it("a commit id that is reused with other writes does not poison the cache of an intermediate server", () =>
  run(
    Effect.gen(function* () {
      const { port, store } = yield* serve()
      const behind = yield* connect(port)
      const client = yield* connect(yield* Effect.provideService(listen(storeServer), Backend, behind))
      yield* get(behind, "k")
      yield* set(store, "k", 3)
      sequence--
      expect(yield* set(client, "k", 9)).toMatchObject([{ _tag: "Committed", version: 1 }])
      expect((yield* get(behind, "k", 1)).cells[0]!.value.size).toBe(3)
    })
  ))

it("addCommits caches a request's writes only if this call, not an earlier one, has committed them", () => {
  const sizeAfter = (missedUpTo: number) => {
    const cache = new ReadCache()
    const id = { client: "test", sequence: 1 }
    const writes = [{ _tag: "Set", key: "k", value: new Value(new Uint8Array(9)) } as const]
    const request = { id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes }
    const update = { version: 1, recent: { from: 0, missedUpTo, commits: [{ version: 1, keys: ["k"] }] } }
    cache.addCommits([request], [{ _tag: "Committed", version: 1 }], update, cache.ask())
    const cell = cache.cell("k")
    return cell === "unknown" ? cell : cell?.value.size
  }
  expect([sizeAfter(0), sizeAfter(1)]).toEqual([9, "unknown"])
})
