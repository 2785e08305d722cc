/**
 * Describes what `null` means in the JSON of a collection. `JsonCodec` writes `undefined` as `null`, unless the union has
 * both. So the same JSON is `undefined` under `optional(Int)`, and `null` under `optional(NullOr(Int))`.
 *
 * Each call of a collection has the client's *outline* of these meanings in a header. The server refuses a value that the
 * two sides would read differently (`serve/schemas/nullMeanings.ts`).
 */
import * as Predicate from "effect/Predicate"
import { murmur3 } from "@weft/domain/core/keys/murmur3"
import type { Shape } from "@weft/domain/core/values/Shape"
import { kindOf, Layouts } from "@weft/domain/core/values/ShapeLayout"

export const nullsHeader = "weft-nulls"

type Meaning = "null" | "undefined"

/** A union whose JSON may be `null`. Its `path` names the parts that lead to it. */
export interface NullPosition {
  readonly shape: Shape
  readonly path: string
  readonly meaning: Meaning
  /** The kinds of its members. */
  readonly kinds: string
}

/** A part of a struct, an array or a container. `select` finds its JSON in that of the whole. */
interface Part {
  readonly name: string
  readonly shape: Shape
  readonly select: (json: any) => ReadonlyArray<unknown>
}

/** Returns the parts of one member of a union. Their names differ between members with different values of `_tag`. */
export const partsOf = (layouts: Layouts, member: Shape): ReadonlyArray<Part> => {
  const named = (name: string, shape: Shape): Part => ({
    name: `${layouts.tags(member).get("_tag") ?? ""}${name}`,
    shape,
    select: (json) => [json[name]]
  })
  const others = (shapes: ReadonlyArray<Shape>, isNamed: (name: string) => boolean) =>
    shapes.map((shape, i): Part => ({
      name: `*${i}`,
      shape,
      select: (json) => Object.keys(json).flatMap((name) => (isNamed(name) ? [] : [json[name]]))
    }))
  switch (member.t) {
    case "struct":
      return [
        ...Object.entries(member.fields).map(([name, { shape }]) => named(name, shape)),
        ...others(
          member.index.map(([, shape]) => shape),
          (name) => Predicate.hasProperty(member.fields, name)
        )
      ]
    case "array":
      return [
        ...member.elements.map(({ shape }, i) => named(String(i), shape)),
        ...others(member.rest, (name) => Number(name) < member.elements.length)
      ]
    default:
      return member.t === "declared" ? others(member.of, () => false) : []
  }
}

export const nullPositionsOf = (root: Shape, layouts = new Layouts(root)): ReadonlyArray<NullPosition> => {
  // A recursive Schema comes back to the same members.
  const seen = new Set<Shape>()
  const positionsIn = (shape: Shape, path: string): ReadonlyArray<NullPosition> => {
    const members = layouts.stored(shape)
    const kinds = members.length > 1 ? members.map(kindOf) : []
    const meaning = kinds.includes("Null") ? "null" : kinds.includes("Undefined") ? "undefined" : undefined
    const below = members
      .filter((member) => !seen.has(member) && seen.add(member))
      .flatMap((member) => partsOf(layouts, member))
      .flatMap((part) => positionsIn(part.shape, `${path}/${part.name}`))
    return meaning === undefined ? below : [{ shape, path, meaning, kinds: kinds.join() }, ...below]
  }
  return positionsIn(root, "")
}

/** A short name for a meaning at a path. */
export const markOf = (path: string, meaning: Meaning): string => (murmur3(`${meaning} ${path}`) >>> 2).toString(36)

/** Empty if no JSON of the Schemas has a `null`. */
export const outlineOf = (positions: ReadonlyArray<NullPosition>): string =>
  positions.map(({ meaning, path }) => markOf(path, meaning)).join(" ")
