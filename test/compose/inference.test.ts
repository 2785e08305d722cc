/**
 * A call has the same type inside `Effect.all` as in a constant. The compiler checks these tests
 * (`npm run check -- types`).
 *
 * `Effect.all` expects `Effect<any, any, any>`. If no argument mentions a type parameter, the compiler takes it from
 * that expected type instead of using its default. So the result of such a signature needs `Types.NoInfer`.
 */
import { Context, Effect, Layer, Schema, Stream } from "effect"
import type { Server } from "node:http"
import { expectTypeOf, it } from "vitest"
import * as PostgresTx from "@weft/backends/PostgresTx"
import {
  Backup,
  Coordination,
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Lock,
  Migrations,
  Partitions,
  Store,
  type StoreError,
  Tenants,
  Tx,
  View
} from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Replicated from "@weft/raft/Replicated"
import { Api, Login, ServerFunction, ServerQuery } from "@weft/server"
import * as ServerWorkflow from "@weft/server/ServerWorkflow"
import { Order } from "../../packages/server/test/support/orderApi.ts"
import * as StoreServer from "@weft/server/StoreServer"
import { LocalTupleSpace, StoreTupleSpace, type TupleSpace, Worker } from "@weft/tuplespace"

/** Compiles only if `Effect.all` of one effect has the types that this effect has alone. */
const same = <All, A, E, R>(
  _all: All,
  _alone: Effect.Effect<A, E, R>,
  ..._: Equal<All, Effect.Effect<[A], E, R>> extends true ? [] : [differ: never]
): void => {}

/** Compiles only if both arguments have the same type. */
const equal = <A, B>(_a: A, _b: B, ..._: Equal<A, B> extends true ? [] : [differ: never]): void => {}

type Equal<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false

const value = { value: Schema.Struct({ n: Schema.Int }) }
const entry = { key: Schema.String, ...value }
const users = DMap.make("users", entry)
const mails = DJobs.make("mails", value)
const backend = () => MemoryBackend.layer()
class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend }) {}
class Billing extends Store.named<Billing>()("Billing") {}
class Cluster extends Context.Service<Cluster, Replicated.Replicated<{}>>()("Cluster") {}

it("an effect, a stream or a Layer keeps its defaults inside Effect.all", () => {
  void ((server: Server, driver: PostgresTx.Driver<object>, node: Replicated.MakeOptions<{}>) => {
    same(Effect.all([Stream.runDrain(Backup.stream())]), Stream.runDrain(Backup.stream()))
    same(Effect.all([Backup.toFile("a")]), Backup.toFile("a"))
    same(Effect.all([Backup.restore(Stream.empty)]), Backup.restore(Stream.empty))
    same(Effect.all([Backup.raiseEpoch()]), Backup.raiseEpoch())
    same(Effect.all([Migrations.check([users])]), Migrations.check([users]))
    same(Effect.all([Layer.launch(Migrations.layerCheck([users]))]), Layer.launch(Migrations.layerCheck([users])))
    same(Effect.all([Migrations.migrate(users)]), Migrations.migrate(users))
    same(Effect.all([Migrations.drop("old")]), Migrations.drop("old"))
    same(Effect.all([Migrations.drop(users)]), Migrations.drop(users))
    same(Effect.all([Migrations.reset()]), Migrations.reset())
    same(Effect.all([mails.retryAll("dead")]), mails.retryAll("dead"))
    same(Effect.all([mails.removeAll("dead")]), mails.removeAll("dead"))
    same(Effect.all([mails.cancelAll("waiting")]), mails.cancelAll("waiting"))
    same(Effect.all([Stream.runDrain(Tx.live(users.size))]), Stream.runDrain(Tx.live(users.size)))
    same(Effect.all([Tx.explain(users.size)]), Tx.explain(users.size))
    same(Effect.all([Tx.versioned(users.size)]), Tx.versioned(users.size))
    same(Effect.all([PostgresTx.transact(users.size)]), PostgresTx.transact(users.size))
    same(
      Effect.all([PostgresTx.transactOn(driver, () => users.size)]),
      PostgresTx.transactOn(driver, () => users.size)
    )
    same(Effect.all([View.make(users.size)]), View.make(users.size))
    same(Effect.all([Lock.names()]), Lock.names())
    same(Effect.all([Shards.copyFrom(backend(), {})]), Shards.copyFrom(backend(), {}))
    same(Effect.all([Layer.launch(Replicated.layer(Cluster, node))]), Layer.launch(Replicated.layer(Cluster, node)))
    same(Effect.all([Layer.launch(StoreServer.layerWith({ users }))]), Layer.launch(StoreServer.layerWith({ users })))
    same(
      Effect.all([Layer.launch(StoreServer.layerRoute({ users }, { path: "/" }))]),
      Layer.launch(StoreServer.layerRoute({ users }, { path: "/" }))
    )
    same(
      Effect.all([Layer.launch(StoreServer.layerMount({ users }, { path: "/", server }))]),
      Layer.launch(StoreServer.layerMount({ users }, { path: "/", server }))
    )
  })
})

