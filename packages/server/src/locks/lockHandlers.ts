/** What a server lends to the tables of locks (`ServerCall`). Browsers import the tables, but not this. */
import type { StoreKey } from "@weft/domain/extension"
import { ClientLocks } from "@weft/domain/internal"
import { type CoordinationDescription, lockDescriptionOf } from "@weft/domain/internal/client"
import type { CallId } from "../protocol/callId.ts"
import { coordinationHandlers } from "./coordinationHandlers.ts"
import { treeHandlers } from "./treeHandlers.ts"

/** Calls `make` once for each description. */
const memoized = <D extends object, A>(make: (description: D) => A): ((description: D) => A) => {
  const made = new WeakMap<D, A>()
  return (description) => {
    if (!made.has(description)) made.set(description, make(description))
    return made.get(description)!
  }
}

const tree = memoized(treeHandlers)

/** Makes the locks of a store for a server with these members. */
export const locksIn = (store: StoreKey<any>, handles: ReadonlyArray<unknown>) => {
  const defined = handles.flatMap((handle) => {
    const found = lockDescriptionOf(handle)
    return found?.kind === "coordination" && found.tool !== undefined && found.store.key === store.key
      ? [found.tool]
      : []
  })
  return {
    tree,
    tools: memoized((description: CoordinationDescription) => coordinationHandlers({ ...description, defined })),
    /** Needs no right: it reaches only the caller's own session. */
    release: (kind: ClientLocks.RecordKind, id: CallId) => ClientLocks.release(store, kind, id)
  }
}

export type Locks = ReturnType<typeof locksIn>
