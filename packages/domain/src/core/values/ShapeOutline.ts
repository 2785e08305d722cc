/**
 * Tells most shapes apart without comparing them. A collection has a shape for each release, and `ShapeDifference.ts`
 * is too slow to compare all pairs of these.
 *
 * The outline of a shape is a list of facts, encoded as strings: which fields it has, and their types, each with its
 * path. A compatible change only adds to that list. So such an outline can prove that a shape is incompatible with
 * another one, but never that it is compatible. It ignores checks, and the order and the layout of members.
 */
import { murmur3 } from "../keys/murmur3.ts"
import { type Shape, versionOf } from "./Shape.ts"
import { childrenOf, kindOf, Layouts } from "./ShapeLayout.ts"

/** The part of an outline at one depth of nesting. */
interface Level {
  /** Each fact about a path, with the fact that may replace it in a wider shape: a literal may become its type. */
  readonly facts: Map<string, string>
  /** Maps each field that all structs at a path require to the fact "this path has a struct". */
  readonly required: Map<string, string>
}

interface Outline {
  readonly levels: ReadonlyArray<Level>
  readonly hash: number
}

/** A path, and the shapes that a value may have there. */
type PathShapes = readonly [path: string, shapes: ReadonlyArray<Shape>]

/** The paths of a recursive Schema have no end. So an outline ends before the level that would exceed a limit. */
const maxLevels = 8
const maxPathsPerLevel = 500

const outlines = new WeakMap<Shape, Outline>()

const outlineOf = (shape: Shape): Outline => {
  const known = outlines.get(shape)
  if (known !== undefined) return known
  const layouts = new Layouts(shape)
  const levels: Array<Level> = []
  let hash = versionOf(shape)
  let paths: ReadonlyArray<PathShapes> = [["", [shape]]]
  while (paths.length > 0 && paths.length <= maxPathsPerLevel && levels.length < maxLevels) {
    const level: Level = { facts: new Map(), required: new Map() }
    paths = paths.flatMap((each) => addFacts(level, layouts, each))
    levels.push(level)
    // A literal adds no value to a union that has its type.
    level.facts.forEach((wider, fact) => {
      if (fact === wider || !level.facts.has(wider)) hash = (hash + murmur3(fact)) | 0
    })
  }
  outlines.set(shape, { levels, hash })
  return { levels, hash }
}

/**
 * Adds the facts about one path, and returns the paths and shapes of its fields. Only a field extends a path. So the
 * members of a union, or the elements of an array, share the path of their parent.
 */
const addFacts = (level: Level, layouts: Layouts, [path, shapes]: PathShapes): ReadonlyArray<PathShapes> => {
  const add = (fact: string, wider = fact) => level.facts.set(fact, wider)
  const nodes = new Set(shapes.map((shape) => layouts.resolve(shape)))
  for (const node of nodes) {
    for (const child of node.t === "struct" ? node.index.flat() : childrenOf(node)) nodes.add(layouts.resolve(child))
    if (node.t === "literal") add(`${path}=${node.value}`, `${path}:${kindOf(node)}`)
    // `Never` has no values, and a class may become its struct.
    if (node.t === "leaf" ? node.kind !== "Never" : node.t === "declared" && node.id !== "class")
      add(`${path}:${kindOf(node)}`)
  }
  const structs = [...nodes].filter((node) => node.t === "struct")
  if (structs.length === 0) return []
  const structFact = `${path}{}`
  add(structFact)
  const all = structs.flatMap(({ fields }) => Object.entries(fields))
  return Array.from(
    Map.groupBy(all, ([name]) => path + JSON.stringify(name)),
    ([fieldPath, fields]) => {
      add(fieldPath)
      if (fields.some(([, { optional }]) => optional)) add(`${fieldPath}?`)
      else if (fields.length === structs.length) level.required.set(fieldPath, structFact)
      return [fieldPath, fields.map(([, { shape }]) => shape)]
    }
  )
}

const mayLevelBeCompatible = (old: Level, next: Level): boolean => {
  for (const [fact, wider] of old.facts) if (!next.facts.has(fact) && !next.facts.has(wider)) return false
  for (const [field, structFact] of next.required) if (!old.facts.has(field) && old.facts.has(structFact)) return false
  return true
}

/** Returns false only if `differences` would find a difference. */
export const mayBeCompatible = (old: Shape, next: Shape): boolean => {
  if (versionOf(next) < versionOf(old)) return false
  const { levels } = outlineOf(next)
  return outlineOf(old).levels.every((level, i) => i >= levels.length || mayLevelBeCompatible(level, levels[i]!))
}

/** Two shapes that are compatible with each other have the same hash. */
export const hashOf = (shape: Shape): number => outlineOf(shape).hash
