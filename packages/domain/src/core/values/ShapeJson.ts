/**
 * Tells whether a change of a union may change the JSON of its old members.
 *
 * If the JSON of two members could look alike, `JsonCodec.ts` gives one of them a type tag. So a new member can give an
 * old one a type tag, which another release does not expect. This file predicts that from shapes alone. If in doubt, it
 * reports that a type tag is possible.
 */
import type { Shape } from "./Shape.ts"
import { kindOf, type Layouts } from "./ShapeLayout.ts"

/** The type of the JSON of a stored member. */
const jsonTypeOf = (stored: Shape): string => {
  const kind = kindOf(stored)
  if (/^(BigInt|Symbol|effect\/schema\/(Date\w*|BigDecimal|Uint8Array))$/.test(kind)) return "String"
  if (kind === "Undefined") return "Null"
  if (kind === "effect/schema/Cause") return "array"
  return stored.t === "declared" && kind !== "json" ? "struct" : kind
}

/** Whether the values of a member are their own JSON, which never has a type tag. */
const isJsonNative = (member: Shape): boolean =>
  ["String", "Number", "Boolean", "Null", "json"].includes(kindOf(member))

/** NaN and the infinities are written as strings. */
const mayBeNaN = (stored: Shape): boolean =>
  stored.t === "leaf" && stored.kind === "Number" && !stored.checks?.some((check) => /\/is(Int|Finite)$/.test(check))

/**
 * Nested unions may repeat a member such as `null`. Only the first one gets values, and the others change no type tag.
 */
export const withoutRepeats = (members: ReadonlyArray<Shape>): ReadonlyArray<Shape> => {
  const keyOf = (member: Shape) =>
    isJsonNative(member) || kindOf(member) === "Undefined" ? JSON.stringify(member) : member
  return [...new Map(members.map((member) => [keyOf(member), member])).values()]
}

/** Whether `member` may get a type tag because `other` joins the union of `members`, or moves in it. */
export const mayGetTypeTag = (
  layouts: Layouts,
  member: Shape,
  other: Shape,
  members: ReadonlyArray<Shape>
): boolean => {
  // Another JSON-native member of a kind that the union has already, such as one more string, causes no new type tag.
  if (isJsonNative(other) && members.some((each) => kindOf(each) === kindOf(other))) return false
  const looksLike = (own: Shape, theirs: Shape): boolean => {
    const [type, otherType] = [jsonTypeOf(own), jsonTypeOf(theirs)]
    if (mayBeNaN(own) && (otherType === "String" || otherType === "json")) return true
    if (isJsonNative(member)) return false
    if (type === "json" || otherType === "json") return true
    if (type !== otherType) return false
    const isCompound = own.t === theirs.t && (own.t === "struct" || own.t === "array")
    return !isCompound || layouts.mayAccept(own, theirs) || layouts.mayAccept(theirs, own)
  }
  return layouts.stored(member).some((own) => layouts.stored(other).some((theirs) => looksLike(own, theirs)))
}
