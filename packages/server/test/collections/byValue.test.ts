/** Searches by value over RPC: in a list, and among tuples of different lengths. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { DList, Store } from "@weft/domain"
import * as LocalTupleSpace from "@weft/tuplespace/LocalTupleSpace"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import { protocol, serve } from "../support/connection.ts"

const collections = {
  visits: DList.make("visits", { value: Schema.Struct({ at: Schema.Date }) }),
  space: StoreTupleSpace.make("space", {
    tuple: Schema.Union([Schema.Tuple([Schema.String]), Schema.Tuple([Schema.String, Schema.Int])])
  })
}
const { space, visits } = Collections.remote(collections)
const visit = (millis: number) => ({ at: new Date(millis) })

const use = Effect.gen(function* () {
  yield* visits.prependAll(Array.from({ length: 100 }, (_, i) => visit(i % 60)))
  expect(yield* visits.count(visit(30))).toBe(2)
  expect(yield* visits.removeValue(visit(30))).toBe(true)
  expect(yield* visits.indexOf(visit(30))).toEqual(Option.some(89))
  expect([yield* visits.indexOf(visit(60)), yield* visits.removeValue(visit(60))]).toEqual([Option.none(), false])

  yield* Effect.andThen(space.out(["a", 1]), space.out(["a"]))
  expect([yield* space.take([any]), yield* space.take([any, any])]).toEqual([["a"], ["a", 1]])
  // @ts-expect-error A function can't be a field of a template.
  expect((yield* Effect.flip(space.take([() => true]))).reason._tag).toBe("InvalidInput")
})

it("a client finds items of a list by value, and tuples by length", () =>
  Effect.gen(function* () {
    const port = yield* serve(Collections.rpcs(collections), Collections.layerHandlers(collections), "binary")
    yield* Effect.provide(use, Layer.provide(Collections.layerRemote(collections), protocol(port, "binary")))
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory), Effect.runPromise))

it("a server refuses a local tuple space, and says what to use instead", () => {
  const local = LocalTupleSpace.make("local", { tuple: Schema.Tuple([Schema.String]) })
  // @ts-expect-error A local space has no calls over RPC.
  expect(() => Collections.layerHandlers({ local })).toThrow(
    /"local" is a tuple space without a store.*StoreTupleSpace/
  )
})
