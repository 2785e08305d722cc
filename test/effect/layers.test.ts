/**
 * Tests Weft's layers for Effect's `KeyValueStore`, `Persistence`, `PersistedQueue`, `RateLimiter` and cluster: what
 * the conformance suites don't cover, and Effect's own modules on top of these layers.
 */
import { assert, describe, it, layer } from "@effect/vitest"
import { Context, Deferred, Duration, Effect, Layer, Random, Schema } from "effect"
import {
  ClusterSchema,
  ClusterWorkflowEngine,
  Entity,
  MessageStorage,
  Runner,
  RunnerAddress,
  RunnerHealth,
  Runners,
  RunnerStorage,
  ShardId,
  Sharding,
  ShardingConfig
} from "effect/cluster"
import {
  KeyValueStore,
  Persistable,
  PersistedCache,
  PersistedQueue,
  Persistence,
  RateLimiter
} from "effect/persistence"
import { Rpc } from "effect/rpc"
import { TestClock } from "effect/testing"
import { Activity, DurableClock, Workflow } from "effect/workflow"
import { DJobs, DMap, DRef, Store, Tx } from "@weft/domain"
import * as Sessions from "@weft/domain/internal/Sessions"
import { outsideTransactions } from "@weft/domain/internal"
import * as WeftCluster from "@weft/domain/effect/WeftCluster"
import * as WeftKeyValueStore from "@weft/domain/effect/WeftKeyValueStore"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import * as Make from "@weft/domain/test/effect/clusterMessages"
import { inBoth, stores } from "./stores.ts"
import { chooseSeed } from "@weft/domain/testing/Prng"

const onStore = <S, E>(layer: Layer.Layer<S, E, Store>) => Layer.provideMerge(layer, Layer.fresh(Store.layerMemory))

describe("KeyValueStore", () => {
  it.effect("joins transactions, which make the changes of a SchemaStore atomic", () =>
    Effect.gen(function* () {
      const store = yield* KeyValueStore.KeyValueStore
      yield* store.set("a", "1")
      yield* Effect.flip(Tx.transact(Effect.andThen(store.set("a", "2"), Effect.fail("no"))))
      assert.strictEqual(yield* store.get("a"), "1")
      const counts = KeyValueStore.toSchemaStore(store, Schema.Int)
      const add = Tx.transact(counts.modify("a", (n) => n + 1))
      yield* Effect.all(
        Array.from({ length: 50 }, () => add),
        { concurrency: "unbounded" }
      )
      assert.strictEqual(yield* store.get("a"), "51")
    }).pipe(Effect.provide(onStore(WeftKeyValueStore.layer())))
  )

  it.effect("an error says which method failed for which key, and why", () =>
    Effect.gen(function* () {
      const store = yield* KeyValueStore.KeyValueStore
      const error = yield* Effect.flip(store.set("\ud800", "x"))
      assert.deepInclude({ ...error }, { method: "set", key: "\ud800" })
      assert.include(error.message, "lone surrogate")
      assert.include((yield* Effect.flip(store.get("k".repeat(5_000)))).message, "keyBytes is at most 4096")
    }).pipe(Effect.provide(onStore(WeftKeyValueStore.layer())))
  )
})

class User extends Persistable.Class<{ payload: { readonly id: number } }>()("User", {
  primaryKey: ({ id }) => `${id}`,
  success: Schema.Struct({ name: Schema.String })
}) {}

describe("Persistence", () => {
  it.effect("a result that one process has looked up is cached for the others", () =>
    Effect.gen(function* () {
      let lookups = 0
      const results = () => Persistence.layer.pipe(Layer.provide(WeftPersistence.layerBacking()))
      const names: Array<string> = []
      for (const process of yield* inBoth(stores["memory"]!, results)) {
        const lookup = ({ id }: User) => Effect.sync(() => ({ name: `user ${id}, lookup ${++lookups}` }))
        const cache = yield* PersistedCache.make(lookup, { storeId: "users", timeToLive: () => "1 hour" }).pipe(
          Effect.provideContext(process)
        )
        names.push((yield* cache.get(new User({ id: 1 }))).name)
      }
      assert.deepStrictEqual(names, ["user 1, lookup 1", "user 1, lookup 1"])
    })
  )
})

