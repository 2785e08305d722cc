/** Release 2 adds a field with a default, and release 3 changes that default. The values of release 1 must not change. */
import { Effect, Exit, Logger, Option, Schema, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, DTopic, Migrations, Store, StoreError } from "@weft/domain"

type Run = Effect.Effect<any, any, any>
type Value = Schema.Codec<any, any>

const run = (effect: Run) =>
  Effect.runPromise(Effect.provide(Effect.scoped(effect), [Store.layerMemory, Logger.layer([])]) as Effect.Effect<void>)

const [key, name] = [Schema.String, Schema.String]
const V1 = Schema.Struct({ name })
const planOf = (plan: string | (() => string), encodingStrategy: "omit" | "passthrough" = "passthrough") =>
  Schema.String.pipe(
    Schema.withDecodingDefaultKey(typeof plan === "string" ? Effect.succeed(plan) : Effect.sync(plan), {
      encodingStrategy
    })
  )
const withPlan = (...args: Parameters<typeof planOf>) => Schema.Struct({ name, plan: planOf(...args) })
const ada = { name: "Ada" }
const some = (effect: Run) => Effect.map(effect, Option.getOrThrow)

interface Kind {
  readonly make: (value: Value) => any
  readonly write: (handle: any) => Run
  readonly read: (handle: any) => Run
}

const users = (value: Value) => DMap.make("c", { key, value })
const initial = { name: "", plan: "initial" }

const kinds: Record<string, Kind> = {
  map: { make: users, write: (h) => h.set("a", ada), read: (h) => some(h.get("a")) },
  "nested array": {
    make: (user) => users(Schema.Struct({ all: Schema.Array(user) })),
    write: (h) => h.set("a", { all: [ada] }),
    read: (h) => Effect.map(some(h.get("a")), ({ all }: any) => all[0])
  },
  ref: { make: (value) => DRef.make("c", { value, initial }), write: (h) => h.set(ada), read: (h) => h.get },
  doc: { make: (value) => DDoc.make("c", { value, initial }), write: (h) => h.set(ada), read: (h) => h.get },
  "leaf of a doc": {
    make: (user) => DDoc.make("c", { value: Schema.Struct({ all: Schema.Array(user) }), initial: { all: [] } }),
    write: (h) => h.set({ all: [ada] }),
    read: (h) => Effect.map(h.get, ({ all }: any) => all[0])
  },
  list: { make: (value) => DList.make("c", { value }), write: (h) => h.append(ada), read: (h) => some(h.get(0)) },
  queue: { make: (value) => DQueue.make("c", { value }), write: (h) => h.offer(ada), read: (h) => some(h.peek) },
  topic: {
    make: (value) => DTopic.make("c", { value }),
    write: (h) => h.publish(ada),
    read: (h) => Effect.map(some(Stream.runHead(h.messages({ from: "start" }))), ({ value }: any) => value)
  },
  job: {
    make: (value) => DJobs.make("c", { value }),
    write: (h) => h.add(ada, { id: "a" }),
    read: (h) => Effect.map(some(h.get("a")), ({ value }: any) => Option.getOrThrow(value))
  },
  "job's result": {
    make: (result) => DJobs.make("c", { value: name, result }),
    write: (h) =>
      Effect.andThen(
        h.add("", { id: "a" }),
        h.process(() => Effect.succeed(ada))
      ),
    read: (h) => h.awaitResult("a")
  }
}

const expectRefusal = Effect.fnUntraced(function* (effect: Run) {
  const error = Option.getOrUndefined(Exit.findErrorOption(yield* Effect.exit(effect)))
  expect(StoreError.is(error) && error.reason._tag).toBe("SchemaMismatch")
  expect(error.message).toContain("has another default for value")
})

describe.each(Object.entries(kinds))("a %s", (_, { make, read, write }) => {
  it("refuses another default until migrate has stored the earlier one", () =>
    run(
      Effect.gen(function* () {
        const under = (plan: string) => make(withPlan(plan))
        yield* write(make(V1))
        expect(yield* read(under("free"))).toEqual({ ...ada, plan: "free" })
        expect(yield* Migrations.check([under("pro")])).toMatchObject([{ severity: "error" }])
        yield* expectRefusal(read(under("pro")))
        yield* expectRefusal(Migrations.migrate(under("pro")))
        yield* Migrations.migrate(under("free"), { ahead: true })
        yield* expectRefusal(read(under("pro")))
        yield* Migrations.migrate(under("free"))
        for (const plan of ["pro", "free"]) expect(yield* read(under(plan))).toEqual({ ...ada, plan: "free" })
        expect(yield* read(make(V1))).toEqual(ada)
      })
    ))
})

