/**
 * Explains why values written under an old Schema can't be read under a new one. A shape is the description of a Schema
 * that the store keeps.
 *
 * Two things must hold. The new Schema accepts every old value, as the same member of each union. And `SchemaBinary`
 * lays the value out alike under both (`ShapeLayout.ts`). If it does not, it may drop an optional field or misread a
 * number without an error. `docs/internals/EVOLUTION.md` has the rules as a table, and `shapes.simulation.test.ts`
 * checks them against the codec.
 */
import {
  cellPath,
  equal,
  type Field,
  isClassShape,
  oneOf,
  type Shape,
  type ShapeOf,
  versionOf,
  withVersion
} from "./Shape.ts"
import { checksOfLiteral, newChecks } from "./ShapeChecks.ts"
import { mayGetTypeTag, withoutRepeats } from "./ShapeJson.ts"
import { kindOf, Layouts, maxRowFields, numberLayout } from "./ShapeLayout.ts"

const newRequiredField = "a new field must be optional or have a default, because stored values do not have it"

/** Whether a line of `differences` reports a new field without a default. */
export const isNewRequiredField = (difference: string): boolean => difference.endsWith(newRequiredField)

/**
 * Returns the reasons why `next` can't read all values written under `old`, one line each with its path. Empty if every
 * value reads as the same value. Reports a difference whenever it can't prove that a change is safe.
 */
export const differences = (old: Shape, next: Shape, path = "value"): ReadonlyArray<string> => {
  if (equal(old, next)) return []
  if (old.version !== undefined || next.version !== undefined) {
    const found = differences(withVersion(old, 1), withVersion(next, 1), path)
    const lower = `${path}: its storedVersion was ${versionOf(old)}, and is now ${versionOf(next)}. Keep that annotation`
    return versionOf(next) < versionOf(old) ? [...found, lower] : found
  }
  const comparison = new Comparison(old, next)
  comparison.compareRoots(old, next, path)
  if (old.cells === undefined) return [...comparison.found]
  return [
    ...comparison.found,
    ...cellDifferences(old.cells, next.cells ?? [], path),
    ...newlyOptional(old, next, old.cells, "/").map(
      (cell) => `${cellText(path, cell)}: was required, and is now optional. An empty one would read as absent`
    )
  ]
}

/**
 * Like `differences`, for values that travel as JSON (`JsonCodec.ts`). The binary layout does not matter there. A field
 * that `read` lacks is not a difference either: the reader skips it, or refuses the values that have it.
 */
export const jsonDifferences = (written: Shape, read: Shape, path: string): ReadonlyArray<string> => {
  if (equal(written, read)) return []
  const comparison = new Comparison(written, read, { isJson: true })
  comparison.compareRoots(written, read, path)
  return [...comparison.found]
}

/** Whether `next` could read all values of `old`, apart from their optional fields and their `storedVersion`. */
export const isCompatibleInRequiredFields = (old: Shape, next: Shape): boolean => {
  const comparison = new Comparison(old, next, { skipsOptional: true })
  comparison.compareRoots(old, next, "value")
  return comparison.found.size === 0
}

/**
 * Returns the fields of `next`, at any depth, that old values may lack: new fields, and fields that `old` may omit
 * because they have a default.
 */
export const missingFields = (old: Shape, next: Shape): ReadonlySet<Field> => {
  const comparison = new Comparison(old, next)
  comparison.compareRoots(old, next, "value")
  return comparison.missing
}

/** Returns the paths of the fields that `next` has added. */
export const addedFields = (old: Shape, next: Shape): ReadonlyArray<string> => {
  const comparison = new Comparison(old, next)
  comparison.compareRoots(old, next, "value")
  return [...comparison.added]
}

const cellText = (path: string, cell: string): string => path + cell.slice(0, -1).replaceAll("/", ".")

/**
 * Returns the paths of the required objects of a `DDoc` that have become optional, and that may have no cell. A
 * required object has no cell while it is empty. Under the new Schema it would then read as absent.
 */
