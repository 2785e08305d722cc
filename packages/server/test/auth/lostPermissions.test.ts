/**
 * Once its permission is revoked, a user receives, changes and keeps nothing, whatever it was waiting for or holding.
 * Permissions are in the server's own store, so each test also runs on members of a named store.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import * as RpcServer from "effect/rpc/RpcServer"
import type * as Scope from "effect/Scope"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import { describe, expect, it } from "vitest"
import { DJobs, DMap, DQueue, DTopic, Partitions, Store, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sessions from "@weft/domain/Sessions"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import type { StoreKey } from "@weft/domain/unstable"
import { until } from "@weft/domain/test/until"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as Tcp from "../../src/Tcp.ts"
import { run as runAlone } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const value = Schema.String
const apiIn = (store: StoreKey<Store>) => ({
  map: DMap.make("map", { key: Schema.String, value, store }),
  queue: DQueue.make("queue", { value, store }),
  jobs: DJobs.make("jobs", { value, store }),
  topic: DTopic.make("topic", { value, store }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]), store }),
  tree: Lock.make("default", { store }),
  faulty: ServerFunction.make("faulty", {
    store,
    payload: {},
    success: Schema.Void,
    run: () => Effect.die(new Error("classified"))
  })
})
const [token, ada] = [Redacted.make("secret"), Redacted.make("ada's")]

type Any = Effect.Effect<unknown, unknown, any>
type Receive = (got: (item: unknown) => Effect.Effect<void>) => Any

class Other extends Store.named<Other>()("other") {}

const places: ReadonlyArray<readonly [string, StoreKey<Store>]> = [
  ["the server's store", Store],
  ["a named store", Other as StoreKey<any>]
]

/** Provides the named store. The types of its members say `Store`, so that one test serves both places. */
const run = (test: Effect.Effect<void, unknown, any>) =>
  runAlone(Effect.provide(test, Other.layerMemory) as Effect.Effect<void, unknown, Scope.Scope>)

describe.each(places)("a user who loses its permission while it waits, in %s", (_, store) => {
  const local = apiIn(store)
  const { jobs, map, queue, space, topic } = Collections.remote(local)
  const waits: Record<string, readonly [receive: Receive, put: (text: string) => Any]> = {
    "queue.take": [(got) => Effect.flatMap(queue.take, got), local.queue.offer],
    "queue.process": [(got) => queue.process(got), local.queue.offer],
    "jobs.process": [(got) => jobs.process(got), (text) => local.jobs.add(text)],
    "space.take": [(got) => Effect.flatMap(space.take([any]), got), (text) => local.space.out([text])],
    "space.process": [(got) => space.process([any], got), (text) => local.space.out([text])],
    "space.takeLeased": [
      (got) =>
        Effect.scoped(Effect.flatMap(space.takeLeased([any]), ({ done, tuple }) => Effect.andThen(got(tuple), done))),
      (text) => local.space.out([text])
    ],
    "space.notify": [(got) => Stream.runForEach(space.notify([any]), got), (text) => local.space.out([text])],
    "map.changes": [(got) => Stream.runForEach(map.changes(), got), (text) => local.map.set("key", text)],
    "topic.messages": [(got) => Stream.runForEach(topic.messages(), got), (text) => local.topic.publish(text)]
  }

  it.each(Object.entries(waits))("receives nothing more from %s", (_name, [receive, put]) =>
    run(
      Effect.gen(function* () {
        const servers = yield* twoServers(local, { token, users: { ada } })
        const { use } = yield* servers.client({ token: ada })
        yield* servers.local(permissions.set("ada", { read: [], write: ["*"] }))
        const seen: Array<unknown> = []
        const received = Effect.forever(receive((item) => Effect.sync(() => void seen.push(item))))
        const fiber = yield* Effect.forkChild(use(Effect.flip(received)))
        yield* until(Effect.delay(servers.local(put("public")), 20), () => seen.length > 0)
        // The last wait is likely to have begun then. The result is the same if it has not.
        yield* Effect.sleep(50)
        const revocation = permissions.set("ada", { read: [], write: ["other"] })
        const both = Effect.andThen(revocation, put("classified"))
        yield* servers.local(store === Store ? Tx.transact(both) : both)
        expect(String(yield* Fiber.join(fiber))).toMatch(/Denied|lost its lease/)
        expect(JSON.stringify(seen)).not.toContain("classified")
      })
    )
  )
})

