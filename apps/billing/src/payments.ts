/** A flow: one job charges each open invoice of a customer. When all have ended, one more sends a receipt. */
import { Clock, Effect, Option } from "effect"
import { type DJobs, Tx } from "@weft/domain"
import { getCustomer } from "./billing.ts"
import { Cards, ChargeUnknown, keyLifetimeMillis } from "./cards.ts"
import { charges, customers, declines, invoices, mails, paidCents, receipts } from "./data.ts"
import { dollars } from "./model.ts"

/** Starts the flow for open invoices of one customer. They are no longer open then, so no second flow takes them. */
export const startFlow = Tx.fn("startFlow")(function* (customerId: number, ids: ReadonlyArray<number>) {
  for (const id of ids) yield* invoices.modify(id, (invoice) => ({ ...invoice, status: "collecting" }))
  const added = yield* charges.addMany(ids.map((id) => ({ value: id })))
  if (added.length > 0) yield* receipts.add(customerId, { children: added.map(({ id }) => charges.ref(id)) })
})

/** Collects up to 1,000 open invoices. */
export const collect = Tx.fn("collect")(function* (customerId: number) {
  yield* getCustomer(customerId)
  const open = yield* invoices.by.open.entries({ equals: customerId, limit: 1000 })
  const invoiceIds = open.map(([id]) => id)
  yield* startFlow(customerId, invoiceIds)
  return { invoiceIds }
})

const getCharge = Tx.fn("getCharge")(function* (id: number) {
  const invoice = Option.getOrThrow(yield* invoices.get(id))
  return { ...invoice, declined: Option.getOrElse(yield* declines.get(id), () => 0) }
})

/** The job ends in the transaction that books the payment, so the payment counts once. */
const book = Tx.fn("book")(function* (id: number, cents: number, run: DJobs.Run<number>) {
  // An invoice that somebody has opened again may have two jobs.
  const booked = (yield* getCharge(id)).status === "paid" ? 0 : cents
  yield* invoices.modify(id, (invoice) => ({ ...invoice, status: "paid" }))
  yield* paidCents.add(booked)
  yield* run.complete(booked)
  return booked
})

/** Opens the invoice again, so that the customer can pay it with a card that works. */
const reopen = Tx.fn("reopen")(function* (id: number, declinedBefore: number, run: DJobs.Run<number>) {
  const { customerId, declined, status } = yield* getCharge(id)
  if (status === "collecting" && declined === declinedBefore) {
    yield* invoices.modify(id, (invoice) => ({ ...invoice, status: "open" }))
    yield* declines.set(id, declined + 1)
    for (const { email } of Option.toArray(yield* customers.get(customerId)))
      yield* mails.add({ to: email, subject: `Your card was declined. Invoice ${id} is still open` })
  }
  yield* run.complete(0)
  return 0
})

/** If the provider's answer is unknown, the job fails, and its next attempt asks again with the same key. */
export const chargeInvoices = charges.worker(
  Effect.fnUntraced(function* (id, run) {
    const { cents, customerId, declined, status } = yield* getCharge(id)
    // Somebody may have retried a completed job, or marked the invoice as paid.
    if (status !== "collecting") return 0
    // The provider repeats its answer for a key, so the payment after a decline needs a new one.
    const idempotencyKey = declined === 0 ? `invoice-${id}` : `invoice-${id}-${declined}`
    const { addedMillis } = Option.getOrThrow(yield* charges.get(run.id))
    if ((yield* Clock.currentTimeMillis) - addedMillis > keyLifetimeMillis)
      return yield* new ChargeUnknown({
        message: `This charge is too old to repeat safely. Look up ${idempotencyKey} at the provider, set invoice ${id} to "paid" or "open", and retry this job`
      })
    // Outside the transaction, because Weft runs a transaction again after a conflict.
    const outcome = yield* (yield* Cards).charge({ customerId, cents, idempotencyKey })
    return yield* outcome === "charged" ? book(id, cents, run) : reopen(id, declined, run)
  }),
  { concurrency: 10 }
)

export const sendReceipts = receipts.worker(
  Tx.fn("sendReceipt")(function* (customerId, run) {
    const { email } = yield* getCustomer(customerId)
    const children = yield* charges.childrenOf(run)
    const cents = children.reduce((sum, { result }) => sum + Option.getOrElse(result, () => 0), 0)
    if (cents > 0) yield* mails.add({ to: email, subject: `We have received ${dollars(cents)}` })
    yield* run.complete()
  })
)
