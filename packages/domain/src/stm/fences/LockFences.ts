/**
 * Keeps the list of the locks under which a fiber runs, so that its transactions stop when one is lost. Each entry is a
 * *fence*. It names the lock's cleanup action, which exists as long as the lock is held. A transaction under the lock
 * reads that cell. If the cell is gone, the transaction can't commit.
 *
 * - A transaction in the lock's own `Store` reads the cell before its body runs (`LockCheck.ts`).
 * - Other transactions are checked only if they write (`WriteCheck.ts`): those of another `Store`, and those that are
 *   under the lock without having it in their context (`ambientFences.ts`).
 *
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Engine } from "../engine/Engine.ts"
import type { TxView } from "../kernel/TxView.ts"

/** A held lock, as the transactions under it check it. */
export interface Fence {
  /** `undefined` if a typed client has taken the lock. */
  readonly engine: Engine | undefined
  /** The name of the location of the lock's store. Empty if the store has none. */
  readonly location: string
  readonly actionKey: Key
  /** What is locked, in words. */
  readonly subject: string
  /** The engines and connections that have turned out to use a copy of the lock's store, which has its location. */
  copies?: WeakSet<object>
  /** Whether the lock was released. Work that still runs under it is a bug of the program. */
  readonly isReleased: () => boolean
  /** Whether the lock is known to have been lost before its release. */
  readonly wasLost: () => boolean
  /** Whether the lease has run out unnoticed, as after a pause of the process. */
  readonly mayBeLost: () => boolean
  /** Asks the lock's store whether the lock is still held. */
  readonly confirm: Effect.Effect<boolean, StoreError>
  /** Marks the lock as lost, and interrupts its holder. */
  readonly markLost: () => void
}

/** The locks in stores under which the current fiber runs. Fibers that it forks inherit them. */
export const Fences = Context.Reference<ReadonlyArray<Fence>>("@weft/domain/Fences", { defaultValue: () => none })

const none: ReadonlyArray<Fence> = []

export const fencesIn = Context.get(Fences)

/** Returns those of the current fiber's locks that were taken through one `Store`, for a transaction in it. */
export const fencesOf = (context: Context.Context<never>, engine: Engine): ReadonlyArray<Fence> => {
  const fences = fencesIn(context)
  return fences.length === 0 ? none : ownAmong(fences, engine)
}

const ownAmong = (fences: ReadonlyArray<Fence>, engine: Engine): ReadonlyArray<Fence> =>
  fences.filter((fence) => fence.engine === engine)

/** Whether a `Store` has the data of a lock's store. A copy of that store counts until `addCopy` is called. */
export const sharesData = ({ copies, engine: own, location }: Fence, engine: Engine): boolean =>
  own === engine || (location !== "" && location === engine.backend.location?.().name && copies?.has(engine) !== true)

export const addCopy = (fence: Fence, user: object): void => void (fence.copies ??= new WeakSet()).add(user)

/**
 * Returns the first lock whose cleanup action is gone, if any. Adds the cells that it reads to the read set. This is
 * the step Work in docs/internals/LOCKS.md.
 */
export const firstLost = <F extends Pick<Fence, "actionKey">>(tx: TxView, fences: ReadonlyArray<F>): F | undefined =>
  fences.find(({ actionKey }) => tx.get(actionKey) === undefined)

/** Ends a fiber that has a lock in its context, and has found it gone. */
export const stopAfterLockLoss = (lost: Fence, what: "transaction" | "call"): Effect.Effect<never> => {
  if (lost.isReleased())
    return Effect.die(
      new Error(
        `A ${what} ran under a lock that was already released. Wait for fibers forked under a lock before it is released.`
      )
    )
  lost.markLost()
  // `markLost` makes the guard interrupt the lock's holder. But that interruption reaches neither a finalizer nor a
  // detached fiber, and this fiber may be either. So the fiber interrupts itself.
  return Effect.interrupt
}

/**
 * Stops a write to a store that does not have the lock, if that is lost or may be. No transaction spans two stores, so
 * the lock can still be lost between this check and the commit.
 */
export const stopIfLost = (fence: Fence, what: "transaction" | "call"): Effect.Effect<void, StoreError> =>
  Effect.suspend(() => {
    if (fence.wasLost()) return stopAfterLockLoss(fence, what)
    if (fence.isReleased() || !fence.mayBeLost()) return Effect.void
    return Effect.flatMap(fence.confirm, (isHeld) => (isHeld ? Effect.void : stopAfterLockLoss(fence, what)))
  })
