/**
 * Keeps the fields that this process does not know when it writes over a newer release's value. The merge works on the
 * encoded forms (`merge.ts`), which the stored shapes describe. So it needs none of the newer release's code, and its
 * result has that release's schema number.
 */
import { memoize } from "effect/Function"
import * as Result from "effect/Result"
import type { Key } from "../../core/keys/Key.ts"
import { hasCustomCheck, type Shape } from "../../core/values/Shape.ts"
import { childrenOf } from "../../core/values/ShapeLayout.ts"
import { withoutNewFields } from "../../core/values/ShapeOrder.ts"
import type { Value } from "../../core/values/Value.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { hasSameContent } from "../../core/values/ValueMetadata.ts"
import { findHidden, merge, type Path } from "./merge.ts"
import { decodeAs, encodeAs } from "./newerValues.ts"
import { mayHideInText } from "./replay.ts"

/** The shapes of a cell in this process and in the newer release. */
export interface Shapes {
  readonly own: Shape
  readonly newer: Shape
}

/** The three values of a merge. `seen` is `stored` after this process has decoded and encoded it. */
export type Versions = Readonly<Record<"stored" | "seen" | "next", Value>>

const nodesOf = (shape: Shape): ReadonlyArray<Shape> => [shape, ...childrenOf(shape).flatMap(nodesOf)]

/**
 * Whether an application's own check covers a new field. This process can't run that check, and the newer release
 * could not read a value that fails it.
 */
export const checksNewField = (own: Shape, newer: Shape): boolean => traitsOf(own)(newer).isChecked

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

const traitsOf = memoize((own: Shape) =>
  memoize((newer: Shape) => ({ isChecked: hasChangedCheck(own, newer), isInText: mayHideInText(own, newer) }))
)

/**
 * Returns `next` with the unknown fields of `stored`. `whole` has the shapes of the collection, and `cell` those of
 * these values. They differ for a leaf of a document.
 *
 * Fails without `mayMerge`, if the merge needs a guess, if the newer Schema may reject its result, or if this process would not read back
 * what it has written. The failure has the path of an unknown field, or is empty if that can't be told.
 */
export const withUnknownFields = (
  whole: Shapes,
  { newer, own }: Shapes,
  key: Key,
  versions: Versions,
  mayMerge: boolean
): Result.Result<Value, Path> => {
  const { isChecked, isInText } = traitsOf(whole.own)(whole.newer)
  const number = schemaNumberOf(versions.stored.bytes)
  const tried = Result.try((): Result.Result<Value, Path> => {
    const stored = decodeAs(newer, versions.stored, key)
    const [seen, next] = [decodeAs(own, versions.seen, key), decodeAs(own, versions.next, key)]
    const refusal = () => Result.fail(findHidden(stored, seen, isInText) ?? [])
    if (isChecked || !mayMerge || !hasSameContent(encodeAs(newer, stored, number, key), versions.stored))
      return refusal()
    return Result.flatMap(merge(stored, seen, next, isInText), (merged) => {
      const value = Result.getOrUndefined(Result.try(() => encodeAs(newer, merged, number, key)))
      if (value === undefined) return refusal()
      const readBack = decodeAs(own, value, key)
      const differs = findHidden(readBack, next, false) ?? findHidden(next, readBack, false)
      return differs === undefined ? Result.succeed(value) : Result.fail(differs)
    })
  })
  return Result.getOrElse(tried, () => Result.fail([]))
}
