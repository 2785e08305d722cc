/**
 * Tests for indexes whose definition changes, while earlier and later programs use the same map. `of` is the function
 * that gives the index keys of an entry.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as Description from "../../../src/data/collections/base/Description.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { indexCellsPrefix } from "../../../src/core/commits/Generations.ts"
import { type Key, type Part, prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"

const User = Schema.Struct({ email: Schema.String })
type User = typeof User.Type

const usersOf = (name: string, email: Omit<DMap.IndexOptions<Schema.String, number, User>, "fields" | "key"> = {}) =>
  DMap.indexed(name, {
    key: Schema.Int,
    value: User,
    indexes: { email: { key: Schema.String, of: (user) => [user.email], ...email } }
  })

const lowerCase = (user: User) => [user.email.toLowerCase()]

const keysOf = <K, R>(read: Effect.Effect<ReadonlyArray<readonly [K, unknown]>, StoreError, R>) =>
  Effect.map(read, (entries) => entries.map(([key]) => key))

export const reasonOf = <A, R>(self: Effect.Effect<A, StoreError, R>) =>
  Effect.match(self, { onFailure: ({ reason }) => reason._tag, onSuccess: () => "none" })

const cellsBelow = (start: Key) =>
  Operation.make(Store, "cells", (tx) =>
    tx.range({ start, end: prefixEnd(start) }).map(({ key }) => [key, tx.versionOf(key)])
  )

/** The keys and versions of all cells that begin with these parts. */
export const cellsOf = (...parts: ReadonlyArray<Part>) => cellsBelow(encode(parts))

/** The number of cells in all indexes of a map. */
export const indexCellsOf = (name: string) =>
  Effect.map(cellsBelow(indexCellsPrefix(encode([name, null]))), ({ length }) => length)

const logsOf = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.suspend(() => {
    const lines: Array<string> = []
    const logger = Logger.layer([Logger.make(({ message }) => void lines.push(String(message)))])
    return Effect.map(Effect.provide(self, logger), () => lines.join("\n"))
  })

export const problemsOf = (map: object): Effect.Effect<ReadonlyArray<string>, StoreError, Store> =>
  Effect.map(Description.of(map)!.indexMaintenance!.problems({ maxEntries: Infinity, pace: (step) => step }), (all) =>
    all.map(({ kind }) => kind)
  )

/** A migration turns euros into cents. `Next` is the Schema after it. */
const pricesOf = <S extends Schema.Codec<{ readonly price: number }, unknown>>(name: string, Next: S) => {
  const Euros = Schema.Struct({ price: Schema.Number.check(Schema.isLessThan(1e9)) })
  const price = { key: Schema.Number, of: (item: typeof Euros.Type) => [item.price], unique: true }
  const options = { key: Schema.String, indexes: { price } }
  const value: Schema.Codec<{ readonly price: number; readonly currency?: string }, unknown> = Next
  const migrations = [Migrations.migration(Euros, ({ price }) => ({ price: 100 * price, currency: "EUR" }))]
  return {
    euros: DMap.indexed(name, { ...options, value: Euros }),
    cents: DMap.indexed(name, { ...options, value, migrations }),
    withoutMigration: DMap.indexed(name, { ...options, value })
  }
}

const Cents = Schema.Struct({ price: Schema.Number, currency: Schema.String })

