/**
 * Applies the write of an older release to a value with fields that this release does not know. It is a three-way merge
 * of encoded values, and serves both local handles and the server.
 *
 * An unknown field belongs to the object that has it. It stays as long as that object is at the same path, and goes
 * when the write removes the object. An array is different, because a position does not identify an element. A write
 * that puts an object in another place fails, unless the object has the same unknown fields there (`findMisplaced`).
 */
import * as Option from "effect/Option"
import { isNumber, isObjectKeyword } from "effect/Predicate"
import * as Result from "effect/Result"
import { contentText, isSameValue, isStruct, partsOf } from "../../../backend/content.ts"

/** The names and positions that lead to a part of a value. */
export type Path = ReadonlyArray<string | number>

type Merged = Result.Result<unknown, Path>

const isSame = (a: unknown, b: unknown) => isSameValue(a, b, "asStored")

const isSome = (value: unknown): value is Option.Some<unknown> => Option.isOption(value) && Option.isSome(value)

const isAbsent = (value: unknown) =>
  value === undefined || value === null || (Option.isOption(value) && Option.isNone(value))

const isContainer = (value: unknown): value is object => isObjectKeyword(value) && !(value instanceof Uint8Array)

/** Returns the parts of a value by their names or positions, or `undefined` for a primitive or bytes. */
const childrenOf = (value: unknown): Map<string | number, unknown> | undefined => {
  if (!isContainer(value)) return undefined
  if (Array.isArray(value)) return new Map(value.entries())
  return new Map(Object.entries(isStruct(value) ? value : partsOf(value, "asStored")[1]))
}

/**
 * Lists all that `whole` has and `part` lacks, with the paths. `isInText` says that a string or bytes may contain
 * unknown fields, as JSON text does. Otherwise their differences come from a transformation, such as a cipher.
 */
const hiddenIn = (whole: unknown, part: unknown, isInText: boolean, path: Path = []): Array<[Path, unknown]> => {
  const [all, known] = [childrenOf(whole), childrenOf(part)]
  if (all === undefined) return isInText && !isSame(whole, part) ? [[path, whole]] : []
  if (known === undefined) return [[path, whole]]
  return [...all].flatMap(([name, child]) =>
    known.has(name) ? hiddenIn(child, known.get(name), isInText, [...path, name]) : [[[...path, name], child]]
  )
}

export const findHidden = (whole: unknown, part: unknown, isInText: boolean): Path | undefined =>
  hiddenIn(whole, part, isInText)[0]?.[0]

/** An object in a value: a struct, or a text that may contain one. `owner` is the path of the struct around it. */
export interface Found {
  readonly path: Path
  readonly owner: Path | undefined
  /** The `contentText` of its known fields. Objects with the same text are look-alikes. */
  readonly known: string | undefined
  readonly hidden: ReadonlyArray<[Path, unknown]>
}

/** Lists the objects in `part`, the inner ones first. Each has its unknown fields from `whole`. */
export const objectsIn = (whole: unknown, part: unknown, isInText: boolean, path: Path = [], owner?: Path): Found[] => {
  const all = childrenOf(whole)
  const inner = [...(childrenOf(part) ?? [])].flatMap(([name, child]) =>
    objectsIn(all?.get(name), child, isInText, [...path, name], isStruct(part) ? path : owner)
  )
  if (!isStruct(part) && !(isInText && typeof part === "string")) return inner
  return [...inner, { path, owner, known: contentText(part, "asStored"), hidden: hiddenIn(whole, part, isInText) }]
}

/**
 * Returns the path of an unknown field that a write loses or swaps by moving or repeating an object. Only the known
 * fields identify an object. So if it has look-alikes in `before`, it must have the unknown fields of one of them.
 */
