/** Tests for an older version that meets values with an optional field that it does not know. */
import assert from "node:assert/strict"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, Migrations, Tx } from "../../../src/index.ts"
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
const wouldLose = /would lose/

class Old extends Schema.Class<Old>("User")(fields) {}
class New extends Schema.Class<New>("User")(moreFields) {}

export const newFieldLaws: ReadonlyArray<Law> = [
  {
    name: "an older version reads a value with a new field, and an update keeps the field or fails",
    run: Effect.gen(function* () {
      const [old, next] = [DMap.make("law-field", { key, ...older }), DMap.make("law-field", { key, ...newer })]
      yield* next.setMany([
        ["a", ada],
        ["plain", seen]
      ])
      yield* gives(old.values(), [seen, seen])
      const { version } = Option.getOrThrow(yield* old.getVersioned("a"))
      const reads = [old.get("a"), old.entries(), old.results()]
      for (const update of [
        old.modify("a", rename),
        old.modifyAt("a", Option.map(rename)),
        old.compareAndSet("a", version, rename()),
        old.getAndSet("a", rename()),
        ...reads.map((read) => Tx.transact(Effect.all([read, old.set("a", rename())])))
      ]) {
        yield* fails(update, "Undecodable", wouldLose)
      }
      yield* old.modify("plain", rename)
      yield* old.modify("a", (user) => user)
      yield* old.set("moved", Option.getOrThrow(yield* old.remove("a")))
      yield* gives(
        Effect.map(Migrations.migrate(old), ({ rewritten }) => rewritten),
        0
      )
      yield* gives(next.entries(), [
        ["moved", ada],
        ["plain", rename()]
      ])
      yield* old.set("moved", rename())
      yield* gives(next.get("moved"), Option.some(rename()))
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
      yield* DMap.make("law-class", { key, value: New }).set("a", new New(ada))
      const classes = DMap.make("law-class", { key, value: Old })
      yield* gives(classes.get("a"), Option.some(new Old(seen)))
      yield* fails(
        classes.modify("a", () => new Old(rename())),
        "Undecodable",
        wouldLose
      )
    })
  },
  {
    name: "refs, leaves of documents and lists do not lose a new field",
    run: Effect.gen(function* () {
      const ref = DRef.make("law-field-ref", { ...older, initial: seen })
      yield* DRef.make(ref.name, { ...newer, initial: seen }).set(ada)
      yield* fails(ref.update(rename), "Undecodable", wouldLose)
      yield* fails(ref.compareAndSet((yield* ref.getVersioned).version, rename()), "Undecodable", wouldLose)
      yield* fails(ref.getAndSet(rename()), "Undecodable", wouldLose)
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
      yield* docOf(older.value).set([rename()])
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
      yield* gives(next.get, { a: { ...ada, ...rename() }, c: { ...ada, ...rename() }, d: rename() })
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
