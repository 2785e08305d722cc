/** Sends the mails. Each process runs a worker, and Weft gives each job to one of them. */
import { Context, Effect, Layer, Schema } from "effect"
import { mails } from "./data.ts"
import type { Mail } from "./model.ts"

export class MailRejected extends Schema.TaggedError<MailRejected>()("MailRejected", { message: Schema.String }) {}

export class Mailer extends Context.Service<
  Mailer,
  { readonly send: (mail: typeof Mail.Type) => Effect.Effect<void, MailRejected> }
>()("Mailer") {
  /** Only logs. Replace it with a Layer that calls your mail service. */
  static readonly layerLog = Layer.succeed(Mailer, {
    send: ({ subject, to }) => Effect.log(`mail to ${to}: ${subject}`)
  })
}

/** Runs until it is interrupted. A mail that fails is retried for a day. Then it is dead, and waits for you. */
export const sendMails = Effect.flatMap(Mailer, ({ send }) => mails.worker(send, { concurrency: 10 }))
