/** A worker leaves work of which it can't see a part to a newer one. Tested for jobs, items and tuples. */
import { Duration, Effect, Fiber, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, DTopic } from "@weft/domain"
import { ignoreNewFields } from "@weft/domain/internal"
import { Collections } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { onStage, type Stage } from "../outages/stage.ts"
import type { Step } from "../outages/table.ts"

const releaseOf = (value: Schema.Codec<any, unknown>) => ({
  jobs: DJobs.make("jobs", { value }),
  items: DQueue.make("items", { value }),
  tuples: StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([Schema.String, value]) })
})
type Release = ReturnType<typeof releaseOf>
type Handler = (value: { readonly id: string }) => Step

const options = { concurrency: 3 }
const kinds: Record<string, { put(h: Release, value: unknown): Step; work(h: Release, handler: Handler): Step }> = {
  jobs: { put: (h, value) => h.jobs.add(value), work: (h, handler) => h.jobs.worker(handler, options) },
  items: { put: (h, value) => h.items.offer(value), work: (h, handler) => h.items.worker(handler, options) },
  tuples: {
    put: (h, value) => h.tuples.out(["refund", value]),
    work: (h, handler) => h.tuples.worker(["refund", any], ([, value]) => handler(value), options)
  }
}

const id = Schema.String
const withDefault = <S extends Schema.Top>(schema: S, value: S["Encoded"]) =>
  schema.pipe(Schema.withDecodingDefaultKey(Effect.succeed(value)))
const Old = Schema.Struct({ id, lines: Schema.optionalKey(Schema.Array(Schema.Struct({ n: Schema.Int }))) })
const New = Schema.Struct({
  id,
  lines: Schema.optionalKey(Schema.Array(Schema.Struct({ n: Schema.Int, cents: withDefault(Schema.Int, 0) }))),
  cents: Schema.optional(Schema.Int),
  wait: withDefault(Schema.DurationFromMillis, 5),
  trace: Schema.optionalKey(Schema.Struct({ span: Schema.String }).annotate({ ignorable: true })),
  note: Schema.optional(Schema.String).annotateKey({ ignorable: true })
})
const refund = (id: string, fields: Partial<typeof New.Type> = {}) => ({ id, wait: Duration.millis(5), ...fields })
const partial = refund("partial", { cents: 500 })

const ways = ["locally", "as a client of a newer server", "as a client of an old server"] as const

const setUp = (stage: Stage, name: string, way: (typeof ways)[number], Newest: Schema.Codec<any, unknown> = New) => ({
  /** Adds work in a new process. */
  put: Effect.fnUntraced(function* (schema: Schema.Codec<any, unknown>, ...values: ReadonlyArray<unknown>) {
    const release = releaseOf(schema)
    yield* (yield* stage.healthy).run(Effect.forEach(values, (value) => kinds[name]!.put(release, value)))
    yield* Effect.sleep("15 seconds")
  }),
  /** Starts a worker, and returns the ids of what it has run. */
  start: Effect.fnUntraced(function* (schema: Schema.Codec<any, unknown>, how = way) {
    const [api, ran] = [releaseOf(schema), Array<string>()]
    const worker = yield* how === "locally"
      ? stage.healthy
      : (yield* stage.server(releaseOf(how === ways[1] ? Newest : schema)))(api)
    // The handles differ only in the service that they need.
    const h = how === "locally" ? api : (Collections.remote(api) as unknown as Release)
    yield* Effect.forkScoped(worker.run(kinds[name]!.work(h, ({ id }) => Effect.sync(() => ran.push(id)))))
    yield* Effect.sleep("5 seconds")
    return ran
  })
})

