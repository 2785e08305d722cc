/** Counts how many waiting requests wake up when a lock is released. It should be one, however many wait. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { AnyLock } from "../../../src/data/locks/LockTree.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import { OnWait } from "../../../src/stm/waiting/OnWait.ts"

/** Gives the other fibers that a release has woken enough turns to read the queue and wait again. */
const letOthersRead = Effect.replicateEffect(Effect.yieldNow, 20)

/**
 * Lets `writers` fibers wait for one lock, then releases them one after the other. Returns how many fibers each release
 * woke. A fiber that wakes is granted or waits again, whether it has waited in the store or in its process. `requests`
 * counts the requests.
 */
export const wakeUpsPerRelease = (
  lock: AnyLock<Store>,
  options: { readonly writers: number; readonly requests: Effect.Effect<number, unknown, Store> }
): Effect.Effect<ReadonlyArray<number>, unknown, Store> =>
  Effect.gen(function* () {
    let waits = 0
    const wakeUps: Array<number> = []
    let before = 0
    const gate = yield* Deferred.make<void>()
    const hasLock = yield* Deferred.make<void>()
    const holder = yield* Effect.forkChild(
      lock.withLock(Effect.andThen(Deferred.succeed(hasLock, undefined), Deferred.await(gate)))
    )
    yield* Deferred.await(hasLock)
    const waitUntilAllWait = Effect.gen(function* () {
      while (waits < options.writers || (yield* options.requests) < options.writers + 1) yield* Effect.sleep(1)
    })
    const fibers = yield* Effect.forEach(Array.from({ length: options.writers }), () =>
      Effect.forkChild(
        lock
          .withLock(
            Effect.map(letOthersRead, () => {
              wakeUps.push(1 + waits - before)
              before = waits
            })
          )
          .pipe(Effect.provideService(OnWait, () => void waits++))
      )
    )
    yield* waitUntilAllWait
    before = waits
    yield* Deferred.succeed(gate, undefined)
    yield* Fiber.join(holder)
    for (const fiber of fibers) yield* Fiber.join(fiber)
    return wakeUps
  })
