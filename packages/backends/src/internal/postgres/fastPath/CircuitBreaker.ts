/**
 * Decides when `PostgresStore.ts` tries the *fast path*: a cheaper procedure for commits, which gives up at any
 * conflict (`Changes.ts`). The batch must then be sent again.
 *
 * A failed try costs a round trip, and a successful one saves only a part of one. So a failure disables the path for a
 * number of batches. Each failure doubles that number, and each success lowers it by one. The path stays enabled while
 * under 5 % of the tries fail.
 */
import * as Context from "effect/Context"

/** The minimum and maximum number of batches that skip the fast path after a failure. */
const minSkipped = 16
const maxSkipped = 1024

export class CircuitBreaker {
  private toSkip = 0
  private backoffBatches = minSkipped

  /** Whether the next batch may try the fast path. Call it once for each batch. */
  mayTry(): boolean {
    if (this.toSkip === 0) return true
    this.toSkip--
    return false
  }

  succeeded(): void {
    this.backoffBatches = Math.max(this.backoffBatches - 1, minSkipped)
  }

  failed(): void {
    this.toSkip = this.backoffBatches
    this.backoffBatches = Math.min(this.backoffBatches * 2, maxSkipped)
  }
}

/**
 * Makes each `CircuitBreaker` of a store that is opened. Tests replace it, to count the tries and to keep the path
 * enabled.
 */
export const MakeCircuitBreaker = Context.Reference<() => CircuitBreaker>(
  "@weft/backends/postgres/MakeCircuitBreaker",
  {
    defaultValue: () => () => new CircuitBreaker()
  }
)