export const indexChangeLaws: ReadonlyArray<Law> = [
  {
    name: "index change: programs with other definitions write and read one map, and each index is built once",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const name = "changed-side-by-side"
      const options = { key: Schema.Int, value: User }
      const length = { key: Schema.Int, of: (user: User) => [user.email.length] }
      // Each call is a new process.
      const programs: ReadonlyArray<() => readonly [DMap.DMap<number, User> & { by: any }, (user: User) => unknown]> = [
        () => [usersOf(name), ({ email }) => email],
        () => [usersOf(name, { of: lowerCase, version: 2 }), ({ email }) => email.toLowerCase()],
        () => [DMap.indexed(name, { ...options, indexes: { email: length } }), ({ email }) => email.length]
      ]
      const running = programs.map((start) => start())
      const plain = DMap.make(name, options)
      for (const [map] of running) yield* map.by.email.entries() as Effect.Effect<unknown, StoreError, Store>
      const records = yield* cellsOf(name, null, "indexes")
      const randomUser = () => ({ email: random.pick(["a", "A", "bb", "Bb", "BB", "ccc"]) })
      for (let step = 0; step < (isFullScale ? 3_000 : 100); step++) {
        const i = random.below(running.length)
        if (random.chance(0.1)) running[i] = programs[i]!()
        const [map, of] = running[i]!
        const writer = random.pick([plain, ...running.map(([each]) => each)])
        const key = random.below(10)
        const write = random.chance(0.2) ? writer.remove(key) : writer.set(key, randomUser())
        const wanted = of(randomUser())
        const find: Effect.Effect<unknown, StoreError, Store> = map.by.email.entries({ equals: wanted })
        const found = yield* random.chance(0.3) ? Tx.transact(Effect.andThen(write, find)) : Effect.andThen(write, find)
        const expected = (yield* plain.entries()).filter(([, user]) => of(user) === wanted)
        assert.deepEqual(found, expected, `step ${step}. Replay: WEFT_SEED=${random.seed}`)
      }
      assert.deepEqual(yield* cellsOf(name, null, "indexes"), records)
    })
  },
  {
    name: "index change: after a migration it has the new values, and an earlier program misses no entry silently",
    run: Effect.gen(function* () {
      const { cents, euros } = pricesOf("changed-migration", Cents)
      yield* euros.set("tea", { price: 3 })
      assert.deepEqual(yield* keysOf(cents.by.price.entries({ equals: 300 })), ["tea"])
      assert.deepEqual(yield* cents.by.price.entries({ equals: 3 }), [])
      yield* euros.set("rope", { price: 7 })
      assert.deepEqual(yield* keysOf(euros.by.price.entries()), ["tea", "rope"])
      assert.equal(yield* reasonOf(cents.set("salt", { price: 700, currency: "EUR" })), "NotUnique")

      yield* cents.set("salt", { price: 100, currency: "EUR" })
      assert.equal(yield* reasonOf(euros.by.price.entries({ equals: 1 })), "Undecodable")
      assert.equal(yield* reasonOf(euros.by.price.page({ limit: 1 })), "Undecodable")
      assert.equal(yield* reasonOf(euros.set("soap", { price: 1 })), "Undecodable")
      const results = yield* euros.by.price.results({ from: 7 })
      assert.deepEqual(
        results.map(([key, { _tag }]) => `${key} ${_tag}`),
        ["rope Success", "salt Failure"]
      )
      // After a rollback, it can replace what it cannot read.
      yield* euros.set("salt", { price: 1 })
      assert.deepEqual(yield* keysOf(euros.by.price.entries()), ["salt", "tea", "rope"])
      assert.deepEqual(yield* keysOf(cents.by.price.entries({ from: 100 })), ["salt", "tea", "rope"])
    })
  },
  {
    name: "index change: migrate builds the new index and drops the old one, and deleting the migration needs no rebuild",
    run: Effect.gen(function* () {
      // The old values also fit this Schema, so only the migration tells the indexes apart.
      const Next = Schema.Struct({ price: Schema.Number, currency: Schema.optionalKey(Schema.String) })
      const { cents, euros, withoutMigration } = pricesOf("changed-migrated", Next)
      yield* euros.set("tea", { price: 3 })
      assert.match((yield* Migrations.check([cents]))[0]!.message, /index "price" .* is new or has changed/)
      yield* Migrations.migrate(cents)
      const stored = yield* DMap.storedIndexes(cents)
      assert.deepEqual(
        stored.map(({ isUsed, state }) => [isUsed, state]),
        [[true, "ready"]]
      )
      // An old process that still runs is fenced off, so it can't build its index again.
      assert.equal(yield* reasonOf(euros.by.price.entries({ equals: 3 })), "SchemaMismatch")
      assert.deepEqual(yield* keysOf(withoutMigration.by.price.entries({ equals: 300 })), ["tea"])
      yield* DMap.dropUnusedIndexes(withoutMigration)
      assert.deepEqual(yield* DMap.storedIndexes(withoutMigration), stored)
      assert.deepEqual(yield* Migrations.check([withoutMigration]), [])
    })
  },
  {
    name: "index change: an older version removes no cell that comes from a field that it does not know",
    run: Effect.gen(function* () {
      const of = (user: User & { readonly phone?: string }) => [user.phone ?? "none"]
      const options = { key: Schema.Int, indexes: { phone: { key: Schema.String, of } } }
      const value = Schema.Struct({ ...User.fields, phone: Schema.optionalKey(Schema.String) })
      const older = DMap.indexed("changed-unseen", { ...options, value: User })
      const newer = DMap.indexed("changed-unseen", { ...options, value })
      yield* older.set(1, { email: "ada" })
      yield* newer.setMany([2, 3].map((key) => [key, { email: "bob", phone: "1" }] as const))
      yield* older.by.phone.entries()
      yield* older.set(3, { email: "eve" })
      assert.deepEqual(yield* keysOf(newer.by.phone.entries()), [2, 3, 1])
      yield* older.getAndSet(3, { email: "eve" })
      assert.deepEqual(yield* keysOf(newer.by.phone.entries()), [2, 1, 3])
    })
  },
  {
    name: "index change: a new optional field keeps the index",
    run: Effect.gen(function* () {
      const name = "changed-optional"
      const older = usersOf(name)
      const newer = DMap.indexed(name, {
        key: Schema.Int,
        value: Schema.Struct({ ...User.fields, phone: Schema.optional(Schema.String) }),
        indexes: { email: { key: Schema.String, of: (user) => [user.email] } }
      })
      yield* older.set(1, { email: "ada" })
      yield* newer.set(2, { email: "ada", phone: "1" })
      yield* older.set(3, { email: "ada" })
      assert.deepEqual(yield* cellsOf(name, null, "todo"), [])
      for (const { by } of [older, newer])
        assert.deepEqual(yield* keysOf(by.email.entries({ equals: "ada" })), [1, 2, 3])
      assert.equal((yield* DMap.storedIndexes(newer)).length, 1)
    })
  },
  {
    name: "index change: another `of` without a new version is noticed, and does not harm the index",
    run: Effect.gen(function* () {
      const name = "changed-of"
      const before = usersOf(name)
      // This one starts while the map is empty, so it can only notice the change when it reads.
      const early = usersOf(name, { of: lowerCase })
      yield* early.size
      yield* before.set(1, { email: "Ada" })
      assert.equal(yield* reasonOf(early.by.email.entries()), "SchemaMismatch")
      const late = usersOf(name, { of: lowerCase })
      assert.match(
        (yield* Effect.flip(late.by.email.entries({ equals: "ada" }))).message,
        /SchemaMismatch.*`version: 2`/
      )
      assert.deepEqual(yield* problemsOf(late), ["changed"])
      yield* late.set(2, { email: "Bob" })
      assert.deepEqual(yield* keysOf(before.by.email.entries()), [1, 2])
      assert.deepEqual(
        yield* keysOf(usersOf(name, { of: lowerCase, version: 2 }).by.email.entries({ equals: "ada" })),
        [1]
      )
    })
  },
  {
    name: "index change: after a rebuild, a process accepts the cursors of the new build, and refuses those of the old",
    run: Effect.gen(function* () {
      const name = "cursors-of-a-rebuild"
      const release = (value: Schema.Codec<User, unknown>) =>
        DMap.indexed(name, { key: Schema.Int, value, indexes: { email: { fields: ["email"] } } })
      // The id of a build depends on the Schema of its process.
      const first = release(Schema.Struct({ ...User.fields, phone: Schema.optionalKey(Schema.String) }))
      const [second, third] = [release(User), release(User)]
      yield* second.setMany([1, 2].map((id) => [id, { email: `${id}` }] as const))
      const old = yield* second.by.email.page({ limit: 1 })
      yield* third.by.email.page({ limit: 1 })
      yield* DMap.dropUnusedIndexes(DMap.make(name, { key: Schema.Int, value: User }))

      const { next: cursor } = yield* first.by.email.page({ limit: 1 })
      assert.deepEqual((yield* second.by.email.page({ limit: 1, cursor })).entries, [[2, { email: "2" }]])
      assert.deepEqual((yield* Tx.transact(third.by.email.page({ limit: 1, cursor }))).entries, [[2, { email: "2" }]])
      assert.equal(yield* reasonOf(second.by.email.page({ limit: 1, cursor: old.next })), "InvalidInput")
    })
  },
  {
    name: "index change: check finds one entry that a changed `of` misses, also when resumed, and migrate repairs it",
    run: Effect.gen(function* () {
      const name = "changed-one-entry"
      const [before, after] = [
        () => usersOf(name, { unique: true }),
        () => usersOf(name, { unique: true, of: lowerCase })
      ]
      const running = before()
      yield* running.setMany(Array.from({ length: 560 }, (_, i) => [i, { email: i === 530 ? "Ada" : `${i}` }] as const))
      const cursors: Array<string> = []
      const stop = ({ compared, cursor, size }: Migrations.IndexProgress) => {
        cursors.push(cursor)
        return Effect.fail([compared, size])
      }
      assert.deepEqual(yield* Effect.flip(Migrations.check([after()], { onIndexProgress: stop })), [516, 560])
      assert.deepEqual(
        yield* Effect.flip(Migrations.check([before()], { onIndexProgress: stop, resumeAt: [...cursors] })),
        [44, 560]
      )
      const [found] = yield* Migrations.check([after()], { resumeAt: cursors.slice(0, 1) })
      assert.match(`${found?.severity} ${found?.message}`, /^error .*different keys for entry 530/)
      assert.deepEqual(yield* Migrations.check([after()], { maxIndexEntries: 500 }), [])

      // A process needs no check to notice it.
      const find = () => reasonOf(after().by.email.entries({ equals: "ada" }))
      assert.equal(yield* find(), "SchemaMismatch")
      assert.equal(yield* reasonOf(after().set(1_000, { email: "ada" })), "SchemaMismatch")

      const mended = after()
      yield* Migrations.migrate(mended)
      assert.deepEqual(yield* keysOf(mended.by.email.entries({ equals: "ada" })), [530])
      assert.equal(yield* reasonOf(mended.set(1_000, { email: "ADA" })), "NotUnique")
      assert.equal(yield* indexCellsOf(name), 560)
      // Processes with the other `of` must not miss the entry either.
      for (const old of [running, before()])
        assert.equal(yield* reasonOf(old.by.email.entries({ equals: "Ada" })), "SchemaMismatch")
    })
  },
  {
    name: "index change: migrate repairs an index after a corrected migration, and refuses a nondeterministic `of`",
    run: Effect.gen(function* () {
      const name = "changed-corrected"
      const pricesBy = (round: (cents: number) => number, of = (cents: number) => [cents]) =>
        DMap.indexed(name, {
          key: Schema.Int,
          value: Schema.Int,
          migrations: [Migrations.migration(Schema.String, (euros) => round(100 * Number(euros)))],
          indexes: { cents: { key: Schema.Int, of } }
        })
      const texts = Array.from({ length: 40 }, (_, i) => [i, i === 20 ? "0.29" : "1"] as const)
      yield* DMap.make(name, { key: Schema.Int, value: Schema.String }).setMany(texts)
      assert.deepEqual(yield* keysOf(pricesBy(Math.floor).by.cents.get(28)), [20])
      assert.deepEqual(yield* problemsOf(pricesBy(Math.round)), ["changed"])
      yield* Migrations.migrate(pricesBy(Math.round))
      assert.deepEqual(yield* keysOf(pricesBy(Math.round).by.cents.get(29)), [20])
      let calls = 0
      const error = yield* Effect.flip(Migrations.migrate(pricesBy(Math.round, () => [calls++])))
      assert.match(error.message, /must always return the same keys/)
    })
  },
  {
    name: "index change: duplicates in an index that became unique are returned, logged and listed until they are fixed",
    run: Effect.gen(function* () {
      const name = "changed-unique"
      // In different steps of the build.
      const entries = Array.from({ length: 520 }, (_, i) => [i, { email: `${i % 519}` }] as const)
      yield* usersOf(name).setMany(entries)
      const unique = usersOf(name, { unique: true })
      assert.deepEqual(yield* problemsOf(unique), ["unbuilt", "violated"])
      assert.equal(yield* reasonOf(unique.set(1_000, { email: "518" })), "NotUnique")
      assert.deepEqual(yield* keysOf(unique.by.email.entries({ equals: "0" })), [0, 519])
      assert.deepEqual(yield* problemsOf(unique), ["violated"])
      yield* unique.remove(0)
      assert.deepEqual(yield* problemsOf(unique), [])
      yield* Migrations.migrate(unique)
      assert.deepEqual(yield* cellsOf(name, null, "dup"), [])

      const plain = DMap.make(name, { key: Schema.Int, value: User })
      const writes = Effect.forEach([1_001, 1_002], (key) => plain.set(key, { email: "twice" }))
      assert.match(yield* logsOf(writes), /^[^\n]* unique index "email", which this process does not declare[^\n]*$/)
      assert.match(
        yield* logsOf(usersOf(name, { unique: true }).by.email.count()),
        /unique index "email" .* same key for entries 1001 and 1002/
      )
      assert.deepEqual(yield* keysOf(unique.by.email.entries({ equals: "twice" })), [1_001, 1_002])
      assert.deepEqual(yield* problemsOf(unique), ["violated"])
    })
  },
  {
    name: "index change: an entry for which `of` throws is listed, can be migrated, and fails reads until it is fixed",
    run: Effect.gen(function* () {
      const name = "changed-throws"
      const plain = DMap.make(name, { key: Schema.Int, value: Schema.String })
      const domain = { key: Schema.String, of: ({ email }: User) => [email.split("@")[1]!.toLowerCase()] }
      const migrations = [Migrations.migration(Schema.String, (email) => ({ email }))]
      const users = DMap.indexed(name, { key: Schema.Int, value: User, migrations, indexes: { domain } })
      yield* plain.setMany([1, 2].map((key) => [key, "ada@a"] as const))
      yield* users.by.domain.entries()
      yield* plain.set(1, "nobody")
      assert.deepEqual(yield* problemsOf(users), ["violated"])
      assert.match(yield* logsOf(Migrations.migrate(users)), /lacks entry 1\b.*`of` throws/)
      assert.equal(yield* reasonOf(users.by.domain.get("b")), "Undecodable")
      const results = yield* users.by.domain.results()
      assert.deepEqual(
        results.map(([key, { _tag }]) => `${key} ${_tag}`),
        ["2 Success", "1 Failure"]
      )
      yield* users.set(1, { email: "bob@b" })
      assert.deepEqual(yield* keysOf(users.by.domain.entries()), [2, 1])
      assert.deepEqual(yield* problemsOf(users), [])
    })
  },
  {
    name: "index change: a dropped index leaves no cell, and a program that still declares it builds it again",
    run: Effect.gen(function* () {
      const name = "changed-dropped"
      const old = usersOf(name, { unique: true })
      const next = usersOf(name, { of: lowerCase, version: 2 })
      yield* old.setMany(Array.from({ length: 1_100 }, (_, i) => [i, { email: `A${i}` }] as const))
      yield* next.by.email.entries({ equals: "a1" })
      const dropped = yield* DMap.dropUnusedIndexes(next)
      assert.deepEqual(
        dropped.map(({ version }) => version),
        [1]
      )
      assert.equal(yield* indexCellsOf(name), 1_100)
      yield* next.set(2_000, { email: "Bob" })
      assert.deepEqual(yield* cellsOf(name, null, "todo"), [])
      assert.equal(yield* reasonOf(old.set(2_001, { email: "Bob" })), "NotUnique")
      assert.deepEqual(yield* keysOf(old.by.email.entries({ equals: "A1099" })), [1_099])

      yield* DMap.dropUnusedIndexes(DMap.make(name, { key: Schema.Int, value: User }))
      assert.equal((yield* cellsOf(name, null)).length, 1, "only the size is left")
    })
  }
]

