/** What surrounds the rule that unknown fields stay with their key. The rule itself is a law of `CollectionSuite`. */
import { Effect, Logger, Option, Schema, SchemaGetter, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { Archive, DDoc, DJobs, DMap, DQueue, Migrations, Store, Tx } from "../../../src/index.ts"
import { permissionsMap } from "../../../src/core/SystemKeys.ts"

const key = Schema.String
const n = Schema.Int
const x = Schema.optionalKey(Schema.String)
const [Old, New] = [Schema.Struct({ n }), Schema.Struct({ n, x })]
const mapOf = <S extends Schema.Codec<unknown, unknown>>(value: S, name = "m") => DMap.make(name, { key, value })
const got = <A, E, R>(read: Effect.Effect<Option.Option<A>, E, R>) => Effect.map(read, Option.getOrThrow)
const messageOf = <A, E extends Error, R>(effect: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.flip(effect), ({ message }) => message)

const run = (body: (logs: ReadonlyArray<string>) => Generator<Effect.Effect<any, unknown, Store>, void, any>) => {
  const logs: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])
  const program = Effect.gen(() => body(logs))
  return Effect.runPromise(Effect.provide(program, [Store.layerMemory, logger]))
}

describe("an object that was read", () => {
  it("takes the current fields of its own key, and getAndSet discards them", () =>
    run(function* () {
      const [old, next] = [mapOf(Old), mapOf(New)]
      yield* next.set("a", { n: 1, x: "first" })
      const read = yield* got(old.get("a"))
      yield* next.set("a", { n: 2, x: "second" })
      yield* old.set("a", read)
      expect(yield* next.values()).toEqual([{ n: 1, x: "second" }])
      yield* old.getAndSet("a", yield* got(old.get("a")))
      expect(yield* next.values()).toEqual([{ n: 1 }])
    }))

  it("is swapped with its fields, even if that read is the first to meet the new release", () =>
    run(function* () {
      const [old, next] = [mapOf(Old), mapOf(New)]
      yield* old.set("a", { n: 1 })
      yield* next.set("b", { n: 2, x: "of 2" })
      const [a, b] = yield* old.values()
      yield* Effect.andThen(old.set("a", b!), old.set("b", a!))
      expect(yield* next.values()).toEqual([{ n: 2, x: "of 2" }, { n: 1 }])
    }))

  it("is swapped with its fields, even if one value needs a migration", () =>
    run(function* () {
      const migrations = [Migrations.migration(n, (first) => ({ n: first }))]
      const [old, next] = [
        DMap.make("m", { key, value: Old, migrations }),
        DMap.make("m", { key, value: New, migrations })
      ]
      yield* Effect.all([mapOf(n).set("a", 1), old.set("b", { n: 0 }), next.set("b", { n: 2, x: "of 2" })])
      const [a, b] = yield* old.values()
      yield* Effect.andThen(old.set("a", b!), old.set("b", a!))
      expect(yield* next.values()).toEqual([{ n: 2, x: "of 2" }, { n: 1 }])
    }))

  it("brings nothing if it is a constant", () =>
    run(function* () {
      const constant = { n: 0 }
      const interned = (schema: typeof Old | typeof New) =>
        schema.pipe(
          Schema.decodeTo(Schema.Any, {
            decode: SchemaGetter.transform((value) => (schema === Old ? constant : value)),
            encode: SchemaGetter.passthrough()
          })
        )
      const [old, next] = [mapOf(interned(Old)), mapOf(interned(New))]
      yield* next.set("a", { n: 0, x: "of a" })
      yield* old.set("b", yield* got(old.get("a")))
      expect(yield* next.values()).toEqual([{ n: 0, x: "of a" }, { n: 0 }])
    }))
})

