/**
 * Weft must detect whether a value has changed, or has a field that an old release would lose. Comparing bytes or using
 * `Equal` misleads for these Schemas: "sealed" strings may encode differently each time, like encrypted ones, and
 * entities are equal by id.
 */
import { describe, expect, it } from "@effect/vitest"
import { Effect, Option, Schema, SchemaGetter, Stream } from "effect"
import { DDoc, DMap, DRef, Migrations, Store, Tx } from "../../../src/index.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import {
  Entity,
  Hidden,
  hiddenIn,
  Lowercase,
  seal,
  Sealed,
  sealedStrings,
  unseal,
  Versioned
} from "../../support/schemas/misleading.ts"

type AnySchema = Schema.Codec<any, any>

const inStore = (name: string, body: () => Generator<Effect.Effect<unknown, unknown, Store>, void, never>) =>
  it.effect(name, () => Effect.provide(Effect.gen(body), Store.layerMemory))

const mapOf = (value: AnySchema, ...migrations: ReadonlyArray<Migrations.Migration<any, any>>) =>
  DMap.make("orders", { key: Schema.Int, value, migrations })

const refusal = (effect: Effect.Effect<unknown, StoreError | Error, Store>) => Effect.map(Effect.flip(effect), String)

const state = Schema.Literals(["open", "paid"])
const note = Schema.optionalKey(Schema.String)
const pay = (order: object) => ({ ...order, state: "paid" })
const wider = { state: Schema.Literals(["open", "paid", "void"]) }

describe.each([
  ["a new literal", wider, { state: "void" }],
  ["a new field", { note }, { note: "new" }],
  ["a new literal and a new field", { ...wider, note }, { note: "new" }]
])("after %s, an update by the old release keeps the addition or fails", (_, fields, news) => {
  const testRollingDeploy = (
    name: string,
    schemaOf: (more: typeof fields | {}) => AnySchema,
    order: object,
    isKept: boolean
  ) =>
    inStore(name, function* () {
      const [old, next] = [mapOf(schemaOf({})), mapOf(schemaOf(fields))]
      yield* old.set(0, order)
      yield* next.set(1, order)
      yield* next.set(2, { ...order, ...news })
      const before = yield* next.values()
      yield* old.update(1, pay)
      if (isKept) yield* old.update(2, pay)
      else expect(yield* refusal(old.update(2, pay))).toContain("Undecodable")
      expect(yield* next.values()).toEqual([before[0], pay(before[1]), isKept ? pay(before[2]) : before[2]])
    })
  const testNextToField = (name: string, field: AnySchema, extra: unknown) => {
    const schemaOf = (more: {}) => Schema.Struct({ extra: field, state, ...more })
    testRollingDeploy(`next to ${name}`, schemaOf, { extra, state: "open" }, "note" in news)
  }

  for (const [name, sealed] of Object.entries(sealedStrings)) {
    testNextToField(name, Schema.Array(sealed), ["a", "b", "a"])
    const inJson = (more: {}) => sealed.pipe(Schema.decodeTo(Schema.fromJsonString(Schema.Struct({ state, ...more }))))
    testRollingDeploy(`inside JSON text with ${name}`, inJson, { state: "open" }, false)
  }
  testNextToField("JSON text", Schema.fromJsonString(Schema.String), "a")
  testNextToField("a field that normalizes", Lowercase, "Ada")
  testNextToField("an entity", Schema.NullOr(Entity), new Entity({ id: 1, card: "a" }))
  testNextToField("an Option", Schema.Option(Sealed), Option.some("a"))
  testNextToField("a Map", Schema.ReadonlyMap(Schema.Int, Sealed), new Map([[1, "a"]]))
  testNextToField("a private field", hiddenIn(Sealed), new Hidden("a"))
})

