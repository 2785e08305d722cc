/**
 * Many fibers of one process take from the same queue, tuple space or semaphore on a file store. They
 * can share commits, so the benchmark compares them with one fiber.
 *
 * Rates count only takes. The items are added between the rounds.
 */
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Backend } from "@weft/domain/Backend"
import * as Coordination from "@weft/domain/Coordination"
import * as DMap from "@weft/domain/DMap"
import * as DQueue from "@weft/domain/DQueue"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { cpuMillis, type Measure, type Subject, type Workload } from "../lib.ts"
import { queue as queueOfProcesses } from "./consumersChild.ts"
import { inDirectory, onFile } from "../support/disk.ts"
import { FIBERS, must } from "../support/peers.ts"
import { fairness, inProcesses, total } from "../support/processes.ts"

const child = path.join(import.meta.dirname, "consumersChild.ts")

/** One kind of consumption: `prepare` provides items for a number of uses, `use` takes one. */
interface Consumption<E> {
  readonly prepare: (uses: number) => Effect.Effect<unknown, E, Store>
  readonly use: (i: number) => Effect.Effect<unknown, E, Store>
}

/** Repeats rounds of `uses` uses by all fibers until time is up. V8 has optimized most of the code after 3 s. */
const consume = <E>(
  { prepare, use }: Consumption<E>,
  fibers: number,
  uses: number,
  seconds: number
): Effect.Effect<Measure, E, Store> =>
  Effect.gen(function* () {
    const { engine } = yield* Store
    const sum = { uses: 0, millis: 0, cpu: 0, attempts: 0, batches: 0 }
    const round = Effect.gen(function* () {
      yield* prepare(uses)
      const before = { ...engine.stats, now: performance.now(), cpu: cpuMillis() }
      let left = uses
      const one = Effect.whileLoop({ while: () => left > 0, body: () => use(left--), step: () => {} })
      yield* Effect.all(
        Array.from({ length: fibers }, () => one),
        { concurrency: "unbounded", discard: true }
      )
      sum.uses += uses
      sum.millis += performance.now() - before.now
      sum.cpu += cpuMillis() - before.cpu
      sum.attempts += engine.stats.attempts - before.attempts
      sum.batches += engine.stats.batches - before.batches
    })
    const warm = performance.now() + 3000
    while (performance.now() < warm) yield* round
    Object.assign(sum, { uses: 0, millis: 0, cpu: 0, attempts: 0, batches: 0 })
    while (sum.millis < seconds * 1000) yield* round
    return {
      value: (sum.uses / sum.millis) * 1000,
      attempts: sum.attempts / sum.uses,
      details: { cpuMicros: (sum.cpu / sum.uses) * 1000, batchesPer64: (sum.batches / sum.uses) * 64 }
    }
  })

const numbers = (length: number) => Array.from({ length }, (_, i) => i)

const queue = DQueue.make("jobs", { value: Schema.Int })
const done = DMap.make("done", { key: Schema.Int, value: Schema.Int })
const space = StoreTupleSpace.make("jobs", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const permits = Coordination.semaphore("api", { permits: 8 })

const offers = (uses: number) => queue.offerAll(numbers(uses))

const kinds = {
  "take of a queue": { prepare: offers, use: () => queue.take },
  "take of a tuple": {
    prepare: (uses: number) =>
      Tx.transact(Effect.forEach(numbers(uses), (i) => space.out(["job", i]), { discard: true })),
    use: () => space.take(["job", any])
  },
  "job taken and acknowledged": { prepare: offers, use: () => queue.process(() => Effect.void) },
  "own transaction that takes": {
    prepare: offers,
    use: (i: number) => Tx.transact(Effect.flatMap(queue.take, (job) => done.set(i % 1000, job)))
  },
  "semaphore of 8": { prepare: () => Effect.void, use: () => permits.take().withLock(Effect.void) }
} satisfies Readonly<Record<string, Consumption<any>>>

const subject = (kind: keyof typeof kinds, fibers: number): Subject => ({
  name: `${kind}, ${fibers} fibers on a file`,
  run: (seconds) =>
    inDirectory((directory) =>
      onFile(
        path.join(directory, "desk.weft"),
        consume<unknown>(kinds[kind], fibers, Math.max(256, fibers * 4), seconds)
      )
    )
})

const workload = (kind: keyof typeof kinds, fibers: number): Workload => ({
  name: `${kind}, ${fibers} fibers, against one`,
  unit: "perSecond",
  ours: subject(kind, fibers),
  peer: subject(kind, 1)
})

/** Items in the queue before the processes start. They take fewer in the whole time. */
const SHARED_ITEMS = 800_000

const together = (processes: number): Subject => ({
  name: `take of a queue, ${processes} processes of ${FIBERS} fibers on a file`,
  run: (seconds) =>
    inDirectory(async (directory) => {
      const file = path.join(directory, "desk.weft")
      const some = queueOfProcesses.offerAll(numbers(1000))
      await onFile(file, Effect.repeat(some, { times: SHARED_ITEMS / 1000 - 1 }))
      const counts = await inProcesses(child, [file, String(FIBERS), String(seconds)], processes)
      const left = await onFile(file, queueOfProcesses.size)
      must(left > 0, "the queue was empty before the end")
      const twiceOrLost = SHARED_ITEMS - left - total(counts, "all")
      return { value: total(counts, "timed") / seconds, details: { fairness: fairness(counts), twiceOrLost } }
    })
})

/** Milliseconds until the slow store responds to a call. */
const DELAY_MILLIS = 5

/** A store that the engine can only ask, and that responds late, like one over a network. */
const slowStore = Layer.effect(
  Backend,
  Effect.map(Backend, ({ changes, sync: _, ...store }) =>
    Backend.of({
      ...store,
      changes,
      read: (request) => Effect.delay(store.read(request), DELAY_MILLIS),
      commit: (requests) => Effect.delay(store.commit(requests), DELAY_MILLIS),
      outcome: (id) => Effect.delay(store.outcome(id), DELAY_MILLIS)
    })
  )
).pipe(Layer.provide(InprocBackend.layer()))

const onSlowStore = (fibers: number): Subject => ({
  name: `take of a queue, ${fibers} fibers on a store that responds after ${DELAY_MILLIS} ms`,
  run: (seconds) =>
    Effect.runPromise(
      Effect.provide(consume(kinds["take of a queue"], fibers, fibers * 4, seconds), Store.layer(slowStore))
    )
})

export const workloads: ReadonlyArray<Workload> = [
  ...(Object.keys(kinds) as Array<keyof typeof kinds>).map((kind) => workload(kind, FIBERS)),
  workload("take of a queue", 1024),
  workload("take of a tuple", 1024),
  {
    name: `take of a queue, store that responds after ${DELAY_MILLIS} ms`,
    unit: "perSecond",
    ours: onSlowStore(FIBERS),
    peer: onSlowStore(1),
    floor: 20
  },
  {
    name: "take of a queue, two processes",
    unit: "perSecond",
    ours: together(2),
    peer: together(1),
    bounds: [
      { of: "fairness", min: 0.5 },
      { of: "twiceOrLost", min: 0, max: 0 }
    ]
  }
]
