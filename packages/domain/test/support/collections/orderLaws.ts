/** Tests for two orders that a program can see: that of keys, and that of the fields of a value. */
import { strict as assert } from "node:assert"
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaTransformation from "effect/SchemaTransformation"
import * as Stream from "effect/Stream"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import { exactText } from "../schemas/exactText.ts"
import type { Law } from "./concurrentLaws.ts"

const decimals = ["-100", "-12", "-1.25", "-1.2", "-0.05", "0", "0.001", "1.2", "1.25", "9", "10", "100"].map(
  BigDecimal.fromStringUnsafe
)
const numbers = [-10, -9, 2, 9, 10, 100]
/** Before the year 0 and after 9999, the ISO text has a sign. */
const millis = [-1e14, -9e13, 0, 1e12, 1e15]
const times = millis.map((each) => DateTime.makeUnsafe(each))
const negated = SchemaTransformation.transform({ decode: (n: number) => -n, encode: (n: number) => -n })

/** Schemas of keys, each with some keys in the order of their values. */
const ascending: Readonly<Record<string, readonly [Schema.Codec<any, any>, ReadonlyArray<unknown>]>> = {
  BigDecimal: [Schema.BigDecimal, decimals],
  BigDecimalFromString: [Schema.BigDecimalFromString, decimals],
  BigIntFromString: [Schema.BigIntFromString, numbers.map(BigInt)],
  FiniteFromString: [Schema.FiniteFromString, numbers],
  DateTimeUtc: [Schema.DateTimeUtc, times],
  DateTimeUtcFromString: [Schema.DateTimeUtcFromString, times],
  DateFromString: [Schema.DateFromString, millis.map((each) => new Date(each))],
  DurationFromString: [Schema.DurationFromString, [9, 10, 100].map(Duration.millis)],
  StringFromBase64: [Schema.StringFromBase64, ["a", "z", "é", "€"]],
  "a transformation of one's own": [Schema.Finite.pipe(Schema.decode(negated)), numbers],
  "an Option": [Schema.OptionFromNullOr(Schema.FiniteFromString), [Option.none(), ...numbers.map(Option.some)]],
  "a union": [Schema.NullOr(Schema.FiniteFromString), [null, ...numbers]],
  "a tuple": [Schema.Tuple([Schema.String, Schema.BigIntFromString]), numbers.map((n) => ["a", BigInt(n)])],
  "an optional part": [Schema.Tuple([Schema.Int, Schema.optionalKey(Schema.Date)]), [[1], [1, new Date(9)], [2]]],
  "a template": [Schema.TemplateLiteralParser(["n", Schema.FiniteFromString]), [2, 9, 10].map((n) => ["n", n])]
}

const fields = { customer: Schema.String, net: Schema.Number, tax: Schema.Number, note: Schema.optional(Schema.String) }
const Invoice = Schema.Struct(fields)
class InvoiceClass extends Schema.Class<InvoiceClass>("Invoice")(fields) {}
const invoice = { customer: "c", net: 100, tax: 19, note: "n" }

interface Tree {
  readonly net: number
  readonly tax: number
  readonly parts: ReadonlyArray<Tree>
}
const Tree: Schema.Codec<Tree> = Schema.Struct({
  net: Schema.Number,
  tax: Schema.Number,
  parts: Schema.Array(Schema.suspend(() => Tree))
})

const leaf: Tree = { net: 3, tax: 4, parts: [] }

/** Schemas of values, each with a value whose fields are in the declared order. */
const declared: ReadonlyArray<readonly [Schema.Codec<any, any>, unknown]> = [
  [Invoice, invoice],
  [InvoiceClass, new InvoiceClass(invoice)],
  [Schema.Struct({ ...fields, at: Schema.Date }), { ...invoice, at: new Date(0) }],
  [Schema.Struct({ ...fields, count: Schema.Int }), { ...invoice, count: 1 }],
  [Schema.Array(Invoice), [invoice, invoice]],
  [Schema.Tuple([Schema.String, Schema.NullOr(Invoice)]), ["a", invoice]],
  [Schema.Record(Schema.String, Schema.Option(Invoice)), { a: Option.some(invoice) }],
  [Schema.Result(Schema.String, Invoice), Result.fail(invoice)],
  [Schema.TaggedUnion({ Draft: { tax: Schema.Number }, Sent: fields }), { _tag: "Sent", ...invoice }],
  [Schema.Union([Schema.Array(Invoice), Schema.Tuple([Schema.Literal("one"), Tree])]), ["one", leaf]],
  [
    Schema.Union([Schema.Record(Schema.String, Invoice), Schema.TaggedStruct("One", { tree: Tree })]),
    { _tag: "One", tree: leaf }
  ],
  [Tree, { net: 1, tax: 2, parts: [leaf] }]
]

