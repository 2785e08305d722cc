/**
 * Tests for the indexes of a map: they always have the entries of the map, also if a program that does not know the
 * indexes writes to it.
 */
import { strict as assert } from "node:assert"
import * as Context from "effect/Context"
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"
import { cellsOf, indexCellsOf, indexChangeLaws } from "./indexChangeLaws.ts"
import { indexPassLaws } from "./indexPassLaws.ts"
import { pageLaws } from "./pageLaws.ts"
import { totalLaws } from "./totalLaws.ts"

const User = Schema.Struct({ email: Schema.String, tags: Schema.Array(Schema.Int) })
type User = typeof User.Type

const getTrimmed = SchemaGetter.transformEffect((text: string) => Effect.sync(() => text.trim()))

/** A value that its Schema transforms: a class with a time, and a text that an effect decodes. */
class Visit extends Schema.Class<Visit>("Visit")({
  at: Schema.DateTimeUtcFromMillis,
  room: Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: getTrimmed, encode: getTrimmed }))
}) {
  get hour(): number {
    return DateTime.getPartUtc(this.at, "hour")
  }
}

/** A map whose program declares indexes, and the same map in a program that does not. */
const makeUserMaps = (name: string) => ({
  users: DMap.indexed(name, {
    key: Schema.Int,
    value: User,
    indexes: {
      email: { key: Schema.String, of: (user) => [user.email], unique: true },
      tag: { key: Schema.Int, of: (user) => user.tags }
    }
  }),
  withoutIndexes: DMap.make(name, { key: Schema.Int, value: User })
})

type Entries = ReadonlyArray<readonly [number, User]>

const entriesWithTag = (entries: Entries, tag: number): Entries => entries.filter(([, { tags }]) => tags.includes(tag))

const steps = isFullScale ? 4_000 : 150

