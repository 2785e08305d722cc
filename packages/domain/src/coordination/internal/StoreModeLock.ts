/**
 * Locks with custom modes between the processes of a store. Each mode has a function that says with which holders it is
 * compatible. A semaphore is such a lock with one mode.
 *
 * A request is one commit, which also grants it if the queue is empty. Otherwise a second commit grants it once all
 * earlier requests are granted and its compatibility function agrees. That commit also grants the next requests that
 * fit. Each waiter watches the request before it. The first waiter watches the holders. Nothing polls. A release is one
 * commit and wakes at most two waiters.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Key } from "../../core/keys/Key.ts"
import * as KeyDecode from "../../core/keys/KeyDecode.ts"
import * as Cells from "../../core/locks/CoordinationCells.ts"
import { definitionOf, type Modes } from "../../core/locks/ModeRules.ts"
import { lockName } from "../../core/reports/Stats.ts"
import { typeId } from "../../core/typeId.ts"
import { countedLock } from "../../locks/internal/countedLock.ts"
import { despiteDeadHolders } from "../../locks/internal/despiteDeadHolders.ts"
import { heldLocksOf, holdInScope, type Restore } from "../../locks/internal/heldLocks.ts"
import { type HeldRecordOptions, heldIfGranted, HeldRecord } from "../../locks/internal/HeldRecord.ts"
import * as lockErrors from "../../locks/internal/lockErrors.ts"
import { withDeadline } from "../../locks/internal/RequestDeadline.ts"
import {
  type Asking,
  enqueue,
  type Requester,
  requestUnderSession,
  waitingOf
} from "../../locks/internal/requestUnderSession.ts"
import { withinQuota } from "../../locks/internal/WaiterQuota.ts"
import type * as Lock from "../../locks/LockTree.ts"
import { outsideLocks } from "../../sessions/eventually.ts"
import { ownerOf } from "../../sessions/SessionEnd.ts"
import type { StoreKey } from "../../transaction/engine/StoreKey.ts"
import { retry, type TxView } from "../../transaction/kernel/TxView.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import { patiently } from "../../transaction/run/patiently.ts"
import { versioned } from "../../transaction/run/withVersion.ts"
import type { ModeLock, ModeOptions, ModeStatus, NamedStatus } from "../CoordinationTypes.ts"
import * as modeOps from "./modeOps.ts"

type LockRequest = Asking & ModeOptions

type Failure = Lock.LockError | StoreError

class HeldModeRequest<Id> extends HeldRecord<Id> {
  static readonly is = typeId(this, "HeldModeRequest")
  readonly queue: modeOps.LockQueue
  private readonly grantsFollowers: boolean

  constructor(queue: modeOps.LockQueue, grantsFollowers: boolean, held: HeldRecordOptions<Id>) {
    super(held, Cells.modesRecordPrefix(held.session.id))
    this.queue = queue
    this.grantsFollowers = grantsFollowers
  }

  protected deleteRecord(tx: TxView): void {
    modeOps.release(tx, this.recordKey)
  }

  /**
   * Waits until the request is granted. The token follows from the version of the granting commit. Waiters count towards
   * `maxWaiters`.
   */
  awaitGrant(maxWaiters: number): Effect.Effect<void, Failure, Id> {
    return Effect.flatMap(this.tryGrant(false), (found) => {
      if (found === "granted") return Effect.void
      const { queue, store, label } = this
      return withinQuota(this.waitBehind(found), { label, prefix: queue.prefix, store, max: maxWaiters }, this)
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
    const { queue, recordKey, store, label } = this
    const tryOnce = versioned(store, `${label}.grant`, (tx) => {
      const found = modeOps.grant(tx, queue, recordKey, this.grantsFollowers)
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
    const { queue, recordKey, store, label } = this
    const next = Effect.flatMap(this.tryGrant(true), (result) =>
      result === "granted" ? Effect.void : this.waitBehind(result)
    )
    if (found === "wait") return next
    const waitUntilGone = Operation.make(store, `${label}.wait`, (tx) => {
      if (tx.get(recordKey) !== undefined && modeOps.waits(tx, queue, found.behind)) throw retry
    })
    return Effect.andThen(waitUntilGone, next)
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

const statusOf = ({ granted, mode, owner, stamp, weight }: modeOps.StoredRequest): ModeStatus<string> => ({
  mode,
  weight,
  owner,
  state: granted ? "holds" : "waits",
  stamp: (KeyDecode.decodePart(stamp, 0).part as { readonly version: number }).version
})

/** Returns who holds or waits for which lock with modes, or semaphore. Reads one cell for each. */
export const requests = <Id>(store: StoreKey<Id>): Effect.Effect<ReadonlyArray<NamedStatus>, StoreError, Id> =>
  outsideLocks(
    Operation.make(store, "coordination.requests", (tx) =>
      modeOps.listAll(tx).map((request) => ({ ...statusOf(request), kind: request.kind, name: request.name }))
    )
  )

export class StoreModeLock<M extends string, Id> implements ModeLock<M, Id> {
  readonly name: string
  readonly status: Effect.Effect<ReadonlyArray<ModeStatus<M>>, StoreError, Id>
  private readonly store: StoreKey<Id>
  private readonly queue: modeOps.LockQueue
  private readonly maxWaiters: number
  private readonly nameInReports: () => string

  /**
   * `definition` must be the same in all processes, unless there is `modesOf`. Default: the names of the modes.
   */
  constructor(
    name: string,
    kind: string,
    modes: Modes<M>,
    options: {
      readonly store: StoreKey<Id>
      readonly maxWaiters: number
      readonly definition?: string
      readonly modesOf?: modeOps.LockQueue["modesOf"]
    }
  ) {
    this.name = name
    this.store = options.store
    this.maxWaiters = options.maxWaiters
    this.nameInReports = () => lockName(kind, [name])
    const label = `${kind} "${name}"`
    // Only called with modes of M.
    const known = modes as unknown as Modes
    const definition = options.definition ?? definitionOf(known)
    this.queue = { label, prefix: Cells.modesPrefix(kind, name), modes: known, definition, modesOf: options.modesOf }
    this.status = outsideLocks(
      Operation.make(this.store, `${label}.status`, (tx) =>
        modeOps.list(tx, this.queue).map((request) => ({ ...statusOf(request), mode: request.mode as M }))
      )
    )
  }

  readonly lock = (mode: M, options: ModeOptions = {}): Lock.AnyLock<Id> => {
    const take = (restore: Restore) =>
      withDeadline(this.queue.label, options.timeout, (deadline) =>
        this.acquire(mode, { ...options, deadline, restore })
      )
    const ifFree = (restore: Restore) =>
      withDeadline(this.queue.label, options.timeout, (deadline) =>
        this.acquireIfFree(mode, { ...options, deadline, restore, ifFree: true })
      )
    return {
      ...countedLock(this.store, this.nameInReports, {
        withLock: (self) =>
          Effect.uninterruptibleMask((restore) => Effect.flatMap(take(restore), (held) => held.run(self, restore))),
        withLockIfFree: <A, E, R>(self: Effect.Effect<A, E, R>) =>
          Effect.uninterruptibleMask((restore) =>
            Effect.flatMap(ifFree(restore), (held): Effect.Effect<Option.Option<A>, E | Lock.LockError, R | Id> =>
              held === undefined ? Effect.succeedNone : Effect.asSome(held.run(self, restore))
            )
          )
      }),
      scoped: Effect.map(
        holdInScope(take, (held) => held.release),
        (held): Lock.Hold<Id> => ({ token: held.token, guard: (self) => held.guard(self) })
      )
    }
  }

  private acquire(mode: M, options: LockRequest): Effect.Effect<HeldModeRequest<Id>, Failure, Id> {
    const { queue, store, maxWaiters } = this
    return this.request(mode, options, (requester, wanted) =>
      Effect.flatMap(
        enqueue(store, `${queue.label}.request`, requester, (tx) =>
          modeOps.request(tx, queue, requester.session, requester.nonce, wanted)
        ),
        (queued): Effect.Effect<HeldModeRequest<Id> | undefined, Failure, Id> => {
          if (queued === undefined) return Effect.succeed(undefined)
          const held = this.toHeld(requester, queued.stamp, wanted.owner)
          held.recordGrant(queued.version)
          if (queued.isGranted) return Effect.succeed(held)
          const deadlockCheck = wanted.holding.length === 0 ? Effect.void : held.failIfNeverGranted()
          const granted = patiently(store, held.awaitGrant(maxWaiters))
          return Effect.as(Effect.andThen(deadlockCheck, options.deadline?.limitWait(granted) ?? granted), held)
        }
      )
    )
  }

  private acquireIfFree(mode: M, options: LockRequest): Effect.Effect<HeldModeRequest<Id> | undefined, Failure, Id> {
    const { queue, store } = this
    let holders: ReadonlyArray<string> = []
    const requested = this.request(mode, options, (requester, wanted) =>
      Effect.flatMap(
        enqueue(store, `${queue.label}.requestIfFree`, requester, (tx) => {
          const result = modeOps.requestIfFree(tx, queue, requester.session, requester.nonce, wanted)
          if (result === "taken") holders = modeOps.list(tx, queue).map(({ sid }) => sid)
          return result
        }),
        (queued) => heldIfGranted(queued, (stamp) => this.toHeld(requester, stamp, wanted.owner))
      )
    )
    return despiteDeadHolders(store, options, requested, () => holders)
  }

  private toHeld({ client, engine, session }: Requester, stamp: Key, owner: string): HeldModeRequest<Id> {
    const { queue, store } = this
    // The functions of a client's modes may be answers of that client, which must not decide for others.
    const grantsFollowers = client === undefined || queue.modesOf !== undefined
    return new HeldModeRequest(queue, grantsFollowers, { label: queue.label, store, engine, session, stamp, owner })
  }

  /** Makes a request under this process's session. If it doesn't complete, it is removed. */
  private request<A>(
    mode: M,
    options: LockRequest,
    ask: (requester: Requester, wanted: modeOps.RequestFields) => Effect.Effect<A | undefined, Failure, Id>
  ): Effect.Effect<A, Failure, Id> {
    const { queue, store } = this
    const { owner, weight = 1 } = options
    const refused = lockErrors.invalidModeRequest(queue.label, queue.modes, mode, weight)
    if (refused !== undefined) return Effect.fail(refused)
    return requestUnderSession(
      store,
      queue.label,
      waitingOf(options),
      (requester, fiber) => {
        const holding =
          requester.client?.holding ??
          heldLocksOf(fiber).flatMap((held) =>
            HeldModeRequest.is(held) && held.engine === requester.engine && held.queue.prefix === queue.prefix
              ? [held.stamp]
              : []
          )
        const named = owner ?? ownerOf(requester.session, fiber)
        const since = requester.engine.nowMillis(fiber.getRef(Clock.Clock))
        return ask(requester, { mode, weight, owner: named, since, holding })
      },
      (tx, { nonce, session, stamp }) => {
        const records = Cells.modesRecordPrefix(session.id)
        if (stamp === undefined) modeOps.releaseByNonce(tx, records, nonce)
        else modeOps.release(tx, records + stamp)
      }
    )
  }
}
