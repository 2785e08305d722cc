/** Counts how many waiting requests wake up when a lock is released. It should be one, however many wait. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { AnyLock } from "../../../src/data/locks/LockTree.ts"
import { Store } from "../../../src/stm/store/Store.ts"

/**
 * Lets `writers` fibers wait for one lock, then releases them one after the other. Returns how many fibers each release
 * woke. `requests` counts the requests.
 */
export const wakeUpsPerRelease = (
  lock: AnyLock<Store>,
  options: { readonly writers: number; readonly requests: Effect.Effect<number, unknown, Store> }
): Effect.Effect<ReadonlyArray<number>, unknown, Store> =>
  Effect.gen(function* () {
    const { engine } = yield* Store
    const { waiters } = engine
    const wakeUps: Array<number> = []
    let before = 0
    const gate = yield* Deferred.make<void>()
    const hasLock = yield* Deferred.make<void>()
    const holder = yield* Effect.forkChild(
      lock.withLock(Effect.andThen(Deferred.succeed(hasLock, undefined), Deferred.await(gate)))
    )
    yield* Deferred.await(hasLock)
    const waitUntilAllWait = Effect.gen(function* () {
      while ((yield* options.requests) < options.writers + 1 || waiters.size < options.writers) yield* Effect.sleep(1)
    })
    const fibers = yield* Effect.forEach(Array.from({ length: options.writers }), () =>
      Effect.forkChild(
        lock.withLock(
          Effect.sync(() => {
            wakeUps.push(waiters.wakeUps - before)
            before = waiters.wakeUps
          })
        )
      )
    )
    yield* waitUntilAllWait
    before = waiters.wakeUps
    yield* Deferred.succeed(gate, undefined)
    yield* Fiber.join(holder)
    for (const fiber of fibers) yield* Fiber.join(fiber)
    return wakeUps
  })
