/**
 * A store that is down stops only the calls and the queries that need it. All times are simulated. `inBank`
 * (`outageWorld.ts`) serves a bank in partitions, and `page` opens a client. The first argument of `inBank` is the
 * index of the servers' own store: a partition, or `apart` for a separate store.
 */
import { Duration, Effect, Exit, Fiber, Stream } from "effect"
import { RpcClient } from "effect/rpc"
import { describe, expect, it } from "vitest"
import type { StoreError } from "@weft/domain/StoreError"
import * as Permissions from "../../src/Permissions.ts"
import { apart, archived, count, type Fault, inBank, nameIn } from "./outageWorld.ts"

const faults: ReadonlyArray<Fault> = ["hangs", "fails"]
const indexes = Array.from({ length: count }, (_, index) => index)
const at = (index: number) => ({ account: nameIn(index) })

/** The maximum duration of a call while all stores are up, and the time that a server needs to notice an outage. */
const [usualMillis, noticeMillis] = [50, 1300]

const millisOf = <A, E, R>(call: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.timed(call), ([duration]) => Duration.toMillis(duration))

const codeOf = (call: Effect.Effect<unknown, StoreError>) =>
  Effect.match(call, {
    onSuccess: () => "ok",
    onFailure: ({ reason }) => ("code" in reason ? reason.code : undefined) ?? reason._tag
  })

const start = <A, E, R>(call: Effect.Effect<A, E, R>) => Effect.forkChild(call, { startImmediately: true })

