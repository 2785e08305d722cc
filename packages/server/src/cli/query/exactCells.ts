/**
 * Spells a field for `--csv` so that `weft load` reads the same value, where its SQL value has lost something: SQL has no
 * time with a named zone, no duration, no tuple, and only one NULL. Pure.
 */
import * as Predicate from "effect/Predicate"
import type * as Schema from "effect/Schema"
import { kindOf } from "@weft/domain/core/values/ShapeLayout"
import { inOption, type Member, withoutNull } from "./members.ts"
import type { Field } from "./SqlType.ts"

/** A text, or the text of JSON in an array. `null` is an empty cell. */
export type ExactCell = string | readonly [json: string] | null

/** `json` is what `weft get` prints for the field, or `undefined` if the entry lacks it. */
export type Spell = (json: Schema.Json | undefined) => ExactCell

/** Counts `null` and each `Option.none()`. `undefined` is like an absent field. */
const countNothings = (members: ReadonlyArray<Member>): number =>
  Number(members.some(({ shape, type }) => type === "null" && kindOf(shape) === "Null")) +
  Math.max(0, ...members.map((each) => (each.type === "option" ? 1 + countNothings(inOption(each)) : 0)))

const isOptionJson = (json: unknown): boolean => Predicate.isTagged(json, "None") || Predicate.isTagged(json, "Some")

const durationOf = ({ _tag, value }: Schema.JsonObject): string => {
  if (value === undefined) return String(_tag).replace("Negative", "-")
  return _tag === "Millis" ? `${value} ms` : `${value} ns`.replace(/000000 ns$/, " ms")
}

/** Returns `undefined` if the SQL value says it all. `all` are the members of the field, with those for nothing. */
export const spellingOf = (
  { kinds, type }: Field,
  all: ReadonlyArray<Member>,
  isOptional: boolean
): Spell | undefined => {
  const members = withoutNull(all)
  const hasOneNothing = countNothings(all) + Number(isOptional) <= 1 && type.is !== "any"
  const isDuration = members.every((each) => each.type === "duration")
  const losesSome = ({ shape, type }: Member) =>
    type === "nested" || type === "duration" || JSON.stringify(shape).includes("DateTimeZoned")
  if (hasOneNothing && kinds === undefined && !members.some(losesSome)) return undefined
  const isOption =
    all.some((each) => each.type === "option") && all.every((each) => ["option", "null"].includes(each.type))
  return (given) => {
    const inner = isOption && Predicate.isObject(given) ? (given as Schema.JsonObject)["value"] : given
    // Where several values are nothing, their JSON tells them apart.
    const isNothing = inner === undefined || inner === null || (isOption && isOptionJson(inner))
    const json = isNothing ? given : inner
    if (json === undefined || (isNothing && hasOneNothing)) return null
    if (isDuration && !isNothing) return durationOf(json as Schema.JsonObject)
    return typeof json === "string" && type.is !== "any" ? json : [JSON.stringify(json)]
  }
}
