/**
 * `UndoLog` keeps the old cells that open snapshots need, within a memory limit. Its reads must equal full copies of
 * the store.
 */
import { strict as assert } from "node:assert"
import { describe, it } from "vitest"
import type { Entry, Range, Write } from "../../src/core/commits/Commit.ts"
import { Machine } from "../../src/core/machine/Machine.ts"
import { type OpenSnapshot, UndoLog } from "../../src/core/machine/UndoLog.ts"
import { textValue } from "../../testing/backend/values.ts"
import * as Prng from "../../testing/Prng.ts"

const everything: Range = { start: "", end: "\xff" }
const set = (key: string, text = "1"): Write => ({ _tag: "Set", key, value: textValue(text) })
const remove = (key: string): Write => ({ _tag: "Delete", key })

/** A store whose commits go to a log. A snapshot that the log evicts is closed, and listed. */
const storeWithLog = <S extends OpenSnapshot>(maxBytes = Infinity) => {
  const [machine, log, evicted] = [new Machine(), new UndoLog<S>(maxBytes), new Array<S>()]
  machine.watch((record) => {
    log.add(record)
    log.trim((oldest) => {
      evicted.push(oldest)
      log.close(oldest)
    })
  })
  let sequence = 0
  const commit = (...writes: ReadonlyArray<Write>) => {
    const id = { client: "client", sequence: ++sequence }
    machine.commitOne({
      id,
      resolvedBelow: sequence,
      base: machine.version,
      atMillis: 0,
      reads: [],
      ranges: [],
      writes
    })
  }
  return { commit, evicted, log, machine }
}

const within = (all: ReadonlyArray<Entry>, { end, limit, reverse, start }: Range) => {
  const found = all.filter(({ key }) => start <= key && key < end)
  return (reverse === true ? found.toReversed() : found).slice(0, limit)
}

describe("UndoLog", () => {
  const seed = Prng.chooseSeed()

  it(`each open snapshot has the cells of its version, also if it opens late (WEFT_SEED=${seed})`, () => {
    const draw = Prng.make(seed)
    const { commit, evicted, log, machine } = storeWithLog<OpenSnapshot & { all: ReadonlyArray<Entry> }>(25_000)
    const key = () => `k${10 + draw.below(40)}`
    const copies = [{ version: machine.version, all: machine.range(everything) }]
    for (let i = 0; i < 2000; i++) {
      // The log may be ahead of what was read.
      const before = { version: machine.version, all: machine.range(everything) }
      if (draw.chance(0.05)) commit({ _tag: "DeleteRange", start: key(), end: key() })
      else commit(...[...new Set([key(), key()])].map((each) => (draw.chance(0.3) ? remove(each) : set(each, `${i}`))))
      copies.push({ version: machine.version, all: machine.range(everything) })
      if (draw.chance(0.1)) {
        const late = { ...draw.pick(copies.slice(-10)) }
        log.open(late)
        for (let next = late.version + 1; next <= machine.version; next++) log.add(machine.record(next))
      }
      if (log.snapshots.size > 6) log.close(draw.pick([...log.snapshots]))
      for (const { all, version } of log.snapshots) {
        const present = draw.pick(before.version < version ? copies.slice(-1) : [before, copies.at(-1)!]).all
        const [one, limit] = [key(), draw.pick([undefined, 1, 2, 7])]
        const cellIn = (entries: ReadonlyArray<Entry>) => entries.find((entry) => entry.key === one)?.cell
        assert.deepEqual(log.cell(one, cellIn(present), version), cellIn(all))
        const range = {
          start: draw.pick(["", key()]),
          end: draw.pick(["\xff", key()]),
          limit,
          reverse: draw.chance(0.5)
        }
        assert.deepEqual(log.rangeIn({ range: (part) => within(present, part) }, range, version), within(all, range))
      }
    }
    assert.ok(evicted.length > 0, "no snapshot has reached the limit")
  })

  it("keeps a key once however often it changes, and nothing of keys that are added and then deleted", () => {
    const { commit, log, machine } = storeWithLog()
    commit(set("hot"))
    const snapshot = { version: machine.version }
    log.open(snapshot)
    commit(set("hot"))
    const { bytes } = log
    for (let i = 0; i < 100; i++) commit(set("hot"), set(`k${i}`), remove(`k${i - 1}`))
    assert.deepEqual([bytes > 0, log.bytes], [true, bytes])
    log.close(snapshot)
    assert.equal(log.bytes, 0)
  })

  it("stays small during an endless series of overlapping snapshots, and evicts none of them", () => {
    const { commit, evicted, log, machine } = storeWithLog(10_000)
    const open = [{ version: machine.version }]
    log.open(open[0]!)
    for (let i = 0; i < 1000; i++) {
      commit(set("hot"))
      open.push({ version: machine.version })
      log.open(open.at(-1)!)
      log.close(open.shift()!)
    }
    assert.deepEqual([evicted, log.bytes <= 10_000], [[], true])
  })

  it("evicting 30 snapshots at the limit costs no more checks per cell than evicting 1", () => {
    const looksFor = (count: number) => {
      const { commit, evicted, log, machine } = storeWithLog(100_000)
      commit(...Array.from({ length: 1000 }, (_, i) => set(`k${i}`)))
      let looks = 0
      for (let i = 0; i < count; i++) log.open({ version: machine.version, mayRead: () => ++looks > 0 })
      commit({ _tag: "DeleteRange", ...everything })
      assert.deepEqual([evicted.length, log.bytes], [count, 0])
      return looks
    }
    assert.equal(looksFor(30) - looksFor(1), 29)
  })

  it("at its limit, the log evicts only as many of the oldest snapshots as it must", () => {
    const { commit, evicted, log, machine } = storeWithLog(10_000)
    const open = Array.from({ length: 4 }, () => {
      commit(set("key", "x".repeat(4000)))
      const snapshot = { version: machine.version }
      log.open(snapshot)
      return snapshot
    })
    commit(remove("key"))
    assert.deepEqual(evicted, open.slice(0, 2))
  })

  it("keeps no old cells for keys that a scan has already read", () => {
    const { commit, log, machine } = storeWithLog()
    commit(set("a"), set("b"))
    log.open({ version: machine.version, mayRead: (key) => key > "a" })
    commit(remove("a"), remove("b"))
    const keys = log.rangeIn(machine, everything, machine.version - 1).map(({ key }) => key)
    assert.deepEqual(keys, ["b"])
  })

  it("a range read skips 5,000 keys newer than its snapshot in a few reads", () => {
    const { commit, log, machine } = storeWithLog()
    commit(set("z"))
    const { version } = machine
    commit(...Array.from({ length: 5000 }, (_, i) => set(`k${i}`)))
    let reads = 0
    const counted = {
      range: (range: Range) => {
        reads++
        return machine.range(range)
      }
    }
    assert.equal(log.rangeIn(counted, { ...everything, limit: 1 }, version)[0]?.key, "z")
    assert.ok(reads <= 15)
  })
})
