/** What a server of collections does around each call: permissions of users, a limit for each connection, and defects. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcServer from "effect/rpc/RpcServer"
import { SocketServer } from "effect/socket/SocketServer"
import * as TestClock from "effect/testing/TestClock"
import { describe, expect, it } from "vitest"
import { DMap, DQueue, Store, type StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { toData } from "@weft/tuplespace/internal/client"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Tcp from "../../src/Tcp.ts"
import { protocol, serve as listenTo } from "../support/connection.ts"
import { run, serve } from "../support/served.ts"

const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.Int })
const collections = {
  notes,
  inbox,
  /** In some tests, the store fails or hangs whenever this map is read. */
  faulty: DMap.make("faulty", { key: Schema.String, value: Schema.String }),
  tasks: StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
}
const client = Collections.remote(collections)

const token = Redacted.make("administrator")
const users = { ada: Redacted.make("a") }

/** Serves the collections, and returns a function that runs a program with a connection. */
const served = (
  server: Partial<Tcp.ServerOptions> = {},
  options?: Collections.ServerOptions
): Effect.Effect<
  <A, E>(
    program: Effect.Effect<A, E, Collections.Remote | RpcClient.Protocol>,
    token?: Redacted.Redacted
  ) => Effect.Effect<A, E>,
  StoreError,
  Scope.Scope | Store
> =>
  Effect.map(
    Layer.build(
      RpcServer.layer(Collections.rpcs(collections), { disableTracing: true }).pipe(
        Layer.provide(Collections.layerHandlers(collections, options)),
        Layer.provideMerge(Tcp.layerServer({ port: 0, ...server }))
      )
    ),
    (context) => {
      const { address } = Context.get(context, SocketServer)
      const port = "port" in address ? address.port : 0
      return (program, token) =>
        Effect.provide(
          program,
          Collections.layerRemote(collections, { timeout: "1 minute" }).pipe(
            Layer.provideMerge(Tcp.layerClient({ port, token }))
          )
        )
    }
  )

const reasonOf = <A, R>(self: Effect.Effect<A, StoreError, R>) =>
  Effect.map(Effect.flip(self), ({ reason }) => reason._tag)

/** A store in memory, with methods that a test overrides. It has no synchronous methods, like a store on a network. */
const storeWith = (change: (backend: Backend["Service"]) => Partial<Backend["Service"]>) =>
  Layer.effect(
    Backend,
    Effect.map(Backend, (backend) => {
      const { capabilities, changes, commit, outcome, read } = backend
      return Backend.of({ capabilities, changes, commit, outcome, read, ...change(backend) })
    })
  ).pipe(Layer.provide(MemoryBackend.layer()))

const inMemory = <A, E>(program: Effect.Effect<A, E, Scope.Scope | Store>, store = Store.layerMemory) =>
  run(Effect.provide(program, store))

