/**
 * Runs the session suite on the store in memory, with and without its synchronous methods.
 * `collections/sessions.test.ts` has tests in simulated time.
 */
import { Effect, Layer } from "effect"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as SessionSuite from "../../support/SessionSuite.ts"

for (const isSync of [true, false]) {
  SessionSuite.suite(`sessions ${isSync ? "on the synchronous methods" : "on an asynchronous backend"}`, {
    processes: Effect.suspend(() => {
      const { sync, ...rest } = MemoryBackend.make()
      const backend = () =>
        Layer.sync(Backend, () => Backend.of(isSync && sync !== undefined ? { ...rest, sync } : rest))
      return Effect.all([Layer.build(Store.layer(backend())), Layer.build(Store.layer(backend()))])
    })
  })
}
