/**
 * `ServerFunction` and `ServerQuery` accept the same payloads as Effect's `Rpc`. The stack traces of their failures
 * show where they are defined.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as AtomRegistry from "effect/reactivity/AtomRegistry"
import * as References from "effect/References"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { DCounter, DJobs, DMap, Store, Tx } from "@weft/domain"
import * as Api from "../../src/Api.ts"
import * as Atoms from "../../src/Atoms.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

const Range = Schema.Struct({ from: Schema.BigInt, to: Schema.BigInt }).check(
  Schema.makeFilter(({ from, to }) => from <= to || "it ends before it begins")
)

class Span extends Schema.Class<Span>("Span")(Range) {
  get length() {
    return Number(this.to - this.from)
  }
}

const success = Schema.Number
const sized = { size: Schema.Int.pipe(Schema.withConstructorDefault(Effect.succeed(20))) }
const declared = {
  like: Api.fn("like"),
  count: Api.query("count", { success }),
  ofStruct: Api.fn("ofStruct", { payload: Range, success }),
  ofClass: Api.fn("ofClass", { payload: Span, success }),
  length: Api.query("length", { payload: Span, success })
}

const likes = DCounter.make("likes")
const seats = DMap.make("seats", { key: Schema.Int, value: Schema.Int })
const mistakes = { defect: Effect.die("bug"), undeclared: Effect.fail("oops"), hidden: seats.get(1.5) }
const inner = Tx.fn("inner")(
  ({ kind }: { readonly kind: keyof typeof mistakes }) => mistakes[kind] as Effect.Effect<void>
)
const kinds = Schema.Literals(["defect", "undeclared", "hidden"])

const implemented = Api.implement(declared, {
  like: ServerFunction.make("like", { run: () => Effect.as(likes.add(1), "ignored") }),
  count: ServerQuery.make("count", { ...declared.count.options, run: () => likes.get }),
  ofStruct: ServerFunction.make("ofStruct", {
    payload: Range,
    success,
    run: ({ from, to }) => Effect.succeed(Number(to - from))
  }),
  ofClass: ServerFunction.make("ofClass", { ...declared.ofClass.options, run: (span) => Effect.succeed(span.length) }),
  length: ServerQuery.make("length", { payload: Span, success, run: (span) => Effect.succeed(span.length) })
})
const api = {
  ...implemented,
  size: ServerQuery.make("size", { payload: sized, success, run: ({ size }) => Effect.succeed(size) }),
  resize: ServerFunction.make("resize", {
    payload: Schema.TaggedStruct("Resize", sized),
    success: Schema.String,
    run: ({ _tag, size }) => Effect.succeed(`${_tag} ${size}`)
  }),
  write: ServerFunction.make("write", { payload: { kind: kinds }, run: inner }),
  read: ServerQuery.make("read", { payload: { kind: kinds }, run: inner }),
  jobs: DJobs.make("jobs", { value: Schema.Int })
}
const remote = Collections.remote(api)

const start = Effect.fnUntraced(function* (rawStore = false) {
  const log: Array<string> = []
  const logger = Logger.make(({ cause, message }) => log.push(`${String(message)} ${Cause.pretty(cause)}`))
  const server = yield* StoreServer.layerWith(api, { port: 0, rawStore }).pipe(
    Layer.provideMerge(Store.layerMemory),
    Layer.provide([Logger.layer([logger]), Layer.succeed(References.MinimumLogLevel, "Warn")]),
    Layer.build
  )
  const address = String(Context.get(server, SocketServer).address)
  return { address, log, services: Context.merge(server, yield* Layer.build(Client.layer(api, `weft://${address}`))) }
})

const first = <A, E, R>(results: Stream.Stream<A, E, R>) => Effect.map(Stream.runHead(results), Option.getOrThrow)
const stackOf = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.map(Effect.flip(Effect.sandbox(self)), Cause.pretty)
const range = { from: 1n, to: 4n }

it("a payload may be absent, a struct or a class, in remote and in direct calls", () =>
  run(
    Effect.gen(function* () {
      const { services } = yield* start()
      yield* Effect.gen(function* () {
        for (const handles of [api, remote, Api.remote(declared)]) {
          const before = yield* handles.count()
          yield* handles.like()
          yield* handles.like({})
          expect(yield* first<number, unknown, any>(handles.count.live())).toBe(before + 2)
          for (const span of [range, new Span(range)]) {
            for (const call of [handles.ofStruct, handles.ofClass, handles.length]) expect(yield* call(span)).toBe(3)
            expect(yield* first<number, unknown, any>(handles.length.live(span))).toBe(3)
          }
        }
        expect(yield* remote.like(undefined, { idempotencyKey: "a" })).toBeUndefined()
        for (const span of [range, new Span(range)])
          expect(yield* remote.ofClass(span, { idempotencyKey: "b" })).toBe(3)
        for (const call of [remote.ofStruct, remote.ofClass, remote.length, api.ofClass]) {
          const { reason } = yield* Effect.flip<number, any, any>(call({ from: 2n, to: 1n }))
          expect([reason._tag, reason.message]).toEqual(["InvalidInput", expect.stringContaining("ends before")])
        }
      }).pipe(Effect.provideContext(services as Context.Context<any>))
    })
  ))

it("a call applies the constructor defaults of its payload's Schema", () =>
  run(
    Effect.gen(function* () {
      const { services } = yield* start()
      yield* Effect.gen(function* () {
        for (const { resize, size } of [api, remote]) {
          expect([yield* size({}), yield* size({ size: 1 }), yield* resize({})]).toEqual([20, 1, "Resize 20"])
          expect(yield* first<number, unknown, any>(size.live({}))).toBe(20)
        }
        for (const input of [{}, { size: 20 }])
          expect(yield* remote.resize(input, { idempotencyKey: "a" })).toBe("Resize 20")
      }).pipe(Effect.provideContext(services as Context.Context<any>))
    })
  ))

it("a direct call passes an instance of a payload's subclass unchanged", async () => {
  class Named extends Span.extend<Named>("Named")({ name: Schema.String }) {}
  const echo = ServerFunction.make("echo", { payload: Span, success: Span, run: (span) => Effect.succeed(span) })
  const named = new Named({ ...range, name: "a" })
  expect(await run(Effect.provide(echo(named), Store.layerMemory))).toBe(named)
})

it("atoms accept an absent payload, and an instance of a class", () =>
  run(
    Effect.gen(function* () {
      const atoms = Atoms.make(declared, `ws://${(yield* start()).address}`)
      const registry = Context.get(yield* Layer.build(AtomRegistry.layer), AtomRegistry.AtomRegistry)
      yield* Effect.promise(() => registry.get(atoms.mutation("like").promise)())
      expect(yield* AtomRegistry.getResult(registry, atoms.query("count"))).toBe(1)
      expect(yield* AtomRegistry.getResult(registry, atoms.query("length", new Span(range)))).toBe(3)
    })
  ))

it("a declaration throws if its payload is neither fields, a struct nor a class", () => {
  for (const make of [ServerFunction.make, ServerQuery.make, Api.fn, Api.query] as Array<any>)
    for (const payload of [Schema.String, { id: String }, null])
      expect(() => make("f", { payload })).toThrow('The payload of "f" must be')
})

const definitionFrames =
  /at inner \(definition\) \(.*functionPayloads\.test\.ts.*at (write|read) \(definition\) \(.*functionPayloads\.test\.ts/s

it.each([false, true])("a failure's stack is logged, and sent only to a trusted caller (%s)", (seesDefects) =>
  run(
    Effect.gen(function* () {
      const { log, services } = yield* start(seesDefects)
      yield* Effect.gen(function* () {
        for (const kind of kinds.literals) {
          const live = first(remote.read.live({ kind }))
          for (const call of [
            remote.write({ kind }),
            remote.write({ kind }, { idempotencyKey: kind }),
            remote.read({ kind }),
            live
          ]) {
            const stack = yield* stackOf(call)
            expect(log.splice(0).join("\n"), kind).toMatch(definitionFrames)
            // Clients share the run of a live query, so none gets its defect.
            if (seesDefects && call !== live && kind !== "hidden") expect(stack).toMatch(definitionFrames)
            else expect(stack).not.toMatch(/functionPayloads|inner/)
          }
        }
        const id = yield* api.jobs.add(1)
        yield* Effect.exit(api.jobs.process(() => Effect.die(new Error("bug"))))
        expect(JSON.stringify(yield* remote.jobs.failures(id)).includes("functionPayloads")).toBe(seesDefects)
      }).pipe(Effect.provideContext(services))
    })
  )
)