const newlyOptional = (old: Shape, next: Shape, cells: ReadonlyArray<string>, at: string): ReadonlyArray<string> => {
  const [was, is] = [old, next].map((shape) =>
    (shape.t === "union" ? shape.of : [shape]).find((each) => each.t === "struct")
  )
  if (was === undefined || is === undefined || cells.includes(at)) return []
  const mayHaveNoCell = (shape: Shape, cell: string): boolean =>
    shape.t === "struct" &&
    !cells.includes(cell) &&
    Object.entries(shape.fields).every(
      ([name, field]) => field.optional || mayHaveNoCell(field.shape, cellPath(cell, name))
    )
  const inFields = Object.entries(was.fields).flatMap(([name, field]) => {
    if (!Object.hasOwn(is.fields, name)) return []
    const [{ optional, shape }, cell] = [is.fields[name]!, cellPath(at, name)]
    const isLost = optional && !field.optional && mayHaveNoCell(field.shape, cell)
    return isLost ? [cell] : newlyOptional(field.shape, shape, cells, cell)
  })
  const [before, after] = [was.index[0]?.[1], is.index[0]?.[1]]
  return before && after ? [...inFields, ...newlyOptional(before, after, cells, cellPath(at))] : inFields
}

/** A part of a `DDoc` can't move between one cell and several. */
const cellDifferences = (
  old: ReadonlyArray<string>,
  next: ReadonlyArray<string>,
  path: string
): ReadonlyArray<string> => {
  const split = (whole: ReadonlyArray<string>, parts: ReadonlyArray<string>) =>
    whole
      .filter((cell) => parts.some((part) => part !== cell && part.startsWith(cell)))
      .map((cell) => cellText(path, cell))
  return [
    ...split(old, next).map((at) => `${at}: was stored in one cell, and now has a cell for each field`),
    ...split(next, old).map((at) => `${at}: had a cell for each field, and is now stored in one cell`)
  ]
}

/** Where a part is written. The same change keeps the bytes in one position and changes them in another. */
type Position =
  /** Its bytes don't depend on the Schema: a key, a whole primitive, or the input of a transformation. */
  | "free"
  /** A field of a struct, or an entry of a record. */
  | "field"
  /** A struct in an array. */
  | "row"
  /** A field of such a struct. */
  | "rowField"
  /** A member of a union, behind the bytes that name it. */
  | "member"
  | "other"

const checksOf = (shape: Shape): ReadonlyArray<string> =>
  shape.t === "literal" ? checksOfLiteral(shape.value) : (("checks" in shape ? shape.checks : undefined) ?? [])

/** Whether the Schema returns what it is given, without converting it or dropping fields. */
const isPassThrough = (shape: Shape): boolean => shape.t === "leaf" || shape.t === "literal" || kindOf(shape) === "json"

class Comparison {
  readonly found = new Set<string>()
  readonly missing = new Set<Field>()
  readonly added = new Set<string>()
  private readonly layouts: Layouts
  private readonly isJson: boolean
  /** Whether the fields that are optional in the old shape are left out. */
  private readonly skipsOptional: boolean
  /** Pairs that are compared already. A recursive Schema comes back to them. */
  private readonly seen = new Map<Shape, Array<readonly [Shape, Position]>>()

  constructor(old: Shape, next: Shape, { isJson = false, skipsOptional = false } = {}) {
    this.layouts = new Layouts(old, next)
    this.isJson = isJson
    this.skipsOptional = skipsOptional
  }

  compareRoots(old: Shape, next: Shape, path: string): void {
    if (this.isJson || old.isKey === true || next.isKey === true) return this.compare(old, next, "free", path)
    const kind = this.layouts.primitiveKind(old)
    if (kind !== this.layouts.primitiveKind(next)) return this.changed(old, next, path)
    this.compare(old, next, kind === undefined ? "other" : "free", path)
  }

  private report(path: string, why: string): void {
    this.found.add(`${path}: ${this.isJson ? why.replace("stored values", "sent values") : why}`)
  }

  private changed(old: Shape, next: Shape, path: string, why = ""): void {
    this.report(path, `was ${describe(old)}, is ${describe(next)}${why}`)
  }

  private compare(givenOld: Shape, givenNext: Shape, given: Position, path: string): void {
    const layouts = this.layouts
    const [old, next] = [layouts.resolve(givenOld), layouts.resolve(givenNext)]
    const seen = this.seen.get(old) ?? []
    if (seen.some(([shape, position]) => shape === next && position === given)) return
    this.seen.set(old, [...seen, [next, given]])
    if (layouts.members(old).length === 0) return
    let position = given
    if (given !== "free" && given !== "member") {
      // A *selector* is the bytes in front of a union's value that say which member it is (`ShapeLayout.ts`).
      const hasSelector = layouts.hasSelector(old)
      if (hasSelector !== layouts.hasSelector(next))
        return this.changed(old, next, path, selectorAdvice(layouts.stored(next)))
      if (hasSelector) position = "member"
    }
    if (old.t === "union" || next.t === "union") this.compareUnions(old, next, position, path)
    else this.compareMembers(old, next, position, path)
  }