describe("PersistedQueue", () => {
  const queues = () => PersistedQueue.layer.pipe(Layer.provide(WeftPersistedQueue.layerStore()))
  const mails = PersistedQueue.make({ name: "mails", schema: Schema.String })

  it("an element whose handler is interrupted again and again does not block the queue", () =>
    Effect.gen(function* () {
      const queue = yield* mails
      yield* Effect.forEach(["slow", "quick"], (mail) => queue.offer(mail))
      const takeAndGiveUp = Effect.flatMap(Deferred.make<string>(), (taken) =>
        Effect.raceFirst(
          queue.take((mail) => Effect.andThen(Deferred.succeed(taken, mail), Effect.never)),
          Deferred.await(taken)
        )
      )
      assert.deepStrictEqual(yield* Effect.replicateEffect(takeAndGiveUp, 3), ["slow", "slow", "quick"])
    }).pipe(Effect.provide(Layer.provide(queues(), Store.layerMemory)), Effect.runPromise))

  it.effect("Effect's cleanup removes the elements that are done from the store", () =>
    Effect.gen(function* () {
      const queue = yield* mails
      const count = 30
      yield* Effect.replicateEffect(
        Effect.andThen(
          queue.offer("news"),
          queue.take(() => Effect.void)
        ),
        count
      )
      const { backend } = (yield* Store).engine
      const cells = Effect.map(
        backend.read({ keys: [], ranges: [{ start: "", end: "\xff" }] }),
        ({ ranges }) => ranges[0]!.filter(({ key }) => key.includes("effect/queue/mails")).length
      )
      assert.isAbove(yield* cells, count)
      yield* Layer.build(Layer.provide(PersistedQueue.layerCleanup({ timeToLive: 0 }), WeftPersistedQueue.layerStore()))
      while ((yield* cells) >= count) yield* Effect.yieldNow
    }).pipe(Effect.provide(Layer.provideMerge(queues(), Store.layerMemory)))
  )

  it.effect("an element that can't be decoded is dead-lettered with the Schema's error", () =>
    Effect.gen(function* () {
      const [numbers, queue] = [yield* PersistedQueue.make({ name: "mails", schema: Schema.Int }), yield* mails]
      yield* numbers.offer(7)
      yield* queue.offer("news")
      yield* queue.take(() => Effect.void)
      const jobs = DJobs.make("effect/queue/mails", { value: Schema.fromJsonString(Schema.Unknown) })
      assert.include(JSON.stringify(yield* jobs.list("dead")), "Expected string")
    }).pipe(Effect.provide(onStore(queues())))
  )

  it.live("take returns its handler's result, even if the element was removed meanwhile", () =>
    Effect.gen(function* () {
      const queue = yield* mails
      yield* queue.offer("old news", { id: "a" })
      const job = DJobs.make("effect/queue/mails", { value: Schema.fromJsonString(Schema.Unknown) })
      assert.isTrue(yield* queue.take(() => job.remove("a")))
    }).pipe(Effect.provide(onStore(queues())))
  )

  it.live("take fails if its session has expired and another process has taken the element", () =>
    Effect.gen(function* () {
      const [a, b] = yield* stores["memory"]!
      const open = Effect.flatMap(Layer.build(queues()), (context) => Effect.provideContext(mails, context))
      const [mine, yours] = [yield* Effect.provideContext(open, a), yield* Effect.provideContext(open, b)]
      yield* mine.offer("news")
      const handler = Effect.gen(function* () {
        const session = yield* Sessions.current(Store)
        for (let beat = 0; beat < 10; beat++) yield* Effect.provideContext(Sessions.remove(Store, session.id, beat), b)
        const attempts = yield* yours.take((_, { attempts }) => Effect.succeed(attempts))
        // Now this process notices that its session has ended.
        yield* Sessions.renew(Store, session)
        assert.strictEqual(attempts, 2)
      })
      const error = yield* Effect.flip(mine.take(() => Effect.provideContext(handler, a)))
      assert.include(error.message, "has not confirmed")
    })
  )
})

