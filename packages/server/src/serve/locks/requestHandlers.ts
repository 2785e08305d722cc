/**
 * Takes a lock on behalf of a client, under the client's session. The handlers of lock trees and of coordination
 * primitives use this.
 */
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import type { StoreKey } from "@weft/domain/unstable"
import { ClientLocks } from "@weft/domain/internal"
import type * as Lock from "@weft/domain/Lock"
import type { Grant, LockRequest } from "../../collections/locks/fields.ts"
import type { RequestEffect } from "../../collections/locks/handlerTypes.ts"

/** Takes a lock for a client. `tree` is the name of its tree, if it is in one. */
export const grantOf = (
  store: StoreKey<any>,
  tree: string | undefined,
  request: LockRequest,
  lock: Lock.AnyLock<any>
): RequestEffect<Option.Option<Grant>> =>
  ClientLocks.request(
    store,
    tree,
    { id: request.id, holding: request.holding, isOnlyGrant: true },
    request.ifFree ? lock.withLockIfFree(ClientLocks.grant) : Effect.asSome(lock.withLock(ClientLocks.grant))
  )
