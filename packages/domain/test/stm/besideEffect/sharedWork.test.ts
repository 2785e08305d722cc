/**
 * Transactions that use Effect's caches, resolvers, `Deferred` or `Effect.tx`. Work that several callers share must not
 * run in the attempt of one of them, so Weft refuses it and names the fix. `keepers` (`mechanisms.ts`) are Effect's
 * caching mechanisms, and `elsewhere` runs an effect in another process.
 */
import {
  Deferred,
  Effect,
  Exit,
  Fiber,
  Layer,
  LayerMap,
  Pool,
  type Request,
  RequestResolver,
  Schema,
  Stream,
  TxQueue,
  TxRef
} from "effect"
import { describe, expect, it } from "vitest"
import { DQueue, DRef, Lock, Store, Tx } from "../../../src/index.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { type Elsewhere, storeKinds, runOn } from "../twoStores.ts"
import { type Ask, ask, endOf, forks, keepers, plainResolver, type Work } from "./mechanisms.ts"

const stock = DRef.make("stock", { value: Schema.Int, initial: 100 })
const tax = DRef.make("tax", { value: Schema.Int, initial: 19 })
const orders = DQueue.make("orders", { value: Schema.Int })
const together = { concurrency: "unbounded" } as const

/** Sets the tax to 7, and runs `work`. The first attempt has a conflict before that. */
const sell = Tx.fn("sell")(function* (elsewhere: Elsewhere, work: Work) {
  const { number } = yield* Tx.attempt
  const left = yield* stock.get
  yield* tax.set(7)
  if (number === 1) yield* elsewhere(stock.set(50))
  const result = yield* work
  yield* stock.set(left - 1)
  return { result, attempts: number }
})

const withdraw = (read: Work) => Tx.transact(Effect.flatMap(read, (left) => stock.set(left - 10)))

describe.each(storeKinds)("a cached lookup %s", (storeKind) => {
  describe.each(Object.entries(keepers))("%s", (_, share) => {
    it.each(["directly", "all"])("is refused with advice to use Tx.outside, and caches nothing (%s)", (fork) =>
      runOn(storeKind, function* (elsewhere) {
        const rate = yield* share(forks[fork]!(tax.get))
        const ignoring = Effect.catchCause(rate, () => Effect.succeed(0))
        expect(yield* endOf(sell(elsewhere, ignoring))).toMatch(
          /SharedWorkInTransaction.*"sell".*Tx.outside is not validated/
        )
        yield* Effect.sleep("1 second")
        expect([yield* rate, yield* stock.get]).toEqual([19, 50])
      })
    )

    it.each(["directly", "all"])("does not cache a TxRefInTransaction error (%s)", (fork) =>
      runOn(storeKind, function* () {
        const rate = yield* share(forks[fork]!(TxRef.get(yield* TxRef.make(3))))
        expect(yield* endOf(Tx.transact(rate))).toMatch(/TxRefInTransaction.*Tx.outside/)
        expect(yield* Effect.delay(rate, "1 second")).toBe(3)
      })
    )

    it("reads the committed value if it is wrapped in Tx.outside", () =>
      runOn(storeKind, function* (elsewhere) {
        const rate = yield* share(Tx.outside(Tx.transact(forks["all"]!(tax.get))))
        expect([yield* sell(elsewhere, rate), yield* stock.get]).toEqual([{ result: 19, attempts: 2 }, 49])
      }))

    it("needs no Tx.outside if it does not use the store", () =>
      runOn(storeKind, function* (elsewhere) {
        expect(yield* sell(elsewhere, yield* share(Effect.succeed(3)))).toEqual({ result: 3, attempts: 2 })
      }))
  })

  it("a store that a transaction has opened still works after that transaction", () =>
    runOn(storeKind, function* () {
      const stores = yield* LayerMap.make((_: string) => Layer.fresh(Store.layerMemory), { idleTimeToLive: "1 hour" })
      yield* Tx.transact(Effect.provide(Effect.void, stores.get("tenant")))
      expect(yield* Effect.provide(Lock.write("/a").withLock(tax.get), stores.get("tenant"))).toBe(19)
    }))

  it("a Pool acquires its resource outside the transaction, without Tx.outside", () =>
    runOn(storeKind, function* (elsewhere) {
      const pool = yield* Pool.makeWithTTL({ acquire: tax.get, min: 0, max: 1, timeToLive: "1 hour" })
      expect(yield* sell(elsewhere, Effect.scoped(Pool.get(pool)))).toEqual({ result: 19, attempts: 2 })
    }))

  it.each(Object.entries(forks))("a fiber that is not shared stays in the transaction: %s", (_, fork) =>
    runOn(storeKind, function* (elsewhere) {
      expect(yield* sell(elsewhere, fork(tax.get))).toEqual({ result: 7, attempts: 2 })
    })
  )
})

