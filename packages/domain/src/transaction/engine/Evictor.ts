/**
 * Removes expired values soon after their expiry time. Reads hide an expired value by the clock alone. The removal is a
 * commit, so that change streams report it and its space is freed. Any process may remove a value at any time. If it is
 * gone or was set again, nothing happens.
 *
 * The evictor watches a collection only while it knows of an expiry time there. It learns such times from writes of
 * this process, from change streams, and from expired values that a read has found. Processes that have ended may have
 * left expired values of which no running process knows. So each watch begins with an eviction. The evictor's timers
 * never keep the process alive.
 */
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type { Key } from "../../core/keys/Key.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { storeNow } from "../../backend/storeTime.ts"
import type { StoreClient } from "./StoreClient.ts"
import { inBackground, sleepUntil } from "./timers.ts"
import { endsWaits } from "../../backend/errors.ts"

/** A collection whose values can expire. */
export interface ExpiringCollection {
  /** Identifies the collection within its store. */
  readonly key: Key
  /**
   * The `StoreKey` of the collection's store. Naming that type here would be circular, because it includes the evictor.
   */
  readonly store: Context.Key<any, any>
  /**
   * Removes some expired values in one transaction. Returns the next expiry time. That time is in the past if more
   * values have expired already.
   */
  readonly evict: Effect.Effect<number | undefined, StoreError, any>
}

/** Whether this process or another one wrote the value that expires. */
export type EvictionCause = "ownWrite" | "foreignWrite"

/**
 * Interval between two evictions in a collection, in milliseconds. Values that expire within it are removed together.
 */
const intervalMillis = 20

/**
 * Extra delay for values that another process wrote, in milliseconds. The writer then usually removes them first, and
 * the two evictions don't conflict.
 */
const foreignDelayMillis = 50

/** Backoff after a failed eviction, in milliseconds. */
const retryMillis = 1_000

interface WatchedCollection {
  /** The handle that was used last. After a drop or a `migrate`, an earlier one may no longer write. */
  expiring: ExpiringCollection
  /** The next known expiry time. */
  dueMillis: number
  delayMillis: number
  /** Opened when an earlier expiry time becomes known. */
  readonly earlier: Latch.Latch
}

/** Removes the expired values of one store, as far as this process knows of them. */
export class Evictor {
  readonly #engine: StoreClient
  readonly #watched = new Map<Key, WatchedCollection>()

  constructor(engine: StoreClient) {
    this.#engine = engine
  }

  /**
   * Records that a value in `expiring` expires at `dueMillis`, by the store's clock. `cause` says which process wrote the
   * value.
   */
  scheduleEviction(expiring: ExpiringCollection, dueMillis: number, clock: Clock.Clock, cause: EvictionCause): void {
    const known = this.#watched.get(expiring.key)
    if (known === undefined) {
      const watched = {
        expiring,
        dueMillis,
        delayMillis: cause === "ownWrite" ? 0 : foreignDelayMillis,
        earlier: Latch.makeUnsafe()
      }
      this.#watched.set(expiring.key, watched)
      this.#engine.fork(Effect.provideService(inBackground(this.#watch(watched)), Clock.Clock, clock))
      return
    }
    known.expiring = expiring
    if (cause === "ownWrite") known.delayMillis = 0
    if (dueMillis >= known.dueMillis) return
    known.dueMillis = dueMillis
    known.earlier.openUnsafe()
  }

  #watch(watched: WatchedCollection): Effect.Effect<void> {
    const { backend } = this.#engine
    const shape = { capabilities: backend.capabilities, engine: this.#engine }
    // The cast is right: an eviction decodes no value, so it needs no service but the store.
    const evict = Effect.suspend(() =>
      Effect.provideService(watched.expiring.evict, watched.expiring.store, shape)
    ) as Effect.Effect<number | undefined, StoreError>
    const due = Effect.suspend(() => {
      watched.earlier.closeUnsafe()
      return Effect.raceFirst(sleepUntil(backend, watched.dueMillis + watched.delayMillis), watched.earlier.await)
    })
    /** Evicts once. Returns `true` if no expired value is left, but a value will expire later. */
    const visit = Effect.gen(function* () {
      const now = yield* storeNow(backend)
      // A user who may only read leaves the eviction to others.
      const next = yield* Effect.catch(evict, (error) =>
        Effect.succeed(endsWaits(error) ? undefined : now + retryMillis)
      )
      if (next !== undefined) watched.dueMillis = Math.min(watched.dueMillis, next)
      return next !== undefined && next > now
    })
    return Effect.gen({ self: this }, function* () {
      yield* Effect.sleep(intervalMillis)
      yield* visit
      while (watched.dueMillis < Number.POSITIVE_INFINITY) {
        yield* due
        const now = yield* storeNow(backend)
        if (now < watched.dueMillis + watched.delayMillis) continue
        watched.dueMillis = Number.POSITIVE_INFINITY
        // Yields even if more has expired. On a store in memory, the evictions would otherwise block all other fibers.
        yield* (yield* visit) ? Effect.sleep(intervalMillis) : Effect.yieldNow
      }
      this.#watched.delete(watched.expiring.key)
    })
  }
}
