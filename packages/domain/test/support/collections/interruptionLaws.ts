/**
 * Tests that an interrupted take removes nothing from a collection. Takers are interrupted at every moment between
 * their call and its result. Afterwards each item was received once, or is still there, in the old order.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DPriorityQueue from "../../../src/data/collections/queue/DPriorityQueue.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { atEveryMoment, waitIterations } from "../internal/Interruptions.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** The collections to take from, on a store or over RPC. */
export interface Handles<R> {
  readonly queue: Omit<DQueue.DQueue<number, R>, "process" | "takeLeased">
  readonly bounded: Omit<DQueue.DQueue<number, R>, "process" | "takeLeased">
  readonly priority: Omit<DPriorityQueue.DPriorityQueue<number, R>, "process" | "takeLeased">
  readonly map: DMap.DMap<number, number, R>
  readonly set: DSet.DSet<number, R>
}

/** Makes the collections of `Handles`. */
export const collections = {
  queue: DQueue.make("interrupted-queue", { value: ofKind(Schema.Int) }),
  bounded: DQueue.make("interrupted-bounded", { value: ofKind(Schema.Int), capacity: 64 }),
  priority: DPriorityQueue.make("interrupted-priority", { value: ofKind(Schema.Int) }),
  map: DMap.make("interrupted-map", { key: Schema.Int, value: ofKind(Schema.Int), timeToLive: "1 hour" }),
  set: DSet.make("interrupted-set", { value: Schema.Int })
}

type Numbers = ReadonlyArray<number>
type Failure = unknown

/** A method that takes numbers from a collection, and what a test needs to check it. */
interface TakeMethod<R> {
  readonly name: string
  readonly addNumbers: (numbers: Numbers) => Effect.Effect<unknown, Failure, R>
  readonly take: Effect.Effect<Numbers, Failure, R>
  /** The contents, in order. */
  readonly remaining: Effect.Effect<Numbers, Failure, R>
  readonly size: Effect.Effect<number, Failure, R>
}

const toArray = (number: number): Numbers => [number]
const optionToArray = (found: Option.Option<number>): Numbers => Option.toArray(found)

/** The methods that take items, on a store and over RPC. */
export const takeMethods = <R>({ bounded, map, priority, queue, set }: Handles<R>): ReadonlyArray<TakeMethod<R>> => {
  const takeFrom = (
    name: string,
    take: (source: Handles<R>["queue"]) => Effect.Effect<Numbers, Failure, R>,
    source = queue
  ): TakeMethod<R> => ({
    name,
    addNumbers: (numbers) => source.offerAll(numbers),
    take: take(source),
    remaining: source.values(),
    size: source.size
  })
  const takeFromMap = (name: string, take: Effect.Effect<Numbers, Failure, R>): TakeMethod<R> => ({
    name,
    addNumbers: (numbers) => map.setMany(numbers.map((number) => [number, number] as const)),
    take,
    remaining: map.keys(),
    size: map.size
  })
  const firstEntry = Effect.map(map.takeFirst(), (found) => optionToArray(Option.map(found, ([key]) => key)))
  return [
    takeFrom("take", (source) => Effect.map(source.take, toArray)),
    takeFrom("take of a bounded queue", (source) => Effect.map(source.take, toArray), bounded),
    takeFrom("take of a priority queue", (source) => Effect.map(source.take, toArray), priority),
    takeFrom("takeN", (source) => source.takeN(2)),
    takeFrom("takeBetween", (source) => source.takeBetween(1, 3)),
    takeFrom("poll", (source) => Effect.map(source.poll, optionToArray)),
    takeFrom("pollUpTo", (source) => source.pollUpTo(3)),
    takeFrom("stream", (source) => Effect.map(Stream.runHead(source.stream), optionToArray)),
    takeFromMap("takeFirst of a map", firstEntry),
    {
      name: "takeFirst of a set",
      addNumbers: (numbers) => set.addMany(numbers),
      take: Effect.map(set.takeFirst(), optionToArray),
      remaining: set.values(),
      size: set.size
    }
  ]
}

/** The methods that take items, but only work on a store. */
const localTakeMethods: ReadonlyArray<TakeMethod<Store>> = [
  ["take in a transaction", (take: typeof collections.queue.take) => Tx.transact(take)],
  ["take with a time limit", (take: typeof collections.queue.take) => Tx.transactWith(take, { timeout: "1 minute" })]
].map(([name, wrap]) => ({
  ...takeMethods(collections)[0]!,
  name: name as string,
  take: Effect.map(
    (wrap as (take: Effect.Effect<number, unknown, Store>) => typeof take)(collections.queue.take),
    toArray
  )
}))

const numbers = { key: Schema.Int, value: Schema.Int }
const indexed = DMap.indexed("interrupted-indexed", {
  ...numbers,
  indexes: { value: { key: Schema.Int, of: (value) => [value] } }
})

