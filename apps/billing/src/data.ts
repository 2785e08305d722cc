/** All that the service stores. A collection is a name and a Schema: making one opens nothing. */
import { Predicate, Schedule, Schema, Struct } from "effect"
import { DCounter, DJobs, DMap, Migrations } from "@weft/domain"
import { Customer, Invoice, Mail } from "./model.ts"

export const customers = DMap.indexed("customers", {
  key: Schema.Int,
  value: Customer,
  indexes: { email: { key: Schema.String, of: ({ email }) => [email.toLowerCase()], unique: true } }
})

/** Invoices as they were stored before there were reminders. It lists its fields, so that later ones don't change it. */
const InvoiceV1 = Invoice.mapFields(Struct.pick(["customerId", "cents", "dueAt", "status"]))

export const invoices = DMap.indexed("invoices", {
  key: Schema.Int,
  value: Invoice,
  migrations: [Migrations.migration(InvoiceV1, (old) => ({ ...old, remindAt: old.dueAt }))],
  indexes: {
    customer: { fields: ["customerId"] },
    // An entry without an index key is not in the index. So these two have only the open invoices.
    open: { key: Schema.Int, of: ({ customerId, status }) => (status === "open" ? [customerId] : []) },
    remindAt: { key: Schema.DateTimeUtcFromMillis, of: ({ remindAt, status }) => (status === "open" ? [remindAt] : []) }
  },
  totals: {
    cents: {
      key: Schema.Tuple([Schema.Int, Invoice.fields.status]),
      of: ({ customerId, status }) => [[customerId, status] as const],
      sum: ({ cents }) => cents
    }
  }
})

export const lastCustomerId = DCounter.make("lastCustomerId")
export const lastInvoiceId = DCounter.make("lastInvoiceId")

/** A mail that fails is retried for a day, unless the provider has refused it. Then it is dead, and waits for you. */
export const mails = DJobs.make("mails", {
  value: Mail,
  retry: Schedule.min([Schedule.exponential("1 second"), Schedule.spaced("1 hour")]).pipe(
    Schedule.jittered,
    Schedule.upTo({ times: 35 }),
    Schedule.while(({ input }) => !Predicate.isTagged(input, "MailRejected"))
  )
})

/** How often the card was declined for the invoice with this id. */
export const declines = DMap.make("declines", { key: Schema.Int, value: Schema.Int })

/** A job charges the invoice with this id, and returns the cents that it got. */
export const charges = DJobs.make("charges", { value: Schema.Int, result: Schema.Int })
/** A job waits for some charges, then tells the customer with this id. */
export const receipts = DJobs.make("receipts", { value: Schema.Int })
export const paidCents = DCounter.make("paidCents")