/** An RPC server that the application builds itself. Unlike a `StoreServer`, it does not watch the permissions. */
const customServer = Effect.fnUntraced(function* (local: ReturnType<typeof apiIn>, leaseMillis: number) {
  const store = yield* Layer.build(Store.layer(MemoryBackend.layer()))
  const server = RpcServer.layer(Collections.rpcs(local)).pipe(
    Layer.provide(Collections.layerHandlers(local)),
    Layer.provideMerge(Tcp.layerServer({ port: 0, token, users: { ada } })),
    Layer.provide(Layer.succeedContext(store))
  )
  const { address } = Context.get(yield* Layer.build(server), SocketServer)
  const connection = Tcp.layerClient({ port: "port" in address ? address.port : 0, token: ada })
  const client = Layer.provide(Collections.layerRemote(local), [connection, Layer.succeed(Sessions.Lease, leaseMillis)])
  const direct = Effect.provideContext(store)
  yield* direct(permissions.set("ada", { read: [], write: ["*"], locks: [{ path: "/" }], functions: ["*"] }))
  const narrow = direct(permissions.set("ada", { read: [], write: ["other"] }))
  return { direct, narrow, use: Effect.provideContext(yield* Layer.build(client)) }
})

describe.each(places)("a user who loses its permission while it holds a lease, in %s", (_, store) => {
  const local = apiIn(store)
  const { jobs, queue, space, tree } = Collections.remote(local)

  it("can't acknowledge an item", () =>
    run(
      Effect.gen(function* () {
        const { direct, narrow, use } = yield* customServer(local, 600_000)
        yield* direct(local.queue.offer("item"))
        yield* use(Effect.exit(queue.process(() => narrow)))
        expect(yield* direct(local.queue.take)).toBe("item")
      })
    ))

  it("can't complete a job, or remove a tuple", () =>
    run(
      Effect.gen(function* () {
        const { direct, narrow, use } = yield* customServer(local, 600_000)
        yield* direct(Effect.andThen(local.jobs.add("job"), local.space.out(["tuple"])))
        const { done } = yield* use(space.takeLeased([any]))
        const errors: Array<unknown> = []
        const attempts = (complete: Effect.Effect<void, unknown, any>) =>
          Effect.forEach([complete, done], (call) => Effect.catch(call, (error) => Effect.succeed(errors.push(error))))
        yield* use(Effect.exit(jobs.process((_, job) => Effect.andThen(narrow, attempts(job.complete())))))
        expect(errors).toMatchObject([{ reason: { _tag: "Denied" } }, { reason: { _tag: "Denied" } }])
      })
    ))

  it("loses an item on a store server, however much other users hold", () =>
    run(
      Effect.gen(function* () {
        // The server watches the sessions of its own store. In another store, the next renewal ends the session.
        const leaseMillis = store === Store ? 600_000 : 6_000
        const users = { ada, zoe: Redacted.make("zoe's") }
        const servers = yield* twoServers(local, { token, users })
        const hold = Effect.fnUntraced(function* (user: keyof typeof users, count: number) {
          const { use } = yield* servers.client({ token: users[user], leaseMillis })
          yield* servers.local(permissions.set(user, { read: [], write: ["*"] }))
          yield* servers.local(local.queue.offerAll(Array.from({ length: count }, () => user)))
          let held = 0
          const keep = queue.process(() =>
            Effect.andThen(
              Effect.sync(() => held++),
              Effect.never
            )
          )
          yield* Effect.replicateEffect(Effect.forkScoped(use(keep)), count)
          yield* until(() => held === count)
        })
        yield* Effect.andThen(hold("ada", 260), hold("zoe", 1))
        yield* servers.local(permissions.remove("zoe"))
        expect(yield* servers.local(local.queue.take)).toBe("zoe")
      })
    ))

  it("loses its lock with its next renewal", () =>
    run(
      Effect.gen(function* () {
        const { direct, narrow, use } = yield* customServer(local, 6_000)
        const error = yield* use(Effect.flip(tree.write("/a").withLock(Effect.andThen(narrow, Effect.never))))
        expect(error.reason._tag).toBe("LockLost")
        yield* direct(local.tree.write("/a").withLock(Effect.void))
      })
    ))
})

