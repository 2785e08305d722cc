/**
 * Tests how the Raft core transfers a snapshot with several chunks in flight: the send window, lost chunks, full send
 * buffers and slow disks.
 */
import { assert, describe, it } from "@effect/vitest"
import { normalConfiguration } from "../../../src/core/membership/Configurations.ts"
import type { SnapshotChunk } from "../../../src/core/Types.ts"
import { heartbeat, Server } from "./kit.ts"

/** Leader `a` sends a snapshot of 100 bytes to `c`, in chunks of 10 bytes. Three may be in flight. */
const makeLeader = () => {
  const limits = { keepEntries: 0, snapshotChunkBytes: 10, windowBytes: 30, snapshotRetryTicks: 5 }
  const a = new Server({ log: [1, 1, 1, 1], commit: 4, limits })
  a.step({ _tag: "SnapshotMade", index: 4, bytes: 100 })
  a.lead("b").refuse("c", 4, 0, 0).refuse("c", 1, 0, 0)
  /** Answers all requests for chunks. Returns the messages that were sent. */
  const read = (): ReadonlyArray<SnapshotChunk> => {
    const { wanted } = a
    a.wanted = []
    a.take()
    for (const { length, meta, offset, to } of wanted) {
      a.step({ _tag: "ChunkRead", to, index: meta.index, offset, data: new Uint8Array(length) })
    }
    return a.takeOf("SnapshotChunk")
  }
  const offsets = (): ReadonlyArray<number> => read().map(({ offset }) => offset)
  const acknowledge = (offset: number, sentAt: number): void => {
    const reply = { _tag: "SnapshotReply", from: "c", to: "a", term: 2, index: 4, installed: false } as const
    a.step({ _tag: "Receive", message: { ...reply, offset, sentAt } })
  }
  return { a, acknowledge, offsets, read }
}

describe("a leader that sends a snapshot", () => {
  it("has several chunks in flight, within the window", () => {
    const { acknowledge, offsets } = makeLeader()
    assert.deepStrictEqual(offsets(), [0, 10, 20])
    assert.deepStrictEqual(offsets(), [])
    acknowledge(20, 10)
    assert.deepStrictEqual(offsets(), [30, 40])
    acknowledge(50, 10)
    assert.deepStrictEqual(offsets(), [50, 60, 70])
  })

  it("marks the last chunk", () => {
    const { acknowledge, read } = makeLeader()
    for (let offset = 0; offset < 70; offset += 10) {
      assert.isFalse(read().some(({ done }) => done))
      acknowledge(offset + 10, 10)
    }
    assert.deepStrictEqual(
      read().map(({ done, offset }) => [offset, done]),
      [[90, true]]
    )
  })

  it("resends from a lost chunk only once, although the reply to each later chunk reports the gap", () => {
    const { a, acknowledge, offsets } = makeLeader()
    offsets()
    acknowledge(10, 10)
    offsets()
    a.wait(1)
    acknowledge(10, 10)
    assert.deepStrictEqual(offsets(), [10, 20, 30])
    acknowledge(10, 10)
    acknowledge(10, 10)
    assert.deepStrictEqual(offsets(), [])
    acknowledge(0, 11.5)
    assert.deepStrictEqual(offsets(), [0, 10, 20], "the receiver has restarted")
  })

  it("resends chunks after a timeout, but not while it is still reading them", () => {
    const { a, offsets } = makeLeader()
    a.tick(4).heartbeatReply("b", 0).heartbeatReply("c", 0).tick(4)
    assert.deepStrictEqual(offsets(), [0, 10, 20])
    a.tick(4)
    assert.deepStrictEqual(offsets(), [])
    a.tick(1)
    assert.deepStrictEqual(offsets(), [0, 10, 20])
  })

  it("backs off between resends, because the link may only be slow, but not if the connection was lost", () => {
    const { a, acknowledge, offsets } = makeLeader()
    offsets()
    const repeats = (ticks: number): number => {
      let count = 0
      for (let at = 0; at < ticks; at++) {
        a.tick().heartbeatReply("b", 0).heartbeatReply("c", 0)
        if (offsets().length > 0) count++
      }
      return count
    }
    // After 5, 15 and 35 ticks.
    assert.deepStrictEqual([repeats(36), repeats(36)], [3, 0])
    a.step({ _tag: "Unreachable", peer: "c" })
    assert.deepStrictEqual(offsets(), [0, 10, 20])
    acknowledge(10, 100)
    offsets()
    assert.strictEqual(repeats(6), 1)
  })

  it("begins again if the receiver has lost everything before a resend", () => {
    const { a, acknowledge, offsets } = makeLeader()
    offsets()
    acknowledge(30, 10)
    offsets()
    a.tick(4).heartbeatReply("b", 0).heartbeatReply("c", 0).tick(1)
    assert.deepStrictEqual(offsets(), [30, 40, 50])
    // It answers the repeated chunks, which were sent at this moment.
    acknowledge(0, 15)
    assert.deepStrictEqual(offsets(), [0, 10, 20])
  })

  it("sends no chunk twice if a resend begins while chunks are being read", () => {
    const { a, acknowledge, offsets } = makeLeader()
    offsets()
    acknowledge(30, 10)
    a.wait(1)
    acknowledge(30, 10)
    assert.deepStrictEqual(offsets(), [30, 40, 50])
  })

  it("pauses when the send buffer is full, and resumes at the peer's next response", () => {
    const { a, offsets, read } = makeLeader()
    for (const message of read().slice(1)) a.step({ _tag: "Dropped", message })
    assert.deepStrictEqual(offsets(), [])
    a.wait(1).heartbeatReply("c", 0)
    assert.deepStrictEqual(offsets(), [10, 20])
  })
})

