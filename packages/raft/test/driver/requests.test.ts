/**
 * Tests that `Driver` isolates faults. A malformed proposal, a throwing callback or a faulty state machine must not
 * harm the nodes or other requests. Invalid limits are refused at the start.
 */
import { assert, describe, it } from "@effect/vitest"
import { encodeNumber } from "../../src/core/membership/Configurations.ts"
import { Replica } from "../../src/core/clients/Replica.ts"
import type { Proposal, StateMachine } from "../../src/core/Types.ts"
import { BadOptions, type Driver } from "../../src/driver/Driver.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import { Cluster, command, Words } from "../support/cluster.ts"

/** Proposals that some replica could not store, send or apply. */
const malformed: ReadonlyArray<readonly [string, Partial<Record<keyof Proposal, unknown>>]> = [
  ["a session that is not a number", { session: NaN }],
  ["an infinite sequence number", { session: 1, sequence: Infinity }],
  ["a negative sequence number", { session: 1, sequence: -1 }],
  ["a fractional sequence number", { session: 1, sequence: 1.5 }],
  ["a confirmation beyond the safe integers", { session: 1, sequence: 1, resolved: 2 ** 53 }],
  ["a command without bytes", { data: undefined }],
  ["a string as command", { data: "text" }],
  ["a version of 3 bytes", { kind: "version", data: new Uint8Array(3) }],
  ["an expiry without its number", { kind: "expireSessions", data: new Uint8Array(0) }],
  ["an expiry beyond the safe integers", { kind: "expireSessions", data: new Uint8Array(8).fill(255) }],
  ["a session opened with 1 MB of data", { kind: "openSession", data: new Uint8Array(1 << 20) }],
  ["a kind that only the leader may append", { kind: "configuration", data: new Uint8Array(3) }],
  ["a kind that does not exist", { kind: "unheard" }]
]

const words = (cluster: Cluster): ReadonlyArray<string> =>
  [...cluster.machines.values()].map((machine) => machine.words.join(" "))

describe("a malformed proposal", () => {
  for (const [name, fields] of malformed) {
    it(`${name} is refused everywhere, and the cluster continues`, () => {
      const cluster = new Cluster(() => new Words())
      const proposal = { ...command("x"), ...fields } as Proposal
      const { follower, leader } = cluster
      const last = leader!.raft.lastIndex
      for (const driver of [leader!, follower]) {
        assert.deepInclude(cluster.propose(driver, proposal), { _tag: "Refused", reason: "Malformed" })
      }
      // From a peer that has not checked it.
      const { id: to, term } = leader!.raft
      leader!.receive({ _tag: "Forward", from: follower.raft.id, to, term, requestId: 99, runId: 0, proposal })
      cluster.settle()
      assert.strictEqual(leader!.raft.lastIndex, last)
      assert.propertyVal(cluster.propose(leader!, command("after")), "_tag", "Applied")
      cluster.tick(2)
      assert.deepStrictEqual([cluster.fatal, words(cluster)], [[], ["after", "after", "after"]])
    })
  }

  it("a membership change with an empty or oversized name or address is refused", () => {
    const cluster = new Cluster(() => new Words())
    const leader = cluster.leader!
    const results: Array<unknown> = []
    for (const change of [
      { voters: ["a", "b", "c"], learners: ["d".repeat(513)], addresses: {} },
      { voters: ["a", "b", "c"], learners: [""], addresses: {} },
      { voters: ["a", "b", "c"], learners: [], addresses: { a: "x".repeat(1 << 20) } }
    ]) {
      leader.changeMembership({ ...change, force: true }, (outcome) => results.push(outcome))
    }
    cluster.settle()
    const refused = { _tag: "Refused", reason: "BadConfiguration", leader: leader.raft.id }
    assert.deepStrictEqual(results, [refused, refused, refused])
  })
})

