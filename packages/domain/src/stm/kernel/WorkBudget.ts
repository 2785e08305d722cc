/**
 * Keeps loops of large operations from blocking the event loop. Effect's scheduler pauses a fiber after 2,048 steps,
 * but one step may read a whole page. On a store in memory or a file, nothing else makes such a loop wait, so it could
 * read 100 pages in one iteration of the event loop. Each engine has one `WorkBudget` to prevent that.
 *
 * Operations count their entries, and the next operation yields once an iteration has had two pages. The pause comes
 * before an operation, so never between taking an item and returning it to the caller. `TimeSlices.ts` can't do this,
 * because it stops no running fiber.
 */
import type * as Fiber from "effect/Fiber"

/**
 * Half a page, so that a page of 1,000 entries counts as one. An operation yields when the count has reached this
 * number twice in one iteration.
 */
const maxEntries = 512

/** What a wake-up counts as, in entries. So an iteration has at most 64 wake-ups. */
const entriesPerWakeUp = 16

export class WorkBudget {
  private entries = 0
  /** Whether the count has reached its maximum before, in this iteration of the event loop. */
  private isSameIteration = false

  /** Counts entries that an operation has read or written. */
  spend(entries: number): void {
    this.entries += entries
  }

  /** Counts a wake-up. It restarts Effect's count of steps, so fibers that wake each other in turn would never pause. */
  spendWakeUp(): void {
    this.spend(entriesPerWakeUp)
  }

  /** Whether a fiber must yield before its next operation. */
  mustYield(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    return this.entries >= maxEntries && this.isIterationLong(fiber)
  }

  /**
   * The count may be the sum of many short iterations, which must not cost a pause. So a scheduled task detects the end
   * of the current iteration.
   */
  private isIterationLong(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    this.entries = 0
    if (this.isSameIteration) return true
    this.isSameIteration = true
    fiber.currentDispatcher.scheduleTask(() => (this.isSameIteration = false), 0)
    return false
  }
}
