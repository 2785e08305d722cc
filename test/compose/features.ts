/** The rows of the table in `everywhere.test.ts`: one call of each feature, in an application that is wired as usual. */
import { Context, Duration, Effect, Layer, Option, Schema, Stream } from "effect"
import { CircuitBreaker, KeyValueStore, PersistedQueue, Persistence, RateLimiter } from "effect/persistence"
import { SocketServer } from "effect/socket"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import {
  Archive,
  Backup,
  Catalog,
  Changes,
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
  Tenants,
  Partitions,
  Store,
  Tx
} from "@weft/domain"
import * as WeftCircuitBreaker from "@weft/domain/effect/WeftCircuitBreaker"
import * as WeftKeyValueStore from "@weft/domain/effect/WeftKeyValueStore"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Client, Collections, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { StoreTupleSpace } from "@weft/tuplespace"

/** The table also has the calls that the types reject, because a service can hide a requirement. */
export type Step<A = unknown> = Effect.Effect<A, unknown, any>

export interface Feature {
  /** The public module, and after a colon what the row does with it. */
  readonly name: string
  /** In a transaction, a call joins it to read or to write, commits in each attempt, or is refused. */
  readonly kind: "reads" | "writes" | "commitsAlone" | "isRefused"
  readonly before?: Step
  readonly call: Step
  /** Counts how often the call has taken effect. Absent if the call changes nothing. */
  readonly count?: Step<number>
  /** Set if the call takes effect some time after it has returned. */
  readonly isLate?: true
}

class Billing extends Store.named<Billing>()("billing") {}
class Orgs extends Tenants.Service<Orgs>()("Tenants", {
  backend: (_: string) => MemoryBackend.layer(),
  idleTimeToLive: "1 hour"
}) {}
class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => MemoryBackend.layer() }) {}

/** A service that keeps the `Store` on which it was built. */
class Repository extends Context.Service<Repository, { readonly add: Step }>()("Repository") {}

const counts = DCounter.byKey("counts", { key: Schema.String, partitionBy: "local" })
const bills = DCounter.make("bills", { store: Billing })
const value = Schema.Int
const [list, queue, topic] = [
  DList.make("list", { value }),
  DQueue.make("queue", { value }),
  DTopic.make("topic", { value })
]
const leased = DQueue.make("leased", { value })
const urgent = DPriorityQueue.make("urgent", { value })
const map = DMap.make("map", { key: Schema.String, value })
const set = DSet.make("set", { value })
const ref = DRef.make("ref", { value, initial: 0 })
const doc = DDoc.make("doc", { value: Schema.Struct({ n: value }), initial: { n: 0 } })
const bytes = DBytes.make("bytes")
const idle = DJobs.make("idle", { value })
const jobs = DJobs.make("jobs", { value: Schema.String, result: Schema.Void })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]) })

export const workflow = (name: string) =>
  Workflow.make(name, { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id })
const [Plain, Waiting] = [workflow("Plain"), workflow("Waiting")]
const Go = DurableDeferred.make("go")
const countStep = (id: string) => Activity.make({ name: "count", execute: Effect.orDie(counts.add(id, 1)) })

const far = { counter: DCounter.make("far") }
const add = ServerFunction.make("add", { payload: {}, success: Schema.Void, run: () => counts.add("function", 1) })
const read = ServerQuery.make("read", { payload: {}, success: value, run: () => counts.get("query") })

const inTenant = Effect.provide(Orgs.get("acme"))
const inShard = Effect.provide(Shards.get("acme"))
const plusOne = (n: number) => n + 1
const persisted = PersistedQueue.make({ name: "persisted", schema: value })
const results = Effect.flatMap(Persistence.BackingPersistence, ({ make }) => make("results"))
const consume = (tokens: number) =>
  RateLimiter.RateLimiter.use((limiter) => limiter.consume({ key: "a", limit: 10, window: "1 day", tokens }))

const row = (
  name: string,
  kind: Feature["kind"],
  call: Step,
  count?: Step<number>,
  more?: Partial<Feature>
): Feature => ({
  name,
  kind,
  call,
  ...(count && { count }),
  ...more
})

