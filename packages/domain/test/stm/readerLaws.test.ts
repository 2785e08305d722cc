/**
 * Runs `ReaderSuite` in memory: a long read-only transaction must see one consistent state.
 * `readerLaws.simulation.test.ts` has distant stores, and `test/readers` real ones.
 */
import { Effect, Layer } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as ReaderSuite from "../support/ReaderSuite.ts"

ReaderSuite.suite("in memory", {
  store: (limits) => Effect.sync(() => Layer.succeed(Backend, MemoryBackend.make({ limits })))
})
