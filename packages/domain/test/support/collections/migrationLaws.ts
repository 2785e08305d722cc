/** Tests for migrations: which one runs, `migrate` of every kind of collection, `drop`, and the check at the start. */
import assert from "node:assert/strict"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { Catalog, DDoc, DJobs, DList, DMap, DPriorityQueue, DQueue, DRef, DTopic } from "../../../src/index.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "./concurrentLaws.ts"

const key = Schema.String
const Euros = Schema.Struct({ price: Schema.Int.check(Schema.isLessThan(1e9)) })
/**
 * Every old value is valid under this Schema, but means something else. The price loses its check, so a migration may
 * change it.
 */
const Cents = Schema.Struct({ price: Schema.Int, currency: Schema.optionalKey(Schema.String) })
const toCents = Migrations.migration(Euros, ({ price }) => ({ price: price * 100, currency: "EUR" }))
const cents = (euros: number) => ({ price: euros * 100, currency: "EUR" })

/** The options of three deploys: before the migration, with it, and after it was deleted. */
const before = { value: Euros }
const during = { value: Cents, migrations: [toCents] }
const after = { value: Cents }

const maps = (name: string) => ({
  first: DMap.make(name, { key, ...before }),
  second: DMap.make(name, { key, ...during }),
  third: DMap.make(name, { key, ...after })
})

/** Asserts that an effect fails for this reason, with a message that matches. */
export const fails = <R>(effect: Effect.Effect<unknown, StoreError, R>, tag: string, message = /./) =>
  Effect.map(Effect.result(effect), (result) => {
    assert.equal(result._tag, "Failure", `expected ${tag}, got ${JSON.stringify(result)}`)
    assert.equal(result.failure.reason._tag, tag, result.failure.message)
    assert.match(result.failure.message, message)
  })

export const gives = <A, E, R>(effect: Effect.Effect<A, E, R>, expected: unknown) =>
  Effect.map(effect, (actual) => assert.deepEqual(actual, expected))

const rewritten = (collection: { readonly name: string }) =>
  Effect.map(Migrations.migrate(collection), (progress) => progress.rewritten)

/** The result of the check, without its warnings about the running release. */
const ownMismatches = (collections: ReadonlyArray<{ readonly name: string }>) =>
  Effect.map(Migrations.check(collections), (found) =>
    found.filter(({ message }) => !message.includes("The running release"))
  )

const numbered = (count: number) => Array.from({ length: count }, (_, i) => [`k${1000 + i}`, { price: i }] as const)