/** These laws run with a `TestClock`. */
export const indexChangeTimeLaws: ReadonlyArray<Law> = [
  {
    name: "index change: reads in transactions become cheap again after another release has written",
    run: Effect.gen(function* () {
      const [name, options] = ["changed-repaired", { key: Schema.Int, value: User }]
      const byEmail = { key: Schema.String, of: lowerCase }
      const users = DMap.indexed(name, { ...options, indexes: { email: byEmail }, totals: { uses: byEmail } })
      const older = DMap.make(name, options)
      const read = Tx.transact(Effect.all([keysOf(users.by.email.entries()), keysOf(users.totals.uses.entries())]))
      yield* users.set(1, { email: "ada" })
      // Stale flags stay until a read needs to be rid of them. The other kinds wait for the cleanup.
      const cells = Effect.zipWith(
        cellsOf(name),
        Effect.forEach(["stale", "search", "totalCount", "totalCheck"], (kind) => cellsOf(name, null, kind)),
        (all, staying) => all.length - staying.flat().length
      )
      const length = yield* cells
      const later = Effect.all([TestClock.withLive(Effect.sleep(1)), TestClock.adjust(100)])
      // The first change leaves notes. The second leaves only a stale cell.
      for (const change of [
        older.set(1, { email: "bob" }),
        Effect.andThen(users.set(2, { email: "cy" }), older.remove(2))
      ]) {
        yield* change
        assert.ok((yield* cells) > length)
        while ((yield* cells) > length) assert.deepEqual(yield* Effect.tap(read, later), [[1], ["bob"]])
      }
    })
  },
  {
    name: "index change: a read in a transaction writes nothing",
    run: Effect.gen(function* () {
      const name = "changed-read-only"
      const users = usersOf(name)
      yield* users.set(1, { email: "ada" })
      yield* DMap.make(name, { key: Schema.Int, value: User }).set(1, { email: "bob" })
      const before = yield* cellsOf(name)
      const both = Effect.all([
        keysOf(users.by.email.entries({ equals: "ada" })),
        keysOf(users.by.email.entries({ equals: "bob" }))
      ])
      assert.deepEqual(yield* Tx.transact(both), [[], [1]])
      assert.deepEqual(yield* cellsOf(name), before)
    })
  }
]
