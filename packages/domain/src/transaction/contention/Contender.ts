/**
 * Decides what a transaction does between a conflict and its next attempt. By default it first backs off, if the
 * conflict was with another process. Then it queues for the keys that had conflicts. After several conflicts it gets
 * priority instead.
 *
 * A retry policy of the caller replaces the backoff, and decides whether to go on. During a delay of the policy, the
 * transaction holds nothing. It queues or gets priority afterwards.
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
import { channelOf, prefixOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import { IsYielding } from "../client/Policy.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { Loss } from "../kernel/Ending.ts"
import type * as Kernel from "../kernel/EngineParts.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { Conflict } from "../kernel/TransactOptions.ts"
import type { TxView } from "../kernel/TxView.ts"
import { HeldPriority, type PrioritizingEngine } from "./HeldPriority.ts"
import type { KeyQueues, QueuedTransaction } from "./KeyQueues.ts"
import { NestedLimits, type PolicyState } from "./NestedLimits.ts"
import { askPolicies } from "./policies.ts"
import { needsSnapshot } from "./readers.ts"
import { slowMillisOf } from "./SharedPriority.ts"
import type { TurnPolicy } from "./TurnPolicy.ts"
import { priorityUsedUp } from "./TxError.ts"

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
export interface ContendedEngine extends PrioritizingEngine {
  readonly keyQueues: KeyQueues
  readonly turnPolicy: TurnPolicy
  readonly groupCommit: { readonly batchMillis: number } | undefined
  contenderOf(transaction: RunningTransaction): Contender
  /** Called after each real conflict. */
  noteConflict(transaction: RunningTransaction, conflict: Loss): void
}

export class Contender implements Kernel.Contender, QueuedTransaction, PolicyState {
  private readonly engine: ContendedEngine
  private readonly transaction: RunningTransaction
  /** The keys that the transaction queues for: each key on which it has lost, and the bounds of each such range. */
  private lostKeys: Set<Key> | undefined = undefined
  readonly heldKeys: Array<Key> = []
  /** Number of conflicts since the last wait: `local` with transactions of this engine, `foreign` with others. */
  private local = 0
  foreign = 0
  /** The times of the first conflict, and of the first with another process since the last wait. */
  private startMillis: number | undefined = undefined
  private foreignSinceMillis = 0
  /** When the last body began, and how long it took. A wait for its commit says nothing about the next attempt. */
  private bodyStartMillis: number | undefined = undefined
  private bodyMillis = 0
  /** The option `escalate`. If the transaction and its nested ones disagree, `false` holds. */
  private escalate: boolean | undefined
  /** Whether another process has changed a read since the last wait, be it before the attempt. */
  hasLostToOtherProcess = false
  policyStep: PolicyState["policyStep"] = undefined
  turns = 0
  /** What the attempts since the last wait have read, and what they have written or lost on. */
  private footprints: { readonly reads: Footprint; readonly contested: Footprint } | undefined = undefined
  priority: HeldPriority | undefined = undefined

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

  get isPrioritized(): boolean {
    return this.priority?.isHeld === true
  }

  /** Called with the option of a nested transaction. */
  noteEscalate(escalate: boolean): void {
    if (this.escalate !== false) this.escalate = escalate
  }

  beforeBody(): void {
    this.bodyStartMillis = monotonicMillis(this.transaction.clock())
  }

  afterBody(): void {
    if (this.bodyStartMillis === undefined) return
    this.bodyMillis = monotonicMillis(this.transaction.clock()) - this.bodyStartMillis
    this.bodyStartMillis = undefined
  }

