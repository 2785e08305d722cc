/**
 * Edge cases in which a typed client must behave like a local process, and must not get more access than its API
 * offers.
 */
import * as Clock from "effect/Clock"
import * as DateTime from "effect/DateTime"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Tracer from "effect/Tracer"
import * as RpcClient from "effect/rpc/RpcClient"
import { expect, it } from "vitest"
import { DCounter, DJobs, DList, DMap, DQueue, DRef, DTopic, Store } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import { storeError } from "@weft/domain/internal/errors"
import * as Lock from "@weft/domain/Lock"
import { Overloaded } from "@weft/domain/StoreError"
import { until } from "@weft/domain/test/until"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Collections from "../../src/Collections.ts"
import { RecentSpans } from "../../src/monitoring/recentSpans.ts"
import { sessionsTag } from "../../src/protocol/calls/sessionHeaders.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { protocol, serve } from "../support/connection.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

it("concurrent updates of one key in a client run in turn, and an interrupted update blocks no other", () =>
  run(
    Effect.gen(function* () {
      const shop = {
        stock: DMap.make("stock", { key: Schema.Tuple([Schema.String]), value: Schema.Int }),
        total: DRef.make("total", { value: Schema.Int, initial: 0 })
      }
      const { stock, total } = Collections.remote(shop)
      const { use } = yield* (yield* twoServers(shop)).client()
      yield* use(stock.set(["tea"], 0))
      let attempts = 0
      const next = (n: number) => {
        attempts++
        return n + 1
      }
      const updates = Array.from({ length: 20 }, () => [Effect.asVoid(stock.modify(["tea"], next)), total.update(next)])
      const fibers = yield* Effect.forEach(updates.flat(), (each) =>
        Effect.forkChild(use(each), { startImmediately: true })
      )
      yield* Fiber.interruptAll(fibers.splice(-4, 2))
      yield* Fiber.joinAll(fibers)
      expect([attempts, yield* use(stock.get(["tea"])), yield* use(total.get)]).toEqual([38, Option.some(19), 19])
    })
  ))

class Seat extends Schema.Class<Seat>("Seat")({ row: Schema.Int }) {}

it("a tuple template can match dates, bytes, classes and structs, also after a failover", () =>
  run(
    Effect.gen(function* () {
      const fields = [
        [Schema.Date, (n: number) => new Date(n)],
        [Schema.DateTimeUtcFromMillis, DateTime.makeUnsafe],
        [Schema.Uint8Array, (n: number) => Uint8Array.of(n)],
        [Seat, (row: number) => new Seat({ row })],
        [Schema.Struct({ id: Schema.BigInt }), (n: number) => ({ id: BigInt(n) })]
      ] as const
      const tuple: Schema.Codec<ReadonlyArray<any>, any> = Schema.Union(
        fields.map(([field], i) => Schema.Tuple([Schema.Literal(i), field]))
      )
      const served = { stored: StoreTupleSpace.make("stored", { tuple }) }
      const { client, local: onServer } = yield* twoServers(served)
      const { failOver, use } = yield* client()
      const { stored } = Collections.remote(served)
      for (const [i, [, valueOf]] of fields.entries()) {
        for (const n of [1, 2]) yield* use(stored.out([i, valueOf(n)]))
        expect(yield* use(stored.takeAll([i, valueOf(2)]))).toEqual([[i, valueOf(2)]])
      }
      const { message } = yield* use(Effect.flip(stored.count([4, { id: 1n, more: true }])))
      expect(message).toContain("field 1 is a value that the space's Schema does not allow")
      const waiting = yield* Effect.forkChild(use(stored.take([0, new Date(3)])))
      yield* until(onServer(served.stored.interests), ({ length }) => length > 0)
      yield* failOver
      yield* onServer(served.stored.out([0, new Date(3)]))
      expect(yield* Fiber.join(waiting)).toEqual([0, new Date(3)])
    })
  ))

