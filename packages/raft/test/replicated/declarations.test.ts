/** Releases of an application whose objects differ. `releases.simulation.test.ts` has random ones. */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Order, Schema, SchemaGetter, SchemaTransformation } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { byteCodec, type Codec } from "../../src/replicated/Definition.ts"
import { conflict, fits, shapeOf } from "../../src/replicated/Shape.ts"
import { ids, restartable, startNode } from "../support/objects.ts"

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

/** A node that is the only member. Each start ends the one before. */
const soleNode = () => restartable("a", new LocalNetwork(), { members: { a: "a" }, tickMillis: 2 })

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

  it.live("that a function has put into a snapshot is not dropped by a rollback", () =>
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
    })
  )
})

describe("a node does not start", () => {
  const number = (initial: number) => Replicated.define({ state: Schema.Int, initial, commands: {}, apply: {} })
  const cases: ReadonlyArray<readonly [string, Replicated.Definitions[string], Replicated.Definitions[string]]> = [
    [
      "maxSize of x is 2, but Infinity in the cluster",
      Objects.queue(Schema.Int),
      Objects.queue(Schema.Int, { maxSize: 2 })
    ],
    ["order of x is descending", Objects.list(Schema.Int), Objects.list(Schema.Int, Order.flip(Order.Number))],
    ["x has another initial state", number(0), number(1)],
    ["x.add: payload has another type", Objects.set(Schema.Int), Objects.set(Schema.String)]
  ]
  for (const [text, old, next] of cases) {
    it.live(`if ${text}`, () =>
      Effect.gen(function* () {
        const { start } = yield* soleNode()
        yield* (yield* start({ counter: Objects.counter, x: old })).objects.counter.inc()
        const { message } = yield* Effect.flip(start({ counter: Objects.counter, x: next }))
        for (const part of [text, "add one with a new name"]) assert.include(message, part)
        assert.strictEqual(yield* (yield* start({ counter: Objects.counter, x: old })).objects.counter.inc(), 2)
      })
    )
  }

  it.live("with other limits of sessions", () =>
    Effect.gen(function* () {
      const options = { transport: new LocalNetwork(), disk: new MemoryDisk(), members: { a: "a" }, tickMillis: 2 }
      yield* Effect.scoped(Effect.flatMap(startNode("a", before, options), ({ objects }) => objects.users.set(eve)))
      const error = yield* Effect.flip(startNode("a", before, { ...options, limits: { maxSessions: 5 } }))
      assert.include(error.message, "maxSessions of the limits is 5")
    })
  )

  it.live("if a check of its own refuses a command in its log", () =>
    Effect.gen(function* () {
      const below = (max: number) => ({ x: Objects.set(Schema.Int.check(Schema.makeFilter((n) => n < max))) })
      const { start } = yield* soleNode()
      yield* Effect.forEach([7, 1], (yield* start(below(10))).objects.x.add)
      assert.include((yield* Effect.flip(start(below(5)))).message, `can't read the payload of a command "add"`)
    })
  )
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

describe("shapes", () => {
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

  it.each<readonly [string, Codec, Codec, unknown, unknown]>([
    [
      "a second literal",
      Schema.Struct({ a: Schema.Literal("x") }),
      Schema.Struct({ a: Schema.Literals(["x", "y"]) }),
      { a: "x" },
      { a: "y" }
    ],
    ["a second tagged member", Schema.Union([A]), Schema.Union([B, A]), { _tag: "A", n: 1 }, { _tag: "B" }],
    [
      "a member of another kind",
      Schema.NullOr(Schema.Date),
      Schema.NullOr(Schema.Union([Schema.Date, Schema.String])),
      new Date(1),
      ""
    ],
    ["a field of a class", Old, New, new New(eve.value), new New(blocked.value)],
    [
      "a field in a set",
      Schema.ReadonlySet(Before),
      Schema.ReadonlySet(After),
      new Set([eve.value]),
      new Set([blocked.value])
    ]
  ])("allow %s, and old values keep their bytes", (_, old, next, oldValue, newValue) => {
    assert.isUndefined(conflictOf(old, next))
    assert.isString(conflictOf(next, old))
    const fitting = [oldValue, newValue].map((value) => fits(Schema.encodeSync(next)(value), shapeOf(old.ast)))
    assert.deepStrictEqual(fitting, [true, false])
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
})
