/**
 * `Archive.export` and `Archive.import`: the text format, the errors for invalid input, and what an import preserves.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import * as Archive from "../../src/admin/archive/Archive.ts"
import * as Catalog from "../../src/admin/Catalog.ts"
import * as Migrations from "../../src/admin/migrate/Migrations.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { presenceMarker } from "../../src/data/collections/base/Collection.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { restoreMarker } from "../../src/core/SystemKeys.ts"
import { DJobs, DSet, DTopic, Tx } from "../../src/index.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { exportText, importText } from "../support/collections/archiveLaws.ts"
import { fails } from "../support/collections/migrationLaws.ts"
import { checkGeneratedExports } from "../support/collections/exactExportLaws.ts"
import { isFullScale } from "../../testing/scale.ts"

const User = Schema.Struct({ name: Schema.String, age: Schema.optionalKey(Schema.Int) })
const users = DMap.make("users", { key: Schema.String, value: User })
const inbox = DQueue.make("inbox", { value: Schema.String })
const collections = [users, inbox]

const run = <A, E>(self: Effect.Effect<A, E, Store>): Promise<A> =>
  Effect.runPromise(Effect.provide(self, Store.layer(MemoryBackend.layer())))

const text = Effect.gen(function* () {
  yield* users.set("ada", { name: "Ada", age: 36 })
  yield* users.set("bob", { name: "Bob" })
  yield* inbox.offer("hello")
  return (yield* Stream.runCollect(Archive.export(collections))).join("")
})

const load = (content: string, options?: Archive.ImportOptions, into: typeof collections = collections) =>
  Stream.runCollect(Archive.import(into, Stream.succeed(content), options))

describe("an export", () => {
  it("is readable JSON, one record per line", async () => {
    const lines = (await run(text)).split("\n")
    expect(JSON.parse(lines[0]!)).toMatchObject({ weft: 2, collections: [{ name: "inbox" }, { name: "users" }] })
    expect(lines.slice(1)).toEqual([
      '{"collection":"inbox"}',
      '{"value":"hello"}',
      '{"collection":"users"}',
      '{"key":"ada","value":{"age":36,"name":"Ada"}}',
      '{"key":"bob","value":{"name":"Bob"}}',
      '{"end":true}',
      ""
    ])
  })

  it("fails while the store is being restored", async () => {
    const restoring = Operation.make(Store, "restore", (tx) => tx.set(restoreMarker, presenceMarker))
    const error = await run(
      Effect.andThen(Effect.andThen(text, restoring), Effect.flip(Stream.runHead(Archive.export(collections))))
    )
    expect(error.message).toContain("is being restored")
  })

  it("can be edited before it is imported", async () => {
    const changed = (await run(text)).replace('{"key":"bob"', '{"key":"eve","value":{"name":"Eve"}}\n\n{"key":"bob"')
    const seen = await run(Effect.andThen(load(changed), Effect.all([users.keys(), users.size])))
    expect(seen).toEqual([["ada", "bob", "eve"], 3])
  })
})

describe("an import refuses", () => {
  const wrong: ReadonlyArray<readonly [string, (text: string) => string, number]> = [
    ["empty input", () => "", 0],
    ["input without its last line", (all) => all.replace('{"end":true}\n', ""), 6],
    ["input that is truncated within a line", (all) => all.slice(0, -20), 6],
    ["a value of another type", (all) => all.replace('"Ada"', "5"), 5],
    ["a field that its Schema does not have", (all) => all.replace('"age":36', '"aeg":36'), 5],
    ["a misspelt option", (all) => all.replace('{"value":"hello"', '{"dueMilis":5,"value":"hello"'), 3],
    ["a record before any collection header", (all) => all.replace('{"collection":"inbox"}\n', ""), 2],
    ["an unknown collection", (all) => all.replace('{"collection":"users"}', '{"collection":"x"}'), 4],
    ["a collection twice", (all) => all.replace('{"key":"bob"', '{"collection":"users"}\n$&'), 6],
    ["another format version", (all) => all.replace('"weft":2', '"weft":3'), 1],
    ["another kind", (all) => all.replace('"kind":"DQueue"', '"kind":"DList"'), 1],
    ["another Schema", (all) => all.replace('"name":{"optional":false', '"nick":{"optional":false'), 1],
    ["a key of another type", (all) => all.replace('"key":"bob"', '"key":7'), 6],
    ["an unknown schema", (all) => all.replace('"key":"bob"', '"schema":2,"key":"bob"'), 6],
    ["text after the last line", (all) => `${all}{}`, 8],
    ["a key that is too long", (all) => all.replace('"key":"bob"', `"key":"${"\\u0001".repeat(5000)}"`), 6]
  ]
  for (const [name, change, line] of wrong) {
    it(name, async () => {
      const content = change(await run(text))
      const error = await run(Effect.flip(load(content)))
      // The text of a SyntaxError depends on the version of Node.
      expect(error.message.replace(/SyntaxError[^.]*/, "SyntaxError")).toMatchSnapshot()
      if (error._tag === "ImportError") expect(error.line).toBe(line)
    })
  }

  it("collections that are not empty, unless it replaces them", async () => {
    const content = await run(text)
    const [error, keys] = await run(
      Effect.gen(function* () {
        yield* users.set("eve", { name: "Eve" })
        const refused = yield* Effect.flip(load(content))
        const progress = yield* load(content, { replace: true })
        expect(progress.at(-1)).toEqual({ line: 7, collection: "users" })
        return [refused.message, yield* users.keys()] as const
      })
    )
    expect(error).toContain('"users" is not empty')
    expect(keys).toEqual(["ada", "bob"])
  })

  it("a queue whose items are all delayed", async () => {
    const content = await run(text)
    const error = await run(Effect.andThen(inbox.offer("later", { delay: "1 hour" }), Effect.flip(load(content))))
    expect(error.message).toContain('"inbox" is not empty')
  })

  it("keys of another type, although there is a migration of the values, and removes nothing", async () => {
    const content = await run(text)
    const migrations = [Migrations.migration(User, ({ name }) => name)]
    const names = DMap.make("users", { key: Schema.Int, value: Schema.String, migrations })
    const [error, left] = await run(
      Effect.gen(function* () {
        yield* names.set(1, "eve")
        const into = Archive.import([names, inbox], Stream.succeed(content), { replace: true })
        return [yield* Effect.flip(Stream.runDrain(into)), yield* names.values()] as const
      })
    )
    expect(error.message).toMatchSnapshot()
    expect(left).toEqual(["eve"])
  })

  it("a wrong line in a dry run, which changes nothing", async () => {
    const content = await run(text)
    const [error, keys] = await run(
      Effect.gen(function* () {
        yield* users.set("eve", { name: "Eve" })
        const options = { replace: true, dryRun: true }
        yield* load(content, options)
        return [yield* Effect.flip(load(content.replace('"Bob"', "5"), options)), yield* users.keys()] as const
      })
    )
    expect(error.message).toMatchSnapshot()
    expect(keys).toEqual(["eve"])
  })

  it("a value that fails a custom check of its Schema", async () => {
    const even = DMap.make("even", {
      key: Schema.String,
      value: Schema.Int.check(Schema.makeFilter((n) => n % 2 === 0))
    })
    const lines = await run(Effect.andThen(even.set("a", 42), Stream.runCollect(Archive.export([even]))))
    const changed = Stream.succeed(lines.join("").replace('"value":42', '"value":43'))
    expect(await run(Effect.flip(Stream.runDrain(Archive.import([even], changed))))).toMatchObject({ line: 3 })
  })

  it("a store that has another kind of collection under the name", async () => {
    const content = await run(text)
    const other = DQueue.make("users", { value: Schema.Int })
    const error = await run(Effect.andThen(other.offer(1), Effect.flip(load(content, { replace: true }))))
    expect(error.message).toContain("is a DQueue in the store")
  })

  it("a store that has another key type under the name, and removes nothing", async () => {
    const content = await run(text)
    const other = DMap.make("users", { key: Schema.Int, value: User })
    const refused = Effect.flip(load(content, { replace: true }))
    const [, error, keys] = await run(Effect.all([other.set(1, { name: "Eve" }), refused, other.keys()]))
    expect(error.message).toMatchSnapshot()
    expect(keys).toEqual([1])
  })

  it("a collection whose handle was not passed", async () => {
    const content = await run(text)
    expect((await run(Effect.flip(load(content, {}, [inbox] as never)))).message).toMatchSnapshot()
  })
})

