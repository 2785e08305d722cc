/**
 * The base class of all locks that this process holds in a store. Transactions under a lock read its cleanup action, so
 * they can't commit once that is gone. Work under the lock is interrupted when it is lost.
 */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import { locationOf } from "../../../backend/identity/identityCells.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Version } from "../../../core/commits/Version.ts"
import type { Key } from "../../../core/keys/Key.ts"
import type { TicketsAhead } from "../../../core/locks/TicketsAhead.ts"
import * as ClientRequests from "../../sessions/ClientRequests.ts"
import { beginEventually, outsideLocks, releaseInBackground } from "../../../stm/run/eventually.ts"
import type * as Sessions from "../../sessions/Sessions.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { OperationEffect } from "../../../stm/kernel/OperationSpec.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { runAlone } from "../../../stm/run/runTransaction.ts"
import { versioned } from "../../../stm/operations/withVersion.ts"
import { retryUntil } from "../../../stm/waiting/retryUntil.ts"
import { Holding, type LockError } from "../LockTree.ts"
import { Guard } from "./Guard.ts"
import type { Restore } from "./heldLocks.ts"
import type { Queued } from "./requestUnderSession.ts"
import { withinQuota } from "./WaiterQuota.ts"

export interface HeldRequestOptions<Id> {
  /** Name of the lock in messages, such as `lock tree "desk"`. */
  readonly label: string
  readonly store: StoreKey<Id>
  readonly engine: Engine
  readonly session: Sessions.Session
  readonly stamp: Key
  readonly owner: string
}

type Failure = LockError | StoreError

/** Reads a request's cleanup action and the tickets ahead of it. Returns `undefined` if the action is gone. */
export type ReadAhead = (tx: TxView) => TicketsAhead | undefined

/** Whether the store is in memory or in a file, so that a call of it costs no round trip. */
export const hasNoRoundTrips = (engine: Engine): boolean =>
  engine.sync !== undefined || engine.backend.capabilities.reach === "host"

/**
 * Waits until a queued release is on the network. That takes two iterations of the event loop. In the first, the engine
 * passes its queued commits to the store's driver. In the second, the driver writes them.
 */
const untilSent = ({ groupCommit }: Engine): Effect.Effect<void> =>
  groupCommit!.hasUnsent ? Effect.andThen(Effect.yieldNow, Effect.yieldNow) : Effect.yieldNow

export abstract class HeldRequest<Id> extends Guard<Id> {
  readonly engine: Engine
  readonly store: StoreKey<Id>
  readonly session: Sessions.Session
  readonly stamp: Key
  readonly actionKey: Key
  readonly owner: string
  token = -1

  constructor(held: HeldRequestOptions<Id>, actionPrefix: Key) {
    super(held.label)
    this.engine = held.engine
    this.store = held.store
    this.session = held.session
    this.stamp = held.stamp
    this.owner = held.owner
    this.actionKey = actionPrefix + held.stamp
  }

  /**
   * Sets the fencing token for a grant at `version`. Returns false if the store has begun a new epoch between the start
   * of the session and the grant. The lock is lost then.
   */
  recordGrant(version: Version): boolean {
    const token = this.session.tokenAt(version)
    this.token = token ?? this.token
    return token !== undefined
  }

  get location(): string {
    return locationOf(this.engine.backend).name
  }

  mayBeLost(): boolean {
    return this.session.mayHaveExpired()
  }

  get confirm(): Effect.Effect<boolean, StoreError> {
    const read = this.engine.backend.read({ keys: [this.actionKey], ranges: [] })
    return Effect.map(read, ({ cells }) => cells[0] !== undefined && this.isHeld())
  }

  /**
   * Waits until the request is granted. `queue` is the key prefix of its queue, in which at most `maxWaiters` may wait.
   * A caller that knows the request to be far back in the queue passes `untilNear`. That effect ends when the request
   * is near the front, and until then the request reads nothing from the queue.
   */
  protected waitInQueue(
    queue: Key,
    maxWaiters: number,
    read: ReadAhead,
    untilNear?: Effect.Effect<void>
  ): Effect.Effect<void, Failure, Id> {
    const { label, store } = this
    return withinQuota({ label, prefix: queue, store, max: maxWaiters }, this, ({ admit, tryAdmit }) => {
      // The first check waits only if the request can be counted towards `maxWaiters` without a commit. Otherwise it
      // returns false, and `wait` first reserves capacity and then checks again.
      const checkGrant = this.checkGrant(read, tryAdmit)
      const wait = admit.pipe(Effect.andThen(untilNear ?? Effect.void), Effect.andThen(checkGrant), Effect.asVoid)
      return untilNear === undefined
        ? Effect.flatMap(checkGrant, (isGranted) => (isGranted ? Effect.void : wait))
        : wait
    })
  }

