/**
 * The model of a write over a value that has fields which the writer does not know. It works on decoded values, and
 * finds these fields by their names. So it shares nothing with the merge of a collection, which compares encoded values.
 */
import * as Option from "effect/Option"
import { exactText, hasFields, textWithout } from "../schemas/exactText.ts"

/** Stands for the result of a write that must fail. */
export const refused = Symbol("refused")

type Fields = Readonly<Record<string, unknown>>

const unlessRefused = (parts: ReadonlyArray<unknown>, whole: unknown) => (parts.includes(refused) ? refused : whole)

/** Returns `next` with the `unknown` fields of `old`, or `refused`. */
export const withFieldsOf = (unknown: ReadonlyArray<string>, old: unknown, next: unknown): unknown => {
  const seen = textWithout(unknown, old)
  if (seen === exactText(old)) return next
  if (seen === exactText(next)) return old
  if (Array.isArray(old) && Array.isArray(next)) return withElementsOf(unknown, old, next)
  // The fields of an object go with it.
  if (next === null || next === undefined || (Option.isOption(next) && Option.isNone(next))) return next
  if (Option.isOption(old) && Option.isOption(next)) {
    const inner = withFieldsOf(unknown, Option.getOrThrow(old), Option.getOrThrow(next))
    return unlessRefused([inner], Option.some(inner))
  }
  // Nothing identifies the parts of other containers, such as a `Map` or a `Chunk`.
  if (!hasFields(old)) return refused
  // No two members of a generated union have a field in common.
  return hasFields(next) && old["_tag"] === next["_tag"] ? withPartsOf(unknown, old, next) : next
}

const withPartsOf = (unknown: ReadonlyArray<string>, old: Fields, next: Fields): unknown => {
  const before = new Map(Object.entries(old))
  const fields = Object.fromEntries([
    ...[...before].filter(([name]) => unknown.includes(name)),
    ...Object.entries(next).map(([name, field]) => [name, withFieldsOf(unknown, before.get(name), field)])
  ])
  return unlessRefused(Object.values(fields), Object.setPrototypeOf(fields, Object.getPrototypeOf(next)))
}

/** An element keeps its fields wherever it moves, if it is unchanged. Elements that look alike keep their order. */
const withElementsOf = (unknown: ReadonlyArray<string>, old: ReadonlyArray<unknown>, next: ReadonlyArray<unknown>) => {
  const alike = Map.groupBy(old, (element) => textWithout(unknown, element))
  const uses = new Map<string, number>()
  let hasNewElement = false
  const elements = next.map((element) => {
    const text = exactText(element)
    const [originals = [], used = 0] = [alike.get(text), uses.get(text)]
    uses.set(text, used + 1)
    hasNewElement ||= used >= originals.length
    return used < originals.length ? originals[used] : element
  })
  const isInDoubt = [...alike].some(([seen, originals]) => {
    const used = uses.get(seen) ?? 0
    const mayBeEdited = hasNewElement && originals.slice(used).some((element) => exactText(element) !== seen)
    const isUnclearWhichStays = used > 0 && used < originals.length && new Set(originals.map(exactText)).size > 1
    return mayBeEdited || isUnclearWhichStays
  })
  return isInDoubt ? refused : elements
}
