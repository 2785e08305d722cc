/**
 * Two stores on one file change the same cells: one in a long transaction, the other in many short ones. The long
 * transaction must not starve.
 */
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Layer, Schema } from "effect"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import { until } from "@weft/domain/test/until"
import * as Tx from "@weft/domain/Tx"
import * as FileBackend from "../../src/FileBackend.ts"
import { memoryDirectory } from "./support.ts"

const cells = Array.from({ length: 5 }, (_, i) => DRef.make(`cell/${i}`, { value: Schema.Int, initial: 0 }))
const sum = DRef.make("sum", { value: Schema.Int, initial: 0 })

/** The long body waits five times this long, in milliseconds. That is more than a time slice of the writer lease. */
const sleepMillis = 10

/**
 * The long body gives up after this many attempts. It needs six, and on a busy machine a few more, because each stall
 * can cost it a turn. `starvation.simulation.test.ts` has the exact bound, in simulated time.
 */
const maxAttempts = 100

const increment = (i: number) => {
  const cell = cells[i % cells.length]!
  return Tx.transact(Effect.flatMap(cell.get, (value) => cell.set(value + 1)))
}

/** `countCommits` returns how often the other store has committed. */
const longTransaction = (countCommits: () => number) =>
  Tx.transact(
    Effect.gen(function* () {
      const { number } = yield* Tx.attempt
      if (number > maxAttempts) return number
      let total = 0
      for (const cell of cells) {
        total += yield* cell.get
        yield* Effect.sleep(sleepMillis)
      }
      // However slow the machine is, the first attempt conflicts. Otherwise the test would prove nothing.
      const before = countCommits()
      if (number === 1) yield* until(() => countCommits() > before + cells.length)
      yield* sum.set(total)
      return number
    })
  )

describe("transactions of two stores on one file", () => {
  it.live("a body longer than a time slice commits, although the other store writes all the time", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "desk.weft")
        const open = Effect.map(
          Layer.build(Layer.fresh(Store.layer(FileBackend.layer({ path: file })))),
          (context) =>
            <A, E>(effect: Effect.Effect<A, E, Store>): Effect.Effect<A, E> =>
              Effect.provide(effect, Context.make(Store, Context.get(context, Store)))
        )
        const first = yield* open
        const second = yield* open
        let commits = 0
        const shortTransactions = Effect.forever(
          Effect.suspend(() => second(increment(commits))).pipe(Effect.tap(() => Effect.sync(() => commits++)))
        )
        const attempts = yield* Effect.raceFirst(first(longTransaction(() => commits)), shortTransactions)
        assert.isAtMost(attempts, maxAttempts, `${commits} commits meanwhile`)
        assert.isAbove(attempts, 1)
      })
    )
  )
})
