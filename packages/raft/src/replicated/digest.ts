/**
 * Computes the digest of a state: 32 bits that are equal for equal states. The nodes compare their digests to find a
 * state that has diverged (`DigestChecks.ts`). The computation works in short steps, so that the node can do other work
 * in between.
 *
 * The digest is the sum of one hash for each value in the state. Each hash covers the value and the path to it, such as
 * its field name or key. A sum does not depend on the order of its terms, so the order within a hash map or a record
 * does not matter.
 *
 * An absent field adds nothing, and a field that a struct does not declare counts as if it were declared. So a release
 * that declares a new optional field computes the same digest as the release before, even if states have that field
 * already.
 */
import { crc32 } from "node:zlib"
import { memoize } from "effect/Function"
import * as HashMap from "effect/HashMap"
import * as HashSet from "effect/HashSet"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { type Codec, orThrow, uncheckedCodec } from "./Definition.ts"
import { PersistentMap } from "./PersistentMap.ts"
import { guardOf, isPlain, representationOf, structOf } from "./Shape.ts"

/** Values in one step, which then takes about a millisecond. */
const STEP_VALUES = 2048

/** This many bytes of a string or a byte array count as one value of a step. */
const BYTES_PER_VALUE = 512

/** The steps of a computation, and then the digest. */
export type Digesting = Generator<void, number>

/** The Schema that guides the walk through a value. If there is none, all fields of the value count. */
type Guide = SchemaAST.AST | undefined

type Fields = Readonly<Record<PropertyKey, unknown>>

/** A value inside the state, its Schema, and a hash of the path to it. */
type Part = readonly [value: unknown, guide: Guide, position: number]

/**
 * Yields the parts of a value. Each `yield` evaluates to the digest of the part that it has yielded, which lets a map
 * use the digest of a key as the position of its value.
 */
type Parts = Generator<Part, void, number>

/** The finalizer of MurmurHash3, applied to two numbers. */
const mix = (a: number, b: number): number => {
  let hash = (Math.imul(a, 0x9e3779b1) + b + 1) | 0
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}

const schemaOf = (ast: SchemaAST.AST) => Schema.make<Codec>(ast)
/** Encodes a value as a field, because a transformation may omit its key, as `OptionFromOptionalKey` does. */
const encoderOf = memoize((ast: SchemaAST.AST) => orThrow(Schema.encodeExit(Schema.Struct({ value: schemaOf(ast) }))))
const bytesOf = memoize((ast: SchemaAST.AST) => uncheckedCodec(schemaOf(ast)).encode)

/**
 * A quick test of whether a value may belong to a member of a union. It rules out most members without their full type
 * guard, which would visit all of a large value in one step, without a pause.
 */
const mayMatch = (ast: SchemaAST.AST, value: unknown): boolean => {
  if (ast._tag === "Arrays") return Array.isArray(value)
  if (ast._tag === "Suspend") return mayMatch(ast.thunk(), value)
  if (ast._tag === "Union") return ast.types.some((type) => mayMatch(type, value))
  if (ast._tag === "Declaration") return Predicate.isObjectKeyword(value) || guardOf(ast)(value)
  if (ast._tag !== "Objects") return guardOf(ast)(value)
  return (
    Predicate.isObject(value) &&
    ast.propertySignatures.every(
      ({ name, type }) => type._tag !== "Literal" || SchemaAST.isOptional(type) || value[name] === type.literal
    )
  )
}

/** The declared types that the digest can look into by itself. Other declared types must be encoded first. */
const walkableTypes = /\/(Option|Redacted|Chunk|\w+Map|\w+Set|\w*Json|Uint8Array|Date)$/

/**
 * Whether a value must be encoded by its Schema before it can be walked, because it has a part of a declared type that
 * the digest can't look into.
 */
