/** Completes a row of a table with the parts of the stored value for which it has no cell, or only a mask. */
import { memoize } from "effect/Function"
import { isObjectOrArray } from "effect/Predicate"
import type * as SchemaAST from "effect/SchemaAST"
import { hasMask, isMask } from "@weft/domain/core/values/Secrets"
import { converterOf, isTypeTag } from "./converters.ts"
import { acceptorOf } from "./decoder.ts"
import { Cell, isObject, Kept, LongNumber, parseJson } from "./input.ts"
import { fieldOf, literalsOf, someOf, structsOf } from "./layers.ts"
import { Notation } from "./Notation.ts"
import { Refusal } from "./Refusal.ts"

type AST = SchemaAST.AST
type Fields = Readonly<Record<string, unknown>>

/** The empty cells of all columns of a struct. They stand for no struct, unless it has other fields to keep. */
export class EmptyCells extends Cell {
  readonly fields: Fields

  constructor(fields: Fields) {
    super("")
    this.fields = fields
  }
}

const isEmpty = (input: unknown): boolean =>
  input instanceof Cell ? input.text === "" : isObject(input) && Object.values(input).every(isEmpty)

const acceptorFor = memoize((struct: AST) => acceptorOf(struct))

/** Whether the tags of a row are those of this member of a union. */
const isSameMember = (struct: AST, input: Fields): boolean =>
  Object.entries(input).every(([name, part]) => {
    const field = fieldOf(struct, name)
    const literals = field && literalsOf(field)
    if (literals === undefined || isEmpty(part)) return true
    return literals.includes(converterOf(field!)(part, { notation: new Notation(), isObserving: false }))
  })

export const merged = (ast: AST | undefined, input: unknown, stored: unknown): unknown => {
  const fields = input instanceof EmptyCells ? input.fields : input
  if (input instanceof Cell && hasMask(input.text)) return unmasked(parseJson(input.text), stored) ?? input
  if (fields instanceof Cell) return new Cell(fields.text, fields.notation, stored)
  if (!isObject(fields) || !isObject(stored)) return input
  const some = ast && someOf(ast)
  if (some !== undefined) return merged(some, input, stored["value"])
  const structs = ast === undefined ? [] : structsOf(ast)
  if (isTypeTag(stored) && (structs.length > 0 || stored["$weft"] === "literal") && !("$weft" in fields)) {
    const value = withFields(structs, input, fields, stored["value"])
    return value === input ? input : { ...stored, value }
  }
  return withFields(structs, input, fields, stored)
}

const notNested = new Refusal("It names a part of a stored field, which needs a Schema. Write JSON in one column")

const withFields = (structs: ReadonlyArray<SchemaAST.Objects>, input: unknown, fields: Fields, stored: unknown) => {
  if (!isObject(stored)) return input
  const own = structs.length > 1 ? structs.find((struct) => acceptorFor(struct)(stored)) : structs[0]
  if (structs.length > 1 && (own === undefined || !isSameMember(own, fields))) return input
  const kept = Object.keys(stored).flatMap((name) => (Object.hasOwn(fields, name) ? [] : [name]))
  const isPath = (name: string) =>
    own === undefined && kept.some((each) => name.startsWith(`${each}.`) && isObject(stored[each]))
  const all = Object.fromEntries([
    ...kept.map((name) => [name, new Kept(stored[name])]),
    ...Object.entries(fields).map(([name, part]) => [
      name,
      Object.hasOwn(stored, name)
        ? merged(own && fieldOf(own, name), part, stored[name])
        : isPath(name)
          ? notNested
          : part
    ])
  ])
  return isEmpty(all) ? input : all
}

/** Whether JSON is what a command prints for `stored`. */
const isPrintOf = (json: unknown, stored: unknown): boolean =>
  isMask(json) ||
  (isObjectOrArray(json) && isObjectOrArray(stored)
    ? Object.keys(json).length === Object.keys(stored).length &&
      Object.entries(json).every(([name, part]) => Object.hasOwn(stored, name) && isPrintOf(part, Object(stored)[name]))
    : (json instanceof LongNumber ? Number(json.text) : json) === stored)

/**
 * Puts the stored secrets in place of the masks. Returns `undefined` if one has no secret. An array must be unchanged,
 * because only its position says to which element a secret belongs.
 */
const unmasked = (json: unknown, stored: unknown): unknown => {
  if (stored !== undefined && isPrintOf(json, stored)) return new Kept(stored)
  if (!isObject(json) || !isObject(stored)) return undefined
  const entries = Object.entries(json).map(([name, part]) => [
    name,
    hasMask(part) ? unmasked(part, Object.hasOwn(stored, name) ? stored[name] : undefined) : part
  ])
  return entries.some(([, part]) => part === undefined) ? undefined : Object.fromEntries(entries)
}
