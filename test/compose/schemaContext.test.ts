/**
 * A Schema's transformations run with the Effect context of their caller, or of the Layer of their store or client, and
 * never with an empty context. The tests detect which by the value of the reference `Setting`. A call is refused if it
 * would get the default of a setting that its caller has.
 */
import {
  ConfigProvider,
  Config,
  Context,
  Effect,
  Fiber,
  Layer,
  Logger,
  Option,
  Schema,
  SchemaGetter,
  type Scope,
  Stream
} from "effect"
import { expect, it } from "vitest"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { Archive, DCounter, DDoc, DJobs, DMap, DQueue, DList, DSet, LocalLock, Lock, Migrations } from "@weft/domain"
import { Partitions, Store, Tenants, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { Client, Collections, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { until } from "../../packages/domain/test/support/until.ts"
import { portOf } from "../../packages/server/test/support/endUsers.ts"
import { run } from "../../packages/server/test/support/served.ts"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import { correct, mistaken, type Work } from "./ordinarySettings.ts"

type Text = Schema.Codec<string, string>
type Program = Effect.Effect<unknown, unknown, Store | Scope.Scope>

const Setting = Context.Reference<string>("test/Setting", { defaultValue: () => "default" })
const set = (setting: string) => Layer.succeed(Setting, setting)

const textBy = (decode: (text: string, setting: string) => string, encode = decode): Text => {
  const getter = (f: typeof decode) =>
    SchemaGetter.transformEffect((text: string) => Setting.useSync((s) => f(text, s)))
  return Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: getter(decode), encode: getter(encode) }))
}

/** Returns the settings that a Schema has seen. The store's Layer has "layer", and the caller has "caller". */
const settingsSeenBy = async (use: (text: Text) => Program) => {
  const seen = new Set<string>()
  const text = textBy((text, setting) => {
    seen.add(setting)
    return text
  })
  const program = Effect.provide(Effect.scoped(use(text)), set("caller"))
  await run(Effect.provide(program, Layer.provide(Store.layerMemory, set("layer"))))
  return [...seen].sort()
}

const int = Schema.Int
const indexes = { all: { key: int, of: () => [0] } }
const indexed = (value: Text) => DMap.indexed("map", { key: int, value, indexes })
const withDefault = (text: Text) =>
  Schema.Struct({ n: int, text: text.pipe(Schema.withDecodingDefaultKey(Effect.succeed("a"))) })

/**
 * The client's Layer has the store's setting. So has the server, or else the caller's. The casts only save each test from writing the types of its API.
 */
const asClient = (api: object, use: (remote: any) => Effect.Effect<unknown, unknown, any>) =>
  Effect.gen(function* () {
    const { schemaContext } = (yield* Store).engine
    const setting = Context.pick(Setting)(schemaContext)
    const server = yield* Effect.provideContext(Layer.build(StoreServer.layerWith(api as {}, { port: 0 })), setting)
    const build = Layer.build(Client.layer(api as {}, `weft://127.0.0.1:${portOf(server)}`))
    const asStore = (caller: Context.Context<Scope.Scope>) =>
      Context.merge(Context.omit(Setting)(caller), setting) as Context.Context<Scope.Scope>
    const client = yield* Effect.updateContext(build, asStore)
    return yield* Effect.provideContext(use(Collections.remote(api as {})), client)
  }) as Program

