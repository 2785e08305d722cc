/** Opens the stores that its arguments name, with as few packages as possible. Prints `ok` or the error for each. */
import { Effect } from "effect"
import { DCounter, Store } from "@weft/domain"
import * as Backends from "@weft/backends/Backends"

void Effect.runPromise(
  Effect.forEach(process.argv.slice(2), (address) =>
    DCounter.make("visits")
      .add(1)
      .pipe(
        Effect.provide(Store.layer(Backends.layer(address))),
        Effect.match({ onSuccess: () => console.log("ok"), onFailure: ({ message }) => console.log(message) })
      )
  )
)
