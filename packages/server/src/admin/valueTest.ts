/** Decides whether a value matches what a person searches for. The searches of jobs and of maps both use this. Pure. */
import * as Predicate from "effect/Predicate"
import type * as Schema from "effect/Schema"
import { isMask } from "@weft/domain/core/values/Secrets"

const isNested = (json: unknown): json is Readonly<Record<string, unknown>> => Predicate.isObjectOrArray(json)

/** Returns a test of whether a text means a string, however that is spelled. Where it gives `undefined`, spelling decides. */
type Synonyms = (text: string) => ((stored: string) => boolean | undefined) | undefined

/**
 * Returns a test of whether some JSON contains the text. The mask of a hidden secret never matches, or a search for
 * "act" would find every value with a secret.
 */
const containing = (text: string, synonymsOf?: Synonyms) => {
  const isSynonym = synonymsOf?.(text)
  // Making the text of a number is slow, and most searches have a letter that no number has.
  const mayBeInNumber = /^[\d.e+-]*$/.test(text)
  const contains = (json: unknown): boolean => {
    if (typeof json === "string") return isSynonym?.(json) ?? json.includes(text)
    if (!isNested(json)) return (mayBeInNumber || typeof json !== "number") && String(json).includes(text)
    if (Array.isArray(json)) return json.some(contains)
    for (const name in json) if (contains(json[name])) return !isMask(json)
    return false
  }
  return contains
}

/** Whether some JSON only wraps its `value`: that of `Option.some`, or the type tag of a member of a union. */
const isWrapper = (json: unknown): json is { readonly value: unknown } =>
  isNested(json) && "value" in json && (json["_tag"] === "Some" || "$weft" in json)

/** An array has the field if one of its items does. */
const hasField = (json: unknown, path: ReadonlyArray<string>, isWanted: (text: string) => boolean): boolean => {
  if (Array.isArray(json)) return json.some((each) => hasField(each, path, isWanted))
  if (isWrapper(json) && hasField(json.value, path, isWanted)) return true
  const [name, ...rest] = path
  if (name === undefined) return !isNested(json) && isWanted(String(json))
  return isNested(json) && Object.hasOwn(json, name) && hasField(json[name], rest, isWanted)
}

const comparison = /^([^=\s]*)=(.*)$/s

/** Returns the path of the field that a text such as `order.id=17` compares. */
export const fieldsIn = (text: string): ReadonlyArray<string> | undefined =>
  comparison
    .exec(text)?.[1]!
    .split(".")
    .filter((name) => name !== "")

/**
 * Returns a test of values. `17` finds every value with a string or a number that contains "17". `order.id=17` finds
 * the values whose field `order.id` equals 17, and `=17` those that equal 17 as a whole.
 */
export const valueTest = <A>(toJson: (value: A) => Schema.Json, text: string, synonymsOf?: Synonyms) => {
  const [, path, wanted = ""] = comparison.exec(text) ?? []
  const isSynonym = synonymsOf?.(wanted)
  const isWanted = (stored: string) => isSynonym?.(stored) ?? stored === wanted
  const fields = fieldsIn(text)
  const contains = containing(text, synonymsOf)
  return (value: A): boolean => {
    const json = toJson(value)
    // The text may also be a part of a URL, which has an equals sign of its own.
    return (fields !== undefined && hasField(json, fields, isWanted)) || (path !== "" && contains(json))
  }
}
