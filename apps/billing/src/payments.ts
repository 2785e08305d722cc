/** A flow: one job charges each open invoice of a customer. When all have succeeded, one more sends a receipt. */
import { Context, Effect, Layer, Option, Schema } from "effect"
import { Tx } from "@weft/domain"
import { getCustomer } from "./billing.ts"
import { charges, invoices, mails, paidCents, receipts } from "./data.ts"
import { dollars } from "./model.ts"

export class CardDeclined extends Schema.TaggedError<CardDeclined>()("CardDeclined", { message: Schema.String }) {}

interface Charge {
  readonly customerId: number
  readonly cents: number
  /** A job may run twice, so the provider must charge each key once. */
  readonly idempotencyKey: string
}

export class Cards extends Context.Service<
  Cards,
  { readonly charge: (charge: Charge) => Effect.Effect<void, CardDeclined> }
>()("Cards") {
  /** Only logs. Replace it with a Layer that calls your payment provider. */
  static readonly layerLog = Layer.succeed(Cards, {
    charge: ({ cents, customerId }) => Effect.log(`charge customer ${customerId}: ${dollars(cents)}`)
  })
}

/** Starts the flow for open invoices of one customer. They are no longer open then, so no second flow takes them. */
export const startFlow = Tx.fn("startFlow")(function* (customerId: number, ids: ReadonlyArray<number>) {
  for (const id of ids) yield* invoices.modify(id, (invoice) => ({ ...invoice, status: "collecting" }))
  const added = yield* charges.addMany(ids.map((id) => ({ value: id })))
  if (added.length > 0) yield* receipts.add(customerId, { children: added.map(({ id }) => charges.ref(id)) })
})

/** Collects up to 1,000 open invoices. */
export const collect = Tx.fn("collect")(function* (customerId: number) {
  yield* getCustomer(customerId)
  const open = yield* invoices.by.open.entries({ from: customerId, through: customerId, limit: 1000 })
  const invoiceIds = open.map(([id]) => id)
  yield* startFlow(customerId, invoiceIds)
  return { invoiceIds }
})

export const chargeInvoices = charges.worker(
  Effect.fnUntraced(function* (id, run) {
    const invoice = Effect.map(invoices.get(id), Option.getOrThrow)
    const { cents, customerId, status } = yield* invoice
    // Somebody may have retried a completed job, or marked the invoice as paid.
    if (status === "paid") return 0
    // Outside the transaction, because Weft runs a transaction again after a conflict.
    yield* (yield* Cards).charge({ customerId, cents, idempotencyKey: `invoice-${id}` })
    // The job ends in the transaction that books the payment, so the payment counts once.
    return yield* Tx.transact(
      Effect.gen(function* () {
        // An invoice that somebody has opened again may have two jobs.
        const booked = (yield* invoice).status === "paid" ? 0 : cents
        yield* invoices.modify(id, (current) => ({ ...current, status: "paid" }))
        yield* paidCents.add(booked)
        yield* run.complete(booked)
        return booked
      })
    )
  }),
  { concurrency: 10 }
)

export const sendReceipts = receipts.worker(
  Tx.fn("sendReceipt")(function* (customerId, run) {
    const { email } = yield* getCustomer(customerId)
    const children = yield* charges.childrenOf(run)
    const cents = children.reduce((sum, { result }) => sum + Option.getOrElse(result, () => 0), 0)
    yield* mails.add({ to: email, subject: `We have received ${dollars(cents)}` })
    yield* run.complete()
  })
)
