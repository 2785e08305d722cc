/** Decides whether a value matches what a person searches for. The searches of jobs and of maps both use this. Pure. */
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import { typeId } from "@weft/domain/core/typeId"
import { isMask } from "@weft/domain/core/values/Secrets"
import type { Shape } from "@weft/domain/core/values/Shape"
import * as TypedText from "../text/TypedText.ts"
import { dateOf, type Meaning, replacerOf } from "./columns.ts"

/** A number or a string of JSON, with what its Schema makes of it. */
class Meant {
  static readonly is = typeId(this, "Meant")
  readonly json: string | number
  readonly meaning: Meaning

  constructor(json: string | number, meaning: Meaning) {
    this.json = json
    this.meaning = meaning
  }
}

const isNested = (json: unknown): json is Readonly<Record<string, unknown>> =>
  Predicate.isObjectOrArray(json) && !Meant.is(json)

/** Tests a part of a value that has no parts itself. */
type Test = (part: unknown) => boolean

const isoTime = /^(\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-]\d\d:\d\d))(\[.+\])?$/

/**
 * Returns a test of whether a part is the text, or `contains` it. A day or a time finds the times within it, and no
 * others. A number finds itself in any spelling.
 */
const testOf = (text: string, timeZone: string | undefined, contains: boolean): Test => {
  const period = Result.getOrUndefined(TypedText.period(text, timeZone))
  // As a part of a value, `007` or `+49` is rather a code than a number.
  const isNumber = contains && !/[.,]/.test(text) ? undefined : TypedText.numberTest(text)
  // Making the text of a number is slow, and most searches have a letter that no number has.
  const mayBeInNumber = /^[\d.e+-]*$/.test(text)
  const isSpelled = (stored: string) => (contains ? stored.includes(text) : stored === text)
  const isInString = (stored: string) => {
    const time = period && isoTime.exec(stored)
    if (!time) return isSpelled(stored)
    // A time with a zone of its own is shown as it is stored.
    return TypedText.isWithin(period, time[1]!) || (!stored.endsWith("Z") && stored.startsWith(text))
  }
  return (part) => {
    if (typeof part === "string") return isInString(part)
    if (typeof part === "number") return (mayBeInNumber && isSpelled(String(part))) || isNumber?.(part) === true
    if (!Meant.is(part)) return isSpelled(String(part))
    const { json, meaning } = part
    if (meaning === "time") return String(json) === text || isInString(dateOf(Number(json)))
    return isSpelled(String(json)) || isNumber?.(json) === true
  }
}

/** The mask of a hidden secret never matches, or a search for "act" would find every value with a secret. */
const hasPart = (json: unknown, test: Test): boolean => {
  if (!isNested(json)) return test(json)
  if (Array.isArray(json)) return json.some((each) => hasPart(each, test))
  for (const name in json) if (hasPart(json[name], test)) return !isMask(json)
  return false
}

/** Whether some JSON only wraps its `value`: that of `Option.some`, or the type tag of a member of a union. */
const isWrapper = (json: unknown): json is { readonly value: unknown } =>
  isNested(json) && "value" in json && (json["_tag"] === "Some" || "$weft" in json)

/** An array has the field if one of its items does. */
const hasField = (json: unknown, path: ReadonlyArray<string>, test: Test): boolean => {
  if (Array.isArray(json)) return json.some((each) => hasField(each, path, test))
  if (isWrapper(json) && hasField(json.value, path, test)) return true
  const [name, ...rest] = path
  if (name === undefined) return !isNested(json) && test(json)
  return isNested(json) && Object.hasOwn(json, name) && hasField(json[name], rest, test)
}

const comparison = /^([^=]*)=(.*)$/s

/** Returns the path of the field that a text such as `order.id=17` compares. */
export const fieldsIn = (text: string): ReadonlyArray<string> | undefined =>
  comparison
    .exec(text)?.[1]!
    .trim()
    .split(".")
    .filter((name) => name !== "")

interface Options {
  /** That of the values. Without it, times that are stored as numbers count as numbers, and decimals as strings. */
  readonly shape?: Shape | undefined
  /** The zone of days, and of times that name none. Default: UTC. */
  readonly timeZone?: string | undefined
}

/**
 * Returns a test of values. `17` finds every value with a string or a number that contains "17". `order.id=17` finds
 * the values whose field `order.id` equals 17, and `=17` those that equal 17 as a whole. Spaces around the text and
 * around the equals sign may be left out, and so may quotes around the value.
 */
export const valueTest = <A>(toJson: (value: A) => Schema.Json, text: string, { shape, timeZone }: Options = {}) => {
  const [fields, wanted = ""] = [fieldsIn(text), comparison.exec(text)?.[2]]
  const spellings = new Set([wanted, wanted.trim(), wanted.trim().replace(/^"(.*)"$/s, "$1")])
  const equalities = fields === undefined ? [] : Array.from(spellings, (each) => testOf(each, timeZone, false))
  // The text may also be a part of a URL, which has an equals sign of its own.
  const contains = fields?.length === 0 ? undefined : testOf(text.trim() || text, timeZone, true)
  const replacer = shape && replacerOf(shape)
  return (value: A): boolean => {
    const plain = toJson(value)
    const json = replacer === undefined ? plain : replacer(plain, (part, meaning) => new Meant(part, meaning))
    return (
      equalities.some((test) => hasField(json, fields!, test)) || (contains !== undefined && hasPart(json, contains))
    )
  }
}
