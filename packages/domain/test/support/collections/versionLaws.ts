/** Tests for collections that programs with different schemas use at the same time, as during an upgrade. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreError, Undecodable } from "../../../src/backend/StoreError.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { ensure, type Law } from "./concurrentLaws.ts"

/** Its program cannot read an email that is not empty. */
const OldSchema = Schema.Struct({
  name: Schema.String,
  email: Schema.optional(Schema.String.check(Schema.isMaxLength(0)))
})
const NewSchema = Schema.Struct({ name: Schema.String, email: Schema.optional(Schema.String) })

/** The same map, as the program before an upgrade and the one after it define it. */
const makeMaps = (name: string) => ({
  older: DMap.make(name, { key: Schema.String, value: OldSchema }),
  newer: DMap.make(name, { key: Schema.String, value: NewSchema })
})

/** Returns why an operation could not read a value. Throws if it could. */
const expectUndecodable = <R>(operation: Effect.Effect<unknown, StoreError, R>): Effect.Effect<Undecodable, never, R> =>
  Effect.map(Effect.result(operation), (result) => {
    if (result._tag === "Failure" && result.failure.reason._tag === "Undecodable") return result.failure.reason
    throw new Error(`expected Undecodable, got ${String(result)}`)
  })

export const versionLaws: ReadonlyArray<Law> = [
  {
    name: "a newer version of the application that only reads, or whose writes fail, registers no schema",
    run: Effect.gen(function* () {
      const { newer, older } = makeMaps("law-canary")
      // This process is not compatible with the older one. If its schema were registered, the older one could not open
      // the map.
      const other = DMap.make("law-canary", { key: Schema.String, value: Schema.Struct({ title: Schema.String }) })
      yield* Effect.all([other.get("ada"), other.entries(), other.size, newer.entries()])
      yield* Effect.exit(Tx.transact(Effect.andThen(other.set("ada", { title: "x" }), Effect.fail("no"))))
      yield* Effect.exit(other.set("ada", { title: 1 } as never))
      const twice = Effect.andThen(newer.set("ada", { name: "x" }), newer.set("bob", { name: "y" }))
      yield* Effect.exit(Tx.transact(Effect.andThen(twice, Effect.fail("no"))))
      yield* older.set("ada", { name: "Ada" })
      ensure((yield* other.get("ada").pipe(Effect.exit))._tag === "Failure", "a value was read under another schema")
      yield* newer.set("bob", { name: "Bob", email: "bob@example.org" })
      yield* expectUndecodable(older.get("bob"))
    })
  },
  {
    name: "after a rollback, the older version reads and writes everything that it would not corrupt",
    run: Effect.gen(function* () {
      const { newer, older } = makeMaps("law-rollback")
      yield* older.set("ada", { name: "Ada" })
      yield* newer.set("bob", { name: "Bob" })
      yield* newer.set("eve", { name: "Eve", email: "eve@example.org" })
      for (const name of ["ada", "bob"]) {
        ensure(Option.isSome(yield* older.get(name)), `${name} was not read, though nothing of it would be lost`)
      }
      const reason = yield* expectUndecodable(older.get("eve"))
      ensure(
        reason.newerSchema === 2 && reason.key.includes("eve"),
        `it says schema ${reason.newerSchema}, ${reason.key}`
      )
      yield* older.set("cyd", { name: "Cyd" })
      ensure((yield* older.size) === 4 && (yield* older.keys()).length === 4, "keys are missing")
      ensure(Option.isSome(yield* newer.get("cyd")), "the newer program does not read what the older one wrote")
      yield* older.set("eve", { name: "Eve" })
      ensure(Option.isSome(yield* older.get("eve")), "the value that was set is not read")
    })
  },
  {
    name: "a value that a program cannot read blocks neither other entries nor change streams",
    run: Effect.gen(function* () {
      const { newer, older } = makeMaps("law-entries")
      yield* older.set("ada", { name: "Ada" })
      const { version } = Option.getOrThrow(yield* older.getVersioned("ada"))
      yield* newer.set("eve", { name: "Eve", email: "eve@example.org" })
      yield* older.set("zoe", { name: "Zoe" })
      yield* expectUndecodable(older.entries())
      const results = yield* older.results()
      const outcomes = results.map(([key, result]) => `${key} ${result._tag}`).join()
      ensure(outcomes === "ada Success,eve Failure,zoe Success", outcomes)
      const changes = yield* Stream.runCollect(Stream.take(older.changes({ from: version }), 2))
      const changeNames = changes.map((change) => `${change._tag} ${change._tag === "Gap" ? "" : change.key}`).join()
      ensure(changeNames === "Unreadable eve,Added zoe", changeNames)
      ensure((yield* older.removeMany(["eve"])) === 1 && (yield* older.entries()).length === 2, "it cannot be removed")
    })
  },
  {
    name: "change streams report entries whose keys a program cannot read, and continue",
    run: Effect.gen(function* () {
      const value = Schema.Int
      const older = DMap.make("law-keys", { key: Schema.Literals(["a", "z"]), value })
      const newer = DMap.make("law-keys", { key: Schema.Literals(["a", "m", "z"]), value })
      const { version } = yield* Tx.versioned(older.set("a", 1))
      yield* newer.set("m", 2)
      yield* older.set("z", 3)
      const changes = yield* Stream.runCollect(Stream.take(older.changes({ from: version }), 2))
      const changeNames = changes.map((change) => `${change._tag} ${change._tag === "Gap" ? "" : change.key}`).join()
      ensure(changeNames === "Unreadable undefined,Added z", changeNames)
      const [snapshot] = yield* Stream.runCollect(Stream.take(older.follow(), 1))
      if (snapshot?._tag !== "Snapshot") throw new Error("there is no snapshot")
      ensure(snapshot.entries.join() === "a,1,z,3", `it has ${snapshot.entries.join()}`)
      const [unread] = snapshot.unreadable
      ensure(unread?.error.reason._tag === "Undecodable" && unread.key === undefined, "the snapshot hides an entry")
      yield* expectUndecodable(Stream.runDrain(older.stream()))
      yield* expectUndecodable(Tx.transact(Stream.runDrain(older.stream())))
    })
  },
  {
    name: "change streams report fields that only a newer version of the application knows",
    run: Effect.gen(function* () {
      const fields = { a: Schema.Int }
      const initial = { a: 0 }
      // Like the whole object, so that it could be taken for one.
      const newFields = { ...fields, b: Schema.optional(Schema.Struct(fields)) }
      const newDoc = DDoc.make("law-parts", { value: Schema.Struct(newFields), initial })
      const writeDoc = Effect.andThen(newDoc.at("b").set(initial), newDoc.at("a").set(1))
      const { version } = yield* Tx.versioned(newDoc.set(initial))
      yield* writeDoc
      const oldDoc = DDoc.make("law-parts", { value: Schema.Struct(fields), initial })
      const found = yield* Stream.runCollect(Stream.take(oldDoc.changes({ from: version }), 2))
      const names = found.map((change) => `${change._tag} ${change._tag === "Gap" ? "" : String(change.key)}`).join()
      ensure(/^Unreadable b(,a)?,(Added|Updated) a$/.test(names), names)
    })
  },
  {
    name: "a reader of a topic gets all messages before one that it cannot read, and that one after an upgrade",
    run: Effect.gen(function* () {
      const older = DTopic.make("law-topic", { value: OldSchema })
      const newer = DTopic.make("law-topic", { value: NewSchema })
      yield* older.publishAll([{ name: "Ada" }, { name: "Bob" }])
      yield* newer.publish({ name: "Eve", email: "eve@example.org" })
      yield* older.subscribe("mail", { from: "start" })
      const names: Array<string> = []
      const all = older.messages({ from: "start" })
      yield* expectUndecodable(Stream.runForEach(all, ({ value }) => Effect.sync(() => void names.push(value.name))))
      ensure(names.join() === "Ada,Bob", `it got ${names.join()}`)
      const mail = yield* older.subscribe("mail")
      yield* Effect.all([mail.process(() => Effect.void), mail.process(() => Effect.void)])
      yield* expectUndecodable(mail.process(() => Effect.void))
      const after = yield* (yield* newer.subscribe("mail")).process(({ value }) => Effect.succeed(value.email))
      ensure(after === "eve@example.org", `after the upgrade it got ${String(after)}`)
    })
  },
  {
    name: "simultaneous first writes of many programs register one schema each, and can all be read",
    run: Effect.gen(function* () {
      const all = Array.from({ length: 12 }, (_, i) =>
        i % 2 === 0 ? makeMaps("law-first").older : makeMaps("law-first").newer
      )
      yield* Effect.forEach(all, (map, i) => map.set(`k${i}`, { name: "x" }), { concurrency: "unbounded" })
      for (const map of all) ensure((yield* map.entries()).length === all.length, "values are missing")
      const sets = Array.from({ length: 8 }, () => DSet.make("law-first-set", { value: Schema.Int }))
      yield* Effect.forEach(sets, (set, i) => set.add(i), { concurrency: "unbounded" })
      ensure((yield* sets[0]!.size) === sets.length, "elements are missing")
    })
  }
]
