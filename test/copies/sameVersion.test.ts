/**
 * One process loads the same version of Weft twice, as bundlers may cause, and can mix the two copies freely. The
 * second copy has its own Effect, too.
 */
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer, Option, Schema, type Scope, Stream } from "effect"
import { SocketServer } from "effect/socket"
import { TestClock } from "effect/testing"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { DCounter, DJobs, DMap, DTopic, Key, Store, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreError } from "@weft/domain/StoreError"
import type * as Network from "@weft/raft/LocalNetwork"
import { Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { LocalTupleSpace, StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import * as Sessions from "../../packages/domain/src/data/sessions/Sessions.ts"
import { newFiles } from "../tuples/files.ts"
import { loadCopy, loadWeft, second } from "./loadCopy.ts"

const copy = await loadWeft(second)
const CopySchema = await loadCopy<typeof Schema>(second, "effect/Schema")
const { LocalNetwork } = await loadCopy<typeof Network>(second, "@weft/raft/LocalNetwork")
const sessionsModule = "../../packages/domain/src/data/sessions/Sessions.ts"
const copySessions = await loadCopy<typeof Sessions>(second, sessionsModule)
const newFile = newFiles()

const until = <E, R>(condition: Effect.Effect<boolean, E, R>) =>
  Effect.repeat(Effect.tap(condition, Effect.sleep(1)), { until: (isTrue) => isTrue })

const stores: Record<string, () => Layer.Layer<Store, unknown>> = {
  "in memory": () => Store.layer(copy.MemoryBackend.layer()),
  "on a file": () => Store.layer(copy.FileBackend.layer({ path: newFile() }))
}

it("the second copy has classes of its own", () => {
  assert.notStrictEqual(copy.Store, Store)
  assert.notStrictEqual(copy.StoreError, StoreError)
  assert.notStrictEqual(CopySchema.String, Schema.String)
})

for (const [where, store] of Object.entries(stores)) {
  const test = (
    name: string,
    body: () => Generator<Effect.Effect<unknown, unknown, Store | Scope.Scope>, void, never>
  ) => it.live(name, () => Effect.provide(Effect.scoped(Effect.gen(body)), store()))

  describe(`two copies ${where}`, () => {
    const ours = DMap.make("ages", { key: Schema.String, value: Schema.Int })
    const theirs = copy.DMap.make("ages", { key: CopySchema.String, value: CopySchema.Int })

    test("read each other's writes", function* () {
      yield* DCounter.make("visits").add(3)
      assert.strictEqual(yield* copy.DCounter.make("visits").get, 3)
    })

    test("lose no update in transactions that mix their handles", function* () {
      yield* ours.set("ada", 0)
      const addOne = Effect.gen(function* () {
        const age = Option.getOrThrow(yield* theirs.get("ada"))
        yield* Effect.yieldNow
        yield* copy.Tx.transact(ours.set("ada", age + 1))
      })
      const both = Effect.all([Tx.transact(addOne), copy.Tx.transact(addOne)], { concurrency: 2 })
      yield* Effect.replicateEffect(both, 20, { concurrency: 5 })
      assert.deepStrictEqual(yield* ours.values(), [40])
    })

    test("Tx.retry of one copy makes a transaction of the other wait, or take the branch of orElse", function* () {
      assert.strictEqual(yield* Tx.transact(Tx.orElse(copy.Tx.retry, () => Effect.succeed("other"))), "other")
      const ada = Effect.flatMap(theirs.has("ada"), (has) => (has ? Effect.void : copy.Tx.retry))
      const waiter = yield* Effect.forkChild(Tx.transact(ada), { startImmediately: true })
      yield* ours.set("ada", 1)
      yield* Fiber.join(waiter)
    })

    test("a live query follows handles of both copies", function* () {
      const next = yield* Stream.toPull(copy.Tx.live(Effect.all([ours.size, theirs.size])))
      assert.deepStrictEqual(yield* next, [[0, 0]])
      yield* ours.set("ada", 1)
      assert.deepStrictEqual(yield* next, [[1, 1]])
    })

    test("a StoreError of one copy stays an error, not a defect, in a transaction of the other", function* () {
      const error = yield* Effect.flip(Tx.transact(theirs.set("ada", 0.5)))
      assert.isTrue(StoreError.is(error) && error.reason._tag === "InvalidInput")
      assert.isFalse(StoreError.is({ ...error }))
    })

    test("a Stamp of one copy works as a key in a map of the other", function* () {
      const notes = DMap.make("notes", { key: Key.StampSchema, value: Schema.String })
      yield* notes.set(new copy.Key.Stamp(7, 1), "seen")
      assert.deepStrictEqual(yield* notes.keys(), [new Key.Stamp(7, 1)])
    })

    test("a worker of one copy runs the jobs of both, also as parent and child", function* () {
      const parents = DJobs.make("mails", { value: Schema.Int })
      const others = copy.DJobs.make("mails", { value: CopySchema.Int })
      const child = yield* others.add(1)
      const parent = yield* parents.add(2, { children: [{ queue: others.name, id: child }] })
      assert.notStrictEqual(parent, child)
      const seen: Array<number> = []
      yield* Effect.forkChild(others.worker((value) => Effect.sync(() => void seen.push(value))))
      yield* until(Effect.sync(() => seen.length === 2))
      assert.deepStrictEqual(seen, [1, 2])
    })

    test("a lock excludes holders in the other copy, and nesting it there fails with AlreadyHeld", function* () {
      const [first, other] = [Lock.write("/a"), copy.Lock.write("/a")]
      const again = yield* first.withLock(Effect.flip(other.withLock(Effect.void)))
      assert.isTrue(Lock.LockError.is(again) && again.reason._tag === "AlreadyHeld")
      let holders = 0
      const alone = Effect.gen(function* () {
        assert.strictEqual(++holders, 1)
        yield* theirs.set("ada", 1)
        holders--
      })
      yield* Effect.forEach([first, other, first, other], (lock) => lock.withLock(alone), { concurrency: 4 })
    })

    test("share one session", function* () {
      assert.strictEqual(yield* copySessions.current(Store), yield* Sessions.current(Store))
    })

    test("takes that wait in two handles of a tuple space each get their own tuple", function* () {
      const first = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int, Schema.Int]) })
      const other = copy.Tuples.StoreTupleSpace.make("space", {
        tuple: CopySchema.Tuple([CopySchema.Int, CopySchema.Int])
      })
      const [one, two] = [1, 2].map((n) => copy.Tuples.TupleSpace.is(CopySchema.Literal(n)))
      const takesOne = yield* Effect.forkChild(first.take([one!, copy.Tuples.TupleSpace.any]))
      yield* until(Effect.map(first.interests, (all) => all.length === 1))
      const takesTwo = yield* Effect.forkChild(other.take([two!, TupleSpace.any]))
      yield* until(Effect.map(first.interests, (all) => all.length === 2))
      yield* other.out([2, 0])
      assert.deepStrictEqual(yield* Fiber.join(takesTwo), [2, 0])
      yield* first.out([1, 0])
      assert.deepStrictEqual(yield* Fiber.join(takesOne), [1, 0])

      const target = StoreTupleSpace.make("target", { tuple: Schema.Tuple([Schema.Int, Schema.Int]) })
      yield* first.out([3, 0])
      assert.strictEqual(yield* other.collect([3, TupleSpace.any], target), 1)
    })
  })
}

