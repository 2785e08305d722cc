/**
 * The driver's own guarantees, each on one node: when it reports disk writes and the time to its core. A cycle is one
 * pass of the driver over its pending inputs and outputs.
 */
import { assert, describe, it } from "@effect/vitest"
import type { Configuration, Limits, Message } from "../../src/core/Types.ts"
import { Driver } from "../../src/driver/Driver.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"

const bootstrap: Configuration = {
  voters: ["a", "b", "c"],
  outgoing: [],
  learners: [],
  learnersNext: [],
  addresses: {}
}

type Sent<T extends Message["_tag"]> = Extract<Message, { readonly _tag: T }>

/** Node `a` of three or one. The test decides when cycles run and when the disk answers. */
const makeNode = (voters = ["a", "b", "c"], limits: Partial<Limits> = {}, ticksPerCommand = 0, startedAt = 0) => {
  const disk = new MemoryDisk("a", { sync: "manual" })
  const cycles: Array<() => void> = []
  const fatal: Array<unknown> = []
  /** Writes that the disk had when the messages of a cycle were flushed. */
  const flushed: Array<number> = []
  let sent: Array<Message> = []
  let applied = 0
  let now = startedAt
  const driver = new Driver(
    {
      raft: { id: "a", seed: 7, bootstrap: { ...bootstrap, voters }, leaseDriftBound: 0.1, limits },
      machine: {
        apply: (bytes) => {
          now += ticksPerCommand
          return bytes
        },
        snapshot: () => new Uint8Array(0),
        restore: () => {}
      },
      net: { send: (message) => void sent.push(message), flush: () => flushed.push(disk.pending) },
      storage: disk.open(),
      clock: { ticks: () => now },
      defer: (cycle) => cycles.push(cycle),
      probe: { fatal: (error) => fatal.push(error), applied: () => applied++ }
    },
    undefined
  )
  const settle = (): void => {
    for (let cycle = cycles.shift(); cycle !== undefined; cycle = cycles.shift()) cycle()
  }
  const node = {
    disk,
    driver,
    fatal,
    flushed,
    settle,
    /** Runs one cycle. Returns the number of entries applied in it, and whether another cycle is due. */
    cycle: () => {
      const before = applied
      cycles.shift()?.()
      return { applied: applied - before, more: cycles.length > 0 }
    },
    wait: (ticks: number): void => void (now += ticks),
    tick: (count: number): void => {
      for (let i = 0; i < count; i++) {
        now++
        driver.tick()
        settle()
      }
    },
    sync: (): void => {
      disk.sync()
      settle()
    },
    receive: (message: Message): void => {
      driver.receive(message)
      settle()
    },
    takeOf: <T extends Message["_tag"]>(tag: T): ReadonlyArray<Sent<T>> => {
      const taken = sent.filter((message): message is Sent<T> => message._tag === tag)
      sent = []
      return taken
    }
  }
  return node
}

/** A candidate in term 2: b has granted the pre-vote, and term and vote are being written to the disk. */
const makeCandidate = () => {
  const node = makeNode()
  node.tick(1)
  node.sync()
  node.tick(30)
  node.takeOf("Vote")
  node.receive({ _tag: "PreVoteReply", from: "b", to: "a", term: 2, granted: true })
  return node
}

describe("driver", () => {
  it("reports a write as durable only after the disk has confirmed it", () => {
    const node = makeCandidate()
    assert.strictEqual(node.driver.raft.term, 2)
    assert.deepStrictEqual(node.takeOf("Vote"), [])
    node.sync()
    assert.deepStrictEqual(
      node.takeOf("Vote").map(({ term, to }) => ({ term, to })),
      [
        { term: 2, to: "b" },
        { term: 2, to: "c" }
      ]
    )
  })

  it("stops after a failed sync and sends nothing that waited for it", () => {
    const node = makeCandidate()
    node.disk.failNext("sync")
    node.sync()
    assert.deepStrictEqual(node.takeOf("Vote"), [])
    assert.lengthOf(node.fatal, 1)
    assert.propertyVal(node.fatal[0], "_tag", "DiskFailed")
  })

  it("flushes its messages before it uses the disk, so that the nodes' disks work in parallel", () => {
    const node = makeCandidate()
    node.sync()
    node.flushed.length = 0
    node.receive({ _tag: "VoteReply", from: "b", to: "a", term: 2, granted: true })
    assert.isNotEmpty(node.takeOf("Append"))
    assert.deepStrictEqual([node.flushed, node.disk.pending], [[0], 1])
  })

  it("processes waiting messages before its timers, so a paused follower does not campaign", () => {
    const node = makeNode()
    node.tick(1)
    node.sync()
    node.wait(100)
    const heard = { commit: 1, match: 1, matchTerm: 1, lastIndex: 1, round: 0, sentAt: 0 }
    node.driver.receive({ _tag: "Heartbeat", from: "b", to: "a", term: 1, ...heard })
    node.driver.tick()
    node.settle()
    assert.deepStrictEqual([node.driver.raft.leader, node.takeOf("PreVote")], ["b", []])
  })

  it("grants no vote for an election timeout after it has read its disk, however long that took", () => {
    const node = makeNode(undefined, {}, 0, 100)
    node.tick(1)
    node.sync()
    node.receive({ _tag: "PreVote", from: "b", to: "a", term: 2, lastIndex: 1, lastTerm: 1 })
    assert.deepInclude(node.takeOf("PreVoteReply")[0], { granted: false })
  })

  /** A sole voter with 50 durable commands to apply. */
  const makeBusy = (ticksPerCommand: number) => {
    const node = makeNode(["a"], { maxApplyEntries: 1 }, ticksPerCommand)
    for (let at = 0; at < 40; at++) {
      node.tick(1)
      node.sync()
    }
    assert.strictEqual(node.driver.raft.role, "leader")
    const data = new Uint8Array(1)
    const proposal = { kind: "command", session: 0, sequence: 0, resolved: 0, data } as const
    for (let at = 0; at < 50; at++) node.driver.propose(proposal, () => {})
    node.settle()
    node.disk.sync()
    return node
  }

  it("ends its cycle after some work, so that the rest of the process can run", () => {
    const node = makeBusy(0)
    const first = node.cycle()
    assert.isTrue(first.more)
    assert.isAtMost(first.applied, 8)
    node.settle()
    assert.strictEqual(node.driver.raft.applied, node.driver.raft.lastIndex)
  })

  it("ends its cycle early if the commands are slow", () => {
    assert.isAtMost(makeBusy(0.06).cycle().applied, 2)
  })

  it("reads the clock at the start of a cycle, so a paused process wakes up without its lease", () => {
    const node = makeCandidate()
    node.sync()
    node.receive({ _tag: "VoteReply", from: "b", to: "a", term: 2, granted: true })
    node.sync()
    const [first] = node.takeOf("Append")
    assert.isDefined(first)
    node.receive({
      _tag: "AppendReply",
      from: "b",
      to: "a",
      term: 2,
      ok: true,
      index: 2,
      hintIndex: 0,
      hintTerm: 0,
      corrupted: false,
      wantsSnapshot: false,
      sentAt: first.sentAt,
      supports: 0,
      recovering: false
    })
    const results: Array<number | undefined> = []
    node.driver.read("lease", (index) => results.push(index))
    node.settle()
    assert.deepStrictEqual(results, [2])
    node.wait(100)
    node.driver.read("lease", (index) => results.push(index))
    node.settle()
    assert.deepStrictEqual(results, [2])
    assert.isNotEmpty(node.takeOf("Heartbeat"))
  })
})
