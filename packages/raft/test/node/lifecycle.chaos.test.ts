/**
 * The lifecycle of a cluster, modelled on the tests of PySyncObj: nodes on TCP with logs on disk stop, restart, join
 * and are upgraded.
 *
 * The short form uses states of some megabytes, `WEFT_SCALE=full` 50 MB and commands of 20 MB.
 */
import { existsSync, mkdtempSync, rmSync } from "node:fs"
import { networkInterfaces, tmpdir } from "node:os"
import { join } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Schedule, Schema } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { layer, MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as Objects from "../../src/Objects.ts"
import type * as RaftNode from "../../src/RaftNode.ts"
import * as Replicated from "../../src/Replicated.ts"
import * as SqliteLogStorage from "../../src/SqliteLogStorage.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"
import { awaitEvent } from "../support/nodes.ts"
import { ids, restartable, startNode } from "../support/objects.ts"
import { isFullScale } from "../support/scale.ts"

const scale = isFullScale ? 10 : 1
const objects = { counter: Objects.counter, blobs: Objects.list(Schema.Uint8Array) }

const blob = (byte: number, megabytes: number) => new Uint8Array(scale * megabytes * 1e6).fill(byte)
/** 5 MB, or 50 MB with `WEFT_SCALE=full`. */
const blobs = [blob(1, 2), blob(2, 1), blob(3, 1), blob(4, 1)]
const lengths = (blobs: ReadonlyArray<Uint8Array>) => blobs.map((blob) => [blob.length, blob[0], blob.at(-1)])

/** Addresses and files for nodes, which can be started again and again. */
const makeNodes = Effect.fnUntraced(function* (names: ReadonlyArray<string>, host = "127.0.0.1") {
  const folder = yield* Effect.acquireRelease(
    Effect.sync(() => mkdtempSync(join(existsSync("/dev/shm") ? "/dev/shm" : tmpdir(), "weft-life-"))),
    (folder) => Effect.sync(() => rmSync(folder, { recursive: true, force: true }))
  )
  const free = Effect.map(TcpTransport.make({ listen: `${host}:0` }), ({ address }) => address)
  const addresses = yield* Effect.scoped(Effect.forEach(names, (name) => Effect.map(free, (at) => [name, at] as const)))
  const members = Object.fromEntries(addresses)
  const start = Effect.fnUntraced(function* (
    id: string,
    purpose: Pick<RaftNode.Options, "join" | "members" | "limits">
  ) {
    const transport = yield* TcpTransport.make({ listen: members[id]! })
    const storage = SqliteLogStorage.layer({ path: join(folder, id) })
    return yield* Replicated.make({ id, transport, storage, objects, ...purpose })
  })
  return { members, start }
})

const isVoter = (node: RaftNode.RaftNode, id: string) =>
  awaitEvent(node, "ConfigurationChanged", ({ configuration }) => configuration.voters.includes(id))

describe("clusters on disk", () => {
  it.live("restart as a whole with their state and a member that has joined", () =>
    Effect.gen(function* () {
      const { members, start } = yield* makeNodes(["a", "b", "c"])
      const [a, b] = [members["a"]!, members["b"]!]
      const startAll = Effect.gen(function* () {
        const first = yield* Effect.forEach(["a", "b"], (id) => start(id, { members: { a, b } }))
        return [...first, yield* start("c", { join: [b] })] as const
      })
      yield* Effect.scoped(
        Effect.gen(function* () {
          const nodes = yield* startAll
          yield* nodes[0]!.objects.counter.add(150)
          yield* nodes[0]!.node.compact
          assert.strictEqual(yield* nodes[1]!.objects.counter.add(200), 350)
          yield* isVoter(nodes[2]!.node, "c")
          assert.strictEqual(yield* nodes[2]!.objects.counter.add(250), 600)
        })
      )
      const nodes = yield* startAll
      for (const { objects } of nodes) yield* objects.counter.add(100)
      for (const { node, objects } of nodes) {
        assert.strictEqual(yield* objects.counter.read(), 900)
        assert.deepStrictEqual((yield* node.status).configuration.configuration.voters, ["a", "b", "c"])
      }
    })
  )

  it.live("keep large commands and states, in the log and in snapshots", () =>
    Effect.gen(function* () {
      const { members, start } = yield* makeNodes(["a", "b"])
      const startBoth = Effect.forEach(["a", "b"], (id) => start(id, { members }))
      yield* Effect.scoped(
        Effect.gen(function* () {
          const [a, b] = yield* startBoth
          for (const blob of blobs.slice(0, 3)) yield* a!.objects.blobs.append(blob)
          yield* a!.node.compact
          yield* b!.objects.blobs.append(blobs[3]!)
        })
      )
      for (const { objects } of yield* startBoth) {
        assert.deepStrictEqual(lengths(yield* objects.blobs.read()), lengths(blobs))
      }
    })
  )

  it.live("answer small commands while large ones are sent, and while a new node gets a large snapshot", () =>
    Effect.gen(function* () {
      const { members, start } = yield* makeNodes(["a", "b", "c"])
      const first = { a: members["a"]!, b: members["b"]! }
      const [a, b] = yield* Effect.forEach(["a", "b"], (id) => start(id, { members: first }))
      let count = 0
      let isOver = false
      const client = yield* Effect.forkChild(
        Effect.whileLoop({ while: () => !isOver, body: () => b!.objects.counter.inc(), step: () => void count++ })
      )
      for (const blob of blobs) yield* a!.objects.blobs.append(blob)
      yield* a!.node.compact
      while (a!.node.driver.raft.snapshotIndex === 0) yield* Effect.sleep(5)
      const before = count
      const c = yield* start("c", { join: [first.a] })
      yield* isVoter(c.node, "c")
      assert.isAbove(count, before)
      isOver = true
      yield* Fiber.join(client)
      for (const { objects } of [a!, b!, c]) {
        assert.strictEqual(yield* objects.counter.read(), count)
        assert.deepStrictEqual(lengths(yield* objects.blobs.read()), lengths(blobs))
      }
    })
  )

  it.live("a node that starts alone restores its state, and holds commands until a majority is back", () =>
    Effect.gen(function* () {
      const { members, start } = yield* makeNodes(["a", "b"])
      yield* Effect.scoped(
        Effect.gen(function* () {
          const [a] = yield* Effect.forEach(["a", "b"], (id) => start(id, { members }))
          // The log on disk records an entry as committed only when a later entry is written.
          for (const number of [150, 200, 0]) yield* a!.objects.counter.add(number)
        })
      )
      const { objects } = yield* start("a", { members })
      yield* Effect.repeat(objects.counter.read("local"), {
        until: (count) => count === 350,
        schedule: Schedule.spaced(10)
      })
      const waiting = yield* Effect.forkChild(objects.counter.add(1))
      yield* start("b", { members })
      assert.strictEqual(yield* Fiber.join(waiting), 351)
    })
  )

  const hasIpv6 = Object.values(networkInterfaces()).some((all) => all?.some(({ address }) => address === "::1"))
  for (const host of hasIpv6 ? ["localhost", "[::1]"] : ["localhost"]) {
    it.live(`connect by ${host}`, () =>
      Effect.gen(function* () {
        const { members, start } = yield* makeNodes(["a", "b"], host)
        const [a, b] = yield* Effect.forEach(["a", "b"], (id) => start(id, { members }))
        assert.deepStrictEqual([yield* a!.objects.counter.inc(), yield* b!.objects.counter.inc()], [1, 2])
        assert.strictEqual(yield* a!.all.counter.inc(), 3)
        assert.strictEqual(yield* b!.objects.counter.read("local"), 3)
      })
    )
  }

  it.live("a port that is taken is an error at the start", () =>
    Effect.gen(function* () {
      const { address } = yield* TcpTransport.make({ listen: "127.0.0.1:0" })
      const error = yield* Effect.flip(TcpTransport.make({ listen: address }))
      assert.strictEqual(error._tag, "CannotListen")
    })
  )
})

describe("clusters under load", () => {
  it.live("keep short logs, and a node that was away catches up", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const options = { transport, limits: { snapshotEntries: 50, keepEntries: 10 } }
      const nodes = yield* Effect.forEach(ids, (id) => startNode(id, objects, options))
      const [{ objects: a }, , c] = [nodes[0]!, nodes[1]!, nodes[2]!]
      yield* Effect.repeat(a.counter.inc(), { times: 199 })
      transport.isolated.add("c")
      yield* Effect.retry(a.counter.inc(), { times: 10 })
      yield* Effect.repeat(a.counter.inc(), { times: 198 })
      assert.isBelow(yield* c.objects.counter.read("local"), 400)
      transport.isolated.clear()
      assert.strictEqual(yield* c.objects.counter.read(), 400)
      for (const { node } of nodes) {
        const { raft } = node.driver
        // A snapshot is due after 50 entries. More arrive until it is stored, on a busy machine many.
        while (raft.lastIndex - raft.firstIndex > 100) yield* Effect.sleep(5)
      }
    })
  )

  it.live("continue when an observer (a non-voting member) disappears", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* Effect.forEach(ids, (id) => startNode(id, objects, { transport }))
      const load = yield* Effect.forkChild(Effect.repeat(nodes[0]!.objects.counter.inc(), { times: 349 }))
      yield* Effect.scoped(
        Effect.gen(function* () {
          const storage = layer(new MemoryDisk())
          const options = { id: "o", transport, storage, join: ["a"], observer: true, tickInterval: 20, objects }
          yield* (yield* Replicated.make(options)).objects.counter.add(350)
        })
      )
      yield* Fiber.join(load)
      assert.strictEqual(yield* nodes[1]!.objects.counter.read(), 700)
    })
  )

  it.live("survive a rolling upgrade without downtime or a lost command", () =>
    Effect.gen(function* () {
      const New = Replicated.define({
        state: Schema.Number,
        initial: 0,
        commands: { ...Objects.counter.commands, twice: { success: Schema.Number, since: 1 } },
        apply: {
          set: (self, value) => (self.state = value),
          add: (self, by) => (self.state += by),
          sub: (self, by) => (self.state -= by),
          inc: (self) => (self.state += 1),
          twice: (self) => (self.state += 2)
        }
      })
      const transport = new LocalNetwork()
      const members = yield* Effect.forEach(ids, (id) => restartable(id, transport))
      const counts = { acknowledged: 0, unknown: 0 }
      let isOver = false
      /** Counts until the node stops, or the test is over. */
      const write = ({ inc }: Pick<Replicated.Handle<typeof Objects.counter>, "inc">) =>
        Effect.gen(function* () {
          while (!isOver) {
            yield* inc()
            counts.acknowledged++
          }
        }).pipe(
          Effect.catchTag("RaftError", ({ reason }) =>
            Effect.sync(() => {
              if (reason._tag === "OutcomeUnknown") counts.unknown++
              else assert.strictEqual(reason._tag, "Stopped")
            })
          )
        )
      const writers: Array<Fiber.Fiber<void>> = []
      for (const { start } of members) {
        const { objects } = yield* start({ counter: Objects.counter })
        writers.push(yield* Effect.forkChild(write(objects.counter)))
      }
      const handles: Array<Replicated.Handle<typeof New>> = []
      for (const { start } of members) {
        const before = counts.acknowledged
        while (counts.acknowledged < before + 50) yield* Effect.sleep(5)
        const { objects } = yield* start({ counter: New })
        writers.push(yield* Effect.forkChild(write(objects.counter)))
        handles.push(objects.counter)
      }
      yield* Effect.retry(handles[0]!.twice(), Schedule.spaced(20))
      isOver = true
      yield* Effect.forEach(writers, Fiber.join)
      const totals = yield* Effect.forEach(handles, ({ read }) => read())
      assert.lengthOf(new Set(totals), 1)
      assert.isAtLeast(totals[0]!, counts.acknowledged + 2)
      assert.isAtMost(totals[0]!, counts.acknowledged + counts.unknown + 2)
    })
  )
})
