/**
 * Each Raft log records the identity of its cluster. So a node with a wrong or lost disk can't destroy data, and nodes
 * recognize each other at new addresses. Also tests `RaftBackend.recover` after the loss of a majority.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Exit, Schedule, Scope } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import { until } from "@weft/domain/test/until"
import * as RaftBackend from "../../src/RaftBackend.ts"
import { Replica } from "../../src/internal/raft/Replica.ts"
import { client, contents, memoryDirectory, value } from "../file/support.ts"
import { freePort } from "../services/kit.ts"

type Options = Partial<RaftBackend.Options>

const ids = ["a", "b", "c"]
const start = Effect.fnUntraced(function* (options: RaftBackend.Options) {
  const scope = yield* Scope.fork(yield* Effect.scope)
  const stop = Scope.close(scope, Exit.void)
  const context = yield* Effect.onError(Scope.provide(RaftBackend.make(options), scope), () => stop)
  const backend = Context.get(context, Backend)
  const { node } = Context.get(context, Replica)
  const version = Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version)
  const set = (text: string) => {
    const request = client(backend).request([{ _tag: "Set", key: "k", value: value(text) }])
    const commit = Effect.flatMap(version, (base) => backend.commit([{ ...request, base }]))
    return Effect.retry(commit, Schedule.recurs(20))
  }
  const epoch = Effect.map(version, Version.epochOf)
  return { node, stop, set, epoch, get: Effect.map(contents(backend), ({ k }) => k) }
})
type Node = Effect.Success<ReturnType<typeof start>>

/** The disks and the network of three nodes. `given` replaces some of their options. */
const makeTestCluster = Effect.fnUntraced(function* (given: (id: string) => Options = () => ({})) {
  const directory = yield* memoryDirectory
  const transport = new LocalNetwork()
  const log = (id: string) => path.join(directory, `${id}.raft`)
  const optionsOf = (id: string, more: Options = {}): RaftBackend.Options => {
    const own = { ...given(id), ...more }
    const members = own.join === undefined && { members: { a: "a", b: "b", c: "c" } }
    return { tickInterval: 25, id, path: log(id), ...members, ...(own.tcp === undefined && { transport }), ...own }
  }
  const startAll = (some = ids, more?: Options) =>
    Effect.forEach(some, (id) => start(optionsOf(id, more)), { concurrency: "unbounded" })
  const lose = (...lost: ReadonlyArray<string>) => {
    for (const file of fs.readdirSync(directory)) if (lost.includes(file[0]!)) fs.rmSync(path.join(directory, file))
  }
  /**
   * Starts all nodes, writes `text`, and stops them once each has it and knows that the others have a log. Returns the
   * cluster's identity.
   */
  const fill = (text: string) =>
    Effect.gen(function* () {
      const nodes = yield* startAll()
      for (const { node } of nodes) yield* untilComplete(node)
      yield* nodes[0]!.set(text)
      for (const { get } of nodes) yield* get
      return (yield* nodes[0]!.node.status).identity
    }).pipe(Effect.scoped)
  const refusal = (id: string, more?: Options) => Effect.map(Effect.flip(start(optionsOf(id, more))), String)
  return { fill, log, lose, optionsOf, refusal, startAll }
})

/** Waits until the node knows of three voters, which have all had the log. */
const untilComplete = (node: Node["node"]) =>
  until(node.status, ({ commit, configuration: { configuration, index } }) => {
    const { lineage, outgoing, voters } = configuration
    return voters.length === 3 && outgoing.length === 0 && lineage?.absent?.length === 0 && index <= commit
  })