const choiceLaws: ReadonlyArray<Law> = [
  {
    name: "an old Schema that first writes after its migration is still the old one",
    run: Effect.gen(function* () {
      const name = "law-late-first-write"
      const Priced = Schema.Struct({ price: Schema.Int, currency: Schema.String })
      const drop = ({ price }: typeof Euros.Type) => ({ price: price * 100 })
      const migrations = [Migrations.migration(Priced, drop), Migrations.migration(Cents, drop)]
      yield* DMap.make(name, { key, value: Priced }).set("a", { price: 1, currency: "EUR" })
      yield* DMap.make(name, { key, value: Euros, migrations }).set("b", { price: 200 })
      yield* DMap.make(name, { key, value: Cents }).set("c", { price: 3 })
      const last = DMap.make(name, { key, value: Euros, migrations: migrations.slice(1) })
      yield* gives(last.values(), [{ price: 100 }, { price: 200 }, { price: 300 }])
    })
  },
  {
    name: "a value that is two migrations old is refused, although it matches the newest Schema",
    run: Effect.gen(function* () {
      const name = "law-two-migrations"
      const Taxed = Schema.Struct({ price: Schema.Int, tax: Schema.Int })
      const toTaxed = Migrations.migration(Euros, ({ price }) => ({ price: price * 100, tax: 0 }))
      const fromTaxed = Migrations.migration(Taxed, ({ price, tax }) => ({ price: price + tax }))
      const first = DMap.make(name, { key, value: Euros })
      const third = DMap.make(name, { key, value: Cents, migrations: [fromTaxed] })
      yield* first.set("a", { price: 1 })
      const second = DMap.make(name, { key, value: Taxed, migrations: [toTaxed] })
      yield* second.set("b", { price: 200, tax: 0 })
      yield* fails(third.get("a"), "SchemaMismatch", /another process has a migration/)
      yield* Migrations.migrate(second)
      yield* Migrations.migrate(third)
      yield* fails(first.get("a"), "Undecodable")
      yield* gives(third.values(), [{ price: 100 }, { price: 200 }])
    })
  },
  {
    name: "a migration that could be deleted is not asked for again after the next one",
    run: Effect.gen(function* () {
      const name = "law-deleted-before-next"
      const { first, second } = maps(name)
      const migrations = [Migrations.migration(Cents, ({ price }) => ({ total: price }))]
      const last = () => DMap.make(name, { key, value: Schema.Struct({ total: Schema.Int }), migrations })
      yield* first.set("a", { price: 1 })
      yield* second.set("b", cents(2))
      yield* fails(last().values(), "SchemaMismatch")
      yield* second.set("a", cents(1))
      yield* gives(last().values(), [{ total: 100 }, { total: 200 }])
    })
  },
  {
    name: "after a migration that narrows a Schema, a new optional field still takes one deploy",
    run: Effect.gen(function* () {
      const name = "law-narrowed"
      // Every value of `Euros` fits this Schema, although it came later.
      const Wide = Schema.Struct({ price: Schema.Number, note: Schema.optionalKey(Schema.String) })
      const migrations = [Migrations.migration(Wide, ({ price }) => ({ price: price * 100 }))]
      const second = DMap.make(name, { key, value: Euros, migrations })
      const third = DMap.make(name, { key, value: Cents, migrations })
      yield* DMap.make(name, { key, value: Wide }).set("a", { price: 1 })
      yield* second.set("b", { price: 200 })
      yield* third.set("c", cents(3))
      yield* gives(third.values(), [{ price: 100 }, { price: 200 }, cents(3)])
      yield* gives(second.values(), [{ price: 100 }, { price: 200 }, { price: 300 }])
    })
  },
  {
    name: "a migration runs although old values match the new Schema, and no value escapes conversion",
    run: Effect.gen(function* () {
      const { first, second, third } = maps("law-cents")
      yield* first.set("tea", { price: 3 })
      yield* gives(second.values(), [cents(3)])
      yield* second.set("rope", { price: 700 })
      yield* gives(second.values(), [{ price: 700 }, cents(3)])
      // After a rollback, 700 would be euros, and be migrated again.
      yield* fails(first.get("rope"), "Undecodable", /has migrated it/)
      yield* fails(maps("law-cents").first.get("rope"), "Undecodable", /has migrated it/)
      yield* gives(first.get("tea"), Option.some({ price: 3 }))
      yield* fails(third.get("rope"), "SchemaMismatch", /another process has a migration/)
      yield* gives(first.removeMany(["rope"]), 1)
      yield* gives(second.keys(), ["tea"])
    })
  },
  {
    name: "of several migrations the narrowest runs, and none takes the place of an earlier one",
    run: Effect.gen(function* () {
      const value = Schema.String
      const wide = Migrations.migration(Cents, ({ price }) => `${price} cents`)
      const narrow = Migrations.migration(Euros, ({ price }) => `${price} euros`)
      const { first, second } = maps("law-several")
      yield* first.set("a", { price: 1 })
      yield* gives(DMap.make("law-several", { key, value, migrations: [wide] }).values(), ["1 cents"])
      yield* second.set("b", { price: 2 })
      const both = DMap.make("law-several", { key, value, migrations: [wide, narrow] })
      yield* gives(both.values(), ["1 euros", "2 cents"])
      const onlyLast = DMap.make("law-several", { key, value, migrations: [wide] })
      yield* fails(onlyLast.values(), "SchemaMismatch", /an earlier migration must run first/)
    })
  },
  {
    name: "a migration that could run twice, or would never run, is refused with the reason",
    run: Effect.gen(function* () {
      const name = "law-refused"
      yield* maps(name).first.set("a", { price: 1 })
      const same = DMap.make(name, { key, value: Euros, migrations: [toCents] })
      yield* fails(same.get("a"), "SchemaMismatch", /also its current Schema/)
      const twice = DMap.make(name, { key, value: Cents, migrations: [toCents, toCents] })
      yield* fails(twice.get("a"), "SchemaMismatch", /twice/)
      const typo = Schema.Struct({ prize: Schema.Int })
      const unused = DMap.make(name, { key, value: Cents, migrations: [Migrations.migration(typo, () => cents(1))] })
      yield* fails(
        unused.set("b", cents(1)),
        "SchemaMismatch",
        /matches no stored schema[^]*value\.price: the field is gone/
      )
      const other = DMap.make(name, { key, value: Schema.Int, migrations: [Migrations.migration(typo, () => 1)] })
      yield* fails(other.get("a"), "SchemaMismatch", /migration from \{ prize \} does not match[^]*value\.prize/)
      const spare = DMap.make(name, {
        key,
        value: Cents,
        migrations: [toCents, Migrations.migration(typo, () => cents(1))]
      })
      const [found, ...others] = yield* ownMismatches([spare])
      assert.deepEqual([found?.severity, others], ["warning", []])
      assert.match(found!.message, /from \{ prize \} does not match/)
    })
  },
  {
    name: "a reverse migration that is deployed first is never refused, and converts no earlier value",
    run: Effect.gen(function* () {
      const Noted = Schema.Struct({ ...Euros.fields, note: Schema.optionalKey(Schema.String) })
      const Wider = Schema.Struct({ ...Noted.fields, ...Cents.fields })
      const Other = Schema.Struct({ price: Schema.Int, currency: Schema.String })
      const toEuros = ({ price }: typeof Euros.Type) => ({ price: price / 100 })
      const up = [Migrations.migration(Noted, ({ price }) => cents(price))]
      const laterSchemas: ReadonlyArray<Schema.Codec<typeof Cents.Type, unknown>> = [Wider, Other]
      for (const [i, Later] of laterSchemas.entries()) {
        for (const hasWritten of [false, true]) {
          const name = `law-back-first-${i}-${hasWritten}`
          const running = () => DMap.make(name, { key, value: Noted })
          yield* maps(name).first.set("a", { price: 1 })
          if (hasWritten) yield* running().set("b", { price: 2 })
          const back = Migrations.migrationBack(Later, toEuros, { up: ({ price }) => cents(price) })
          const step1 = DMap.make(name, { key, value: Noted, migrations: [back] })
          const step2 = DMap.make(name, { key, value: Later, migrations: up })
          const prices = [1, 2, 3].map((price) => ({ price }))
          yield* gives(ownMismatches([step1]), [])
          yield* step1.set("b", { price: 2 })
          yield* gives(running().values(), prices.slice(0, 2))
          yield* step2.set("c", cents(3))
          yield* gives(step1.values(), prices)
          yield* gives(rewritten(step2), 2)
          yield* gives(DMap.make(name, { key, value: Later }).values(), [1, 2, 3].map(cents))
          yield* gives(rewritten(step1), 3)
          yield* gives(running().values(), prices)
        }
      }
    })
  },
  {
    name: "a reverse migration undoes a finished migration",
    run: Effect.gen(function* () {
      const { first, second } = maps("law-back")
      yield* first.setMany(numbered(3))
      yield* gives(rewritten(second), 3)
      const migrations = [Migrations.migrationBack(Cents, ({ price }) => ({ price: price / 100 }), { allowLoss: true })]
      yield* gives(rewritten(DMap.make("law-back", { key, value: Euros, migrations })), 3)
      yield* gives(maps("law-back").first.entries(), numbered(3))
      yield* gives(maps("law-back").second.values(), [0, 1, 2].map(cents))
    })
  }
]

