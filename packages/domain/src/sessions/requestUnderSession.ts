/**
 * Makes a request that waits in a queue of the store, for example for a lock. It belongs to this process's session. If
 * the caller fails, times out or is interrupted, the request is removed from the queue.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type { Key } from "../core/keys/Key.ts"
import { LockError } from "../locks/LockTree.ts"
import * as Sessions from "./Sessions.ts"
import type { StoreError } from "../backend/StoreError.ts"
import type { Engine } from "../transaction/engine/Engine.ts"
import { releaseInBackground, outsideLocks } from "../transaction/run/eventually.ts"
import * as Operation from "../transaction/run/Operation.ts"
import type { Restore } from "../locks/internal/heldLocks.ts"
import type { StoreKey, StoreShape } from "../transaction/engine/StoreKey.ts"
import type { TxView } from "../transaction/run/TxView.ts"

/** The process that makes a request. */
export interface Requester {
  readonly engine: Engine
  readonly session: Sessions.Session
  /** Identifies the request until its stamp is known. */
  readonly nonce: string
  /** Stamp of the request, once known. Without it, the request must be searched by its nonce. */
  stamp: Key | undefined
}

/** Names a caller that gives no name itself, for people who look at locks. */
export const ownerOf = ({ id }: Sessions.Session, fiber: Fiber.Fiber<unknown, unknown>): string =>
  `${Context.get(fiber.context, Sessions.Owner) ?? id.slice(0, 6)} fiber ${fiber.id}`

/** Counter for nonces, unique within a session. Digits keep the records short and in ASCII. */
let nonces = 0

/**
 * Runs `makeRequest` under the shared session. If it doesn't succeed, `cancelRequest` removes the request, in the
 * background if necessary. `makeRequest` returns `undefined` if the session has ended. Then it runs again under a new
 * session. So does a request that loses its position to a new epoch while it waits. Call this in an uninterruptible region. `restore` is that of its `Effect.uninterruptibleMask`.
 */
export const requestUnderSession = <A, E, Id>(
  store: StoreKey<Id>,
  label: string,
  restore: Restore,
  makeRequest: (requester: Requester) => Effect.Effect<A | undefined, E, Id>,
  cancelRequest: (tx: TxView, requester: Requester) => void
): Effect.Effect<A, E | StoreError, Id> =>
  Effect.flatMap(store, ({ engine }: StoreShape) =>
    Effect.flatMap(restore(Sessions.current(store)), (session) => {
      const requester: Requester = { engine, session, nonce: `${nonces++}`, stamp: undefined }
      const undo = (exit: Exit.Exit<unknown, unknown>) =>
        releaseInBackground(
          store,
          Operation.make(store, `${label}.takeBack`, (tx) => cancelRequest(tx, requester)),
          exit
        )
      const attempt = restore(outsideLocks(makeRequest(requester)))
      const isLostInEpoch = (error: E) =>
        session.isOutdated() && error instanceof LockError && error.reason._tag === "LockLost"
      return Effect.flatMap(
        Effect.onExit(attempt, (exit) => (exit._tag === "Success" ? Effect.void : undo(exit))).pipe(
          Effect.catchIf(isLostInEpoch, () => Effect.undefined)
        ),
        (found): Effect.Effect<A, E | StoreError, Id> =>
          found === undefined
            ? Effect.andThen(
                Sessions.renew(store, session),
                requestUnderSession(store, label, restore, makeRequest, cancelRequest)
              )
            : Effect.succeed(found)
      )
    })
  )