export const features: ReadonlyArray<Feature> = [
  row("DCounter", "writes", counts.add("counter", 1), counts.get("counter")),
  row("DMap", "writes", map.update("a", plusOne), Effect.map(map.get("a"), Option.getOrThrow), {
    before: map.set("a", 0)
  }),
  row(
    "DSet",
    "writes",
    Effect.flatMap(set.size, (size) => set.add(size)),
    set.size
  ),
  row("DRef", "writes", ref.update(plusOne), ref.get),
  row(
    "DDoc",
    "writes",
    doc.update(({ n }) => ({ n: n + 1 })),
    Effect.map(doc.get, ({ n }) => n)
  ),
  row("DBytes", "writes", bytes.append(new Uint8Array(1)), bytes.size),
  row("DList", "writes", list.append(1), list.size),
  row("DQueue: offer", "writes", queue.offer(1), queue.size),
  row(
    "DQueue: process",
    "isRefused",
    leased.process(() => counts.add("leased", 1)),
    counts.get("leased"),
    { before: leased.offerAll([1, 2]) }
  ),
  row("DPriorityQueue", "writes", urgent.offer(1), urgent.size),
  row(
    "DTopic",
    "writes",
    topic.publish(1),
    Effect.map(topic.values({ limit: 9 }), ({ length }) => length)
  ),
  row(
    "StoreTupleSpace",
    "writes",
    space.take([1]),
    Effect.map(space.count([1]), (left) => 2 - left),
    { before: Effect.andThen(space.out([1]), space.out([1])) }
  ),
  row(
    "DJobs: add",
    "writes",
    idle.add(1),
    Effect.map(idle.counts, ({ waiting }) => waiting)
  ),
  row(
    "DJobs: await",
    "isRefused",
    Effect.flatMap(jobs.add("job"), (id) => jobs.awaitResult(id)),
    counts.get("job")
  ),
  row(
    "WeftWorkflow: start",
    "writes",
    Plain.execute({ id: "start" }, { discard: true, detached: true }),
    counts.get("start"),
    { isLate: true }
  ),
  row(
    "WeftWorkflow: signal",
    "writes",
    Effect.flatMap(Waiting.executionId({ id: "signal" }), (executionId) =>
      DurableDeferred.succeed(Go, {
        token: DurableDeferred.tokenFromExecutionId(Go, { workflow: Waiting, executionId }),
        value: undefined
      })
    ),
    counts.get("signal"),
    { before: Waiting.execute({ id: "signal" }, { discard: true }), isLate: true }
  ),
  row("WeftWorkflow: await", "isRefused", Plain.execute({ id: "await" }), counts.get("await")),
  row("Lock", "isRefused", Lock.write("/a").withLock(counts.add("lock", 1)), counts.get("lock")),
  row(
    "Coordination",
    "isRefused",
    Coordination.semaphore("two", { permits: 2 }).take().withLock(counts.add("permit", 1)),
    counts.get("permit")
  ),
  row("Tx: transact", "writes", Tx.transact(counts.add("nested", 1)), counts.get("nested")),
  row("Tx: live", "isRefused", Stream.runHead(Tx.live(map.size))),
  row("Changes", "isRefused", Effect.scoped(Changes.listen(map.changes()))),
  row("Store: snapshot", "reads", Store.snapshot({ ref })),
  row("Store: named", "isRefused", bills.add(1), bills.get),
  row(
    "Store: kept by a service",
    "writes",
    Repository.use(({ add }) => add),
    counts.get("service")
  ),
  row("Tenants", "isRefused", inTenant(counts.add("tenant", 1)), inTenant(counts.get("tenant"))),
  row("Partitions", "isRefused", inShard(counts.add("shard", 1)), inShard(counts.get("shard"))),
  row("Collections", "isRefused", Collections.remote(far).counter.add(1), Collections.remote(far).counter.get),
  row("ServerFunction", "writes", add({}), counts.get("function")),
  row("ServerQuery", "reads", read({})),
  row("Catalog", "reads", Catalog.names),
  row("Migrations", "isRefused", Migrations.check([map])),
  row("Archive", "isRefused", Stream.runDrain(Archive.export([map]))),
  row("Backup", "isRefused", Stream.runDrain(Backup.stream())),
  row(
    "WeftKeyValueStore",
    "writes",
    KeyValueStore.KeyValueStore.use((store) => Effect.flatMap(store.size, (size) => store.set(`${size}`, ""))),
    KeyValueStore.KeyValueStore.use(({ size }) => size)
  ),
  row(
    "WeftPersistence",
    "commitsAlone",
    Effect.scoped(Effect.flatMap(results, (store) => store.set("a", {}, Duration.infinity))),
    Effect.scoped(Effect.flatMap(results, (store) => Effect.map(store.get("a"), (found) => (found ? 1 : 0))))
  ),
  row(
    "WeftPersistedQueue",
    "writes",
    Effect.flatMap(persisted, ({ offer }) => offer(1)),
    counts.get("persisted"),
    { isLate: true }
  ),
  row(
    "WeftRateLimiter",
    "commitsAlone",
    consume(1),
    Effect.map(consume(1), ({ remaining }) => 9 - remaining)
  ),
  row(
    "WeftCircuitBreaker",
    "commitsAlone",
    CircuitBreaker.CircuitBreaker.use(({ execute }) =>
      execute(Effect.void, { key: "a", classify: () => CircuitBreaker.failure(), onRejection: "allow" })
    ),
    CircuitBreaker.CircuitBreaker.use(({ state }) => Effect.map(state("a"), ({ _tag }) => (_tag === "Open" ? 1 : 0)))
  )
]

