/** A typed client refuses what no server would accept, without encoding it. */
import { Effect, Option, Schema, SchemaGetter, Stream } from "effect"
import { expect, it } from "vitest"
import { Archive, DJobs, DList, DMap, DQueue, Store } from "@weft/domain"
import { maxValueDepth } from "@weft/domain/core/commits/Limits"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { layerOf, serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

let encoded = 0
const Counted = Schema.String.pipe(
  Schema.decodeTo(Schema.String, {
    decode: SchemaGetter.passthrough(),
    encode: SchemaGetter.transform((text: string) => {
      encoded++
      return text
    })
  })
)

const api = {
  map: DMap.make("map", { key: Schema.Int, value: Counted }),
  list: DList.make("list", { value: Counted }),
  jobs: DJobs.make("jobs", { value: Counted }),
  newest: DQueue.make("newest", { value: Schema.Int, capacity: 2, strategy: "sliding" }),
  json: DMap.make("json", { key: Schema.Int, value: Schema.Json })
}
const { jobs, json, list, map, newest } = Collections.remote(api)

const withClient = (body: Effect.Effect<void, unknown, any>, backend = MemoryBackend.make()) =>
  run(
    Effect.flatMap(serveApi(api, backend), ({ port }) =>
      Effect.provide(body, Client.layer(api, `weft://127.0.0.1:${port}`))
    ) as Effect.Effect<void>
  )

const limitOf = (call: Effect.Effect<unknown, any, any>) => Effect.map(Effect.flip(call), ({ reason }) => reason.limit)

function* endless<A>(make: (i: number) => A) {
  for (let i = 0; ; i++) yield make(i)
}

/** An import looks closely at a line with so long a number. */
const nested = (depth: number) => `${"[".repeat(depth)}1234567890123456${"]".repeat(depth)}`

it("too many items and too many bytes are not encoded", () =>
  withClient(
    Effect.gen(function* () {
      const large = "x".repeat(1_000_000)
      encoded = 0
      expect(yield* limitOf(map.setMany(endless((i) => [i, "x"])))).toBe("requestWrites")
      expect(yield* limitOf(list.appendAll(new Array(100_001).fill("x")))).toBe("requestWrites")
      expect(yield* limitOf(jobs.addMany(endless((i) => ({ value: `${i}` }))))).toBe("requestWrites")
      expect(yield* limitOf(list.appendAll(new Array(640).fill(large)))).toBe("maxFrameBytes")
      expect(yield* limitOf(map.setMany(endless(() => [1, large])))).toBe("maxIteratorBytes")
      expect(encoded).toBe(0)
    })
  ))

it("repeated keys are sent", () =>
  withClient(
    Effect.gen(function* () {
      yield* json.setMany(Array.from({ length: 100_001 }, (_, i) => [1, i]))
      expect(yield* json.values()).toEqual([100_000])
    })
  ))

it("items that the store may skip are sent if the heap has room for them", () =>
  withClient(
    Effect.gen(function* () {
      expect(yield* limitOf(newest.offerAll(endless((i) => i)))).toBe("requestWrites")
      yield* newest.offerAll(Array.from({ length: 310_000 }, (_, i) => i))
      expect(yield* newest.values()).toEqual([309_998, 309_999])
    })
  ))

it("the limit is that of the server's store", () =>
  withClient(
    Effect.gen(function* () {
      const { reason } = yield* Effect.flip(list.appendAll(endless(() => "x")))
      expect(reason).toMatchObject({ limit: "requestWrites", max: 150_000 })
    }),
    MemoryBackend.make({ limits: { requestWrites: 150_000 } })
  ))

it("a value at the limit on depth is stored, and a deeper one is refused", () =>
  withClient(
    Effect.gen(function* () {
      yield* json.set(1, JSON.parse(nested(maxValueDepth)))
      for (const depth of [maxValueDepth + 1, 1_000, 20_000])
        expect(yield* limitOf(json.set(1, JSON.parse(nested(depth))))).toBe("maxValueDepth")
      expect(JSON.stringify(yield* json.values())).toBe(`[${nested(maxValueDepth)}]`)
    })
  ))

it("a deep value of an earlier release can be read and removed", async () => {
  const backend = MemoryBackend.make()
  const fill = Effect.gen(function* () {
    yield* api.json.setMany([
      [1, "deep"],
      [2, "flat"]
    ])
    const text = yield* Stream.mkString(Archive.export([api.json]))
    const earlier = text.replace(`,"maxDepth":${maxValueDepth}`, "").replace('"deep"', nested(4_000))
    yield* Stream.runDrain(Archive.import([api.json], Stream.succeed(earlier), { replace: true }))
  })
  await Effect.runPromise(Effect.provide(fill, Store.layer(layerOf(backend))))
  await withClient(
    Effect.gen(function* () {
      expect(yield* json.get(2)).toEqual(Option.some("flat"))
      expect(JSON.stringify(yield* json.values())).toBe(`[${nested(4_000)},"flat"]`)
      yield* json.remove(1)
      expect(yield* json.size).toBe(1)
    }),
    backend
  )
})
