/**
 * A server limits the memory that browser clients take, and drops the greediest first. A visitor is a client that is
 * not logged in. `underLoad.processes.test.ts` compares the estimates with a real heap.
 */
import type { IncomingMessage } from "node:http"
import { Effect, Exit, Layer } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Sim } from "@weft/domain/testing/Sim"
import { until } from "@weft/domain/test/until"
import * as Login from "../../src/Login.ts"
import { intakes } from "../../src/serve/limits/Intake.ts"
import { Account, Memory } from "../../src/serve/limits/Memory.ts"
import { ConnectionPermits } from "../../src/serve/net/ConnectionPermits.ts"
import { visitorAddress } from "../../src/serve/net/visitorAddress.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { blog, fill, posts, remote, permissions } from "../support/blog.ts"
import { blogPage } from "../support/blogPage.ts"
import { app, login as siteLogin, portOf, reasonOf, remote as site, visit } from "../support/endUsers.ts"
import { greeds, visitGreedily } from "../support/greedy.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { run } from "../support/served.ts"

const login = Login.make({ authenticate: () => Effect.undefined, permissions })

/** The anonymous user of a login with a name. */
const nobody = "login/blog:"

const start = Effect.fnUntraced(function* (options: StoreServer.OptionsWithCollections) {
  const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
  const locally = Effect.provideContext(yield* Layer.build(Store.layer(backend)))
  yield* locally(fill)
  const server = StoreServer.layerWith(blog, { port: 0, login, failoverTimeout: 120_000, ...longQueueTime, ...options })
  return { port: portOf(yield* Layer.build(Layer.provide(server, Store.layer(backend)))), locally }
})

const openGreedyConnection = (...args: Parameters<typeof visitGreedily>) =>
  Effect.acquireRelease(
    Effect.promise(() => visitGreedily(...args)),
    ({ socket }) => Effect.sync(() => socket.terminate())
  )

const connectionsOf: Readonly<Record<string, number>> = { "an unfinished line": 3, "idle connections": 110 }

it.for(Object.entries(greeds))("a visitor with %s loses its connection, and others keep theirs", ([name, greed]) =>
  run(
    Effect.gen(function* () {
      const { port } = yield* start({ maxClientBytes: 5e6, maxLiveBytes: 1e9 })
      const page = yield* blogPage(port)
      const visits = yield* Effect.replicateEffect(openGreedyConnection(port, greed, 45), connectionsOf[name] ?? 1)
      yield* Effect.promise(() => Promise.race(visits.map(({ closed }) => closed)))
      expect([yield* page.like, yield* (yield* blogPage(port)).like, page.wasAway]).toEqual([1, 2, false])
    })
  )
)

it("only the queries beyond maxLiveBytes fail, also if they are shared or grow, and their bytes are freed", () =>
  run(
    Effect.gen(function* () {
      const { locally, port } = yield* start({ maxLiveBytes: 350_000, maxClientBytes: 3e6 })
      const [page, other] = [yield* blogPage(port), yield* blogPage(port)]
      const [three, two, one] = [17, 18, 19].map((from) => remote.posts.with({ from }))
      yield* other.follow([three!])
      for (let round = 0; round < 2; round++) {
        const [fits, excess] = [yield* page.follow([two!, one!]), yield* page.follow([three!])]
        expect(fits.exits.map(Exit.isSuccess)).toEqual([true, true])
        expect(yield* reasonOf(excess.exits[0]!)).toMatchObject({ _tag: "LimitExceeded", limit: "maxLiveBytes" })
        for (const { end } of [fits, excess]) end()
        yield* page.like
      }
      yield* locally(posts.set(20, "x".repeat(50_000)))
      yield* until(() => other.live.snapshot().get(three!)?._tag === "Failure")
      expect([page.wasAway, other.wasAway]).toEqual([false, false])
    })
  ))

it("the live queries of one visitor don't use up maxUserQueueBytes for other visitors", () =>
  run(
    Effect.gen(function* () {
      const { port } = yield* start({ maxUserQueueBytes: 20_000 })
      const queries = Array.from({ length: 20 }, (_, i) => remote.posts.with({ from: 100 + i }))
      yield* (yield* blogPage(port)).follow(queries)
      expect((yield* (yield* blogPage(port)).follow(queries.slice(0, 1))).exits).toEqual([Exit.succeed([])])
    })
  ))

it("calls, queries and responses that have ended take no memory", () =>
  run(
    Effect.gen(function* () {
      const page = yield* blogPage((yield* start({ maxClientBytes: 800_000 })).port)
      for (let round = 0; round < 25; round++) {
        const { end } = yield* page.follow([19, 20, 21].map((from) => remote.posts.with({ from })))
        end()
        yield* Effect.replicateEffect(page.like, 2)
      }
      expect(page.wasAway).toBe(false)
    })
  ))