const deletionLaws: ReadonlyArray<Law> = [
  {
    name: "deleting a migration too early gives SchemaMismatch, although its release has only read",
    run: Effect.gen(function* () {
      const { first, second, third } = maps("law-only-read")
      yield* first.set("tea", { price: 2 })
      yield* gives(second.values(), [cents(2)])
      assert.equal((yield* Migrations.check([third]))[0]?.severity, "error")
      yield* fails(third.values(), "SchemaMismatch", /another process has a migration/)
      const lines = yield* Stream.runCollect(Archive.export([first]))
      yield* Migrations.drop(first)
      yield* Stream.runDrain(Archive.import([first], Stream.fromIterable(lines)))
      yield* fails(third.values(), "SchemaMismatch", /another process has a migration/)
      // After a rollback, the release that has only read blocks no other release.
      const migrations = [Migrations.migration(Euros, ({ price }) => `${price}`)]
      yield* gives(ownMismatches([first, DMap.make(first.name, { key, value: Schema.String, migrations })]), [])
      yield* Migrations.migrate(second)
      yield* gives(third.values(), [cents(2)])
    })
  },
  {
    name: "deleting a migration too early is detected, although a later one leads back to the first shape",
    run: Effect.gen(function* () {
      const { first, second } = maps("law-full-circle")
      const migrations = [Migrations.migration(Cents, ({ price }) => ({ price }))]
      const later = () => DMap.make(first.name, { key, value: Euros.annotate({ storedVersion: 2 }), migrations })
      yield* first.set("tea", { price: 2 })
      yield* second.set("cake", cents(3))
      yield* fails(DMap.make(first.name, { key, value: Euros, migrations }).size, "SchemaMismatch", /storedVersion: 2/)
      assert.match((yield* Migrations.check([later()]))[0]!.message, /an earlier migration must run first/)
      yield* fails(later().values(), "SchemaMismatch")
      yield* Migrations.migrate(second)
      yield* later().set("milk", { price: 100 })
      yield* gives(later().values(), [{ price: 300 }, { price: 100 }, { price: 200 }])
      // The first release has the same fields, and still counts in euros.
      yield* fails(first.set("milk", { price: 1 }), "SchemaMismatch")
    })
  }
]

