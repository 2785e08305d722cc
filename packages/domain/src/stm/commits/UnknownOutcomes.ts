/**
 * Makes sure that the outcome of a commit whose reply was lost can still be looked up later. `Store.outcome` needs it,
 * and so does the requeue of an interrupted take.
 *
 * A store remembers only the last `outcomesPerClient` ids of a process, and each commit that fails in an outage uses up
 * an id. So the first commit after a long outage would make the store forget the commit with which the outage began.
 * Before that can happen, the engine asks for the unknown outcomes, and remembers them itself. It sends no commit until
 * it has them.
 *
 * Measured in simulated time, with 20 commits a second in an outage of 5 minutes: without this, an interrupted take
 * lost its item.
 */
import * as Effect from "effect/Effect"
import { isTransient, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Outcome } from "../../core/commits/Commit.ts"
import { noReads } from "../../core/commits/Reads.ts"
import { epochOf } from "../../core/commits/Version.ts"
import type { StoreClient } from "../client/StoreClient.ts"

/**
 * The engine remembers up to this many outcomes that it has asked for. An outage adds fewer than `outcomesPerClient`.
 */
const maxRememberedOutcomes = 65_536

/** The maximum number of concurrent lookups. */
const maxLookups = 16

export class UnknownOutcomes {
  private readonly engine: StoreClient
  /** The sequences whose outcomes only the store has. */
  private readonly open = new Set<number>()
  private readonly remembered = new Map<number, Outcome>()

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  add(sequence: number): void {
    if (!this.remembered.has(sequence)) this.open.add(sequence)
  }

  get(sequence: number): Outcome | undefined {
    return this.remembered.get(sequence)
  }

  /** Returns the lowest sequence whose outcome the store must keep, or `max` if that is lower. */
  lowest(max: number): number {
    if (this.open.size > 0) for (const sequence of this.open) max = Math.min(max, sequence)
    return max
  }

  /**
   * Whether the next batch must wait for `ask`. That is so once half of `outcomesPerClient` ids were used since the
   * oldest unknown outcome. Half is a safe margin, because one batch uses a quarter at most.
   */
  get mustAsk(): boolean {
    const { limits, sequence } = this.engine
    return sequence - this.lowest(sequence) > limits.outcomesPerClient / 2
  }

  /** Asks for all unknown outcomes. Fails in an outage, with an error for the commits that have waited. */
  readonly ask: Effect.Effect<void, StoreError> = Effect.suspend(() =>
    Effect.forEach([...this.open], (sequence) => this.askFor(sequence), { concurrency: maxLookups, discard: true })
  ).pipe(
    Effect.tapError(() => this.dropEarlierEpochs),
    Effect.mapError(notSent)
  )

  private askFor(sequence: number): Effect.Effect<void, StoreError> {
    return Effect.matchEffect(this.engine.askOutcome({ client: this.engine.clientId, sequence }), {
      onSuccess: (outcome) => Effect.sync(() => this.remember(sequence, outcome)),
      // A lookup that the store refuses permanently must not stop all commits.
      onFailure: (error) =>
        isTransient(error) || error.mayHaveTakenEffect
          ? Effect.fail(error)
          : Effect.sync(() => this.open.delete(sequence))
    })
  }

  private remember(sequence: number, outcome: Outcome): void {
    const { open, remembered } = this
    open.delete(sequence)
    if (remembered.set(sequence, outcome).size > maxRememberedOutcomes)
      remembered.delete(remembered.keys().next().value!)
  }

  /**
   * Gives up on the outcomes of commits from earlier epochs. Called when `ask` has failed. After a move, the lookup of
   * such an outcome goes to the old location, which may never respond again. That must not hold up commits to the new
   * location.
   */
  private readonly dropEarlierEpochs: Effect.Effect<void, StoreError> = Effect.suspend(() =>
    Effect.map(this.engine.backend.read(noReads), ({ version }) => {
      for (const sequence of this.open)
        if ((this.engine.minEpochOf(sequence) ?? 0) < epochOf(version)) this.open.delete(sequence)
    })
  )
}

function notSent(cause: StoreError): StoreError {
  return unavailable(
    "The commit was not sent, because the store has not yet reported the outcomes of earlier ones. Nothing was written. " +
      `Try again. The last lookup failed with ${cause.message}`,
    { cause }
  )
}
