/** Schemas of collections: they are numbered, compared when a collection is opened, and migrated or rejected. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { StoreError } from "../../../src/backend/StoreError.ts"
import * as Description from "../../../src/data/collections/base/Description.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { priorityPrefix } from "../../../src/core/commits/Footprint.ts"
import * as Version from "../../../src/core/commits/Version.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { schemaNumberOf } from "../../../src/core/values/ValueCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"
import { collectGarbage } from "../../support/collectGarbage.ts"

const V1 = Schema.Struct({ name: Schema.String })
const V2 = Schema.Struct({ name: Schema.String, nick: Schema.optionalKey(Schema.String) })
const V3 = Schema.Struct({ first: Schema.String, last: Schema.String })
const key = Schema.String

/** One store that several programs open one after the other, each with an engine of its own, as after a deployment. */
const sharedStore = (wrap: (layer: Layer.Layer<Backend>) => Layer.Layer<Backend> = (layer) => layer) => {
  const backend = MemoryBackend.make()
  const program = <A, E>(effect: Effect.Effect<A, E, Store>): Promise<A> =>
    Effect.runPromise(
      Effect.provide(effect, Store.layer(wrap(Layer.sync(Backend, () => Backend.of(backend))), { reportInterval: 0 }))
    )
  const cells = (prefix: string) => backend.sync!.range({ start: prefix, end: prefixEnd(prefix) })
  return { backend, program, cells, schemas: () => cells(encode([null, "schema"])).length }
}

const reasonOf = (effect: Effect.Effect<unknown, unknown, Store>) =>
  Effect.map(Effect.flip(effect), (error) => {
    if (error instanceof StoreError) return error.reason
    throw error
  })

