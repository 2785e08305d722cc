/**
 * Tests `Paging`, which joins live pages of a query into one list. A "span" is the cursor range of one page. The list
 * must match the store, without gaps or duplicates, while a writer makes pages grow or become empty, and while pages
 * load late.
 */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as FiberMap from "effect/FiberMap"
import * as Layer from "effect/Layer"
import * as Queue from "effect/Queue"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { DMap, Store } from "@weft/domain"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Collections from "../../src/Collections.ts"
import * as Paging from "../../src/Paging.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { protocol, serve } from "../support/connection.ts"

type Entry = readonly [number, number]

const scores = DMap.indexed("scores", {
  key: Schema.Int,
  value: Schema.Int,
  indexes: { points: { key: Schema.Int, of: (points) => [points] } }
})
const sources = { map: scores, index: scores.by.points }
const limit = 3

const feed = ServerQuery.make("feed", {
  payload: { source: Schema.Literals(["map", "index"]), reverse: Schema.Boolean, ...Paging.payload },
  success: Paging.page(Schema.Tuple([Schema.Int, Schema.Int])),
  run: ({ source, ...options }) => sources[source].page({ ...options, limit })
})
const remote = Collections.remote({ feed })

const fill = (from: number, until: number) =>
  scores.setMany(Array.from({ length: until - from }, (_, i) => [from + i, from + i] as const))

/** Changes an entry. Half of the changes are in one narrow part, which moves, so pages both grow and become empty. */
const change = (random: Prng.Prng, step: number) => {
  const pick = () => (random.chance(0.5) ? random.below(200) : 50 * (Math.floor(step / 100) % 4) + random.below(50))
  return random.chance(step % 200 < 100 ? 0.8 : 0.1) ? scores.set(pick(), pick()) : scores.remove(pick())
}

const startScores = scores.setMany(Array.from({ length: 16 }, (_, i) => [12 * i, (84 * i) % 200] as const))

const orders = [
  { source: "map", reverse: false },
  { source: "map", reverse: true },
  { source: "index", reverse: false },
  { source: "index", reverse: true }
] as const

