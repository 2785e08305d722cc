/**
 * `copyFrom` closes its source for writes, and also copies the stored outcomes of server calls, which deduplicate their
 * retries.
 */
import { assert, it } from "vitest"
import { Deferred, Effect, Exit, Fiber, Layer, Option, Schema, Stream } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import { Backup, DCounter, DJobs, DMap, Move, type Partitions, Store } from "../../src/index.ts"
import { messageOf, Servers, simulate } from "./support.ts"

const { Int, String: Text } = Schema
const balances = DMap.make("balances", { key: Int, value: Int, partitionBy: (account) => account })
const visits = DCounter.make("visits")
const collections = [balances]

const during =
  (wanted: Partitions.CopyProgress["phase"], self: Effect.Effect<unknown, unknown>) =>
  ({ phase }: Partitions.CopyProgress) =>
    phase === wanted ? Effect.orDie(Effect.asVoid(self)) : Effect.void

const setUp = Effect.gen(function* () {
  const servers = new Servers()
  for (const name of ["old", "next", "0", "1"]) servers.lasting.add(name)
  const old = servers.layer("old")
  const inOld = Effect.provide(yield* Layer.build(Store.layer(old)))
  const write = inOld(balances.set(1, 1))
  yield* write
  const isClosed = Effect.map(messageOf(write), (message) => assert.match(message, /closed for writes.*Move\.cancel/))
  const Other = servers.partitions(3, (index) => `other ${index}`)
  return { servers, old, inOld, write, isClosed, Bank: servers.partitions(2), Other }
})

it("the source refuses writes once the copy starts, serves reads and backups, and reopens on Move.cancel", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, isClosed, old, write } = yield* setUp
      const mails = DJobs.make("mails", { value: Int })
      yield* inOld(Effect.all([mails.add(1, { delay: "1 day" }), balances.set(2, 2, { timeToLive: "1 minute" })]))
      // The entry expires, and no process can evict it.
      const onProgress = during("copy", Effect.andThen(isClosed, Effect.sleep("3 minutes")))
      yield* Bank.copyFrom(old, { collections, leave: ["mails"], onProgress })
      yield* isClosed
      const inNewProcess = Effect.provide(Layer.fresh(Store.layer(old, { reportInterval: 5000 })))
      assert.include(yield* messageOf(inNewProcess(visits.add(1))), "closed for writes")
      for (const use of [inOld, inNewProcess]) {
        assert.deepStrictEqual(yield* use(balances.entries()), [[1, 1]])
        assert.deepStrictEqual(yield* use(balances.get(2)), Option.none())
        assert.lengthOf(yield* use(mails.list("delayed")), 1)
        yield* Backup.verify(Stream.fromIterable(yield* use(Stream.runCollect(Backup.stream()))))
      }
      assert.isTrue(yield* Move.cancel({ from: old }))
      yield* write
    })
  ))

it("closes all source partitions for writes, even for the copying process, and they can still be backed up", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, Other, servers } = yield* setUp
      const inBank = Effect.provide(yield* Layer.build(Bank.layer))
      yield* inBank(Effect.provide(balances.set(1, 1), Bank.get(1)))
      yield* inBank(Other.copyFrom(Bank, { collections }))
      const write = Effect.exit(DMap.make("own", { key: Int, value: Int, partitionBy: "local" }).set(1, 1))
      assert.deepStrictEqual((yield* inBank(Bank.all(write))).map(Exit.isSuccess), [false, false])
      assert.lengthOf(yield* Bank["~wholeSet"].backupTo((bytes) => Backup.verify(bytes)), 2)
      for (const name of ["0", "1"]) yield* Move.cancel({ from: servers.layer(name) })
      assert.deepStrictEqual((yield* inBank(Bank.all(write))).map(Exit.isSuccess), [true, true])
    })
  ))

it("detects a collection created in the check phase, and a failed copy leaves the source open or closed as before", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, inOld, isClosed, old, Other, write } = yield* setUp
      const onProgress = during("check", Effect.ignore(inOld(visits.add(1))))
      assert.include(yield* messageOf(Bank.copyFrom(old, { collections, onProgress })), '"visits"')
      yield* write
      const options = { collections, leave: ["visits"] }
      const stopped = { ...options, onProgress: during("copy", Effect.interrupt) }
      yield* Effect.exit(Bank.copyFrom(old, stopped))
      yield* write
      assert.isFalse(yield* Move.cancel({ from: old }))
      yield* Bank.copyFrom(old, options)
      yield* Effect.exit(Other.copyFrom(old, stopped))
      yield* isClosed
    })
  ))

it("fails if the source is reopened during the copy, and does not reopen a source that a later copy has closed", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, isClosed, old, Other } = yield* setUp
      const opened = { collections, onProgress: during("copy", Move.cancel({ from: old })) }
      assert.include(yield* messageOf(Bank.copyFrom(old, opened)), "could not keep its source closed")
      assert.include(yield* messageOf(Effect.scoped(Layer.build(Bank.layer))), "is being filled")
      const overtaken = { collections, onProgress: during("copy", Other.copyFrom(old, { collections })) }
      assert.include(yield* messageOf(Bank.copyFrom(old, overtaken)), "could not keep its source closed")
      yield* isClosed
    })
  ))

