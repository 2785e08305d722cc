/** A web page that follows a live query. Whichever process changes an invoice, every browser shows it at once. */
import { Effect, Layer, Option, Stream } from "effect"
import { HttpRouter, HttpServerResponse } from "effect/http"
import { Tx } from "@weft/domain"
import { customers, invoices, paidCents } from "./data.ts"
import { dollars } from "./model.ts"

/** Emits the overview now, and again whenever something changes that it has read. */
export const overview = Tx.live(
  Effect.gen(function* () {
    const newest = yield* invoices.entries({ reverse: true, limit: 10 })
    const rows = yield* Effect.forEach(newest, ([id, { cents, customerId, status }]) =>
      Effect.map(customers.get(customerId), (customer) => {
        const name = Option.isSome(customer) ? customer.value.name : "(removed)"
        return [id, name, dollars(cents), status]
      })
    )
    return { paid: dollars(yield* paidCents.get), rows }
  })
)

/** Server-sent events: the browser connects again by itself, and gets the current overview then. */
const events = Effect.map(Effect.context<Stream.Services<typeof overview>>(), (context) =>
  HttpServerResponse.stream(
    overview.pipe(
      Stream.map((result) => `data: ${JSON.stringify(result)}\n\n`),
      Stream.encodeText,
      Stream.provideContext(context)
    ),
    { contentType: "text/event-stream", headers: { "cache-control": "no-cache" } }
  )
)

const page = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Billing</title>
<style>
  :root { color-scheme: light dark; font: 16px system-ui; max-width: 36em; margin: 2em auto; padding: 0 1em }
  table { width: 100%; border-collapse: collapse; text-align: left }
  th, td { padding: 0.4em 0; border-bottom: 1px solid #8884 }
</style>
<h1>Paid: <output id="paid">…</output></h1>
<table>
  <thead><tr><th>Invoice<th>Customer<th>Amount<th>Status</thead>
  <tbody id="rows"></tbody>
</table>
<script type="module">
  new EventSource("/overview").onmessage = ({ data }) => {
    const { paid, rows } = JSON.parse(data)
    document.querySelector("#paid").textContent = paid
    const body = document.querySelector("#rows")
    body.replaceChildren()
    for (const cells of rows) {
      const row = body.insertRow()
      for (const text of cells) row.insertCell().textContent = text
    }
  }
</script>`

export const dashboardRoutes = Layer.merge(
  HttpRouter.add("GET", "/", HttpServerResponse.html(page)),
  HttpRouter.add("GET", "/overview", events)
)
