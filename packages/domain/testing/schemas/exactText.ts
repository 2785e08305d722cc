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
import * as Result from "effect/Result"

/**
 * Returns a string that two values share only if they are the same. It tells `-0` from `0`, `undefined` from an absent
 * field, and an instance of a class from a plain object. It ignores the order of fields, and which class an instance
 * has, because each version of a Schema has classes of its own.
 */
export const exactText = (value: unknown): string => {
  if (typeof value === "string") return JSON.stringify(value)
  if (typeof value === "bigint") return `${value}n`
  if (typeof value !== "object" || value === null) return Object.is(value, -0) ? "-0" : String(value)
  if (Array.isArray(value)) return `[${textsOf(value).join(", ")}]`
  const known = builtInText(value) ?? effectText(value)
  if (known !== undefined) return known
  const fields = Object.entries(value).map(([name, field]) => `${JSON.stringify(name)}: ${exactText(field)}`)
  return `${Object.getPrototypeOf(value) === Object.prototype ? "" : "class "}{ ${fields.toSorted().join(", ")} }`
}

/** Whether two values are the same, as `exactText` defines it. */
export const isExactly = (a: unknown, b: unknown): boolean => exactText(a) === exactText(b)

const textsOf = (items: Iterable<unknown>): Array<string> => Array.from(items, exactText)

const builtInText = (value: object): string | undefined => {
  if (value instanceof Uint8Array) return `Bytes(${value.join()})`
  if (value instanceof Date) return `Date(${value.getTime()})`
  if (value instanceof URL) return `URL(${value.href})`
  if (value instanceof RegExp) return `RegExp(${String(value)})`
  if (value instanceof Map) return `Map(${textsOf(value).join(", ")})`
  return value instanceof Set ? `Set(${textsOf(value).join(", ")})` : undefined
}

const effectText = (value: object): string | undefined => {
  if (Option.isOption(value)) return Option.isSome(value) ? `Some(${exactText(value.value)})` : "None"
  if (Result.isResult(value)) return `Result.${value._tag}(${exactText(Result.merge(value))})`
  if (Exit.isExit(value)) return `Exit.${value._tag}(${exactText(Exit.isSuccess(value) ? value.value : value.cause)})`
  if (Chunk.isChunk(value)) return `Chunk(${textsOf(value).join(", ")})`
  if (HashMap.isHashMap(value)) return `HashMap(${textsOf(value).toSorted().join(", ")})`
  if (HashSet.isHashSet(value)) return `HashSet(${textsOf(value).toSorted().join(", ")})`
  if (BigDecimal.isBigDecimal(value)) return `BigDecimal(${BigDecimal.format(BigDecimal.normalize(value))})`
  if (Duration.isDuration(value)) return `Duration(${Duration.isFinite(value) ? Duration.toNanosUnsafe(value) : value})`
  if (!DateTime.isDateTime(value)) return undefined
  return DateTime.isZoned(value) ? `Zoned(${DateTime.formatIsoZoned(value)})` : `Utc(${value.epochMilliseconds})`
}