it("fails if the source fails over during the copy, and a failover after the copy leaves the source closed", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, isClosed, old, write } = yield* setUp
      const failOver = Backend.use(({ raiseEpoch, read }) =>
        Effect.flatMap(read({ keys: [], ranges: [] }), ({ version }) => raiseEpoch!(version))
      ).pipe(Effect.provide(old))
      yield* Effect.flip(Bank.copyFrom(old, { collections, onProgress: during("copy", failOver) }))
      yield* write
      yield* Bank.copyFrom(old, { collections })
      yield* Effect.andThen(failOver, isClosed)
    })
  ))

it("refuses a source that is being moved, and does not disturb the move", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, old, servers } = yield* setUp
      const copying = yield* Deferred.make<void>()
      const onProgress = ({ phase }: Move.Progress) =>
        phase === "copy" ? Effect.andThen(Deferred.succeed(copying, undefined), Effect.sleep(1000)) : Effect.void
      const move = yield* Effect.forkChild(Move.run({ from: old, to: servers.layer("next"), name: "next", onProgress }))
      yield* Deferred.await(copying)
      assert.include(yield* messageOf(Bank.copyFrom(old, { collections })), "is being moved")
      yield* Fiber.join(move)
      yield* Bank.copyFrom(servers.layer("next"), { collections })
    })
  ))

it("a closed source stays closed, and Move refuses it as source and as target", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, isClosed, old, servers } = yield* setUp
      const next = servers.layer("next")
      yield* Bank.copyFrom(old, { collections })
      assert.include(yield* messageOf(Move.run({ from: old, to: next, name: "next" })), "a move would open it")
      assert.include(yield* messageOf(Move.cancel({ from: old, to: next, name: "next" })), "Move.cancel({ from })")
      assert.include(yield* messageOf(Move.run({ from: next, to: old, name: "old" })), "closed source")
      yield* isClosed
    })
  ))

it("fails if an in-memory source is written during the copy, except by reports, expiry or in `leave` collections", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, servers } = yield* setUp
      const old = servers.layer("in memory")
      const inOld = Effect.provide(Store.layer(old, { reportInterval: 5000 }))
      const copyDuring = (self: Effect.Effect<unknown, unknown>) =>
        Bank.copyFrom(old, { collections, leave: ["visits"], onProgress: during("copy", self) })
      yield* inOld(balances.set(1, 1, { timeToLive: "1 minute" }))
      assert.include(yield* messageOf(copyDuring(inOld(balances.set(2, 2)))), "has written to the source")
      yield* copyDuring(
        Effect.andThen(inOld(Effect.andThen(visits.add(1), Effect.sleep(6000))), Effect.sleep("2 minutes"))
      )
      assert.deepStrictEqual((yield* Effect.provide(Bank.all(balances.keys()), Bank.layer)).flat(), [2])
    })
  ))

it("if sources have outcomes for the same key, each partition gets the latest, with its chunks and expiry", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, Other } = yield* setUp
      const calls = DMap.make("weft.calls", { key: Text, value: Text, timeToLive: "2 hours", partitionBy: "local" })
      const earlier = { series: "9 long+", "series.1": "old", "series.2": "old", same: "1 a", waits: "4 0 3", key: "x" }
      const later = { series: "10 long+", "series.1": "new", same: "1 a", waits: "4 0" }
      // In each partition, half of the entries are the later ones.
      const of = (prefix: string, entries: object) =>
        Object.entries(entries).map(([key, text]): [string, string] => [prefix + key, text])
      const store = (index: number, [first, second]: string) =>
        Effect.all([
          calls.setMany([...of(first!, earlier), ...of(second!, later)]),
          calls.set(`${second}key`, "longer", { timeToLive: "5 hours" })
        ]).pipe(Effect.provide(Bank.at(index)))
      yield* Effect.provide(Effect.all([store(0, "ab"), store(1, "ba")], { concurrency: 2 }), Bank.layer)
      assert.deepStrictEqual(yield* Other.copyFrom(Bank, {}), { copied: {}, left: [] })
      const all = Effect.provide(Other.all(calls.entries()), Other.layer)
      const expected = ["a", "b"].flatMap((prefix) => of(prefix, { ...later, key: "longer" }))
      for (const entries of yield* all) assert.sameDeepMembers([...entries], expected)
      yield* Effect.sleep("3 hours")
      for (const entries of yield* all) assert.lengthOf(entries, 2)
    })
  ))

it("of three sources, copies the latest call's outcome, although an earlier call's outcome expires later", () =>
  simulate(
    Effect.gen(function* () {
      const { Bank, Other } = yield* setUp
      const calls = DMap.make("weft.calls", { key: Text, value: Text, partitionBy: "local" })
      const store = (sequence: number, index: number) =>
        Effect.provide(
          calls.set("series", `${sequence} done`, { timeToLive: `${9 - sequence} hours` }),
          Other.at(index)
        )
      yield* Effect.provide(Effect.forEach([1, 3, 2], store), Other.layer)
      yield* Bank.copyFrom(Other, {})
      assert.deepStrictEqual(yield* Effect.provide(Bank.all(calls.values()), Bank.layer), [["3 done"], ["3 done"]])
    })
  ))
