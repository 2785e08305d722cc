/** Tests that every Raft log storage must pass: crashes, corruption and failing disks. */
import * as assert from "node:assert/strict"
import type { LogStorage } from "../../src/LogStorage.ts"
import {
  close,
  entries,
  entry,
  fails,
  failsToOpen,
  hardState,
  install,
  type Law,
  type LogUnderTest,
  makeSnapshot,
  persist,
  readEntries,
  readChunk,
  reopen,
  sameBytes,
  sameEntries,
  snapshot,
  stageChunks
} from "./support.ts"

const crashAndOpen = async (testLog: LogUnderTest): Promise<LogStorage> => {
  await testLog.crash()
  return testLog.open()
}

const crashLaws: ReadonlyArray<Law> = [
  {
    name: "acknowledged writes survive a crash",
    run: async (testLog) => {
      let log = await testLog.open()
      for (let round = 0; round < 4; round++) {
        const from = 1 + round * 5
        await persist(log, { hardState: hardState(round + 1, "a"), entries: entries(from, from + 4, round + 1) })
        log = await crashAndOpen(testLog)
        assert.equal(log.restored.entries.length, from + 4)
        assert.deepEqual(log.restored.hardState, hardState(round + 1, "a"))
        assert.deepEqual(log.restored.corrupted, [])
      }
    }
  },
  {
    name: "after a crash during many writes, a complete prefix of them remains, which includes all acknowledged ones",
    run: async (testLog) => {
      const log = await testLog.open()
      let acknowledged = 0
      let stopped = false
      const calls = Array.from({ length: 60 }, (_, at) => {
        const works = { hardState: hardState(at + 1, `v${at}`), entries: entries(3 * at + 1, 3 * at + 3, at + 1) }
        return persist(log, works).then(
          () => (acknowledged = stopped ? acknowledged : at + 1),
          () => undefined
        )
      })
      await calls[7]
      stopped = true
      const { restored } = await crashAndOpen(testLog)
      const { term } = restored.hardState
      assert.ok(term >= acknowledged, `${term} works are there, ${acknowledged} were acknowledged`)
      assert.equal(restored.entries.length, 3 * term)
      assert.ok(restored.entries.every((found, at) => found.term === Math.floor(at / 3) + 1))
      assert.deepEqual(restored.corrupted, [])
    }
  },
  {
    name: "truncations and compactions survive a crash",
    run: async (testLog) => {
      let log = await testLog.open()
      await persist(log, { entries: entries(1, 20) })
      await makeSnapshot(log, 10)
      await persist(log, { truncateFrom: 15, entries: entries(15, 17, 2), compactTo: 8 })
      log = await crashAndOpen(testLog)
      sameEntries(log.restored.entries, [...entries(9, 14), ...entries(15, 17, 2)])
      assert.deepEqual(log.restored.corrupted, [])
    }
  },
  {
    name: "an installed snapshot survives a crash; an incomplete one is not visible",
    run: async (testLog) => {
      let log = await testLog.open()
      await persist(log, { entries: entries(1, 3) })
      await stageChunks(log, "arrived", snapshot(30, 2, 900))
      log = await crashAndOpen(testLog)
      assert.equal(log.restored.snapshot, undefined)
      sameEntries(log.restored.entries, entries(1, 3))
      await stageChunks(log, "arrived", snapshot(30, 2, 900))
      await install(log, snapshot(30, 2, 900).meta, false)
      log = await crashAndOpen(testLog)
      assert.equal(log.restored.snapshot?.index, 30)
      sameBytes(await readChunk(log, 30, 0, 900), snapshot(30, 2, 900).data)
    }
  }
]

/** Creates entries 1 to 12 in three batches, then corrupts some. */
const corruptedLog = async (testLog: LogUnderTest, from: number, to = from): Promise<LogStorage> => {
  const log = await testLog.open()
  await persist(log, { hardState: hardState(5, "b") })
  for (const first of [1, 5, 9]) await persist(log, { entries: entries(first, first + 3) })
  await close(log)
  await testLog.corruptEntries!({ from, to })
  return testLog.open()
}