/** Takes from a map with an index. The remaining entries must also be in the index. */
const indexedTakeMethods: ReadonlyArray<TakeMethod<Store>> = [
  { program: "a program that declares it", map: indexed },
  { program: "another program", map: DMap.make("interrupted-indexed", numbers) }
].map(({ map, program }) => ({
  name: `takeFirst of a map with an index by ${program}`,
  addNumbers: (added) => indexed.setMany(added.map((number) => [number, number] as const)),
  take: Effect.map(map.takeFirst(), (found) => optionToArray(Option.map(found, ([key]) => key))),
  remaining: Effect.map(indexed.by.value.entries(), (entries) => entries.map(([key]) => key)),
  size: indexed.size
}))

const numbersFrom = (first: number, count: number): Numbers => Array.from({ length: count }, (_, i) => first + i)

/** Maximum number of iterations of the event loop before a taker is interrupted. Doubles while no taker succeeds. */
const firstMaxIterations = 12
const failuresUntilLongerWait = 50

/**
 * Interrupts takers, one at a time, until `count` of them have received nothing. So the order must stay the same, too.
 * Returns how many were interrupted. That is fewer if a take is a single step.
 */
export const checkInterruptedTakes = <R>(
  { remaining, name, addNumbers, size, take }: TakeMethod<R>,
  count: number
): Effect.Effect<number, unknown, R> =>
  Effect.gen(function* () {
    const random = Prng.make(Prng.chooseSeed())
    const received: Array<number> = []
    let added = 0
    let interrupted = 0
    let failures = 0
    let maxIterations = firstMaxIterations
    for (let round = 0; interrupted < count && round < 16 * count; round++) {
      if (added - received.length < 4) {
        yield* addNumbers(numbersFrom(added, 32))
        added += 32
      }
      const before = received.length
      const taker = yield* Effect.forkChild(
        Effect.map(take, (numbers) => void received.push(...numbers)),
        { startImmediately: true }
      )
      yield* waitIterations(random.below(maxIterations))
      yield* Fiber.interrupt(taker)
      if (received.length > before) failures = 0
      else {
        interrupted++
        if (++failures % failuresUntilLongerWait === 0) maxIterations *= 2
      }
    }
    const rest = yield* remaining
    const all = [...received, ...rest]
    const firstWrong = all.findIndex((number, i) => number !== i)
    if (all.length !== added || firstWrong >= 0 || (yield* size) !== rest.length) {
      throw new Error(
        `${name}: of ${added} items ${received.length} were received and ${rest.length} are left (size ${yield* size}); ` +
          `the first one out of order: ${all[firstWrong]}, after ${all[firstWrong - 1]}. ${interrupted} takes were ` +
          `interrupted. Replay: WEFT_SEED=${random.seed}`
      )
    }
    return interrupted
  })

/**
 * Lets `takers` fibers take at the same time and interrupts them at any moment, until `count` have received nothing.
 * Each item must be received once, in the order in which it was added.
 */
export const checkInterruptedConcurrentTakes = (
  method: TakeMethod<Store>,
  count: number,
  takers = 16
): Effect.Effect<void, unknown, Store> =>
  Effect.gen(function* () {
    const random = Prng.make(Prng.chooseSeed())
    while ((yield* method.size) > 0) yield* method.take
    const received: Array<number> = []
    let added = 0
    let interrupted = 0
    let isPutting = false
    const takeOnce = Effect.gen(function* () {
      if (!isPutting && added - received.length < 2 * takers) {
        isPutting = true
        yield* method.addNumbers(numbersFrom(added, 64))
        added += 64
        isPutting = false
      }
      const taken = { isServed: false }
      const taker = yield* Effect.forkChild(
        Effect.map(method.take, (numbers) => {
          received.push(...numbers)
          taken.isServed = true
        }),
        { startImmediately: true }
      )
      yield* waitIterations(random.below(2 * firstMaxIterations))
      yield* Fiber.interrupt(taker)
      if (!taken.isServed) interrupted++
    })
    let round = 0
    const takeRepeatedly = Effect.whileLoop({
      while: () => interrupted < count && round++ < 8 * count,
      body: () => takeOnce,
      step: () => {}
    })
    yield* Effect.all(
      Array.from({ length: takers }, () => takeRepeatedly),
      { concurrency: "unbounded", discard: true }
    )
    const all = [...received, ...(yield* method.remaining)]
    const firstWrong = all.findIndex((number, i) => number !== i)
    if (all.length === added && firstWrong < 0) return
    throw new Error(
      `${method.name} by ${takers}: of ${added} items ${received.length} were received; the first one out of order: ` +
        `${all[firstWrong]}, after ${all[firstWrong - 1]}. ${interrupted} were interrupted. Replay: WEFT_SEED=${random.seed}`
    )
  })

