/**
 * The calls, sessions and transactions that a server runs for a user belong to that user: they give no access to other
 * users' results, and can't block other users. `direct` runs an effect on the store, bypassing the server.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import { priorityPrefix } from "@weft/domain/core/commits/Footprint"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import { Value } from "@weft/domain/core/values/Value"
import { Operation } from "@weft/domain/unstable"
import { ClientSessions, IsYielding, sessionOps } from "@weft/domain/internal"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { toData } from "@weft/tuplespace/internal/client"
import { Caller, userNamed } from "../../src/auth/Caller.ts"
import { maxSessions } from "../../src/auth/ownCells.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Collections from "../../src/Collections.ts"
import { toHeaders } from "../../src/protocol/calls/callId.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { lastCallsOf } from "../../src/serve/calls/storedCalls.ts"
import { sessionsIn } from "../../src/serve/locks/sessionHandlers.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"
import * as Headers from "effect/http/Headers"

const tokens = { admin: Redacted.make("administrator"), ada: Redacted.make("a"), bob: Redacted.make("b") }
const secrets = DMap.make("hidden name", { key: Schema.String, value: Schema.String })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String]) })

/** Runs between the two reads of the query. */
let between: Effect.Effect<unknown> = Effect.void
let reads = 0
const both = ServerQuery.make("both", {
  payload: {},
  success: Schema.Void,
  run: () =>
    Effect.all([secrets.get("a"), Effect.suspend(() => between), Effect.suspend(() => secrets.get(`${reads++}`))], {
      discard: true
    })
})
const collections = { secrets, space, both, tree: Lock.make("default") }

const served = Effect.fnUntraced(function* (backend: Backend["Service"] = MemoryBackend.make()) {
  const { admin: token, ...users } = tokens
  const server = StoreServer.layerWith(collections, { port: 0, token, users, rawStore: true })
  const context = yield* Layer.build(Layer.provideMerge(server, Store.layer(Layer.succeed(Backend, backend))))
  const { address } = Context.get(context, SocketServer)
  const as = (who: keyof typeof tokens) => ({
    url: `weft://127.0.0.1:${"port" in address ? address.port : 0}`,
    token: tokens[who]
  })
  return {
    engine: Context.get(context, Store).engine,
    inServer: Effect.provideContext(context),
    direct: Effect.provideContext(yield* Layer.build(Store.layer(Layer.succeed(Backend, backend)))),
    raw: (who: keyof typeof tokens) => Effect.provide(Store.layer(RemoteStore.layer(as(who)))),
    typed: (who: keyof typeof tokens) =>
      Effect.flatMap(Layer.build(RemoteStore.layerConnection(as(who))), (connection) =>
        Effect.provideContext(RpcClient.make(Collections.rpcs(collections)), connection)
      )
  }
})

const refusal = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.map(Effect.flip(self), String)