const needsEncoding = memoize((root: SchemaAST.AST): boolean => {
  const found = new Set([root])
  for (const ast of found) {
    const isOpaque =
      ast._tag === "Declaration" && structOf(ast) === undefined && !walkableTypes.test(representationOf(ast))
    // An inner part needs no encoding of the whole if it can be encoded by itself. That is so for Effect's own types,
    // and for a part with a transformation of its own.
    if (isOpaque && (ast === root || (ast.encoding === undefined && !representationOf(ast).startsWith("effect/"))))
      return true
    for (const part of typesIn(ast)) found.add(part)
  }
  return false
})

const typesIn = (ast: SchemaAST.AST): ReadonlyArray<SchemaAST.AST> => {
  if (ast._tag === "Objects") return [...ast.propertySignatures, ...ast.indexSignatures].map(({ type }) => type)
  if (ast._tag === "Arrays") return [...ast.elements, ...ast.rest]
  if (ast._tag === "Union") return ast.types
  if (ast._tag === "Suspend") return [ast.thunk()]
  return ast._tag === "Declaration" ? ast.typeParameters : []
}

/**
 * Returns a value and its guide in a form that can be walked. Resolves unions and suspended Schemas, and encodes values
 * that can't be walked. Encoding can't pause, so it is used only for those.
 */
const resolve = (value: unknown, guide: Guide): readonly [unknown, Guide] => {
  if (guide === undefined || (value === undefined && guide.encoding === undefined)) return [value, undefined]
  if (structOf(guide) !== undefined) return [value, guide]
  if (guide.encoding !== undefined && needsEncoding(guide))
    return resolve(encoderOf(guide)({ value }).value, SchemaAST.toEncoded(guide))
  if (guide._tag === "Suspend") return resolve(value, guide.thunk())
  if (guide._tag === "Void") return [undefined, undefined]
  if (guide._tag === "Union") {
    const members = guide.types.filter((type) => mayMatch(type, value))
    return resolve(value, members.slice(0, -1).find((type) => guardOf(type)(value)) ?? members.at(-1))
  }
  if (guide._tag !== "Declaration" || walkableTypes.test(representationOf(guide))) return [value, guide]
  return [bytesOf(guide)(value), undefined]
}

export const isMap = (value: unknown): value is Iterable<readonly [unknown, unknown]> =>
  value instanceof Map || HashMap.isHashMap(value)
export const isSet = (value: unknown): value is Iterable<unknown> => value instanceof Set || HashSet.isHashSet(value)

class Digester {
  /**
   * Only for a state without a Schema: all objects that were visited. Each is visited once, because the state may have
   * cycles.
   */
  private readonly seen: WeakSet<object> | undefined
  /**
   * The objects without a Schema that contain the present value. Undeclared fields may have cycles, too, and this
   * detects them.
   */
  private readonly ancestors = new Set<object>()

  constructor(seen?: WeakSet<object>) {
    this.seen = seen
  }

  /** Adds up the hashes of all parts, and yields after each step. Uses no recursion, because a state may be deep. */
  *sum(parts: Parts): Digesting {
    const open = [{ parts, sumBefore: 0 }]
    let [sum, work, lastPartDigest] = [0, 0, 0]
    while (open.length > 0) {
      const next = open.at(-1)!.parts.next(lastPartDigest)
      if (next.done === true) {
        lastPartDigest = (sum - open.pop()!.sumBefore) >>> 0
        continue
      }
      const [value, guide] = resolve(next.value[0], next.value[1])
      const position = next.value[2]
      const content = contentOf(value)
      if (content === undefined) open.push({ parts: this.partsOf(value as object, guide, position), sumBefore: sum })
      lastPartDigest = mix(position, content === undefined ? 0 : crc32(content))
      sum = (sum + lastPartDigest) >>> 0
      work += 1 + (content?.length ?? 0) / BYTES_PER_VALUE
      if (work < STEP_VALUES) continue
      work = 0
      yield
    }
    return sum
  }

