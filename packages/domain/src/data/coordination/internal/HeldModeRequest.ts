/**
 * A request for a semaphore or for a lock with custom modes, which this process holds in a store, or waits for.
 * `StoreModeLock.ts` queues the request and then makes this object, which waits for the grant and releases it.
 *
 * The *nonce* is a name that the process gives the request, by which it finds the cleanup action if the stamp is
 * unknown.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { modesActionPrefix } from "../../../core/locks/CoordinationCells.ts"
import { versionOf } from "../../../core/locks/LockCells.ts"
import { type Demand, outgrowsFirstRead } from "../../../core/locks/TicketsAhead.ts"
import { typeId } from "../../../core/typeId.ts"
import { HeldRequest, type HeldRequestOptions, type ReadAhead } from "../../locks/internal/HeldRequest.ts"
import * as lockErrors from "../../locks/internal/lockErrors.ts"
import { withinQuota } from "../../locks/internal/WaiterQuota.ts"
import type { LockError } from "../../locks/LockTree.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { assume } from "../../../stm/reads/guesses.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { versioned } from "../../../stm/operations/withVersion.ts"
import { amongLocalWaiters } from "../../locks/internal/localWaiters.ts"
import { OnWait } from "../../../stm/waiting/OnWait.ts"
import { FollowedPermits } from "./FollowedPermits.ts"
import * as modeOps from "./modeOps.ts"

type Failure = LockError | StoreError

interface Options<Id> extends HeldRequestOptions<Id> {
  readonly queue: modeOps.LockQueue
  readonly nonce: string
}

export abstract class HeldModeRequest<Id> extends HeldRequest<Id> {
  static readonly is = typeId(this, "HeldModeRequest")
  readonly queue: modeOps.LockQueue
  private readonly nonce: string

  constructor(held: Options<Id>) {
    super(held, modesActionPrefix(held.session.id))
    this.queue = held.queue
    this.nonce = held.nonce
  }

  /** See `heldLocks.ts`. */
  tags(): ReadonlyArray<string> {
    return [this.queue.prefix]
  }

  /** Waits until the request is granted. Waiters count towards `maxWaiters`. */
  abstract awaitGrant(maxWaiters: number): Effect.Effect<void, Failure, Id>

  protected deleteCells(tx: TxView): void {
    const { nonce, queue, actionKey, stamp } = this
    // The cleanup action is still as the request wrote it, because no commit rewrites it. So the release assumes that
    // value instead of reading it, and the commit checks the assumption.
    if (!this.isLost) assume(tx, actionKey, { value: modeOps.actionValue(queue, nonce), version: versionOf(stamp) })
    modeOps.release(tx, actionKey)
  }

  /** Fails if this wait would never end. */
  failIfNeverGranted(): Effect.Effect<void, Failure, Id> {
    const { queue, owner, stamp, store, label } = this
    return Effect.flatMap(
      Operation.make(store, `${label}.cycle`, (tx) => modeOps.whyNeverGranted(tx, queue, stamp)),
      (why) => {
        if (why === undefined) return Effect.void
        return Effect.fail(why === "deadlock" ? lockErrors.nestedDeadlock(label, owner) : lockErrors.alreadyHeld(label))
      }
    )
  }
}

/**
 * A request for a semaphore. As with a lock on paths, it is granted once enough earlier requests are gone, which needs
 * no commit.
 */
export class HeldPermits<Id> extends HeldModeRequest<Id> {
  private readonly demand: Demand
  /** Whether the requests of this process alone make the queue long. */
  private isInCrowd = false
  /** Called after each read of the queue, with whether no other request is ahead. */
  private readonly onCheck: (isAlone: boolean) => void

  constructor(held: Options<Id>, demand: Demand, onCheck: (isAlone: boolean) => void) {
    super(held)
    this.demand = demand
    this.onCheck = onCheck
  }

  awaitGrant(maxWaiters: number): Effect.Effect<void, Failure, Id> {
    const { demand, engine, queue, stamp } = this
    return amongLocalWaiters({ engine, queue: queue.prefix, stamp, demand }, (untilNear, count) => {
      this.isInCrowd = outgrowsFirstRead(demand, count - 1)
      return this.waitInQueue(queue.prefix, maxWaiters, (tx) => this.readAhead(tx), untilNear)
    })
  }

  get isGranted(): Effect.Effect<boolean, Failure, Id> {
    return this.checkGrant((tx) => this.readAhead(tx))
  }

