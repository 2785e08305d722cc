/**
 * Tests `Machine`, the in-memory state machine of a store, and its data structures against simple models, and checks
 * their memory limits. `Outcomes` records the result of each commit request, to deduplicate retries. Replay a random
 * failure with `WEFT_SEED=<seed> npx vitest run packages/domain/test/core/machineParts.test.ts`.
 */
import { strict as assert } from "node:assert"
import { describe, it } from "vitest"
import type { CommitRequest, Write } from "../../src/core/commits/Commit.ts"
import * as Limits from "../../src/core/commits/Limits.ts"
import { Machine } from "../../src/core/machine/Machine.ts"
import * as Reads from "../../src/core/machine/MachineReads.ts"
import { KeyRanges } from "../../src/core/keys/KeyRanges.ts"
import { OrderedKeys } from "../../src/core/keys/OrderedKeys.ts"
import { forgotten, Outcomes } from "../../src/core/machine/Outcomes.ts"
import * as Version from "../../src/core/commits/Version.ts"
import { textValue } from "../../testing/backend/values.ts"
import * as Prng from "../../testing/Prng.ts"

const randomized = (name: string, run: (draw: Prng.Prng) => void): void => {
  it(name, () => {
    const seed = Prng.chooseSeed()
    try {
      run(Prng.make(seed))
    } catch (error) {
      throw new Error(`replay: WEFT_SEED=${seed} npx vitest run packages/domain/test/core/machineParts.test.ts`, {
        cause: error
      })
    }
  })
}

/** Returns a function that commits its arguments as one request, and returns the version. */
const writer = (machine: Machine) => {
  let sequence = 0
  return (...writes: ReadonlyArray<Write>): number => {
    const request: CommitRequest = {
      id: { client: "s", sequence },
      resolvedBelow: sequence,
      base: machine.version,
      atMillis: 0,
      reads: [],
      ranges: [],
      writes
    }
    sequence++
    const reply = machine.commitOne(request)
    assert.equal(reply._tag, "Committed", JSON.stringify(reply))
    return reply.version
  }
}

const set = (key: string, value = "v"): Write => ({ _tag: "Set", key, value: textValue(value) })
const del = (key: string): Write => ({ _tag: "Delete", key })

describe("KeyRanges", () => {
  randomized("find and findBefore agree with a model after random adds and cuts of overlapping ranges", (draw) => {
    for (let round = 0; round < 200; round++) {
      const ranges = new KeyRanges()
      const span = 30
      const held: Array<boolean> = Array.from({ length: span + 1 }, () => false)
      const key = (i: number): string => String.fromCharCode(0x41 + i)
      for (let step = 0; step < 30; step++) {
        const [start, end] = [draw.below(span), draw.below(span)]
        if (draw.chance(0.6)) {
          ranges.add(key(start), key(end))
          if (start < end) held.fill(true, start, end)
        } else {
          ranges.cut(key(start))
          for (let i = start; held[i] === true; i++) held[i] = false
        }
        for (let i = 0; i < span; i++) {
          const after = held.indexOf(false, i)
          const before = held.lastIndexOf(false, i - 1) + 1
          assert.equal(ranges.find(key(i))?.end, held[i] === true ? key(after) : undefined)
          const isBefore = i > 0 && held[i - 1] === true
          assert.equal(ranges.findBefore(key(i))?.start, isBefore ? key(before) : undefined)
        }
      }
    }
  })
})

