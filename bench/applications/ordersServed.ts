/** The plain orders as functions of a server. `weft serve` loads this module, and so do its clients. */
import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Schema from "effect/Schema"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as ServerFunction from "@weft/server/ServerFunction"
import { onWholeStore, serverUrl } from "../support/store.ts"
import type { Address } from "../support/systems.ts"
import type { Shop } from "./ordersModel.ts"
import { load, plain, totals } from "./ordersWeft.ts"

const { Int } = Schema
const who = { warehouse: Int, district: Int, customer: Int }

class NoSuchItem extends Schema.TaggedError<NoSuchItem>()("NoSuchItem", {}) {}

export const order = ServerFunction.make("order", {
  payload: { ...who, lines: Schema.Array(Schema.Struct({ item: Int, supplier: Int, quantity: Int })) },
  success: Schema.Void,
  error: NoSuchItem,
  run: (given) => Effect.catchTag(plain.order(given), "NoSuchElementError", () => Effect.fail(new NoSuchItem()))
})

export const pay = ServerFunction.make("pay", {
  payload: { ...who, home: Int, amount: Int },
  success: Schema.Void,
  run: plain.pay
})

export const servedShop = (address: Address): Shop => {
  const { runPromise } = ManagedRuntime.make(Client.layer({ order, pay }, serverUrl(address.port)))
  const remote = Collections.remote({ order, pay })
  return {
    counts: () => ({}),
    load: () => onWholeStore(address, load),
    order: (given) =>
      runPromise(Effect.catchTag(Effect.as(remote.order(given), true), "NoSuchItem", () => Effect.succeed(false))),
    pay: (given) => runPromise(remote.pay(given)),
    totals: () => onWholeStore(address, totals)
  }
}