  /**
   * Returns whether the request is granted. If it is not, and `mayWait` returns true, this waits for the grant.
   * Meanwhile it tracks in memory which tickets ahead of it commits have removed (`TicketsAhead.ts`). The fencing token
   * is computed from the version of the read that shows the grant, or of the commit that has removed the last obstacle.
   *
   * A grant lasts as long as its session. So the store need not confirm a grant, even if this process has seen it in an
   * outdated cache, or in the notification of an old commit. The exception is a process that was paused beyond its
   * lease. Such a process asks the store, because another process may hold the lock by now.
   */
  protected checkGrant(read: ReadAhead, mayWait = (): boolean => false): Effect.Effect<boolean, Failure, Id> {
    let grantedAt: Version | undefined
    const checkGrant = (tx: TxView): "granted" | "waits" | "gone" => {
      if (this.session.mayHaveExpired()) grantedAt = undefined
      if (grantedAt !== undefined) return "granted"
      const ahead = read(tx)
      if (ahead === undefined) return "gone"
      if (ahead.isGranted) return "granted"
      if (!mayWait()) return "waits"
      return retryUntil(tx, (version, keys) => {
        const requestState = ahead.strikeOff(keys)
        if (requestState === "granted") grantedAt = version
        return requestState !== "waits"
      })
    }
    const checked = versioned(this.store, `${this.label}.look`, checkGrant, {
      isFinal: (state) => state !== "gone" && !this.session.mayHaveExpired(),
      knownVersion: () => grantedAt
    })
    return Effect.flatMap(checked, ({ value, version }) => {
      if (value === "waits") return Effect.succeed(false)
      return value === "granted" && this.recordGrant(version) ? Effect.succeed(true) : this.failAsLost()
    })
  }

  /** Checks once whether the request is granted. */
  abstract get isGranted(): Effect.Effect<boolean, Failure, Id>

  /** A server that only reports a grant to its client has no work to fence or to interrupt, and releases nothing. */
  override run<A, E, R>(self: Effect.Effect<A, E, R>, restore: Restore): Effect.Effect<A, E | LockError, R | Id> {
    return Effect.withFiber((fiber): Effect.Effect<A, E | LockError, R | Id> => {
      if (fiber.getRef(ClientRequests.Current)?.isOnlyGrant !== true) return super.run(self, restore)
      return this.isLost ? this.failAsLost() : Effect.provideService(self, Holding, [this])
    })
  }

  /** Deletes the cleanup action and its tickets. */
  protected abstract deleteCells(tx: TxView): void

  private get deletion(): Effect.Effect<void, StoreError, Id> {
    return Operation.makeRelaxed(this.store, `${this.label}.release`, (tx) => this.deleteCells(tx))
  }

  /**
   * Releases the lock. Never fails: if the store doesn't respond, the release is retried in the background until the
   * session ends. A lock that a server has taken for a client stays until the client releases it.
   */
  get release(): Effect.Effect<void, never, Id> {
    return Effect.withFiber((fiber) => {
      this.released = true
      if (fiber.getRef(ClientRequests.Current) !== undefined) return Effect.void
      return releaseInBackground(this.store, this.deletion)
    })
  }

  /**
   * Over a network, the caller does not wait for the response to the release, because it could do nothing with it. It
   * waits only until the release is queued, so that its own later transactions see the lock as free. Then it lets the
   * event loop send the release, because the caller may compute for a long time next.
   */
  protected override get releaseAfterWork(): Effect.Effect<void, never, Id> {
    const { engine, store } = this
    return Effect.contextWith((context: Context.Context<Id>) => {
      const isForClient = Context.get(context, ClientRequests.Current) !== undefined
      if (isForClient || hasNoRoundTrips(engine)) return this.release
      this.released = true
      const queued = Deferred.makeUnsafe<void>()
      const onQueued = () => void Deferred.doneUnsafe(queued, Effect.void)
      // The cast is right, because `makeRelaxed` makes an operation.
      const deletion = this.deletion as OperationEffect<void>
      const release = Effect.withFiber((fiber) => runAlone(deletion, engine, fiber, { onQueued }))
      const storeOnly = () => Context.make(store, Context.getUnsafe(context, store))
      const work = { transaction: outsideLocks(release), ofRetries: storeOnly, kind: "release" } as const
      const wait = beginEventually(engine, work, context, queued)
      return Effect.flatMapEager(wait, () => untilSent(engine))
    })
  }
}

/**
 * Turns the result of `enqueue` into a held lock, for a request that does not wait. `held` is `undefined` if the lock
 * is taken. The whole result is `undefined` if the session has ended.
 *
 * A client of a server may have sent the request twice. The first copy is then in the queue already, and the store is
 * asked whether that one is granted.
 */
export const heldIfGranted = <Id, H extends HeldRequest<Id>>(
  queued: Queued | "taken" | undefined,
  toHeld: (stamp: Key) => H & HeldRequest<Id>
): Effect.Effect<{ readonly held: H | undefined } | undefined, LockError | StoreError, Id> => {
  if (typeof queued !== "object") return Effect.succeed(queued && { held: undefined })
  const held = toHeld(queued.stamp)
  if (!queued.isGranted) return Effect.map(held.isGranted, (isGranted) => ({ held: isGranted ? held : undefined }))
  held.recordGrant(queued.version)
  return Effect.succeed({ held })
}
