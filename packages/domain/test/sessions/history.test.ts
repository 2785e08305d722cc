import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as HistorySuite from "../../testing/HistorySuite.ts"

HistorySuite.suite("a changed history in memory", { layer: () => MemoryBackend.layer() })
