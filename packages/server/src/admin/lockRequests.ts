/** Lists who holds locks in a store, and who waits for them, whatever kind of lock it is. */
import * as Effect from "effect/Effect"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import type { LockRequest } from "../protocol/AdminRpcs.ts"

/** The requests of all trees of locks, then those for semaphores and for locks with modes. */
export const lockRequests: Effect.Effect<ReadonlyArray<LockRequest>, StoreError, Store> = Effect.gen(function* () {
  const trees = yield* Effect.forEach(yield* Lock.names(), (tree) =>
    Effect.map(Lock.make(tree).status, (found) =>
      found.map((request) => ({ ...request, tree, path: request.path.map(String) }))
    )
  )
  const others = (yield* Coordination.requests).map(({ kind, mode, name, owner, stamp, state, weight }) => ({
    tree: kind,
    path: [name],
    mode: weight === 1 ? mode : `${weight} × ${mode}`,
    owner,
    state,
    stamp
  }))
  return [...trees.flat(), ...others]
})
