/** The HTTP API of customers and invoices, and its handlers. */
import { Effect, Layer, Schema } from "effect"
import { HttpApi, HttpApiBuilder, HttpApiEndpoint, HttpApiError, HttpApiGroup } from "effect/http-api"
import type { StoreError } from "@weft/domain"
import { findCustomers, issueInvoice, listInvoices, signUp } from "./billing.ts"
import { Cents, Customer, EmailTaken, Invoice, NoSuchCustomer } from "./model.ts"
import { collect } from "./payments.ts"

const id = Schema.Int
const CustomerWithId = Schema.Struct({ id, ...Customer.fields })
const InvoiceWithId = Schema.Struct({ id, ...Invoice.fields })
const Limit = Schema.Int.check(Schema.isBetween({ minimum: 1, maximum: 100 }))
const storeErrors = [HttpApiError.BadRequest, HttpApiError.ServiceUnavailable] as const

export const Api = HttpApi.make("billing").add(
  HttpApiGroup.make("customers").add(
    HttpApiEndpoint.post("signUp", "/customers", {
      payload: Customer,
      success: CustomerWithId,
      error: [EmailTaken, ...storeErrors]
    }),
    HttpApiEndpoint.get("find", "/customers", {
      query: { email: Customer.fields.email },
      success: Schema.Array(CustomerWithId),
      error: storeErrors
    }),
    HttpApiEndpoint.post("issueInvoice", "/customers/:id/invoices", {
      params: { id },
      payload: Schema.Struct({ cents: Cents }),
      success: InvoiceWithId,
      error: [NoSuchCustomer, ...storeErrors]
    }),
    HttpApiEndpoint.post("collect", "/customers/:id/collect", {
      params: { id },
      success: Schema.Struct({ invoiceIds: Schema.Array(id) }),
      error: [NoSuchCustomer, ...storeErrors]
    }),
    HttpApiEndpoint.get("listInvoices", "/customers/:id/invoices", {
      params: { id },
      query: { limit: Schema.optional(Limit), cursor: Schema.optional(Schema.String) },
      success: Schema.Struct({ invoices: Schema.Array(InvoiceWithId), next: Schema.NullOr(Schema.String) }),
      error: [NoSuchCustomer, ...storeErrors]
    })
  )
)

/** A wrong cursor is a 400, and an outage a 503. Anything else is logged as a defect, and is a 500. */
const toStatus = Effect.fnUntraced(function* (error: StoreError) {
  if (error.reason._tag === "InvalidInput") return yield* new HttpApiError.BadRequest()
  if (!error.isRetryable) return yield* Effect.die(error)
  yield* Effect.logWarning(error.message)
  return yield* new HttpApiError.ServiceUnavailable()
})

export const handlers = HttpApiBuilder.group(Api, "customers", (group) =>
  group.handleAll({
    signUp: ({ payload }) => signUp(payload).pipe(Effect.catchTag("StoreError", toStatus)),
    find: ({ query }) => findCustomers(query.email).pipe(Effect.catchTag("StoreError", toStatus)),
    issueInvoice: ({ params, payload }) =>
      issueInvoice(params.id, payload.cents).pipe(Effect.catchTag("StoreError", toStatus)),
    collect: ({ params }) => collect(params.id).pipe(Effect.catchTag("StoreError", toStatus)),
    listInvoices: ({ params, query }) =>
      listInvoices(params.id, query.limit ?? 20, query.cursor).pipe(Effect.catchTag("StoreError", toStatus))
  })
)

export const apiRoutes = HttpApiBuilder.layer(Api, { openapiPath: "/openapi.json" }).pipe(Layer.provide(handlers))