export const findMisplaced = (before: ReadonlyArray<Found>, after: ReadonlyArray<Found>): Path | undefined => {
  const textOf = ({ hidden, known }: Found) => `${known} ${contentText(Object.fromEntries(hidden), "asStored")}`
  const oldTexts = new Set(before.map(textOf))
  const lookAlikes = new Map(before.map((object) => [object.known, object]))
  // A position does not identify an element, so each object in an array may be new.
  const oldPaths = new Set(before.filter(({ path }) => !path.some(isNumber)).map(({ path }) => String(path)))
  const stillWithUnknown = new Set(after.filter(({ hidden }) => hidden.length > 0).map(({ known }) => known))
  for (const object of after) {
    const { hidden, known, owner, path } = object
    if (known === undefined || !lookAlikes.has(known) || oldTexts.has(textOf(object))) continue
    // A new element or entry often has a part that equals another's, such as a price. That is no move, if both remain.
    if (owner !== undefined && !oldPaths.has(String(owner)) && stillWithUnknown.has(known)) continue
    return [...path, ...(lookAlikes.get(known)!.hidden[0] ?? hidden[0]!)[0]]
  }
  return undefined
}

/**
 * Returns `next` with the unknown fields of `stored`. `seen` is what the writer's Schema keeps of `stored`. If that
 * would need a guess, fails with the path of an unknown field that can't be placed. `isInText` is as for `hiddenIn`.
 */
export const merge = (stored: unknown, seen: unknown, next: unknown, isInText: boolean): Merged =>
  Result.flatMap(mergeByPath(stored, seen, next, isInText), (merged) => {
    const misplaced = findMisplaced(objectsIn(stored, seen, isInText), objectsIn(merged, next, isInText))
    return misplaced === undefined ? Result.succeed(merged) : Result.fail(misplaced)
  })

const mergeByPath = (stored: unknown, seen: unknown, next: unknown, isInText: boolean): Merged => {
  const isRemoved = isAbsent(next) || (isContainer(stored) && !isContainer(next))
  const hidden = isRemoved ? undefined : findHidden(stored, seen, isInText)
  if (hidden === undefined) return Result.succeed(next)
  if (isSame(seen, next)) return Result.succeed(stored)
  if (isSome(stored) && isSome(seen) && isSome(next))
    return Result.map(mergeByPath(stored.value, seen.value, next.value, isInText), Option.some)
  if (Array.isArray(stored) && Array.isArray(seen) && Array.isArray(next) && stored.length === seen.length)
    return mergeArrays(stored, seen, next, isInText)
  if (!isStruct(stored) || !isStruct(seen) || !isStruct(next)) return Result.fail(hidden)
  const [known, fields] = [childrenOf(seen)!, childrenOf(next)!]
  for (const [name, field] of childrenOf(stored)!) {
    if (!known.has(name) && !fields.has(name)) fields.set(name, field)
    if (!known.has(name) || !fields.has(name)) continue
    const merged = mergeByPath(field, known.get(name), fields.get(name), isInText)
    if (Result.isFailure(merged)) return Result.fail([name, ...merged.failure])
    fields.set(name, merged.success)
  }
  return Result.succeed(Object.fromEntries(fields))
}

/**
 * Recognizes the unchanged elements by their content. So a write may add, remove or reorder elements. But one that both
 * removes and adds some may have edited them, and may even have made one look like another. It must leave each element
 * with unknown fields where it is.
 */
const mergeArrays = (
  stored: ReadonlyArray<unknown>,
  seen: ReadonlyArray<unknown>,
  next: ReadonlyArray<unknown>,
  isInText: boolean
): Merged => {
  // Elements that look alike to the writer. They are used up in their order.
  const groups = Map.groupBy(seen.keys(), (i) => contentText(seen[i], "asStored") ?? i)
  const used = new Map<string | number, number>()
  const sources = next.map((element) => {
    const text = contentText(element, "asStored") ?? ""
    used.set(text, (used.get(text) ?? 0) + 1)
    return groups.get(text)?.[used.get(text)! - 1]
  })
  const mayBeEdited = sources.includes(undefined) && [...groups].some(([id, all]) => (used.get(id) ?? 0) < all.length)
  for (const [id, all] of groups) {
    const count = used.get(id) ?? 0
    // Some of these are gone, and nothing tells which.
    const isAmbiguous = count > 0 && count < all.length && all.some((i) => !isSame(stored[i], stored[all[0]!]))
    for (const i of all) {
      if (!isAmbiguous && (!mayBeEdited || sources[i] === i)) continue
      const hidden = findHidden(stored[i], seen[i], isInText)
      if (hidden !== undefined) return Result.fail([i, ...hidden])
    }
  }
  return Result.succeed(sources.map((source, i) => (source === undefined ? next[i] : stored[source])))
}
