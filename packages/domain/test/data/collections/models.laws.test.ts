/** Runs the collection suite on the store in memory, without its synchronous methods, as if it were behind a network. */
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as CollectionSuite from "../../support/CollectionSuite.ts"

CollectionSuite.suite("in memory, without the synchronous methods", {
  layer: () => CollectionSuite.withoutSyncMethods(MemoryBackend.layer()),
  steps: 100
})
