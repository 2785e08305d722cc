/**
 * Limits how many requests wait for a lock, over all processes of a store (`maxWaiters`). A process reserves part of
 * the limit with one commit and then counts in memory, so most waits cost no commit.
 *
 * It reserves blocks of `maxWaiters` / 256 and returns what it hasn't needed for half a second. The reservation is
 * deleted when the process's session ends.
 *
 * There are never more waiters than the limit. Near the limit a request may fail although other processes have unused
 * reservations, at most one block each.
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"
import { sharedByCopies } from "../../../backend/copies.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import * as Cells from "../../../core/locks/WaiterQuotaCells.ts"
import { fromCounter, toCounter, type Value } from "../../../core/values/Value.ts"
import { outsideLocks } from "../../../stm/run/eventually.ts"
import { OfClient } from "../../sessions/sessionContext.ts"
import * as Sessions from "../../sessions/Sessions.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { StoreKey, StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { tooManyWaitersInStore } from "./lockErrors.ts"

/** Unused reservations are returned after this time, in milliseconds. */
export const unusedMillis = 500

/** A queue and its limit. */
export interface LimitedQueue<Id> {
  /** The queue's name in error messages. */
  readonly label: string
  /** Identifies the queue in the store. */
  readonly prefix: Key
  readonly store: StoreKey<Id>
  /** Maximum number of waiters. */
  readonly max: number
}

/** The process that waits. */
export interface WaitingProcess {
  readonly engine: Engine
  readonly session: Sessions.Session
}

/** Counts one request towards the limit of its queue, from the moment at which it has to wait. */
export interface Admission<Id> {
  /** Counts the request, unless that needs a commit. Returns whether the request is counted. */
  readonly tryAdmit: () => boolean
  /**
   * Counts the request, and lets the reservation grow if necessary. Fails with `Overloaded` if the limit is reached.
   */
  readonly admit: Effect.Effect<void, StoreError, Id>
}

/** Runs a request that may have to wait. Once admitted, it counts until `wait` ends. */
export const withinQuota = <A, E, Id>(
  queue: LimitedQueue<Id>,
  process: WaitingProcess,
  wait: (admission: Admission<Id>) => Effect.Effect<A, E, Id>
): Effect.Effect<A, E | StoreError, Id> =>
  Effect.withFiber((fiber) =>
    fiber.getRef(OfClient) === undefined
      ? runCounted(queue, process, wait)
      : // A server reserves for all its clients under its own session. With a block per client, only 256 could wait.
        Effect.flatMap(Effect.provideService(Sessions.current(queue.store), OfClient, undefined), (session) =>
          runCounted(queue, { engine: process.engine, session }, wait)
        )
  )

const runCounted = <A, E, Id>(
  queue: LimitedQueue<Id>,
  { engine, session }: WaitingProcess,
  wait: (admission: Admission<Id>) => Effect.Effect<A, E, Id>
): Effect.Effect<A, E | StoreError, Id> =>
  Effect.uninterruptibleMask((restore) => {
    const quota = quotaOf(queue, session)
    quota.users++
    let isCounted = false
    const tryAdmit = () => (isCounted ||= quota.tryAddWaiter())
    // Another waiter may have used the new reservation, so check again.
    const admit: Admission<Id>["admit"] = Effect.suspend(() =>
      tryAdmit() ? Effect.void : Effect.andThen(quota.reserve, admit)
    )
    const leave = Effect.suspend(() => quota.leave(engine, isCounted))
    return Effect.ensuring(
      restore(wait({ tryAdmit, admit })),
      Effect.map(leave, () => {
        quota.users--
        quota.forgetIfUnused()
      })
    )
  })

const quotas = sharedByCopies("waiterQuotas", () => new WeakMap<Sessions.Session, Map<Key, WaiterQuota<any>>>())

/** The number of queues for which a session has a quota in memory. */
export const countQuotas = (session: Sessions.Session): number => quotas.get(session)?.size ?? 0

const quotaOf = <Id>(queue: LimitedQueue<Id>, session: Sessions.Session): WaiterQuota<Id> => {
  let ofSession = quotas.get(session)
  if (ofSession === undefined) quotas.set(session, (ofSession = new Map<Key, WaiterQuota<any>>()))
  let quota = ofSession.get(queue.prefix)
  if (quota === undefined) ofSession.set(queue.prefix, (quota = new WaiterQuota(queue, session)))
  // Two handles of one queue may have different limits. The limit of the latest caller applies.
  quota.queue = queue
  return quota
}

class WaiterQuota<Id> {
  queue: LimitedQueue<Id>
  /** The number of waits in progress, including the waits that still need a reservation. */
  users = 0
  private waiters = 0
  /** The highest number of waiters since the last check for unused reservations. */
  private peak = 0
  /** The number of waiters for which this process has a reservation, as far as it knows. */
  private size = 0
  /** Set if the response to a commit was lost. The reservation in the store may then be larger than `size`. */
  private isSizeUnknown = false
  private isTrimming = false
  /** Only one change of the cell at a time. */
  private readonly changePermit = Semaphore.makeUnsafe(1)
  private readonly session: Sessions.Session

