/**
 * Tests the digests (hashes) by which nodes detect that their replicated states have diverged. Equal states must have
 * equal digests.
 */
import { assert, describe, it } from "@effect/vitest"
import {
  Duration,
  Effect,
  Exit,
  HashMap,
  HashSet,
  Logger,
  Option,
  Redacted,
  Schema,
  SchemaGetter,
  Stream
} from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as Replicated from "../../src/Replicated.ts"
import { finish } from "../../src/replicated/digest.ts"
import { COLLIDING, ids, startNode } from "../support/objects.ts"

let nonce = 0
const Encrypted = Schema.String.pipe(
  Schema.decode({
    decode: SchemaGetter.transform((text) => text.split(":")[1]!),
    encode: SchemaGetter.transform((text) => `${nonce++}:${text}`)
  })
)

const adding = (step: number) => ({
  counter: Replicated.define({
    state: Schema.Int,
    initial: 0,
    commands: { inc: {} },
    apply: { inc: (self) => void (self.state += step) }
  })
})

describe("nodes with different states", () => {
  it.live("the one that differs from the majority stops, and recovers from an empty log", () =>
    Effect.gen(function* () {
      const options = { transport: new LocalNetwork(), digestInterval: 10, limits: { keepEntries: 0 } }
      const [a, b, c] = yield* Effect.forEach(ids, (id) => startNode(id, adding(id === "c" ? 2 : 1), options))
      yield* a!.objects.counter.inc()
      const { message } = yield* Effect.flip(c!.node.stopped)
      for (const part of ["state of counter differs from that of a, b", "with an empty log"])
        assert.include(message, part)
      const { changes, read } = c!.objects.counter
      assert.strictEqual((yield* Effect.flip(read())).reason._tag, "Stopped")
      assert.isTrue(Exit.hasDies(yield* Effect.exit(read("local"))))
      assert.strictEqual((yield* Effect.flip(Stream.runHead(changes))).reason._tag, "Stopped")
      yield* c!.node.stop
      // Either node may lead when the third returns. A leader keeps its log until it considers that node dead.
      for (const { node } of [a!, b!])
        while ((yield* Effect.andThen(node.compact, node.status)).firstIndex <= 2) yield* Effect.sleep(20)
      // Its function would give another result again, so the state comes from a snapshot.
      const repaired = yield* startNode("c", adding(2), { ...options, disk: new MemoryDisk() })
      assert.strictEqual(yield* repaired.objects.counter.read(), 1)
    })
  )

  it.live("if no majority agrees, all report the divergence and continue", () =>
    Effect.gen(function* () {
      const options = { transport: new LocalNetwork(), digestInterval: 10 }
      const lines: Array<string> = []
      const logger = Logger.layer([Logger.make(({ message }) => void lines.push(String(message)))])
      const nodes = yield* Effect.provide(
        Effect.forEach(ids, (id, at) => startNode(id, adding(at), options)),
        logger
      )
      yield* nodes[0]!.objects.counter.inc()
      for (const [at, { node, objects }] of nodes.entries()) {
        while (!(yield* node.status).problems.join().includes("no majority agrees")) yield* Effect.sleep(5)
        assert.strictEqual(yield* objects.counter.read(), at)
        while (!lines.some((line) => line.startsWith(`raft node "${node.id}": its state`))) yield* Effect.sleep(5)
      }
    })
  )
})

