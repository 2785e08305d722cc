/**
 * The state of a transaction over all its attempts: its options, its conflicts, and the keys and priority that it
 * holds.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { Footprint } from "../../core/commits/Footprint.ts"
import type { Committed, Durability } from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Policy } from "../RetryPolicy.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import type { AttemptState, CommitHook, TransactionState } from "../engine/AttemptState.ts"
import type { Engine } from "../engine/Engine.ts"
import type { PrioritizedTransaction } from "../engine/LocalPriority.ts"
import { labelOf, type OperationEffect, type OperationSpec } from "./OperationSpec.ts"
import type { NestedLimits, PolicyState } from "./NestedLimits.ts"
import { noteStoreUser } from "../../interop/sharedWork.ts"
import type { Progress } from "./timeLimit.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import type { Stale } from "../engine/PendingCommit.ts"
import type { Tally } from "../reports/Tally.ts"
import { monotonicMillis } from "../../backend/StoreClock.ts"
import { IsPatient } from "../../backend/Outages.ts"
import { asRange } from "../../core/keyNames.ts"
import { isSystemKey } from "../../core/SystemKeys.ts"
import type { InterruptedCommit } from "./eventually.ts"
import { unobservedClock } from "../../backend/hostClock.ts"

/** Options of `transactWith` and `Tx.fn`. */
export interface TransactOptions {
  readonly retry?: Policy | undefined
  readonly timeout?: Duration.Input | undefined
  readonly label?: string | undefined
  /** The label is Weft's own, as that of a heartbeat. Reports treat the transaction as one without a name. */
  readonly isOwn?: boolean | undefined
  /** `false`: after repeated conflicts, don't make other processes wait for this transaction. */
  readonly escalate?: boolean | undefined
  readonly store?: StoreKey<any> | undefined
  /** Makes all other writers of the store wait from the first attempt on (`Store.runLocked`). */
  readonly locked?: true | undefined
  /** Set only by `transactExternally`, for a transaction that commits together with the user's SQL. */
  readonly external?: ExternalOptions | undefined
  /** Called when a commit has joined the queue of this process. Later transactions of the process see its writes. */
  readonly onQueued?: (() => void) | undefined
  /** Called before each operation, with the context of its fiber. An operation for which it returns a defect does not run. */
  readonly refuse?: (context: Context.Context<never>) => Effect.Effect<never> | undefined
  /** Wraps each wait for a change. */
  readonly aroundWait?: (wait: Effect.Effect<void, unknown>) => Effect.Effect<void, unknown>
}

interface Branch {
  readonly onCommit: (hook: CommitHook) => void
}

/** How the owner of an external transaction changes the contexts that the engine makes inside it. */
export interface ExternalOptions {
  readonly contextOfBranch: (context: Context.Context<never>, branch: Branch) => Context.Context<never>
  /** Returns the context for effects that run after the commit, when the external transaction has ended. */
  readonly contextAfterCommit: (context: Context.Context<never>) => Context.Context<never>
  /**
   * Whether a context belongs to an effect that the external transaction runs after its own commit, as
   * `sql.afterCommit` does.
   */
  readonly isAfterCommit: (context: Context.Context<never>) => boolean
}

const noOptions: TransactOptions = {}

/** Returns what counts a named transaction for the reports. */
export const tallyOf = (engine: Engine, { isOwn, label }: TransactOptions): Tally | undefined =>
  label === undefined || isOwn === true ? undefined : engine.reporter?.transaction(label)

/** The changed keys of one conflict that reports count. */
const maxCountedKeys = 8

/** The conflicts of a transaction. Created at the first one. */
export interface Conflicts extends PolicyState {
  /**
   * The keys that the transaction queues for: each key that had a conflict, and the bounds of each range that had one.
   */
  readonly keys: Set<Key>
  /** Number of conflicts since the last wait: `local` with transactions of this engine, `foreign` with others. */
  local: number
  foreign: number
  readonly startMillis: number
  /** The time of the first conflict with another process since the last wait. */
  foreignSinceMillis: number
}

