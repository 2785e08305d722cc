/** Tests for reading maps, sets and indexes in parts: by pages, and by a prefix. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Prng from "../../../testing/Prng.ts"
import type { Law } from "./concurrentLaws.ts"

type Entry = readonly [number, number]
type ReadPage = (options: DMap.PageOptions<number>) => Effect.Effect<DMap.Page<Entry>, StoreError, Store>

const scoresOf = (name: string, version = 1) =>
  DMap.indexed(name, {
    key: Schema.Int,
    value: Schema.Int,
    indexes: { score: { key: Schema.Int, of: (score) => [score], version } }
  })

/** Follows the cursors of one direction to the end. Runs `between` after each page. */
const follow = Effect.fnUntraced(function* (
  read: ReadPage,
  options: DMap.PageOptions<number>,
  direction: "next" | "previous",
  between: Effect.Effect<unknown, StoreError, Store> = Effect.void
) {
  const pages = [yield* read(options)]
  for (let cursor = pages[0]![direction]; cursor !== undefined; cursor = pages.at(-1)![direction]) {
    yield* between
    pages.push(yield* read({ ...options, cursor }))
  }
  return pages
})

const isInvalid = <A, R>(self: Effect.Effect<A, StoreError, R>) =>
  Effect.map(Effect.flip(self), ({ reason }) => assert.equal(reason._tag, "InvalidInput"))

/** Escaped bytes, the edges of UTF-8's lengths, and characters on both sides of the surrogates. */
const characters = ["\0", "\x01", "\x02", "a", "\x7f", "\xff", "\ud7ff", "\uffff", "😀", "😁", "\u{10ffff}"]