describe("a forwarded object", () => {
  const [oldPaid, paid] = [DQueue.make("paid", { value: Old }), DQueue.make("paid", { value: New })]
  const Equal = Schema.Struct({ n })
  const forwardTo = (target: DMap.DMap<string, typeof Old.Type>) =>
    Effect.andThen(
      paid.offer({ n: 1, x: "kept" }),
      Effect.flatMap(oldPaid.take, (item) => target.set("a", item))
    )

  it("keeps its fields under an equal Schema, where the new release has never written", () =>
    run(function* () {
      const bystander = mapOf(Old)
      yield* bystander.set("b", { n: 0 })
      yield* forwardTo(mapOf(Equal))
      yield* Effect.andThen(bystander.set("a", { n: 2 }), mapOf(Old).set("a", { n: 3 }))
      expect(yield* mapOf(New).values()).toEqual([{ n: 3, x: "kept" }, { n: 0 }])
      yield* mapOf(New).set("b", { n: 0, x: "new" })
      expect(yield* Migrations.check([mapOf(New)])).toEqual([])
    }))

  it("keeps them through an update in the same transaction", () =>
    run(function* () {
      const target = mapOf(Old)
      const edit = target.update("a", () => ({ n: 2 }))
      yield* Tx.transact(Effect.andThen(forwardTo(target), edit))
      expect(yield* mapOf(New).values()).toEqual([{ n: 2, x: "kept" }])
    }))

  it("has only the known fields if it is a leaf of a document or a job's result, whose bytes are of another kind", () =>
    run(function* () {
      const docOf = (leaf: typeof Old) =>
        DDoc.make("d", { value: Schema.Struct({ all: Schema.Array(leaf) }), initial: { all: [] } })
      const jobsOf = (result: typeof Old) => DJobs.make("j", { value: key, result })
      const value = { n: 1, x: "" }
      yield* docOf(New).set({ all: [value] })
      yield* mapOf(Schema.Array(Old), "lists").set("a", yield* docOf(Old).at("all").get)
      yield* jobsOf(New).add("", { id: "a", keepResult: "1 hour" })
      yield* jobsOf(New).process(() => Effect.succeed(value))
      yield* mapOf(Old).set("a", yield* jobsOf(Old).awaitResult("a"))
      const exported = yield* Stream.mkString(Archive.export([mapOf(Old), mapOf(Schema.Array(Old), "lists")]))
      expect(exported).not.toContain('"x"')
    }))

  const Other = Schema.Struct({ n, box: x })

  it("stops no release that gives the target another field", () =>
    run(function* () {
      yield* forwardTo(mapOf(Old))
      yield* mapOf(Other).update("a", (value) => ({ ...value, box: "large" }))
      expect(yield* mapOf(Other).values()).toEqual([{ n: 1, box: "large" }])
    }))

  it("has only the known fields if the new release has no place for the others", () =>
    run(function* () {
      yield* mapOf(Other).set("b", { n: 0 })
      yield* forwardTo(mapOf(Old))
      expect(yield* got(mapOf(Schema.Struct({ n, box: x, x })).get("a"))).toEqual({ n: 1 })
    }))

  it("stays readable for a release that is about to migrate the target", () =>
    run(function* () {
      const migrations = [Migrations.migration(Old, (value) => value.n)]
      const migrated = DMap.make("m", { key, value: n, migrations })
      yield* Effect.andThen(mapOf(Old).set("b", { n: 0 }), migrated.values())
      yield* forwardTo(mapOf(Old))
      expect(yield* migrated.values()).toEqual([1, 0])
    }))

  it("is converted by a later migration from the only Schema that the target has had", () =>
    run(function* () {
      const migrated = DMap.make("m", { key, value: n, migrations: [Migrations.migration(Old, (value) => value.n)] })
      yield* Effect.andThen(mapOf(Old).set("b", { n: 0 }), forwardTo(mapOf(Old)))
      expect(yield* migrated.values()).toEqual([1, 0])
      yield* Migrations.migrate(migrated)
      expect(yield* mapOf(n).values()).toEqual([1, 0])
    }))
})

