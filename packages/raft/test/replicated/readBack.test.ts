/** The state or payload of a replicated object must round-trip through its Schema unchanged, or be refused. */
import { inspect } from "node:util"
import { assert, describe, it } from "@effect/vitest"
import { Duration, Effect, Equal, Exit, HashMap, HashSet, Logger, Option, Result, Schema, SchemaGetter } from "effect"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { COLLIDING, soleNode } from "../support/objects.ts"

const Counts = Schema.Record(Schema.String.check(Schema.isMaxLength(3)), Schema.Int)
const Rounded = Schema.Int.pipe(
  Schema.decodeTo(Schema.Number, { decode: SchemaGetter.passthrough(), encode: SchemaGetter.transform(Math.round) })
)
class Tally extends Schema.Class<Tally>("Tally")({ counts: Counts }) {}

describe("a snapshot", () => {
  const instanceOf = (state: Replicated.Codec<any> | Replicated.SnapshotCodec<any>, initial: unknown) =>
    Replicated.define({ state, initial, trusted: true, commands: {}, apply: {} }).start()
  const snapshotOf: (...args: Parameters<typeof instanceOf>) => Array<Uint8Array> = (state, initial) => [
    ...instanceOf(state, initial).snapshot()
  ]
  const chunksOf = (schema: Replicated.Codec<any>) =>
    Replicated.inChunks(schema, (all: ReadonlyArray<unknown>, more) => [...all, ...more], [])
  const [short, long] = [{ ada: 1 }, { grace: 2, ada: 1 }]
  const Point = Schema.Struct({ x: Schema.Int, y: Schema.optional(Schema.Int) })
  const Loads = Schema.Record(Schema.String, Schema.Int)
  const loads = { west: 0, north: 0, east: 0 }
  const points = [
    { x: 1, y: 2 },
    { y: 3, x: 4 },
    { y: undefined, x: -0 }
  ]
  const Tree: Replicated.Codec<any> = Schema.Record(
    Schema.String,
    Schema.suspend(() => Tree)
  )

  it.each<readonly [string, Replicated.Codec<any>, unknown]>([
    ["the order of a record", Loads, loads],
    ["the key order of nested records", Tree, { b: { z: {}, y: {} }, a: {} }],
    ["the field order of a struct", Schema.Array(Point), points],
    [
      "the order of a record with literal keys",
      Schema.Record(Schema.Literals(["east", "north", "west"]), Schema.Int),
      loads
    ],
    [
      "the field order in the keys and values of a Map",
      Schema.ReadonlyMap(Point, Loads),
      new Map(points.map((key) => [key, { ...loads }]))
    ],
    ["the key order of records in a set", Schema.HashSet(Loads), HashSet.make(loads, long)],
    ["the order of colliding keys", Schema.HashSet(Schema.String), HashSet.fromIterable(COLLIDING.toReversed())],
    ["a key named __proto__", Loads, JSON.parse(`{ "z": 1, "__proto__": 2, "a": 3 }`)],
    ["a field that is not declared", Point, { note: { by: ["ada"] }, x: 1 }],
    ["that a record has no prototype", Schema.Array(Loads), [Object.assign(Object.create(null), loads), loads]],
    ["a lone surrogate", Schema.Array(Schema.String), ["a", "😀".slice(0, 1)]],
    ["a key that a check refuses", Counts, long],
    ["a key that a check refuses, in a JSON string", Schema.fromJsonString(Counts), long],
    ["a key that a check refuses, in a class", Tally, Object.assign(new Tally({ counts: {} }), { counts: long })],
    [
      "a key that a check refuses, in containers",
      Schema.HashMap(Schema.Int, Schema.Option(Schema.Result(Schema.NullOr(Counts), Schema.String))),
      HashMap.make([1, Option.some(Result.succeed(long))], [2, Option.none()])
    ]
  ])("keeps %s", (_, schema, value) => {
    for (const [codec, state] of [
      [schema, value],
      [chunksOf(schema), [value, value]]
    ] as const) {
      const copy = instanceOf(codec, state)
      const restore = copy.restore()
      for (const chunk of snapshotOf(codec, state)) restore.add(chunk)
      restore.finish()
      assert.notStrictEqual(copy.state, state)
      assert.isTrue(Equal.equals(copy.state, state))
      assert.strictEqual(inspect(copy.state, { depth: null }), inspect(state, { depth: null }))
    }
  })

  it.each<readonly [string, Replicated.Codec<any>, unknown, unknown, string]>([
    ["a date that is not declared", Point, { x: 1 }, { x: 1, at: new Date(0) }, ".at"],
    [
      "a key with a field that is not declared",
      Schema.HashSet(Point),
      HashSet.make({ x: 1 }),
      HashSet.make({ x: 1, z: 1 }),
      "[].z"
    ],
    ["a date as JSON", Schema.Unknown, { at: [1, null], no: undefined }, { at: [new Date(0)] }, ".at[]"],
    ["a map as JSON", Schema.Unknown, {}, new Map([[1, 1]]), ""],
    [
      "a member of a union that would decode as an earlier member",
      Schema.Union([Schema.Struct({ x: Schema.Int }), Schema.TaggedStruct("T", { x: Schema.Int })]),
      { x: 1 },
      { _tag: "T", x: 1 },
      ""
    ],
    ["a number that is rounded", Rounded, 1, 1.5, ""]
  ])("refuses %s", (_, schema, kept, lost, path) => {
    snapshotOf(schema, kept)
    assert.throws(() => snapshotOf(schema, lost), `state${path} would not read back`)
    const chunked = chunksOf(schema)
    snapshotOf(chunked, [kept])
    assert.throws(() => snapshotOf(chunked, [kept, lost]), `state[]${path} would not read back`)
  })

  it("keeps a declared field that a getter supplies", () => {
    class Cart extends Schema.Class<Cart>("Cart")({ price: Schema.Int }) {
      get total() {
        return 2 * this.price
      }
    }
    const State = Schema.Struct({
      cart: Schema.Struct({ price: Schema.Int, total: Schema.Int }),
      error: Schema.Struct({ message: Schema.String })
    })
    const state = { cart: new Cart({ price: 3 }), error: new Error("no") }
    const copy = instanceOf(State, state)
    const restore = copy.restore()
    for (const chunk of snapshotOf(State, state)) restore.add(chunk)
    restore.finish()
    assert.deepStrictEqual(copy.state, { cart: { price: 3, total: 6 }, error: { message: "no" } })
  })

  it("accepts a state whose copy differs only in what its Schema does not describe", () => {
    const State = Schema.Struct({
      counts: Counts,
      job: Schema.Union([Schema.TaggedStruct("Open", { by: Schema.String }), Schema.TaggedStruct("Done", {})]),
      note: Schema.optional(Schema.String),
      wait: Schema.Duration,
      bytes: Schema.Uint8Array,
      failure: Schema.Defect(),
      exit: Schema.Exit(Schema.Int, Schema.String, Schema.Defect())
    })
    const [failure, wait, job] = [new Error("no"), Duration.nanos(1_000_000n), { _tag: "Done", by: "ada" }]
    snapshotOf(State, {
      counts: short,
      job,
      note: undefined,
      wait,
      bytes: Buffer.of(1),
      failure,
      exit: Exit.die(failure),
      excess: 1
    })
  })

  it.live("that would round a value is not made, so a restart loses nothing", () =>
    Effect.gen(function* () {
      const counts = Replicated.define({
        state: Schema.Record(Schema.String, Rounded),
        initial: {},
        commands: { add: { payload: Schema.String } },
        apply: { add: (self, name) => void (self.state = { ...self.state, [name]: 1.5 }) }
      })
      const lines: Array<string> = []
      const logger = Logger.layer([Logger.make(({ message }) => void lines.push(String(message)))])
      const { start } = yield* soleNode()
      const { node, objects } = yield* Effect.provide(start({ counts }), logger)
      yield* Effect.andThen(objects.counts.add("grace"), node.compact)
      while (lines.length === 0 && node.driver.raft.snapshotIndex === 0) yield* Effect.sleep(1)
      assert.deepStrictEqual(yield* (yield* start({ counts })).objects.counts.read(), { grace: 1.5 })
      assert.include(lines[0], "no snapshot can keep the state of counts: state.grace would not read back")
    })
  )
})

it.live("a payload is refused if encoding would drop a key, but not if its Schema rounds a number", () =>
  Effect.gen(function* () {
    const { objects } = yield* (yield* soleNode()).start({ x: Objects.dict(Rounded, Counts) })
    const { reason } = yield* Effect.flip(objects.x.set({ key: 1, value: { grace: 1 } }))
    assert.strictEqual(reason._tag, "InvalidPayload")
    assert.include(reason.message, "payload.value.grace would not read back")
    yield* objects.x.set({ key: 1.75, value: { ada: 1 } })
    assert.deepStrictEqual([...(yield* objects.x.read())], [[2, { ada: 1 }]])
  })
)