describe.each(storeKinds)("a bailout in a Deferred %s", (storeKind) => {
  const once = (work: Work) =>
    Effect.map(Deferred.make<number, unknown>(), (result) =>
      Effect.andThen(
        Effect.suspend(() => (Deferred.isDoneUnsafe(result) ? Effect.void : Deferred.into(work, result))),
        Deferred.await(result)
      )
    )

  it("fails a later attempt with ForeignBailout, instead of restarting it", () =>
    runOn(storeKind, function* (elsewhere) {
      const lost = Operation.make(Store, "lose", (tx) => tx.restart("the test asks for it"))
      expect(yield* endOf(sell(elsewhere, yield* once(lost)))).toMatch(/ForeignBailout.*Tx.outside/)
    }))

  it("fails another transaction with ForeignBailout, instead of making it wait", () =>
    runOn(storeKind, function* () {
      const result = yield* Deferred.make<number, unknown>()
      yield* Effect.forkChild(Tx.transact(Deferred.into(orders.take, result)))
      const other = Tx.orElse(Deferred.await(result), () => Effect.void)
      expect(yield* endOf(Tx.transact(other))).toContain("ForeignBailout")
    }))
})

describe.each(storeKinds)("a batch %s", (storeKind) => {
  it.each(["directly", "all"])("of a resolver without Tx.resolver is refused, whoever calls first (%s)", (fork) =>
    runOn(storeKind, function* () {
      const read = ask(plainResolver(forks[fork]!(stock.get)))
      for (const first of [withdraw(read), read]) {
        const [, second] = yield* Effect.all([endOf(first), endOf(withdraw(read))], together)
        expect(second).toMatch(/SharedWorkInTransaction.*Tx.resolver/)
      }
      expect(yield* stock.get).toBe(100)
    })
  )

  it("that a caller outside has begun commits by itself, and the transaction that it serves is refused", () =>
    runOn(storeKind, function* () {
      const write = Effect.as(orders.offer(1), 0)
      for (const work of [write, Tx.transact(write), forks["forkChild"]!(write)]) {
        const asked = ask(plainResolver(work))
        const ends = yield* Effect.all([endOf(asked), endOf(withdraw(asked))], together)
        expect(ends).toEqual(["ok", expect.stringMatching(/SharedWorkInTransaction.*stays.*Tx.resolver/)])
      }
      expect([yield* stock.get, yield* orders.size]).toEqual([100, 3])
    }))

  it("may be answered by a fiber that has used the store earlier, while another transaction was blocked", () =>
    runOn(storeKind, function* () {
      yield* Effect.forkChild(Tx.transact(Effect.never), { startImmediately: true })
      yield* tax.get
      const batch = yield* Deferred.make<Request.Entry<Ask>>()
      const handedOver = RequestResolver.make<Ask>(([entry]) =>
        Effect.andThen(Deferred.succeed(batch, entry), Effect.never)
      )
      const withdrawal = yield* Effect.forkChild(endOf(withdraw(ask(handedOver))))
      ;(yield* Deferred.await(batch)).completeUnsafe(Exit.succeed(50))
      expect([yield* Fiber.join(withdrawal), yield* stock.get]).toEqual(["ok", 40])
    }))

  it("may write beside transactions that wait for another resolver, and for them with Tx.outside or Tx.resolver", () =>
    runOn(storeKind, function* () {
      const write = Effect.as(
        stock.update((left) => left - 1),
        0
      )
      const slow = ask(plainResolver(Effect.as(Effect.sleep(20), 0)))
      yield* Effect.all([slow, Tx.transact(slow), Tx.transact(slow), ask(plainResolver(write))], together)
      for (const mixed of [ask(plainResolver(Tx.outside(write))), ask(Tx.resolver(plainResolver(write)))])
        yield* Effect.all([mixed, Tx.transact(mixed)], together)
      expect(yield* stock.get).toBe(96)
    }))

  it("that serves no transaction writes while transactions wait for other batches, whoever has begun those", () =>
    runOn(storeKind, function* () {
      const isWritten = yield* Deferred.make<number, unknown>()
      const stuck = Effect.orDie(Deferred.await(isWritten))
      const wrapped = ask(Tx.resolver(plainResolver(stuck)))
      const foreign = ask(plainResolver(stuck))
      const bodies = [foreign, ask(plainResolver(stuck)), wrapped, stuck]
      const waiting = [foreign, wrapped, ...bodies.map((each) => Tx.transact(each))]
      const write = ask(plainResolver(Effect.as(stock.set(1), 1)))
      yield* Effect.all([...waiting, Deferred.into(write, isWritten)], together)
      expect(yield* stock.get).toBe(1)
    }))

  it("may mix callers if its resolver uses Tx.outside, or does not use the store", () =>
    runOn(storeKind, function* () {
      for (const work of [Tx.outside(tax.get), Effect.succeed(19)]) {
        const read = ask(plainResolver(work))
        expect(yield* Effect.all([read, Tx.transact(read), tax.get], together)).toEqual([19, 19, 19])
      }
    }))

  it("of Tx.resolver has only requests of one transaction and group, and its failure affects no other batch", () =>
    runOn(storeKind, function* () {
      const batches: Array<string> = []
      const resolver = RequestResolver.make<Ask>((entries) => {
        const ids = entries.map(({ request }) => request.id)
        batches.push(ids.join())
        if (ids.includes("x")) return Effect.die("no x")
        return Effect.sync(() => entries.forEach((entry) => entry.completeUnsafe(Exit.succeed(0))))
      }).pipe(
        Tx.resolver,
        RequestResolver.grouped(({ request }) => request.id.length)
      )
      const all = (...ids: Array<string>) => Effect.forEach(ids, (id) => ask(resolver, id), together)
      const calls = [Tx.transact(all("x")), Tx.transact(all("a", "b", "cc")), all("d"), all("e")]
      expect(yield* Effect.forEach(calls, endOf, together)).toEqual(["no x", "ok", "ok", "ok"])
      expect(batches.sort()).toEqual(["a,b", "cc", "d,e", "x"])
    }))

  it("of Tx.resolver can block on a take, and its reads trigger reruns of live queries", () =>
    runOn(storeKind, function* (elsewhere) {
      const untilEmpty = Stream.runDrain(
        Stream.takeUntil(Tx.live(ask(Tx.resolver(plainResolver(stock.get)))), (left) => left === 0)
      )
      const take = Tx.transact(ask(Tx.resolver(plainResolver(orders.take))))
      const waiting = yield* Effect.forkChild(Effect.all([take, untilEmpty, untilEmpty], together))
      for (const left of [2, 1, 0]) yield* Effect.delay(elsewhere(stock.set(left)), "1 second")
      yield* orders.offer(5)
      expect((yield* Fiber.join(waiting))[0]).toBe(5)
    }))
})

