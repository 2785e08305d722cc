/**
 * `Catalog` opens collections from their stored Schemas alone, without the application's typed handles. Covers each
 * kind, values of earlier Schemas, and collections that are unreadable or read-only.
 */
import { assert, describe, it } from "@effect/vitest"
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as Archive from "../../src/admin/archive/Archive.ts"
import * as Catalog from "../../src/admin/Catalog.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { Value } from "../../src/core/values/Value.ts"
import { codecBytes, encodeString } from "../../src/core/values/ValueCodec.ts"
import {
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
  Migrations,
  Store
} from "../../src/index.ts"

const Address = Schema.Struct({ city: Schema.String, floor: Schema.optionalKey(Schema.Int) })

const collections = {
  people: DMap.make("people", { key: Schema.Tuple([Schema.String, Schema.Int]), value: Address }),
  tags: DSet.make("tags", { value: Schema.String }),
  visits: DCounter.make("visits"),
  title: DRef.make("title", { value: Schema.String, initial: "none" }),
  inbox: DQueue.make("inbox", { value: Address }),
  urgent: DPriorityQueue.make("urgent", { value: Schema.String }),
  log: DList.make("log", { value: Schema.Boolean }),
  news: DTopic.make("news", { value: Schema.String }),
  settings: DDoc.make("settings", { value: Schema.Struct({ mail: Address }), initial: { mail: { city: "Ulm" } } }),
  photo: DBytes.make("photo"),
  mails: DJobs.make("mails", { value: Schema.String })
}

const fill = Effect.gen(function* () {
  yield* collections.people.set(["ada", 1], { city: "London", floor: 2 })
  yield* collections.tags.add("new")
  yield* collections.visits.add(3)
  yield* collections.title.set("Hello")
  yield* collections.inbox.offer({ city: "Oslo" })
  yield* collections.urgent.offer("now", { priority: 1 })
  yield* collections.log.append(true)
  yield* collections.news.publish("first")
  yield* collections.settings.set({ mail: { city: "Bonn" } })
  yield* collections.photo.append(Uint8Array.of(1, 2))
  yield* collections.mails.add("send", { id: "a" })
})

const find = (name: string) =>
  Effect.map(Catalog.list, (entries) => {
    const entry = entries.find((each) => each.name === name)
    if (entry === undefined || entry.kind === "unreadable") return assert.fail(`no readable ${name}`)
    return entry
  })

const run = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provide(self, Store.layerMemory)

