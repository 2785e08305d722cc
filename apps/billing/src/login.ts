/** Customers log in with a link that they get by email. The link sets a cookie with a signed token. */
import { randomBytes, randomUUID } from "node:crypto"
import { Config, Effect, Layer, Redacted, Schema } from "effect"
import { HttpRouter, HttpServerRequest, HttpServerResponse } from "effect/http"
import { jwtVerify, SignJWT } from "jose"
import { DSet, Tx } from "@weft/domain"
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
      new SignJWT({ sub, aud, jti: randomUUID() })
        .setProtectedHeader({ alg: "HS256" })
        .setExpirationTime(lifetime)
        .sign(key)
    )
  )

const verify = (token: string, audience: Use) =>
  Effect.flatMap(secret, (key) =>
    Effect.tryPromise(() =>
      jwtVerify<{ sub: string; exp: number; jti: string }>(token, key, { audience, requiredClaims: ["jti"] })
    )
  )

const sessionLifetime = "8 hours"

/** A signed cookie is valid until it expires, so the store keeps the ids of the sessions that have logged out. */
const loggedOut = DSet.make("loggedOut", { value: Schema.String, timeToLive: sessionLifetime })

const sessionOf = Effect.fnUntraced(function* (cookies: Login.Request["cookies"]) {
  const verified = yield* Effect.option(verify(cookies["login"] ?? "", "cookie"))
  if (verified._tag === "None" || (yield* loggedOut.has(verified.value.payload.jti))) return undefined
  return verified.value.payload
})

export const login = Login.make({
  name: "customers",
  // `undefined`: the visitor is not logged in. A failure would mean that the client should try again.
  authenticate: Effect.fnUntraced(function* ({ cookies }) {
    const session = yield* sessionOf(cookies)
    return session && { user: session.sub, expiresAtMillis: session.exp * 1000, customerId: Number(session.sub) }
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
  return HttpServerResponse.setCookieUnsafe(home, "login", yield* sign(payload.sub, "cookie", sessionLifetime), options)
}).pipe(Effect.orElseSucceed(() => HttpServerResponse.text("This link is invalid or has expired.", { status: 401 })))

const logOut = Effect.gen(function* () {
  const session = yield* sessionOf((yield* HttpServerRequest.HttpServerRequest).cookies)
  // A form on another site sends no cookie. Clearing it then would leave a session that the customer can't end.
  if (session === undefined) return home
  // All of the customer's tabs reconnect, and only those of other sessions get in again.
  yield* Tx.transact(Effect.andThen(loggedOut.add(session.jti), login.disconnect(session.sub)))
  return HttpServerResponse.setCookieUnsafe(home, "login", "", { ...cookie, maxAge: 0 })
})

export const loginRoutes = Layer.mergeAll(
  HttpRouter.add("POST", "/login", sendLink),
  HttpRouter.add("GET", "/login", followLink),
  HttpRouter.add("POST", "/logout", logOut)
)
