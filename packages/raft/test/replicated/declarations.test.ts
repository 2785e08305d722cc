/**
 * Tests upgrades and rollbacks between releases that declare their replicated objects differently. Compatible changes
 * lose no data, and incompatible ones are refused. `releases.simulation.test.ts` has random ones.
 */
import { assert, describe, expect, it } from "@effect/vitest"
import { Effect, Order, Schema, SchemaGetter, SchemaTransformation } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { byteCodec, type Codec, commandCodecs, errorSchemaOf } from "../../src/replicated/Definition.ts"
import { conflict, shapeOf, unknownPart } from "../../src/replicated/Shape.ts"
import { ids, restartable, soleNode, startNode } from "../support/objects.ts"

const Before = Schema.Struct({ name: Schema.String })
const After = Schema.Struct({ name: Schema.String, isBlocked: Schema.optionalKey(Schema.Boolean) })
const before = { users: Objects.dict(Schema.Int, Before) }
const after = { users: Objects.dict(Schema.Int, After) }
const eve = { key: 1, value: { name: "eve" } }
const blocked = { key: 1, value: { name: "eve", isBlocked: true } }

const threeNodes = Effect.suspend(() => {
  const transport = new LocalNetwork()
  return Effect.forEach(ids, (id) => restartable(id, transport))
})

describe("a new optional field", () => {
  it.live("is refused until all members can read it, and then no node loses it", () =>
    Effect.gen(function* () {
      const [a, b, c] = yield* threeNodes
      const old = yield* Effect.forEach([a!, b!, c!], ({ start }) => start(before))
      yield* old[0]!.objects.users.set(eve)
      const first = yield* a!.start(after)
      const [refusal] = yield* Effect.all(
        [Effect.flip(first.objects.users.set(blocked)), first.objects.users.set({ ...eve, key: 2 })],
        { concurrency: "unbounded" }
      )
      assert.deepInclude(refusal.reason, { _tag: "Refused", because: "VersionUnsupported" })
      yield* Effect.andThen(old[2]!.objects.users.read(), old[2]!.node.compact)
      const nodes = [first, yield* b!.start(after), yield* c!.start(after)]
      yield* Effect.forEach(nodes, ({ objects }) => objects.users.read())
      yield* Effect.eventually(first.objects.users.set(blocked))
      for (const { objects } of nodes)
        assert.deepStrictEqual([...(yield* objects.users.read()).values()], [blocked.value, eve.value])
    })
  )

  it.live("allows a rollback until a command has used it", () =>
    Effect.gen(function* () {
      const { start } = yield* soleNode()
      yield* (yield* start(before)).objects.users.set(eve)
      yield* (yield* start(after)).objects.users.set(eve)
      yield* (yield* start(before)).objects.users.set(eve)
      yield* (yield* start(after)).objects.users.set(blocked)
      assert.include((yield* Effect.flip(start(before))).message, "users: state[].1.isBlocked is missing")
      assert.deepStrictEqual((yield* (yield* start(after)).objects.users.read()).get(1), blocked.value)
    })
  )

  it.live("that only a snapshot contains makes the old release refuse to start, and is not lost", () =>
    Effect.gen(function* () {
      const release = (state: Codec<any>, next: object) => ({
        user: Replicated.define({
          state,
          initial: eve.value,
          commands: { touch: {} },
          apply: { touch: (self) => void (self.state = next) }
        })
      })
      const { start } = yield* soleNode()
      yield* (yield* start(release(Before, eve.value))).objects.user.touch()
      const { node, objects } = yield* start(release(After, blocked.value))
      yield* Effect.andThen(objects.user.touch(), node.compact)
      while (node.driver.raft.snapshotIndex === 0) yield* Effect.sleep(1)
      assert.include((yield* Effect.flip(start(release(Before, eve.value)))).message, "a snapshot has values")
      assert.deepStrictEqual(yield* (yield* start(release(After, blocked.value))).objects.user.read(), blocked.value)
    })
  )
})

it.live("a refusal names the members that can't read the command, and the part that they don't know", () =>
  Effect.gen(function* () {
    const Roles = Schema.Struct({ ...Before.fields, role: Schema.Literals(["guest", "member"]) })
    const More = Schema.Struct({ ...After.fields, role: Schema.Literals(["guest", "member", "admin"]) })
    const next = { users: Objects.set(More), visits: Objects.counter, later: Replicated.since(1, Objects.counter) }
    const [a, b, c] = yield* threeNodes
    const old = yield* Effect.forEach([a!, b!, c!], ({ start }) => start({ users: Objects.set(Roles) }))
    yield* Effect.forEach(old, ({ objects }) => objects.users.clear())
    yield* b!.start(next)
    const { objects } = yield* a!.start(next)
    const commands = [
      objects.users.add({ name: "eve", role: "admin" }),
      objects.users.add({ name: "eve", role: "guest", isBlocked: true }),
      objects.visits.inc(),
      objects.later.inc()
    ]
    const lacks = [
      `payload.role = "admin" of users.add`,
      "payload.isBlocked of users.add",
      "the command visits.inc",
      "the command later.inc"
    ]
    const refusals = Effect.forEach(commands, (command) => Effect.flip(Effect.asVoid(command)), {
      concurrency: "unbounded"
    })
    // The announcement of b may come after its start has returned.
    const errors = yield* Effect.repeat(refusals, {
      while: (all) => all.some(({ message }) => message.includes(`"b"`))
    })
    for (const [at, { message }] of errors.entries())
      assert.include(message, `: member "c" does not know ${lacks[at]}.`)
  })
)

