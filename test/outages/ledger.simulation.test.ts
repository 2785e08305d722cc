/**
 * Tests delivery guarantees. Random outages and interruptions hit several consumers of queues, tuple spaces, job queues
 * and topics. No item may be lost or delivered twice, except that leased work may be redelivered (`mayRepeat`).
 * `stage.ts` has the harness (`Stage`): a simulated store and its faults.
 */
import { Array, Effect, Fiber, Record, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { DJobs, DQueue, DTopic, Store, Tx } from "@weft/domain"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Collections } from "@weft/server"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { away, busy, everywhere, type Fault, onStage, open, type Play, type Stage, unknown } from "./stage.ts"
import type { Step } from "./table.ts"

interface Kind<H = any> {
  readonly handle: H
  readonly put: (handle: H, n: number) => Step
  /** Consumes items, and calls `onReceive` with each. */
  readonly next: (handle: H, see: (n: number) => void) => Step
  /** A client of a server does not have this operation. */
  readonly isLocal?: true
  /** A stream has only one consumer, which is never interrupted. */
  readonly isStream?: true
  /** An item is redelivered if the lease of its handler ends, or its acknowledgement is interrupted. */
  readonly mayRepeat?: true
}

const value = Schema.Int
const queue = (name: string, next: Kind<DQueue.DQueue<number>>["next"]): Kind => ({
  handle: DQueue.make(name, { value }),
  put: (h, n) => h.offer(n),
  next
})
const jobs = (name: string, next: Kind<DJobs.DJobs<number>>["next"]): Kind => ({
  handle: DJobs.make(name, { value }),
  put: (h, n) => h.add(n),
  next
})
const makeSpace = (name: string) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]) })
const space = (name: string, next: Kind<ReturnType<typeof makeSpace>>["next"]): Kind => ({
  handle: makeSpace(name),
  put: (h, n) => h.out([n]),
  next
})

const leased = (kind: Kind): Kind => ({ ...kind, mayRepeat: true })
const handler = (see: (n: number) => void) => (n: number) => Effect.sync(() => see(n))

const kinds: Record<string, Kind> = {
  take: queue("take", (h, see) => Effect.map(h.take, see)),
  batch: queue("batch", (h, see) => Effect.map(h.takeBetween(1, 3), Array.forEach(see))),
  transact: { ...queue("transact", (h, see) => Effect.map(Tx.transact(h.take), see)), isLocal: true },
  tuple: space("tuple", (h, see) => Effect.map(h.take([any]), ([n]) => see(n))),
  process: leased(queue("process", (h, see) => h.process(handler(see)))),
  worker: leased(jobs("worker", (h, see) => h.worker(handler(see), { concurrency: 2 }))),
  job: leased(jobs("job", (h, see) => h.process(handler(see)))),
  lease: leased(
    space("lease", (h, see) =>
      Effect.scoped(
        Effect.flatMap(h.takeLeased([any]), ({ done, tuple }) =>
          Effect.andThen(handler(see)(tuple[0]), Effect.ignore(done))
        )
      )
    )
  ),
  changes: {
    ...queue("changes", (h, see) =>
      Stream.runForEach(h.changes(), (change) => handler(see)(Number("value" in change && change.value)))
    ),
    isStream: true
  },
  messages: {
    handle: DTopic.make("messages", { value }),
    put: (h, n) => h.publish(n),
    next: (h: DTopic.DTopic<number>, see) => Stream.runForEach(h.messages(), (message) => handler(see)(message.value)),
    isStream: true
  }
}
const served = Record.map(kinds, ({ handle }) => handle)
const remote: Record<string, unknown> = Collections.remote<{}>(served)

const faults: ReadonlyArray<Fault> = [
  everywhere(away),
  { commit: busy },
  { read: away },
  { commit: unknown, outcome: unknown },
  { response: unknown, outcome: away },
  { response: unknown, outcome: unknown },
  { response: unknown }
]

