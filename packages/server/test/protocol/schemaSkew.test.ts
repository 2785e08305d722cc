/**
 * A client whose Schemas differ from the server's gets the right value or an error, never another value. `theirs` is
 * the server's API, and `ours` the client's.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaIssue from "effect/SchemaIssue"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DDoc, DJobs, DMap, DQueue, DTopic, Migrations, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../src/client/Remote.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { clientOf, oneStore, outcomeOf } from "../support/releases.ts"
import { run } from "../support/served.ts"

const { Int, NullOr, optional, optionalKey, String, Struct, Union } = Schema
const tagged = (tag: string) => Schema.TaggedStruct(tag, { n: Int })
const oneOf = (...tags: ReadonlyArray<string>) => Struct({ a: optionalKey(Union(tags.map(tagged))) })

type Case = readonly [name: string, server: Schema.Codec<any>, client: Schema.Codec<any>, value: unknown, fits: boolean]

const cases: ReadonlyArray<Case> = [
  ["a value that became nullable", String, NullOr(String), "ab", true],
  ["optional and optionalKey", Struct({ a: optional(String) }), Struct({ a: optionalKey(String) }), { a: "x" }, true],
  ["a new member of a union", oneOf("a", "b"), oneOf("a", "b", "c"), { a: { _tag: "c", n: 1 } }, false],
  ["a new field", Struct({ a: Int }), Struct({ a: Int, b: optionalKey(Int) }), { a: 1, b: 2 }, false],
  ["a new field that is absent", Struct({ a: Int }), Struct({ a: Int, b: optionalKey(Int) }), { a: 1 }, true],
  ["another type", String, Int, 4, false]
]

it.each(cases)("a write stores its value intact, or fails: %s", (_, ofServer, ofClient, value, isCompatible) => {
  const apiOf = (value: Schema.Codec<any>) => ({ notes: DMap.make("notes", { key: String, value }) })
  const [theirs, ours] = [apiOf(ofServer), apiOf(ofClient)]
  return run(
    Effect.gen(function* () {
      const served = Layer.provide(StoreServer.layerWith(theirs, { port: 0 }), Store.layer(MemoryBackend.layer()))
      const { address } = Context.get(yield* Layer.build(served), SocketServer)
      const url = `weft://127.0.0.1:${"port" in address ? address.port : 0}`
      const set = Effect.provide(Collections.remote(ours).notes.set("k", value), Client.layer(ours, url))
      expect(Exit.isSuccess(yield* Effect.exit(set))).toBe(isCompatible)
      const stored = yield* Effect.provide(Collections.remote(theirs).notes.get("k"), Client.layer(theirs, url))
      expect(stored).toEqual(isCompatible ? Option.some(value) : Option.none())
    })
  )
})

const apiWithAddress = (address: Schema.Codec<any>) => {
  const value = Struct({ homes: Schema.Record(String, address) })
  const initial = { homes: {} }
  return {
    map: DMap.make("map", { key: String, value }),
    doc: DDoc.make("doc", { value, initial }),
    queue: DQueue.make("queue", { value }),
    topic: DTopic.make("topic", { value }),
    jobs: DJobs.make("jobs", { value })
  }
}

type Addresses = ReturnType<typeof apiWithAddress>

/** Serves an API, and returns a function that runs effects in a client with `ours`. */
const connect = Effect.fnUntraced(function* (theirs: Addresses, ours: Addresses) {
  const backend = Layer.succeed(Backend, MemoryBackend.make())
  const served = Layer.provide(StoreServer.layerWith(theirs, { port: 0 }), Store.layer(backend))
  const { address } = Context.get(yield* Layer.build(served), SocketServer)
  const url = `weft://127.0.0.1:${"port" in address ? address.port : 0}`
  const client = yield* Layer.build(Client.layer(ours, url))
  return { inClient: Effect.provideContext(client), inOther: Effect.provide(Layer.fresh(Store.layer(backend))) }
})

const writesOf = (api: Addresses, main: object) => {
  const { doc, jobs, map, queue, topic } = Collections.remote(api)
  const value = { homes: { main } }
  const writes: ReadonlyArray<Effect.Effect<unknown, StoreError, Remote>> = [
    map.setMany([["k", value]]),
    doc.at("homes").set(value.homes),
    queue.offer(value),
    topic.publish(value),
    jobs.add(value)
  ]
  return writes
}

const [City, CityAndZip] = [Struct({ city: String }), Struct({ city: String, zip: optionalKey(String) })]

