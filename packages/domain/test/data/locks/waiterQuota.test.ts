/** `WaiterQuota` reserves a part of a lock's `maxWaiters` for one process. No reservation may leak. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { TestClock } from "effect/testing"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { countQuotas, unusedMillis, withinQuota } from "../../../src/data/locks/internal/WaiterQuota.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

it.effect("a process frees its reservations of maxWaiters for locks that it no longer waits for", () =>
  Effect.gen(function* () {
    const { engine } = yield* Store
    const session = yield* Sessions.current(Store)
    const wait = (customer: number) =>
      withinQuota(
        { label: "lock", prefix: encode(["lock", customer]), store: Store, max: 10 },
        { engine, session },
        ({ admit }) => admit
      )
    for (let customer = 0; customer < 5; customer++) yield* wait(customer)
    assert.strictEqual(countQuotas(session), 5)
    for (let i = 0; i < 5; i++) {
      yield* TestClock.adjust(unusedMillis)
      yield* Effect.repeat(Effect.yieldNow, { times: 50 })
    }
    assert.strictEqual(countQuotas(session), 0)
    yield* wait(0)
  }).pipe(Effect.provide(Store.layerMemory))
)

it("a request that is interrupted while it reserves a part of maxWaiters leaves no reservation", () =>
  new Sim().run(
    Effect.gen(function* () {
      const { run } = yield* FarStore.openProcess(FarStore.remote(MemoryBackend.make()))
      const [{ engine }, session] = yield* run(Effect.all([Store, Sessions.current(Store)]))
      const queue = { label: "lock", prefix: encode(["lock"]), store: Store, max: 10 }
      const wait = withinQuota(queue, { engine, session }, ({ admit }) => admit)
      for (const millis of [0.5, 1.5, 2.5, 3.5]) {
        yield* run(Effect.timeoutOption(wait, millis))
        yield* Effect.sleep(3 * unusedMillis)
        assert.strictEqual(countQuotas(session), 0)
      }
    }).pipe(Effect.scoped)
  ))
