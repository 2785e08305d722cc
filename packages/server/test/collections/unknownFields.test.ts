/** The writes of a client that lacks a field of the server's Schema, and how the server learns of that. */
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Effect, Exit, Layer, Option, Schedule, Schema, SchemaGetter } from "effect"
import * as HttpRouter from "effect/http/HttpRouter"
import { RpcClient, RpcSerialization, RpcServer } from "effect/rpc"
import { expect, it } from "vitest"
import { DDoc, DJobs, DList, DMap, DRef, Store } from "@weft/domain"
import { permissionsMap } from "@weft/domain/core/SystemKeys"
import { described } from "../../src/collections/Kind.ts"
import * as Collections from "../../src/Collections.ts"
import { signatureHeader } from "../../src/protocol/calls/signatures.ts"
import { Account, CurrentAccount, Memory } from "../../src/serve/limits/Memory.ts"
import { clientSchemas } from "../../src/serve/schemas/ClientSchemas.ts"
import { mergeOf } from "../../src/serve/schemas/unknownFields.ts"
import { proxy } from "../support/connection.ts"
import { clientOf, oneStore, outcomeOf } from "../support/releases.ts"
import { recorder, run } from "../support/served.ts"

const { Int, optionalKey, String, Struct } = Schema

const releaseOf = (...names: ReadonlyArray<string>) => {
  const value: Schema.Codec<any> = Struct({
    n: Int,
    ...Object.fromEntries(names.map((name) => [name, optionalKey(String)]))
  })
  return {
    map: DMap.make("map", { key: String, value }),
    lines: DMap.make("lines", { key: String, value: Schema.Array(value) }),
    ref: DRef.make("ref", { value, initial: { n: 0 } }),
    list: DList.make("list", { value }),
    doc: DDoc.make("doc", { value: Struct({ parts: Schema.Record(String, value) }), initial: { parts: {} } }),
    jobs: DJobs.make("jobs", { value: String, checkpoint: value, retry: Schedule.recurs(0) })
  }
}
const [older, newer, newest] = [releaseOf(), releaseOf("x"), releaseOf("x", "y")]
const client = Collections.remote(older)
const [withX, edited, kept] = [{ n: 0, x: "x" }, { n: 1 }, { n: 1, x: "x" }]

const connect = Effect.fnUntraced(function* () {
  const { local, serve } = yield* oneStore()
  return { local, use: yield* clientOf(older, yield* serve(newer)) }
})

type Run = Effect.Effect<unknown, unknown, any>
type Cell = { readonly set: (value: any) => Run; readonly get: Run }
type Release = Pick<typeof older, "doc" | "map" | "ref">

const inMap = ({ map }: Release): Cell => ({
  set: (value) => map.getAndSet("k", value),
  get: Effect.map(map.get("k"), Option.getOrThrow)
})
const inRef = ({ ref }: Release): Cell => ({ set: ref.getAndSet, get: ref.get })
const inDoc = ({ doc }: Release): Cell => ({ set: doc.at("parts").at("k").set, get: doc.at("parts").at("k").get })
const { doc, map, ref } = client

const edits: Record<string, readonly [typeof inMap, Run]> = {
  "map.set": [inMap, map.set("k", edited)],
  "map.setMany": [
    inMap,
    map.setMany([
      ["other", edited],
      ["k", edited]
    ])
  ],
  "map.update": [inMap, map.update("k", () => edited)],
  "map.compareAndSet": [
    inMap,
    Effect.flatMap(map.getVersioned("k"), (seen) => map.compareAndSet("k", Option.getOrThrow(seen).version, edited))
  ],
  "ref.set": [inRef, ref.set(edited)],
  "ref.update": [inRef, ref.update(() => edited)],
  "ref.compareAndSet": [inRef, Effect.flatMap(ref.getVersioned, ({ version }) => ref.compareAndSet(version, edited))],
  "doc.set": [inDoc, doc.set({ parts: { k: edited } })],
  "doc.set of a part": [inDoc, doc.at("parts").at("k").set(edited)],
  "doc.update": [inDoc, doc.at("parts").update(() => ({ k: edited }))]
}

