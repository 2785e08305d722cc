/** Sends the mails. Each process runs a worker, and Weft gives each job to one of them. */
import { Config, Context, Effect, Layer, Option, Schema } from "effect"
import { FetchHttpClient, HttpClient, HttpClientRequest } from "effect/http"
import { mails } from "./data.ts"
import type { Mail } from "./model.ts"

/** The provider will never accept this mail, so its job is not retried. */
export class MailRejected extends Schema.TaggedError<MailRejected>()("MailRejected", { message: Schema.String }) {}

/** The mail may have been sent or not. Its job is retried. */
export class MailerUnavailable extends Schema.TaggedError<MailerUnavailable>()("MailerUnavailable", {
  message: Schema.String
}) {}

/** These statuses blame the mail. Others, such as 401 for an old token, can be fixed while the mail waits. */
const refusals = [400, 413, 422]

/** A job may run twice, so the provider must send each `idempotencyKey` once. */
type Send = (mail: typeof Mail.Type, idempotencyKey: string) => Effect.Effect<void, MailRejected | MailerUnavailable>

/** Posts each mail as JSON. Adapt the request to your provider. */
const sendOverHttp = Effect.fnUntraced(function* (url: URL) {
  const token = yield* Config.Redacted("MAIL_TOKEN")
  const client = HttpClient.withScope(yield* HttpClient.HttpClient).pipe(HttpClient.timeout("10 seconds"))
  const send: Send = Effect.fnUntraced(function* (mail, idempotencyKey) {
    const { status } = yield* HttpClientRequest.post(url, { headers: { "idempotency-key": idempotencyKey } }).pipe(
      HttpClientRequest.bearerToken(token),
      HttpClientRequest.bodyJsonUnsafe(mail),
      client.execute,
      // After a redirect, `fetch` would get some page, and the mail would count as sent.
      Effect.provideService(FetchHttpClient.RequestInit, { redirect: "manual" }),
      Effect.mapError(({ message }) => new MailerUnavailable({ message }))
    )
    const message = `The mail provider has responded with status ${status}`
    if (status >= 300)
      return yield* refusals.includes(status) ? new MailRejected({ message }) : new MailerUnavailable({ message })
  }, Effect.scoped)
  return send
})

const sendToLog: Send = ({ subject, to }) => Effect.log(`mail to ${to}: ${subject}`)

export class Mailer extends Context.Service<Mailer, { readonly send: Send }>()("Mailer") {
  /** Calls the provider at `MAIL_URL`. Without that variable, it only logs. */
  static readonly layer = Layer.effect(
    Mailer,
    Effect.gen(function* () {
      const url = yield* Config.option(Config.URL("MAIL_URL"))
      return { send: Option.isSome(url) ? yield* sendOverHttp(url.value) : sendToLog }
    })
  ).pipe(Layer.provide(FetchHttpClient.layer))
}

/** Runs until it is interrupted. */
export const sendMails = Effect.flatMap(Mailer, ({ send }) =>
  mails.worker((mail, run) => send(mail, run.idempotencyKey), { concurrency: 10 })
)