describe("a node does not start", () => {
  const number = (initial: number) => Replicated.define({ state: Schema.Int, initial, commands: {}, apply: {} })
  const taking = (payload: Codec<any>) =>
    Replicated.define({ state: Schema.Int, initial: 0, commands: { put: { payload } }, apply: { put: () => {} } })
  type Release = Replicated.Definitions[string]
  const cases: ReadonlyArray<readonly [string, Release, Release]> = [
    [
      "maxSize of x is 2, but Infinity in the cluster",
      Objects.queue(Schema.Int),
      Objects.queue(Schema.Int, { maxSize: 2 })
    ],
    ["order of x is descending", Objects.list(Schema.Int), Objects.list(Schema.Int, Order.flip(Order.Number))],
    ["x has a different initial state", number(0), number(1)],
    ["x: state[].0 has a different type", Objects.set(Schema.Int), Objects.set(Schema.String)],
    ["x.put: payload has a different type", taking(Schema.Int), taking(Schema.NullOr(Schema.Int))],
    ["the command x.put is missing", taking(Schema.Int), number(0)],
    ["payload.n is new", taking(Before), taking(Schema.Struct({ ...Before.fields, n: Schema.Int }))]
  ]
  for (const [text, old, next] of cases) {
    it.live(`if ${text}`, () =>
      Effect.gen(function* () {
        const { start } = yield* soleNode()
        yield* (yield* start({ counter: Objects.counter, x: old })).objects.counter.inc()
        const { message } = yield* Effect.flip(start({ counter: Objects.counter, x: next }))
        expect(message).toMatchSnapshot()
        assert.lengthOf(message.match(/A new /g)!, 1)
        assert.strictEqual(yield* (yield* start({ counter: Objects.counter, x: old })).objects.counter.inc(), 2)
      })
    )
  }

  it.live("with session limits that differ from the cluster's", () =>
    Effect.gen(function* () {
      const options = { transport: new LocalNetwork(), disk: new MemoryDisk(), members: { a: "a" }, tickInterval: 2 }
      yield* Effect.scoped(Effect.flatMap(startNode("a", before, options), ({ objects }) => objects.users.set(eve)))
      const error = yield* Effect.flip(startNode("a", before, { ...options, limits: { maxSessions: 5 } }))
      assert.include(error.message, "maxSessions of the limits is 5")
    })
  )

  it.live("if its new Schema transformation rejects a logged command, until the old release is back", () =>
    Effect.gen(function* () {
      const below = (max: number) => {
        const decode = SchemaGetter.transform((n: number) => (n < max ? n : assert.fail("too large")))
        const Small = Schema.Int.pipe(Schema.decodeTo(Schema.Int, { decode, encode: SchemaGetter.passthrough() }))
        return { x: Objects.set(Small) }
      }
      const { start } = yield* soleNode({ stopSnapshotTimeout: 0 })
      yield* Effect.forEach([7, 1], (yield* start(below(10))).objects.x.add)
      assert.include((yield* Effect.flip(start(below(5)))).message, `can't read the payload of a command "add"`)
      assert.deepStrictEqual([...(yield* (yield* start(below(10))).objects.x.read()).keys()], [7, 1])
    })
  )
})

describe("a new error type of a command", () => {
  class Full extends Schema.TaggedError<Full>()("Full", {}) {}
  class Closed extends Schema.TaggedError<Closed>()("Closed", {}) {}

  it.live("coexists with the old release, and is used after the version switch", () =>
    Effect.gen(function* () {
      const release = (error: Codec<any>) => ({
        room: Replicated.define({
          state: Schema.Int,
          initial: 0,
          commands: { enter: { error }, close: { since: 1 } },
          apply: { enter: (self) => self.fail(self.version < 1 ? new Full() : new Closed()), close: () => {} }
        })
      })
      const [first, second] = [release(Full), release(Schema.Union([Full, Closed]))]
      const [a, b, c] = yield* threeNodes
      const old = yield* Effect.forEach([a!, b!, c!], ({ start }) => start(first))
      assert.instanceOf(yield* Effect.flip(old[0]!.objects.room.enter()), Full)
      const { objects } = yield* a!.start(second)
      for (const { room } of [objects, old[1]!.objects]) assert.instanceOf(yield* Effect.flip(room.enter()), Full)
      yield* Effect.forEach([b!, c!], ({ start }) => start(second))
      yield* Effect.eventually(objects.room.close())
      assert.instanceOf(yield* Effect.flip(objects.room.enter()), Closed)
    })
  )

  it.each<readonly [string, Codec, unknown]>([
    ["a class", Full, new Full()],
    ["a string", Schema.NonEmptyString, "full"],
    ["a literal", Schema.Literal("full"), "full"],
    ["literals", Schema.Literals(["full", "late"]), "late"],
    ["a struct without a tag", Before, eve.value],
    ["a union with null", Schema.NullOr(Schema.Int), null],
    ["nothing", Schema.Void, undefined]
  ])("preserves the encoding of the old error, if that is %s", (_, error, value) => {
    const commands = [{ error }, { error: Schema.Union([Closed, error]) }]
    const [old, next] = commands.map((command) => shapeOf(errorSchemaOf(command).ast))
    assert.isUndefined(conflict(old!, next!, "error"))
    const [before, after] = commands.map((command) => commandCodecs(command).error)
    const bytes = before!.encode(value).slice()
    assert.deepStrictEqual([after!.encode(value), after!.decode(bytes)], [bytes, value])
  })
})

