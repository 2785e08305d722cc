/**
 * What travels so that a job's retry schedule can run where its handler has failed. An error loses its class and its
 * fields on the way out of a thread or a client. So that side gets the `Attempt`, and sends a `Decision` back. Clients
 * of a server use this too, so it imports nothing of the engine.
 */
import type * as Effect from "effect/Effect"

/** What the store knows of a job's attempts before a run. Times are in milliseconds since 1970. */
export interface EarlierAttempts {
  /** When the job's attempts began to count. It tells them from those before a `retry`, or of another job with its id. */
  readonly series: number
  /** `undefined` means 0. */
  readonly failures?: number | undefined
  readonly firstFailed?: number | undefined
  /** Set if the job is dead after this run, whatever its schedule says. */
  readonly isLast?: true | undefined
}

/** A run that has just failed. */
export interface Attempt extends EarlierAttempts {
  /** Identifies the run among those of all jobs and queues. */
  readonly run: string
  /** The store's time. */
  readonly now: number
}

/** The key of a hidden member of each `Run`, by which `JobThreads` gets the `Attempt`. */
export const attemptKey: unique symbol = Symbol.for("@weft/domain/attempt")

export interface WithAttempt {
  readonly [attemptKey]?: { readonly attempt: () => Effect.Effect<Attempt> }
}