const migrateLaws: ReadonlyArray<Law> = [
  {
    name: "migrate resumes after an interruption and loses no write, and then the migration can be deleted",
    run: Effect.gen(function* () {
      const { first, second, third } = maps("law-migrate")
      yield* first.setMany(numbered(40))
      const stop = ({ rewritten }: Migrations.MigrateProgress) => (rewritten < 16 ? Effect.void : Effect.fail("stop"))
      yield* gives(Effect.flip(Migrations.migrate(second, { valuesPerStep: 8, onProgress: stop })), "stop")
      yield* fails(third.size, "SchemaMismatch")
      // It has read this key as old already.
      const write = Effect.ignore(second.set("k1039", { price: 1 }))
      const done = yield* Migrations.migrate(second, {
        valuesPerStep: 8,
        onProgress: ({ rewritten }) => (rewritten === 8 ? write : Effect.void)
      })
      assert.equal(done.rewritten, 23)
      yield* gives(third.values(), [...numbered(39).map(([, { price }]) => cents(price)), { price: 1 }])
      yield* gives(third.size, 40)
      yield* gives(rewritten(third), 0)
    })
  },
  {
    name: "what an old program writes during migrate is converted, and then it is fenced off",
    run: Effect.gen(function* () {
      const { first, second, third } = maps("law-late")
      yield* first.setMany(numbered(8))
      const behind = ({ rewritten }: Migrations.MigrateProgress) =>
        rewritten === 4 ? first.set("a", { price: 5 }) : Effect.void
      yield* Migrations.migrate(second, { valuesPerStep: 4, onProgress: behind })
      yield* gives(third.get("a"), Option.some(cents(5)))
      for (const old of [first, maps("law-late").first]) {
        yield* fails(old.set("late", { price: 7 }), "SchemaMismatch", /migrate has converted "law-late"/)
      }
      const [found] = yield* Migrations.check([maps("law-late").first])
      assert.equal(found?.severity, "error")
      // An old program that never stops can't keep it from ending.
      const busy = maps("law-busy")
      const forever = () => Effect.ignore(busy.first.set("a", { price: 5 }))
      yield* forever()
      yield* Migrations.migrate(busy.second, { onProgress: forever })
      yield* gives(busy.third.values(), [cents(5)])
    })
  },
  {
    name: "change streams distinguish a rewrite by migrate from a change by a user",
    run: Effect.gen(function* () {
      const { first, second } = maps("law-marked")
      yield* first.setMany(numbered(2))
      const followed = yield* Stream.toPull(second.follow())
      const [snapshot] = yield* followed
      // This write stores the same bytes as `migrate` would.
      yield* second.set("k1000", cents(0))
      yield* Migrations.migrate(second)
      yield* second.set("k1001", cents(1))
      const later = Stream.fromPull(Effect.succeed(followed))
      for (const changes of [second.changes({ from: snapshot.version }), later]) {
        const flags = Stream.map(changes as Stream.Stream<{ key?: string; isMigration?: true }, StoreError>, (each) => [
          each.key,
          each.isMigration
        ])
        yield* gives(Stream.runCollect(Stream.take(flags, 3)), [
          ["k1000", undefined],
          ["k1001", true],
          ["k1001", undefined]
        ])
      }
    }).pipe(Effect.scoped, Effect.orDie)
  },
  {
    name: "migrate names the values that it can't convert, and converts the others",
    run: Effect.gen(function* () {
      const { first, second, third } = maps("law-failures")
      yield* first.setMany(numbered(5))
      const migrations = [Migrations.migration(Euros, ({ price }) => cents(price === 3 ? 0.001 : price))]
      yield* fails(rewritten(DMap.make("law-failures", { key, value: Cents, migrations })), "Undecodable", /"k1003"/)
      yield* fails(third.size, "SchemaMismatch")
      // A migration that has failed stops no process.
      yield* first.set("k1003", { price: 4 })
      yield* gives(rewritten(second), 1)
    })
  },
  {
    name: "migrate keeps expiry times and indexes",
    run: Effect.gen(function* () {
      const indexes = { price: { key: Schema.Int, of: ({ price }: typeof Euros.Type) => [price], unique: true } }
      const { first } = maps("law-migrate-index")
      yield* first.set("long", { price: 1 }, { timeToLive: "1 hour" })
      yield* first.set("forever", { price: 2 })
      const ref = DRef.make("law-migrate-ref", { ...before, initial: { price: 0 }, timeToLive: "1 hour" })
      yield* ref.set({ price: 1 })
      yield* gives(rewritten(DMap.indexed("law-migrate-index", { key, ...during, indexes })), 2)
      yield* gives(rewritten(DRef.make(ref.name, { ...during, initial: cents(0) })), 1)
      const map = DMap.indexed("law-migrate-index", { key, ...after, indexes })
      const both = Effect.all([
        map.by.price.entries({ equals: 100 }),
        DRef.make(ref.name, { ...after, initial: cents(0) }).get
      ])
      yield* gives(both, [[["long", cents(1)]], cents(1)])
      yield* TestClock.adjust("1 hour")
      yield* gives(both, [[], cents(0)])
      yield* gives(map.by.price.entries(), [["forever", cents(2)]])
    })
  },
  {
    name: "migrate rewrites items that wait, are delayed, in delivery or dead, in their order",
    run: Effect.gen(function* () {
      const name = "law-migrate-queue"
      const first = DQueue.make(name, { ...before, maxDeliveries: 1 })
      yield* first.offerAll([1, 2, 3, 4].map((price) => ({ price })))
      yield* first.offer({ price: 5 }, { delay: "1 minute" })
      yield* Effect.flip(first.process(() => Effect.fail("broken")))
      const isTaken = yield* Deferred.make<void>()
      const handler = () => Effect.andThen(Deferred.succeed(isTaken, undefined), Effect.never)
      const running = yield* Effect.forkChild(DQueue.make(name, before).process(handler))
      yield* Deferred.await(isTaken)
      yield* gives(rewritten(DQueue.make(name, during)), 5)
      yield* Fiber.interrupt(running)
      const third = DQueue.make(name, after)
      const [dead] = yield* third.deadLetters()
      assert.deepEqual([dead!.value, dead!.deliveries], [Option.some(cents(1)), 1])
      assert.match(dead!.failure!, /broken/)
      const again = third.process((value, { deliveries }) => Effect.succeed([value, deliveries]))
      yield* gives(again, [cents(2), 1])
      yield* gives(third.pollUpTo(9), [3, 4].map(cents))
      yield* TestClock.adjust("1 minute")
      yield* gives(third.pollUpTo(9), [cents(5)])
    })
  },
  {
    name: "migrate rewrites jobs, messages, lists and priority queues",
    run: Effect.gen(function* () {
      const prices = [{ price: 1 }, { price: 2 }]
      const retry = Schedule.recurs(0)
      const jobs = DJobs.make("law-migrate-jobs", { ...before, retry })
      yield* jobs.add(prices[0]!, { id: "dead" })
      yield* Effect.flip(jobs.process(() => Effect.fail("broken")))
      yield* jobs.add(prices[1]!)
      const topic = DTopic.make("law-migrate-topic", before)
      yield* topic.publishAll(prices)
      yield* Tx.transact((yield* topic.subscribe("mail", { from: "start" })).take)
      yield* DList.make("law-migrate-list", before).appendAll(prices)
      const urgent = DPriorityQueue.make("law-migrate-urgent", before)
      for (const value of prices) yield* urgent.offer(value, { priority: -value.price })
      yield* gives(rewritten(DJobs.make(jobs.name, during)), 2)
      yield* gives(rewritten(DTopic.make(topic.name, during)), 2)
      yield* gives(rewritten(DList.make("law-migrate-list", during)), 2)
      yield* gives(rewritten(DPriorityQueue.make(urgent.name, during)), 2)
      const newJobs = DJobs.make(jobs.name, after)
      yield* gives(newJobs.process(Effect.succeed), cents(2))
      const dead = Option.getOrThrow(yield* newJobs.get("dead"))
      assert.deepEqual([dead.state, dead.value], ["dead", Option.some(cents(1))])
      const newTopic = DTopic.make(topic.name, after)
      assert.deepEqual((yield* Tx.transact((yield* newTopic.subscribe("mail")).take)).value, cents(2))
      assert.deepEqual(Option.getOrThrow(yield* Stream.runHead(newTopic.messages({ from: "start" }))).value, cents(1))
      yield* gives(DList.make("law-migrate-list", after).values(), [1, 2].map(cents))
      yield* gives(DPriorityQueue.make(urgent.name, after).pollUpTo(2), [2, 1].map(cents))
    })
  }
]

