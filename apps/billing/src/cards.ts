/** The payment provider. Adapt the request and the statuses in `layerHttp` to yours. */
import { Config, Context, Effect, Layer, Schema } from "effect"
import { FetchHttpClient, HttpClient, HttpClientRequest } from "effect/http"
import { dollars } from "./model.ts"

/** The card may or may not have been charged. Ask again with the same key. */
export class ChargeUnknown extends Schema.TaggedError<ChargeUnknown>()("ChargeUnknown", { message: Schema.String }) {}

/** Providers forget a key, often after 24 hours. The same request would then charge the card again. */
export const keyLifetimeMillis = 23 * 3_600_000

interface Charge {
  readonly customerId: number
  readonly cents: number
  /** A job may run twice, so the provider must charge each key once. */
  readonly idempotencyKey: string
}

export class Cards extends Context.Service<
  Cards,
  { readonly charge: (charge: Charge) => Effect.Effect<"charged" | "declined", ChargeUnknown> }
>()("Cards") {
  /** Only logs, for development. */
  static readonly layerLog = Layer.succeed(Cards, {
    charge: ({ cents, customerId }) =>
      Effect.as(Effect.log(`charge customer ${customerId}: ${dollars(cents)}`), "charged")
  })

  /** Posts each charge to `url`. Status 200 or 201 means charged, and 402 declined. */
  static readonly layerHttp = (url: URL) =>
    Layer.effect(
      Cards,
      Effect.gen(function* () {
        const token = yield* Config.Redacted("CARDS_TOKEN")
        const timeout = yield* Config.Duration("CARDS_TIMEOUT").pipe(Config.withDefault("30 seconds" as const))
        const client = (yield* HttpClient.HttpClient).pipe(
          HttpClient.filterStatus((status) => [200, 201, 402].includes(status)),
          HttpClient.timeout(timeout),
          HttpClient.withScope
        )
        const charge = ({ idempotencyKey, ...body }: Charge) =>
          HttpClientRequest.post(url, { headers: { "idempotency-key": idempotencyKey } }).pipe(
            HttpClientRequest.bearerToken(token),
            HttpClientRequest.bodyJsonUnsafe(body),
            client.execute,
            Effect.map(({ status }) => (status === 402 ? "declined" : "charged")),
            Effect.mapError(({ message }) => new ChargeUnknown({ message: `${idempotencyKey}: ${message}` })),
            Effect.scoped,
            // A redirect, as to a login page, would end in a 200 without a charge.
            Effect.provideService(FetchHttpClient.RequestInit, { redirect: "error" })
          )
        return { charge }
      })
    ).pipe(Layer.provide(FetchHttpClient.layer))

  /** Calls the provider at `CARDS_URL`. Without that variable, it only logs. */
  static readonly layer = Layer.unwrap(
    Effect.map(Config.URL("CARDS_URL").pipe(Config.withDefault(undefined)), (url) =>
      url === undefined ? Cards.layerLog : Cards.layerHttp(url)
    )
  )
}