  constructor(queue: LimitedQueue<Id>, session: Sessions.Session) {
    this.queue = queue
    this.session = session
  }

  /** Counts a waiter, if the reservation has capacity for it. */
  tryAddWaiter(): boolean {
    if (this.waiters >= this.size) return false
    this.peak = Math.max(this.peak, ++this.waiters)
    return true
  }

  /** Lets the reservation grow, unless it has capacity. */
  get reserve(): Effect.Effect<void, StoreError, Id> {
    return this.changePermit.withPermit(this.grow)
  }

  /**
   * Ends a request. A request that was never counted may still have enlarged the reservation, just before its
   * interruption. Never fails: reservations are returned later, in the store's scope.
   */
  leave(engine: Engine, isCounted: boolean): Effect.Effect<void, never, Id> {
    if (isCounted) this.waiters--
    if (this.isTrimming || !this.hasUnused) return Effect.void
    this.isTrimming = true
    return Effect.map(this.queue.store, (shape: StoreShape) => {
      // The cast is right, because the store is the only service that `trimLoop` requires.
      engine.fork(outsideLocks(Effect.provideService(this.trimLoop, this.queue.store, shape) as Effect.Effect<void>))
    })
  }

  /**
   * Evicts this quota from memory if it reserves nothing. An application may have one lock for each of its customers,
   * and their quotas would otherwise stay in memory for the whole session.
   */
  forgetIfUnused(): void {
    if (this.users > 0 || this.size > 0 || this.isSizeUnknown || this.isTrimming) return
    quotas.get(this.session)?.delete(this.queue.prefix)
  }

  private get hasUnused(): boolean {
    return !this.session.isLost() && (this.isSizeUnknown || this.size - this.waiters >= Cells.blockSize(this.queue.max))
  }

  /** Reserves one more block in the store, if none is free. Fails with `Overloaded` if the limit allows no more. */
  private readonly grow: Effect.Effect<void, StoreError, Id> = Effect.suspend(() => {
    if (this.waiters < this.size) return Effect.void
    const { max, prefix, store, label } = this.queue
    this.isSizeUnknown = true
    const run = Operation.make(store, `${label}.waiters`, (tx) => grow(tx, prefix, this.session, max))
    return Effect.flatMap(run, (size) => {
      this.isSizeUnknown = false
      this.size = size
      return this.waiters < size ? Effect.void : Effect.fail(tooManyWaitersInStore(label, max))
    })
  })

  /** Calls `trim` after each `unusedMillis`, for as long as a block is unused. */
  private readonly trimLoop: Effect.Effect<void, never, Id> = Effect.suspend(() => {
    this.peak = this.waiters
    const trim = Effect.ignore(this.changePermit.withPermit(this.trim))
    return Effect.andThen(
      Effect.andThen(Effect.sleep(unusedMillis), trim),
      Effect.suspend(() => {
        if (this.hasUnused) return this.trimLoop
        this.isTrimming = false
        this.forgetIfUnused()
        return Effect.void
      })
    )
  })

  /** Returns the part of the reservation that was not needed since the last check. */
  private readonly trim: Effect.Effect<void, StoreError, Id> = Effect.suspend(() => {
    const { max, prefix, store, label } = this.queue
    const kept = Cells.trimQuota(this.size, this.peak, max)
    if (kept === this.size && !this.isSizeUnknown) return Effect.void
    this.size = kept
    this.isSizeUnknown = true
    return Effect.map(
      Operation.makeRelaxed(store, `${label}.waitersIdle`, (tx) => shrink(tx, prefix, this.session, kept)),
      () => void (this.isSizeUnknown = false)
    )
  })
}

/** Reserves one more block for a session if the limit allows. Returns the session's reservation. */
const grow = (tx: TxView, queue: Key, session: Sessions.Session, max: number): number => {
  // If the session has ended, no limit is applied. Its waiters will find their cleanup actions gone, and fail with the
  // right error.
  if (!Sessions.exists(tx, session)) return Number.POSITIVE_INFINITY
  const start = Cells.queuePrefix(queue, session.id)
  const key = Cells.quotaKey(queue, session.id)
  const all = tx.range({ start, end: prefixEnd(start) })
  const sizeOf = (value: Value | undefined) => (value === undefined ? 0 : (toCounter(value) ?? 0))
  const own = sizeOf(all.find((item) => item.key === key)?.value)
  const size = Cells.growQuota(
    own,
    all.reduce((sum, { value }) => sum + sizeOf(value), 0),
    max
  )
  if (size === own) return own
  tx.set(key, fromCounter(size))
  if (own === 0) Sessions.addCleanup(tx, session, Cells.actionName(queue), { kind: "remove", keys: [key] })
  return size
}

/** Reduces the reservation of a session to `size`. */
const shrink = (tx: TxView, queue: Key, session: Sessions.Session, size: number): void => {
  const key = Cells.quotaKey(queue, session.id)
  // This read makes the commit fail if the reservation was changed since.
  if (!Sessions.exists(tx, session) || tx.get(key) === undefined) return
  if (size > 0) return tx.set(key, fromCounter(size))
  tx.delete(key)
  Sessions.dropCleanup(tx, session, Cells.actionName(queue))
}
