/**
 * Tests that a release which passes the check works, that it blocks no other release, and that it can be rolled back.
 * The check is `Migrations.check`.
 */
import assert from "node:assert/strict"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, DSet, DTopic, Migrations, type Store } from "../../../src/index.ts"
import type { Law } from "./concurrentLaws.ts"
import { fails, gives } from "./migrationLaws.ts"

type Named = { readonly name: string }
type Fields = Readonly<Record<string, Schema.Codec<any>>>

const key = Schema.String
const text = Schema.optionalKey(Schema.String)
const title = Schema.String
const Task = Schema.Struct({ title })

const tasks = (name: string, more: Fields = {}, migrations: ReadonlyArray<Migrations.Migration<any, any>> = []) =>
  DMap.make(name, { key, value: Schema.Struct({ title, ...more }) as Schema.Codec<any>, migrations })

const messages = (collection: Named, wanted: Migrations.Mismatch["severity"]) =>
  Effect.map(Migrations.check([collection]), (found) =>
    found.flatMap(({ message, severity }) => (severity === wanted ? [message] : [])).join("\n")
  )

const start = (collection: Named) => Effect.scoped(Layer.build(Migrations.layerCheck([collection])))

const rewritten = (collection: Named, ahead = false) =>
  Effect.map(Migrations.migrate(collection, { ahead }), (done) => done.rewritten)

interface Handle {
  readonly collection: Named
  readonly write: (value: any) => Effect.Effect<unknown, StoreError, Store>
}

/** A collection of each kind that stores values in its own way. With `up`, each has a migration from `Task`. */
const everyKind = (name: string, more: Fields, up?: (task: typeof Task.Type) => any): ReadonlyArray<Handle> => {
  const fields: Fields = { title, ...more }
  const [value, initial] = [Schema.Struct(fields) as Schema.Codec<any>, { title: "" }]
  const migrations = up === undefined ? [] : [Migrations.migration(Task, up)]
  const handle = <C extends Named>(collection: C, write: (collection: C) => Handle["write"]) => ({
    collection,
    write: write(collection)
  })
  return [
    handle(DMap.make(`${name}-map`, { key, value, migrations }), (map) => (task) => map.set(task.title, task)),
    handle(
      DMap.indexed(`${name}-indexed`, {
        key,
        value,
        migrations,
        indexes: { title: { key, of: (task) => [task.title] } }
      }),
      (map) => (task) => map.set(task.title, task)
    ),
    handle(DList.make(`${name}-list`, { value, migrations }), (list) => list.append),
    handle(DQueue.make(`${name}-queue`, { value, migrations }), (queue) => queue.offer),
    handle(DTopic.make(`${name}-topic`, { value, migrations }), (topic) => topic.publish),
    handle(DRef.make(`${name}-ref`, { value, migrations, initial }), (ref) => ref.set),
    handle(DDoc.make(`${name}-doc`, { value, migrations, initial }), (doc) => doc.set),
    handle(DJobs.make(`${name}-jobs`, { value, migrations }), (jobs) => jobs.add),
    handle(
      DJobs.make(`${name}-results`, { value: key, result: value, resultMigrations: migrations }),
      (jobs) => (task) => Effect.andThen(jobs.add("job"), Effect.orDie(jobs.process(() => Effect.succeed(task))))
    )
  ]
}

const writeAll = (handles: ReadonlyArray<Handle>, value: unknown) =>
  Effect.forEach(handles, ({ write }) => write(value))

const typoLaws: ReadonlyArray<Law> = [
  {
    name: "after migrate with either release, a misspelt field blocks later releases only if a value has it",
    run: Effect.gen(function* () {
      for (const [i, migrator] of [{}, { note: text }].entries()) {
        for (const isNeeded of [false, true]) {
          const name = `law-typo-${i}-${isNeeded}`
          yield* writeAll(everyKind(name, {}), { title: "first" })
          yield* writeAll(everyKind(name, { nte: text }), { title: "second", ...(isNeeded && { nte: "kept" }) })
          for (const { collection } of everyKind(name, migrator)) yield* Effect.ignore(Migrations.migrate(collection))
          for (const { collection } of everyKind(name, { note: text }))
            assert.match(yield* messages(collection, "error"), isNeeded ? /nte/ : /^$/, collection.name)
          if (!isNeeded) yield* writeAll(everyKind(name, { note: text }), { title: "third" })
          yield* writeAll(everyKind(name, {}), { title: "fourth" })
        }
      }
    })
  },
  {
    name: "a process whose Schema is retired registers it anew, or is refused once a later release is incompatible",
    run: Effect.gen(function* () {
      const name = "law-retired"
      const [running, typo, next] = [tasks(name), tasks(name, { nte: text }), () => tasks(name, { note: text })]
      yield* running.set("a", { title: "a" })
      for (const each of ["b", "c"]) yield* typo.set(each, { title: each })
      yield* gives(rewritten(running), 2)
      yield* typo.set("b", { title: "b", nte: "kept" })
      yield* gives(rewritten(running), 0)
      yield* fails(next().size, "SchemaMismatch", /was a mistake, first roll back to the release before it/)
      yield* running.getAndSet("b", { title: "b" })
      yield* Migrations.migrate(running)
      yield* next().set("c", { title: "c", note: "new" })
      yield* fails(typo.set("d", { title: "d" }), "SchemaMismatch")
      yield* gives(next().values(), [{ title: "a" }, { title: "b" }, { title: "c", note: "new" }])
    })
  },
  {
    name: "migrate gives no value of a mistaken release a Schema on the other side of a migration",
    run: Effect.gen(function* () {
      const line = [Migrations.migration(Task, (task) => ({ ...task }))]
      for (const [i, [ofTypo, ofNext]] of [
        [line, []],
        [[], line]
      ].entries()) {
        const name = `law-typo-line-${i}`
        yield* tasks(name).set("a", { title: "a" })
        yield* tasks(name, { nte: text }, ofTypo).set("b", { title: "b" })
        yield* fails(rewritten(tasks(name, { note: text }, ofNext)), "SchemaMismatch")
        yield* tasks(name).removeMany(["b"])
        yield* Migrations.migrate(tasks(name, { note: text }, ofNext))
      }
    })
  }
]

