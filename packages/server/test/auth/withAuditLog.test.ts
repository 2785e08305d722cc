/** The audit log has each change that a client makes, on each store of the API, and says who has made it. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { Context, Effect, Layer, Queue, Redacted, Schedule, Schema, Stream } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import { DCounter, DJobs, DList, DMap, DQueue, DRef, DSet, DTopic, Partitions, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { decode } from "@weft/domain/core/keys/KeyDecode"
import { Description, IsAudited } from "@weft/domain/internal"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import type { StoreKey } from "@weft/domain/unstable"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { audit, permissions } from "../../src/auth/Permissions.ts"
import * as Tokens from "../../src/auth/Tokens.ts"
import { auditTransactions } from "../../src/auth/withAuditLog.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import * as certificates from "../support/certificates.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { run, serve } from "../support/served.ts"
import { serveHere } from "../support/serveHere.ts"
import { directory } from "../support/serveProcess.ts"

class Other extends Store.named<Other>()("other") {}

/** Typed like `Store`, so that one test serves both stores. */
const other: StoreKey<Store> = Other as StoreKey<any>

const value = Schema.String
const everything = { write: ["*"], functions: ["*"] }
const mapIn = (store: StoreKey<Store>, name = "map") =>
  DMap.make(name, { key: value, value, store, partitionBy: "local" })

/** Runs a test with new stores in memory. */
const withStores = (test: () => Generator<Effect.Effect<unknown, unknown, any>, void>) => () =>
  run(Effect.provide(Effect.gen(test), [Store.layerMemory, Other.layerMemory]) as Effect.Effect<void, unknown>)

/** Serves an API with an audit log, from the stores of the context. Returns a function that connects a client. */
const audited = Effect.fnUntraced(function* (api: object, options: StoreServer.OptionsWithCollections = {}) {
  yield* permissions.set("clerk", everything)
  const all = { port: 0, audit: true, users: { clerk: Redacted.make("clerk") }, ...longQueueTime, ...options }
  const { address } = Context.get(yield* Layer.build(StoreServer.layerWith(api as {}, all)), SocketServer)
  return (start = "weft://clerk@") =>
    Effect.map(
      Layer.build(Client.layer(api as {}, `${start}127.0.0.1:${"port" in address ? address.port : 0}`)),
      (client) => Effect.provideContext(client)
    )
})

const records = audit.values({ limit: 1_000 })

/** Returns the user of each record that names a collection. */
const writersOf = (name: string) =>
  Effect.map(records, (all) => all.flatMap(({ collections, user }) => (collections.includes(name) ? [user] : [])))

const inOther = Effect.provideServiceEffect(Store, Other)

const readNothing = Effect.flatMap(Store, ({ engine }) => engine.backend.read({ keys: [], ranges: [] }))

/** The members of one user. Their names begin with that of the user. */
const membersOf = (user: string, store: StoreKey<Store>) => {
  const map = mapIn(store, `${user} map`)
  const queue = DQueue.make(`${user} queue`, { value, store, maxDeliveries: 1 })
  return {
    map,
    queue,
    set: DSet.make(`${user} set`, { value, store }),
    ref: DRef.make(`${user} ref`, { value, store, initial: "" }),
    list: DList.make(`${user} list`, { value, store }),
    counter: DCounter.make(`${user} counter`, { store }),
    topic: DTopic.make(`${user} topic`, { value, store }),
    jobs: DJobs.make(`${user} jobs`, { value, store, retry: Schedule.recurs(0) }),
    space: StoreTupleSpace.make(`${user} space`, { tuple: Schema.Tuple([value]), store }),
    later: ServerFunction.make(`${user} later`, { store, run: () => Tx.onCommit(Effect.orDie(map.set("later", "x"))) })
  }
}

/** Concurrent calls would share a batch or a take, if the server let them. */
const burst = (call: (text: string) => Effect.Effect<unknown, unknown, any>) =>
  Effect.forEach(["a", "b", "c", "d", "e", "f"], call, { concurrency: "unbounded" })