export class RunningTransaction implements PrioritizedTransaction, TransactionState {
  declare readonly engine: Engine
  declare readonly fiber: Fiber.Fiber<any, any>
  /** The operation, if the transaction was made for a single operation. Otherwise the caller's label. */
  declare readonly operationOrLabel: OperationEffect<unknown> | string | undefined
  declare readonly options: TransactOptions
  declare readonly startNumber: number
  /** The caller's context, which doesn't contain the transaction. */
  declare readonly context: Context.Context<never>
  /** Created when `heldKeys` is first used. */
  private keysInUse: Array<Key> | undefined = undefined
  /**
   * Whether the transaction has queued in `KeyQueues`, or must not queue. If not, its next first read queues for its
   * key.
   */
  hasQueued = false
  isContended = false
  /** Number of the current attempt, from 1. */
  number = 1
  /** Why the last attempt ended without a commit. */
  reason: "conflict" | "retry" | undefined = undefined
  attempt: AttemptState | undefined = undefined
  /**
   * Set if the transaction outlives outages (`patiently.ts`), as each does that has waited. `wanted` becomes `active`
   * when its attempts run under the retry.
   */
  patience: "wanted" | "active" | undefined = undefined
  /** Receives the result, if the transaction has a time limit. */
  progress: Progress | undefined = undefined
  /**
   * The commit that was in flight when the caller was interrupted. When the transaction ends, the items that this
   * commit took are requeued.
   */
  interruptedCommit: InterruptedCommit | undefined = undefined
  /** Version of the commit once it is known, for hooks. The stamps of appended items contain the same version. */
  committedAt: Version = -1
  /** The reply to the commit, with its sums and the cells that it has taken. */
  reply: Committed | undefined = undefined
  conflicts: Conflicts | undefined = undefined
  /** What the transaction has read in failed attempts. While it has priority, this also grows with each new read. */
  footprint: Footprint | undefined = undefined
  /**
   * What the transaction's only operation waits for. Transactions that wait for the same object share a wait queue
   * (`WaitQueues`).
   */
  waitsFor: object | undefined = undefined
  /** Whether the transaction has local priority or waits for it. */
  isPrioritized = false
  /** Key of the transaction's cell in `SharedPriority`, which makes other processes wait. */
  sharedKey: Key | undefined = undefined
  roundTrips = 0
  /** Counts it for the reports. A transaction without a label gets one at its first conflict. */
  tally: Tally | undefined = undefined
  /** For how many calls its time stands. If that is 0, it is not timed. */
  private timeWeight = 0
  declare beganMillis: number
  /** Set by the first nested transaction with `retry` or `timeout`. */
  declare nested: NestedLimits | undefined
  /** The option `escalate` of nested transactions. `false` if one of them says so. */
  declare nestedEscalate: boolean | undefined

  constructor(
    engine: Engine,
    fiber: Fiber.Fiber<any, any>,
    named: OperationEffect<unknown> | string | undefined,
    options: TransactOptions = noOptions
  ) {
    this.engine = engine
    this.fiber = fiber
    this.context = fiber.context
    this.operationOrLabel = named
    this.options = options
    this.startNumber = engine.transactionCount++
    noteStoreUser(fiber)
  }

  /** Called before the run loop starts. */
  begin(progress: Progress | undefined): void {
    const { engine, options } = this
    this.progress = progress
    if (engine.sync === undefined && this.fiber.getRef(IsPatient)) this.patience = "wanted"
    // An external transaction does not queue for keys. It would keep its SQL transaction open while it waits.
    if (options.external !== undefined) this.hasQueued = true
    this.tally = tallyOf(engine, options)
    if (this.tally === undefined) return
    this.timeWeight = this.tally.begin()
  }

  /** Releases all that the transaction holds. */
  end(exit: Exit.Exit<unknown, unknown>): void {
    this.restoreContext()
    this.endAttempt()
    this.releaseAll()
    this.leaveLine()
    if (this.tally !== undefined) this.endTally(this.tally, exit)
    else if (exit._tag === "Failure") this.engine.reporter?.failed(this.label ?? "(no name)", exit.cause)
  }

  /** Takes the fiber out of the attempt, so that what follows is outside the transaction. */
  restoreContext(): void {
    if (this.fiber.context !== this.context) this.fiber.setContext(this.context)
  }

  /** Whether a body is the transaction's only operation. */
  consistsOf<A, E, R>(body: Effect.Effect<A, E, R>): body is typeof body & OperationSpec<A> {
    return this.operationOrLabel === (body as object)
  }

  /** Name for messages: the given label, or that of the only operation. */
  get label(): string | undefined {
    const { operationOrLabel } = this
    return typeof operationOrLabel === "object" ? labelOf(operationOrLabel) : operationOrLabel
  }

  /** If this transaction consists of a single operation, the durability that this operation asks for. */
  get durability(): Durability | undefined {
    const { operationOrLabel } = this
    return typeof operationOrLabel === "object" ? operationOrLabel.durability : undefined
  }

  get isOneOperation(): boolean {
    return typeof this.operationOrLabel === "object"
  }

  /** The option `escalate`. If this transaction and its nested ones disagree, `false` holds. */
  get escalate(): boolean | undefined {
    return this.nestedEscalate === false ? false : (this.options.escalate ?? this.nestedEscalate)
  }

  /** Limits a wait between two attempts by the `timeout` of nested transactions. */
  withinNestedTimeouts<E>(wait: Effect.Effect<void, E>): Effect.Effect<void, E> {
    return this.nested?.untilFirstTimeout(wait, () => this.releaseAll()) ?? wait
  }

  clock(): Clock.Clock {
    return unobservedClock(this.fiber.getRef(Clock.Clock))
  }

  /** Runs the effects given to `onCommit` once, uninterruptibly. */
  runHooks(): Effect.Effect<void> {
    const attempt = this.attempt!
    const { hooks } = attempt
    attempt.hooks = undefined
    if (hooks === undefined) return Effect.void
    return Effect.uninterruptible(Effect.forEach(hooks, (hook) => reportDefects(hook.effect, this), { discard: true }))
  }

