/** Runs the collection suite on the store in memory, with and without its synchronous methods. */
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as CollectionSuite from "../../testing/CollectionSuite.ts"

CollectionSuite.suite("in memory", { layer: () => MemoryBackend.layer() })
CollectionSuite.suite("in memory, without the synchronous methods", {
  layer: () => CollectionSuite.withoutSyncMethods(MemoryBackend.layer()),
  steps: 100
})
