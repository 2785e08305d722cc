/**
 * Decides what a transaction does between a conflict and its next attempt. By default it first backs off, if the
 * conflict was with another process. Then it queues for the keys that had conflicts. After several conflicts it gets
 * priority instead.
 *
 * A retry policy of the caller replaces the backoff, and decides whether to go on. If the policy gives a delay, the
 * transaction neither queues nor gets priority after that conflict.
 *
 * After a wrong guess it only queues, and only if it may write. All writers of its process have the same outdated cache,
 * and would otherwise fetch the key together and then conflict.
 */
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { Footprint } from "../../core/commits/Footprint.ts"
import type { Key } from "../../core/keys/Key.ts"
import { IsYielding } from "../client/Policy.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { Loss } from "../kernel/Ending.ts"
import type * as Kernel from "../kernel/EngineParts.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { Conflict } from "../kernel/TransactOptions.ts"
import type { TxView } from "../kernel/TxView.ts"
import type { KeyQueues } from "./KeyQueues.ts"
import type { LocalPriority, PrioritizedTransaction } from "./LocalPriority.ts"
import { NestedLimits, type PolicyState } from "./NestedLimits.ts"
import { askPolicies } from "./policies.ts"
import { needsSnapshot } from "./readers.ts"
import type { SharedPriority } from "./SharedPriority.ts"

/**
 * On a remote store, a transaction runs again at once after its first so many conflicts with other processes. The round
 * trips of a retry are delay enough, and most retries succeed.
 */
const freeRetries = 3

/** Backoff after further conflicts, in milliseconds. Doubles from the first value to the second, with random jitter. */
const backOffFirstMillis = 1
const backOffMaxMillis = 32

/** A transaction queues for this many keys at most. With more, queues no longer help. */
const maxQueuedKeys = 64

/**
 * A transaction gets local priority after so many conflicts within the process. The second value applies if it has too
 * many keys to queue for.
 */
const priorityAfter = 3
const priorityAfterManyKeys = 2

/**
 * Priority over other processes stops them for several round trips, so it is only for transactions that starve. A
 * transaction needs at least `sharedPriorityAfter` conflicts with other processes. Usually the first of these must also
 * be `sharedPriorityMillis` ago.
 */
const sharedPriorityAfter = 2
const sharedPriorityMillis = 100

/**
 * On a slow network or a busy machine, ordinary retries take longer than `sharedPriorityMillis`. Many transactions
 * would then get priority, and slow down all others. So a transaction without a limit (`canWait`) also waits for the
 * time of `sharedPriorityBatches` commits, but at most for `maxSharedPriorityMillis`.
 */
const sharedPriorityBatches = 30
const maxSharedPriorityMillis = 1000

/**
 * A transaction that has read more than `manyKeys` keys, or has lost `manyConflicts` times, will hardly win by luck. It
 * gets priority without waiting for these times.
 */
const manyKeys = 64
const manyConflicts = 12

/** The engine, as contenders use it. */
export interface ContendedEngine extends StoreClient {
  readonly keyQueues: KeyQueues
  readonly localPriority: LocalPriority
  readonly sharedPriority: SharedPriority
  readonly groupCommit: { readonly batchMillis: number } | undefined
  contenderOf(transaction: RunningTransaction): Contender
  /** Called after each real conflict. */
  noteConflict(transaction: RunningTransaction, conflict: Loss): void
}

export class Contender implements Kernel.Contender, PrioritizedTransaction, PolicyState {
  private readonly engine: ContendedEngine
  private readonly transaction: RunningTransaction
  /** The keys that the transaction queues for: each key on which it has lost, and the bounds of each such range. */
  private lostKeys: Set<Key> | undefined = undefined
  readonly heldKeys: Array<Key> = []
  /** Number of conflicts since the last wait: `local` with transactions of this engine, `foreign` with others. */
  private local = 0
  private foreign = 0
  /** The times of the first conflict, and of the first with another process since the last wait. */
  private startMillis: number | undefined = undefined
  private foreignSinceMillis = 0
  /** The option `escalate`. If the transaction and its nested ones disagree, `false` holds. */
  private escalate: boolean | undefined
  /** Whether another process has changed a read since the last wait, be it before the attempt. */
  hasLostToOtherProcess = false
  policyStep: PolicyState["policyStep"] = undefined
  isContended = false
  isPrioritized = false
  footprint: Footprint | undefined = undefined
  sharedKey: Key | undefined = undefined

  constructor(engine: ContendedEngine, transaction: RunningTransaction) {
    this.engine = engine
    this.transaction = transaction
    this.escalate = transaction.options.escalate
  }

  get isWriter(): boolean {
    return this.transaction.isWriter
  }

  get startNumber(): number {
    return this.transaction.startNumber
  }

  get reads(): number {
    const journal = this.transaction.attempt?.journal
    return journal === undefined ? 0 : journal.entries.length + (journal.ranges?.length ?? 0)
  }

