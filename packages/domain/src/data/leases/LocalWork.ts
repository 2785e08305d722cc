/**
 * Tracks what the workers of this process do in a tenant's store, so that the tenant doesn't close in the middle of it.
 * The store can't tell that: it doesn't know of a take that is in flight, or that a run only sleeps.
 *
 * Other stores stay open, and track nothing.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import { sharedByCopies } from "../../backend/copies.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Session } from "../sessions/Sessions.ts"
import { engineIn } from "../../stm/engine/Engine.ts"
import type { StoreKey, StoreShape } from "../../stm/engine/StoreKey.ts"
import { retry, type TxView } from "../../stm/kernel/TxView.ts"
import type { Store } from "../../stm/store/Store.ts"

/**
 * - `running`: the handler of a job, or a commit that may start one.
 * - `item`: the handler of an item or a tuple, or the commit that ends its lease.
 * - `sleeping`: a part of a running handler in which it only waits for a time.
 * - `awaiting`: a wait for the result of a job or a workflow.
 */
type Kind = "running" | "item" | "sleeping" | "awaiting"

/**
 * While a tenant closes, workers take no jobs, but for at most this many milliseconds, because a finalizer may wait
 * until a queue is empty.
 */
const maxClosingMillis = 15_000

export class LocalWork {
  /**
   * Work other than jobs adds a check here as the tenant closes. These run after the last write, and each returns the
   * store's time at which the tenant must open again, or `Infinity`.
   */
  readonly lastChecks: Array<Effect.Effect<number, StoreError, Store>> = []
  /** Exactly one of these is open. They say whether workers may take jobs. */
  readonly takesAllowed = Latch.makeUnsafe(true)
  readonly takesStopped = Latch.makeUnsafe(false)
  /** Open while workers may take items and tuples. */
  readonly itemTakesAllowed = Latch.makeUnsafe(true)
  /** Set by a take that may wait for long and so can't count as running. The tenant resets it. */
  hasTaken = false
  // `draining`: the tenant takes no new job, so that it can close to make room for another tenant (`waking.ts`).
  state: "open" | "draining" | "closing" = "open"
  private readonly counts = { running: 0, item: 0, sleeping: 0, awaiting: 0 }

  /** Whether a close would interrupt something. */
  get isRunning(): boolean {
    return this.counts.running + this.counts.item > 0 || this.hasTaken
  }

  /**
   * Whether a handler or a commit is running and not just sleeping, or the tenant has drained and is about to close.
   */
  get isBusy(): boolean {
    const running = this.counts.running + this.counts.item
    return running > this.counts.sleeping || (this.state === "draining" && running === 0)
  }

  enter(state: LocalWork["state"]): void {
    if (this.state !== "closing") this.state = state
    this.updateLatches()
  }

  /** Allows takes again after `maxClosingMillis`. Run this while the tenant closes. */
  get unblockClose(): Effect.Effect<never> {
    return Effect.delay(this.track("awaiting", Effect.never), maxClosingMillis)
  }

  track<A, E, R>(kind: Kind, self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    const add = (count: number) =>
      Effect.sync(() => {
        this.counts[kind] += count
        this.updateLatches()
      })
    return Effect.acquireUseRelease(
      add(1),
      () => self,
      () => add(-1)
    )
  }

  private updateLatches(): void {
    const { takesAllowed, takesStopped } = this
    // A handler or a finalizer that waits for another job would never end if that job could not start.
    const isAllowed = this.state === "open" || this.counts.awaiting > 0
    const [opened, closed] = isAllowed ? [takesAllowed, takesStopped] : [takesStopped, takesAllowed]
    closed.closeUnsafe()
    opened.openUnsafe()
    // A job may have handed a step to the worker of a queue or a tuple space, and wait for it.
    if (isAllowed || this.counts.running > 0) this.itemTakesAllowed.openUnsafe()
    else this.itemTakesAllowed.closeUnsafe()
  }
}

/** The work in each tenant, by its engine. */
export const localWork: WeakMap<object, LocalWork> = sharedByCopies("localWork", () => new WeakMap())

/** How often a take of `process` checks whether its tenant allows takes again, in milliseconds. */
const stoppedTakeMillis = 1_000

/** Whether `noteTake` would return, and not wait. */
export const allowsTakes = (tx: TxView): boolean => localWork.get(engineIn(tx))?.takesStopped.isOpen() !== true

/** Called by a transaction that is about to take jobs without a worker. Lets it wait if its tenant allows no take. */
export const noteTake = (tx: TxView): void => {
  const work = localWork.get(engineIn(tx))
  if (work === undefined) return
  if (work.takesStopped.isOpen()) {
    tx.wakeAt(tx.nowMillis() + stoppedTakeMillis)
    throw retry
  }
  work.hasTaken = true
}

/**
 * Tracks the commit that ends a run. If that fails, it is retried in the background, and a close would make the job run
 * again. So the run then counts for as long as its lease may last.
 */
export const trackedEnd = <A, E>(
  store: StoreKey<any>,
  session: Session,
  end: Effect.Effect<A, E, any>,
  kind: Kind = "running"
) =>
  Effect.flatMap(store, ({ engine }: StoreShape) => {
    const work = localWork.get(engine)
    if (work === undefined || session.isLost()) return end
    const stay = Effect.sync(() => engine.fork(work.track(kind, Effect.sleep(session.leaseMillis))))
    return work.track(
      kind,
      Effect.tapError(end, () => stay)
    )
  })

/** Runs `self`, and tracks it if the store is a tenant's. */
export const tracked = <A, E, R, Id>(
  store: StoreKey<Id>,
  kind: Kind,
  self: Effect.Effect<A, E, R>
): Effect.Effect<A, E, R | Id> =>
  Effect.flatMap(store, ({ engine }: StoreShape) => localWork.get(engine)?.track(kind, self) ?? self)