describe("a node with a foreign log", () => {
  it.live("is refused if the log is from another cluster, and both clusters keep their data", () =>
    Effect.gen(function* () {
      const [staging, production] = yield* Effect.all([makeTestCluster(), makeTestCluster()])
      const identities = yield* Effect.all([staging.fill("staging"), production.fill("production")], { concurrency: 2 })
      assert.notStrictEqual(identities[0], identities[1])
      const [a] = yield* production.startAll(["a", "b"])
      const refusal = yield* production.refusal("c", { path: staging.log("c") })
      assert.include(refusal, `its log belongs to cluster ${identities[0]}`)
      assert.include(refusal, "move this node's log away")
      assert.match((yield* a!.node.status).problems.join(), /node "c" at c has a log of cluster/)
      assert.strictEqual(yield* a!.get, "production")
      const [c] = yield* staging.startAll(["c", "b"])
      assert.strictEqual(yield* c!.get, "staging")
    }).pipe(Effect.scoped)
  )

  it.live("is refused if the log is from its time as a single node, and keeps its data", () =>
    Effect.gen(function* () {
      const { refusal, startAll } = yield* makeTestCluster()
      const alone = startAll(["c"], { members: { c: "c" } })
      yield* Effect.scoped(Effect.flatMap(alone, ([c]) => c!.set("alone")))
      const [a, b] = yield* startAll(["a", "b"], { founding: "majority" })
      assert.include(yield* refusal("c"), "which ran alone")
      assert.include(yield* refusal("c", { join: ["a"] }), "its log belongs to cluster")
      assert.isUndefined(yield* a!.get)
      // Otherwise their next request would stop node "c".
      yield* Effect.all([a!.stop, b!.stop])
      assert.strictEqual(yield* Effect.flatMap(alone, ([c]) => c!.get), "alone")
    }).pipe(Effect.scoped)
  )
})

describe("a lost disk", () => {
  it.live("is refilled by the other nodes, and its node votes only then", () =>
    Effect.gen(function* () {
      const { fill, lose, refusal, startAll } = yield* makeTestCluster()
      const identity = yield* fill("kept")
      lose("c")
      // The empty node may have acknowledged a commit that only the third one has now.
      const briefly = { leaderWaitTimeout: 1000, openTimeout: 1 }
      const refusals = yield* Effect.all([refusal("a", briefly), refusal("c", briefly)], { concurrency: 2 })
      for (const text of refusals) assert.include(text, "no leader")
      const [a, , c] = yield* startAll()
      yield* until(
        Effect.sync(() => c!.node.driver.raft.recoverTo),
        (index) => index === 0
      )
      yield* a!.stop
      assert.strictEqual(yield* c!.get, "kept")
      assert.strictEqual((yield* c!.node.status).identity, identity)
    }).pipe(Effect.scoped)
  )

  it.live.each(["members", "join", "listen"] as const)("is refilled even on the only founding node, with %s", (how) =>
    Effect.gen(function* () {
      const at = yield* addresses
      const { fill, lose, optionsOf, startAll } = yield* makeTestCluster((id) =>
        id === "a" ? { members: { a: at.a }, tcp: {} } : { join: [at.a], tcp: { listen: at[id as "b"] } }
      )
      yield* fill("kept")
      lose("a")
      yield* startAll(["b", "c"])
      const { members: _, ...options } = optionsOf("a", { tcp: { listen: at.a }, founderWaitTimeout: 120_000 })
      const a = yield* start({
        ...options,
        ...{ members: { members: { a: at.a } }, join: { join: [at.b] }, listen: {} }[how]
      })
      assert.strictEqual(yield* a.get, "kept")
    }).pipe(Effect.scoped)
  )
})

