/**
 * Repair of corrupted logs, beyond the paper (after CTRL/PAR, FAST'18), case by case. A hole is a range of corrupted
 * entries. After its entries are refetched, it counts as unrepaired until the next intact entry confirms that they
 * belong to the same log. In `kinds`, 0 is a corrupted entry, and any other number a term. `works` are the disk writes.
 */
import { assert, describe, it } from "@effect/vitest"
import { encodeConfiguration, normalConfiguration } from "../../../src/core/membership/Configurations.ts"
import { makeEntry } from "../../../src/core/replication/Log.ts"
import type { CorruptedRange, Entry, Message } from "../../../src/core/Types.ts"
import { log, without } from "./corruption.ts"
import { append, command, heartbeat, Server, vote } from "./kit.ts"

const corrupted = (terms: ReadonlyArray<number>, ranges: ReadonlyArray<CorruptedRange>, commit = 1) =>
  new Server({ log: [terms[terms.length - 1] as number], restored: without(log(...terms), ranges, commit) })

const kinds = (a: Server) =>
  a.raft.entries(a.raft.firstIndex, a.raft.lastIndex).map(({ kind, term }) => (kind === "corrupted" ? 0 : term))

describe("corruption, with a leader", () => {
  it("an append after the first hole is refused, whatever else matches; the hint is the entry before the hole", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 3, to: 3 }])
    assert.deepInclude(a.receive(append(2, 5, 2))[0], { ok: false, corrupted: true, hintIndex: 2, hintTerm: 2 })
    assert.deepStrictEqual(kinds(a), [1, 2, 0, 2, 2])
  })

  it("the response to a heartbeat reports the corruption, too: the leader may have nothing to append", () => {
    const a = corrupted([1, 2, 2], [{ from: 2, to: 2 }])
    assert.deepInclude(a.receive(heartbeat(2, { match: 3, lastIndex: 3 }))[0], {
      _tag: "AppendReply",
      corrupted: true,
      hintIndex: 1
    })
  })

  it("an append that covers the hole and the entry after it repairs the log: nothing is truncated, only the hole is written", () => {
    const a = corrupted([1, 2, 2, 2], [{ from: 2, to: 2 }])
    const [, ...entries] = log(1, 2, 2, 2)
    assert.deepInclude(a.receive(append(2, 1, 1, entries))[0], { ok: true, index: 4 })
    assert.deepStrictEqual(
      a.works[a.works.length - 1]?.entries.map(({ index }) => index),
      [2]
    )
    assert.strictEqual(a.works[a.works.length - 1]?.truncateFrom, 0)
    assert.isTrue(a.events.some(({ _tag }) => _tag === "CorruptionRepaired"))
  })

  it("if single entries fill a hole, nothing is acknowledged or written until an append reaches past it", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    const entries = log(1, 2, 2, 2, 2)
    const works = a.works.length
    const [first] = a.receive(append(2, 1, 1, [entries[1] as Entry]))
    assert.deepInclude(first, { ok: false, corrupted: true, index: 1, hintIndex: 2 })
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 3, to: 3 }])
    a.receive(append(2, 2, 2, [entries[2] as Entry]))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 4, to: 3 }], "filled, not confirmed")
    a.wait(10).step({ _tag: "Campaign" })
    assert.strictEqual(a.raft.role, "follower", "no candidate with a log that may mix two histories")
    assert.deepStrictEqual(
      a.works.slice(works).flatMap((work) => work.entries),
      [],
      "a crash here finds the hole again"
    )
    assert.deepInclude(a.receive(append(2, 3, 2, [entries[3] as Entry]))[0], { ok: true, index: 4 })
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [])
    assert.deepStrictEqual(
      a.works.slice(works).flatMap((work) => work.entries.map(({ index }) => index)),
      [2, 3]
    )
    a.wait(10).step({ _tag: "Campaign" })
    assert.strictEqual(a.raft.role, "preCandidate")
  })

  it("a conflict after the hole truncates the rest of the log", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 2 }])
    a.receive(append(5, 1, 1, [command(2, 2), command(3, 5)]))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 2, 5], []])
  })

  it("an entry of a later term in the hole truncates the rest immediately: terms never decrease along a log", () => {
    const a = corrupted([1, 2, 2, 2], [{ from: 2, to: 2 }])
    a.receive(append(5, 1, 1, [command(2, 5)]))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 5], []])
  })

  it("a conflict before the hole truncates the hole, too", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 4, to: 4 }])
    a.receive(append(5, 1, 1, [command(2, 5)]))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 5], []])
  })

  it("a conflict between two holes keeps the repaired first hole, and truncates the second", () => {
    const a = corrupted(
      [1, 2, 2, 2, 2, 2],
      [
        { from: 2, to: 2 },
        { from: 5, to: 5 }
      ]
    )
    a.receive(append(5, 1, 1, [command(2, 2), command(3, 2), command(4, 5)]))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 2, 2, 5], []])
  })

  it("an append that covers only the first of two holes repairs it, and the reply reports the second", () => {
    const a = corrupted(
      [1, 2, 2, 2, 2, 2],
      [
        { from: 2, to: 2 },
        { from: 5, to: 5 }
      ]
    )
    const [reply] = a.receive(append(2, 1, 1, [command(2, 2), command(3, 2)]))
    assert.deepInclude(reply, { corrupted: true, index: 4, hintIndex: 4 })
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 5, to: 5 }])
    assert.deepInclude(a.receive(append(2, 6, 2))[0], { corrupted: true, hintIndex: 4 })
  })

  it("nothing beyond a hole is applied, though it is committed", () => {
    const a = corrupted([1, 2, 2, 2], [{ from: 3, to: 3 }], 4)
    assert.deepStrictEqual(
      a.applied.map(({ index }) => index),
      [1, 2]
    )
    a.receive(append(2, 2, 2, [command(3, 2), command(4, 2)], 4))
    assert.deepStrictEqual(
      a.applied.map(({ index }) => index),
      [1, 2, 3, 4]
    )
  })

  it("a lost configuration is in force again after its repair", () => {
    const entries = log(1, 2, 2).map((entry) =>
      entry.index === 2
        ? makeEntry(2, 2, "configuration", encodeConfiguration(normalConfiguration({ voters: ["a", "x"] })))
        : entry
    )
    const a = new Server({ log: [2], restored: without(entries, [{ from: 2, to: 2 }]) })
    assert.deepStrictEqual(a.raft.configuration.configuration.voters, ["a", "b", "c"])
    a.receive(append(2, 1, 1, entries.slice(1)))
    assert.deepStrictEqual(a.raft.configuration.configuration.voters, ["a", "x"])
  })
})