describe("a leader whose own snapshot is corrupted", () => {
  it("makes another one, instead of reading it again and again", () => {
    const { a } = makeLeader()
    a.ack("b", 5).step({ _tag: "SnapshotMade", index: 5, bytes: 10 })
    a.wanted = []
    a.step({ _tag: "ChunkRead", to: "c", index: 4, offset: 0, data: undefined })
    assert.deepStrictEqual(
      a.wanted.map(({ meta }) => meta.index),
      [5],
      "a newer one has replaced it"
    )
    a.wanted = []
    a.step({ _tag: "ChunkRead", to: "c", index: 5, offset: 0, data: undefined })
    assert.deepStrictEqual(a.wanted, [])
    // Nothing has changed since. Another snapshot needs another entry.
    a.ack("b", 6)
    assert.strictEqual(a.snapshots.at(-1), 6)
    a.step({ _tag: "SnapshotMade", index: 6, bytes: 10 }).tick()
    assert.deepStrictEqual(
      a.wanted.map(({ meta }) => meta.index),
      [6]
    )
  })
})

describe("a node that receives a snapshot", () => {
  const configuration = normalConfiguration({ voters: ["a", "b", "c"] })
  const meta = { index: 9, term: 1, configuration, configurationIndex: 1, bytes: 30 }
  const chunk = (offset: number, term = 1): SnapshotChunk => {
    const data = new Uint8Array(10)
    return { _tag: "SnapshotChunk", from: "b", to: "a", term, meta, offset, data, done: offset === 20, sentAt: offset }
  }
  const take = (a: Server) =>
    a.takeOf("SnapshotReply").map(({ installed, offset }) => (installed ? "installed" : offset))

  it("acknowledges a chunk when its disk has taken it, and the last one after the install", () => {
    const a = new Server()
    a.receive(heartbeat(1))
    a.raft.step({ _tag: "Receive", message: chunk(0) })
    a.raft.step({ _tag: "Receive", message: chunk(10) })
    assert.lengthOf(a.raft.ready().chunks, 2)
    a.step()
    assert.deepStrictEqual(take(a), [])
    a.step({ _tag: "ChunkStored", index: 9, end: 10 })
    assert.deepStrictEqual(take(a), [10])
    a.step({ _tag: "ChunkStored", index: 9, end: 20 }, { _tag: "Receive", message: chunk(20) })
    assert.deepStrictEqual(take(a), [20])
    a.step({ _tag: "SnapshotInstalled", index: 9 })
    assert.deepStrictEqual(take(a), ["installed"])
  })

  it("restarts at offset 0 for a new leader, even while its disk still writes the old leader's chunks", () => {
    const a = new Server()
    a.step({ _tag: "Receive", message: chunk(0) })
    a.take()
    a.step({ _tag: "Receive", message: chunk(10, 2) })
    assert.deepStrictEqual(take(a), [0])
    a.step({ _tag: "ChunkStored", index: 9, end: 10 })
    assert.deepStrictEqual(take(a), [])
  })
})