describe("a lost majority", () => {
  it.live("does not start an empty store while the surviving node is down", () =>
    Effect.gen(function* () {
      const { fill, lose, refusal } = yield* makeTestCluster()
      yield* fill("kept")
      lose("b", "c")
      const briefly = { leaderWaitTimeout: 1500, openTimeout: 1 }
      const refusals = yield* Effect.all([refusal("b", briefly), refusal("c", briefly)], { concurrency: 2 })
      for (const text of refusals) assert.include(text, 'It is waiting for node "a" at a (is not responding)')
    }).pipe(Effect.scoped)
  )

  it.live("makes opening fail with advice to recover, once the empty nodes meet the survivor", () =>
    Effect.gen(function* () {
      const { fill, lose, optionsOf } = yield* makeTestCluster()
      yield* fill("kept")
      lose("b", "c")
      const starts = ["b", "c", "a"].map((id) => start(optionsOf(id)))
      const first = yield* Effect.flip(Effect.raceAllFirst(starts))
      assert.match(first.message, /has lost its majority.*weft member recover/)
    }).pipe(Effect.scoped)
  )

  it.live("is recovered in a new epoch, also after the empty nodes have founded a new cluster", () =>
    Effect.gen(function* () {
      const { fill, lose, optionsOf, refusal, startAll } = yield* makeTestCluster()
      const before = yield* fill("kept")
      lose("b", "c")
      yield* Effect.gen(function* () {
        const [b] = yield* startAll(["b", "c"], { founding: "majority" })
        yield* b!.set("other")
        assert.match(yield* refusal("a"), /No log was changed.*weft member recover/)
      }).pipe(Effect.scoped)
      lose("b", "c")

      assert.strictEqual((yield* RaftBackend.recover(optionsOf("a"), { dryRun: true })).identity, before)
      const report = yield* RaftBackend.recover(optionsOf("a"))
      assert.deepInclude(report, { epoch: 1, lost: ["b", "c"] })
      assert.notStrictEqual(report.identity, before)
      const [a] = yield* startAll(["a"])
      assert.deepStrictEqual([yield* a!.epoch, yield* a!.get], [1, "kept"])
      const [b, c] = yield* startAll(["b", "c"])
      for (const { node } of [b!, c!]) assert.include((yield* node.status).configuration.configuration.voters, node.id)
      for (const { node } of [b!, c!]) yield* untilComplete(node)
      yield* a!.stop
      yield* b!.set("new")
      assert.deepStrictEqual([yield* c!.epoch, yield* c!.get], [1, "new"])
    }).pipe(Effect.scoped)
  )

  it.live("after a recovery, a node with an older log can neither start nor be recovered", () =>
    Effect.gen(function* () {
      const { fill, optionsOf, refusal, startAll } = yield* makeTestCluster()
      yield* fill("kept")
      yield* RaftBackend.recover(optionsOf("a"))
      yield* startAll(["a"])
      assert.include(yield* refusal("b"), "which was recovered as")
      assert.include((yield* Effect.flip(RaftBackend.recover(optionsOf("c")))).message, "which was recovered as")
    }).pipe(Effect.scoped)
  )

  it.live("recovery refuses a cluster that works, a running node and a missing log", () =>
    Effect.gen(function* () {
      const { fill, optionsOf, startAll } = yield* makeTestCluster()
      const refusal = (id: string) => Effect.map(Effect.flip(RaftBackend.recover(optionsOf(id))), String)
      assert.include(yield* refusal("c"), "has no log")
      const identity = yield* fill("kept")
      yield* startAll(["a", "b"])
      assert.include(yield* refusal("c"), "has not lost its majority")
      assert.include(yield* refusal("a"), "a.raft")
      const [c] = yield* startAll(["c"])
      assert.deepStrictEqual([yield* c!.epoch, (yield* c!.node.status).identity], [0, identity])
    }).pipe(Effect.scoped)
  )
})

const address = Effect.map(Effect.promise(freePort), (port) => `127.0.0.1:${port}`)
const addresses = Effect.all({ a: address, b: address, c: address })

it.live.each(["members", "join"] as const)("nodes reconnect after all addresses change, with the option %s", (how) =>
  Effect.gen(function* () {
    const [before, after] = yield* Effect.all([addresses, addresses])
    const { fill, optionsOf } = yield* makeTestCluster(() => ({ members: before, tcp: {} }))
    yield* fill("kept")
    const moved = ([id, listen]: [string, string]) => {
      const { members: _, ...options } = optionsOf(id, { tcp: { listen } })
      // One address is enough, also for the node that has it.
      return start({ ...options, ...(how === "members" ? { members: after } : { join: [after.a] }) })
    }
    for (const { get, node } of yield* Effect.forEach(Object.entries(after), moved, { concurrency: 3 })) {
      assert.strictEqual(yield* get, "kept")
      const stored = Effect.map(node.status, ({ configuration }) => configuration.configuration.addresses)
      yield* until(stored, (book) => JSON.stringify(book) === JSON.stringify(after))
    }
  }).pipe(Effect.scoped)
)