const Euros = Schema.Struct({ shelf: Schema.String, euros: Schema.Number })
const Cents = Schema.Struct({ shelf: Schema.String, cents: Schema.Int })
const up = ({ euros, shelf }: typeof Euros.Type) => ({ shelf, cents: Math.round(euros * 100) })
const down = ({ cents, shelf }: typeof Cents.Type) => ({ shelf, euros: cents / 100 })
const indexes = { shelf: { fields: ["shelf"], unique: true } } as const

const deployLaws: ReadonlyArray<Law> = [
  {
    name: "a release that has stored no value changes nothing for the running one, even with an earlier Schema",
    run: Effect.gen(function* () {
      const [one, two] = [{ note: text }, { note: text, tag: text }]
      const from = (more: Fields) => [
        Migrations.migration(Schema.Struct({ title, ...more }), (task) => ({ title: task.title }))
      ]
      const canaries: ReadonlyArray<readonly [Fields, Fields]> = [
        [{}, two],
        [one, two],
        [two, {}],
        [two, one]
      ]
      for (const [i, [own, old]] of canaries.entries()) {
        const name = `law-only-reads-${i}`
        for (const [j, more] of [{}, one, two].entries()) yield* tasks(name, more).set(`${j}`, { title: "a" })
        const read = tasks(name, own, from(old)).values()
        yield* own === two ? read : fails(read, "SchemaMismatch", /has had before/)
        yield* gives(Migrations.check([tasks(name, two)]), [])
        yield* tasks(name, two).update("0", (task) => ({ ...task, tag: "b" }))
      }
    })
  },
  {
    name: "after the rollback of a required field, the advice for an optional one works",
    run: Effect.gen(function* () {
      for (const hasWritten of [false, true]) {
        const name = `law-then-optional-${hasWritten}`
        const canary = tasks(name, { note: title }, [Migrations.migration(Task, (task) => ({ ...task, note: "" }))])
        yield* tasks(name).set("a", { title: "a" })
        yield* hasWritten ? canary.set("b", { title: "b", note: "" }) : canary.get("a")
        assert.match(yield* messages(tasks(name, { note: text }), "error"), /rolled back, run Migrations.migrate/)
        yield* Effect.all([tasks(name).removeMany(["b"]), Migrations.migrate(tasks(name))])
        yield* gives(tasks(name, hasWritten ? { remark: text } : { note: text }).values(), [{ title: "a" }])
      }
    })
  },
  {
    name: "a pause or a subscription registers no further Schema",
    run: Effect.gen(function* () {
      const [name, value] = ["law-no-value", Schema.Struct({ title, nte: text })]
      yield* writeAll(everyKind(name, {}), { title: "a" })
      yield* DJobs.make(`${name}-jobs`, { value }).pause
      yield* DTopic.make(`${name}-topic`, { value }).subscribe("mail")
      yield* writeAll(everyKind(name, { note: text }), { title: "b" })
    })
  },
  {
    name: "building an index ahead rewrites no value, fences nobody off, and registers no Schema",
    run: Effect.gen(function* () {
      const running = tasks("law-ahead")
      const value = Schema.Struct({ title, nte: text })
      const next = { key, value, indexes: { nte: { fields: ["nte"] } } } as const
      yield* running.set("a", { title: "a" })
      yield* gives(rewritten(DMap.indexed(running.name, next)), 0)
      const migrations = [Migrations.migration(Task, (task) => ({ ...task, nte: "none" }))]
      yield* gives(rewritten(DMap.indexed(running.name, { ...next, migrations }), true), 0)
      yield* running.set("b", { title: "b" })
      yield* gives(tasks(running.name, { note: text }).size, 2)
    })
  },
  {
    name: "the migration of a map with an index can be undone and redone, also while the new release serves",
    run: Effect.gen(function* () {
      const name = "law-way-back"
      const back = { key, value: Euros, migrations: [Migrations.migrationBack(Cents, down, { up })] }
      const step1 = () => DMap.indexed(name, { ...back, indexes })
      const step2 = () =>
        DMap.indexed(name, { key, value: Cents, indexes, migrations: [Migrations.migration(Euros, up)] })
      yield* step1().set("tea", { shelf: "b", euros: 2.5 })
      for (const how of ["with the index", "without the index", "ahead"]) {
        const serving = step2()
        yield* Migrations.migrate(serving)
        yield* fails(start(step1()), "SchemaMismatch", /To go back/)
        if (how === "ahead") yield* Effect.andThen(rewritten(step1(), true), start(step1()))
        yield* serving.set("cake", { shelf: "a", cents: 399 })
        yield* Migrations.migrate(how === "without the index" ? DMap.make(name, back) : step1())
        const first = DMap.indexed(name, { key, value: Euros, indexes })
        yield* first.set("wine", { shelf: "c", euros: 9 })
        assert.deepEqual(
          (yield* first.by.shelf.entries()).map(([, { euros }]) => euros),
          [3.99, 2.5, 9]
        )
      }
    })
  }
]