it("an update keeps a new field whose tagged struct contains itself", () =>
  run(function* () {
    const Link: Schema.Codec<unknown> = Schema.TaggedStruct("Link", {
      z: n,
      next: Schema.NullOr(Schema.suspend(() => Link))
    })
    const next = mapOf(Schema.Struct({ n, chain: Schema.optionalKey(Link) }))
    const chain = { _tag: "Link", z: 1, next: { _tag: "Link", z: 2, next: null } }
    yield* Effect.all([mapOf(Old).set("a", { n: 0 }), next.set("a", { n: 0, chain })])
    yield* mapOf(Old).update("a", () => ({ n: 1 }))
    expect(yield* next.values()).toEqual([{ n: 1, chain }])
  }))

it("an update keeps the unknown fields or fails, whichever call of a decoder fails", () =>
  run(function* () {
    let callsLeft = 0
    const decode = SchemaGetter.transformEffect((text: string) =>
      Effect.andThen(Effect.yieldNow, () => (--callsLeft === 0 ? Effect.die("throttled") : Effect.succeed(text)))
    )
    const secret = key.pipe(Schema.decodeTo(key, { decode, encode: SchemaGetter.passthrough() }))
    const [old, next] = [mapOf(Schema.Struct({ n, secret })), mapOf(Schema.Struct({ n, secret, x }))]
    for (let failing = 1; failing <= 5; failing++) {
      callsLeft = 0
      yield* next.set("a", { n: 0, secret: "", x: "kept" })
      callsLeft = failing
      yield* Effect.ignore(old.update("a", (value) => ({ ...value, n: 1 })))
      callsLeft = 0
      expect((yield* got(next.get("a"))).x).toBe("kept")
    }
  }))

describe("a check of the application", () => {
  const isValid = Schema.makeFilter(() => true)
  const period = Schema.Struct({ from: n }).check(isValid)

  it("prevents no merge if it can't see the new field", () =>
    run(function* () {
      const next = mapOf(Schema.Struct({ period, x }))
      yield* next.set("a", { period: { from: 1 }, x: "kept" })
      yield* mapOf(Schema.Struct({ period })).set("a", { period: { from: 2 } })
      expect(yield* next.values()).toEqual([{ period: { from: 2 }, x: "kept" }])
    }))

  class OldClass extends Schema.Class<OldClass>("Checked")(Old.check(isValid)) {}
  class NewClass extends Schema.Class<NewClass>("Checked")(New.check(isValid)) {}

  it.each([
    // @effect-diagnostics-next-line schemaClassObjectLiteral:off -- the rows share a type, but this one has structs
    ["struct", mapOf(Old.check(isValid)), mapOf(New.check(isValid)), { n: 2 }, { n: 1, x: "" }],
    ["class", mapOf(OldClass), mapOf(NewClass), new OldClass({ n: 2 }), new NewClass({ n: 1, x: "" })]
  ])("prevents the merge of a %s with a new field, and `check` reports that", (_, old, next, edited, stored) =>
    run(function* () {
      yield* next.set("a", stored)
      expect(yield* messageOf(old.set("a", edited))).toContain("does not know, at value.x.")
      expect(yield* Migrations.check([old])).toContainEqual(expect.objectContaining({ severity: "error" }))
    })
  )
})

describe("a card in an encrypted envelope", () => {
  let iv = 0
  const Encrypted = Schema.Struct({ iv: n, data: key }).pipe(
    Schema.decodeTo(key, {
      decode: SchemaGetter.transform(({ data }) => data),
      encode: SchemaGetter.transform((data) => ({ iv: iv++, data }))
    })
  )
  const releaseOf = (more: {}) => {
    const card = Encrypted.pipe(Schema.decodeTo(Schema.fromJsonString(Schema.Struct({ n, ...more }))))
    return mapOf(Schema.Struct({ card, ...more })) as DMap.DMap<string, any>
  }
  const [old, next] = [releaseOf({}), releaseOf({ x })]

  it("can't be edited if it has an unknown field, but can if only its owner has one", () =>
    run(function* () {
      yield* next.setMany([
        ["a", { card: { n: 1, x: "" } }],
        ["b", { card: { n: 1 }, x: "kept" }]
      ])
      expect(yield* messageOf(old.set("a", { card: { n: 2 } }))).toContain("at value.card.")
      yield* old.set("b", { card: { n: 2 } })
      expect(yield* next.values()).toEqual([{ card: { n: 1, x: "" } }, { card: { n: 2 }, x: "kept" }])
    }))
})

