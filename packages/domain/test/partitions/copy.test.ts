/**
 * `copyFrom` copies each entry to its partition, lists the collections that it can't assign to one, and resumes after a
 * kill.
 */
import { assert, it } from "vitest"
import { Effect, Layer, Option, Schema, Stream } from "effect"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import {
  Archive,
  DBytes,
  DCounter,
  DJobs,
  DList,
  DMap,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Migrations
} from "../../src/index.ts"
import { Partitions, Store, Tx } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { keysOf, messageOf, Servers, simulate } from "./support.ts"

const { Int, String: Text } = Schema
const balances = DMap.make("balances", { key: Int, value: Int, partitionBy: (account) => account })
const logins = DSet.make("logins", { value: Int, partitionBy: (account) => account })
const orders = DMap.indexed("orders", {
  key: Text,
  value: Schema.Struct({ customer: Int }),
  indexes: { customer: { fields: ["customer"] } },
  partitionBy: "local"
})
const history = DList.make("history", { value: Int, partitionBy: "local" })
const visits = DCounter.make("visits", { partitionBy: "local" })
const motto = DRef.make("motto", { value: Text, initial: "", partitionBy: "local" })
const mails = DJobs.make("mails", { value: Int })
const collections = [balances, logins]

const numbers = (count: number) => Array.from({ length: count }, (_, i) => i)

const setUp = (count: number, accounts: number) =>
  Effect.gen(function* () {
    const servers = new Servers()
    const old = servers.layer("old")
    const inOld = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provide(self, Store.layer(old))
    yield* inOld(balances.setMany(numbers(accounts).map((n) => [n, n])))
    const Bank = servers.partitions(count)
    const inAll = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provide(Bank.all(self), Bank.layer)
    return { servers, old, inOld, Bank, inAll }
  })

/** The numbers below `end`, by their partitions. */
const spread = (end: number, count: number) =>
  numbers(count).map((index) => numbers(end).filter((n) => Partitions.indexOf(n, count) === index))

it("copies one store into 3 partitions, and then these 3 into 5 partitions", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, old, servers } = yield* setUp(3, 40)
      yield* inOld(logins.addMany(numbers(40), { timeToLive: "1 hour" }))
      yield* inOld(orders.setMany(numbers(40).map((customer) => [`order ${customer}`, { customer }])))
      yield* inOld(Effect.all([history.appendAll(numbers(40)), visits.add(7), motto.set("thrift")]))
      yield* Effect.sleep("30 minutes")
      const phases = new Set<string>()
      const { copied } = yield* Bank.copyFrom(old, {
        collections,
        byEntry: [
          [orders, ([, order]) => order.customer],
          [history, (account) => account]
        ],
        at: { motto: 0, visits: 0 },
        onProgress: ({ entries, phase, total }) => Effect.sync(() => entries === total && phases.add(phase))
      })
      assert.deepStrictEqual(copied, { balances: 40, history: 40, logins: 40, motto: 1, orders: 40, visits: 1 })
      assert.deepStrictEqual([...phases], ["copy"])
      yield* Effect.provide(Bank.all(visits.add(1)), Bank.layer)

      const Larger = servers.partitions(5, (index) => `larger ${index}`)
      yield* Larger.copyFrom(Bank, {
        collections,
        byEntry: [
          [orders, ([, order]) => order.customer],
          [history, (account) => account]
        ],
        at: { motto: 1, visits: 1 }
      })
      yield* Effect.gen(function* () {
        const expected = spread(40, 5)
        const customers = Effect.map(orders.by.customer.values(), (all) => all.map(({ customer }) => customer))
        const items = Effect.map(history.values(), (all) => all.toSorted((a, b) => a - b))
        for (const read of [balances.values(), logins.values(), customers, items])
          assert.deepStrictEqual(yield* Larger.all(read), expected)
        assert.deepStrictEqual(yield* Larger.all(visits.get), [0, 10, 0, 0, 0])
        assert.deepStrictEqual(yield* Larger.all(motto.get), ["", "thrift", "", "", ""])
        yield* Effect.sleep("31 minutes")
        assert.deepStrictEqual(yield* Larger.all(logins.size), [0, 0, 0, 0, 0])
      }).pipe(Effect.provide(Larger.layer))
    })
  ))

