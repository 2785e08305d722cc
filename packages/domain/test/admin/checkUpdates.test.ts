/**
 * If `Migrations.check` finds no error, the new release loses no data when it updates a stored entry. Covers dropped
 * fields, defaults, and stores that have skipped releases. A reversal is a migration that undoes an earlier change.
 */
import { assert, expect, it } from "@effect/vitest"
import { DateTime, Effect, Layer, Logger, Option, Schema, SchemaGetter } from "effect"
import { DDoc, DJobs, DMap, DQueue, DRef, DTopic, Migrations, Store } from "../../src/index.ts"
import { fails, gives } from "../support/collections/migrationLaws.ts"
import { stableText } from "../support/stableText.ts"

type Any = Schema.Codec<any, any>

const [key, text] = [Schema.Int, Schema.String]
const inMemory = Effect.provide([Store.layerMemory, Logger.layer([])])

const mapOf = (value: Any, ...migrations: Array<Migrations.Migration<any, any>>) =>
  DMap.make("map", { key, value, migrations })

const errorsOf = <C extends { readonly name: string }>(collection: C) =>
  Effect.map(Migrations.check([collection]), (all) =>
    all.flatMap(({ message, severity }) => (severity === "error" ? [message] : []))
  )

const runLayerCheck = <C extends { readonly name: string }>(collection: C) =>
  Effect.scoped(Layer.build(Migrations.layerCheck([collection])))

const Named = Schema.Struct({ name: text })
const Noted = Schema.Struct({ name: text, note: Schema.optionalKey(text) })
/** A process can't run another release's check on an object, so it can't update a value with unknown fields. */
const checked = (struct: Any): Any => struct.check(Schema.makeFilter(() => true))
const Checked = checked(Noted)
const noted = { name: "Ada", note: "" }
const rename = (user: object) => ({ ...user, name: "Eve" })
const dropNote = Migrations.migration(Noted, ({ name }) => ({ name }))

for (const written of ["never", "before", "after"]) {
  it.effect(
    `a dropped optional field is no error, and a migration can drop it (the new Schema wrote: ${written})`,
    () =>
      Effect.gen(function* () {
        if (written === "before") yield* mapOf(Named).set(0, { name: "Bob" })
        yield* mapOf(Noted).set(1, noted)
        yield* mapOf(Noted).set(2, { name: "Cy" })
        if (written === "after") yield* mapOf(Named).set(0, { name: "Bob" })
        yield* gives(errorsOf(mapOf(Named)), [])
        yield* runLayerCheck(mapOf(Named))

        if (written === "before") assert.match((yield* errorsOf(mapOf(Named, dropNote))).join(), /storedVersion: 2/)
        const mended = mapOf(written === "before" ? Named.annotate({ storedVersion: 2 }) : Named, dropNote)
        yield* gives(errorsOf(mended), [])
        yield* mended.modify(1, rename)
        yield* gives(mended.get(1), Option.some({ name: "Eve" }))
      }).pipe(inMemory)
  )
}

it.effect("check warns of a dropped field that no entry has yet, and its advice works", () =>
  Effect.gen(function* () {
    yield* mapOf(Noted).set(1, { name: "Cy" })
    const [found, ...others] = yield* Migrations.check([mapOf(Named)])
    assert.deepStrictEqual([found?.severity, others], ["warning", []])
    assert.match(found!.message, /write a field that this one lacks.*add a Migrations\.migration /)
    yield* gives(errorsOf(mapOf(Named, dropNote)), [])
    yield* mapOf(Named, dropNote).modify(1, rename)
    yield* mapOf(Noted).set(2, noted)
    yield* mapOf(Named, dropNote).modify(2, rename)
  }).pipe(inMemory)
)

it.effect("if a Schema needs a new storedVersion, check does not also report its migration as unused", () =>
  Effect.gen(function* () {
    yield* mapOf(Named).set(0, { name: "Bob" })
    yield* mapOf(Noted).set(1, noted)
    const [found, ...others] = yield* Migrations.check([mapOf(Named, dropNote)])
    assert.include(found!.message, "storedVersion: 2")
    assert.isEmpty(others)
  }).pipe(inMemory)
)

it.effect("check reports a dropped field in each kind of collection where a check on it prevents updates", () =>
  Effect.gen(function* () {
    yield* DRef.make("ref", { value: Checked, initial: noted }).set(noted)
    yield* DQueue.make("queue", { value: Checked }).offer(noted)
    yield* DJobs.make("jobs", { value: Checked }).add(noted)
    yield* DTopic.make("topic", { value: Checked }).publish(noted)
    const value = checked(Named)
    const ref = DRef.make("ref", { value, initial: { name: "" } })
    assert.lengthOf(yield* errorsOf(ref), 1)
    yield* runLayerCheck(ref)
    yield* fails(ref.update(rename), "Undecodable", /would lose/)
    assert.lengthOf(yield* errorsOf(DQueue.make("queue", { value })), 1)
    assert.lengthOf(yield* errorsOf(DJobs.make("jobs", { value })), 1)
    yield* gives(errorsOf(DTopic.make("topic", { value })), [])
  }).pipe(inMemory)
)

