/**
 * Moves money between accounts as fast as it can, until it is killed: `node backupWriter.ts STORE`. The sum of all
 * balances is preserved.
 */
import { Effect, Option, Schema } from "effect"
import * as Backends from "@weft/backends/Backends"
import { DMap, Store, Tx } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"

export const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })

export const accountCount = isFullScale ? 1_000_000 : 30_000

/** A prime, so that the steps reach accounts everywhere. */
const stride = 7_919

const transfer = Tx.fn("transfer")(function* (step: number) {
  const [from, to] = [(step * stride) % accountCount, (step * step) % accountCount]
  const amount = Option.getOrElse(yield* accounts.remove(from), () => 0)
  yield* accounts.set(to, amount + Option.getOrElse(yield* accounts.get(to), () => 0))
})

if (import.meta.main) {
  let steps = 0
  const write = Effect.forever(Effect.suspend(() => transfer(++steps)))
  await Effect.gen(function* () {
    yield* transfer(0)
    console.log("writing")
    yield* Effect.replicateEffect(write, 16, { concurrency: "unbounded" })
  }).pipe(Effect.provide(Store.layer(Backends.layer(process.argv[2]!))), Effect.runPromise)
}