it("copies whole collections unchanged, including values of an earlier Schema", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inAll, inOld, old } = yield* setUp(1, 1)
      const before = DMap.make("prices", { key: Int, value: Text })
      const migrations = [Migrations.migration(Text, Number)]
      const prices = DMap.make("prices", { key: Int, value: Int, migrations, partitionBy: "local" })
      const queue = DQueue.make("queue", { value: Int })
      const topic = DTopic.make("topic", { value: Int })
      const file = DBytes.make("file")
      const note = DRef.make("note", { value: Text, initial: "" })
      const hits = DCounter.byKey("hits", { key: Text, timeToLive: "1 hour", partitionBy: "local" })
      yield* inOld(
        Effect.all([before.set(1, "5"), prices.set(2, 6), queue.offer(1, { delay: "1 hour" }), queue.offer(2)])
      )
      yield* inOld(Effect.all([topic.publish(1), file.write(0, new Uint8Array(9).fill(1)), hits.add("a", 2)]))
      yield* inOld(note.set("x".repeat(200_000)))
      const seen: Array<number> = []
      yield* Bank.copyFrom(old, {
        byEntry: [[prices, ([, price]) => seen.push(price)]],
        at: { balances: 0, queue: 0, topic: 0, file: 0, note: 0, hits: 0 }
      })
      assert.deepStrictEqual(seen.slice(0, 2), [5, 6])
      const exported = Stream.runCollect(Archive.export([prices, queue, topic, file, note, hits]))
      assert.deepStrictEqual(yield* inAll(exported), [yield* inOld(exported)])
    })
  ))

it("fails without writing and lists the collections that have no partition, unless `leave` names them", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inAll, inOld, old, servers } = yield* setUp(2, 4)
      const journal = DMap.make("flows/journal", { key: Text, value: Text })
      const runs = DJobs.make("flows/runs/order", { value: Int })
      yield* inOld(Effect.all([mails.add(1, { delay: "1 day" }), journal.set("a", ""), runs.add(1)]))
      yield* inOld(motto.set("thrift"))
      const leave = ["flows/journal", "flows/runs/order", "mails", "motto"]
      const at = { "flows/journal": 0, mails: 0 }
      const message = yield* messageOf(Bank.copyFrom(old, { collections, at }))
      assert.deepStrictEqual(message.match(/(?<=^- ")[^"]+/gm), leave)
      assert.match(message, /workflows[^]*jobs[^]*a DRef/)
      assert.include(yield* messageOf(Bank.copyFrom(old, { collections: [motto] })), '"motto": a DRef that is "local"')
      const wrong = Bank.copyFrom(old, { leave, byEntry: [[DMap.make("balances", { key: Int, value: Int }), () => 1]] })
      assert.include(yield* messageOf(wrong), "`partitionBy`")
      assert.include(yield* messageOf(Bank.copyFrom(old, { leave, at: { balances: 2 } })), "no partition for")
      assert.include(yield* messageOf(Bank.copyFrom(servers.layer("typo"), {})), "is empty")
      // These failed calls have written nothing, so the partitions are still usable.
      assert.deepStrictEqual(yield* inAll(balances.size), [0, 0])
      assert.deepStrictEqual((yield* Bank.copyFrom(old, { collections, leave })).left, leave)
      assert.include(yield* messageOf(Bank.copyFrom(old, { collections, leave })), "has collections")
    })
  ))

