/** Customers log in with a link that they get by email. The store keeps their sessions. */
import { Config, Effect, Layer } from "effect"
import * as Login from "@weft/server/Login"
import { findCustomers } from "./billing.ts"
import { customers, mails } from "./data.ts"

export const login = Login.withSessions({
  name: "customers",
  identify: (user) =>
    Effect.map(customers.has(Number(user)), (exists) => (exists ? { customerId: Number(user) } : undefined)),
  permissions: { default: { functions: ["account", "myInvoices", "pay"] } }
})

export const loginRoutes = Layer.unwrap(
  Effect.map(Config.String("PUBLIC_URL").pipe(Config.withDefault(undefined)), (origin) =>
    login.routes({
      origin,
      findUser: (email) =>
        Effect.map(findCustomers(email), ([found]) => found && { user: String(found.id), email: found.email }),
      sendLink: ({ link, to }) => mails.add({ to, subject: `Log in at ${link}` })
    })
  )
)
