/** The disk of `MemoryLogStorage` with manual sync, which the simulation uses. */
import { Result } from "effect"
import { describe, expect, it } from "vitest"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import {
  entries,
  hardState,
  makeSnapshot,
  persist,
  sameEntries,
  persistWork
} from "../../testing/logStorage/support.ts"

const manual = () => {
  const disk = new MemoryDisk("node-a", { sync: "manual" })
  const results: Array<string> = []
  const log = disk.open()
  const write = (from: number, to: number): void =>
    log.persist([persistWork({ hardState: hardState(to), entries: entries(from, to) })], (result) =>
      results.push(Result.isSuccess(result) ? `${to}` : result.failure.reason._tag)
    )
  return { disk, results, log, write }
}

describe("manual sync", () => {
  it("nothing is acknowledged before it is synced, and then in order", () => {
    const { results, disk, write } = manual()
    write(1, 2)
    write(3, 4)
    write(5, 6)
    expect([results, disk.pending, disk.pendingBytes]).toEqual([[], 3, 72])
    disk.sync(2)
    expect([results, disk.pending]).toEqual([["2", "4"], 1])
    disk.sync()
    expect(results).toEqual(["2", "4", "6"])
  })

  it("a crash keeps a prefix of the calls in flight, and the old handle never calls back again", () => {
    for (let keep = 0; keep <= 3; keep++) {
      const { results, disk, log, write } = manual()
      write(1, 2)
      disk.sync()
      for (const from of [3, 5, 7]) write(from, from + 1)
      disk.crash(keep)
      const { restored } = disk.open()
      sameEntries(restored.entries, entries(1, 2 + 2 * keep))
      expect(restored.hardState.term).toBe(2 + 2 * keep)
      log.persist([persistWork({ entries: entries(9, 9) })], () => results.push("late"))
      disk.sync()
      expect(results).toEqual(["2"])
    }
  })

  it("the writes of one call become durable separately, and share one acknowledgement", () => {
    const { results, disk, log } = manual()
    log.persist([persistWork({ entries: entries(1, 1) }), persistWork({ entries: entries(2, 2) })], () =>
      results.push("both")
    )
    disk.crash(1)
    sameEntries(disk.open().restored.entries, entries(1, 1))
    expect(results).toEqual([])
  })

  it("a full disk fails the write that does not fit, and ends the handle", () => {
    const { results, disk, write } = manual()
    disk.setMaxBytes(40)
    write(1, 2)
    write(3, 4)
    write(5, 5)
    disk.sync()
    expect(results).toEqual(["2", "IoFailed", "Ended"])
  })

  it("compaction after a snapshot frees space for new entries", async () => {
    const disk = new MemoryDisk("node-a", { maxBytes: 1000 })
    const log = disk.open()
    for (let last = 10; last <= 200; last += 10) {
      await persist(log, { entries: entries(last - 9, last) })
      await makeSnapshot(log, last)
      await persist(log, { compactTo: last })
    }
    await expect(persist(log, { entries: entries(201, 300) })).rejects.toThrow("1000 bytes")
  })

  it("restores an old image, and wipes the disk", () => {
    const { disk, write } = manual()
    write(1, 2)
    disk.sync()
    const image = disk.image()
    write(3, 4)
    disk.sync()
    disk.crash()
    sameEntries(disk.open().restored.entries, entries(1, 4))
    disk.restoreImage(image)
    sameEntries(disk.open().restored.entries, entries(1, 2))
    disk.wipe()
    sameEntries(disk.open().restored.entries, [])
  })
})