const work = (members: ReturnType<typeof Collections.remote<ReturnType<typeof membersOf>>>) => {
  const { counter, jobs, later, list, map, queue, ref, set, space, topic } = members
  return Effect.all([
    // The first write to the store is the lease of an item, which the protocol counts as a wait.
    queue.process(() => Effect.void),
    burst((key) => map.set(key, "x")),
    map.update("a", (text) => `${text}y`),
    map.takeFirst(),
    map.clear,
    burst((text) => set.add(text)),
    burst((text) => ref.set(text)),
    burst((text) => list.append(text)),
    burst(() => counter.add(1)),
    burst((text) => topic.publish(text)),
    Effect.all([burst(() => queue.take), burst((text) => queue.offer(text))], { concurrency: 2 }),
    queue.offer("dead"),
    Effect.ignore(queue.process(() => Effect.fail("no"))),
    queue.retryDeadLetters(),
    burst((id) => jobs.add("x", { id })),
    jobs.process(() => Effect.void),
    Effect.ignore(jobs.process(() => Effect.fail("no"))),
    jobs.cancelAll("waiting"),
    Effect.all([burst(() => space.take([any])), burst((text) => space.out([text]))], { concurrency: 2 }),
    space.out(["x"]),
    space.process([any], () => Effect.void),
    later()
  ])
}

