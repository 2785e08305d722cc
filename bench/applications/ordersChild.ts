/** A process with terminals, for `orders.ts`. */
import { serveApplication } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import type { Isolation } from "../support/pg.ts"
import type { Address } from "../support/systems.ts"
import { makeTerminals, type Shop } from "./ordersModel.ts"
import type { Style } from "./ordersWeft.ts"

/** Weft has a style, and PostgreSQL an isolation. */
export interface Choices {
  readonly style?: Style | "functions"
  readonly isolation?: Isolation
  /** Whether the process begins with the data in its cache. */
  readonly isWarm?: boolean
}

const open = async ({ isolation, style, ...address }: Address & Choices): Promise<Shop> => {
  if (isolation !== undefined) return (await import("./ordersSql.ts")).postgresShop(address.port, isolation)
  if (style === undefined) return (await import("./ordersSql.ts")).sqliteShop(address.path)
  if (style === "functions") return (await import("./ordersServed.ts")).servedShop(address)
  const store = await (await import("../support/store.ts")).openStoreAt(address)
  return (await import("./ordersWeft.ts")).weftShop(store, style)
}

const { isWarm, ...settings } = childSettings() as Address & Choices
const shop = await open(settings)
const { acknowledged, transact } = makeTerminals(Math.random)

serveApplication({
  load: shop.load,
  prepare: isWarm === true ? shop.readAhead : undefined,
  once: (terminal) => transact(shop, terminal),
  acknowledged: () => acknowledged,
  stored: shop.totals,
  counts: shop.counts
})
