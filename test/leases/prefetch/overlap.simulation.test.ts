/** Where a commit needs no sync, a worker of jobs sends its completions beside a prefetch, in a second dispatch. */
import { Effect, Fiber, Latch, References, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import { DJobs } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreError } from "@weft/domain/StoreError"
import * as FarStore from "@weft/domain/test/FarStore"
import { until } from "@weft/domain/test/until"
import * as Sim from "@weft/domain/testing/Sim"
import { range } from "./Backlog.ts"
import { lostReply } from "./rows.ts"

type Service = Backend["Service"]
type Fault = <A>(commit: Effect.Effect<A, StoreError>) => Effect.Effect<A, StoreError>

const count = 100
const work = DJobs.make("work", { value: Schema.Number })

const onlyCompletes = ({ writes }: CommitRequest): boolean =>
  writes.length >= 32 && writes.every(({ _tag }) => _tag !== "Take")

/** Starts a worker on a backlog. `fault` wraps its first commit of many completions that is sent beside another one. */
const setUp = Effect.fnUntraced(function* (durability: Service["capabilities"]["durability"], fault?: Fault) {
  const store = MemoryBackend.make()
  const far = FarStore.remote(store, { there: Effect.sleep(7) })
  const [started, overlapped] = [[] as Array<number>, Latch.makeUnsafe()]
  let inFlight = 0
  const commit: Service["commit"] = (requests) =>
    Effect.suspend(() => {
      const sent = far.commit(requests)
      const isBeside = inFlight++ > 0 && requests.every(onlyCompletes)
      const faulty = isBeside && overlapped.openUnsafe() && fault ? fault(sent) : sent
      return Effect.ensuring(
        faulty,
        Effect.sync(() => inFlight--)
      )
    })
  const inside = yield* FarStore.openProcess(store)
  yield* inside.run(work.addMany(range(0, count).map((value) => ({ value }))))
  const { run } = yield* FarStore.openProcess({ ...far, capabilities: { ...far.capabilities, durability }, commit })
  const worker = yield* Effect.forkScoped(run(work.worker((n) => Effect.sync(() => void started.push(n)))))
  const allStarted = until(() => started.length >= count, { pause: Effect.sleep(10), maxPauses: 500 })
  return {
    counts: inside.run(work.counts),
    drained: Effect.andThen(allStarted, Effect.sleep(2_000)),
    overlapped,
    started,
    worker
  }
})

const simulate = (test: () => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  Sim.make({ idleIterations: 1 }).run(
    Effect.provideService(Effect.scoped(Effect.gen(test)), References.MinimumLogLevel, "None")
  )

const faults: Record<string, Fault> = {
  "a lost reply": (commit) => Effect.andThen(commit, lostReply),
  "an outage": () => Effect.fail(unavailable("Down"))
}

it.each(Object.entries(faults))("%s of the second dispatch loses and repeats nothing", (_, fault) =>
  simulate(function* () {
    const { counts, drained, overlapped, started } = yield* setUp("memory", fault)
    yield* drained
    expect([overlapped.isOpen(), started]).toEqual([true, range(0, count)])
    expect(yield* counts).toMatchObject({ active: 0, delayed: 0, waiting: 0 })
  })
)

it("a stop waits for the second dispatch", () =>
  simulate(function* () {
    const { counts, overlapped, started, worker } = yield* setUp("memory", Effect.delay(100))
    yield* Effect.andThen(Effect.timeout(overlapped.await, 1_000), Fiber.interrupt(worker))
    expect(yield* counts).toMatchObject({ active: 0, waiting: count - started.length })
  }))

it("a store that syncs gets no second dispatch", () =>
  simulate(function* () {
    const { drained, overlapped } = yield* setUp("disk")
    yield* drained
    expect(overlapped.isOpen()).toBe(false)
  }))