const without = (from: number, to: number) => entries(1, 12).filter(({ index }) => index < from || index > to)

const corruptionLaws: ReadonlyArray<Law> = [
  {
    name: "corruption in the middle is reported, nothing after it is dropped (CTRL, FAST 2018)",
    needs: "corruptEntries",
    run: async (testLog) => {
      const { restored } = await corruptedLog(testLog, 6)
      assert.deepEqual(restored.corrupted, [{ from: 6, to: 6 }])
      sameEntries(restored.entries, without(6, 6))
      assert.deepEqual(restored.hardState, hardState(5, "b"))
    }
  },
  {
    name: "corruption of the first entry is reported",
    needs: "corruptEntries",
    run: async (testLog) => {
      const { restored } = await corruptedLog(testLog, 1)
      assert.deepEqual(restored.corrupted, [{ from: 1, to: 1 }])
      sameEntries(restored.entries, without(1, 1))
    }
  },
  {
    name: "corruption of the last acknowledged entry is reported with its index and term, not removed as an incomplete write",
    needs: "corruptEntries",
    run: async (testLog) => {
      const { restored } = await corruptedLog(testLog, 12)
      assert.deepEqual(restored.corrupted, [{ from: 12, to: 12 }])
      assert.deepEqual(restored.tail, { index: 12, term: 1 })
      sameEntries(restored.entries, without(12, 12))
    }
  },
  {
    name: "corruption over several batches is one range",
    needs: "corruptEntries",
    run: async (testLog) => {
      const { restored } = await corruptedLog(testLog, 3, 10)
      assert.deepEqual(restored.corrupted, [{ from: 3, to: 10 }])
      sameEntries(restored.entries, without(3, 10))
    }
  },
  {
    name: "corruption is reported again at every opening, also after other writes",
    needs: "corruptEntries",
    run: async (testLog) => {
      let log = await corruptedLog(testLog, 4, 6)
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [{ from: 4, to: 6 }])
      await persist(log, { entries: entries(13, 14) })
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [{ from: 4, to: 6 }])
      assert.equal(log.restored.entries.length, 11)
    }
  },
  {
    name: "corrupted entries are readable after they are stored again, and the rest of their batch stays",
    needs: "corruptEntries",
    run: async (testLog) => {
      let log = await corruptedLog(testLog, 4, 6)
      await persist(log, { entries: entries(5, 5) })
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [
        { from: 4, to: 4 },
        { from: 6, to: 6 }
      ])
      assert.deepEqual(log.restored.tail, { index: 12, term: 1 })
      await persist(log, { entries: entries(4, 4) }, { entries: entries(6, 6) })
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [])
      sameEntries(log.restored.entries, entries(1, 12))
    }
  },
  {
    name: "one write can replace corrupted entries at the end and append more",
    needs: "corruptEntries",
    run: async (testLog) => {
      const log = await corruptedLog(testLog, 11, 12)
      await persist(log, { entries: entries(11, 14) })
      const { restored } = await reopen(testLog, log)
      assert.deepEqual(restored.corrupted, [])
      sameEntries(restored.entries, entries(1, 14))
    }
  },
  {
    name: "a repair cannot replace intact entries",
    needs: "corruptEntries",
    run: async (testLog) => {
      const log = await corruptedLog(testLog, 6)
      await fails(persist(log, { entries: entries(5, 6) }), "Refused")
      await fails(persist(log, { entries: entries(6, 7) }), "Refused")
      assert.deepEqual((await reopen(testLog, log)).restored.corrupted, [{ from: 6, to: 6 }])
    }
  },
  {
    name: "a truncation removes corruption after it and keeps corruption before it",
    needs: "corruptEntries",
    run: async (testLog) => {
      let log = await corruptedLog(testLog, 6, 7)
      await persist(log, { truncateFrom: 7 })
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [{ from: 6, to: 6 }])
      sameEntries(log.restored.entries, entries(1, 5))
      await persist(log, { truncateFrom: 6, entries: entries(6, 8, 5) })
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [])
      sameEntries(log.restored.entries, [...entries(1, 5), ...entries(6, 8, 5)])
    }
  },
  {
    name: "corruption covered by compaction or an installed snapshot is no longer reported",
    needs: "corruptEntries",
    run: async (testLog) => {
      let log = await corruptedLog(testLog, 3, 6)
      await makeSnapshot(log, 5)
      await persist(log, { compactTo: 4 })
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [{ from: 5, to: 6 }])
      sameEntries(log.restored.entries, entries(7, 12))
      await stageChunks(log, "arrived", snapshot(6))
      await install(log, snapshot(6).meta, true)
      log = await reopen(testLog, log)
      assert.deepEqual(log.restored.corrupted, [])
      sameEntries(log.restored.entries, entries(7, 12))
    }
  },
  {
    name: "scrubbing a running log reports corruption and returns the intact entries",
    needs: "corruptEntries",
    run: async (testLog) => {
      const log = await corruptedLog(testLog, 6)
      const read = await readEntries(log, 3, 20)
      assert.deepEqual(read.corrupted, [{ from: 6, to: 6 }])
      sameEntries(read.entries, [...entries(3, 5), ...entries(7, 12)])
      assert.deepEqual(await readEntries(log, 40, 50), { entries: [], corrupted: [] })
    }
  },
  {
    name: "a corrupted snapshot is reported and cannot be read; a new one replaces it",
    needs: "corruptSnapshot",
    run: async (testLog) => {
      let log = await testLog.open()
      await persist(log, { entries: entries(1, 9) })
      await makeSnapshot(log, 5)
      await close(log)
      await testLog.corruptSnapshot!()
      log = await testLog.open()
      assert.equal(log.restored.snapshotCorrupted, true)
      assert.equal(log.restored.snapshot?.index, 5)
      assert.equal(await readChunk(log, 5, 0, 250), undefined)
      await makeSnapshot(log, 8)
      log = await reopen(testLog, log)
      assert.equal(log.restored.snapshotCorrupted, false)
      sameBytes(await readChunk(log, 8, 0, 250), snapshot(8).data)
    }
  },
  {
    name: "with term and vote unreadable the node does not start: it could vote twice",
    needs: "corruptHardState",
    run: async (testLog) => {
      const log = await testLog.open()
      await persist(log, { hardState: hardState(5, "b"), entries: entries(1, 3) })
      await close(log)
      await testLog.corruptHardState!()
      await failsToOpen(testLog, "HardStateCorrupted")
      await failsToOpen(testLog, "HardStateCorrupted")
    }
  }
]