it("a declaration keeps its defaults where its type arguments may be any", () => {
  const [doc, tuple] = [{ ...value, initial: { n: 0 } }, Schema.Tuple([Schema.String])]
  const [run, authenticate] = [() => Effect.void, () => Effect.succeed({ user: "ada", expiresAtMillis: 0 })]
  equal(DBytes.make("a") satisfies DBytes.DBytes<any>, DBytes.make("a"))
  equal(DCounter.make("a") satisfies DCounter.DCounter<any>, DCounter.make("a"))
  equal(
    DCounter.byKey("a", { key: Schema.String }) satisfies DCounter.ByKey<any, any>,
    DCounter.byKey("a", { key: Schema.String })
  )
  equal(DDoc.make("a", doc) satisfies DDoc.DDoc<any, any>, DDoc.make("a", doc))
  equal(DJobs.make("a", value) satisfies DJobs.DJobs<any, any, any, any, any>, DJobs.make("a", value))
  equal(DList.make("a", value) satisfies DList.DList<any, any>, DList.make("a", value))
  equal(DMap.make("a", entry) satisfies DMap.DMap<any, any, any>, DMap.make("a", entry))
  equal(DMap.indexed("a", entry) satisfies DMap.DMap<any, any, any>, DMap.indexed("a", entry))
  equal(
    DPriorityQueue.make("a", value) satisfies DPriorityQueue.DPriorityQueue<any, any>,
    DPriorityQueue.make("a", value)
  )
  equal(DQueue.make("a", value) satisfies DQueue.DQueue<any, any>, DQueue.make("a", value))
  equal(DRef.make("a", doc) satisfies DRef.DRef<any, any>, DRef.make("a", doc))
  equal(
    DSet.make("a", { value: Schema.String }) satisfies DSet.DSet<any, any>,
    DSet.make("a", { value: Schema.String })
  )
  equal(DTopic.make("a", value) satisfies DTopic.DTopic<any, any>, DTopic.make("a", value))
  equal(Coordination.make() satisfies Coordination.Coordination<any>, Coordination.make())
  equal(Lock.make("a") satisfies Lock.Tree<Lock.Path, any>, Lock.make("a"))
  equal(
    LocalTupleSpace.make("a", { tuple }) satisfies TupleSpace.TupleSpace<any, any, any>,
    LocalTupleSpace.make("a", { tuple })
  )
  equal(
    StoreTupleSpace.make("a", { tuple }) satisfies TupleSpace.TupleSpace<any, any, any>,
    StoreTupleSpace.make("a", { tuple })
  )
  equal(
    Worker.make("a", { input: Schema.Int, run }) satisfies Worker.Worker<any, any, any, any>,
    Worker.make("a", { input: Schema.Int, run })
  )
  equal(
    Partitions.Service<Shards>()("a", { count: 2, backend }) satisfies { layer: Layer.Layer<any, any, any> },
    Partitions.Service<Shards>()("a", { count: 2, backend })
  )
  equal(
    Tenants.Service<Shards>()("a", { backend }) satisfies { layer: Layer.Layer<any, any, any> },
    Tenants.Service<Shards>()("a", { backend })
  )
  equal(Api.fn("a") satisfies Api.Declaration<ServerFunction.ServerFunction<any, any, any, any>, any>, Api.fn("a"))
  equal(
    Login.make({ authenticate, permissions: {} }) satisfies Login.Login<any, any>,
    Login.make({ authenticate, permissions: {} })
  )
  equal(
    (ServerFunction.make("a", { run }) satisfies ServerFunction.ServerFunction<any, any, any, any>)(),
    ServerFunction.make("a", { run })()
  )
  equal(
    (ServerQuery.make("a", { run }) satisfies ServerQuery.ServerQuery<any, any, any, any>)(),
    ServerQuery.make("a", { run })()
  )
  type AnyWorkflow = ServerWorkflow.ServerWorkflow<any, any, any, any, any>
  equal(ServerWorkflow.make(Order) satisfies AnyWorkflow, ServerWorkflow.make(Order))
  equal(Api.workflow(Order) satisfies Api.Declaration<AnyWorkflow, any>, Api.workflow(Order))
})

it("an annotation can't put a collection into a named store", () => {
  // @ts-expect-error The option `store` is missing.
  void (DCounter.make("a") satisfies DCounter.DCounter<Billing>)
})

// `NoInfer` of a contravariant parameter, such as the path of a lock, would make `ReturnType` fall back to `any`.
it("ReturnType works for the functions that declare things", () => {
  expectTypeOf<ReturnType<typeof Lock.make>>().not.toBeAny()
  expectTypeOf<ReturnType<typeof DJobs.make>>().not.toBeAny()
  expectTypeOf<ReturnType<typeof DMap.indexed>>().not.toBeAny()
  expectTypeOf<ReturnType<typeof Api.fn>>().not.toBeAny()
})

it("generic code passes its store on", () => {
  const counterIn = <Id>(store: Context.Key<Id, Store["Service"]>): DCounter.DCounter<Id> =>
    DCounter.make("a", { store })
  const liveIn = <Id>(store: Context.Key<Id, Store["Service"]>) => Tx.live(counterIn(store).get, { store })
  expectTypeOf(liveIn(Billing)).toEqualTypeOf<Stream.Stream<number, StoreError, Billing>>()
})

it("a handler's Scope is not its caller's", () => {
  const handler = () => Effect.addFinalizer(() => Effect.void)
  const value = Schema.Int
  const [jobs, queue] = [DJobs.make("jobs", { value }), DQueue.make("queue", { value })]
  const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]) })
  const subscription = DTopic.make("topic", { value }).subscribe("mailer")
  const all = Effect.all([
    jobs.worker(handler),
    jobs.process(handler),
    jobs.batchWorker(() => Effect.as(handler(), []), { size: 1 }),
    queue.worker(handler),
    queue.process(handler),
    space.worker([1], handler),
    space.process([1], handler),
    Effect.flatMap(subscription, ({ process, worker }) => Effect.all([process(handler), worker(handler)]))
  ])
  expectTypeOf<Effect.Services<typeof all>>().toEqualTypeOf<Store>()
})
