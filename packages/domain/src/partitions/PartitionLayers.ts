/**
 * Builds the application's Layer on the store of each partition, for `Partitions.ts`. The Layers are built after the
 * stores have opened, and close before them. `send` needs only the stores, so a Layer can use it at any time.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import { isOutage, storeError } from "../backend/errors.ts"
import { type StoreError, Unavailable } from "../backend/StoreError.ts"
import { onRealTimers } from "../backend/time/hostClock.ts"
import { inBackground } from "../backend/time/timers.ts"
import { Store } from "../stm/store/Store.ts"
import { inherited, withInherited } from "../stm/interop/asyncContext.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import type { PartitionStores } from "./PartitionStores.ts"

/** Returns the store of a partition, and the services of its Layer. */
export type ServicesAt<A, E> = (index: number) => Effect.Effect<Context.Context<A | Store>, E | StoreError>

/** Builds the Layer of a partition. Code inside that Layer reaches the partitions by `servicesAt`. */
type Build<A, E, R> = (
  index: number,
  store: StoreShape,
  scope: Scope.Scope,
  servicesAt: ServicesAt<A, E>
) => Effect.Effect<Context.Context<A | Store>, E, R>

/**
 * How long code inside a Layer waits for a Layer that is being built. The limit breaks deadlocks between two Layers
 * that wait for each other.
 */
const maxWaitSeconds = 30
/** Time before a Layer that has failed in the background is built again. */
const rebuildDelay = "30 seconds"

const stillBuilding = ({ engine }: StoreShape) =>
  storeError(
    new Unavailable({
      message: `The Layer of ${engine.partition!.label} is still being built after ${maxWaitSeconds} seconds. Nothing was done there. While a partition's Layer is built, it can't wait for get, at, all or merge. Use the Store that it is given, use send, or fork that work.`
    })
  )

/** The services of partitions that have no Layer. */
export const none =
  <E>(stores: PartitionStores<E>): ServicesAt<never, E> =>
  (index) =>
    Effect.map(stores.at(index), (store) => Context.make(Store, store))

/**
 * Builds the Layers of the partitions that respond, and fails if any build fails. The other Layers are built when their
 * stores open.
 */
export const make = Effect.fnUntraced(function* <A, E, R>(stores: PartitionStores<E>, build: Build<A, E, R>) {
  // Closes all Layers at the same time, because each may wait for its running jobs.
  const layerScope = yield* Scope.fork(yield* Effect.scope, "parallel")
  const background = yield* Scope.fork(yield* Effect.scope, "parallel")
  const context = yield* Effect.context<R>()
  const regions = inherited()
  const builds = new Map<number, Fiber.Fiber<Context.Context<A | Store>, E>>()

  // A build has its own fiber and context, because several callers share it, and a caller may be inside a transaction
  // or under a lock.
  const buildOnce = (index: number, store: StoreShape) => {
    const known = builds.get(index)
    const exit = known?.pollUnsafe()
    if (known !== undefined && (exit === undefined || Exit.isSuccess(exit))) return Fiber.join(known)
    const forked = Effect.forkIn(build(index, store, layerScope, servicesInsideLayer), background)
    const fiber = Effect.runSync(Effect.setContext(withInherited(regions, forked), context))
    builds.set(index, fiber)
    return Fiber.join(fiber)
  }
  const servicesAt: ServicesAt<A, E> = (index) => Effect.flatMap(stores.at(index), (store) => buildOnce(index, store))
  const servicesInsideLayer: ServicesAt<A, E> = (index) =>
    Effect.flatMap(stores.at(index), (store) =>
      Effect.timeoutOrElse(buildOnce(index, store), {
        duration: `${maxWaitSeconds} seconds`,
        orElse: () => Effect.fail(stillBuilding(store))
      }).pipe(onRealTimers)
    )

  // Without this, the workers and workflows of a partition that was down would wait for its first call.
  const buildLater = (index: number): Effect.Effect<unknown> =>
    Effect.catchCause(stores.outages[index]!.retry(servicesAt(index), isOutage), (cause) => {
      const message = `The Layer of partition ${index} cannot be built, so the calls of that partition fail. This process will retry.`
      return Effect.andThen(Effect.logError(message, cause), Effect.delay(buildLater(index), rebuildDelay))
    })
  yield* Effect.forEach(
    stores.outages,
    (_, index): Effect.Effect<unknown, E | StoreError> =>
      stores.hasResponded(index) ? servicesAt(index) : Effect.forkIn(inBackground(buildLater(index)), background),
    { concurrency: "unbounded", discard: true }
  )
  return servicesAt
})