it.live("five live pages over RPC equal the store after 1,000 random changes", () =>
  Effect.gen(function* () {
    const random = Prng.make(Prng.chooseSeed())
    const port = yield* serve(Collections.rpcs({ feed }), Collections.layerHandlers({ feed }))
    const client = yield* Layer.build(Layer.provide(Collections.layerRemote({ feed }), protocol(port)))
    yield* startScores
    const follow = Effect.fnUntraced(function* (order: (typeof orders)[number]) {
      const arrived = yield* Queue.make<Effect.Effect<unknown, unknown>>()
      const queries = yield* FiberMap.make<Paging.Span>()
      const results = new Map<Paging.Span, Paging.Page<Entry>>()
      let list: Paging.List<Entry> = Paging.initial
      const open = (span: Paging.Span) =>
        remote.feed.live({ ...order, ...span }).pipe(
          Stream.runForEach((page) =>
            Queue.offer(
              arrived,
              Effect.sync(() => results.set(span, page))
            )
          ),
          Effect.catchCause((cause) => Queue.offer(arrived, Effect.failCause(cause))),
          Effect.provide(client),
          FiberMap.run(queries, span)
        )
      const update = Effect.fnUntraced(function* (from: Paging.List<Entry>) {
        list = Paging.update(from, (span) => results.get(span))
        for (const span of from.spans) if (!list.spans.includes(span)) yield* FiberMap.remove(queries, span)
        for (const span of list.spans) if (!from.spans.includes(span)) yield* open(span)
      })
      /** Waits until the list has the entries of the store up to its last page, and that page is complete. */
      const agrees = Effect.gen(function* () {
        const all = yield* sources[order.source].entries({ reverse: order.reverse })
        const isRight = () =>
          String(list.entries) === String(all.slice(0, list.hasMore ? list.entries.length : undefined))
        while (list.isLoading || list.spans.some(({ untilCursor }) => !untilCursor) || !isRight()) {
          yield* Effect.all(yield* Queue.takeAll(arrived))
          yield* update(list)
        }
        return list
      })
      yield* open(list.spans[0]!)
      for (let pages = 1; pages < 5; pages++) yield* update(Paging.loadMore(yield* agrees))
      assert.deepInclude(yield* agrees, {
        hasMore: true,
        entries: yield* sources[order.source].entries({ reverse: order.reverse, limit: 15 })
      })
      assert.strictEqual(list.spans.length, 5)
      return agrees
    })
    const lists = yield* Effect.forEach(orders, follow)
    yield* Effect.log(`If this test does not end, replay it by WEFT_SEED=${random.seed}`)
    for (let step = 1; step <= 1_000; step++) {
      yield* change(random, step)
      if (step % 100 === 0) yield* Effect.all(lists)
    }
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

/** A client whose results are all of one version. `step` reads them again, and loads each new page if `loads` says so. */
const listOf = (read: (span: Paging.Span) => ReturnType<typeof feed>, maxExtraPages?: number) => {
  let results = new Map<Paging.Span, Paging.Page<Entry>>()
  const self: { list: Paging.List<Entry> } = { list: Paging.initial }
  const step = Effect.fnUntraced(function* (loads: () => boolean = () => true) {
    const spans = self.list.spans.filter((span) => results.has(span) || loads())
    results = new Map(yield* Effect.forEach(spans, (span) => Effect.map(read(span), (page) => [span, page] as const)))
    return (self.list = Paging.update(self.list, (span) => results.get(span), maxExtraPages))
  })
  /** Steps until the pages stay the same. */
  const settle = Effect.fnUntraced(function* () {
    for (let steps = 0, before: unknown; before !== self.list.spans; steps++) {
      assert.isBelow(steps, 200)
      before = self.list.spans
      yield* step()
    }
    return self.list
  })
  const loadMore = Effect.fnUntraced(function* () {
    self.list = Paging.loadMore(yield* settle())
    yield* settle()
  })
  return Object.assign(self, { loadMore, settle, step })
}

for (const order of orders) {
  it.effect(`a list has no gap and no duplicate while pages load late: ${JSON.stringify(order)}`, () =>
    Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const client = listOf((span) => feed({ ...order, ...span }))
      yield* startScores
      const counts = new Set<number>()
      for (let step = 1; step <= 250; step++) {
        yield* change(random, step)
        if (step < 40) client.list = Paging.loadMore(client.list)
        const earlier = client.list.entries
        const { entries, hasMore, isLoading, spans } = yield* client.step(() => random.chance(0.7))
        if (isLoading && entries === earlier) continue
        const all = yield* sources[order.source].entries({ reverse: order.reverse })
        const expected = hasMore || isLoading ? all.slice(0, entries.length) : all
        assert.deepStrictEqual(entries, expected, `Replay: WEFT_SEED=${random.seed}`)
        counts.add(spans.length)
      }
      assert.isAbove(counts.size, 6)
    }).pipe(Effect.provide(Store.layerMemory))
  )
}

it.effect("an unchanged entry keeps its object identity, and a fully loaded list stays fully loaded", () =>
  Effect.gen(function* () {
    const random = Prng.make(Prng.chooseSeed())
    const replay = `Replay: WEFT_SEED=${random.seed}`
    const someKeys = () => Array.from({ length: random.pick([0, 1, 1, 2, 4, 30]) }, () => random.below(60))
    const add = () => scores.setMany(someKeys().map((key) => [key, random.below(60)]))
    for (let history = 0; history < (isFullScale ? 3000 : 40); history++) {
      const order = random.pick(orders)
      const client = listOf((span) => feed({ ...order, ...span }))
      yield* Effect.andThen(scores.clear, add())
      yield* client.step()
      for (let step = 20; step >= 0; step--) {
        const earlier = client.list
        yield* random.chance(0.6) ? add() : scores.removeMany(someKeys())
        if (random.chance(0.2)) client.list = Paging.loadMore(client.list)
        const { entries, hasMore, isLoading } = yield* step > 0
          ? client.step(() => random.chance(0.7))
          : client.settle()
        if (step > 0 && isLoading && entries === earlier.entries) continue
        const all = yield* sources[order.source].entries({ reverse: order.reverse })
        const stored = new Map(all)
        const lost = earlier.entries.filter((entry) => stored.get(entry[0]) === entry[1] && !entries.includes(entry))
        assert.deepStrictEqual(lost, [], replay)
        assert.deepStrictEqual(entries, hasMore && earlier.hasMore ? all.slice(0, entries.length) : all, replay)
      }
    }
  }).pipe(Effect.provide(Store.layerMemory))
)

const newest = (span: Paging.Span) => feed({ source: "map", reverse: true, ...span })

it.effect("a list keeps all entries while it splits a page, and joins pages that have become empty", () =>
  Effect.gen(function* () {
    const client = listOf(newest)
    yield* fill(0, 6)
    yield* client.loadMore()
    for (let size = 7; size <= 40; size++) {
      yield* fill(size - 1, size)
      assert.deepInclude(yield* client.step(), { entries: yield* scores.entries({ reverse: true }), isLoading: false })
    }
    assert.isAbove((yield* client.settle()).spans.length, 6)
    yield* scores.removeMany(yield* scores.keys({ from: 2 }))
    assert.deepInclude(yield* client.settle(), { spans: [{ untilCursor: "end" }], hasMore: false })
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a list keeps its entries when a page overflows, and drops its last pages beyond maxExtraPages", () =>
  Effect.gen(function* () {
    const client = listOf(newest, 50)
    yield* fill(0, 6)
    yield* client.loadMore()
    yield* fill(6, 400)
    const top = (count: number) => scores.entries({ reverse: true, limit: count })
    assert.deepInclude(yield* client.step(), {
      entries: yield* scores.entries({ reverse: true, until: 6 }),
      isLoading: true
    })
    const { entries, hasMore, spans } = yield* client.settle()
    assert.deepStrictEqual([entries, hasMore, spans.length], [yield* top(entries.length), true, 52])
    yield* client.loadMore()
    assert.deepStrictEqual(client.list.entries, yield* top(entries.length + limit))
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a list whose entries are mostly removed again does not reach its limit of pages", () =>
  Effect.gen(function* () {
    const client = listOf(newest, 50)
    yield* client.settle()
    for (let key = 0; key < 240; key += 4) {
      yield* Effect.andThen(fill(key, key + 4), scores.removeMany([key - 9, key - 10, key - 11]))
      yield* client.settle()
    }
    assert.deepStrictEqual(client.list.entries, yield* scores.entries({ reverse: true }))
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a list stops loading pages if its query filters all entries out", () =>
  Effect.gen(function* () {
    const client = listOf((span) => Effect.map(newest(span), (page) => ({ ...page, entries: [] })))
    yield* fill(0, 20)
    for (let pages = 1; pages < 5; pages++) yield* client.loadMore()
    assert.strictEqual(client.list.spans.length, 5)
  }).pipe(Effect.provide(Store.layerMemory))
)
