/** Tests for `stream` of a map inside a transaction. */
import { strict as assert } from "node:assert"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as DMap from "../../src/collections/map/DMap.ts"
import * as Tx from "../../src/transaction/Tx.ts"
import type { Law } from "./concurrentLaws.ts"

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: Schema.Int })

/** More than one page. */
const count = 1_100
const last = count - 1
const hundreds = Array.from({ length: count }, (_, key) => [key, 100] as const)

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