/** The public modules of `domain`, `tuplespace` and `server` that have no row, grouped by the reason why. */
export const others: Record<string, string> = {
  "It is a place in places.ts, or the Layer of one.": "StoreServer Tcp Client Worker Workers",
  "It makes a Layer or a backend, which code does not call.": `
    Backend BrowserClient RemoteStore Monitoring Dashboard WeftCluster`,
  "It has values, types or settings, and no operation on a store.": `
    Api Key Paging RetryPolicy Sessions StoreError Tokens TupleSpace WorkerRuntimes`,
  "It uses no store of its caller.": "FenceVerifier JobThreads LocalLock LocalTupleSpace Members WorkerHost",
  "It goes through a feature that has a row.": "Atoms Live Login Permissions ServerWorkflow View",
  "It would take the store away from the other rows. test/joins has its refusal.": "Move"
}

const farClient = Layer.unwrap(
  Effect.map(SocketServer.SocketServer, ({ address }) => Client.layer(far, `weft://${address}`))
).pipe(Layer.provide(StoreServer.layerWith(far, { port: 0 })), Layer.provide(Store.layer(MemoryBackend.layer())))

/**
 * All services and workers that the rows need, on the `Store` of the context, except for the client of "Collections".
 */
export const withoutSockets = Layer.mergeAll(
  Plain.toLayer(({ id }) => countStep(id)),
  Waiting.toLayer(({ id }) => Effect.andThen(DurableDeferred.await(Go), countStep(id))),
  Layer.effectDiscard(Effect.forkScoped(jobs.worker((id) => counts.add(id, 1), { grace: 0 }))),
  Layer.effectDiscard(
    Effect.forkScoped(Effect.forever(Effect.flatMap(persisted, ({ take }) => take(() => counts.add("persisted", 1)))))
  )
).pipe(
  Layer.provideMerge([
    WeftWorkflow.layer({ grace: 0 }),
    WeftKeyValueStore.layer(),
    WeftPersistence.layerBacking(),
    Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore({ grace: 0 })),
    Layer.provide(RateLimiter.layer, WeftRateLimiter.layerStore()),
    Layer.provide(
      CircuitBreaker.layer({ tripPolicy: CircuitBreaker.consecutive(1), openDuration: "1 day" }),
      WeftCircuitBreaker.layerStore()
    ),
    Layer.effect(
      Repository,
      Effect.map(Store, (store) => ({ add: Effect.provideService(counts.add("service", 1), Store, store) }))
    ),
    Billing.layer(MemoryBackend.layer()),
    Orgs.layer,
    Shards.layer
  ])
)

export const application = Layer.provideMerge(withoutSockets, farClient)
