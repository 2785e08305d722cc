/** An interrupted take loses no item, however often `MaxOpsBeforeYield` lets the scheduler pause its fiber. */
import { describe, expect, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Scheduler, Schema } from "effect"
import { DQueue, DSet, type Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Collections } from "@weft/server"
import { LocalTupleSpace, StoreTupleSpace } from "@weft/tuplespace"
import { remote as far } from "../../packages/domain/test/support/FarStore.ts"
import { waitIterations } from "../../packages/domain/test/support/internal/Interruptions.ts"
import { open, serve } from "./twiceKit.ts"

type Work<A = unknown> = Effect.Effect<A, unknown, Store>

const tuple = Schema.Tuple([Schema.Int])
const api = {
  queue: DQueue.make("queue", { value: Schema.Int }),
  set: DSet.make("set", { value: Schema.Int }),
  space: StoreTupleSpace.make("space", { tuple })
}

/** Interrupts one fiber during its pause with this number. */
class InterruptingScheduler extends Scheduler.MixedScheduler {
  target: unknown
  pausesLeft = 0

  override shouldYield(fiber: Fiber.Fiber<unknown, unknown>): boolean {
    if (!super.shouldYield(fiber)) return false
    if (fiber === this.target && this.pausesLeft-- === 0) queueMicrotask(() => fiber.interruptUnsafe())
    return true
  }
}

interface Take {
  readonly put: Work
  readonly take: Work
  /** Removes the item, and returns whether it was there. */
  readonly clear: Work<boolean>
  readonly waits?: true
  /** Another take, which waits first, and takes for both. */
  readonly first?: Work
}

const takesOf = ({ queue, set, space }: typeof api) => {
  const ofQueue = { put: queue.offer(1), clear: Effect.map(queue.poll, Option.isSome) }
  const ofSpace = { put: space.out([1]), clear: Effect.map(space.takeIfPresent([1]), Option.isSome) }
  return {
    take: { ...ofQueue, take: queue.take },
    "waiting take": { ...ofQueue, take: queue.take, waits: true },
    "take in a group": { ...ofQueue, take: queue.take, waits: true, first: queue.take },
    poll: { ...ofQueue, take: queue.poll },
    takeN: { ...ofQueue, take: queue.takeN(1) },
    takeFirst: { put: set.add(1), take: set.takeFirst(), clear: set.remove(1) },
    tuple: { ...ofSpace, take: space.take([1]) },
    "waiting tuple": { ...ofSpace, take: space.take([1]), waits: true },
    takeAll: { ...ofSpace, take: space.takeAll([1]) }
  } satisfies Record<string, Take>
}

const budgets = [3, 11]

/** Returns the budgets at which an item was neither received nor requeued. */
const losingBudgets = Effect.fnUntraced(function* ({ clear, first, put, take, waits }: Take) {
  const losing = new Set<number>()
  for (const budget of budgets)
    for (let pause = 0, isReceived = false; !isReceived; pause++) {
      if (!waits) yield* put
      const other = first && (yield* Effect.forkChild(first, { startImmediately: true }))
      const scheduler = Object.assign(new InterruptingScheduler(), { pausesLeft: pause })
      const taker = Effect.withFiber((fiber) => {
        scheduler.target = fiber
        return Effect.map(take, () => (isReceived = true))
      })
      const fiber = yield* taker.pipe(
        Effect.provideService(Scheduler.MaxOpsBeforeYield, budget),
        Effect.provideService(Scheduler.Scheduler, scheduler),
        Effect.forkChild
      )
      if (waits)
        yield* Effect.andThen(waitIterations(150), Effect.replicateEffect(put, other ? 2 : 1, { concurrency: 2 }))
      if (other) yield* Fiber.join(other)
      yield* Fiber.await(fiber)
      if ((yield* clear) === isReceived) losing.add(budget)
    }
  return [...losing]
})

const plain = takesOf(api)
const inTransactions = {
  "take in a transaction": { ...plain.take, take: Tx.transact(api.queue.take) },
  "take with a timeout": { ...plain.take, take: Tx.transactWith(api.queue.take, { timeout: "1 hour" }) }
}

describe.each([
  ["in memory", () => MemoryBackend.make()],
  ["on a far store", () => far(MemoryBackend.make())]
])("%s", (_, makeBackend) => {
  it.live.each(Object.entries({ ...plain, ...inTransactions }))("%s", ([, take]) =>
    Effect.gen(function* () {
      const run = yield* open(Layer.succeed(Backend, makeBackend()))
      expect(yield* run(losingBudgets(take))).toEqual([])
    })
  )
})

// Remote handles have the same methods, and need a client in place of a store.
const ofClient = takesOf(Collections.remote(api) as unknown as typeof api)

it.live.each(Object.entries(ofClient))("in a client: %s", ([, take]) =>
  Effect.gen(function* () {
    const { client, local } = yield* serve(api)
    expect(yield* local(Effect.provide(losingBudgets(take), client))).toEqual([])
  })
)

it.live.each(["tuple", "waiting tuple", "takeAll"] as const)("in a local space: %s", (name) =>
  Effect.gen(function* () {
    // A local space has the same methods, and needs no store.
    const space = LocalTupleSpace.make("local", { tuple }) as unknown as typeof api.space
    expect(yield* (yield* open())(losingBudgets(takesOf({ ...api, space })[name]))).toEqual([])
  })
)
