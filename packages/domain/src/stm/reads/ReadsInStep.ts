/**
 * Delays first reads briefly, so that the few concurrent callers of a busy process batch their requests into shared
 * calls to the store. Each caller reads, commits, and begins again. Without the delay they drift apart, until nearly
 * every request is a call of its own. A call costs far more CPU time than one more request in it.
 *
 * So a writer's first read waits while enough other requests are open. The read is sent after the next batch's
 * response, together with the reads of the callers which that response wakes. From then on these callers are in step.
 * Measured for transfers among many accounts, with 4 callers in each process: 0.5 calls per transfer instead of 1.
 *
 * There is no delay for a read without concurrent requests, a transaction that only reads, a transaction that has met
 * contention or commits with the user's SQL, and reads of Weft's own cells, queues and jobs. A *writer* is a
 * transaction with the same label as one that wrote when it last ran.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { ReadReply, ReadRequest } from "../../backend/Backend.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { isTestClock } from "../../backend/time/StoreClock.ts"
import type { GroupCommit } from "../commits/GroupCommit.ts"
import type { ContendedEngine } from "../contention/Contender.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"

/** The longest time that a read waits for a commit, in milliseconds. If batches usually take longer, no read waits. */
export const maxStepMillis = 20

/** The maximum number of waiting reads. A larger group is worth a call of its own, and is sent without waiting. */
const maxWaitingReads = 3

/** A caller that a response has woken comes to its next read within this many iterations of the scheduler. */
const wakeIterations = 3

/** After a read has waited, the reads of woken callers are still gathered into one call for this many responses. */
const responsesInStep = 16

export class ReadsInStep {
  private readonly engine: ContendedEngine
  private readonly groupCommit: GroupCommit
  private readonly fork: (work: Effect.Effect<void>) => Fiber.Fiber<void>
  /** The number of writers' first reads that are in flight. Each will lead to a commit. */
  private readsInFlight = 0
  /**
   * Whether one of these reads has begun in this iteration of the scheduler, so that further reads can share its call.
   */
  private isCallOpen = false
  private waiting = 0
  /** Ends the wait of the reads. It exists while some wait, or while woken callers may still join them. */
  private released: Deferred.Deferred<void> | undefined = undefined
  private timer: Fiber.Fiber<void> | undefined = undefined
  private isReleasing = false
  private responsesLeft = 0

  constructor(engine: ContendedEngine, groupCommit: GroupCommit) {
    this.engine = engine
    this.groupCommit = groupCommit
    // The forked fibers are short-lived, and release waiting reads. So the closing engine must not interrupt them.
    this.fork = Effect.runForkWith(engine.context)
    groupCommit.onResponse = () => {
      // Release the waiting reads, together with those of the callers that this response wakes. But if no read waits
      // and enough requests are still open, the woken writers wait for the next response instead.
      if (this.waiting > 0 || (this.responsesLeft-- > 0 && !this.isWorthWaiting(1))) this.releaseSoon()
    }
  }

  /** Sends the first request of a transaction. */
  read(transaction: RunningTransaction, request: ReadRequest): Effect.Effect<ReadReply, StoreError> {
    const { backend } = this.engine
    const read = backend.read(request)
    // A process with one caller at a time pays nothing.
    if (!this.isReleasing && !this.groupCommit.hasCompany) return read
    if (backend.readCache?.sharesCalls?.() !== true || !this.mayWait(transaction, request)) return read
    const isWriter = this.groupCommit.writingLabels.has(transaction.label)
    const send = isWriter ? this.countInFlight(read) : read
    return Effect.suspend(() => {
      if (!this.isReleasing && !(isWriter && !this.isCallOpen && this.isWorthWaiting(this.waiting + 1))) {
        if (isWriter) this.release()
        return send
      }
      if (!this.isReleasing) this.responsesLeft = responsesInStep
      this.waiting++
      if (this.released === undefined) this.timer = this.fork(this.releaseLater)
      return Effect.andThen(Deferred.await((this.released ??= Deferred.makeUnsafe())), send)
    })
  }

  private mayWait({ contender, options }: RunningTransaction, { keys, ranges }: ReadRequest): boolean {
    if (contender !== undefined || options.external !== undefined) return false
    // Readers and writers share the label that Weft gives to a transaction without a name.
    if (options.isOwn === true) return false
    // A `TestClock` may stand still forever. If the open commits were withdrawn, nothing would end the wait.
    if (isTestClock(this.engine.clock)) return false
    const { hotRanges } = this.engine.turnQueue
    return keys.some((key) => hotRanges.mayBeHot(key)) || ranges.some(({ start }) => hotRanges.mayBeHot(start))
  }

  /** Whether `reads` reads should wait: there must be at least as many open requests, and at least two. */
  private isWorthWaiting(reads: number): boolean {
    const { batchMillis, gatheringTurns, openCount } = this.groupCommit
    if (reads > maxWaitingReads || batchMillis > maxStepMillis || gatheringTurns > 0) return false
    return this.readsInFlight + openCount >= Math.max(reads, 2)
  }

  private countInFlight(read: Effect.Effect<ReadReply, StoreError>): Effect.Effect<ReadReply, StoreError> {
    // The fiber may be interrupted between any two steps, so it counts its read only once the finalizer is in place.
    let isCounted = false
    const begin = Effect.suspend(() => {
      isCounted = true
      this.readsInFlight++
      if (!this.isCallOpen) this.fork(this.closeCall)
      this.isCallOpen = true
      return read
    })
    return Effect.onExitPrimitive(begin, () => {
      if (isCounted) this.readsInFlight--
      if (this.waiting > 0) this.fork(this.releaseIfAlone)
      return undefined
    })
  }

  private readonly closeCall = Effect.map(Effect.yieldNow, () => void (this.isCallOpen = false))

  /**
   * Releases the reads if too few requests are still open. The writer that they wait for may continue reading, or fail,
   * instead of committing.
   */
  private readonly releaseIfAlone = Effect.map(Effect.yieldNow, () => {
    if (!this.isReleasing && !this.isWorthWaiting(this.waiting)) this.release()
  })

  private readonly releaseLater = Effect.map(Effect.sleep(maxStepMillis), () => {
    this.timer = undefined
    this.release()
  })

  private releaseSoon(): void {
    if (this.isReleasing) return
    this.isReleasing = true
    this.released ??= Deferred.makeUnsafe()
    this.fork(this.releaseAfterWakeUps)
  }

  private readonly releaseAfterWakeUps = Effect.map(Effect.replicateEffect(Effect.yieldNow, wakeIterations), () => {
    this.isReleasing = false
    this.release()
  })

  private release(): void {
    const { released, timer } = this
    if (released === undefined || this.isReleasing) return
    this.released = this.timer = undefined
    this.waiting = 0
    timer?.interruptUnsafe()
    Deferred.doneUnsafe(released, Effect.void)
  }
}