it.effect("check reports a value that a reverse migration can't update, or that does not encode", () =>
  Effect.gen(function* () {
    yield* mapOf(text).set(0, "1")
    assert.match((yield* errorsOf(mapOf(key, Migrations.migrationBack(text, Number)))).join(), /would lose/)
    yield* gives(errorsOf(mapOf(key, Migrations.migrationBack(text, Number, { up: String }))), [])

    yield* Migrations.drop("map")
    const decode = SchemaGetter.transform((stored: string) => Number(stored))
    yield* mapOf(text.pipe(Schema.decodeTo(key, { decode, encode: SchemaGetter.transform(String) }))).set(0, 1)
    const readOnly = mapOf(text.pipe(Schema.decodeTo(key, { decode, encode: SchemaGetter.forbidden(() => "no") })))
    assert.match((yield* errorsOf(readOnly)).join(), /can be read, but not written back/)
    yield* runLayerCheck(readOnly)
  }).pipe(inMemory)
)

it.effect("layerCheck fails for an unreadable entry, even after many entries that are readable but not updatable", () =>
  Effect.gen(function* () {
    const Short = text.check(Schema.makeFilter((name) => name.length < 4))
    const Any = text.check(Schema.makeFilter(() => true))
    const before = mapOf(checked(Schema.Struct({ ...Noted.fields, name: Any })))
    yield* before.setMany(Array.from({ length: 20 }, (_, id) => [id, noted]))
    yield* before.set(20, { name: "Barbara" })
    const after = mapOf(checked(Schema.Struct({ name: Short })))
    assert.lengthOf(yield* errorsOf(after), 11)
    yield* fails(runLayerCheck(after), "SchemaMismatch", /key 20\b/)
  }).pipe(inMemory)
)

const plannedWith = (fallback: Effect.Effect<string>) =>
  Schema.Struct({ name: text, plan: text.pipe(Schema.withDecodingDefaultKey(fallback)) })

const defaults = {
  constant: Effect.succeed("free"),
  "constant that suspends": Effect.as(
    Effect.sync(() => 0),
    "free"
  ),
  token: Effect.sync(() => crypto.randomUUID()),
  time: Effect.map(DateTime.now, DateTime.formatIso)
}

for (const [name, fallback] of Object.entries(defaults)) {
  it.live(`check refuses a default only if it is nondeterministic: a ${name}`, () =>
    Effect.gen(function* () {
      const Planned = plannedWith(fallback)
      const user = { name: "Ada" }
      yield* mapOf(Schema.Array(Named)).set(0, [user])
      yield* DJobs.make("jobs", { value: Named }).add(user)
      yield* DDoc.make("doc", { value: Schema.Record(text, Named), initial: {} }).set({ user })
      const map = mapOf(Schema.Array(Planned))
      const doc = DDoc.make("doc", { value: Schema.Record(text, Planned), initial: {} })
      for (const collection of [map, doc, DJobs.make("jobs", { value: Planned })]) {
        const errors = yield* errorsOf(collection)
        if (name.startsWith("constant")) assert.isEmpty(errors)
        else expect(errors.map(stableText)).toMatchSnapshot(collection.name)
      }
      // A default that no entry needs is harmless.
      yield* map.modify(0, (users) => users)
      yield* doc.set(yield* doc.get)
      yield* gives(errorsOf(map), [])
      yield* gives(errorsOf(doc), [])
    }).pipe(inMemory)
  )
}

for (const [name, fallback] of Object.entries(defaults)) {
  it.live(`check also tests the defaults of the Schema that a migration converts from: a ${name}`, () =>
    Effect.gen(function* () {
      yield* mapOf(Named).set(0, { name: "Ada" })
      const toTier = Migrations.migration(plannedWith(fallback), ({ name, plan }) => ({ name, tier: plan }))
      const errors = yield* errorsOf(mapOf(Schema.Struct({ name: text, tier: text }), toTier))
      if (name.startsWith("constant")) assert.isEmpty(errors)
      else expect(errors).toMatchSnapshot()
    }).pipe(inMemory)
  )
}

