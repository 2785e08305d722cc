/**
 * Finds what a person has typed into an export, and JavaScript would silently read as something else. Nothing that an
 * export has written is found here.
 */
import { isObjectOrArray } from "effect/Predicate"
import type { AST } from "effect/SchemaAST"
import { typeId } from "../../core/typeId.ts"
import { isRounded, mayBeRounded } from "../../core/values/rounding.ts"
import { hasNode } from "../../data/schema/codec/readBack.ts"
import { typeIdOf } from "../../data/schema/keys/keyParts.ts"

/** Throws `RoundedNumber` for a number that JavaScript can't hold, and `SyntaxError` as `JSON.parse` does. */
export const parseExactly = (text: string): unknown => {
  const json: unknown = JSON.parse(text)
  if (!mayBeRounded.test(text)) return json
  // A reviver would be recursive, and a value of an earlier export may be deep.
  let isInString = false
  for (const [token] of text.matchAll(/\\.|"|-?\d[\d.eE+-]*/g)) {
    if (token === '"') isInString = !isInString
    else if (!isInString) refuseRounded(token)
  }
  return json
}

const refuseRounded = (source: string): void => {
  const value = Number(source)
  if (source === String(value) || !isRounded(source, value, false)) return
  throw new RoundedNumber(`has the number ${source.slice(0, 40)}, which would be stored as ${value}`)
}

/** Its message completes a sentence such as "Line 7 ...". */
export class RoundedNumber extends RangeError {
  static readonly is = typeId(this, "RoundedNumber")
}

export const hasDates = (ast: AST): boolean => hasNode(ast, (node) => typeIdOf(node).startsWith("effect/schema/Date"))

const writtenTime = /^[+-]?\d{4,6}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}(Z|[+-]\d\d:\d\d)/

/** A day, or a time with its offset. Any other spelling depends on conventions, or on the time zone of this machine. */
const plainTime = /^(\d{4}-\d\d-\d\d)(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d{1,3}0*)?)?(?:Z|[+-]\d\d:?\d\d)(?:\[.+\])?)?$/

const isPlainTime = (text: string): boolean => {
  const day = plainTime.exec(text)?.[1]
  return day !== undefined && new Date(day).toJSON()?.startsWith(day) === true
}

/**
 * Throws if `given` has a date that does not exist, or that can mean several things. `rewritten` is the JSON of what was
 * read from it.
 */
export const checkDates = (given: unknown, rewritten: unknown): void => {
  if (given === rewritten) return
  if (isObjectOrArray(given) && isObjectOrArray(rewritten)) {
    for (const [name, part] of Object.entries(given)) checkDates(part, Reflect.get(rewritten, name))
  } else if (typeof given === "string" && typeof rewritten === "string") {
    if (!writtenTime.test(rewritten) || isPlainTime(given)) return
    throw new RangeError(
      `${JSON.stringify(given.slice(0, 40))} would be stored as ${rewritten}. Write a date that exists, as in 2025-04-03 or 2025-04-03T09:30:00Z`
    )
  }
}
