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
import {
  unavailableError,
  overloadedError,
  onAllCalls,
  type Fault,
  onStage,
  open,
  type Scenario,
  type Stage,
  commitUnknownError
} from "./stage.ts"
import type { Step } from "./table.ts"

interface ConsumerType<H = any> {
  readonly handle: H
  readonly put: (handle: H, n: number) => Step
  /** Consumes items, and calls `onReceive` with each. */
  readonly next: (handle: H, onReceive: (n: number) => void) => Step
  /** A client of a server does not have this operation. */
  readonly isLocal?: true
  /** A stream has only one consumer, which is never interrupted. */
  readonly isStream?: true
  /** An item is redelivered if the lease of its handler ends, or its acknowledgement is interrupted. */
  readonly mayRepeat?: true
}

const value = Schema.Int
const queue = (name: string, next: ConsumerType<DQueue.DQueue<number>>["next"]): ConsumerType => ({
  handle: DQueue.make(name, { value }),
  put: (h, n) => h.offer(n),
  next
})
const jobs = (name: string, next: ConsumerType<DJobs.DJobs<number>>["next"]): ConsumerType => ({
  handle: DJobs.make(name, { value }),
  put: (h, n) => h.add(n),
  next
})
const makeSpace = (name: string) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]) })
const space = (name: string, next: ConsumerType<ReturnType<typeof makeSpace>>["next"]): ConsumerType => ({
  handle: makeSpace(name),
  put: (h, n) => h.out([n]),
  next
})

const leased = (kind: ConsumerType): ConsumerType => ({ ...kind, mayRepeat: true })
const handler = (onReceive: (n: number) => void) => (n: number) => Effect.sync(() => onReceive(n))

const consumerTypes: Record<string, ConsumerType> = {
  take: queue("take", (h, onReceive) => Effect.map(h.take, onReceive)),
  batch: queue("batch", (h, onReceive) => Effect.map(h.takeBetween(1, 3), Array.forEach(onReceive))),
  transact: { ...queue("transact", (h, onReceive) => Effect.map(Tx.transact(h.take), onReceive)), isLocal: true },
  tuple: space("tuple", (h, onReceive) => Effect.map(h.take([any]), ([n]) => onReceive(n))),
  process: leased(queue("process", (h, onReceive) => h.process(handler(onReceive)))),
  worker: leased(jobs("worker", (h, onReceive) => h.worker(handler(onReceive), { concurrency: 2 }))),
  job: leased(jobs("job", (h, onReceive) => h.process(handler(onReceive)))),
  lease: leased(
    space("lease", (h, onReceive) =>
      Effect.scoped(
        Effect.flatMap(h.takeLeased([any]), ({ done, tuple }) =>
          Effect.andThen(handler(onReceive)(tuple[0]), Effect.ignore(done))
        )
      )
    )
  ),
  changes: {
    ...queue("changes", (h, onReceive) =>
      Stream.runForEach(h.changes(), (change) => handler(onReceive)(Number("value" in change && change.value)))
    ),
    isStream: true
  },
  messages: {
    handle: DTopic.make("messages", { value }),
    put: (h, n) => h.publish(n),
    next: (h: DTopic.DTopic<number>, onReceive) =>
      Stream.runForEach(h.messages(), (message) => handler(onReceive)(message.value)),
    isStream: true
  }
}
const served = Record.map(consumerTypes, ({ handle }) => handle)
const remote: Record<string, unknown> = Collections.remote<{}>(served)

const faults: ReadonlyArray<Fault> = [
  onAllCalls(unavailableError),
  { commit: overloadedError },
  { read: unavailableError },
  { commit: commitUnknownError, outcome: commitUnknownError },
  { response: commitUnknownError, outcome: unavailableError },
  { response: commitUnknownError, outcome: commitUnknownError },
  { response: commitUnknownError }
]