describe("OrderedKeys", () => {
  randomized("stays sorted through 20,000 insertions and removals in rising, falling and random order", (draw) => {
    const ordered = new OrderedKeys<string>()
    const model = new Set<string>()
    const key = (i: number): string => `${i}`.padStart(6, "0")
    const span = 5000
    const compare = (): void => {
      const sorted = [...model].sort()
      assert.equal(ordered.size, model.size)
      for (let k = 0; k < 20; k++) {
        const [start, end] = [key(draw.below(span)), key(draw.below(span))]
        const limit = draw.pick([1, 3, 1000, Infinity])
        const collect = (isReverse: boolean): ReadonlyArray<string> => {
          const found: Array<string> = []
          const visit = (value: string): boolean => found.push(value) < limit
          if (isReverse) ordered.forEachReverse(start, end, visit)
          else ordered.forEach(start, end, visit)
          return found
        }
        const within = sorted.filter((one) => start <= one && one < end)
        assert.deepEqual(collect(false), within.slice(0, limit))
        assert.deepEqual(collect(true), within.toReversed().slice(0, limit))
        assert.strictEqual(ordered.first(start, end), within[0])
      }
      const all: Array<string> = []
      ordered.forEach("", "\xff", (value) => all.push(value) > 0)
      assert.deepEqual(all, sorted)
    }
    const change = (i: number, isInsert: boolean): void => {
      const one = key(i)
      if (isInsert === model.has(one)) return
      if (isInsert) ordered.insert(one, one)
      else assert.equal(ordered.remove(one), true)
      if (isInsert) model.add(one)
      else model.delete(one)
    }
    for (let i = 0; i < span; i += 2) change(i, true)
    compare()
    for (let i = span - 1; i >= 0; i -= 2) change(i, true)
    compare()
    for (let round = 0; round < 4; round++) {
      for (let k = 0; k < 5000; k++) change(draw.below(span), draw.chance(0.4 + 0.2 * (round % 2)))
      compare()
    }
    for (let i = 0; i < span; i++) change(i, false)
    assert.equal(ordered.size, 0)
    assert.equal(ordered.remove("x"), false)
    compare()
  })

  randomized("stays sorted with 150,000 keys, and after most are removed from the blocks that have grown", (draw) => {
    const ordered = new OrderedKeys<string>()
    const key = (i: number): string => `${i}`.padStart(6, "0")
    const count = 150_000
    const order = draw.shuffle(Array.from({ length: count }, (_, i) => key(i)))
    const all = (): ReadonlyArray<string> => {
      const found: Array<string> = []
      ordered.forEach("", "\xff", (value) => found.push(value) > 0)
      return found
    }
    for (const one of order) ordered.insert(one, one)
    assert.deepEqual(all(), order.toSorted())
    // Few keys are left, in blocks that are sized for many. These blocks are split, filled and emptied.
    for (const one of order.slice(400)) assert.equal(ordered.remove(one), true)
    for (const one of order.slice(400, 4000)) ordered.insert(one, one)
    assert.deepEqual(all(), order.slice(0, 4000).sort())
    assert.equal(ordered.size, 4000)
  })
})

