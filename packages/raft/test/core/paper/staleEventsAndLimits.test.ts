/**
 * Tests that the Raft core does not count a delayed message or disk write for a later term or a replaced log. Also
 * tests its limits in bytes. `Server` (`kit.ts`) is one node, and `works` are its disk writes.
 */
import { assert, describe, it } from "@effect/vitest"
import { normalConfiguration } from "../../../src/core/membership/Configurations.ts"
import { append, command, heartbeat, Server, vote } from "./kit.ts"

const proposal = () => ({ kind: "command", session: 0, sequence: 0, resolved: 0, data: new Uint8Array(1) }) as const

describe("a new term", () => {
  it("drops an unsent acknowledgement of the old term", () => {
    const a = new Server({ log: [1, 1] })
    a.raft.step({ _tag: "Receive", message: append(2, 2, 1, [command(3, 2)]) })
    a.step({ _tag: "Receive", message: vote(3, 3, 2, "c", true) })
    assert.strictEqual(a.raft.term, 3)
    assert.deepStrictEqual(a.takeOf("AppendReply"), [])
  })

  it("forgets how far the log matched an earlier leader's", () => {
    const a = new Server({ log: [1, 1, 1, 1] })
    a.receive(append(2, 4, 1, [command(5, 2)]))
    a.receive(heartbeat(3, { match: 4, matchTerm: 3, lastIndex: 4 }, "c"))
    assert.strictEqual(a.raft.recoverTo, 4, "no votes until it has the log of c")
  })
})

describe("a disk write that completes late", () => {
  it("does not count for the log that an installed snapshot has replaced", () => {
    const a = new Server({ log: [1, 2, 2, 2], commit: 2 })
    a.disk = "hold"
    const configuration = normalConfiguration({ voters: ["a", "b", "c"] })
    const meta = { index: 3, term: 3, configuration, configurationIndex: 1, bytes: 1 }
    const data = new Uint8Array(1)
    a.receive({ _tag: "SnapshotChunk", from: "b", to: "a", term: 3, meta, offset: 0, data, done: true, sentAt: 0 })
    a.step({ _tag: "SnapshotInstalled", index: 3 }).persistAll()
    assert.deepStrictEqual([a.raft.lastIndex, a.raft.durableIndex], [3, 3])
  })

  it("does not elect a sole voter if the write is from an earlier term", () => {
    const a = new Server({ voters: ["a"] })
    a.disk = "hold"
    a.step({ _tag: "Campaign" })
    const [first] = a.works.slice(-1)
    a.step({ _tag: "Campaign" })
    a.step({ _tag: "Persisted", write: first!.write })
    assert.deepStrictEqual([a.raft.term, a.raft.role], [3, "candidate"])
    a.persistAll()
    assert.strictEqual(a.raft.role, "leader")
  })
})

describe("a write above maxWriteBytes", () => {
  it("is split, and the acknowledgement waits for its last part", () => {
    const a = new Server({ limits: { maxWriteBytes: 100 } })
    a.receive(heartbeat(1))
    a.disk = "hold"
    a.works.length = 0
    a.receive(
      append(
        1,
        1,
        1,
        [2, 3, 4, 5, 6].map((index) => command(index, 1))
      )
    )
    assert.deepStrictEqual(
      a.works.map(({ entries }) => entries.map(({ index }) => index)),
      [[2, 3], [4, 5], [6]]
    )
    a.step({ _tag: "Persisted", write: a.works[1]!.write })
    assert.deepStrictEqual([a.raft.durableIndex, a.takeOf("AppendReply")], [5, []])
    a.persistAll()
    assert.deepInclude(a.takeOf("AppendReply")[0], { ok: true, index: 6 })
  })

  it("does not make a slow disk count as hung, as long as its parts keep completing", () => {
    const a = new Server({ voters: ["a"], limits: { maxWriteBytes: 1, diskHangTicks: 5 } }).lead()
    a.disk = "hold"
    a.works.length = 0
    for (let at = 0; at < 8; at++) a.raft.step({ _tag: "Propose", requestId: at, proposal: proposal() })
    a.step()
    assert.lengthOf(a.works, 8)
    for (const { write } of a.works) {
      a.tick(4)
      assert.isFalse(a.raft.snapshot().diskHung)
      a.step({ _tag: "Persisted", write })
    }
    a.propose().tick(6)
    assert.isTrue(a.raft.snapshot().diskHung)
  })
})

