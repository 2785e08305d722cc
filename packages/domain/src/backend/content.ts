/**
 * Compares decoded values by their *content*: all the data that they hold. Neither `Equal` nor the encoded bytes are
 * reliable for that. A class may be `Equal` by its id while its other fields differ. And a Schema that encrypts gives
 * other bytes each time.
 *
 * Plain data, the classes of Schemas and the common types of JavaScript and Effect show their whole content. Any other
 * object is *opaque*, because it may have private fields.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Chunk from "effect/Chunk"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Equal from "effect/Equal"
import * as HashMap from "effect/HashMap"
import * as HashSet from "effect/HashSet"
import * as Option from "effect/Option"
import { isObjectKeyword } from "effect/Predicate"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { Stamp } from "../core/keys/Key.ts"

/**
 * `asStored` ignores the class of a struct and the order of its fields, which a Schema does not store. The order of an
 * array, a `Map` or a `Set` always counts.
 */
export type Mode = "exact" | "asStored"

/** Returns the name and the value of each field, alternating. The stack of an error only says where it was made. */
const fieldsOf = (value: object, mode: Mode): ReadonlyArray<unknown> => {
  const names = Reflect.ownKeys(value).filter((name) => name !== "stack" || !(value instanceof Error))
  if (mode === "asStored") names.sort((a, b) => (String(a) < String(b) ? -1 : 1))
  const fields: Array<unknown> = []
  for (const name of names) fields.push(name, Reflect.get(value, name))
  return fields
}

type Parts = readonly [kind: string, parts: ArrayLike<unknown>]

/** Whether a value is a plain object, or an instance of a Schema's class. */
export const isStruct = (value: unknown): boolean => {
  const prototype = isObjectKeyword(value) ? Object.getPrototypeOf(value) : undefined
  return prototype === Object.prototype || prototype === null || Schema.isSchema(prototype?.constructor)
}

/** Returns the kind of an object, and the data that it holds. */
export const partsOf = (value: object, mode: Mode): Parts => {
  if (Array.isArray(value)) return ["Array", value]
  if (isStruct(value)) return ["Struct", fieldsOf(value, mode)]
  if (value instanceof Date) return ["Date", [value.getTime()]]
  if (value instanceof Uint8Array) return ["Bytes", value]
  if (value instanceof URL || value instanceof RegExp) return ["Text", [String(value)]]
  if (value instanceof Map || HashMap.isHashMap(value)) return ["Map", [...value]]
  if (value instanceof Set || HashSet.isHashSet(value)) return ["Set", [...value]]
  if (Chunk.isChunk(value)) return ["Chunk", [...value]]
  if (Option.isOption(value)) return ["Option", Option.toArray(value)]
  if (Result.isResult(value)) return [value._tag, [Result.merge(value)]]
  // A secret that was wiped has no value.
  if (Redacted.isRedacted(value)) return ["Redacted", [Result.merge(Result.try(() => Redacted.value(value)))]]
  if (BigDecimal.isBigDecimal(value)) return ["BigDecimal", [BigDecimal.format(value)]]
  // A duration that was written in milliseconds is read in nanoseconds.
  if (Duration.isDuration(value)) return ["Duration", [Option.getOrElse(Duration.toNanos(value), () => value.value)]]
  if (DateTime.isDateTime(value)) return ["DateTime", [String(value)]]
  return [Stamp.is(value) ? "Stamp" : "Opaque", fieldsOf(value, mode)]
}

/** Makes a comparison. Two opaque objects need the same visible fields, and must pass `areOpaqueAlike`. */
const comparison =
  (areOpaqueAlike: (a: object, b: object) => boolean) =>
  (first: unknown, second: unknown, mode: Mode): boolean => {
    // A value may be deep or have cycles. So this does not recurse, and looks at each pair once.
    const pendingPairs = [first, second]
    const seen = new Map<object, Set<object>>()
    while (pendingPairs.length > 0) {
      const [b, a] = [pendingPairs.pop(), pendingPairs.pop()]
      if (Object.is(a, b)) continue
      if (!isObjectKeyword(a) || !isObjectKeyword(b)) return false
      const partners = seen.get(a) ?? new Set()
      if (partners.has(b)) continue
      seen.set(a, partners.add(b))
      const [kind, left] = partsOf(a, mode)
      const [otherKind, right] = partsOf(b, mode)
      if (kind !== otherKind || (kind === "Opaque" && !areOpaqueAlike(a, b))) return false
      if (mode === "exact" && Object.getPrototypeOf(a) !== Object.getPrototypeOf(b)) return false
      if (left.length !== right.length) return false
      for (let i = 0; i < left.length; i++) if (!Object.is(left[i], right[i])) pendingPairs.push(left[i], right[i])
    }
    return true
  }

/** Whether two values certainly have the same content. An opaque object is only the same as itself. */
export const isSameValue = /* @__PURE__ */ comparison(() => false)

/** Like `isSameValue`, but `Equal.equals` compares what an opaque object hides. */
export const looksSame = /* @__PURE__ */ comparison((a, b) => Equal.equals(a, b))

/**
 * Returns a string that only values with the same content have, or `undefined` if a value has an opaque part or a
 * cycle. The string shows secrets, so never store or send it.
 */
export const contentText = (root: unknown, mode: Mode): string | undefined => {
  const ancestors = new Set<object>()
  const textOf = (value: unknown): string | undefined => {
    if (!isObjectKeyword(value)) return typeof value + JSON.stringify(Object.is(value, -0) ? "-0" : String(value))
    const [kind, parts] = partsOf(value, mode)
    if (kind === "Opaque" || ancestors.has(value)) return undefined
    ancestors.add(value)
    const texts = parts instanceof Uint8Array ? [parts.join()] : Array.from(parts, textOf)
    ancestors.delete(value)
    return texts.includes(undefined) ? undefined : `${kind}(${texts.join()})`
  }
  return textOf(root)
}