const checkLaws: ReadonlyArray<Law> = [
  {
    name: "the check runs the migrations of every kind on the stored values, and records none of them",
    run: Effect.gen(function* () {
      const name = "law-check-values"
      yield* writeAll(everyKind(name, {}), { title: "no URL" })
      for (const { collection } of everyKind(name, { host: text }, (task) => ({
        ...task,
        host: new URL(task.title).host
      }))) {
        assert.match(yield* messages(collection, "error"), /the migration threw/, collection.name)
        yield* fails(start(collection), "SchemaMismatch", /the migration threw/)
      }
      for (const { collection } of everyKind(name, { host: text }, (task) => ({ ...task, host: "" })))
        yield* gives(messages(collection, "error"), "")
      // A recorded migration would refuse this release.
      yield* writeAll(everyKind(name, { host: text }), { title: "a" })
    })
  },
  {
    name: "the check reports a value or key of a newer release until it is gone, and the old release still starts",
    run: Effect.gen(function* () {
      const [few, more] = [Schema.Literals(["a", "b"]), Schema.Literals(["a", "b", "c"])]
      const [map, set] = [DMap.make("law-newer-map", { key, value: few }), DSet.make("law-newer-set", { value: few })]
      yield* Effect.all([map.set("old", "a"), set.add("a")])
      yield* DMap.make(map.name, { key, value: more }).set("new", "c", { timeToLive: "1 hour" })
      yield* DSet.make(set.name, { value: more }).add("c")
      assert.match(yield* messages(map, "error"), /"new"/)
      assert.match(yield* messages(set, "error"), /"c"/)
      yield* Effect.all([start(map), start(set)])
      yield* gives(map.get("old"), Option.some("a"))
      yield* Effect.all([TestClock.adjust("1 hour"), Migrations.removeUnreadable(set)])
      for (const each of [map, set]) yield* gives(messages(each, "error"), "")
    })
  },
  {
    name: "a duplicate fails each start of the release that adds the index, but no restart of one that has served",
    run: Effect.gen(function* () {
      const old = DMap.make("law-restart", { key, value: Euros })
      const next = () => DMap.indexed(old.name, { key, value: Euros, indexes })
      const shelve = (name: string, shelf: string) => old.set(name, { shelf, euros: 1 })
      yield* Effect.all([shelve("tea", "a"), shelve("cake", "a"), next().size])
      yield* fails(start(next()), "SchemaMismatch", /"tea"/)
      yield* Effect.all([shelve("cake", "b"), start(next()), shelve("cake", "a"), start(next())])
      assert.match(yield* messages(next(), "error"), /"tea"/)
    })
  },
  {
    name: "the check says what the running release will no longer be able to do",
    run: Effect.gen(function* () {
      const state = Schema.optionalKey(Schema.Literals(["open", "done"]))
      const planned = Migrations.migration(Schema.Struct({ title, state }), (task) => ({ ...task, plan: "free" }))
      const changes = [
        { more: { note: text }, written: { note: "a" }, said: /keep a new field when it edits/, canRead: true },
        { more: { state: text }, written: { state: "late" }, said: /if it reads a value/, canRead: false },
        { more: { plan: title }, migrations: [planned], written: { plan: "paid" }, said: /each value/, canRead: false }
      ]
      for (const [i, { canRead, migrations, more, said, written }] of changes.entries()) {
        const running = tasks(`law-running-${i}`, { state })
        const next = tasks(running.name, { state, ...more }, migrations)
        yield* running.set("a", { title: "a" })
        assert.match(yield* messages(next, "warning"), said)
        yield* next.set("a", { title: "a", ...written })
        yield* gives(Effect.isSuccess(running.get("a")), canRead)
        const update = running.modify("a", (task) => ({ ...task, title: "b" }))
        yield* canRead ? update : fails(update, "Undecodable")
        yield* gives(next.values(), [{ title: canRead ? "b" : "a", ...written }])
        yield* gives(Migrations.check([next]), [])
      }
    })
  }
]

export const releaseLaws: ReadonlyArray<Law> = [...typoLaws, ...deployLaws, ...checkLaws]
