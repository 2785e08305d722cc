/** The server's side of the customers' page. Each query and function takes the customer from the login. */
import { Effect, Layer, Option } from "effect"
import { HttpRouter, HttpServerResponse } from "effect/http"
import { Api, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { getCustomer } from "./billing.ts"
import { declines, invoices } from "./data.ts"
import { login } from "./login.ts"
import { startFlow } from "./payments.ts"
import { NotOpen, portalApi } from "./portalApi.ts"

/** A connection outlasts the removal of its customer, so each call checks. */
const caller = Effect.flatMap(login.identity, ({ customerId }) => getCustomer(customerId))

const account = ServerQuery.make("account", {
  ...portalApi.account.options,
  run: Effect.fnUntraced(function* () {
    const { id: customerId, name } = yield* caller
    const open = yield* invoices.totals.cents.get([customerId, "open"])
    // The card may still be declined.
    const collecting = yield* invoices.totals.cents.get([customerId, "collecting"])
    return { name, owed: open.sum + collecting.sum }
  })
})

const myInvoices = ServerQuery.make("myInvoices", {
  ...portalApi.myInvoices.options,
  run: Effect.fnUntraced(function* (span) {
    const { id: customerId } = yield* caller
    const range = { equals: customerId, reverse: true, limit: 10 }
    const page = yield* invoices.by.customer.page({ ...span, ...range })
    const declined = yield* declines.getMany(page.entries.map(([id]) => id))
    const entries = page.entries.map(([id, { cents, status }], i) => ({
      id,
      cents,
      status,
      declines: Option.getOrElse(declined[i]!, () => 0)
    }))
    return { ...page, entries }
  })
})

const pay = ServerFunction.make("pay", {
  ...portalApi.pay.options,
  run: Effect.fnUntraced(function* ({ cents, id }) {
    const { id: customerId } = yield* caller
    const invoice = Option.getOrUndefined(yield* invoices.get(id))
    // One error for all cases, so that it tells nothing about the invoices of others.
    if (invoice?.customerId !== customerId || invoice.cents !== cents) return yield* new NotOpen({ id })
    // Another tab may have been first. That is no error: the customer has what they asked for.
    else if (invoice.status === "open") yield* startFlow(customerId, [id])
  })
})

export const portal = Api.implement(portalApi, { account, myInvoices, pay })

export const portalRoutes = Layer.mergeAll(
  StoreServer.layerRoute(portal, { path: "/portal", login }),
  HttpRouter.add("GET", "/", HttpServerResponse.file("dist/web/index.html")),
  HttpRouter.add("GET", "/main.js", HttpServerResponse.file("dist/web/main.js"))
)