  /**
   * The keys that the transaction holds in `KeyQueues`. Few transactions ever hold any, so the array is created late.
   */
  get heldKeys(): Array<Key> {
    return (this.keysInUse ??= [])
  }

  releaseKeys(): void {
    if (this.keysInUse !== undefined && this.keysInUse.length > 0) this.engine.keyQueues.release(this)
  }

  get reads(): number {
    const journal = this.attempt?.journal
    return journal === undefined ? 0 : journal.entries.length + (journal.ranges?.length ?? 0)
  }

  /** Adds the read set of an attempt to the transaction's footprint. */
  addToFootprint(journal: Journal): Footprint {
    const footprint = (this.footprint ??= new Footprint())
    for (const entry of journal.entries) if (entry.read) footprint.addKey(entry.key)
    for (const { end, start } of journal.ranges ?? []) footprint.addRange(start, end)
    return footprint
  }

  /** Releases the transaction's keys and priorities, so that the transactions that wait for them go on. */
  releaseAll(): void {
    if (this.keysInUse !== undefined) this.releaseKeys()
    if (this.isPrioritized) {
      this.isPrioritized = false
      this.engine.localPriority.release(this)
    }
    if (this.sharedKey !== undefined) {
      this.engine.sharedPriority.release(this.sharedKey)
      this.sharedKey = undefined
    }
  }

  /**
   * Called before the transaction waits for a change (`Tx.retry`). The transaction has just seen a valid state, so it
   * does not starve. Its earlier conflicts must not earn it priority or use up its retry policy, so they are reset.
   */
  forgetLosses(): void {
    const { conflicts } = this
    if (conflicts === undefined) return
    conflicts.local = conflicts.foreign = 0
    conflicts.policyStep = undefined
    this.nested?.resetPolicies()
    this.footprint = undefined
  }

  /** Called before the backoff after a transient error. No other transaction must wait for this one meanwhile. */
  forgetFailure(): void {
    this.endAttempt()
    this.releaseAll()
    this.forgetLosses()
    this.committedAt = -1
    if (this.progress !== undefined) this.progress.result = undefined
  }

  /** Also called after a wait, because a transaction that waits for a change is not slow. */
  startTime(): void {
    if (this.timeWeight === 0) return
    this.beganMillis = monotonicMillis(this.engine.clock)
    this.tally!.enter(this)
  }

  /** Counts a lost attempt. Conflicts on Weft's own keys are its normal work, and no user could prevent them. */
  countConflict({ keys, ranges }: Stale): void {
    const { reporter } = this.engine
    if (reporter === undefined) return
    const changed = [
      ...keys.slice(0, maxCountedKeys).map(({ key }) => key),
      ...ranges.slice(0, 1).map(({ start }) => asRange(start))
    ]
    const lost = changed.filter((key) => !isSystemKey(key))
    if (lost.length > 0) this.tally ??= reporter.tally("unnamed", this.label ?? "(no name)")
    this.tally?.conflict(lost)
  }

  /** A transaction that was interrupted has neither a result nor a time. */
  private endTally(tally: Tally, exit: Exit.Exit<unknown, unknown>): void {
    if (this.timeWeight > 0) tally.leave(this)
    if (exit._tag === "Failure" && Cause.hasInterruptsOnly(exit.cause)) return
    tally.call(exit._tag === "Failure" ? exit.cause : undefined, this.roundTrips)
    if (this.timeWeight > 0) tally.time(monotonicMillis(this.engine.clock) - this.beganMillis, this.timeWeight)
  }

  /** Leaves the transaction's wait queue, so that the next transaction there runs. */
  leaveLine(): void {
    if (this.waitsFor !== undefined) this.engine.waitQueues.leave(this)
  }

  beginAttempt(attempt: AttemptState): void {
    if (this.attempt !== undefined) {
      this.engine.reader.prepareRetry(attempt, this.attempt)
      this.nested?.beginAttempt()
    }
    this.attempt = attempt
    this.engine.stats.attempts++
  }

  /** Ends the current attempt. Its view can't be used any more, and its snapshot is closed. */
  endAttempt(): void {
    const attempt = this.attempt
    if (attempt === undefined || !attempt.active) return
    attempt.active = false
    if (attempt.snapshot.state === "held") {
      attempt.snapshot.release()
      // Only a store in memory holds snapshots, so `sync` is defined.
      this.engine.sync!.closeSnapshot(attempt.version)
    }
  }
}

/** Logs a failure of an `onCommit` effect. It can't fail the transaction, which has already committed. */
const reportDefects = (effect: Effect.Effect<unknown>, transaction: RunningTransaction): Effect.Effect<void> =>
  Effect.matchCauseEffect(effect, {
    onSuccess: () => Effect.void,
    onFailure: (cause) => {
      transaction.engine.reporter?.failed(`onCommit of ${transaction.label ?? "(no name)"}`, cause)
      return Effect.logError(
        "An effect given to Tx.onCommit failed; the transaction has committed",
        Cause.squash(cause)
      )
    }
  })
