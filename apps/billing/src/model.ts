/** The Schemas that the store, the HTTP API and the customers' page share. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"

export class Customer extends Schema.Class<Customer>("Customer")({
  name: Schema.String.check(Schema.isMinLength(1), Schema.isMaxLength(200)),
  email: Schema.String.check(Schema.isPattern(/^[^@\s]+@[^@\s]+$/), Schema.isMaxLength(254)),
  daysToPay: Schema.Int.check(Schema.isBetween({ minimum: 0, maximum: 365 })).pipe(
    Schema.withDecodingDefaultKey(Effect.succeed(14)),
    Schema.withConstructorDefault(Effect.succeed(14))
  )
}) {}

export const Cents = Schema.Int.check(Schema.isBetween({ minimum: 1, maximum: 100_000_000 }))

export const Invoice = Schema.Struct({
  customerId: Schema.Int,
  cents: Cents,
  dueAt: Schema.DateTimeUtc,
  remindAt: Schema.DateTimeUtc,
  status: Schema.Literals(["open", "collecting", "paid"])
})

export const Mail = Schema.Struct({ to: Schema.String, subject: Schema.String })

export const dollars = (cents: number) => (cents / 100).toLocaleString("en-US", { style: "currency", currency: "USD" })

export class EmailTaken extends Schema.TaggedError<EmailTaken>()(
  "EmailTaken",
  { email: Schema.String },
  { httpApiStatus: 409 }
) {}

export class NoSuchCustomer extends Schema.TaggedError<NoSuchCustomer>()(
  "NoSuchCustomer",
  { id: Schema.Int },
  { httpApiStatus: 404 }
) {}