describe.each([
  { place: "the server's store", store: Store as StoreKey<Store>, isRemote: false },
  { place: "a named store", store: other, isRemote: false },
  { place: "a named store behind a network", store: other, isRemote: true }
])("in $place", ({ isRemote, store }) => {
  const check = Effect.gen(function* () {
    const [clerk, web] = [membersOf("clerk", store), membersOf("login:web", store)]
    const login = Login.make({
      authenticate: () => Effect.succeed({ user: "web", expiresAtMillis: Number.POSITIVE_INFINITY }),
      permissions: { default: everything }
    })
    const inStore = Effect.provideServiceEffect(Store, store)
    yield* Effect.all([clerk.queue.offer("first"), web.queue.offer("first")])
    const { version: from } = yield* inStore(readNothing)
    const asClerk = yield* (yield* audited(clerk))()
    const asWeb = yield* (yield* audited(web, { login }))("ws://")
    yield* Effect.all([asClerk(work(Collections.remote(clerk))), asWeb(work(Collections.remote(web)))], {
      concurrency: 2
    })

    // Compares the log with the store's own stream of commits, up to a last commit that the test makes itself.
    yield* inStore(audit.publish({ atMillis: 0, collections: [] }))
    const log = yield* inStore(
      Stream.runCollect(Stream.takeUntil(audit.messages({ from: "start" }), (each) => each.value.atMillis === 0))
    )
    const recordAt = new Map(log.map((each) => [each.position.version, each.value]))
    const { backend } = (yield* store).engine
    const end = log.at(-1)!.position.version
    const commits = yield* Stream.runCollect(
      backend.changes({ from, values: false }).pipe(
        Stream.filter((change) => change._tag === "Commit"),
        Stream.takeUntil(({ version }) => version === end)
      )
    )
    const changed = commits.flatMap((commit) => {
      const keys = commit.changes.map(({ key }) => String(decode(key)[0]))
      return [...new Set(keys)]
        .filter((name) => /^(clerk|login:web) /.test(name))
        .map((name) => ({ name, record: recordAt.get(commit.version) }))
    })
    expect(new Set(changed.map(({ name }) => name)).size).toBe(18)
    expect(
      changed.filter(({ name, record }) => !record?.collections.includes(name) || !name.startsWith(`${record.user} `))
    ).toEqual([])
    expect(changed.filter(({ name }) => name === "clerk set")).toHaveLength(6)
  })

  it(
    "each commit that changes a collection has a record that names it and its user, and no two writes share one",
    withStores(function* () {
      if (!isRemote) return yield* check
      yield* Effect.provide(check, Other.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${yield* serve({})}` })))
    })
  )
})

describe("the log of a named store", () => {
  const api = { map: mapIn(other) }
  const { map } = Collections.remote(api)

  it(
    "is opened by the first write, and not by the start or a read",
    withStores(function* () {
      const { version } = yield* inOther(readNothing)
      const use = yield* (yield* audited(api))()
      yield* use(map.get("a"))
      expect((yield* inOther(readNothing)).version).toBe(version)
      yield* use(map.set("a", "x"))
      expect([
        yield* inOther(writersOf("map")),
        yield* inOther(writersOf("weft.audit")),
        yield* writersOf("map")
      ]).toEqual([["clerk"], [], []])
    })
  )

  it(
    "has both records if the store is behind another server with an audit log",
    withStores(function* () {
      const behind = RemoteStore.layer({ url: `weft://127.0.0.1:${yield* serve({ audit: true })}` })
      const written = Effect.gen(function* () {
        yield* (yield* (yield* audited(api))())(map.set("a", "x"))
        expect(yield* inOther(writersOf("map"))).toEqual(["clerk", undefined])
      })
      yield* Effect.provide(written, Other.layer(behind))
    })
  )

  it(
    "is not needed by the server's own workers, if they reach the store as a user",
    withStores(function* () {
      const port = yield* serve({ token: Redacted.make("root"), users: { shop: Redacted.make("shop") } })
      const as = (user: string) => RemoteStore.layer({ url: `weft://${user}@127.0.0.1:${port}` })
      yield* Effect.provide(permissions.set("shop", { write: ["orders"] }), Store.layer(as("root")), { local: true })
      const orders = DQueue.make("orders", { value, store: other })
      const worked = Effect.all([audited(api), orders.offer("a"), orders.process(() => Effect.void)])
      yield* Effect.provide(worked, Other.layer(as("shop")))
    })
  )

  it(
    "refuses writes while it can't be opened, but no reads",
    withStores(function* () {
      const inTheWay = mapIn(other, audit.name)
      yield* inTheWay.set("a", "x")
      const use = yield* (yield* audited(api))()
      const { reason } = yield* use(Effect.flip(map.set("a", "x")))
      expect(reason).toMatchObject({ _tag: "SchemaMismatch" })
      expect(yield* use(map.size)).toBe(0)
    })
  )

  it("loses its expired records, although no client writes any more", () =>
    run(
      Effect.gen(function* () {
        const store = yield* Store
        auditTransactions(store)
        yield* Effect.provideService(mapIn(Store).set("a", "x"), IsAudited, true)
        const { items } = Description.of(audit)!.base
        const cells = store.engine.backend.read({ keys: [], ranges: [{ start: items, end: prefixEnd(items) }] })
        expect((yield* cells).ranges[0]).toHaveLength(1)
        yield* TestClock.adjust("91 days")
        expect((yield* cells).ranges[0]).toHaveLength(0)
      }).pipe(Effect.provide(Layer.provideMerge(Store.layerMemory, TestClock.layer())))
    ))
})

describe("a function's write to another store", () => {
  // The server of each test has the services of its write.
  const writing = (write: Effect.Effect<unknown, unknown, any>) =>
    ServerFunction.make("write", { run: () => Tx.onCommit(Effect.orDie(write) as Effect.Effect<unknown>) })

  it.each([true, false])("is recorded only if that named store is in the API: %s", (isInApi) =>
    withStores(function* () {
      const api = { write: writing(mapIn(other).set("a", "x")), ...(isInApi && { unused: mapIn(other, "unused") }) }
      const use = yield* (yield* audited(api))()
      yield* use(Collections.remote({ write: api.write }).write())
      expect(yield* mapIn(other).size).toBe(1)
      expect([yield* inOther(writersOf("map")), yield* writersOf("map")]).toEqual([isInApi ? ["clerk"] : [], []])
    })()
  )

  it.each(["function", "query"])(
    "is recorded in each partition of a %s, even in one that was down at the start",
    (kind) =>
      withStores(function* () {
        let isDown = false
        const backends = [MemoryBackend.make(), MemoryBackend.make()]
        const backend = (index: number) =>
          Layer.effect(
            Backend,
            Effect.suspend(() =>
              isDown && index === 1 ? Effect.fail(unavailable("It is down")) : Effect.succeed(backends[index]!)
            )
          )
        class Bank extends Partitions.Service<Bank>()("Bank", { count: 2, backend }) {}
        // The very first start needs all partitions.
        yield* Effect.provide(Effect.void, Bank.layer)
        isDown = true
        const inBank = Effect.provideContext(yield* Layer.build(Bank.layer))
        const options = { partition: { of: Bank, by: () => "key" }, run: () => Effect.void }
        const unused = kind === "query" ? ServerQuery.make("unused", options) : ServerFunction.make("unused", options)
        const write = writing(Bank.all(mapIn(Store).set("a", "x")))
        const use = yield* (yield* inBank(audited({ write, unused })))()
        isDown = false
        yield* use(Collections.remote({ write }).write())
        expect(yield* inBank(Bank.all(writersOf("map")))).toEqual([["clerk"], ["clerk"]])
      })()
  )
})

describe("a record names the administrator", () => {
  const callers = Effect.map(records, (all) => all.map(({ administrator, user }) => ({ administrator, user })))
  const raw = (options: RemoteStore.Options) => Effect.provide(Store.layer(RemoteStore.layer(options)), { local: true })
  const write = mapIn(Store).set("a", "x")

  it(
    "by the label of its token, which a hash keeps and an update can change",
    withStores(function* () {
      const api = { map: mapIn(other) }
      const updates = yield* Queue.unbounded<StoreServer.Credentials>()
      const labelled = (label: string) => Tokens.hash(Redacted.make("first", { label }))
      const connect = yield* audited(api, {
        token: [labelled("clerk"), Redacted.make("second")],
        updates: Stream.fromQueue(updates)
      })
      const writeAs = (token: string) =>
        Effect.flatMap(connect(`weft://${token}@`), (use) => use(Collections.remote(api).map.set("a", token)))
      yield* Effect.forEach(["first", "second", "clerk"], writeAs)
      expect(yield* inOther(callers)).toEqual([{ administrator: "clerk" }, {}, { user: "clerk" }])
      yield* Queue.offer(updates, { token: labelled("ada") })
      yield* until(Effect.andThen(writeAs("first"), inOther(callers)), (all) => all.at(-1)!.administrator === "ada")
    })
  )

  it(
    "by its name in the file of --admin-tokens",
    withStores(function* () {
      const file = join(yield* directory, "admins")
      writeFileSync(file, `ada:${Redacted.value(Tokens.hash(Redacted.make("first")))}\nbob:second\n`)
      const { url } = yield* serveHere({ WEFT_TOKEN: "third" }, "--admin-tokens", file, "--audit")
      const as = (token: string) => raw({ url, token: Redacted.make(token) })
      for (const token of ["first", "second", "third"]) yield* as(token)(mapIn(Store).set("a", token))
      expect(yield* as("third")(callers)).toEqual([{ administrator: "ada" }, { administrator: "bob" }, {}])
    })
  )

  it(
    "by the common name of its certificate",
    withStores(function* () {
      const { ada, authority: ca, server } = certificates
      const port = yield* serve({ tls: { ...server, ca }, admin: "ada", audit: true })
      const asAda = raw({ url: `wefts://localhost:${port}`, tls: { ca, ...ada } })
      expect(yield* asAda(Effect.andThen(write, callers))).toEqual([{ administrator: "ada" }])
    })
  )
})
