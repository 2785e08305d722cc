/**
 * Templates, which select tuples (Linda: Gelernter 1985, "Generative communication in Linda").
 *
 * A template has one item for each field of a tuple: a value, which matches an equal value, or `any`, `is(schema)` or
 * `where(predicate)`. A tuple matches if it has as many fields and each field matches.
 */
import * as Equal from "effect/Equal"
import * as Schema from "effect/Schema"
import { typeId } from "@weft/domain/core/typeId"

const anyTag: unique symbol = Symbol.for("@weft/tuplespace/any")

/** Matches any value. */
export interface Any {
  readonly [anyTag]: true
}

/** Matches the values of a Schema. */
export class Is<out A> {
  /** Whether a value is of this class. Unlike `instanceof`, it also recognizes instances from a second copy of Weft. */
  static readonly is = typeId(this, "Template.Is")
  /** Tests one field of a tuple. */
  readonly matches: (value: unknown) => value is A
  /** The Schema that `matches` was derived from, if there is one. */
  readonly schema: Schema.Constraint | undefined
  constructor(matches: (value: unknown) => value is A, schema?: Schema.Constraint) {
    this.matches = matches
    this.schema = schema
  }
}

/** Matches the values for which a named predicate returns true. */
export class Where<out Name extends string> {
  /** Whether a value is of this class. Unlike `instanceof`, it also recognizes instances from a second copy of Weft. */
  static readonly is = typeId(this, "Template.Where")
  /** The name of one of the space's `predicates`. */
  readonly predicate: Name
  constructor(predicate: Name) {
    this.predicate = predicate
  }
}

/** A template field that matches any value, as in `["job", any]`. */
export const any: Any = Object.freeze({ [anyTag]: true as const })
/**
 * Whether a field is `any`. It tests the tag and not the identity, because each loaded copy of Weft has its own `any`.
 */
export const isAny = (field: unknown): field is Any => typeof field === "object" && field !== null && anyTag in field
/** Creates a template field that matches the values of a Schema, as in `["job", is(Schema.Int)]`. */
export const is = <S extends Schema.Constraint>(schema: S): Is<S["Type"]> => new Is(Schema.is(schema), schema)
/** Creates a template field that matches the values accepted by one of the space's `predicates`. */
export const where = <const Name extends string>(predicate: Name): Where<Name> => new Where(predicate)

/** Names of the predicates that accept a field of type `A`. */
export type PredicateFor<A, Ps> = {
  [N in keyof Ps & string]: Ps[N] extends (value: infer V) => boolean ? ([A & V] extends [never] ? never : N) : never
}[keyof Ps & string]

/** Type of the values that the tuples of a union have in field `I`. */
type At<T, I> = T extends ReadonlyArray<unknown> ? (I extends keyof T ? T[I] : never) : never

/**
 * Template for tuples of type `T`: in each field a value, `any`, `is` or `where`. An `is` may cover several kinds of
 * tuples: `is(Schema.Literals(["job", "done"]))` matches two kinds.
 */
export type Template<T, Ps = {}, All = T> =
  T extends ReadonlyArray<unknown>
    ? { readonly [I in keyof T]: T[I] | Any | Is<At<All, I>> | Where<PredicateFor<T[I], Ps>> }
    : never

type Field<A, P> = P extends Any ? A : P extends Where<string> ? A : P extends Is<infer B> ? A & B : A & P
type Fields<T, P> = { readonly [I in keyof T]: I extends keyof P ? Field<T[I], P[I]> : T[I] }
type HasNever<T> = true extends { [I in keyof T]: [T[I]] extends [never] ? true : false }[keyof T & number]
  ? true
  : false

/** The tuples of `T` that a template can match. Each field is narrowed to what the template allows. */
export type Match<T, P> =
  T extends ReadonlyArray<unknown>
    ? P extends ReadonlyArray<unknown>
      ? T["length"] extends P["length"]
        ? HasNever<Fields<T, P>> extends true
          ? never
          : Fields<T, P>
        : never
      : never
    : never

/** Predicates by name, which templates refer to with `where`. */
export type Predicates = Readonly<Record<string, (value: never) => boolean>>

/** A compiled template. */
export interface Compiled {
  readonly arity: number
  /** The template itself. */
  readonly fields: ReadonlyArray<unknown>
  /** Bit i is set if field i has a primitive value, which can be indexed. Fields from 31 on are never indexed. */
  readonly mask: number
  /** Index key of these values. */
  readonly literals: unknown
  /** Checks the fields that the index doesn't cover. Throws `PredicateFailed`. */
  readonly matchesRest: (tuple: ReadonlyArray<unknown>) => boolean
  /** Set for the searches of a worker, which may skip tuples even if it has a predicate (`templateKeys.ts`). */
  readonly isOfWorker?: true
}

/** A predicate threw. Only the take or read that uses it fails. */
export class PredicateFailed extends Error {
  static readonly is = typeId(this, "PredicateFailed")
  readonly predicate: string
  constructor(predicate: string, cause: unknown) {
    super(`the predicate "${predicate}" threw: ${cause instanceof Error ? cause.message : String(cause)}`, { cause })
    this.name = "PredicateFailed"
    this.predicate = predicate
  }
}

/** A template has a field that can never match, such as a predicate that the space doesn't define. */
export class InvalidField extends Error {
  static readonly is = typeId(this, "InvalidField")
  override readonly name = "InvalidField"
}

const unknownPredicate = (name: string, known: ReadonlyArray<string>) =>
  new InvalidField(
    `the space defines no predicate "${name}"; it defines ${known.length === 0 ? "none" : known.join(", ")}`
  )

