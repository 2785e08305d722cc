/** A process with terminals, for `orders.ts`. */
import { type Plan, runCallers } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import type { Address } from "../support/systems.ts"
import { makeTerminals, type Shop } from "./ordersModel.ts"
import type { Style } from "./ordersWeft.ts"

export interface Settings extends Address {
  readonly style: Style
}

const open = async (settings: Settings): Promise<Shop> => {
  if (settings.system === "SQLite") return (await import("./ordersSql.ts")).sqliteShop(settings.path)
  if (settings.system === "PostgreSQL") return (await import("./ordersSql.ts")).postgresShop(settings.port)
  const store = await (await import("../support/store.ts")).openStoreAt(settings)
  return (await import("./ordersWeft.ts")).weftShop(store, settings.style)
}

const shop = await open(childSettings() as Settings)
const { acknowledged, transact } = makeTerminals(Math.random)

const api = {
  load: shop.load,
  run: (plan: Plan) => runCallers(plan, (terminal) => transact(shop, terminal), shop.counts),
  acknowledged: () => acknowledged,
  totals: shop.totals
}
export type Api = typeof api
answer(api)
