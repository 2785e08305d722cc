/** The option `layer` of `Partitions.Service`, which builds services once for each partition. */
import { Context, Deferred, Effect, Layer, Schema, type Scope, Stream } from "effect"
import { Activity, Workflow, type WorkflowEngine } from "effect/workflow"
import { describe, expect, expectTypeOf, it } from "vitest"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import { DCounter, DJobs, Lock, Partitions, Store, type StoreError, Tx } from "../../src/index.ts"
import { keysOf, Servers, simulate } from "./support.ts"

class Index extends Context.Service<Index, number>()("Index") {}
class Pool extends Context.Service<Pool, object>()("Pool") {}

const counter = DCounter.make("counter", { partitionBy: "local" })
const credits = DJobs.make("credits", { value: Schema.Int })
const keys = keysOf(3)
const optionsOn = (servers: Servers) => ({ count: 3, backend: (index: number) => servers.layer(String(index)) })
const reaches = (count: number) => Tx.transact(Effect.flatMap(counter.get, (now) => Tx.check(now === count)))

describe("the Layer of a partition", () => {
  it("gives its services to get, at, all, merge and worker, and shares what is provided from outside", () => {
    const pools: Array<object> = []
    class Shards extends Partitions.Service<Shards>()("Shards", {
      ...optionsOn(new Servers()),
      layer: (index) =>
        Layer.effect(
          Index,
          Effect.map(
            Effect.tap(Pool, () => Store),
            (pool) => {
              pools.push(pool)
              return index
            }
          )
        )
    }) {}
    expectTypeOf(Shards.layer).toEqualTypeOf<Layer.Layer<Shards, StoreError, Pool>>()
    expectTypeOf(Shards.get(1)).toEqualTypeOf<Layer.Layer<Store | Index, StoreError, Shards>>()
    const test = Effect.gen(function* () {
      expect(yield* Effect.provide(Index, Shards.get(keys[2]!))).toBe(2)
      expect(yield* Effect.provide(Index, Shards.at(1))).toBe(1)
      expect(yield* Shards.all(Index)).toEqual([0, 1, 2])
      expect(new Set(yield* Stream.runCollect(Shards.merge(Stream.fromEffect(Index))))).toEqual(new Set([0, 1, 2]))
      yield* Effect.forkScoped(Shards.worker(credits, () => Effect.flatMap(Index, (index) => counter.add(index))))
      yield* Effect.provide(Effect.andThen(credits.add(0), reaches(2)), Shards.at(2))
      expect([pools.length, new Set(pools).size]).toEqual([3, 1])
    })
    return simulate(
      Effect.provide(
        Effect.scoped(test),
        Layer.provide(
          Shards.layer,
          Layer.sync(Pool, () => ({}))
        )
      )
    )
  })

  it("runs workflows in each partition, whose steps can send", () => {
    const Pay = Workflow.make("Pay", { payload: { to: Schema.Int, cents: Schema.Int }, idempotencyKey: () => "same" })
    class Shards extends Partitions.Service<Shards>()("Shards", {
      ...optionsOn(new Servers()),
      layer: (): Layer.Layer<WorkflowEngine.WorkflowEngine, StoreError, Store | Shards> => workflows
    }) {}
    const workflows = Pay.toLayer(({ cents, to }) =>
      Activity.make({ name: "send", execute: Effect.orDie(Shards.send(credits, to, cents)) })
    ).pipe(Layer.provideMerge(WeftWorkflow.layer()))
    const test = Effect.gen(function* () {
      yield* Effect.forkScoped(Shards.worker(credits, (cents) => counter.add(cents)))
      for (const from of [0, 1, 2])
        yield* Effect.provide(Pay.execute({ to: keys[(from + 1) % 3]!, cents: from + 1 }), Shards.at(from))
      for (const from of [0, 1, 2]) yield* Effect.provide(reaches(from + 1), Shards.at((from + 1) % 3))
    })
    return simulate(Effect.provide(Effect.scoped(test), Shards.layer))
  })

  it("can send while it is built, and use its store while it closes", () => {
    const closing = Effect.addFinalizer(() => Effect.orDie(counter.add(1)))
    class Shards extends Partitions.Service<Shards>()("Shards", {
      ...optionsOn(new Servers()),
      layer: (): Layer.Layer<never, StoreError, Store | Shards> =>
        Layer.effectDiscard(Effect.andThen(closing, Shards.send(credits, keys[0]!, 10)))
    }) {}
    const test = Effect.gen(function* () {
      expect(yield* Shards.all(counter.get)).toEqual([1, 1, 1])
      yield* Effect.forkScoped(Shards.worker(credits, (cents) => counter.add(cents)))
      yield* Effect.provide(reaches(61), Shards.at(0))
    })
    return simulate(
      Effect.andThen(Effect.provide(Effect.void, Shards.layer), Effect.provide(Effect.scoped(test), Shards.layer))
    )
  })

  it("is built in the background when its partition recovers, and is retried if that build fails", () =>
    simulate(
      Effect.gen(function* () {
        const servers = new Servers()
        yield* Effect.provide(Effect.void, servers.partitions(3).layer)
        const [built, isBack] = [[] as Array<number>, yield* Deferred.make<void>()]
        const build = (index: number) =>
          Effect.suspend(() => {
            built.push(index)
            if (index !== 1) return Effect.void
            return built.length === 3 ? Effect.fail("broken") : Deferred.succeed(isBack, undefined)
          })
        class Shards extends Partitions.Service<Shards>()("Shards", {
          ...optionsOn(servers),
          layer: (index) => Layer.effectDiscard(build(index))
        }) {}
        servers.down.add("1")
        yield* Layer.build(Shards.layer)
        expect(built).toEqual([0, 2])
        servers.down.clear()
        yield* Deferred.await(isBack)
        expect(built).toEqual([0, 2, 1, 1])
      })
    ))

  it("is not fenced by the lock of the caller that makes it build", () =>
    simulate(
      Effect.gen(function* () {
        const servers = new Servers()
        yield* Effect.provide(Effect.void, servers.partitions(3).layer)
        const inShared = Effect.provideContext(yield* Layer.build(Store.layerMemory))
        const late = Effect.delay(inShared(counter.add(1)), "1 hour")
        const hasFailed = yield* Deferred.make<void>()
        // After a failure in the background, the next call builds the Layer.
        const build = (index: number): Effect.Effect<unknown, string, Scope.Scope> =>
          index === 1 && Deferred.doneUnsafe(hasFailed, Effect.void) ? Effect.fail("broken") : Effect.forkScoped(late)
        class Shards extends Partitions.Service<Shards>()("Shards", {
          ...optionsOn(servers),
          layer: (index) => Layer.effectDiscard(build(index))
        }) {}
        servers.down.add("1")
        const shards = yield* Layer.build(Shards.layer)
        servers.down.clear()
        yield* Effect.andThen(Deferred.await(hasFailed), Effect.sleep("1 second"))
        const call = Effect.provide(Effect.provide(Effect.never, Shards.at(1)), shards)
        yield* Effect.timeoutOption(inShared(Lock.write("/a").withLock(call)), "1 minute")
        yield* Effect.sleep("2 hours")
        expect(yield* inShared(counter.get)).toBe(3)
      })
    ))

  it("releases all resources if its build fails at startup", () => {
    let open = 0
    const resource = Layer.effectDiscard(
      Effect.acquireRelease(
        Effect.sync(() => open++),
        () => Effect.sync(() => open--)
      )
    )
    const servers = new Servers()
    class Shards extends Partitions.Service<Shards>()("Shards", {
      count: 3,
      backend: (index) => Layer.merge(servers.layer(String(index)), Layer.fresh(resource)),
      layer: (index) =>
        Layer.provide(
          Layer.effectDiscard(index === 1 ? Effect.delay(Effect.fail("broken"), 10) : Effect.void),
          resource
        )
    }) {}
    return simulate(
      Effect.map(Effect.flip(Layer.build(Shards.layer)), (error) => expect([error, open]).toEqual(["broken", 0]))
    )
  })

  it("lets a workflow wait for the Layer of another partition outside a step", () => {
    const Visit = Workflow.make("Visit", { payload: {}, idempotencyKey: () => "same" })
    const visited = Deferred.makeUnsafe<void>()
    const visit = Activity.make({ name: "visit", execute: Effect.asVoid(Deferred.succeed(visited, undefined)) })
    class Shards extends Partitions.Service<Shards>()("Shards", {
      ...optionsOn(new Servers()),
      layer: (index): Layer.Layer<never, StoreError, Store | Shards> =>
        index === 0 ? workflows : Layer.effectDiscard(Effect.sleep("2 seconds"))
    }) {}
    const workflows = Layer.effectDiscard(Visit.execute({}, { discard: true })).pipe(
      Layer.provide(Visit.toLayer(() => Effect.orDie(Effect.provide(visit, Shards.at(1))))),
      Layer.provide(WeftWorkflow.layer())
    )
    return simulate(Effect.provide(Effect.timeout(Deferred.await(visited), "1 minute"), Shards.layer))
  })

  it("fails with advice if its build waits for the partitions, and succeeds if it forks that work", () => {
    const shardsWith = (
      run: <R>(work: Effect.Effect<unknown, StoreError, R>) => Effect.Effect<unknown, StoreError, R>
    ) => {
      class Shards extends Partitions.Service<Shards>()("Shards", {
        ...optionsOn(new Servers()),
        layer: (): Layer.Layer<never, StoreError, Shards> => Layer.effectDiscard(run(Shards.all(counter.add(1))))
      }) {}
      return Effect.provide(Shards.all(reaches(3)), Shards.layer)
    }
    return simulate(
      Effect.gen(function* () {
        expect((yield* Effect.flip(shardsWith((work) => work))).message).toContain("or fork that work")
        yield* shardsWith((work) => Effect.forkDetach(work))
      })
    )
  })
})
