/**
 * Extra fields of many types, which a value in the swarm can have in addition to its text, to test the codecs. Their
 * contents follow from the text, so each result can be checked. They lie on both sides of the sizes at which a codec
 * changes its format. Some can be changed in place.
 */
import { BigDecimal, DateTime, Option, Schema } from "effect"

/** A number that depends on the whole string. */
export const checksum = (text: string): number => {
  let sum = 0
  for (let i = 0; i < text.length; i++) sum = (sum * 31 + text.charCodeAt(i)) % 1009
  return sum
}

const integers = [0, 1, -1, 63, 64, -65, 127, 128, 16_384, 2 ** 31, -(2 ** 31) - 1, 2 ** 32, 2 ** 53 - 1, 1 - 2 ** 53]
const floats = [0, 0.1, -1.5, 19.99, 1 / 3, 1e21, 5e-324, 2 ** 53, -123_456.789, 2 ** 31, Infinity]
const bigints = [0n, -1n, 127n, 128n, 2n ** 53n + 1n, -(2n ** 63n), 2n ** 64n, 10n ** 40n]
const times = [0, -1, 1_767_225_600_123, 8.64e15, -8.64e15]
const strings = ["", "\0", "é", "日本", "😀", ...[63, 65, 97, 127, 128].map((n) => "a".repeat(n)), "ü".repeat(64)]

const Shape = Schema.Union([
  Schema.TaggedStruct("Point", {}),
  Schema.TaggedStruct("Circle", { size: Schema.Int }),
  Schema.TaggedStruct("Square", { size: Schema.Int, label: Schema.optionalKey(Schema.String) })
])

const commonFields = {
  text: Schema.mutableKey(Schema.String),
  integer: Schema.Int,
  float: Schema.Number,
  string: Schema.String,
  flag: Schema.Boolean,
  colour: Schema.Literals(["red", "green", "blue"]),
  nullable: Schema.NullOr(Schema.Int),
  optional: Schema.optionalKey(Schema.String),
  marks: Schema.mutable(Schema.Array(Schema.Int)),
  shapes: Schema.Array(Shape)
}

const rareFields = {
  bigint: Schema.BigInt,
  date: Schema.Date,
  time: Schema.DateTimeUtc,
  decimal: Schema.BigDecimal,
  bytes: Schema.Uint8Array,
  option: Schema.Option(Schema.Int),
  pair: Schema.Tuple([Schema.String, Schema.Number]),
  record: Schema.Record(Schema.String, Schema.Int),
  transformed: Schema.FiniteFromString
}

/** Returns a function that picks an item by the text. */
const pickerOf = (text: string) => {
  let state = checksum(text) + 1
  return <const A>(items: ReadonlyArray<A>): A => items[(state = (state * 75) % 65_537) % items.length]!
}

export const Detailed = Schema.Struct(commonFields)

export const detailed = (text: string): typeof Detailed.Type => {
  const pick = pickerOf(text)
  const shape = () =>
    pick<typeof Shape.Type>([
      { _tag: "Point" },
      { _tag: "Circle", size: pick([1, 300]) },
      { _tag: "Square", size: 1, ...pick([{}, { label: pick(["", "a", "b"]) }]) }
    ])
  return {
    text,
    integer: pick(integers),
    float: pick(floats),
    string: pick(strings),
    flag: pick([false, true]),
    colour: pick(["red", "green", "blue"]),
    nullable: pick([null, 0, 7]),
    ...pick([{}, { optional: "" }, { optional: "set" }]),
    marks: Array.from({ length: pick([0, 1, 3]) }, () => pick(integers)),
    shapes: Array.from({ length: pick([0, 1, 2, 5]) }, shape)
  }
}

export const Exotic = Schema.Struct({ text: commonFields.text, ...rareFields })

export const exotic = (text: string): typeof Exotic.Type => {
  const pick = pickerOf(text)
  return {
    text,
    bigint: pick(bigints),
    date: new Date(pick(times)),
    time: DateTime.makeUnsafe(pick(times)),
    decimal: BigDecimal.make(pick([1n, -25n, 10n ** 30n + 1n]), pick([0, 2, -3, 20])),
    bytes: Uint8Array.from({ length: pick([0, 1, 65, 97, 128]) }, (_, i) => 255 - i),
    option: pick([Option.none(), Option.some(0), Option.some(-5)]),
    pair: [pick(strings), pick(floats)],
    record: pick<Record<string, number>>([{}, { a: 0 }, { "": 1, b: 2 }]),
    transformed: pick(integers)
  }
}

/** Overwrites all that is not frozen, as a caller may do with its own values. Effect's own types stay as they are. */
export const overwrite = (value: unknown): void => {
  if (value instanceof Uint8Array) value.fill(1)
  else if (value instanceof Date) value.setTime(1)
  else if (typeof value === "object" && value !== null && !BigDecimal.isBigDecimal(value)) {
    for (const part of Object.values(value)) overwrite(part)
    if ("text" in value) Reflect.set(value, "text", "overwritten")
    if ("marks" in value) Reflect.set(value.marks as object, 0, 1)
  }
}
