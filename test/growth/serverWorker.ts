/** A server and a worker of the bank. Its arguments are its port, and the addresses of its stores. */
import { Effect } from "effect"
import { inOneStore, inPartitions } from "./bank.ts"

const [port, ...urls] = process.argv.slice(2)
process.on("disconnect", () => process.exit())
const { serve } = urls.length === 1 ? inOneStore(urls[0]!) : inPartitions(urls)
await Effect.runPromise(
  serve(
    Number(port),
    Effect.sync(() => process.send!("ready"))
  )
)
