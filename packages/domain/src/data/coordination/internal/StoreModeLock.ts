/**
 * Implements `Coordination.modes` and, through `semaphore.ts`, `Coordination.semaphore`. Each mode has a function that
 * says with which holders it is compatible. A semaphore is such a lock with one mode.
 *
 * A request is one commit, which also grants it if the queue is empty. Otherwise the request waits
 * (`HeldModeRequest.ts`). Nothing polls. A release is one commit.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import type { StoreError } from "../../../backend/StoreError.ts"
import { checkOptions } from "../../../backend/input/knownOptions.ts"
import type { Key } from "../../../core/keys/Key.ts"
import * as KeyDecode from "../../../core/keys/KeyDecode.ts"
import * as Cells from "../../../core/locks/CoordinationCells.ts"
import { definitionOf, type Modes } from "../../../core/locks/ModeRules.ts"
import { lockName } from "../../../core/reports/Stats.ts"
import { countedLock } from "../../locks/internal/countedLock.ts"
import { despiteDeadHolders } from "../../locks/internal/despiteDeadHolders.ts"
import {
  type Caller,
  heldLocksWith,
  holdInScope,
  maxListedLocks,
  type Restore
} from "../../locks/internal/heldLocks.ts"
import { heldIfGranted } from "../../locks/internal/HeldRequest.ts"
import * as lockErrors from "../../locks/internal/lockErrors.ts"
import { withDeadline } from "../../locks/internal/RequestDeadline.ts"
import { requestOptionNames } from "../../locks/internal/optionNames.ts"
import {
  type AcquireOptions,
  enqueue,
  limitWait,
  checkingOnce,
  type Requester,
  requestUnderSession,
  waitOptionsOf
} from "../../locks/internal/requestUnderSession.ts"
import type * as Lock from "../../locks/LockTree.ts"
import { outsideLocks } from "../../../stm/run/eventually.ts"
import { ownerOf } from "../../sessions/SessionEnd.ts"
import { recoverAbandoned, watchHolders } from "../../sessions/SessionWatch.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { assume, assumeEmpty } from "../../../stm/reads/guesses.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { retryEachTransaction } from "../../../stm/context/outageRetries.ts"
import type { ModeLock, ModeOptions, ModeStatus, NamedStatus } from "../CoordinationTypes.ts"
import { HeldCustomMode, HeldModeRequest, HeldPermits } from "./HeldModeRequest.ts"
import * as modeOps from "./modeOps.ts"

type LockRequest = AcquireOptions & ModeOptions

type Failure = Lock.LockError | StoreError

/** `undefined` if the session has ended. */
type Acquired<Id> = Effect.Effect<HeldModeRequest<Id> | undefined, Failure, Id>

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
      watchHolders(tx, store, modeOps.listAll(tx)).map((request) => ({
        ...statusOf(request),
        kind: request.kind,
        name: request.name
      }))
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
   * The stores in which this process's last request for permits has found other requests ahead of it. See
   * `enqueueStepOf`.
   */
  private readonly contended = new WeakSet<Engine>()

  /** The names of the modes must be the same in all processes. Only a semaphore has `permits`, which may differ. */
  constructor(
    name: string,
    kind: string,
    modes: Modes<M>,
    options: { readonly store: StoreKey<Id>; readonly maxWaiters: number; readonly permits?: number }
  ) {
    this.name = name
    this.store = options.store
    this.maxWaiters = options.maxWaiters
    this.nameInReports = () => lockName(kind, [name])
    const label = `${kind} "${name}"`
    // Only called with modes of M.
    const known = modes as unknown as Modes
    const { permits } = options
    const definition = permits === undefined ? definitionOf(known) : Cells.semaphoreDefinition(permits)
    this.queue = { label, prefix: Cells.modesPrefix(kind, name), modes: known, definition, permits }
    this.status = outsideLocks(
      Operation.make(this.store, `${label}.status`, (tx) =>
        watchHolders(tx, this.store, modeOps.list(tx, this.queue)).map((request) => ({
          ...statusOf(request),
          mode: request.mode as M
        }))
      )
    )
  }

  /** Only for a semaphore. */
  get heldPermits(): Effect.Effect<number, StoreError, Id> {
    return outsideLocks(
      Operation.make(this.store, `${this.queue.label}.status`, (tx) => {
        const held = modeOps.heldPermits(tx, this.queue)
        if (held > 0) recoverAbandoned(tx, this.store)
        return held
      })
    )
  }

  readonly lock = (mode: M, options: ModeOptions = {}): Lock.AnyLock<Id> => {
    checkOptions("A lock", options, { ...requestOptionNames, weight: true })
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
    return this.request(mode, options, (requester, fields, caller) => {
      const holding = requester.client?.holding ?? this.stampsOf(caller, requester.engine, maxListedLocks + 1)
      const step =
        requester.client === undefined && holding.length > maxListedLocks
          ? this.listingIfTaken(requester, fields, caller)
          : this.enqueueStepOf(requester, { ...fields, holding })
      return Effect.flatMap(
        enqueue(store, `${queue.label}.request`, requester, step, [modeOps.frontOf(queue)]),
        (queued): Acquired<Id> => {
          if (queued === undefined) return Effect.succeed(undefined)
          const held = this.toHeld(requester, queued.stamp, fields)
          held.recordGrant(queued.version)
          if (queued.isGranted) return Effect.succeed(held)
          const granted = retryEachTransaction(store, held.awaitGrant(maxWaiters))
          const wait = Effect.as(limitWait(requester, granted, options.deadline), held)
          if (holding.length === 0) return wait
          return Effect.flatMap(held.isGranted, (isGranted): Acquired<Id> =>
            isGranted ? Effect.succeed(held) : Effect.andThen(held.failIfNeverGranted(), wait)
          )
        }
      )
    })
  }

  /**
   * Returns the step that queues a request whose caller holds many. Only a request that waits must list them, and it
   * can't add them later without losing its position. So the same commit checks whether the lock is free.
   */
  private listingIfTaken({ engine, nonce, session }: Requester, fields: modeOps.RequestFields, caller: Caller) {
    const { queue } = this
    return checkingOnce((tx, checks) => {
      const ifFree = checks ? modeOps.requestIfFree(tx, queue, session, nonce, fields) : "taken"
      if (ifFree !== "taken") return ifFree
      const listing = { ...fields, holding: this.stampsOf(caller, engine, Infinity) }
      return queue.permits === undefined
        ? modeOps.request(tx, queue, session, nonce, listing)
        : modeOps.requestPermits(tx, queue, session, nonce, listing, false)
    })
  }

  /** Returns the stamps of the requests for this lock that the caller holds, or of the first `max` of them. */
  private stampsOf(caller: Caller, engine: Engine, max: number): ReadonlyArray<Key> {
    const { prefix } = this.queue
    const isInQueue = (held: object): held is HeldModeRequest<unknown> =>
      HeldModeRequest.is(held) && held.engine === engine && held.queue.prefix === prefix
    return heldLocksWith(caller, () => [prefix], isInQueue, max).map(({ stamp }) => stamp)
  }

  private acquireIfFree(mode: M, options: LockRequest): Effect.Effect<HeldModeRequest<Id> | undefined, Failure, Id> {
    const { queue, store } = this
    let holders = (): ReadonlyArray<string> => []
    const requested = this.request(mode, options, (requester, fields) =>
      Effect.flatMap(
        enqueue(store, `${queue.label}.requestIfFree`, requester, (tx) =>
          modeOps.requestIfFree(tx, queue, requester.session, requester.nonce, fields, (found) => (holders = found))
        ),
        (queued) => heldIfGranted(queued, (stamp) => this.toHeld(requester, stamp, fields))
      )
    )
    return despiteDeadHolders(store, options, requested, () => holders())
  }

  /**
   * Returns the step that queues a request.
   *
   * A request for permits guesses that the queue is empty. If that is right, one round trip both queues and grants it.
   * A wrong guess costs another round trip. So if the last request has found others ahead, this one does not guess. It
   * only queues, and reads the queue afterwards.
   */
  private enqueueStepOf({ client, engine, nonce, session }: Requester, fields: modeOps.RequestFields) {
    const { queue } = this
    if (queue.permits === undefined) return (tx: TxView) => modeOps.request(tx, queue, session, nonce, fields)
    const front = modeOps.frontOf(queue)
    // For a client's request, the server has already fetched the session's cell and the front of the queue. A guess
    // would save nothing.
    const mayGuess = client === undefined
    return checkingOnce((tx, checks) => {
      if (mayGuess && session.existsCell !== undefined) assume(tx, session.existsKey, session.existsCell)
      const isEmpty = checks && ((mayGuess && assumeEmpty(tx, [front])) || tx.range(front).length === 0)
      return modeOps.requestPermits(tx, queue, session, nonce, fields, isEmpty)
    }, !this.contended.has(engine))
  }

  private toHeld(requester: Requester, stamp: Key, { owner, weight }: modeOps.RequestFields): HeldModeRequest<Id> {
    const { queue, contended, store } = this
    const { client, engine, nonce, session } = requester
    const held = { label: queue.label, store, engine, session, stamp, owner, queue, nonce }
    // A grant may also grant the requests behind it, for which it calls their compatibility functions. A server does
    // not have the functions of a client, only that client's results for its own request. These must not decide for
    // other requests, so a client's grant grants no others.
    if (queue.permits === undefined) return new HeldCustomMode(held, client === undefined)
    const onCheck = (isAlone: boolean) => void (isAlone ? contended.delete(engine) : contended.add(engine))
    return new HeldPermits(held, { weight, permits: queue.permits }, onCheck)
  }

  /** Makes a request under this process's session. If the call fails or is interrupted, the request is removed. */
  private request<A>(
    mode: M,
    options: LockRequest,
    ask: (
      requester: Requester,
      fields: modeOps.RequestFields,
      caller: Caller
    ) => Effect.Effect<A | undefined, Failure, Id>
  ): Effect.Effect<A, Failure, Id> {
    const { queue, store } = this
    const { owner, weight = 1 } = options
    const refused = lockErrors.invalidModeRequest(queue.label, queue.modes, mode, weight)
    if (refused !== undefined) return Effect.fail(refused)
    return requestUnderSession(
      store,
      queue.label,
      waitOptionsOf(options),
      (requester, fiber) => {
        const ownerName = owner ?? ownerOf(requester.session, fiber)
        const since = requester.engine.nowMillis(fiber.getRef(Clock.Clock))
        return ask(
          requester,
          { mode, weight, owner: ownerName, since, holding: [] },
          { id: fiber.id, context: fiber.context }
        )
      },
      (tx, { nonce, session, stamp }) => {
        const actionPrefix = Cells.modesActionPrefix(session.id)
        if (stamp === undefined) modeOps.releaseByNonce(tx, actionPrefix, nonce)
        else modeOps.release(tx, actionPrefix + stamp)
      }
    )
  }
}