function* play(stage: Stage, prng: Prng, isRemote: boolean): Play {
  const other = yield* stage.healthy
  const process = yield* isRemote ? stage.client(served) : prng.pick([stage.local, open(Store.layer(stage.faulty))])
  const rows = Record.filter(kinds, ({ isLocal }) => !(isRemote && isLocal))
  const seen = Record.map(rows, (): Array<number> => [])
  const problems: Array<string> = []
  /** Whether consumers are interrupted, and outages may outlast a lease. */
  const isRough = prng.chance(0.7)
  const hasRival = prng.chance(0.5)
  let interrupts = isRough
  /**
   * The round without interruptions, in which consumers can become idle. Consumers that keep being restarted never
   * become idle.
   */
  const restRound = prng.below(4)
  // The probes of a server make a long pause costly to simulate.
  const idleTimes = [prng.between(10_000, 25_000), ...(isRemote && !isFullScale ? [] : [prng.between(60_000, 95_000)])]
  for (const [name, { handle, isStream, next }] of Object.entries(rows)) {
    const consume = (h: unknown) =>
      Effect.forever(
        Effect.delay(
          next(h, (n) => seen[name]!.push(n)),
          1
        )
      )
    const life = Effect.gen(function* () {
      const fiber = yield* process.fork(consume(isRemote ? remote[name] : handle))
      const pause = Effect.suspend(() => Effect.sleep(prng.between(500, 9000)))
      const time =
        isRough && !isStream ? Effect.asVoid(Effect.repeat(pause, { until: () => interrupts })) : Effect.never
      const end = yield* Effect.raceFirst(time, Fiber.await(fiber))
      if (end !== undefined) problems.push(`${name} has ended: ${String(end)}`)
      yield* Fiber.interrupt(fiber)
    })
    yield* Effect.replicateEffect(Effect.forkScoped(Effect.forever(life)), isStream ? 1 : 3)
    if (hasRival && !isStream) yield* other.fork(consume(handle))
  }
  let count = 0
  const putNext = Effect.suspend(() => {
    const n = ++count
    return other.run(
      Effect.forEach(Object.values(rows), ({ handle, put }) => put(handle, n), { concurrency: "unbounded" })
    )
  })
  for (let round = 0; round < 4; round++) {
    interrupts = isRough && round !== restRound
    // Sessions close after 10 to 15 seconds without use, and workers that were busy park after 10 idle seconds. The
    // outage may coincide with either event.
    yield* Effect.sleep(round === restRound ? prng.pick(idleTimes) : 3000)
    yield* Effect.forkScoped(Effect.replicateEffect(putNext, 12, { concurrency: 6 }))
    yield* Effect.sleep(prng.below(25))
    yield* stage.outage(prng.pick(faults), Effect.sleep(prng.pick([20, 1000, 5500, isRough ? 14_000 : 5500])))
  }
  interrupts = false
  const lostOf = (all: ReadonlyArray<number>) => Array.difference(Array.range(1, count), all)
  const isComplete = () => Object.values(seen).every((all) => lostOf(all).length === 0)
  yield* Effect.repeat(Effect.sleep("15 seconds"), { until: isComplete, times: 8 })
  for (const [name, all] of Object.entries(seen)) {
    if (lostOf(all).length > 0) problems.push(`${name} has lost ${lostOf(all).join()}`)
    if (new Set(all).size < all.length && !(isRough && rows[name]!.mayRepeat))
      problems.push(`${name} has received an item twice`)
  }
  expect(problems).toEqual([])
}

const firstSeed = chooseSeed()

for (const seed of Array.makeBy(isFullScale ? 30 : 1, (i) => firstSeed + i))
  for (const isRemote of [false, true])
    it(
      `random outages lose and duplicate no item, ${isRemote ? "over RPC" : "locally"} (WEFT_SEED=${seed})`,
      onStage((stage) => play(stage, new Prng(seed), isRemote))
    )
