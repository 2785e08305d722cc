/**
 * Decides what migrations mean for the shapes of a collection.
 *
 * A migration may change what a value means, although the value would still fit: prices become cents, and the Schema
 * only gains an optional currency. Reading such a value without the migration would be silently wrong. So each
 * migration draws a *line* between the shapes before it and those after it. No value is read across that line
 * unconverted, in either direction. The store remembers the line after the migration has left the code.
 */
import { isClassShape, type Shape, versionOf, withVersion } from "./Shape.ts"
import { differences } from "./ShapeDifference.ts"

/** A shape and the number of its schema. `Infinity` if the store has none for it. */
export interface Numbered {
  readonly shape: Shape
  readonly number: number
}

/** A migration, without its function. */
export interface Step {
  readonly from: Shape
  readonly to: Numbered
}

/** Caches `fits`. Opening a collection asks about each pair of its shapes many times. */
const knownFits = new WeakMap<Shape, WeakMap<Shape, boolean>>()

/** Whether every value written under `old` reads the same under `next`. */
export const fits = (old: Shape, next: Shape): boolean => {
  const known = knownFits.get(old) ?? new WeakMap<Shape, boolean>()
  if (!known.has(next)) knownFits.set(old, known.set(next, differences(old, next).length === 0))
  return known.get(next)!
}

/** Whether two shapes have the same values. */
export const isSame = (a: Shape, b: Shape): boolean => fits(a, b) && fits(b, a)

/** The shape that a migration converts to. `sources` are the shapes from which any migration converts to it. */
interface Result extends Numbered {
  readonly sources: ReadonlyArray<Shape>
}

/** The line that the migrations from one shape draw. */
export interface Line {
  readonly from: Shape
  /** The shapes that these migrations convert to, and the shapes that later migrations convert those to. */
  readonly results: ReadonlyArray<Result>
}

/**
 * Whether a shape lies after a line: it is one of the line's results, or a later and wider form of a result. Such a
 * shape may also fit `from`.
 */
export const isPast = ({ number, shape }: Numbered, { from, results }: Line): boolean => {
  // A higher schema number usually means a later shape. But numbers follow the order of first writes, so an old shape
  // can have a higher number than the shape that it is migrated to. So a shape does not count as later if some
  // migration is known to convert from it to this result.
  const hasWidened = (to: Result) => number > to.number && !to.sources.some((source) => isSame(shape, source))
  return (
    results.some((to) => fits(to.shape, shape) && (fits(shape, to.shape) || hasWidened(to))) && !isSame(shape, from)
  )
}

/**
 * Returns one line for each `from` of the recorded steps. Several steps may have the same `from`, because each release
 * that carries a migration records a step of its own. A line also gets the results of the migrations that follow it:
 * with A to B and B to C, the line from A has the results B and C. A migration back to A is not followed.
 */
export const linesOf = (steps: ReadonlyArray<Step>): ReadonlyArray<Line> => {
  const direct: Array<{ readonly from: Shape; readonly results: Array<Result> }> = []
  for (const { from, to } of steps) {
    const result = { ...to, sources: steps.filter((step) => step.to.number === to.number).map((step) => step.from) }
    const line = direct.find((each) => isSame(each.from, from))
    if (line === undefined) direct.push({ from, results: [result] })
    else line.results.push(result)
  }
  const successors = new Map(direct.map((line) => [line, direct.filter((next) => isPast(startOf(next), line))]))
  return direct.map((first) => {
    const chain = new Set([first])
    const leadsBack = ({ results }: Line) => results.some(({ shape }) => isSame(shape, first.from))
    for (const line of chain) for (const next of successors.get(line)!) if (!leadsBack(next)) chain.add(next)
    return { from: first.from, results: [...chain].flatMap(({ results }) => results) }
  })
}

/**
 * Returns the `from` of a line with a schema number. The store does not record that number, so this uses the lowest
 * number among the line's results, which is not older than `from`.
 */
