/**
 * If the fast codec does not support a field (an unusual field), `Codec` delegates only that field to Effect's parser,
 * with the same result. `fastCodec.test.ts` compares the bytes.
 */
import { BigDecimal, Context, Effect, Option, Schema, SchemaGetter } from "effect"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import { describe, expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import type { Key } from "../../../src/core/keys/Key.ts"
import { maxLazyBytes, Value } from "../../../src/core/values/Value.ts"
import { Codec } from "../../../src/data/schema/codec/Codec.ts"
import { absent, Box, declaredBox, presenceFields, transformedBox, unusualLeaves } from "../../core/unusualSchemas.ts"

const key = "" as Key

/** Stores the field `x` in a struct. */
const codecOf = (x: Schema.Top) => {
  const codec = new Codec<any>(Schema.Struct({ x }), true)
  return {
    write: (value: unknown) => codec.encode({ x: value }, 0, key, Context.empty()),
    read: (value: Value) => codec.decode(value, key, Context.empty()).x
  }
}

const plan = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))

it("validates the other fields once, however often a value with an unusual field is read", () => {
  let checks = 0
  const name = Schema.String.check(Schema.makeFilter(() => ++checks > 0))
  for (const [x, [sample]] of [
    ...unusualLeaves,
    ...presenceFields,
    [Schema.optional(Schema.Json), [absent]] as const
  ]) {
    const codec = new Codec(Schema.Struct({ name, at: Schema.Date, x }))
    checks = 0
    const written = codec.encode({ name: "Ada", at: new Date(0), ...(sample === absent ? {} : { x: sample }) }, 0, key)
    const fetched = new Value(written.bytes)
    for (const value of [written, written, fetched, fetched]) codec.decode(value, key)
    expect(checks).toBe(2)
  }
})

it("decode returns one shared frozen object for a struct with a default, and leaves the bytes unchanged", () => {
  const codec = new Codec(Schema.Struct({ plan, n: Schema.FiniteFromString }))
  const write = () => codec.encode({ plan: "paid", n: 1 }, 0, key)
  for (const value of [write(), new Value(write().bytes)]) {
    const first = codec.decode(value, key)
    expect(Object.isFrozen(first)).toBe(true)
    expect(codec.decode(value, key)).toBe(first)
    expect(value.bytes).toEqual(write().bytes)
  }
})

it("does not freeze a tuple with a mutable element", () => {
  const { read, write } = codecOf(Schema.Tuple([Schema.mutableKey(Schema.Int)]))
  expect(Object.isFrozen(read(write([1])))).toBe(false)
})

it.each([transformedBox, declaredBox])("gives each reader its own deep copy of a mutable object (%#)", (box) => {
  const { read, write } = codecOf(box(Schema.Struct({ tags: Schema.Array(Schema.String) })))
  const value = write(new Box({ tags: ["a"] }))
  read(value).content.tags.push("b")
  read(value).content.tags = []
  expect(read(value)).toEqual(new Box({ tags: ["a"] }))
})

it("encodes once, although a transformation gives other bytes each time", () => {
  let nonce = 0
  const sealed = Schema.String.pipe(
    Schema.decodeTo(Schema.instanceOf(Box), {
      decode: SchemaGetter.transform((text: string) => new Box(text)),
      encode: SchemaGetter.transform((box: Box) => `${box.content} ${++nonce}`)
    })
  )
  const { read, write } = codecOf(sealed)
  const value = write(new Box("a"))
  expect([read(value).content, read(new Value(value.bytes)).content, nonce]).toEqual(["a 1", "a 1", 1])
})

it("skips the fast codec while a transformation returns lazy effects, and uses it again afterwards", () => {
  let calls = 0
  const lazily = SchemaGetter.transformEffect((text: string) => {
    calls++
    return text === "lazy" ? Effect.suspend(() => Effect.succeed(text)) : Effect.succeed(text)
  })
  const { read, write } = codecOf(
    Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: lazily, encode: lazily }))
  )
  write("lazy")
  calls = 0
  expect([read(write("lazy")), calls]).toEqual(["lazy", 2])
  expect([write("eager").decoded, write("eager").decoded]).toEqual([undefined, { x: "eager" }])
})

it("a BigDecimal reads back normalized even in the writing process, but is validated before normalization", () => {
  const { read, write } = codecOf(Schema.BigDecimal.check(Schema.makeFilter(({ scale }) => scale <= 2)))
  expect(read(write(BigDecimal.make(150n, 2))).scale).toBe(1)
  expect(() => write(BigDecimal.make(1500n, 3))).toThrowErrorMatchingSnapshot()
})

