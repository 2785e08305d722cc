/** The reports name the hot key for each attempt that it has cost, whether or not the transaction has a name. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Option, Schema } from "effect"
import * as InspectHistory from "../../src/admin/inspect/history.ts"
import type { Backend } from "../../src/backend/Backend.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { format } from "../../src/core/keys/KeyDecode.ts"
import { DMap, Store, Tx } from "../../src/index.ts"
import { longLeaseStore } from "./timeouts.ts"
import { until } from "./until.ts"

const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })

const [processes, salesOfEach] = [3, 40]

const body = Effect.gen(function* () {
  const sold = Option.getOrThrow(yield* stock.get("tea"))
  yield* Effect.yieldNow
  yield* stock.set("tea", sold + 1)
})

const ways = {
  "a named transaction": Tx.transactWith(body, { label: "sell" }),
  "an unnamed transaction": Tx.transact(body),
  "a plain update": Effect.asVoid(stock.update("tea", (sold) => sold + 1))
}

const lostOnTea = Effect.map(InspectHistory.reader()("hour"), ({ steps }) =>
  steps
    .flat()
    .flatMap(({ lost }) => lost)
    .reduce((sum, [key, count]) => sum + (format(key).includes("tea") ? count : 0), 0)
)

/** `emptyStore` returns a layer that connects to a new store, as another process at each build. */
export const lostAttemptsLaw = (emptyStore: () => Layer.Layer<Backend, StoreError>): void =>
  it.live.each(Object.entries(ways).flatMap(([name, way]) => [1, 8].map((atOnce) => [name, atOnce, way] as const)))(
    "each lost attempt counts for its key: %s, %i at a time",
    ([, concurrency, way]) =>
      Effect.gen(function* () {
        const store = Layer.fresh(longLeaseStore(emptyStore(), { reportInterval: 20 }))
        const all = yield* Effect.replicateEffect(Layer.build(store), processes)
        // The first write of a process may start over, which is no loss.
        for (const process of all) yield* Effect.provide(stock.set("tea", 0), process)
        const attempts = () => all.reduce((sum, process) => sum + Context.get(process, Store).engine.stats.attempts, 0)
        const before = attempts()
        const sell = Effect.replicateEffect(way, salesOfEach, { concurrency })
        yield* Effect.forEach(all, (process) => Effect.provide(sell, process), { concurrency: processes })
        const expected = attempts() - before - processes * salesOfEach
        const reported = until(lostOnTea, (count) => count >= expected)
        assert.strictEqual(yield* Effect.provide(reported, all[0]!), expected)
      }).pipe(Effect.scoped)
  )