function* runScenario(stage: Stage, prng: Prng, isRemote: boolean): Scenario {
  const healthyProcess = yield* stage.healthy
  const process = yield* isRemote ? stage.client(served) : prng.pick([stage.local, open(Store.layer(stage.faulty))])
  const consumers = Record.filter(consumerTypes, ({ isLocal }) => !(isRemote && isLocal))
  const seen = Record.map(consumers, (): Array<number> => [])
  const problems: Array<string> = []
  /** Whether consumers are interrupted, and outages may outlast a lease. */
  const hasHarshFaults = prng.chance(0.7)
  const hasCompetingConsumer = prng.chance(0.5)
  let interrupts = hasHarshFaults
  /**
   * The round without interruptions, in which consumers can become idle. Consumers that keep being restarted never
   * become idle.
   */
  const idleRound = prng.below(4)
  // The probes of a server make a long pause costly to simulate.
  const idleTimes = [prng.between(10_000, 25_000), ...(isRemote && !isFullScale ? [] : [prng.between(60_000, 95_000)])]
  for (const [name, { handle, isStream, next }] of Object.entries(consumers)) {
    const consume = (h: unknown) =>
      Effect.forever(
        Effect.delay(
          next(h, (n) => seen[name]!.push(n)),
          1
        )
      )
    const runUntilInterrupted = Effect.gen(function* () {
      const fiber = yield* process.fork(consume(isRemote ? remote[name] : handle))
      const pause = Effect.suspend(() => Effect.sleep(prng.between(500, 9000)))
      const untilInterrupt =
        hasHarshFaults && !isStream ? Effect.asVoid(Effect.repeat(pause, { until: () => interrupts })) : Effect.never
      const end = yield* Effect.raceFirst(untilInterrupt, Fiber.await(fiber))
      if (end !== undefined) problems.push(`${name} has ended: ${String(end)}`)
      yield* Fiber.interrupt(fiber)
    })
    yield* Effect.replicateEffect(Effect.forkScoped(Effect.forever(runUntilInterrupted)), isStream ? 1 : 3)
    if (hasCompetingConsumer && !isStream) yield* healthyProcess.fork(consume(handle))
  }
  let count = 0
  const putNext = Effect.suspend(() => {
    const n = ++count
    return healthyProcess.run(
      Effect.forEach(Object.values(consumers), ({ handle, put }) => put(handle, n), { concurrency: "unbounded" })
    )
  })
  for (let round = 0; round < 4; round++) {
    interrupts = hasHarshFaults && round !== idleRound
    // Sessions close after 10 to 15 seconds without use, and workers that were busy park after 10 idle seconds. The
    // outage may coincide with either event.
    yield* Effect.sleep(round === idleRound ? prng.pick(idleTimes) : 3000)
    yield* Effect.forkScoped(Effect.replicateEffect(putNext, 12, { concurrency: 6 }))
    yield* Effect.sleep(prng.below(25))
    yield* stage.outage(prng.pick(faults), Effect.sleep(prng.pick([20, 1000, 5500, hasHarshFaults ? 14_000 : 5500])))
  }
  interrupts = false
  const lostOf = (all: ReadonlyArray<number>) => Array.difference(Array.range(1, count), all)
  const isComplete = () => Object.values(seen).every((all) => lostOf(all).length === 0)
  yield* Effect.repeat(Effect.sleep("15 seconds"), { until: isComplete, times: 8 })
  for (const [name, all] of Object.entries(seen)) {
    if (lostOf(all).length > 0) problems.push(`${name} has lost ${lostOf(all).join()}`)
    if (new Set(all).size < all.length && !(hasHarshFaults && consumers[name]!.mayRepeat))
      problems.push(`${name} has received an item twice`)
  }
  expect(problems).toEqual([])
}

const firstSeed = chooseSeed()

for (const seed of Array.makeBy(isFullScale ? 30 : 1, (i) => firstSeed + i))
  for (const isRemote of [false, true])
    it(
      `random outages lose and duplicate no item, ${isRemote ? "over RPC" : "locally"} (WEFT_SEED=${seed})`,
      onStage((stage) => runScenario(stage, new Prng(seed), isRemote))
    )
