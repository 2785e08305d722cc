/** What is special about locks over RPC: round trips, lost messages, leases, fences and permissions. */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { SocketServer } from "effect/socket/SocketServer"
import { describe, expect, it } from "vitest"
import type { Backend } from "@weft/domain/Backend"
import * as Backup from "@weft/domain/Backup"
import * as Coordination from "@weft/domain/Coordination"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import * as LocalLock from "@weft/domain/LocalLock"
import { Holding } from "@weft/domain/internal/client"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Sessions from "@weft/domain/Sessions"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { removeSession } from "@weft/domain/test/locks/deadSessions"
import * as Prng from "@weft/domain/testing/Prng"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import { longLease } from "@weft/domain/test/timeouts"
import { permissions } from "../../src/auth/Permissions.ts"
import { sessionId } from "../../src/serve/locks/sessionHandlers.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import * as Clients from "../support/clients.ts"
import { protocol, proxy, serve, throughCuts } from "../support/connection.ts"
import { clientOf, locks, remote, Traffic } from "../support/lockModule.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const seed = Prng.chooseSeed()
const { desk, tools, writes } = remote

/** Runs a test against a server. Its `Store` is another process of the same store. */
const withServer = <A, E>(
  test: (port: number) => Effect.Effect<A, E, Store | Backend | Scope.Scope>,
  options: StoreServer.OptionsWithCollections = {},
  lease?: number
) =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
      const server = Layer.build(
        Layer.provide(StoreServer.layerWith(locks, { port: 0, ...options }), Store.layer(backend))
      )
      const { address } = Context.get(yield* Effect.provideService(server, Sessions.Lease, lease), SocketServer)
      const store = yield* Layer.build(Layer.provideMerge(Store.layer(backend), backend))
      return yield* Effect.provideContext(test("port" in address ? address.port : 0), store)
    })
  )

/** Returns a function that runs effects as one client, until the scope ends. */
const connect = <E>(client: Layer.Layer<Collections.Remote, E>) =>
  Effect.map(
    Layer.build(client),
    (context) =>
      <A, E2, R>(self: Effect.Effect<A, E2, R>) =>
        Effect.provideContext(self, context)
  )

/** Waits until `count` requests hold or wait for a top-level path. */
const untilRequests = (count: number) =>
  until(locks.desk.status, (all) => all.filter(({ path }) => path.length === 1).length === count)

const sessionName = Effect.map(
  Effect.flatMap(Collections.Remote, ({ session }) => session()),
  ({ id }) => id
)

const reasonOf = <A, E extends { readonly _tag: string; readonly reason?: { readonly _tag: string } }, R>(
  self: Effect.Effect<A, E, R>
) => Effect.map(Effect.flip(self), ({ reason }) => reason?._tag)

/** A round trip begins whenever the client sends after it has received. */
const roundTripsOf = (log: ReadonlyArray<string>) =>
  log.filter((tag, i) => tag.startsWith(">") && !log[i - 1]?.startsWith(">")).length

describe("round trips", () => {
  const own = tools.modes("own", { one: (holds) => holds.total === 0 })
  const kinds = {
    "a lock on a path": desk.write("/a/b").withLock,
    "a mutex": tools.mutex("a").withLock,
    "a semaphore": remote.slots.take().withLock,
    "a lock with modes": own.lock("one").withLock,
    "an election": <A, E, R>(self: Effect.Effect<A, E, R>) => tools.election("a").lead(() => self)
  }

  it.each(Object.entries(kinds))("%s is acquired in one round trip, even with a new session", (_, withLock) =>
    withServer((port) =>
      Effect.gen(function* () {
        const traffic = new Traffic()
        const as = yield* connect(clientOf([port], { traffic }))
        yield* as(writes.get)
        traffic.drain()
        const log = yield* as(withLock(Effect.sync(() => traffic.drain())))
        expect(log.map((tag) => tag[0])).toEqual([">", ">", "<", "<"])
      })
    )
  )

  it("a release shares a round trip with the next request, and the client's later calls see the lock free", () =>
    withServer((port) =>
      Effect.gen(function* () {
        const traffic = new Traffic()
        const as = yield* connect(clientOf([port], { traffic }))
        const lock = desk.write("/a")
        yield* as(lock.withLock(Effect.void))
        traffic.drain()
        for (let i = 0; i < 20; i++) yield* as(lock.withLock(Effect.void))
        expect(roundTripsOf(traffic.drain())).toBe(21)
        expect(yield* as(lock.withLockIfFree(Effect.void))).toEqual(Option.some(undefined))
        expect(yield* as(desk.status)).toEqual([])
        // Both calls were sent only after the response to the preceding release.
        expect(traffic.drain().join(" ")).toMatch(/<desk.release >desk.acquire .* <desk.release >desk.status/)
      })
    ))
})