describe.each(faults)("a store that %s", (fault) => {
  it.each([0, apart])("delays no call to any other store (index of the server's own: %i)", (own) =>
    inBank(own, function* ({ page, remote, serve, stored, stores }) {
      yield* serve("two")
      const servers = ["one", "two"]
      const service = yield* page("service", { servers, isService: true, maxCalls: 40 })
      const follower = yield* page("follower", { servers })
      const queries = indexes.map((index) => remote.balance.with(at(index)))
      const visits = remote.visits.with({})
      for (const query of [...queries, visits]) follower.live.subscribe(query)
      const deposits = indexes.map(() => 0)
      const deposit = ({ use }: typeof service, index: number) =>
        Effect.tap(use(remote.deposit(at(index))), () => Effect.sync(() => deposits[index]!++))
      yield* Effect.forEach(indexes, (index) => deposit(service, index))

      for (const down of own === apart ? [apart] : indexes) {
        const healthy = indexes.filter((index) => index !== down)
        const connections = () => [service, follower].map(({ sockets }) => sockets.find((each) => !each.destroyed))
        const before = connections()
        stores[down]!.stop(fault)
        const waiting: Array<Fiber.Fiber<unknown>> = []
        const followed: Array<number> = []
        for (let round = 0; round < 10; round++) {
          const doomed: Effect.Effect<unknown, unknown> =
            down === apart ? service.use(remote.visit({})) : deposit(service, down)
          // In all, these are more than the client's `maxCalls`.
          for (let i = 0; i < (down === apart ? 1 : 5); i++) waiting.push(yield* start(Effect.ignore(doomed)))
          const index = healthy[round % healthy.length]!
          expect(yield* millisOf(deposit(service, index))).toBeLessThan(usualMillis)
          if (round % 2 === 0) {
            followed.push(yield* millisOf(deposit(follower, index)))
            expect(follower.valueOf(queries[index]!)).toBe(deposits[index])
          }
          yield* Effect.sleep(250)
        }
        // Only the first frame waits for the store, and not even that if it fails immediately.
        expect(followed[0]).toBeLessThan(fault === "hangs" ? noticeMillis + usualMillis : usualMillis)
        expect(Math.max(...followed.slice(1))).toBeLessThan(usualMillis)
        const shown = (client: typeof follower) => [...queries, visits].map((query) => client.valueOf(query))
        const expected = () => [
          ...deposits.map((sum, index) => (index === down ? undefined : sum)),
          down === own ? undefined : expect.any(Number)
        ]
        expect(shown(follower)).toEqual(expected())
        expect(connections().map((socket, i) => socket === before[i])).toEqual([true, true])

        yield* Effect.scoped(
          Effect.gen(function* () {
            const newcomer = yield* page("newcomer", { servers })
            for (const query of [...queries, visits]) newcomer.live.subscribe(query)
            yield* deposit(newcomer, healthy[0]!)
            expect(yield* millisOf(deposit(newcomer, healthy[1]!))).toBeLessThan(usualMillis)
            expect(shown(newcomer)).toEqual(expected())

            stores[down]!.start()
            yield* Fiber.joinAll(waiting)
            yield* Effect.sleep(2000)
            expect(yield* Effect.forEach(indexes, (index) => stored(nameIn(index)))).toEqual(deposits)
            for (const client of [follower, newcomer]) expect(shown(client)).toEqual([...deposits, expect.any(Number)])
          })
        )
      }
    })
  )

  it("keeps at most maxCalls calls waiting, while other partitions still get maxCalls slots", () =>
    inBank(0, function* ({ page, remote, stored, stores }) {
      const { use } = yield* page("service", { maxCalls: 20 })
      const burst = (index: number, calls: number) =>
        Effect.replicateEffect(codeOf(use(remote.deposit(at(index)))), calls, { concurrency: "unbounded" })
      yield* burst(1, 1)
      stores[1]!.stop(fault)
      const first = yield* start(burst(1, 1))
      yield* Effect.sleep(noticeMillis)
      const waiting = yield* start(burst(1, 19))
      yield* Effect.sleep(1000)
      // A call that hangs in the server keeps its slot.
      const slots = fault === "hangs" ? 19 : 20
      expect(yield* burst(2, slots)).toEqual(Array(slots).fill("ok"))
      const last = yield* start(burst(1, 5))
      yield* Effect.sleep(1000)
      stores[1]!.start()
      const codes = Object.groupBy((yield* Fiber.joinAll([first, waiting, last])).flat(), (code) => code)
      expect([codes["ok"]!.length, codes["PartitionDown"]!.length]).toEqual(fault === "hangs" ? [21, 4] : [20, 5])
      expect(yield* stored(nameIn(1))).toBe(1 + codes["ok"]!.length)
    }))

  it("fails a query with PartitionDown, even one that began before the server noticed the outage", () =>
    inBank(0, function* ({ page, remote, stores }) {
      const { use } = yield* page("service", { timeout: 5000 })
      yield* use(remote.balance(at(1)))
      stores[1]!.stop(fault)
      expect(yield* codeOf(use(remote.balance(at(1))))).toBe("PartitionDown")
    }))

  it("fails the calls whose permissions the server would have to read from it", () =>
    inBank(apart, function* ({ local, page, remote, revoked, stores }) {
      yield* local(Permissions.permissions.set("login:ada", { functions: ["audit"] }))
      const [ada, bob] = [yield* page("ada", { timeout: 3000 }), yield* page("bob", { timeout: 3000 })]
      const [balance, audit] = [remote.balance.with(at(1)), remote.audit.with(at(1))]
      for (const query of [balance, audit]) ada.live.subscribe(query)
      bob.live.subscribe(balance)
      yield* Effect.sleep(1000)
      stores[apart]!.stop(fault)
      revoked.add("bob")
      yield* Effect.sleep(2000)
      const refused = [bob.use(remote.deposit(at(1))), bob.use(remote.file({})), ada.use(remote.audit(at(1)))]
      const codes = yield* start(Effect.forEach(refused, codeOf, { concurrency: "unbounded" }))
      expect(yield* ada.use(remote.deposit(at(1)))).toBe(1)
      expect(yield* ada.use(remote.file({}))).toBe(1)
      expect(yield* Fiber.join(codes)).toEqual(["StoreLost", "StoreLost", "StoreLost"])
      expect([ada.valueOf(balance), ada.valueOf(audit), bob.valueOf(balance)]).toEqual([1, undefined, undefined])
      expect(bob.live.snapshot().latest(balance)).toEqual(Exit.succeed(0))
      stores[apart]!.start()
      yield* Effect.sleep(3000)
      expect(ada.valueOf(audit)).toBe(1)
    }))

  it("delays a client's mutations, but not its other calls and queries", () =>
    inBank(0, function* ({ page, remote, stores }) {
      const { live, use, valueOf } = yield* page(nameIn(1))
      const [mine, other] = [remote.balance.with(at(1)), remote.balance.with(at(2))]
      for (const query of [mine, other]) live.subscribe(query)
      yield* Effect.sleep(1000)
      stores[1]!.stop(fault)
      const atEnd: Array<unknown> = []
      const mutation = use(live.mutate(remote.myDeposit({}), () => atEnd.push(valueOf(mine))))
      const mutations = yield* start(Effect.replicateEffect(mutation, 3, { concurrency: "unbounded" }))
      yield* Effect.sleep(2000)
      expect(yield* millisOf(use(remote.deposit(at(2))))).toBeLessThan(usualMillis)
      expect([valueOf(mine), valueOf(other), atEnd]).toEqual([undefined, 1, []])
      stores[1]!.start()
      expect(yield* Fiber.join(mutations)).toEqual([1, 2, 3])
      expect(atEnd.map((balance, i) => Number(balance) > i)).toEqual([true, true, true])
    }))
})