it("fails if two source partitions have the same key or DRef, or if `send` has undelivered jobs", () =>
  simulate(
    Effect.gen(function* () {
      const servers = new Servers()
      const [Bank, Larger] = [servers.partitions(2), servers.partitions(3, (index) => `larger ${index}`)]
      const inBank = Effect.provide(Bank.layer)
      const send = Effect.provide(Bank.send(mails, keysOf(2)[1]!, 1), Bank.at(0))
      yield* inBank(Bank.all(Effect.all([motto.set("mine"), orders.set("first", { customer: 1 })])))
      servers.down.add("1")
      yield* inBank(send)
      servers.down.clear()
      const copy = (...leave: Array<string>) => Larger.copyFrom(Bank, { at: { mails: 1, motto: 1, orders: 1 }, leave })
      assert.match(yield* messageOf(copy()), /"mails[^]*"motto": a DRef of which several/)
      assert.include(yield* messageOf(Larger.copyFrom(servers.layer("0"), {})), "one of several partitions")
      const ran = Effect.timeoutOption(
        Bank.worker(mails, () => Effect.void),
        "20 seconds"
      )
      yield* inBank(ran)
      assert.match(yield* messageOf(copy("motto")), /Several partitions.* "orders" \(key "first"\).*different keys/)
      const rename = Effect.andThen(orders.remove("first"), orders.set("second", { customer: 1 }))
      yield* inBank(Effect.provide(rename, Bank.at(1)))
      assert.deepStrictEqual((yield* copy("motto")).copied, { orders: 2 })
    })
  ))

it("an interrupted copy keeps the targets closed, and resumes without writing an entry twice", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, old, servers } = yield* setUp(2, 1500)
      const running = yield* Layer.build(Bank.layer)
      const read = Effect.provide(Effect.provide(balances.get(3), Bank.get(3)), running)
      assert.deepStrictEqual(yield* read, Option.none())
      yield* inOld(logins.add(1))
      const onProgress = ({ collection, phase }: Partitions.CopyProgress) =>
        phase === "copy" && collection === "logins" ? Effect.interrupt : Effect.void
      yield* Effect.exit(Bank.copyFrom(old, { collections, onProgress }))
      assert.include(yield* messageOf(read), "is being filled by copyFrom")
      const inPartition = Effect.provide(Store.layer(servers.layer(`${Partitions.indexOf(3, 2)}`)))
      const stored = yield* inPartition(balances.getVersioned(3))
      yield* Bank.copyFrom(old, { collections })
      assert.deepStrictEqual(yield* inPartition(balances.getVersioned(3)), stored)
      assert.isAbove(
        Option.getOrThrow(stored).version,
        Option.getOrThrow(yield* inOld(balances.getVersioned(3))).version
      )
      assert.deepStrictEqual(yield* read, Option.some(3))
    })
  ))

it("fails for a map that no option assigns, instead of copying it into one partition", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, old } = yield* setUp(2, 4)
      yield* inOld(orders.set("first", { customer: 1 }))
      const message = yield* messageOf(Bank.copyFrom(old, { collections: [orders], byName: () => visits }))
      assert.match(message, /"balances"[^]*"orders"[^]*`byEntry`/)
    })
  ))

const cartOf = (customer: string) => DList.make(`cart/${customer}`, { value: Text, partitionBy: () => customer })
const cartByName = (name: string) => cartOf(name.slice("cart/".length))

it("copies a collection without keys to the partition of its `partitionBy`, and merges misplaced items", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, old, servers } = yield* setUp(3, 1)
      const customers = numbers(8).map(String)
      const ids = DCounter.make("ids", { partitionBy: () => "ids" })
      yield* inOld(Effect.all([ids.set(7), ...customers.map((customer) => cartOf(customer).append("tea"))]))
      const undeclared = Bank.copyFrom(old, { collections: [balances, DCounter.make("ids")], byName: cartByName })
      assert.include(yield* messageOf(undeclared), '"ids" does not say in which partition it lives')
      const options = { collections: [balances, ids], byName: cartByName }
      yield* Bank.copyFrom(old, options)
      const [own, foreign] = [keysOf(3)[0]!, keysOf(3)[1]!].map(String) as [string, string]
      const give = Tx.transact(Effect.andThen(cartOf(own).removeValue("tea"), cartOf(foreign).append("gift")))
      const refused = Effect.provide(give, Layer.provide(Bank.get(own), Bank.layer))
      assert.include(yield* messageOf(refused), `"cart/${foreign}" belongs to partition 1`)
      // A program that has called its carts "local" has written to the wrong partition. The next copy fixes that.
      yield* Effect.provide(give, Store.layer(servers.layer("0")))

      const Larger = servers.partitions(5, (index) => `larger ${index}`)
      yield* Larger.copyFrom(Bank, options)
      yield* Effect.gen(function* () {
        for (const customer of customers) {
          const expected = { [own]: [], [foreign]: ["gift", "tea"] }[customer] ?? ["tea"]
          assert.deepStrictEqual(yield* Effect.provide(cartOf(customer).values(), Larger.get(customer)), expected)
        }
        assert.strictEqual(yield* Effect.provide(ids.addAndGet(1), Larger.get("ids")), 8)
      }).pipe(Effect.provide(Larger.layer))
    })
  ))