const failedWriteLaw = (kind: "sync" | "write" | "full"): Law => ({
  name: `a failed write (${kind}) is final: every later call fails, and acknowledged writes remain`,
  needs: "failNext",
  run: async (testLog) => {
    let log = await testLog.open()
    await persist(log, { hardState: hardState(3, "a"), entries: entries(1, 4) })
    testLog.failNext!(kind)
    const error = await fails(persist(log, { hardState: hardState(4, "b"), entries: entries(5, 6) }), "IoFailed")
    assert.equal(error.reason._tag === "IoFailed" ? error.reason.kind : undefined, kind)
    const later = await fails(persist(log, { entries: entries(5, 6) }), "Ended")
    assert.ok(later.message.includes("persist"), "the first failure is reported again")
    await fails(readEntries(log, 1, 4), "Ended")
    await fails(stageChunks(log, "made", snapshot(4)), "Ended")
    log = await crashAndOpen(testLog)
    const { entries: found, hardState: vote } = log.restored
    assert.deepEqual(log.restored.corrupted, [])
    // The failed write may be there completely or not at all.
    const written = found.length === 6
    sameEntries(found, entries(1, written ? 6 : 4))
    assert.deepEqual(vote, written ? hardState(4, "b") : hardState(3, "a"))
    await persist(log, { truncateFrom: 5, entries: [entry(5, 9)] })
  }
})

export const faultLaws: ReadonlyArray<Law> = [
  ...crashLaws,
  ...corruptionLaws,
  failedWriteLaw("sync"),
  failedWriteLaw("write"),
  failedWriteLaw("full")
]