it("a server that starts while a partition is down serves the others, and rarely probes it once it is up", () =>
  inBank(0, function* ({ page, remote, serve, stores }) {
    stores[1]!.stop("fails")
    yield* serve("two")
    const { live, use, valueOf } = yield* page("ada", { servers: ["two"] })
    const queries = [1, 2].map((index) => remote.balance.with(at(index)))
    for (const query of queries) live.subscribe(query)
    yield* use(remote.deposit(at(2)))
    expect(queries.map(valueOf)).toEqual([undefined, 1])
    stores[1]!.start()
    yield* Effect.sleep(3000)
    expect(queries.map(valueOf)).toEqual([0, 1])
    const { calls } = stores[1]!.state
    yield* Effect.sleep(10_000)
    // A query that waits for a change causes 2 probes in this time. An outage would cause 20.
    expect(stores[1]!.state.calls - calls).toBeLessThan(6)
  }))

it("calls to stores that hang leave slots for other calls, up to twice maxCalls in all", () =>
  inBank(
    0,
    function* ({ page, remote, stores }) {
      const { use } = yield* page("service")
      yield* use(remote.file({}))
      const codes: Array<string> = []
      // With a header, each call goes alone. A store that hangs could not store the refusal of a batch.
      const codeAlone = (call: Effect.Effect<unknown, StoreError>) => codeOf(RpcClient.withHeaders(call, { a: "1" }))
      const flood = (call: Effect.Effect<unknown, StoreError>) =>
        Effect.andThen(
          Effect.replicateEffect(start(Effect.map(codeAlone(call), (code) => codes.push(code))), 30),
          Effect.sleep(100)
        )
      stores[archived]!.stop("hangs")
      yield* flood(use(remote.file({})))
      expect(codes).toEqual(Array(10).fill("Overloaded"))
      expect(yield* millisOf(use(remote.deposit(at(1))))).toBeLessThan(usualMillis)
      stores[1]!.stop("hangs")
      yield* flood(use(remote.deposit(at(1))))
      expect(codes).toEqual(Array(10 + 20).fill("Overloaded"))
      expect(yield* millisOf(use(remote.deposit(at(2))))).toBeLessThan(usualMillis)
    },
    { maxCalls: 20 }
  ))

describe.each(faults)("a store with live queries that %s", (fault) => {
  it("soon makes their results stale, even without any call", () =>
    inBank(0, function* ({ page, remote, stores }) {
      const { live, valueOf } = yield* page("ada")
      const queries = indexes.map((index) => remote.balance.with(at(index)))
      const ends = queries.map((query) => live.subscribe(query))
      yield* Effect.sleep(1000)
      for (const down of [0, 1]) stores[down]!.stop(fault)
      yield* Effect.sleep(5000 + noticeMillis)
      expect(queries.map(valueOf)).toEqual([undefined, undefined, 0])
      for (const down of [0, 1]) stores[down]!.start()
      yield* Effect.sleep(2000)
      expect(queries.map(valueOf)).toEqual([0, 0, 0])
      for (const end of ends) end()
      yield* Effect.sleep(10_000)
      const { calls } = stores[1]!.state
      yield* Effect.sleep(20_000)
      expect(stores[1]!.state.calls).toBe(calls)
    }))
})

it("a partition that serves reads but refuses commits delays only the writes to it", () =>
  inBank(0, function* ({ page, remote, serve, stored, stores }) {
    yield* serve("two")
    const { use } = yield* page("service", { servers: ["one", "two"], isService: true })
    yield* Effect.forEach([1, 2], (index) => use(remote.deposit(at(index))))
    stores[1]!.state.refusesCommits = true
    const waiting = yield* start(use(remote.deposit(at(1))))
    yield* Effect.sleep(3000)
    expect(yield* millisOf(use(remote.deposit(at(2))))).toBeLessThan(usualMillis)
    expect(yield* use(remote.balance(at(1)))).toBe(1)
    stores[1]!.state.refusesCommits = false
    expect([yield* Fiber.join(waiting), yield* stored(nameIn(1))]).toEqual([2, 2])
  }))

it("a call fails with CommitUnknown if its connection breaks while its partition hangs", () =>
  inBank(0, function* ({ page, remote, stored, stores }) {
    const { sockets, use } = yield* page("service", { timeout: 5000 })
    yield* use(remote.deposit(at(1)))
    stores[1]!.stop("hangs")
    const call = yield* start(codeOf(use(remote.deposit(at(1)))))
    yield* Effect.sleep(2000)
    for (const socket of sockets) socket.destroy()
    expect(yield* Fiber.join(call)).toBe("CommitUnknown")
    stores[1]!.start()
    expect(yield* stored(nameIn(1))).toBeLessThanOrEqual(2)
  }))

