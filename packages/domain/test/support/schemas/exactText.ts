/**
 * An exact equality of values, as text that a failed test can print.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Chunk from "effect/Chunk"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Exit from "effect/Exit"
import * as HashMap from "effect/HashMap"
import * as HashSet from "effect/HashSet"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"

/**
 * Returns a string that two values share only if they are the same. It tells `-0` from `0`, `undefined` from an absent
 * field, and an instance of a class from a plain object. It ignores the order of fields, and which class an instance
 * has, because each version of a Schema has classes of its own.
 */
export const exactText = (value: unknown): string => textWithout([], value)

/** Like `exactText`, but leaves out the fields with these names, at any depth. */
export const textWithout = (omitted: ReadonlyArray<string>, value: unknown): string => {
  const text = (part: unknown) => textWithout(omitted, part)
  if (typeof value === "string") return JSON.stringify(value)
  if (typeof value === "bigint") return `${value}n`
  if (typeof value !== "object" || value === null) return Object.is(value, -0) ? "-0" : String(value)
  if (Array.isArray(value)) return `[${value.map(text).join(", ")}]`
  const known = builtInText(value, text) ?? effectText(value, text)
  if (known !== undefined) return known
  const fields = Object.entries(value)
    .filter(([name]) => !omitted.includes(name))
    .map(([name, field]) => `${JSON.stringify(name)}: ${text(field)}`)
  return `${Object.getPrototypeOf(value) === Object.prototype ? "" : "class "}{ ${fields.toSorted().join(", ")} }`
}

/** Whether two values are the same, as `exactText` defines it. */
export const isExactly = (a: unknown, b: unknown): boolean => exactText(a) === exactText(b)

/** Whether a value is a plain object or an instance of a Schema's class, and not a container such as a `Map`. */
export const hasFields = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === "object" &&
  value !== null &&
  !Array.isArray(value) &&
  (builtInText(value, () => "") ?? effectText(value, () => "")) === undefined

type TextOf = (part: unknown) => string

const builtInText = (value: object, text: TextOf): string | undefined => {
  if (value instanceof Uint8Array) return `Bytes(${value.join()})`
  if (value instanceof Date) return `Date(${value.getTime()})`
  if (value instanceof URL) return `URL(${value.href})`
  if (value instanceof RegExp) return `RegExp(${String(value)})`
  if (value instanceof Map) return `Map(${Array.from(value, text).join(", ")})`
  return value instanceof Set ? `Set(${Array.from(value, text).join(", ")})` : undefined
}

const effectText = (value: object, text: TextOf): string | undefined => {
  if (Option.isOption(value)) return Option.isSome(value) ? `Some(${text(value.value)})` : "None"
  if (Result.isResult(value)) return `Result.${value._tag}(${text(Result.merge(value))})`
  if (Exit.isExit(value)) return `Exit.${value._tag}(${text(Exit.isSuccess(value) ? value.value : value.cause)})`
  if (Redacted.isRedacted(value)) return `Redacted(${text(Redacted.value(value))})`
  if (Chunk.isChunk(value)) return `Chunk(${Array.from(value, text).join(", ")})`
  if (HashMap.isHashMap(value)) return `HashMap(${Array.from(value, text).toSorted().join(", ")})`
  if (HashSet.isHashSet(value)) return `HashSet(${Array.from(value, text).toSorted().join(", ")})`
  if (BigDecimal.isBigDecimal(value)) return `BigDecimal(${BigDecimal.format(BigDecimal.normalize(value))})`
  if (Duration.isDuration(value)) return `Duration(${Duration.isFinite(value) ? Duration.toNanosUnsafe(value) : value})`
  if (!DateTime.isDateTime(value)) return undefined
  return DateTime.isZoned(value) ? `Zoned(${DateTime.formatIsoZoned(value)})` : `Utc(${value.epochMilliseconds})`
}
