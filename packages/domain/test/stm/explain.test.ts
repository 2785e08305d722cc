/** `Tx.explain` changes nothing, and says what a real run of the same body does. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Option, Schema, Stream } from "effect"
import { KeyValueStore, RateLimiter } from "effect/persistence"
import { Backup, DCounter, DJobs, DMap, DQueue, Store, Tx } from "@weft/domain"
import * as WeftKeyValueStore from "@weft/domain/effect/WeftKeyValueStore"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Backend } from "../../src/backend/Backend.ts"
import { outsideTransactions } from "../../src/stm/context/outsideTransactions.ts"

const accounts = DMap.make("accounts", { key: Schema.String, value: Schema.Int })
const visits = DCounter.make("visits")
const mails = DJobs.make("mails", { value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.String })

const fill = Effect.all([
  accounts.setMany(Object.entries({ ada: 100, bob: 0, cy: 5 })),
  visits.add(1),
  mails.add("hello"),
  inbox.offerAll(["a", "b", "c"])
])

const transfer = Tx.fn("transfer")(function* (cents: number) {
  const left = yield* accounts.modify("ada", (balance) => balance - cents)
  yield* accounts.modify("bob", (balance) => balance + cents)
  yield* visits.add(1)
  return left
})

const inMemory = Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), MemoryBackend.layer())

it.effect("Tx.explain lists reads, writes, round trips and conflicts, and commits nothing", () =>
  Effect.gen(function* () {
    yield* fill
    const version = Effect.flatMap(Backend, ({ read }) => read({ keys: [], ranges: [] }))
    const before = yield* version
    let hooks = 0
    const hook = Tx.onCommit(Effect.sync(() => hooks++))
    const found = yield* Tx.explain(Effect.all([transfer(30), accounts.entries({ prefix: "c" }), hook]))
    assert.deepStrictEqual([yield* version, hooks], [before, 0])
    assert.deepStrictEqual(Option.getOrThrow(found.value)[1], [["cy", 5]])
    assert.deepStrictEqual(found.reads, ["accounts: ada", "accounts: bob", "accounts: a range of keys (1 read)"])
    assert.deepStrictEqual(found.writes, ["sets accounts: ada", "sets accounts: bob", "adds 1 to visits: its value"])
    const trips = [["accounts: ada"], ["accounts: bob"], ["accounts: a range of keys"], ["commit"]]
    assert.deepStrictEqual(found.roundTrips, trips)
    const [keys, range] = found.conflicts
    assert.deepStrictEqual([...keys!.reads, ...range!.reads], found.reads)
    assert.match(keys!.remedies.join(), /DCounter.*ServerFunction/)
    assert.match(range!.remedies[0]!, /narrower range/)
    assert.include(String(found), "Round trip 2: accounts: bob\n")
  }).pipe(Effect.provide(inMemory))
)

it.effect("counts the round trips that a remote store gets from a real run", () =>
  Effect.gen(function* () {
    const { capabilities, changes, commit, outcome, read } = yield* Backend
    let calls = 0
    const counted = <A, E>(call: Effect.Effect<A, E>) =>
      Effect.suspend(() => {
        calls++
        return call
      })
    const remote = Backend.of({
      capabilities: { ...capabilities, reach: "network" },
      changes,
      outcome,
      commit: (requests) => counted(commit(requests)),
      read: (request) => counted(read(request))
    })
    const bodies: ReadonlyArray<Effect.Effect<unknown, unknown, Store>> = [
      transfer(1),
      Effect.all([accounts.get("ada"), accounts.get("bob"), visits.get], { concurrency: 3 }),
      accounts.set("dan", 1),
      Effect.andThen(accounts.size, mails.add("hi")),
      Effect.suspend(() => Effect.flatMap(inbox.take, (id) => mails.add("hi", { id })))
    ]
    const real = Effect.forEach(bodies, (body) =>
      Effect.gen(function* () {
        yield* Tx.transact(body)
        calls = 0
        yield* Tx.transact(body)
        return calls
      })
    )
    const measured = yield* Effect.provide(Effect.andThen(fill, real), Store.layer(Layer.succeed(Backend, remote)))
    const explained = yield* Effect.forEach(bodies, (body) => Tx.explain(body))
    assert.deepStrictEqual(
      explained.map(({ roundTrips }) => roundTrips.length),
      measured
    )
  }).pipe(Effect.provide(inMemory))
)

it.effect("Tx.explain lists all round trips even if a conflict makes the body run again", () =>
  Effect.gen(function* () {
    const store = yield* Effect.tap(Store, () => fill)
    const other = Effect.provideService(
      outsideTransactions(
        accounts.setMany([
          ["ada", 1],
          ["bob", 2]
        ])
      ),
      Store,
      store
    )
    const numbers: Array<number> = []
    const body = Effect.gen(function* () {
      const { number } = yield* Tx.attempt
      numbers.push(number)
      yield* accounts.get("ada")
      if (number === 1) yield* other
      yield* accounts.get("bob")
    })
    // This store forgets old versions, so a reader can't stay at its snapshot.
    const { capabilities, changes, commit, outcome, read } = yield* Backend
    const forgetful = Backend.of({
      capabilities,
      changes,
      commit,
      outcome,
      read: ({ at, ...request }) =>
        Effect.map(read(request), (reply) =>
          at === undefined || at === reply.version ? reply : { ...reply, changed: "unknown" }
        )
    })
    const found = yield* Effect.provide(Tx.explain(body), Store.layer(Layer.succeed(Backend, forgetful)))
    assert.strictEqual(numbers.at(-1), 2)
    assert.deepStrictEqual(found.roundTrips, [["accounts: ada"], ["accounts: bob"]])
  }).pipe(Effect.provide(inMemory))
)

it.effect("Tx.explain returns immediately for a body that would block, and fails with the body's error", () =>
  Effect.gen(function* () {
    yield* fill
    const waiting = yield* Tx.explain(Effect.flatMap(visits.addAndGet(1), (count) => Tx.check(count > 5)))
    assert.deepStrictEqual([waiting.value, waiting.reads, waiting.writes], [Option.none(), ["visits: its value"], []])
    assert.strictEqual(yield* Effect.flip(Tx.explain(Effect.andThen(visits.add(1), Effect.fail("no")))), "no")
    assert.strictEqual(yield* visits.get, 1)
  }).pipe(Effect.provide(inMemory))
)

it.effect("includes the operations of services that have captured the Store, as a real transaction does", () =>
  Effect.gen(function* () {
    const [store, values] = yield* Effect.all([Store, KeyValueStore.KeyValueStore, fill])
    const body = Effect.andThen(Effect.provideService(transfer(30), Store, store), values.set("last", "ada"))
    const { reads, writes } = yield* Tx.explain(body)
    assert.includeMembers([...reads], ["accounts: ada", "accounts: bob"])
    assert.match(writes.join(), /sets accounts: ada.*: last/)
    assert.deepStrictEqual([yield* accounts.get("ada"), yield* values.get("last")], [Option.some(100), undefined])
    const elsewhere = Effect.provide(transfer(30), Layer.fresh(Store.layerMemory))
    assert.match(String(yield* Effect.exit(Tx.explain(elsewhere))), /StoreMismatch/)
  }).pipe(Effect.provide(Layer.provideMerge(WeftKeyValueStore.layer(), inMemory)))
)

it.effect.each(["fixed-window", "token-bucket"] as const)(
  "a %s rate limiter returns its real result, but consumes no tokens",
  (algorithm) =>
    Effect.gen(function* () {
      const limiter = yield* RateLimiter.RateLimiter
      const take = Effect.map(
        limiter.consume({ algorithm, key: "ada", limit: 2, window: "1 hour" }),
        (it) => it.remaining
      )
      const explained = Effect.map(Tx.explain(take), ({ value }) => Option.getOrThrow(value))
      assert.deepStrictEqual(yield* Effect.all([explained, take, explained, take]), [1, 1, 0, 0])
      assert.propertyVal(yield* Effect.flip(explained), "_tag", "RateLimiterError")
    }).pipe(
      Effect.provide(RateLimiter.layer.pipe(Layer.provide(WeftRateLimiter.layerStore()), Layer.provideMerge(inMemory)))
    )
)

it.effect("Tx.explain refuses operations that commit on their own, such as a restore", () =>
  Effect.gen(function* () {
    const backup = Stream.fromIterable(yield* Stream.runCollect(Backup.stream()))
    yield* fill
    const bodies = [Backup.restore(backup, { replace: true }), DMap.dropUnusedIndexes(accounts)]
    for (const body of bodies)
      assert.match(
        String(yield* Effect.exit(Tx.explain<unknown, unknown, Store>(body))),
        /commits on its own|can't run inside a transaction/
      )
    assert.strictEqual(yield* visits.get, 1)
  }).pipe(Effect.provide(inMemory))
)

it.effect("says that a long reader keeps its snapshot, and that the same body with a write has conflicts", () =>
  Effect.gen(function* () {
    yield* accounts.setMany(Array.from({ length: 20 }, (_, i) => [`account ${i}`, i]))
    const reader = yield* Tx.explain(accounts.entries())
    assert.deepStrictEqual([reader.keepsSnapshot, reader.conflicts], [true, []])
    assert.include(String(reader), "keeps its snapshot")
    const writer = yield* Tx.explain(Effect.andThen(accounts.entries(), visits.add(1)))
    assert.deepStrictEqual([writer.keepsSnapshot, writer.conflicts.length], [false, 1])
  }).pipe(Effect.provide(Store.layerMemory))
)
