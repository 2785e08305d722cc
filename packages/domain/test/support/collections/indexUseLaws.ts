/** Tests for what a program does with an index: declare it by fields, count, skip, remove by it, and swap unique keys. */
import { strict as assert } from "node:assert"
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaTransformation from "effect/SchemaTransformation"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { Migrations } from "../../../src/index.ts"
import { pageItems } from "../../../src/stm/store/scan.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Prng from "../../../testing/Prng.ts"
import type { Law } from "./concurrentLaws.ts"

class Address extends Schema.Class<Address>("Address")({ city: Schema.NonEmptyString }) {}

const Product = Schema.Struct({
  kind: Schema.Literals(["tea", "rum"]),
  price: Schema.BigDecimalFromString,
  added: Schema.DateTimeUtcFromString,
  tags: Schema.Array(Schema.String),
  code: Schema.optional(Schema.NullOr(Schema.Int)),
  origin: Schema.OptionFromNullOr(Address)
})

const product = (price: string, rest: Partial<typeof Product.Type> = {}): typeof Product.Type => ({
  kind: "tea",
  price: BigDecimal.fromStringUnsafe(price),
  added: DateTime.makeUnsafe(0),
  tags: [],
  origin: Option.none(),
  ...rest
})

const Post = Schema.Struct({ rank: Schema.Int, tags: Schema.Array(Schema.Int) })

const postsOf = (name: string) =>
  DMap.indexed(name, {
    key: Schema.Int,
    value: Post,
    indexes: { rank: { fields: ["rank"], unique: true }, tag: { fields: ["tags"] } }
  })

const post = (rank: number, ...tags: ReadonlyArray<number>) => ({ rank, tags })

const numbers = (length: number) => Array.from({ length }, (_, i) => i)

