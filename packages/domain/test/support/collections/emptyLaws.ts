/** Tests for `migrate` of an empty collection, which needs no migration. */
import assert from "node:assert/strict"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, DSet, DTopic } from "../../../src/index.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import type { Law } from "./concurrentLaws.ts"
import { fails, gives } from "./migrationLaws.ts"

const key = Schema.String
const Euros = Schema.Struct({ price: Schema.Int })
const before = { value: Euros }
const Mail = Schema.Struct({ to: Schema.String })
const mail = { to: "ada" }

export const emptyLaws: ReadonlyArray<Law> = [
  {
    name: "migrate gives an empty job queue any Schema, also an earlier one, and opening it never does",
    run: Effect.gen(function* () {
      const name = "law-empty-jobs"
      const [first, second] = [DJobs.make(name, before), DJobs.make(name, { value: Mail })]
      yield* first.add({ price: 1 }, { id: "once", uniqueFor: "1 day" })
      yield* fails(Migrations.migrate(second), "SchemaMismatch", /If it is empty.*weft drop law-empty-jobs --yes/)
      yield* first.process(() => Effect.void)
      yield* first.pause
      yield* fails(second.add(mail), "SchemaMismatch", /If it is empty, Migrations.migrate/)
      yield* Migrations.migrate(second)
      yield* fails(first.add({ price: 2 }), "SchemaMismatch")
      yield* fails(DJobs.make(name, before).add({ price: 2 }), "SchemaMismatch")
      assert.equal((yield* second.controls).isPaused, true)
      yield* second.resume
      yield* second.add({ to: "a duplicate" }, { id: "once" })
      yield* second.add(mail)
      yield* gives(second.process(Effect.succeed), mail)
      yield* Migrations.migrate(first)
      yield* fails(second.add(mail), "SchemaMismatch")
      yield* first.add({ price: 3 })
      yield* gives(first.process(Effect.succeed), { price: 3 })
    })
  },
  {
    name: "migrate gives an empty map or set other keys and indexes, and lifts the fence of an earlier migration",
    run: Effect.gen(function* () {
      const first = DMap.make("law-empty-map", { key, ...before })
      const second = DMap.make("law-empty-map", {
        key,
        value: Mail,
        migrations: [Migrations.migration(Euros, () => mail)]
      })
      yield* first.set("a", { price: 1 })
      yield* Migrations.migrate(second)
      yield* second.clear
      yield* Migrations.migrate(first)
      yield* first.set("a", { price: 2 })
      const indexes = { to: { key, of: ({ to }: typeof Mail.Type) => [to] } }
      const mails = DMap.indexed("law-empty-map", { key: Schema.Int, value: Mail, indexes })
      yield* fails(Migrations.migrate(mails), "SchemaMismatch", /No migration can change keys.*If it is empty/)
      yield* first.clear
      yield* Migrations.migrate(mails)
      yield* mails.set(1, mail)
      yield* gives(
        Effect.map(mails.by.to.entries(), ({ length }) => length),
        1
      )
      yield* mails.clear
      const renamed = { to: { key: Schema.Int, of: ({ price }: typeof Euros.Type) => [price] } }
      const prices = DMap.indexed("law-empty-map", { key, ...before, indexes: renamed })
      yield* Migrations.migrate(prices)
      yield* prices.set("a", { price: 3 })
      yield* gives(
        Effect.map(prices.by.to.entries(), ({ length }) => length),
        1
      )

      const [names, ids] = [
        DSet.make("law-empty-set", { value: key }),
        DSet.make("law-empty-set", { value: Schema.Int })
      ]
      yield* names.add("ada")
      yield* fails(Migrations.migrate(ids), "SchemaMismatch")
      yield* names.remove("ada")
      yield* Migrations.migrate(ids)
      yield* ids.add(1)
      yield* gives(ids.size, 1)
    })
  },
  {
    name: "migrate never treats a collection that has a value as empty",
    run: Effect.gen(function* () {
      const Both = Schema.Struct({ price: Schema.Int, to: Schema.String })
      const options = { value: Both, initial: { price: 0, to: "" } }
      const old = { ...before, initial: { price: 0 } }
      const one = { price: 1 }
      const kinds: ReadonlyArray<readonly [Effect.Effect<unknown, StoreError, Store>, { readonly name: string }]> = [
        [DList.make("law-full-list", before).append(one), DList.make("law-full-list", { value: Both })],
        [DQueue.make("law-full-queue", before).offer(one), DQueue.make("law-full-queue", { value: Both })],
        [DTopic.make("law-full-topic", before).publish(one), DTopic.make("law-full-topic", { value: Both })],
        [DRef.make("law-full-ref", old).set(one), DRef.make("law-full-ref", options)],
        [DDoc.make("law-full-doc", old).set(one), DDoc.make("law-full-doc", options)],
        [DJobs.make("law-full-cron", before).repeat("a", "1 day", one), DJobs.make("law-full-cron", { value: Both })],
        [DJobs.make("law-full-large", { value: key }).add("x".repeat(5_000)), DJobs.make("law-full-large", before)]
      ]
      for (const [write, next] of kinds) yield* Effect.andThen(write, fails(Migrations.migrate(next), "SchemaMismatch"))
    })
  }
]
