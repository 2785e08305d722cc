/**
 * Runs the log storage suite on all implementations. Starting a worker takes 0.2 s, so only WEFT_SCALE=full runs all
 * there.
 */
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import { suite } from "../../testing/LogStorageSuite.ts"
import { sqliteLog } from "../support/sqliteLog.ts"
import { isFullScale } from "../support/scale.ts"

suite("in memory", {
  fresh: () => {
    const disk = new MemoryDisk()
    return {
      open: () => disk.open(),
      crash: () => disk.crash(),
      dispose: () => {},
      corruptEntries: ({ from, to }) => disk.corruptEntries(from, to),
      corruptSnapshot: () => disk.corruptSnapshot(),
      corruptHardState: () => disk.corruptHardState(),
      failNext: (kind) => disk.failNext(kind)
    }
  }
})

suite("in SQLite, on the caller's thread", { fresh: () => sqliteLog("inline") })

suite("in SQLite, in a worker thread", { fresh: () => sqliteLog("worker") }, { oneOf: isFullScale ? 1 : 7 })
