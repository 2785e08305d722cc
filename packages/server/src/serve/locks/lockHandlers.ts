/** What a server lends to the tables of locks (`ServerCall`). Browsers import the tables, but not this. */
import { memoize } from "effect/Function"
import type { StoreKey } from "@weft/domain/extension"
import { ClientLocks } from "@weft/domain/internal"
import { type CoordinationDescription, lockDescriptionOf } from "@weft/domain/internal/client"
import type { Locks } from "../../collections/locks/handlerTypes.ts"
import { coordinationHandlers } from "./coordinationHandlers.ts"
import { treeHandlers } from "./treeHandlers.ts"

const tree = memoize(treeHandlers)

/** Makes the locks of a store for a server with these members. */
export const locksIn = (store: StoreKey<any>, handles: ReadonlyArray<unknown>): Locks => {
  const defined = handles.flatMap((handle) => {
    const found = lockDescriptionOf(handle)
    return found?.kind === "coordination" && found.tool !== undefined && found.store.key === store.key
      ? [found.tool]
      : []
  })
  return {
    tree,
    tools: memoize((description: CoordinationDescription) => coordinationHandlers({ ...description, defined })),
    /** Needs no right: it reaches only the caller's own session. */
    release: (kind, id) => ClientLocks.release(store, kind, id)
  }
}
