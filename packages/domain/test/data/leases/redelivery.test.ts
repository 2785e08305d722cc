/** What becomes of items whose handlers fail or whose processes die. `test/leases` compares them with tuples and jobs. */
import { assert, it } from "@effect/vitest"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { backoffAfterCrash } from "../../../src/data/leases/crashes.ts"
import { Recovery } from "../../../src/data/leases/Recovery.ts"
import { afterDelivery } from "../../../src/data/leases/redelivery.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Archive, DQueue, Store, type StoreError } from "../../../src/index.ts"

type Queue = DQueue.DQueue<string>

const queueWith = (options: { readonly maxDeliveries?: number; readonly redeliverAfter?: number } = {}): Queue =>
  DQueue.make("work", { value: Schema.String, ...options })

const valueBytes = 2_000

/** Runs a test on a new store, whose sessions need no heartbeats. */
const onStore = <A, E>(test: Effect.Effect<A, E, Store>) =>
  test.pipe(
    Effect.provide(Store.layer(Layer.sync(Backend, () => MemoryBackend.make({ limits: { valueBytes } })))),
    Effect.provideService(Sessions.Lease, "1000 days"),
    Effect.provide(Logger.layer([]))
  )

/** Lets time pass until an item is available. Returns `false` if the queue is empty. */
const awaitItem = Effect.fnUntraced(function* (queue: Queue) {
  const [first] = yield* queue.delayed()
  if (first !== undefined && Option.isNone(yield* queue.peek)) yield* TestClock.setTime(Math.ceil(first.dueMillis!))
  return (yield* queue.size) > 0
})

const die = Effect.gen(function* () {
  const session = yield* Sessions.current(Store)
  assert.isTrue(yield* Sessions.remove(Store, session.id, 0))
  yield* Sessions.renew(Store, session)
})

/** Leases all available items together. If one begins with "poison", the process dies. Otherwise all succeed. */
const runOnce = (queue: Queue): Effect.Effect<void, StoreError, Store> =>
  Effect.scoped(
    Effect.gen(function* () {
      const held = []
      while (Option.isSome(yield* queue.peek)) held.push(yield* queue.takeLeased)
      if (held.some(({ value }) => value.startsWith("poison"))) yield* die
      else for (const { done } of held) yield* done
    })
  )

/** Returns the start of each dead letter, with its deliveries. */
const runUntilEmpty = Effect.fnUntraced(function* (queue: Queue) {
  while (yield* awaitItem(queue)) yield* runOnce(queue)
  const letters = yield* queue.deadLetters()
  return letters.map(({ deliveries, value }) => `${Option.getOrThrow(value).slice(0, 6)} ${deliveries}`)
})

const failOnce = (queue: Queue) => Effect.flip(queue.process(() => Effect.fail("503")))

it.effect("by default, an item that keeps failing is a dead letter after a day", () =>
  Effect.gen(function* () {
    const queue = queueWith()
    yield* queue.offer("a")
    while (yield* awaitItem(queue)) yield* failOnce(queue)
    assert.strictEqual(Math.round((yield* Clock.currentTimeMillis) / 3_600_000), 24)
  }).pipe(onStore)
)

it.effect.each([
  { options: {}, dead: "poison 10" },
  { options: { maxDeliveries: 3 }, dead: "poison 3" },
  { options: { maxDeliveries: 100 }, dead: "poison 10" },
  { options: { redeliverAfter: 0 }, dead: "poison 10" }
])("with $options, an item that kills its process is the only dead letter: $dead", ({ dead, options }) =>
  Effect.gen(function* () {
    const queue = queueWith(options)
    yield* queue.offerAll(["a", "poison", "b"])
    assert.deepStrictEqual(yield* runUntilEmpty(queue), [dead])
  }).pipe(onStore)
)

it.effect("failures don't count as crashes, and the dead letter says how many crashes it had", () =>
  Effect.gen(function* () {
    const queue = queueWith({ redeliverAfter: 0 })
    yield* queue.offer("poison")
    yield* Effect.replicateEffect(failOnce(queue), 12)
    assert.deepStrictEqual(yield* runUntilEmpty(queue), ["poison 22"])
    assert.include((yield* queue.deadLetters())[0]!.failure, "10 times")
    assert.strictEqual(yield* Clock.currentTimeMillis, 0, "a lone suspect has the backoff of redeliverAfter")
  }).pipe(onStore)
)

it.effect("two items that were both in flight at every crash are retried", () =>
  Effect.gen(function* () {
    const queue = queueWith()
    yield* queue.offerAll(["poison", "a"])
    for (let i = 0; i < 12; i++) yield* Effect.andThen(runOnce(queue), TestClock.adjust("1 day"))
    assert.isEmpty(yield* queue.deadLetters())
  }).pipe(onStore)
)

it.effect("the crashes of an item count even if it is too large for their error", () =>
  Effect.gen(function* () {
    const queue = queueWith({ redeliverAfter: 0 })
    yield* queue.offer("poison".padEnd(valueBytes - 20))
    assert.deepStrictEqual(yield* runUntilEmpty(queue), ["poison 10"])
  }).pipe(onStore)
)

it.effect("an export and an import keep the count of crashes", () =>
  Effect.gen(function* () {
    const queue = queueWith({ redeliverAfter: 0 })
    const crashed = Effect.andThen(queue.offer("poison"), Effect.replicateEffect(runOnce(queue), 4))
    const lines = yield* onStore(Effect.andThen(crashed, Stream.runCollect(Archive.export([queue]))))
    const imported = Stream.runDrain(Archive.import([queue], Stream.fromIterable(lines)))
    assert.deepStrictEqual(yield* onStore(Effect.andThen(imported, runUntilEmpty(queue))), ["poison 10"])
  })
)

it("after a crash, the default backoff is a job's, and `redeliverAfter` replaces it unless suspects must be told apart", () => {
  const after = (crashes: number, suspects: number, backoffMillis?: number) => {
    const history = { deliveries: crashes, crashes: crashes - 1, interruptions: 0, error: undefined }
    return afterDelivery(
      history,
      { suspects, seed: "seed", recovery: new Recovery() },
      { maxDeliveries: 36, backoffMillis }
    ).next
  }
  assert.deepStrictEqual(
    [after(9, 1), after(9, 1, 0), after(4, 2, 0), after(5, 2, 0)],
    [backoffAfterCrash(9, "seed"), 0, 0, backoffAfterCrash(5, "seed")]
  )
  assert.isAbove(after(1, 0) as number, 0, "with maxDeliveries: 2, the first crash must separate the items")
})
