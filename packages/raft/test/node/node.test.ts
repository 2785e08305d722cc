/**
 * Tests `RaftNode` with real timers and an in-process network: requests, failover, membership and failing disks.
 * `node.add(n)` is a command that adds to a replicated sum, and returns it.
 */
import { assert, describe, expect, it } from "@effect/vitest"
import { Deferred, Effect, Exit, Fiber, Layer, Logger, Schedule, Scope } from "effect"
import * as TestClock from "effect/testing/TestClock"
import { emptyConfiguration } from "../../src/core/membership/Configurations.ts"
import type { Limits } from "../../src/core/Types.ts"
import { type DatabasePort, nodePorts } from "../../src/storage/sqlitePorts.ts"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { LogStorageFactory } from "../../src/LogStorage.ts"
import { requestedChange } from "../../src/node/AdminRequest.ts"
import type { NodeStatus } from "../../src/RaftNode.ts"
import { openInline } from "../../src/storage/openSqliteLog.ts"
import { awaitEvent, awaitLeader, startNode, type TestNode, tickInterval } from "../support/nodes.ts"
import { corruptPageIn, corruptRecordsIn, removeDirectory, temporaryDirectory } from "../support/sqliteLog.ts"

const members = { a: "a", b: "b", c: "c" }

const startThree = (transport: LocalNetwork, limits: Partial<Limits> = {}) =>
  Effect.forEach(Object.keys(members), (id) => startNode({ id, transport, members, limits }))

const others = (nodes: ReadonlyArray<TestNode>, node: TestNode): ReadonlyArray<TestNode> =>
  nodes.filter((one) => one !== node)