it.each([
  ["the server", newer, withX],
  ["the server and a later release", newest, { ...withX, y: "y" }]
])("each edit keeps the fields of %s", (_, writer, stored) =>
  run(
    Effect.gen(function* () {
      const { local, use } = yield* connect()
      for (const [name, [cellOf, edit]] of Object.entries(edits)) {
        yield* use(edit).pipe(
          Effect.ignore,
          Effect.andThen(local(cellOf(writer).set(stored))),
          Effect.andThen(use(edit))
        )
        expect(yield* local(cellOf(writer).get), name).toEqual({ ...stored, ...edited })
      }
    }) as Effect.Effect<void>
  )
)

it("getAndSet discards the fields, and so does the removal of a document's part", () =>
  run(
    Effect.gen(function* () {
      const { local, use } = yield* connect()
      const discarding = [
        [inMap, Effect.map(map.getAndSet("k", edited), Option.getOrThrow)],
        [inRef, ref.getAndSet(edited)],
        [inDoc, doc.at("parts").at("k").getAndSet(edited)]
      ] as const
      for (const [cellOf, getAndSet] of discarding) {
        yield* local(cellOf(newer).set(withX))
        expect([yield* use(getAndSet), yield* local(cellOf(newer).get)]).toEqual([{ n: 0 }, edited])
      }
      yield* Effect.andThen(local(inDoc(newer).set(withX)), use(doc.at("parts").at("k").set(undefined)))
      expect(yield* local(newer.doc.get)).toEqual({ parts: {} })
    }) as Effect.Effect<void>
  ))

it("an edit of a list's item or an array's element is refused, and the error names the field", () =>
  run(
    Effect.gen(function* () {
      const { local, use } = yield* connect()
      yield* local(Effect.all([newer.list.appendAll([withX, { n: 0 }]), newer.lines.set("k", [withX])]))
      const messageOf = (edit: Effect.Effect<unknown, Error, Collections.Remote>) =>
        Effect.map(use(Effect.flip(edit)), ({ message }) => message)
      expect(yield* messageOf(client.list.set(0, edited))).toMatch(/^Undecodable.* at 0 of "list" has the field x,/)
      expect(
        yield* messageOf(
          client.lines.setMany([
            ["other", []],
            ["k", [edited]]
          ])
        )
      ).toMatch(/at "k" of "lines" has the field \S*x,/)
      // These would write nothing anyway.
      for (const expected of ["empty", 1e9] as const)
        expect(yield* use(client.lines.compareAndSet("k", expected, [edited]))).toBe(false)
      yield* use(Effect.all([client.list.set(0, { n: 0 }), client.list.set(1, edited)]))
      expect(yield* local(Effect.all([newer.list.values(), newer.lines.values()]))).toEqual([
        [withX, edited],
        [[withX]]
      ])
    })
  ))

it("a write is refused if an unknown field would become one that the client knows", () =>
  run(
    Effect.gen(function* () {
      const x = optionalKey(String)
      const apiOf = (more: {}) => {
        const value = Schema.Union([Schema.TaggedStruct("A", more), Schema.TaggedStruct("B", { x })])
        return { map: DMap.make("map", { key: String, value: value as Schema.Codec<any> }) }
      }
      const [old, next] = [apiOf({}), apiOf({ x })]
      const { local, serve } = yield* oneStore()
      const use = yield* clientOf(old, yield* serve(next))
      yield* local(next.map.set("k", { _tag: "A", x: "of A" }))
      const exit = yield* use(Effect.exit(Collections.remote(old).map.set("k", { _tag: "B" })))
      expect([outcomeOf(exit), yield* local(next.map.values())]).toEqual(["Undecodable", [{ _tag: "A", x: "of A" }]])
    })
  ))

it("an edit keeps a field beside an encrypted envelope, which differs each time", () =>
  run(
    Effect.gen(function* () {
      let iv = 0
      const secret = Struct({ iv: Int, data: String }).pipe(
        Schema.decodeTo(Schema.Date, {
          decode: SchemaGetter.transform(({ data }) => new Date(data)),
          encode: SchemaGetter.transform((date) => ({ iv: iv++, data: date.toISOString() }))
        })
      )
      const apiOf = (more: {}) => ({ map: DMap.make("map", { key: String, value: Struct({ secret, ...more }) }) })
      const [old, next] = [apiOf({}), apiOf({ x: optionalKey(String) })]
      const { local, serve } = yield* oneStore()
      const use = yield* clientOf(old, yield* serve(next))
      const stored = { secret: new Date(1), x: "kept" }
      yield* Effect.andThen(
        local(next.map.set("k", stored)),
        use(Collections.remote(old).map.set("k", { secret: new Date(2) }))
      )
      expect(yield* local(next.map.values())).toEqual([{ secret: new Date(2), x: "kept" }])
    })
  ))