const inLayer: Readonly<Record<string, (text: Text) => Program>> = {
  "the keys of a map": Effect.fnUntraced(function* (text) {
    const map = DMap.make("map", { key: Schema.Tuple([text, int]), value: int })
    yield* map.set(["a", 1], 1)
    yield* map.entries({ prefix: ["a"], from: ["a", 0] })
    yield* Effect.all([map.page({ until: ["b"], limit: 1 }), Stream.runDrain(map.stream({ prefix: ["a"] }))])
    yield* Stream.runHead(map.follow({ prefix: ["a"] }))
    yield* map.removeRange({ prefix: ["a"] })
  }),
  "a set": (value) => DSet.make("set", { value }).add("a"),
  "the keys of counters": (key) => DCounter.byKey("counters", { key }).add("a", 1),
  "the values of a map with an index": (text) => Effect.andThen(indexed(text).set(1, "a"), indexed(text).by.all.get(0)),
  "the keys of an index and a total": Effect.fnUntraced(function* (key) {
    const byText = { text: { key, of: () => ["a"] } }
    const map = DMap.indexed("map", { key: int, value: int, indexes: byText, totals: { sum: byText.text } })
    yield* map.set(1, 1)
    yield* Effect.all([map.by.text.get("a"), map.by.text.keys({ from: "a" }), map.totals.sum.get("a")])
    yield* map.totals.sum.entries()
  }),
  "a migration of a map with an index": Effect.fnUntraced(function* (text) {
    const [Old, value] = [Schema.Struct({ text, a: int }), Schema.Struct({ text, b: int })]
    yield* DMap.indexed("map", { key: int, value: Old, indexes }).set(1, { text: "a", a: 1 })
    const migrations = [Migrations.migration(Old, ({ a, text }) => ({ text, b: a }))]
    const map = DMap.indexed("map", { key: int, value, indexes, migrations })
    expect((yield* Migrations.check([map])).filter(({ severity }) => severity === "error")).toEqual([])
    yield* Migrations.migrate(map)
  }),
  "a default of a map with an index": Effect.fnUntraced(function* (text) {
    yield* DMap.make("map", { key: int, value: Schema.Struct({ n: int }) }).set(1, { n: 1 })
    yield* DMap.indexed("map", { key: int, value: withDefault(text), indexes }).by.all.get(0)
  }),
  "a default of a document": Effect.fnUntraced(function* (text) {
    yield* DDoc.make("doc", { value: Schema.Struct({ n: int }), initial: { n: 0 } }).set({ n: 1 })
    yield* DDoc.make("doc", { value: withDefault(text), initial: { n: 0, text: "a" } }).get
  }),
  "the keys of an import": Effect.fnUntraced(function* (key) {
    const set = DSet.make("set", { value: key })
    yield* set.add("a")
    const lines = yield* Stream.runCollect(Archive.export([set]))
    yield* Stream.runDrain(Archive.import([set], Stream.fromIterable(lines), { replace: true }))
  }),
  "a job's result": Effect.fnUntraced(function* (result) {
    const jobs = DJobs.make("jobs", { value: int, result })
    const id = yield* jobs.add(1, { keepResult: "1 minute" })
    yield* jobs.process(() => Effect.succeed("a"))
    yield* jobs.awaitResult(id)
  }),
  "a job's error": Effect.fnUntraced(function* (error) {
    const jobs = DJobs.make("jobs", { value: int, error })
    const id = yield* jobs.add(1, { maxAttempts: 1 })
    yield* Effect.exit(jobs.process(() => Effect.fail("a")))
    yield* jobs.failures(id)
  }),
  "Tx.explain": (text) => Tx.explain(indexed(text).set(1, "a")),
  "a lock path": (path) =>
    Effect.flatMap(Lock.make("tree", { path }).read("a").scoped, (held) => held.upgrade({ write: ["a"] })),
  "a client's lock path": (path) =>
    asClient({ tree: Lock.make("tree", { path }) }, ({ tree }) => tree.write("a").withLock(Effect.void)),
  "the result of a live query": (success) => {
    const query = ServerQuery.make("query", { success, run: () => Effect.succeed("a") })
    return asClient({ query }, (remote) => Stream.runHead(remote.query.live({})))
  },
  "the payload of a live query": (text) => {
    const query = ServerQuery.make("query", { payload: { text }, success: int, run: () => Effect.succeed(0) })
    return asClient({ query }, (remote) => Stream.runHead(remote.query.live({ text: "a" })))
  }
}

it.each(Object.entries(inLayer))("the Schema of %s sees only the Layer's context", async (_, use) => {
  expect(await settingsSeenBy(use)).toEqual(["layer"])
})

const inCaller: Readonly<Record<string, (text: Text) => Program>> = {
  "the values of a map": (value) => DMap.make("map", { key: int, value }).getOrSet(1, () => "a"),
  "the items of a queue": (value) => {
    const queue = DQueue.make("queue", { value })
    return Effect.andThen(queue.offer("a"), queue.take)
  },
  tuples: (text) => {
    const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([text]) })
    return Effect.andThen(space.out(["a"]), space.readAll(["a"]))
  },
  "a blocking take of a tuple": Effect.fnUntraced(function* (text) {
    const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([text]) })
    yield* Effect.all([space.take(["a"]), space.out(["a"])], { concurrency: 2 })
  }),
  "a list": (value) => {
    const list = DList.make("list", { value })
    return Effect.andThen(list.append("a"), list.get(0))
  },
  "the value of a job": Effect.fnUntraced(function* (value) {
    const jobs = DJobs.make("jobs", { value, result: int })
    yield* Effect.forkScoped(jobs.worker(() => Effect.succeed(1)))
    yield* jobs.awaitResult(yield* jobs.add("a", { keepResult: "1 minute" }))
  }),
  "a followed map": Effect.fnUntraced(function* (value) {
    const map = DMap.make("map", { key: int, value })
    yield* Effect.andThen(map.set(1, "a"), Stream.runHead(map.follow()))
  }),
  "a local lock path": (path) => LocalLock.make("tree", { path }).write("a").withLock(Effect.void)
}

