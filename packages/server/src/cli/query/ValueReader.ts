/**
 * Converts stored values to SQL values for `weft query`. It reads the JSON that `JsonCodec` has made, or the decoded
 * value itself if that needs no JSON (`isDirect` in `members.ts`). Pure.
 *
 * That JSON has dates and large numbers as strings. It wraps an `Option` in an object. It also wraps a member of a
 * union that could be mistaken for another one, as `{ "$weft": NAME, value }`. A query could compare none of these, so
 * this file unwraps and converts them, at any depth.
 *
 * A `ValueReader` reads one position within a value, and knows the `Member`s there: the types that the Schema allows.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import { isMask } from "@weft/domain/core/values/Secrets"
import { type Shape, type ShapeOf, symbolPrefix } from "@weft/domain/core/values/Shape"
import { Layouts } from "@weft/domain/core/values/ShapeLayout"
import { sortable } from "@weft/domain/internal"
import { hidden, type Plain } from "./cells.ts"
import { fieldsOf, inOption, type Member, membersOf, shapesAt, typeOfTag } from "./members.ts"

const decimalOfKey = Schema.decodeUnknownOption(sortable(Schema.BigDecimal))

/** A day, or a time with a zone, in ISO 8601 or as in HTTP. The name of a zone may follow. */
const timePattern = /^([+-]?\d{4,6}-\d\d-\d\d(?:T[\d:.]+(?:Z|[+-]\d\d:\d\d))?|.* GMT)(?:\[.*\])?$/

/**
 * Converts a string that stands for a value of `type`. A string that can't be parsed stays as it is, because an
 * application may have its own encoding of that type.
 */
const fromText = (type: Member["type"] | undefined, text: string): Plain => {
  switch (type) {
    case "date": {
      const millis = Date.parse(timePattern.exec(text)?.[1] ?? "")
      return Number.isNaN(millis) ? text : new Date(millis)
    }
    case "bigint":
      return /^-?\d+$/.test(text) ? BigInt(text) : text
    case "decimal":
      return Option.getOrElse(BigDecimal.fromString(text), () => text)
    case "integer":
    case "real":
      return text === "-0" || String(Number(text)) === text ? Number(text) : text
    case "bytes":
      return Buffer.from(text, "base64")
    default:
      return text
  }
}

/** Converts the JSON of a `Duration` to milliseconds. */
const durationToMillis = ({ _tag, value }: Schema.JsonObject): Plain => {
  if (_tag === "Millis") return value as number
  if (_tag === "Nanos") return Number(value) / 1e6
  return _tag === "Infinity" ? Infinity : -Infinity
}

/** A struct or an array, with the JSON of the literals that tell it from the other members of a union. */
interface Tagged {
  readonly member: Member
  readonly tags: ReadonlyArray<readonly [string, string]>
}

const withTags = (member: Member): Tagged => ({
  member,
  tags: [...member.layouts.tags(member.shape)]
    .filter(([, literal]) => !literal.startsWith(symbolPrefix))
    .map(([name, literal]) => [name, literal.replace(/^(-?\d+)n$/, '"$1"')])
})

/** Returns the JSON text of a possible tag. In another member of the union, that field may have any type. */
const textOfTag = (value: unknown) =>
  typeof value === "bigint" ? `"${value}"` : Predicate.isObjectOrArray(value) ? "" : JSON.stringify(value)

/** Whether some JSON wraps a record, because that has the key `$weft`. */
const isEscaped = (json: any): boolean => json.$weft === "literal" && Predicate.hasProperty(json.value, "$weft")

const matchingOf = (all: ReadonlyArray<Tagged>, json: object): ReadonlyArray<Tagged> =>
  all.filter(({ tags }) => tags.every(([name, tag]) => textOfTag((json as Schema.JsonObject)[name]) === tag))

export class ValueReader {
  readonly members: ReadonlyArray<Member>
  private readonly structs: ReadonlyArray<Tagged>
  private readonly arrays: ReadonlyArray<Tagged>
  private readonly textType: Member["type"] | undefined
  private readonly areNumbersDates: boolean
  /** Set if the only non-null member is a struct, so that an object needs no matching against a union. */
  private readonly onlyStruct: ReadonlyArray<Member> | undefined
  /** The readers of the fields and elements of this value. Each is made when it is first needed. */
  private readonly childReaders = new Map<string, ValueReader>()

  static of(shape: Shape, options = { isRetired: false, reveal: false }): ValueReader {
    return new ValueReader(
      membersOf({ ...options, layouts: new Layouts(shape), isSecret: false, isDirect: true }, shape)
    )
  }

  private constructor(members: ReadonlyArray<Member>) {
    this.members = members
    const tagged = [...new Map(members.map((member) => [member.shape, withTags(member)])).values()]
    this.structs = tagged.filter(({ member }) => member.shape.t === "struct")
    this.arrays = tagged.filter(({ member }) => member.shape.t === "array")
    this.textType = this.typeOfText()
    this.areNumbersDates = this.has("date", "number") && this.areAllDates()
    const others = members.filter(({ type }) => type !== "null")
    this.onlyStruct = others.length === 1 && fieldsOf(others) !== undefined ? others : undefined
  }