describe("corruption, without a leader", () => {
  const found = (entries: ReadonlyArray<Entry>, commit = 1): Message => ({
    _tag: "EntriesFound",
    from: "b",
    to: "a",
    term: 2,
    entries,
    commit
  })

  it("once per election timeout, a node asks all members for its hole and the two adjacent entries", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    a.tick(9)
    assert.deepStrictEqual(
      a.takeOf("EntriesWanted").map(({ fromIndex, to, toIndex }) => [to, fromIndex, toIndex]),
      [
        ["b", 1, 4],
        ["c", 1, 4]
      ]
    )
  })

  it("fetched entries that end in a locally intact entry fill the hole (Log Matching)", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    a.receive(found(log(1, 2, 2, 2).slice(1)))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 2, 2, 2, 2], []])
  })

  it("a node repairs the end of a long hole first, then the rest", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 4 }])
    a.receive(found(log(1, 2, 2, 2, 2).slice(3)))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 0, 0, 2, 2], [{ from: 2, to: 3 }]])
    a.tick(12)
    assert.deepInclude(a.takeOf("EntriesWanted")[0], { fromIndex: 1, toIndex: 4 })
    a.receive(found(log(1, 2, 2, 2).slice(1)))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [])
  })

  it("fetched entries that end in a conflicting entry are ignored, unless they are committed", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    const other = [command(2, 1), command(3, 1), command(4, 1)]
    a.receive(found(other))
    assert.deepStrictEqual(kinds(a), [1, 0, 0, 2, 2])
    a.receive(found([command(2, 2), command(3, 2), command(4, 3)], 2))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 2, 0, 2, 2], [{ from: 3, to: 3 }]])
    a.receive(found([command(3, 2), command(4, 3)], 3))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 3, to: 3 }], "their predecessor is not verified")
    a.receive(found([command(2, 2), command(3, 2), command(4, 3)], 3))
    assert.deepStrictEqual(
      a.raft.snapshot().corrupted,
      [{ from: 4, to: 3 }],
      "filled; what follows may be of another branch"
    )
    a.tick(12)
    assert.deepInclude(a.takeOf("EntriesWanted")[0], { fromIndex: 3, toIndex: 4 })
    a.receive(found([command(4, 2)], 3))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 4, to: 3 }])
    a.receive(found([command(3, 1), command(4, 2)], 3))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 4, to: 3 }], "not of one log with what was filled")
    a.receive(found([command(3, 2), command(4, 2)], 3))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [])
  })

  it("a lost tail is repaired only from entries that end in its known term", () => {
    const a = corrupted([1, 2, 2, 2], [{ from: 3, to: 4 }])
    a.receive(found([command(3, 2), command(4, 3)]))
    assert.deepStrictEqual(kinds(a), [1, 2, 0, 0], "another tail")
    a.receive(found([command(3, 2), command(4, 2)]))
    assert.deepStrictEqual([kinds(a), a.raft.snapshot().corrupted], [[1, 2, 2, 2], []])
  })

  it("a peer answers EntriesWanted with the last intact entries of the range, within the limits of an append", () => {
    const wanted = (a: Server, fromIndex: number, toIndex: number) => {
      const [reply] = a.receive({ _tag: "EntriesWanted", from: "b", to: "a", term: 9, fromIndex, toIndex })
      return reply?._tag === "EntriesFound" ? reply.entries.map(({ index }) => index) : undefined
    }
    const a = new Server({ log: [1, 2, 2, 2, 2], limits: { maxAppendEntries: 2 } })
    assert.deepStrictEqual(wanted(a, 1, 4), [3, 4])
    assert.deepStrictEqual(wanted(a, 5, 9), [5])
    assert.deepStrictEqual(wanted(a, 7, 9), [])
    const bytes = new Server({ log: [1, 2, 2, 2, 2], limits: { maxAppendBytes: 60 } })
    assert.deepStrictEqual(wanted(bytes, 1, 4), [3, 4], "two entries always fit")
    const holed = corrupted(
      [1, 2, 2, 2, 2],
      [
        { from: 3, to: 3 },
        { from: 5, to: 5 }
      ]
    )
    assert.deepStrictEqual(wanted(holed, 1, 5), [4])
    assert.strictEqual(holed.raft.term, 2, "EntriesWanted changes no term")
  })

  it("if no peer can help, a node reports CorruptionOnMajority once, and keeps asking", () => {
    const a = corrupted([1, 2, 2, 2], [{ from: 2, to: 2 }])
    a.tick(80)
    assert.strictEqual(a.events.filter(({ _tag }) => _tag === "CorruptionOnMajority").length, 1)
    a.take()
    a.tick(10)
    assert.isAbove(a.takeOf("EntriesWanted").length, 0)
  })
})

