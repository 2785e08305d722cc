/** Values whose JSON would be ambiguous reach the server and come back as they were. */
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DDoc, DMap, DQueue, Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { deduplicate } from "../../src/serve/calls/idempotency.ts"
import { protocol, serve } from "../support/connection.ts"

const Mixed = Schema.Union([Schema.Date, Schema.String, Schema.BigInt, Schema.Number, Schema.Null, Schema.Undefined])
const values = ["007", 7n, "Room 12", new Date(5), "NaN", Number.NaN, -0, null, undefined]

const collections = {
  cells: DMap.make("cells", { key: Schema.Union([Schema.String, Schema.BigInt, Schema.Null]), value: Mixed }),
  inbox: DQueue.make("inbox", { value: Mixed }),
  doc: DDoc.make("doc", { value: Schema.Struct({ a: Mixed }), initial: { a: 0 } })
}
const { cells, doc, inbox } = Collections.remote(collections)

it.each(["ndjson", "binary"] as const)("each member of a union round-trips over %s", (format) =>
  Effect.gen(function* () {
    const port = yield* serve(Collections.rpcs(collections), Collections.layerHandlers(collections), format)
    const use = Effect.gen(function* () {
      for (const value of values) {
        yield* cells.set("007", value)
        expect(yield* collections.cells.get("007")).toEqual(Option.some(value))
        expect(yield* cells.entries({ until: undefined })).toEqual([["007", value]])
        yield* inbox.offer(value)
        expect(yield* inbox.take).toEqual(value)
        yield* doc.at("a").set(value)
        expect([yield* collections.doc.get, yield* doc.get]).toEqual([{ a: value }, { a: value }])
      }
    })
    yield* Effect.provide(use, Collections.layerRemote(collections).pipe(Layer.provide(protocol(port, format))))
  }).pipe(Effect.provide(Store.layerMemory), Effect.scoped, Effect.runPromise)
)

const options = { label: "take", name: "it", store: Store, error: undefined, takes: false }
const callOf = (sequence: number) => ({ id: { series: "a", sequence }, authorize: identity })

it("deduplicate returns the exact stored response to a retry, for each member of a union", () =>
  Effect.gen(function* () {
    const once = deduplicate({ ...options, success: Mixed })
    for (const [sequence, value] of values.entries()) {
      yield* once(Effect.succeed(value), callOf(sequence))
      expect(yield* once(Effect.die("ran twice"), callOf(sequence))).toEqual(value)
    }
  }).pipe(Effect.provide(Store.layerMemory), Effect.provideService(Caller, administrator), (self) =>
    Effect.runPromise(self as Effect.Effect<void, unknown>)
  ))

it("a retry fails if a new Schema would drop a field of the first response", () =>
  Effect.gen(function* () {
    const once = (success: Schema.Codec<unknown, unknown>) => deduplicate({ ...options, success })
    yield* once(Schema.Struct({ phone: Schema.String }))(Effect.succeed({ phone: "1" }), callOf(1))
    const retry = once(Schema.Struct({ mobile: Schema.optionalKey(Schema.String) }))(Effect.die("ran twice"), callOf(1))
    expect(yield* Effect.flip(retry)).toMatchObject({ reason: { _tag: "CommitUnknown" } })
  }).pipe(Effect.provide(Store.layerMemory), Effect.provideService(Caller, administrator), (self) =>
    Effect.runPromise(self as Effect.Effect<void, unknown>)
  ))