it("refuses to move an unknown field into a member of a union where the writer knows its name", () =>
  run(function* () {
    const unionOf = (more: {}) => Schema.Union([Schema.TaggedStruct("A", more), Schema.TaggedStruct("B", { x })])
    yield* mapOf(unionOf({ x })).set("a", { _tag: "A", x: "" } as never)
    expect(yield* messageOf(mapOf(unionOf({})).set("a", { _tag: "B" }))).toContain("would lose")
  }))

it("a write that removes the last unknown field may set a field that the newer release has dropped", () =>
  run(function* () {
    const old = mapOf(Schema.Struct({ items: Schema.Array(Old), dropped: x }))
    const between = mapOf(Schema.Struct({ items: Schema.Array(Old) }))
    const next = mapOf(Schema.Struct({ items: Schema.Array(New) }))
    yield* Effect.andThen(old.set("a", { items: [] }), between.set("a", { items: [] }))
    yield* next.set("a", { items: [{ n: 1, x: "unknown" }] })
    expect(yield* messageOf(old.set("a", { items: [{ n: 1 }], dropped: "set" }))).toContain("would lose")
    yield* old.set("a", { items: [], dropped: "set" })
    expect(yield* old.values()).toEqual([{ items: [], dropped: "set" }])
  }))

describe("an array that its Schema sorts", () => {
  const teamsOf = (member: typeof Old) => {
    const decode = SchemaGetter.transform((all: ReadonlyArray<typeof Old.Type>) => all.toSorted((a, b) => a.n - b.n))
    const members = Schema.Array(member).pipe(Schema.decode({ decode, encode: SchemaGetter.passthrough() }))
    return mapOf(Schema.Struct({ members, leader: n }))
  }
  const [old, next] = [teamsOf(Old), teamsOf(New)]
  const membersOf = (...all: Array<number>) => all.map((each) => ({ n: each, x: `of ${each}` }))

  it("loses the element that an update removes, or the update fails", () =>
    run(function* () {
      const removeFirst = old.update("a", (team) => ({ ...team, members: team.members.slice(1) }))
      yield* next.set("a", { members: membersOf(3, 1, 2), leader: 1 })
      expect(yield* messageOf(removeFirst)).toContain("would lose")
      expect(yield* next.values()).toEqual([{ members: membersOf(1, 2, 3), leader: 1 }])
      yield* Effect.andThen(next.set("a", { members: membersOf(1, 2, 3), leader: 1 }), removeFirst)
      expect(yield* next.values()).toEqual([{ members: membersOf(2, 3), leader: 1 }])
    }))

  it("prevents no other edit, although it is stored in another order", () =>
    run(function* () {
      yield* next.set("a", { members: membersOf(3, 1, 2), leader: 1 })
      yield* old.update("a", ({ members }) => ({ members: [...members, { n: 0 }], leader: 2 }))
      expect(yield* next.values()).toEqual([{ members: [{ n: 0 }, ...membersOf(1, 2, 3)], leader: 2 }])
    }))
})

it("an update succeeds although a decoder returns another value each time", () =>
  run(function* () {
    let reads = 0
    const Loaded = key.pipe(
      Schema.decodeTo(Schema.Struct({ text: key, read: n }), {
        decode: SchemaGetter.transform((text) => ({ text, read: reads++ })),
        encode: SchemaGetter.transform(({ text }) => text)
      })
    )
    const [old, next] = [mapOf(Schema.Struct({ n, note: Loaded })), mapOf(Schema.Struct({ n, note: Loaded, x }))]
    yield* next.set("a", { n: 0, note: { text: "", read: 0 }, x: "kept" })
    yield* old.update("a", (value) => ({ ...value, n: 1 }))
    expect(yield* next.values()).toMatchObject([{ n: 1, x: "kept" }])
  }))

