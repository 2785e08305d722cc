/** Tests that exports lose nothing: whatever Schema a value was written under, and whoever exports and imports it. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaTransformation from "effect/SchemaTransformation"
import * as Catalog from "../../../src/admin/Catalog.ts"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as DList from "../../../src/data/collections/DList.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Stamp, StampSchema } from "../../../src/data/schema/keys/Key.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Prng from "../../../testing/Prng.ts"
import { exactText } from "../schemas/exactText.ts"
import { build, drawPlan, formatPlan } from "../schemas/Plan.ts"
import { exportText, importText, inNewStore } from "./archiveLaws.ts"
import type { Law } from "./concurrentLaws.ts"

type AnyCodec = Schema.Codec<any, any>
type Named = { readonly name: string }
type Run<A> = Effect.Effect<A, unknown, Store>

/** A collection of any kind. */
interface Holder {
  readonly handle: Named
  readonly add: (value: unknown) => Run<unknown>
  readonly read: Run<unknown>
}

const holderOf = <C extends Named>(
  handle: C,
  add: (handle: C, value: any) => Run<unknown>,
  read: (handle: C) => Run<unknown>
): Holder => ({
  handle,
  add: (value) => add(handle, value),
  read: read(handle)
})

/** One collection of each kind that has a Schema for single values. */
const holdersOf = (
  name: string,
  value: AnyCodec,
  migrations: ReadonlyArray<Migrations.Migration<any, any>> = []
): ReadonlyArray<Holder> => {
  const options = { value, migrations }
  return [
    holderOf(
      DMap.make(`${name}-map`, { ...options, key: Schema.Int }),
      (map, each) => Effect.flatMap(map.size, (size) => map.set(size, each)),
      (map) => map.entries()
    ),
    holderOf(
      DRef.make(`${name}-ref`, { ...options, initial: undefined }),
      (ref, each) => ref.set(each),
      (ref) => ref.get
    ),
    holderOf(
      DList.make(`${name}-list`, options),
      (list, each) => list.append(each),
      (list) => list.values()
    ),
    holderOf(
      DQueue.make(`${name}-queue`, options),
      (queue, each) => queue.offer(each),
      (queue) => queue.values()
    ),
    holderOf(
      DTopic.make(`${name}-topic`, options),
      (topic, each) => topic.publish(each),
      (topic) => topic.values({ limit: 1_000 })
    ),
    holderOf(
      // Migrations don't convert results.
      DJobs.make(`${name}-jobs`, { ...options, result: migrations.length > 0 ? undefined : value }),
      (jobs, each) => Effect.andThen(jobs.add(each), jobs.process(Effect.succeed)),
      (jobs) => Effect.map(jobs.list("completed"), (found) => found.map((job) => [job.value, job.result]))
    )
  ]
}

/** A document whose parts have this Schema. */
const objectsOf = (name: string, part: AnyCodec, initial: unknown): ReadonlyArray<Holder> => {
  const value = Schema.Struct({ a: part, all: Schema.Record(Schema.String, part) })
  return [
    holderOf(
      DDoc.make(`${name}-doc`, { value, initial: { a: initial, all: {} } }),
      (doc, a) => doc.set({ a, all: { a } }),
      (doc) => doc.get
    )
  ]
}

const addMany = (holders: ReadonlyArray<Holder>, values: ReadonlyArray<unknown>): Run<void> =>
  Effect.forEach(holders, ({ add }) => Effect.forEach(values, add), { discard: true })

/**
 * Exports with and without the program, and imports both ways: into a new store that `prepare` has written to, and back
 * into this one. The program must read the same each time. Returns the export.
 */