it("if the client's Schema has a stricter filter, a write with an undecodable result says that it took effect", () =>
  run(
    Effect.gen(function* () {
      const apiOf = (value: Schema.Codec<any>) => ({
        list: DList.make("list", { value }),
        ref: DRef.make("ref", { value, initial: 0 })
      })
      const checked = (isValid: (value: number) => boolean) => apiOf(Schema.Finite.check(Schema.makeFilter(isValid)))
      const [theirs, ours] = [checked(Number.isFinite), checked(Number.isInteger)]
      const { client, local } = yield* twoServers(theirs)
      const { use } = yield* client({ collections: ours })
      const { list, ref } = Collections.remote(ours)
      yield* local(Effect.andThen(theirs.list.appendAll([0.5, 1.5]), theirs.ref.set(0.5)))
      for (const write of [list.remove(0), list.set(0, 7), ref.getAndSet(7)])
        expect((yield* use(Effect.flip(write))).reason).toMatchObject({ _tag: "Undecodable", code: "ResultOfWrite" })
      expect(yield* local(Effect.all([theirs.list.values(), theirs.ref.get]))).toEqual([[7], 7])
    })
  ))

it("a function that completes a job is retried under overload", () =>
  run(
    Effect.gen(function* () {
      const [balance, payments] = [DCounter.make("balance"), DJobs.make("payments", { value: Schema.Int })]
      let refusals = 2
      const overloaded = storeError(new Overloaded({ message: "busy", limit: "test", max: 0 }))
      const book = ServerFunction.make("book", {
        payload: { lease: ServerFunction.Lease, cents: Schema.Int },
        success: Schema.Void,
        error: DJobs.LeaseLost,
        run: ({ cents, lease }) =>
          refusals-- > 0
            ? Effect.fail(overloaded)
            : Effect.andThen(balance.add(cents), ServerFunction.complete(payments, lease))
      })
      const { client, local } = yield* twoServers({ payments, book })
      const remote = Collections.remote({ payments, book })
      yield* local(payments.add(5))
      yield* (yield* client()).use(remote.payments.process((cents, { lease }) => remote.book({ lease, cents })))
      expect(yield* local(balance.get)).toBe(5)
    })
  ))

it("a client that was suspended checks its lease again before it starts a handler", () =>
  run(
    Effect.gen(function* () {
      const served = { inbox: DQueue.make("inbox", { value: Schema.Int }) }
      const real = yield* Clock.Clock
      let sleptMillis = 0
      const currentTimeMillisUnsafe = () => real.currentTimeMillisUnsafe() + sleptMillis
      const clock: Clock.Clock = Object.assign(Object.create(real), { currentTimeMillisUnsafe })
      const { client, local } = yield* twoServers(served)
      const { use } = yield* Effect.provideService(client({ leaseMillis: 600_000 }), Clock.Clock, clock)
      const remote = yield* use(Collections.Remote)
      const session = yield* remote.session()
      yield* session.opened
      // While the response waits for the client, its session ends, and another process takes the item.
      const sleep = Effect.gen(function* () {
        if (sleptMillis > 0) return
        yield* session.close
        sleptMillis = 3_600_000
        yield* Effect.orDie(local(Effect.andThen(served.inbox.take, served.inbox.offer(2))))
      })
      const call: typeof remote.call = (tag, ...rest) =>
        Effect.tap(remote.call(tag, ...rest), tag === "inbox.lease" ? sleep : Effect.void)
      const handled: Array<number> = []
      yield* local(served.inbox.offer(1))
      const handler = Collections.remote(served).inbox.process((n) => Effect.sync(() => handled.push(n)))
      yield* Effect.provideService(handler, Collections.Remote, { ...remote, call })
      expect(handled).toEqual([2])
    })
  ))

it("a client can't override the limits of a declared semaphore or latch through Coordination.make", () =>
  run(
    Effect.gen(function* () {
      const served = {
        printers: Coordination.semaphore("printers", { permits: 1 }),
        start: Coordination.latch("start", { count: 3 }),
        tools: Coordination.make()
      }
      const { client } = yield* twoServers(served)
      const [first, second] = [yield* client(), yield* client()]
      const { printers, start, tools } = Collections.remote(served)
      yield* first.use(printers.take().scoped)
      const takeOf = (name: string) =>
        second.use(tools.semaphore(name, { permits: 9 }).take().withLockIfFree(Effect.void))
      expect([yield* takeOf("printers"), yield* takeOf("other")]).toEqual([Option.none(), Option.some(undefined)])
      yield* second.use(tools.latch("start", { count: 1 }).countDown(2))
      expect(yield* first.use(start.count)).toBe(1)
    })
  ))

