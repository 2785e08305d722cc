/** One space with tuples of different lengths. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Schema } from "effect"
import { Migrations, Store } from "@weft/domain"
import * as LocalTupleSpace from "../src/LocalTupleSpace.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any, type TupleSpace } from "../src/TupleSpace.ts"

const { Int, Literal, String, Tuple, Union } = Schema
const job = Literal("job")
const untagged = Union([Tuple([String]), Tuple([String, Int]), Tuple([String, Int, Int])])

const schemas: Readonly<Record<string, Schema.Codec<ReadonlyArray<unknown>, unknown>>> = {
  "a union without tags": untagged,
  "a union with one tag for several lengths": Union([
    Union([Tuple([job]), Tuple([Literal("done"), Int])]),
    Tuple([job, Int]),
    Tuple([job, Int, Schema.FiniteFromString])
  ]),
  "optional elements": Tuple([String, Schema.optionalKey(Int), Schema.optionalKey(Int)]),
  "a rest": Schema.TupleWithRest(Tuple([String]), [Int])
}

for (const [name, tuple] of Object.entries(schemas)) {
  it.live(`${name}: a template matches the tuples of its length`, () =>
    Effect.gen(function* () {
      const stored = () => StoreTupleSpace.make("s", { tuple })
      const local = LocalTupleSpace.make("s", { tuple })
      // Another handle has to decode the bytes.
      const handles: ReadonlyArray<ReadonlyArray<TupleSpace<ReadonlyArray<unknown>, {}, Store>>> = [
        [stored(), stored()],
        [local, local]
      ]
      for (const [writer, reader] of handles) {
        yield* Effect.forEach([["job", 1, 2], ["job"], ["job", 1]], (one) => writer!.out(one))
        const taken = yield* Effect.forEach([["job"], ["job", any], [any, 1, any]], (one) => reader!.takeAll(one))
        assert.deepStrictEqual<unknown>(taken, [[["job"]], [["job", 1]], [["job", 1, 2]]])
      }
    }).pipe(Effect.provide(Layer.fresh(Store.layerMemory)))
  )
}

it.live("a union without tags keeps its checks, and can be migrated", () =>
  Effect.gen(function* () {
    const checked = untagged.check(Schema.makeFilter(([kind]) => kind !== ""))
    const old = StoreTupleSpace.make("s", { tuple: checked })
    assert.strictEqual((yield* Effect.flip(old.out([""]))).reason._tag, "InvalidInput")
    yield* Effect.andThen(old.out(["job"]), old.out(["job", 7]))
    const migrations = [Migrations.migration(checked, ([kind, n = 0]) => [kind, `${n}`] as const)]
    const space = StoreTupleSpace.make("s", { tuple: Tuple([String, String]), migrations })
    yield* Migrations.migrate(space)
    assert.deepStrictEqual((yield* space.takeAll(["job", any])).flat(), ["job", "0", "job", "7"])
  }).pipe(Effect.provide(Store.layerMemory))
)
