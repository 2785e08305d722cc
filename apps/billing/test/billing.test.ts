/** Tests the service on a store in memory, without a server. `TestClock` decides when time passes. */
import { assert, it } from "@effect/vitest"
import { DateTime, Effect, Fiber, Layer, Option, Schema, Struct } from "effect"
import { HttpRouter, HttpServer } from "effect/http"
import { HttpApiTest } from "effect/http-api"
import { TestClock } from "effect/testing"
import { DMap, Migrations, Store, Tx } from "@weft/domain"
import { Api, handlers } from "../src/api.ts"
import { issueInvoice, signUp } from "../src/billing.ts"
import { Cards, ChargeUnknown } from "../src/cards.ts"
import { charges, customers, invoices, mails, paidCents, receipts } from "../src/data.ts"
import { login } from "../src/login.ts"
import { Mailer, sendMails } from "../src/mailer.ts"
import { Customer, Invoice } from "../src/model.ts"
import { chargeInvoices, collect, sendReceipts } from "../src/payments.ts"
import { portal } from "../src/portal.ts"
import { remind } from "../src/reminders.ts"
import { seed } from "../src/seed.ts"

const ada = new Customer({ name: "Ada", email: "ada@example.com" })
const bob = new Customer({ name: "Bob", email: "bob@example.com" })

const as = (customerId: number) => login.as({ user: String(customerId), expiresAtMillis: Infinity, customerId })

/** The handlers need the store in each request. Each test gets an empty one. */
const service = Layer.merge(handlers, HttpServer.layerServices).pipe(
  HttpRouter.provideRequest(Store.layerMemory),
  Layer.provideMerge(Store.layerMemory)
)
const client = Effect.map(HttpApiTest.groups(Api, ["customers"]), (api) => api.customers)

const mailSubjects = Effect.map(mails.list("waiting"), (jobs) =>
  jobs.map(({ value }) => Option.getOrThrow(value).subject)
)

/** Waits until the data fulfils a condition. */
const until = <A, E>(read: Effect.Effect<A, E, Store>, isDone: (value: A) => boolean) =>
  Tx.transact(Effect.flatMap(read, (value) => Tx.check(isDone(value))))

it.effect("signUp fails with EmailTaken for an email in use, and sends only one welcome mail", () =>
  Effect.gen(function* () {
    const api = yield* client
    yield* api.signUp({ payload: ada })
    const error = yield* Effect.flip(api.signUp({ payload: new Customer({ name: "Eve", email: "ADA@example.com" }) }))
    assert.strictEqual(error._tag, "EmailTaken")
    assert.deepStrictEqual(yield* api.find({ query: { email: "Ada@Example.com" } }), [{ id: 1, ...ada }])
    assert.deepStrictEqual(yield* mailSubjects, ["Welcome, Ada"])

    const sent: Array<string> = []
    const mailer = Mailer.of({ send: ({ to }) => Effect.sync(() => void sent.push(to)) })
    yield* Effect.forkScoped(Effect.provideService(sendMails, Mailer, mailer))
    yield* until(mails.counts, ({ active, waiting }) => active + waiting === 0)
    assert.deepStrictEqual(sent, [ada.email])
  }).pipe(Effect.scoped, Effect.provide(service))
)

it.effect("invoice numbers have no gaps, and a customer's invoices come in pages", () =>
  Effect.gen(function* () {
    const api = yield* client
    yield* signUp(ada)
    yield* signUp(bob)
    for (const id of [1, 1, 99, 2, 1])
      yield* Effect.ignore(api.issueInvoice({ params: { id }, payload: { cents: 100 } }))

    const page = (cursor?: string) => api.listInvoices({ params: { id: 1 }, query: { limit: 2, cursor } })
    const first = yield* page()
    const second = yield* page(first.next!)
    assert.deepStrictEqual(
      [first, second].map(({ invoices }) => invoices.map(({ id }) => id)),
      [[4, 2], [1]]
    )
    assert.isNull(second.next)
    assert.strictEqual((yield* Effect.flip(page("nonsense")))._tag, "BadRequest")
  }).pipe(Effect.scoped, Effect.provide(service))
)

