/** The HTTP API reaches the data of all customers. So it is only for your own programs, which know `API_TOKEN`. */
import { hash, timingSafeEqual } from "node:crypto"
import { Config, Effect, Option, Redacted } from "effect"
import { HttpRouter, HttpServerRequest, HttpServerResponse } from "effect/http"

const isEqual = (a: string, b: string) => timingSafeEqual(hash("sha256", a, "buffer"), hash("sha256", b, "buffer"))

/** Without that variable, every request gets status 401. */
export const staffOnly = HttpRouter.middleware(
  Effect.map(
    Config.option(Config.Redacted("API_TOKEN")),
    (token) => (respond) =>
      Effect.flatMap(HttpServerRequest.HttpServerRequest, ({ headers }) =>
        Option.exists(token, (known) => isEqual(headers["authorization"] ?? "", `Bearer ${Redacted.value(known)}`))
          ? respond
          : Effect.succeed(HttpServerResponse.empty({ status: 401 }))
      )
  )
).layer