  private compareChecks(old: ReadonlyArray<string>, next: ReadonlyArray<string>, path: string): void {
    for (const check of newChecks(old, next)) {
      this.report(path, `the check ${JSON.stringify(check)} is new, and stored values may fail it`)
    }
  }

  /** Compares two shapes that are not unions. */
  private compareMembers(old: Shape, next: Shape, position: Position, path: string): void {
    // A class has the bytes and the JSON of its struct.
    if (isClassShape(old) && next.t === "struct") return this.compare(old.encoded, next, position, path)
    if (isClassShape(next) && old.t === "struct") {
      this.compareChecks([], checksOf(next.type), path)
      return this.compare(old, next.encoded, position, path)
    }
    if (old.t === "struct" && next.t === "struct") this.compareStructs(old, next, position, path)
    else if (old.t === "array" && next.t === "array") this.compareArrays(old, next, position, path)
    else if (old.t === "coded" && next.t === "coded" && old.storedAs === next.storedAs) {
      this.compare(old.type, next.type, "free", path)
      this.compare(old.encoded, next.encoded, position, isClassShape(old) ? path : `${path} (stored)`)
    } else if (old.t === "declared" && next.t === "declared" && isSameType(old, next)) {
      const inner = position === "free" || old.encoded !== undefined ? "free" : "other"
      old.of.forEach((shape, i) => this.compare(shape, next.of[i]!, inner, `${path}<${i}>`))
      if (old.encoded !== undefined) this.compare(old.encoded, next.encoded!, position, `${path} (stored)`)
    } else if (!includesLeaf(next, old)) return this.changed(old, next, path)
    else if (!hasSameBytes(old, next, position)) return this.changed(old, next, path, ": its bytes differ")
    if (next.t !== "literal") this.compareChecks(checksOf(old), checksOf(next), path)
    if (position === "member" && this.tagsText(old) !== this.tagsText(next)) {
      const [was, is] = [this.tagsText(old) || "nothing", this.tagsText(next) || "nothing"]
      this.report(path, `its literal fields name it in its union. They were ${was}, and are ${is}`)
    }
  }

  private tagsText(shape: Shape): string {
    return Array.from(this.layouts.tags(shape), ([name, value]) => `${name}: ${value}`).join(", ")
  }

  private compareStructs(old: ShapeOf<"struct">, next: ShapeOf<"struct">, position: Position, path: string): void {
    const inner = position === "free" ? "free" : position === "row" ? "rowField" : "field"
    for (const [name, field] of Object.entries(old.fields)) {
      if (field.optional && this.skipsOptional) continue
      // A field can have the name of something that every object inherits, such as "constructor".
      if (Object.hasOwn(next.fields, name)) this.compareFields(field, next.fields[name]!, inner, `${path}.${name}`)
      else if (!this.isJson || next.index.length > 0)
        this.report(`${path}.${name}`, "the field is gone, so its stored data would be lost")
    }
    for (const [name, field] of Object.entries(next.fields)) {
      if (Object.hasOwn(old.fields, name)) continue
      this.missing.add(field)
      const at = `${path}.${name}`
      this.added.add(at)
      if (!field.optional) this.report(at, newRequiredField)
      else if (old.index.length > 0) this.report(at, "a field was added to a record, which may have a key of that name")
    }
    // Of several signatures, the first that matches a key decides its bytes.
    const hasOtherKeys = old.index.length > 1 && old.index.some(([key], i) => !equal(key, next.index[i]?.[0] ?? key))
    if (old.index.length !== next.index.length || hasOtherKeys) return this.report(path, "its index signatures changed")
    old.index.forEach(([key, value], i) => {
      this.compare(key, next.index[i]![0], "free", `${path} (keys)`)
      this.compare(value, next.index[i]![1], position === "free" ? "free" : "field", `${path}[key]`)
    })
  }

  private compareFields(old: Field, next: Field, position: Position, path: string): void {
    if (old.id !== next.id && !this.isJson)
      return this.report(path, `its wire id was ${old.id ?? "by name"}, is ${next.id ?? "by name"}`)
    if (old.mayBeOmitted === true) this.missing.add(next)
    this.compare(old.shape, next.shape, position, path)
    if (old.optional && !next.optional) this.report(path, "was optional, is required")
  }

