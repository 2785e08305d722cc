/**
 * Removes the expired tuples of a space. They have no index by time, so this searches the space page by page.
 *
 * `StoreTupleSpace.ts` runs `step` as the cleanup task of the space.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { type Key, prefixEnd, successor } from "@weft/domain/core/keys/Key"
import { expiryOf } from "@weft/domain/core/values/ValueMetadata"
import { inSmallSteps } from "@weft/domain/unstable"
import type { StoreError } from "@weft/domain/StoreError"
import type { SpaceCells } from "./SpaceCells.ts"

/** The number of tuples in one page. */
const pageSize = 256

/** Time between two pages, in milliseconds, unless the space is full. */
const intervalMillis = 1000

/** The progress of the search in one store. */
interface Progress {
  from: Key
  /** The earliest expiry time among the tuples that this pass has seen. */
  nextMillis: number
  /** Passes to do without a pause, because the space is full. */
  urgentPasses: number
}

export class ExpirySearch<T extends ReadonlyArray<unknown>> {
  private readonly cells: SpaceCells<T>
  private readonly byEngine = new WeakMap<object, Progress>()

  constructor(cells: SpaceCells<T>) {
    this.cells = cells
  }

  private progressIn(engine: object): Progress {
    const known = this.byEngine.get(engine) ?? { from: this.cells.keys.tuples, nextMillis: Infinity, urgentPasses: 0 }
    this.byEngine.set(engine, known)
    return known
  }

  /** Searches the whole space soon. */
  readonly hurry: Effect.Effect<void, never, any> = Effect.gen({ self: this }, function* () {
    const { base } = this.cells
    const { engine } = yield* base.store
    // The rest of the current pass, and a full one.
    this.progressIn(engine).urgentPasses = 2
    engine.dueWork.schedule(base.expiring!, yield* base.now, yield* Clock.Clock, "foreignWrite")
  })

  /** Searches the next page. Returns the time at which to continue. */
  readonly step: Effect.Effect<number, StoreError, any> = inSmallSteps(pageSize, (limit) =>
    Effect.gen({ self: this }, function* () {
      const { base, delayed, keys } = this.cells
      const progress = this.progressIn((yield* base.store).engine)
      // A tuple may have expired in its backoff.
      if (progress.from === keys.tuples) yield* delayed.promoteAll(false)
      const range = { start: progress.from, end: prefixEnd(keys.tuples), limit }
      const page = yield* base.operation("expired", (tx) => tx.peek(range))
      const now = yield* base.now
      const expired: Array<Key> = []
      for (const { key, value } of page) {
        const expiry = expiryOf(value) ?? Infinity
        if (expiry <= now) expired.push(key)
        else progress.nextMillis = Math.min(progress.nextMillis, expiry)
      }
      if (expired.length > 0) yield* base.operation("reap", (tx) => this.cells.removeExpired(tx, expired))
      if (page.length === limit) {
        progress.from = successor(page.at(-1)!.key)
        return now + (progress.urgentPasses > 0 || expired.length === limit ? 1 : intervalMillis)
      }
      const { nextMillis, urgentPasses } = progress
      Object.assign(progress, { from: keys.tuples, nextMillis: Infinity, urgentPasses: Math.max(0, urgentPasses - 1) })
      return urgentPasses > 1 ? now + 1 : Math.max(nextMillis, now + intervalMillis)
    })
  )
}