it(`every request takes effect once while connections are cut (seed ${seed})`, () =>
  withServer(() =>
    Effect.gen(function* () {
      // The client of this server reconnects immediately.
      const port = yield* serve(Collections.rpcs(locks), Collections.layerHandlers(locks))
      const link = yield* proxy(() => port)
      const connection = Collections.layerRemote(locks, { retry: Schedule.spaced(2) })
      const as = yield* connect(Layer.provide(connection, protocol(link.port)))
      const barrier = tools.barrier("pair", { parties: 2 })
      const terms: Array<number> = []
      let rounds = 0
      const add = Effect.flatMap(writes.get, (count) => writes.set(count + 1))
      const upgraded = Effect.gen(function* () {
        const held = yield* desk.read("/own").scoped
        yield* held.upgrade({ write: ["/a"] })
        yield* held.guard(add)
        yield* held.downgrade({ read: ["/own"] })
      })
      const party = Effect.gen(function* () {
        yield* desk.write("/a").withLock(add)
        yield* Effect.scoped(upgraded)
        yield* remote.slots.take(2).withLock(Effect.void)
        yield* tools.election("boss").lead((term) => Effect.sync(() => terms.push(term.number)))
        yield* tools.latch("count", { count: 1e9 }).countDown()
        expect((yield* barrier.await).generation).toBe(rounds)
      })
      const round = Effect.map(Effect.all([party, party], { concurrency: 2 }), () => rounds++)
      yield* as(throughCuts(round, link, Prng.make(seed), isFullScale ? 2000 : 30))
      expect(yield* as(writes.get)).toBe(4 * rounds)
      expect(yield* as(tools.latch("count", { count: 1e9 }).count)).toBe(1e9 - 2 * rounds)
      expect(terms).toEqual(terms.map((_, i) => terms[0]! + i))
      expect(yield* as(Effect.all([desk.status, remote.slots.available, barrier.waiting]))).toEqual([[], 2, 0])
    })
  ))

it("after a failover, holders keep their locks and waiters their positions", () =>
  run(
    Effect.gen(function* () {
      const { client, local } = yield* twoServers(locks)
      const [moving, staying] = [yield* client(), yield* client()]
      const order: Array<number> = []
      const waiters = yield* Effect.scoped(
        Effect.gen(function* () {
          const held = yield* moving.use(desk.write("/a").scoped)
          const waiting = yield* Effect.forEach([moving, staying, moving, staying], ({ use }, i) => {
            const request = use(desk.write("/a").withLock(Effect.sync(() => order.push(i))))
            return Effect.tap(Effect.forkDetach(request), () => local(untilRequests(i + 2)))
          })
          const before = yield* local(locks.desk.status)
          yield* moving.failOver
          yield* moving.use(held.guard(writes.add(1)))
          const withTimeout = desk.request({ write: ["/a"] }, { timeout: 0 }).withLock(Effect.void)
          const { reason } = yield* staying.use(Effect.flip(withTimeout))
          expect(reason).toMatchObject({ _tag: "LockTimeout", wasWaiting: true })
          expect(yield* moving.use(desk.status)).toEqual(before)
          return waiting
        })
      )
      yield* Fiber.joinAll(waiters)
      expect(order).toEqual([0, 1, 2, 3])
    })
  ))

