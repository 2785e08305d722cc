/**
 * Implements Effect's `RateLimiter` on a Weft store, so that all processes share the limits.
 *
 * ```ts
 * const layer = RateLimiter.layer.pipe(Layer.provide(WeftRateLimiter.layerStore()))
 * ```
 *
 * The store's clock decides when a window ends. If the store has none, each limit follows the fastest clock that uses
 * it.
 *
 * One token from an open fixed window costs one round trip, and conflicts with no other process. All other requests
 * read the state of their key and write it back, so they conflict with each other.
 *
 * Inside a transaction, a call takes its tokens once, however often Weft runs the body. They remain taken if the
 * transaction fails. `Tx.explain` takes none.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RateLimiter from "effect/persistence/RateLimiter"
import * as Schema from "effect/Schema"
import type { StoreError } from "../backend/StoreError.ts"
import { checkOptions } from "../backend/input/knownOptions.ts"
import * as DMap from "../data/collections/map/DMap.ts"
import * as Rules from "../core/effect/rateLimits.ts"
import { Store } from "../stm/store/Store.ts"
import { FixedWindows } from "./internal/FixedWindows.ts"
import { shortKey } from "./internal/shortKey.ts"
import { TakenTokens } from "./internal/TakenTokens.ts"
import { runnerOn, updateState, withTimestamp } from "./internal/timedStates.ts"

/** Options of `layerStore`. */
export interface Options {
  /** Prefix of the collections that hold the limiters' state. Default `effect/rate-limits`. */
  readonly name?: string | undefined
}

const Bucket = Schema.Struct({ tokens: Schema.Number, refilledMillis: Schema.Number })
const AdaptiveState = Schema.Union([
  Schema.Struct({ phase: Schema.Literal("cooldown"), epoch: Schema.Int, endMillis: Schema.Number }),
  Schema.Struct({
    phase: Schema.Literal("learning"),
    epoch: Schema.Int,
    startMillis: Schema.Number,
    tokens: Schema.Number
  }),
  Schema.Struct({
    phase: Schema.Literal("learned"),
    epoch: Schema.Int,
    limit: Schema.Number,
    windowMillis: Schema.Number,
    tokens: Schema.Number,
    endMillis: Schema.Number
  })
])

const limiterError = (cause: StoreError) =>
  new RateLimiter.RateLimiterError({ reason: new RateLimiter.RateLimitStoreError({ message: cause.message, cause }) })

/**
 * Provides the `RateLimiterStore` that `RateLimiter.layer` needs. State is deleted when it is no longer needed.
 */
export const layerStore = (options: Options = {}): Layer.Layer<RateLimiter.RateLimiterStore, never, Store> => {
  checkOptions("WeftRateLimiter.layerStore", options, { name: true })
  const { name = "effect/rate-limits" } = options
  const buckets = DMap.make(`${name}/buckets`, {
    key: Schema.String,
    value: withTimestamp(Bucket),
    partitionBy: "local"
  })
  const learned = DMap.make(`${name}/learned`, {
    key: Schema.String,
    value: withTimestamp(AdaptiveState),
    partitionBy: "local"
  })

  return Layer.effect(
    RateLimiter.RateLimiterStore,
    Effect.map(Store, (store) => {
      const windows = new FixedWindows(`${name}/windows`)
      const taken = new TakenTokens()
      const run = runnerOn(store, limiterError)
      return RateLimiter.RateLimiterStore.of({
        fixedWindow: ({ key, limit, refillRate, tokens }) => {
          const request = { tokens, limit, refillMillis: Duration.toMillis(refillRate) }
          const take = Effect.flatMapEager(shortKey(key), (short) =>
            run(windows.take(short, request), () => windows.takeByReading(short, request))
          )
          return taken.once(["window", key, request], take, ([count]) => limit !== undefined && count > limit)
        },
        tokenBucket: ({ allowOverflow, key, limit, refillRate, tokens }) => {
          const request = { tokens, limit, allowOverflow, refillMillis: Duration.toMillis(refillRate) }
          const take = run(updateState(buckets, key, (before, now) => Rules.takeFromBucket(before, now, request)))
          return taken.once(["bucket", key, request], take, ([left]) => !allowOverflow && left < 0)
        },
        adaptiveConsume: ({ fallbackWindow, key, tokens }) => {
          const request = { tokens, fallbackMillis: Duration.toMillis(fallbackWindow) }
          const take = run(updateState(learned, key, (before, now) => Rules.delayRequest(before, now, request)))
          return Effect.map(
            taken.once(["adaptive", key, request], take, ({ phase }) => phase === "inactive" || phase === "cooldown"),
            ({ delayMillis, epoch, phase }) => ({ delay: Duration.millis(delayMillis), epoch, phase })
          )
        },
        adaptiveFeedback: ({ epoch, key, retryAfter, status, tokens }) => {
          if (status !== 429 || retryAfter === undefined) return Effect.void
          const feedback = { epoch, tokens, pauseMillis: Duration.toMillis(retryAfter) }
          return run(updateState(learned, key, (before, now) => Rules.learnFromRefusal(before, now, feedback)))
        }
      })
    })
  )
}
