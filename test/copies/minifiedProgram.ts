/** What `minified.test.ts` bundles. It has the programs for which Weft must recognize the functions of Effect. */
import * as Cache from "effect/Cache"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Request from "effect/Request"
import * as RequestResolver from "effect/RequestResolver"
import * as Schema from "effect/Schema"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"

export * as Workflow from "effect/workflow/Workflow"

export const layer = Store.layerMemory

const balance = DRef.make("balance", { value: Schema.Int, initial: 100 })

const endOf = (body: Effect.Effect<unknown, unknown, Store | Tx.Transaction>) =>
  Effect.catchDefect(Tx.transact(body), (defect) => Effect.succeed((defect as Error).name))

/** Returns the result of each program, or the name of its defect. */
export const ends = Effect.gen(function* () {
  const read = Effect.orDie(Effect.provideService(balance.get, Store, yield* Store))
  const cache = yield* Cache.make({ capacity: 1, lookup: (_: 0) => read })
  const resolver = RequestResolver.make<Request.Request<number>>((entries) =>
    Effect.map(read, (n) => entries.forEach((entry) => entry.completeUnsafe(Exit.succeed(n))))
  )
  return {
    fork: yield* endOf(Effect.flatMap(Effect.forkChild(Effect.ensuring(read, Effect.void)), Fiber.join)),
    cache: yield* endOf(Cache.get(cache, 0)),
    resolver: yield* endOf(Effect.request(Request.of<Request.Request<number>>()(), resolver)),
    timeout: yield* endOf(Effect.timeout(Effect.andThen(read, Tx.retry), 100))
  }
})