describe("corruption found while the node runs", () => {
  const scrub = (from: number, to: number) => ({ _tag: "CorruptionFound", from, to }) as const
  /** The runs of indexes in each write since `works`, and where it truncates. */
  const written = (a: Server, works: number) =>
    a.works.slice(works).map(({ entries, truncateFrom }) => [truncateFrom, ...entries.map(({ index }) => index)])

  it("is written again from memory, with all that follows, in one atomic step", () => {
    const a = new Server({ log: [1, 2, 2, 2, 2], limits: { maxWriteBytes: 1 } })
    const works = a.works.length
    a.step(scrub(5, 5), scrub(3, 3), scrub(4, 4))
    a.step(scrub(5, 5))
    assert.deepStrictEqual(written(a, works), [
      [3, 3, 4, 5],
      [5, 5]
    ])
  })

  it("is not rewritten if a snapshot covers it, or while a snapshot is being made", () => {
    const a = new Server({ log: [1, 2, 2, 2, 2], commit: 4, limits: { snapshotEntries: 3 } })
    assert.deepStrictEqual(a.snapshots, [4])
    const works = a.works.length
    a.step(scrub(2, 2), scrub(5, 5))
    assert.deepStrictEqual(written(a, works), [])
    a.step({ _tag: "SnapshotMade", index: 4, bytes: 1 })
    assert.deepStrictEqual(written(a, works), [[5, 5]])
    assert.deepInclude(a.works.at(-1), { compactTo: 4 })
    a.step(scrub(2, 2))
    assert.lengthOf(a.works, works + 1)
  })

  it("is rewritten only after a hole that was found at startup is repaired", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 3, to: 3 }])
    const works = a.works.length
    a.step(scrub(4, 5), scrub(2, 2))
    assert.deepStrictEqual(written(a, works), [])
    a.receive(append(2, 1, 1, log(1, 2, 2, 2, 2).slice(1)))
    assert.deepStrictEqual(
      written(a, works).filter((indexes) => indexes.length > 1),
      [[2, 2, 3, 4, 5]]
    )
  })
})

