/** Transfers with Weft. `weft serve` loads this module, and so do the processes of `transfers.ts`. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import * as ServerFunction from "@weft/server/ServerFunction"

export const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })

export const open = (ids: ReadonlyArray<number>) => accounts.setMany(ids.map((id) => [id, 0]))

export const balances = () => accounts.values()

export const transfer = ServerFunction.make("transfer", {
  payload: { from: Schema.Int, to: Schema.Int, cents: Schema.Int },
  success: Schema.Void,
  run: Effect.fnUntraced(function* ({ cents, from, to }) {
    yield* accounts.modify(from, (balance) => balance - cents)
    yield* accounts.modify(to, (balance) => balance + cents)
  })
})
