/** Requests under the lock of a second Store, and the guide's recipe for a lost lock. */
import { expect, it } from "@effect/vitest"
import { Deferred, Effect, Layer, Logger, Schedule } from "effect"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Coordination, DCounter, Lock, Store } from "../../../src/index.ts"
import { endSession } from "../../../src/internal.ts"
import { Sim } from "../../../testing/Sim.ts"
import { openProcess } from "../../support/FarStore.ts"

const paid = DCounter.make("paid")
const lock = Lock.write("/bonus")
const storeOn = (backend: Backend["Service"]) => Store.layer(Layer.succeed(Backend, backend))

/** Runs `write` twice under a lock in `locked`: in a new Store on `written` each time, or else in the lock's own. */
const warningsOf = Effect.fnUntraced(function* (
  write: Effect.Effect<unknown, unknown, Store>,
  locked: Backend["Service"],
  written?: Backend["Service"]
) {
  const warnings: Array<string> = []
  const logger = Logger.make(({ logLevel, message }) => void (logLevel === "Warn" && warnings.push(String(message))))
  const once = lock.withLock(written === undefined ? write : Effect.provide(write, storeOn(written)))
  yield* Effect.provide(Effect.andThen(once, once), [storeOn(locked), Logger.layer([logger])])
  return warnings
})

const semaphore = Coordination.semaphore("pool", { permits: 1 }).take(1)

it.live.each([
  ["lock", lock],
  ["semaphore", semaphore]
] as const)("a request for a %s that its caller holds through a second Store warns, and waits", ([, wanted]) =>
  Effect.gen(function* () {
    const holds = [
      wanted.withLock,
      <A, E, R>(work: Effect.Effect<A, E, R>) => Effect.scoped(Effect.andThen(wanted.scoped, work))
    ]
    for (const hold of holds) {
      const backend = MemoryBackend.make()
      const warned = yield* Deferred.make<string>()
      const logger = Logger.make(({ message }) => void Deferred.doneUnsafe(warned, Effect.succeed(String(message))))
      const nested = hold(Effect.provide(wanted.withLock(Effect.succeed("granted")), storeOn(backend)))
      const waiting = Effect.provide(nested, [storeOn(backend), Logger.layer([logger])])
      expect(yield* Effect.raceFirst(waiting, Deferred.await(warned))).toMatch(/second Store.*waits for its own caller/)
    }
  })
)

it.live("there is no warning for the lock's own Store, another location, or unknown locations", () =>
  Effect.gen(function* () {
    const nameless = () => ({ ...MemoryBackend.make(), location: undefined })
    expect(yield* warningsOf(paid.add(1), MemoryBackend.make())).toEqual([])
    expect(yield* warningsOf(semaphore.withLock(Effect.void), MemoryBackend.make())).toEqual([])
    expect(yield* warningsOf(paid.add(1), MemoryBackend.make(), MemoryBackend.make())).toEqual([])
    expect(yield* warningsOf(paid.add(1), nameless(), nameless())).toEqual([])
  })
)

it.each([
  { retries: true, leader: "Some" },
  { retries: false, leader: "None" }
])("after two leaders have lost their leases, the leader is $leader (retries: $retries)", ({ leader, retries }) =>
  new Sim().run(
    Effect.gen(function* () {
      const backend = MemoryBackend.make()
      const election = Coordination.election("scheduler")
      let session = ""
      const lead = election.lead(
        Effect.fnUntraced(function* () {
          session = (yield* Sessions.current(Store)).id
          return yield* Effect.never
        })
      )
      const candidate = retries ? Effect.retry(lead, Schedule.spaced("1 second")) : lead
      for (let i = 0; i < 2; i++) yield* Effect.forkScoped((yield* openProcess(backend)).run(candidate))
      const { run } = yield* openProcess(backend)
      for (let i = 0; i < 2; i++) {
        yield* Effect.sleep("10 seconds")
        yield* run(endSession(Store, session))
      }
      expect((yield* Effect.delay(run(election.leader), "10 seconds"))._tag).toBe(leader)
    }).pipe(Effect.scoped, Effect.provide(Logger.layer([])))
  )
)
