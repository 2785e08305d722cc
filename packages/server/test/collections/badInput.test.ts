/**
 * Remote handles and servers refuse invalid arguments with `InvalidInput`. A "third-party client" calls the RPCs
 * directly, without the checks of Weft's own client.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { Coordination, DMap, DQueue, Store, type StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { fromCounter } from "@weft/domain/core/values/Value"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { protocol, serve } from "../support/connection.ts"
import * as served from "../support/served.ts"

const collections = {
  ages: DMap.make("ages", { key: Schema.String, value: Schema.Int }),
  inbox: DQueue.make("inbox", { value: Schema.String })
}
const { ages, inbox } = Collections.remote(collections)

it("an invalid value, limit or version is InvalidInput, and nothing is sent", () =>
  Effect.gen(function* () {
    const port = yield* serve(Collections.rpcs(collections), Collections.layerHandlers(collections))
    yield* Effect.gen(function* () {
      for (const use of [
        ages.set("ada", 1.5),
        ages.entries({ limit: Number.NaN }),
        ages.evictExpired(0.5),
        inbox.takeN(Number.NaN),
        Stream.runDrain(ages.changes({ from: Number.NaN }))
      ]) {
        const error = yield* Effect.flip(use as Effect.Effect<unknown, StoreError, Collections.Remote>)
        expect(error.reason._tag).toBe("InvalidInput")
      }
      expect(yield* ages.size).toBe(0)
    }).pipe(Effect.provide(Collections.layerRemote(collections).pipe(Layer.provide(protocol(port)))))
  }).pipe(Effect.provide(Store.layerMemory), Effect.scoped, Effect.runPromise))

it("an invalid permits, count or parties throws in a client, and a server responds with InvalidInput", () =>
  Effect.gen(function* () {
    const members = { tools: Coordination.make() }
    expect(() => Collections.remote(members).tools.semaphore("a", { permits: 0 })).toThrow(RangeError)
    const port = yield* serve(Collections.rpcs(members), Collections.layerHandlers(members))
    const client = yield* Effect.provide(RpcClient.make(Collections.rpcs(members)), yield* Layer.build(protocol(port)))
    for (const call of [
      client["tools.available"]({ name: "a", permits: 0 }),
      client["tools.count"]({ name: "a", count: -1 }),
      client["tools.waiting"]({ name: "a", parties: 1001 })
    ]) {
      expect(String(yield* Effect.flip(call))).toMatch(/InvalidInput.*must be a whole number/)
    }
  }).pipe(Effect.provide(Store.layerMemory), Effect.scoped, Effect.runPromise))

it("the raw store refuses malformed keys and numbers from a third-party client with InvalidInput", () =>
  served.run(
    Effect.gen(function* () {
      const url = `weft://127.0.0.1:${yield* served.serve({})}`
      const { changes, commit, outcome, read } = yield* Effect.provide(
        Backend,
        yield* Layer.build(RemoteStore.layer({ url }))
      )
      const refused = (call: Effect.Effect<unknown, StoreError>) =>
        Effect.map(Effect.flip(call), ({ reason }) => expect(reason._tag).toBe("InvalidInput"))
      // Keys are byte strings, so this character would be truncated to the key "k" on disk.
      const key = "\u016b"
      const id = { client: "s", sequence: 1 }
      const empty = { id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes: [] }
      const malformed: ReadonlyArray<Partial<CommitRequest>> = [
        { writes: [{ _tag: "Delete", key }] },
        { writes: [{ _tag: "DeleteRange", start: "a", end: key }] },
        { writes: [{ _tag: "Append", prefix: "a", index: 0, suffix: key, value: fromCounter(1) }] },
        { reads: [{ key, version: 0 }] },
        { reads: [{ key: "k", version: Number.NaN }] },
        { ranges: [{ start: "a", end: "b", version: 0, entries: [{ key, version: 0 }] }] },
        { id: { ...id, client: key } },
        { resolvedBelow: Number.NaN },
        { atMillis: Number.NaN }
      ]
      for (const part of malformed) yield* refused(commit([{ ...empty, ...part }]))
      yield* refused(read({ keys: [key], ranges: [] }))
      yield* refused(read({ keys: [], ranges: [{ start: "a", end: key }] }))
      yield* refused(Stream.runDrain(changes({ from: 0.5, values: false })))
      yield* refused(outcome({ ...id, client: key }))
      expect(yield* commit([empty])).toMatchObject([{ _tag: "Committed" }])
    })
  ))

it("a port that cannot exist is InvalidInput", async () => {
  for (const port of [-1, 1.5, 65_536]) {
    const error = await served.run(Effect.flip(served.serve({ port })))
    expect(error.reason._tag).toBe("InvalidInput")
  }
})
