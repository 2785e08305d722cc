/** Generates ("draws") random Schemas that the fast codec supports, with valid and invalid values for them. */
import * as DateTime from "effect/DateTime"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import type * as Prng from "../../testing/Prng.ts"
import { absent, presenceFields, unusualLeaves, unusualWrappers } from "./unusualSchemas.ts"

export interface Drawn {
  readonly schema: Schema.Top
  readonly value: () => unknown
}

const texts = ["", "a", "ada", "é", "\u{1f600}", "a\0b", "\ufeffa", "x".repeat(48), "long ".repeat(13), "é".repeat(99)]
const integers = [
  0,
  -0,
  1,
  -5,
  63,
  64,
  300,
  2 ** 31,
  -(2 ** 32),
  2 ** 41 - 1,
  2 ** 41,
  2 ** 48 - 1,
  2 ** 48,
  2 ** 52 - 1
]
const decimals = [0.1, -12.5, 1e-8, 219_902_325_555.1]
const floats = [1e-9, 219_902_325_555.3, 2 ** 53, 1e300, 5e-324, NaN, -Infinity]
const bigints = [0n, -1n, 63n, 64n, -(10n ** 30n)]
const millis = [0, -1, 1.7e12, 2 ** 31, -(2 ** 32), -8.64e15, 8.64e15]
const mismatches = [
  null,
  undefined,
  "1",
  "\ud800",
  1.5,
  2 ** 53 - 1,
  true,
  1n,
  [],
  {},
  new Date(NaN),
  new Date(0),
  Option.none()
]
const names = ["id", "name", "n", "é", "a".repeat(20), "1", "tags", 'a"b']

export class SchemaDrawer {
  private readonly random: Prng.Prng
  /** The chance that a part of a value is wrong. */
  faultRate = 0
  /** Whether to draw from `unusualSchemas.ts`, too. */
  private readonly drawsUnusual: boolean

  constructor(random: Prng.Prng, drawsUnusual = false) {
    this.random = random
    this.drawsUnusual = drawsUnusual
  }

  /** Draws a Schema that is stored in the format of `SchemaBinary`. */
  whole(): Drawn {
    return this.random
      .pick([this.struct, this.struct, this.instance, this.array, this.tuple, this.tagged])
      .call(this, 2)
  }

  /**
   * Draws a Schema for a key. Some have a quick test (`quickTestOf`), and the others differ from such a Schema in one
   * respect.
   */
  key(): Drawn {
    const { random } = this
    if (random.chance(0.3)) return this.keyElement()
    const elements = Array.from({ length: random.between(1, 3) }, () => this.keyElement())
    const schemas = elements.map(({ schema }) => schema)
    const tuple = Schema.Tuple(schemas)
    const isRefused = Schema.makeFilter(() => false)
    const reversed = SchemaGetter.transform((all: any) => all.toReversed())
    const others = [
      tuple.check(isRefused),
      Schema.flip(Schema.flip(tuple).check(isRefused)),
      Schema.Array(Schema.Unknown).pipe(Schema.decodeTo(tuple, { decode: reversed, encode: reversed })),
      Schema.Tuple([...schemas.slice(0, -1), Schema.optionalKey(schemas.at(-1)!)]),
      Schema.TupleWithRest(tuple, [Schema.Int, Schema.Boolean])
    ]
    const value = () => {
      const all = elements.map((element) => element.value())
      if (!this.isFault()) return all
      const arrayLike = { length: all.length, [Symbol.iterator]: () => all.values() }
      return random.pick([all.slice(0, -1), [...all, all[0]], [...all, undefined], all[0], arrayLike])
    }
    return { schema: random.chance(0.6) ? tuple : random.pick<Schema.Top>(others), value }
  }

  private keyElement(): Drawn {
    const { random } = this
    const throwsIfEmpty = Schema.makeFilter((text: string) => text[0]!.length > 0)
    const [schema, values] = random.pick<readonly [Schema.Top, ReadonlyArray<unknown>]>([
      [Schema.String, texts],
      [Schema.String.check(Schema.isMinLength(1), Schema.isMaxLength(3)), texts],
      [Schema.String.check(throwsIfEmpty), ["", "a"]],
      [Schema.Number, floats],
      [Schema.Int, [...integers, ...decimals]],
      [Schema.Boolean, [true, false]],
      [Schema.Literal(1), [1, 1, 1, "1", true, 2]],
      [Schema.Literal("a").check(Schema.makeFilter(() => false)), ["a"]],
      [Schema.Literals(["a", "b"]), ["a", "b", "c"]],
      [Schema.Literals(["a", "b"]).check(Schema.makeFilter((text) => text === "a")), ["a", "b"]],
      [Schema.Union([Schema.Literal("a"), Schema.Literal("b").transform("c")]), ["a", "b", "c"]],
      [Schema.Union([Schema.Literal("a"), Schema.Literal("a")], { mode: "oneOf" }), ["a"]],
      [Schema.Union([Schema.Literal("a"), Schema.Int]), ["a", 1]],
      [Schema.NumberFromString, integers],
      [Schema.BigInt, bigints]
    ])
    return { schema, value: () => random.pick(this.isFault() ? mismatches : values) }
  }

