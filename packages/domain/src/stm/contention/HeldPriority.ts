/**
 * The priority of one transaction, in its process and perhaps in all others, from the request until its release.
 *
 * Other writers wait meanwhile, so a timer releases the priority when the transaction has used up `maxPriorityTime`.
 * The time that it waits for an earlier priority does not count.
 *
 * `Contender.ts` owns this object. `LocalPriority.ts` delays the writers of this process. `SharedPriority.ts` delays
 * those of other processes, by a priority cell in the store.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { Footprint } from "../../core/commits/Footprint.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { LocalPriority, Priority } from "./LocalPriority.ts"
import { type SharedPriority, slowMillisOf } from "./SharedPriority.ts"
import type { UsedKeys } from "./UsedKeys.ts"

export interface PrioritizingEngine extends StoreClient {
  readonly localPriority: LocalPriority
  readonly sharedPriority: SharedPriority
}

export class HeldPriority implements Priority {
  private readonly engine: PrioritizingEngine
  /** What the priority protects: commits of this process that write any of this must wait. */
  reads: Footprint = new Footprint()
  /** The key of the priority cell, while the transaction has one. */
  sharedKey: Key | undefined = undefined
  isHeld = false
  private hadCell = false
  /** How long the transaction has had priority, up to the last `stopTimer`. */
  usedMillis = 0
  private timer: { readonly fiber: Fiber.Fiber<unknown>; readonly startMillis: number } | undefined = undefined

  constructor(engine: PrioritizingEngine) {
    this.engine = engine
  }

  /** Waits for priority in this process. A transaction that has it already keeps its position. */
  acquireLocal(used: UsedKeys): Effect.Effect<void> {
    return Effect.map(this.queueLocally(used), () => this.startTimer())
  }

  /**
   * Waits for priority in all processes.
   *
   * Another process learns of a new priority cell only from the response to its next commit, and that commit may still
   * cause a conflict. Such a conflict is costly for a slow attempt, and likely for a transaction that has had a turn or
   * a cell before. In these cases the transaction sleeps before its attempt (`sleepsFirst`), so that those commits come
   * first. It sleeps for `noticeMillis`, usually as long as its last body took. That body had a conflict, so the other
   * writers commit within such a time.
   */
  acquireShared(used: UsedKeys, noticeMillis: number, hadTurn: boolean): Effect.Effect<void, StoreError> {
    const { localPriority, sharedPriority } = this.engine
    // If the transaction still has a cell from its last attempt, the other processes know of it already.
    const isCellKnown = this.releaseCell()
    const slowMillis = slowMillisOf(this.engine)
    const sleepsFirst = !isCellKnown && (hadTurn || this.hadCell || noticeMillis >= slowMillis)
    if (isCellKnown) localPriority.wakeBlocked()
    const cell = used.nextCell()
    const acquired = Effect.andThen(this.queueLocally(used, cell), sharedPriority.acquire(this, cell, used.contested))
    return Effect.flatMap(acquired, () => {
      this.hadCell = this.sharedKey !== undefined
      this.startTimer()
      return sleepsFirst ? Effect.sleep(Math.min(noticeMillis, slowMillis)) : Effect.void
    })
  }

  private queueLocally({ contested, reads }: UsedKeys, cell?: Footprint): Effect.Effect<void> {
    this.reads = reads.copy()
    this.isHeld = true
    return this.engine.localPriority.acquire(this, contested, cell)
  }

  startTimer(): void {
    const { engine } = this
    if (!this.isHeld || this.timer !== undefined) return
    const left = Effect.sleep(engine.options.maxPriorityMillis - this.usedMillis)
    const expire = Effect.map(left, () => {
      this.timer = undefined
      this.usedMillis = engine.options.maxPriorityMillis
      this.release()
    })
    const startMillis = monotonicMillis(engine.clock)
    this.timer = { fiber: engine.forkWith(engine.context, expire), startMillis }
  }

  stopTimer(): void {
    const { timer } = this
    if (timer === undefined) return
    this.timer = undefined
    this.usedMillis += monotonicMillis(this.engine.clock) - timer.startMillis
    timer.fiber.interruptUnsafe()
  }

  /** Releases the priority cell. Returns whether there was one. */
  private releaseCell(): boolean {
    if (this.sharedKey === undefined) return false
    this.engine.sharedPriority.release(this.sharedKey)
    this.sharedKey = undefined
    return true
  }

  release(): void {
    if (!this.isHeld) return
    this.isHeld = false
    this.stopTimer()
    this.releaseCell()
    this.engine.localPriority.release(this)
  }
}
