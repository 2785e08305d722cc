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
  if (next === null || typeof next !== "object" || (Option.isOption(next) && Option.isNone(next))) return next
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

/**
 * An unchanged element keeps its fields wherever it moves, and elements that look alike keep their order. A write that
 * both removes and adds elements may have edited any of them, so it must leave those with unknown fields in their place.
 */
const withElementsOf = (unknown: ReadonlyArray<string>, old: ReadonlyArray<unknown>, next: ReadonlyArray<unknown>) => {
  const [seen, whole] = [old.map((element) => textWithout(unknown, element)), old.map(exactText)]
  const left = new Set(old.keys())
  const sources = next.map((element) => {
    const source = [...left].find((i) => seen[i] === exactText(element))
    if (source !== undefined) left.delete(source)
    return source
  })
  const mayHaveEdited = left.size > 0 && sources.includes(undefined)
  if (mayHaveEdited && old.some((_, i) => seen[i] !== whole[i] && sources[i] !== i)) return refused
  // Nothing tells which of two elements that look alike was removed.
  const hasTwin = (gone: number) =>
    sources.some((i) => i !== undefined && seen[i] === seen[gone] && whole[i] !== whole[gone])
  return [...left].some(hasTwin) ? refused : sources.map((source, i) => (source === undefined ? next[i] : old[source]))
}

/** An object in a value. `owner` is the path of the object around it. A path has `[]` for each position in an array. */
interface Place {
  readonly object: Fields
  readonly path: string
  readonly owner: string | undefined
}

const placesIn = (unknown: ReadonlyArray<string>, value: unknown, path = "", owner?: string): ReadonlyArray<Place> => {
  if (Array.isArray(value)) return value.flatMap((element) => placesIn(unknown, element, `${path}[]`, owner))
  if (Option.isOption(value)) return Option.toArray(value).flatMap((inner) => placesIn(unknown, inner, path, owner))
  if (!hasFields(value)) return []
  const known = Object.entries(value).filter(([name]) => !unknown.includes(name))
  const inner = known.flatMap(([name, field]) => placesIn(unknown, field, `${path}.${name}`, path))
  return [{ object: value, path, owner }, ...inner]
}

/**
 * Whether a write that makes `merged` of `old` must be refused, because an object looks like earlier ones to the writer,
 * but differs from each. A part of a new object may do so, as long as one of those that it looks like remains.
 */
export const misplacesFields = (unknown: ReadonlyArray<string>, old: unknown, merged: unknown): boolean => {
  const [before, after] = [placesIn(unknown, old), placesIn(unknown, merged)]
  const isNew = (path: string) => path.includes("[]") || before.every((place) => place.path !== path)
  return after.some(({ object, owner }) => {
    const seen = textWithout(unknown, object)
    const textsIn = (places: ReadonlyArray<Place>) =>
      places.filter((place) => textWithout(unknown, place.object) === seen).map((place) => exactText(place.object))
    const earlier = textsIn(before)
    if (earlier.length === 0 || earlier.includes(exactText(object))) return false
    return owner === undefined || !isNew(owner) || textsIn(after).every((text) => text === seen)
  })
}
