/** The counts of a server's engine, as a function of that server. Its `/metrics` would also query the store. */
import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Schema from "effect/Schema"
import { Store } from "@weft/domain/Store"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as ServerFunction from "@weft/server/ServerFunction"
import type { Counts } from "./counts.ts"
import { serverUrl } from "./store.ts"

export const engineCounts = ServerFunction.make("engineCounts", {
  success: Schema.Record(Schema.String, Schema.Int),
  run: () =>
    Effect.map(Store, ({ engine }) => {
      const { attempts, batches, commits } = engine.stats
      return { attempts, commits, batches }
    })
})

/** Runs `use` beside a client of a server that offers `engineCounts`. */
export const withEngineCounts = async <A>(
  port: number,
  use: (counts: () => Promise<Counts>) => Promise<A>
): Promise<A> => {
  const runtime = ManagedRuntime.make(Client.layer({ engineCounts }, serverUrl(port)))
  const counts = () => runtime.runPromise(Collections.remote({ engineCounts }).engineCounts())
  try {
    // The first call connects, which would delay the first sample.
    await counts()
    return await use(counts)
  } finally {
    await runtime.dispose()
  }
}