const checkCopies = Effect.fnUntraced(function* (
  holders: ReadonlyArray<Holder>,
  label: string,
  prepare: Run<unknown> = Effect.void
) {
  const handles = holders.map(({ handle }) => handle)
  const readAll = Effect.forEach(holders, ({ read }) => Effect.map(read, exactText))
  const before = yield* readAll
  const text = yield* exportText(handles)
  const withoutProgram = Catalog.ofExport(text.slice(0, text.indexOf("\n")))
  assert.equal(yield* exportText(withoutProgram), text, label)
  for (const importing of [handles, withoutProgram]) {
    const copy = Effect.andThen(importText(importing, text, true), readAll)
    assert.deepEqual(yield* inNewStore(Effect.andThen(prepare, copy)), before, label)
  }
  yield* importText(handles, text, true)
  assert.deepEqual(yield* readAll, before, label)
  return text
})

/** Checks the exports of `count` generated Schemas. */
export const checkGeneratedExports = Effect.fnUntraced(function* (count: number) {
  const random = Prng.make(Prng.chooseSeed())
  for (let i = 0; i < count; i++) {
    const plan = drawPlan(random)
    const { drawValue, schema } = build(plan)
    const holders = [...holdersOf(`exact-${i}`, schema), ...objectsOf(`exact-${i}`, schema, drawValue(random))]
    yield* addMany(holders, [drawValue(random), drawValue(random)])
    const label = `${formatPlan(plan)}. Replay: WEFT_SEED=${random.seed}`
    assert.doesNotMatch(yield* checkCopies(holders, label), /"\$weft":"stored"/, `Not readable: ${label}`)
  }
})

const Old = Schema.Struct({ price: Schema.Int, phone: Schema.String })
const New = Schema.Struct({ price: Schema.Number, phones: Schema.optionalKey(Schema.Array(Schema.String)) })
const up = ({ phone, price }: typeof Old.Type) => ({ price: 100 * price, phones: [phone] })
const migrations = [Migrations.migration(Old, up)]

class Point {
  readonly x: number
  constructor(x: number) {
    this.x = x
  }
}

const pointLink = () =>
  Schema.link<Point>()(
    Schema.Number,
    SchemaTransformation.transform({ decode: (x) => new Point(x), encode: ({ x }) => x })
  )

