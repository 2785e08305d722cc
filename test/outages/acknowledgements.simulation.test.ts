/**
 * An outage begins just before a consumer acknowledges an item, a tuple or a job. The consumer may see a success only
 * if the work is removed from the store. `stage.ts` has the simulated store and its faults.
 */
import { Effect, Fiber, Latch, Layer, Record, Schedule, Schema } from "effect"
import { PersistedQueue } from "effect/persistence"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, type StoreError } from "@weft/domain"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import { isFullScale } from "@weft/domain/testing/scale"
import { Collections } from "@weft/server"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { unavailableError, onAllCalls, type Fault, onStage, silent, type Stage, commitUnknownError } from "./stage.ts"
import type { Step } from "./table.ts"

const value = Schema.Int
const shop = {
  items: DQueue.make("items", { value }),
  leased: DQueue.make("leased", { value }),
  jobs: DJobs.make("jobs", { value }),
  tuples: StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([value]) })
}
// The calls of these tests differ only in the service that they need.
const remote = Collections.remote(shop) as unknown as typeof shop
const put = (n: number): Step =>
  Effect.all([shop.items.offer(n), shop.leased.offer(n), shop.jobs.add(n), shop.tuples.out([n])])

type Consume = (h: typeof shop, work: Effect.Effect<void>) => Effect.Effect<number, unknown, any>

const kinds: Record<string, Consume> = {
  item: (h, work) => h.items.process((n) => Effect.as(work, n)),
  scope: (h, work) =>
    Effect.scoped(
      Effect.flatMap(h.leased.takeLeased, ({ done, value }) => Effect.as(Effect.andThen(work, done), value))
    ),
  tuple: (h, work) => h.tuples.process([TupleSpace.any], ([n]) => Effect.as(work, n)),
  job: (h, work) => h.jobs.process((n) => Effect.as(work, n))
}

const faults: Record<string, { readonly fault: Fault; readonly arrives: boolean }> = {
  "is refused": { fault: onAllCalls(unavailableError), arrives: false },
  "is delayed": { fault: silent, arrives: false },
  "is lost": { fault: { commit: commitUnknownError, outcome: unavailableError }, arrives: false },
  "loses its response": { fault: { response: commitUnknownError, outcome: unavailableError }, arrives: true }
}

/** The lengths of the outages. A lease lasts 10 seconds, and a client's call times out after 30. */
const seconds = { "less than a lease": 3, "more than a lease": 20, "more than a call's timeout": 45 }

describe.each(["locally", "over RPC"])("%s, an acknowledgement that", (way) => {
  const handles = way === "locally" ? shop : remote
  const openOn = (stage: Stage): Stage["local"] => (way === "locally" ? stage.local : Effect.orDie(stage.client(shop)))

  /**
   * Starts a worker for each kind of work, as the guide writes it. Rival workers in a healthy process take over the
   * work whose lease expires. `told` records each result and error that a worker sees.
   */
  const setUp = Effect.fnUntraced(function* (stage: Stage) {
    const [process, other] = [yield* openOn(stage), yield* stage.healthy]
    const gate = Latch.makeUnsafe()
    const told = Record.map(kinds, (): Array<string> => [])
    const start = (on: typeof other, who: string, h: typeof shop) =>
      Effect.forEach(Object.entries(kinds), ([kind, consume]) =>
        consume(h, gate.await).pipe(
          Effect.map((n) => told[kind]!.push(`${who} ${n}`)),
          Effect.tapError((error) => Effect.sync(() => told[kind]!.push((error as StoreError).reason._tag))),
          (once) => on.fork(Effect.retry(Effect.forever(once), Schedule.spaced("1 second")))
        )
      )
    yield* other.run(put(1))
    const workers = yield* Effect.tap(start(process, "worker", handles), Effect.sleep("1 second"))
    return { gate, other, told, workers, rivals: yield* start(other, "rival", shop) }
  })

  // A run over RPC costs several times as much.
  for (const [name, { arrives, fault }] of Object.entries(faults))
    for (const [length, count] of Object.entries(seconds))
      if (isFullScale || way === "locally" || arrives || (name === "is refused" && count === 20))
        it(
          `${name} for ${length} succeeds at most once, and its worker continues`,
          onStage(function* (stage) {
            const { gate, other, rivals, told } = yield* setUp(stage)
            yield* stage.outage(fault, Effect.andThen(gate.open, Effect.sleep(count * 1_000)))
            yield* Effect.all([Effect.sleep("5 seconds"), Fiber.interruptAll(rivals)])
            yield* Effect.andThen(other.run(put(2)), Effect.sleep("5 seconds"))
            for (const [kind, all] of Object.entries(told)) {
              const successes = all.filter((each) => each.endsWith(" 1"))
              const errors = all.filter((each) => !each.includes(" "))
              const mayBeUnknown = way === "over RPC" && count > 30
              const isLost = successes.includes("rival 1")
              if (mayBeUnknown && errors.includes("CommitUnknown")) expect(successes, kind).not.toContain("worker 1")
              else
                expect([successes.length, errors], kind).toEqual([1, isLost && kind === "scope" ? ["Unavailable"] : []])
              if (!arrives) expect(isLost, kind).toBe(count > 10)
              expect(all.at(-1), kind).toBe("worker 2")
            }
          })
        )

  it(
    "is interrupted in an outage still takes effect afterwards",
    onStage(function* (stage) {
      const { gate, other, told, workers } = yield* setUp(stage)
      const interrupt = Effect.forkScoped(Effect.delay(Fiber.interruptAll(workers), 500))
      yield* stage.outage(onAllCalls(unavailableError), Effect.all([gate.open, interrupt, Effect.sleep("2 seconds")]))
      yield* Effect.sleep("5 seconds")
      expect(yield* other.run(shop.jobs.counts)).toMatchObject({ active: 0, waiting: 0 })
      expect(Object.values(told).flat()).toEqual([])
    })
  )
})

it(
  "a take of a PersistedQueue fails unless its acknowledgement is confirmed, and the next take works",
  onStage(function* (stage) {
    const process = yield* stage.local
    const factory = yield* process.run(
      Layer.build(Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))
    )
    const queue = yield* Effect.provideContext(PersistedQueue.make({ name: "mails", schema: value }), factory)
    const gate = Latch.makeUnsafe()
    yield* queue.offer(1)
    const taker = yield* process.fork(queue.take(() => gate.await))
    yield* Effect.sleep("1 second")
    yield* stage.outage(onAllCalls(unavailableError), Effect.andThen(gate.open, Effect.sleep("20 seconds")))
    expect(String(yield* Effect.flip(Fiber.join(taker)))).toContain("either gone or delivered again")
    yield* queue.offer(2)
    yield* Effect.repeat(queue.take(Effect.succeed), { until: (n) => n === 2 })
  })
)