  /** Converts a value. For a struct, `only` lists the fields to convert. */
  read(value: unknown, only?: ReadonlyArray<string>): Plain {
    if (typeof value === "number") return this.areNumbersDates ? new Date(value) : value
    if (typeof value === "string") return fromText(this.textType, value)
    if (typeof value !== "object" || value === null) return (value ?? null) as Plain
    if (Array.isArray(value)) return this.readArray(value)
    if (value instanceof Date || value instanceof Uint8Array || BigDecimal.isBigDecimal(value)) return value
    if (DateTime.isDateTime(value)) return DateTime.toDateUtc(value)
    const object = value as Schema.JsonObject
    if (isMask(object)) return hidden
    if (this.onlyStruct !== undefined) return this.readFields(object, this.onlyStruct, "", only)
    if (isEscaped(object)) return this.readObject(object["value"] as Schema.JsonObject)
    const hasTypeTag = typeof object["$weft"] === "string" && "value" in object && !this.isOnlyStruct()
    return hasTypeTag ? this.readTagged(object["$weft"] as string, object["value"]!) : this.readObject(object, only)
  }

  private has(type: Member["type"], form?: Member["form"]): boolean {
    return this.members.some((member) => member.type === type && (form === undefined || member.form === form))
  }

  /** Whether every member that is written as a JSON number is a date, so that a number here can only be a date. */
  private areAllDates(): boolean {
    return this.members.every(({ form, type }) => type === "date" || (form !== "number" && form !== "any"))
  }

  private isOnlyStruct(): boolean {
    return this.structs.length === 1 && this.members.every(({ form }) => form === "object" || form === "null")
  }

  /**
   * Returns the type that a JSON string without a type tag stands for. That is text if the value can be text, and else
   * the first member that is written as a string. If there is none, it is a number that JSON can't express, such as
   * "NaN".
   */
  private typeOfText(): Member["type"] | undefined {
    const matching = this.members.filter(({ form }) => form === "string" || form === "any")
    if (matching.some(({ type }) => type === "text" || type === "any")) return "text"
    return matching[0]?.type ?? (this.has("real") ? "real" : undefined)
  }

  private readTagged(typeTag: string, value: Schema.Json): Plain {
    // If two members have the same name, the type tag of the second one ends with a number, as in "Date 2".
    const name = typeTag.replace(/ \d+$/, "")
    if (typeof value === "string") return fromText(typeOfTag(name), value)
    return Predicate.isObject(value) && !isEscaped(value)
      ? this.readObject(value as Schema.JsonObject)
      : this.read(value)
  }

  private readArray(array: Schema.JsonArray): Plain {
    const decimal = this.has("decimal", "array") ? decimalOfKey(array) : Option.none()
    if (Option.isSome(decimal)) return decimal.value as BigDecimal.BigDecimal
    // Two arrays in a union always have different tags.
    const [matching] = matchingOf(this.arrays, array).toSorted((a, b) => b.tags.length - a.tags.length)
    if (matching === undefined) return array.map((element) => this.reader("[", () => []).read(element))
    const { elements, rest } = matching.member.shape as ShapeOf<"array">
    const shapes = [...elements.map((element) => element.shape), ...rest]
    const choice = this.arrays.indexOf(matching)
    return array.map((element, i) => {
      // In a tuple with a rest, the first shape of `rest` is that of the repeated elements. Its further shapes are those of
      // the last elements of the array.
      const at = i < elements.length ? i : Math.max(elements.length, shapes.length - (array.length - i))
      return this.reader(`[${choice}.${at}`, () => membersOf(matching.member, shapes[at]!)).read(element)
    })
  }

  private readObject(object: Schema.JsonObject, only?: ReadonlyArray<string>): Plain {
    const matching = matchingOf(this.structs, object)
    // A struct of the application may have a `_tag` such as "Some", too. It must not be read as Effect's type.
    const isOwn = matching.some(({ tags }) => tags.length > 0)
    const tag = !isOwn && typeof object["_tag"] === "string" ? object["_tag"] : ""
    if (this.has("option") && (tag === "Some" || tag === "None")) {
      const inner = this.reader("?", () => this.members.filter(({ type }) => type === "option").flatMap(inOption))
      return inner.read(object["value"], only)
    }
    if (this.has("duration") && /^(Millis|Nanos|(Negative)?Infinity)$/.test(tag)) return durationToMillis(object)
    const structs = matching.map(({ member }) => member)
    return this.readFields(object, structs, matching.map((struct) => this.structs.indexOf(struct)).join(), only)
  }

  /**
   * `choice` identifies this subset `structs` of the reader's structs. It is part of the cache keys in `childReaders`.
   */
  private readFields(
    object: Schema.JsonObject,
    structs: ReadonlyArray<Member>,
    choice: string,
    only?: ReadonlyArray<string>
  ) {
    const fields = new Map<string, Plain>()
    for (const name of only ?? Object.keys(object)) {
      if (!Object.hasOwn(object, name)) continue
      // All keys of a record share one reader, because there may be any number of them.
      const isField = structs.some(({ shape }) => Object.hasOwn((shape as ShapeOf<"struct">).fields, name))
      const reader = this.reader(isField ? `${choice}.${name}` : choice, () =>
        structs.flatMap((struct) => shapesAt(name, struct.shape).flatMap((shape) => membersOf(struct, shape)))
      )
      fields.set(name, reader.read(object[name]))
    }
    return fields
  }

  private reader(id: string, members: () => ReadonlyArray<Member>): ValueReader {
    return this.childReaders.get(id) ?? this.childReaders.set(id, new ValueReader(members())).get(id)!
  }
}
