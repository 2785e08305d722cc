/** The limit on the depth of a value. */
import { deserialize, serialize } from "node:v8"
import { Effect, HashMap, Layer, Option, Schema, SchemaTransformation, Stream } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { maxValueDepth } from "../../../src/core/commits/Limits.ts"
import { depthTestOf } from "../../../src/data/schema/codec/valueLimits.ts"
import * as JsonCodec from "../../../src/data/schema/json/JsonCodec.ts"
import { Archive, DDoc, DJobs, DList, DMap, DQueue, DRef, DTopic, Store } from "../../../src/index.ts"
import { jsonCodec } from "../../../src/work/workflows/stored/outcomes.ts"
import { Entry } from "../../../src/work/workflows/stored/entries.ts"

const nested = (depth: number, wrap: (inner: any) => unknown = (inner) => [inner], leaf: unknown = 1): any => {
  let value = leaf
  for (let i = 0; i < depth; i++) value = wrap(value)
  return value
}

const recursive = (level: (self: Schema.Top) => Schema.Top): any => {
  const self: Schema.Top = Schema.Union([Schema.Int, level(Schema.suspend(() => self))])
  return self
}

class Node extends Schema.Class<Node>("Node")({ next: Schema.Union([Schema.Int, Schema.suspend((): any => Node)]) }) {}

const value = Schema.Json
const map = DMap.make("map", { key: Schema.Int, value })

const test = (name: string, body: () => Generator<Effect.Effect<any, any, any>, void, never>) =>
  it(name, () => {
    const store = Store.layer(Layer.succeed(Backend, MemoryBackend.make()))
    return Effect.runPromise(Effect.provide(Effect.gen(body), store) as Effect.Effect<void>)
  })

const limitOf = (call: Effect.Effect<unknown, any, any>) => Effect.map(Effect.flip(call), ({ reason }) => reason.limit)

const levels: Record<string, readonly [any, (inner: any) => unknown]> = {
  Json: [Schema.Json, (next) => ({ next })],
  Unknown: [Schema.Unknown, (next) => [next]],
  Struct: [recursive((next) => Schema.Struct({ next })), (next) => ({ next })],
  Record: [recursive((next) => Schema.Record(Schema.String, next)), (next) => ({ next })],
  Tuple: [recursive((next) => Schema.Tuple([next])), (next) => [next]],
  Option: [recursive(Schema.Option), Option.some],
  Map: [recursive((next) => Schema.ReadonlyMap(Schema.Int, next)), (next) => new Map([[1, next]])],
  HashMap: [recursive((next) => Schema.HashMap(Schema.Int, next)), (next) => HashMap.make([1, next])],
  Set: [recursive(Schema.ReadonlySet), (next) => new Set([next])],
  Class: [Node, (next) => new Node({ next }, { disableChecks: true })]
}

for (const [name, [schema, wrap]] of Object.entries(levels)) {
  test(`${name}: the limit itself passes, and more is refused`, function* () {
    const own = DMap.make("own", { key: Schema.Int, value: schema })
    expect(depthTestOf(schema.ast)!(nested(maxValueDepth, wrap))).toBe(false)
    for (const depth of [maxValueDepth + 1, 20_000])
      expect(yield* limitOf(own.set(2, nested(depth, wrap)))).toBe("maxValueDepth")
  })
}

test("every collection refuses a cyclic value", function* () {
  const cyclic: Array<Schema.Json> = []
  cyclic.push(cyclic, cyclic)
  const calls = [
    map.setMany([[1, cyclic]]),
    DList.make("list", { value }).append(cyclic),
    DQueue.make("queue", { value }).offer(cyclic),
    DTopic.make("topic", { value }).publish(cyclic),
    DJobs.make("jobs", { value }).add(cyclic),
    DRef.make("ref", { value, initial: 1 }).set(cyclic),
    DDoc.make("doc", { value: Schema.Struct({ value }), initial: { value: 1 } }).set({ value: cyclic }),
    // The casts let a value of the wrong depth past the compiler.
    DMap.make("keys", { key: recursive(Schema.Array) as typeof Schema.Int, value }).set(cyclic as any, 1)
  ]
  for (const call of calls) expect(yield* limitOf(call)).toBe("maxValueDepth")
})