  afterLoss(attempt: Attempt, loss: Loss): Effect.Effect<void, unknown> {
    if (!loss.local) this.hasLostToOtherProcess = true
    if (!loss.local && loss._tag === "Conflict") this.engine.turnPolicy.noteConflict(attempt, loss)
    if (needsSnapshot(this.engine, attempt, loss)) {
      if (loss._tag === "Conflict") this.count(loss)
      this.transaction.keepsSnapshot = true
      this.releaseAll()
      return Effect.void
    }
    const takeTurn = () => this.engine.turnPolicy.afterLoss(attempt)
    const compete = Effect.suspend(() => this.compete(attempt, loss))
    if (loss._tag === "WrongGuess")
      return attempt.hasBodyEnded && !attempt.journal.hasWrites ? Effect.void : (takeTurn() ?? compete)
    const asked = askPolicies(this.engine, this.transaction, this, this.count(loss))
    const refusal = this.refusalOfRetry()
    if (asked === undefined) return refusal ?? takeTurn() ?? Effect.flatMapEager(this.backOff(loss), () => compete)
    return Effect.flatMap(asked, (delay) => {
      if (refusal !== undefined || !Duration.isPositive(delay)) return refusal ?? takeTurn() ?? compete
      this.releaseAll()
      return Effect.flatMap(Effect.sleep(delay), () => takeTurn() ?? compete)
    })
  }

