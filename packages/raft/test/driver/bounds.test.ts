/** Tests `Driver`: its limits in bytes and time, the check of cluster names, its clock, and its graceful stop. */
import { assert, describe, it } from "@effect/vitest"
import { systemClock } from "../../src/driver/Clock.ts"
import { makeEntry } from "../../src/core/replication/Log.ts"
import { Replica } from "../../src/core/clients/Replica.ts"
import type { Entry } from "../../src/core/Types.ts"
import { BadOptions } from "../../src/driver/Driver.ts"
import { Cluster, command, Words } from "../support/cluster.ts"

describe("forwarded commands", () => {
  const big = command("x".repeat(600))

  it("are limited in bytes while the leader does not answer", () => {
    const cluster = new Cluster(() => new Words(), { maxUncommittedBytes: 1000, requestTicks: 5 })
    const { follower, leader } = cluster
    for (let at = 0; at < 20; at++) assert.propertyVal(cluster.propose(follower, big), "_tag", "Applied")
    cluster.cut.add(leader!.raft.id)
    assert.isUndefined(cluster.propose(follower, big))
    assert.deepInclude(cluster.propose(follower, big), { _tag: "Refused", reason: "Busy" })
    cluster.tick(5)
    assert.isUndefined(cluster.propose(follower, big), "the first one has timed out")
  })

  it("are refused immediately if the transport is full, as are reads", () => {
    const cluster = new Cluster(() => new Words())
    const { follower, leader } = cluster
    cluster.full.add(leader!.raft.id)
    assert.deepInclude(cluster.propose(follower, big), { _tag: "Refused", reason: "NotLeader" })
    const results: Array<number | undefined> = []
    follower.read("readIndex", (index) => results.push(index))
    cluster.settle()
    assert.deepStrictEqual(results, [undefined])
    cluster.full.clear()
    cluster.tick(2)
    assert.propertyVal(cluster.propose(follower, big), "_tag", "Applied")
  })
})

describe("every request", () => {
  it("ends after requestTicks, at a leader without followers, too", () => {
    const cluster = new Cluster(() => new Words(), { requestTicks: 5, electionTicks: 30 })
    const leader = cluster.leader!
    const { id } = leader.raft
    for (const other of cluster.drivers.keys()) if (other !== id) cluster.cut.add(other)
    const results: Array<unknown> = []
    leader.propose(command("x"), ({ _tag }) => results.push(_tag))
    const change = { voters: ["a", "b", "c"], learners: ["d"], addresses: {}, force: true }
    leader.changeMembership(change, ({ _tag }) => results.push(_tag))
    leader.read("readIndex", (index) => results.push(index))
    cluster.tick(4)
    assert.deepStrictEqual(results, [])
    cluster.tick(2)
    assert.sameMembers(results, ["Unknown", "Unknown", undefined])
    assert.strictEqual(leader.raft.role, "leader")
  })

  it("can be retried in its session, and the leader appends no duplicate while it is uncommitted", () => {
    const cluster = new Cluster(() => new Words(), { requestTicks: 5, electionTicks: 30 })
    const leader = cluster.leader!
    const opened = cluster.propose(leader, command("", { kind: "openSession" }))
    assert(opened?._tag === "Applied" && opened.applied._tag === "SessionOpened")
    const { session } = opened.applied
    const last = leader.raft.lastIndex
    for (const other of cluster.drivers.keys()) if (other !== leader.raft.id) cluster.cut.add(other)
    const results: Array<unknown> = []
    for (let at = 0; at < 3; at++) {
      leader.propose(command("once", { session, sequence: 1 }), ({ _tag }) => results.push(_tag))
      cluster.tick(4)
    }
    assert.strictEqual(leader.raft.lastIndex, last + 1)
    cluster.cut.clear()
    cluster.tick(2)
    assert.deepStrictEqual(results, ["Unknown", "Unknown", "Applied"])
    const outcome = cluster.propose(leader, command("once", { session, sequence: 1 }))
    assert.deepInclude(outcome, { index: last + 2 })
    assert.deepNestedInclude(outcome, { "applied.repeated": true })
  })

  it("can be cancelled: before the driver processes it, it has no effect; later only its response is dropped", () => {
    const cluster = new Cluster(() => new Words())
    const leader = cluster.leader!
    const results: Array<unknown> = []
    const record = (outcome: unknown): void => void results.push(outcome)
    const before = leader.propose(command("before"), record)
    leader.propose(command("kept"), () => {})
    before()
    cluster.settle()
    cluster.cut.add(leader.raft.id)
    const later = leader.propose(command("later"), record)
    cluster.settle()
    later()
    cluster.cut.clear()
    cluster.tick(5)
    later()
    assert.deepStrictEqual([results, cluster.machines.get(leader.raft.id)!.words], [[], ["kept", "later"]])
  })
})

