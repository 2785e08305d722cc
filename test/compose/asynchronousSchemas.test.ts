/**
 * An asynchronous Schema either works, or fails with an error that says it must be synchronous. Both fixes that this
 * error advises work: a synchronous transformation, and `Schema.toEncoded`.
 */
import { Effect, Layer, Option, Schema, SchemaGetter, type Scope, Stream } from "effect"
import { RpcTest } from "effect/rpc"
import { Activity, Workflow } from "effect/workflow"
import { expect, it } from "vitest"
import { DDoc, DJobs, DMap, DQueue, DRef, DSet, LocalLock, Lock, Migrations, Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import * as MemoryLogStorage from "@weft/raft/MemoryLogStorage"
import * as Replicated from "@weft/raft/Replicated"
import { Client, Collections, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { StoreTupleSpace, Worker } from "@weft/tuplespace"
import { planOf } from "../../packages/server/src/collections/plan.ts"
import { inChunks } from "../../packages/server/src/protocol/store/readChunks.ts"
import { layerHandlers } from "../../packages/server/src/serve/collectionHandlers.ts"
import { portOf, reasonOf } from "../../packages/server/test/support/endUsers.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { failureOf } from "../../packages/tuplespace/src/workers/workerJobs.ts"

type Text = Schema.Codec<string, string>
type Program = Effect.Effect<unknown, unknown, Store | Scope.Scope>

const reverse = (text: string) => text.split("").toReversed().join("")
const textBy = (getter: SchemaGetter.Getter<string, string>): Text =>
  Schema.NonEmptyString.pipe(Schema.decodeTo(Schema.String, { decode: getter, encode: getter }))
const Asynchronous = textBy(SchemaGetter.transformEffect((text) => Effect.promise(async () => reverse(text))))
const Synchronous = textBy(SchemaGetter.transform(reverse))
const Card = Schema.Struct({ text: Asynchronous })
const [key, card] = [Schema.Int, { text: "abc" }]

const inStore = (program: () => Program) =>
  run(Effect.provide(Effect.scoped(Effect.suspend(program)), Store.layerMemory))

/** Serves an API, and runs a client of it. The casts only save each test from writing the types of its API. */
const asClient = (api: object, use: (remote: any) => Effect.Effect<unknown, unknown, any>, known = api) =>
  Effect.flatMap(Layer.build(StoreServer.layerWith(api as {}, { port: 0 })), (server) =>
    Effect.provide(
      use(Collections.remote(known as {})),
      Client.layer(known as {}, `weft://127.0.0.1:${portOf(server)}`)
    )
  ) as Program

const stored = DMap.make("cards", { key, value: Card }).set(1, card)
const indexes = { all: { key, of: () => [0] } }
const indexed = (text: Text) => DMap.indexed("cards", { key, value: Schema.Struct({ text }), indexes })

const live = (payload: Text, success: Text, error?: Text) => {
  const query = ServerQuery.make("query", {
    payload: { text: payload },
    success,
    error,
    run: ({ text }) => (error === undefined ? Effect.succeed(text) : Effect.fail(text))
  })
  return asClient({ query }, (remote) =>
    Effect.catchIf(Stream.runHead(remote.query.live(card)), (failure) => failure === card.text, Effect.succeed)
  )
}

const replicated = (payload: Text, success: Text) =>
  Replicated.make({
    id: "a",
    members: { a: "a" },
    transport: new LocalNetwork(),
    storage: MemoryLogStorage.layer(new MemoryLogStorage.MemoryDisk()),
    objects: {
      note: Replicated.define({
        state: Schema.String,
        initial: "abc",
        commands: { set: { payload, success } },
        apply: { set: (note, text) => (note.state = text) }
      })
    }
  }).pipe(Effect.flatMap(({ objects }) => objects.note.set("abc")))

const refused: Readonly<Record<string, (text: Text) => Program>> = {
  "a key": (text) => DMap.make("map", { key: text, value: key }).set("abc", 1),
  "a prefix": (text) => DMap.make("map", { key: Schema.Tuple([text, key]), value: key }).keys({ prefix: ["abc"] }),
  "a set": (text) => DSet.make("set", { value: text }).add("abc"),
  "an index key": (text) =>
    DMap.indexed("map", { key, value: key, indexes: { text: { key: text, of: () => ["abc"] } } }).set(1, 1),
  "a write with an index": (text) => indexed(text).set(1, card),
  "a job's result": (text) => {
    const jobs = DJobs.make("jobs", { value: key, result: text })
    return Effect.andThen(
      jobs.add(1, { keepResult: "1 minute" }),
      jobs.process(() => Effect.succeed("abc"))
    )
  },
  "a lock path": (path) => Lock.make("tree", { path }).write("abc").withLock(Effect.void),
  "a local lock path": (path) => LocalLock.make("tree", { path }).write("abc").withLock(Effect.void),
  "a client's lock path": (path) =>
    asClient({ tree: Lock.make("tree", { path }) }, ({ tree }) => tree.write("abc").withLock(Effect.void)),
  "a live query's payload": (text) => live(text, Schema.String),
  "a live query's result": (text) => live(Schema.String, text),
  "a live query's error": (text) => live(Schema.String, Schema.String, text),
  "a replicated state": (state) =>
    Effect.sync(() => [...Replicated.define({ state, initial: "abc", commands: {}, apply: {} }).start().snapshot()]),
  "a command's payload": (text) => replicated(text, Schema.String),
  "a command's result": (text) => replicated(Schema.String, text)
}

it.each(Object.entries(refused))("%s must be synchronous, and the error's advice works", async (_, use) => {
  await expect(inStore(() => use(Asynchronous))).rejects.toThrow("must be synchronous")
  for (const cure of [Synchronous, Schema.toEncoded(Asynchronous)]) await inStore(() => use(cure))
})

const test = (name: string, body: () => Effect.fn.Return<void, unknown, Store | Scope.Scope>) =>
  it(name, () => inStore(() => Effect.gen(body)))

test("stored values can get an index, also with a migration, once their Schema is synchronous", function* () {
  yield* stored
  expect((yield* reasonOf(indexed(Asynchronous).by.all.get(0))).message).toContain("must be synchronous")
  expect(yield* indexed(Synchronous).by.all.get(0)).toEqual([[1, card]])
  const migrated = (text: Text) => {
    const migrations = [Migrations.migration(Schema.Struct({ text }), () => 7)]
    return DMap.indexed("cards", { key, value: key, indexes, migrations }).get(1)
  }
  expect((yield* reasonOf(migrated(Asynchronous))).message).toContain("must be synchronous")
  expect(yield* migrated(Synchronous)).toEqual(Option.some(7))
})

test("a job's error with an asynchronous Schema is stored only as text, and says so", function* () {
  const jobs = DJobs.make("jobs", { value: key, error: Card })
  for (const [id, error] of [
    ["typed", card],
    ["other", 0]
  ] as const) {
    yield* jobs.add(1, { id, maxAttempts: 1 })
    yield* Effect.exit(jobs.process(() => Effect.fail(error)))
    const [failure] = yield* jobs.failures(id)
    expect(/only as text/.test(failure!.cause)).toBe(id === "typed")
  }
})

test("a document refuses an asynchronous default, until the field is set", function* () {
  yield* DDoc.make("doc", { value: Schema.Struct({ a: key }), initial: { a: 0 } }).set({ a: 1 })
  const b = key.pipe(Schema.withDecodingDefaultKey(Effect.promise(async () => 0)))
  const doc = DDoc.make("doc", { value: Schema.Struct({ a: key, b }), initial: { a: 0, b: 0 } })
  expect((yield* reasonOf(doc.get)).message).toContain("must be synchronous")
  yield* doc.at("b").set(2)
  expect(yield* doc.get).toEqual({ a: 1, b: 2 })
})

test("a migration from an asynchronous Schema to a plain one works", function* () {
  yield* stored
  yield* DRef.make("ref", { value: Card, initial: { text: "?" } }).set(card)
  yield* DQueue.make("queue", { value: Card }).offer(card)
  yield* DJobs.make("jobs", { value: Card }).add(card)
  const plain = { value: Schema.String, migrations: [Migrations.migration(Card, ({ text }) => text)] }
  expect(yield* DRef.make("ref", { ...plain, initial: "" }).get).toBe("abc")
  expect(yield* DQueue.make("queue", plain).take).toBe("abc")
  yield* DJobs.make("jobs", plain).process((value) => Effect.sync(() => expect(value).toBe("abc")))
  const cards = DMap.make("cards", { key, ...plain })
  expect(yield* cards.get(1)).toEqual(Option.some("abc"))
  yield* Migrations.migrate(cards)
  expect(yield* DMap.make("cards", { key, value: Schema.String }).values()).toEqual(["abc"])
})

test("a workflow and its steps accept asynchronous Schemas", function* () {
  const Pay = Workflow.make("Pay", { payload: Card.fields, idempotencyKey: ({ text }) => text, success: Card })
  const worker = Pay.toLayer((given) => Activity.make({ name: "step", success: Card, execute: Effect.succeed(given) }))
  expect(yield* Effect.provide(Pay.execute(card), Layer.provideMerge(worker, WeftWorkflow.layer()))).toEqual(card)
})

test("a client's template finds a tuple with an asynchronous Schema", function* () {
  const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Card]) })
  const found = asClient({ space }, (remote) => Effect.andThen(remote.space.out([card]), remote.space.readAll([card])))
  expect(yield* found).toEqual([[card]])
})

