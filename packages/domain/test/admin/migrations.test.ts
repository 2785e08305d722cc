/** Migrations and drops between processes, with Schemas that wait, and new optional fields in generated Schemas. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Option, Schema, SchemaGetter } from "effect"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Backend, Catalog, DDoc, DMap, DQueue, Migrations, Store } from "../../src/index.ts"
import { fails, gives } from "../../testing/collections/migrationLaws.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { drawAllowedChange } from "../../testing/schemas/changes.ts"
import { exactText } from "../../testing/schemas/exactText.ts"
import { build, drawStruct } from "../../testing/schemas/Plan.ts"

const key = Schema.String

/** Runs effects in one of two processes, each with an engine of its own. */
const twoProcesses = Effect.gen(function* () {
  const backend = Layer.succeed(Backend, MemoryBackend.make())
  const start = Effect.map(Layer.build(Layer.fresh(Store.layer(backend))), (context) => Effect.provideContext(context))
  return [yield* start, yield* start] as const
})

it.live("a process that has a dropped collection open and a new one of that name never read each other's values", () =>
  Effect.gen(function* () {
    const [inStale, inOther] = yield* twoProcesses
    // The bytes of one would be a valid value of the other.
    const old = DMap.make("m", { key, value: Schema.Struct({ seconds: Schema.optionalKey(Schema.Int) }) })
    const next = DMap.make("m", { key, value: Schema.Struct({ name: Schema.optionalKey(Schema.String) }) })
    yield* inStale(Effect.forEach(["a", "b"], (each) => old.set(each, { seconds: 1 })))
    yield* inOther(Effect.andThen(Migrations.drop("m"), next.set("a", { name: "Ada" })))
    yield* inStale(old.set("late", { seconds: 2 }))
    yield* inOther(fails(next.get("late"), "Undecodable", /dropped collection/))
    yield* inStale(fails(old.get("a"), "SchemaMismatch"))
    // Now it knows.
    yield* inStale(fails(old.set("later", { seconds: 3 }), "SchemaMismatch"))
    yield* inOther(gives(Effect.andThen(next.removeMany(["late"]), next.entries()), [["a", { name: "Ada" }]]))
  }).pipe(Effect.scoped)
)

it.live("what a process writes after its collection was dropped is not lost to its next version", () =>
  Effect.gen(function* () {
    const [inStale, inOther] = yield* twoProcesses
    const old = DMap.make("m", { key, value: Schema.Int })
    yield* inStale(Effect.forEach(["a", "b"], (each) => old.set(each, 1)))
    yield* inOther(Migrations.drop("m"))
    yield* inStale(old.set("late", 2))
    const next = DMap.make("m", { key, value: Schema.String, migrations: [Migrations.migration(Schema.Int, String)] })
    yield* inOther(Migrations.migrate(next))
    yield* inOther(gives(DMap.make("m", { key, value: Schema.String }).entries(), [["late", "2"]]))
  }).pipe(Effect.scoped)
)

it.live("an old program that starts after migrate makes its schema count again", () =>
  Effect.gen(function* () {
    const migrations = [Migrations.migration(Schema.Int, String)]
    const old = () => DQueue.make("q", { value: Schema.Int })
    const last = () => DQueue.make("q", { value: Schema.String })
    yield* old().offer(1)
    yield* Migrations.migrate(DQueue.make("q", { value: Schema.String, migrations }))
    yield* gives(Migrations.check([last()]), [])
    yield* old().offer(2)
    yield* fails(last().poll, "SchemaMismatch")
    const back = [Migrations.migration(Schema.String, Number)]
    yield* Migrations.migrate(DQueue.make("q", { value: Schema.Int, migrations: back }))
    // The command line writes under the schema that is in use, which is not the last one.
    assert.equal(Option.getOrThrow(yield* Catalog.get("q")).value?.ast._tag, "Number")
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
    const rounds = process.env["WEFT_SCALE"] === "full" ? 1_000 : 15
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