const planUnder = (value: Value, id = "a") => Effect.map(some(users(value).get(id)), ({ plan }: any) => plan)

it("a default may change once each old value is overwritten, and change back", () =>
  run(
    Effect.gen(function* () {
      yield* users(V1).set("a", ada)
      yield* users(withPlan("free")).update("a", (user) => user)
      for (const plan of ["pro", "free", "pro"]) expect(yield* planUnder(withPlan(plan))).toBe("free")
      // A process of release 1 is still running.
      yield* users(V1).set("b", ada)
      expect(yield* planUnder(withPlan("pro"), "b")).toBe("pro")
      yield* expectRefusal(planUnder(withPlan("free"), "b"))
    })
  ))

it("migrate fences off no process for a default", () =>
  run(
    Effect.gen(function* () {
      const old = users(V1)
      yield* old.set("a", ada)
      expect((yield* Migrations.migrate(users(withPlan("free")))).rewritten).toBe(1)
      yield* old.set("b", ada)
      expect(yield* planUnder(withPlan("free"), "b")).toBe("free")
      yield* expectRefusal(planUnder(withPlan("pro"), "b"))
    })
  ))

it("after a rollback, migrate with the earlier release frees the next one to choose its default", () =>
  run(
    Effect.gen(function* () {
      yield* users(V1).set("a", ada)
      yield* planUnder(withPlan("typo"))
      yield* Migrations.migrate(users(V1))
      expect(yield* planUnder(withPlan("free"))).toBe("free")
    })
  ))

it("a check records nothing, so a release that was never deployed binds no other", () =>
  run(
    Effect.gen(function* () {
      yield* users(V1).set("a", ada)
      yield* Migrations.check([users(withPlan("typo"))])
      expect(yield* planUnder(withPlan("free"))).toBe("free")
    })
  ))

it("a process records the default when it first meets an old value", () =>
  run(
    Effect.gen(function* () {
      const second = users(withPlan("free"))
      yield* second.get("a")
      yield* users(V1).set("a", ada)
      yield* second.get("a")
      yield* expectRefusal(planUnder(withPlan("pro")))
    })
  ))

it("a default that differs at each call is no change, unless it replaces a constant", () =>
  run(
    Effect.gen(function* () {
      let calls = 0
      const counted = () => withPlan(() => String(++calls))
      yield* users(V1).set("a", ada)
      expect(yield* planUnder(counted())).not.toBe(yield* planUnder(counted()))
      expect(yield* planUnder(withPlan("free"))).toBe("free")
      yield* expectRefusal(planUnder(counted()))
    })
  ))

it("a default that its own Schema leaves out needs a migration to change", () =>
  run(
    Effect.gen(function* () {
      const [free, pro] = [withPlan("free", "omit"), withPlan("pro", "omit")]
      yield* users(free).set("a", { ...ada, plan: "free" })
      yield* Migrations.migrate(users(free))
      yield* expectRefusal(planUnder(pro))
      const value = Schema.Struct({ name, tier: planOf("pro") })
      const from = (old: typeof free) =>
        DMap.make("c", {
          key,
          value,
          migrations: [Migrations.migration(old, ({ name, plan }) => ({ name, tier: plan }))]
        })
      yield* expectRefusal(from(pro).values())
      expect(yield* from(free).values()).toEqual([{ ...ada, tier: "free" }])
    })
  ))

it("a write to a part of a document does not hide that it needs a default", () =>
  run(
    Effect.gen(function* () {
      const migrations = [Migrations.migrationBack(Schema.Struct({ title: name }), () => initial)]
      const doc = (value: Value) => DDoc.make("c", { value, initial, migrations })
      yield* kinds["doc"]!.make(V1).set(ada) as Run
      yield* doc(withPlan("free")).at("name").set("Eve")
      expect(yield* doc(withPlan("pro")).get).toEqual({ name: "Eve", plan: "free" })
    })
  ))