it("a lock tree may have its own store and Schema, and a single lock or a LocalLock can't be served", () => {
  class Billing extends Store.named<Billing>()("billing") {}
  const bills = Lock.make("bills", { store: Billing, path: Schema.Tuple([Schema.String, Schema.BigInt]) })
  const api = { bills, desk: locks.desk, writes: locks.writes }
  const client = Collections.remote(api)
  // @ts-expect-error An API takes the tree, not one of its locks.
  expect(() => Collections.rpcs({ one: Lock.write("/a") })).toThrowErrorMatchingInlineSnapshot(
    `[TypeError: "one" is not a collection: pass handles from DMap.make and the like]`
  )
  // @ts-expect-error It has no store.
  expect(() => Collections.rpcs({ local: LocalLock.make("local") })).toThrowErrorMatchingInlineSnapshot(
    `[TypeError: "local" is not a collection: pass handles from DMap.make and the like]`
  )
  return run(
    Effect.gen(function* () {
      const stores = yield* Layer.build(Layer.merge(Store.layerMemory, Billing.layerMemory))
      const handlers = Layer.provide(Collections.layerHandlers(api), Layer.succeedContext(stores))
      const port = yield* Effect.provideContext(serve(Collections.rpcs(api), handlers, "ndjson"), stores)
      const as = yield* connect(Layer.provide(Collections.layerRemote(api), protocol(port, "ndjson")))
      const inside = client.desk.write("/a").withLock(Effect.andThen(client.writes.add(1), client.bills.status))
      const status = yield* as(client.bills.write(["ada", 7n]).withLock(inside))
      expect(status.at(-1)).toMatchObject({ path: ["ada", 7n], mode: "X", state: "holds" })
    })
  )
})

/** A client that sends raw RPCs to the lock tree `desk`, in the given session. */
const rawClient = (port: number, session: string, token?: Redacted.Redacted) =>
  Effect.gen(function* () {
    const connection = yield* Layer.build(RemoteStore.layerConnection({ url: `weft://127.0.0.1:${port}`, token }))
    const calls = yield* Effect.provideContext(RpcClient.make(Collections.rpcs(locks)), connection)
    const headers = { "weft-session": JSON.stringify({ store: Store.key, session }) }
    const acquire = (sequence: number, write: string) =>
      calls["desk.acquire"](
        { id: { series: "a", sequence }, read: [], write: [write], holding: [], owner: "", ifFree: false },
        { headers }
      )
    const release = (sequence: number, series = "a") =>
      calls["desk.release"]({ kind: "lock", id: { series, sequence } }, { headers })
    return { calls, headers, acquire, release }
  })

const a = encode(["a"])

it("a late duplicate of a lock request or of a downgrade has no effect", () =>
  withServer((port) =>
    Effect.gen(function* () {
      const as = yield* connect(clientOf([port]))
      yield* as(desk.write("/b").withLockIfFree(Effect.void))
      yield* as(desk.status)
      const { acquire, calls, headers, release } = yield* rawClient(port, yield* as(sessionName))
      // The release overtakes its request.
      yield* release(1)
      expect(yield* reasonOf(acquire(1, a))).toBe("LockLost")
      const { stamp } = Option.getOrThrow(yield* acquire(2, a))
      expect(Option.getOrThrow(yield* acquire(2, a)).stamp).toBe(stamp)
      expect(yield* reasonOf(acquire(1, a))).toBe("InvalidInput")
      yield* release(1)
      const downgrade = Effect.suspend(() =>
        calls["desk.downgrade"]({ id: { series: "b", sequence: 1 }, stamp, read: [a], write: [] }, { headers })
      )
      yield* downgrade
      yield* calls["desk.upgrade"](
        { id: { series: "c", sequence: 1 }, stamp, read: [], write: [a], holding: [] },
        { headers }
      )
      yield* downgrade
      expect((yield* locks.desk.status).map(({ mode }) => mode)).toEqual(["IX", "X"])
      const tooDeep = { id: { series: "d", sequence: 1 }, stamp, read: [a.repeat(364)], write: [], holding: [] }
      expect(yield* reasonOf(calls["desk.upgrade"](tooDeep, { headers }))).toBe("LimitExceeded")
      yield* release(2)
      expect(yield* reasonOf(acquire(2, a))).toBe("LockLost")
      expect(yield* reasonOf(acquire(3, "\xff\xff"))).toBe("InvalidInput")
      expect(yield* reasonOf(acquire(3, encode(Array.from({ length: 2500 }, () => true))))).toBe("LimitExceeded")
      const tooMany = { ...tooDeep, read: Array.from({ length: 8 }, () => a.repeat(363)) }
      expect(yield* Effect.flip(calls["desk.upgrade"](tooMany, { headers }))).toMatchObject({
        reason: { limit: "maxTicketBytes" }
      })
      expect(yield* locks.desk.status).toEqual([])
    })
  ))