describe("RateLimiter", () => {
  it.effect("tokens consumed inside a transaction are not refunded if it fails", () =>
    Effect.gen(function* () {
      const limiter = yield* RateLimiter.RateLimiterStore
      const take = limiter.fixedWindow({ key: "api", tokens: 1, limit: 5, refillRate: Duration.seconds(1) })
      yield* Effect.flip(Tx.transact(Effect.andThen(take, Effect.fail("no"))))
      assert.deepStrictEqual(yield* take, [2, 5_000])
    }).pipe(Effect.provide(onStore(WeftRateLimiter.layerStore())))
  )

  it.effect("returns the same results as Effect's store in memory for random calls", () =>
    Effect.gen(function* () {
      const seed = chooseSeed()
      const build = (layer: Layer.Layer<RateLimiter.RateLimiterStore, never, Store>) =>
        Effect.map(Layer.build(onStore(layer)), (context) => Context.get(context, RateLimiter.RateLimiterStore))
      const both = [yield* build(WeftRateLimiter.layerStore()), yield* build(RateLimiter.layerStoreMemory)]
      const between = (min: number, max: number) => Random.nextIntBetween(min, max)
      const program = Effect.gen(function* () {
        for (let step = 0; step < 200; step++) {
          const key = `${yield* between(0, 1)}`
          const tokens = yield* between(0, 4)
          const refillRate = Duration.millis(250)
          const [kind, epoch, seconds] = [yield* between(0, 3), yield* between(0, 6), yield* between(1, 30)]
          const limit = (yield* between(0, 1)) === 0 ? undefined : 5
          const results = yield* Effect.forEach(both, (store): Effect.Effect<unknown, unknown> => {
            if (kind === 0) return store.fixedWindow({ key, tokens, refillRate, limit })
            if (kind === 1) {
              const allowOverflow = limit === undefined
              return store.tokenBucket({ key, tokens, refillRate, limit: 5, allowOverflow })
            }
            if (kind === 2) {
              const fallbackWindow = Duration.seconds(20)
              const request = { key, tokens: tokens + 1, fallbackLimit: 5, fallbackWindow }
              return Effect.map(store.adaptiveConsume(request), ({ delay, epoch, phase }) => [
                Math.round(Duration.toMillis(delay)),
                epoch,
                phase
              ])
            }
            const retryAfter = Duration.seconds(seconds)
            return store.adaptiveFeedback({ key, tokens: 1, epoch, status: 429, retryAfter })
          })
          assert.deepStrictEqual(results[0], results[1], `step ${step}; replay: WEFT_SEED=${seed}`)
          yield* TestClock.adjust((yield* between(0, 3)) * 500)
        }
      })
      yield* Random.withSeed(program, seed)
    })
  )
})

const shards = [Make.shard, ShardId.make("default", 8)]
const address = RunnerAddress.make("localhost", 34_431)
const runner = Runner.make({ address, groups: ["default"], weight: 1 })
const locks = DMap.make("cluster/shards", { key: Schema.String, value: Schema.String })

/** Ends the sessions that hold shards, as other processes do when the holder sends no heartbeats. */
const endHolders = Effect.gen(function* () {
  for (const session of new Set(yield* locks.values())) {
    for (let heartbeat = 0; heartbeat < 10; heartbeat++) yield* Sessions.remove(Store, session, heartbeat)
  }
})

const total = DRef.make("total", { value: Schema.Int, initial: 0 })
const Total = Entity.make("Total", [Rpc.make("Add", { payload: Schema.Int, success: Schema.Int })])
  .annotateRpcs(ClusterSchema.Persisted, true)
  .annotateRpcs(ClusterSchema.WithTransaction, true)