export const exactExportLaws: ReadonlyArray<Law> = [
  {
    name: "export: values of generated Schemas are readable JSON, and come back the same",
    run: checkGeneratedExports(1)
  },
  {
    name: "export: members of a union that JSON writes alike, and types of the user's own, come back the same",
    run: Effect.gen(function* () {
      const own = Schema.instanceOf(Point, { toCodecJson: pointLink })
      const value = Schema.Union([
        Schema.Date,
        Schema.String,
        Schema.BigInt,
        Schema.Uint8Array,
        Schema.Null,
        Schema.Undefined,
        own
      ])
      const holders = [...holdersOf("alike", value), ...objectsOf("alike", value, null)]
      yield* addMany(holders, [
        "007",
        7n,
        "Room 12",
        new Uint8Array([1, 2, 3]),
        undefined,
        null,
        new Point(-0),
        new Date(5)
      ])
      yield* checkCopies(holders, "unions")
    })
  },
  {
    name: "export: values that have no JSON of their own are exported as their bytes",
    run: Effect.gen(function* () {
      const holders = holdersOf("raw", Schema.Record(Schema.String, Schema.String)).slice(0, 1)
      yield* addMany(holders, [{ $weft: "stored", value: "AwAAYQ==" }])
      const opaque = holdersOf("opaque", Schema.declare(Schema.is(Schema.Int), { toCodecJson: () => undefined }))
      yield* addMany(opaque, [7])
      yield* checkCopies([...holders, ...opaque], "bytes")
    })
  },
  {
    name: "export: a struct or record that a document stores in one cell is readable JSON",
    run: Effect.gen(function* () {
      const struct = Schema.Struct({ a: Schema.Int })
      const value = Schema.Struct({
        suspended: Schema.suspend(() => struct),
        withDefault: struct.pipe(Schema.withDecodingDefault(Effect.succeed({ a: 0 }))),
        record: Schema.Record(Schema.TemplateLiteral(["a", Schema.String]), Schema.Int)
      })
      const initial = { suspended: { a: 1 }, withDefault: { a: 2 }, record: { a: 3 } }
      const doc = DDoc.make("one-cell", { value, initial })
      yield* doc.set(initial)
      const holders = [{ handle: doc, add: () => Effect.void, read: doc.get }]
      assert.doesNotMatch(yield* checkCopies(holders, "one cell"), /"\$weft":"stored"/)
    })
  },
  {
    name: "export: keys come back the same",
    run: Effect.gen(function* () {
      const part = Schema.Union([
        Schema.String,
        Schema.BigInt,
        Schema.Uint8Array,
        Schema.Number,
        Schema.Null,
        StampSchema
      ])
      const key = Schema.Union([part, Schema.Tuple([part, Schema.Boolean])])
      const holders = [
        holderOf(
          DMap.make("keys-map", { key, value: Schema.Int }),
          (map, each) => map.set(each, 1),
          (map) => map.keys()
        ),
        holderOf(
          DSet.make("keys-set", { value: key }),
          (set, each) => set.add(each),
          (set) => set.values()
        )
      ]
      yield* addMany(holders, [
        "7",
        7n,
        7,
        "Infinity",
        Infinity,
        "AQ==",
        new Uint8Array([1]),
        null,
        new Stamp(1, 2),
        ["7", true],
        [7n, true]
      ])
      yield* checkCopies(holders, "keys")
    })
  },
  {
    name: "export: old values keep their Schema, so their migration runs once, also in a store with other schema numbers",
    run: Effect.gen(function* () {
      const [before, after] = [holdersOf("old", Old), holdersOf("old", New, migrations)]
      yield* addMany(before, [{ price: 1, phone: "123" }])
      yield* addMany(
        after.filter(({ handle }) => handle.name !== "old-ref"),
        [{ price: 200 }]
      )
      const text = yield* checkCopies(after, "into an empty store")
      assert.match(text, /"value":\{"phone":"123","price":1\},"schema":1\}/)
      yield* checkCopies(after, "into a store that knows only the new Schema", addMany(after, [{ price: 5 }]))
      assert.deepEqual(yield* after[2]!.read, [{ price: 100, phones: ["123"] }, { price: 200 }])
      // The old program can't read the new values, but it exports them.
      assert.equal(
        yield* exportText(before.map(({ handle }) => handle)),
        yield* exportText(after.map(({ handle }) => handle))
      )
    })
  },
  {
    name: "export: a document keeps its old parts until its migration has run",
    run: Effect.gen(function* () {
      const initial = { price: 0, phone: "" }
      yield* DDoc.make("parts-doc", { value: Old, initial }).set({ price: 1, phone: "123" })
      const options = { migrations, initial: { price: 0, phones: [] } }
      const holders = [
        holderOf(
          DDoc.make("parts-doc", { ...options, value: New }),
          (doc, each) => doc.at("phones").set(each),
          (doc) => doc.get
        )
      ]
      yield* checkCopies(holders, "before the migration")
      yield* addMany(holders, [["456"]])
      yield* checkCopies(holders, "after the migration")
      for (const { read } of holders) assert.deepEqual(yield* read, { price: 100, phones: ["456"] })
    })
  },
  {
    name: "export: a finished migration stays finished, and an earlier export needs it again",
    run: Effect.gen(function* () {
      const key = Schema.Int
      const migrating = DMap.make("finished", { key, value: New, migrations })
      const without = () => DMap.make("finished", { key, value: New })
      yield* DMap.make("finished", { key, value: Old }).set(1, { price: 1, phone: "123" })
      const earlier = yield* exportText([migrating])
      yield* Migrations.migrate(migrating)
      yield* checkCopies(
        [
          holderOf(
            without(),
            (map, each) => map.set(2, each),
            (map) => map.entries()
          )
        ],
        "finished"
      )
      assert.match(String(yield* Effect.flip(importText([without()], earlier, true))), /has a different Schema/)
      yield* importText([migrating], earlier, true)
      assert.deepEqual(yield* migrating.get(1), Option.some({ price: 100, phones: ["123"] }))
      assert.equal((yield* Effect.flip(without().get(1))).reason._tag, "SchemaMismatch")
    })
  }
]
