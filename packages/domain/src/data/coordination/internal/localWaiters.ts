/**
 * Keeps the many waiters of one process from reading a semaphore's queue all at once (`HeldModeRequest.ts`). Each would
 * read twice as many requests as can hold permits together, and later again.
 *
 * A semaphore grants strictly in order. So a request need not read while an earlier request of its own process waits.
 * It sleeps until an earlier local request has stopped waiting. The requests after that one take all permits, and are
 * followed by `maxReadingAhead` more. That is early enough to finish the read before a permit is free for it.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../../backend/copies.ts"
import type { Key } from "../../../core/keys/Key.ts"
import type { Demand } from "../../../core/locks/TicketsAhead.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import { OnWait } from "../../../stm/waiting/OnWait.ts"

/** Requests of a process that read ahead, beyond the permits. */
const maxReadingAhead = 6

interface Waiter {
  readonly stamp: Key
  readonly weight: number
  readonly ended: Deferred.Deferred<void>
}

interface LocalWaiters {
  count: number
  /** The last that have begun to wait, the oldest first, and their weight together. */
  readonly latest: Array<Waiter>
  weight: number
  /** The request before these. */
  watched?: Waiter
}

/** Adds a request, and returns the earlier one that it may wait for. */
const add = (waiters: LocalWaiters, waiter: Waiter, permits: number): Waiter | undefined => {
  const { latest } = waiters
  latest.push(waiter)
  waiters.count++
  waiters.weight += waiter.weight
  const enough = latest.slice(-maxReadingAhead).reduce((sum, { weight }) => sum + weight, permits)
  while (latest.length > maxReadingAhead && waiters.weight - latest[0]!.weight >= enough) {
    waiters.watched = latest.shift()!
    waiters.weight -= waiters.watched.weight
  }
  return waiters.watched
}

const queuesByEngine = sharedByCopies("localWaiters", () => new WeakMap<Engine, Map<Key, LocalWaiters>>())

/** Runs the wait of a request. If the request is far back, `wait` gets an effect that ends when it is time to read. */
export const amongLocalWaiters = <A, E, R>(
  request: { readonly engine: Engine; readonly queue: Key; readonly stamp: Key; readonly demand: Demand },
  wait: (untilNear: Effect.Effect<void> | undefined) => Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.uninterruptibleMask((restore) => {
    const { demand, engine, queue, stamp } = request
    let queues = queuesByEngine.get(engine)
    if (queues === undefined) queuesByEngine.set(engine, (queues = new Map<Key, LocalWaiters>()))
    const waiters = queues.get(queue) ?? { count: 0, latest: [], weight: 0 }
    queues.set(queue, waiters)
    const ended = Deferred.makeUnsafe<void>()
    const watched = add(waiters, { stamp, weight: demand.weight, ended }, demand.permits)
    // Requests may begin to wait in another order than that of their queue.
    const isFar = watched !== undefined && watched.stamp < stamp && !Deferred.isDoneUnsafe(watched.ended)
    const leave = Effect.sync(() => {
      if (--waiters.count === 0) queues.delete(queue)
      Deferred.doneUnsafe(ended, Effect.void)
    })
    return Effect.ensuring(restore(wait(isFar ? awaitEnd(watched.ended) : undefined)), leave)
  })

const awaitEnd = (ended: Deferred.Deferred<void>): Effect.Effect<void> =>
  Effect.withFiber((fiber) => {
    fiber.getRef(OnWait)?.()
    return Deferred.await(ended)
  })