test("the error of a tuple space's worker keeps its type", function* () {
  class Declined extends Schema.TaggedError<Declined>()("Declined", Card.fields) {}
  const worker = Worker.make("pay", { input: key, errors: [Declined], run: () => Effect.void })
  const { error } = yield* failureOf(worker, { _tag: "Failed", error: { _tag: "Declined", text: "cba" } })
  expect(error).toBeInstanceOf(Declined)
})

test("a query's list with an asynchronous Schema is streamed in chunks", function* () {
  const run = () => Effect.succeed([card])
  const api = { list: ServerQuery.make("list", { payload: {}, success: Schema.Array(Card), run }) }
  const handlers: any = yield* Layer.build(layerHandlers(api))
  const client: any = yield* Effect.provideContext(RpcTest.makeClient(planOf(api).group), handlers)
  const chunks: Stream.Stream<unknown> = client[`list.${inChunks("call")}`]({ args: {} })
  expect(yield* Stream.runCollect(chunks)).toEqual([[card]])
})

test("a call with asynchronous Schemas works, and reports an invalid payload or unreadable result", function* () {
  const apiOf = (success: Text) => ({
    echo: ServerFunction.make("echo", {
      payload: { value: Asynchronous },
      success,
      run: ({ value }) => Effect.succeed(value)
    })
  })
  const call = (value: string, success = Asynchronous) =>
    asClient(apiOf(Asynchronous), ({ echo }) => echo({ value }), apiOf(success))
  expect(yield* call("abc")).toBe("abc")
  expect((yield* reasonOf(call(""))).message).toMatch(/was not sent.*length/)
  const Unreadable = textBy(SchemaGetter.forbidden(() => "unreadable"))
  expect((yield* reasonOf(call("abc", Unreadable))).mayHaveTakenEffect).toBe(true)
})
