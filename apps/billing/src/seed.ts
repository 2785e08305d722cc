/** `npm run seed`: adds made-up customers and invoices, and mails that have failed, to try the service and Weft's page. */
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import { Array, DateTime, Effect, Logger } from "effect"
import { Tx } from "@weft/domain"
import { customers, invoices, lastCustomerId, lastInvoiceId, mails, paidCents } from "./data.ts"
import { MailRejected } from "./mailer.ts"
import { Customer, type Mail } from "./model.ts"
import { storeLayer } from "./store.ts"

const firstNames = ["Ada", "Alan", "Barbara", "Edsger", "Grace", "Leslie", "Radia"]
const lastNames = ["Hopper", "Lamport", "Liskov", "Lovelace", "Perlman"]
const emailOf = (id: number) => `customer${id}@example.com`

/** Calls `add` with the sizes of batches that sum to `count`. Small transactions let other writers through. */
const inBatches = <E, R>(count: number, add: (size: number) => Effect.Effect<void, E, R>) =>
  Effect.gen(function* () {
    for (let done = 0; done < count; done += 1000) yield* add(Math.min(1000, count - done))
  })

const addCustomers = Tx.fn("addCustomers")(function* (count: number) {
  const last = yield* lastCustomerId.addAndGet(count)
  const nameOf = (id: number) => `${firstNames[id % firstNames.length]} ${lastNames[id % lastNames.length]}`
  const ids = Array.range(last - count + 1, last)
  yield* customers.setMany(ids.map((id) => [id, new Customer({ name: nameOf(id), email: emailOf(id) })]))
})

const addInvoices = Tx.fn("addInvoices")(function* (count: number) {
  const last = yield* lastInvoiceId.addAndGet(count)
  const customerCount = yield* lastCustomerId.get
  const now = yield* DateTime.now
  const entries = Array.range(last - count + 1, last).map((id) => {
    const dueAt = DateTime.add(now, { days: 1 + (id % 14) })
    const cents = 500 + ((id * 7919) % 50_000)
    const status = id % 3 === 0 ? "open" : "paid"
    return [id, { customerId: 1 + (id % customerCount), cents, dueAt, remindAt: dueAt, status }] as const
  })
  yield* invoices.setMany(entries)
  yield* paidCents.add(entries.reduce((sum, [, { cents, status }]) => sum + (status === "paid" ? cents : 0), 0))
})

const reject = Effect.fn("Mailer.send")(function* ({ to }: typeof Mail.Type) {
  return yield* new MailRejected({ message: `552 The mailbox of ${to} is full` })
})

/** Adds a mail with one attempt, and fails it. Its priority puts it before the mails that wait already. */
const addDeadMail = (id: number) =>
  mails.add({ to: emailOf(id), subject: "Your monthly statement" }, { maxAttempts: 1, priority: -1 }).pipe(
    Effect.andThen(mails.process(reject)),
    Effect.catchTag("MailRejected", () => Effect.void)
  )

/** Customer N gets the address `customerN@example.com`. No worker must run meanwhile: it would send the mails. */
export const seed = Effect.fn("seed")(function* (counts: { customers: number; invoices: number; deadMails: number }) {
  yield* inBatches(counts.customers, addCustomers)
  yield* inBatches(counts.invoices, addInvoices)
  for (let id = 1; id <= counts.deadMails; id++) yield* Effect.provide(addDeadMail(id), Logger.layer([]))
})

if (import.meta.main) {
  seed({ customers: 1000, invoices: 5000, deadMails: 20 }).pipe(
    Effect.andThen(Effect.log("Added 1,000 customers, 5,000 invoices and 20 dead mails")),
    Effect.provide(storeLayer),
    NodeRuntime.runMain
  )
}