it("does not cache the decoded value of a large byte array", () => {
  expect(codecOf(Schema.Uint8Array).write(new Uint8Array(maxLazyBytes + 1)).decoded).toBeUndefined()
})

it("isValid is false for a value that lacks a field with a decoding default", () => {
  expect(new Codec(Schema.Struct({ plan })).isValid({})).toBe(false)
})

it("runs all transformations of a field even if the field is missing", () => {
  const { bytes } = new Codec(Schema.Struct({ x: Schema.optionalKey(Schema.String) })).encode({}, 0, key)
  const optional = Schema.optionalKey(Schema.String)
  const defaulted = optional.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))
  expect(codecOf(defaulted.pipe(Schema.decodeTo(optional))).read(new Value(bytes))).toBe("free")
  expect(() => codecOf(optional.pipe(Schema.decodeTo(Schema.String))).read(new Value(bytes))).toThrow("Missing key")
})

it("runs the checks of a defaulted field and of a class", () => {
  const short = codecOf(plan.check(Schema.isMaxLength(3)))
  expect(() => short.write("paid")).toThrowErrorMatchingSnapshot()
  expect(() => short.read(codecOf(plan).write("paid"))).toThrow("does not decode")
  class Account extends Schema.Class<Account>("Account")({ plan }) {}
  const paying = codecOf(Account.check(Schema.makeFilter((account) => account.plan === "paid")))
  expect(() => paying.write(new Account({ plan: "free" }))).toThrowErrorMatchingSnapshot()
})

it("keeps the declared order of the fields inside a delegated field", () => {
  const { read, write } = codecOf(Schema.Record(Schema.String, Schema.Struct({ b: Schema.Null, a: Schema.Null })))
  expect(Object.keys(read(write({ entry: { a: null, b: null } })).entry)).toEqual(["b", "a"])
})

it("runs no code of a union's other members inside a delegated field", () => {
  let checks = 0
  const A = Schema.Struct({ n: Schema.Int.check(Schema.makeFilter(() => ++checks > 0)), kind: Schema.Literal("a") })
  const B = Schema.Struct({ n: Schema.Int, kind: Schema.Literal("b") })
  const { read, write } = codecOf(Schema.Record(Schema.String, Schema.Union([A, B, Schema.Null])))
  const record = { entry: { n: 1, kind: "b" } }
  expect([read(write(record)), checks]).toEqual([record, 0])
})

it("rejects a value of a delegated field that would not round-trip", () => {
  expect(() => codecOf(Schema.Unknown).write({ at: new Date(0) })).toThrow("would read back")
  expect(() => codecOf(SchemaBinary.int32).write(-0)).toThrow("would read back")
  const record = codecOf(Schema.Record(Schema.String, Schema.Int))
  expect(() => record.write({ "\ud800": 1 })).toThrow("lone surrogate")
  const stricter = codecOf(Schema.Record(Schema.String.check(Schema.makeFilter((name) => name !== "a")), Schema.Int))
  expect(() => stricter.read(record.write({ a: 1 }))).toThrow("does not decode")
})

describe("each reader runs the effect of a field with its own services", () => {
  const Reader = Context.Reference("Reader", { defaultValue: () => "nobody" })
  const readerName = Effect.map(
    Effect.serviceOption(Reader),
    Option.getOrElse(() => "nobody")
  )
  const forSome = Schema.String.pipe(
    Schema.decodeTo(Schema.String, {
      decode: SchemaGetter.transformEffect((text: string) => (text === "secret" ? readerName : Effect.succeed(text))),
      encode: SchemaGetter.passthrough()
    })
  )
  const declared = Schema.declareConstructor<string>()([], () => () => readerName, { toCodecJson: () => undefined })

  it.each<readonly [string, Schema.Codec<any, any>, (text: string) => unknown]>([
    ["a transformation that needs services for some values", forSome, (text) => text],
    ["a delegated field", Schema.Record(Schema.String, forSome), (text) => ({ text })],
    ["a default", Schema.String.pipe(Schema.withDecodingDefaultKey(Reader, { encodingStrategy: "omit" })), String],
    ["a declared type", Schema.OptionFromNullOr(Schema.Struct({ declared })), (text) => Option.some({ declared: text })]
  ])("in %s", (_, x, make) =>
    Effect.gen(function* () {
      const map = DMap.make("map", { key: Schema.Int, value: Schema.Struct({ x }) })
      yield* map.set(1, { x: make("open") })
      yield* map.get(1)
      yield* map.set(1, { x: make("secret") })
      for (const name of ["Ada", "Bob"])
        expect(yield* Effect.provideService(map.get(1), Reader, name)).toEqual(Option.some({ x: make(name) }))
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
  )
})