  private compareArrays(old: ShapeOf<"array">, next: ShapeOf<"array">, position: Position, path: string): void {
    const elements = `its elements were ${describe(old)}, are ${describe(next)}`
    if (!acceptsAllLengths(next, old)) return this.report(path, elements)
    const [was, is] = [old, next].map((array) => this.layouts.elementLayout(array, position === "rowField"))
    const inner = position === "free" ? "free" : was === "rows" || was === "wide rows" ? "row" : "other"
    const before = this.found.size
    for (let i = 0; i < Math.max(old.elements.length, next.elements.length); i++) {
      const element = elementAt(old, i)
      if (element !== undefined) this.compare(element, elementAt(next, i)!, inner, `${path}[${i}]`)
    }
    old.rest.forEach((element, i) => this.compare(element, next.rest[i]!, inner, `${path}[]`))
    if (position === "free" || this.found.size > before) return
    if (was === "rows" && is === "wide rows") {
      this.report(path, `its structs now have more than ${maxRowFields} fields, which changes their bytes`)
    } else if (was !== is || hasLengthPrefix(old) !== hasLengthPrefix(next))
      this.report(path, `${elements}: its bytes differ`)
  }

  private compareUnions(oldUnion: Shape, nextUnion: Shape, position: Position, path: string): void {
    const layouts = this.layouts
    const unionChecks = (shape: Shape) =>
      layouts.flatten(shape).flatMap((each) => (each.t === "union" ? checksOf(each) : []))
    this.compareChecks(unionChecks(oldUnion), unionChecks(nextUnion), path)
    const membersOf = (union: Shape) => (this.isJson ? withoutRepeats(layouts.members(union)) : layouts.members(union))
    const [old, next] = [membersOf(oldUnion), membersOf(nextUnion)]
    const successors = this.successors(old, next)
    const keepsTypeTags = !this.isJson || equal(oldUnion, nextUnion)
    old.forEach((member, i) => {
      const successor = successors[i]
      if (successor === undefined) return this.report(path, `${describe(member)} is gone from the union`)
      const name = layouts.stored(member).map((each) => this.tagsText(each))[0] || describe(member)
      this.compare(member, successor, position, old.length > 1 ? `${path} (${name})` : path)
      // When a Schema decodes a union, it takes the first member that accepts the value, even if the bytes name another
      // member. So a member that now stands earlier (a rival) can change what a stored value reads as.
      const rivals = unionChecks(nextUnion).includes(oneOf) ? next : next.slice(0, next.indexOf(successor))
      const rival = rivals.find((each) => {
        const before = successors.indexOf(each)
        const wasBefore = before !== -1 && before < i && equal(old[before]!, each)
        return each !== successor && this.mayCapture(each, member, wasBefore, position)
      })
      if (rival !== undefined) this.report(path, `stored values of ${describe(member)} may read as ${describe(rival)}`)
      if (keepsTypeTags) return
      // In JSON, two members may look alike. `JsonCodec` then gives one of them a type tag. A new or moved member can
      // change which of the two gets it.
      const lookalike = next.find((each, at) => {
        const before = successors.indexOf(each)
        const isInPlace = before !== -1 && before < i === at < next.indexOf(successor)
        return each !== successor && !isInPlace && mayGetTypeTag(layouts, member, each, old)
      })
      if (lookalike !== undefined)
        this.report(path, `the JSON of ${describe(member)} may read as ${describe(lookalike)}`)
    })
  }

  /**
   * Whether a stored value of `member` may now be decoded as `rival`, and so change.
   *
   * `wasBefore` says that `rival` already stood before `member` in the old union. Any value that `rival` accepts was
   * then written as `rival`, so no stored value of `member` is at risk. Structs are the exception. `SchemaBinary`
   * bypasses the Schema of a struct that has no check or transformation, so such a value may have been stored as
   * `member`.
   */
  private mayCapture(rival: Shape, member: Shape, wasBefore: boolean, position: Position): boolean {
    if (isPassThrough(rival) && isPassThrough(member)) return false
    const layouts = this.layouts
    const rivalMembers = layouts.stored(rival).filter(({ t }) => !wasBefore || (t === "struct" && position !== "free"))
    return rivalMembers.some((first) => layouts.stored(member).some((other) => layouts.mayAccept(first, other)))
  }