describe("nodes", () => {
  it.live("accept commands everywhere, and a read sees what was acknowledged before", () =>
    Effect.gen(function* () {
      const nodes = yield* startThree(new LocalNetwork())
      for (const [at, node] of nodes.entries()) assert.strictEqual(yield* node.add(10), 10 * (at + 1))
      for (const node of nodes) {
        yield* node.read()
        assert.strictEqual(node.sum.total, 30)
      }
      yield* awaitEvent(nodes[0]!, "Ready")
      const status = yield* nodes[0]!.status
      assert.isTrue(status.hasQuorum)
      assert.deepStrictEqual(status.connected, ["b", "c"])
    })
  )

  it.live("elect a new leader when the old one is partitioned, and lose nothing", () =>
    Effect.gen(function* () {
      const network = new LocalNetwork()
      const nodes = yield* startThree(network)
      const leader = yield* awaitLeader(nodes)
      yield* leader.add(1)
      network.isolated.add(leader.id)
      const [other] = others(nodes, leader)
      assert.strictEqual(yield* other!.add(1), 2)
      network.isolated.delete(leader.id)
      assert.strictEqual(yield* leader.add(1), 3)
    })
  )

  it.live("never repeat a command that may have taken effect", () =>
    Effect.gen(function* () {
      const network = new LocalNetwork()
      const nodes = yield* startThree(network, { requestTicks: 5 })
      const leader = yield* awaitLeader(nodes)
      yield* leader.add(1)
      const rest = others(nodes, leader)
      for (const { id } of rest) network.isolated.add(id)
      assert.strictEqual((yield* Effect.flip(leader.add(1))).reason._tag, "OutcomeUnknown")
      network.isolated.clear()
      assert.include([1, 2], yield* rest[0]!.add(0))
    })
  )

  it.live("refuse commands without a majority, with NotLeader", () =>
    Effect.gen(function* () {
      const network = new LocalNetwork()
      const transport = network
      const node = yield* startNode({ id: "a", transport, members, leaderWaitTimeout: 100 })
      const error = yield* Effect.flip(node.add(1))
      assert.deepInclude(error.reason, { _tag: "Refused", because: "NotLeader" })
      assert.isFalse((yield* node.status).hasQuorum)
    })
  )

  it.live("report which initial members they wait for, in their log and their status", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const warning = yield* Deferred.make<string>()
      const logger = Logger.make(({ message }) => Deferred.doneUnsafe(warning, Effect.succeed(String(message))))
      yield* startNode({ id: "b", transport, members })
      const node = yield* Effect.provide(startNode({ id: "a", transport, members }), Logger.layer([logger]))
      expect(yield* Deferred.await(warning)).toMatchSnapshot()
      expect((yield* node.status).problems.join()).toMatchSnapshot()
      const wrong = yield* startNode({ id: "c", transport, members: { a: "a", c: "c" } })
      assert.include((yield* node.status).problems.join(), 'are a, b, c, but those of node "c" are a, c')
      yield* wrong.stop
      yield* startNode({ id: "c", transport, members })
      assert.strictEqual(yield* node.add(1), 1)
      assert.isEmpty((yield* node.status).problems)
    })
  )

  it.live("a command that fails is an error for its caller only", () =>
    Effect.gen(function* () {
      const [node] = yield* startThree(new LocalNetwork())
      assert.strictEqual((yield* Effect.flip(node!.add(Number.NaN))).reason._tag, "CommandFailed")
      assert.strictEqual(yield* node!.add(1), 1)
    })
  )

  it.live("a leader that stops transfers leadership first", () =>
    Effect.gen(function* () {
      const nodes = yield* startThree(new LocalNetwork())
      const leader = yield* awaitLeader(nodes)
      yield* leader.add(1)
      yield* leader.stop
      yield* leader.stopped
      // No election timeout was needed, so the next leader is there already.
      const next = others(nodes, leader).filter(({ driver }) => driver.raft.role === "leader")
      assert.lengthOf(next, 1)
      assert.strictEqual((yield* Effect.flip(leader.add(1))).reason._tag, "Stopped")
      assert.strictEqual(yield* next[0]!.add(1), 2)
    })
  )

  it.live("transfer leadership, whichever node gets the request", () =>
    Effect.gen(function* () {
      const nodes = yield* startThree(new LocalNetwork())
      const leader = yield* awaitLeader(nodes)
      const [asked, target] = others(nodes, leader)
      assert.strictEqual(yield* asked!.transfer(target!.id), target!.id)
      assert.strictEqual(target!.driver.raft.role, "leader")
      assert.strictEqual(yield* asked!.transfer(target!.id), target!.id)
    })
  )

  it.live("switch the code version once all support it", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const start = (id: string, supports: number) =>
        startNode({ id, transport, members: { a: "a", b: "b" }, supports })
      const node = yield* start("a", 2)
      yield* start("b", 1)
      // A leader knows what the others support once they have answered.
      yield* node.add(1)
      yield* node.switchVersion(1)
      assert.strictEqual((yield* node.status).codeVersion, 1)
      for (const [version, because] of [
        [2, "VersionUnsupported"],
        [0, "VersionUnsupported"],
        [1.5, "Malformed"],
        [-1, "Malformed"]
      ] as const) {
        assert.deepInclude((yield* Effect.flip(node.switchVersion(version))).reason, { because })
      }
    })
  )

  it.live("repair corruption that they find on their disk", () =>
    Effect.gen(function* () {
      const node = yield* startNode({ id: "a", transport: new LocalNetwork(), members: { a: "a" } })
      yield* node.add(1)
      node.disk.corruptEntries(2, 3)
      assert.strictEqual(yield* node.scrub, 2)
      yield* Effect.repeat(node.scrub, { until: (corrupted) => corrupted === 0, schedule: Schedule.spaced(5) })
    })
  )

  it.live("scrub their disk once a day", () =>
    Effect.gen(function* () {
      const node = yield* startNode({ id: "a", transport: new LocalNetwork(), members: { a: "a" } })
      yield* node.add(1)
      node.disk.corruptEntries(2, 3)
      const found = yield* Effect.forkChild(awaitEvent(node, "CorruptionFound"), { startImmediately: true })
      yield* TestClock.adjust("1 day")
      yield* Fiber.join(found)
    }).pipe(Effect.provide(TestClock.layer()))
  )

  const corruptions = {
    "corrupted entries": (database: DatabasePort) => corruptRecordsIn(database, 3, 3),
    "a page of entries that SQLite cannot read": (database: DatabasePort, file: string) =>
      corruptPageIn(database, file, "batch"),
    "a page of the snapshot that SQLite cannot read": (database: DatabasePort, file: string) =>
      corruptPageIn(database, file, "chunk")
  }
  const cases = Object.entries(corruptions).flatMap(([name, corruption]) => [
    { name, corruption, isWrittenFirst: false },
    { name: `${name}, first found by a write,`, corruption, isWrittenFirst: true }
  ])
  for (const { corruption, isWrittenFirst, name } of cases)
    it.live(`repair ${name} in a SQLite file that is open`, () =>
      Effect.gen(function* () {
        const directory = yield* Effect.acquireRelease(Effect.sync(temporaryDirectory), (path) =>
          Effect.sync(() => removeDirectory(path))
        )
        const file = `${directory}/log`
        let database: DatabasePort | undefined
        const openDatabase = (path: string) => (database = nodePorts.openDatabase(path))
        const open = Effect.acquireRelease(
          Effect.sync(() => openInline({ path: file }, { ...nodePorts, openDatabase })),
          (log) => Effect.callback<void>((resume) => log.close(() => resume(Effect.void)))
        )
        const storage = Layer.succeed(LogStorageFactory, { open })
        const start = startNode({ id: "a", transport: new LocalNetwork(), members: { a: "a" }, storage })
        const scope = yield* Scope.make()
        const node = yield* Scope.provide(start, scope)
        const schedule = Schedule.spaced(5)
        if (name.includes("snapshot")) {
          yield* node.compact
          yield* Effect.repeat(node.status, { until: ({ snapshot }) => snapshot !== undefined, schedule })
        }
        for (const sum of [1, 2, 3]) assert.strictEqual(yield* node.add(1), sum)
        corruption(database!, file)
        if (isWrittenFirst) yield* Effect.andThen(node.compact, node.add(0))
        else assert.isAbove(yield* node.scrub, 0)
        yield* Effect.repeat(node.scrub, { until: (corrupted) => corrupted === 0, schedule })
        assert.strictEqual(yield* node.add(1), 4)
        yield* Scope.close(scope, Exit.void)
        const again = yield* start
        assert.strictEqual(yield* again.add(1), 5)
      })
    )

  it.live("replace a corrupted snapshot, although nothing was committed since", () =>
    Effect.gen(function* () {
      const network = new LocalNetwork()
      const scope = yield* Scope.make()
      const node = yield* Scope.provide(startNode({ id: "a", transport: network, members: { a: "a" } }), scope)
      yield* node.add(5)
      yield* node.compact
      const schedule = Schedule.spaced(5)
      yield* Effect.repeat(node.status, { until: ({ snapshot }) => snapshot !== undefined, schedule })
      node.disk.corruptSnapshot()
      assert.strictEqual(yield* node.scrub, 1)
      yield* Effect.repeat(node.scrub, { until: (corrupted) => corrupted === 0, schedule })
      yield* Scope.close(scope, Exit.void)
      const again = yield* startNode({ id: "a", transport: network, members: { a: "a" } }, node.disk)
      assert.strictEqual(yield* again.add(1), 6)
    })
  )

  it.live("need members or a cluster to join", () =>
    Effect.gen(function* () {
      const error = yield* Effect.flip(startNode({ id: "a", transport: new LocalNetwork() }))
      assert.include(error.message, "`join`")
    })
  )

  it.live("do not start unless tickInterval is positive and finite", () =>
    Effect.gen(function* () {
      for (const tickInterval of [0, -1, NaN, Infinity]) {
        const options = { id: "a", transport: new LocalNetwork(), members: { a: "a" }, tickInterval }
        const error = yield* Effect.flip(startNode(options))
        assert.include(error.message, `tickInterval cannot be ${tickInterval}`)
      }
    })
  )

  it.live("restart without `members`, which they read from their disk", () =>
    Effect.gen(function* () {
      const network = new LocalNetwork()
      const first = yield* Scope.make()
      const node = yield* Scope.provide(startNode({ id: "a", transport: network, members: { a: "a" } }), first)
      yield* node.add(5)
      yield* Scope.close(first, Exit.void)
      const again = yield* startNode({ id: "a", transport: network }, node.disk)
      assert.strictEqual(yield* again.add(1), 6)
    })
  )
})

