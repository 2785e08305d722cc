/**
 * Makes a restored state equal to the state from which its snapshot was made. A snapshot encodes the state by its
 * Schema. But a command can see details that the Schema does not keep:
 * - The order of keys. `SchemaBinary` sorts those of a record, and has an order of its own for a struct.
 * - A field that the Schema does not declare, if it is JSON.
 * - That an object has no prototype, as those of `Object.groupBy`. With a prototype, a record would have the key
 *   `constructor`.
 * - Half of a surrogate pair in a string, as `slice` leaves it.
 *
 * A node that has restored a snapshot could then compute different results than the other nodes. So the writer of a
 * snapshot decodes each chunk, and compares the copy with the state. It stores these details with the chunk, as an
 * *outline*. If no outline can make the two equal, it refuses the state.
 */
import * as Chunk from "effect/Chunk"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { isMap, isSet } from "./digest.ts"
import { isPlain } from "./Shape.ts"

/**
 * One node of an outline. It describes an object (with `keys`, and `isBare` if it has no prototype), a collection (only
 * `parts`), or a `value` that the decoded copy lacks. `parts` has, for each field or element, the position of its node
 * in the outline, or `UNCHANGED`.
 */
type Node =
  | { readonly keys?: ReadonlyArray<string>; readonly isBare?: true; readonly parts: ReadonlyArray<number> }
  | { readonly value?: unknown }

/** The nodes of an outline, stored as JSON. Equal nodes are stored once, and the last node is the root. */
export type Outline = ReadonlyArray<Node>

/** Marks a part that the decoded copy has unchanged. */
const UNCHANGED = -1

type Fields = Record<string, unknown>

/**
 * Whether `applyOutline` can replace a value, given the kind of container that it is in. `free`: it can, as in an
 * object or an array. `held`: the value is directly in another collection, such as a map, so only its fields can be
 * changed. `hashed`: the value is somewhere inside a key of a map or an element of a set, so nothing in it may be
 * replaced.
 */
type Placement = "free" | "held" | "hashed"

const hasFields = (value: unknown): value is Fields =>
  isPlain(value) || (Predicate.isObject(value) && Schema.isSchema(value.constructor))

const elementsOf = (value: unknown): ReadonlyArray<unknown> | undefined => {
  if (Array.isArray(value)) return value
  if (isMap(value)) return [...value].flat()
  if (isSet(value) || Chunk.isChunk(value)) return [...value]
  if (Option.isOption(value)) return Option.toArray(value)
  return Result.isResult(value) ? [Result.merge(value)] : undefined
}

/**
 * Returns the keys that the restored object must have, in order. These are the keys of the original, plus any field
 * that the Schema has read from a getter of the original. The copy has no such getter, so it must keep that field.
 */
const keysOf = (written: object, read: Fields): ReadonlyArray<string> => {
  const isHidden = (key: string) => key in written && !Object.prototype.propertyIsEnumerable.call(written, key)
  return [...Object.keys(written), ...Object.keys(read).filter(isHidden)]
}

const isJson = Schema.is(Schema.Json)

/** Compares a state with the copy that was decoded from its bytes. Throws if no outline can make them equal. */
export const outlineOf = (state: unknown, copy: unknown): string => {
  const nodes = new Map<string, number>()
  const path: Array<string | undefined> = []
  const add = (node: Node): number => {
    const text = JSON.stringify(node)
    if (!nodes.has(text)) nodes.set(text, nodes.size)
    return nodes.get(text)!
  }
  const refuse = (): never => {
    throw new Error(
      `state${path.map((key) => (key === undefined ? "[]" : `.${key}`)).join("")} would not read back as it was written. ` +
        "Declare each field in the Schema of the state, and don't cut a string inside a character"
    )
  }
  const storeValue = (value: unknown, position: Placement) =>
    position === "free" && (value === undefined || isJson(value)) ? add({ value }) : refuse()
  const withPathKey = (key: string | undefined, part: () => number): number => {
    path.push(key)
    const position = part()
    path.pop()
    return position
  }
  const visit = (written: unknown, read: unknown, position: Placement): number => {
    if (Object.is(written, read)) return UNCHANGED
    if (!Predicate.isObjectKeyword(written) || !Predicate.isObjectKeyword(read)) return storeValue(written, position)
    const inner = position === "hashed" ? position : "free"
    if (hasFields(read)) {
      const keys = keysOf(written, read)
      const partAt = (key: string, value = (written as Fields)[key]) =>
        Object.hasOwn(read, key) ? visit(value, read[key], inner) : storeValue(value, inner)
      const parts = keys.map((key) => withPathKey(key, () => partAt(key)))
      return add(Object.getPrototypeOf(written) === null ? { keys, parts, isBare: true } : { keys, parts })
    }
    const [before, after] = [elementsOf(written), elementsOf(read)]
    if (before === undefined || after === undefined) return UNCHANGED
    if (before.length !== after.length) return refuse()
    const positionAt = (at: number): Placement => {
      if (position === "hashed" || Array.isArray(read)) return inner
      return isSet(read) || (isMap(read) && at % 2 === 0) ? "hashed" : "held"
    }
    const parts = after.map((part, at) => withPathKey(undefined, () => visit(before[at], part, positionAt(at))))
    return parts.every((part) => part === UNCHANGED) ? UNCHANGED : add({ parts })
  }
  visit(state, copy, "free")
  return `[${[...nodes.keys()].join(",")}]`
}

/** Makes a value that was just decoded equal to the state of the outline. May modify the value. */
export const applyOutline = <A>(copy: A, outline: Outline): A => {
  const visit = (read: unknown, position: number, isHeld: boolean): unknown => {
    const node = outline[position]
    if (node === undefined) return read
    if (!("parts" in node)) return node.value
    const { isBare, keys, parts } = node
    if (keys === undefined) {
      const isArray = Array.isArray(read)
      for (const [at, element] of (elementsOf(read) ?? []).entries()) {
        const part = visit(element, parts[at] ?? UNCHANGED, !isArray)
        if (isArray) Reflect.set(read, at, part)
      }
      return read
    }
    if (!hasFields(read)) return read
    if (isBare) Reflect.setPrototypeOf(read, null)
    const own = (key: string) => (Object.hasOwn(read, key) ? read[key] : undefined)
    const entries = keys.map((key, at) => [key, visit(own(key), parts[at]!, false)] as const)
    const present = Object.keys(read)
    const isUnchanged = entries.every(([key, value], at) => key === present[at] && Object.is(value, read[key]))
    if (isUnchanged && present.length === keys.length) return read
    // In V8, an object from which keys were deleted takes several times the memory. So build a new one where possible.
    if (!isHeld && !isBare && isPlain(read)) return Object.fromEntries(entries)
    // Reorder the keys in place, by deleting and defining them again. An instance of a class keeps its other fields,
    // because the constructor of a newer release may have set them.
    for (const key of isPlain(read) ? present : keys) Reflect.deleteProperty(read, key)
    for (const [key, value] of entries)
      Reflect.defineProperty(read, key, { value, configurable: true, enumerable: true, writable: true })
    return read
  }
  return visit(copy, outline.length - 1, false) as A
}
