/**
 * Lets a handler that only waits *lend* its slot in its worker's `concurrency` to another job. A workflow does so
 * during a short sleep, if a suspension would cost a long replay. The job stays active meanwhile.
 *
 * Only the dispatcher gives slots back, and only between two dispatches. So a returning lender and a job that is being
 * taken never get the same slot. While both want slots, they alternate, so neither starves the other.
 *
 * A handler that expects a very short wait can instead *keep* its slot, for as long as the worker has a spare one. No
 * job waits for it then, so it overtakes none when it continues.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"

/**
 * The maximum number of handlers of one worker that have lent their slots. Each keeps its memory, and an entry in the
 * active list.
 */
export const maxLentSlots = 1_000

/** A lender that gets no slot back for this many milliseconds gives up, because another worker may have one. */
const maxReturnMillis = 3_000

/**
 * Lends the handler's slot until `wait` ends, and then waits for a free one. Returns `false` as soon as the handler
 * can't continue in this worker: no slot is free within `maxReturnMillis`, the worker stops or has `maxLentSlots`, or
 * the queue is paused or has a limit. The handler then has no slot, and must end without further work.
 *
 * A handler that would lose work by leaving passes `pinnedUntil`. It waits for a slot, and for the end of a pause,
 * until that effect ends or the worker stops. Beyond `maxLentSlots`, it keeps its slot.
 */
type Lend = (wait: Effect.Effect<unknown>, pinnedUntil?: Effect.Effect<unknown>) => Effect.Effect<boolean>

/** What a handler can do with its slot while it waits. */
export interface Slot {
  readonly lend: Lend
  /** Whether the worker has a spare slot, and knows of no pause or limit of its queue. */
  readonly mayKeep: () => boolean
  /**
   * Keeps the slot until `wait` ends, and calls `onWanted` if `mayKeep` turns `false` meanwhile. `wait` says whether the
   * handler has more to do. Returns `false` if it must not do that, because the queue is paused or has a limit.
   */
  readonly keep: (wait: Effect.Effect<boolean>, onWanted: () => void) => Effect.Effect<boolean>
}

export const Slot = /* @__PURE__ */ Context.Reference<Slot>("@weft/domain/Slot", {
  defaultValue: () => ({ lend: () => Effect.succeed(false), mayKeep: () => false, keep: () => Effect.succeed(false) })
})

/** What the lenders need of their worker. */
interface Worker {
  /** Tells the dispatcher that a slot is free, or wanted. */
  readonly notify: () => void
  readonly untilStopped: Effect.Effect<unknown>
  /** Waits until the queue is paused or has a limit. */
  readonly untilLimited: Effect.Effect<unknown>
  readonly untilUnpaused: Effect.Effect<unknown>
  /** Whether the queue is neither paused nor limited now. */
  readonly isOpen: Effect.Effect<boolean>
  readonly mayKeep: Slot["mayKeep"]
}

export class LentSlots implements Slot {
  private readonly worker: Worker
  /** A latch for each lender, which opens when it has a slot again. */
  private readonly lenders = new Set<Latch.Latch>()
  /** The lenders that want a slot, the first to ask first. */
  private readonly returning = new Set<Latch.Latch>()
  /** The `onWanted` of each handler that keeps its slot. */
  private readonly keepers = new Set<() => void>()
  private areLendersNext = true

  constructor(worker: Worker) {
    this.worker = worker
  }

  get size(): number {
    return this.lenders.size
  }

  readonly lend: Lend = (wait, pinnedUntil) =>
    Effect.suspend(() => {
      if (this.size >= maxLentSlots) return pinnedUntil ? Effect.as(wait, true) : Effect.succeed(false)
      const { isOpen, notify, untilLimited, untilStopped, untilUnpaused } = this.worker
      const slot = Latch.makeUnsafe()
      const join = (set: Set<Latch.Latch>) =>
        Effect.map(
          Effect.sync(() => set.add(slot)),
          notify
        )
      // `untilLimited` learns of a pause a little later. No work may start after a pause has committed, so ask again.
      const mayContinue = Effect.andThen(slot.await, pinnedUntil ? Effect.as(untilUnpaused, true) : isOpen)
      const giveUp = Effect.as(Effect.delay(pinnedUntil ?? Effect.void, maxReturnMillis), false)
      const returned = Effect.andThen(
        Effect.all([join(this.lenders), wait, join(this.returning)]),
        Effect.raceFirst(mayContinue, giveUp)
      )
      const untilClosed = pinnedUntil ? untilStopped : Effect.raceFirst(untilStopped, untilLimited)
      return Effect.ensuring(
        Effect.raceFirst(returned, Effect.as(untilClosed, false)),
        Effect.sync(() => this.forget(slot))
      )
    })

  readonly mayKeep: Slot["mayKeep"] = () => this.worker.mayKeep()

  readonly keep: Slot["keep"] = (wait, onWanted) =>
    Effect.acquireUseRelease(
      Effect.sync(() => this.keepers.add(onWanted)),
      () => Effect.flatMap(wait, (goesOn) => (goesOn ? this.worker.isOpen : Effect.succeed(true))),
      () => Effect.sync(() => this.keepers.delete(onWanted))
    )

  private forget(slot: Latch.Latch): void {
    this.lenders.delete(slot)
    this.returning.delete(slot)
  }

  /**
   * Gives up to `free` slots back, unless the dispatcher `wantsJobs` and is next in the alternation. Returns how many
   * free slots are left. Also tells the handlers that keep their slots if they no longer may.
   */
  giveBack(free: number, wantsJobs: boolean): number {
    if (this.keepers.size > 0 && !this.mayKeep()) for (const onWanted of this.keepers) onWanted()
    if (free <= 0) return 0
    const slots = this.areLendersNext || !wantsJobs ? [...this.returning].slice(0, free) : []
    this.areLendersNext = slots.length < free
    for (const slot of slots) this.forget(slot)
    for (const slot of slots) slot.openUnsafe()
    return free - slots.length
  }
}