describe("a user of served collections", () => {
  it("may use what an administrator has allowed, until the permission is revoked", () =>
    inMemory(
      Effect.gen(function* () {
        const shared = yield* Effect.context<Store>()
        const connect = yield* served({ token, users })
        yield* connect(client.notes.set("a", "1"), token)
        const refused = Effect.all([
          reasonOf(client.notes.get("a")),
          reasonOf(client.inbox.offer(1)),
          reasonOf(Stream.runDrain(client.notes.changes()))
        ])
        expect(yield* connect(refused, users.ada)).toEqual(["Denied", "Denied", "Denied"])

        yield* permissions.set("ada", { read: ["note*"], write: ["inbox"] })
        const allowed = Effect.gen(function* () {
          expect(yield* client.notes.entries()).toEqual([["a", "1"]])
          expect(yield* reasonOf(client.notes.set("a", "2"))).toBe("Denied")
          expect(yield* reasonOf(client.notes.remove("a"))).toBe("Denied")
          yield* client.inbox.offer(1)
          expect(yield* client.inbox.take).toBe(1)
          // The revocation also ends waiting calls and streams.
          const waits = yield* Effect.forkChild(reasonOf(client.inbox.take))
          const listens = yield* Effect.forkChild(reasonOf(Stream.runDrain(client.notes.changes())))
          yield* Effect.sleep("50 millis")
          yield* Effect.provide(permissions.remove("ada"), shared)
          expect(yield* Fiber.join(waits)).toBe("Denied")
          expect(yield* Fiber.join(listens)).toBe("Denied")
        })
        yield* connect(allowed, users.ada)
        expect(yield* notes.get("a")).toMatchObject({ value: "1" })
      })
    ))

  it("stops waiting for a tuple, with Denied, when its permission is revoked", () =>
    inMemory(
      Effect.gen(function* () {
        const connect = yield* served({ token, users })
        yield* permissions.set("ada", { read: [], write: ["tasks"] })
        const take = client.tasks.take(["job", any])
        const waits = yield* Effect.forkChild(connect(Effect.all([take, reasonOf(take)]), users.ada))
        yield* collections.tasks.out(["job", 1])
        while ((yield* collections.tasks.interests).length !== 1) yield* Effect.sleep("1 millis")
        yield* permissions.remove("ada")
        expect(yield* Fiber.join(waits)).toEqual([["job", 1], "Denied"])
      })
    ))

  it("gets the result of a take that is retried after a revocation, but can't requeue the entry", () =>
    inMemory(
      Effect.gen(function* () {
        const connect = yield* served({ token, users })
        // The stored outcome includes the taken entry, and so is too long for one value.
        const long = "\u{1f600}".repeat(900)
        yield* notes.set("a", long)
        yield* permissions.set("ada", { read: [], write: ["notes"] })
        const shared = yield* Effect.context<Store>()
        const repeated = Effect.gen(function* () {
          const raw = yield* RpcClient.make(Collections.rpcs(collections))
          const taken = raw["notes.takeFirst"]({}, { headers: { "weft-call": "me:1" } })
          expect(yield* taken).toMatchObject({ value: ["a", long] })
          yield* Effect.provide(permissions.remove("ada"), shared)
          expect(yield* taken).toMatchObject({ value: ["a", long] })
          expect(yield* reasonOf(client.notes.remove("a"))).toBe("Denied")
          const id = { series: "me", sequence: 1 }
          expect(yield* Effect.flip(raw["notes.requeue"](id))).toMatchObject({ reason: { _tag: "Denied" } })
          // Requeuing to a queue needs no permission, but works only for items of that queue.
          expect(yield* Effect.flip(raw["inbox.requeue"](id))).toMatchObject({ reason: { _tag: "InvalidInput" } })
          expect(yield* Effect.provide(notes.size, shared)).toBe(0)
          yield* Effect.provide(permissions.set("ada", { write: ["notes"] }), shared)
          yield* raw["notes.requeue"](id)
        })
        yield* connect(Effect.scoped(repeated), users.ada)
        expect(yield* notes.get("a")).toMatchObject({ value: long })
      }),
      Store.layer(MemoryBackend.layer({ limits: { valueBytes: 4_000 } }))
    ))

  it("learns that a call of a tuple space took effect, even if it is retried after a revocation", () =>
    inMemory(
      Effect.gen(function* () {
        const connect = yield* served({ token, users })
        yield* permissions.set("ada", { read: [], write: ["tasks"] })
        const shared = yield* Effect.context<Store>()
        const repeated = Effect.gen(function* () {
          const raw = yield* RpcClient.make(Collections.rpcs(collections))
          const template = JSON.stringify(toData(["job", any]))
          const out = raw["tasks.out"]({ tuple: ["job", 1] }, { headers: { "weft-call": "out:1" } })
          const take = raw["tasks.take"]({ template, which: "oldest" }, { headers: { "weft-call": "take:1" } })
          yield* out
          expect(yield* take).toEqual([["job", 1]])
          yield* Effect.provide(permissions.remove("ada"), shared)
          yield* out
          expect(yield* take).toEqual([["job", 1]])
          expect(yield* reasonOf(client.tasks.out(["job", 2]))).toBe("Denied")
        })
        yield* connect(Effect.scoped(repeated), users.ada)
        expect(yield* collections.tasks.count([any, any])).toBe(0)
      })
    ))

  it("can't store anything without a permission, not even by requeuing what it never took", () =>
    inMemory(
      Effect.gen(function* () {
        const connect = yield* served({ token, users })
        const requeue = Effect.gen(function* () {
          const raw = yield* RpcClient.make(Collections.rpcs(collections))
          const denied = { reason: { _tag: "Denied" } }
          // The server can't record that the take must do nothing, so it must not confirm that.
          expect(yield* Effect.flip(raw["notes.requeue"]({ series: "me", sequence: 1 }))).toMatchObject(denied)
          expect(yield* Effect.flip(raw["tasks.requeue"]({ series: "me", sequence: 1 }))).toMatchObject(denied)
          expect(yield* reasonOf(client.notes.set("a", "b"))).toBe("Denied")
        })
        yield* connect(Effect.scoped(requeue), users.ada)
        expect(yield* Catalog.list).toEqual([])
      })
    ))

  it("needs a token that the server knows", () =>
    inMemory(
      Effect.gen(function* () {
        const connect = yield* served({ token, users })
        expect(yield* connect(reasonOf(client.notes.get("a")), Redacted.make("wrong"))).toBe("Denied")
        expect(yield* connect(reasonOf(client.notes.get("a")))).toBe("Denied")
        expect(yield* reasonOf(served({ host: "0.0.0.0" }))).toBe("Denied")
      })
    ))
})

