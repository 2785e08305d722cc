/** Tests for `stream` of a map and of an index, with more entries than a page has. */
import { strict as assert } from "node:assert"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: ofKind(Schema.Int) })

/** More than one page. */
const count = 1_100
const last = count - 1
const hundreds = Array.from({ length: count }, (_, key) => [key, 100] as const)

/** Each entry has two index keys. Their order is against that of the entries, and many are equal. */
const indexedOf = (name: string) =>
  DMap.indexed(name, {
    key: Schema.Int,
    value: ofKind(Schema.Int),
    indexes: { n: { key: Schema.Int, of: (n) => [-n, -n - 1] } }
  })

/** Half as many, for two index keys each. */
const tens = hundreds.slice(0, count / 2).map(([key]) => [key, Math.floor(key / 10)] as const)

type Reads = DMap.RangeReads<number, number, number>

/** Compares a stream with what `entries` returns before it. `meanwhile` runs after its first entry. */
const compareAround = Effect.fnUntraced(function* (
  reads: Reads,
  range: DMap.Range<number>,
  meanwhile: Effect.Effect<unknown, StoreError, Store>
) {
  const expected = yield* reads.entries(range)
  const stream = Stream.mapEffect(reads.stream(range), (entry, i) =>
    Effect.as(i === 0 ? meanwhile : Effect.void, entry)
  )
  assert.deepEqual(yield* Stream.runCollect(stream), expected)
})

/** Moves, changes, adds and removes entries at both ends of a map and of its index. `round` makes them new changes. */
const shuffle = (map: DMap.DMap<number, number>, size: number, round: number) =>
  Effect.andThen(
    map.setMany([
      [round, 60 + round],
      [size - round, -round],
      [-round, 0],
      [size + round, 54]
    ]),
    map.removeMany([10 + round, size - 10 - round])
  )

const longRanges: ReadonlyArray<DMap.Range<number>> = [{}, { reverse: true, offset: 3, limit: count - 10 }]

/** A body takes a fee from the first and the last account. After its first entry, a deposit arrives in `account`. */
const feesBesideDeposit = Effect.fnUntraced(function* (name: string, account: number) {
  const map = mapOf(name)
  yield* map.setMany(hundreds)
  const [hasBegun, isDeposited] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
  const pause = Effect.andThen(Deferred.succeed(hasBegun, undefined), Deferred.await(isDeposited))
  const fees = Stream.runForEach(map.stream(), ([key, cents]) =>
    key === 0 || key === last ? Effect.andThen(map.set(key, cents - 1), pause) : Effect.void
  )
  const deposit = Deferred.await(hasBegun).pipe(
    Effect.andThen(Tx.transact(map.update(account, (cents) => cents + 50))),
    Effect.andThen(Deferred.succeed(isDeposited, undefined))
  )
  const check = Effect.map(map.entries({ from: account, limit: 1 }), (all) => assert.deepEqual(all, [[account, 149]]))
  return { fees: Tx.transact(fees), deposit, check }
})

export const streamLaws: ReadonlyArray<Law> = [
  {
    name: "stream: a map and an index show one version in both directions, whatever is written meanwhile",
    run: Effect.gen(function* () {
      const [map, indexed] = [mapOf("stream-version"), indexedOf("stream-version-indexed")]
      yield* Effect.all([map.setMany(hundreds), indexed.setMany(tens)])
      for (const [i, range] of longRanges.entries()) {
        yield* compareAround(map, range, shuffle(map, count, i + 1))
        yield* compareAround(indexed.by.n, range, shuffle(indexed, tens.length, i + 1))
      }
    })
  },
  {
    name: "stream in a transaction: an index shows the earlier writes, and none of the later ones",
    run: Effect.gen(function* () {
      const map = indexedOf("stream-own-indexed")
      yield* map.setMany(tens)
      // A process without the index leaves stale cells, and entries that the reader must index first.
      yield* shuffle(mapOf(map.name), tens.length, 1)
      yield* Tx.transact(
        Effect.gen(function* () {
          yield* shuffle(map, tens.length, 2)
          yield* compareAround(map.by.n, longRanges[0]!, shuffle(map, tens.length, 3))
          yield* Tx.transact(compareAround(map.by.n, longRanges[1]!, map.clear))
        })
      )
    })
  },
  {
    name: "stream in a transaction: loses no update of another transaction, or of another branch",
    run: Effect.gen(function* () {
      for (const account of [0, last]) {
        const apart = yield* feesBesideDeposit(`stream-apart-${account}`, account)
        const fees = yield* Effect.forkChild(apart.fees)
        yield* apart.deposit.pipe(Effect.andThen(Fiber.join(fees)), Effect.andThen(apart.check))
        const nested = yield* feesBesideDeposit(`stream-nested-${account}`, account)
        yield* Tx.transact(Effect.all([nested.fees, nested.deposit], { concurrency: 2 }))
        yield* nested.check
      }
    })
  },
  {
    name: "stream in a transaction: returns what `entries` returns at its start, whatever the body writes meanwhile",
    run: Effect.gen(function* () {
      const map = mapOf("stream-own")
      yield* map.setMany(hundreds)
      const writeAhead = ([key]: readonly [number, number]) =>
        key % 100 === 1
          ? Effect.all([map.set(key + count, 1), map.set(last - key, 2), map.remove(last - key - 1)])
          : Effect.void
      const compare = Effect.fnUntraced(function* (bounds?: { readonly after: number; readonly through: number }) {
        const expected = yield* map.entries(bounds)
        assert.deepEqual(yield* Stream.runCollect(Stream.tap(map.stream(bounds), writeAhead)), expected)
      })
      yield* Tx.transact(
        Effect.gen(function* () {
          yield* Effect.all([map.set(-1, 3), map.remove(7), map.set(8, 4, { timeToLive: 0 }), map.set(last, 5)])
          yield* compare()
          yield* Tx.transact(Effect.andThen(Effect.all([map.set(7, 6), map.remove(-1)]), compare()))
          yield* compare({ after: 3, through: 1_090 })
          yield* compare({ after: 9, through: 3 })
          yield* Tx.transact(Effect.andThen(Effect.all([map.clear, map.set(1, 7)]), compare()))
        })
      )
    })
  }
]