  private *partsOf(value: object, guide: Guide, position: number): Parts {
    if (this.seen?.has(value) === true || this.ancestors.has(value)) return
    this.seen?.add(value)
    if (guide === undefined) this.ancestors.add(value)
    const [first, second] = guide?._tag === "Declaration" ? guide.typeParameters : []
    // Of a class, only the declared fields count. The others may be caches, or be derived by a newer constructor.
    if (guide !== undefined && structOf(guide) !== undefined) yield* declaredFieldsOf(value as Fields, first, position)
    else if (isMap(value)) for (const [key, part] of value) yield [part, second, mix(position, yield [key, first, 0])]
    else if (isSet(value)) yield* unordered(value, first, position)
    else if (Option.isOption(value)) yield* ordered(Option.toArray(value), () => first, position)
    else if (Redacted.isRedacted(value) && first !== undefined) yield [Redacted.value(value), first, position]
    else if (Array.isArray(value) && guide?._tag === "Arrays") {
      const { elements, rest } = guide
      yield* ordered(value, (i) => elements[i] ?? rest[Math.max(0, rest.length - value.length + i)], position)
    } else if (Array.isArray(value) || PersistentMap.is(value) || first !== undefined)
      yield* ordered(value as Iterable<unknown>, () => first, position)
    else if (guide !== undefined || this.seen !== undefined || isPlain(value))
      yield* fieldsOf(value as Fields, guide, position)
    if (guide === undefined) this.ancestors.delete(value)
  }
}

/** What is hashed of a value without parts. */
const contentOf = (value: unknown): string | Uint8Array | undefined => {
  if (typeof value === "string") return value
  if (typeof value === "function") return ""
  if (!Predicate.isObjectKeyword(value)) return `\0${typeof value} ${String(value)}`
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  return value instanceof Date ? `\0date ${value.getTime()}` : undefined
}

function* unordered(elements: Iterable<unknown>, guide: Guide, position: number): Parts {
  for (const element of elements) yield [yield [element, guide, 0], undefined, position]
}

function* ordered(elements: Iterable<unknown>, guideAt: (index: number) => Guide, position: number): Parts {
  let index = 0
  for (const element of elements) yield [element, guideAt(index), mix(position, index++)]
}

function* declaredFieldsOf(value: Fields, guide: Guide, position: number): Parts {
  for (const { name, type } of guide?._tag === "Objects" ? guide.propertySignatures : []) {
    if (value[name] !== undefined) yield [value[name], type, mix(position, crc32(String(name)))]
  }
}

const namesOf = memoize(
  (struct: SchemaAST.Objects) => new Set(struct.propertySignatures.map(({ name }) => String(name)))
)

function* fieldsOf(value: Fields, guide: Guide, position: number): Parts {
  yield* declaredFieldsOf(value, guide, position)
  const struct = guide?._tag === "Objects" ? guide : undefined
  const [declared, records] = [struct && namesOf(struct), struct?.indexSignatures ?? []]
  for (const key of Object.keys(value)) {
    if (declared?.has(key) === true || value[key] === undefined) continue
    const record = records.find(({ parameter }) => guardOf(parameter)(key)) ?? records[0]
    yield [value[key], record?.type, mix(position, crc32(key))]
  }
}

/** Runs all steps without a pause. */
export const finish = (steps: Digesting): number => {
  let step = steps.next()
  while (step.done !== true) step = steps.next()
  return step.value
}

/** For a state that a Schema describes. */
export const digestOf = (state: unknown, { ast }: Codec): Digesting =>
  new Digester().sum(ordered([state], () => ast, 0))

/**
 * For a state of `inChunks`. The order of the elements counts only for an array or a `PersistentMap`, where it is known
 * to be the same on all nodes.
 */
export const digestOfElements = (state: Iterable<unknown>, { ast }: Codec): Digesting => {
  const isOrdered = Array.isArray(state) || PersistentMap.is(state)
  return new Digester().sum(isOrdered ? ordered(state, () => ast, 0) : unordered(state, ast, 0))
}

/** For a state without a Schema. */
export const digestOfFields = (state: unknown): Digesting =>
  new Digester(new WeakSet()).sum(ordered([state], () => undefined, 0))
