/** Tests the mail worker against a provider over HTTP. */
import { assert, it } from "@effect/vitest"
import { ConfigProvider, Effect, Layer } from "effect"
import { TestClock } from "effect/testing"
import { Store, Tx } from "@weft/domain"
import { mails } from "../src/data.ts"
import { Mailer, sendMails } from "../src/mailer.ts"
import { type Behaviour, startProvider } from "./provider.ts"

const mail = { to: "zoë@example.com", subject: "Invoice 1 for $5.00" }

/** Waits until no mail is being sent, or is ready for that. */
const settled = Tx.transact(Effect.tap(mails.counts, ({ active, waiting }) => Tx.check(active + waiting === 0)))

/** Starts a provider with this plan and a worker, and adds a mail. */
const sendWith = Effect.fnUntraced(function* (plan: ReadonlyArray<Behaviour>, declineStatus = 422) {
  const provider = yield* startProvider(declineStatus)
  provider.plan.push(...plan)
  const config = ConfigProvider.fromUnknown({ MAIL_URL: `${provider.url}/mails`, MAIL_TOKEN: "key" })
  yield* Effect.forkScoped(Effect.provide(sendMails, Layer.provide(Mailer.layer, ConfigProvider.layer(config))))
  yield* mails.add(mail)
  return provider
})

const eventually = (isDone: () => boolean) => TestClock.withLive(Effect.repeat(Effect.sleep(5), { until: isDone }))

it.effect.each<Behaviour>(["fails", "drops", "accepts in silence"])(
  "a mail is sent once, if the provider %s",
  (first) =>
    Effect.gen(function* () {
      const provider = yield* sendWith([first])
      yield* eventually(() => provider.requests.length === 1)
      if (first !== "fails") yield* TestClock.adjust("10 seconds") // the timeout
      assert.strictEqual((yield* settled).delayed, 1)
      yield* TestClock.adjust("2 seconds") // the backoff
      assert.include(yield* settled, { delayed: 0, dead: 0 })
      assert.deepStrictEqual(provider.accepted, [mail])
      const request = { path: "/mails", authorization: "Bearer key", body: mail, key: provider.requests[0]!.key }
      assert.deepStrictEqual(provider.requests, [request, request])
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.effect("a second response does not count for the next mail, and two equal mails are both sent", () =>
  Effect.gen(function* () {
    const provider = yield* sendWith(["answers twice", "accepts", "accepts"])
    yield* settled
    yield* mails.add(mail)
    // The client may take the stray bytes for a broken connection, and retry.
    while ((yield* settled).delayed > 0) yield* TestClock.adjust("2 seconds")
    assert.deepStrictEqual(provider.accepted, [mail, mail])
    assert.strictEqual((yield* settled).dead, 0)
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.effect.each([400, 413, 422])("a mail that is declined with %i is dead at once, and keeps the reason", (status) =>
  Effect.gen(function* () {
    const provider = yield* sendWith(["declines"], status)
    assert.include(yield* settled, { delayed: 0, dead: 1 })
    const [dead] = yield* mails.list("dead")
    assert.include((yield* mails.failures(dead!.id))[0]!.cause, `status ${status}`)
    assert.lengthOf(provider.requests, 1)
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.effect.each([302, 401, 429])("after status %i, a mail is retried for a day, and is then dead", (status) =>
  Effect.gen(function* () {
    const provider = yield* sendWith(["declines"], status)
    while ((yield* settled).delayed > 0) yield* TestClock.adjust("2 hours")
    assert.deepStrictEqual([provider.requests.length, (yield* settled).dead], [36, 1])
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)
