/**
 * Reads the JSON that `JsonCodec` has made of a value, and returns what it means to SQL. Pure.
 *
 * That JSON has dates and large numbers as strings. It wraps an `Option` in an object. It also wraps a member of a
 * union that could be mistaken for another one, as `{ "$weft": NAME, value }`. Such a name is a *mark*. A query could
 * compare none of these, so this file unwraps and converts them, at any depth.
 *
 * A `ValueReader` reads one position within a value, and knows the `Member`s there: the types that the Schema allows.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import { isMask } from "@weft/domain/core/values/Secrets"
import { type Shape, type ShapeOf, symbolPrefix } from "@weft/domain/core/values/Shape"
import { Layouts } from "@weft/domain/core/values/ShapeLayout"
import { sortable } from "@weft/domain/internal"
import { hidden, ofBigInt, ofDecimal, ofNumber, ofTime, type Plain } from "./cells.ts"
import { type Member, membersOf, typeOfMark } from "./members.ts"

const decimalOfKey = Schema.decodeUnknownOption(sortable(Schema.BigDecimal))

/** A time with a zone, in ISO 8601 or as in HTTP. The name of a zone may follow. */
const timePattern = /^([+-]?\d{4,6}-\d\d-\d\dT[\d:.]+(?:Z|[+-]\d\d:\d\d)|.* GMT)(?:\[.*\])?$/

/**
 * Converts a string that stands for a value of `type`. A string that can't be parsed stays as it is, because an
 * application may have its own encoding of that type.
 */
const ofText = (type: Member["type"] | undefined, text: string): Plain => {
  switch (type) {
    case "date": {
      const millis = Date.parse(timePattern.exec(text)?.[1] ?? "")
      return Number.isNaN(millis) ? text : ofTime(millis)
    }
    case "bigint":
      return /^-?\d+$/.test(text) ? ofBigInt(BigInt(text)) : text
    case "decimal":
      return Option.match(BigDecimal.fromString(text), { onNone: () => text, onSome: ofDecimal })
    case "integer":
    case "real":
      return text === "-0" || String(Number(text)) === text ? ofNumber(Number(text)) : text
    case "bytes":
      return Buffer.from(text, "base64")
    default:
      return text
  }
}

/** Converts the JSON of a `Duration` to milliseconds. */
const ofDuration = ({ _tag, value }: Schema.JsonObject): Plain => {
  if (_tag === "Millis") return value as number
  if (_tag === "Nanos") return ofDecimal(BigDecimal.make(BigInt(value as string), 6))
  return _tag === "Infinity" ? Infinity : -Infinity
}

/** A shape within a Schema. */
interface Part {
  readonly shape: Shape
  readonly isSecret: boolean
}

/** A struct or an array, with the JSON of the literals that tell it from the other members of a union. */
interface Tagged {
  readonly member: Member
  readonly tags: ReadonlyArray<readonly [string, string]>
}

const withTags = (layouts: Layouts, member: Member): Tagged => ({
  member,
  tags: [...layouts.tags(member.shape)]
    .filter(([, literal]) => !literal.startsWith(symbolPrefix))
    .map(([name, literal]) => [name, literal.replace(/^(-?\d+)n$/, '"$1"')])
})

const fittingOf = (all: ReadonlyArray<Tagged>, json: object): ReadonlyArray<Tagged> =>
  all.filter(({ tags }) => tags.every(([name, tag]) => JSON.stringify((json as Schema.JsonObject)[name]) === tag))

export class ValueReader {
  private readonly layouts: Layouts
  private readonly allMembers: ReadonlyArray<Member>
  private readonly structs: ReadonlyArray<Tagged>
  private readonly arrays: ReadonlyArray<Tagged>
  /** The readers of the fields and elements of this value. Each is made when it is first needed. */
  private readonly below = new Map<string, ValueReader>()

  static of(shape: Shape): ValueReader {
    return new ValueReader(new Layouts(shape), [{ shape, isSecret: false }])
  }

  private constructor(layouts: Layouts, parts: ReadonlyArray<Part>) {
    this.layouts = layouts
    const distinct = [...new Map(parts.map((part) => [layouts.resolve(part.shape), part])).values()]
    this.allMembers = distinct.flatMap(({ isSecret, shape }) => membersOf(layouts, shape, isSecret))
    const tagged = this.allMembers.map((member) => withTags(layouts, member))
    this.structs = tagged.filter(({ member }) => member.shape.t === "struct")
    this.arrays = tagged.filter(({ member }) => member.shape.t === "array")
  }

  /** What a value can be if it is not NULL. */
  get members(): ReadonlyArray<Member> {
    const own = this.allMembers.filter(({ type }) => type !== "null" && type !== "option")
    return this.has("option") ? [...own, ...this.inOption().members] : own
  }

  /** Returns the members that the field or tuple index `step` can have, within the structs or tuples `of`. */
  membersAt(step: string, of: ReadonlyArray<Member>): ReadonlyArray<Member> {
    return new ValueReader(this.layouts, partsAt(step, of)).members
  }