describe("stored results of sessions", () => {
  const make = () => {
    const result = new Uint8Array(200)
    const machine = { apply: () => result, snapshot: () => result, restore: () => {} }
    const replica = new Replica(machine, { limits: { maxSessionBytes: 1000 } })
    const entry = (kind: Entry["kind"], session = 0, sequence = 0, resolved = 0) =>
      replica.apply({ ...makeEntry(replica.applied + 1, 1, kind), session, sequence, resolved })._tag
    return { replica, entry }
  }

  it("are limited in bytes for one session, until it confirms them", () => {
    const { entry } = make()
    entry("openSession")
    const tags = [1, 2, 3, 4, 5, 6].map((sequence) => entry("command", 1, sequence))
    assert.deepStrictEqual(tags, ["Result", "Result", "Result", "Result", "Result", "TooManyOutstanding"])
    assert.strictEqual(entry("command", 1, 6, 6), "Result")
  })

  it("are limited in total: the least recently used session is evicted, also on a restored replica", () => {
    const { entry, replica } = make()
    for (let session = 1; session <= 4; session++) entry("openSession")
    for (const session of [2, 1, 3, 4]) entry("command", session, 1)
    const other = make()
    const { bytes, index } = replica.snapshot()
    other.replica.restore(index, bytes)
    for (const { entry: run, replica: one } of [{ entry, replica }, other]) {
      assert.strictEqual(one.sessions, 4)
      assert.strictEqual(run("command", 4, 2), "Result")
      assert.deepStrictEqual([run("command", 2, 2), run("command", 1, 1)], ["SessionUnknown", "Result"])
    }
  })
})

describe("the name of a cluster", () => {
  const make = () => new Cluster(() => new Words(), {}, { cluster: "orders" })

  it("is in every message, and messages of other clusters are ignored", () => {
    const cluster = make()
    const leader = cluster.leader!
    const { id: to, term } = leader.raft
    assert.isTrue(cluster.sent.every((message) => message.cluster === "orders"))
    const message = { _tag: "HeartbeatReply", from: cluster.follower.raft.id, to, term: term + 9 } as const
    const rest = { round: 0, sentAt: 0, supports: 0, recovering: false }
    for (const other of [{}, { cluster: "invoices" }]) leader.receive({ ...message, ...rest, ...other })
    cluster.settle()
    assert.strictEqual(leader.raft.term, term)
    leader.receive({ ...message, ...rest, cluster: "orders" })
    cluster.settle()
    assert.strictEqual(leader.raft.term, term + 9)
  })

  it("is on the disk: a node of another cluster does not start on it", () => {
    const cluster = make()
    const change = { voters: ["a", "b"], learners: ["c"], addresses: {}, force: false }
    cluster.leader!.changeMembership(change, () => {})
    cluster.tick(5)
    const start = (name?: string) => () =>
      cluster.start("b", { raft: { id: "b", seed: 1, ...(name === undefined ? {} : { cluster: name }) } })
    assert.throws(start("invoices"), BadOptions, /belongs to cluster "orders", not to "invoices"/)
    start()()
    assert.strictEqual(cluster.drivers.get("b")!.raft.configuration.configuration.cluster, "orders")
    start("orders")()
  })
})