const OldName = { value: Schema.Struct({ name: Schema.String, age: Schema.Int }), initial: { name: "No Body", age: 1 } }
const NewName = {
  value: Schema.Struct({ first: Schema.String, last: Schema.String, age: Schema.Int }),
  initial: { first: "", last: "", age: 0 }
}
const splitName = ({ age, name }: typeof OldName.initial) => {
  const [first = "", last = ""] = name.split(" ")
  return { first, last, age }
}

const partLaws: ReadonlyArray<Law> = [
  {
    name: "an old program does not mistake a moved field of a document for an unset one",
    run: Effect.gen(function* () {
      for (const how of ["write", "migrate"]) {
        const name = `law-moved-${how}`
        const old = DDoc.make(name, OldName)
        const next = DDoc.make(name, { ...NewName, migrations: [Migrations.migration(OldName.value, splitName)] })
        yield* old.at("name").set("Ada King")
        yield* gives(next.get, { first: "Ada", last: "King", age: 1 })
        yield* gives(old.at("name").get, "Ada King")
        yield* how === "write" ? next.at("age").update((age) => age) : Migrations.migrate(next)
        yield* gives(DDoc.make(name, NewName).get, { first: "Ada", last: "King", age: 1 })
        yield* fails(old.at("name").get, "Undecodable")
      }
    })
  },
  {
    name: "a document is migrated as a whole, and an old program can then only replace it",
    run: Effect.gen(function* () {
      const old = DDoc.make("law-doc-migrate", OldName)
      const next = DDoc.make(old.name, { ...NewName, migrations: [Migrations.migration(OldName.value, splitName)] })
      yield* old.at("name").set("Ada King")
      yield* gives(next.at("last").get, "King")
      yield* next.at("age").set(36)
      yield* gives(next.get, { first: "Ada", last: "King", age: 36 })
      yield* fails(old.at("age").set(2), "Undecodable")
      yield* old.set({ name: "Bob Ross", age: 3 })
      yield* Migrations.migrate(next)
      yield* gives(DDoc.make(old.name, NewName).get, { first: "Bob", last: "Ross", age: 3 })
    })
  }
]