describe("a user of typed RPCs", () => {
  it("can't get another user's stored result by reusing its call id, nor learn the collection's name", () =>
    run(
      Effect.gen(function* () {
        const { direct, raw, typed } = yield* served()
        yield* direct(permissions.set("bob", { read: [], write: ["*"] }))
        yield* direct(Effect.andThen(secrets.set("a", "secret"), space.out(["secret"])))
        const [ada, bob] = [yield* typed("ada"), yield* typed("bob")]
        const headers = toHeaders({ series: "same", sequence: 1 })
        expect(yield* bob["secrets.remove"]({ key: "a" }, { headers })).toEqual(Option.some("secret"))
        const message = yield* refusal(ada["secrets.remove"]({ key: "a" }, { headers }))
        expect(message).toContain('may not write the collection of "secrets.remove"')
        expect(message).not.toContain("hidden name")
        const remote = { template: JSON.stringify(toData(["secret"])), which: "oldest" as const }
        const next = { headers: toHeaders({ series: "same", sequence: 2 }) }
        yield* bob["space.take"](remote, next)
        expect(yield* refusal(ada["space.take"](remote, next))).toContain("Denied")
        // Stored results are off limits even with all permissions. A forged result could name any cell to requeue.
        expect(yield* refusal(raw("bob")(lastCallsOf(Store).size))).toContain("Denied")
      })
    ))

  it("can't block writers with a query: it gets no priority, and holds no hot key's queue", () =>
    run(
      Effect.gen(function* () {
        const store = MemoryBackend.make()
        let priorityCells = 0
        const { direct, engine, inServer, typed } = yield* served({
          capabilities: { ...store.capabilities },
          read: (request) =>
            Effect.map(store.read({ ...request, at: undefined }), (reply) => ({
              ...reply,
              changed: request.at === undefined || request.at === reply.version ? undefined : "unknown"
            })),
          commit: (requests) => {
            const writes = requests.flatMap((request) => request.writes)
            priorityCells += writes.filter((write) => write._tag === "Append" && write.prefix === priorityPrefix).length
            return store.commit(requests)
          },
          changes: (request) => store.changes(request),
          outcome: (id) => store.outcome(id)
        })
        yield* direct(
          Effect.andThen(secrets.set("a", ""), permissions.set("ada", { read: [], write: [], functions: ["both"] }))
        )
        const wouldWriterWait = () => {
          const writer = { startNumber: 0, isWriter: true, heldKeys: [] }
          const wait = engine.keyQueues.take(encode([secrets.name, true, "a"]), writer)
          engine.keyQueues.release(writer)
          return wait !== undefined
        }
        const holdsKey = Effect.fnUntraced(function* (query: Effect.Effect<unknown, unknown>) {
          const waits: Array<boolean> = []
          const change = () =>
            direct(
              secrets.setMany([
                ["a", `${reads}`],
                [`${reads}`, ""]
              ])
            )
          between = Effect.promise(
            async () => waits.push(wouldWriterWait()) < 14 && priorityCells === 0 && Effect.runPromise(change())
          )
          yield* query
          expect(waits.length).toBeGreaterThan(1)
          return waits.includes(true)
        })
        expect(yield* holdsKey((yield* typed("ada"))["both.call"]({ args: {} }))).toBe(false)
        expect(yield* holdsKey((yield* typed("admin"))["both.call"]({ args: {} }))).toBe(true)
        // The key has a queue now. A user's live query runs with `IsYielding`, too, but does not read the permissions
        // first.
        expect(yield* holdsKey(inServer(Effect.provideService(both({}), IsYielding, true)))).toBe(false)
        expect(priorityCells).toBe(0)
      })
    ))

  it("can open sessions only with a permission that needs them, and at most maxSessions", () =>
    run(
      Effect.gen(function* () {
        const { direct } = yield* served()
        const open = (name: string) =>
          direct(
            Effect.provideService(
              sessionsIn(Store, Headers.empty).open(name, 60_000, undefined) as Effect.Effect<unknown, unknown>,
              Caller,
              userNamed("ada")
            )
          )
        yield* direct(permissions.set("ada", { read: ["*"], write: [] }))
        expect(yield* refusal(open("first"))).toContain("Denied")
        yield* direct(permissions.set("ada", { read: [], write: ["orders"] }))
        yield* open("first")
        const others = Operation.make(Store, "test", (tx) => {
          for (let i = 1; i < maxSessions; i++) sessionOps.open(tx, Cells.heldFor("ada", `${i}`), 60_000)
        })
        yield* Effect.andThen(direct(others), open("first"))
        expect(yield* refusal(open("last"))).toContain("maxSessions")
      })
    ))

  it("can't take a lock under the session of the server", () =>
    run(
      Effect.gen(function* () {
        const { direct, typed } = yield* served()
        yield* direct(permissions.set("ada", { read: [], write: [], locks: [{ path: "/" }] }))
        const request = {
          read: [],
          write: [""],
          id: { series: "a", sequence: 1 },
          holding: [],
          owner: "",
          ifFree: false
        }
        expect(yield* refusal((yield* typed("ada"))["tree.acquire"](request))).toContain("needs a session")
      })
    ))

  it("loses the session that holds a lock when that permission is revoked, and keeps its other sessions", () =>
    run(
      Effect.gen(function* () {
        const { direct } = yield* served()
        const may = (...paths: ReadonlyArray<string>) =>
          direct(permissions.set("ada", { read: [], write: [], locks: paths.map((path) => ({ path })) }))
        yield* may("/a", "/b")
        for (const name of ["a", "b"]) {
          const id = Cells.heldFor("ada", name)
          yield* direct(ClientSessions.open(Store, id, 600_000, Effect.void))
          yield* direct(Effect.provideContext(Lock.write(`/${name}/x`).scoped, ClientSessions.contextOf(Store, id)))
        }
        yield* may("/a")
        const isFree = (path: string) => direct(Effect.map(Lock.write(path).withLockIfFree(Effect.void), Option.isSome))
        yield* Effect.repeat(isFree("/b"), { until: (free) => free, schedule: Schedule.spaced(5) })
        expect(yield* isFree("/a")).toBe(false)
      })
    ))
})

it("a malformed Schema of one collection hides no other collection", () =>
  run(
    Effect.gen(function* () {
      const { direct, raw } = yield* served()
      yield* direct(Effect.andThen(secrets.set("a", ""), permissions.set("ada", { read: [], write: ["own"] })))
      const history = encode([null, "schema", "own", "history"])
      yield* raw("ada")(Operation.make(Store, "test", (tx) => tx.set(history, new Value(new Uint8Array(5)))))
      expect(yield* direct(Catalog.names)).toContain("hidden name")
    })
  ))
