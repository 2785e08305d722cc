/**
 * Lets a transaction keep its tokens of a rate limit when Weft runs its body again, for `WeftRateLimiter.ts`. Tokens
 * are acquired outside the transaction, so each attempt would otherwise acquire more.
 *
 * Each acquisition belongs to the attempt or branch that has asked for it. Only once that is discarded does an equal
 * request of the same transaction reuse the acquisition. So two equal requests in one attempt still cost two tokens.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { Attempt } from "../../stm/kernel/Attempt.ts"
import { restartExit } from "../../stm/kernel/bailouts.ts"
import type { RunningTransaction } from "../../stm/kernel/RunningTransaction.ts"
import { attemptOf } from "../../stm/context/currentAttempt.ts"
import { refuseSharing } from "../../stm/operations/sharedCommits.ts"

interface Acquisition {
  readonly request: string
  readonly fiber: Fiber.Fiber<unknown, unknown>
  owner: Attempt
}

/**
 * Whether the attempt is over, or the branch was aborted to run again. A branch that has returned or failed keeps its
 * tokens.
 */
const isDiscarded = ({ active, abortReason, parent }: Attempt): boolean =>
  parent === undefined ? !active : (!active && abortReason !== undefined) || isDiscarded(parent)

export class TakenTokens {
  private readonly acquisitions = new WeakMap<RunningTransaction, Set<Acquisition>>()

  /**
   * Runs `take`, unless an earlier attempt of the caller's transaction has made the same request. A request that failed
   * or was rate-limited has taken nothing, so the next attempt repeats it.
   */
  once<A, E>(request: unknown, take: Effect.Effect<A, E>, isRefusal: (result: A) => boolean): Effect.Effect<A, E> {
    return Effect.withFiber((caller) => {
      const owner = attemptOf(caller)
      if (owner !== undefined && refuseSharing(owner)) return restartExit
      // A fiber that has outlived its transaction would reuse its own acquisition forever.
      if (owner === undefined || isDiscarded(owner)) return take
      const acquisitions = this.acquisitions.get(owner.transaction) ?? new Set()
      this.acquisitions.set(owner.transaction, acquisitions)
      const id = JSON.stringify(request)
      for (const earlier of acquisitions) {
        if (earlier.request !== id || !isDiscarded(earlier.owner)) continue
        earlier.owner = owner
        // The cast is right, because equal requests have the same type of result.
        return Fiber.join(earlier.fiber as Fiber.Fiber<A, E>)
      }
      // The end of an attempt may interrupt the caller after the store has taken the tokens. Another fiber keeps the
      // result.
      const fiber = Effect.runForkWith(caller.context)(take)
      const taken = { request: id, fiber, owner }
      acquisitions.add(taken)
      fiber.addObserver((exit) => {
        if (exit._tag === "Failure" || isRefusal(exit.value)) acquisitions.delete(taken)
      })
      return Fiber.join(fiber)
    })
  }
}