describe("corruption and snapshots", () => {
  const meta = (index: number, term: number) => ({
    index,
    term,
    configuration: normalConfiguration({ voters: ["a", "b", "c"] }),
    configurationIndex: 1,
    bytes: 1
  })
  const install = (a: Server, index: number, term: number) => {
    a.raft.step({
      _tag: "Receive",
      message: {
        _tag: "SnapshotChunk",
        from: "b",
        to: "a",
        term: 3,
        meta: meta(index, term),
        offset: 0,
        data: new Uint8Array(1),
        done: true,
        sentAt: 0
      }
    })
    let keepLog: boolean | undefined
    while (a.raft.hasWork()) {
      const output = a.raft.ready()
      keepLog = output.install?.keepLog ?? keepLog
      if (output.persist !== undefined) a.raft.step({ _tag: "Persisted", write: output.persist.write })
    }
    a.step({ _tag: "SnapshotInstalled", index })
    return keepLog
  }

  it("a snapshot that covers the hole repairs it, and the log after it stays", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    assert.isTrue(install(a, 4, 2))
    assert.deepStrictEqual([a.raft.firstIndex, kinds(a), a.raft.snapshot().corrupted], [5, [2], []])
  })

  it("a snapshot that ends inside the hole replaces the log, and the node casts no vote until it has caught up", () => {
    for (const index of [2, 3]) {
      const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
      assert.isFalse(install(a, index, 2))
      assert.deepStrictEqual([a.raft.lastIndex, a.raft.snapshot().corrupted, a.raft.recoverTo], [index, [], 5])
      a.wait(10)
      assert.deepInclude(a.receive(vote(4, 9, 3, "c"))[0], { granted: false })
      a.receive(append(5, index, 2, log(1, 2, 2, 2, 2).slice(index)))
      assert.strictEqual(a.raft.recoverTo, 0)
    }
  })

  it("after a snapshot that ends inside the hole, a later leader's shorter log ends the recovery", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    install(a, 3, 2)
    a.receive(heartbeat(3, { lastIndex: 4 }))
    a.receive(append(3, 3, 2, [command(4, 3)]))
    assert.strictEqual(a.raft.recoverTo, 0)
  })

  it("EntriesFound never spans the end of the sender's own unconfirmed hole, where two histories may meet", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 3 }])
    const entries = log(1, 2, 2, 2, 2)
    a.receive(append(2, 1, 1, entries.slice(1, 3)))
    assert.deepStrictEqual(a.raft.snapshot().corrupted, [{ from: 4, to: 3 }])
    const [reply] = a.receive({ _tag: "EntriesWanted", from: "b", to: "a", term: 2, fromIndex: 1, toIndex: 5 })
    assert.deepStrictEqual(reply?._tag === "EntriesFound" ? reply.entries.map(({ index }) => index) : [], [4, 5])
  })

  it("a snapshot that contradicts the log replaces it with its holes", () => {
    const a = corrupted([1, 2, 2, 2, 2], [{ from: 2, to: 2 }])
    assert.isFalse(install(a, 4, 3))
    assert.deepStrictEqual([a.raft.lastIndex, a.raft.snapshot().corrupted], [4, []])
  })
})
