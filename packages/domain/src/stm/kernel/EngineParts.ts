/**
 * The interfaces by which the kernel uses the rest of the engine: to read, to commit, to compete with other
 * transactions, and to wait. The other folders of `stm/` implement them. So the kernel imports none of these
 * folders, and knows no kind of store.
 */
import type * as Cause from "effect/Cause"
import type * as Clock from "effect/Clock"
import type * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import type { Backend } from "../../backend/Backend.ts"
import type { Outages } from "../../backend/Outages.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { JournalEntry } from "../../core/commits/Journal.ts"
import type { Limits } from "../../core/commits/Limits.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Attempt } from "./Attempt.ts"
import type { NeedsTurn, OutdatedRead } from "./AbortReason.ts"
import type { RunningTransaction } from "./RunningTransaction.ts"
import type { Snapshot } from "./Snapshot.ts"
import type { WorkBudget } from "./WorkBudget.ts"

/** What all transactions of a process on one store share (`engine/`). */
export interface EngineParts {
  readonly reader: Reader
  readonly committer: Committer
  /** Returns the transaction's contender, and makes one if it has none. */
  contenderOf(transaction: RunningTransaction): Contender
  /** Waits until something that an attempt has read changes, or until its `wakeMillis` (`waiting/`). */
  waitForChange(attempt: Attempt): Effect.Effect<void, StoreError>
  /** Reports a failure that no caller gets, such as that of an `onCommit` effect. */
  noteFailure(label: string, cause: Cause.Cause<unknown>): void
  readonly backend: Backend["Service"]
  readonly limits: Limits
  readonly clock: Clock.Clock
  readonly outages: Outages
  readonly workBudget: WorkBudget
  readonly stats: { attempts: number; waits: number }
  /** The highest epoch that this process has seen, or -1. A store begins a new epoch if it may have lost commits. */
  readonly epoch: number
  /**
   * Identifies what the process has set up in the store so far, such as opened collections (`Opening`). A new epoch may
   * have lost that setup, so the engine then replaces this object.
   */
  readonly opened: object
  readonly isClosed: boolean
  closedError(): StoreError
  /** Returns a higher number at each call. */
  nextStartNumber(): number
}

/** Serves the reads of an attempt, all from one state. Each method may throw `suspend` or `restart` (`bailouts.ts`). */
export interface ReadSource {
  /** Loads `entry.base`. */
  cell(attempt: Attempt, entry: JournalEntry): void
  /** Returns the entries of a range, without the attempt's own writes. */
  range(attempt: Attempt, range: Range): ReadonlyArray<Entry>
  /** Ensures that the version of a cell from a pending commit is known. */
  awaitVersion?(attempt: Attempt, entry: JournalEntry): void
  /** Missing if all data is in memory. */
  prefetch?(attempt: Attempt, keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): void
}

/** Reads from the store: `memory/` if it is in this process, else `reads/`. Only the latter has the optional methods. */
export interface Reader extends ReadSource {
  /**
   * Makes the empty snapshot of a new attempt. `last` is the attempt before, if any. If that has ended with a stale
   * read, the new snapshot will be taken from the store instead of the cache.
   */
  openSnapshot(last: Attempt | undefined): Snapshot
  /** Releases a version that the snapshot holds. May be called again. */
  closeSnapshot(snapshot: Snapshot): void
  /** Fetches the first reads of an attempt, and then calls `next`. */
  fetchFirst?<A>(attempt: Attempt, reads: Reads, next: () => Effect.Effect<A, StoreError>): Effect.Effect<A, StoreError>
  /** Waits for the outcomes of the pending commits that an attempt has read from. Aborts it if a read was not valid. */
  awaitDependencies?(attempt: Attempt): Effect.Effect<void, StoreError>
  /** Whether the reads of a conflict may have been outdated before the attempt began. */
  hasGuessed?(attempt: Attempt, conflict: OutdatedRead): boolean
}

/** Commits to the store: `memory/` in one synchronous call, `commits/` in batches. */
export interface Committer {
  /**
   * Has the store validate an attempt's reads, and apply its writes if the body has succeeded. Returns `true` if the
   * caller may get `exit`. Returns `false` if it has aborted the attempt, or had to wait and must be called again.
   */
  commit(attempt: Attempt, exit: Exit.Exit<unknown, unknown>): Effect.Effect<boolean, StoreError>
}

/** What a transaction holds to win against others (`contention/`). It affects speed and fairness, never correctness. */
export interface Contender {
  /** Whether commits that would change the transaction's reads wait for it. */
  readonly isPrioritized: boolean
  /** Called around each run of the body, to measure it. */
  beforeBody(): void
  afterBody(): void
  /**
   * Called after a conflict or a stale read. Waits until the next attempt should begin. Only a
   * `Conflict` is counted, and asks the caller's Schedule. Fails if that Schedule has ended. For a transaction that has
   * not written, this may set `keepsSnapshot` instead, so that the next attempt holds its version.
   */
  afterConflict(attempt: Attempt, loss: OutdatedRead): Effect.Effect<void, unknown>
  /** Waits for the transaction's turn. */
  waitForTurn(attempt: Attempt, abortReason: NeedsTurn): Effect.Effect<void>
  /** Runs the work that precedes a restart, so that the transaction's own priority does not block it. */
  beforeRestart(first: Effect.Effect<void, StoreError>): Effect.Effect<void, StoreError>
  /**
   * Called before each read. If the transaction has priority, adds the key or range to what the priority protects, so
   * that no commit changes it while it is being fetched. May throw `suspend`.
   */
  willRead(read: Key | Range): void
  /** Leaves the queues for keys, so that the next transactions in these queues can continue. */
  releaseKeys(): void
  /** Like `releaseKeys`, and also gives up the transaction's priority and its turn. */
  releaseAll(): void
  /** Like `releaseAll`, and also forgets past conflicts, so that they neither earn priority nor use up the Schedule. */
  reset(): void
}

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** Keeps a body from using Effect in ways that a transaction could not undo (`run/`). */
export interface Guard {
  /** Gives the transaction's fiber the context of the body, which has the attempt as its `Transaction`. */
  enter(attempt: Attempt): void
  /** Returns a failure if a fiber must not use the attempt. */
  refuseUse(fiber: AnyFiber, attempt: Attempt): Effect.Effect<never> | undefined
  /** Returns a failure if a fiber must not get the result of an operation that has written nothing. */
  refuseRead(fiber: AnyFiber, attempt: Attempt): Effect.Effect<never> | undefined
  /** Returns an error if a fiber must not make the write that it has just made. */
  refuseWrite(fiber: AnyFiber, attempt: Attempt): StoreError | undefined
  /** Called when a fiber of the body begins a span. */
  beforeSpan(fiber: AnyFiber): void
  /** Whether the scheduler may pause a fiber within its next few steps. */
  isPauseNear(fiber: AnyFiber): boolean
  /** Takes that pause now, so that `next` has none. */
  afterYield<A, E, R>(fiber: AnyFiber, next: () => Effect.Effect<A, E, R>): Effect.Effect<A, E, R>
}

/** What a `Committer` returns if the commit has succeeded without a wait. */
export const committed = Exit.succeed(true)

/**
 * Chooses which changes end a wait. It is called, in order, for each commit after the snapshot that changes something
 * that the attempt has read. `keys` are the changed keys that were read. It returns `true` to end the wait. It may be
 * called synchronously from within that commit.
 */
export type WakeFilter = (version: Version, keys: ReadonlyArray<Key>) => boolean
