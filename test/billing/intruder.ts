/** A script that a customer runs on the page, to try to access another customer's invoices. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { Invoice } from "../../apps/billing/src/model.ts"
import { portalApi } from "../../apps/billing/src/portalApi.ts"
import * as Api from "../../packages/server/src/Api.ts"
import * as BrowserClient from "../../packages/server/src/BrowserClient.ts"
import type { Remote } from "../../packages/server/src/client/Remote.ts"

const api = { ...portalApi, invoices: Api.map("invoices", { key: Schema.Int, value: Invoice }) }
const { account, invoices, myInvoices, pay } = Api.remote(api)

/** The intruder knows one of the other customer's invoices, and a cursor of that customer's list. */
export const intrude = async (invoice: { id: number; cents: number }, cursor: string) => {
  const outcome = (call: Effect.Effect<unknown, unknown, Remote>) =>
    call.pipe(
      Effect.provide(BrowserClient.layer(api, "/portal")),
      Effect.catch((error: any) => Effect.succeed(error.reason?._tag ?? error._tag)),
      Effect.catchDefect(() => Effect.succeed("defect")),
      Effect.runPromise
    )
  const lists = [{}, { cursor }, { untilCursor: cursor }].flatMap((span) => [
    myInvoices(span),
    Effect.flatMap(Stream.runHead(myInvoices.live(span)), Effect.fromOption)
  ])
  return {
    account: await outcome(account({ customerId: 1 } as {})),
    lists: await Promise.all(lists.map(outcome)),
    pay: await outcome(pay(invoice)),
    map: await outcome(invoices.get(invoice.id)),
    http: (await fetch("/customers/1/invoices")).status
  }
}
