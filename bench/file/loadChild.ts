/** The peer of `weft load`: `setMany` in pages of 1,000, with rows that it need not parse. Arguments: URL, rows, order. */
import * as Effect from "effect/Effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"
import { customerAt, customers, keyAt, type Order } from "./loadRows.ts"

const [url, rows, order] = [process.argv[2]!, Number(process.argv[3]), process.argv[4] as Order]

const program = Effect.gen(function* () {
  for (let from = 0; from < rows; from += 1000) {
    const length = Math.min(1000, rows - from)
    yield* customers.setMany(Array.from({ length }, (_, i) => [keyAt(from + i, order), customerAt(from + i)] as const))
  }
})

await Effect.runPromise(Effect.provide(program, Store.layer(Backends.layer(url))))