describe("Outcomes", () => {
  randomized("keeps only the last outcomesPerClient outcomes of each of the most recent clients", (draw) => {
    for (const window of [1, 5, 20, 64]) rememberWindow(draw, window)
  })

  const rememberWindow = (draw: Prng.Prng, window: number): void => {
    const outcomes = new Outcomes({ outcomesPerClient: window, clients: 4 })
    const model = new Map<string, { sequenceWatermark: number; top: number; readonly known: Map<number, number> }>()
    const versionWatermarks = new Map<string, number>()
    let order: Array<string> = []
    let versionWatermark = 0
    for (let version = 1; version < 2000; version++) {
      // A few clients live long enough for their windows to wrap around.
      const name = `s${draw.below(draw.chance(0.95) ? 3 : 7)}`
      const isBack = versionWatermark > 0 && !model.has(name)
      const client = model.get(name) ?? { sequenceWatermark: 0, top: 0, known: new Map<number, number>() }
      const sequence = Math.max(client.sequenceWatermark, client.top - draw.below(5)) + draw.below(3)
      const resolved = draw.chance(0.3) ? Math.max(0, sequence - draw.below(4)) : 0
      const isCommitted = draw.chance(0.7)
      outcomes.record(name, sequence, resolved, isCommitted, version, isCommitted)
      outcomes.trim(version)
      client.sequenceWatermark = Math.max(client.sequenceWatermark, resolved, sequence - window + 1)
      client.top = Math.max(client.top, sequence + 1)
      if (isBack) for (let s = client.sequenceWatermark; s < sequence; s++) client.known.set(s, forgotten)
      client.known.set(sequence, isCommitted ? version + 1 : -(version + 1))
      model.set(name, client)
      versionWatermarks.set(name, Math.max(versionWatermarks.get(name) ?? 0, isCommitted ? version : version + 1))
      order = [...order.filter((one) => one !== name), name]
      if (order.length > 4) {
        const gone = order.shift()!
        versionWatermark = Math.max(versionWatermark, versionWatermarks.get(gone)!)
        model.delete(gone)
        versionWatermarks.delete(gone)
      }
      assert.equal(outcomes.size, model.size)
      assert.equal(outcomes.versionWatermark, versionWatermark)
      for (const [one, { sequenceWatermark, known, top }] of model) {
        const actual = outcomes.client(one)!
        assert.equal(actual.sequenceWatermark, sequenceWatermark)
        for (let s = Math.max(0, sequenceWatermark - 3); s < top + 3; s++) {
          assert.equal(actual.outcomeCode(s), s < sequenceWatermark ? 0 : (known.get(s) ?? 0), `${one} ${s}`)
        }
      }
    }
  }

  it("an outcome that is no longer needed does not count for a later sequence number", () => {
    const outcomes = new Outcomes({ outcomesPerClient: 64, clients: 4 })
    outcomes.record("a", 20, 20, true, 1, true)
    outcomes.record("a", 5, 0, true, 1, false)
    outcomes.record("a", 30, 20, true, 2, true)
    for (let sequence = 21; sequence < 30; sequence++) assert.equal(outcomes.client("a")!.outcomeCode(sequence), 0)
  })

  it("a sequence number far ahead affects only its own client", () => {
    const outcomes = new Outcomes({ outcomesPerClient: 64, clients: 4 })
    outcomes.record("a", 0, 0, true, 1, true)
    outcomes.record("b", 0, 0, true, 2, true)
    outcomes.record("a", 2 ** 50, 0, true, 3, true)
    assert.equal(outcomes.client("a")!.outcomeCode(0), 0)
    assert.equal(outcomes.client("a")!.sequenceWatermark, 2 ** 50 - 63)
    assert.equal(outcomes.client("a")!.outcomeCode(2 ** 50), 4)
    assert.equal(outcomes.client("b")!.outcomeCode(0), 3)
  })
})

