/**
 * Each caller is interrupted right after its commit. If that commit has only taken items, they are requeued, because
 * the caller never received them. A commit with any other write by the user is preserved.
 */
import { Array, Effect, Exit, Fiber, Layer, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { Limits } from "../../src/core/commits/Limits.ts"
import { DCounter, DList, DMap, DQueue, DRef, DSet, Store, Tx } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"

type Work = Effect.Effect<unknown, unknown, Store>

/** Runs `work`, and interrupts it at its first commit. Another process runs `afterEach` after each commit. */
type Interrupt = (work: Work, afterEach?: Work) => Effect.Effect<void, never, Store>

/** Runs `work` in another process, which then ends. */
type Elsewhere = (work: Work) => Effect.Effect<unknown>

const runScenario = (
  story: (interrupt: Interrupt, elsewhere: Elsewhere) => Generator<Work, void>,
  limits: Partial<Limits> = {}
) => {
  const inner = { ...MemoryBackend.make({ limits }), sync: undefined }
  let afterCommit: Effect.Effect<unknown> = Effect.void
  const commit: typeof inner.commit = (requests) => Effect.tap(inner.commit(requests), () => afterCommit)
  const open = (backend: Backend["Service"]) => Store.layer(Layer.succeed(Backend, backend), { reportInterval: 0 })
  const elsewhere: Elsewhere = (work) => Effect.orDie(Effect.provide(work, open(inner), { local: true }))
  const interrupt: Interrupt = Effect.fnUntraced(function* (work, afterEach = Effect.void) {
    const caller = yield* Effect.forkChild(work)
    afterCommit = Effect.all([Effect.sync(() => caller.interruptUnsafe()), Effect.sleep(1), elsewhere(afterEach)])
    expect(Exit.hasInterrupts(yield* Fiber.await(caller))).toBe(true)
    yield* Effect.sleep("1 second")
    afterCommit = Effect.void
  })
  const played = Effect.gen(() => story(interrupt, elsewhere))
  return new Sim().run(Effect.provide(played, open({ ...inner, commit })))
}

const numbers = { key: Schema.Int, value: Schema.Int }
const map = DMap.make("map", numbers)
const byValue = { key: Schema.Int, of: (value: number) => [value] }
const indexed = DMap.indexed("indexed", { ...numbers, indexes: { value: byValue } })
const set = DSet.make("set", { value: Schema.Int })
const queue = DQueue.make("queue", { value: Schema.Int })
const other = DQueue.make("other", { value: Schema.Int })
const list = DList.make("list", { value: Schema.Int })
const ref = DRef.make("ref", { value: Schema.Int, initial: 0 })
const counter = DCounter.make("counter")

const fill = Effect.all([
  map.set(1, 1),
  indexed.set(1, 1),
  indexed.by.value.keys(),
  set.add(1),
  queue.offerAll([1, 2]),
  other.offer(1),
  list.append(1),
  ref.set(1),
  counter.add(1)
])

const contents = Effect.all([
  Effect.all([map.entries(), indexed.by.value.entries(), set.values(), queue.values(), other.values(), list.values()]),
  Effect.all([map.size, indexed.size, set.size, queue.size, other.size, ref.get, counter.get])
])

const inOneTransaction = (...steps: Array<Work>) => Tx.transact(Effect.all(steps))
const failing = (work: Work) => Effect.ignore(Tx.transact(Effect.andThen(work, Effect.fail("no"))))

const writes: Record<string, Work> = {
  "remove of a map": map.remove(1),
  "removeMany of a map": map.removeMany([1]),
  "removeRange of a map": map.removeRange({ from: 0 }),
  "removeRange of an index": indexed.by.value.removeRange({ from: 0 }),
  "modifyAt to None": map.modifyAt(1, () => Option.none()),
  "remove of a set": set.remove(1),
  "clear of a set": set.clear,
  "clear of a queue": other.clear,
  "removeFirst of a list": list.removeFirst,
  "reset of a ref": ref.reset,
  "an addition to a counter": counter.add(5),
  "an offer": other.offer(5)
}

const preservedCommits = Object.entries(writes).flatMap(([name, write]): Array<[string, Work]> => [
  [name, write],
  [`${name} before a take`, inOneTransaction(write, queue.take)]
])

it.each<[string, Work]>([
  ...preservedCommits,
  ["a write after a take", inOneTransaction(queue.take, counter.add(5))],
  ["a write in a branch after a take", inOneTransaction(queue.take, inOneTransaction(counter.add(5)))],
  ["a take in a branch after a write", inOneTransaction(counter.add(5), inOneTransaction(queue.take))],
  ["a take with an onCommit", Tx.transact(Effect.andThen(queue.take, Tx.onCommit(Effect.void)))]
])("an interrupted commit is preserved: %s", async (_, work) => {
  let expected: unknown
  await runScenario(function* () {
    expected = yield* Effect.andThen(Effect.all([fill, work]), contents)
  })
  await runScenario(function* (interrupt) {
    yield* Effect.andThen(fill, interrupt(work))
    expect(yield* contents).toEqual(expected)
  })
})

it.each(
  Object.entries<Work>({
    "of several collections": inOneTransaction(
      map.takeFirst(),
      indexed.takeFirst(),
      set.takeFirst(),
      queue.take,
      other.poll
    ),
    "in branches": inOneTransaction(
      queue.take,
      inOneTransaction(queue.take, inOneTransaction(other.take)),
      inOneTransaction(map.get(1))
    ),
    "together with a branch that has failed": inOneTransaction(
      failing(counter.add(1)),
      queue.take,
      failing(other.take)
    ),
    "together with the removal of an absent key": inOneTransaction(queue.take, map.remove(7))
  })
)("interrupted takes are requeued: %s", (_, work) =>
  runScenario(function* (interrupt) {
    const before = yield* Effect.andThen(fill, contents)
    yield* interrupt(work)
    expect(yield* contents).toEqual(before)
  })
)

it("a take is requeued although another operation of its transaction has failed midway", () =>
  runScenario(function* (interrupt) {
    const unique = DMap.indexed("unique", { ...numbers, indexes: { value: { ...byValue, unique: true } } })
    const refused = Effect.flip(unique.setMany([2, 3].map((key) => [key, 7] as const)))
    yield* Effect.all([fill, unique.set(1, 1), interrupt(inOneTransaction(refused, queue.take, refused))])
    expect(yield* queue.values()).toEqual([1, 2])
  }))

it.each(
  Object.entries<Work>({
    "removed an expired item of a queue": other.take,
    "removed an expired entry of a map": map.takeFirst(),
    "updated an index": inOneTransaction(other.take, indexed.by.value.keys())
  })
)("a take is requeued although Weft has %s in its commit", (_, work) =>
  runScenario(function* (interrupt, elsewhere) {
    const life = { timeToLive: 100 }
    yield* Effect.andThen(fill, other.clear)
    // This process would remove its own items as soon as they expire, and index its own entry immediately.
    yield* elsewhere(inOneTransaction(other.offer(1, life), other.offer(2), map.set(0, 0, life)))
    yield* elsewhere(DMap.make("indexed", numbers).set(2, 2))
    yield* Effect.andThen(Effect.sleep(200), interrupt(work))
    expect(yield* Effect.all([other.values(), map.keys()])).toEqual([[2], [1]])
  })
)

it("an entry whose key was set again is skipped, and the other items are requeued", () =>
  runScenario(function* (interrupt) {
    yield* Effect.andThen(fill, interrupt(inOneTransaction(map.takeFirst(), queue.take), map.set(1, 9)))
    expect(yield* Effect.all([map.entries(), map.size, queue.values()])).toEqual([[[1, 9]], 1, [1, 2]])
  }))

it.each([1, 2, 3, 4])(
  "a queue that a requeue has overfilled accepts no offer until it has room (capacity %i)",
  (capacity) =>
    runScenario(function* (interrupt) {
      const bounded = DQueue.make("bounded", { value: Schema.Int, capacity })
      yield* bounded.offerAll(Array.range(1, capacity))
      const refill = yield* Effect.cached(bounded.offerIfRoom(9))
      yield* interrupt(bounded.take, refill)
      expect(yield* bounded.size).toBe(capacity + 1)
      yield* bounded.take
      // Each offer begins at another shard of the capacity.
      for (let i = 0; i < capacity; i++) expect(yield* bounded.offerIfRoom(0)).toBe(false)
      yield* bounded.take
      expect([yield* bounded.offerIfRoom(0), yield* bounded.offerIfRoom(0)]).toEqual([true, false])
    })
)

it("sizes, indexes and totals are right after each commit of a large requeue", () =>
  runScenario(
    function* (interrupt) {
      const byLength = { key: Schema.Int, of: (text: string) => [text.length] }
      const texts = DMap.indexed("texts", {
        key: Schema.Int,
        value: Schema.String,
        indexes: { any: byLength, one: { ...byLength, unique: true } },
        totals: { all: { key: Schema.Null, of: () => [null] } }
      })
      const letters = DQueue.make("letters", { value: Schema.String, capacity: 20 })
      const all = Array.makeBy(12, (i) => "x".repeat(2_000 + i))
      for (const [i, text] of all.entries()) yield* Effect.all([texts.set(i, text), letters.offer(text)])
      const length = Effect.map((found: ReadonlyArray<unknown>) => found.length)
      const counts = inOneTransaction(
        length(letters.values()),
        length(texts.keys()),
        length(texts.by.any.keys()),
        length(texts.by.one.keys()),
        texts.size,
        Effect.map(texts.totals.all.get(null), ({ count }) => count),
        letters.size
      )
      yield* counts
      const seen: Array<ReadonlyArray<unknown>> = []
      const look = Effect.map(counts, (found) => seen.push(found))
      yield* interrupt(inOneTransaction(...all.flatMap(() => [texts.takeFirst(), letters.take])), look)
      expect(new Set(seen.map(String)).size).toBeGreaterThan(3)
      for (const found of seen) {
        const [items, entries] = found
        expect(found).toEqual([items, entries, entries, entries, entries, entries, items])
      }
      expect(yield* Effect.all([texts.values(), letters.values()])).toEqual([all, all])
    },
    { requestBytes: 12_000 }
  ))

it("an entry is requeued although its index keys fill most of a commit", () =>
  runScenario(
    function* (interrupt) {
      const of = (count: number) => Array.makeBy(count, (i) => `${i}`.padEnd(200))
      const tagged = DMap.indexed("tagged", { ...numbers, indexes: { tag: { key: Schema.String, of } } })
      yield* Effect.andThen(tagged.by.tag.keys(), tagged.set(1, 35))
      yield* interrupt(tagged.takeFirst())
      expect(yield* tagged.by.tag.keys()).toHaveLength(35)
    },
    { requestBytes: 12_000 }
  ))