  private any(depth: number): Drawn {
    const { random } = this
    const composites = [
      this.struct,
      this.instance,
      this.array,
      this.array,
      this.tuple,
      this.tagged,
      this.nullable,
      this.option
    ]
    const usual = depth > 0 && random.chance(0.4) ? random.pick(composites).call(this, depth - 1) : this.leaf()
    const { schema, value } = this.isUnusual() ? this.unusual(usual) : usual
    return { schema, value: () => (this.isFault() ? random.pick(mismatches) : value()) }
  }

  private isUnusual(): boolean {
    return this.drawsUnusual && this.random.chance(0.3)
  }

  private unusual(inner: Drawn): Drawn {
    const { random } = this
    if (random.chance(0.6)) {
      const [schema, values] = random.pick(unusualLeaves)
      return { schema, value: () => random.pick(values) }
    }
    const [wrapSchema, wrapValue] = random.pick(unusualWrappers)
    return { schema: wrapSchema(inner.schema), value: () => wrapValue(inner.value) }
  }

  private isFault(): boolean {
    return this.random.chance(this.faultRate)
  }

  private leaf(): Drawn {
    const { random } = this
    const of = (schema: Schema.Top, values: ReadonlyArray<unknown>, wrong = values): Drawn => ({
      schema,
      value: () => random.pick(this.isFault() ? wrong : values)
    })
    const dates = millis.map((each) => new Date(each))
    const times = millis.map((each) => DateTime.makeUnsafe(each))
    return random.pick<() => Drawn>([
      () => of(Schema.String, texts),
      () => ({ schema: Schema.String, value: () => `text ${random.below(2000)}` }),
      () => of(Schema.String.check(Schema.isMaxLength(3)).pipe(Schema.brand("Short")), ["", "é", "ada"], texts),
      () => of(Schema.Int, integers),
      () => of(Schema.Int.check(Schema.isGreaterThan(-2), Schema.isLessThan(100)), [-1, 0, 99], integers),
      () => of(Schema.Number, random.pick([integers, [...decimals, -0, 7], [...integers, ...decimals, ...floats]])),
      () => of(Schema.Finite, [...decimals, 2 ** 41, 3], floats),
      () => of(Schema.Boolean, [true, false]),
      () => of(Schema.Boolean.check(Schema.makeFilter((is) => is)), [true], [false]),
      () => of(Schema.BigInt, bigints),
      () => of(Schema.Literal("kind"), ["kind"], texts),
      () => of(Schema.Literal(3), [3], integers),
      () => of(Schema.Literals(["a", "b"]), ["a", "b"], texts),
      () => of(Schema.Literals(["a", 0, 1.5, true, 7n]), ["a", 0, 1.5, true, 7n], [false, -0, "b"]),
      () => of(Schema.Enum({ Low: 1, High: 2 }), [1, 2], integers),
      () => of(Schema.NullOr(Schema.Literals(["a", "b"])), ["a", "b", null]),
      () => of(Schema.Union([Schema.Int, Schema.Boolean, Schema.String, Schema.Date]), [7, true, "a", ...dates]),
      () => of(Schema.Date, dates, times),
      () => of(Schema.Date.check(Schema.makeFilter((date) => date.getTime() >= 0)), [new Date(0), new Date(9)], dates),
      () => of(Schema.DateTimeUtc, times, [DateTime.makeZonedUnsafe(0, { timeZone: 0 }), ...dates]),
      () => of(random.pick([Schema.DateFromString, Schema.DateFromMillis]), dates.slice(0, 5), times),
      () =>
        of(
          random.pick([Schema.DateTimeUtcFromString, Schema.DateTimeUtcFromMillis, Schema.DateTimeUtcFromDate]),
          times.slice(0, 5),
          dates
        )
    ])()
  }