  /** Called with the option of a nested transaction. */
  noteEscalate(escalate: boolean): void {
    if (this.escalate !== false) this.escalate = escalate
  }

  afterLoss(attempt: Attempt, loss: Loss): Effect.Effect<void, unknown> {
    if (!loss.local) this.hasLostToOtherProcess = true
    if (needsSnapshot(this.engine, attempt, loss)) {
      if (loss._tag === "Conflict") this.count(loss)
      this.transaction.keepsSnapshot = true
      this.releaseAll()
      return Effect.void
    }
    const compete = Effect.suspend(() => this.compete(attempt, loss))
    if (loss._tag === "WrongGuess") return attempt.hasBodyEnded && !attempt.journal.hasWrites ? Effect.void : compete
    const asked = askPolicies(this.engine, this.transaction, this, this.count(loss))
    if (asked === undefined) return Effect.flatMapEager(this.backOff(loss), () => compete)
    return Effect.flatMap(asked, (delay) => (Duration.isPositive(delay) ? this.sleep(delay, loss) : compete))
  }

  /** Counts a conflict, and returns it as a policy sees it. */
  private count(loss: Loss): Conflict {
    const now = monotonicMillis(this.transaction.clock())
    this.startMillis ??= now
    if (loss.local) this.local++
    else if (this.foreign++ === 0) this.foreignSinceMillis = now
    this.engine.noteConflict(this.transaction, loss)
    const { _tag, ...changed } = loss
    return { ...changed, attempt: this.local + this.foreign, elapsedMillis: now - this.startMillis }
  }

  /** The default policy. There is no delay after a local conflict, or while it is this process's turn to write. */
  private backOff({ local }: Loss): Effect.Effect<void> {
    const { backend, sync } = this.engine
    if (local || backend.hasTurn?.() === true) return Effect.void
    const lost = this.foreign - (sync === undefined && backend.hasTurn === undefined ? freeRetries : 0)
    if (lost <= 0) return Effect.void
    const millis = Math.min(backOffFirstMillis * 2 ** (lost - 1), backOffMaxMillis)
    return Effect.flatMap(Random.next, (random) => Effect.sleep(millis * (0.5 + random)))
  }

  /**
   * Other transactions must not wait while this one sleeps, so it releases its keys and priorities. The delay replaces the
   * queue, so its next attempt does not queue either.
   */
  private sleep(delay: Duration.Duration, { keys }: Loss): Effect.Effect<void> {
    this.releaseAll()
    this.transaction.hasQueued = true
    for (const { key } of keys) (this.lostKeys ??= new Set()).add(key)
    return Effect.sleep(delay)
  }

  /**
   * Makes the transaction queue for its keys. After several conflicts gives it local priority instead, and shared
   * priority if it starves because of other processes.
   */
  private compete(attempt: Attempt, loss: Loss): Effect.Effect<void, StoreError> {
    const { context, options } = this.transaction
    if (Context.get(context, IsYielding)) return Effect.void
    // A transaction with priority makes other writers wait. The body of an external transaction may be slow, so it gets
    // priority only if its caller asks for it with `escalate`.
    if (options.external !== undefined && this.escalate !== true) return Effect.void
    const footprint = this.addToFootprint(attempt)
    if (loss._tag === "WrongGuess") return this.isPrioritized ? Effect.void : this.queueForKeys(loss)
    const hasManyKeys = (this.lostKeys?.size ?? 0) > maxQueuedKeys
    const needsSharedPriority =
      this.foreign >= sharedPriorityAfter && this.escalate !== false && this.starves(footprint)
    if (!needsSharedPriority && this.local < (hasManyKeys ? priorityAfterManyKeys : priorityAfter))
      return this.queueForKeys(loss)
    const acquired = this.acquireLocalPriority()
    if (!needsSharedPriority) return acquired
    // A priority cell must cover all that the next attempt reads. That is not known if the body was cut short, or if the
    // transaction has lost although it had a cell. The new cell then covers all keys.
    if (!attempt.hasBodyEnded || this.sharedKey !== undefined) footprint.coverAll()
    this.releaseSharedPriority()
    return Effect.andThen(acquired, this.acquireSharedPriority(footprint))
  }

  // Queues -----------------------------------------------------------------------------------------------------------

  /** Queues for all keys on which the transaction has lost. All take their keys in sorted order, so they can't deadlock. */
  private queueForKeys({ keys, local, ranges }: Loss): Effect.Effect<void> {
    const lost = (this.lostKeys ??= new Set())
    const before = lost.size
    for (const { key } of keys) lost.add(key)
    for (const { end, start } of ranges) lost.add(start).add(end)
    if (lost.size > maxQueuedKeys) {
      this.releaseKeys()
      return Effect.void
    }
    this.transaction.hasQueued = true
    for (const key of lost) this.engine.keyQueues.startQueue(key, !local)
    if (lost.size === before && this.heldKeys.length === before) return Effect.void
    this.releaseKeys()
    return this.takeKeys([...lost].sort(), 0)
  }

