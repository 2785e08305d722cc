/** Consumers in several processes take from one queue. The store is 1 ms away, in simulated time. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type * as StoreError from "../../src/backend/StoreError.ts"
import type { CommitRequest } from "../../src/core/commits/Commit.ts"
import { DQueue } from "../../src/index.ts"
import * as Sessions from "../../src/sessions/Sessions.ts"
import { Store } from "../../src/transaction/Store.ts"
import * as FarStore from "../../testing/FarStore.ts"
import * as Sim from "../../testing/Sim.ts"

const queue = DQueue.make("queue", { value: Schema.Int, capacity: 1_000 })
const items = Array.from({ length: 480 }, (_, i) => i)

const hasTake = ({ writes }: CommitRequest): boolean => writes.some(({ _tag }) => _tag === "Take")

type Consume = (got: Array<number>, process: number) => Effect.Effect<unknown, StoreError.StoreError, Store>

/** Each process calls `consume` until all items have arrived. Checks that each arrives once, and that the queue is empty. */
const drain = async (processes: number, consume: Consume, options: { loseEvery?: number; dying?: number } = {}) => {
  const { counts, open } = FarStore.make(hasTake, options.loseEvery)
  const got = Array.from({ length: processes }, (): Array<number> => [])
  const sim = Sim.make({ seed: 1 })
  const program = Effect.gen(function* () {
    const stores = yield* Effect.forEach(got, (_, i) => open(i < (options.dying ?? 0)))
    const inLast = Effect.provideService(Store, stores.at(-1)!)
    yield* inLast(queue.offerAll(items))
    // A process opens its session once. That is no cost of an item.
    for (const store of stores) yield* Effect.provideService(Sessions.current(Store), Store, store)
    const before = { calls: counts.calls, millis: sim.elapsedMillis }
    for (const [i, store] of stores.entries()) {
      const consumer = Effect.forever(Effect.suspend(() => consume(got[i]!, i)))
      yield* Effect.forkScoped(Effect.provideService(Effect.ignore(consumer), Store, store))
    }
    while (got.flat().length < items.length && sim.elapsedMillis < 60_000) yield* Effect.sleep(20)
    const cost = {
      callsPerItem: (counts.calls - before.calls) / items.length,
      millis: sim.elapsedMillis - before.millis
    }
    expect(got.flat().sort((a, b) => a - b)).toEqual(items)
    expect(yield* inLast(queue.size)).toBe(0)
    return cost
  })
  return { ...(await sim.run(Effect.scoped(program))), ...counts, got }
}

const take: Consume = (got) => Effect.map(queue.take, (item) => got.push(item))

it("one consumer makes no claim, and 16 hardly conflict and take in order", async () => {
  const one = await drain(1, take)
  const many = await drain(16, take)
  expect(one.claims).toBe(0)
  expect(many.conflicts).toBeLessThan(items.length / 10)
  expect(many.callsPerItem).toBeLessThan(5)
  expect(many.millis).toBeLessThan(one.millis / 6)
  for (const own of many.got) expect(own).toEqual(own.toSorted((a, b) => a - b))
})

it("polls lose no item if replies are lost", async () => {
  const poll: Consume = (got, process) =>
    Effect.flatMap(process % 2 === 0 ? Effect.map(queue.poll, Option.toArray) : queue.pollUpTo(3), (taken) =>
      got.push(...taken) > 0 && taken.length > 0 ? Effect.void : Effect.sleep(10)
    )
  expect((await drain(4, poll, { loseEvery: 5 })).claims).toBeGreaterThan(100)
})

it("takes lose no item if they are interrupted", async () => {
  let takes = 0
  const impatient: Consume = (got) =>
    Effect.forEach([0, 1, 2], () => Effect.timeoutOption(take(got, 0), (takes++ % 29) + 0.5), { concurrency: 3 })
  expect((await drain(4, impatient, { loseEvery: 11 })).claims).toBeGreaterThan(50)
})

it("the claim of a process that dies goes back to the queue", async () => {
  expect((await drain(4, take, { dying: 2 })).millis).toBeGreaterThan(10_000)
})