describe.each(Object.keys(kinds))("%s", (name) => {
  describe.each(ways)("%s", (way) => {
    it(
      "an old worker runs all but the work with a value in a new field",
      onStage(function* (stage) {
        const { put, start } = setUp(stage, name, way)
        yield* put(Old, { id: "old" })
        const old = yield* start(Old)
        const left = [
          partial,
          refund("nested", { lines: [0, 7].map((cents) => ({ n: 1, cents })) }),
          refund("not default", { wait: Duration.millis(6) })
        ]
        const run = [
          refund("default", { lines: [{ n: 1, cents: 0 }] }),
          refund("undefined", { cents: undefined }),
          refund("ignorable", { trace: { span: "a" }, note: "b" })
        ]
        yield* put(New, ...left, ...run)
        expect(old.toSorted()).toEqual(["default", "ignorable", "old", "undefined"])
        expect(stage.logs.join()).toContain("only a newer Schema knows")
        expect((yield* start(New, "locally")).toSorted()).toEqual(["nested", "not default", "partial"])
      })
    )

    it(
      "a field is new to a member of a union although another member has it",
      onStage(function* (stage) {
        const charge = Schema.Struct({ id, type: Schema.Literal("charge"), cents: Schema.Int })
        const unionWith = (fields: Schema.Struct.Fields) =>
          Schema.Union([charge, Schema.Struct({ id, type: Schema.Literals(["refund", "void"]), ...fields })]) as never
        const [before, after] = [unionWith({}), unionWith({ cents: Schema.optionalKey(Schema.Int) })]
        const { put, start } = setUp(stage, name, way, after)
        yield* put(before, { id: "old", type: "refund" })
        const old = yield* start(before)
        const [whole, part] = [{ type: "refund" }, { type: "refund", cents: 5 }]
        yield* put(
          after,
          { id: "partial", ...part },
          { id: "whole", ...whole },
          { id: "charge", type: "charge", cents: 5 }
        )
        expect(old.toSorted()).toEqual(["charge", "old", "whole"])
      })
    )

    it(
      "after a rollback, one command lets the work run, until the next deploy",
      onStage(function* (stage) {
        const { put, start } = setUp(stage, name, way)
        yield* put(Old, { id: "old" })
        yield* put(New, partial)
        const old = yield* start(Old)
        yield* Effect.sleep("1 minute")
        expect(old).toEqual(["old"])
        expect(yield* (yield* stage.healthy).run(ignoreNewFields(name))).toBe(true)
        yield* Effect.sleep("61 seconds")
        expect(old).toEqual(["old", "partial"])
        yield* put(New, partial)
        expect(old).toEqual(["old", "partial"])
      })
    )

    it(
      "a worker that has removed a field runs the work that has it",
      onStage(function* (stage) {
        const { put, start } = setUp(stage, name, way)
        yield* put(New, partial)
        yield* put(Old, { id: "later" })
        expect((yield* start(Old)).toSorted()).toEqual(["later", "partial"])
      })
    )
  })

  it(
    "a worker that has never written does not count as older",
    onStage(function* (stage) {
      const { put, start } = setUp(stage, name, "locally")
      yield* put(New, partial)
      expect(yield* start(Old)).toEqual(["partial"])
    })
  )
})

it.each(ways)("the onDead of an old worker leaves a job with a new field to a newer one, %s", (way) =>
  onStage(function* (stage) {
    const { put } = setUp(stage, "jobs", way)
    const buried: Array<string> = []
    const start = Effect.fnUntraced(function* (schema: typeof Old | typeof New, how: typeof way) {
      const api = releaseOf(schema)
      const worker = yield* how === "locally"
        ? stage.healthy
        : (yield* stage.server(releaseOf(how === ways[1] ? New : Old)))(api)
      // The handles differ only in the service that they need.
      const { jobs } = how === "locally" ? api : (Collections.remote(api) as unknown as Release)
      const onDead = ({ cents, id }: typeof New.Type) => Effect.sync(() => buried.push(`${id} ${cents}`))
      const fiber = yield* Effect.forkScoped(worker.run(jobs.worker(() => Effect.void, { onDead })))
      return yield* Effect.as(Effect.sleep("5 seconds"), fiber)
    })
    const old = yield* Effect.andThen(put(Old, { id: "old" }), start(Old, way))
    const { jobs } = releaseOf(New)
    const late = { startWithin: 1, at: -1_000 }
    yield* (yield* stage.healthy).run(
      jobs.addMany([partial, refund("whole")].map((value) => ({ ...late, id: value.id, value })))
    )
    yield* Effect.sleep("5 seconds")
    expect(buried).toEqual(["whole undefined"])
    yield* Fiber.interrupt(old)
    yield* Effect.andThen(start(New, "locally"), Effect.sleep("1 minute"))
    expect(buried).toEqual(["whole undefined", "partial 500"])
  })()
)

it(
  "old workers that compete for tuples leave those with a new field, and hold back no other",
  onStage(function* (stage) {
    const { put, start } = setUp(stage, "tuples", "locally")
    yield* put(Old, { id: "old" })
    yield* put(New, ...Array.from({ length: 200 }, (_, i) => (i > 110 && i % 10 === 0 ? partial : refund("whole"))))
    const ran: Array<string> = []
    const work = Effect.flatMap(stage.local, ({ run }) =>
      Effect.forkScoped(run(kinds["tuples"]!.work(releaseOf(Old), ({ id }) => Effect.sync(() => ran.push(id)))))
    )
    // With a slow store, the workers conflict, and then reserve their tuples.
    yield* stage.outage(
      { read: 2, commit: 2 },
      Effect.andThen(Effect.replicateEffect(work, 6), Effect.sleep("20 seconds"))
    )
    expect(ran.toSorted()).toEqual(["old", ...Array(192).fill("whole")])
    expect(yield* start(New)).toEqual(Array(8).fill("partial"))
  })
)

