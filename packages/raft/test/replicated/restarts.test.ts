/**
 * Tests restarts of nodes with replicated objects. A restart must not change the state, even if a new release would
 * compute another one from the log. `accountWith(fee)` is a release whose payments cost that fee. `crashing` stops a
 * node without a final snapshot. A node that refuses to start must be recoverable.
 */
import { assert, describe, expect, it } from "@effect/vitest"
import { Effect, Fiber, Logger, Schedule, Schema } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { layer, MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as Objects from "../../src/Objects.ts"
import type { RaftNode } from "../../src/RaftNode.ts"
import * as Replicated from "../../src/Replicated.ts"
import { noticeIn } from "../../src/replicated/Notice.ts"
import { accountWith, ids, restartable, soleNode, startNode } from "../support/objects.ts"
import { ignoringStalls } from "../support/stalls.ts"

const crashing = { stopSnapshotTimeout: 0, digestInterval: 5 }

/**
 * Waits until the last command of the node's log is followed by a digest check, and by the node's report of its digest.
 */
const untilReported = Effect.fnUntraced(function* ({ driver: { raft }, id }: RaftNode) {
  const isReported = () => {
    const entries = raft.entries(raft.firstIndex, raft.durableIndex)
    const last = entries.findLast(({ session }) => session > 0)!.index
    return entries
      .map(({ data }) => noticeIn(data))
      .some((it) => it?._tag === "Report" && it.node === id && it.index > last)
  }
  while (!isReported()) yield* Effect.sleep(2)
})

const threeNodes = (options = {}) => {
  const transport = new LocalNetwork()
  return Effect.forEach(ids, (id) => restartable(id, transport, { tickInterval: 5, ...options }))
}

describe("a release that changes the logic of a command", () => {
  it.live("keeps the acknowledged balance after orderly stops right after a command", () =>
    Effect.gen(function* () {
      const members = yield* threeNodes({ tickInterval: 20 })
      const old = yield* Effect.forEach(members, ({ start }) => start(accountWith(1)))
      yield* Effect.replicateEffect(old[0]!.objects.account.pay(10), 10)
      yield* Effect.forEach(members, ({ stop }) => stop, { concurrency: "unbounded" })
      const next = yield* Effect.forEach(members, ({ start }) => start(accountWith(5, true)), { concurrency: 3 })
      assert.deepStrictEqual(yield* Effect.forEach(next, ({ objects }) => objects.account.read()), [890, 890, 890])
    }).pipe(ignoringStalls)
  )

  it.live.each(["has lost its log", "has missed the commands"])(
    "does not rerun old commands on a node that %s",
    (how) =>
      Effect.gen(function* () {
        const transport = new LocalNetwork()
        const [a, b, c] = yield* Effect.forEach(ids, (id) => restartable(id, transport, { tickInterval: 5 }))
        const [old] = yield* Effect.forEach([a!, b!, c!], ({ start }) => start(accountWith(1)))
        yield* Effect.andThen(old!.objects.account.read(), c!.stop)
        yield* Effect.replicateEffect(old!.objects.account.pay(10), 10)
        yield* Effect.all([a!.stop, b!.stop], { concurrency: 2 })
        const third = how === "has lost its log" ? yield* restartable("c", transport, { tickInterval: 5 }) : c!
        const next = yield* Effect.forEach([a!, b!, third], ({ start }) => start(accountWith(5)))
        assert.deepStrictEqual(yield* Effect.forEach(next, ({ objects }) => objects.account.read()), [890, 890, 890])
      }).pipe(ignoringStalls)
  )

  it.live("refuses to start after a crash, because the replay gives another state, and does not save that state", () =>
    Effect.gen(function* () {
      const { start } = yield* soleNode()
      const old = yield* start(accountWith(1), crashing)
      yield* Effect.andThen(Effect.replicateEffect(old.objects.account.pay(10), 10), untilReported(old.node))
      // The digest of a large state would take longer than its snapshot, so none may even begin.
      const { account } = accountWith(5, true)
      let snapshots = 0
      const watched = Object.assign(account.start(), { snapshot: () => [Uint8Array.of(++snapshots)] })
      const next = { account: { ...account, start: () => watched } }
      const { message } = yield* Effect.flip(start(next, { limits: { snapshotEntries: 1 } }))
      assert.strictEqual(snapshots, 0)
      assert.match(message, /\baccount\b.*acceptRecomputedState/s)
      assert.strictEqual(yield* (yield* start(accountWith(1), crashing)).objects.account.read(), 890)
      const accepting = yield* start(accountWith(5), { acceptRecomputedState: true })
      assert.strictEqual(yield* accepting.objects.account.read(), 850)
      assert.strictEqual(yield* (yield* start(accountWith(5))).objects.account.read(), 850)
    })
  )

  it.live("with acceptRecomputedState is not outvoted by digests from before a crash of all nodes", () =>
    Effect.gen(function* () {
      const members = yield* threeNodes(crashing)
      const old = yield* Effect.forEach(members, ({ start }) => start(accountWith(1)))
      yield* old[0]!.objects.account.pay(10)
      for (const { node, objects } of old) yield* Effect.andThen(objects.account.read(), untilReported(node))
      for (const { stop } of members) yield* stop
      const accepting = members.map(({ start }) => start(accountWith(5), { acceptRecomputedState: true }))
      const next = yield* Effect.all(accepting, { concurrency: 3 })
      yield* next[0]!.objects.account.pay(0)
      for (const { node, objects } of next) yield* Effect.andThen(objects.account.read(), untilReported(node))
      assert.deepStrictEqual(yield* Effect.forEach(next, ({ objects }) => objects.account.read()), [980, 980, 980])
    }).pipe(ignoringStalls)
  )
})

it.live("a stop abandons a snapshot that never ends, and loses nothing", () =>
  Effect.gen(function* () {
    let isEndless = false
    const state: Replicated.SnapshotCodec<number> = {
      *encode(count) {
        do yield new Uint8Array(1024).fill(count)
        while (isEndless)
      },
      decode: (_, chunk) => chunk[0]!
    }
    const objects = {
      count: Replicated.define({
        state,
        initial: 0,
        commands: { inc: {} },
        apply: { inc: (self) => void self.state++ }
      })
    }
    const lines: Array<string> = []
    const logger = Logger.layer([Logger.make(({ message }) => void lines.push(String(message)))])
    const { start, stop } = yield* soleNode({ stopSnapshotTimeout: 5, digestInterval: 3_600_000 })
    yield* (yield* Effect.provide(start(objects), logger)).objects.count.inc()
    isEndless = true
    yield* stop
    isEndless = false
    assert.strictEqual(yield* (yield* start(objects)).objects.count.read(), 1)
    assert.include(lines.join(), "it took longer than stopSnapshotTimeout (5 ms)")
  })
)

it.live("recover makes a new cluster from one log, after the other logs are lost", () =>
  Effect.gen(function* () {
    const [transport, disk, objects] = [new LocalNetwork(), new MemoryDisk("a"), { visits: Objects.counter }]
    const start = (id: string) => startNode(id, objects, { transport, tickInterval: 5, ...(id === "a" && { disk }) })
    yield* Effect.scoped(Effect.flatMap(Effect.forEach(ids, start), ([a]) => a!.objects.visits.add(7)))
    const { lost } = yield* Replicated.recover({ id: "a", objects, transport, storage: layer(disk) })
    assert.deepStrictEqual(lost, ["b", "c"])
    const nodes = yield* Effect.forEach(ids, start)
    assert.deepStrictEqual(yield* Effect.forEach(nodes, ({ objects }) => objects.visits.inc()), [8, 9, 10])
  }).pipe(ignoringStalls)
)

describe("a release may leave out an object", () => {
  const both = { kept: Objects.counter, old: Objects.counter }
  const one = { kept: Objects.counter }

  it.live("that was never used, whose commands are then refused until a rollback", () =>
    Effect.gen(function* () {
      const members = yield* threeNodes()
      const [a] = yield* Effect.forEach(members, ({ start }) => start(both))
      yield* a!.objects.kept.inc()
      const c = yield* members[2]!.start(one)
      assert.strictEqual(yield* c.objects.kept.inc(), 2)
      yield* a!.objects.kept.read()
      assert.include((yield* Effect.flip(a!.objects.old.inc())).message, `"c" does not know the command old.inc`)
      yield* (yield* members[2]!.start(both)).objects.kept.inc()
      assert.strictEqual(yield* a!.objects.old.inc(), 1)
    }).pipe(ignoringStalls)
  )

  it.live("after drop, and a node that was down meanwhile recovers as its error advises", () =>
    Effect.gen(function* () {
      const [a, b, c] = yield* threeNodes()
      const [first, , third] = yield* Effect.forEach([a!, b!, c!], ({ start }) => start(both))
      yield* Effect.andThen(third!.objects.old.inc(), c!.stop)
      yield* Effect.eventually(first!.drop("old"))
      for (const { start } of [a!, b!]) yield* (yield* start(one)).objects.kept.inc()
      expect((yield* Effect.flip(c!.start(one))).message).toMatchSnapshot()
      assert.strictEqual(yield* (yield* c!.start(both)).objects.kept.read(), 2)
      assert.strictEqual(yield* (yield* c!.start(one)).objects.kept.inc(), 3)
    }).pipe(ignoringStalls)
  )

  it.live.each([{}, crashing])("that has data only after `drop` (%j)", (options) =>
    Effect.gen(function* () {
      const { start } = yield* soleNode(options)
      const first = yield* start(both)
      yield* Effect.all([first.objects.old.inc(), first.objects.kept.inc()])
      assert.include((yield* Effect.flip(start(one))).message, "the object old is missing")
      const { drop, node, objects } = yield* start(both)
      assert.strictEqual(yield* objects.old.read(), 1)
      const { applied } = yield* node.status
      yield* drop("old")
      assert.strictEqual(yield* objects.old.read(), 0)
      while (node.driver.raft.snapshotIndex <= applied) yield* Effect.sleep(1)
      assert.strictEqual(yield* (yield* start(one)).objects.kept.inc(), 2)
    })
  )
})

it.live("the guide's migration to an object of another type loses nothing while the old release writes", () =>
  Effect.gen(function* () {
    const Cents = Replicated.define({
      state: Schema.NullOr(Schema.BigInt),
      initial: null,
      commands: { isFilled: { success: Schema.Boolean }, fill: { payload: Schema.BigInt } },
      apply: { isFilled: (self) => self.state !== null, fill: (self, cents) => void (self.state ??= cents) }
    })
    const both = { euros: Objects.counter, cents: Cents }
    const migrate = Effect.fnUntraced(function* ({ drop, objects }: Replicated.Replicated<typeof both>) {
      if (!(yield* Effect.retry(objects.cents.isFilled(), Schedule.spaced(5))))
        yield* objects.cents.fill(BigInt(100 * (yield* objects.euros.read())))
      yield* drop("euros")
    })
    const members = yield* threeNodes()
    const old = yield* Effect.forEach(members, ({ start }) => start({ euros: Objects.counter }))
    const migrations = []
    for (const { start } of members) {
      yield* old[2]!.objects.euros.inc()
      migrations.push(yield* Effect.forkChild(Effect.eventually(migrate(yield* start(both)))))
    }
    yield* Fiber.joinAll(migrations)
    for (const { start } of members)
      assert.strictEqual(yield* (yield* start({ cents: Cents })).objects.cents.read(), 300n)
  }).pipe(ignoringStalls)
)