const storeLaws: ReadonlyArray<Law> = [
  {
    name: "a dropped collection leaves no cell, also after an interruption, and its neighbours stay",
    run: Effect.gen(function* () {
      const name = "law-drop"
      const indexes = { price: { key: Schema.Int, of: ({ price }: typeof Euros.Type) => [price] } }
      const map = DMap.indexed(name, { key, ...before, indexes })
      const neighbours = [`${name}\0x`, `${name}s`].map((each) => maps(each).first)
      for (const each of neighbours) yield* each.set("a", { price: 1 })
      yield* map.setMany(numbered(300))
      yield* gives(Effect.flip(Migrations.drop(map, { onProgress: () => Effect.fail("stop") })), "stop")
      yield* fails(map.size, "SchemaMismatch", /being dropped/)
      assert.equal((yield* Migrations.drop(name)).existed, true)
      yield* gives(Migrations.drop(name), { collection: name, removed: 0, existed: false })
      yield* gives(Catalog.get(name), Option.none())
      for (const each of neighbours) yield* gives(each.size, 1)
      const queue = DQueue.make(name, { value: Schema.String })
      yield* queue.offer("new")
      yield* gives(Effect.all([queue.size, queue.pollUpTo(9)]), [1, ["new"]])
      yield* fails(map.size, "SchemaMismatch", /another kind/)
      yield* Migrations.drop(queue)
      yield* map.set("a", { price: 1 })
      yield* gives(map.by.price.entries(), [["a", { price: 1 }]])
    })
  },
  {
    name: "a process that has a map open does not read what a drop has left of its index",
    run: Effect.gen(function* () {
      const indexes = { price: { key: Schema.Int, of: ({ price }: typeof Euros.Type) => [price] } }
      const map = DMap.indexed("law-drop-index", { key, ...before, indexes })
      yield* map.setMany(numbered(600))
      const { engine } = yield* Store
      const { opened } = engine
      yield* Effect.flip(Migrations.drop(map, { onProgress: () => Effect.fail("stop") }))
      // As in a process that has not called `drop`.
      engine.opened = opened
      yield* fails(map.by.price.entries(), "SchemaMismatch", /being dropped/)
      yield* Migrations.drop(map)
    })
  },
  {
    name: "the check lists every mismatch, and writes nothing",
    run: Effect.gen(function* () {
      for (const name of ["a", "b", "c", "d"]) yield* maps(`law-check-${name}`).first.set("k", { price: 1 })
      yield* maps("law-check-d").second.set("new", cents(1))
      const program = [
        DMap.make("law-check-a", { key, value: Schema.String }),
        DQueue.make("law-check-b", before),
        maps("law-check-c").second,
        maps("law-check-d").first,
        maps("law-check-new").second
      ] as const
      const version = Effect.map(Tx.versioned(program[3].size), ({ version }) => version)
      const start = yield* version
      const found = (yield* ownMismatches(program)).map(({ collection, severity }) => `${collection} ${severity}`)
      assert.deepEqual(found, ["law-check-a error", "law-check-b error", "law-check-d error", "law-check-d warning"])
      yield* fails(Effect.scoped(Layer.build(Migrations.layerCheck(program))), "SchemaMismatch", /check-a[^]*check-b/)
      yield* Effect.scoped(Layer.build(Migrations.layerCheck([program[2], program[4]])))
      yield* gives(version, start)
      const indexed = (factor: number) =>
        DMap.indexed("law-check-c", {
          key,
          ...before,
          indexes: { price: { key: Schema.Int, of: ({ price }) => [factor * price] } }
        })
      const severities = (factor: number) =>
        Effect.map(Migrations.check([indexed(factor)]), (all) => all.map(({ severity }) => severity))
      yield* gives(severities(1), ["warning"])
      yield* indexed(1).by.price.entries()
      yield* gives(Effect.all([severities(1), severities(2)]), [[], ["error"]])
    })
  }
]

export const migrationLaws: ReadonlyArray<Law> = [
  ...choiceLaws,
  ...deletionLaws,
  ...migrateLaws,
  ...partLaws,
  ...storeLaws
]