it("an import keeps values of an old Schema for the migrations of the collection", async () => {
  const content = await run(text)
  const Person = Schema.Struct({ first: Schema.String })
  const people = DMap.make("users", {
    key: Schema.String,
    value: Person,
    migrations: [Migrations.migration(User, ({ name }) => ({ first: name }))]
  })
  const values = await run(
    Effect.andThen(Stream.runDrain(Archive.import([people, inbox], Stream.succeed(content))), people.values())
  )
  expect(values).toEqual([{ first: "Ada" }, { first: "Bob" }])

  // The command line must not write under the old Schema, although that now has the highest number.
  const replace = Stream.runDrain(Archive.import([people, inbox], Stream.succeed(content), { replace: true }))
  const imported = Effect.andThen(people.set("eve", { first: "Eve" }), replace)
  const [, entry] = await run(Effect.andThen(imported, Catalog.list))
  expect(Schema.is(entry!.value!)({ first: "Eve" })).toBe(true)
})

it("values of many generated Schemas round-trip through export and import", { timeout: 3_600_000 }, () =>
  run(checkGeneratedExports(isFullScale ? 1_000 : 10))
)

it("export and import refuse a collection that is half dropped", async () => {
  const dropped = Effect.flip(Migrations.drop(users, { onProgress: () => Effect.fail("stop") }))
  await run(
    Effect.gen(function* () {
      const content = yield* text
      yield* users.setMany(Array.from({ length: 520 }, (_, i) => [`${i}`, { name: "" }]))
      yield* dropped
      yield* fails(Stream.runDrain(Archive.export([users])), "SchemaMismatch", /being dropped/)
      expect((yield* Effect.flip(load(content, { replace: true }))).message).toContain("being dropped")
    })
  )
})

