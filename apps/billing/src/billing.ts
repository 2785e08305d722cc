/** What the service does with customers and invoices. Each `Tx.fn` is one transaction: all of it is stored, or nothing. */
import { DateTime, Effect, Option } from "effect"
import { Tx } from "@weft/domain"
import { customers, invoices, lastCustomerId, lastInvoiceId, mails } from "./data.ts"
import { type Customer, dollars, EmailTaken, NoSuchCustomer } from "./model.ts"

export const getCustomer = Tx.fn("getCustomer")(function* (id: number) {
  const customer = yield* customers.get(id)
  if (Option.isNone(customer)) return yield* new NoSuchCustomer({ id })
  return { id, ...customer.value }
})

export const findCustomers = Tx.fn("findCustomers")(function* (email: string) {
  const found = yield* customers.by.email.get(email.toLowerCase())
  return Option.toArray(found).map(([id, customer]) => ({ id, ...customer }))
})

export const signUp = Tx.fn("signUp")(function* (customer: Customer) {
  const id = yield* lastCustomerId.addAndGet(1)
  yield* customers
    .set(id, customer)
    .pipe(Effect.catchReason("StoreError", "NotUnique", () => new EmailTaken({ email: customer.email })))
  // The mail is sent if, and only if, the customer is stored.
  yield* mails.add({ to: customer.email, subject: `Welcome, ${customer.name}` })
  return { id, ...customer }
})

export const issueInvoice = Tx.fn("issueInvoice")(function* (customerId: number, cents: number) {
  // A transaction that fails takes no number, so the numbers have no gaps.
  const id = yield* lastInvoiceId.addAndGet(1)
  const { daysToPay, email } = yield* getCustomer(customerId)
  const dueAt = DateTime.add(yield* DateTime.now, { days: daysToPay })
  const invoice = { customerId, cents, dueAt, remindAt: dueAt, status: "open" } as const
  yield* invoices.set(id, invoice)
  yield* mails.add({ to: email, subject: `Invoice ${id} for ${dollars(cents)}` })
  return { id, ...invoice }
})

/** Returns a page of a customer's invoices, the newest first. `next` is the cursor of the next page. */
export const listInvoices = Tx.fn("listInvoices")(function* (customerId: number, limit: number, cursor?: string) {
  yield* getCustomer(customerId)
  const page = yield* invoices.by.customer.page({ equals: customerId, reverse: true, limit, cursor })
  return { invoices: page.entries.map(([id, invoice]) => ({ id, ...invoice })), next: page.next ?? null }
})
