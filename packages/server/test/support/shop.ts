/** A module of an application, for `weft serve --module` and `StoreServer.layerWith`. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DMap, DQueue } from "@weft/domain"
import * as ServerFunction from "../../src/ServerFunction.ts"

export class Overdrawn extends Schema.TaggedError<Overdrawn>()("Overdrawn", { balance: Schema.BigInt }) {}

export const accounts = DMap.make("accounts", { key: Schema.String, value: Schema.BigInt })
export const letters = DQueue.make("letters", { value: Schema.String })

export const book = ServerFunction.make("book", {
  payload: { account: Schema.String, amount: Schema.BigInt },
  success: Schema.BigInt,
  error: Overdrawn,
  run: Effect.fnUntraced(function* ({ account, amount }) {
    const balance = Option.getOrElse(yield* accounts.get(account), () => 0n)
    yield* accounts.set(account, balance + amount)
    if (balance + amount < 0n) return yield* new Overdrawn({ balance })
    return balance + amount
  })
})

export const shop = { accounts, letters, book }