it.each(Object.entries(inCaller))("the Schema of %s sees only the caller's context", async (_, use) => {
  expect(await settingsSeenBy(use)).toEqual(["caller"])
})

/** Shows which setting has encoded a text, and which one has decoded it. */
const Traced = textBy(
  (text, setting) => `${text} read by ${setting}`,
  (text, setting) => `${text} written by ${setting}`
)

/** Adds the setting when it encodes, so that each setting has its own keys. */
const Scoped = textBy(
  (text) => text,
  (text, setting) => `${setting} ${text}`
)

const test = (name: string, body: () => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => run(Effect.scoped(Effect.gen(body))))

/** Opens two stores on one backend, with the settings "a" and "b". */
const twoStores = Effect.suspend(() => {
  const backend = InprocBackend.make()
  return Effect.forEach(["a", "b"], (setting) =>
    Effect.map(Layer.build(Layer.provide(Store.layer(Layer.succeed(Backend, backend)), set(setting))), (store) =>
      Effect.provideContext(store)
    )
  )
})

test("a value that one store has decoded is decoded again by another", function* () {
  const [inA, inB] = yield* twoStores
  const map = indexed(Traced)
  yield* inA!(map.set(1, "x"))
  expect(yield* inA!(map.get(1))).toEqual(Option.some("x written by a read by a"))
  expect(yield* inB!(map.get(1))).toEqual(Option.some("x written by a read by b"))
})

test("a key or a path that one store has encoded is encoded again by another", function* () {
  const [inA, inB] = yield* twoStores
  const names = DSet.make("set", { value: Scoped })
  yield* Effect.andThen(inA!(names.add("x")), inB!(names.add("x")))
  expect(yield* inA!(names.values())).toEqual(["a x", "b x"])
  const tree = Lock.make("tree", { path: Scoped })
  const pathIn = Effect.map(tree.write("x").withLock(tree.status), (all) => all.at(-1)!.path)
  expect([yield* inA!(pathIn), yield* inB!(pathIn)]).toEqual([["a x"], ["b x"]])
})

test("a local lock encodes its path for each caller", function* () {
  const tree = LocalLock.make("tree", { path: Scoped })
  const path = Effect.map(tree.write("x").withLock(tree.status), (all) => all.at(-1)!.path)
  expect([yield* Effect.provide(path, set("a")), yield* Effect.provide(path, set("b"))]).toEqual([["a x"], ["b x"]])
})

test("a live query has the same key each time, although only a client can encode its payload", function* () {
  const query = ServerQuery.make("query", { payload: { text: Scoped }, success: int, run: () => Effect.succeed(0) })
  const keys = ["x", "x", "y"].map((text) => Collections.remote({ query }).query.with({ text }).key)
  expect([keys[0] === keys[1], keys[0] === keys[2]]).toEqual([true, false])
})

const writeAndRead = Effect.provide(Effect.andThen(indexed(Traced).set(1, "x"), indexed(Traced).get(1)), set("caller"))

test("a tenant's store has the settings of its backend's Layer, and not those of the caller that opens it", function* () {
  const backend = (name: string) =>
    name === "own" ? Layer.merge(InprocBackend.layer(), set(name)) : InprocBackend.layer()
  class Orgs extends Tenants.Service<Orgs>()("Orgs", { backend }) {}
  const orgs = yield* Layer.build(Layer.provide(Orgs.layer, set("all")))
  const inTenant = (name: string) =>
    Effect.provide(writeAndRead, Layer.provideMerge(Orgs.get(name), set("caller"))).pipe(Effect.provideContext(orgs))
  expect(yield* inTenant("own")).toEqual(Option.some("x written by own read by own"))
  expect(yield* inTenant("other")).toEqual(Option.some("x written by all read by all"))
})

test("a partition's store has the settings of the Layer of all partitions", function* () {
  class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend: () => InprocBackend.layer() }) {}
  const map = DMap.indexed("map", { key: int, value: Traced, indexes, partitionBy: (key) => key })
  const shard = Shards.get(1).pipe(
    Layer.provideMerge(set("caller")),
    Layer.provide(Layer.provide(Shards.layer, set("all")))
  )
  const read = Effect.provide(Effect.andThen(map.set(1, "x"), map.get(1)), shard)
  expect(yield* read).toEqual(Option.some("x written by all read by all"))
})