describe("limits in bytes", () => {
  it("uncommitted bytes are released under steady load, when some entry is always uncommitted", () => {
    const a = new Server({ limits: { maxUncommittedBytes: 1000 } }).leadCommitted("b")
    for (let at = 0; at < 50; at++) a.propose("x".repeat(100)).ack("b", a.raft.lastIndex - 1)
    assert.deepStrictEqual(
      a.replies.filter(({ _tag }) => _tag !== "Committed"),
      []
    )
  })

  it("committed entries are applied in batches, within maxApplyEntries and maxApplyBytes", () => {
    const portions = (limits: object): ReadonlyArray<number> => {
      const a = new Server({ log: [1, 1, 1, 1, 1, 1, 1], commit: 1, limits })
      a.raft.step({ _tag: "Receive", message: append(1, 7, 1, [], 7) })
      const sizes: Array<number> = []
      while (a.raft.hasWork()) sizes.push(a.raft.ready().committed.length)
      return sizes.filter((size) => size > 0)
    }
    assert.deepStrictEqual(portions({ maxApplyEntries: 4 }), [4, 2])
    assert.deepStrictEqual(portions({ maxApplyBytes: 100 }), [2, 2, 2])
    assert.deepStrictEqual(portions({ maxApplyBytes: 1 }), [1, 1, 1, 1, 1, 1])
  })

  it("entries for slow followers are kept within keepBytes", () => {
    const first = (keepBytes: number): number => {
      const a = new Server({ log: [1, 1, 1, 1, 1], commit: 1, limits: { keepBytes } }).lead("b")
      a.ack("b", 6).ack("c", 2).step({ _tag: "SnapshotMade", index: 6, bytes: 1 })
      return a.raft.firstIndex
    }
    assert.deepStrictEqual([first(1000), first(100), first(0)], [3, 5, 7])
  })

  it("a large state gets snapshots less often, and the leader keeps more of the log", () => {
    const a = new Server({ limits: { snapshotEntries: 2, keepEntries: 0 } }).leadCommitted("b", "c")
    a.step({ _tag: "SnapshotMade", index: 2, bytes: 2000 })
    for (let at = 0; at < 15; at++) a.propose().ack("b", a.raft.lastIndex)
    // Entries of 49 bytes: 11 of them are more than a quarter of the state.
    assert.deepStrictEqual(a.snapshots, [2, 13])
    a.step({ _tag: "SnapshotMade", index: 13, bytes: 2000 })
    assert.strictEqual(a.raft.firstIndex, 4)
  })

  it("a compaction keeps the entries after a snapshot that is being sent", () => {
    const a = new Server({ log: [1, 1, 1, 1], commit: 4, limits: { keepEntries: 3 } })
    a.step({ _tag: "SnapshotMade", index: 4, bytes: 1 })
    a.lead("b").refuse("c", 4, 0, 0).refuse("c", 1, 0, 0)
    assert.deepInclude(
      a.raft.snapshot().peers.find(({ id }) => id === "c"),
      { state: "snapshot" }
    )
    a.propose().propose().ack("b", 7).step({ _tag: "SnapshotMade", index: 7, bytes: 1 })
    assert.strictEqual(a.raft.firstIndex, 5)
  })

  it("after a peer's send buffer was full, the leader sends no appends until the peer responds", () => {
    const a = new Server().leadCommitted("b", "c")
    let sent = 0
    for (let at = 0; at < 20; at++) {
      for (const message of a.propose().takeOf("Append")) {
        if (message.to !== "b") continue
        sent++
        a.step({ _tag: "Dropped", message })
      }
    }
    assert.strictEqual(sent, 2)
    a.wait(1).heartbeatReply("b", 0)
    assert.isNotEmpty(a.takeOf("Append"))
  })
})
