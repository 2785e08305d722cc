/**
 * Decides whether the values that passed the checks of an old Schema pass those of a new one. `ShapeDifference.ts` asks
 * this when it compares two shapes. A check is a string: its id, followed by its arguments as JSON.
 */
import { isInt, widthPrefix } from "./Shape.ts"

const isFinite = "effect/schema/isFinite"

/** The checks of `next` that a value may fail although it has passed those of `old`. */
export const newChecks = (old: ReadonlyArray<string> = [], next: ReadonlyArray<string> = []): ReadonlyArray<string> =>
  next.filter((check) => !check.startsWith(widthPrefix) && !old.some((passed) => implies(passed, check)))

/** The checks that a literal is known to pass. */
export const checksOfLiteral = (text: string): ReadonlyArray<string> =>
  Number.isSafeInteger(Number(text)) ? [isInt] : Number.isFinite(Number(text)) ? [isFinite] : []

/** The checks whose numeric arguments are lower or upper bounds. */
const boundCheckPattern = /^effect\/schema\/is(Min|Max|Between|GreaterThan|LessThan)\w* (?=\{)/

const implies = (passed: string, check: string): boolean => {
  if (passed === check || (passed === isInt && check === isFinite)) return true
  const id = boundCheckPattern.exec(check)?.[0]
  if (id === undefined || !passed.startsWith(id)) return false
  const [old, next] = [passed, check].map((text) => JSON.parse(text.slice(id.length)) as Record<string, unknown>)
  return Object.keys({ ...old, ...next }).every((name) => isAtLeastAsLoose(name, old![name], next![name]))
}

const isAtLeastAsLoose = (name: string, old: unknown, next: unknown): boolean => {
  if (typeof old !== "number" || typeof next !== "number") return old === next
  return /min/i.test(name) ? next <= old : /max/i.test(name) ? next >= old : next === old
}