describe("the clock of a real node", () => {
  it("counts the time while the machine is suspended, and never goes back", () => {
    const time = { monotonic: 1000, wall: 5_000_000 }
    const clock = systemClock(100, { monotonic: () => time.monotonic, wall: () => time.wall })
    const pass = (monotonic: number, wall: number): number => {
      const before = clock.ticks()
      time.monotonic += monotonic
      time.wall += wall
      return clock.ticks() - before
    }
    assert.strictEqual(pass(500, 500), 5)
    assert.strictEqual(pass(0, 30_000), 300, "suspended")
    assert.strictEqual(pass(200, 203), 2, "the two clocks are not read at the same instant")
    assert.strictEqual(pass(100, -60_000), 1, "the wall clock was set back")
    assert.strictEqual(pass(0, 30_000), 300, "suspended again")
    assert.isAtLeast(systemClock(1).ticks(), 0)
  })

  it("keeps a leader that was suspended from reading with its old lease", () => {
    const time = { monotonic: 0, wall: 0 }
    const clock = systemClock(1, { monotonic: () => time.monotonic, wall: () => time.wall })
    const cluster = new Cluster(() => new Words(), {}, { leaseDriftBound: 0.1 })
    const { id } = cluster.leader!.raft
    const now = cluster.drivers.get(id)!.raft.contactAt
    assert.isAtLeast(now, 0)
    cluster.start(id, { clock, raft: { id, seed: 3, leaseDriftBound: 0.1 } })
    const driver = cluster.drivers.get(id)!
    const pass = (): void => {
      time.monotonic++
      time.wall++
      cluster.tick()
    }
    for (let ticks = 0; driver.raft.role !== "leader" && ticks < 100; ticks++) {
      pass()
      if (ticks === 30) cluster.leader!.transfer(id, () => {})
    }
    pass()
    assert.isTrue(driver.raft.hasLease)
    time.wall += 60_000
    for (const other of cluster.drivers.keys()) if (other !== id) cluster.cut.add(other)
    const results: Array<number | undefined> = []
    driver.read("lease", (index) => results.push(index))
    cluster.settle()
    assert.deepStrictEqual(results, [])
  })

  it("makes a follower respect its leader's lease, although the wall clock jumps forward", () => {
    const time = { now: 0, forward: 0 }
    const raft = { leaseDriftBound: 0.1 }
    const cluster = new Cluster(() => new Words(), {}, raft)
    const { id } = cluster.leader!.raft
    const sources = { monotonic: () => time.now, wall: () => time.now + time.forward }
    const pass = (): void => {
      time.now++
      cluster.tick()
    }
    for (const other of cluster.drivers.keys()) {
      if (other === id) continue
      cluster.start(other, { clock: systemClock(1, sources), raft: { id: other, seed: other.charCodeAt(0), ...raft } })
    }
    for (let ticks = 0; ticks < 30; ticks++) pass()
    const old = cluster.drivers.get(id)!.raft
    assert.isTrue(old.hasLease)
    cluster.cut.add(id)
    time.forward += 60_000
    const others = [...cluster.drivers.values()].filter((driver) => driver.raft !== old)
    for (let ticks = 0; others.every(({ raft }) => raft.role !== "leader") && ticks < 100; ticks++) pass()
    assert.isTrue(others.some(({ raft }) => raft.role === "leader"))
    assert.isFalse(old.hasLease, "two nodes may answer reads")
  })
})

describe("a graceful stop", () => {
  it("transfers leadership first: the next leader needs no election timeout", () => {
    const cluster = new Cluster(() => new Words())
    const old = cluster.leader!
    let stopped = false
    old.stop(() => (stopped = true))
    cluster.tick(2)
    assert.deepStrictEqual([stopped, old.ended], [true, true])
    assert.isDefined(cluster.leader)
  })
})
