/** Checks the paths of a request for locks in a tree of a store, for `StoreLock.ts` and for the clients of a server. */
import * as Schema from "effect/Schema"
import { invalidInput } from "../../../backend/errors.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import { KeyError } from "../../../core/keys/Key.ts"
import type { Claims } from "../LockTree.ts"

/** Converts each path. Returns `InvalidInput` if there is none, or if `convert` throws because one is invalid. */
export const mapClaims = <P, A>(
  tree: string,
  { read = [], write = [] }: Claims<P>,
  convert: (path: P) => A
): Record<keyof Claims<A>, ReadonlyArray<A>> | StoreError => {
  if (read.length + write.length === 0)
    return invalidInput(`A request for the lock tree "${tree}" has no path. Nothing was locked`)
  try {
    return { read: read.map(convert), write: write.map(convert) }
  } catch (cause) {
    if (StoreError.is(cause)) return cause
    if (!(KeyError.is(cause) || Schema.isSchemaError(cause))) throw cause
    return invalidInput(`A path for the lock tree "${tree}" is invalid: ${cause.message}. Nothing was locked`)
  }
}
