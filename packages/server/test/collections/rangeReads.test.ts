/** The reads of ranges through a typed client, in both formats of the wire. */
import { Effect, Layer, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DMap } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { expiring, readModelLaw } from "@weft/domain/test/collections/readModelLaw"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const Uuid = Schema.String.check(Schema.isUUID())
const mixed = Schema.Union([
  Schema.String,
  Schema.Tuple([Schema.String, Schema.String]),
  Schema.Tuple([Schema.BigInt, Schema.Int]),
  Schema.Tuple([Schema.Date, Schema.Int, Schema.Int])
])
const api = {
  tasks: expiring,
  events: DMap.make("events", { key: Schema.Tuple([Schema.Date, Uuid]), value: Schema.Int }),
  labels: DMap.make("labels", {
    key: Schema.Tuple([Schema.Union([Schema.String, Schema.Date]), Schema.Int]),
    value: Schema.Int
  }),
  mixed: DMap.make("mixed", { key: mixed, value: Schema.Int })
}
const remote = Collections.remote(api)

describe.for(["weft", "ws"])("%s", (scheme) => {
  const asClient = (program: Effect.Effect<unknown, unknown, Effect.Services<typeof remote.events.size>>) =>
    run(
      Effect.gen(function* () {
        const { port } = yield* serveApi(api, MemoryBackend.make())
        yield* Effect.provideContext(program, yield* Layer.build(Client.layer(api, `${scheme}://127.0.0.1:${port}`)))
      })
    )

  it("generated reads of a map and its indexes equal a model", () => asClient(readModelLaw.runThrough(remote.tasks)))

  it("a key prefix in a range bound keeps its types, such as Date and bigint", () =>
    asClient(
      Effect.gen(function* () {
        const id = "5f0c2b3e-8a51-4c0e-9d55-0b6f1f6a7c11"
        yield* remote.events.setMany([1, 2, 3].map((n) => [[new Date(n), id], n]))
        expect(yield* remote.events.values({ after: [new Date(1)], through: [new Date(2)] })).toEqual([2])
        yield* remote.labels.setMany([new Date(1).toISOString(), new Date(1)].map((label, i) => [[label, 0], i]))
        expect(yield* remote.labels.values({ prefix: [new Date(1)] })).toEqual([1])
        yield* remote.mixed.setMany([1, 2, 3].map((n) => [[new Date(n), 0, 0], n]))
        yield* remote.mixed.set([7n, 0], 7)
        yield* remote.mixed.set([new Date(2).toISOString(), "looks like a date"], 8)
        expect(yield* remote.mixed.values({ prefix: [new Date(2)] })).toEqual([2])
        expect(yield* remote.mixed.values({ prefix: [new Date(2)], through: [new Date(2), 0] })).toEqual([2])
        expect(yield* remote.mixed.values({ prefix: [7n], from: [7n], through: [7n] })).toEqual([7])
      })
    ))
})