export const pageLaws: ReadonlyArray<Law> = [
  {
    name: "pages contain each entry once, in both orders and both directions, also among equal index keys",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const scores = scoresOf("paged")
      yield* scores.setMany(Array.from({ length: 18 }, (_, i) => [i, random.below(4)] as const))
      for (const source of [scores, scores.by.score]) {
        for (const range of [
          {},
          { reverse: true },
          { from: 1, through: 2 },
          { after: 0, reverse: true },
          { from: 99 }
        ]) {
          const options = { ...range, limit: random.between(2, 7) }
          const message = `${JSON.stringify(options)}. Replay: WEFT_SEED=${random.seed}`
          const all = yield* source.entries(range)
          const pages = yield* follow(source.page, options, "next")
          const contents = pages.map(({ entries }) => entries)
          assert.deepEqual(contents.flat(), all, message)
          assert.equal(pages.length, Math.max(1, Math.ceil(all.length / options.limit)), message)
          assert.equal(pages[0]!.previous, undefined, message)
          if (pages.length === 1) continue
          const back = yield* follow(source.page, { ...options, cursor: pages.at(-1)!.previous }, "previous")
          assert.deepEqual(back.map(({ entries }) => entries).toReversed(), contents.slice(0, -1), message)
          assert.deepEqual(
            (yield* source.page({ ...options, cursor: back.at(-1)!.next })).entries,
            contents[1],
            message
          )
        }
      }
    })
  },
  {
    name: "pages contain each entry once that stays, while others write",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const scores = scoresOf("paged-busy")
      const plain = DMap.make("paged-busy", { key: Schema.Int, value: Schema.Int })
      yield* scores.setMany(Array.from({ length: 30 }, (_, i) => [i, random.below(3)] as const))
      const changeOdd = Effect.suspend(() => {
        const [map, key] = [random.pick([scores, plain]), 2 * random.below(15) + 1]
        return random.chance(0.5) ? map.remove(key) : map.set(key, random.below(3))
      })
      const even = (entries: ReadonlyArray<Entry>) => entries.filter(([key]) => key % 2 === 0)
      for (const source of [scores, scores.by.score]) {
        for (const reverse of [false, true]) {
          const pages = yield* follow(source.page, { limit: 3, reverse }, "next", Effect.andThen(changeOdd, changeOdd))
          const found = pages.flatMap(({ entries }) => even(entries))
          assert.deepEqual(found, even(yield* source.entries({ reverse })), `Replay: WEFT_SEED=${random.seed}`)
        }
      }
    })
  },
  {
    name: "pages with fixed ends have each entry once after others have written, in both orders and both directions",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const scores = scoresOf("paged-fixed")
      const some = (count: number) => Array.from({ length: count }, () => [random.below(24), random.below(4)] as const)
      yield* scores.setMany(Array.from({ length: 12 }, (_, i) => [2 * i, random.below(4)] as const))
      const lists = []
      for (const source of [scores, scores.by.score]) {
        for (const reverse of [false, true]) {
          const options = { limit: 5, reverse }
          const [a, b, c] = yield* follow(source.page, options, "next")
          const forwards = [{ untilCursor: a!.next }, { cursor: a!.next, untilCursor: b!.next }]
          // The first page needs an end that no new entry can pass, so it is read forwards.
          const backwards = [{ untilCursor: b!.previous }, { cursor: c!.previous, untilCursor: b!.previous }]
          for (const spans of [forwards, backwards]) {
            const all = [...spans, { cursor: b!.next, limit: 24 }].map((span) => source.page({ ...options, ...span }))
            lists.push(Effect.all([source.entries({ reverse }), Effect.all(all), Effect.succeed([a!.next, b!.next])]))
          }
        }
      }
      yield* scores.setMany(some(8))
      yield* scores.removeMany(some(4).map(([key]) => key))
      for (const [all, pages, ends] of yield* Effect.all(lists)) {
        const found = [pages.flatMap(({ entries }) => entries), pages.slice(0, 2).map(({ next }) => next)]
        assert.deepEqual(found, [all, ends], `Replay: WEFT_SEED=${random.seed}`)
      }
    })
  },
  {
    name: "a page with a fixed end proposes a split when it grows, and is cut at 4 times its limit",
    run: Effect.gen(function* () {
      const scores = scoresOf("paged-growing")
      const fill = (count: number) => scores.setMany(Array.from({ length: count }, (_, i) => [i, i] as const))
      for (const source of [scores, scores.by.score]) {
        yield* Effect.andThen(scores.clear, fill(3))
        const newest = { limit: 2, reverse: true }
        const untilCursor = (yield* source.page(newest)).next
        const keysOf = (span: object) =>
          Effect.map(source.page({ ...newest, ...span }), ({ entries }) => entries.map(([key]) => key))
        yield* fill(5)
        assert.equal((yield* source.page({ ...newest, untilCursor })).splitAt, undefined)
        yield* fill(6)
        const { next, splitAt } = yield* source.page({ ...newest, untilCursor })
        assert.equal(next, untilCursor)
        assert.deepEqual(yield* keysOf({ untilCursor: splitAt }), [5, 4])
        assert.deepEqual(yield* keysOf({ cursor: splitAt, untilCursor }), [3, 2, 1])
        yield* fill(11)
        const cut = yield* source.page({ ...newest, untilCursor })
        assert.equal(cut.entries.length, 8)
        assert.deepEqual(yield* keysOf({ cursor: cut.next, untilCursor }), [2, 1])
        const last = yield* source.page({ ...newest, cursor: cut.next, untilCursor: "end" })
        assert.deepEqual([last.entries.map(([key]) => key), last.next], [[2, 1, 0], undefined])
      }
    })
  },
  {
    name: "no cursors make a page leave its range",
    run: Effect.gen(function* () {
      const scores = scoresOf("paged-hostile")
      yield* scores.setMany([0, 1, 2, 3, 4, 5].map((key) => [key, key] as const))
      for (const source of [scores, scores.by.score]) {
        // These point up and down, from below and from above the range.
        const [below, above] = [yield* source.page({ limit: 1 }), yield* source.page({ limit: 1, reverse: true })]
        const turned = [below, above].map(({ next }) =>
          source.page({ limit: 1, cursor: next, reverse: next === above.next })
        )
        const cursors = [undefined, below.next, above.next, ...(yield* Effect.all(turned)).map((each) => each.previous)]
        const spans = cursors.flatMap((cursor) => cursors.map((untilCursor) => ({ cursor, untilCursor })))
        const reads = spans.map((span) => source.page({ ...span, from: 2, through: 3, limit: 9 }))
        const pages = yield* Tx.transact(Effect.all(reads))
        const found = new Set(pages.map(({ entries }) => entries.map(([key]) => key).join()))
        assert.deepEqual(found, new Set(["2,3", ""]))
      }
    })
  },
  {
    name: "pages refuse a cursor of another map, of another index, or of an index before its change",
    run: Effect.gen(function* () {
      const scores = scoresOf("paged-cursors")
      yield* scores.setMany([1, 2].map((key) => [key, 0] as const))
      const ofMap = { limit: 1, cursor: (yield* scores.page({ limit: 1 })).next }
      const ofIndex = { limit: 1, cursor: (yield* scores.by.score.page({ limit: 1 })).next }
      assert.deepEqual((yield* scoresOf("paged-cursors").by.score.page(ofIndex)).entries, [[2, 0]])
      yield* isInvalid(scores.page(ofIndex))
      yield* isInvalid(scores.by.score.page(ofMap))
      yield* isInvalid(scoresOf("paged-other").page(ofMap))
      yield* isInvalid(scoresOf("paged-cursors", 2).by.score.page(ofIndex))
      for (const cursor of ["", "no cursor!"]) yield* isInvalid(scores.page({ limit: 1, cursor }))
      yield* isInvalid(scores.page({ limit: 1, untilCursor: ofIndex.cursor }))
      yield* isInvalid(scores.page({ limit: 0 }))
    })
  },
  {
    name: "prefix selects exactly the strings that begin with it, in maps, sets and indexes",
    run: Effect.gen(function* () {
      const map = DMap.indexed("prefixed", {
        key: Schema.String,
        value: Schema.String,
        indexes: { text: { key: Schema.String, of: (text) => [text] } }
      })
      const set = DSet.make("prefixed-set", { value: Schema.String })
      const texts = ["", ...characters.flatMap((first) => ["", ...characters].map((second) => first + second))]
      yield* map.setMany(texts.map((text) => [text, text] as const))
      yield* set.addMany(texts)
      for (const prefix of ["", ...characters, "a\0", "\x01\x01", "b"]) {
        const expected = texts.filter((text) => text.startsWith(prefix))
        assert.deepEqual(yield* map.keys({ prefix }), expected)
        assert.deepEqual(yield* set.values({ prefix, reverse: true }), expected.toReversed())
        assert.deepEqual(
          (yield* map.by.text.entries({ prefix })).map(([key]) => key),
          expected
        )
      }
      yield* isInvalid(map.keys({ prefix: "😀".slice(0, 1) }))
    })
  },
  {
    name: "prefix fails with InvalidInput where it has no meaning",
    run: Effect.gen(function* () {
      const cases: ReadonlyArray<readonly [Schema.Codec<any, any>, string | ReadonlyArray<string | number>]> = [
        [Schema.String, ["user:"]],
        [Schema.Int, "1"],
        [Schema.Int, [1]],
        [Schema.FiniteFromString, "1"],
        [Schema.StringFromBase64, "a"],
        [Schema.Tuple([Schema.String, Schema.Int]), "a"],
        [Schema.Tuple([Schema.BigInt, Schema.Int]), [1]],
        [Schema.Tuple([Schema.String]), ["a", "b"]]
      ]
      for (const [i, [key, prefix]] of cases.entries()) {
        const value = key as Schema.Codec<unknown, string>
        yield* isInvalid(DSet.make(`prefixed-${i}`, { value }).values({ prefix }))
      }
    })
  }
]