describe("limits", () => {
  const start = (limits: object, storage: object) => () => {
    const cluster = new Cluster(() => new Words())
    cluster.disks.set("a", new MemoryDisk("a", { limits: storage }))
    cluster.start("a", { raft: { id: "a", seed: 1, limits } })
  }

  it("a node whose storage cannot hold the entries or chunks of its leaders does not start", () => {
    assert.throws(start({}, { maxEntryBytes: 1000 }), BadOptions, /maxEntryBytes is 131072.*only 1000 bytes/)
    assert.throws(start({}, { maxChunkBytes: 1000 }), BadOptions, /snapshotChunkBytes is 262144.*only 1000 bytes/)
    assert.doesNotThrow(start({ maxEntryBytes: 1000 }, { maxEntryBytes: 1000 }))
  })

  it("a configuration is stored whatever its size", () => {
    const cluster = new Cluster(() => new Words())
    for (const id of ["a", "b", "c"]) {
      cluster.disks.set(id, new MemoryDisk(id, { limits: { maxEntryBytes: 1000 } }))
      cluster.start(id, { raft: { ...cluster.bootstrap(id), limits: { maxEntryBytes: 1000 } } })
    }
    const learners = ["d", "e", "f"].map((letter) => letter.repeat(500))
    const results: Array<unknown> = []
    const change = { voters: ["a", "b", "c"], learners, addresses: {}, force: true }
    cluster.elect().changeMembership(change, (outcome) => results.push(outcome))
    cluster.tick(2)
    assert.deepStrictEqual([results.length, cluster.fatal], [1, []])
    assert.propertyVal(results[0], "_tag", "Done")
  })

  it("a limit that would stop all work fails with BadOptions, which names the limit", () => {
    for (const limits of [{ maxEntryBytes: 0 }, { maxAppendEntries: 0.5 }, { electionTicks: NaN }, { maxReads: -1 }]) {
      assert.throws(start(limits, {}), BadOptions, Object.keys(limits)[0])
    }
  })

  it("options that would allow stale reads, or messages that nobody can read, are refused", () => {
    for (const [name, options] of Object.entries({
      heartbeatTicks: { limits: { heartbeatTicks: 10 } },
      leaseDriftBound: { leaseDriftBound: -0.1 },
      supports: { supports: -1 }
    })) {
      const cluster = new Cluster(() => new Words())
      assert.throws(() => cluster.start("a", { raft: { id: "a", seed: 1, ...options } }), BadOptions, name)
    }
  })

  it("a command is stored whatever its size: in fragments, in one write", () => {
    const cluster = new Cluster(() => new Words(), { maxEntryBytes: 10, maxCommandBytes: 1 << 20 })
    assert.propertyVal(cluster.propose(cluster.follower, command("x".repeat(100_000))), "_tag", "Applied")
    assert.deepInclude(cluster.propose(cluster.follower, command("x".repeat((1 << 20) + 1))), { reason: "TooLarge" })
    assert.deepStrictEqual(cluster.fatal, [])
  })
})

describe("a caller's callback", () => {
  const bug = new Error("the caller's bug")
  const fail = (): never => {
    throw bug
  }

  it("that throws harms neither the node nor other requests", () => {
    const cluster = new Cluster(() => new Words())
    const leader = cluster.leader!
    const results: Array<string> = []
    leader.propose(command("1"), fail)
    leader.read("readIndex", fail)
    leader.transfer("nobody", fail)
    leader.propose(command("2"), ({ _tag }) => results.push(_tag))
    leader.read("readIndex", (index) => results.push(`read ${index !== undefined}`))
    cluster.settle()
    assert.deepStrictEqual([results.toSorted(), cluster.fatal], [["Applied", "read true"], []])
    assert.deepStrictEqual(cluster.thrown, [bug, bug, bug])
  })

  it("that throws during a shutdown does not prevent the responses to other requests", () => {
    const cluster = new Cluster(() => new Words())
    const leader = cluster.leader!
    const results: Array<unknown> = []
    leader.propose(command("1"), fail)
    leader.propose(command("2"), (outcome) => results.push(outcome))
    leader.read("readIndex", (index) => results.push(index))
    leader.transfer(undefined, (outcome) => results.push(outcome))
    leader.end()
    assert.deepStrictEqual(results, [{ _tag: "Unknown" }, undefined, { _tag: "Unknown" }])
  })

  it("may stop the node, and no event follows", () => {
    const cluster = new Cluster(() => new Words())
    const { id } = cluster.follower.raft
    const events: Array<string> = []
    const driver = (): Driver => cluster.drivers.get(id)!
    cluster.start(id, {
      probe: { event: ({ _tag }) => events.push(`${_tag}${driver().ended ? " after the end" : ""}`) }
    })
    driver().hint({ _tag: "Campaign" })
    driver().propose(command("x"), () => driver().end())
    cluster.settle()
    assert.isTrue(driver().ended)
    assert.deepStrictEqual(events, [])
  })

  it("that throws in an observer hook (`probe`) is reported, and the node continues", () => {
    const cluster = new Cluster(() => new Words())
    const { id } = cluster.follower.raft
    const thrown: Array<unknown> = []
    const probe = { applied: fail, event: fail, ready: fail, thrown: (error: unknown) => thrown.push(error) }
    cluster.start(id, { probe })
    cluster.tick(3)
    assert.strictEqual(cluster.machines.get(id)!.words.length, 0)
    assert.propertyVal(cluster.propose(cluster.elect(), command("1")), "_tag", "Applied")
    cluster.tick(3)
    assert.deepStrictEqual(cluster.machines.get(id)!.words, ["1"])
    assert.include(thrown, bug)
  })
})

