/**
 * Checks the depth and the size of a value before a codec sees it. Codecs are recursive, so a deep or cyclic value
 * would overflow the stack of its writer, or later that of a reader.
 *
 * The walk follows the Schema, because a field that it does not declare is not stored, and may well be cyclic. It does
 * not choose among the members of a union, but visits what any of them declares. It stops at the limit, so it needs
 * little stack itself.
 */
import * as Chunk from "effect/Chunk"
import { memoize } from "effect/Function"
import * as HashMap from "effect/HashMap"
import * as HashSet from "effect/HashSet"
import * as Redacted from "effect/Redacted"
import type { AST } from "effect/SchemaAST"
import { limitExceeded } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { maxValueDepth } from "../../../core/commits/Limits.ts"
import { isPlain } from "../json/unknownJson.ts"
import { typeIdOf } from "../keys/keyParts.ts"
import { isDefect, isJson } from "./astKinds.ts"

/** The annotation of one of Weft's own records, which wraps values that were checked already. */
export const hasAnyDepth = { "@weft/hasAnyDepth": true }

/** The JSON of a value that is not too deep stays within this. It has more levels for type tags, and for entries of maps. */
export const maxJsonDepth = 4 * maxValueDepth

/** Whether only the application's own encoder looks into an untyped value, and stores it flat, for example as bytes. */
const isOpaque = (ast: AST): boolean =>
  isDefect(ast) || (isJson(ast) && ast.encoding !== undefined && !isUnbounded(ast.encoding.at(-1)!.to))

/** Returns the nodes that describe one level of a value: without unions, suspensions and classes. */
const membersOf = (asts: ReadonlyArray<AST>): ReadonlyArray<AST> => {
  const all = new Set(asts)
  for (const ast of all) {
    if (ast._tag === "Suspend") all.add(ast.thunk())
    else if (ast._tag === "Union") for (const member of ast.types) all.add(member)
    else if (ast._tag === "Declaration" && !isBuiltIn(ast)) for (const inner of ast.typeParameters) all.add(inner)
  }
  return [...all].filter((ast) => ast._tag !== "Suspend" && ast._tag !== "Union" && !isOpaque(ast))
}

/** What a Schema allows at one position of a value. It finds the next positions only when a value has them. */
class Position {
  private readonly members: ReadonlyArray<AST>
  private readonly known: Array<Position>
  /** The members that allow any JSON. */
  private readonly json: ReadonlyArray<AST>
  /** The members that are containers of Effect or JavaScript, such as `Option` or `Map`. */
  private readonly containers: ReadonlyArray<AST>
  private next: ReturnType<Position["findNext"]> | undefined = undefined

  constructor(members: ReadonlyArray<AST>, known: Array<Position>) {
    this.members = members
    this.known = known
    this.json = members.filter(isJson)
    this.containers = members.filter((ast) => isBuiltIn(ast) && parametersOf(ast).length > 0)
    known.push(this)
  }

  /** A recursive Schema leads back to a known position. */
  private at(asts: ReadonlyArray<AST>): Position | undefined {
    if (asts.length === 0) return undefined
    const members = membersOf(asts)
    const isSame = (other: Position) =>
      other.members.length === members.length && members.every((ast) => other.members.includes(ast))
    return this.known.find(isSame) ?? new Position(members, this.known)
  }

  private findNext() {
    const structs = this.members.filter((ast) => ast._tag === "Objects")
    const entries = [...this.json, ...structs.flatMap((ast) => ast.indexSignatures.map(({ type }) => type))]
    const fields = Map.groupBy(
      structs.flatMap((ast) => ast.propertySignatures),
      ({ name }) => name
    )
    const elements = this.members.flatMap((ast) => (ast._tag === "Arrays" ? [...ast.elements, ...ast.rest] : []))
    return {
      names: new Set(fields.keys()),
      fields: Array.from(
        fields,
        ([name, all]) => [name, this.at([...all.map(({ type }) => type), ...entries])!] as const
      ),
      entry: this.at(entries),
      element: this.at([...this.json, ...elements]),
      content: this.at(this.containers.flatMap(parametersOf))
    }
  }

