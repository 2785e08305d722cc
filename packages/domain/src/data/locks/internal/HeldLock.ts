/**
 * A lock on paths that this process holds in a store, or waits for. `StoreLock.ts` queues the request and then makes
 * this object, which waits for the grant, extends or reduces the lock, and releases it. Names in brackets are steps
 * of the protocol in docs/internals/LOCKS.md.
 *
 * The *nodes* of a request are its paths and all their ancestors. It has a ticket at each node, in a *mode* such as
 * shared or exclusive. An upgrade first queues a second request for the stronger modes, its *reservation*, and then
 * merges that into the lock.
 */
import * as Effect from "effect/Effect"
import { withOutageRetries } from "../../../backend/Outages.ts"
import type * as StoreError from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import * as Cells from "../../../core/locks/LockCells.ts"
import * as Rules from "../../../core/locks/LockRules.ts"
import type { NodeMode } from "../../../core/locks/LockRules.ts"
import { exclusive, TicketsAhead } from "../../../core/locks/TicketsAhead.ts"
import { cleanupValue, type Unlock } from "../../../core/sessions/SessionCells.ts"
import { typeId } from "../../../core/typeId.ts"
import * as ClientRequests from "../../sessions/ClientRequests.ts"
import { releaseInBackground, outsideLocks } from "../../../stm/run/eventually.ts"
import type * as Sessions from "../../sessions/Sessions.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { assume } from "../../../stm/reads/guesses.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { versioned } from "../../../stm/operations/withVersion.ts"
import type * as Lock from "../LockTree.ts"
import { type Caller, heldLocksOf, heldLocksWith, holdsMany } from "./heldLocks.ts"
import { HeldRequest } from "./HeldRequest.ts"
import type { LocalWaiter } from "./localWaiters.ts"
import { cycleThrough } from "./lockCycles.ts"
import { alreadyHeld, deadlock, namedNodes, notCovered } from "./lockErrors.ts"
import * as lockOps from "./lockOps.ts"
import { enqueue, type Requester } from "./requestUnderSession.ts"

/** The tree and store that a request belongs to. */
export interface LockTarget<Id> {
  readonly tree: string
  readonly prefix: Key
  readonly store: StoreKey<Id>
  readonly engine: Engine
}

const noneAhead = /* @__PURE__ */ TicketsAhead.of(exclusive, [], 1)

export class HeldLock<Id> extends HeldRequest<Id> {
  static readonly is = typeId(this, "HeldLock")
  readonly target: LockTarget<Id>
  onNewTags: (() => void) | undefined = undefined
  private ownNodes: ReadonlyArray<NodeMode>
  /** The cleanup action as the request has written it. */
  private readonly requested: Unlock
  /** The name of the latest upgrade, which is unique in the session. */
  private latestUpgrade = ""
  /**
   * This request's position among the write requests of its session, if they wait for each other in memory
   * (`localWaiters.ts`).
   */
  private readonly localWaiter: LocalWaiter | undefined

  constructor(
    target: LockTarget<Id>,
    session: Sessions.Session,
    stamp: Key,
    cleanup: Unlock,
    localWaiter?: LocalWaiter
  ) {
    const label = `lock tree "${target.tree}"`
    super(
      { label, store: target.store, engine: target.engine, session, stamp, owner: cleanup.owner },
      Cells.actionPrefix(session.id)
    )
    this.target = target
    this.requested = cleanup
    this.ownNodes = cleanup.nodes
    this.localWaiter = localWaiter
  }

  get nodes(): ReadonlyArray<NodeMode> {
    return this.ownNodes
  }

  private set nodes(nodes: ReadonlyArray<NodeMode>) {
    this.ownNodes = nodes
    this.onNewTags?.()
  }

  /** See `heldLocks.ts`. */
  tags(): ReadonlyArray<string> {
    return Cells.ticketPrefixesOf(this.target.prefix, this.nodes)
  }

  protected override get heldNodes(): ReadonlyArray<Key> {
    return namedNodes(this.nodes)
  }

  /** [Check] Waits until no earlier request conflicts with this request. Waiters count towards `maxWaiters`. */
  awaitGrant(maxWaiters: number): Effect.Effect<void, Lock.LockError | StoreError.StoreError, Id> {
    const { prefix } = this.target
    const untilNear = this.localWaiter?.untilNear(this.session)
    let isProbablyNext = untilNear !== undefined
    const read = (tx: TxView) => {
      if (!isProbablyNext) return this.readAhead(tx)
      this.engine.workBudget.spendWakeUp()
      if (lockOps.isSurelyGranted(tx, this.actionKey, prefix, this.nodes)) return noneAhead
      // The request must wait. If the ranges of `isSurelyGranted` stayed in the read set, each later request would wake
      // it. So it starts over, and reads only the tickets ahead.
      isProbablyNext = false
      return tx.startOver()
    }
    return this.waitInQueue(prefix, maxWaiters, read, untilNear)
  }