it.effect("an index read fails with SchemaMismatch after a default has changed, even if check never ran", () =>
  Effect.gen(function* () {
    const usersWith = (fallback: string, version = 1) =>
      DMap.indexed("map", {
        key,
        value: plannedWith(Effect.succeed(fallback)),
        indexes: { field: { fields: ["plan"], version }, of: { key: text, of: (user) => [user.plan], version } }
      })
    // Each process compares the first and the last entries anyway, so only one in the middle needs the default.
    yield* usersWith("free").setMany(Array.from({ length: 200 }, (_, id) => [id, { name: "Bob", plan: "paid" }]))
    yield* mapOf(Named).getAndSet(100, { name: "Ada" })
    for (const name of ["field", "of"] as const) yield* gives(usersWith("free").by[name].count({ equals: "free" }), 1)
    const basic = { equals: "basic" }
    for (const version of [1, 2])
      yield* fails(
        usersWith("basic", version).by.field.count(basic),
        "SchemaMismatch",
        /another default for value.plan/
      )
    yield* Migrations.migrate(usersWith("free"))
    for (const name of ["field", "of"] as const) yield* gives(usersWith("basic").by[name].count({ equals: "free" }), 1)
  }).pipe(inMemory)
)

it.effect("a store that has skipped a change and its reversal is readable, even with still older values", () =>
  Effect.gen(function* () {
    yield* mapOf(Named).set(0, { name: "Bob" })
    yield* mapOf(Noted).set(1, noted)
    const Between = Schema.Struct({ ...Noted.fields, isBlurred: Schema.Boolean })
    const reversal = Migrations.migration(Between, ({ isBlurred: _, ...user }) => user)
    const last = mapOf(Noted.annotate({ storedVersion: 2 }), reversal)
    yield* gives(errorsOf(last), [])
    yield* gives(last.values(), [{ name: "Bob" }, noted])
  }).pipe(inMemory)
)

const nestings: Record<string, readonly [(user: Any) => Any, unknown]> = {
  "a struct": [(user) => user, noted],
  "an array": [(user) => Schema.Struct({ all: Schema.Array(user) }), { all: [noted] }],
  "a union": [(user) => Schema.Struct({ owner: Schema.NullOr(user) }), { owner: noted }]
}

for (const [name, [nest, value]] of Object.entries(nestings)) {
  it.effect(`a \`from\` that is wrong only in optional fields of ${name} is refused, and its advice works`, () =>
    Effect.gen(function* () {
      yield* mapOf(nest(Noted)).set(0, value)
      const Next = nest(Noted).annotate({ storedVersion: 2 })
      const from = (fields: Record<string, Any>) =>
        Migrations.migration(nest(Schema.Struct(fields)), () => assert.fail())
      const unchanged = Migrations.migration(nest(Noted), (old) => old)
      for (const note of [{}, { notes: Schema.optionalKey(text) }, { note: Schema.optional(text) }, { note: text }]) {
        const migration = from({ name: text, ...note })
        assert.match((yield* errorsOf(mapOf(Next, migration))).join(), /matches no stored schema/)
        yield* fails(mapOf(Next, migration).get(0), "SchemaMismatch", /its reversal.* even if it changes nothing/)
        yield* gives(errorsOf(mapOf(Next, migration, unchanged)), [])
      }
      for (const required of [{}, { title: text }, { name: Schema.Int }, { name: Schema.NonEmptyString }])
        yield* gives(mapOf(Next, from({ note: Noted.fields.note, ...required })).values(), [value])
      yield* gives(mapOf(Next, from(Named.fields), unchanged).values(), [value])
    }).pipe(inMemory)
  )
}

it.effect("a migration from euros to cents with a wrong `from` fails, and is not mistaken for a reversal", () =>
  Effect.gen(function* () {
    yield* mapOf(Schema.Number).set(0, 1)
    const Cents = Schema.Number.annotate({ storedVersion: 2 })
    const toCents = Migrations.migration(Schema.Finite, (euros) => euros * 100)
    yield* fails(mapOf(Cents, toCents).get(0), "SchemaMismatch", /matches no stored schema/)
    yield* gives(mapOf(Cents, Migrations.migration(text, Number)).values(), [1])
  }).pipe(inMemory)
)

it.effect("a document that lacks a field which only this release requires is an error", () =>
  Effect.gen(function* () {
    const newer = DDoc.make("doc", { value: Noted, initial: noted })
    const older = DDoc.make("doc", { value: Schema.Struct({ name: text, note: text }), initial: noted })
    yield* newer.set(noted)
    yield* gives(errorsOf(older), [])
    yield* newer.set({ name: "Ada" })
    assert.match((yield* errorsOf(older)).join(), /note.*which its Schema requires/)
    yield* gives(errorsOf(newer), [])
  }).pipe(inMemory)
)