  /** For each old member, the new one that replaces it. */
  private successors(old: ReadonlyArray<Shape>, next: ReadonlyArray<Shape>): ReadonlyArray<Shape | undefined> {
    const layouts = this.layouts
    const kinds = (member: Shape) => [...new Set(layouts.stored(member).map(kindOf))].toSorted().join()
    const name = (member: Shape) =>
      layouts
        .stored(member)
        .map((each) => this.tagsText(each))
        .join()
    const successors: Array<Shape | undefined> = old.map((member) => next.find((each) => equal(each, member)))
    const assign = (matches: (member: Shape, each: Shape) => boolean) =>
      old.forEach((member, i) => {
        const isFree = (each: Shape) => each.t !== "literal" && (member.t === "literal" || !successors.includes(each))
        successors[i] ??= next.find((each) => isFree(each) && kinds(each) === kinds(member) && matches(member, each))
      })
    assign((member, each) => name(member) === name(each))
    assign(() => true)
    return successors
  }
}

const selectorAdvice = (members: ReadonlyArray<Shape>): string =>
  ": a union of several types or of tagged members is encoded differently" +
  (members.some((member) => kindOf(member) === "Undefined") ? ". `Schema.optionalKey` keeps them" : "")

const isSameType = (old: ShapeOf<"declared">, next: ShapeOf<"declared">): boolean =>
  old.id === next.id && old.of.length === next.of.length && (old.encoded === undefined) === (next.encoded === undefined)

/** Whether each value of `old` is a value of `next`, checks aside. */
const includesLeaf = (next: Shape, old: Shape): boolean => {
  if (next.t !== "leaf") return equal(old, next)
  if (old.t === "leaf" && old.kind === next.kind) return true
  return kindOf(old) === kindOf(next) && !next.kind.startsWith("template ") && next.kind !== "ObjectKeyword"
}

/**
 * Whether a number has the same bytes under both shapes. In a field of a struct, the field's header says how the number
 * is written, so an integer can become any number. Elsewhere there is no such header, and the layouts must be equal.
 */
const hasSameBytes = (old: Shape, next: Shape, position: Position): boolean => {
  const [was, is] = [numberLayout(old), numberLayout(next)]
  const isVariable = (layout: string) => layout === "number" || layout === "integer"
  return position === "free" || was === is || (position === "field" && isVariable(was) && isVariable(is))
}

const hasLengthPrefix = ({ elements, rest }: ShapeOf<"array">): boolean =>
  rest.length > 0 || elements.some((element) => element.optional)

const elementAt = ({ elements, rest }: ShapeOf<"array">, index: number): Shape | undefined =>
  elements[index]?.shape ?? rest[0]

/** Whether `next` accepts arrays of every length that `old` allows. */
const acceptsAllLengths = (next: ShapeOf<"array">, old: ShapeOf<"array">): boolean => {
  const required = ({ elements }: ShapeOf<"array">) => elements.filter((element) => !element.optional).length
  if (required(next) > required(old)) return false
  if (old.rest.length > 1 || next.rest.length > 1) {
    return old.rest.length === next.rest.length && old.elements.length === next.elements.length
  }
  return next.rest.length === 1 || (old.rest.length === 0 && next.elements.length >= old.elements.length)
}

/** Describes a shape in a few words. A struct shows its tags, which tell it from the other members of a union. */
export const describe = (shape: Shape): string => {
  switch (shape.t) {
    case "leaf":
      return (
        { number: shape.kind, integer: "an integer" }[numberLayout(shape)] ?? `an integer of ${numberLayout(shape)}`
      )
    case "literal":
      return shape.value
    case "struct":
      return `{ ${Object.entries(shape.fields)
        .map(([name, { optional, shape }]) => name + (optional ? "?" : shape.t === "literal" ? `: ${shape.value}` : ""))
        .join(", ")} }`
    case "array":
      return `[${[...shape.elements.map((e) => describe(e.shape)), ...shape.rest.map((r) => "..." + describe(r))].join(", ")}]`
    case "union":
      return shape.of.map(describe).join(" | ")
    case "declared":
      return shape.of.length === 0 ? shape.id : `${shape.id}<${shape.of.map(describe).join(", ")}>`
    case "coded":
      return `${describe(shape.type)} (stored as ${shape.storedAs ?? describe(shape.encoded)})`
    default:
      return "(recursive)"
  }
}
