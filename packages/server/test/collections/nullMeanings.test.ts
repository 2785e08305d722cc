/** In one release a `null` in JSON stands for `undefined`, and in the next for `null`. Neither may become the other. */
import { Changes, DDoc, DJobs, DList, DMap, DQueue, DRef, DTopic } from "@weft/domain"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { Deferred, Effect, Option, Schema, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { described } from "../../src/collections/Kind.ts"
import * as Collections from "../../src/Collections.ts"
import { ClientSchemas } from "../../src/serve/schemas/ClientSchemas.ts"
import { disputesWith } from "../../src/serve/schemas/nullMeanings.ts"
import { clientOf, oneStore, outcomeOf } from "../support/releases.ts"
import { run } from "../support/served.ts"

type Run = Effect.Effect<any, any, any>
type Limit = Schema.Codec<any>

const [Narrow, Wide]: ReadonlyArray<Limit> = [Schema.Int, Schema.NullOr(Schema.Int)]
const key = Schema.String
const valueOf = (limit: Limit) => Schema.Struct({ limit: Schema.optional(limit), note: Schema.optional(Schema.String) })
const outcome = (effect: Run) => Effect.map(Effect.exit(effect), outcomeOf)
const some = (effect: Run) => Effect.map(effect, Option.getOrThrow)

interface Kind {
  readonly make: (value: Schema.Codec<any>) => any
  readonly write: (handle: any, value: unknown) => Run
  /** Returns what was written last. */
  readonly read: (handle: any) => Run
}

const kinds: Record<string, Kind> = {
  map: {
    make: (value) => DMap.make("c", { key, value }),
    write: (h, v) => h.set("a", v),
    read: (h) => some(h.get("a"))
  },
  ref: { make: (value) => DRef.make("c", { value, initial: {} }), write: (h, v) => h.set(v), read: (h) => h.get },
  doc: {
    make: (part) => DDoc.make("c", { value: Schema.Struct({ parts: Schema.Array(part) }), initial: { parts: [] } }),
    write: (h, v) => h.at("parts").set([v]),
    read: (h) => Effect.map(h.at("parts").get, ([part]: any) => part)
  },
  list: { make: (value) => DList.make("c", { value }), write: (h, v) => h.append(v), read: (h) => some(h.get(-1)) },
  queue: { make: (value) => DQueue.make("c", { value }), write: (h, v) => h.offer(v), read: (h) => h.take },
  jobs: {
    make: (value) => DJobs.make("c", { value }),
    write: (h, v) => Effect.andThen(h.remove("a"), h.add(v, { id: "a" })),
    read: (h) => Effect.map(some(h.get("a")), (job: any) => Option.getOrThrow(job.value))
  },
  tuples: {
    make: (value) => StoreTupleSpace.make("c", { tuple: Schema.Tuple([key, value]) }),
    write: (h, v) => h.out(["a", v]),
    read: (h) => Effect.map(h.take(["a", any]), ([, value]: any) => value)
  }
}

/** Returns the server's own handle and the client's, with the functions that run their calls. */
const connect = Effect.fnUntraced(function* (onClient: any, local: any) {
  const store = yield* oneStore()
  const api = { c: onClient }
  const viaClient = yield* clientOf(api, yield* store.serve({ c: local }))
  const remote: any = Collections.remote(api).c
  return { local, locally: store.local, remote, viaClient }
})

const releases = [
  { name: "an old client", client: Narrow!, server: Wide!, sent: undefined, stored: null },
  { name: "a new client", client: Wide!, server: Narrow!, sent: null, stored: undefined }
]

describe.each(releases)("$name", ({ client, sent, server, stored }) => {
  it.each(Object.entries(kinds))("of a %s is refused only the value that would change", (_, { make, read, write }) =>
    run(
      Effect.gen(function* () {
        const { local, locally, remote, viaClient } = yield* connect(make(valueOf(client)), make(valueOf(server)))
        expect(yield* outcome(viaClient(write(remote, { limit: sent })))).toBe("Outdated")
        yield* viaClient(write(remote, { limit: 5, note: undefined }))
        expect(yield* viaClient(read(remote))).toStrictEqual({ limit: 5, note: undefined })
        yield* locally(write(local, { limit: stored }))
        expect(yield* outcome(viaClient(read(remote)))).toBe("Undecodable")
        expect(yield* locally(read(local))).toStrictEqual({ limit: stored })
      }) as Run
    )
  )

  it("is refused it in a batch, and the other calls succeed", () =>
    run(
      Effect.gen(function* () {
        const { make } = kinds["map"]!
        const { local, locally, remote, viaClient } = yield* connect(make(valueOf(client)), make(valueOf(server)))
        const all = (calls: ReadonlyArray<Run>) =>
          viaClient(Effect.all(calls.map(outcome), { concurrency: "unbounded" }))
        yield* viaClient(remote.set("a", {}))
        const sets = yield* all([1, 2, sent, 4].map((limit, i) => remote.set(`${i}`, { limit })))
        expect(sets).toEqual([undefined, undefined, "Outdated", undefined])
        yield* locally(local.set("2", { limit: stored }))
        const gets = yield* all(["0", "1", "2", "3"].map((at) => some(remote.get(at))))
        expect(gets).toEqual([{ limit: 1 }, { limit: 2 }, "Undecodable", { limit: 4 }])
      }) as Run
    ))

  it("does not get it as a message or a change, and can't publish it", () =>
    run(
      Effect.gen(function* () {
        const [a, b] = [client, server].map((limit) => DTopic.make("c", { value: valueOf(limit) }))
        const topic = yield* connect(a, b)
        expect(yield* outcome(topic.viaClient(topic.remote.publish({ limit: sent })))).toBe("Outdated")
        const { make, write } = kinds["doc"]!
        const doc = yield* connect(make(valueOf(client)), make(valueOf(server)))
        const cases = [
          [topic, topic.remote.messages(), topic.local.publish({ limit: stored })],
          [doc, doc.remote.changes(), write(doc.local, { limit: stored })]
        ] as const
        for (const [{ locally, viaClient }, stream, change] of cases) {
          const heard = yield* viaClient(Changes.listen(stream))
          yield* locally(change)
          expect(yield* outcome(viaClient(Stream.runHead(heard)))).toBe("Undecodable")
        }
      }) as Run
    ))

  it("leaves such an item to another worker, and takes the next", () =>
    run(
      Effect.gen(function* () {
        const { make } = kinds["queue"]!
        const { local, locally, remote, viaClient } = yield* connect(make(valueOf(client)), make(valueOf(server)))
        yield* locally(local.offerAll([{ limit: stored }, { limit: 5 }]))
        const seen = yield* Deferred.make<unknown>()
        const worker = viaClient(remote.worker((item: unknown) => Deferred.succeed(seen, item)))
        expect(yield* Effect.raceFirst(Deferred.await(seen), worker)).toEqual({ limit: 5 })
      }) as Run
    ))
})

interface Tree {
  readonly next?: Tree
}

const places: Record<string, readonly [(at: Limit) => Schema.Codec<any>, unknown]> = {
  "the value itself": [(at) => at, null],
  "an array": [(at) => Schema.Array(at), [1, null]],
  "a tuple": [(at) => Schema.Tuple([Schema.Int, at]), [1, null]],
  "a record": [(at) => Schema.Record(key, at), { a: null }],
  "a record with a type tag": [(at) => Schema.Record(key, at), { $weft: "literal", value: { $weft: null } }],
  "an Option": [(at) => Schema.Option(at), { _tag: "Some", value: null }],
  "a Map": [(at) => Schema.ReadonlyMap(key, at), [["a", null]]],
  "a class": [(at) => class extends Schema.Class<object>("A")({ at }) {}, { at: null }],
  "a renamed field": [(at) => Schema.Struct({ at }).pipe(Schema.encodeKeys({ at: "to" })), { to: null }],
  "a recursive Schema": [
    (at) => {
      const tree: Schema.Codec<Tree> = Schema.Struct({ at, next: Schema.optionalKey(Schema.suspend(() => tree)) })
      return tree
    },
    { at: 1, next: { at: 1, next: { at: null } } }
  ]
}

const finderOf = (client: Schema.Constraint, server: Schema.Constraint) => {
  const find = disputesWith(described({ value: server }), described({ value: client }).nulls().outline)
  return (json: unknown) => find?.(Schema.Struct({ result: server }), { result: json })
}

it.each(Object.entries(places))("finds a disputed null in %s", (_, [wrap, json]) => {
  const [narrow, wide] = [Narrow!, Wide!].map((limit) => wrap(Schema.UndefinedOr(limit)))
  expect(finderOf(narrow!, wide!)(json)).toBeDefined()
  expect(finderOf(wide!, narrow!)(json)).toBeDefined()
  expect(finderOf(wide!, wide!)(json)).toBeUndefined()
})

it("lets a null pass that has the same meaning on both sides, even under the same name", () => {
  const make = (limit: Limit) =>
    Schema.TaggedUnion({
      A: { limit: Schema.optional(limit), inner: valueOf(Wide!) },
      B: { limit: Schema.optional(Wide!) }
    })
  const find = finderOf(make(Narrow!), make(Wide!))
  expect(find({ _tag: "A", limit: null, inner: {} })).toBeDefined()
  expect(find({ _tag: "A", limit: { $weft: "undefined", value: null }, inner: { limit: null } })).toBeUndefined()
  expect(find({ _tag: "B", limit: null })).toBeUndefined()
})

it("derives the outline of a client that sends none from its signature", () => {
  const [client, server] = [Narrow!, Wide!].map((limit) => described({ key, value: valueOf(limit) }))
  expect(new ClientSchemas(server!, client!.signature().text).outline).toBe(client!.nulls().outline)
})
