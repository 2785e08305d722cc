/** The worker of a subscription in a named store, a partition and a tenant, and the locks that its user gets. */
import { Effect, Layer, Schedule, Schema, SchemaGetter, type Scope } from "effect"
import { expect, it } from "vitest"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Coordination, DCounter, DTopic, Lock, Partitions, Store, Tenants } from "@weft/domain"
import { treePrefix } from "@weft/domain/core/locks/LockCells"
import { onlyKey } from "@weft/domain/core/keys/Key"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sim from "@weft/domain/testing/Sim"
import { isCovered, ticketRanges } from "../../packages/server/src/auth/keyRanges.ts"
import { covers } from "../../packages/server/src/auth/needs.ts"

class Shared extends Store.named<Shared>()("shared") {}
class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => MemoryBackend.layer() }) {}

const run = <A>(program: Effect.Effect<A, unknown, Scope.Scope>) => Sim.make().run(Effect.scoped(program))

/** Runs two workers with two messages. Returns when each handler has begun and ended. */
const withTwoWorkers = <R, R2>(topic: DTopic.DTopic<number, R>, handle: Effect.Effect<unknown, unknown, R2>) =>
  Effect.gen(function* () {
    const events: Array<string> = []
    const note = (event: string) => Effect.sync(() => events.push(event))
    const worker = (yield* topic.subscribe("mail")).worker(({ value }) =>
      Effect.all([note(`begin ${value}`), Effect.sleep(100), handle, note(`end ${value}`)])
    )
    yield* Effect.all([Effect.forkScoped(worker), Effect.forkScoped(worker), topic.publishAll([1, 2])])
    yield* Effect.sleep("1 second")
    return events
  }).pipe(Effect.scoped)

const inOrder = ["begin 1", "end 1", "begin 2", "end 2"]

it("works in a named store", async () => {
  const topic = DTopic.make("news", { value: Schema.Int, store: Shared })
  expect(await run(Effect.provide(withTwoWorkers(topic, Effect.void), Shared.layerMemory))).toEqual(inOrder)
})

it("works in a partition, and its handler may write to all partitions", async () => {
  const topic = DTopic.make("news", { value: Schema.Int, partitionBy: () => "ada" })
  const count = Shards.all(DCounter.make("count", { partitionBy: "local" }).add(1))
  const program = Effect.provide(withTwoWorkers(topic, count), Shards.get("ada"))
  expect(await run(Effect.provide(program, Shards.layer))).toEqual(inOrder)
})

it("lets its `retry` read a setting of another store", async () => {
  const [topic, times] = [DTopic.make("news", { value: Schema.Int }), DCounter.make("times", { store: Shared })]
  const program = Effect.gen(function* () {
    const { deadLetters, worker } = yield* topic.subscribe("mail")
    yield* Effect.all([times.add(2), topic.publish(1)])
    const retry = () => Effect.map(times.get, Schedule.recurs)
    yield* Effect.timeoutOption(
      worker(() => Effect.fail("no"), { retry }),
      "1 second"
    )
    return yield* deadLetters()
  })
  expect(await run(Effect.provide(program, [Store.layerMemory, Shared.layerMemory]))).toMatchObject([{ deliveries: 3 }])
})

it("shares its lock with no mutex, election or tree of the application", async () => {
  const others = ["news", "mail", "news/mail", "weft.topic.news"].flatMap((name) => [
    Coordination.mutex(name).withLock(Effect.void),
    Coordination.election(name).lead(() => Effect.void)
  ])
  const handle = Effect.all([...others, Lock.make("news").write("mail").withLock(Effect.void)])
  const program = withTwoWorkers(DTopic.make("news", { value: Schema.Int }), handle)
  expect(await run(Effect.provide(program, Store.layerMemory))).toEqual(inOrder)
})

it("handles a message that takes longer to decode than an idle worker keeps its lock", async () => {
  const decode = SchemaGetter.transformEffect((n: number) => Effect.delay(Effect.succeed(n), "12 seconds"))
  const value = Schema.Int.pipe(Schema.decode({ decode, encode: SchemaGetter.passthrough() }))
  const topic = DTopic.make("news", { value })
  const handled: Array<number> = []
  const program = Effect.gen(function* () {
    const { worker } = yield* Effect.tap(topic.subscribe("mail"), topic.publish(1))
    yield* Effect.timeoutOption(
      worker(({ value }) => Effect.sync(() => handled.push(value))),
      "1 minute"
    )
  })
  await run(Effect.provide(program, Store.layerMemory))
  expect(handled).toEqual([1])
})

it("keeps its tenant open while its handler runs, and lets it close afterwards", async () => {
  const topic = DTopic.make("news", { value: Schema.Int })
  const events: Array<string> = []
  const note = (event: string) => Effect.sync(() => events.push(event))
  const work = Effect.gen(function* () {
    yield* Effect.addFinalizer(() => note("closed"))
    const { worker } = yield* topic.subscribe("mail")
    yield* Effect.forkScoped(worker(({ value }) => Effect.delay(note(`handled ${value}`), "1 minute")))
  })
  class Orgs extends Tenants.Service<Orgs>()("Orgs", {
    directory: Shared,
    backend: InprocBackend.byName(),
    idleTimeToLive: "5 seconds",
    layer: () => Layer.effectDiscard(work)
  }) {}
  const publish = (...values: ReadonlyArray<number>) =>
    Effect.andThen(Effect.provide(topic.publishAll(values), Orgs.get("acme")), Effect.sleep("3 minutes"))
  const program = Effect.all([Orgs.create("acme"), publish(1, 2), publish(3)])
  await run(Effect.provide(program, Layer.provideMerge(Orgs.layer, Shared.layerMemory)))
  expect(events).toEqual(["handled 1", "handled 2", "closed", "handled 3", "closed"])
})

it.for([
  [{ write: ["news"] }, ["weft.topic.news"]],
  [{ write: ["*"] }, ["weft.topic.news", "weft.topic.newsletter"]],
  [{ read: ["*"], coordination: ["news"] }, []]
] as const)("the permissions %j reach the locks of %j, in a typed client and on the raw store", ([given, expected]) => {
  const trees = ["weft.topic.news", "weft.topic.newsletter", "weft.topic.weft.audit", "news", "default", "elections"]
  const { writable } = ticketRanges(given)
  expect(trees.filter((tree) => covers(given, { kind: "lock", tree, path: ["mail"] }))).toEqual(expected)
  expect(trees.filter((tree) => isCovered(writable, onlyKey(treePrefix(tree))))).toEqual(expected)
})