describe("a client's session", () => {
  it("once removed, fails calls under its lock with LockLost, and is replaced by the next request", () =>
    withServer((port) =>
      Effect.gen(function* () {
        // The lease is so long that the client learns of the loss only from the lock check of a commit.
        const as = yield* connect(Layer.provide(clientOf([port]), longLease))
        const removal = Effect.flatMap(sessionName, (name) => removeSession(sessionId(undefined, name)))
        const work = Effect.all([writes.add(1), removal, writes.add(10)])
        expect(yield* as(reasonOf(desk.write("/a").withLock(Effect.uninterruptible(work))))).toBe("LockLost")
        yield* as(desk.write("/a").withLock(removal))
        yield* as(desk.write("/a").withLock(writes.add(100)))
        expect(yield* locks.writes.get).toBe(101)
      })
    ))

  it("ends by the client's clock if no server responds, and only then does a server release its locks", () =>
    withServer(
      (port) =>
        Effect.gen(function* () {
          let target = port
          const link = yield* proxy(() => target)
          const lease = Layer.succeed(Sessions.Lease, 1500)
          const cutOff = yield* connect(Layer.provide(clientOf([link.port]), lease))
          const events: Array<string> = []
          const note = (event: string) => Effect.sync(() => void events.push(event))
          const work = Effect.sync(() => {
            target = 1
            link.cut()
          }).pipe(Effect.andThen(Effect.never), Effect.ensuring(note("interrupted")))
          // On a busy machine, so short a lease may end before the work begins.
          const hold = Effect.repeat(Effect.flip(desk.write("/a").withLock(work)), { until: () => target === 1 })
          const holder = yield* Effect.forkChild(cutOff(hold))
          yield* until(
            Effect.sync(() => target),
            (now) => now === 1
          )
          const next = yield* connect(clientOf([port]))
          yield* next(desk.write("/a").withLock(note("granted")))
          expect((yield* Fiber.join(holder)).reason).toMatchObject({
            _tag: "LockLost",
            message: expect.stringContaining("The lock on /a in the lock tree")
          })
          expect(events).toEqual(["interrupted", "granted"])
        }),
      {},
      1500
    ))

  it("on expiry, ends even an uninterruptible write of the lock holder with LockLost", () =>
    Clients.simulated(
      Effect.gen(function* () {
        const link = yield* Clients.linkTo(yield* Clients.serveDesk())
        const typed = Clients.clients.find(({ name }) => name === "typed, weft")!
        const { handles, use } = yield* typed.open([link], { timeout: "1 hour" })
        const write = Effect.suspend(() => {
          link.isSilent = true
          return Effect.uninterruptible(Effect.ignore(handles.total.add(1)))
        })
        const holder = yield* Effect.forkChild(use(reasonOf(handles.locks.write("/a").withLock(write))))
        yield* Clients.when(() => link.isSilent)
        const early = yield* Effect.timeoutOption(Fiber.join(holder), 2 * timeoutsOf().leaseMillis)
        link.isSilent = false
        link.cut()
        yield* Fiber.await(holder)
        expect(early).toEqual(Option.some("LockLost"))
      }),
      100
    ))

  it("ends in a new epoch: the holder is interrupted, and the waiter queues again", () =>
    withServer((port) =>
      Effect.gen(function* () {
        const as = yield* connect(Layer.provide(clientOf([port]), Layer.succeed(Sessions.Lease, 6000)))
        const first = yield* Deferred.make<number>()
        const hold = Effect.flatMap(desk.write("/a").scoped, ({ guard, token }) =>
          guard(Effect.andThen(Deferred.succeed(first, token), Effect.never))
        )
        const holder = yield* Effect.forkChild(as(reasonOf(Effect.scoped(hold))))
        const before = yield* Deferred.await(first)
        const waiter = yield* Effect.forkChild(
          as(Effect.scoped(Effect.map(desk.write("/a").scoped, ({ token }) => token)))
        )
        yield* untilRequests(2)
        yield* Backup.raiseEpoch()
        expect(yield* Fiber.join(holder)).toBe("LockLost")
        expect(yield* Fiber.join(waiter)).toBeGreaterThan(before)
      })
    ))

  it("closes with its connection, and can release a lock although maxCalls is reached", () =>
    withServer((port) =>
      Effect.gen(function* () {
        yield* Effect.gen(function* () {
          const waiter = yield* desk
            .write("/a")
            .withLock(
              Effect.tap(
                Effect.forkDetach(Effect.provideService(desk.write("/a").withLock(Effect.never), Holding, [])),
                () => untilRequests(2)
              )
            )
          yield* untilRequests(1)
          expect(waiter.pollUnsafe()).toBeUndefined()
        }).pipe(Effect.provide(clientOf([port], { maxCalls: 1 })))
        expect(yield* locks.desk.status).toEqual([])
        const tooLong = Effect.provideService(desk.write("/a").withLock(Effect.void), Sessions.Lease, "1 day")
        expect(yield* Effect.provide(reasonOf(tooLong), clientOf([port]))).toBe("InvalidInput")
      })
    ))
})

