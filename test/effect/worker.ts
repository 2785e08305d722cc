/**
 * A process that handles the elements of a queue until it is killed: `worker.ts FILE`. It uses only interfaces of Effect.
 * The parent uses the same queue.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import {
  KeyValueStore,
  Persistable,
  PersistedCache,
  PersistedQueue,
  Persistence,
  RateLimiter
} from "effect/persistence"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as FileBackend from "@weft/backends/FileBackend"
import * as Sessions from "@weft/domain/Sessions"
import { Store } from "@weft/domain/Store"
import * as WeftKeyValueStore from "@weft/domain/effect/WeftKeyValueStore"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"

export const layer = (file: string) =>
  Layer.mergeAll(
    WeftKeyValueStore.layer(),
    Persistence.layer.pipe(Layer.provide(WeftPersistence.layerBacking())),
    PersistedQueue.layer.pipe(Layer.provide(WeftPersistedQueue.layerStore())),
    RateLimiter.layer.pipe(Layer.provide(WeftRateLimiter.layerStore()))
  ).pipe(Layer.provide(Store.layer(FileBackend.layer({ path: file }))))

export const numbers = PersistedQueue.make({
  name: "numbers",
  schema: Schema.Int,
  maxAttempts: 100,
  retrySchedule: Schedule.spaced("10 millis")
})

/** The rate limit: the maximum number of elements that may be handled in its window. */
export const limit = 10_000

class Square extends Persistable.Class<{ payload: { readonly n: number } }>()("Square", {
  primaryKey: ({ n }) => `${n}`,
  success: Schema.Int
}) {}

/** Counts how often each number was handled. */
const work = Effect.gen(function* () {
  const store = yield* KeyValueStore.KeyValueStore
  const limiter = yield* RateLimiter.RateLimiter
  const queue = yield* numbers
  const square = ({ n }: Square) =>
    Effect.as(Effect.orDie(store.modify("squares", (times) => `${Number(times) + 1}`)), n * n)
  const squares = yield* PersistedCache.make(square, { storeId: "squares", timeToLive: () => "1 hour" })
  const handle = queue.take((n, { attempts }) =>
    Effect.gen(function* () {
      yield* limiter.consume({ key: "all", limit, window: "1 hour" })
      if (n % 10 === 0 && attempts === 1) return yield* Effect.fail("the first attempt of every tenth number")
      if ((yield* squares.get(new Square({ n: n % 10 }))) !== (n % 10) ** 2) return yield* Effect.die("a wrong square")
      yield* store.modify(`${n}`, (times) => `${Number(times) + 1}`)
    })
  )
  return yield* Effect.forever(Effect.ignore(handle))
})

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(0))
  await Effect.all([work, work, work, work], { concurrency: "unbounded" }).pipe(
    Effect.scoped,
    Effect.provide(layer(process.argv[2]!)),
    Effect.provideService(Sessions.Lease, "1 second"),
    Effect.runPromise
  )
}