describe("schemas of a collection", () => {
  it("are refused if stored values could not tell the members of a union apart", () => {
    const value = Schema.Union([V1, Schema.Struct({ first: Schema.String })])
    expect(() => DMap.make("m", { key, value })).toThrow(/^InvalidInput: .*give each struct a tag/)
  })

  it("are stored once, and values contain their number", async () => {
    const { cells, program, schemas } = sharedStore()
    for (let i = 0; i < 3; i++) await program(DMap.make("m", { key, value: V1 }).set(`k${i}`, { name: "x" }))
    expect(schemas()).toBe(1)
    await program(DMap.make("m", { key, value: V2 }).set("new", { name: "x", nick: "y" }))
    expect(schemas()).toBe(2)
    const numbers = cells(encode(["m", true])).map(({ cell }) => schemaNumberOf(cell.value.bytes))
    expect(numbers).toEqual([1, 1, 1, 2])
  })

  it("get no number from a transaction that fails", async () => {
    const { cells, program } = sharedStore()
    const one = DMap.make("m", { key, value: V1 })
    const two = DMap.make("m", { key, value: V2 })
    const failing = Effect.gen(function* () {
      yield* one.set("a", { name: "x" })
      yield* Tx.transact(one.set("b", { name: "x" }))
      return yield* Effect.fail("no")
    })
    await program(
      Effect.gen(function* () {
        expect(yield* Effect.flip(Tx.transact(failing))).toBe("no")
        // Another program gets the first number meanwhile.
        yield* Effect.promise(() => program(two.set("c", { name: "x", nick: "y" })))
        yield* one.set("d", { name: "x" })
      })
    )
    expect(cells(encode(["m", true])).map(({ cell }) => schemaNumberOf(cell.value.bytes))).toEqual([1, 2])
  })

  it("may change compatibly: old values read as the same values", async () => {
    const { program } = sharedStore()
    await program(DMap.make("m", { key, value: V1 }).set("k", { name: "x" }))
    const entries = await program(DMap.make("m", { key, value: V2 }).entries())
    expect(entries).toEqual([["k", { name: "x" }]])
  })

  for (const lane of ["with", "without"] as const) {
    it(`fail to open if they are incompatible, before the first read or write (${lane} the synchronous methods)`, async () => {
      const { backend, program } = sharedStore(lane === "with" ? undefined : withoutSyncMethods)
      await program(DMap.make("m", { key, value: V2 }).set("k", { name: "x" }))
      const before = backend.sync!.version
      const bad = DMap.make("m", { key, value: V3 })
      for (const operation of [
        bad.get("k"),
        bad.set("k", { first: "a", last: "b" }),
        Tx.transact(Effect.andThen(Effect.ignore(DCounter.make("c").increment), bad.clear))
      ]) {
        const reason = await program(reasonOf(operation))
        expect(reason._tag).toBe("SchemaMismatch")
        expect(reason.message).toContain('Collection "m" was stored under an incompatible schema (number 1)')
        expect(reason.message).toContain("value.name: the field is gone")
        expect(reason.message).toContain("value.first: a new field must be optional")
      }
      expect(backend.sync!.version).toBe(before)
      expect(backend.sync!.cell(encode(["c", true]))).toBeUndefined()
    })
  }

  it("that only add required fields fail with the advice to add a default, and open with that default", async () => {
    const { program } = sharedStore()
    await program(DMap.make("m", { key, value: V1 }).set("k", { name: "x" }))
    const read = (fields: Record<string, Schema.Codec<unknown, unknown>>) =>
      DMap.make("m", { key, value: Schema.Struct(fields) }).get("k")
    const added = await program(reasonOf(read({ ...V1.fields, plan: Schema.String })))
    expect(added.message).toContain("a default with `Schema.withDecodingDefaultKey`")
    expect(added.message).not.toContain("Migrations.drop")
    const renamed = await program(reasonOf(read(V3.fields)))
    expect(renamed.message).not.toContain("withDecodingDefaultKey")
    const plan = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))
    expect(await program(read({ ...V1.fields, plan }))).toEqual(Option.some({ name: "x", plan: "free" }))
  })

  it("migrate each old value from its own Schema, and leave new values alone", async () => {
    const { program, schemas } = sharedStore()
    await program(DMap.make("m", { key, value: V1 }).set("a", { name: "Ada Lovelace" }))
    await program(DMap.make("m", { key, value: V2 }).set("b", { name: "Bob", nick: "B" }))
    const users = DMap.make("m", {
      key,
      value: V3,
      migrations: [
        Migrations.migration(V2, ({ name, nick }) => ({
          first: name.split(" ")[0]!,
          last: nick ?? name.split(" ")[1] ?? ""
        }))
      ]
    })
    const seen = await program(
      Effect.gen(function* () {
        yield* users.set("c", { first: "Cy", last: "D" })
        return [
          yield* users.entries(),
          yield* users.modify("a", (u) => ({ ...u, last: "King" })),
          yield* users.get("a")
        ]
      })
    )
    expect(seen).toEqual([
      [
        ["a", { first: "Ada", last: "Lovelace" }],
        ["b", { first: "Bob", last: "B" }],
        ["c", { first: "Cy", last: "D" }]
      ],
      Option.some({ first: "Ada", last: "Lovelace" }),
      Option.some({ first: "Ada", last: "King" })
    ])
    // Three cells for the Schemas, and one for the migration.
    expect(schemas()).toBe(4)
  })

  it("fail a read with Undecodable if a migration returns an invalid value", async () => {
    const { program } = sharedStore()
    await program(DMap.make("m", { key, value: Schema.Number }).set("a", 1))
    const codes = DMap.make("m", {
      key,
      value: Schema.String.check(Schema.isMinLength(3)),
      migrations: [Migrations.migration(Schema.Number, String)]
    })
    const error = await program(Effect.flip(codes.get("a")))
    expect(error.reason._tag).toBe("Undecodable")
    expect(error.message).toMatchSnapshot()
  })

  it("reject a handle of another collection kind or key Schema", async () => {
    const { program } = sharedStore()
    await program(DMap.make("x", { key, value: V1 }).set("a", { name: "x" }))
    const wrong: ReadonlyArray<readonly [Effect.Effect<unknown, StoreError, Store>, string]> = [
      [DRef.make("x", { value: V1, initial: { name: "" } }).get, "it is a DMap (format 1), not a DRef"],
      [DCounter.make("x").get, "it is a DMap (format 1), not a DCounter"],
      [DMap.make("x", { key: Schema.Number, value: V1 }).get(1), "key: was String, is Number"],
      [DQueue.make("x", { value: V1 }).poll, "No migration can change this"]
    ]
    for (const [operation, why] of wrong) expect((await program(reasonOf(operation))).message).toContain(why)
  })

  it("may gain optional fields in a DDoc, but may not lose a field", async () => {
    const { program } = sharedStore()
    const [a, b] = [Schema.Number, Schema.optionalKey(Schema.String)]
    const one = DDoc.make("s", { value: Schema.Struct({ a }), initial: { a: 0 } })
    const two = DDoc.make("s", { value: Schema.Struct({ a, b }), initial: { a: 0 } })
    await program(one.at("a").set(5))
    expect(await program(two.get)).toEqual({ a: 5 })
    await program(two.set({ a: 6, b: "x" }))
    // The older version reads the fields it knows, whoever set them.
    expect(await program(one.get)).toEqual({ a: 6 })
    const none = DDoc.make("s", { value: Schema.Struct({ b }), initial: {} })
    expect((await program(reasonOf(none.get))).message).toContain("value.a: the field is gone")
  })

  it("may be registered by a newer release: a running older one reads compatible values and rejects the rest", async () => {
    const { program } = sharedStore()
    const older = DMap.make("m", { key, value: V2 })
    const seen = await program(
      Effect.gen(function* () {
        yield* older.set("k", { name: "x" })
        const V4 = Schema.Struct({ ...V2.fields, name: Schema.optionalKey(Schema.String) })
        yield* Effect.promise(() => program(DMap.make("m", { key, value: V4 }).set("newer", { nick: "y" })))
        return [yield* older.get("k"), yield* reasonOf(older.get("newer")), yield* older.get("k")] as const
      })
    )
    expect(seen[0]).toEqual(Option.some({ name: "x" }))
    expect(seen[1]).toMatchObject({ _tag: "Undecodable", newerSchema: 2 })
    expect(seen[1].message).toContain("value.name: was optional, is required")
    expect(seen[2]).toEqual(seen[0])
  })

  it("may be migrated by a newer release: `results` of a running older one fails only for the new values", async () => {
    const { program } = sharedStore()
    const old = DMap.make("m", { key, value: V1 })
    const migrations = [Migrations.migration(V1, ({ name }) => ({ first: name, last: "" }))]
    const newer = DMap.make("m", { key, value: V3, migrations })
    await program(
      Effect.gen(function* () {
        yield* old.set("a", { name: "x" }) // its only write, which registers its schema
        yield* Effect.promise(() => program(newer.set("b", { first: "x", last: "y" })))
        const results = yield* old.results()
        expect(results.map(([id, { _tag }]) => [id, _tag])).toEqual([
          ["a", "Success"],
          ["b", "Failure"]
        ])
      })
    )
  })

  it("are reported as `another schema`, not a newer one, if an old value fails a new check", async () => {
    const { program } = sharedStore()
    await program(DMap.make("m", { key, value: V1 }).set("a", { name: "" }))
    const strict = DMap.make("m", { key, value: Schema.Struct({ name: Schema.NonEmptyString }) })
    const { message } = await program(reasonOf(strict.get("a")))
    expect(message).toContain("was written under another schema (number 1)")
  })

  it("are registered again by the first write after the store has lost them", async () => {
    const map = DMap.make("m", { key, value: V1 })
    const ref = DRef.make("r", { value: Schema.Number, initial: 0 })
    const blindThenRead = Tx.transact(Effect.andThen(ref.set(1), map.get("k")))
    const writes: ReadonlyArray<readonly [string, Effect.Effect<unknown, StoreError, Store>]> = [
      ["m", map.set("k", { name: "x" })],
      ["r", ref.set(2)],
      ["r", blindThenRead]
    ]
    for (const [name, write] of writes) {
      const lives = [MemoryBackend.make(), MemoryBackend.make({ version: Version.make(1, 0) })]
      let life = lives[0]!
      const layer = Layer.sync(Backend, () =>
        Backend.of({
          capabilities: life.capabilities,
          read: (request) => life.read(request),
          commit: (requests) => life.commit(requests),
          changes: (request) => life.changes(request),
          outcome: (id) => life.outcome(id)
        })
      )
      await Effect.runPromise(
        Effect.gen(function* () {
          yield* map.set("k", { name: "old" })
          yield* ref.set(1)
          life = lives[1]!
          yield* write
        }).pipe(Effect.provide(Store.layer(layer)))
      )
      const schema = lives[1]!.sync!.cell(encode([null, "schema", name, 1]))
      expect(schema, name).toBeDefined()
      const [entry] = lives[1]!.sync!.range({ start: encode([name, true]), end: prefixEnd(encode([name, true])) })
      expect(schema!.version).toBe(entry!.cell.version)
    }
  })

  it("are each stored once if many programs open them concurrently", async () => {
    const { cells, program, schemas } = sharedStore(withoutSyncMethods)
    const programs = Array.from({ length: 8 }, (_, i) =>
      program(DMap.make("m", { key, value: i % 2 === 0 ? V1 : V2 }).getAndSet(`k${i}`, { name: "x" }))
    )
    const results = await Promise.all(programs)
    expect(results).toEqual(programs.map(() => Option.none()))
    expect(schemas()).toBe(2)
    expect((await program(DMap.make("m", { key, value: V2 }).entries())).length).toBe(programs.length)
    // A turn that a closed store left behind would block all other processes for a second.
    expect(cells(priorityPrefix)).toEqual([])
  })

  it("are garbage-collected with the last handle that uses them", async () => {
    const opened: Array<WeakRef<object>> = []
    // As a program does that makes a handle for each request.
    const request = Effect.suspend(() => {
      const map = DMap.make("m", { key, value: V1 })
      opened.push(new WeakRef(Description.of(map)!.base.registration))
      return map.set("k", { name: "x" })
    })
    const left = Effect.gen(function* () {
      yield* Effect.repeat(request, { times: 99 })
      // A weak reference holds its target until the next task.
      yield* Effect.sleep(1)
      collectGarbage()
      return opened.filter((each) => each.deref() !== undefined).length
    })
    expect(await sharedStore().program(left)).toBeLessThan(10)
  })
})