it("the defect of a function does not reach a user", () =>
  run(
    Effect.gen(function* () {
      const local = apiIn(Store)
      const { faulty } = Collections.remote(local)
      const { use } = yield* customServer(local, 600_000)
      const defect = yield* use(Effect.catchDefect(faulty({}), Effect.succeed))
      expect(defect).toMatchObject({ _tag: "ServerDefect" })
      expect(JSON.stringify(defect)).not.toContain("classified")
    })
  ))

class Bank extends Partitions.Service<Bank>()("Bank", { count: 1, backend: () => MemoryBackend.layer() }) {}

it.each([
  { place: "the server's store", options: {}, store: Store, commits: false },
  { place: "a named store", options: { store: Other }, store: Other, commits: true },
  { place: "a partition", options: { partition: { of: Bank, by: () => "key" } }, store: Store, commits: true }
])("a running function in $place commits after a revocation: $commits", ({ commits, options, store }) =>
  run(
    Effect.gen(function* () {
      const map = DMap.make("map", { key: value, value, store: store as StoreKey<any>, partitionBy: "local" })
      const [hasBegun, isRevoked] = [yield* Latch.make(), yield* Latch.make()]
      const body = Effect.all([hasBegun.open, isRevoked.await, map.set("key", "late")], { discard: true })
      // The types depend on the place, so the casts hide it.
      const api = { slow: ServerFunction.make("slow", { ...(options as {}), run: () => body as Effect.Effect<void> }) }
      const servers = yield* twoServers(api, { token, users: { ada } })
      const { use } = yield* servers.client({ token: ada })
      yield* servers.local(permissions.set("ada", { functions: ["slow"] }))
      const call = yield* Effect.forkChild(use(Effect.isSuccess(Collections.remote(api).slow())))
      yield* Effect.all([hasBegun.await, servers.local(permissions.remove("ada")), isRevoked.open])
      expect(yield* Fiber.join(call)).toBe(commits)
      const isStored = "partition" in options ? Effect.provide(map.has("key"), Bank.at(0)) : map.has("key")
      expect(yield* servers.local(isStored)).toBe(commits)
    }).pipe(Effect.provide(Bank.layer))
  )
)

it.each(places)("a new reader can replay a value that was deleted before its grant, in %s", (_, store) =>
  run(
    Effect.gen(function* () {
      const { map } = apiIn(store)
      const servers = yield* twoServers({ map }, { token, users: { ada } })
      const { use } = yield* servers.client({ token: ada })
      const { version: from } = yield* servers.local(
        Effect.flatMap(store, ({ engine }) => engine.backend.read({ keys: [], ranges: [] }))
      )
      yield* servers.local(
        Effect.all([map.set("key", "deleted"), map.remove("key"), permissions.set("ada", { read: ["map"] })])
      )
      const first = yield* use(Stream.runHead(Collections.remote({ map }).map.changes({ from })))
      expect(JSON.stringify(first)).toContain("deleted")
    })
  )
)
