/** Runs generated histories of Schema changes on the store in memory. */
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as SchemaHistories from "../../support/SchemaHistories.ts"

SchemaHistories.suite("in memory", { layer: () => MemoryBackend.layer(), histories: 150 })