describe.each(Object.entries(sealedStrings))("with %s", (_, card) => {
  const Old = Schema.Struct({ card, state: Schema.mutableKey(state) })
  const order = { card: "a", state: "open" } as const

  inStore("a value keeps its new field, whether it is unchanged or changed in place", function* () {
    const [old, next] = [mapOf(Old), mapOf(Schema.Struct({ card, state, note }))]
    yield* old.set(1, order)
    yield* next.set(1, { ...order, note: "new" })
    yield* old.update(1, (same) => ({ ...same }))
    expect(yield* next.values()).toEqual([{ ...order, note: "new" }])
    yield* old.update(1, (own) => Object.assign(own, pay(own)))
    expect(yield* next.values()).toEqual([pay({ ...order, note: "new" })])
  })

  inStore("a reverse migration allows an update only if the value round-trips through it", function* () {
    const Next = Schema.Struct({ card, state, count: Schema.Int })
    const up = (value: typeof Old.Type) => ({ count: 1, ...value })
    const back = Migrations.migrationBack(Next, ({ card, state }) => ({ card, state }), { up })
    const [old, next] = [mapOf(Old, back), mapOf(Next, Migrations.migration(Old, up))]
    yield* old.set(1, order)
    for (const count of [1, 2]) yield* next.set(count, { ...order, count })
    yield* old.update(1, pay)
    yield* old.update(2, (same) => same)
    expect(yield* refusal(old.update(2, (own) => Object.assign(own, pay(own))))).toContain("does not survive")
    expect(yield* next.values()).toEqual([pay(up(order)), { ...order, count: 2 }])
  })

  inStore("the old release updates a document", function* () {
    const docOf = (more: {}) => DDoc.make("doc", { value: Schema.Struct({ card, state, ...more }), initial: order })
    const [old, next] = [docOf({}), docOf(wider)]
    yield* old.update((same) => same)
    yield* next.set(order)
    yield* old.update((doc) => ({ ...doc, card: "b" }))
    expect(yield* next.get).toEqual({ ...order, card: "b" })
  })
})

describe("a transformation whose decoded side has changed", () => {
  /** Drops unknown fields itself, before its struct could. */
  const picking = (fields: Record<string, AnySchema>, wrap: (text: string) => string) =>
    Schema.String.pipe(
      Schema.decodeTo(Schema.Struct(fields), {
        decode: SchemaGetter.transform((text) =>
          JSON.parse(JSON.stringify(JSON.parse(unseal(text)), Object.keys(fields)))
        ),
        encode: SchemaGetter.transform((value) => wrap(JSON.stringify(value)))
      })
    )
  for (const [name, wrap, more, message] of [
    ["can't hide that an update would lose a field", (text: string) => `:${text}`, { note }, "would lose a field"],
    ["has to be deterministic for an update", seal, { note }, "has to be deterministic"],
    ["has to be deterministic for a read", seal, { ...wider, note }, "has to be deterministic"]
  ] as const)
    inStore(name, function* () {
      const [old, next] = [mapOf(picking({ state }, wrap)), mapOf(picking({ state, ...more }, wrap))]
      yield* old.set(1, { state: "open" })
      yield* next.set(1, { state: "open", note: "new" })
      expect(yield* refusal(old.update(1, pay))).toContain(message)
      yield* next.update(1, pay)
    })
})

inStore("a migration that changes a kept entity is refused, although `Equal` finds no change", function* () {
  const [Old, Next] = [Schema.Struct({ owner: Entity }), Schema.Struct({ owner: Entity, state })]
  const withCard = (card: string) => ({ owner: new Entity({ id: 1, card }), state: "open" })
  for (const id of [1, 2]) yield* mapOf(Old).set(id, withCard(String(id)))
  const next = mapOf(
    Next,
    Migrations.migration(Old, () => withCard("1"))
  )
  yield* next.get(1)
  expect(yield* refusal(next.get(2))).toContain('changes the field "owner"')
})

inStore("a live query emits a changed entity, although `Equal` finds no change", function* () {
  const ref = DRef.make("owner", { value: Entity, initial: new Entity({ id: 1, card: "a" }) })
  const change = () => ref.set(new Entity({ id: 1, card: "b" }))
  const seen = yield* Tx.live(ref.get).pipe(Stream.tap(change), Stream.take(2), Stream.runCollect)
  expect(seen.map(({ card }) => card)).toEqual(["a", "b"])
})

inStore("a live query emits a change of a private field that the class compares", function* () {
  const ref = DRef.make("version", { value: Schema.Int, initial: 0 })
  const live = Tx.live(Effect.map(ref.get, (version) => new Versioned({ id: 1, card: "a" }).at(version)))
  const change = () => ref.set(1)
  expect(yield* live.pipe(Stream.tap(change), Stream.take(2), Stream.runCount)).toBe(2)
})