/** Makes the law for one method. */
const lawOf = (method: TakeMethod<Store>, fullCount: number): Law => ({
  name: `interrupted at any moment: ${method.name}`,
  run: Effect.gen(function* () {
    const interrupted = yield* checkInterruptedTakes(method, isFullScale ? fullCount : 60)
    if (method.name === "take") yield* checkInterruptedConcurrentTakes(method, isFullScale ? fullCount : 200)
    if (isFullScale)
      yield* Effect.sync(() => process.stdout.write(`${method.name}: ${interrupted} interrupted takes\n`))
    // If a take is one step of its fiber, only the scheduler can interrupt it.
    const { engine } = yield* Store
    if (engine.sync === undefined && !isFullScale) return
    yield* atEveryMoment((forkInterrupted, runNumber) =>
      Effect.gen(function* () {
        const before = yield* method.remaining
        yield* method.addNumbers([1_000_000 + runNumber, 2_000_000 + runNumber])
        const got: Array<number> = []
        yield* Fiber.await(yield* forkInterrupted(Effect.map(method.take, (numbers) => void got.push(...numbers))))
        const all = [...got, ...(yield* method.remaining)].sort((a, b) => a - b)
        if (all.length !== before.length + 2) {
          throw new Error(
            `${method.name}, interrupted ${runNumber} operations on: received ${got.join(" ")}, all ${all.join(" ")}`
          )
        }
        while ((yield* method.size) > 1) yield* method.take
      })
    )
  })
})

/** A delivery counts when the handler begins, not when a take is interrupted. */
const processing: Law = {
  name: "interrupted at any moment: process",
  run: Effect.gen(function* () {
    const queue = DQueue.make("interrupted-process", { value: ofKind(Schema.Int), maxDeliveries: 1_000_000 })
    const random = Prng.make(Prng.chooseSeed())
    const count = isFullScale ? 2_000 : 60
    yield* queue.offerAll(numbersFrom(0, count))
    const startedItems: Array<number> = []
    const work = queue.process((item, { deliveries }) =>
      Effect.sync(() => {
        const before = startedItems.filter((each) => each === item).length
        if (deliveries !== before + 1)
          throw new Error(`delivery ${deliveries} of ${item}, begun ${before} times before`)
        startedItems.push(item)
      })
    )
    for (let i = 0; i < count; i++) {
      const worker = yield* Effect.forkChild(work, { startImmediately: true })
      yield* waitIterations(random.below(2 * firstMaxIterations))
      yield* Fiber.interrupt(worker)
    }
    while ((yield* queue.size) > 0) yield* work
    const all = [...new Set(startedItems)]
    if (all.length !== count || all.some((item, i) => item !== i)) {
      throw new Error(`begun: ${startedItems.join(" ")}. Replay: WEFT_SEED=${random.seed}`)
    }
  })
}

/** An interrupted run of a job counts as no attempt. The job keeps its position and belongs to nobody. */
const runningJobs: Law = {
  name: "interrupted at any moment: process of a job queue",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("interrupted-jobs", { value: ofKind(Schema.Int) })
    const random = Prng.make(Prng.chooseSeed())
    const startedItems = new Set<number>()
    const work = jobs.process((value, { attempts }) =>
      Effect.gen(function* () {
        if (attempts !== 1) throw new Error(`attempt ${attempts} of ${value}`)
        startedItems.add(value)
        yield* Effect.yieldNow
      })
    )
    const check = Effect.gen(function* () {
      const { active, delayed, waiting } = yield* jobs.counts
      const isInOrder = [...startedItems].every((value, i) => value === i)
      if (active + delayed === 0 && isInOrder) return waiting
      throw new Error(
        `active ${active}, delayed ${delayed}, begun ${[...startedItems].join(" ")}. WEFT_SEED=${random.seed}`
      )
    })
    const count = isFullScale ? 2_000 : 60
    yield* Tx.transact(Effect.forEach(numbersFrom(0, count), jobs.add, { discard: true }))
    for (let i = 0; i < count; i++) {
      const worker = yield* Effect.forkChild(work, { startImmediately: true })
      yield* waitIterations(random.below(2 * firstMaxIterations))
      yield* Fiber.interrupt(worker)
    }
    while ((yield* check) > 0) yield* work
    if (startedItems.size !== count)
      throw new Error(`${startedItems.size} of ${count} jobs ran. WEFT_SEED=${random.seed}`)
    const { engine } = yield* Store
    if (engine.sync === undefined && !isFullScale) return
    yield* atEveryMoment((forkInterrupted) =>
      Effect.gen(function* () {
        yield* jobs.add(startedItems.size)
        yield* Fiber.await(yield* forkInterrupted(work))
        while ((yield* check) > 0) yield* work
      })
    )
  })
}

const racing: Law = {
  name: "of two takes that race, exactly one takes an item",
  run: Effect.gen(function* () {
    const { bounded, queue } = collections
    for (const each of [bounded, queue]) yield* each.offerAll(numbersFrom(0, 50))
    for (let i = 0; i < 40; i++) yield* Effect.race(bounded.take, queue.take)
    const left = (yield* bounded.size) + (yield* queue.size)
    if (left !== 60) throw new Error(`of 100 items 40 were received and ${left} are left`)
  })
}

/** The first law runs longest with `WEFT_SCALE=full`. */
export const interruptionLaws: ReadonlyArray<Law> = [
  ...[...takeMethods(collections), ...localTakeMethods, ...indexedTakeMethods].map((method, i) =>
    lawOf(method, i === 0 ? 20_000 : 1_000)
  ),
  processing,
  runningJobs,
  racing
]
