/** A value in a template makes an index of that field, which has the field of each tuple in clear. */
import { Store } from "@weft/domain"
import { Effect, Schema, SchemaGetter } from "effect"
import { expect, it } from "vitest"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

let ivs = 0
const Encrypted = Schema.String.pipe(
  Schema.decode({
    decode: SchemaGetter.transform((text: string) => atob(text.split(":")[1]!)),
    encode: SchemaGetter.transform((text: string) => `${++ivs}:${btoa(text)}`)
  })
)
const tuple = Schema.Union([
  Schema.Tuple([Schema.Literal("secret"), Encrypted]),
  Schema.Tuple([Schema.Literal("public"), Schema.String])
])

it("a template may have a value for any field but an encrypted one", () =>
  Effect.gen(function* () {
    const space = StoreTupleSpace.make("space", { tuple })
    yield* space.out(["secret", "ada"])
    yield* space.out(["public", "bob"])
    expect((yield* Effect.flip(space.take(["secret", "ada"]))).message).toContain("stored in clear")
    expect((yield* Effect.flip(space.count(["secret", "ada"]))).message).toContain("stored in clear")
    expect(yield* space.take(["secret", any])).toEqual(["secret", "ada"])
    expect(yield* space.take(["public", "bob"])).toEqual(["public", "bob"])
  }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))