export const indexUseLaws: ReadonlyArray<Law> = [
  {
    name: "an index by fields has their types, a key for each element, and no entry without a value",
    run: Effect.gen(function* () {
      const { by, setMany, totals } = DMap.indexed("by-fields", {
        key: Schema.Int,
        value: Product,
        indexes: {
          price: { fields: ["kind", "price"] },
          tag: { fields: ["tags", "added"] },
          code: { fields: ["code"], unique: true },
          city: { fields: ["origin.city"] }
        },
        totals: { kinds: { fields: ["kind"] } }
      })
      const later = DateTime.makeUnsafe(5)
      yield* setMany([
        [1, product("100", { tags: ["a", "b", "a"], added: later, code: null })],
        [2, product("9", { tags: ["a"], code: null, origin: Option.some(new Address({ city: "Oslo" })) })],
        [3, product("10.5", { code: 7 })],
        [4, product("2", { kind: "rum", code: undefined })]
      ])
      const twenty = BigDecimal.fromStringUnsafe("20")
      assert.deepEqual(yield* by.price.keys({ prefix: ["tea"], through: ["tea", twenty] }), [2, 3])
      assert.deepEqual(yield* by.tag.keys(), [2, 1, 1])
      assert.deepEqual(yield* by.tag.keys({ equals: ["a", later] }), [1])
      assert.deepEqual(yield* by.code.keys(), [3])
      assert.deepEqual(
        Option.map(yield* by.code.get(7), ([key]) => key),
        Option.some(3)
      )
      assert.deepEqual(yield* by.code.get(8), Option.none())
      // A bound need not pass the checks of its field.
      assert.deepEqual(yield* by.city.keys({ from: "" }), [2])
      assert.equal((yield* totals.kinds.get("tea")).count, 3)
    })
  },
  {
    name: "a prefix of an index finds the entries without a value in a later field, and a bound leaves them out",
    run: Effect.gen(function* () {
      const products = DMap.indexed("later-nulls", {
        key: Schema.Int,
        value: Product,
        indexes: { code: { fields: ["kind", "code"], unique: true }, city: { fields: ["kind", "origin.city"] } },
        totals: { tags: { fields: ["kind", "tags"] } }
      })
      const { city, code } = products.by
      yield* products.setMany([
        [1, product("1", { code: 7, tags: ["a"], origin: Option.some(new Address({ city: "Oslo" })) })],
        [2, product("1", { code: null })],
        [3, product("1")],
        [4, product("1", { kind: "rum", code: undefined })]
      ])
      assert.deepEqual(yield* code.keys({ prefix: ["tea"] }), [2, 3, 1])
      assert.deepEqual(yield* city.keys({ prefix: ["tea"] }), [2, 3, 1])
      assert.deepEqual(yield* code.keys({ prefix: ["tea"], until: ["tea", 9] }), [1])
      assert.deepEqual(yield* code.keys({ from: ["tea", null], until: ["tea", 9] }), [2, 3, 1])
      assert.deepEqual(yield* code.keys({ until: ["tea", 9] }), [4, 1])
      assert.equal((yield* products.totals.tags.get(["tea", null])).count, 2)
      assert.match((yield* Effect.flip(code.get(["tea", null]))).message, /many entries may have it.*equals/)
      assert.equal((yield* code.entries({ equals: ["tea", null] })).length, 2)
      assert.equal(yield* code.removeRange({ prefix: ["tea"] }), 3)
      assert.deepEqual(yield* products.keys(), [4])

      // Nulls that a release without the index has written are no duplicates either.
      const withoutIndexes = DMap.make("later-nulls", { key: Schema.Int, value: Product })
      yield* withoutIndexes.setMany([5, 6].map((key) => [key, product("1")] as const))
      assert.deepEqual(yield* code.keys({ prefix: ["tea"] }), [5, 6])
      assert.deepEqual(yield* Migrations.check([products]), [])
    })
  },
  {
    name: "an index is built anew if its fields change, also to others of the same type",
    run: Effect.gen(function* () {
      const value = Schema.Struct({ a: Schema.Int, b: Schema.Int })
      const by = (field: "a" | "b") =>
        DMap.indexed("other-fields", { key: Schema.Int, value, indexes: { n: { fields: [field] } } })
      yield* by("a").set(1, { a: 1, b: 2 })
      assert.deepEqual(yield* by("b").by.n.keys({ equals: 2 }), [1])
      assert.deepEqual(yield* by("a").by.n.keys({ equals: 1 }), [1])
    })
  },
  {
    name: "keys, counts and offsets of an index agree with its map, also with expired entries and other releases",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const posts = postsOf("counted")
      const withoutIndexes = DMap.make("counted", { key: Schema.Int, value: Post })
      for (let step = 0; step < 60; step++) {
        const [key, writer] = [random.below(10), random.pick([posts, withoutIndexes])]
        const value = post(key, ...[1, 2, 3].filter(() => random.chance(0.5)))
        const write = random.pick([
          writer.set(key, value),
          writer.set(key, value),
          writer.set(key, value, { timeToLive: 0 }),
          Effect.asVoid(writer.remove(key))
        ])
        const [from, offset, limit] = [random.between(1, 3), random.below(4), random.between(1, 6)]
        const range = { from, offset, limit, reverse: random.chance(0.5) }
        const check = Effect.gen(function* () {
          const entries = yield* withoutIndexes.entries()
          const all = [1, 2, 3].slice(from - 1).flatMap((tag) => entries.filter(([, { tags }]) => tags.includes(tag)))
          const expected = (range.reverse ? all.toReversed() : all).slice(offset, offset + limit)
          const { tag } = posts.by
          assert.deepEqual(
            [yield* tag.count({ from }), yield* tag.keys(range), yield* tag.entries(range)],
            [all.length, expected.map(([each]) => each), expected],
            `step ${step}. Replay: WEFT_SEED=${random.seed}`
          )
        })
        const both = Effect.andThen(write, check)
        yield* random.chance(0.5) ? both : Tx.transact(both)
      }
    })
  },
  {
    name: "keys and counts decode no entry, and an offset does not decode the entries that it skips",
    run: Effect.gen(function* () {
      const decoded = new Set<number>()
      const decode = (n: number) => {
        decoded.add(n)
        return n
      }
      const n = Schema.Int.pipe(Schema.decode(SchemaTransformation.transform({ decode, encode: (n) => n })))
      // A struct with a date is decoded at each read.
      const value = Schema.Struct({ n, at: Schema.Date })
      const map = DMap.indexed("skipped", { key: Schema.Int, value, indexes: { n: { fields: ["n"] } } })
      const size = pageItems + 50
      yield* map.setMany(numbers(size).map((i) => [i, { n: i, at: new Date(0) }]))
      decoded.clear()
      assert.equal(yield* map.by.n.count(), size)
      assert.equal(yield* map.by.n.count({ limit: 99 }), 99)
      assert.deepEqual(yield* map.by.n.keys({ offset: 3, reverse: true }), numbers(size - 3).toReversed())
      const range = { offset: pageItems - 1, limit: 2 }
      const page = [pageItems - 1, pageItems]
      for (const read of [map.entries(range), map.by.n.entries(range), map.by.n.results(range)]) {
        assert.deepEqual(
          (yield* read).map(([key]) => key),
          page
        )
      }
      assert.deepEqual([...decoded], page)
    })
  },
  {
    name: "neither a reader nor an index's `of` can change the date of a stored value",
    run: Effect.gen(function* () {
      const fields = { at: Schema.Date, steps: Schema.Array(Schema.Struct({ at: Schema.Date })) }
      class Visit extends Schema.Class<Visit>("Visit")(fields) {}
      const change = ({ at, steps }: Visit) => [at, steps[0]!.at].map((date) => date.setTime(date.getTime() + 1))
      const visit = () => new Visit({ at: new Date(10), steps: [{ at: new Date(20) }] })
      const schemas: ReadonlyArray<Schema.Codec<Visit, unknown>> = [Schema.Struct(fields), Visit]
      for (const [i, value] of schemas.entries()) {
        const index = { key: Schema.Int, of: change }
        const map = DMap.indexed(`visits${i}`, { key: Schema.Int, value, indexes: { one: index, other: index } })
        const given = visit()
        yield* map.set(1, given)
        change(given)
        for (const by of [map.by.one, map.by.other, map.by.one]) {
          const found = yield* by.get(11)
          assert.deepEqual(
            found.map(([key, each]) => [key, { ...each }]),
            [[1, { ...visit() }]]
          )
          change(found[0]![1])
          change(Option.getOrThrow(yield* map.get(1)))
        }
      }
    })
  },
  {
    name: "an offset also holds for the first item, and is refused for a page",
    run: Effect.gen(function* () {
      const set = DSet.make("offset", { value: Schema.Int })
      for (const n of numbers(3)) yield* set.add(n)
      assert.deepEqual(yield* set.takeFirst({ offset: 1 }), Option.some(1))
      assert.deepEqual(yield* set.first({ offset: 2 }), Option.none())
      assert.deepEqual(yield* set.values({ offset: 1, limit: 0 }), [])
      const { by, page } = postsOf("offset-page")
      const options = { offset: 20, limit: 20 }
      for (const read of [page(options), by.tag.page(options), by.tag.keys({ offset: -1 })]) {
        assert.equal((yield* Effect.flip<unknown, StoreError, Store>(read)).reason._tag, "InvalidInput")
      }
    })
  },
  {
    name: "removeRange of an index removes each entry once, and all or none inside a transaction",
    run: Effect.gen(function* () {
      const posts = postsOf("removed-by")
      const { tag } = posts.by
      // Their cells are more than one step removes.
      yield* posts.setMany([...numbers(400).map((i) => [i, post(i, 1, 2, 3)] as const), [400, post(400, 4)]])
      for (const bounds of [{}, { equals: undefined as never }, { from: 1, limit: 1 }])
        assert.equal((yield* Effect.flip(tag.removeRange(bounds))).reason._tag, "InvalidInput")
      yield* Effect.flip(Tx.transact(Effect.andThen(tag.removeRange({ equals: 4 }), Effect.fail("undo"))))
      yield* posts.setMany(numbers(700).map((i) => [1_000 + i, post(1_000 + i, 3)]))
      assert.equal(yield* tag.removeRange({ through: 3 }), 1_100)
      assert.deepEqual([yield* posts.keys(), yield* posts.by.rank.keys(), yield* tag.keys()], [[400], [400], [400]])
    })
  },
  {
    name: "setMany swaps unique keys, also far apart, and writes nothing if its result has a duplicate",
    run: Effect.gen(function* () {
      const posts = postsOf("swapped")
      const size = pageItems + 1
      yield* posts.setMany(numbers(size).map((i) => [i, post(i)]))
      yield* posts.setMany(numbers(size).map((i) => [i, post((i + size - 1) % size)]))
      const first = posts.by.rank.keys({ limit: 3 })
      assert.deepEqual(yield* first, [1, 2, 3])
      const swapThenFail = Effect.gen(function* () {
        // Only the last entry of a key counts.
        yield* posts.setMany([
          [1, post(2)],
          [2, post(0)],
          [1, post(1)]
        ])
        return yield* Effect.flip(
          posts.setMany([
            [1, post(0)],
            [2, post(2)]
          ])
        )
      })
      assert.equal((yield* Tx.transact(swapThenFail)).reason._tag, "NotUnique")
      assert.deepEqual([yield* first, yield* posts.size], [[2, 1, 3], size])
    })
  },
  {
    name: "a live query follows the count and the keys of an index",
    run: Effect.gen(function* () {
      const posts = postsOf("counted-live")
      const { tag } = posts.by
      yield* posts.set(1, post(1, 7))
      const next = yield* Stream.toPull(Tx.live(Effect.all([tag.count({ equals: 7 }), tag.keys({ offset: 1 })])))
      assert.deepEqual(yield* next, [[1, []]])
      yield* posts.set(2, post(2, 7))
      assert.deepEqual(yield* next, [[2, [2]]])
      yield* DMap.make("counted-live", { key: Schema.Int, value: Post }).remove(1)
      assert.deepEqual(yield* next, [[1, []]])
    }).pipe(Effect.scoped)
  }
]
