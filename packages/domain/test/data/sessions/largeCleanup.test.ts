/**
 * The locks and items of a dead process are released within 1.5 leases, even if there are many and the store has a high
 * latency.
 */
import { Clock, Effect, References, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DQueue, type Store } from "../../../src/index.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

type Work = Effect.Effect<unknown, unknown, Store | Scope.Scope>

const lock = Lock.write("/a").withLock
const oneWayDelay = Effect.sleep(10)

/** One process does `hold`, and dies. Returns how long another one then needs for `recover`, in milliseconds. */
const millisToRecover = (hold: Work, recover: Work): Promise<number> =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    let isDead = false
    const there = Effect.suspend(() => (isDead ? Effect.fail(unavailable("the process is dead")) : oneWayDelay))
    const mortal = yield* FarStore.openProcess(FarStore.remote(server, { there, back: oneWayDelay }))
    const survivor = yield* FarStore.openProcess(FarStore.remote(server, { there: oneWayDelay, back: oneWayDelay }))
    yield* Effect.forkScoped(mortal.run(Effect.scoped(hold)))
    yield* Effect.sleep(2000)
    isDead = true
    const deathMillis = yield* Clock.currentTimeMillis
    yield* survivor.run(Effect.scoped(recover))
    return (yield* Clock.currentTimeMillis) - deathMillis
  }).pipe(Effect.scoped, Effect.provideService(References.MinimumLogLevel, "None"), (test) => new Sim().run(test))

const times = (count: number) => Array.from({ length: count }, (_, i) => i)
const concurrently = { concurrency: "unbounded" } as const

it("a lock is released within 1.5 leases although 200 other sessions died with its holder", async () => {
  // These ids sort before that of the holder.
  const others = Effect.forEach(times(200), (i) => Sessions.make({ id: `!${i}` }), concurrently)
  expect(await millisToRecover(Effect.andThen(others, lock(Effect.never)), lock(Effect.void))).toBeLessThan(15_000)
})

it("500 items that a dead process held are requeued within 1.5 leases", async () => {
  const queue = DQueue.make("queue", { value: Schema.Int, redeliverAfter: 0 })
  const holdAll = Effect.forEach(times(500), () => queue.process(() => Effect.never), concurrently)
  const hold = Effect.andThen(queue.offerAll(times(500)), holdAll)
  expect(await millisToRecover(hold, queue.takeN(500))).toBeLessThan(15_000)
})