it.effect("an invoice is due after its customer's days to pay, 14 by default", () =>
  Effect.gen(function* () {
    yield* signUp(ada)
    yield* signUp(new Customer({ name: "Eve", email: "eve@example.com", daysToPay: 30 }))
    const issued = [yield* issueInvoice(1, 100), yield* issueInvoice(2, 100)]
    assert.deepStrictEqual(
      issued.map(({ dueAt }) => DateTime.formatIsoDate(dueAt)),
      ["1970-01-15", "1970-01-31"]
    )
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("the receipt waits for all charges, and each invoice is paid once", () =>
  Effect.gen(function* () {
    yield* signUp(ada)
    for (const cents of [1000, 250]) yield* issueInvoice(1, cents)
    assert.deepStrictEqual(yield* collect(1), { invoiceIds: [1, 2] })
    assert.deepStrictEqual(yield* collect(1), { invoiceIds: [] })

    let maxCents = 500
    const cards = Cards.of({
      charge: ({ cents }) =>
        cents > maxCents ? Effect.fail(new ChargeUnknown({ message: "No answer" })) : Effect.succeed("charged")
    })
    yield* Effect.forkScoped(Effect.provideService(chargeInvoices, Cards, cards))
    yield* Effect.forkScoped(sendReceipts)
    yield* until(charges.counts, ({ completed, delayed }) => completed === 1 && delayed === 1)
    assert.strictEqual((yield* receipts.counts).blocked, 1)

    maxCents = 5000
    yield* TestClock.adjust("5 seconds") // the backoff
    yield* until(mailSubjects, (all) => all.includes("We have received $12.50"))
    assert.strictEqual(yield* paidCents.get, 1250)
    assert.deepStrictEqual(
      (yield* invoices.values()).map(({ status }) => status),
      ["paid", "paid"]
    )
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.effect("an invoice is charged and booked once, although somebody retries its job or marks it as paid", () =>
  Effect.gen(function* () {
    yield* signUp(ada)
    for (const cents of [1000, 250]) yield* issueInvoice(1, cents)
    yield* collect(1)
    yield* invoices.modify(2, (invoice) => ({ ...invoice, status: "paid" }))
    const charged: Array<number> = []
    const cards = Cards.of({
      charge: ({ cents }) =>
        Effect.as(
          Effect.sync(() => charged.push(cents)),
          "charged"
        )
    })
    yield* Effect.forkScoped(Effect.provideService(chargeInvoices, Cards, cards))
    const allCompleted = until(charges.counts, ({ completed }) => completed === 2)
    yield* allCompleted
    for (const { id } of yield* charges.list("completed")) assert.isTrue(yield* charges.retry(id))
    yield* allCompleted
    assert.deepStrictEqual([charged, yield* paidCents.get], [[1000], 1000])
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.effect("a removed customer can't use the portal, and the reminders of others still work", () =>
  Effect.gen(function* () {
    yield* signUp(ada)
    yield* signUp(bob)
    for (const id of [1, 2]) yield* issueInvoice(id, 100)
    yield* customers.remove(1)
    const calls = [portal.account({}), portal.myInvoices({}), portal.pay({ id: 1, cents: 100 })]
    for (const call of calls)
      assert.strictEqual((yield* Effect.flip(as(1)<unknown, { _tag: string }, Store>(call)))._tag, "NoSuchCustomer")
    yield* TestClock.adjust("14 days")
    yield* Effect.forkScoped(remind)
    yield* until(mailSubjects, (all) => all.includes("Invoice 2 is overdue"))
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.effect("a customer sees and pays only its own invoices", () =>
  Effect.gen(function* () {
    yield* signUp(ada)
    yield* signUp(bob)
    for (const id of [1, 2, 1]) yield* issueInvoice(id, 100)
    for (const wrong of [
      { id: 2, cents: 100 },
      { id: 1, cents: 99 },
      { id: 4, cents: 100 }
    ])
      assert.strictEqual((yield* Effect.flip(as(1)(portal.pay(wrong))))._tag, "NotOpen")
    yield* as(1)(portal.pay({ id: 1, cents: 100 }))
    yield* as(1)(portal.pay({ id: 1, cents: 100 }))
    assert.strictEqual((yield* charges.counts).waiting, 1)
    assert.deepStrictEqual(yield* as(1)(portal.account({})), { name: "Ada", owed: 200 })
    assert.deepStrictEqual((yield* as(2)(portal.myInvoices({}))).entries, [
      { id: 2, cents: 100, status: "open", declines: 0 }
    ])
    assert.nestedPropertyVal(yield* Effect.flip(portal.account({})), "reason._tag", "Unauthenticated")
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("the leader sends a reminder once a week, and its successor does not repeat it", () =>
  Effect.gen(function* () {
    const reminders = Effect.map(mailSubjects, (all) => all.filter((subject) => subject.endsWith("overdue")))
    yield* signUp(ada)
    yield* issueInvoice(1, 100)
    yield* TestClock.adjust("10 days")
    yield* issueInvoice(1, 100)
    yield* TestClock.adjust("4 days")
    const first = yield* Effect.forkScoped(remind)
    yield* until(reminders, (all) => all.length > 0)
    assert.deepStrictEqual(yield* reminders, ["Invoice 1 is overdue"])

    yield* Effect.forkScoped(remind)
    yield* invoices.modify(2, (invoice) => ({ ...invoice, remindAt: DateTime.makeUnsafe(0) }))
    yield* Fiber.interrupt(first)
    yield* until(reminders, (all) => all.length > 1)
    assert.deepStrictEqual(yield* reminders, ["Invoice 1 is overdue", "Invoice 2 is overdue"])
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.live("an invoice stored without remindAt gets its first reminder when it is due", () =>
  Effect.gen(function* () {
    const before = DMap.make("invoices", { key: Schema.Int, value: Invoice.mapFields(Struct.omit(["remindAt"])) })
    const dueAt = DateTime.makeUnsafe("2026-03-01")
    yield* before.set(1, { customerId: 1, cents: 100, dueAt, status: "open" })
    assert.deepStrictEqual(Option.getOrThrow(yield* invoices.get(1)).remindAt, dueAt)
    assert.strictEqual((yield* Migrations.migrate(invoices)).rewritten, 1)
    assert.lengthOf(yield* invoices.by.remindAt.get(dueAt), 1)
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("seed adds customers, invoices and dead mails with stack traces", () =>
  Effect.gen(function* () {
    yield* signUp(ada)
    yield* seed({ customers: 3, invoices: 6, deadMails: 2 })
    assert.deepStrictEqual([yield* customers.size, yield* invoices.size, yield* mailSubjects], [4, 6, ["Welcome, Ada"]])
    const dead = yield* mails.list("dead")
    assert.lengthOf(dead, 2)
    assert.include((yield* mails.failures(dead[0]!.id))[0]!.cause, "seed.ts")
  }).pipe(Effect.provide(Store.layerMemory))
)
