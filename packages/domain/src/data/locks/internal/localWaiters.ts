/**
 * Lets a request sleep, without reading the store, while an earlier request of its own process shows that it must wait.
 * Tickets, their order and each grant stay in the store. So a request that wakes too early just keeps waiting there.
 *
 * - A semaphore grants strictly in order. So its request watches an earlier local request, and sleeps until that one
 *   has stopped waiting. It watches the latest request after which enough local requests follow to take all permits,
 *   plus `maxReadingAhead` more. So it wakes early enough to read the queue before a permit is free for it. Without
 *   this sleep, each request would read twice as many requests as can hold permits, and would have to repeat that read
 *   later.
 * - A writer of a path sleeps until the previous writer of its session has given the path up, and then reads once. With
 *   a store in memory, that takes a third of the CPU time of watching the tickets ahead. Over a network this is not
 *   used: the writer doesn't read in advance, so each grant would take another round trip.
 */
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../../backend/copies.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { type Demand, exclusive } from "../../../core/locks/TicketsAhead.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import { OnWait } from "../../../stm/waiting/OnWait.ts"
import type { Session } from "../../sessions/Sessions.ts"

/** How many requests of a process read a semaphore's queue in advance, beyond those that could hold all permits. */
const maxReadingAhead = 6

/** The local requests in one queue of the store. */
interface WaitQueue {
  count: number
  /** The most recent requests, the oldest first. `weight` is the sum of their weights. */
  readonly latest: Array<LocalWaiter>
  weight: number
  /** The request just before `latest`, which a new request may watch. */
  watched: LocalWaiter | undefined
}

/**
 * The wait queues, by the key prefix of their queue in the store. This is not a `Map`, because a large `Map` gets slow
 * if one key is deleted and added again and again.
 */
type WaitQueues = Record<Key, WaitQueue | undefined>

const waitQueuesByOwner = sharedByCopies("localWaiters", () => new WeakMap<Engine | Session, WaitQueues>())

const waitQueuesOf = (owner: Engine | Session): WaitQueues => {
  let waitQueues = waitQueuesByOwner.get(owner)
  if (waitQueues === undefined) waitQueuesByOwner.set(owner, (waitQueues = Object.create(null) as WaitQueues))
  return waitQueues
}

/** Adds a request, and returns the earlier one that it may wait for. */
const addToQueue = (waitQueue: WaitQueue, waiter: LocalWaiter, readingAhead: number): LocalWaiter | undefined => {
  const { latest } = waitQueue
  latest.push(waiter)
  waitQueue.count++
  waitQueue.weight += waiter.demand.weight
  const ahead = latest.slice(Math.max(0, latest.length - readingAhead))
  const weightToKeep = ahead.reduce((sum, { demand }) => sum + demand.weight, waiter.demand.permits)
  while (latest.length > readingAhead && waitQueue.weight - latest[0]!.demand.weight >= weightToKeep) {
    waitQueue.watched = latest.shift()!
    waitQueue.weight -= waitQueue.watched.demand.weight
  }
  return waitQueue.watched
}

/** A request in the wait queues of its process. Later requests may sleep until it calls `leave`. */
export class LocalWaiter {
  readonly demand: Demand
  private readonly waitQueues: WaitQueues
  private readonly queues: ReadonlyArray<Key>
  private readonly stamp: Key
  /** The earlier request that this request waits for. If it is in several wait queues, the latest such request. */
  private watched: LocalWaiter | undefined = undefined
  private hasLeft = false
  private sleepers: Set<() => void> | undefined = undefined

  constructor(waitQueues: WaitQueues, queues: ReadonlyArray<Key>, stamp: Key, demand: Demand, readingAhead: number) {
    this.waitQueues = waitQueues
    this.queues = queues
    this.stamp = stamp
    this.demand = demand
    for (const queue of queues) {
      const waitQueue = (waitQueues[queue] ??= { count: 0, latest: [], weight: 0, watched: undefined })
      const other = addToQueue(waitQueue, this, readingAhead)
      // Requests may join in another order than that of their queue.
      if (other === undefined || other.hasLeft || other.stamp >= stamp) continue
      if (this.watched === undefined || other.stamp > this.watched.stamp) this.watched = other
    }
  }

  /**
   * Returns an effect that ends when it is time to read the store, or when `session` ends. Returns `undefined` if it is
   * time already.
   */
  untilNear(session?: Session): Effect.Effect<void> | undefined {
    const { watched } = this
    if (watched === undefined || watched.hasLeft) return undefined
    return Effect.withFiber((fiber) => {
      if (!watched.hasLeft) fiber.getRef(OnWait)?.()
      return watched.untilLeft(session)
    })
  }

  private untilLeft(session: Session | undefined): Effect.Effect<void> {
    return Effect.callback((resume) => {
      if (this.hasLeft) return resume(Effect.void)
      // A resumed request may leave immediately, and resume the next. On one stack, a long queue would overflow it.
      const wake = () =>
        queueMicrotask(() => {
          stop()
          resume(Effect.void)
        })
      const sleepers = (this.sleepers ??= new Set()).add(wake)
      const unsubscribe = session?.whenLost(wake)
      const stop = () => {
        sleepers.delete(wake)
        unsubscribe?.()
      }
      return Effect.sync(stop)
    })
  }

  /** Wakes the requests that wait for this one. Idempotent. */
  leave(): void {
    if (this.hasLeft) return
    this.hasLeft = true
    // Otherwise a wait queue that never gets empty would keep all its past requests in memory.
    this.watched = undefined
    for (const queue of this.queues) if (--this.waitQueues[queue]!.count === 0) delete this.waitQueues[queue]
    this.sleepers?.forEach((wake) => wake())
  }
}

/**
 * Runs the wait of a request for permits. If the request is far back, `wait` gets an effect that ends when it is time to
 * read. It also gets the number of this process's requests that are not granted yet.
 */
export const amongLocalWaiters = <A, E, R>(
  request: { readonly engine: Engine; readonly queue: Key; readonly stamp: Key; readonly demand: Demand },
  wait: (untilNear: Effect.Effect<void> | undefined, count: number) => Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.uninterruptibleMask((restore) => {
    const { demand, engine, queue, stamp } = request
    const waitQueues = waitQueuesOf(engine)
    const waiter = new LocalWaiter(waitQueues, [queue], stamp, demand, maxReadingAhead)
    return Effect.onExitPrimitive(
      restore(wait(waiter.untilNear(), waitQueues[queue]!.count)),
      () => void waiter.leave()
    )
  })

/** Adds a writer, whose exclusive tickets are in `queues`. It must leave when it gives up or loses any of them. */
export const addLocalWriter = (session: Session, queues: ReadonlyArray<Key>, stamp: Key): LocalWaiter =>
  new LocalWaiter(waitQueuesOf(session), queues, stamp, exclusive, 0)

/** Whether the session has a writer in any of these queues. */
export const hasLocalWriter = (session: Session, queues: ReadonlyArray<Key>): boolean =>
  queues.some((queue) => waitQueuesOf(session)[queue] !== undefined)
