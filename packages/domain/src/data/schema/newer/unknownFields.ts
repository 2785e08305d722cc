/**
 * Keeps the fields that this process does not know when it writes over a newer release's value. The merge works on the
 * encoded forms (`merge.ts`), which the stored shapes describe. So it needs none of the newer release's code, and its
 * result has that release's schema number as long as it has an unknown field.
 */
import { memoize } from "effect/Function"
import * as Result from "effect/Result"
import { fromBytes, type Key } from "../../../core/keys/Key.ts"
import { hasCustomCheck, type Shape } from "../../../core/values/Shape.ts"
import { childrenOf } from "../../../core/values/ShapeLayout.ts"
import { withoutNewFields } from "../../../core/values/ShapeOrder.ts"
import { hasSameBytes, type Value } from "../../../core/values/Value.ts"
import { schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import { findHidden, merge, type Path } from "./merge.ts"
import { decodeAs, encodeAs } from "./newerValues.ts"

/** A write over a newer release's value. `seen` is `stored` after this process has decoded and encoded it. */
export interface Write extends Readonly<Record<"stored" | "seen" | "next", Value>> {
  readonly key: Key
  /** The shapes of the values in this process and in the newer release. */
  readonly own: Shape
  readonly newer: Shape
  /** Whether a transformation hides some of the unknown fields, as JSON text does. */
  readonly isInText: boolean
}

const nodesOf = (shape: Shape): ReadonlyArray<Shape> => [shape, ...childrenOf(shape).flatMap(nodesOf)]

/**
 * Whether an application's own check covers a new field. This process can't run that check, and the newer release
 * could not read a value that fails it.
 */
export const checksNewField = (own: Shape, newer: Shape): boolean => checked(own)(newer)

const hasChangedCheck = (own: Shape, newer: Shape): boolean => {
  const isChecked = (node: Shape): boolean =>
    node.t === "coded"
      ? isChecked(node.type)
      : "checks" in node && hasCustomCheck({ t: "leaf", kind: "", checks: node.checks })
  const unchanged = new Set(nodesOf(withoutNewFields(newer, own)).map((node) => JSON.stringify(node)))
  // A recursive part changes with the ancestor to which it refers.
  const isUnchanged = (text: string) => unchanged.has(text) && !text.includes('"t":"ref"')
  return nodesOf(newer).some((node) => isChecked(node) && !isUnchanged(JSON.stringify(node)))
}

const checked = memoize((own: Shape) => memoize((newer: Shape) => hasChangedCheck(own, newer)))

/**
 * Whether two values have the same bytes, in any order. `SchemaBinary` sorts the fields of a struct, except where a
 * tagged struct contains itself (Effect 4.2). There it keeps the declared order, which a stored shape does not have.
 */
const isReordering = (a: Value, b: Value): boolean =>
  hasSameBytes(a, b) || fromBytes(a.bytes.toSorted()) === fromBytes(b.bytes.toSorted())

/**
 * Returns `next` with the unknown fields of `stored`. Fails without `mayMerge`, if the merge needs a guess, or if the
 * newer Schema rejects its result. The failure has the path of an unknown field, or is empty if that can't be told.
 */
export const withUnknownFields = (write: Write, mayMerge: boolean): Result.Result<Value, Path> => {
  const { isInText, key, newer, own } = write
  const number = schemaNumberOf(write.stored.bytes)
  const tried = Result.try((): Result.Result<Value, Path> => {
    const stored = decodeAs(newer, write.stored, key)
    const [seen, next] = [decodeAs(own, write.seen, key), decodeAs(own, write.next, key)]
    const refusal = () => Result.fail(findHidden(stored, seen, isInText) ?? [])
    if (!mayMerge || !isReordering(encodeAs(newer, stored, number, key), write.stored)) return refusal()
    const encode = (merged: unknown) =>
      Result.try(() => (findHidden(merged, next, isInText) ? encodeAs(newer, merged, number, key) : write.next))
    return Result.flatMap(merge(stored, seen, next, isInText), (merged) => Result.orElse(encode(merged), refusal))
  })
  return Result.getOrElse(tried, () => Result.fail([]))
}
