/**
 * Finds an index or a total whose `of` returns an encrypted string, or whose `sum` reads an encrypted number. Keys and
 * amounts are stored in clear. No Schema shows what a function reads, so each is watched until it first reads such a
 * part in a store.
 */
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import { encryptedInFields, encryptedInValue } from "../../../schema/keys/encryptedParts.ts"
import type { SchemaContext } from "../../../schema/synchronous.ts"

export type ReadsEncrypted = (value: unknown, key: unknown, context: SchemaContext) => boolean

/** Returns the primitives in `whole` that `read` looks at, with their paths. */
const partsReadBy = (read: (view: unknown) => unknown, whole: unknown): ReadonlyArray<readonly [string, unknown]> => {
  const parts = new Map<string, unknown>()
  const viewOf = (value: unknown, path: ReadonlyArray<string>): unknown => {
    if (!Predicate.isObjectOrArray(value)) {
      parts.set(path.join("."), value)
      return value
    }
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
  return [...parts]
}

/** A function may never read a part that tells. It is watched for this many entries. */
const maxUnanswered = 1_000

/** `verdictOn` returns `undefined` for an entry that does not tell. */
const untilCleared = (
  verdictOn: (value: unknown, key: unknown, context: SchemaContext) => boolean | undefined
): ReadsEncrypted => {
  const cleared = new WeakSet<SchemaContext>()
  let unanswered = 0
  return (value, key, context) => {
    if (cleared.has(context)) return false
    const verdict = verdictOn(value, key, context)
    if (verdict === true) return true
    if (verdict === false || ++unanswered > maxUnanswered) cleared.add(context)
    return false
  }
}

/** Returns `undefined` if the Schema of the values transforms nothing. */
export const encryptedInSum = (
  schema: Schema.Constraint,
  sum: (value: any, key: any) => number
): ReadsEncrypted | undefined =>
  encryptedInValue(schema) &&
  untilCleared((value, key, context) => {
    const paths = partsReadBy((view) => sum(view, key), value).flatMap(([path, part]) =>
      typeof part === "number" || typeof part === "bigint" ? [path] : []
    )
    return paths.length === 0 ? undefined : encryptedInFields(schema, paths)?.(value, context) === true
  })

/** A shorter string may equal what `of` derives from it, such as its last four digits. */
const minLength = 5

const textsIn = (part: unknown): ReadonlyArray<string> => {
  if (Array.isArray(part)) return part.flatMap(textsIn)
  return typeof part === "string" && part.length >= minLength ? [part.trim().toLowerCase()] : []
}

/** Like `encryptedInSum`, for an `of`. It may read an encrypted string to hash it, but must not return it. */
export const encryptedInOf = (
  schema: Schema.Constraint,
  of: (value: any, key: any) => ReadonlyArray<unknown>
): ReadsEncrypted | undefined =>
  encryptedInValue(schema) &&
  untilCleared((value, key, context) => {
    const keys = of(value, key)
    const read = partsReadBy((view) => of(view, key), value).flatMap(([path, part]) =>
      textsIn(part).map((text) => ({ path, text }))
    )
    if (keys.length === 0 || read.length === 0) return undefined
    // A plain field may have the same text.
    return textsIn(keys).some((returned) => {
      const sources = read.filter(({ text }) => text === returned)
      return sources.length > 0 && sources.every(({ path }) => encryptedInFields(schema, [path])?.(value, context))
    })
  })
