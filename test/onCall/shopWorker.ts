/** One process of the shop. It opens the store itself. Arguments: the address of PostgreSQL, and its name. */
import { Effect, Layer, Logger } from "effect"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import { Sessions, Store } from "@weft/domain"
import { longLease } from "@weft/domain/test/timeouts"
import { work } from "./shop.ts"

const [url, name] = process.argv.slice(2)

// The pipe closes when the test ends, however it does.
process.stdin.on("end", () => process.exit(0)).resume()

const store = Store.layer(PostgresBackend.layer({ url: url! }), { reportInterval: 500 })

const settings = Layer.mergeAll(Layer.succeed(Sessions.Owner, name), longLease, Logger.layer([]))

await Effect.runPromise(Effect.provide(work, Layer.provideMerge(store, settings)))
