/**
 * Fits work on many items into the limits of a store. The size of a response or a commit is not known in advance: values
 * can be large, an entry can have many index cells, and a job that ends also rewrites its parents. So a step is tried, and
 * tried again with fewer items.
 */
import * as Effect from "effect/Effect"
import { isTooLarge } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"

/** After this many successes, a lowered limit doubles. If all items are large, one step in five is then refused. */
const successesToGrow = 2

/** How many items the next step may handle. */
export class StepLimit {
  private readonly max: number
  private limit: number
  private successes = 0

  constructor(max: number) {
    this.max = max
    this.limit = max
  }

  /** Runs a step. If the store refuses it as too large, runs it again with a quarter of the items, down to one. */
  run<A, E, R>(step: (limit: number) => Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.suspend(() => {
      const limit = this.limit
      return Effect.matchEffect(step(limit), {
        onSuccess: (result) => {
          if (++this.successes % successesToGrow === 0) this.limit = Math.min(this.max, 2 * this.limit)
          return Effect.succeed(result)
        },
        onFailure: (error) => {
          if (!(StoreError.is(error) && isTooLarge(error) && limit > 1)) return Effect.fail(error)
          this.limit = Math.ceil(limit / 4)
          this.successes = 0
          return this.run(step)
        }
      })
    })
  }
}

/**
 * Makes a step that handles up to `limit` items, at first `max`. If the store refuses the step as too large, it runs
 * again with fewer. Later runs of the same effect begin with the lower limit, which grows again as they succeed.
 */
export const inSmallSteps = <A, R>(
  max: number,
  step: (limit: number) => Effect.Effect<A, StoreError, R>
): Effect.Effect<A, StoreError, R> => new StepLimit(max).run(step)
