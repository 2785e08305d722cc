/**
 * The base class of a held lock in a store. Runs work under the lock, and interrupts it when the lock is lost. Clients
 * of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { withoutPromise } from "../../../backend/input/promises.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import {
  type AmbientFence,
  endFence,
  fenceUntilClosed,
  makeAmbient,
  startedUnder
} from "../../../stm/fences/ambientFences.ts"
import { type Fence, Fences } from "../../../stm/fences/LockFences.ts"
import { endRegion } from "../../../stm/interop/asyncContext.ts"
import { asOwnSide } from "../../../stm/interop/ownRaces.ts"
import { followingPromises } from "../../../stm/interop/promises.ts"
import type { SessionEnd } from "../../sessions/SessionEnd.ts"
import { inTimeSlices } from "../../sessions/TimeSlices.ts"
import { addHolderSession } from "../../../stm/client/cutOff.ts"
import { lockOutside, refuseInTransaction } from "../../../stm/context/onlyOutside.ts"
import * as Lock from "../LockTree.ts"
import type { Restore } from "./heldLocks.ts"
import { lost, notHeld, subjectOf } from "./lockErrors.ts"

/** `R` is what the release needs. */
export abstract class Guard<R> implements Fence {
  /** Name of the lock in messages, such as `lock tree "desk"`. */
  readonly label: string
  abstract readonly session: Pick<SessionEnd, "isLost" | "whenLost">
  abstract readonly engine: Fence["engine"]
  abstract readonly location: string
  abstract readonly actionKey: Key
  abstract readonly confirm: Effect.Effect<boolean, StoreError>
  /** Set if a scope holds the lock. */
  private ofScope: AmbientFence | undefined = undefined
  protected released = false
  private isGone = false
  /** Callbacks of the work that runs under the lock, called when it is lost. */
  private lostListeners: Set<() => void> | undefined = undefined

  constructor(label: string) {
    this.label = label
  }

  /** Releases the lock. Never fails. */
  abstract get release(): Effect.Effect<void, never, R>

  /** Releases the lock at the end of `run`. A subclass may return before the store has responded. */
  protected get releaseAfterWork(): Effect.Effect<void, never, R> {
    return this.release
  }

  abstract mayBeLost(): boolean

  /** For a lock on paths, the keys of the paths that it holds. Error messages name them. */
  protected get heldNodes(): ReadonlyArray<Key> | undefined {
    return undefined
  }

  get subject(): string {
    return subjectOf(this.label, this.heldNodes)
  }

  /** Fences the current fiber until its scope closes, also outside of `guard`. */
  fenceScope(): Effect.Effect<void, never, Scope.Scope> {
    return fenceUntilClosed((this.ofScope = makeAmbient(this)))
  }

  failAsLost(): Effect.Effect<never, Lock.LockError> {
    // The program knows of the loss now, so what it writes outside of `guard` is its reaction to it.
    if (this.ofScope !== undefined) endRegion(this.ofScope)
    return Effect.fail(lost(this.label, this.heldNodes))
  }

  isReleased(): boolean {
    return this.released
  }

  isHeld(): boolean {
    return !this.released && !this.isLost
  }

  wasLost(): boolean {
    // After the release, the session may have closed for lack of use.
    return this.released ? this.isGone : this.isLost
  }

  protected get isLost(): boolean {
    return this.isGone || this.session.isLost()
  }

  markLost(): void {
    this.isGone = true
    for (const onLost of this.lostListeners ?? []) onLost()
  }

  /** Calls `onLost` when the lock is lost, or immediately if it already is. The returned function unsubscribes. */
  private whenLost(onLost: () => void): () => void {
    if (this.isGone) onLost()
    const listeners = (this.lostListeners ??= new Set())
    listeners.add(onLost)
    const unsubscribe = this.session.whenLost(onLost)
    return () => {
      listeners.delete(onLost)
      unsubscribe()
    }
  }

  /** Runs the work under the lock, then releases it. The work is interrupted if the lock is lost. */
  run<A, E, R2>(self: Effect.Effect<A, E, R2>, restore: Restore): Effect.Effect<A, E | Lock.LockError, R2 | R> {
    return Effect.onExitPrimitive(restore(this.guard(self)), () => this.releaseAfterWork)
  }

  /** Runs the work under the lock, in a fiber of its own that is interrupted if the lock is lost. */
  guard<A, E, R2>(self: Effect.Effect<A, E, R2>): Effect.Effect<A, E | Lock.LockError, R2> {
    return Effect.withFiber((fiber): Effect.Effect<A, E | Lock.LockError, R2> => {
      // A commit checks only the locks under which its transaction has begun. A guard that begins inside a transaction
      // would protect nothing, so it is refused, unless this lock already guards the fiber.
      const isFenced = fiber.getRef(Lock.Holding).includes(this)
      const refused = isFenced ? undefined : refuseInTransaction(fiber, "The guard of a lock", lockOutside)
      if (refused !== undefined) return refused
      if (this.released) return Effect.fail(notHeld(this.label))
      let isInterrupted = false
      const ambient = makeAmbient(this)
      const inside = Effect.withFiber((child) => {
        const unsubscribe = this.whenLost(() => {
          isInterrupted = this.isGone = true
          child.interruptUnsafe()
        })
        child.addObserver((exit) => {
          unsubscribe()
          endFence(ambient, exit)
        })
        // The fiber ends with the work, so its context need not be restored.
        const fenced = addHolderSession(
          Context.add(followingPromises(child.context, child), Fences, [...child.getRef(Fences), this]),
          this.session
        )
        child.setContext(Context.add(fenced, Lock.Holding, [...child.getRef(Lock.Holding), this]))
        return inTimeSlices(withoutPromise("lock", self))
      })
      // `raceAllFirst` with a single effect only serves to run the work in a child fiber. Interrupting this fiber then
      // interrupts the child, and waits for it.
      return Effect.matchCauseEffect(Effect.raceAllFirst(startedUnder(ambient, asOwnSide(inside))), {
        onSuccess: (value): Effect.Effect<A, E | Lock.LockError> =>
          isInterrupted ? this.failAsLost() : Effect.succeed(value),
        // A transaction of the work may find that the lock is gone before `whenLost` is called. It then ends with an
        // interruption, which is reported as a lost lock, too.
        onFailure: (cause): Effect.Effect<A, E | Lock.LockError> =>
          isInterrupted || (this.isLost && Cause.hasInterruptsOnly(cause)) ? this.failAsLost() : Effect.failCause(cause)
      })
    })
  }
}
