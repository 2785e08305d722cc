/** The server's side of the customers' page. Each query and function takes the customer from the login. */
import { Effect, Layer, Option } from "effect"
import { HttpRouter, HttpServerResponse } from "effect/http"
import { Api, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { customers, invoices } from "./data.ts"
import { login } from "./login.ts"
import { startFlow } from "./payments.ts"
import { NotOpen, portalApi } from "./portalApi.ts"

const account = ServerQuery.make("account", {
  ...portalApi.account.options,
  run: Effect.fnUntraced(function* () {
    const { customerId } = yield* login.identity
    const customer = Option.getOrUndefined(yield* customers.get(customerId))
    const { sum } = yield* invoices.totals.cents.get([customerId, "open"])
    return { name: customer?.name ?? "(removed)", owed: sum }
  })
})

const myInvoices = ServerQuery.make("myInvoices", {
  ...portalApi.myInvoices.options,
  run: Effect.fnUntraced(function* (span) {
    const { customerId } = yield* login.identity
    const range = { from: customerId, through: customerId, reverse: true, limit: 10 }
    const page = yield* invoices.by.customer.page({ ...span, ...range })
    return { ...page, entries: page.entries.map(([id, { cents, status }]) => ({ id, cents, status })) }
  })
})

const pay = ServerFunction.make("pay", {
  ...portalApi.pay.options,
  run: Effect.fnUntraced(function* ({ cents, id }) {
    const { customerId } = yield* login.identity
    const invoice = Option.getOrUndefined(yield* invoices.get(id))
    // One error for all cases, so that it tells nothing about the invoices of others.
    const isPayable = invoice?.customerId === customerId && invoice.status === "open" && invoice.cents === cents
    yield* isPayable ? startFlow(customerId, [id]) : new NotOpen({ id })
  })
})

export const portal = Api.implement(portalApi, { account, myInvoices, pay })

export const portalRoutes = Layer.mergeAll(
  StoreServer.layerRoute(portal, { path: "/portal", login }),
  HttpRouter.add("GET", "/", HttpServerResponse.file("dist/web/index.html")),
  HttpRouter.add("GET", "/main.js", HttpServerResponse.file("dist/web/main.js"))
)