it("another field of the same name may get a default of its own", () =>
  run(
    Effect.gen(function* () {
      yield* users(V1).set("a", ada)
      yield* planUnder(withPlan("free"))
      const next = Schema.Struct({ ...withPlan("free").fields, friend: Schema.optionalKey(withPlan("pro")) })
      expect(yield* planUnder(next)).toBe("free")
    })
  ))

it("a default can't be taken away either", () =>
  run(
    Effect.gen(function* () {
      yield* users(V1).set("a", ada)
      yield* planUnder(withPlan("free"))
      yield* expectRefusal(planUnder(Schema.Struct({ name, plan: Schema.optionalKey(Schema.String) })))
    })
  ))

const defaulting = (value: Value, given: unknown) =>
  Schema.Struct({ name, plan: value.pipe(Schema.withDecodingDefaultKey(Effect.succeed(given))) })

type Fields = Record<string, Value>

describe.each<[string, (fields: Fields) => Value, (plan: object) => unknown]>([
  ["a struct", Schema.Struct, (plan) => plan],
  ["a class", (fields) => Schema.Class<any>("Plan")(fields), (plan) => plan],
  ["a struct or null", (fields) => Schema.NullOr(Schema.Struct(fields)), (plan) => plan],
  [
    "a member of a union",
    (fields) => Schema.TaggedUnion({ None: {}, Some: fields }),
    (plan) => ({ _tag: "Some", ...plan })
  ],
  ["an array", (fields) => Schema.Array(Schema.Struct(fields)), (plan) => [plan]]
])("a default that is %s", (_, schemaOf, wrap) => {
  it("may gain a field with a default, which then can't change either", () =>
    run(
      Effect.gen(function* () {
        const under = (fields: Fields, plan = {}) => planUnder(defaulting(schemaOf(fields), wrap(plan)))
        const [tier, cycle] = [planOf("free"), planOf("month")]
        yield* users(V1).set("a", ada)
        yield* under({ tier })
        expect(yield* under({ tier, cycle })).toEqual(wrap({ tier: "free", cycle: "month" }))
        expect(yield* under({ tier })).toEqual(wrap({ tier: "free" }))
        yield* expectRefusal(under({ tier, cycle }, { tier: "pro" }))
        yield* expectRefusal(under({ tier, cycle: planOf("year") }))
      })
    ))
})

it.each<[string, Value, unknown, unknown]>([
  ["None", Schema.OptionFromNullOr(name), null, "pro"],
  ["an empty array", Schema.Array(name), [], ["pro"]],
  ["an empty record", Schema.Record(key, name), {}, { tier: "pro" }],
  ["an empty struct", Schema.Struct({ tier: Schema.optionalKey(name) }), {}, { tier: "pro" }],
  ["a struct instead of null", Schema.NullOr(V1), ada, null],
  ["a member of a union", Schema.TaggedUnion({ Free: {}, Pro: {} }), { _tag: "Free" }, { _tag: "Pro" }]
])("a default that is %s can't change", (_, value, first, second) =>
  run(
    Effect.gen(function* () {
      yield* users(V1).set("a", ada)
      yield* planUnder(defaulting(value, first))
      yield* expectRefusal(planUnder(defaulting(value, second)))
    })
  )
)

it("a job's checkpoint keeps its default", () =>
  run(
    Effect.gen(function* () {
      const jobs = (checkpoint: Value) => DJobs.make("c", { value: name, checkpoint })
      // Only a handler sees a checkpoint. It fails with it, so that the job keeps it.
      const read = (plan: string) =>
        Effect.andThen(
          jobs(withPlan(plan)).retry("a"),
          Effect.flip(jobs(withPlan(plan)).process((_, job) => Effect.flip(some(job.checkpoint))))
        )
      yield* jobs(V1).add("", { id: "a" })
      yield* Effect.flip(jobs(V1).process((_, job) => Effect.andThen(job.saveCheckpoint(ada), Effect.fail("later"))))
      expect(yield* read("free")).toEqual({ ...ada, plan: "free" })
      yield* expectRefusal(read("pro"))
      yield* Migrations.migrate(jobs(withPlan("free")))
      expect(yield* read("pro")).toEqual({ ...ada, plan: "free" })
    })
  ))