  private fields(depth: number, tag: Record<string, string | number>) {
    const { random } = this
    const schemas: Record<string, Schema.Top> = {}
    const values: Record<string, () => unknown> = {}
    const isWide = random.chance(0.03)
    for (let i = isWide ? random.between(29, 33) : random.between(1, 5); i > 0; i--) {
      const name = `${random.pick(names)}${i}`
      if (this.isUnusual()) {
        const [field, samples] = random.pick(presenceFields)
        schemas[name] = field
        values[name] = () => random.pick(this.isFault() ? [...mismatches, absent] : samples)
        continue
      }
      const { schema, value } = this.any(isWide ? 0 : depth)
      const isOptional = random.chance(0.3)
      const mayBeUndefined = isOptional && random.chance(0.4)
      const field = mayBeUndefined ? Schema.optional(schema) : isOptional ? Schema.optionalKey(schema) : schema
      const marked = random.chance(0.03) ? SchemaBinary.fieldId(i)(field) : field
      schemas[name] = random.chance(0.03) ? Schema.mutableKey(marked) : marked
      values[name] = () =>
        (isOptional ? random.chance(0.4) : this.isFault())
          ? absent
          : mayBeUndefined && random.chance(0.3)
            ? undefined
            : value()
    }
    for (const [name, literal] of Object.entries(tag)) {
      schemas[name] = Schema.Literal(literal)
      values[name] = () => literal
    }
    const value = () => {
      const entries = Object.entries(values).map(([name, make]) => [name, make()] as const)
      const excess = random.chance(0.1) ? { excess: "dropped" } : {}
      return { ...excess, ...Object.fromEntries(entries.filter(([, part]) => part !== absent).toReversed()) }
    }
    const struct = Schema.Struct(schemas)
    const isNotOne = Schema.makeFilter((fields: object) => !Object.values(fields).includes(1))
    return { schema: random.chance(0.1) ? struct.check(isNotOne) : struct, value }
  }

  private struct(depth: number, tag = {}): Drawn {
    return this.fields(depth, tag)
  }

  private instance(depth: number, tag = {}): Drawn {
    const { schema, value } = this.fields(depth, tag)
    class Instance extends Schema.Class<Instance>(`Instance${this.random.below(2 ** 30)}`)(schema) {}
    // The constructor would refuse an invalid value.
    return {
      schema: Instance,
      value: () => (this.isFault() ? value() : Object.assign(Object.create(Instance.prototype), value()))
    }
  }

  private array(depth: number): Drawn {
    const { random } = this
    const item = random.chance(0.4) ? random.pick([this.struct, this.instance]).call(this, depth) : this.any(depth)
    const list = Schema.Array(item.schema)
    const schema = random.pick<Schema.Top>([
      list,
      list,
      list,
      Schema.mutable(list),
      list.check(Schema.isMaxLength(3)),
      Schema.NonEmptyArray(item.schema)
    ])
    const length = () => (depth === 2 && random.chance(0.02) ? random.between(60, 90) : random.below(5))
    return { schema, value: () => Array.from({ length: length() }, item.value) }
  }

  private tuple(depth: number): Drawn {
    const parts = Array.from({ length: this.random.between(1, 4) }, () => this.any(depth))
    const value = () =>
      [...parts.map((part) => part.value()), "excess"].slice(
        0,
        parts.length + (this.isFault() ? this.random.pick([-1, 1]) : 0)
      )
    return { schema: Schema.Tuple(parts.map(({ schema }) => schema)), value }
  }

  private tagged(depth: number): Drawn {
    const { random } = this
    const more = random.pick([{}, { version: 2 }])
    const members = ["A", "é", 3]
      .slice(0, random.between(1, 3))
      .map((_tag) => random.pick([this.struct, this.instance]).call(this, Math.min(depth, 1), { _tag, ...more }))
    return { schema: Schema.Union(members.map(({ schema }) => schema)), value: () => random.pick(members).value() }
  }

  private nullable(depth: number): Drawn {
    const { schema, value } = this.any(depth)
    return { schema: Schema.NullOr(schema), value: () => (this.random.chance(0.3) ? null : value()) }
  }

  private option(depth: number): Drawn {
    const { schema, value } = this.any(depth)
    const make = this.random.pick<(schema: Schema.Top) => Schema.Top>([
      Schema.Option,
      Schema.Option,
      Schema.OptionFromNullOr
    ])
    return { schema: make(schema), value: () => (this.random.chance(0.3) ? Option.none() : Option.some(value())) }
  }
}