it("a server that lacks a field refuses a write that has it", () =>
  run(
    Effect.gen(function* () {
      const ours = apiWithAddress(CityAndZip)
      const { inClient } = yield* connect(apiWithAddress(City), ours)
      for (const write of writesOf(ours, { city: "Oslo", zip: "1" }))
        expect((yield* inClient(Effect.flip(write))).message).toMatch(/^SchemaMismatch.*main\.zip, which the server/)
      yield* inClient(Effect.all(writesOf(ours, { city: "Oslo" })))
    })
  ))

it("an item that a client can't read is not taken", () =>
  run(
    Effect.gen(function* () {
      const theirs = apiWithAddress(Struct({ city: Schema.Literals(["Oslo", "Rome"]) }))
      const ours = apiWithAddress(Struct({ city: Schema.Literals(["Oslo", "Bern"]) }))
      const { inClient, inOther } = yield* connect(theirs, ours)
      const value = { homes: { main: { city: "Rome" } } }
      yield* inOther(Effect.andThen(theirs.queue.offer(value), theirs.map.set("k", value)))
      const { map, queue } = Collections.remote(ours)
      const takes: ReadonlyArray<Effect.Effect<unknown, StoreError, Remote>> = [
        queue.take,
        queue.poll,
        map.remove("k"),
        map.takeFirst()
      ]
      for (const take of takes) {
        expect((yield* inClient(Effect.flip(take))).message).toMatch(/^Undecodable/)
        expect(yield* inOther(Effect.all([theirs.queue.values(), theirs.map.values()]))).toEqual([[value], [value]])
      }
    })
  ))

it("the clients of a server can't write after another process has dropped the collections", () =>
  run(
    Effect.gen(function* () {
      const api = apiWithAddress(City)
      const { inClient, inOther } = yield* connect(api, api)
      const writes = writesOf(api, { city: "Oslo" })
      yield* inClient(Effect.all(writes))
      yield* inOther(Effect.forEach(Object.keys(api), (name) => Migrations.drop(name)))
      for (const write of writes) expect((yield* inClient(Effect.flip(write))).message).toMatch(/was dropped/)
    })
  ))

const decodedBy = (decode: SchemaGetter.Getter<string, string>) =>
  String.pipe(Schema.decode({ decode, encode: SchemaGetter.passthrough() }))

const throwing = decodedBy(
  SchemaGetter.transform(() => {
    throw new Error("a secret detail")
  })
)

/** Writes `value` to a map and to a document, which the server decodes in different places. Returns the errors. */
const refusalsOf = Effect.fnUntraced(function* <A>(
  ofServer: Schema.Codec<A, any>,
  ofClient: Schema.Codec<A, any>,
  value: A
) {
  const apiOf = (part: Schema.Codec<A, any>) => ({
    map: DMap.make("map", { key: String, value: part }),
    doc: DDoc.make("doc", { value: Struct({ part: optionalKey(part) }), initial: {} })
  })
  const [theirs, ours] = [apiOf(ofServer), apiOf(ofClient)]
  const use = yield* clientOf(ours, yield* (yield* oneStore()).serve(theirs))
  const { doc, map } = Collections.remote(ours)
  const exits = yield* use(Effect.forEach([map.set("k", value), doc.set({ part: value })], Effect.exit))
  expect(yield* use(Effect.all([map.size, doc.get]))).toEqual([0, {}])
  return exits
})

it("a server whose decoder throws refuses the payload, and hides the defect from the client", () =>
  run(
    Effect.map(refusalsOf(throwing, decodedBy(SchemaGetter.passthrough()), "x"), (exits) => {
      expect(exits.map(outcomeOf)).toEqual(["Outdated", "InvalidInput"])
      expect(exits.join()).not.toContain("secret")
    })
  ))

it("a value that fails its Schema's check after encoding gives InvalidInput, not Outdated", () => {
  const Cents = Schema.BigDecimal.check(Schema.makeFilter(({ scale }) => scale === 2))
  return run(
    Effect.map(refusalsOf(Cents, Cents, BigDecimal.fromStringUnsafe("100.00")), (exits) =>
      expect(exits.map(outcomeOf)).toEqual(["InvalidInput", "InvalidInput"])
    )
  )
})

it.each([
  ["throws", throwing],
  ["is forbidden", decodedBy(SchemaGetter.transformEffect(() => Effect.fail(new SchemaIssue.Forbidden({}))))]
])("a write that the server rejects is Outdated if the client's own decoder %s", (_, ofClient) =>
  run(
    Effect.map(refusalsOf(String.check(Schema.isMinLength(2)), ofClient, "x"), ([set]) =>
      expect(outcomeOf(set!)).toBe("Outdated")
    )
  )
)
