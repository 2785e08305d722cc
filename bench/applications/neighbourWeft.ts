/** The accounts of `neighbour.ts`. They are classes with a default, as in an application. `weft serve` loads this module. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import * as ServerFunction from "@weft/server/ServerFunction"

export { engineCounts } from "../support/engineCounts.ts"

class Account extends Schema.Class<Account>("Account")({
  owner: Schema.String,
  balance: Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(0)))
}) {}

export const accounts = DMap.make("accounts", { key: Schema.Int, value: Account })

export const open = (ids: ReadonlyArray<number>) =>
  accounts.setMany(ids.map((id) => [id, new Account({ owner: `customer ${id}`, balance: 0 })]))

export const balances = () => Effect.map(accounts.values(), (all) => all.map(({ balance }) => balance))

const add = (id: number, cents: number) =>
  accounts.modify(id, ({ balance, owner }) => new Account({ owner, balance: balance + cents }))

export const transfer = ServerFunction.make("transfer", {
  payload: { from: Schema.Int, to: Schema.Int, cents: Schema.Int },
  success: Schema.Void,
  run: Effect.fnUntraced(function* ({ cents, from, to }) {
    yield* add(from, -cents)
    yield* add(to, cents)
  })
})
