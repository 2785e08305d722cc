/** A state or a payload either reads back as it was written, or is refused. */
import { assert, describe, it } from "@effect/vitest"
import { Duration, Effect, Exit, HashMap, Logger, Option, Result, Schema, SchemaGetter } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { restartable } from "../support/objects.ts"

const Counts = Schema.Record(Schema.String.check(Schema.isMaxLength(3)), Schema.Int)
const Rounded = Schema.Int.pipe(
  Schema.decodeTo(Schema.Number, { decode: SchemaGetter.passthrough(), encode: SchemaGetter.transform(Math.round) })
)
class Tally extends Schema.Class<Tally>("Tally")({ counts: Counts }) {}

const soleNode = () => restartable("a", new LocalNetwork(), { members: { a: "a" }, tickMillis: 2 })

describe("a snapshot", () => {
  const snapshotOf = (state: Replicated.Codec<any> | Replicated.SnapshotCodec<any>, initial: unknown) => [
    ...Replicated.define({ state, initial, trusted: true, commands: {}, apply: {} }).start().snapshot()
  ]
  const [short, long] = [{ ada: 1 }, { ada: 1, grace: 2 }]

  it.each<readonly [string, Replicated.Codec<any>, unknown, unknown, string]>([
    ["a key that a record rejects", Counts, short, long, ".grace"],
    ["such a key in a JSON string", Schema.fromJsonString(Counts), short, long, ".grace"],
    [
      "such a key in a class",
      Tally,
      new Tally({ counts: short }),
      Object.assign(new Tally({ counts: {} }), { counts: long }),
      ".counts.grace"
    ],
    [
      "such a key in containers",
      Schema.HashMap(Schema.Int, Schema.Option(Schema.Result(Schema.NullOr(Counts), Schema.String))),
      HashMap.make([1, Option.some(Result.succeed(short))], [2, Option.none()]),
      HashMap.make([1, Option.some(Result.succeed(long))]),
      "[].value.success.grace"
    ],
    ["a date as JSON", Schema.Unknown, { at: [1, null], no: undefined }, { at: [new Date(0)] }, ".at[]"],
    ["a map as JSON", Schema.Unknown, {}, new Map([[1, 1]]), ""],
    [
      "a member of a union that an earlier one takes",
      Schema.Union([Schema.Struct({ x: Schema.Int }), Schema.TaggedStruct("T", { x: Schema.Int })]),
      { x: 1 },
      { _tag: "T", x: 1 },
      ""
    ],
    ["a number that is rounded", Rounded, 1, 1.5, ""]
  ])("refuses %s", (_, schema, kept, lost, path) => {
    snapshotOf(schema, kept)
    assert.throws(() => snapshotOf(schema, lost), `state${path} would not read back`)
    const chunked = Replicated.inChunks(schema, (all: ReadonlyArray<unknown>, more) => [...all, ...more], [])
    snapshotOf(chunked, [kept])
    assert.throws(() => snapshotOf(chunked, [kept, lost]), `state[]${path} would not read back`)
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

  it.live("that would drop a key is not made, so a restart loses nothing", () =>
    Effect.gen(function* () {
      const counts = Replicated.define({
        state: Counts,
        initial: {},
        commands: { add: { payload: Schema.String } },
        apply: { add: (self, name) => void (self.state = { ...self.state, [name]: 1 }) }
      })
      const lines: Array<string> = []
      const logger = Logger.layer([Logger.make(({ message }) => void lines.push(String(message)))])
      const { start } = yield* soleNode()
      const { node, objects } = yield* Effect.provide(start({ counts }), logger)
      yield* Effect.andThen(objects.counts.add("grace"), node.compact)
      while (lines.length === 0 && node.driver.raft.snapshotIndex === 0) yield* Effect.sleep(1)
      assert.deepStrictEqual(yield* (yield* start({ counts })).objects.counts.read(), { grace: 1 })
      assert.include(lines[0], "no snapshot can keep the state of counts: state.grace would not read back")
    })
  )
})

it.live("a payload that would lose a key is not sent, but its transformation may round", () =>
  Effect.gen(function* () {
    const { objects } = yield* (yield* soleNode()).start({ x: Objects.dict(Rounded, Counts) })
    const { reason } = yield* Effect.flip(objects.x.set({ key: 1, value: { grace: 1 } }))
    assert.strictEqual(reason._tag, "InvalidPayload")
    assert.include(reason.message, "payload.value.grace would not read back")
    yield* objects.x.set({ key: 1.75, value: { ada: 1 } })
    assert.deepStrictEqual([...(yield* objects.x.read())], [[2, { ada: 1 }]])
  })
)
