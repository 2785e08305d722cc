/** The laws of collections and jobs, with classes and with asynchronous codecs. */
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as CollectionSuite from "../../support/CollectionSuite.ts"

CollectionSuite.suiteOfSchemaKinds("in memory, without the synchronous methods", {
  layer: () => CollectionSuite.withoutSyncMethods(MemoryBackend.layer()),
  steps: 150
})
