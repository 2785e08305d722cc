/**
 * If the store has not recorded a decoding default, an index must notice when it changes, because that changes the keys
 * of entries that lack the field. Reads of the index then fail until its `version` is raised. A "pass" compares the whole map with its
 * index. Each `run` is a new process, and time is simulated.
 */
import { Effect, Logger, Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DMap, Migrations, type Store } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import { forgetDefaults } from "../../support/collections/forgetDefaults.ts"
import { fails, gives } from "../../support/collections/migrationLaws.ts"
import * as FarStore from "../../support/FarStore.ts"

type Any = Schema.Codec<any, any>
type InProcess = <A, E>(work: Effect.Effect<A, E, Store>) => Effect.Effect<A, unknown>

const [key, text] = [Schema.Int, Schema.String]
/**
 * The entry `oldKey` is outside the sample that each process compares with the index. An old release replaces it with
 * `getAndSet`, because `set` would keep the field.
 */
const [size, oldKey] = [800, 700]

const test = (name: string, steps: (run: InProcess) => Generator<Effect.Effect<any, unknown>, void>) =>
  it(name, () => {
    const far = FarStore.remote(MemoryBackend.make())
    const run: InProcess = (work) =>
      Effect.scoped(
        Effect.flatMap(FarStore.openProcess(far), (each) => each.run(Effect.andThen(forgetDefaults("users"), work)))
      )
    return new Sim({ seed: 1 }).run(Effect.gen(() => steps(run)).pipe(Effect.provide(Logger.layer([])), Effect.orDie))
  })

const Named = Schema.Struct({ name: text })
const orElse = (plan: string) => Schema.withDecodingDefaultKey<Any>(Effect.succeed(plan))
const withDefaultPlan = (plan: string) => Schema.Struct({ name: text, plan: orElse(plan)(text) })
const [ada, bob] = [{ name: "Ada" }, { name: "Bob", plan: "paid" }]

let keyFunctionCalls = 0
const plain = (value: Any) => DMap.make("users", { key, value })

const indexed = (
  value: Any,
  { keyOf = (user: any): string => user.plan, version = 1 } = {},
  ...migrations: Array<Migrations.Migration<any, any>>
) => {
  const of = (user: unknown) => {
    keyFunctionCalls++
    return [keyOf(user)]
  }
  return DMap.indexed("users", { key, value, migrations, indexes: { main: { key: text, of, version } } })
}

type Users = ReturnType<typeof indexed>

const byName = { keyOf: (user: any) => user.name }
const count = (users: Users, equals: string) => users.by.main.count({ equals })
const refuses = <A>(work: Effect.Effect<A, any, Store>) => fails(work, "SchemaMismatch", /default .*`version: 2`/)
const fill = (value: Any, user: unknown = bob) =>
  plain(value).setMany(Array.from({ length: size }, (_, id) => [id, user]))
const withOldEntry = Effect.suspend(() =>
  Effect.andThen(fill(withDefaultPlan("free")), plain(Named).getAndSet(oldKey, ada))
)

/** Runs a request, and says when the process makes a pass: before the response ("first"), "later", or "never". */
const passOf = Effect.fnUntraced(function* (request: Effect.Effect<unknown, unknown, Store>) {
  keyFunctionCalls = 0
  yield* request
  if (keyFunctionCalls >= size) return "first"
  yield* Effect.sleep("5 seconds")
  return keyFunctionCalls >= size ? "later" : "never"
})

const tree = (user: Any): Any => {
  const Tree: Any = Schema.Struct({ user, children: Schema.Array(Schema.suspend(() => Tree)) })
  return Tree
}

const same = (value: unknown) => value
const nestings: Record<string, readonly [(user: Any) => Any, (user: unknown) => unknown, (value: any) => any]> = {
  "a struct": [(user) => user, same, same],
  suspend: [(user) => Schema.suspend(() => user), same, same],
  "a recursive Schema": [tree, (user) => ({ user, children: [] }), ({ user }) => user],
  "a union in an array": [(user) => Schema.Array(Schema.NullOr(user)), (user) => [user], ([user]) => user],
  "JSON text": [(user) => Schema.fromJsonString(user), same, same]
}

for (const [name, [nest, wrap, unwrap]] of Object.entries(nestings)) {
  test(`an index refuses a changed default in ${name} until its version is raised`, function* (run) {
    const users = (plan: string, version = 1) =>
      indexed(nest(withDefaultPlan(plan)), { keyOf: (each) => unwrap(each).plan, version })
    yield* run(fill(nest(withDefaultPlan("free")), wrap(bob)))
    yield* run(plain(nest(Named)).getAndSet(oldKey, wrap(ada)))
    yield* run(gives(count(users("free"), "free"), 1))
    yield* run(refuses(count(users("basic"), "basic")))
    yield* run(gives(count(users("basic", 2), "basic"), 1))
    yield* run(gives(passOf(gives(count(users("free"), "free"), 1)), "never"))
  })
}

const omitted = (plan: string) => Schema.withDecodingDefaultKey<Any>(Effect.succeed(plan), { encodingStrategy: "omit" })

test("an index refuses a changed default that its Schema omits when encoding, even a Redacted one", function* (run) {
  const value = (plan: string) => Schema.Struct({ name: text, plan: omitted(plan)(Schema.RedactedFromValue(text)) })
  const keyOf = (user: any) => (user.name === "Ada" ? Redacted.value<string>(user.plan) : "")
  const plan = Redacted.make("")
  yield* run(fill(value("free"), { ...bob, plan }))
  yield* run(plain(value("free")).set(oldKey, { ...ada, plan }))
  yield* run(gives(count(indexed(value("free"), { keyOf }), "free"), 1))
  yield* run(refuses(count(indexed(value("basic"), { keyOf }), "basic")))
})