type Fields = Record<string, Schema.Codec<any, unknown>>

const tree = (fields: Fields): Schema.Codec<any, unknown> => {
  const Tree: any = Schema.Struct({ ...fields, children: Schema.Array(Schema.suspend(() => Tree)) })
  return Tree
}
const places: Record<string, readonly [(fields: Fields) => Schema.Codec<any, unknown>, (part: object) => unknown]> = {
  "JSON text": [(fields) => Schema.fromJsonString(Schema.Struct(fields)), (part) => part],
  "a record": [(fields) => Schema.Record(id, Schema.Struct(fields)), (part) => ({ cents: part })],
  "a map": [(fields) => Schema.ReadonlyMap(id, Schema.Struct(fields)), (part) => new Map([["a", part]])],
  "a union": [
    (fields) => Schema.Union([Schema.TaggedStruct("A", { cents: Schema.Int }), Schema.TaggedStruct("B", fields)]),
    (part) => ({ _tag: "B", ...part })
  ],
  "a tree": [tree, (part) => ({ id: "", cents: 0, children: [{ ...part, children: [] }] })]
}

describe.each(ways.slice(0, 2))("%s", (way) => {
  it.each(Object.entries(places))("a worker finds a new field, and its default, in %s", (_, [schemaOf, valueOf]) =>
    onStage(function* (stage) {
      const [Before, After] = [{ id }, { id, cents: withDefault(Schema.Int, 0) }].map((fields: Fields) =>
        Schema.Struct({ id, part: schemaOf(fields) })
      )
      const { put, start } = setUp(stage, "items", way, After)
      const work = (cents: number) => ({ id: `${cents}`, part: valueOf({ id: "", cents }) })
      yield* put(Before!, work(0))
      yield* put(After!, work(5), work(0))
      expect(yield* start(Before!)).toEqual(["0", "0"])
    })()
  )
})

it(
  "a worker leaves work with a new field in a text that it can't look into, and runs that without one",
  onStage(function* (stage) {
    const [Before, After] = [Old, Schema.Struct({ ...Old.fields, cents: Schema.optionalKey(Schema.Int) })].map((each) =>
      Schema.StringFromBase64.pipe(Schema.decodeTo(Schema.fromJsonString(each)))
    )
    const { put, start } = setUp(stage, "jobs", "locally")
    yield* put(Before!, { id: "old" })
    yield* put(After!, { id: "partial", cents: 5 }, { id: "whole" })
    expect((yield* start(Before!)).toSorted()).toEqual(["old", "whole"])
  })
)

it(
  "a client that has no struct where its server has one runs all work",
  onStage(function* (stage) {
    const Server = Schema.Struct({ id, part: Schema.Struct({ cents: Schema.Int }) })
    const { put, start } = setUp(stage, "items", ways[1], Server)
    yield* put(Server, { id: "a", part: { cents: 5 } })
    expect(yield* start(Schema.Struct({ id, part: Schema.Record(id, Schema.Int) }))).toEqual(["a"])
  })
)

it(
  "plain takes, lists of jobs and subscriptions get work without its new field",
  onStage(function* (stage) {
    const { run } = yield* stage.healthy
    const old = releaseOf(Old)
    for (const name of Object.keys(kinds)) {
      const { put } = setUp(stage, name, "locally")
      yield* Effect.andThen(put(Old, { id: "old" }), put(New, partial))
    }
    const both = [{ id: "old" }, { id: "partial" }]
    expect(yield* run(Effect.all([old.items.take, old.items.take]))).toEqual(both)
    const tuples = yield* run(Effect.replicateEffect(old.tuples.take(["refund", any]), 2))
    expect(tuples.map(([, value]) => value)).toEqual(both)
    expect((yield* run(old.jobs.list("waiting"))).map(({ value }) => value._tag)).toEqual(["Some", "Some"])

    const [before, after] = [DTopic.make("news", { value: Old }), DTopic.make("news", { value: New })]
    const seen: Array<unknown> = []
    const all = yield* run(before.subscribe("all"))
    yield* Effect.forkScoped(run(all.worker(({ value }) => Effect.sync(() => seen.push(value)))))
    yield* Effect.delay(run(Effect.andThen(before.publish({ id: "old" }), after.publish(partial))), "1 second")
    yield* Effect.sleep("1 second")
    expect(seen).toEqual(both)
    expect(yield* run(ignoreNewFields("news"))).toBe(false)
  })
)
