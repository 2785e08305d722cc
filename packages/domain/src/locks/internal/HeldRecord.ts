/**
 * The base class of all locks that this process holds in a store. A held lock has a record in the store, under this
 * process's session. Transactions under the lock read the record, so they can't commit once it is gone. Work under the
 * lock is interrupted when it is lost.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Key } from "../../core/keys/Key.ts"
import type { Version } from "../../core/commits/Version.ts"
import * as Lock from "../LockTree.ts"
import type * as Sessions from "../../sessions/Sessions.ts"
import type { Engine } from "../../transaction/engine/Engine.ts"
import { releaseInBackground } from "../../transaction/run/eventually.ts"
import { type Fence, Fences } from "../../transaction/run/LockFences.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { Restore } from "./heldLocks.ts"
import { lost, notHeld } from "./lockErrors.ts"
import type { StoreKey } from "../../transaction/engine/StoreKey.ts"

export interface HeldRecordOptions<Id> {
  /** Name of the lock in messages, such as `lock tree "desk"`. */
  readonly label: string
  readonly store: StoreKey<Id>
  readonly engine: Engine
  readonly session: Sessions.Session
  readonly stamp: Key
  readonly owner: string
}

export abstract class HeldRecord<Id> implements Fence {
  readonly label: string
  readonly engine: Engine
  readonly store: StoreKey<Id>
  readonly session: Sessions.Session
  readonly stamp: Key
  readonly recordKey: Key
  readonly owner: string
  token = -1
  private released = false
  private isGone = false
  /** Callbacks of the work that runs under the lock, called when it is lost. */
  private lostListeners: Set<() => void> | undefined = undefined

  constructor(held: HeldRecordOptions<Id>, recordPrefix: Key) {
    this.label = held.label
    this.engine = held.engine
    this.store = held.store
    this.session = held.session
    this.stamp = held.stamp
    this.owner = held.owner
    this.recordKey = recordPrefix + held.stamp
  }

  /** Takes the fencing token of a grant. Returns false if the store began a new epoch before it, so the lock is lost. */
  recordGrant(version: Version): boolean {
    const token = this.session.tokenAt(version)
    this.token = token ?? this.token
    return token !== undefined
  }

  isReleased(): boolean {
    return this.released
  }

  isHeld(): boolean {
    return !this.released && !this.isLost
  }

  private get isLost(): boolean {
    return this.isGone || this.session.isLost()
  }

  markLost(): void {
    this.isGone = true
    for (const onLost of this.lostListeners ?? []) onLost()
  }

  /** Calls `onLost` when the lock is lost, or at once if it already is. The returned function unsubscribes. */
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

  /** Deletes the record and its tickets. */
  protected abstract deleteRecord(tx: TxView): void

  /**
   * Releases the lock. Never fails: if the store doesn't answer, the release is retried in the background until the
   * session ends.
   */
  get release(): Effect.Effect<void, never, Id> {
    return Effect.suspend(() => {
      this.released = true
      const deleted = Operation.makeRelaxed(this.store, `${this.label}.release`, (tx) => this.deleteRecord(tx))
      return releaseInBackground(this.store, deleted)
    })
  }

  /** Runs the work under the lock, then releases it. The work is interrupted if the lock is lost. */
  run<A, E, R>(self: Effect.Effect<A, E, R>, restore: Restore): Effect.Effect<A, E | Lock.LockError, R | Id> {
    return Effect.onExit(restore(this.guard(self)), () => this.release)
  }

  /** Runs the work under the lock, in a fiber of its own that is interrupted if the lock is lost. */
  guard<A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E | Lock.LockError, R> {
    return Effect.suspend((): Effect.Effect<A, E | Lock.LockError, R> => {
      if (this.released) return Effect.fail(notHeld(this.label))
      let isInterrupted = false
      const inside = Effect.withFiber((child) => {
        child.addObserver(
          this.whenLost(() => {
            isInterrupted = true
            child.interruptUnsafe()
          })
        )
        return Effect.updateContext(self, (context: Context.Context<R>) =>
          context.pipe(
            Context.add(Fences, [...Context.get(context, Fences), this]),
            Context.add(Lock.Holding, [...Context.get(context, Lock.Holding), this])
          )
        )
      })
      // A race with one participant: interrupting this fiber interrupts the child and waits for it.
      return Effect.matchCauseEffect(Effect.raceAllFirst([inside]), {
        onSuccess: (value): Effect.Effect<A, E | Lock.LockError> =>
          isInterrupted ? Effect.fail(lost(this.label)) : Effect.succeed(value),
        // A transaction that finds the lock gone ends with an interruption.
        onFailure: (cause): Effect.Effect<A, E | Lock.LockError> =>
          isInterrupted || (this.isLost && Cause.hasInterruptsOnly(cause))
            ? Effect.fail(lost(this.label))
            : Effect.failCause(cause)
      })
    })
  }
}