for (const [how, plan, user] of [
  ["omitted its field", omitted("free")(text), { ...ada, plan: "free" }],
  ["had an optional field", orElse("free")(Schema.optionalKey(text)), ada]
] as const)
  test(`an index refuses a changed default if an earlier release ${how}`, function* (run) {
    yield* run(plain(Schema.Struct({ name: text, plan })).set(oldKey, user))
    yield* run(plain(withDefaultPlan("free")).setMany(Array.from({ length: size }, (_, id) => [2 * id + 1, bob])))
    yield* run(gives(count(indexed(withDefaultPlan("free")), "free"), 1))
    yield* run(refuses(count(indexed(withDefaultPlan("basic")), "basic")))
  })

test("an index refuses a changed Redacted value inside a default", function* (run) {
  const Plans = Schema.Array(Schema.RedactedFromValue(text))
  const value = (plan: string) =>
    Schema.Struct({ name: text, plans: Plans.pipe(Schema.withDecodingDefaultKey(Effect.succeed([plan]))) })
  const keyOf = (user: any) => user.plans.map(Redacted.value).join()
  yield* run(Effect.andThen(fill(value("free"), { name: "Bob", plans: [] }), plain(Named).getAndSet(oldKey, ada)))
  yield* run(gives(count(indexed(value("free"), { keyOf }), "free"), 1))
  yield* run(refuses(count(indexed(value("basic"), { keyOf }), "basic")))
})

test("an index refuses a changed default of an optional field", function* (run) {
  const value = (plan: string) => Schema.Struct({ name: text, plan: orElse(plan)(Schema.optionalKey(text)) })
  yield* run(Effect.andThen(fill(value("free")), plain(value("free")).set(oldKey, ada)))
  yield* run(gives(count(indexed(value("free")), "free"), 1))
  yield* run(refuses(count(indexed(value("basic")), "basic")))
})

test("an index refuses a changed default in the old Schema of a migration", function* (run) {
  const users = (plan: string) =>
    indexed(
      Schema.Struct({ plan: text }),
      {},
      Migrations.migration(withDefaultPlan(plan), ({ plan }) => ({ plan }))
    )
  yield* run(withOldEntry)
  yield* run(gives(count(users("free"), "free"), 1))
  yield* run(refuses(count(users("basic"), "basic")))
})

test("an index refuses a changed default if an older release first writes after the build", function* (run) {
  const free = count(indexed(withDefaultPlan("free")), "free")
  yield* run(Effect.all([fill(withDefaultPlan("free")), free, plain(Named).getAndSet(oldKey, ada), gives(free, 1)]))
  yield* run(refuses(count(indexed(withDefaultPlan("basic")), "basic")))
})

let tokens = 0
for (const [name, make] of Object.entries({ token: () => `${tokens++}`, time: () => `${Date.now()}` })) {
  test(`a varying default (${name}) causes a background pass only if an entry lacks the field`, function* (run) {
    const value = Schema.Struct({ name: text, plan: text.pipe(Schema.withDecodingDefaultKey(Effect.sync(make))) })
    const start = Effect.suspend(() => run(passOf(count(indexed(value, byName), "Ada"))))
    yield* run(fill(value))
    yield* run(plain(Schema.Struct({ ...value.fields, note: Schema.optionalKey(text) })).set(0, bob))
    expect([yield* start, yield* start]).toEqual(["first", "never"])
    yield* run(plain(Named).getAndSet(oldKey, ada))
    expect(yield* start).toBe("later")
  })
}

test("only index reads wait for the one pass after a default changes; none waits if one is added", function* (run) {
  const read = (value: Any) => gives(count(indexed(value, byName), "Ada"), size)
  yield* run(Effect.andThen(fill(Named, ada), read(Named)))
  keyFunctionCalls = 0
  yield* run(read(withDefaultPlan("free")))
  expect(keyFunctionCalls).toBeLessThan(size)
  yield* run(gives(passOf(read(withDefaultPlan("basic"))), "first"))
  yield* run(gives(passOf(indexed(withDefaultPlan("free"), byName).get(0)), "later"))
  for (const plan of ["basic", "free"]) yield* run(gives(passOf(read(withDefaultPlan(plan))), "never"))
})

test("releases with different defaults do not share an unfinished index build", function* (run) {
  yield* run(withOldEntry)
  yield* run(indexed(withDefaultPlan("free")).get(0))
  for (const plan of ["basic", "free", "basic"]) yield* run(gives(count(indexed(withDefaultPlan(plan)), plan), 1))
})

test("two releases that migrate do not keep rebuilding each other's index", function* (run) {
  // `migrate` would store any other default.
  const value = (plan: string) => Schema.Struct({ name: text, plan: omitted(plan)(text) })
  yield* run(withOldEntry)
  for (const plan of ["free", "basic"]) yield* run(Migrations.migrate(indexed(value(plan))))
  yield* run(refuses(Migrations.migrate(indexed(value("free")))))
  yield* run(fails(count(indexed(value("free")), "free"), "SchemaMismatch", /another default for "plan"/))
  yield* run(gives(count(indexed(value("free"), { version: 2 }), "free"), 1))
  yield* run(gives(passOf(gives(count(indexed(value("basic")), "basic"), 1)), "never"))
})
