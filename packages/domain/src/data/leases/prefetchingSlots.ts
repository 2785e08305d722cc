/**
 * Lets the slots of a worker prefetch (`Prefetch.ts`). While they do, one fiber takes for all of them, with one take in
 * flight. The order of the work depends on that. So that fiber first waits for the slots' own takes, and no slot takes by
 * itself until the surplus is back in the store.
 *
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { maxPrefetchBatch, Prefetch, type Prefetchable } from "./Prefetch.ts"
import type { Prefetcher, SlotLeases } from "./SlotLeases.ts"
import type { Capacity } from "./workerLifecycle.ts"

/** Returns the slots' own `take`, and a wait until none is in flight. */
const watchedTakes = <H extends Prefetchable, B>(leases: SlotLeases<H, B>, prefetch: Prefetch<H>) => {
  const isNone = Latch.makeUnsafe(true)
  let count = 0
  const take: SlotLeases<H, B>["take"] = (restore, previous) => {
    count++
    isNone.closeUnsafe()
    const sent = prefetch.begin()
    return Effect.onExitPrimitive(leases.take(restore, previous), (exit) => {
      if (exit._tag === "Success" && exit.value.mayPrefetch === true) prefetch.noteOwnTake(sent)
      if (--count === 0) isNone.openUnsafe()
    })
  }
  return { take, untilNone: isNone.await }
}

/** `stop` must run after the slots have ended. It gives back what is held. */
export const prefetchingSlots = <H extends Prefetchable, B>(
  leases: SlotLeases<H, B>,
  capacity: Capacity,
  context: Context.Context<any>
): SlotLeases<H, B> & { readonly stop: Effect.Effect<void> } => {
  const { prefetcherOf } = leases
  const prefetch = prefetcherOf && Prefetch.make<H>(capacity, context, () => refill())
  if (prefetch === undefined) return { ...leases, stop: Effect.void }
  const changed = Latch.makeUnsafe()
  let source: Prefetcher<H> | undefined
  let refilling: Fiber.Fiber<void> | undefined
  let isRefilling = false
  const own = watchedTakes(leases, prefetch)

  const take = (count: number) => {
    const sent = prefetch.begin()
    return Effect.map(source!.take(count), (work) => {
      prefetch.add(sent, work)
      if (work.length === 0) prefetch.backOff()
      else if (work.length < count) prefetch.endStreak()
    })
  }
  const nextStep = () => {
    if (prefetch.surplus.length > 0) return source!.giveBack(prefetch.surplus.splice(0, maxPrefetchBatch))
    const count = prefetch.wanted()
    return count > 0 ? take(count) : undefined
  }
  const steps = Effect.gen(function* () {
    yield* own.untilNone
    for (let step = nextStep(); step !== undefined; step = nextStep()) {
      // The slots wake after the next take has left, so that the store and the handlers work at the same time.
      const sent = yield* Effect.forkChild(step, { startImmediately: true })
      if (prefetch.isPressing) changed.openUnsafe()
      else yield* changed.open
      yield* Fiber.join(sent)
    }
    isRefilling = false
    yield* changed.open
  })
  const refill = (): void => {
    if (isRefilling || prefetch.surplus.length + prefetch.wanted() === 0) return
    isRefilling = true
    refilling = Effect.runForkWith(context)(steps)
  }

  const next: SlotLeases<H, B>["take"] = (restore, previous) =>
    Effect.suspend(() => {
      const held = prefetch.shift()
      if (held !== undefined) return Effect.succeed(held)
      refill()
      if (!isRefilling) return own.take(restore, previous)
      changed.closeUnsafe()
      return Effect.flatMap(restore(changed.await), () => next(restore, previous))
    })
  return {
    take: (restore, previous) => Effect.tap(next(restore, previous), () => Effect.sync(() => prefetch.noteStart())),
    end: (held, exit) =>
      Effect.suspend(() => {
        prefetch.noteEnd(held)
        if (prefetch.window > 0 && !isRefilling) {
          source = prefetcherOf!(held)
          prefetch.register(source.owner, source.name)
          refill()
        }
        return leases.end(held, exit)
      }),
    stop: Effect.suspend(() => {
      prefetch.close()
      return isRefilling ? Effect.asVoid(source!.grace.waitUnlessDown(Fiber.await(refilling!))) : Effect.void
    })
  }
}