it("`everywhere` copies collections into each partition, and fails if the source partitions differ in them", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inAll, inOld, old, servers } = yield* setUp(3, 1)
      const prices = DMap.make("prices", { key: Text, value: Int, partitionBy: "local" })
      const banned = DSet.make("banned", { value: Text, partitionBy: "local" })
      const options = { collections, everywhere: [prices, banned, motto] }
      const content = Effect.all([prices.entries(), prices.size, banned.values(), motto.get])
      yield* inOld(Effect.all([prices.set("tea", 3), banned.add("eve"), motto.set("thrift")]))
      for (const wrong of [balances, visits, mails])
        assert.include(yield* messageOf(Bank.copyFrom(old, { everywhere: [wrong] })), `can't take "${wrong.name}"`)
      yield* Bank.copyFrom(old, options)
      const expected = yield* inOld(content)
      assert.deepStrictEqual(yield* inAll(content), [expected, expected, expected])

      const Larger = servers.partitions(4, (index) => `larger ${index}`)
      const inStore = (index: number) => Effect.provide(Store.layer(servers.layer(String(index))))
      const differences = [
        [2, prices.set("tea", 4), prices.set("tea", 3), /"prices": the partitions 0 and 2 .* "tea"/],
        [1, prices.set("tea", 3, { timeToLive: "1 day" }), prices.set("tea", 3), /0 and 1 .* "tea"/],
        [1, banned.add("max"), banned.remove("max"), /"banned": .* "max"/],
        [0, motto.reset, motto.set("thrift"), /"motto": the partitions 0 and 1/]
      ] as const
      for (const [index, change, undo, message] of differences) {
        yield* inStore(index)<unknown, unknown, Store>(change)
        assert.match(yield* messageOf(Larger.copyFrom(Bank, options)), message)
        yield* inStore(index)<unknown, unknown, Store>(undo)
      }
      for (const index of numbers(3)) yield* inStore(index)(banned.add("eve", { timeToLive: "1 day" }))
      const { copied } = yield* Larger.copyFrom(Bank, options)
      assert.deepStrictEqual(copied, { balances: 1, banned: 1, motto: 1, prices: 1 })
      assert.deepStrictEqual(yield* Effect.provide(Larger.all(content), Larger.layer), Array(4).fill(expected))
    })
  ))

it("`send` reaches a partition by its index", () =>
  simulate(
    Effect.gen(function* () {
      const Bank = new Servers().partitions(3)
      yield* Effect.gen(function* () {
        for (const index of [0, 2, 2]) yield* Bank.send(mails, { index }, 1)
        assert.include(yield* messageOf(Bank.send(mails, { index: 3 }, 1)), "The index of a partition")
        yield* Effect.sleep("1 second")
        assert.deepStrictEqual(yield* Bank.all(Effect.map(mails.counts, ({ waiting }) => waiting)), [1, 0, 2])
      }).pipe(Effect.provide(Layer.provideMerge(Bank.at(0), Bank.layer)))
    })
  ))

it("fails if SQL has added jobs to the inbox, even for a queue that no process has opened", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, old } = yield* setUp(2, 4)
      const row = InboxCells.rowKey("mails", "waiting", encodePart("1"))
      yield* inOld(Operation.make(Store, "insert", (tx) => tx.set(row, InboxCells.rowValue("{}"))))
      assert.include(yield* messageOf(Bank.copyFrom(old, { collections })), 'SQL has added jobs to "mails"')
      yield* Bank.copyFrom(old, { collections, leave: ["mails"] })
    })
  ))