describe("a user", () => {
  const token = Redacted.make("administrator")
  const users = { ada: Redacted.make("a"), bob: Redacted.make("b"), eve: Redacted.make("e") }
  const withUsers = <A, E>(test: Parameters<typeof withServer<A, E>>[0]) =>
    withServer(
      (port) =>
        Effect.gen(function* () {
          const none = { read: [], write: [] }
          yield* permissions.set("ada", {
            ...none,
            locks: [{ tree: "desk", path: "/a" }],
            coordination: ["ada*", "slots"]
          })
          yield* permissions.set("bob", { ...none, locks: [{ tree: "desk", path: "/b" }] })
          return yield* test(port)
        }),
      { token, users }
    )

  it("locks and sees only the paths and primitives that its permissions cover", () =>
    withUsers((port) =>
      Effect.gen(function* () {
        const [ada, bob, eve] = yield* Effect.forEach([users.ada, users.bob, users.eve], (own) =>
          connect(clientOf([port], { token: own }))
        )
        const held = yield* ada!(desk.write("/a/secret").scoped)
        yield* bob!(desk.read("/b").scoped)
        const latch = tools.latch("ada's", { count: 1 })
        const refused: ReadonlyArray<Effect.Effect<unknown, Lock.LockError | StoreError, Collections.Remote>> = [
          desk.read("/").withLock(Effect.void),
          desk.request({ read: ["/b"], write: ["/a"] }).withLockIfFree(Effect.void),
          remote.attic.write("/b").withLock(Effect.void),
          remote.attic.status,
          tools.mutex("ada's").withLock(Effect.void),
          remote.slots.available,
          latch.countDown(),
          latch.await,
          tools.barrier("ada's", { parties: 1 }).await,
          tools.election("ada's").leader
        ]
        for (const call of refused) {
          expect([yield* bob!(reasonOf(call)), yield* eve!(reasonOf(call))]).toEqual(["Denied", "Denied"])
        }
        expect(yield* reasonOf(ada!(held.upgrade({ read: ["/b"] })))).toBe("Denied")
        expect((yield* bob!(desk.status)).map(({ path }) => path)).toEqual([["b"]])
        expect((yield* ada!(desk.status)).map(({ path }) => path)).toEqual([["a"], ["a", "secret"]])
        expect(yield* ada!(Effect.all([latch.count, latch.countDown(), latch.count]))).toEqual([1, undefined, 0])
      })
    ))

  it("can't use another user's session, even with the session's name", () =>
    withUsers((port) =>
      Effect.gen(function* () {
        const ada = yield* connect(clientOf([port], { token: users.ada }))
        yield* ada(desk.write("/a/first").scoped)
        const name = yield* ada(sessionName)
        const asAda = yield* rawClient(port, name, users.ada)
        const asBob = yield* rawClient(port, name, users.bob)
        const { stamp } = Option.getOrThrow(yield* asAda.acquire(1, encode(["a", "second"])))
        expect(yield* reasonOf(asBob.release(1))).toBe("Denied")
        expect(yield* reasonOf(asBob.acquire(2, encode(["b"])))).toBe("Denied")
        const change = { id: { series: "b", sequence: 1 }, stamp, read: [encode(["a", "second"])], write: [] }
        expect(yield* reasonOf(asBob.calls["desk.downgrade"](change, asBob))).toBe("Denied")
        expect((yield* locks.desk.status).filter(({ mode }) => mode === "X")).toHaveLength(2)
      })
    ))

  it("can't override the permits or the name of a semaphore that the server has declared", () =>
    withUsers((port) =>
      Effect.gen(function* () {
        const ada = yield* connect(clientOf([port], { token: users.ada }))
        const greedy = (name: string) => {
          const api = { slots: Coordination.semaphore(name, { permits: 9 }) }
          const taken = Collections.remote(api).slots.take().withLockIfFree(Effect.void)
          return Effect.provide(taken, clientOf([port], { token: users.ada, api }))
        }
        yield* ada(remote.slots.take(2).scoped)
        expect(yield* greedy("slots")).toEqual(Option.none())
        expect(yield* reasonOf(greedy("ada's"))).toBe("InvalidInput")
      })
    ))
})