  override get release(): Effect.Effect<void, never, Id> {
    return this.thenWakeNext(super.release)
  }

  override markLost(): void {
    this.localWaiter?.leave()
    super.markLost()
  }

  /**
   * Wakes the session's next writer after a commit that gives up tickets. It does so even if the commit fails, because
   * that commit may have taken effect.
   */
  private thenWakeNext<A, E>(commit: Effect.Effect<A, E, Id>): Effect.Effect<A, E, Id> {
    const { localWaiter } = this
    return localWaiter === undefined ? commit : Effect.onExitPrimitive(commit, () => void localWaiter.leave())
  }

  /** [Check] Checks once whether the request is granted. */
  get isGranted(): Effect.Effect<boolean, Lock.LockError | StoreError.StoreError, Id> {
    return this.checkGrant((tx) => this.readAhead(tx))
  }

  private readAhead(tx: TxView) {
    return lockOps.ticketsAhead(tx, this.actionKey, this.target.prefix, this.nodes)
  }

  /** [Deadlock] Fails if this wait would never end. */
  failOnDeadlock(actionKey: Key = this.actionKey): Effect.Effect<void, Lock.LockError | StoreError.StoreError, Id> {
    const { store, tree } = this.target
    const check = Operation.make(store, `lock.${tree}.cycle`, (tx) => cycleThrough(tx, actionKey, this.session.id))
    return Effect.flatMap(check, (cycle) => {
      if (cycle === undefined) return Effect.void
      const owners = cycle.map(({ cleanup }) => cleanup.owner)
      return Effect.fail(deadlock(this.label, owners))
    })
  }

  /** [Release] Releases the lock. */
  protected deleteCells(tx: TxView): void {
    const { actionKey, requested, stamp } = this
    // Only an upgrade or a downgrade rewrites the cleanup action. Without these, it is as the request has written it,
    // at the version in its stamp. So it is assumed instead of read.
    if (this.nodes === requested.nodes && !this.isLost)
      assume(tx, actionKey, { value: cleanupValue(requested), version: Cells.versionOf(stamp) })
    lockOps.release(tx, actionKey)
  }

  /** [Downgrade] Gives up a part of the lock. */
  downgrade(nodes: ReadonlyArray<NodeMode>): Effect.Effect<void, Lock.LockError | StoreError.StoreError, Id> {
    const { store, tree } = this.target
    const uncovered = Rules.uncovered(this.nodes, nodes).at(-1)
    if (uncovered !== undefined) return Effect.fail(notCovered(this.label, uncovered.node))
    const before = this.nodes
    // The smaller lock is recorded before the commit. If the response is lost, the downgrade may have taken effect, and
    // a later upgrade must not assume that more is held.
    this.nodes = nodes
    const run = Operation.make(store, `lock.${tree}.downgrade`, (tx) => lockOps.downgrade(tx, this.actionKey, nodes))
    const downgraded = Effect.tapError(this.thenWakeNext(outsideLocks(run)), ({ reason }) =>
      Effect.sync(() => {
        // Nothing was written, so the caller still relies on the whole lock.
        if (reason._tag !== "CommitUnknown") this.nodes = before
      })
    )
    return Effect.flatMap(downgraded, (isThere) => (isThere ? Effect.void : this.failAsLost()))
  }

  /**
   * [Upgrade] Extends the lock. Only an upgrade that waits must list the other locks of its caller. So if they are many,
   * it first tries without them.
   */
  upgrade(target: ReadonlyArray<NodeMode>): Effect.Effect<void, Lock.LockError | StoreError.StoreError, Id> {
    return Effect.withFiber((fiber) => {
      const changed = Rules.strengthened(this.nodes, target)
      if (changed.length === 0) return this.isHeld() ? Effect.void : this.failAsLost()
      const conflict = ownConflict(fiber, this.target, changed, this)
      if (conflict !== undefined) return Effect.fail(conflict)
      const waiting = Effect.withFiber((caller) => {
        const others = treeLocksOf(this.engine, heldLocksOf(caller)).filter((held) => held !== this)
        return Effect.asVoid(this.tryUpgrade(changed, others))
      })
      // The client of a server makes that first try itself.
      if (fiber.getRef(ClientRequests.Current) !== undefined || !holdsMany(fiber)) return waiting
      return Effect.flatMap(this.tryUpgrade(changed, "ifFree"), (isDone) => (isDone ? Effect.void : waiting))
    })
  }

  /** [Upgrade] Extends the lock unless another request conflicts with that. Returns whether it has. */
  upgradeIfFree(target: ReadonlyArray<NodeMode>): Effect.Effect<boolean, Lock.LockError | StoreError.StoreError, Id> {
    const changed = Rules.strengthened(this.nodes, target)
    return changed.length === 0 ? Effect.succeed(true) : this.tryUpgrade(changed, "ifFree")
  }

