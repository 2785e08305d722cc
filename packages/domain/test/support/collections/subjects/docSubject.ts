/**
 * Tests `DDoc`, a document in a store whose parts can be read and changed one by one. Random operations run on it and
 * on a plain object, and must give the same results.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Archive from "../../../../src/admin/archive/Archive.ts"
import * as Migrations from "../../../../src/admin/migrate/Migrations.ts"
import * as DDoc from "../../../../src/data/collections/doc/DDoc.ts"
import { exactText, isExactly } from "../../schemas/exactText.ts"
import { ensure, type Law } from "../concurrentLaws.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

const User = Schema.Struct({
  age: Schema.Int,
  tags: Schema.Array(Schema.String),
  nick: Schema.optionalKey(Schema.String)
})
const settingsSchema = () =>
  Schema.Struct({
    theme: Schema.Struct({ dark: ofKind(Schema.Boolean), size: ofKind(Schema.Number) }),
    users: Schema.Record(Schema.String, User),
    owner: Schema.optional(Schema.Struct({ name: ofKind(Schema.String) }))
  })
type Settings = ReturnType<typeof settingsSchema>["Type"]
type User = typeof User.Type

const initial: Settings = { theme: { dark: false, size: 1 }, users: { ada: { age: 36, tags: [] } } }

type Model = { content: Settings }

/** The document under test has a struct, a record and an optional part. */
export const docSubject: Subject<DDoc.DDoc<Settings>, Model> = {
  name: "DDoc",
  make: () => DDoc.make("doc", { value: settingsSchema(), initial }),
  model: () => ({ content: initial }),
  step: (doc, model, random): Step<Model> => {
    const number = random.below(100)
    const name = random.pick(["ada", "bob", "__proto__", "constructor", ""])
    const user: User = number % 2 === 0 ? { age: number, tags: ["x"] } : { age: number, tags: [], nick: `n${number}` }
    const users = doc.at("users")
    const hasUser = (m: Model): boolean => Object.hasOwn(m.content.users, name)
    const without = ({ [name]: _, ...others }: Settings["users"]): Settings["users"] => others
    const withUser = (m: Model, next: User): void =>
      void (m.content = {
        ...m.content,
        users: Object.fromEntries([...Object.entries(without(m.content.users)), [name, next]])
      })
    const steps: ReadonlyArray<() => Step<Model>> = [
      () => ({ text: "get", effect: doc.get, model: (m) => m.content }),
      () => ({ text: "get users", effect: users.get, model: (m) => m.content.users }),
      () => ({
        text: `get users.${name}`,
        effect: users.at(name).get,
        model: (m) => (hasUser(m) ? m.content.users[name] : undefined)
      }),
      () => ({
        text: `get users.${name}.age`,
        effect: users.at(name).at("age").get,
        model: (m) => (hasUser(m) ? m.content.users[name]!.age : undefined)
      }),
      () => ({
        text: `set theme.dark`,
        effect: doc
          .at("theme")
          .at("dark")
          .set(number % 2 === 0),
        model: (m) => void (m.content = { ...m.content, theme: { ...m.content.theme, dark: number % 2 === 0 } })
      }),
      () => ({ text: `set users.${name}`, effect: users.at(name).set(user), model: (m) => withUser(m, user) }),
      () => ({
        text: `remove users.${name}`,
        effect: users.at(name).set(undefined),
        model: (m) => void (m.content = { ...m.content, users: without(m.content.users) })
      }),
      () => ({
        text: `update users.${name}`,
        effect: users.at(name).update((old) => (old === undefined ? user : { ...old, age: old.age + 1 })),
        model: (m) =>
          withUser(m, hasUser(m) ? { ...m.content.users[name]!, age: m.content.users[name]!.age + 1 } : user)
      }),
      () => ({
        text: `set owner`,
        effect: doc.at("owner").set({ name: `o${number}` }),
        model: (m) => void (m.content = { ...m.content, owner: { name: `o${number}` } })
      }),
      () => ({
        text: `remove owner`,
        effect: doc.at("owner").set(undefined),
        model: (m) => {
          const { owner: _, ...others } = m.content
          m.content = others
        }
      }),
      () => ({
        text: "set all",
        effect: doc.set({ ...initial, users: { bob: user } }),
        model: (m) => void (m.content = { ...initial, users: { bob: user } })
      })
    ]
    if (hasUser(model) && random.chance(0.1)) {
      return {
        text: `set users.${name}.age`,
        effect: users.at(name).at("age").set(number),
        model: (m) => withUser(m, { ...m.content.users[name]!, age: number })
      }
    }
    if (model.content.owner !== undefined && random.chance(0.1)) {
      return {
        text: "set owner.name",
        effect: doc.at("owner").at("name").set(`p${number}`),
        model: (m) => void (m.content = { ...m.content, owner: { name: `p${number}` } })
      }
    }
    return random.pick(steps)()
  },
  readEverything: (doc) => ({ text: "everything", effect: doc.get, model: (m) => m.content })
}

