/** Reminds customers of overdue invoices, once a week. One process does it at a time: the leader. */
import { DateTime, Effect, Option, Schedule } from "effect"
import { Tx } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import { customers, invoices, mails } from "./data.ts"

export const leader = Coordination.election("reminders")

/** Returns the number of reminders. It takes few invoices, so that it seldom conflicts with others. */
const remindSome = Tx.fn("remindSome")(function* () {
  const now = yield* DateTime.now
  const overdue = yield* invoices.by.remindAt.entries({ through: now, limit: 100 })
  for (const [id, invoice] of overdue) {
    yield* invoices.set(id, { ...invoice, remindAt: DateTime.add(now, { days: 7 }) })
    // A failure for one removed customer would stop the reminders of all others.
    const customer = yield* customers.get(invoice.customerId)
    if (Option.isSome(customer)) yield* mails.add({ to: customer.value.email, subject: `Invoice ${id} is overdue` })
  }
  return overdue.length
})

const remindAll = Effect.repeat(remindSome(), { until: (count) => count === 0 })

/** Runs until it is interrupted. If the leader dies, the next process takes over. */
export const remind = leader
  .lead(() => Effect.repeat(remindAll, Schedule.spaced("1 minute")))
  .pipe(Effect.tapError(Effect.logWarning), Effect.retry(Schedule.spaced("5 seconds")))