// Settings that only the caller has ------------------------------------------------------------------------------------

/** Stands for a cipher, which does nothing without a key. */
const Secret = textBy((text, setting) =>
  setting === "default" ? text : Array.from(text, (each) => String.fromCharCode(each.charCodeAt(0) ^ 32)).join("")
)

/** A key is stored as it reads back, so a cipher has no effect on it. This Schema normalizes it if there is a setting. */
const Folded = textBy((text, setting) => (setting === "default" ? text : text.toUpperCase()))

const refusalFor = (setting: string) => ({
  reason: { _tag: "InvalidInput", code: "MissingSetting", message: expect.stringContaining(`${setting}"`) }
})
const refusal = refusalFor("test/Setting")

const withKey = Effect.provide(set("caller"))
const besideStore = (program: Program) => run(Effect.provide(withKey(Effect.scoped(program)), Store.layerMemory))

it.each(Object.entries(inLayer))(
  "the Schema of %s gets no default in place of the caller's setting",
  async (_, use) => {
    expect(await besideStore(Effect.flip(use(Traced)))).toMatchObject(refusal)
  }
)

it.each(Object.entries(inCaller))("the Schema of %s needs no setting of the store", async (_, use) => {
  const seen = new Set<string>()
  const text = textBy((text, setting) => {
    seen.add(setting)
    return text
  })
  const far = Store.layer(Layer.succeed(Backend, FarStore.remote(InprocBackend.make())))
  await run(Effect.provide(withKey(Effect.scoped(use(text))), far))
  expect([...seen]).toEqual(["caller"])
})

const runAlone = (work: Work) => Effect.runPromise(Effect.provide(work as Effect.Effect<unknown>, Logger.layer([])))

it.each(Object.entries(correct))("not refused: %s", async (_, work) => {
  await expect(runAlone(Effect.as(work, "done"))).resolves.toBe("done")
})

it.each(Object.entries(mistaken))("refused: %s", async (_, [setting, work]) => {
  expect(await runAlone(Effect.flip(work))).toMatchObject(refusalFor(setting))
})

/** Opens two stores on one backend. The calls of both have the key, but only the second store has. */
const lackingAndComplete = Effect.gen(function* () {
  const store = () => Store.layer(Layer.succeed(Backend, backend))
  const backend = InprocBackend.make()
  const lacking = Effect.provideContext(yield* Layer.build(Layer.merge(store(), set("caller"))))
  return { lacking, complete: Effect.provideContext(yield* Layer.build(Layer.provideMerge(store(), set("caller")))) }
})

test("a refused call writes nothing, and no read or check blames the stored value", function* () {
  const { complete, lacking } = yield* lackingAndComplete
  const map = indexed(Secret)
  yield* complete(map.set(1, "a"))
  const calls: ReadonlyArray<Program> = [map.set(2, "b"), map.get(1), map.by.all.get(0), Migrations.check([map])]
  for (const call of calls) expect(yield* Effect.flip(lacking(call))).toMatchObject(refusal)
  expect(yield* complete(map.entries())).toEqual([[1, "a"]])
})

test("a check does not blame a value whose Schema needs the setting only to encode", function* () {
  const { complete, lacking } = yield* lackingAndComplete
  const map = indexed(Scoped)
  yield* complete(map.set(1, "a"))
  expect(yield* Effect.flip(lacking(Migrations.check([map])))).toMatchObject(refusal)
})

test("each waiting read or take of a tuple gets it with its own setting", function* () {
  const inStore = Effect.provideContext(yield* Layer.build(Store.layerMemory))
  const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Secret]) })
  const waiters = [space.read([any]), withKey(space.read([any])), withKey(space.take(["a"]))]
  const fiber = yield* Effect.forkChild(inStore(Effect.all(waiters, { concurrency: 3 })))
  yield* until(inStore(space.interests), (all) => all.length === 3)
  yield* inStore(withKey(space.out(["a"])))
  expect(yield* Fiber.join(fiber)).toEqual([["A"], ["a"], ["a"]])
})

