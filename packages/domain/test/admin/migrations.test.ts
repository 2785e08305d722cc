/** Migrations there and back, with Schemas that wait, and new optional fields in generated Schemas. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Option, Schema, SchemaGetter } from "effect"
import { Catalog, DDoc, DMap, DQueue, Migrations, Store } from "../../src/index.ts"
import { fails, gives } from "../support/collections/migrationLaws.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { drawAllowedChange } from "../support/schemas/changes.ts"
import { exactText } from "../support/schemas/exactText.ts"
import { build, drawStruct } from "../support/schemas/Plan.ts"
import { isFullScale } from "../../testing/scale.ts"

const key = Schema.String

it.live("an old program that starts after migrate is fenced off, until migrate has gone back", () =>
  Effect.gen(function* () {
    const migrations = [Migrations.migration(Schema.Int, String)]
    const old = () => DQueue.make("q", { value: Schema.Int })
    const newer = DQueue.make("q", { value: Schema.String, migrations })
    yield* old().offer(1)
    yield* Migrations.migrate(newer)
    yield* fails(old().offer(2), "SchemaMismatch")
    yield* gives(Migrations.check([DQueue.make("q", { value: Schema.String })]), [])
    const back = [Migrations.migrationBack(Schema.String, Number, { up: String })]
    const step1 = DQueue.make("q", { value: Schema.Int, migrations: back })
    yield* fails(step1.poll, "SchemaMismatch")
    yield* Migrations.migrate(step1)
    yield* Effect.all([step1.offer(2), old().offer(3)])
    yield* fails(newer.offer("4"), "SchemaMismatch")
    // The command line writes under the schema that is in use, which is not the last one.
    assert.equal(Option.getOrThrow(yield* Catalog.get("q")).value?.ast._tag, "Number")
    const again = DQueue.make("q", { value: Schema.String, migrations })
    yield* gives(Effect.andThen(again.offer("4"), again.pollUpTo(9)), ["1", "2", "3", "4"])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.live("a migration back does not convert the values of an earlier Schema that also fit its own", () =>
  Effect.gen(function* () {
    const Cents = Schema.Struct({ price: Schema.Int, note: Schema.optionalKey(Schema.String) })
    const first = DMap.make("m", { key, value: Schema.Struct({ price: Schema.Int }) })
    const back = Migrations.migrationBack(Cents, ({ price }) => ({ price: String(price / 100) }))
    const second = DMap.make("m", { key, value: Schema.Struct({ price: Schema.String }), migrations: [back] })
    yield* first.set("tea", { price: 3 })
    yield* fails(second.get("tea"), "SchemaMismatch")
  }).pipe(Effect.provide(Store.layerMemory))
)

class Suffix extends Context.Service<Suffix, string>()("Suffix") {}

it.live("migrations run between Schemas that need services", () =>
  Effect.gen(function* () {
    const decode = SchemaGetter.transformEffect((text: string) =>
      Effect.andThen(
        Effect.yieldNow,
        Effect.map(Suffix, (suffix) => text.slice(0, -suffix.length))
      )
    )
    const encode = SchemaGetter.transformEffect((text: string) => Effect.map(Suffix, (suffix) => text + suffix))
    const secret = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode, encode }))
    const Old = Schema.Struct({ name: secret })
    const value = Schema.Struct({ names: Schema.Array(secret) })
    const migrations = [Migrations.migration(Old, ({ name }) => ({ names: [name] }))]
    yield* DMap.make("m", { key, value: Old }).setMany([
      ["a", { name: "Ada" }],
      ["b", { name: "Bob" }]
    ])
    yield* DDoc.make("d", { value: Old, initial: { name: "" } }).set({ name: "Ada" })
    const initial = { names: [] }
    for (const options of [{ value, migrations }, { value }]) {
      const [map, doc] = [DMap.make("m", { key, ...options }), DDoc.make("d", { initial, ...options })]
      yield* gives(Effect.all([map.values(), doc.get]), [[{ names: ["Ada"] }, { names: ["Bob"] }], { names: ["Ada"] }])
      yield* Effect.all([Migrations.migrate(map), Migrations.migrate(doc)])
    }
  }).pipe(Effect.provide(Store.layerMemory), Effect.provideService(Suffix, "!"))
)

it.live("an older version reads every value with a new optional field, and writes it back unharmed", () =>
  Effect.gen(function* () {
    const seed = chooseSeed()
    const random = new Prng(seed)
    const rounds = isFullScale ? 1_000 : 15
    for (let round = 0; round < rounds;) {
      const plan = drawStruct(random)
      const change = drawAllowedChange(random, plan)
      if (change?.kind !== "new optional field") continue
      const [before, after] = [build(plan), build(change.plan)]
      const old = DMap.make(`m${round}`, { key, value: before.schema })
      const next = DMap.make(`m${round++}`, { key, value: after.schema })
      const about = `WEFT_SEED=${seed}: ${change.text}`
      for (let i = 0; i < 4; i++) {
        yield* next.set("a", after.drawValue(random))
        const written = Option.getOrThrow(yield* next.get("a"))
        // What the older Schema keeps of the encoded form.
        const known = Schema.decodeUnknownSync(before.schema)(Schema.encodeUnknownSync(after.schema)(written))
        const read = yield* Effect.mapError(old.get("a"), ({ message }) => `${about}: ${message}`)
        assert.equal(exactText(read), exactText(Option.some(known)), about)
        yield* Effect.mapError(
          old.modify("a", (value) => value),
          ({ message }) => `${about}: ${message}`
        )
        assert.equal(exactText(yield* next.get("a")), exactText(Option.some(written)), about)
      }
    }
  }).pipe(Effect.provide(Store.layerMemory))
)