/**
 * Returns an error message if a field is a Schema without `is`, or a function. Such a field would be treated as a value
 * that equals nothing, and a take would wait forever.
 */
const invalidFieldMessage = (field: unknown, i: number): string | undefined => {
  if (Schema.isSchema(field)) return `field ${i} is a Schema. Write is(schema)`
  if (typeof field !== "function") return undefined
  return `field ${i} is a function, which other processes can't run. Add it to the \`predicates\` of the space, and write where("name")`
}

/** Fields below this can be indexed. */
const maxIndexedFields = 31

const isIndexable = (value: unknown): boolean =>
  value === null || (typeof value !== "object" && typeof value !== "function" && typeof value !== "symbol")

const schemaAt = (i: number, field: Is<unknown>) => (tuple: ReadonlyArray<unknown>) => field.matches(tuple[i])

const equalAt = (i: number, field: unknown) => (tuple: ReadonlyArray<unknown>) => Equal.equals(field, tuple[i])

/** Compiles a template. Throws `InvalidField`. Takes O(arity). */
export const compile = (template: ReadonlyArray<unknown>, predicates: Predicates): Compiled => {
  let mask = 0
  const checks: Array<(tuple: ReadonlyArray<unknown>) => boolean> = []
  for (let i = 0; i < template.length; i++) {
    const field = template[i]
    if (isAny(field)) continue
    if (Is.is(field)) checks.push(schemaAt(i, field))
    else if (Where.is(field)) checks.push(predicateAt(i, field.predicate, predicates))
    else if (i < maxIndexedFields && isIndexable(field)) mask |= 1 << i
    else {
      const why = invalidFieldMessage(field, i)
      if (why !== undefined) throw new InvalidField(why)
      checks.push(equalAt(i, field))
    }
  }
  const matchesRest =
    checks.length === 0
      ? alwaysTrue
      : checks.length === 1
        ? checks[0]!
        : (tuple: ReadonlyArray<unknown>) => checks.every((test) => test(tuple))
  return { arity: template.length, fields: template, mask, literals: literalsOf(template, mask), matchesRest }
}

const alwaysTrue = (): boolean => true

/** Whether a template has fields that no index covers. */
export const hasPattern = ({ matchesRest }: Compiled): boolean => matchesRest !== alwaysTrue

/**
 * Returns a string that only equal templates have, or `undefined` if a template has other items than values and `any`.
 */
export const keyOfPlainTemplate = ({ arity, literals, mask, matchesRest }: Compiled): string | undefined =>
  matchesRest === alwaysTrue ? `${arity}:${mask}:${typeof literals}:${String(literals)}` : undefined

const predicateAt = (field: number, name: string, predicates: Predicates) => {
  const predicate = Object.hasOwn(predicates, name) ? predicates[name] : undefined
  if (predicate === undefined) throw unknownPredicate(name, Object.keys(predicates))
  return (tuple: ReadonlyArray<unknown>): boolean => {
    try {
      // The template's type guarantees that the predicate accepts this value. Untyped callers get an exception here.
      return predicate(tuple[field] as never) === true
    } catch (cause) {
      throw new PredicateFailed(name, cause)
    }
  }
}

/**
 * Returns the index key of the values (literals) in the fields of `mask`: the value itself for one field, else a string
 * that preserves types and lengths. Equal keys mean equal values (`-0` equals `0`, `NaN` equals `NaN`).
 */
export const literalsOf = (tuple: ReadonlyArray<unknown>, mask: number): unknown => {
  if (mask === 0) return undefined
  if ((mask & (mask - 1)) === 0) return tuple[31 - Math.clz32(mask)]
  let key = ""
  // Visits the set bits of the mask, from the lowest up. `31 - Math.clz32(bit)` is the index of a bit's field.
  for (let rest = mask; rest !== 0; rest &= rest - 1) {
    const value = tuple[31 - Math.clz32(rest & -rest)]
    const text = typeof value === "string" ? value : String(value)
    key += `${typeof value === "object" ? "null" : typeof value}:${text.length}:${text};`
  }
  return key
}

/** Returns whether this tuple has values that can be indexed in the fields of `mask`. */
export const isIndexableAt = (tuple: ReadonlyArray<unknown>, mask: number): boolean => {
  for (let rest = mask; rest !== 0; rest &= rest - 1) {
    if (!isIndexable(tuple[31 - Math.clz32(rest & -rest)])) return false
  }
  return true
}

/** Returns whether a tuple matches. Throws `PredicateFailed`. */
export const doesMatch = (template: Compiled, tuple: ReadonlyArray<unknown>): boolean =>
  template.arity === tuple.length &&
  isIndexableAt(tuple, template.mask) &&
  areSameLiterals(literalsOf(tuple, template.mask), template.literals) &&
  template.matchesRest(tuple)

/** Compares as the keys of a Map do. */
const areSameLiterals = (a: unknown, b: unknown): boolean => a === b || Object.is(a, b)

/** Returns the text of a template's field. */
export const fieldToText = (field: unknown): unknown =>
  isAny(field) ? "any" : Is.is(field) ? "is" : Where.is(field) ? `where(${field.predicate})` : field

/** Returns whether a tuple matches, or the failure of a predicate that throws. */
export const matchOrFailure = (template: Compiled, tuple: ReadonlyArray<unknown>): boolean | PredicateFailed => {
  try {
    return doesMatch(template, tuple)
  } catch (error) {
    if (PredicateFailed.is(error)) return error
    throw error
  }
}

/** Returns whether a tuple matches. A predicate that throws matches nothing. */
export const matchesSafely = (template: Compiled, tuple: ReadonlyArray<unknown>): boolean =>
  matchOrFailure(template, tuple) === true