it("a write replaces a value that the server can't read", () =>
  run(
    Effect.gen(function* () {
      const apiOf = (value: Schema.Codec<any>) => ({ map: DMap.make("map", { key: String, value }) })
      const server = apiOf(Struct({ n: Int.check(Schema.isLessThan(5)), x: optionalKey(String) }))
      const { local, serve } = yield* oneStore()
      const use = yield* clientOf(older, yield* serve(server))
      yield* local(Effect.andThen(server.map.set("a", withX), newer.map.set("b", { n: 5, x: "x" })))
      yield* use(
        map.setMany([
          ["a", edited],
          ["b", edited]
        ])
      )
      expect(yield* local(newer.map.values())).toEqual([kept, edited])
    })
  ))

it("a job's checkpoint keeps its fields", () =>
  run(
    Effect.gen(function* () {
      const { local, use } = yield* connect()
      const retry = local(newer.jobs.retry("job"))
      const failAfter = <E, R>(save: Effect.Effect<void, E, R>) => Effect.andThen(save, Effect.fail("again"))
      yield* local(newer.jobs.add("", { id: "job" }))
      yield* Effect.andThen(
        local(Effect.ignore(newer.jobs.process((_, job) => failAfter(job.saveCheckpoint(withX))))),
        retry
      )
      yield* Effect.andThen(
        use(Effect.ignore(client.jobs.process((_, job) => failAfter(job.saveCheckpoint(edited))))),
        retry
      )
      expect(yield* local(newer.jobs.process((_, job) => job.checkpoint))).toEqual(Option.some(kept))
    })
  ))

const keys = Array.from({ length: 100 }, (_, i) => `key ${i}`)
const count = (sent: ReadonlyArray<Buffer>, text: string) => Buffer.concat(sent).toString().split(text).length - 1
const textOfSignature = '"kind":"collection"'

it("a client sends its signature once for each connection, and only to a server with other Schemas", () =>
  run(
    Effect.gen(function* () {
      const { local, serve } = yield* oneStore()
      const sent: Array<Buffer> = []
      const ports = yield* Effect.forEach([older, newer, newer], (api) =>
        Effect.flatMap(serve(api), (port) => recorder(port, sent))
      )
      let target = ports[0]!
      const link = yield* proxy(() => target)
      const use = yield* clientOf(older, link.port)
      yield* use(map.set("k", edited))
      expect([count(sent, signatureHeader), count(sent, textOfSignature)]).toEqual([1, 0])
      for (target of ports.slice(1)) {
        yield* local(newer.map.setMany(keys.map((key) => [key, withX])))
        link.cut()
        yield* use(map.size)
        sent.length = 0
        // The client sends most of these in batches.
        const setAll = Effect.forEach(keys, (key) => map.set(key, edited), { concurrency: "unbounded" })
        yield* use(Effect.all([map.set("k", edited), setAll, map.remove("k")]))
        expect(count(sent, textOfSignature)).toBe(1)
        expect(yield* local(newer.map.values())).toEqual(keys.map(() => kept))
      }
      // The second of these servers did not have to ask, so each call was sent once.
      expect([count(sent, "map.remove"), count(sent, "batch") > 0]).toEqual([1, true])
    })
  ))

it("concurrent first writes keep their order and the fields", () =>
  run(
    Effect.gen(function* () {
      const { local, use } = yield* connect()
      yield* local(newer.map.setMany(keys.map((key) => [key, withX])))
      const writes = [{ n: 2 }, edited].flatMap((value) => keys.map((key) => map.set(key, value)))
      yield* use(Effect.all(writes, { concurrency: "unbounded" }))
      expect(yield* local(newer.map.values())).toEqual(keys.map(() => kept))
    })
  ))

it("a client sends its signature again if the call that had it did not get that far", () =>
  run(
    Effect.gen(function* () {
      const { local, serve } = yield* oneStore()
      const link = yield* Effect.flatMap(serve(newer), (port) => proxy(() => port))
      const use = yield* clientOf(older, link.port)
      yield* Effect.andThen(local(newer.map.set("k", withX)), use(map.remove("other")))
      link.cut()
      yield* use(map.size)
      // The client gives this call the text, and then fails to encode its payload.
      expect(outcomeOf(yield* use(Effect.exit(map.set("k", { n: 0.5 }))))).toBe("InvalidInput")
      yield* use(map.set("k", edited))
      expect(yield* local(newer.map.get("k"))).toEqual(Option.some(kept))
    })
  ))

