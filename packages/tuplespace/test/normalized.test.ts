/**
 * If a Schema normalizes a field (here to lowercase), the tuple is indexed by the normalized value, which its readers
 * see.
 */
import { expect, it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { Store } from "@weft/domain"
import { Lowercase, sealedStrings } from "@weft/domain/test/schemas/misleading"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

it.live.each(Object.entries({ "a string": Schema.String, ...sealedStrings }))(
  "a template finds a normalized field (%#)",
  ([, other]) =>
    Effect.gen(function* () {
      const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Lowercase, other]) })
      // The first take builds the index.
      yield* Effect.andThen(space.out(["bob", ""]), space.take(["bob", any]))
      yield* Effect.andThen(space.out(["Ada", "first"]), space.out(["ada", "second"]))
      expect(yield* space.take(["ada", any])).toEqual(["ada", "first"])
    }).pipe(Effect.provide(Store.layerMemory))
)