it.live("a payload that no node could decode is not sent", () =>
  Effect.gen(function* () {
    const OneWay = Schema.String.pipe(
      Schema.decodeTo(Schema.Int, { decode: SchemaGetter.transform(() => 0.5), encode: SchemaGetter.String() })
    )
    const { objects } = yield* (yield* soleNode()).start({ x: Objects.set(OneWay) })
    assert.strictEqual((yield* Effect.flip(objects.x.add(1))).reason._tag, "InvalidPayload")
  })
)

describe("the compatibility rules for Schemas", () => {
  const A = Schema.TaggedStruct("A", { n: Schema.Int })
  const B = Schema.TaggedStruct("B", {})
  class Old extends Schema.Class<Old>("Old")(Before.fields) {}
  class New extends Schema.Class<New>("New")(After.fields) {}
  const wide = (count: number) =>
    Schema.Array(
      Schema.Struct(
        Object.fromEntries(Array.from({ length: count }, (_, i) => [`f${i}`, Schema.optionalKey(Schema.Int)]))
      )
    )
  const declared = (stored: Codec<any>) =>
    Schema.instanceOf(Object, { toCodecJson: () => Schema.link<any>()(stored, SchemaTransformation.passthrough()) })
  const conflictOf = (old: Codec, next: Codec) => conflict(shapeOf(old.ast), shapeOf(next.ast), "x")

  it.each<readonly [string, Codec, Codec, unknown, unknown, string]>([
    [
      "a second literal",
      Schema.Struct({ a: Schema.Literal("x") }),
      Schema.Struct({ a: Schema.Literals(["x", "y"]) }),
      { a: "x" },
      { a: "y" },
      `.a = "y"`
    ],
    [
      "a second tagged member",
      Schema.Union([A]),
      Schema.Union([B, A]),
      { _tag: "A", n: 1 },
      { _tag: "B" },
      `._tag = "B"`
    ],
    [
      "a field of a tagged member",
      Schema.Union([B, A]),
      Schema.Union([B, Schema.Struct({ ...A.fields, m: Schema.optionalKey(Schema.Int) })]),
      { _tag: "B" },
      { _tag: "A", n: 1, m: 1 },
      ".m"
    ],
    [
      "a member of another kind",
      Schema.NullOr(Schema.Date),
      Schema.NullOr(Schema.Union([Schema.Date, Schema.String])),
      new Date(1),
      "",
      ""
    ],
    ["a field of a class", Old, New, new New(eve.value), new New(blocked.value), ".isBlocked"],
    [
      "a field in a set",
      Schema.ReadonlySet(Before),
      Schema.ReadonlySet(After),
      new Set([eve.value]),
      new Set([blocked.value]),
      "[].isBlocked"
    ]
  ])("allow %s, and old values keep their bytes", (_, old, next, oldValue, newValue, path) => {
    assert.isUndefined(conflictOf(old, next))
    assert.isString(conflictOf(next, old))
    const parts = [oldValue, newValue].map((value) => unknownPart(Schema.encodeSync(next)(value), shapeOf(old.ast)))
    assert.deepStrictEqual(parts, [undefined, path])
    const bytes = byteCodec(next).encode(oldValue).slice()
    assert.deepStrictEqual(byteCodec(old).encode(byteCodec(old).decode(bytes)), bytes)
  })

  it.each<readonly [string, Codec, Codec]>([
    ["a literal of another type", Schema.Literals(["x", "y"]), Schema.Literals(["x", "y", 1])],
    ["a union in place of its member", A, Schema.Union([A, B])],
    [
      "a second tag",
      Schema.NullOr(A),
      Schema.NullOr(Schema.Struct({ ...A.fields, _tag: Schema.Literals(["A", "B"]) }))
    ],
    ["a transformation", Schema.String, Schema.NumberFromString],
    ["another check", Schema.String.check(Schema.isMaxLength(5)), Schema.String.check(Schema.isMaxLength(6))],
    ["a field of a declared type", declared(Before), declared(After)],
    ["a 31st field", wide(30), wide(31)]
  ])("refuse %s", (_, old, next) => assert.isString(conflictOf(old, next)))

  it("name the member that a union has lost", () =>
    assert.strictEqual(
      conflictOf(Schema.Union([A, B]), Schema.Union([A])),
      "x lacks the member whose _tag is the string B"
    ))
})
