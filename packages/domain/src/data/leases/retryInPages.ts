/**
 * The caller's side of `retryDelayed`: asks for one page after the other (`DelayedWork.ts`). Clients of a server use
 * this too, so it imports nothing of the engine.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { StepLimit } from "../../stm/store/StepLimit.ts"

/** The maximum number of delayed items or tuples that one page has. */
export const maxRetriedInPage = 256

/** How far a call has come. */
export interface RetryCursor {
  /** The last key that was handled, without its prefix. So a forged cursor can't name a cell of another collection. */
  readonly after: Key
  /** The store's version at the first page. */
  readonly began: Version
}

export interface RetriedPage {
  readonly retried: number
  /** Absent after the last page. */
  readonly next?: RetryCursor | undefined
}

export type RetryPage<R> = (limit: number, cursor: RetryCursor | undefined) => Effect.Effect<RetriedPage, StoreError, R>

/** Returns how many backoffs all pages have ended. */
export const retryInPages = Effect.fnUntraced(function* <R>(retryPage: RetryPage<R>) {
  const stepLimit = new StepLimit(maxRetriedInPage)
  let total = 0
  for (let cursor: RetryCursor | undefined; ;) {
    const { next, retried }: RetriedPage = yield* stepLimit.run((limit) => retryPage(limit, cursor))
    total += retried
    if (next === undefined) return total
    cursor = next
  }
})