describe("cluster", () => {
  it.effect("a process that has lost its shards gets no messages, and can store no replies", () =>
    Effect.gen(function* () {
      const [a, b] = yield* stores["memory"]!
      const open = Layer.build(WeftCluster.layer())
      const [first, second] = [yield* Effect.provideContext(open, a), yield* Effect.provideContext(open, b)]
      const [mine, yours] = [
        Context.get(first, RunnerStorage.RunnerStorage),
        Context.get(second, RunnerStorage.RunnerStorage)
      ]
      const messages = Context.get(first, MessageStorage.MessageStorage)
      yield* mine.register(runner, true)
      assert.deepStrictEqual(yield* mine.acquire(address, shards), shards)
      const request = Make.plain(1)
      yield* messages.saveRequest(request)
      assert.strictEqual((yield* messages.unprocessedMessages(shards)).length, 1)

      // Another process with the same address, by mistake or after a crash, has to wait.
      yield* yours.register(runner, true)
      assert.deepStrictEqual(yield* yours.acquire(address, shards), [])
      yield* Effect.provideContext(endHolders, b)
      assert.deepStrictEqual(yield* yours.acquire(address, shards), shards)

      assert.deepStrictEqual(yield* mine.refresh(address, shards), [])
      yield* messages.resetShards(shards)
      assert.deepStrictEqual(yield* messages.unprocessedMessages(shards), [])
      const error = yield* Effect.flip(messages.saveReply(Make.exit(request, 1)))
      assert.include(String(error.cause), "lost the shard default:7")
      const next = Context.get(second, MessageStorage.MessageStorage)
      assert.strictEqual((yield* next.unprocessedMessages(shards)).length, 1)
      yield* next.saveReply(Make.exit(request, 2))
    })
  )
})

const Order = Workflow.make("Order", {
  payload: { id: Schema.String },
  success: Schema.Int,
  idempotencyKey: ({ id }) => id
})

/** How often each handler has run. */
const runs = { add: 0, charge: 0 }

const handlers = Layer.mergeAll(
  Total.toLayer(
    {
      Add: ({ payload }) =>
        Effect.gen(function* () {
          const before = yield* total.get
          // Makes the first attempt conflict.
          if (runs.add++ === 0) yield* outsideTransactions(total.set(100))
          yield* total.set(before + payload)
          return before + payload
        }).pipe(Effect.orDie)
    },
    { disableFatalDefects: true }
  ),
  Order.toLayer(() =>
    Effect.gen(function* () {
      const execute = Effect.sync(() => ++runs.charge)
      const charged = yield* Activity.make({ name: "charge", success: Schema.Int, execute })
      // It suspends the workflow, and a delayed message wakes it.
      yield* DurableClock.sleep({ name: "pause", duration: "50 millis", inMemoryThreshold: 0 })
      return charged
    })
  )
)

/** A single runner, on a store in memory. */
const oneRunner = handlers.pipe(
  Layer.provideMerge(ClusterWorkflowEngine.layer),
  Layer.provideMerge(Layer.provideMerge(Sharding.layer, Runners.layerNoop)),
  Layer.provide(RunnerHealth.layerNoop),
  Layer.provideMerge(WeftCluster.layer()),
  Layer.provide(ShardingConfig.layer({ entityMessagePollInterval: "100 millis", shardsPerGroup: 20 })),
  Layer.provideMerge(Layer.fresh(Store.layerMemory))
)

layer(oneRunner, { excludeTestServices: true })("a cluster of one process", (it) => {
  it.effect("after a conflict, a transactional handler responds with the committed attempt's result", () =>
    Effect.gen(function* () {
      const client = yield* Total.client
      assert.strictEqual(yield* client("a").Add(1), 101)
      assert.deepStrictEqual([runs.add, yield* total.get], [2, 101])
    })
  )

  it.effect("a workflow resumes after a durable sleep, and each of its activities runs once", () =>
    Effect.gen(function* () {
      assert.strictEqual(yield* Order.execute({ id: "one" }), 1)
      assert.strictEqual(yield* Order.execute({ id: "one" }), 1)
    })
  )
})