  private takeKeys(keys: ReadonlyArray<Key>, from: number): Effect.Effect<void> {
    for (let i = from; i < keys.length; i++) {
      const waiting = this.engine.keyQueues.take(keys[i]!, this)
      if (waiting !== undefined) return Effect.flatMap(waiting, () => this.takeKeys(keys, i + 1))
    }
    return Effect.void
  }

  releaseKeys(): void {
    if (this.heldKeys.length > 0) this.engine.keyQueues.release(this)
  }

  // Priority ---------------------------------------------------------------------------------------------------------

  private addToFootprint({ journal }: Attempt): Footprint {
    const footprint = (this.footprint ??= new Footprint())
    for (const entry of journal.entries) if (entry.read) footprint.addKey(entry.key)
    for (const { end, start } of journal.ranges ?? []) footprint.addRange(start, end)
    return footprint
  }

  willRead(read: Key | Range): void {
    if (!this.isPrioritized) return
    if (typeof read === "string") this.footprint?.addKey(read)
    else this.footprint?.addRange(read.start, read.end)
  }

  private starves(read: Footprint): boolean {
    const lostMillis = monotonicMillis(this.transaction.clock()) - this.foreignSinceMillis
    const { backend, groupCommit, sync } = this.engine
    // If the processes of a store take turns to write, a short transaction will commit in its process's next turn. So
    // only the time counts there, not the number of conflicts.
    if (backend.hasTurn !== undefined) return lostMillis >= sharedPriorityMillis
    const patienceMillis = this.canWait ? sharedPriorityBatches * (groupCommit?.batchMillis ?? 0) : 0
    if (lostMillis >= Math.max(sharedPriorityMillis, Math.min(patienceMillis, maxSharedPriorityMillis))) return true
    return sync !== undefined || this.foreign >= manyConflicts || read.coversAll || read.keys.size > manyKeys
  }

  /**
   * Whether the transaction can afford to wait longer for priority: it has no retry policy and no timeout that could end it
   * first, and has not asked for priority by `escalate`.
   */
  private get canWait(): boolean {
    const { transaction } = this
    if (this.policyStep !== undefined || this.escalate === true) return false
    return transaction.options.timeout === undefined && transaction.find(NestedLimits.is) === undefined
  }

  /** Makes all other writers of the store wait, in this process and in others. */
  blockAllWriters(): Effect.Effect<void, StoreError> {
    const footprint = (this.footprint = new Footprint())
    footprint.coverAll()
    this.transaction.hasQueued = true
    return Effect.andThen(this.acquireLocalPriority(), this.acquireSharedPriority(footprint))
  }

  private acquireLocalPriority(): Effect.Effect<void> {
    this.releaseKeys()
    this.isPrioritized = true
    return this.engine.localPriority.acquire(this)
  }

  private acquireSharedPriority(footprint: Footprint): Effect.Effect<void, StoreError> {
    return Effect.map(this.engine.sharedPriority.acquire(footprint), (key) => void (this.sharedKey = key))
  }

  private releaseSharedPriority(): void {
    if (this.sharedKey === undefined) return
    this.engine.sharedPriority.release(this.sharedKey)
    this.sharedKey = undefined
  }

  releaseAll(): void {
    this.releaseKeys()
    if (this.isPrioritized) {
      this.isPrioritized = false
      this.engine.localPriority.release(this)
    }
    this.releaseSharedPriority()
  }

  reset(): void {
    this.releaseAll()
    this.local = this.foreign = 0
    this.hasLostToOtherProcess = false
    this.policyStep = this.footprint = undefined
    this.transaction.find(NestedLimits.is)?.resetPolicies()
  }
}

/**
 * Takes the first key that a transaction reads, before its snapshot is fixed. Returns what to wait for if others hold the
 * key. A transaction takes only one key this way, so two transactions never wait for each other.
 */
export const takeFirstKey = (
  engine: ContendedEngine,
  transaction: RunningTransaction,
  key: Key
): Effect.Effect<void> | undefined => {
  if (engine.keyQueues.size === 0 || transaction.hasQueued) return undefined
  transaction.hasQueued = true
  return engine.keyQueues.has(key) ? engine.keyQueues.take(key, engine.contenderOf(transaction)) : undefined
}

/** Whether the commit of an attempt must wait, because a transaction with priority has read what it writes. */
export const isHeldBack = (engine: ContendedEngine, { journal, transaction }: Attempt): boolean =>
  engine.localPriority.isInUse && engine.localPriority.blocks(engine.contenderOf(transaction), journal.writes())

/** Whether an earlier attempt has lost to another process since the last wait. */
export const hasLostToOtherProcess = (tx: TxView): boolean =>
  // The cast is right, because the engine makes no other contenders.
  (asAttempt(tx).transaction.contender as Contender | undefined)?.hasLostToOtherProcess === true