it("a caller without a token can't close a session by the id that a job shows", () =>
  run(
    Effect.gen(function* () {
      const served = { jobs: DJobs.make("jobs", { value: Schema.Int }) }
      const { jobs } = Collections.remote(served)
      const port = yield* serve(Collections.rpcs(served), Collections.layerHandlers(served))
      const use = Effect.provideContext(
        yield* Layer.build(Layer.provideMerge(Collections.layerRemote(served), protocol(port)))
      )
      const started = yield* Deferred.make<void>()
      yield* served.jobs.add(1, { id: "a" })
      yield* Effect.forkScoped(
        use(jobs.process(() => Effect.andThen(Deferred.succeed(started, undefined), Effect.never)))
      )
      yield* Deferred.await(started)
      const { session } = Option.getOrThrow(yield* use(jobs.get("a")))
      // The types of the group leave out the calls of sessions.
      const send: any = yield* use(RpcClient.make(Collections.rpcs(served), { flatten: true }))
      yield* send(`${sessionsTag(Store.key)}.close`, { session: session!.split(":")[1] }) as Effect.Effect<void>
      expect(Option.getOrThrow(yield* served.jobs.get("a"))).toMatchObject({ state: "active", session })
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
  ))

it("the spans that a server shows without a login name no lock, coordination primitive or job", () =>
  run(
    Effect.gen(function* () {
      const spans = new RecentSpans()
      const name = 'of "ada".secret'
      const jobs = DJobs.make("jobs", { value: Schema.Int })
      const work = Effect.all([
        Coordination.semaphore(name, { permits: 3 }).take().withLock(Effect.void),
        Coordination.semaphore(name, { permits: 3 }).available,
        Coordination.modes(name, { any: () => true })
          .lock("any")
          .withLock(Effect.void),
        Coordination.mutex(name).withLock(Effect.void),
        Coordination.latch(name, { count: 1 }).countDown(),
        Coordination.barrier(name, { parties: 1 }).await,
        Coordination.election(name).lead(() => Effect.void),
        Lock.make(name).write("/secret").withLock(Effect.void),
        jobs.add(1, { id: name }),
        jobs.process(() => Effect.void)
      ])
      yield* Effect.withTracer(Effect.provide(work, Store.layerMemory), spans.tracer(yield* Tracer.Tracer))
      expect(spans.latest.map(({ name }) => name)).toEqual(
        expect.arrayContaining(["semaphore.request", "process jobs"])
      )
      expect(JSON.stringify(spans.latest)).not.toMatch(/of \\"|secret/)
    })
  ))

it("collect refuses a target space that is of another server, or is a local handle", () =>
  run(
    Effect.gen(function* () {
      const open = Effect.fnUntraced(function* () {
        const api = { tasks: StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.Int]) }) }
        const { use } = yield* (yield* twoServers(api)).client()
        return { api, use, tasks: Collections.remote(api).tasks }
      })
      const [europe, america] = [yield* open(), yield* open()]
      yield* europe.use(europe.tasks.out([1]))
      for (const into of [america.tasks, europe.api.tasks]) {
        for (const move of [europe.tasks.collect, europe.tasks.copyCollect])
          expect((yield* europe.use(america.use(Effect.flip(move([1], into))))).reason._tag).toBe("InvalidInput")
      }
      expect(yield* europe.use(europe.tasks.count([1]))).toBe(1)
    })
  ))

it("a handler may remove its own subscription, and a long lock path exceeds maxPathBytes, as locally", () =>
  run(
    Effect.gen(function* () {
      const api = { locks: Lock.make("locks"), news: DTopic.make("news", { value: Schema.Int }) }
      const { client, local } = yield* twoServers(api)
      const { use } = yield* client()
      const remote = Collections.remote(api)
      const check = Effect.fnUntraced(function* ({ locks, news }: typeof remote) {
        const subscription = yield* news.subscribe("once")
        yield* news.publish(1)
        yield* subscription.process(() => subscription.remove)
        expect(yield* news.subscriptions).toEqual([])
        const refused = yield* Effect.flip(locks.write("x".repeat(20_000)).withLock(Effect.void))
        expect(refused).toMatchObject({ reason: { _tag: "LimitExceeded", limit: "maxPathBytes" } })
      })
      yield* use(check(remote))
      // The handles differ only in the service that they need.
      yield* use(local(check(api as unknown as typeof remote)))
    })
  ))