const startOf = ({ from, results }: Line): Numbered => ({
  shape: from,
  number: Math.min(...results.map(({ number }) => number))
})

/** Whether a migration lies between two shapes: `a` is before it, and `b` after it. */
export const isBefore = (a: Numbered, b: Numbered, lines: ReadonlyArray<Line>): boolean =>
  lines.some((line) => fits(a.shape, line.from) && isPast(b, line) && !isPast(a, line))

/** Why a migration from `from` can't read the values of a stored shape. Empty if it can. */
export const whyNotMatching = (stored: Numbered, from: Numbered, lines: ReadonlyArray<Line>): ReadonlyArray<string> => {
  const found = differences(stored.shape, from.shape)
  if (found.length > 0 || isSame(stored.shape, from.shape)) return found
  if (isBefore(stored, from, lines)) return ["value: an earlier migration must run first, and this process lacks it"]
  return isBefore(from, stored, lines) ? ["value: it is the result of this migration already"] : []
}

/**
 * Sorts the migrations that match a stored shape, the best first: one from exactly that shape, then those from the
 * narrowest shapes, then in the order of the application.
 */
export const bestFirst = <M extends { readonly shape: Shape }>(matching: ReadonlyArray<M>): ReadonlyArray<M> => {
  const narrower = (migration: M) => matching.filter((other) => fits(other.shape, migration.shape)).length
  return matching.toSorted((a, b) => narrower(a) - narrower(b))
}

/**
 * Returns `stored` without the optional fields that `own` lacks, at any depth. The codec of `own` skips exactly these
 * fields when it reads a value of `stored`. A higher version counts as such a field.
 */
export const withoutNewFields = (stored: Shape, own: Shape): Shape => {
  if (stored.version !== undefined || own.version !== undefined) {
    const known = withoutNewFields(withVersion(stored, 1), withVersion(own, 1))
    return withVersion(known, Math.min(versionOf(stored), versionOf(own)))
  }
  if (stored.t === "union") {
    const members = own.t === "union" ? own.of : [own]
    const of = stored.of.map((member) => {
      const older = members.find((each) => fits(each, member))
      return older === undefined ? member : withoutNewFields(member, older)
    })
    return { ...stored, of }
  }
  if (stored.t === "struct" && own.t === "struct") {
    const fields = Object.entries(stored.fields).flatMap(([name, field]) => {
      if (!Object.hasOwn(own.fields, name)) return field.optional && own.index.length === 0 ? [] : [[name, field]]
      return [[name, { ...field, shape: withoutNewFields(field.shape, own.fields[name]!.shape) }]]
    })
    const index = stored.index.map(([key, shape], i) => [key, paired(shape, own.index[i]?.[1])] as const)
    return { ...stored, fields: Object.fromEntries(fields), index }
  }
  if (stored.t === "array" && own.t === "array") {
    const elements = stored.elements.map((each, i) => ({ ...each, shape: paired(each.shape, own.elements[i]?.shape) }))
    return { ...stored, elements, rest: stored.rest.map((shape, i) => paired(shape, own.rest[i])) }
  }
  if (stored.t === "declared" && own.t === "declared") {
    const of = stored.of.map((shape, i) => paired(shape, own.of[i]))
    return { ...stored, of, encoded: stored.encoded && paired(stored.encoded, own.encoded) }
  }
  if (isClassShape(stored) && own.t === "struct") return { ...stored, encoded: withoutNewFields(stored.encoded, own) }
  if (stored.t === "struct" && isClassShape(own)) return withoutNewFields(stored, own.encoded)
  if (stored.t !== "coded" || own.t !== "coded") return stored
  return { ...stored, type: paired(stored.type, own.type), encoded: paired(stored.encoded, own.encoded) }
}

const paired = (stored: Shape, own: Shape | undefined): Shape =>
  own === undefined ? stored : withoutNewFields(stored, own)