  read(json: Schema.Json): Plain {
    if (json === null || typeof json === "boolean") return json
    if (typeof json === "number") return this.has("date", "number") && this.areAllDates() ? ofTime(json) : json
    if (typeof json === "string") return ofText(this.typeOfText(), json)
    if (!Predicate.isObject(json)) return this.readArray(json as Schema.JsonArray)
    const object = json as Schema.JsonObject
    if (isMask(object)) return hidden
    const isMarked = typeof object["$weft"] === "string" && "value" in object && !this.isOnlyStruct()
    return isMarked ? this.readMarked(object["$weft"] as string, object["value"]!) : this.readObject(object)
  }

  private has(type: Member["type"], form?: Member["form"]): boolean {
    return this.allMembers.some((member) => member.type === type && (form === undefined || member.form === form))
  }

  /** Whether every member that is written as a JSON number is a date, so that a number here can only be a date. */
  private areAllDates(): boolean {
    return this.allMembers.every(({ form, type }) => type === "date" || (form !== "number" && form !== "any"))
  }

  private isOnlyStruct(): boolean {
    return this.structs.length === 1 && this.allMembers.every(({ form }) => form === "object" || form === "null")
  }

  /**
   * Returns the type that a JSON string without a mark stands for. That is text if the value can be text, and else the
   * first member that is written as a string. If there is none, it is a number that JSON can't express, such as "NaN".
   */
  private typeOfText(): Member["type"] | undefined {
    const fitting = this.allMembers.filter(({ form }) => form === "string" || form === "any")
    if (fitting.some(({ type }) => type === "text" || type === "any")) return "text"
    return fitting[0]?.type ?? (this.has("real") ? "real" : undefined)
  }

  private readMarked(mark: string, value: Schema.Json): Plain {
    // If two members have the same name, the mark of the second one ends with a number, as in "Date 2".
    const name = mark.replace(/ \d+$/, "")
    if (typeof value === "string") return ofText(typeOfMark(name), value)
    return Predicate.isObject(value) ? this.readObject(value as Schema.JsonObject) : this.read(value)
  }

  private readArray(array: Schema.JsonArray): Plain {
    const decimal = this.has("decimal", "array") ? decimalOfKey(array) : Option.none()
    if (Option.isSome(decimal)) return ofDecimal(decimal.value as BigDecimal.BigDecimal)
    // Two arrays in a union always have different tags.
    const [fitting] = fittingOf(this.arrays, array).toSorted((a, b) => b.tags.length - a.tags.length)
    if (fitting === undefined) return array.map((element) => this.reader("[", () => []).read(element))
    const { isSecret, shape } = fitting.member
    const { elements, rest } = shape as ShapeOf<"array">
    const shapes = [...elements.map((element) => element.shape), ...rest]
    const choice = this.arrays.indexOf(fitting)
    return array.map((element, i) => {
      // In a tuple with a rest, the first shape of `rest` is that of the repeated elements. Its further shapes are those of
      // the last elements of the array.
      const at = i < elements.length ? i : Math.max(elements.length, shapes.length - (array.length - i))
      return this.reader(`[${choice}.${at}`, () => [{ isSecret, shape: shapes[at]! }]).read(element)
    })
  }

  private readObject(object: Schema.JsonObject): Plain {
    const fitting = fittingOf(this.structs, object)
    // A struct of the application may have a `_tag` such as "Some", too. It must not be read as Effect's type.
    const isOwn = fitting.some(({ tags }) => tags.length > 0)
    const tag = !isOwn && typeof object["_tag"] === "string" ? object["_tag"] : ""
    if (this.has("option") && (tag === "Some" || tag === "None")) return this.inOption().read(object["value"] ?? null)
    if (this.has("duration") && /^(Millis|Nanos|(Negative)?Infinity)$/.test(tag)) return ofDuration(object)
    const structs = fitting.map(({ member }) => member)
    const choice = fitting.map((struct) => this.structs.indexOf(struct)).join()
    const fields = new Map<string, Plain>()
    for (const [name, value] of Object.entries(object)) {
      // All keys of a record share one reader, because there may be any number of them.
      const isField = structs.some(({ shape }) => Object.hasOwn((shape as ShapeOf<"struct">).fields, name))
      fields.set(name, this.reader(isField ? `${choice}.${name}` : choice, () => partsAt(name, structs)).read(value))
    }
    return fields
  }

  private inOption(): ValueReader {
    return this.reader("?", () =>
      this.allMembers
        .filter(({ type }) => type === "option")
        .map(({ isSecret, shape }) => ({ isSecret, shape: (shape as ShapeOf<"declared">).of[0]! }))
    )
  }

  private reader(id: string, partsOf: () => ReadonlyArray<Part>): ValueReader {
    const known = this.below.get(id)
    if (known !== undefined) return known
    const reader = new ValueReader(this.layouts, partsOf())
    this.below.set(id, reader)
    return reader
  }
}

const partsAt = (step: string, members: ReadonlyArray<Member>): ReadonlyArray<Part> =>
  members.flatMap(({ isSecret, shape }) => shapesAt(step, shape).map((part) => ({ isSecret, shape: part })))

const shapesAt = (step: string, shape: Shape): ReadonlyArray<Shape> => {
  if (shape.t === "array")
    return Number(step) < shape.elements.length ? [shape.elements[Number(step)]!.shape] : shape.rest
  if (shape.t !== "struct") return []
  return Object.hasOwn(shape.fields, step) ? [shape.fields[step]!.shape] : shape.index.map(([, value]) => value)
}