it("over HTTP, each write after the first is one request", () =>
  run(
    Effect.gen(function* () {
      let requests = 0
      const counted = HttpRouter.middleware((respond) =>
        Effect.andThen(
          Effect.sync(() => requests++),
          respond
        )
      ).layer
      const routes = Layer.provide(
        RpcServer.layerHttp({ group: Collections.rpcs(newer), path: "/", protocol: "http" }),
        counted
      )
      const server = Layer.provide(HttpRouter.serve(routes, { disableLogger: true }), Collections.layerHandlers(newer))
      const remote = Layer.provide(Collections.layerRemote(older), RpcClient.layerProtocolHttp({ url: "" }))
      const services = Layer.mergeAll(NodeHttpServer.layerTest, RpcSerialization.layerNdjson, Store.layerMemory)
      const use = Effect.provideContext(yield* Layer.build(Layer.provideMerge(Layer.provide(remote, server), services)))
      yield* use(Effect.all([newer.map.set("k", withX), map.set("k", { n: 2 }), map.size]))
      requests = 0
      yield* use(Effect.all([map.set("k", { n: 3 }), map.set("k", edited)]))
      expect([requests, yield* use(newer.map.get("k"))]).toEqual([2, Option.some(kept)])
    })
  ))

const own = described({ value: Struct({ n: Int, x: optionalKey(String) }) })
const { digest, text } = described({ value: Struct({ n: Int }) }).signature()

it("a server keeps one bounded signature for a connection, counts it, and lets no other connection use it", () =>
  run(
    Effect.gen(function* () {
      const account = new Account(new Memory({}), "", () => {})
      const find = (connection: object, header: string) =>
        Effect.isSuccess(Effect.provideService(clientSchemas(own, connection, header), CurrentAccount, account))
      const [first, second] = [{}, {}]
      for (const sent of [text + " ", text.padEnd(1e6), text]) {
        yield* find(first, sent)
        expect(account.memory.total.bytes).toBe(sent.length === 1e6 ? 0 : 2 * sent.length)
      }
      const found = Effect.all([find(first, `${digest}`), find(first, `${digest + 1}`), find(second, `${digest}`)])
      expect(yield* found).toEqual([true, false, false])
    })
  ))

it("with a malformed, cyclic or oversized signature, a write over a value is refused", () =>
  run(
    Effect.gen(function* () {
      const cyclic = JSON.parse(text)
      cyclic.payload.fields.value.shape.fields.n.shape = {
        t: "coded",
        type: cyclic.error,
        encoded: { t: "ref", depth: 2 }
      }
      for (const sent of [
        "{",
        `{"payload":{"t":"array","elements":[],"rest":[]}}`,
        JSON.stringify(cyclic),
        text.padEnd(1e6)
      ]) {
        const merge = mergeOf("map", yield* clientSchemas(own, {}, sent))!
        const exit = yield* Effect.exit(merge(Effect.succeedSome(withX), edited, {}) as Effect.Effect<unknown, unknown>)
        expect(Exit.hasFails(exit)).toBe(true)
      }
    })
  ))

it("a client that lacks only a literal or has a stricter check writes without a read", () =>
  run(
    Effect.gen(function* () {
      const of = (max: number, ...kinds: ReadonlyArray<string>) =>
        described({ value: Struct({ n: Int.check(Schema.isLessThan(max)), kind: Schema.Literals(kinds) }) })
      expect(
        mergeOf("map", yield* clientSchemas(of(9, "a", "b", "c"), {}, of(5, "a", "b").signature().text))
      ).toBeUndefined()
    })
  ))

it("each write of a client replaces a user's permissions whole", () =>
  run(
    Effect.gen(function* () {
      const apiOf = (value: Schema.Codec<any>) => ({ all: DMap.make(permissionsMap, { key: String, value }) })
      const [old, next] = [apiOf(Struct({ n: Int })), apiOf(Struct({ n: Int, x: optionalKey(String) }))]
      const { local, serve } = yield* oneStore()
      const use = yield* clientOf(old, yield* serve(next))
      yield* local(next.all.set("ada", withX))
      yield* use(Collections.remote(old).all.set("ada", edited))
      expect(yield* local(next.all.values())).toEqual([edited])
    })
  ))
