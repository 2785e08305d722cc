/** A row for each kind of call that shares reads, commits or waits with concurrent calls. */
import { Array, Effect, Exit, Schema, Stream } from "effect"
import { Coordination, DCounter, DJobs, DMap, DQueue, DTopic, Lock, Tx } from "@weft/domain"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"

export type Step = Effect.Effect<unknown, unknown, any>

const value = Schema.Int

export const handles = {
  map: DMap.make("map", { key: value, value }),
  counter: DCounter.make("counter"),
  queue: DQueue.make("queue", { value }),
  bounded: DQueue.make("bounded", { value, capacity: 256 }),
  topic: DTopic.make("topic", { value }),
  jobs: DJobs.make("jobs", { value }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, value]) }),
  tree: Lock.make("tree")
}

export type Handles = typeof handles

type Prepare = (handles: Handles, numbers: ReadonlyArray<number>) => Step

export interface Row {
  /** Runs first. `numbers` has the number of each call. */
  readonly prepare?: Prepare
  readonly call: (handles: Handles, n: number) => Step
  /** Runs in other processes than the calls. A call then lasts until a consumer has seen its number. */
  readonly consume?: (handles: Handles, see: (n: number) => Effect.Effect<void>) => Step
  /** A typed client can't make the call. */
  readonly isLocal?: true
  /** The limit of the p90 latency, in round trips. Default: 20. */
  readonly maxRoundTrips?: number
  /** With more processes, the calls conflict, and so can't share commits. */
  readonly maxProcesses?: number
}

const concurrently = { concurrency: "unbounded" } as const

/** Enough that a consumer is free for each item. */
const consumers = 64

const inLoops = (step: Step): Step => Effect.all(Array.replicate(Effect.forever(step), consumers), concurrently)

const fillMap: Prepare = ({ map }, numbers) => map.setMany(numbers.map((n) => [n, n]))
const fillQueue: Prepare = ({ queue }, numbers) => queue.offerAll(numbers)
const fillSpace: Prepare = ({ space }, numbers) => Effect.forEach(numbers, (n) => space.out(["n", n]), concurrently)
const fillJobs: Prepare = ({ jobs }, numbers) => jobs.addMany(numbers.map((value) => ({ value })))

const tools = Coordination.make()

export const table: Readonly<Record<string, Row>> = {
  "map.get": { maxRoundTrips: 3, prepare: fillMap, call: ({ map }, n) => map.get(n) },
  "map.set": { maxRoundTrips: 5, call: ({ map }, n) => map.set(n, n) },
  "map.update": {
    maxRoundTrips: 5,
    prepare: fillMap,
    call: ({ map }, n) => map.update(n, (old) => old + 1),
    isLocal: true
  },
  "map.update of one key": {
    maxProcesses: 1,
    prepare: fillMap,
    call: ({ map }) => map.update(0, (old) => old + 1),
    isLocal: true
  },
  "concurrent reads in a transaction": {
    maxRoundTrips: 5,
    prepare: fillMap,
    call: ({ map }, n) =>
      Tx.transact(Effect.andThen(Effect.all([map.get(n), map.get(-1)], concurrently), map.set(n, 0))),
    isLocal: true
  },
  "a range beside writes": {
    prepare: fillMap,
    call: ({ map }, n) => (n % 4 === 0 ? map.entries({ limit: 10 }) : map.set(n % 10, n))
  },
  "counter.add": { maxRoundTrips: 5, call: ({ counter }) => counter.add(1) },
  "queue.take": { prepare: fillQueue, call: ({ queue }) => queue.take },
  "queue.poll": { prepare: fillQueue, call: ({ queue }) => queue.poll },
  "queue.takeBetween": { prepare: fillQueue, call: ({ queue }) => queue.takeBetween(1, 1) },
  "queue.process": { prepare: fillQueue, call: ({ queue }) => queue.process(() => Effect.void) },
  "queue.offer to takers": {
    call: ({ queue }, n) => queue.offer(n),
    consume: ({ queue }, see) => inLoops(Effect.flatMap(queue.take, see))
  },
  "queue.offer to handlers": {
    call: ({ queue }, n) => queue.offer(n),
    consume: ({ queue }, see) => inLoops(queue.process(see))
  },
  "queue.offer to takers of batches": {
    maxRoundTrips: 80,
    call: ({ queue }, n) => queue.offer(n),
    consume: ({ queue }, see) => inLoops(Effect.flatMap(queue.takeBetween(1, 16), Effect.forEach(see)))
  },
  "queue.offer with a capacity": {
    call: ({ bounded }, n) => bounded.offer(n),
    consume: ({ bounded }, see) => inLoops(Effect.flatMap(bounded.take, see))
  },
  "topic.publish": {
    call: ({ topic }, n) => topic.publish(n),
    consume: ({ topic }, see) => Stream.runForEach(topic.messages(), ({ value }) => see(value))
  },
  "space.take": { prepare: fillSpace, call: ({ space }) => space.take(["n", any]) },
  "space.out to takers": {
    maxRoundTrips: 80,
    call: ({ space }, n) => space.out(["n", n]),
    consume: ({ space }, see) => inLoops(Effect.flatMap(space.take(["n", any]), ([, n]) => see(n)))
  },
  "jobs.process": { maxRoundTrips: 80, prepare: fillJobs, call: ({ jobs }) => jobs.process(() => Effect.void) },
  "jobs.add to a worker": {
    maxRoundTrips: 8,
    call: ({ jobs }, n) => jobs.add(n),
    consume: ({ jobs }, see) => jobs.worker(see, { concurrency: consumers })
  },
  "jobs.add to a worker of batches": {
    call: ({ jobs }, n) => jobs.add(n),
    consume: ({ jobs }, see) =>
      jobs.batchWorker((all) => Effect.forEach(all, ({ value }) => Effect.as(see(value), Exit.void)), {
        size: consumers,
        wait: 5
      })
  },
  "write locks of different paths": {
    maxRoundTrips: 5,
    call: ({ tree }, n) => tree.write(`/${n}`).withLock(Effect.void)
  },
  "read locks of one path": { maxRoundTrips: 5, call: ({ tree }) => tree.read("/a").withLock(Effect.void) },
  "a semaphore": {
    maxRoundTrips: 80,
    call: () => tools.semaphore("permits", { permits: 1000 }).take().withLock(Effect.void),
    isLocal: true
  },
  "a semaphore that is held for a while": {
    maxRoundTrips: 100,
    call: (_, n) =>
      tools
        .semaphore("permits", { permits: 1000 })
        .take()
        .withLock(Effect.sleep(n % 40)),
    isLocal: true
  },
  "queue.offer, then take": { call: ({ queue }, n) => Effect.andThen(queue.offer(n), queue.take) }
}
