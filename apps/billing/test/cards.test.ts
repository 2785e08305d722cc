/** Tests the payments against a provider on a real socket. `TestClock` decides when a request times out. */
import { assert, it } from "@effect/vitest"
import { ConfigProvider, Effect, Layer, Option } from "effect"
import { TestClock } from "effect/testing"
import { expect } from "vitest"
import { Store, Tx } from "@weft/domain"
import { issueInvoice, signUp } from "../src/billing.ts"
import { Cards } from "../src/cards.ts"
import { charges, declines, invoices, mails, paidCents, receipts } from "../src/data.ts"
import { Customer } from "../src/model.ts"
import { chargeInvoices, collect, sendReceipts } from "../src/payments.ts"
import { type Behaviour, startProvider } from "./provider.ts"

const until = <A, E>(read: Effect.Effect<A, E, Store>, isDone: (value: A) => boolean) =>
  Tx.transact(Effect.flatMap(read, (value) => Tx.check(isDone(value))))

const cardsWith = (env: Record<string, string>) =>
  Layer.provide(Cards.layer, ConfigProvider.layer(ConfigProvider.fromEnv({ env })))

/** Ada has an invoice for $10, and the workers run. */
const start = Effect.fnUntraced(function* (...plan: ReadonlyArray<Behaviour>) {
  const provider = yield* startProvider()
  provider.plan.push(...plan)
  yield* signUp(new Customer({ name: "Ada", email: "ada@example.com" }))
  yield* issueInvoice(1, 1000)
  const cards = cardsWith({ CARDS_URL: `${provider.url}/charges`, CARDS_TOKEN: "secret", CARDS_TIMEOUT: "2 seconds" })
  yield* Effect.forkScoped(Effect.provide(chargeInvoices, cards))
  yield* Effect.forkScoped(sendReceipts)
  const untilAsked = (count: number) =>
    Effect.promise(() => expect.poll(() => provider.requests, { timeout: 60_000 }).toHaveLength(count))
  return { provider, untilAsked, keys: () => provider.requests.map(({ key }) => key) }
})

const untilFlowsEnd = until(receipts.counts, ({ active, blocked, waiting }) => active + blocked + waiting === 0)

/** The invoice's status, the booked cents, and the mails after the welcome and the invoice. */
const books = Effect.gen(function* () {
  const subjects = (yield* mails.list("waiting")).map(({ value }) => Option.getOrThrow(value).subject)
  return [Option.getOrThrow(yield* invoices.get(1)).status, yield* paidCents.get, ...subjects.slice(2)]
})
const paid = ["paid", 1000, "We have received $10.00"]
const declined = "Your card was declined. Invoice 1 is still open"
const charge = { customerId: 1, cents: 1000 }