it.each(["value", "index key"])("no index is built with the default of a setting that its %s reads", (where) =>
  run(
    Effect.gen(function* () {
      const { complete, lacking } = yield* lackingAndComplete
      const [value, key] = where === "value" ? [Secret, Schema.String] : [Schema.String, Folded]
      yield* lacking(DMap.make("map", { key: int, value }).set(1, "a"))
      const map = DMap.indexed("map", { key: int, value, indexes: { text: { key, of: (text) => [text] } } })
      expect(yield* Effect.flip(lacking(map.by.text.count()))).toMatchObject(refusal)
      expect(yield* complete(map.by.text.get("a"))).toEqual([[1, "a"]])
    })
  )
)

test("a map without indexes is checked and migrated with the caller's setting", function* () {
  const { lacking } = yield* lackingAndComplete
  const [Old, value] = [
    Schema.Struct({ text: Secret, a: int }),
    Schema.Struct({ ...withDefault(Secret).fields, b: int })
  ]
  yield* lacking(DMap.make("map", { key: int, value: Old }).set(1, { text: "a", a: 1 }))
  const migrations = [Migrations.migration(Old, ({ a, text }) => ({ text, n: 0, b: a }))]
  const map = DMap.make("map", { key: int, value, migrations })
  class Orgs extends Tenants.Service<Orgs>()("Orgs", { backend: () => InprocBackend.layer() }) {}
  const check = Effect.scoped(Layer.build(Migrations.layerCheck([map])))
  const inTenant = withKey(Effect.all([map.set(1, { text: "a", n: 0, b: 1 }), check, check]))
  yield* Effect.provide(inTenant, Layer.provide(Orgs.get("acme"), Orgs.layer))
  yield* lacking(Migrations.migrate(map))
  expect(yield* lacking(map.get(1))).toEqual(Option.some({ text: "a", n: 0, b: 1 }))
})

test("a lock or a lookup that one caller has used is refused for another, and the other way round", function* () {
  const inStore = Effect.provideContext(yield* Layer.build(Store.layerMemory))
  const map = DMap.indexed("map", { key: int, value: int, indexes: { text: { key: Folded, of: () => ["a"] } } })
  const calls: ReadonlyArray<Program> = [
    Lock.make("tree", { path: Secret }).write("a").withLock(Effect.void),
    map.by.text.first({ from: "a" })
  ]
  for (const call of calls) {
    yield* inStore(call)
    expect(yield* Effect.flip(inStore(withKey(call)))).toMatchObject(refusal)
    yield* inStore(call)
  }
})

test("a typed client gets the refusal of the server's store", function* () {
  const { lacking } = yield* lackingAndComplete
  const call = asClient({ map: indexed(Secret) }, ({ map }) => map.set(1, "a"))
  expect(yield* Effect.flip(lacking(call))).toMatchObject(refusal)
})

test("a job's outputs are stored with the worker's setting, so that its handler runs once", function* () {
  const { complete, lacking } = yield* lackingAndComplete
  const jobs = DJobs.make("jobs", { value: int, result: Secret, checkpoint: Secret })
  const id = yield* lacking(jobs.add(1, { keepResult: "1 minute" }))
  const checkpoints: Array<Option.Option<string>> = []
  const worker = jobs.worker((_, run) =>
    Effect.gen(function* () {
      yield* run.saveCheckpoint("half")
      checkpoints.push(yield* run.checkpoint)
      return "done"
    })
  )
  const fiber = yield* Effect.forkScoped(lacking(worker))
  expect(yield* complete(jobs.awaitResult(id))).toBe("done")
  yield* Fiber.interrupt(fiber)
  expect(checkpoints).toEqual([Option.some("half")])
  expect(yield* Effect.flip(lacking(jobs.awaitResult(id)))).toMatchObject(refusal)
})

test("a job is not repeated if its result needs a key from an asynchronous provider", function* () {
  const key = Effect.orDie(Config.withDefault(Config.String("WEFT_TEST_KEY"), ""))
  const step = SchemaGetter.transformEffect((text: string) => Effect.as(key, text))
  const jobs = DJobs.make("jobs", {
    value: int,
    result: Schema.String.pipe(Schema.decode({ decode: step, encode: step }))
  })
  const inStore = Effect.provideContext(yield* Layer.build(Store.layerMemory))
  const id = yield* inStore(jobs.add(1))
  const provider = ConfigProvider.layer(ConfigProvider.make(() => Effect.never))
  const processed = Effect.provide(
    jobs.process(() => Effect.succeed("done")),
    provider
  )
  expect(yield* Effect.flip(inStore(processed))).toMatchObject(refusalFor("WEFT_TEST_KEY"))
  expect(yield* inStore(jobs.get(id))).toMatchObject({ value: { state: "dead" } })
})