it("a flood of messages does not starve the messages of other users and addresses", () => {
  const sim = new Sim()
  const [memory, intakeOf, order] = [new Memory({}), intakes(), [] as Array<string>]
  const read = (user: string, address: string, count: number) => {
    const account = new Account(memory, "", () => {})
    account.assignTo(user, address)
    const message = Effect.map(intakeOf(account), (leave) => {
      order.push(address)
      sim.elapsedMillis += 20
      leave()
    })
    return Effect.replicateEffect(message, count)
  }
  const floods = Array.from({ length: 10 }, () => read(nobody, "flood", 10))
  const all = Effect.all([...floods, read("ada", "ada", 1), read(nobody, "visitor", 1)], { concurrency: "unbounded" })
  return sim.run(Effect.map(all, () => expect(order.slice(0, 4)).toEqual(["flood", "ada", "flood", "visitor"])))
})

it("a shared result counts once, the greediest user and address are evicted, and nothing leaks", () => {
  const [memory, shared, evicted] = [new Memory({ maxClientBytes: 100 }), { bytes: 20 }, [] as Array<string>]
  const open = (user: string, address: string, bytes: number) => {
    const account = new Account(memory, "", () => evicted.push(`${address} ${bytes}`))
    account.assignTo(user, address)
    account.add(bytes)
    return account
  }
  const all = Array.from({ length: 10 }, (_, i) => open(nobody, `reader ${i}`, 0))
  for (const reader of all) reader.replace(undefined, shared)
  all.push(open("greedy", "home", 81), open("ada", "office", 45), ...[9, 10, 9, 8].map((n) => open(nobody, "many", n)))
  expect([evicted, memory.total.bytes]).toEqual([["home 81", "many 10"], 91])
  for (const account of all) account.close()
  expect([memory.total.bytes, memory.total.children.size]).toEqual([0, 0])
})

it("a full server admits a new client by closing a connection of the address that has the most", () => {
  const permits = new ConnectionPermits<string>(4)
  for (const name of ["a1", "a2", "a3", "a4"]) permits.add(nobody, name, "a")
  expect(permits.add(nobody, "a5", "a")).toBe("full")
  expect(permits.add(nobody, "b1", "b")).toEqual({ user: nobody, connection: "a4" })
  expect(permits.add("login:ada", "ada", "a")).toEqual({ user: nobody, connection: "a3" })
  expect(permits.add(nobody, "b2", "b")).toBe("full")
})

it.for([
  ["::ffff:192.0.2.1", "198.51.100.1", "192.0.2.1"],
  ["10.0.0.1", "198.51.100.1, 192.0.2.1:4711, 10.0.0.2", "192.0.2.1"],
  ["::1", "192.168.0.7", "192.168.0.7"],
  ["2001:db8::5:6:7:8", undefined, "2001:db8:0:0"]
])("a request from %s with X-Forwarded-For %s counts as coming from %s", ([remoteAddress, forwarded, expected]) => {
  const request = { socket: { remoteAddress }, headers: { "x-forwarded-for": forwarded } }
  // The function reads only these fields.
  expect(visitorAddress(request as unknown as IncomingMessage, {})).toBe(expected)
})

it.for([2, "Fly-Client-IP"])("with the proxy %s, one visitor's tabs don't keep another out of a full server", (proxy) =>
  run(
    Effect.gen(function* () {
      const server = StoreServer.layerWith(app, { port: 0, login: siteLogin, maxConnections: 2, proxy })
      const port = portOf(yield* Layer.build(Layer.provide(server, Store.layerMemory)))
      for (const address of ["192.0.2.1", "192.0.2.1", "198.51.100.2"]) {
        const headers = () => ({ "fly-client-ip": address, "x-forwarded-for": `${address}, 203.0.113.9` })
        const { on } = yield* visit(port, { headers })
        expect(yield* on(site.count({}))).toBe(0)
      }
    })
  )
)

it.for<[string | number, Record<string, string>, string]>([
  [2, { "x-forwarded-for": "198.51.100.1, 192.0.2.1,203.0.113.9" }, "192.0.2.1"],
  [1, { "x-forwarded-for": "198.51.100.1, 10.0.0.7" }, "10.0.0.7"],
  [2, { "x-forwarded-for": "198.51.100.1" }, "100.64.0.1"],
  ["Fly-Client-IP", { "fly-client-ip": "2001:db8::7", "x-forwarded-for": "198.51.100.1" }, "2001:db8:0:0"],
  ["Fly-Client-IP", { "x-forwarded-for": "198.51.100.1" }, "100.64.0.1"],
  ["Forwarded", { forwarded: 'for=198.51.100.1, for="[2001:db8:1:2::7]:4711";proto=https' }, "2001:db8:1:2"]
])("with the proxy %s, a request with %o counts as coming from %s", ([proxy, headers, expected]) => {
  const request = { socket: { remoteAddress: "::ffff:100.64.0.1" }, headers }
  // The function reads only these fields.
  expect(visitorAddress(request as unknown as IncomingMessage, { proxy })).toBe(expected)
})