it("an export refuses a handle of another kind, and collections of two stores", async () => {
  class Other extends Store.named<Other>()("Other") {}
  const exported = Stream.runDrain(Archive.export([DSet.make("users", { value: Schema.String })]))
  await run(Effect.andThen(text, fails(exported, "SchemaMismatch", /another kind/)))
  const both = Archive.export([users, DQueue.make("inbox", { value: Schema.String, store: Other })])
  await expect(run(Effect.provide(Stream.runDrain(both), Other.layerMemory))).rejects.toThrow("different stores")
})

it("an import refuses a job queue with jobs in its SQL inbox, unless it replaces them", () =>
  run(
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value: Schema.Int })
      const content = yield* exportText([jobs])
      const row = InboxCells.rowKey(jobs.name, "waiting", encodePart("1"))
      yield* Operation.make(Store, "sql", (tx) => tx.set(row, InboxCells.rowValue('{"id":"a","value":1}')))
      expect(String(yield* Effect.flip(importText([jobs], content)))).toContain("is not empty")
      yield* importText([jobs], content, true)
      expect(yield* exportText([jobs])).toBe(content)
    })
  ))

it("a subscription keeps its position after an import, even if an unread message had expired", () =>
  run(
    Effect.gen(function* () {
      const topic = DTopic.make("news", { value: Schema.Int })
      const reader = yield* topic.subscribe("reader")
      yield* Effect.andThen(topic.publish(1), Tx.transact(reader.take))
      const expired = DTopic.make("news", { value: Schema.Int, timeToLive: 0 })
      yield* Tx.transact(Effect.andThen(expired.publish(2), topic.publish(3)))
      yield* importText([topic], yield* exportText([topic]), true)
      expect((yield* Tx.transact(reader.take)).value).toBe(3)
    }).pipe(Effect.provide(TestClock.layer()))
  ))

it("after an import, migrate converts the child results that a parent job in another queue keeps", () =>
  run(
    Effect.gen(function* () {
      const options = { value: Schema.Int, keepCompleted: 0 }
      const [parts, sums] = [DJobs.make("parts", { ...options, result: Schema.Int }), DJobs.make("sums", options)]
      yield* sums.add(0, { id: "sum", children: [parts.ref(yield* parts.add(7))] })
      yield* parts.process(Effect.succeed)
      yield* importText([parts, sums], yield* exportText([parts, sums]), true)
      const next = { ...options, result: Schema.String }
      const resultMigrations = [Migrations.migration(Schema.Int, String)]
      yield* Migrations.migrate(DJobs.make("parts", { ...next, resultMigrations }))
      const [child] = yield* DJobs.make("parts", next).childrenOf(sums.ref("sum"))
      expect(child!.result).toMatchObject({ value: "7" })
    })
  ))
