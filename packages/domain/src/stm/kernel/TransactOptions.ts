/**
 * The options of one transaction, as the kernel gets them, and the types of retry policies. `Tx.ts` exports the public
 * part of the options.
 */
import type * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Schedule from "effect/Schedule"
import type { Version } from "../../core/commits/Version.ts"
import type { Key, KeySpan } from "../../core/keys/Key.ts"
import type { Attempt } from "./Attempt.ts"
import type { Participant } from "./Participant.ts"

/** `Tx.Options` describes the first five. Only Weft itself sets the others. */
export interface TransactOptions {
  readonly retry?: Policy | undefined
  readonly timeout?: Duration.Input | undefined
  readonly label?: string | undefined
  readonly escalate?: boolean | undefined
  readonly readOnly?: boolean | undefined
  /** Adds the user's function to the stack of a failure. The kernel does not know the class `Definition`. */
  readonly definition?: Readonly<Record<"around" | "aroundUnmasked", Wrapper>> | undefined
  /** The label is Weft's own, not the user's. */
  readonly isOwn?: boolean | undefined
  /** The name of its span, if that is not its label. */
  readonly spanName?: string | undefined
  /** The body only repeats one operation, until that operation has a result. */
  readonly isOneOperation?: true | undefined
  /** The body runs no code of a user, and never waits for a change. So it saves the cost of the guards. */
  readonly isUnguarded?: true | undefined
  /** The transaction has priority over all keys, from its first attempt on. */
  readonly isExclusive?: true | undefined
  /**
   * With `readOnly`: the transaction sees this earlier state. The caller keeps that state readable, and releases it.
   */
  readonly asOf?: PastState | undefined
  /** Joins before the first attempt. */
  readonly participant?: Participant | undefined
  readonly external?: ExternalOptions | undefined
  /** Called when the commit waits for its batch. Later transactions of the process see its writes. */
  readonly onQueued?: (() => void) | undefined
  /** Called before each operation, with the context of its fiber. An operation for which it returns a defect does not run. */
  readonly refuse?: (context: Context.Context<never>) => Effect.Effect<never> | undefined
}

type Wrapper = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>

/** The names of the options of `Tx.fn`. */
export const fnOptionNames = { retry: true, timeout: true, escalate: true, readOnly: true, store: true }

/** The names in `Tx.Options`. */
export const txOptionNames = { ...fnOptionNames, label: true }

/** A version of the store that is held, and the store's time at that version. */
export interface PastState {
  /** A `HeldVersion`. The kernel does not know that class. */
  readonly held: object
  readonly nowMillis: number
}

/**
 * An *external transaction* is one of another system, which surrounds the user's body and commits together with the
 * attempt. So it can't wait for the run loop. Its owner calls `workAfterBody` and `mayCommit` as the last step of the body,
 * sends the commit, and sets `Attempt.isDecided`. These options change the contexts inside such a body.
 */
export interface ExternalOptions {
  readonly contextOfBranch: (context: Context.Context<never>, branch: Attempt) => Context.Context<never>
  /** Returns the context for effects that run after the commit, when the external transaction has ended. */
  readonly contextAfterCommit: (context: Context.Context<never>) => Context.Context<never>
  /** Whether a context belongs to an effect that the external transaction runs after its own commit. */
  readonly isAfterCommit: (context: Context.Context<never>) => boolean
}

/** A conflict, as a policy sees it. It does not fail the transaction by itself. */
export interface Conflict {
  /**
   * Keys that have changed since the transaction read them: the version it read, and the current one (`undefined` if
   * not known).
   */
  readonly keys: ReadonlyArray<{ readonly key: Key; readonly expected: Version; readonly actual: Version | undefined }>
  /** Ranges in which another transaction wrote or deleted something. */
  readonly ranges: ReadonlyArray<KeySpan>
  /**
   * The attempt that had the conflict, counted from 1. Only attempts with a conflict count, since the last `Tx.retry`.
   */
  readonly attempt: number
  /** Milliseconds since the first attempt failed. */
  readonly elapsedMillis: number
  /** Whether the other transaction ran in this process. */
  readonly local: boolean
  /** The database's error, if the conflict was a deadlock or a serialization failure of the caller's own statements. */
  readonly cause?: Error
}

/**
 * Builds a schedule that can inspect conflicts:
 * `($) => $(Schedule.recurs(5)).pipe(Schedule.while(({ input }) => ...))`.
 */
export type Builder = (
  $: <O, E, R>(schedule: Schedule.Schedule<O, Conflict, E, R>) => Schedule.Schedule<O, Conflict, E, R>
) => Schedule.Schedule<unknown, Conflict>

/** A retry policy. When it ends, the transaction fails with `RetriesExhausted`. */
export type Policy = Schedule.Schedule<unknown, Conflict> | Builder