describe("members", () => {
  const configuration = { ...emptyConfiguration, voters: ["a", "b"], learners: ["c"], addresses: { a: "1", c: "3" } }
  const join = { _tag: "Join", id: "c", address: "3", observer: false } as const
  const cases: ReadonlyArray<readonly [string, Parameters<typeof requestedChange>[1], object | undefined]> = [
    ["a learner becomes a voter", join, { voters: ["a", "b", "c"], learners: [] }],
    ["an observer stays a learner", { ...join, observer: true }, undefined],
    ["a voter is replaced", { ...join, replaces: "b" }, { voters: ["a", "c"], learners: [] }],
    ["a new node becomes a learner", { ...join, id: "d" }, { voters: ["a", "b"], learners: ["c", "d"] }],
    ["a removed member is not added again", { ...join, id: "d", wasMember: true }, undefined],
    ["a new address is announced first", { ...join, address: "4" }, { learners: ["c"], addresses: { a: "1", c: "4" } }],
    ["a voter that joins again changes nothing", { ...join, id: "a", address: "1" }, undefined],
    ["a learner is removed", { _tag: "Remove", id: "c" }, { voters: ["a", "b"], learners: [] }],
    ["an unknown node cannot be removed", { _tag: "Remove", id: "d" }, undefined]
  ]
  for (const [name, request, expected] of cases) {
    it(`requestedChange: ${name}`, () => {
      const change = requestedChange(configuration, request)
      if (expected === undefined) assert.isUndefined(change)
      else assert.deepInclude(change, expected)
    })
  }

  it.live("a node joins through one address, replaces another, and is removed", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* startThree(transport)
      yield* nodes[0]!.add(7)
      const leader = yield* awaitLeader(nodes)
      const [seed, old] = others(nodes, leader)
      const joining = yield* startNode({ id: "d", transport, join: [seed!.id], replaces: old!.id })
      const isVoter = (voters: ReadonlyArray<string>) => voters.includes("d") && !voters.includes(old!.id)
      yield* awaitEvent(joining, "ConfigurationChanged", ({ configuration }) => isVoter(configuration.voters))
      assert.strictEqual(yield* joining.add(1), 8)
      yield* awaitEvent(old!, "ConfigurationChanged", ({ removed }) => removed)
      yield* seed!.remove("d")
      yield* awaitEvent(joining, "ConfigurationChanged", ({ removed }) => removed)
      assert.strictEqual(yield* seed!.add(1), 9)
      yield* joining.stop
      yield* startNode({ id: "d", transport, join: [seed!.id] }, joining.disk)
      // Long enough to join, if it tried.
      yield* Effect.sleep(300)
      assert.notInclude((yield* seed!.status).connected, "d")
    })
  )

  it.live("a node that is not in `members` starts with `join`, and fails without it", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      yield* startThree(transport)
      const joining = yield* startNode({ id: "d", transport, members, join: ["a"] })
      yield* awaitEvent(joining, "ConfigurationChanged", ({ configuration }) => configuration.voters.includes("d"))
      assert.strictEqual(yield* joining.add(1), 1)
      assert.include((yield* Effect.flip(startNode({ id: "e", transport, members }))).message, "`members`")
    })
  )

  it.live("a node that was removed while it was down does not return by itself", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const [seed] = yield* startThree(transport)
      const joining = yield* startNode({ id: "d", transport, join: ["a"] })
      yield* awaitEvent(joining, "ConfigurationChanged", ({ configuration }) => configuration.voters.includes("d"))
      // Its log records its membership as committed only with an entry written after that commit. The second command
      // surely is one.
      yield* Effect.andThen(joining.add(1), joining.add(1))
      yield* joining.stop
      yield* seed!.remove("d")
      yield* startNode({ id: "d", transport, join: ["a"] }, joining.disk)
      // Long enough to join, if it tried.
      yield* Effect.sleep(300)
      const { configuration } = (yield* seed!.status).configuration
      assert.deepStrictEqual([configuration.voters, configuration.learners], [["a", "b", "c"], []])
    })
  )

  it.live("a node that was removed while it was unreachable fails commands with that reason", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* startThree(transport)
      const leader = yield* awaitLeader(nodes)
      const [lost, other] = others(nodes, leader)
      yield* leader.add(1)
      transport.isolated.add(lost!.id)
      yield* leader.remove(lost!.id)
      // The leader tries to inform it for a while.
      const isForgotten = ({ peers }: NodeStatus) => peers.every(({ id }) => id !== lost!.id)
      yield* Effect.repeat(leader.status, { until: isForgotten, schedule: Schedule.spaced(tickInterval) })
      yield* awaitEvent(lost!, "RoleChanged", ({ leader }) => leader === undefined)
      transport.isolated.delete(lost!.id)
      const error = yield* Effect.flip(lost!.add(1))
      assert.include(error.message, "was removed from the cluster")
      assert.strictEqual(yield* other!.add(1), 2)
    })
  )

  it.live("an observer has the state and submits commands, but holds no vote", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const [seed] = yield* startThree(transport)
      yield* seed!.add(7)
      const observer = yield* startNode({ id: "o", transport, join: ["a"], observer: true })
      assert.strictEqual(yield* observer.add(1), 8)
      yield* observer.read()
      assert.strictEqual(observer.sum.total, 8)
      const { configuration } = (yield* observer.status).configuration
      assert.deepStrictEqual([configuration.voters, configuration.learners], [["a", "b", "c"], ["o"]])
    })
  )
})

describe("failing disks", () => {
  for (const [kind, breakDisk] of [
    ["full", ({ disk }: TestNode) => disk.setMaxBytes(0)],
    ["broken", ({ disk }: TestNode) => disk.failNext("sync")],
    ["hanging", ({ disk }: TestNode) => disk.setManual(true)]
  ] as const) {
    it.live(`a leader whose disk is ${kind} is replaced`, () =>
      Effect.gen(function* () {
        const nodes = yield* startThree(new LocalNetwork())
        const leader = yield* awaitLeader(nodes)
        yield* leader.add(1)
        breakDisk(leader)
        yield* Effect.forkChild(Effect.exit(leader.add(0)))
        const rest = others(nodes, leader)
        const next = yield* awaitLeader(rest)
        assert.strictEqual(yield* next.add(1), 2)
        if (kind === "hanging") leader.disk.setManual(false)
        else
          assert.include((yield* Effect.flip(leader.stopped)).message, kind === "full" ? "disk is full" : "sync failed")
      })
    )
  }
})