it.effect("jobs that two copies add in one millisecond have different ids", () =>
  Effect.gen(function* () {
    yield* TestClock.adjust(1000)
    const queues = [DJobs, copy.DJobs].map(({ make }) => make("mails", { value: Schema.Int }))
    assert.strictEqual(new Set(yield* Effect.forEach(queues, (queue) => queue.add(1))).size, 2)
  }).pipe(Effect.provide(Store.layerMemory))
)

it.live("Store.layerMemory of both copies is the same store within one Layer build", () =>
  Effect.gen(function* () {
    const stores: Array<unknown> = []
    const user = () => Layer.effectDiscard(Effect.map(Store, (store) => stores.push(store)))
    yield* Layer.build(
      Layer.merge(Layer.provide(user(), Store.layerMemory), Layer.provide(user(), copy.Store.layerMemory))
    )
    assert.deepStrictEqual([stores.length, new Set(stores).size], [2, 1])
  })
)

it.live("a local tuple space collects into a local space of the other copy", () =>
  Effect.gen(function* () {
    const tuple = Schema.Tuple([Schema.Int])
    const from = LocalTupleSpace.make("from", { tuple })
    const into = copy.Tuples.LocalTupleSpace.make("into", { tuple })
    yield* from.out([1])
    assert.strictEqual(yield* from.collect([copy.Tuples.TupleSpace.any], into), 1)
  })
)

it.live("RaftBackend recognizes a LocalNetwork of the other copy as in-process", () =>
  Effect.gen(function* () {
    const backend = RaftBackend.layer({ id: "a", members: { a: "a" }, transport: new LocalNetwork() })
    const context = yield* Layer.build(copy.Store.layer(backend))
    assert.strictEqual(Context.get(context, Store).capabilities.reach, "process")
  })
)

it.live("a server serves handles of both copies, and one client serves the remote handles of both", () => {
  const shop = {
    ages: copy.DMap.make("ages", { key: CopySchema.String, value: CopySchema.Struct({ years: CopySchema.Int }) }),
    news: DTopic.make("news", { value: Schema.String }),
    mails: copy.DJobs.make("mails", { value: CopySchema.Int }),
    locks: copy.Lock.make("locks"),
    space: copy.Tuples.StoreTupleSpace.make("space", { tuple: CopySchema.Tuple([CopySchema.Int]) })
  }
  const [ours, theirs] = [Collections.remote(shop), copy.Collections.remote(shop)]
  const work = Effect.gen(function* () {
    yield* ours.locks.write("/a").withLock(theirs.ages.set("ada", { years: 36 }))
    assert.deepStrictEqual(yield* ours.ages.values(), [{ years: 36 }])
    assert.strictEqual((yield* Effect.flip(ours.ages.set("ada", { years: 0.5 }))).reason._tag, "InvalidInput")
    const again = yield* ours.locks.write("/a").withLock(Effect.flip(theirs.locks.write("/a").withLock(Effect.void)))
    assert.strictEqual(again.reason._tag, "AlreadyHeld")
    yield* theirs.news.publish("hello")
    yield* theirs.space.out([1])
    assert.deepStrictEqual(yield* ours.space.take([copy.Tuples.TupleSpace.any]), [1])
    yield* theirs.mails.add(7)
    const seen: Array<number> = []
    yield* Effect.forkChild(ours.mails.worker((value) => Effect.sync(() => void seen.push(value))))
    yield* until(Effect.sync(() => seen.length > 0))
  })
  return Effect.gen(function* () {
    const { port } = (yield* SocketServer.SocketServer).address as { port: number }
    yield* Effect.provide(work, copy.Client.layer(shop, `weft://127.0.0.1:${port}`))
  }).pipe(Effect.provide(Layer.provide(StoreServer.layerWith(shop, { port: 0 }), Store.layer(MemoryBackend.layer()))))
})