describe("Machine", () => {
  it("does not grow with keys that are set and then deleted", () => {
    const machine = new Machine({ limits: { recentCommits: 10 } })
    const write = writer(machine)
    for (let i = 0; i < 20_000; i++) {
      write(set(`k${i}`))
      write(del(`k${i}`))
    }
    assert.equal(machine.size, 0)
    assert.ok(machine.cells.keyCount < 5000, `${machine.cells.keyCount} absent keys are kept`)
    for (let i = 0; i < 5000; i++) {
      write(set("hot"))
      write(del("hot"))
    }
    assert.ok(machine.cells.keyCount < 5000)
  })

  it("limits the log to recentBytes, and notifies listeners of a commit before evicting it", () => {
    const machine = new Machine({ recentBytes: 10_000 })
    const write = writer(machine)
    const heard: Array<number> = []
    machine.watch(({ changes, version }) => heard.push(changes.length === 1 ? version : -1))
    const versions: Array<number> = []
    for (let i = 0; i < 100; i++) {
      versions.push(write(set(`k${i % 3}`, "x".repeat(i % 10 === 9 ? 20_000 : 400))))
      assert.ok(machine.recent.bytes <= 10_000, `${machine.recent.bytes} bytes are kept`)
      if (i % 10 === 8) assert.ok(machine.remembers(machine.version - 5), "small commits are kept")
      if (i % 10 === 9) assert.ok(!machine.remembers(machine.version - 1), "one beyond the bound is not")
    }
    assert.deepEqual(heard, versions)
  })

  it("keeps a listener's own commits in the log until all listeners are notified of them", () => {
    const machine = new Machine({ recentBytes: 1_000 })
    const write = writer(machine)
    const heard: Array<string> = []
    machine.watch(({ version }) => version === 1 && ["b", "c"].forEach((key) => write(set(key, "x".repeat(2_000)))))
    machine.watch(({ changes }) => heard.push(changes[0]!.key))
    write(set("a"))
    assert.deepEqual(heard, ["a", "b", "c"])
  })

  it("keeps exactly recentCommits commits in its log", () => {
    const machine = new Machine({ limits: { recentCommits: 300, batchRequests: 10 } })
    const write = writer(machine)
    for (let i = 1; i <= 2000; i++) {
      write(set(`k${i % 7}`), ...(i % 3 === 0 ? [set("m")] : []))
      const lowWatermark = Math.max(0, i - 300)
      assert.equal(machine.remembers(lowWatermark), true)
      if (lowWatermark > 0) assert.equal(machine.remembers(lowWatermark - 1), false)
      const record = machine.record(lowWatermark + 1)
      assert.equal(record.version, lowWatermark + 1)
      assert.equal(record.changes[0]!.key, `k${(lowWatermark + 1) % 7}`)
    }
  })

  randomized("knows whether writes or deletions changed a range, since a recent or an old version", (draw) => {
    const machine = new Machine({ limits: { recentCommits: 2000 } })
    const write = writer(machine)
    const log: Array<string> = []
    const key = (): string => `k${`${draw.below(300)}`.padStart(3, "0")}`
    for (let i = 0; i < 3000; i++) {
      const one = key()
      const isThere = machine.cell(one) !== undefined
      write(isThere && draw.chance(0.3) ? del(one) : set(one))
      log.push(one)
      if (i % 5 > 0) continue
      const since = machine.version - draw.pick([0, 1, 5, 40, 100, 1000, 1999])
      if (since < 0) continue
      const start = key()
      const end = draw.chance(0.7) ? `${start}\0` : key()
      const expected = log.slice(since).some((changed) => start <= changed && changed < end)
      assert.equal(
        machine.changed(start, end, since),
        expected,
        `[${start}, ${end}) since ${since} at ${machine.version}`
      )
    }
  })

  it("after raiseEpoch, commits continue in the new epoch, and a stream from the old one gets a Gap", () => {
    const machine = new Machine()
    const write = writer(machine)
    const heard: Array<number> = []
    machine.watch(({ version }) => heard.push(version))
    const old = write(set("a"))
    machine.raiseEpoch()
    assert.equal(machine.version, Version.make(1, 0))
    assert.equal(machine.remembers(old), false)
    assert.deepEqual(Reads.feed(machine, { from: old, values: true }, old, true).elements, [
      { _tag: "Gap", from: old, to: Version.make(1, 0), reason: "epoch" }
    ])
    const next = write(set("b"))
    assert.equal(next, Version.make(1, 1))
    assert.deepEqual(heard, [old, next])
    assert.throws(() => machine.raiseEpoch(Version.make(1, 5)), RangeError)
  })

  it("a read that would have to undo too much returns the newest version and what has changed", () => {
    const machine = new Machine({ limits: { recentCommits: 3000 } })
    const write = writer(machine)
    for (let i = 0; i < 2500; i++) write(set(`k${i % 3}`))
    const near = Reads.read(machine, { keys: ["k0"], ranges: [], at: machine.version - Reads.maxUndoCommits })
    assert.equal(near.version, machine.version - Reads.maxUndoCommits)
    const far = Reads.read(machine, { keys: ["k0"], ranges: [], at: machine.version - Reads.maxUndoCommits - 1 })
    assert.equal(far.version, machine.version)
    assert.deepEqual(far.changed, ["k0", "k1", "k2"])
  })

  it("a stream that falls too far behind gets a Gap: overrun if it had started, else trimmed", () => {
    const machine = new Machine({ limits: { recentCommits: 5 } })
    const write = writer(machine)
    for (let i = 0; i < 10; i++) write(set("a"))
    const reasons = [false, true].map((started) => {
      const [gap] = Reads.feed(machine, { from: 2, values: true }, 2, started).elements
      return gap!._tag === "Gap" && gap!.reason
    })
    assert.deepEqual(reasons, ["trimmed", "overrun"])
  })
})

describe("Limits", () => {
  it("must be whole numbers of at least 1, and the error names the limit", () => {
    for (const bad of [0, -1, 0.5, NaN, Infinity]) {
      assert.throws(() => Limits.make({ clients: bad }), /The limit clients must be a whole number of at least 1/)
    }
    assert.equal(Limits.make({ clients: 7 }).clients, 7)
  })
})