describe.each(storeKinds)("Effect.tx %s", (storeKind) => {
  it("can read the store, but not write", () =>
    runOn(storeKind, function* () {
      yield* orders.offerAll([1, 2])
      const other = yield* Effect.forkChild(orders.take, { startImmediately: true })
      for (const write of [orders.take, stock.set(1), withdraw(stock.get), orders.offer(3)])
        expect(yield* endOf(Effect.tx<unknown, unknown, Store>(write))).toContain(
          "Use Tx.transact instead of Effect.tx"
        )
      expect(yield* Effect.tx(Effect.all([Fiber.join(other), stock.get, orders.size]))).toEqual([1, 100, 1])
    }))

  it("allows writes by Tx.outside, and by a fiber that has outlived it", () =>
    runOn(storeKind, function* () {
      yield* Effect.tx(Tx.outside(tax.set(1)))
      yield* Fiber.join(yield* Effect.tx(Effect.forkChild(Effect.delay(stock.set(2), 5))))
      expect([yield* tax.get, yield* stock.get]).toEqual([1, 2])
    }))

  it("is refused inside a Weft transaction, so a conflict loses no item of a TxQueue", () =>
    runOn(storeKind, function* (elsewhere) {
      const queue = yield* TxQueue.unbounded<number>()
      yield* TxQueue.offerAll(queue, [1, 2, 3])
      for (const work of [TxQueue.take(queue), Effect.tx(Effect.txRetry)])
        expect(yield* endOf(sell(elsewhere, work))).toMatch(/TxRefInTransaction.*Tx.onCommit/)
      expect(yield* TxQueue.size(queue)).toBe(3)
    }))

  it("runs once in Tx.onCommit, and for each attempt in Tx.outside", () =>
    runOn(storeKind, function* (elsewhere) {
      const sum = yield* TxRef.make(0)
      const add = (amount: number) => TxRef.update(sum, (n) => n + amount)
      yield* sell(elsewhere, Tx.transact(Effect.as(Effect.all([Tx.outside(add(1)), Tx.onCommit(add(10))]), 0)))
      expect(yield* TxRef.get(sum)).toBe(12)
    }))
})
