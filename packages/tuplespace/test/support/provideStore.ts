/**
 * Tuple spaces in a store need the service `Store`. This file provides it to them, so that the same tests run on them
 * and on spaces without a store. It also counts wake-ups and reads.
 */
import type * as Duration from "effect/Duration"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { withUnboundMethods } from "@weft/domain/test/internal/withUnboundMethods"
import type { TupleSpace } from "../../src/TupleSpace.ts"

/** Returns the space with the store of `context`. Such spaces can be passed to `collect`. `beforeEach` sees each operation begin. */
export const provideStore = <T extends ReadonlyArray<unknown>, Ps, S = Store>(
  spaceInStore: TupleSpace<T, Ps, S>,
  context: Context.Context<S>,
  beforeEach?: (fiber: Fiber.Fiber<unknown, unknown>) => void
): TupleSpace<T, Ps> => {
  const provide = <A, E>(self: Effect.Effect<A, E, any>) => {
    const observed =
      beforeEach === undefined
        ? self
        : Effect.withFiber((fiber) => {
            beforeEach(fiber)
            return self
          })
    return Effect.provideContext(observed, context) as Effect.Effect<A, E>
  }
  // The methods are called without their object, to check that users may do so.
  const space = withUnboundMethods(spaceInStore)
  const unwrap = (into: TupleSpace<T, any, any>): TupleSpace<T, any, any> => originals.get(into) ?? into
  const provided: TupleSpace<T, Ps> = {
    name: space.name,
    out: (tuple, options?: { readonly timeToLive?: Duration.Input | undefined }) => provide(space.out(tuple, options)),
    take: (template) => provide(space.take(template)),
    read: (template) => provide(space.read(template)),
    takeIfPresent: (template) => provide(space.takeIfPresent(template)),
    readIfPresent: (template) => provide(space.readIfPresent(template)),
    takeAll: (template) => provide(space.takeAll(template)),
    readAll: (template) => provide(space.readAll(template)),
    count: (template) => provide(space.count(template)),
    worker: (template, handler, options) => provide(space.worker(template, handler, options)),
    process: (template, handler, options) => provide(space.process(template, handler, options)),
    takeLeased: (template) => provide(space.takeLeased(template)),
    collect: (template, into) => provide(space.collect(template, unwrap(into))),
    copyCollect: (template, into) => provide(space.copyCollect(template, unwrap(into))),
    notify: (template) => Stream.provideContext(space.notify(template), context) as Stream.Stream<any, StoreError>,
    interests: provide(Effect.suspend(() => space.interests)),
    retryDelayed: () => provide(space.retryDelayed()),
    deadLetters: (page) => provide(space.deadLetters(page)),
    retryDeadLetters: (...which) => provide(space.retryDeadLetters(...which)),
    removeDeadLetters: (...which) => provide(space.removeDeadLetters(...which))
  }
  originals.set(provided, spaceInStore)
  return provided
}

const originals = new WeakMap<object, TupleSpace<any, any, any>>()

/** Counts from now on how often waiting transactions of a store are woken. Each wake-up runs a body again. */
export const countWakeUps = (context: Context.Context<Store>): Effect.Effect<number> => {
  const { waiters } = Context.get(context, Store).engine
  const add = waiters.add.bind(waiters)
  let count = 0
  waiters.add = (waiter) => {
    const { wake } = waiter
    const countAndWake = () => {
      count++
      wake()
    }
    add(Object.assign(waiter, { wake: countAndWake }))
  }
  return Effect.sync(() => count)
}

/**
 * Counts from now on how many ranges transactions read. `undefined` on a store in memory, where takes are never
 * batched.
 */
export const countRangeReads = (context: Context.Context<Store>): Effect.Effect<number> | undefined => {
  const { reader, sync } = Context.get(context, Store).engine
  if (sync !== undefined) return undefined
  const range = reader.range.bind(reader)
  let count = 0
  const countAndRead = (attempt: never, wanted: never) => {
    count++
    return range(attempt, wanted)
  }
  Object.assign(reader, { range: countAndRead })
  return Effect.sync(() => count)
}