  /** Returns whether a value stays within the depth, and `budget` is not used up by its strings and bytes. */
  fits(value: any, depthLeft: number, budget: { bytesLeft: number }): boolean {
    if (typeof value === "string") return (budget.bytesLeft -= value.length) >= 0
    if (typeof value !== "object" || value === null) return true
    if (ArrayBuffer.isView(value)) return (budget.bytesLeft -= value.byteLength) >= 0
    const { content, element, entry, fields, names } = (this.next ??= this.findNext())
    const depth = depthLeft - 1
    if (Array.isArray(value)) {
      if (element === undefined) return true
      for (let i = 0; i < value.length && depth >= 0; i++) if (!element.fits(value[i], depth, budget)) return false
      return depth >= 0
    }
    const hasEntries = entry !== undefined && isPlain(value)
    const hasContent = content !== undefined && !isPlain(value)
    if (depth < 0) return fields.length === 0 && !hasEntries && !hasContent
    for (const [name, field] of fields) if (!field.fits(value[name], depth, budget)) return false
    if (hasEntries)
      for (const name in value) if (!names.has(name) && !entry.fits(value[name], depth, budget)) return false
    // A class may be a member beside a container. Its fields must not be visited twice, which would take exponential time.
    if (hasContent) for (const part of contentOf(value, names)) if (!content.fits(part, depth, budget)) return false
    return true
  }
}

const isBuiltIn = (ast: AST): boolean => typeIdOf(ast).startsWith("effect/")

const parametersOf = (ast: AST): ReadonlyArray<AST> => (ast._tag === "Declaration" ? ast.typeParameters : [])

function* contentOf(value: any, visited: ReadonlySet<PropertyKey>): Generator<unknown> {
  if (Redacted.isRedacted(value)) yield Redacted.value(value)
  else if (value instanceof Map || HashMap.isHashMap(value)) for (const entry of value) yield* entry
  else if (value instanceof Set || HashSet.isHashSet(value) || Chunk.isChunk(value)) yield* value
  else for (const name of Object.keys(value)) if (!visited.has(name)) yield value[name]
}

const rootOf = /* @__PURE__ */ memoize((ast: AST) => new Position(membersOf([ast]), []))

/** Whether a Schema leaves the depth of its values open. */
const isUnbounded = (ast: AST): boolean => {
  switch (ast._tag) {
    case "Suspend":
      return true
    case "Objects":
      return [...ast.propertySignatures, ...ast.indexSignatures].some(({ type }) => isUnbounded(type))
    case "Arrays":
      return [...ast.elements, ...ast.rest].some(isUnbounded)
    case "Union":
      return ast.types.some(isUnbounded)
    default:
      return isJson(ast) ? !isOpaque(ast) : parametersOf(ast).some(isUnbounded)
  }
}

/** Returns the test for values beyond `maxValueDepth`, or `undefined` if the Schema allows none. */
export const depthTestOf = (ast: AST): ((value: unknown) => boolean) | undefined =>
  isUnbounded(ast) && ast.annotations?.["@weft/hasAnyDepth"] !== true
    ? (value) => findExcess(ast, value, maxValueDepth, Infinity) !== undefined
    : undefined

/** Says which limit a value exceeds. `maxBytes` is for the characters of its strings, and the bytes of its byte arrays. */
export const findExcess = (ast: AST, value: unknown, maxDepth: number, maxBytes: number) => {
  const budget = { bytesLeft: maxBytes }
  if (rootOf(ast).fits(value, maxDepth, budget)) return undefined
  return budget.bytesLeft < 0 ? { bytes: maxBytes - budget.bytesLeft } : ("depth" as const)
}

/** Completes a sentence about a value. */
export const isTooDeep = `is nested more than ${maxValueDepth} levels deep (maxValueDepth), or contains itself`

/** `subject` begins the message. */
export const tooDeep = (subject: string, where?: { readonly key?: string; readonly collection?: string }): StoreError =>
  limitExceeded(`${subject} ${isTooDeep}. Nothing was written. Store its parts as separate entries.`, {
    limit: "maxValueDepth",
    max: maxValueDepth,
    actual: maxValueDepth + 1,
    ...where
  })
