/** Runs the collection suite on the store in memory. */
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as CollectionSuite from "../../support/CollectionSuite.ts"

CollectionSuite.suite("in memory", { layer: () => MemoryBackend.layer() })