  /** `others` are the other locks of the caller. Returns `false` only with `ifFree`. */
  private tryUpgrade(
    changed: ReadonlyArray<NodeMode>,
    others: ReadonlyArray<HeldLock<unknown>> | "ifFree"
  ): Effect.Effect<boolean, Lock.LockError | StoreError.StoreError, Id> {
    return Effect.withFiber((fiber) => {
      const before = this.nodes
      const nonce = (this.latestUpgrade = `${this.session.uniqueName()}`)
      const waits = others !== "ifFree"
      const cleanup: Unlock = {
        kind: "unlock",
        tree: this.target.prefix,
        nodes: changed,
        holding: [this.stamp, ...(waits ? others : []).map(({ stamp }) => stamp)],
        owner: this.owner,
        nonce,
        upgrades: this.stamp
      }
      const { store, tree } = this.target
      const client = fiber.getRef(ClientRequests.Current)
      const requester: Requester = { engine: this.engine, session: this.session, nonce, stamp: undefined, client }
      const steps = Effect.flatMap(
        enqueue(store, `lock.${tree}.upgrade`, requester, (tx) =>
          // A reservation that is cancelled and made again would let later requests go first.
          waits || !lockOps.hasOtherTickets(tx, cleanup.tree, [{ nodes: changed, stamp: this.stamp }])
            ? lockOps.request(tx, this.session, cleanup, undefined)
            : "taken"
        ),
        (queued): Effect.Effect<boolean, Lock.LockError | StoreError.StoreError, Id> => {
          if (queued === undefined) return this.failAsLost()
          if (queued === "taken") return Effect.succeed(false)
          const reservationKey = Cells.actionPrefix(this.session.id) + queued.stamp
          const deadlockCheck = waits ? this.failOnDeadlock(reservationKey) : Effect.void
          return Effect.andThen(deadlockCheck, this.applyUpgrade(reservationKey, changed, waits))
        }
      )
      const cancel = Operation.make(store, `lock.${tree}.cancelUpgrade`, (tx) => {
        lockOps.releaseByNonce(tx, this.session.id, nonce)
        // The failed upgrade may have taken effect, so a downgrade undoes it. But this cleanup may run late,
        // after another upgrade has begun that relies on the stronger tickets. Then they must stay.
        if (this.latestUpgrade === nonce) lockOps.downgrade(tx, this.actionKey, this.nodes)
      })
      return outsideLocks(
        Effect.onExit(withOutageRetries(steps), (exit) => {
          // A server undoes nothing for a client. The client does that itself.
          if ((exit._tag === "Success" && exit.value) || client !== undefined) return Effect.void
          this.nodes = before
          return releaseInBackground(store, cancel, exit)
        })
      )
    })
  }

  private applyUpgrade(
    reservationKey: Key,
    changed: ReadonlyArray<NodeMode>,
    waits: boolean
  ): Effect.Effect<boolean, Lock.LockError | StoreError.StoreError, Id> {
    const { store, tree } = this.target
    const run = versioned(store, `lock.${tree}.convert`, (tx) => {
      const result = lockOps.applyUpgrade(tx, this.actionKey, reservationKey, this.nodes, changed)
      if (result === "wait" && waits) throw retry
      return result
    })
    return Effect.flatMap(run, ({ value, version }) => {
      if (value === "wait") return Effect.succeed(false)
      // A store that closes ends its session first, which wakes this wait.
      if (value === "gone" || !this.recordGrant(version))
        return Effect.mapError(this.failAsLost(), (lost) => (this.engine.isClosing ? this.engine.closedError() : lost))
      const stronger = new Map(changed.map(({ mode, node }) => [node, mode]))
      this.nodes = [...this.nodes.filter(({ node }) => !stronger.has(node)), ...changed]
      return Effect.succeed(true)
    })
  }
}

const isTreeLockOf = (engine: Engine, held: object): held is HeldLock<unknown> =>
  HeldLock.is(held) && held.engine === engine && held.isHeld()

/** Returns the tree locks that a caller holds in one store. */
export const treeLocksOf = (engine: Engine, holding: ReadonlyArray<object>): ReadonlyArray<HeldLock<unknown>> =>
  holding.filter((held) => isTreeLockOf(engine, held))

/** Returns the error for a request that conflicts with a lock of its caller, which would wait for itself. */
export const ownConflict = (
  caller: Caller,
  { engine, prefix }: Pick<LockTarget<unknown>, "engine" | "prefix">,
  nodes: ReadonlyArray<NodeMode>,
  except?: object
): Lock.LockError | undefined => {
  const tags = () => lockOps.conflictingTicketRanges(prefix, nodes).map(({ start }) => start)
  const conflicts = (held: object): held is HeldLock<unknown> =>
    held !== except && isTreeLockOf(engine, held) && held.target.prefix === prefix && Rules.conflict(held.nodes, nodes)
  const [own] = heldLocksWith(caller, tags, conflicts, 1)
  return own === undefined ? undefined : alreadyHeld(own.label, own.nodes)
}