it.effect.each(["accepts", "answers twice"] as const)("an invoice is booked once if the provider %s", (behaviour) =>
  Effect.gen(function* () {
    const { provider } = yield* start(behaviour, "declines")
    yield* Effect.andThen(collect(1), untilFlowsEnd)
    assert.deepStrictEqual(yield* books, paid)
    assert.deepStrictEqual(provider.requests, [
      { path: "/charges", key: "invoice-1", authorization: "Bearer secret", body: charge }
    ])
    // The second answer must not count for the next charge.
    yield* issueInvoice(1, 250)
    yield* Effect.andThen(collect(1), untilFlowsEnd)
    assert.deepStrictEqual([Option.getOrThrow(yield* invoices.get(2)).status, yield* paidCents.get], ["open", 1000])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a declined invoice is open again, and only a new payment charges it, with a new key", () =>
  Effect.gen(function* () {
    const { keys, provider } = yield* start("declines", "declines")
    yield* Effect.andThen(collect(1), untilFlowsEnd)
    assert.deepStrictEqual(yield* books, ["open", 0, declined])
    for (const { id } of yield* charges.list("completed")) assert.isTrue(yield* charges.retry(id))
    yield* until(charges.counts, ({ completed }) => completed === 1)
    assert.deepStrictEqual(keys(), ["invoice-1"])

    for (let i = 0; i < 2; i++) yield* Effect.andThen(collect(1), untilFlowsEnd)
    assert.deepStrictEqual(yield* books, ["paid", 1000, declined, declined, "We have received $10.00"])
    assert.deepStrictEqual([keys(), provider.accepted], [["invoice-1", "invoice-1-1", "invoice-1-2"], [charge]])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect.each(["drops", "accepts in silence", "fails", "redirects"] as const)(
  "if the provider %s, the invoice stays unpaid until a retry with the same key is answered",
  (behaviour) =>
    Effect.gen(function* () {
      const { keys, provider, untilAsked } = yield* start(behaviour, "answers twice")
      yield* Effect.andThen(collect(1), untilAsked(1))
      if (behaviour === "drops" || behaviour === "accepts in silence") yield* TestClock.adjust("2 seconds")
      yield* until(charges.counts, ({ completed, delayed }) => completed + delayed === 1)
      assert.deepStrictEqual(yield* books, ["collecting", 0])
      assert.deepStrictEqual(yield* collect(1), { invoiceIds: [] })

      yield* TestClock.adjust("1500 millis") // the backoff
      yield* untilFlowsEnd
      assert.deepStrictEqual(yield* books, paid)
      assert.deepStrictEqual([keys(), provider.accepted], [["invoice-1", "invoice-1"], [charge]])
    }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a charge is not repeated once the provider may have forgotten its key", () =>
  Effect.gen(function* () {
    const provider = yield* startProvider()
    provider.plan.push("fails")
    const cards = cardsWith({ CARDS_URL: provider.url, CARDS_TOKEN: "secret" })
    yield* signUp(new Customer({ name: "Ada", email: "ada@example.com" }))
    yield* Effect.andThen(issueInvoice(1, 1000), collect(1))
    const { id } = (yield* charges.list("waiting"))[0]!
    const attempt = (isEnough: (job: { state: string; attempts: number }) => boolean) =>
      Effect.raceFirst(
        Effect.provide(chargeInvoices, cards),
        until(charges.get(id), (job) => Option.exists(job, (it) => it.state === "completed" || isEnough(it)))
      )
    yield* attempt(({ state }) => state === "delayed")
    yield* TestClock.adjust("1 day") // No worker runs.
    yield* attempt(({ attempts, state }) => attempts > 1 && state === "delayed")
    assert.deepStrictEqual([provider.requests.length, yield* books], [1, ["collecting", 0]])
    assert.include(Option.getOrThrow(yield* charges.get(id)).failure, "Look up invoice-1 at the provider")
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect.each([
  ["paid by other means", invoices.modify(1, (invoice) => ({ ...invoice, status: "paid" })), "paid"],
  ["declined for another job, and paid again", declines.set(1, 1), "collecting"]
] as const)("a late decline changes nothing if the invoice was %s", ([, meanwhile, status]) =>
  Effect.gen(function* () {
    const store = yield* Effect.context<Store>()
    yield* signUp(new Customer({ name: "Ada", email: "ada@example.com" }))
    yield* Effect.andThen(issueInvoice(1, 1000), collect(1))
    const late = meanwhile.pipe(Effect.provide(store), Effect.orDie, Effect.as("declined" as const))
    yield* Effect.forkScoped(Effect.provideService(chargeInvoices, Cards, { charge: () => late }))
    yield* until(charges.counts, ({ completed }) => completed === 1)
    assert.deepStrictEqual(yield* books, [status, 0])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect.each([{ CARDS_URL: "no address", CARDS_TOKEN: "secret" }, { CARDS_URL: "https://cards.invalid" }])(
  "a wrong setting is an error, and no reason to only log: %o",
  (env) =>
    Effect.gen(function* () {
      const error = yield* Effect.flip(Layer.build(cardsWith(env as Record<string, string>)))
      assert.strictEqual(error._tag, "ConfigError")
    })
)