describe("a state machine", () => {
  /** Returns or throws whatever `results` has for a command. */
  class Misbehaving extends Words {
    static results: Record<string, () => unknown> = {
      nothing: () => undefined,
      length: () => 2 ** 40,
      bare: () => {
        throw Object.create(null)
      },
      symbol: () => {
        throw Symbol("no text")
      },
      surrogate: () => {
        throw new Error("\ud800")
      }
    }
    override apply(bytes: Uint8Array): Uint8Array {
      const result = Misbehaving.results[Buffer.from(bytes).toString()]
      return result === undefined ? super.apply(bytes) : (result() as Uint8Array)
    }
  }

  it("that returns or throws an invalid value fails only that command, on all nodes alike", () => {
    const cluster = new Cluster(() => new Misbehaving())
    const leader = cluster.leader!
    const opened = cluster.propose(leader, command("", { kind: "openSession" }))
    assert(opened?._tag === "Applied" && opened.applied._tag === "SessionOpened")
    const { session } = opened.applied
    for (const [at, name] of Object.keys(Misbehaving.results).entries()) {
      const outcome = cluster.propose(leader, command(name, { session, sequence: at + 1 }))
      assert(outcome?._tag === "Applied" && outcome.applied._tag === "Failed", name)
      assert.isTrue(outcome.applied.message.isWellFormed())
    }
    assert.propertyVal(cluster.propose(leader, command("fine")), "_tag", "Applied")
    cluster.tick(2)
    assert.deepStrictEqual([cluster.fatal, words(cluster)], [[], ["fine", "fine", "fine"]])
  })

  it("whose snapshot fails does not stop its node, which tries again later", () => {
    class FailingSnapshots extends Words {
      static works = false
      override snapshot(): Uint8Array | Iterable<Uint8Array> {
        if (!FailingSnapshots.works) throw new Error("no snapshot today")
        return super.snapshot()
      }
    }
    const cluster = new Cluster<StateMachine>(() => new FailingSnapshots(), { snapshotEntries: 3 })
    for (let at = 0; at < 5; at++) cluster.propose(cluster.leader!, command(`${at}`))
    assert.isAbove(cluster.thrown.length, 0)
    assert.deepStrictEqual([cluster.fatal, cluster.leader!.raft.snapshotIndex], [[], 0])
    FailingSnapshots.works = true
    cluster.tick(15)
    assert.isAbove(cluster.leader!.raft.snapshotIndex, 0)
  })

  it("can yield its snapshot in chunks, which are pulled lazily while the node keeps working", () => {
    let taken = 0
    let fails = false
    class Large extends Words {
      override snapshot(): Iterable<Uint8Array> {
        const bytes = Buffer.from(JSON.stringify(this.words))
        return (function* () {
          for (let at = 0; at < bytes.length; at++) {
            if (fails && at === 5) throw new Error("no more chunks")
            taken++
            yield bytes.subarray(at, at + 1)
          }
        })()
      }
    }
    const cluster = new Cluster(() => new Large(), { snapshotChunkBytes: 4 })
    const leader = cluster.leader!
    const { id } = leader.raft
    cluster.propose(leader, command("a long word"))
    fails = true
    leader.hint({ _tag: "Compact" })
    cluster.settle()
    assert.deepStrictEqual([leader.raft.snapshotIndex, cluster.thrown.length, cluster.fatal], [0, 1, []])
    fails = false
    cluster.tick(15)
    taken = 0
    const disk = cluster.disks.get(id)!
    disk.setManual(true)
    leader.hint({ _tag: "Compact" })
    cluster.settle()
    assert.isAtMost(taken, 4, "no more than the disk has room for")
    const result = cluster.propose(leader, command("later"))
    assert.propertyVal(result, "_tag", "Applied")
    disk.setManual(false)
    cluster.settle()
    assert.isAbove(leader.raft.snapshotIndex, 0)
    const { index, bytes } = leader.replica.snapshot()
    const restored = new Replica(new Large())
    restored.restore(index, bytes)
    assert.deepStrictEqual(restored.snapshot().bytes, bytes)
  })

  it("that yields a chunk that is not bytes fails the snapshot, but not its node", () => {
    class Wrong extends Words {
      override snapshot(): Iterable<Uint8Array> {
        return [new Uint8Array(50), JSON.parse('"text"')]
      }
    }
    const cluster = new Cluster(() => new Wrong(), { snapshotChunkBytes: 10 })
    const leader = cluster.leader!
    const disk = cluster.disks.get(leader.raft.id)!
    disk.setManual(true)
    leader.hint({ _tag: "Compact" })
    for (let at = 0; at < 10; at++) {
      cluster.settle()
      disk.sync()
    }
    assert.deepStrictEqual([cluster.thrown.length, leader.ended, leader.raft.snapshotIndex], [1, false, 0])
  })

  it("survives an expireSessions proposal with the largest safe integer", () => {
    const cluster = new Cluster(() => new Words())
    const expiry = command("", { kind: "expireSessions", data: encodeNumber(Number.MAX_SAFE_INTEGER) })
    assert.deepInclude(cluster.propose(cluster.follower, expiry), { applied: { _tag: "SessionsExpired", count: 0 } })
  })
})