describe("a digest", () => {
  const instanceOf = (state: Replicated.Codec<any> | Replicated.SnapshotCodec<any>, initial: unknown) =>
    Replicated.define({ state, initial, commands: {}, apply: {} }).start()
  /** These keys have the same hash, so a hash map keeps them in the order in which they came. */
  const colliding = COLLIDING.map((name) => ({ name }))
  const Key = Schema.Struct({ name: Schema.String })
  const mapOf = (keys: typeof colliding, value = 1) =>
    HashMap.fromIterable(keys.map((key) => [key, key === colliding[0] ? value : 0] as const))
  const maps = [mapOf(colliding), mapOf(colliding.toReversed()), mapOf(colliding, 2)] as const
  const Entries = Schema.HashMap(Key, Schema.Int)
  const json: Replicated.SnapshotCodec<{ readonly names: HashSet.HashSet<string> }> = {
    encode: ({ names }) => [Buffer.from(JSON.stringify([...names]))],
    decode: (_, chunk) => ({ names: HashSet.fromIterable<string>(JSON.parse(Buffer.from(chunk).toString())) })
  }
  class User extends Schema.Class<User>("User")({ name: Schema.String }) {}

  it.each<readonly [string, Parameters<typeof instanceOf>[0], unknown, unknown, unknown]>([
    ["a hash map", Entries, ...maps],
    [
      "a secret with a random IV",
      Schema.RedactedFromValue(Encrypted),
      Redacted.make("a"),
      Redacted.make("a"),
      Redacted.make("b")
    ],
    [
      "a hash map in a union",
      Schema.NullOr(Schema.Option(Entries)),
      Option.some(maps[0]),
      Option.some(maps[1]),
      Option.none()
    ],
    [
      "a hash map in chunks",
      Replicated.inChunks(
        Schema.Tuple([Key, Schema.Int]),
        (map: (typeof maps)[0], more) => HashMap.setMany<any, number>(map, more),
        HashMap.empty()
      ),
      ...maps
    ],
    ["a record", Schema.Record(Schema.String, Schema.Int), { b: 1, a: 2 }, { a: 2, b: 1 }, { a: 1, b: 2 }],
    ["a struct", Schema.Array(Key), [{ name: "a" }], [{ name: "a" }], [{ name: "a" }, { name: "a" }]],
    ["a field that is not declared", Key, { name: "a", n: [1] }, { n: [1], name: "a" }, { name: "a", n: [2] }],
    ["a class where a struct is declared", Schema.Struct({}), { name: "a" }, new User({ name: "a" }), { name: "b" }],
    [
      "a field whose key is omitted",
      Schema.Struct({ user: Schema.OptionFromOptionalKey(User) }),
      { user: Option.none() },
      { user: Option.none() },
      { user: Option.some(new User({ name: "a" })) }
    ],
    ["an array", Schema.Array(Schema.Int), [1, 2], [1, 2], [2, 1]],
    ["a class", User, new User({ name: "a" }), new User({ name: "a" }), new User({ name: "b" })],
    ["a duration", Schema.Duration, Duration.millis(1), Duration.nanos(1_000_000n), Duration.millis(2)],
    ["bytes", Schema.Uint8Array, Buffer.from([1]), Uint8Array.of(1), Uint8Array.of(2)],
    [
      "a state with a custom SnapshotCodec",
      json,
      { names: HashSet.make("a") },
      { names: HashSet.make("a"), cache: 1 },
      { names: HashSet.make("b") }
    ]
  ])("of %s is equal for equal states, also after a snapshot", (_, schema, state, equal, other) => {
    const [digest, ofEqual, ofOther] = [state, equal, other].map((one) => finish(instanceOf(schema, one).digest()))
    assert.strictEqual(ofEqual, digest)
    assert.notStrictEqual(ofOther, digest)
    const copy = instanceOf(schema, other)
    const restore = copy.restore()
    for (const chunk of instanceOf(schema, equal).snapshot()) restore.add(chunk)
    restore.finish()
    assert.strictEqual(finish(copy.digest()), digest)
  })

  it("stays the same when a release declares a field that the state has already", () => {
    const state = { name: "a", at: new Date(5), notes: [{ by: "b" }], user: new User({ name: "c" }) }
    const [at, notes] = [Schema.Date, Schema.Array(Schema.Struct({ by: Schema.String }))]
    const digestWith = (fields: Schema.Struct.Fields) =>
      finish(instanceOf(Schema.Struct({ ...Key.fields, user: User, ...fields }) as Replicated.Codec, state).digest())
    assert.strictEqual(digestWith({ at: Schema.optional(at), notes: Schema.optionalKey(notes) }), digestWith({}))
  })

  it("terminates on a cyclic value, and ignores the caches of a class", () => {
    const digestWith = (cache: number) => {
      const user = Object.assign(new User({ name: "a" }), { cache })
      const ring: Array<unknown> = [user]
      ring.push(ring)
      return finish(instanceOf(Schema.Struct({ user: User }), { user, ring }).digest())
    }
    assert.strictEqual(digestWith(1), digestWith(2))
  })

  const numbers = Array.from({ length: 30_000 }, (_, at) => at)
  const Numbers = Schema.Array(Schema.Int)
  const rooms = Replicated.inChunks(
    Schema.Tuple([Schema.Int, Numbers]),
    (map: HashMap.HashMap<number, ReadonlyArray<number>>, more) => HashMap.setMany(map, more),
    HashMap.empty()
  )

  it.each<readonly [string, Parameters<typeof instanceOf>[0], unknown]>([
    [
      "a hash map without chunks",
      Schema.NullOr(Schema.Struct({ entries: Schema.HashMap(Schema.Int, Schema.Int) })),
      { entries: HashMap.fromIterable(numbers.map((key) => [key, key] as const)) }
    ],
    ["a value of a hash map in chunks", rooms, HashMap.make([1, numbers])],
    ["an element of a set", Schema.ReadonlySet(Numbers), new Set([numbers])],
    ["a key of a map", Schema.ReadonlyMap(Numbers, Schema.Int), new Map([[numbers, 1]])]
  ])("is computed in many short steps for %s", (_, schema, state) =>
    assert.isAbove([...instanceOf(schema, state).digest()].length, 10)
  )

  it("does not encode a large value in one step", () => {
    let encoded = 0
    const encode = SchemaGetter.transform((all: ReadonlyArray<number>) => {
      encoded++
      return all.join()
    })
    const decode = SchemaGetter.transform((text: string) => text.split(",").map(Number))
    const steps = [...instanceOf(Schema.String.pipe(Schema.decodeTo(Numbers, { decode, encode })), numbers).digest()]
    assert.deepStrictEqual([steps.length > 10, encoded], [true, 0])
  })
})
