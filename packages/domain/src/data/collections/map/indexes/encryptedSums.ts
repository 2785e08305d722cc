/**
 * Finds a total whose `sum` reads an encrypted number. Each entry's amount is stored in clear, so the total would reveal
 * that number. No Schema shows what a function reads, so this watches `sum` until it first reads a number in a store.
 */
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import { encryptedInFields, encryptedInValue } from "../../../schema/keys/encryptedParts.ts"
import type { SchemaContext } from "../../../schema/synchronous.ts"

export type SumsEncrypted = (value: unknown, key: unknown, context: SchemaContext) => boolean

/** Returns the paths of the numbers in `whole` that `read` looks at. */
const numbersReadBy = (read: (view: unknown) => unknown, whole: unknown): ReadonlyArray<string> => {
  const paths = new Set<string>()
  const viewOf = (value: unknown, path: ReadonlyArray<string>): unknown => {
    if (typeof value === "number" || typeof value === "bigint") paths.add(path.join("."))
    if (!Predicate.isObjectOrArray(value)) return value
    // The value may be frozen, and a proxy of it could return no views of its parts.
    const copy: object = Array.isArray(value)
      ? [...value]
      : Object.assign(Object.create(Object.getPrototypeOf(value)), value)
    return new Proxy(copy, {
      get: (target, name, receiver) => {
        const part: unknown = Reflect.get(target, name, receiver)
        return Object.prototype.propertyIsEnumerable.call(target, name) ? viewOf(part, [...path, String(name)]) : part
      }
    })
  }
  // A method of a type such as `Date` throws for a view. What was read until then still counts.
  Result.try(() => read(viewOf(whole, [])))
  return [...paths]
}

/** Returns `undefined` if the Schema of the values transforms nothing. */
export const encryptedInSum = (
  schema: Schema.Constraint,
  sum: (value: any, key: any) => number
): SumsEncrypted | undefined => {
  if (encryptedInValue(schema) === undefined) return undefined
  const cleared = new WeakSet<SchemaContext>()
  let unanswered = 0
  return (value, key, context) => {
    if (cleared.has(context)) return false
    const paths = numbersReadBy((view) => sum(view, key), value)
    if (encryptedInFields(schema, paths)?.(value, context) === true) return true
    if (paths.length > 0 || ++unanswered > maxUnanswered) cleared.add(context)
    return false
  }
}

/** A `sum` may never read a number. It is watched for this many entries. */
const maxUnanswered = 1_000
