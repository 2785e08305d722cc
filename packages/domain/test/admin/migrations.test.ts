/**
 * `Migrations.migrate`, `drop` and `reset`: rollbacks, asynchronous Schemas, new optional fields, and concurrent
 * writes.
 */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Option, Schema, SchemaGetter } from "effect"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { Catalog, DDoc, DMap, DQueue, Migrations, Store } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { exportText, importText } from "../support/collections/archiveLaws.ts"
import { beforeEachCall } from "../support/FarStore.ts"
import { fails, gives } from "../support/collections/migrationLaws.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { drawAllowedChange } from "../support/schemas/changes.ts"
import { exactText } from "../support/schemas/exactText.ts"
import { build, drawStruct } from "../support/schemas/Plan.ts"
import { isFullScale } from "../../testing/scale.ts"
import { Sim } from "../../testing/Sim.ts"

const key = Schema.String

it.live("an old release that starts after migrate is fenced off, until the migration is rolled back", () =>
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

it.live("a reverse migration does not convert the values of an earlier Schema that also match its `from`", () =>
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

const inMemory = Effect.provide(Store.layerMemory)
const Euros = Schema.Struct({ price: Schema.Int.check(Schema.isLessThan(1e9)) })
/** Accepts every value of `Euros`, but would misread it as cents. */
const Cents = Schema.Struct({ price: Schema.Int, note: Schema.optionalKey(key) })
const toCents = Migrations.migration(Euros, ({ price }) => ({ price: 100 * price }))

const prices = (value: Schema.Codec<any>, ...migrations: Array<Migrations.Migration<any, any>>) =>
  DMap.make("prices", { key, value, migrations })

/** Returns an `onProgress` that runs `first` at its first call, and `later` at the others. */
const atFirst = <E, R>(first: Effect.Effect<unknown, E, R>, later: Effect.Effect<void, string> = Effect.void) => {
  let calls = 0
  return (): Effect.Effect<unknown, E | string, R> => (calls++ === 0 ? first : later)
}

for (const isFencedByAnother of [false, true])
  it.live(
    `migrate converts a value that is written after its first pass, fenced by another migrate: ${isFencedByAnother}`,
    () =>
      Effect.gen(function* () {
        const [old, next] = [prices(Euros), prices(Cents, toCents)]
        yield* Effect.andThen(old.set("cake", { price: 4 }), next.set("cake", { price: 400 }))
        const write = old.set("tea", { price: 3 })
        const stopped = Effect.flip(Migrations.migrate(next, { onProgress: atFirst(write, Effect.fail("stop")) }))
        yield* Migrations.migrate(next, { onProgress: atFirst<unknown, Store>(isFencedByAnother ? stopped : write) })
        yield* gives(prices(Cents).values(), [{ price: 400 }, { price: 300 }])
      }).pipe(inMemory)
  )

it.live("migrate in the old release preserves the record that a newer Schema needs a migration", () =>
  Effect.gen(function* () {
    yield* prices(Euros).set("tea", { price: 3 })
    yield* gives(prices(Cents, toCents).values(), [{ price: 300 }])
    yield* Migrations.migrate(prices(Euros))
    yield* fails(prices(Cents).values(), "SchemaMismatch", /another process has a migration/)
  }).pipe(inMemory)
)

it.live("migrate with `ahead` does not fence the running release off an empty collection", () =>
  Effect.gen(function* () {
    const running = prices(Euros)
    yield* Effect.andThen(running.set("tea", { price: 3 }), running.clear)
    yield* Migrations.migrate(prices(key), { ahead: true })
    yield* running.set("tea", { price: 3 })
  }).pipe(inMemory)
)

it.live("migrate does not mistake a map for empty if its entries follow more than 10,000 index cells", () =>
  Effect.gen(function* () {
    const indexes = { many: { key: Schema.Int, of: () => Array.from({ length: 1_000 }, (_, i) => i) } }
    const map = DMap.indexed("prices", { key, value: Euros, indexes })
    for (let price = 0; price < 11; price++) yield* map.set(`${price}`, { price })
    yield* fails(Migrations.migrate(prices(key)), "SchemaMismatch")
  }).pipe(inMemory)
)

it("migrate does not retire a Schema if a concurrent write or import stores a value under it", () =>
  Effect.forEach(["write", "import"], (how) =>
    beforeEachCall("commit", ({ fast, overtaken }) =>
      Effect.gen(function* () {
        const [noted, numbered] = [key, Schema.Int].map((note) =>
          Schema.Struct({ name: key, note: Schema.optionalKey(note) })
        )
        const [running, next] = [prices(noted!), prices(Schema.Struct({ name: key }))]
        const write = running.set("tea", { name: "Tea", note: "hot" })
        const text = yield* fast(Effect.andThen(write, exportText([running])))
        yield* fast(running.set("tea", { name: "Tea" }))
        yield* overtaken(Migrations.migrate(next), how === "write" ? write : importText([running], text, true))
        const [value] = yield* fast(running.values())
        if (value.note !== undefined) yield* fast(fails(prices(numbered!).size, "SchemaMismatch"))
      })
    )
  ).pipe(Effect.asVoid, (test) => new Sim().run(test)))

const fillForTwoSteps = prices(Euros).setMany(Array.from({ length: 520 }, (_, price) => [`${price}`, { price }]))

it.live("a slow drop does not delete a new collection of that name, created after a second drop", () =>
  Effect.gen(function* () {
    const successor = Effect.andThen(Migrations.drop("prices"), prices(key).set("tea", "new"))
    yield* Effect.andThen(fillForTwoSteps, Migrations.drop("prices", { onProgress: atFirst(successor) }))
    yield* gives(prices(key).values(), ["new"])
  }).pipe(inMemory)
)

it.live("a drop removes a cell that a cleanup writes into a range that is already deleted", () =>
  Effect.gen(function* () {
    const cell = encode(["prices", false])
    const write = Operation.make(Store, "cleanup", (tx) => tx.set(cell, fromCounter(1)))
    yield* Effect.andThen(fillForTwoSteps, Migrations.drop("prices", { onProgress: atFirst(write) }))
    yield* gives(
      Operation.make(Store, "look", (tx) => tx.get(cell)),
      undefined
    )
  }).pipe(inMemory)
)

it.live("a reset keeps a server's own collections", () =>
  Effect.gen(function* () {
    const permissions = DMap.make("weft.rights", { key, value: key })
    yield* permissions.set("ada", "all")
    yield* Effect.andThen(Migrations.reset(), gives(permissions.values(), ["all"]))
  }).pipe(inMemory)
)
