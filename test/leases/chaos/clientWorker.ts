/**
 * A client of `kills.chaos.test.ts` with a worker for each kind: `clientWorker.ts URL DIARY`. Each handler first appends
 * a line to the file DIARY, which outlasts a kill. The process sends a message once it is connected.
 */
import * as fs from "node:fs"
import { Effect, Random } from "effect"
import { Client, Collections, type ServerFunction } from "@weft/server"
import { any } from "@weft/tuplespace/TupleSpace"
import { api, type Entry, isPaid, slots } from "./audited.ts"

const [, , url = "", diary = ""] = process.argv

process.on("disconnect", () => process.exit(1))

const { items, jobs, pay, tuples } = Collections.remote(api)

const handle = Effect.fnUntraced(function* (entry: Entry, lease: typeof ServerFunction.Lease.Type) {
  const [kind, id] = entry
  fs.appendFileSync(diary, `${JSON.stringify(entry)}\n`)
  yield* Effect.sleep(yield* Random.nextBetween(0, 20))
  if (isPaid(id)) yield* pay({ kind, id, lease })
})

const options = { concurrency: slots }

const workers = [
  jobs.worker((id, { attempts, lease }) => handle(["jobs", id, attempts], lease), options),
  items.worker((id, { deliveries, lease }) => handle(["items", id, deliveries], lease), options),
  tuples.worker([any], ([id], { deliveries, lease }) => handle(["tuples", id, deliveries], lease), options)
]

await items.size.pipe(
  Effect.map(() => process.send!("ready")),
  Effect.andThen(Effect.all(workers, { concurrency: "unbounded" })),
  Effect.provide(Client.layer(api, url)),
  Effect.runPromise
)
