/** What an application does with a new name of each kind, and how many cells that may leave in the end. */
import { Array, Effect, Schema } from "effect"
import {
  Coordination,
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DStruct,
  DTopic,
  Lock,
  type Store
} from "@weft/domain"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"

export interface Use {
  readonly run: (name: string, value: typeof Schema.Int) => Effect.Effect<unknown, unknown, Store>
  /** The cells that stay when all has expired: the Schema and counters. Absent if nothing expires. */
  readonly emptyCells?: number
}

/** A dropped name keeps its generation, its Schema and the history of its Schemas. */
export const droppedCells = 3

const key = Schema.Int
const timeToLive = "2 days"
const numbers = Array.range(1, 6)
const entries = numbers.map((n) => [n, n] as const)
const together = { concurrency: "unbounded" } as const

export const uses: Record<string, Use> = {
  map: { run: (name, value) => DMap.make(name, { key, value, timeToLive }).setMany(entries), emptyCells: 2 },
  indexed: {
    run: (name, value) =>
      DMap.indexed(name, { key, value, timeToLive, indexes: { double: { key, of: (n) => [2 * n] } } }).setMany(entries),
    emptyCells: 4
  },
  set: { run: (name, value) => DSet.make(name, { value, timeToLive }).addMany(numbers), emptyCells: 2 },
  ref: { run: (name, value) => DRef.make(name, { value, initial: 0, timeToLive }).set(1), emptyCells: 1 },
  queue: { run: (name, value) => DQueue.make(name, { value, timeToLive }).offerAll(numbers), emptyCells: 2 },
  priorities: {
    run: (name, value) => DPriorityQueue.make(name, { value, timeToLive }).offerAll(numbers),
    emptyCells: 2
  },
  topic: { run: (name, value) => DTopic.make(name, { value }).publishAll(numbers), emptyCells: 2 },
  tuples: {
    run: (name, value) => {
      const space = StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]) })
      return Effect.forEach(numbers, (n) => space.out([n], { timeToLive }))
    },
    emptyCells: 2
  },
  jobs: {
    run: (name, value) => {
      const jobs = DJobs.make(name, { value, keepCompleted: timeToLive })
      return Effect.forEach([1, 2], (n) =>
        Effect.andThen(
          jobs.add(n),
          jobs.process(() => Effect.void)
        )
      )
    },
    emptyCells: 4
  },
  list: { run: (name, value) => DList.make(name, { value }).append(1) },
  counter: { run: (name) => DCounter.make(name).add(1) },
  bytes: { run: (name) => DBytes.make(name).write(0, Uint8Array.of(1)) },
  struct: { run: (name, n) => DStruct.make(name, { fields: { n }, initial: { n: 0 } }).setField("n", 1) },
  doc: { run: (name, n) => DDoc.make(name, { value: Schema.Struct({ n }), initial: { n: 0 } }).set({ n: 1 }) },
  lock: {
    run: (name) => Effect.replicateEffect(Lock.make(name).write("/a").withLock(Effect.sleep(5)), 2, together),
    emptyCells: 0
  },
  semaphore: {
    run: (name) => Coordination.semaphore(name, { permits: 2 }).take().withLock(Effect.sleep(5)),
    emptyCells: 0
  },
  election: { run: (name) => Coordination.election(name).lead(() => Effect.sleep(5)), emptyCells: 0 },
  barrier: {
    run: (name) => Effect.replicateEffect(Coordination.barrier(name, { parties: 2 }).await, 2, together),
    emptyCells: 0
  }
}
