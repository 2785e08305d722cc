/** Runs `HistorySuite` in memory: how sessions, locks and streams react when a store loses commits. */
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as HistorySuite from "../../support/HistorySuite.ts"

HistorySuite.suite("a changed history in memory", { layer: () => MemoryBackend.layer() })