describe("a document", () => {
  const docOf = (fields: Record<string, Schema.Codec<unknown, unknown>>, initial: {}) =>
    DDoc.make("d", { value: Schema.Struct(fields), initial }) as DDoc.DDoc<any>

  it("refuses a move within a part, and writes none of its leaves even if the transaction goes on", () =>
    run(function* () {
      const value = { trip: { from: { n: 1, x: "of 1" }, to: { n: 2, x: "of 2" } } }
      const [old, next] = [Old, New].map((stop) => docOf({ trip: Schema.Struct({ from: stop, to: stop }) }, value))
      yield* next!.set(value)
      const error = yield* Tx.transact(Effect.flip(old!.at("trip").set({ from: { n: 2 }, to: { n: 1 } })))
      expect(error.reason).toMatchObject({ _tag: "Undecodable", newerSchema: 1 })
      expect(error.message).toMatch(/"d".*"trip".* at value\.from\.x\./)
      expect(yield* next!.get).toEqual(value)
    }))

  it("is edited beside empty objects and transformed leaves, and loses a part that is removed", () =>
    run(function* () {
      const empty = Schema.optionalKey(Schema.Struct({ inner: Schema.Struct({ x }) }))
      const renamed = (item: typeof Old) => item.pipe(Schema.encodeKeys({ n: "stored" }))
      const value = { known: { inner: {} }, unknown: { inner: {} }, item: { n: 1, x: "kept" } }
      const old = docOf({ known: empty, item: Schema.optionalKey(renamed(Old)) }, {})
      const next = docOf({ known: empty, unknown: empty, item: Schema.optionalKey(renamed(New)) }, {})
      yield* next.set(value)
      yield* old.update((before) => ({ ...before, item: { n: 2 } }))
      expect(yield* next.get).toEqual({ ...value, item: { n: 2, x: "kept" } })
      yield* old.at("item").set(undefined)
      expect(yield* next.get).toEqual({ ...value, item: undefined })
    }))
})

it("merges a recursive leaf of a document, and getAndSet discards all unknown fields of a part", () =>
  run(function* () {
    const docOf = (more: {}): DDoc.DDoc<any> => {
      const Tree: Schema.Codec<unknown> = Schema.Union([
        Schema.TaggedStruct("Leaf", { n, ...more }),
        Schema.TaggedStruct("Node", { child: Schema.suspend(() => Tree) })
      ])
      const value = Schema.Struct({ part: Schema.Struct({ tree: Tree, ...more }), ...more })
      return DDoc.make("d", { value, initial: { part: { tree: { _tag: "Leaf", n: 0 } } } }) as DDoc.DDoc<any>
    }
    const [old, next] = [docOf({}), docOf({ x })]
    const tree = (leaf: {}) => ({ _tag: "Node", child: { _tag: "Leaf", ...leaf } })
    yield* next.set({ part: { tree: tree({ n: 1, x: "1" }), x: "2" }, x: "3" })
    yield* old.set({ part: { tree: tree({ n: 2 }) } })
    expect(yield* next.get).toEqual({ part: { tree: tree({ n: 2, x: "1" }), x: "2" }, x: "3" })
    expect(yield* old.at("part").getAndSet({ tree: tree({ n: 3 }) })).toEqual({ tree: tree({ n: 2 }) })
    expect(yield* next.get).toEqual({ part: { tree: tree({ n: 3 }) }, x: "3" })
    yield* Effect.flatMap(old.get, old.getAndSet)
    expect(yield* next.get).toEqual({ part: { tree: tree({ n: 3 }) } })
  }))

it("each write replaces a user's permissions whole", () =>
  run(function* () {
    const [old, next] = [mapOf(Old, permissionsMap), mapOf(New, permissionsMap)]
    yield* next.setMany(["a", "b", "c"].map((user) => [user, { n: 1, x: "grants more" }]))
    yield* Effect.andThen(
      old.set("a", { n: 0 }),
      old.update("b", (entry) => entry)
    )
    yield* old.set("d", yield* got(old.remove("c")))
    expect(yield* next.values()).toEqual([{ n: 0 }, { n: 1 }, { n: 1 }])
  }))