it("a connection can't have more calls in flight than maxCalls of the server", () =>
  inMemory(
    Effect.gen(function* () {
      const connect = yield* served({}, { maxCalls: 2 })
      const program = Effect.gen(function* () {
        const waits = yield* Effect.forkChild(Effect.all([client.inbox.take, client.inbox.take], { concurrency: 2 }))
        // It is refused as soon as both wait.
        expect(yield* reasonOf(Effect.forever(client.notes.get("a")))).toBe("Overloaded")
        // Another connection has calls of its own.
        yield* connect(client.inbox.offerAll([1, 2]))
        expect((yield* Fiber.join(waits)).toSorted()).toEqual([1, 2])
        expect(yield* client.notes.size).toBe(0)
      })
      yield* connect(program)
    })
  ))

it("a call without a response fails with Unavailable after its timeout, and is not resent", async () => {
  let reads = 0
  const silent = storeWith(({ read }) => ({
    read: (request) => {
      if (!request.keys.some((key) => key.includes("faulty"))) return read(request)
      reads++
      return Effect.never
    }
  }))
  await inMemory(
    Effect.gen(function* () {
      const port = yield* listenTo(Collections.rpcs(collections), Collections.layerHandlers(collections))
      const connection = Collections.layerRemote(collections, { timeout: "400 millis" }).pipe(
        Layer.provide(protocol(port))
      )
      yield* Effect.gen(function* () {
        const call = yield* Effect.forkChild(reasonOf(client.faulty.get("a")))
        while (reads === 0) yield* TestClock.withLive(Effect.sleep(1))
        yield* TestClock.adjust("400 millis")
        expect(yield* Fiber.join(call)).toBe("Unavailable")
      }).pipe(Effect.provide(Layer.provideMerge(connection, TestClock.layer())))
    }),
    Store.layer(silent)
  )
  expect(reads).toBe(1)
})

describe("a defect ends only its own call", () => {
  it("in a collection", () =>
    inMemory(
      Effect.gen(function* () {
        const connect = yield* served()
        const program = Effect.gen(function* () {
          const waits = yield* Effect.forkChild(client.inbox.take)
          const defect = yield* Effect.catchDefect(client.faulty.set("a", "b"), Effect.succeed)
          expect(defect).toBeInstanceOf(Collections.ServerDefect)
          yield* client.inbox.offer(7)
          expect(yield* Fiber.join(waits)).toBe(7)
        })
        yield* connect(program)
      }),
      Store.layer(
        storeWith(({ read }) => ({
          read: (request) =>
            request.keys.some((key) => key.includes("faulty")) ? Effect.die(new TypeError("no read")) : read(request)
        }))
      )
    ))

  it("in a store", () =>
    run(
      Effect.gen(function* () {
        const faulty = storeWith(({ read }) => ({
          outcome: () => Effect.die(new TypeError("no outcome")),
          read: (request) => Effect.delay(read(request), "100 millis")
        }))
        const url = `weft://127.0.0.1:${yield* serve({}, faulty)}`
        const program = Effect.gen(function* () {
          const { outcome, read } = yield* Backend
          const reads = yield* Effect.forkChild(read({ keys: [], ranges: [] }))
          expect(yield* reasonOf(outcome({ client: "s", sequence: 1 }))).toBe("Unavailable")
          expect(yield* Fiber.join(reads)).toMatchObject({ version: 0 })
        })
        yield* Effect.provide(program, RemoteStore.layer({ url, timeout: "20 seconds" }))
      })
    ))
})
