/**
 * Tests for an older version that meets values with a field that it does not know. Such a field stays with its key: a
 * write keeps it or fails, and `remove` and `getAndSet` discard it. Only the very object that was read takes it along.
 */
import assert from "node:assert/strict"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, Migrations, Tx, View } from "../../../src/index.ts"
import type { Law } from "./concurrentLaws.ts"
import { fails, gives } from "./migrationLaws.ts"

const key = Schema.String
const fields = { name: Schema.String }
const moreFields = { ...fields, phone: Schema.optional(Schema.String) }
const older = { value: Schema.Struct(fields) }
const newer = { value: Schema.Struct(moreFields) }
const seen = { name: "Ada" }
const ada = { name: "Ada", phone: "1" }
const rename = () => ({ name: "Eve" })
const renamed = { ...ada, ...rename() }
const wouldLose = /would lose/

class Old extends Schema.Class<Old>("User")(fields) {}
class New extends Schema.Class<New>("User")(moreFields) {}

const keyLaws: ReadonlyArray<Law> = [
  {
    name: "an older version reads a value with a new field, and each write to its key keeps the field",
    run: Effect.gen(function* () {
      const [old, next] = [DMap.make("law-field", { key, ...older }), DMap.make("law-field", { key, ...newer })]
      yield* next.setMany(Object.entries({ a: ada, plain: seen }))
      yield* gives(old.values(), [seen, seen])
      const view = yield* View.make(old.get("a"))
      const version = Effect.map(old.getVersioned("a"), (found) => Option.getOrThrow(found).version)
      for (const write of [
        old.set("a", rename()),
        old.setMany([["a", rename()]]),
        old.modify("a", rename),
        old.modifyAt("a", Option.map(rename)),
        Effect.flatMap(version, (expected) => old.compareAndSet("a", expected, rename())),
        ...[old.get("a"), view.get].map((read) => Tx.transact(Effect.all([read, old.set("a", rename())])))
      ]) {
        yield* next.set("a", ada)
        yield* write
        yield* gives(next.values(), [renamed, seen])
      }
      yield* old.modify("plain", rename)
      yield* gives(
        Effect.map(Migrations.migrate(old), ({ rewritten }) => rewritten),
        0
      )
      yield* gives(next.values(), [renamed, rename()])
    }).pipe(Effect.scoped)
  },
  {
    name: "after a rollback, the older version updates entries that have a new field with a default",
    run: Effect.gen(function* () {
      const balance = Schema.Int
      const plan = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))
      const old = DMap.make("law-field-default", { key, value: Schema.Struct({ balance }) })
      const next = DMap.make(old.name, { key, value: Schema.Struct({ balance, plan }) })
      const deposit = <A extends { readonly balance: number }>(account: A) => ({
        ...account,
        balance: account.balance + 1
      })
      const ids = ["paid", "touched", "untouched"]
      for (const id of ids) yield* old.set(id, { balance: 0 })
      yield* next.update("touched", deposit)
      yield* next.update("paid", (account) => ({ ...account, plan: "paid" }))
      yield* Migrations.migrate(old)
      for (const id of ids) {
        yield* old.update(id, deposit)
        yield* Tx.transact(Effect.flatMap(old.get(id), (found) => old.set(id, deposit(Option.getOrThrow(found)))))
      }
      yield* gives(next.values(), [
        { balance: 2, plan: "paid" },
        { balance: 3, plan: "free" },
        { balance: 2, plan: "free" }
      ])
    })
  },
  {
    name: "a removal, an expiry and getAndSet discard a new field",
    run: Effect.gen(function* () {
      const old = DMap.make("law-field-discard", { key, ...older })
      const next = DMap.make(old.name, { key, ...newer })
      const removals = [old.remove("a"), old.removeMany(["a"]), old.takeFirst(), old.clear]
      for (const write of [
        old.getAndSet("a", rename()),
        ...removals.map((removal) => Tx.transact(Effect.all([old.get("a"), removal, old.set("a", rename())]))),
        Effect.andThen(TestClock.adjust("1 second"), old.set("a", rename()))
      ]) {
        yield* next.set("a", ada, { timeToLive: "1 second" })
        yield* write
        yield* gives(next.values(), [rename()])
      }
    })
  },
  {
    name: "new fields are skipped at any depth, also next to a field that has become wider",
    run: Effect.gen(function* () {
      const nested = <S extends Schema.Codec<unknown, unknown>, K extends Schema.Codec<string>>(user: S, kind: K) =>
        Schema.Struct({
          list: Schema.Array(user),
          byName: Schema.Record(Schema.String, user),
          maybe: Schema.NullOr(user),
          kind: Schema.optional(kind)
        })
      const around = <A, K>(user: A, kind: K) => ({ list: [user, user], byName: { user }, maybe: user, kind })
      const old = DMap.make("law-depth", { key, value: nested(older.value, Schema.Literals(["a", "b"])) })
      const next = DMap.make("law-depth", { key, value: nested(newer.value, Schema.Literals(["a", "b", "c"])) })
      yield* next.setMany([
        ["known", around(ada, "a" as const)],
        ["unknown", around(ada, "c" as const)]
      ])
      yield* gives(old.get("known"), Option.some(around(seen, "a")))
      yield* fails(old.get("unknown"), "Undecodable")
      const [classes, newClasses] = [
        DMap.make("law-class", { key, value: Old }),
        DMap.make("law-class", { key, value: New })
      ]
      yield* newClasses.set("a", new New(ada))
      yield* gives(classes.get("a"), Option.some(new Old(seen)))
      yield* classes.modify("a", () => new Old(rename()))
      yield* gives(newClasses.values(), [new New(renamed)])
    })
  },
  {
    name: "refs, leaves of documents and lists do not lose a new field",
    run: Effect.gen(function* () {
      const ref = DRef.make("law-field-ref", { ...older, initial: seen })
      const newRef = DRef.make(ref.name, { ...newer, initial: seen })
      for (const [write, expected] of [
        [ref.set(rename()), renamed],
        [ref.update(rename), renamed],
        [Effect.flatMap(ref.getVersioned, ({ version }) => ref.compareAndSet(version, rename())), renamed],
        [ref.getAndSet(rename()), rename()],
        [Tx.transact(Effect.all([ref.get, ref.reset, ref.set(rename())])), rename()]
      ] as const) {
        yield* newRef.set(ada)
        yield* write
        yield* gives(newRef.get, expected)
      }
      // An array is one leaf of a document.
      const initial = { users: [seen] }
      const docOf = (user: Schema.Codec<typeof seen>) =>
        DDoc.make("law-field-leaf", { value: Schema.Struct({ users: Schema.Array(user) }), initial }).at("users")
      yield* docOf(newer.value).set([ada])
      yield* fails(
        docOf(older.value).update((users) => users.map(rename)),
        "Undecodable",
        wouldLose
      )
      yield* fails(docOf(older.value).set([rename()]), "Undecodable", wouldLose)
      yield* docOf(older.value).set([rename(), seen])
      yield* gives(docOf(newer.value).get, [rename(), ada])
      const [list, newList] = [DList.make("law-field-list", older), DList.make("law-field-list", newer)]
      yield* newList.appendAll([ada, ada, ada])
      yield* fails(Tx.transact(Effect.andThen(list.get(0), list.set(0, rename()))), "Undecodable", wouldLose)
      yield* list.insert(1, rename())
      yield* fails(list.set(3, rename()), "Undecodable", wouldLose)
      yield* gives(newList.values(), [ada, rename(), ada, ada])
    })
  },
  {
    name: "a document keeps the parts of a newer version of the application, until the object around them is removed",
    run: Effect.gen(function* () {
      const old = DDoc.make("law-field-doc", { value: Schema.Record(key, older.value), initial: {} })
      const next = DDoc.make(old.name, { value: Schema.Record(key, newer.value), initial: {} })
      yield* next.set({ a: ada, b: ada, c: ada, d: ada })
      yield* old.update(({ b: _, ...rest }) => ({ ...rest, a: rename() }))
      yield* Tx.transact(Effect.andThen(old.get, old.at("c").set(rename())))
      yield* old.at("d").set(rename())
      yield* gives(next.get, { a: renamed, c: renamed, d: renamed })
      const moveEntry = old.update(({ a, ...rest }) => ({ ...rest, b: a! }))
      yield* fails(moveEntry, "Undecodable", wouldLose)
      yield* old.update(({ a: _, ...rest }) => ({ ...rest, b: seen }))
      yield* Tx.transact(Effect.andThen(old.at("c").set(undefined), old.at("c").set(seen)))
      yield* gives(next.get, { b: seen, c: seen, d: renamed })
    })
  }
]

