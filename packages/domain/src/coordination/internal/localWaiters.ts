/**
 * Keeps the many waiters of one process from reading a semaphore's queue all at once (`HeldModeRequest.ts`). Each would
 * read twice as many requests as there are permits, and later again.
 *
 * A semaphore grants strictly in order. So a request need not read while an earlier request of its own process waits.
 * It sleeps until the local request that came `permits + maxReadingAhead` before it has stopped waiting. That is early
 * enough to finish the read before a permit is free for it.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../backend/copies.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Engine } from "../../transaction/engine/Engine.ts"
import { OnWait } from "../../transaction/waiting/OnWait.ts"

/** Requests of a process that read ahead, beyond the permits. */
const maxReadingAhead = 6

interface LocalWaiters {
  count: number
  /** The last that have begun to wait, the oldest first. */
  readonly latest: Array<{ readonly stamp: Key; readonly ended: Deferred.Deferred<void> }>
}

const queuesByEngine = sharedByCopies("localWaiters", () => new WeakMap<Engine, Map<Key, LocalWaiters>>())

/** Runs the wait of a request. If the request is far back, `wait` gets an effect that ends when it is time to read. */
export const amongLocalWaiters = <A, E, R>(
  request: { readonly engine: Engine; readonly queue: Key; readonly stamp: Key; readonly permits: number },
  wait: (untilNear: Effect.Effect<void> | undefined) => Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.uninterruptibleMask((restore) => {
    const { engine, permits, queue, stamp } = request
    let queues = queuesByEngine.get(engine)
    if (queues === undefined) queuesByEngine.set(engine, (queues = new Map<Key, LocalWaiters>()))
    const waiters = queues.get(queue) ?? { count: 0, latest: [] }
    queues.set(queue, waiters)
    waiters.count++
    const ended = Deferred.makeUnsafe<void>()
    const watched =
      waiters.latest.push({ stamp, ended }) > permits + maxReadingAhead ? waiters.latest.shift() : undefined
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