describe("Catalog", () => {
  it.effect("opens each kind of collection, and exports the same as the application's handles", () =>
    Effect.gen(function* () {
      yield* fill
      const entries = yield* Catalog.list
      const handles = entries.flatMap((entry) => (entry.kind === "unreadable" ? [] : [entry.handle]))
      assert.strictEqual(handles.length, Object.keys(collections).length)
      const lines = yield* Stream.runCollect(Archive.export(handles))
      assert.deepStrictEqual(lines, yield* Stream.runCollect(Archive.export(Object.values(collections))))
      const imported = Catalog.ofExport(lines[0]!)
      const again = Effect.andThen(
        Stream.runDrain(Archive.import(imported, Stream.fromArray(lines))),
        Stream.runCollect(Archive.export(Object.values(collections)))
      )
      assert.deepStrictEqual(yield* Effect.provide(again, Store.layer(MemoryBackend.layer())), lines)
      assert.deepStrictEqual(
        entries.flatMap((entry) => (entry.kind !== "unreadable" && entry.readOnly !== undefined ? [entry.name] : [])),
        []
      )
    }).pipe(run)
  )

  it.effect("writes values that the application's handle reads, and rejects invalid ones", () =>
    Effect.gen(function* () {
      yield* fill
      const people = yield* find("people")
      assert.isTrue(people.kind === "DMap")
      if (people.kind === "DMap") yield* people.handle.set(["bob", 2], { city: "Paris" })
      assert.deepStrictEqual(yield* collections.people.get(["bob", 2]), Option.some({ city: "Paris" }))
      const failure =
        people.kind === "DMap" ? yield* Effect.flip(people.handle.set(["bob", 2], { city: 7 })) : undefined
      assert.strictEqual(failure?.reason._tag, "InvalidInput")
      // The write has added no entry to the catalog.
      assert.strictEqual((yield* Catalog.list).length, Object.keys(collections).length)
      const again = DMap.make("people", { key: Schema.Tuple([Schema.String, Schema.Int]), value: Address })
      assert.strictEqual((yield* again.keys()).length, 2)
    }).pipe(run)
  )

  it.effect("reads values of earlier Schemas, and is read-only if it can't validate a transformation", () =>
    Effect.gen(function* () {
      const old = DMap.make("dates", { key: Schema.String, value: Schema.Number })
      yield* old.set("old", 5)
      const dates = DMap.make("dates", {
        key: Schema.String,
        value: Schema.DateTimeUtcFromMillis,
        migrations: [Migrations.migration(Schema.Number, (millis) => DateTime.makeUnsafe(millis))]
      })
      yield* dates.set("new", DateTime.makeUnsafe(7))
      const entry = yield* find("dates")
      const values = entry.kind === "DMap" ? yield* entry.handle.entries() : []
      assert.deepStrictEqual(values, [
        ["new", 7],
        ["old", 5]
      ])
      const texts = DMap.make("texts", { key: Schema.String, value: Schema.FiniteFromString })
      yield* texts.set("a", 1)
      assert.isDefined((yield* find("texts")).readOnly)
    }).pipe(run)
  )

  it.effect("accepts timestamps, and rejects those out of range", () =>
    Effect.gen(function* () {
      const auctions = DMap.make("auctions", {
        key: Schema.DateTimeUtcFromMillis,
        value: Schema.Struct({ closes: Schema.DateTimeUtcFromMillis, opened: Schema.optional(Schema.DateFromMillis) })
      })
      const time = DateTime.makeUnsafe(7)
      yield* auctions.set(time, { closes: time })
      const entry = yield* find("auctions")
      assert.isUndefined(entry.readOnly)
      if (entry.kind !== "DMap") return assert.fail()
      yield* entry.handle.set(7, { closes: 9, opened: 8 })
      assert.deepStrictEqual(yield* auctions.values(), [{ closes: DateTime.makeUnsafe(9), opened: new Date(8) }])
      const failure = yield* Effect.flip(entry.handle.set(7, { closes: 8_640_000_000_000_001 }))
      assert.strictEqual(failure.reason._tag, "InvalidInput")
    }).pipe(run)
  )

  it.effect("an offer through the catalog counts towards a bounded queue's capacity", () =>
    Effect.gen(function* () {
      const bounded = DQueue.make("bounded", { value: Schema.String, capacity: 2 })
      yield* bounded.offer("a")
      const entry = yield* find("bounded")
      assert.isTrue(entry.kind === "DQueue" && (yield* entry.handle.offer("b")))
      assert.isTrue(yield* bounded.isFull)
    }).pipe(run)
  )

  it.effect("opens a collection whose value is a symbol", () =>
    Effect.gen(function* () {
      const symbol = Symbol.for("weft")
      yield* DRef.make("symbol", { value: Schema.UniqueSymbol(symbol), initial: symbol }).set(symbol)
      const entry = yield* find("symbol")
      assert.strictEqual(entry.kind === "DRef" ? yield* entry.handle.get : undefined, symbol)
    }).pipe(run)
  )

  it.effect("lists a DTopic after its first subscribe, and a DBytes after its first resize", () =>
    Effect.gen(function* () {
      yield* collections.news.subscribe("reader")
      yield* collections.photo.resize(3)
      const names = Effect.map(Catalog.list, (entries) => entries.map(({ name }) => name))
      assert.deepStrictEqual(yield* names, ["news", "photo"])
      const written = [collections.news, collections.photo]
      const lines = yield* Stream.runCollect(Archive.export(written))
      const importAll = Stream.runDrain(Archive.import(written, Stream.fromArray(lines)))
      const other = Store.layer(MemoryBackend.layer())
      assert.deepStrictEqual(yield* Effect.provide(Effect.andThen(importAll, names), other), ["news", "photo"])
    }).pipe(run)
  )

  it.effect("lists a collection with a custom declared type as unreadable", () =>
    Effect.gen(function* () {
      const own = DRef.make("own", {
        value: Schema.declare(Schema.is(Schema.Int), { identifier: "Own", toCodecJson: () => undefined }),
        initial: 0
      })
      yield* own.set(1)
      const [entry] = yield* Catalog.list
      assert.deepInclude(entry, {
        kind: "unreadable",
        storedKind: "DRef",
        name: "own",
        reason: "the type Own is not one of Effect's own",
        value: undefined
      })
    }).pipe(run)
  )

  it.effect("lists a collection with a corrupt schema as unreadable, and still lists the others", () =>
    Effect.gen(function* () {
      yield* collections.visits.add(3)
      const { engine } = yield* Store
      const write = (name: string, text: string) => ({
        _tag: "Set" as const,
        key: encode([null, "schema", name, 1]),
        value: new Value(encodeString(text, 0, codecBytes.json))
      })
      const key = encode([null, "schema", "broken"])
      const writes = [
        write("nothing", ""),
        write("null", "null"),
        write("number", '{ "kind": 5 }'),
        { ...write("value", ""), value: new Value(Uint8Array.of(200)) },
        { ...write("key", ""), key: `${key}\xff` },
        { ...write("key", ""), key: key.slice(0, -1) }
      ]
      const { version } = yield* engine.backend.read({ keys: [], ranges: [] })
      const id = { client: "raw", sequence: 1 }
      yield* engine.backend.commit([
        { id, resolvedBelow: 0, base: version, atMillis: 0, reads: [], ranges: [], writes }
      ])
      const found = (yield* Catalog.list).map(({ kind, name }) => [name, kind])
      const corrupted = ["nothing", "null", "number", "value"].map((name) => [name, "unreadable"])
      assert.deepStrictEqual(found, [...corrupted, ["visits", "DCounter"]])
    }).pipe(run)
  )
})