const moveLaws: ReadonlyArray<Law> = [
  {
    name: "the very object that was read takes its new field to another key, and a copy gets the field of that key",
    run: Effect.gen(function* () {
      const old = DMap.make("law-field-move", { key, ...older })
      const next = DMap.make(old.name, { key, ...newer })
      const other = { ...ada, phone: "2" }
      yield* next.setMany(Object.entries({ a: ada, b: other, c: other, d: other, plain: seen }))
      const [a, , , , plain] = yield* old.values()
      yield* old.setMany(Object.entries({ b: a!, c: { ...a! }, d: plain!, e: { ...a! } }))
      yield* old.set("f", Option.getOrThrow(yield* old.remove("a")))
      yield* gives(next.entries(), Object.entries({ b: ada, c: other, d: seen, e: seen, f: ada, plain: seen }))
    })
  },
  {
    name: "an older version forwards an item with its new field to another queue, and the items behind it",
    run: Effect.gen(function* () {
      const [paid, packed] = [DQueue.make("law-field-paid", older), DQueue.make("law-field-packed", older)]
      const newPacked = DQueue.make(packed.name, newer)
      yield* newPacked.offer(seen)
      yield* newPacked.take
      for (const forward of [
        Tx.transact(Effect.flatMap(paid.take, (order) => packed.offer(order))),
        paid.process((order, { done }) => Tx.transact(Effect.andThen(packed.offer(order), done)))
      ]) {
        yield* DQueue.make(paid.name, newer).offerAll([ada, rename()])
        yield* Effect.andThen(forward, forward)
        yield* gives(newPacked.takeBetween(1, 3), [ada, rename()])
      }
    })
  },
  {
    name: "a transaction may remove a value with a new field and store another, which does not get the field",
    run: Effect.gen(function* () {
      const [map, newMap] = [DMap.make("law-other", { key, ...older }), DMap.make("law-other", { key, ...newer })]
      const [list, newList] = [DList.make("law-other-list", older), DList.make("law-other-list", newer)]
      const [queue, newQueue] = [DQueue.make("law-other-queue", older), DQueue.make("law-other-queue", newer)]
      const [jobs, newJobs] = [DJobs.make("law-other-jobs", older), DJobs.make("law-other-jobs", newer)]
      yield* Effect.all([newMap.set("a", ada), newList.append(ada), newQueue.offer(ada), newJobs.add(ada, { id: "a" })])
      yield* Tx.transact(Effect.all([map.remove("a"), map.set("b", seen)]))
      yield* Tx.transact(Effect.all([list.append(seen), list.removeFirst]))
      yield* Tx.transact(Effect.all([queue.take, queue.offer(seen)]))
      yield* Tx.transact(Effect.all([jobs.get("a"), jobs.remove("a"), jobs.add(seen)]))
      for (const each of [newMap, newList, newQueue]) yield* gives(each.values(), [seen])
      yield* gives(newJobs.process(Effect.succeed), seen)
    })
  },
  {
    name: "a schedule keeps a new field when an older version changes its times",
    run: Effect.gen(function* () {
      const [jobs, newJobs] = [DJobs.make("law-field-schedule", older), DJobs.make("law-field-schedule", newer)]
      yield* newJobs.repeat("schedule", "1 hour", ada)
      const [old] = yield* jobs.schedules()
      yield* jobs.repeat("schedule", "2 hours", Option.getOrThrow(old!.value))
      assert.deepEqual((yield* newJobs.schedules())[0]!.value, Option.some(ada))
    })
  },
  {
    name: "items and jobs keep a new field when an older version fails, retries or offers them again",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-field-queue", { ...older, maxDeliveries: 1 })
      const next = DQueue.make(queue.name, newer)
      yield* next.offer(ada)
      yield* gives(Effect.flip(queue.process(Effect.fail)), seen)
      yield* queue.retryDeadLetters()
      yield* Effect.flatMap(queue.take, (item) => queue.offer(item))
      yield* gives(next.take, ada)
      const jobs = DJobs.make("law-field-jobs", { ...older, retry: Schedule.recurs(0) })
      const newJobs = DJobs.make(jobs.name, newer)
      yield* newJobs.add(ada, { id: "a" })
      yield* gives(Effect.flip(jobs.process(Effect.fail)), seen)
      assert.ok(yield* jobs.retry("a"))
      yield* gives(newJobs.process(Effect.succeed), ada)
    })
  }
]

export const newFieldLaws: ReadonlyArray<Law> = [...keyLaws, ...moveLaws]