const ensureReads = <A>(doc: DDoc.DDoc<A>, expected: NoInfer<A>) =>
  Effect.map(doc.get, (read) => ensure(isExactly(read, expected), `${exactText(read)}, not ${exactText(expected)}`))

/** Tests of documents that were never changed, or whose schema has changed. */
export const docLaws: ReadonlyArray<Law> = [
  {
    name: "an empty object stays, also if it may be absent, and in an export",
    run: Effect.gen(function* () {
      const Cart = Schema.Struct({ items: Schema.Record(Schema.String, Schema.Int) })
      const doc = DDoc.make("law-doc-empty", {
        value: Schema.Record(Schema.String, Cart),
        initial: { a: { items: {} } }
      })
      const items = doc.at("a").at("items")
      yield* items.at("tea").set(1)
      yield* items.at("milk").set(2)
      yield* items.at("milk").set(undefined)
      yield* ensureReads(doc, { a: { items: { tea: 1 } } })
      const linesOf = Stream.runCollect(Archive.export([doc]))
      ensure(!(yield* linesOf).join().includes('"path":["a"]'), "an object with a leaf is stored as empty")
      yield* items.at("tea").update(() => undefined)
      yield* ensureReads(items, {})
      yield* doc.at("b").set({ items: {} })
      yield* Stream.runDrain(Archive.import([doc], Stream.fromIterable(yield* linesOf), { replace: true }))
      yield* ensureReads(doc, { a: { items: {} }, b: { items: {} } })
      yield* doc.update(({ a: _, ...others }) => others)
      yield* ensureReads(items, undefined)
      yield* ensureReads(doc, { b: { items: {} } })
    })
  },
  {
    name: "an object that may be empty needs a migration to become optional",
    run: Effect.gen(function* () {
      const tags = Schema.Record(Schema.String, Schema.Int)
      const before = Schema.Struct({ tags })
      yield* DDoc.make("law-doc-optional", { value: before, initial: { tags: {} } }).set({ tags: {} })
      const options = { value: Schema.Struct({ tags: Schema.optionalKey(tags) }), initial: {} }
      const { reason } = yield* Effect.flip(DDoc.make("law-doc-optional", options).get)
      ensure(reason._tag === "SchemaMismatch", reason._tag)
      const doc = DDoc.make("law-doc-optional", {
        ...options,
        migrations: [Migrations.migration(before, (old) => old)]
      })
      yield* ensureReads(doc, { tags: {} })
    })
  },
  {
    name: "a new field with a default, or an Option for an optional key, reads as in any other collection",
    run: Effect.gen(function* () {
      const before = Schema.Struct({ name: Schema.String })
      yield* DDoc.make("law-doc-default", { value: before, initial: { name: "" } }).set({ name: "Ada" })
      const value = Schema.Struct({
        ...before.fields,
        size: Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(3))),
        nick: Schema.OptionFromOptionalKey(Schema.String)
      })
      const doc = DDoc.make("law-doc-default", { value, initial: { name: "", size: 0, nick: Option.none() } })
      yield* ensureReads(doc, { name: "Ada", size: 3, nick: Option.none() })
      for (const nick of [Option.some("A"), Option.none()]) {
        yield* doc.at("nick").set(nick)
        yield* ensureReads(doc.at("nick"), nick)
      }
    })
  },
  {
    name: "an object has only its own parts, and a part of an absent object can't be set",
    run: Effect.gen(function* () {
      const doc = DDoc.make("law-doc-own", { value: settingsSchema(), initial })
      const user = doc.at("users").at("constructor")
      const check = Effect.gen(function* () {
        ensure((yield* user.get) === undefined, "it has a part of its prototype")
        const { reason } = yield* Effect.flip(user.at("age").set(1))
        ensure(reason._tag === "InvalidInput", reason._tag)
      })
      yield* check
      yield* doc.at("theme").at("dark").set(true)
      yield* check
    })
  },
  {
    name: "a part that was stored as one value, because it had a check, needs a migration",
    run: Effect.gen(function* () {
      const size = Schema.Struct({ width: Schema.Int })
      const checked = Schema.Struct({ size: size.check(Schema.makeFilter(({ width }) => width > 0)) })
      const start = { size: { width: 1 } }
      yield* DDoc.make("law-doc-check", { value: checked, initial: start }).set({ size: { width: 2 } })
      const options = { value: Schema.Struct({ size }), initial: start }
      const { reason } = yield* Effect.flip(DDoc.make("law-doc-check", options).get)
      ensure(reason._tag === "SchemaMismatch", reason._tag)
      const doc = DDoc.make("law-doc-check", { ...options, migrations: [Migrations.migration(checked, (old) => old)] })
      ensure((yield* doc.at("size").at("width").get) === 2, "it was not migrated")
      yield* doc.at("size").set({ width: 3 })
      ensure((yield* doc.at("size").at("width").get) === 3, "it was not replaced")
    })
  }
]