export const orderLaws: ReadonlyArray<Law> = [
  {
    name: "keys of maps and indexes sort by their value, whatever their Schema encodes them to",
    run: Effect.gen(function* () {
      for (const [name, [schema, keys]] of Object.entries(ascending)) {
        const key = schema as Schema.Codec<unknown, string>
        const map = DMap.indexed(`sorted ${name}`, {
          key,
          value: Schema.Int,
          indexes: { own: { key, of: (_, own) => [own] } }
        })
        yield* map.setMany(keys.map((each, i) => [each, i] as const).toReversed())
        assert.equal(exactText(yield* map.keys()), exactText(keys), name)
        for (const source of [map, map.by.own]) {
          const found = yield* source.entries({ after: keys[0], through: keys.at(-2) })
          assert.deepEqual(
            found.map(([, i]) => i),
            [...keys.keys()].slice(1, -1),
            name
          )
        }
      }
    })
  },
  {
    name: "a key is normalized by its Schema, and equal decimals are one key, also after an export",
    run: Effect.gen(function* () {
      const Lower = Schema.String.pipe(Schema.decode(SchemaTransformation.toLowerCase()))
      const options = { value: Schema.Tuple([Lower, Schema.BigDecimalFromString]) }
      const set = DSet.make("normalized", options)
      yield* set.add(["Ada", BigDecimal.make(150n, 2)])
      yield* set.add(["ADA", BigDecimal.make(15n, 1)])
      const lines = yield* Stream.runCollect(Archive.export([set]))
      yield* Stream.runDrain(Archive.import([set], Stream.fromIterable(lines), { replace: true }))
      assert.equal(exactText(yield* set.values({ prefix: ["aDa"] })), '[["ada", BigDecimal(1.5)]]')
    })
  },
  {
    name: "a range that needs the order of another type is refused, if that type is stored as text",
    run: Effect.gen(function* () {
      const [nine, ten] = ["1.9.0", "1.10.0"].map((text) => Schema.decodeSync(Schema.SemVerFromString)(text))
      const versions = DSet.make("versions", { value: Schema.SemVerFromString })
      const builds = DSet.make("builds", { value: Schema.Tuple([Schema.SemVerFromString, Schema.Int]) })
      yield* Effect.all([versions.add(nine!), versions.add(ten!), builds.add([ten!, 1]), builds.add([ten!, 2])])
      const refused: ReadonlyArray<Effect.Effect<unknown, StoreError, Store>> = [
        versions.values({ from: nine }),
        versions.first({ reverse: true }),
        versions.removeRange({ until: nine! }),
        builds.values({ after: [nine!, 0] })
      ]
      for (const read of refused) assert.match((yield* Effect.flip(read)).message, /InvalidInput.*stored as text/)
      assert.equal((yield* versions.values({ equals: ten! })).length, 1)
      assert.deepEqual(yield* builds.values({ prefix: [ten!], after: [ten!, 1] }), [[ten, 2]])
    })
  },
  {
    name: "a range that needs the order of a part is refused, if that part mixes numbers, bigints and decimals",
    run: Effect.gen(function* () {
      const { BigInt: big, Literal, Number: number, Tuple, Union } = Schema
      const mixed = Union([number, big])
      const Nested: Schema.Codec<any> = Union([number, Schema.Array(Schema.suspend(() => Nested))])
      const rows: ReadonlyArray<readonly [Schema.Codec<any, any>, isRefused: boolean, prefix?: unknown]> = [
        [mixed, true],
        [Union([Schema.FiniteFromString, Schema.BigDecimal]), true],
        [Schema.Literals([5, 1n]), true],
        [Schema.OptionFromNullOr(mixed), true],
        [Union([Tuple([number]), Tuple([big])]), true],
        [Schema.Array(mixed), true, [1]],
        [Tuple([Schema.String, mixed, number]), true, ["a"]],
        [Tuple([Schema.String, mixed, number]), false, ["a", 1n]],
        [Union([Tuple([Literal("small"), number]), Tuple([Literal("large"), big])]), false],
        [Tuple([number, big]), false],
        [Union([number, Schema.String, Schema.Null]), false],
        [Nested, false]
      ]
      for (const [i, [value, isRefused, prefix]] of rows.entries()) {
        // The casts are right, because each row has a Schema of keys, and a prefix of these.
        const read = DSet.make(`mixed-${i}`, { value: value as Schema.Codec<unknown, string> }).values({
          ...(prefix !== undefined && { prefix: prefix as any }),
          reverse: true
        })
        const outcome = yield* Effect.match(read, { onFailure: ({ message }) => message, onSuccess: () => "" })
        assert.match(outcome, isRefused ? /InvalidInput.*mixes numbers/ : /^$/, `row ${i}`)
      }
      const indexes = { size: { fields: ["size"] } } as const
      const files = DMap.indexed("mixed", { key: mixed, value: Schema.Struct({ size: mixed }), indexes })
      yield* files.set(5, { size: 1n })
      assert.deepEqual(yield* files.by.size.keys({ equals: 1n }), [5])
      assert.match((yield* Effect.flip(files.by.size.keys({ through: 3 }))).message, /mixes numbers/)
    })
  },
  {
    name: "a prefix has the types of the first parts of its key",
    run: Effect.gen(function* () {
      const visits = DSet.make("typed-prefix", { value: Schema.Tuple([Schema.DateTimeUtcFromMillis, Schema.String]) })
      for (const time of times) yield* visits.add([time, "a"])
      assert.deepEqual(yield* visits.values({ prefix: [times[2]!] }), [[times[2], "a"]])
      // @ts-expect-error A number is the encoded form of the first part.
      assert.equal((yield* Effect.flip(visits.values({ prefix: [0] }))).reason._tag, "InvalidInput")
    })
  },
  {
    name: "fields come back in their declared order, for the writer and for others",
    run: Effect.gen(function* () {
      for (const [i, [value, given]] of declared.entries()) {
        const open = () => DMap.make(`declared-${i}`, { key: Schema.Int, value })
        const writer = open()
        yield* writer.set(1, given)
        for (const map of [writer, open()]) assert.equal(JSON.stringify(yield* map.values()), JSON.stringify([given]))
      }
    })
  },
  {
    name: "documents have their fields in the declared order, whatever order they were written in",
    run: Effect.gen(function* () {
      const scrambled = { tax: 19, note: "n", net: 100, customer: "c" }
      const value = Schema.Struct({
        z: Invoice,
        all: Schema.Record(Schema.String, Invoice),
        a: Schema.optional(Invoice)
      })
      const open = () => DDoc.make("declared-doc", { value, initial: { all: {}, z: scrambled } })
      const writer = open()
      assert.equal(JSON.stringify(yield* writer.at("z").get), JSON.stringify(invoice))
      yield* writer.set({ a: scrambled, all: { one: scrambled }, z: scrambled })
      for (const doc of [writer, open()])
        assert.equal(JSON.stringify(yield* doc.get), JSON.stringify({ z: invoice, all: { one: invoice }, a: invoice }))
    })
  },
  {
    name: "a struct becomes a class without a migration and keeps its indexes, and both releases write",
    run: Effect.gen(function* () {
      const options = { key: Schema.Int, indexes: { net: { fields: ["net"] } } } as const
      class Later extends Schema.Class<Later>("Invoice")({ ...fields, paid: Schema.optionalKey(Schema.Boolean) }) {}
      const structs = DMap.indexed("becomes-class", { ...options, value: Invoice })
      const classes = DMap.indexed("becomes-class", { ...options, value: InvoiceClass })
      yield* structs.set(1, invoice)
      yield* classes.set(2, new InvoiceClass(invoice))
      yield* DMap.indexed("becomes-class", { ...options, value: Later }).set(3, new Later({ ...invoice, paid: true }))
      yield* structs.update(2, (old) => ({ ...old, net: 100 }))
      assert.deepEqual(yield* structs.values(), [invoice, invoice, invoice])
      const found = yield* classes.by.net.get(100)
      assert.deepEqual(
        found.map(([, each]) => each),
        [1, 2, 3].map(() => new InvoiceClass(invoice))
      )
      assert.equal((yield* DMap.storedIndexes(classes)).length, 1)
    })
  }
]