  /** If the nearest tickets don't decide the grant, the semaphore has many holders, and `FollowedPermits` decides. */
  protected override checkGrant(
    readAll: ReadAhead,
    mayWait = (): boolean => false
  ): Effect.Effect<boolean, Failure, Id> {
    const inLongQueue = () => this.checkInLongQueue(false, mayWait, () => super.checkGrant(readAll, mayWait))
    return Effect.suspend(() => {
      if (this.isInCrowd || FollowedPermits.has(this.engine, this.queue.prefix)) return inLongQueue()
      let isLong = false
      const readNearest = (tx: TxView) => {
        const ahead = this.readAhead(tx, true)
        isLong = ahead?.nextLimit !== undefined
        return ahead
      }
      const checked = super.checkGrant(readNearest, () => !isLong && mayWait())
      return Effect.flatMap(checked, (isGranted) => (isLong ? inLongQueue() : Effect.succeed(isGranted)))
    })
  }

  private checkInLongQueue(
    waits: boolean,
    mayWait: () => boolean,
    checkAlone: () => Effect.Effect<boolean, Failure, Id>
  ): Effect.Effect<boolean, Failure, Id> {
    const { engine, queue, session, stamp } = this
    return Effect.flatMap(FollowedPermits.of(engine, queue.prefix).check(stamp, session, waits), (verdict) => {
      if (verdict !== "waits") {
        const isGranted = verdict !== "unknown" && !session.mayHaveExpired() && this.recordGrant(verdict)
        return isGranted ? Effect.succeed(true) : checkAlone()
      }
      if (!mayWait()) return Effect.succeed(false)
      return Effect.withFiber((fiber) => {
        fiber.getRef(OnWait)?.()
        return this.checkInLongQueue(true, mayWait, checkAlone)
      })
    })
  }

  private readAhead(tx: TxView, onlyNearest = false) {
    const ahead = modeOps.ticketsAhead(tx, this.queue.prefix, this.actionKey, this.demand, onlyNearest)
    this.onCheck(ahead?.tickets.size === 0)
    return ahead
  }
}

/**
 * A request for a lock with custom modes. Its grant is stored by a commit of its own. It can't be derived from the
 * queue, as that of a semaphore is, because a mode may depend on another holder. Take the rule "pupils may enter while
 * a teacher is here": the pupils must keep their grant after the teacher has left.
 *
 * The granting commit also grants the next compatible requests. Each waiter watches the request before it, and the
 * first waiter watches the holders. So a release wakes at most two waiters.
 */
export class HeldCustomMode<Id> extends HeldModeRequest<Id> {
  private readonly grantsFollowers: boolean

  constructor(held: Options<Id>, grantsFollowers: boolean) {
    super(held)
    this.grantsFollowers = grantsFollowers
  }

  /** Waits until a commit grants the request. The fencing token is computed from the version of that commit. */
  awaitGrant(maxWaiters: number): Effect.Effect<void, Failure, Id> {
    return Effect.flatMap(this.tryGrant(false), (found) => {
      if (found === "granted") return Effect.void
      const { queue, store, label } = this
      return withinQuota({ label, prefix: queue.prefix, store, max: maxWaiters }, this, ({ admit }) =>
        Effect.andThen(admit, this.waitBehind(found))
      )
    })
  }

  get isGranted(): Effect.Effect<boolean, Failure, Id> {
    return Effect.map(this.tryGrant(false), (found) => found === "granted")
  }

  /**
   * Grants the request if it is next. Otherwise returns the request before it, or "wait". With `waits` it doesn't
   * return "wait" but waits for the holders to change.
   */
  private tryGrant(waits: boolean): Effect.Effect<"granted" | "wait" | { readonly behind: Key }, Failure, Id> {
    const { queue, actionKey, store, label } = this
    const tryOnce = versioned(store, `${label}.grant`, (tx) => {
      const found = modeOps.grant(tx, queue, actionKey, this.grantsFollowers)
      if (found === "wait" && waits) throw retry
      return found
    })
    return Effect.flatMap(tryOnce, ({ value, version }) => {
      const isLost = value === "gone" || (value === "granted" && !this.recordGrant(version))
      if (isLost) return Effect.fail(lockErrors.lost(label))
      return Effect.succeed(value)
    })
  }

  private waitBehind(found: "wait" | { readonly behind: Key }): Effect.Effect<void, Failure, Id> {
    const { queue, actionKey, store, label } = this
    const next = Effect.flatMap(this.tryGrant(true), (result) =>
      result === "granted" ? Effect.void : this.waitBehind(result)
    )
    if (found === "wait") return next
    const waitUntilGone = Operation.make(store, `${label}.wait`, (tx) => {
      if (tx.get(actionKey) !== undefined && modeOps.waits(tx, queue, found.behind)) throw retry
    })
    return Effect.andThen(waitUntilGone, next)
  }
}
