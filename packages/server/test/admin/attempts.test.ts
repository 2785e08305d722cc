/** The attempts and the hot keys in the reports agree with a count that the application keeps itself. */
import { Effect, Layer, Record } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { InspectCollections, InspectHistory } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { hotKeysOf, statsOf } from "../../src/admin/reports.ts"
import { run } from "../support/served.ts"
import { sales, sellInProcesses, ways } from "./contention.ts"

// Only a name makes a transaction report all its calls. `lostAttemptsLaw` covers the others.
const named = Record.keys(ways).filter((way) => way !== "transaction without a name")

it.each(named.flatMap((way) => [1, 8].map((concurrency) => [way, concurrency] as const)))(
  "each run counts once: %s, with %i calls at a time",
  (way, concurrency) => {
    const backend = Layer.succeed(Backend, MemoryBackend.make())
    return run(
      Effect.gen(function* () {
        const [name, collection] = ways[way]
        const runs = yield* sellInProcesses(way, backend, concurrency)
        const read = Effect.map(InspectHistory.reader()("hour"), (history) => ({
          history,
          row: statsOf(history, "transaction", (each) => each === name).rows[0]
        }))
        const { history, row } = yield* until(read, (found) => (found.row?.calls ?? 0) >= sales)
        expect(row).toMatchObject({ calls: sales, expectedErrors: 0 })
        // Now and then, an attempt ends before it reaches the code that counts.
        expect(row!.attempts).toBeGreaterThanOrEqual(runs)
        expect(row!.attempts).toBeLessThan(1.25 * runs)
        const hot = hotKeysOf(history, yield* InspectCollections.kinds)
        expect(hot[0]?.collection).toBe(runs > sales ? collection : undefined)
      }).pipe(Effect.provide(Store.layer(backend)))
    )
  }
)
