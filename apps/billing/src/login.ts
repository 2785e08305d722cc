/** Customers log in with a link that they get by email. The link sets a cookie with a signed token. */
import { randomBytes } from "node:crypto"
import { Config, Effect, Layer, Redacted, Schema } from "effect"
import { HttpRouter, HttpServerRequest, HttpServerResponse } from "effect/http"
import { jwtVerify, SignJWT } from "jose"
import * as Login from "@weft/server/Login"
import { findCustomers } from "./billing.ts"
import { mails } from "./data.ts"
import { Customer } from "./model.ts"

/** Give all processes the same `LOGIN_SECRET`. Without one, logins end with their process. */
const secret = Config.Redacted("LOGIN_SECRET").pipe(
  Config.withDefault(Redacted.make(randomBytes(32).toString("hex"))),
  Config.map((text) => Buffer.from(Redacted.value(text)))
)
/** A link must not take its host from the request, which anybody can forge. */
const publicUrl = Config.String("PUBLIC_URL").pipe(Config.withDefault("http://localhost:3000"))

type Use = "link" | "cookie"

const sign = (sub: string, aud: Use, lifetime: string) =>
  Effect.flatMap(secret, (key) =>
    Effect.promise(() =>
      new SignJWT({ sub, aud }).setProtectedHeader({ alg: "HS256" }).setExpirationTime(lifetime).sign(key)
    )
  )

const verify = (token: string, audience: Use) =>
  Effect.flatMap(secret, (key) =>
    Effect.tryPromise(() => jwtVerify<{ sub: string; exp: number }>(token, key, { audience }))
  )

export const login = Login.make({
  // `undefined`: the visitor is not logged in. A failure would mean that the client should try again.
  authenticate: Effect.fnUntraced(function* ({ cookies }) {
    const verified = yield* Effect.option(verify(cookies["login"] ?? "", "cookie"))
    if (verified._tag === "None") return undefined
    const { payload } = verified.value
    return { user: payload.sub, expiresAtMillis: payload.exp * 1000, customerId: Number(payload.sub) }
  }),
  permissions: { default: { functions: ["account", "myInvoices", "pay"] } }
})

const sendLink = Effect.gen(function* () {
  const { email } = yield* HttpServerRequest.schemaBodyUrlParams(Schema.Struct({ email: Customer.fields.email }))
  for (const customer of yield* findCustomers(email)) {
    const token = yield* sign(String(customer.id), "link", "15 minutes")
    yield* mails.add({ to: customer.email, subject: `Log in at ${yield* publicUrl}/login?token=${token}` })
  }
  return HttpServerResponse.text("If you are a customer, we have sent you a link.")
})

const home = HttpServerResponse.redirect("/", { status: 303 })
const cookie = { httpOnly: true, sameSite: "lax", path: "/" } as const

const followLink = Effect.gen(function* () {
  const { token } = yield* HttpServerRequest.schemaSearchParams(Schema.Struct({ token: Schema.String }))
  const { payload } = yield* verify(token, "link")
  const options = { ...cookie, secure: (yield* publicUrl).startsWith("https:") }
  return HttpServerResponse.setCookieUnsafe(home, "login", yield* sign(payload.sub, "cookie", "8 hours"), options)
}).pipe(Effect.orElseSucceed(() => HttpServerResponse.text("This link is invalid or has expired.", { status: 401 })))

export const loginRoutes = Layer.mergeAll(
  HttpRouter.add("POST", "/login", sendLink),
  HttpRouter.add("GET", "/login", followLink),
  HttpRouter.add("POST", "/logout", HttpServerResponse.setCookieUnsafe(home, "login", "", { ...cookie, maxAge: 0 }))
)