const laws: ReadonlyArray<Law> = [
  ...indexChangeLaws,
  ...indexPassLaws,
  ...pageLaws,
  ...totalLaws,
  {
    name: "an index contains exactly the entries of its map, also after writes of programs that do not declare it",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const { withoutIndexes, users } = makeUserMaps("indexed")
      const randomUser = (key: number): User => ({
        email: `${key}${random.pick(["", "x"])}`,
        tags: [1, 2, 3].filter(() => random.chance(0.4))
      })
      for (let i = 0; i < steps; i++) {
        const key = random.below(12)
        const handle = random.chance(0.3) ? withoutIndexes : users
        const step = random.pick([
          () => handle.set(key, randomUser(key)),
          () => handle.setMany([[key, randomUser(key)] as const, [key + 1, randomUser(key + 1)] as const]),
          () => handle.remove(key),
          () => handle.modify(key, (user) => ({ ...user, tags: [3] })),
          () => handle.removeMany([key, key + 1]),
          () => handle.takeFirst({ from: key }),
          () => (random.chance(0.1) ? handle.clear : Effect.void)
        ])
        const isAborted = random.chance(0.1)
        yield* Effect.ignore(Tx.transact(Effect.tap(step(), () => (isAborted ? Effect.fail("no") : Effect.void))))
        if (random.chance(0.6)) continue
        const entries = yield* withoutIndexes.entries()
        const tag = random.between(1, 3)
        const message = `step ${i}. Replay: WEFT_SEED=${random.seed}`
        assert.deepEqual(yield* users.by.tag.get(tag), entriesWithTag(entries, tag), message)
        const all = entries.flatMap((entry) => entry[1].tags.map((each) => [each, entry] as const))
        const sorted = all.sort(([a, [i]], [b, [j]]) => a - b || i - j).map(([, entry]) => entry)
        assert.deepEqual(yield* users.by.tag.entries(), sorted, message)
        assert.deepEqual(
          yield* users.by.tag.entries({ through: 2, limit: 3 }),
          sorted.filter((_, k) => all[k]![0] <= 2).slice(0, 3),
          message
        )
        const last = sorted.at(-1)
        assert.deepEqual(
          yield* users.by.tag.entries({ reverse: true, limit: 1 }),
          last === undefined ? [] : [last],
          message
        )
      }
    })
  },
  {
    name: "an index of values that their Schema transforms has them as the program sees them",
    run: Effect.gen(function* () {
      const options = { key: Schema.Int, value: Visit }
      const visitAt = (hour: number) => new Visit({ at: DateTime.makeUnsafe(hour * 3_600_000), room: "r" })
      yield* DMap.make("indexed-classes", options).set(1, visitAt(1))
      const visits = DMap.indexed("indexed-classes", {
        ...options,
        indexes: { hour: { key: Schema.Int, of: (visit) => [visit.hour], unique: true } }
      })
      yield* visits.setMany([
        [2, visitAt(2)],
        [3, visitAt(3)]
      ])
      yield* visits.modify(3, () => visitAt(4))
      assert.equal((yield* Effect.flip(visits.set(5, visitAt(1)))).reason._tag, "NotUnique")
      assert.deepEqual(yield* visits.by.hour.entries(), [
        [1, visitAt(1)],
        [2, visitAt(2)],
        [3, visitAt(4)]
      ])
    })
  },
  {
    name: "an index that is new for existing entries is complete",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-later")
      const count = 1_200
      yield* withoutIndexes.setMany(
        Array.from({ length: count }, (_, i) => [i, { email: `${i}`, tags: [i % 2] }] as const)
      )
      // Others write while it is built.
      const writes = Effect.forEach([5, 700, 1_199], (i) => withoutIndexes.set(i, { email: `new ${i}`, tags: [7] }))
      yield* Effect.all([writes, users.by.tag.get(0)], { concurrency: 2 })
      assert.deepEqual(
        (yield* users.by.tag.get(7)).map(([key]) => key),
        [5, 700, 1_199]
      )
      assert.equal((yield* users.by.tag.get(0)).length + (yield* users.by.tag.get(1)).length, count - 3)
    })
  },
  {
    name: "a transaction that began before an index was complete reads all of it",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-within")
      const others = makeUserMaps("indexed-within-others").withoutIndexes
      const unrelated = makeUserMaps("indexed-within-unrelated").withoutIndexes
      const entries = Array.from({ length: 40 }, (_, i) => [i, { email: `${i}`, tags: [7] }] as const)
      yield* withoutIndexes.setMany(entries)
      yield* others.setMany(entries)
      const body = Effect.gen(function* () {
        // The store keeps the version of these reads, because another commit follows.
        yield* others.entries()
        if ((yield* Tx.attempt).number === 1) {
          const write = unrelated.set(1, { email: "", tags: [] })
          yield* Effect.updateContext(write, (context: Context.Context<any>) => Context.omit(Tx.Transaction)(context))
        }
        yield* others.get(3)
        return yield* users.by.tag.get(7)
      })
      assert.equal((yield* Tx.transact(body)).length, entries.length)
    })
  },
  {
    name: "of entries with one key in a unique index, only one is written",
    run: Effect.gen(function* () {
      const { users } = makeUserMaps("indexed-unique")
      const user = (email: string): User => ({ email, tags: [] })
      const results = yield* Effect.forEach(
        Array.from({ length: 20 }, (_, i) => i),
        (i) => Effect.result(users.set(i, user("ada"))),
        { concurrency: "unbounded" }
      )
      const errors = results.flatMap((result) => (result._tag === "Failure" ? [result.failure.reason._tag] : []))
      assert.deepEqual(
        errors,
        Array.from({ length: 19 }, () => "NotUnique")
      )
      const [[key]] = (yield* users.by.email.entries({ equals: "ada" })) as [readonly [number, User]]
      // The entry itself may be set again, and its key is free once it is gone.
      yield* users.set(key, user("ada"))
      yield* Tx.transact(Effect.andThen(users.remove(key), users.set(100, user("ada"))))
      assert.deepEqual(yield* users.get(100), Option.some(user("ada")))
      assert.equal(yield* users.size, 1)
    })
  },
  {
    name: "an expired entry holds no key of a unique index, also if it is set again",
    run: Effect.gen(function* () {
      const { users } = makeUserMaps("indexed-expired")
      const ada: User = { email: "ada", tags: [] }
      const setBoth = Effect.gen(function* () {
        yield* users.set(1, ada, { timeToLive: 0 })
        yield* users.set(2, ada)
        return yield* Effect.flip(users.set(1, ada))
      })
      assert.equal((yield* Tx.transact(setBoth)).reason._tag, "NotUnique")
      assert.deepEqual(yield* users.by.email.entries({ equals: "ada" }), [[2, ada]])
      assert.deepEqual(yield* users.entries(), [[2, ada]])
    })
  },
  {
    name: "an expired entry that a program without the index has set leaves no cell if it is set again",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-expired-note")
      assert.equal(yield* users.by.email.count(), 0)
      const expiring = withoutIndexes.set(1, { email: "ada", tags: [] }, { timeToLive: 0 })
      yield* Tx.transact(Effect.andThen(expiring, users.set(1, { email: "bob", tags: [] })))
      assert.equal(yield* users.by.email.count(), 1)
      assert.deepEqual(yield* users.by.email.entries({ equals: "ada" }), [])
    })
  },
  {
    name: "a unique index also knows the entries of programs that do not declare it, and works if these are not unique",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-mixed")
      const ada: User = { email: "ada", tags: [] }
      yield* users.set(0, { email: "", tags: [] })
      yield* withoutIndexes.set(1, ada)
      assert.equal((yield* Effect.flip(users.set(2, ada))).reason._tag, "NotUnique")
      yield* withoutIndexes.set(3, ada)
      // A program that starts now finds both, and can fix them.
      const later = makeUserMaps("indexed-mixed").users
      assert.deepEqual(
        (yield* later.by.email.entries({ equals: "ada" })).map(([key]) => key),
        [1, 3]
      )
      yield* later.set(3, { email: "bob", tags: [] })
      assert.deepEqual(yield* later.by.email.entries({ equals: "ada" }), [[1, ada]])
    })
  },
  {
    name: "an entry that cannot be indexed can't be set, and reads of that index fail while it is there",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-invalid")
      const long: User = { email: "x".repeat(5_000), tags: [1] }
      assert.equal((yield* Effect.flip(users.set(1, long))).reason._tag, "LimitExceeded")
      yield* users.set(2, { email: "bob", tags: [1] })
      yield* withoutIndexes.set(1, long)
      const later = makeUserMaps("indexed-invalid").users
      assert.match((yield* Effect.flip(later.by.email.entries())).message, /Undecodable.*lacks entry 1\b/)
      assert.equal((yield* later.by.tag.get(1)).length, 2)
      assert.ok(Option.isSome(yield* later.remove(1)))
      assert.equal((yield* later.by.email.entries()).length, 1)
    })
  },
  {
    name: "an entry whose key and index key are too long together can't be set, and is never missed silently",
    run: Effect.gen(function* () {
      const options = { key: Schema.String, value: Schema.String }
      const length = Math.floor((yield* Store).engine.limits.keyBytes * 0.6)
      const [key, long] = ["k".repeat(length), "v".repeat(length)]
      yield* DMap.make("indexed-long", options).set(key, long)
      const map = DMap.indexed("indexed-long", {
        ...options,
        indexes: { value: { key: Schema.String, of: (value) => [value] } }
      })
      yield* map.set("a", "b")
      assert.match((yield* Effect.flip(map.by.value.entries())).message, /Undecodable.*too long/)
      assert.equal((yield* Effect.flip(map.set(`${key}2`, long))).reason._tag, "LimitExceeded")
      assert.deepEqual(yield* map.remove(key), Option.some(long))
      assert.deepEqual(yield* map.by.value.entries(), [["a", "b"]])
    })
  },
  {
    name: "for new entries that are removed, an index that no program declares any more keeps only stale flags",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-abandoned")
      yield* users.set(0, { email: "", tags: [] })
      const cells = Effect.zipWith(
        cellsOf("indexed-abandoned", null),
        // A request for a search has no key of an entry, and all removals of a day share it.
        Effect.forEach(["stale", "search"], (kind) => cellsOf("indexed-abandoned", null, kind)),
        (all, flags) => all.length - flags.flat().length
      )
      const before = yield* cells
      for (const key of [1, 2, 3]) {
        yield* withoutIndexes.set(key, { email: "", tags: [] })
        yield* withoutIndexes.remove(key)
      }
      assert.equal(yield* cells, before)
    })
  },
  {
    name: "an index keeps nothing of what a program without it has removed or replaced, once it was read",
    run: Effect.gen(function* () {
      const { withoutIndexes, users } = makeUserMaps("indexed-removed")
      for (const key of [1, 2, 3]) yield* users.set(key, { email: `${key}`, tags: [7] })
      yield* withoutIndexes.remove(1)
      yield* withoutIndexes.set(2, { email: "", tags: [] })
      assert.equal((yield* users.by.tag.get(7)).length, 1)
      assert.equal((yield* users.by.email.entries()).length, 2)
      assert.equal(yield* indexCellsOf("indexed-removed"), 3)
    })
  },
  {
    name: "an index is built again if the map was replaced by one without it",
    run: Effect.gen(function* () {
      const { users } = makeUserMaps("indexed-replaced")
      yield* users.set(1, { email: "ada", tags: [] })
      const meta = encode(["indexed-replaced", null])
      yield* Operation.make(Store, "replace", (tx) => tx.deleteRange(meta, prefixEnd(meta)))
      assert.equal((yield* users.by.email.entries({ equals: "ada" })).length, 1)
    })
  },
  {
    name: "an index has the entries that only a newer version of the application can read",
    run: Effect.gen(function* () {
      const Older = Schema.Struct({ email: Schema.String, role: Schema.Literals(["guest", "user"]) })
      const Newer = Schema.Struct({ email: Schema.String, role: Schema.Literals(["guest", "user", "admin"]) })
      const email = { key: Schema.String, of: (user: typeof Newer.Type) => [user.email], unique: true }
      const users = DMap.indexed("indexed-newer", { key: Schema.Int, value: Older, indexes: { email } })
      const withoutIndexes = DMap.make("indexed-newer", { key: Schema.Int, value: Newer })
      const newer = DMap.indexed("indexed-newer", { key: Schema.Int, value: Newer, indexes: { email } })
      const ada = { email: "ada", role: "admin" } as const
      const bob = { email: "bob", role: "admin" } as const
      yield* users.set(0, { email: "", role: "user" })
      yield* newer.set(1, ada)
      assert.equal((yield* Effect.flip(users.set(2, { email: "ada", role: "user" }))).reason._tag, "NotUnique")
      assert.equal((yield* Effect.flip(users.by.email.entries({ equals: "ada" }))).reason._tag, "Undecodable")
      const results = yield* users.by.email.results()
      assert.deepEqual(
        results.map(([id, { _tag }]) => [id, _tag]),
        [
          [0, "Success"],
          [1, "Failure"]
        ]
      )
      // The older version is the first to read what a program without the index has written.
      yield* withoutIndexes.set(3, bob)
      assert.equal((yield* Effect.flip(users.by.email.entries({ equals: "bob" }))).reason._tag, "Undecodable")
      assert.deepEqual(yield* newer.by.email.entries({ from: "a" }), [
        [1, ada],
        [3, bob]
      ])
    })
  },
  {
    name: "an entry with a key that only a newer version of the application knows stops no process with an index",
    run: Effect.gen(function* () {
      const value = { key: Schema.Int, of: (number: number) => [number], unique: true }
      const older = { key: Schema.Literals(["ada", "bob"]), value: Schema.Int }
      const newer = { key: Schema.Literals(["ada", "bob", "eve"]), value: Schema.Int }
      const before = DMap.indexed("indexed-newer-key", { ...older, indexes: { value } })
      yield* before.set("ada", 1)
      yield* DMap.make("indexed-newer-key", newer).set("eve", 2)
      yield* before.set("bob", 3)
      assert.deepEqual(yield* before.by.value.entries({ equals: 3 }), [["bob", 3]])
      // This one must build its index first.
      const later = DMap.indexed("indexed-newer-key", { ...older, indexes: { later: value } })
      assert.deepEqual(yield* later.by.later.entries({ equals: 1 }), [["ada", 1]])
    })
  }
]

/** Many of them write past a unique index on purpose, which logs warnings. */
export const indexLaws: ReadonlyArray<Law> = laws.map(({ name, run }) => ({
  name,
  run: Effect.provide(run, Logger.layer([]))
}))