  /**
   * Fails a transaction that has lost although it has used up its priority. It would otherwise delay other writers again and
   * again. Weft's own bodies are short, so only a pause or an outage can have used up theirs, and they get it anew.
   */
  private refusalOfRetry(): Effect.Effect<never, StoreError> | undefined {
    const { priority, transaction } = this
    const max = this.engine.options.maxPriorityMillis
    priority?.stopTimer()
    if (priority === undefined || priority.usedMillis < max) return undefined
    if (!transaction.isOneOperation && transaction.options.isOwn !== true)
      return Effect.fail(priorityUsedUp(transaction.label, max, Math.ceil(priority.usedMillis)))
    priority.usedMillis = 0
    return undefined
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

  /** The default policy. There is no delay after a local conflict, or while this process has a turn. */
  private backOff({ local }: Loss): Effect.Effect<void> {
    const { backend, sync, turnPolicy } = this.engine
    if (local || backend.hasTurn?.() === true || turnPolicy.turns.has(this.transaction)) return Effect.void
    const lost = this.foreign - (sync === undefined && backend.hasTurn === undefined ? freeRetries : 0)
    if (lost <= 0) return Effect.void
    const millis = Math.min(backOffFirstMillis * 2 ** (lost - 1), backOffMaxMillis)
    return Effect.flatMap(Random.next, (random) => Effect.sleep(millis * (0.5 + random)))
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
    const { contested, reads } = (this.footprints ??= { reads: new Footprint(), contested: new Footprint() })
    // A priority cell must cover all that the next attempt reads. That is not known if the body was cut short, or has lost
    // on a key that no earlier attempt has read. The cell then covers the collections of the conflict.
    const unsure = [
      ...loss.keys.filter(({ key }) => !attempt.hasBodyEnded || !reads.has(key)).map(({ key }) => prefixOf(key)),
      ...loss.ranges.filter(({ end, start }) => !attempt.hasBodyEnded || !reads.hasRange(start, end)).map(channelOf)
    ]
    addAttempt(reads, contested, attempt, loss)
    if (loss._tag === "WrongGuess") return this.isPrioritized ? Effect.void : this.queueForKeys(loss)
    // The priority of a member would hold back all other members. They would lose their turn, and then need priority, too.
    // A transaction has only a few turns, and its conflicts in them still count afterwards.
    if (this.canWait && this.engine.turnPolicy.turns.has(this.transaction)) return this.queueForKeys(loss)
    const hasManyKeys = (this.lostKeys?.size ?? 0) > maxQueuedKeys
    const needsLocal = this.isPrioritized || this.local >= (hasManyKeys ? priorityAfterManyKeys : priorityAfter)
    // A slow transaction has time for few attempts with priority, and must not lose one of them to another process.
    const needsShared =
      (this.foreign >= sharedPriorityAfter && this.starves(reads)) ||
      (needsLocal && this.bodyMillis >= slowMillisOf(this.engine))
    if (needsShared && this.escalate !== false) {
      for (const channel of unsure) reads.widen(channel)
      return this.leaveQueues().acquireShared(reads, contested, this.bodyMillis)
    }
    return needsLocal ? this.leaveQueues().acquireLocal(reads, contested) : this.queueForKeys(loss)
  }

  // Queues -----------------------------------------------------------------------------------------------------------

  /** Queues for all keys on which the transaction has lost. All take their keys in sorted order, so they can't deadlock. */
  private queueForKeys({ keys, ranges }: Loss): Effect.Effect<void> {
    const lost = (this.lostKeys ??= new Set())
    const before = lost.size
    for (const { key } of keys) lost.add(key)
    for (const { end, start } of ranges) lost.add(start).add(end)
    if (lost.size > maxQueuedKeys) {
      this.releaseKeys()
      return Effect.void
    }
    this.transaction.hasQueued = true
    for (const key of lost) this.engine.keyQueues.startQueue(key)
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

  willRead(read: Key | Range): void {
    const { priority } = this
    if (priority?.isHeld !== true) return
    // The timer is stopped if this attempt follows a commit that had to wait.
    priority.startTimer()
    if (typeof read === "string") priority.reads.addKey(read)
    else priority.reads.addRange(read.start, read.end)
  }

  private starves(read: Footprint): boolean {
    const lostMillis = monotonicMillis(this.transaction.clock()) - this.foreignSinceMillis
    const { backend, groupCommit, sync } = this.engine
    // If the processes of a store take turns to write, a short transaction will commit in its process's next turn. So
    // only the time counts there, not the number of conflicts.
    if (backend.hasTurn !== undefined) return lostMillis >= sharedPriorityMillis
    const patienceMillis = this.canWait ? sharedPriorityBatches * (groupCommit?.batchMillis ?? 0) : 0
    if (lostMillis >= Math.max(sharedPriorityMillis, Math.min(patienceMillis, maxSharedPriorityMillis))) return true
    return sync !== undefined || this.foreign >= manyConflicts || read.coversAll || read.added > manyKeys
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
    const all = new Footprint()
    all.coverAll()
    this.footprints = { reads: all, contested: all }
    return this.leaveQueues().acquireShared(all, all, 0)
  }

  /** A transaction with priority must not wait for a key whose holder waits for that priority. */
  private leaveQueues(): HeldPriority {
    this.releaseKeys()
    this.engine.turnPolicy.turns.leave(this.transaction)
    this.transaction.hasQueued = true
    return (this.priority ??= new HeldPriority(this.engine))
  }

  releaseAll(): void {
    this.releaseKeys()
    this.engine.turnPolicy.turns.leave(this.transaction)
    this.priority?.release()
  }

  reset(): void {
    this.releaseAll()
    this.local = this.foreign = this.turns = 0
    this.hasLostToOtherProcess = false
    this.policyStep = this.footprints = this.priority = undefined
    this.transaction.find(NestedLimits.is)?.resetPolicies()
  }
}

const addAttempt = (reads: Footprint, contested: Footprint, { journal }: Attempt, { keys, ranges }: Loss): void => {
  for (const entry of journal.entries) if (entry.read) reads.addKey(entry.key)
  for (const { end, start } of journal.ranges ?? []) reads.addRange(start, end)
  for (const { key } of keys) contested.addKey(key)
  for (const { end, start } of ranges) contested.addRange(start, end)
  contested.addWrites(journal.writes())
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
export const isHeldBack = (engine: ContendedEngine, { journal, transaction }: Attempt): boolean => {
  if (!engine.localPriority.isInUse) return false
  const { priority } = engine.contenderOf(transaction)
  const isBlocked = engine.localPriority.blocks(priority?.isHeld === true ? priority : undefined, journal.writes())
  if (isBlocked) priority?.stopTimer()
  else priority?.startTimer()
  return isBlocked
}

/** Whether an earlier attempt has lost to another process since the last wait. */
export const hasLostToOtherProcess = (tx: TxView): boolean =>
  // The cast is right, because the engine makes no other contenders.
  (asAttempt(tx).transaction.contender as Contender | undefined)?.hasLostToOtherProcess === true