it("a user whose login ends while the server's own store is down gets no more changes of a named store", () =>
  inBank(apart, function* ({ page, remote, revoked, stores }) {
    const [ada, bob] = [yield* page("ada"), yield* page("bob")]
    const seen = { ada: 0, bob: 0 }
    for (const [name, { use }] of [["ada", ada] as const, ["bob", bob] as const])
      yield* start(use(Stream.runForEach(remote.filed.changes(), () => Effect.sync(() => seen[name]++))))
    yield* Effect.sleep(1000)
    stores[apart]!.stop("hangs")
    revoked.add("bob")
    yield* Effect.sleep(2000)
    const before = { ...seen }
    yield* ada.use(remote.file({}))
    yield* Effect.sleep(1000)
    expect(seen).toEqual({ ada: before.ada + 1, bob: before.bob })
  }))

it("a user whose login has ended gets no live result of a named store, also on a server without partitions", () =>
  inBank(apart, function* ({ api, local, page, remote, revoked, serve, stores }) {
    yield* serve("two", { files: api.files })
    const files = remote.files.with({})
    const pages = [yield* page("ada", { servers: ["two"] }), yield* page("bob", { servers: ["two"] })]
    for (const { live } of pages) live.subscribe(files)
    yield* Effect.sleep(1000)
    stores[apart]!.stop("hangs")
    revoked.add("bob")
    yield* Effect.delay(local(api.file({})), 2000)
    yield* Effect.sleep(2000)
    expect(pages.map(({ live }) => live.snapshot().latest(files))).toEqual([Exit.succeed(1), Exit.succeed(0)])
  }))

it.each(["is followed", "is new"])("a query that %s, and whose permission check hangs, delays no other", (when) =>
  inBank(apart, function* ({ api, local, page, remote, stores }) {
    yield* local(Permissions.permissions.set("login:ada", { functions: ["audit"] }))
    const { live, valueOf } = yield* page("ada")
    const [balance, audit] = [remote.balance.with(at(1)), remote.audit.with(at(1))]
    live.subscribe(balance)
    if (when === "is followed") live.subscribe(audit)
    yield* Effect.sleep(1000)
    stores[apart]!.stop("hangs")
    live.subscribe(audit)
    yield* Effect.delay(local(api.deposit(at(1))), 10)
    yield* Effect.sleep(2 * noticeMillis)
    expect([valueOf(balance), valueOf(audit)]).toEqual([1, undefined])
    stores[apart]!.start()
    yield* Effect.sleep(3000)
    expect(valueOf(audit)).toBe(1)
  })
)

it("a client can add a query to its open stream while the server's own store is down", () =>
  inBank(apart, function* ({ page, remote, stores }) {
    const { live, valueOf } = yield* page("ada")
    const queries = [1, 2].map((index) => remote.balance.with(at(index)))
    live.subscribe(queries[0]!)
    yield* Effect.sleep(1000)
    stores[apart]!.stop("fails")
    yield* Effect.sleep(2000)
    live.subscribe(queries[1]!)
    yield* Effect.sleep(usualMillis)
    expect(queries.map(valueOf)).toEqual([0, 0])
  }))

it("a single failed read makes a live result stale, and the result soon becomes current again", () =>
  inBank(0, function* ({ page, remote, stores }) {
    const { live, use, valueOf } = yield* page("ada")
    const balance = remote.balance.with(at(1))
    live.subscribe(balance)
    yield* Effect.sleep(1000)
    stores[1]!.state.failingCalls = 1
    // The frame that reports this write reads the version of each followed partition.
    yield* use(remote.deposit(at(2)))
    expect(valueOf(balance)).toBeUndefined()
    yield* Effect.sleep(noticeMillis)
    expect(valueOf(balance)).toBe(0)
  }))

it("stores that hang together delay a frame only once", () =>
  inBank(apart, function* ({ page, remote, stores }) {
    const { live, use } = yield* page("ada")
    for (const index of indexes) live.subscribe(remote.balance.with(at(index)))
    yield* Effect.sleep(1000)
    for (const down of [0, 1]) stores[down]!.stop("hangs")
    expect(yield* millisOf(use(remote.deposit(at(2))))).toBeLessThan(noticeMillis + usualMillis)
  }))

it("a call with an idempotency key fails with PartitionDown if its partition is down", () =>
  inBank(0, function* ({ page, remote, stores }) {
    const { use } = yield* page("service", { timeout: 3000 })
    stores[1]!.stop("fails")
    expect(yield* codeOf(use(remote.deposit(at(1), { idempotencyKey: "once" })))).toBe("PartitionDown")
  }))

it("a server stops probing a partition when the last subscriber of a shared query has left", () =>
  inBank(0, function* ({ page, remote, stores }) {
    const pages = [yield* page("ada"), yield* page("bob")]
    const ends = pages.map(({ live }) => live.subscribe(remote.balance.with(at(1))))
    yield* Effect.sleep(1000)
    for (const end of ends) end()
    yield* Effect.sleep(15_000)
    const { calls } = stores[1]!.state
    yield* Effect.sleep(6000)
    expect(stores[1]!.state.calls).toBe(calls)
  }))
