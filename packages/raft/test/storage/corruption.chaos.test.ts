/**
 * Corrupts the files of the SQLite log, bit by bit and block by block: the main file, the write-ahead log and the ack
 * file. The head is the log's metadata record. The ack file has a copy of the last acknowledged head, which reveals
 * lost writes.
 *
 * A corrupted log must either fail to open with a named error, or open with its last vote. Then it reports exactly which
 * acknowledged entries it cannot read, and returns all others unchanged. After those entries are stored again, the log
 * is complete. It never loses or changes anything silently (Jepsen NATS 2.12.1; CTRL, FAST 2018).
 *
 * Replay: WEFT_SEED=<seed> npx vitest run packages/raft/test/storage/corruption.chaos.test.ts
 */
import * as assert from "node:assert/strict"
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { afterEach, beforeEach, expect, it } from "vitest"
import type { Entry, PersistWork, Restored } from "../../src/core/Types.ts"
import { isFinal } from "../../src/LogStorage.ts"
import { LogStorageError } from "../../src/LogStorageError.ts"
import { openInline } from "../../src/storage/openSqliteLog.ts"
import {
  entries,
  hardState,
  sameEntries,
  sameRestored,
  snapshot,
  persistWork
} from "../../testing/logStorage/support.ts"
import { SeededRandom } from "../support/sim/Random.ts"
import { runNow, type Step } from "../support/script.ts"
import { copyLog, removeDirectory, temporaryDirectory } from "../support/sqliteLog.ts"
import { isFullScale } from "../support/scale.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 20261121)
const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/raft/test/storage/corruption.chaos.test.ts`

let directory = ""
beforeEach(() => (directory = temporaryDirectory()))
afterEach(() => removeDirectory(directory))

const persist = (fields: Partial<PersistWork>): Step => ({ op: "persist", works: [persistWork(fields)] })

/** Creates a log with small and large batches, a truncation, a snapshot and a dropped prefix. */
const history = (): ReadonlyArray<Step> => {
  const own = snapshot(12, 1, 700)
  const chunk = (offset: number): Step => ({
    op: "chunk",
    stage: "made",
    meta: own.meta,
    offset,
    data: own.data.subarray(offset, offset + 350)
  })
  return [
    persist({ hardState: hardState(1, "a"), entries: entries(1, 20) }),
    ...Array.from({ length: 12 }, (_, at) => persist({ entries: entries(21 + at, 21 + at) })),
    persist({ hardState: hardState(2, "b"), truncateFrom: 28, entries: entries(28, 40, 2) }),
    chunk(0),
    chunk(350),
    { op: "adopt", meta: own.meta },
    persist({ compactTo: 9 }),
    persist({ entries: entries(41, 41, 2).map((one) => ({ ...one, data: Buffer.alloc(9000, 7) })) }),
    persist({ hardState: hardState(3, "c"), truncateFrom: 36, entries: entries(36, 44, 3) }),
    persist({ entries: entries(45, 46, 3) })
  ]
}

const build = (file: string): Restored => {
  const log = openInline({ path: file })
  for (const step of history()) runNow(log, step)
  copyLog(file, `${file}-open`)
  log.close(() => {})
  const whole = openInline({ path: file })
  whole.close(() => {})
  return whole.restored
}

const inRanges = (restored: Restored, index: number): boolean =>
  restored.corrupted.some(({ from, to }) => from <= index && index <= to)

/** All acknowledged entries, including those dropped by compaction: an older state may still have them. */
const acknowledged: ReadonlyArray<Entry> = [...entries(1, 27), ...entries(28, 35, 2), ...entries(36, 46, 3)]

/** Compares what a corrupted log restores with what was acknowledged. */
const validate = (found: Restored, expected: Restored): void => {
  assert.deepEqual(found.hardState, expected.hardState)
  assert.deepEqual(found.tail, expected.tail)
  // The snapshot may be lost if the log that it covers is not. If its description is restored, it must be correct.
  if (found.snapshot !== undefined) assert.deepEqual(found.snapshot, expected.snapshot)
  const byIndex = new Map(found.entries.map((entry) => [entry.index, entry]))
  for (const entry of acknowledged) {
    const here = byIndex.get(entry.index)
    byIndex.delete(entry.index)
    if (here !== undefined) sameEntries([here], [entry])
    if (here === undefined && entry.index <= (found.snapshot?.index ?? 0)) continue
    assert.notEqual(here !== undefined, inRanges(found, entry.index), `entry ${entry.index}: either there or reported`)
  }
  assert.deepEqual(Array.from(byIndex.keys()), [], "nothing is there that was not acknowledged")
  const last = expected.tail!.index
  assert.ok(found.corrupted.every(({ from, to }) => from <= to && from > 0 && to <= last))
}

/** Stores corrupted entries again, as a leader's responses would. Then the log must be as before. */
const repair = (file: string, found: Restored): void => {
  const log = openInline({ path: file })
  sameRestored(log.restored, found)
  for (const { from, to } of found.corrupted) {
    runNow(log, persist({ entries: acknowledged.slice(from - 1, to) }))
  }
  log.close(() => {})
  const healed = openInline({ path: file })
  healed.close(() => {})
  assert.deepEqual(healed.restored.corrupted, [])
  const [first] = healed.restored.entries
  assert.ok(first!.index <= (found.snapshot?.index ?? 0) + 1)
  sameEntries(healed.restored.entries, acknowledged.slice(first!.index - 1))
  assert.deepEqual(healed.restored.hardState, found.hardState)
}

interface Tally {
  unharmed: number
  reported: number
  refused: Record<string, number>
}

/** Corrupts a copy of `from`, opens it, and checks the result. */
const corruptAndCheck = (
  from: string,
  expected: Restored,
  corruption: (copy: string) => string,
  tally: Tally
): void => {
  const copy = path.join(directory, "struck")
  for (const name of fs.readdirSync(directory)) if (name.startsWith("struck")) fs.rmSync(path.join(directory, name))
  copyLog(from, copy)
  const what = corruption(copy)
  try {
    const log = openInline({ path: copy })
    log.close(() => {})
    validate(log.restored, expected)
    if (log.restored.corrupted.length === 0 && !log.restored.snapshotCorrupted) tally.unharmed++
    else tally.reported++
    repair(copy, log.restored)
  } catch (error) {
    if (!(error instanceof LogStorageError)) throw new Error(`${what}: ${String(error)}; ${replay}`, { cause: error })
    assert.ok(isFinal(error), `${what}: ${error.message}`)
    const tag = error.reason._tag
    // A corrupted log must never count as the file of another program, or as missing.
    assert.ok(["HardStateCorrupted", "NotALog", "FormatNewer"].includes(tag), `${what}: ${error.message}; ${replay}`)
    tally.refused[tag] = (tally.refused[tag] ?? 0) + 1
  }
}

const fileOf = (random: SeededRandom, log: string): string => {
  const files = ["", "-wal", "-ack"].filter(
    (suffix) => fs.existsSync(log + suffix) && fs.statSync(log + suffix).size > 0
  )
  return files[random.below(files.length)]!
}

const offsetIn = (random: SeededRandom, bytes: Buffer): number => random.below(bytes.length)

it(`a flipped bit anywhere is reported or refused, never silent (${replay})`, { timeout: 300_000 }, () => {
  const file = path.join(directory, "log")
  const expected = build(file)
  const random = new SeededRandom(seed, "flip")
  const tally: Tally = { unharmed: 0, reported: 0, refused: {} }
  for (let times = 0; times < (isFullScale ? 20_000 : 400); times++) {
    const from = times % 2 === 0 ? file : `${file}-open`
    corruptAndCheck(
      from,
      expected,
      (copy) => {
        const suffix = fileOf(random, copy)
        const bytes = fs.readFileSync(copy + suffix)
        const at = offsetIn(random, bytes)
        bytes[at]! ^= 1 << random.below(8)
        fs.writeFileSync(copy + suffix, bytes)
        return `bit at ${at} of ${suffix === "" ? "the file" : suffix}, ${times}`
      },
      tally
    )
  }
  console.log(`flipped bits: ${JSON.stringify(tally)}`)
  expect(tally.reported).toBeGreaterThan(5)
  expect(tally.unharmed).toBeGreaterThan(5)
})

it(`a zeroed or exchanged block is reported or refused, never silent (${replay})`, { timeout: 300_000 }, () => {
  const file = path.join(directory, "log")
  const expected = build(file)
  const random = new SeededRandom(seed, "block")
  const tally: Tally = { unharmed: 0, reported: 0, refused: {} }
  for (let times = 0; times < (isFullScale ? 5000 : 150); times++) {
    const from = times % 2 === 0 ? file : `${file}-open`
    corruptAndCheck(
      from,
      expected,
      (copy) => {
        const suffix = fileOf(random, copy)
        const bytes = fs.readFileSync(copy + suffix)
        const size = random.below(2) === 0 ? 512 : 4096
        const at = random.below(Math.ceil(bytes.length / size)) * size
        const other = random.below(Math.ceil(bytes.length / size)) * size
        const block = random.below(2) === 0 ? Buffer.alloc(size) : Buffer.from(bytes.subarray(other, other + size))
        block.copy(bytes, at, 0, Math.min(size, bytes.length - at))
        fs.writeFileSync(copy + suffix, bytes)
        return `block of ${size} at ${at} of ${suffix === "" ? "the file" : suffix}, ${times}`
      },
      tally
    )
  }
  console.log(`struck blocks: ${JSON.stringify(tally)}`)
  expect(tally.reported).toBeGreaterThan(5)
})

it("a truncated file is reported or refused, never silent", () => {
  const file = path.join(directory, "log")
  const expected = build(file)
  const tally: Tally = { unharmed: 0, reported: 0, refused: {} }
  for (const suffix of ["", "-wal"]) {
    const { size } = fs.statSync(`${file}-open${suffix}`)
    for (let kept = 0; kept < size; kept += suffix === "" ? 1024 : 4120) {
      const corruption = (copy: string): string => {
        fs.truncateSync(copy + suffix, kept)
        return `${suffix} cut to ${kept}`
      }
      corruptAndCheck(`${file}-open`, expected, corruption, tally)
      if (suffix === "") corruptAndCheck(file, expected, corruption, tally)
    }
  }
  console.log(`cut files: ${JSON.stringify(tally)}`)
  expect(tally.reported).toBeGreaterThan(5)
})

it("the head or its copy is enough to recover vote and log", () => {
  const file = path.join(directory, "log")
  const expected = build(file)
  for (const table of ["head", "head_copy"]) {
    const copy = path.join(directory, table)
    copyLog(file, copy)
    const database = new DatabaseSync(copy)
    database.exec(`UPDATE ${table} SET body = zeroblob(200)`)
    database.close()
    const log = openInline({ path: copy })
    log.close(() => {})
    assert.deepEqual(log.restored.hardState, expected.hardState)
    sameRestored(log.restored, expected)
  }
})

it("the copy of the head is enough to recover, even if it predates the newest snapshots", () => {
  for (const isSecond of [false, true]) {
    const file = path.join(directory, `${isSecond}`)
    const log = openInline({ path: file })
    const save = (index: number): void => {
      const { data, meta } = snapshot(index)
      runNow(log, { op: "chunk", stage: "made", meta, offset: 0, data })
      runNow(log, { op: "adopt", meta })
    }
    runNow(log, persist({ entries: entries(1, 10) }))
    if (isSecond) save(3)
    runNow(log, persist({ hardState: hardState(2, "b"), entries: entries(11, 20) }))
    save(12)
    // The last write deletes what is obsolete.
    for (const index of [21, 22, 23]) runNow(log, persist({ entries: entries(index, index), compactTo: 12 }))
    log.close(() => {})
    const expected = openInline({ path: file })
    expected.close(() => {})
    const database = new DatabaseSync(file)
    database.exec("UPDATE head SET body = zeroblob(200)")
    database.close()
    copyLog(file, `${file}-alone`)
    fs.rmSync(`${file}-alone-ack`)
    for (const copy of [file, `${file}-alone`]) {
      const { restored } = openInline({ path: copy })
      assert.deepEqual(
        [restored.hardState, restored.snapshot],
        [expected.restored.hardState, expected.restored.snapshot]
      )
      assert.deepEqual([restored.corrupted, restored.tail], [[], expected.restored.tail])
      sameEntries(
        restored.entries.filter(({ index }) => index > 12),
        expected.restored.entries
      )
    }
  }
})

it("an old copy of the file with the current ack file is reported as lost entries", () => {
  const file = path.join(directory, "log")
  const log = openInline({ path: file })
  const steps = history()
  for (const [done, step] of steps.entries()) {
    runNow(log, step)
    copyLog(file, `${file}-${done}`)
  }
  log.close(() => {})
  const whole = openInline({ path: file })
  whole.close(() => {})
  for (let old = 0; old < steps.length - 1; old++) {
    const copy = path.join(directory, "restored")
    copyLog(`${file}-${old}`, copy)
    fs.copyFileSync(`${file}-ack`, `${copy}-ack`)
    const back = openInline({ path: copy })
    back.close(() => {})
    const { corrupted, hardState: vote, tail } = back.restored
    assert.deepEqual(vote, whole.restored.hardState)
    assert.deepEqual(tail, whole.restored.tail)
    assert.ok(corrupted.length > 0)
    for (const entry of back.restored.entries) {
      const expected = whole.restored.entries.find(({ index }) => index === entry.index)
      if (expected !== undefined) sameEntries([entry], [expected])
    }
  }
})

it("an old copy of the file returns no entries that a later installed snapshot has replaced", () => {
  const file = path.join(directory, "log")
  const log = openInline({ path: file })
  const { data, meta } = snapshot(6, 4)
  runNow(log, persist({ entries: entries(1, 9) }))
  copyLog(file, `${file}-old`)
  runNow(log, { op: "chunk", stage: "arrived", meta, offset: 0, data })
  runNow(log, { op: "install", meta, keepLog: false })
  runNow(log, persist({ entries: entries(7, 8, 4) }))
  log.close(() => {})
  fs.copyFileSync(`${file}-ack`, `${file}-old-ack`)
  const { restored } = openInline({ path: `${file}-old` })
  assert.deepEqual(restored.entries, [])
  assert.deepEqual([restored.corrupted, restored.tail], [[{ from: 1, to: 8 }], { index: 8, term: 4 }])
})

it("a missing file with an existing ack file is refused, because an empty log would vote again", () => {
  const file = path.join(directory, "log")
  build(file)
  fs.rmSync(file)
  assert.throws(
    () => openInline({ path: file }),
    (error) => error instanceof LogStorageError && error.reason._tag === "HardStateCorrupted"
  )
  fs.rmSync(`${file}-ack`)
  fs.writeFileSync(`${file}-wal`, "left over")
  assert.throws(
    () => openInline({ path: file }),
    (error) => error instanceof LogStorageError && error.reason._tag === "HardStateCorrupted"
  )
})

it("the ack file of another log is refused", () => {
  const [one, two] = [path.join(directory, "one"), path.join(directory, "two")]
  build(one)
  build(two)
  fs.copyFileSync(`${two}-ack`, `${one}-ack`)
  assert.throws(
    () => openInline({ path: one }),
    (error) => error instanceof LogStorageError && error.reason._tag === "NotALog"
  )
})