test("a job whose result is too deep is dead, and its worker continues", function* () {
  const jobs = DJobs.make("deep", { value: Schema.Int, result: value })
  const ids = [yield* jobs.add(maxValueDepth + 1, { maxAttempts: 1 }), yield* jobs.add(maxValueDepth)] as const
  yield* Effect.forkChild(jobs.worker((depth) => Effect.succeed(nested(depth))))
  expect(yield* jobs.awaitResult(ids[1])).toEqual(nested(maxValueDepth))
  yield* Effect.flip(jobs.awaitResult(ids[0]))
  expect(JSON.stringify(yield* jobs.list("dead"))).toContain("maxValueDepth")
})

test("a field that the Schema does not declare may be cyclic", function* () {
  const rows = DMap.make("rows", { key: Schema.Int, value: Schema.Struct({ value }) })
  const row = { value: [1], owner: {} }
  row.owner = { row }
  yield* rows.setMany(new Map([[1, row]]).entries())
  expect(yield* rows.values()).toEqual([{ value: [1] }])
})

test("a value that the application's own encoder makes flat may be cyclic", function* () {
  const graph = Schema.Uint8Array.pipe(
    Schema.decodeTo(
      Schema.Any,
      SchemaTransformation.transform<any, Uint8Array>({ decode: deserialize, encode: (it) => serialize(it) })
    )
  )
  const graphs = DMap.make("graphs", { key: Schema.Int, value: Schema.Struct({ graph, value }) })
  const node = { next: {} }
  node.next = node
  yield* graphs.set(1, { graph: node, value: 1 })
  expect(yield* graphs.values()).toEqual([{ graph: node, value: 1 }])
})

test("JSON far beyond valueBytes is refused before it is encoded", function* () {
  const { reason } = yield* Effect.flip(map.set(1, new Array(10_000).fill("x".repeat(1_000_000))))
  expect(reason).toMatchObject({ limit: "valueBytes", actual: 68_000_000 })
})

it("a Schema of bounded depth needs no walk", () => {
  const flat = Schema.Struct({
    at: Schema.Date,
    tags: Schema.Array(Schema.Option(Schema.String)),
    why: Schema.Defect()
  })
  expect(depthTestOf(flat.ast)).toBeUndefined()
})

it("JSON of any depth can be sent, unless it is cyclic", () => {
  const codec = JsonCodec.of(Schema.Unknown)
  const deep = nested(10_000, (next) => [{ next }], new Date(0))
  const read = Schema.decodeSync(codec)(Schema.encodeSync(codec)(deep))
  expect(nested(10_000, ([{ next }]) => next, read)).toEqual(new Date(0))
  const innermost: Array<unknown> = []
  innermost.push(nested(1_000, (next) => [next], innermost))
  expect(() => Schema.encodeSync(codec)(innermost)).toThrow("contains itself")
})

test("a workflow checks its values, and not the entries around them", function* () {
  const { encode } = jsonCodec(value)
  expect((yield* Effect.flip(encode(nested(maxValueDepth + 1)))).message).toContain("maxValueDepth")
  const journal = DMap.make("journal", { key: Schema.Int, value: Entry })
  yield* journal.set(1, { at: 0, value: { value: yield* encode(nested(maxValueDepth)) } })
  expect(yield* journal.size).toBe(1)
})

test("a deep value of an earlier export is imported, read, exported again and removed", function* () {
  const exported = Stream.mkString(Archive.export([map]))
  const imported = (text: string) => Stream.runDrain(Archive.import([map], Stream.succeed(text), { replace: true }))
  yield* map.set(1, "here")
  const deep = JSON.stringify(nested(1_500))
  const edited = (yield* exported).replace('"here"', deep)
  for (const text of [edited, edited.replace(deep, JSON.stringify(nested(maxValueDepth + 1)))])
    expect((yield* Effect.flip(imported(text))).message).toContain("maxValueDepth")

  yield* imported(edited.replace(`,"maxDepth":${maxValueDepth}`, ""))
  yield* imported(yield* exported)
  expect(JSON.stringify(Option.getOrThrow(yield* map.get(1)))).toBe(deep)
  expect(yield* limitOf(map.update(1, (stored) => stored))).toBe("maxValueDepth")
  yield* map.remove(1)
  expect(yield* map.size).toBe(0)
})