it("a running process learns of a Schema that an import brings", () =>
  run(function* () {
    const [old, next] = [mapOf(Old), mapOf(New)]
    const exported = Effect.andThen(next.set("a", { n: 1, x: "kept" }), Stream.runCollect(Archive.export([next])))
    const lines = yield* Effect.provide(exported, Store.layerMemory, { local: true })
    yield* old.set("a", { n: 0 })
    yield* Stream.runDrain(Archive.import([next], Stream.fromIterable(lines), { replace: true }))
    yield* old.set("a", { n: 2 })
    expect(yield* next.values()).toEqual([{ n: 2, x: "kept" }])
  }))

it("a process warns once of a collection's unknown fields, and `check` reports no error for them", () =>
  run(function* (logs) {
    const [old, next] = [mapOf(Old), mapOf(New)]
    yield* Effect.andThen(old.set("a", { n: 0 }), next.set("a", { n: 1, x: "" }))
    yield* next.values()
    expect(logs).toEqual([])
    yield* Effect.all([old.values(), old.set("a", { n: 2 }), mapOf(Old).values()])
    yield* Effect.provide(Effect.andThen(next.set("a", { n: 1 }), old.values()), Store.layerMemory, { local: true })
    expect(logs).toEqual([expect.stringContaining('"m" has fields that this process does not know: value.x.')])
    expect(yield* Migrations.check([old])).not.toContainEqual(expect.objectContaining({ severity: "error" }))
  }))

describe("an index and a total that read the new field", () => {
  type Value = typeof New.Type
  const labelsOf = (each: Value) => [`${each.n}${each.n > 3 ? (each.x ?? "") : ""}`]
  const releaseOf = (value: typeof Old | typeof New, unique: boolean, isRebundled = false) =>
    DMap.indexed("m", {
      key,
      value: value as typeof New,
      indexes: { label: { key, unique, of: isRebundled ? (each: Value) => labelsOf(each) : labelsOf } },
      totals: { all: { key, of: () => [""], sum: (each: Value) => each.n * (each.x === undefined ? 1 : 10) } }
    })

  it.each([false, true])("are right for the new release after edits by the old one (unique: %s)", (unique) =>
    run(function* (logs) {
      const [old, next] = [releaseOf(Old, unique), releaseOf(New, unique)]
      const readAll = (map: typeof old, ...labels: Array<string>) =>
        Effect.all([
          Effect.forEach(labels, (equals) => map.by.label.keys({ equals })),
          map.by.label.count(),
          map.totals.all.get("")
        ])
      const found = [["a"], ["b"], ["c"]]
      yield* old.set("a", { n: 1 })
      yield* Effect.all([readAll(old), readAll(next)])
      yield* next.setMany(["a", "b", "c", "d"].map((id, n) => [id, { n, x: id }]))
      yield* old.setMany(["a", "b", "d"].map((id, i) => [id, { n: i + 4 }]))
      // A handle without the index leaves its entry to the catch-up of the old release.
      yield* Effect.andThen(mapOf(Old).set("c", { n: 7 }), old.remove("d"))
      expect(yield* readAll(old, "4", "5", "7")).toEqual([found, 3, { count: 3, sum: 16 }])
      // The old release collects its garbage. Then "b" becomes pending for a second reason.
      yield* Effect.andThen(Migrations.migrate(old), mapOf(Old).set("b", { n: 6 }))
      expect(yield* Migrations.check([releaseOf(New, unique, true)])).toEqual([])
      for (const map of [releaseOf(New, unique), next])
        expect(yield* readAll(map, "4a", "6b", "7c")).toEqual([found, 3, { count: 3, sum: 170 }])
      expect(logs.join()).not.toContain("same key")
    })
  )
})
