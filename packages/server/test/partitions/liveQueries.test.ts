/**
 * Live queries and mutations of browser clients keep read-your-writes across partitions, although versions of different
 * partitions can't be compared. The progress is the stored record of which mutations of a client have ended.
 */
import { Cause, Effect, Equal, Exit, Fiber, Latch, Schema, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { until } from "@weft/domain/test/until"
import * as Live from "../../src/Live.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { login, reasonOf, sign } from "../support/endUsers.ts"
import { run } from "../support/served.ts"
import { Bank, balances, bank, nameIn, remote, runs, type Setting, TooMuch, world } from "./world.ts"

const [ada, amy, bob] = [nameIn(1), nameIn(1, 1), nameIn(2)]

const pagesOf = Effect.fnUntraced(function* (setting: Setting = {}) {
  const { client, ...rest } = yield* world({ login }, setting)
  const page = Effect.fnUntraced(function* (user: string, queries: ReadonlyArray<Live.LiveQuery<unknown, unknown>>) {
    const connection = yield* client({ credentials: sign(user) }, "ws")
    const live = yield* connection.use(Live.client)
    const shown = () =>
      queries
        .map((query) => live.snapshot().get(query))
        .map((exit) => (exit && Exit.isSuccess(exit) ? exit.value : exit))
    for (const query of queries) live.subscribe(query)
    yield* until(() => !shown().includes(undefined))
    return { ...connection, live, shown }
  })
  return { page, ...rest }
})

describe("live queries in partitions", () => {
  it.each([true, false])("show the client's own writes, also after a failover (separate own store: %s)", (isApart) =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* world({}, { isOwnStoreApart: isApart })
        // The versions of the three stores are far apart.
        for (let i = 0; i < 50; i++) yield* local(bank.deposit({ account: ada, amount: 1 }))
        const { failOver, use } = yield* client()
        const live = yield* use(Live.client)
        const queries = [
          ...[ada, bob, nameIn(0)].map((account) => remote.balance.with({ account })),
          remote.visited.with({})
        ]
        const shown = () => queries.map((query) => live.snapshot().get(query))
        for (const query of queries) live.subscribe(query)
        for (const n of [1, 2, 3]) {
          if (n === 3) yield* failOver
          yield* use(remote.deposit({ account: nameIn(0), amount: 1 }))
          yield* use(remote.visits.add(1))
          yield* use(remote.deposit({ account: bob, amount: 1 }))
          expect(shown()).toEqual([50, n, n, n].map(Exit.succeed))
        }
        yield* local(bank.deposit({ account: bob, amount: 1 }))
        yield* until(() => Equal.equals(shown()[1], Exit.succeed(4)))
        expect(yield* local(Stream.runCollect(Stream.take(bank.balance.live({ account: bob }), 1)))).toEqual([4])
      })
    )
  )

  it("show all earlier commits after a write, even those that the server was not notified of", () =>
    run(
      Effect.gen(function* () {
        const { client, onSecond } = yield* world({}, { isSilent: true })
        const { use } = yield* client()
        const live = yield* use(Live.client)
        const query = remote.balance.with({ account: bob })
        live.subscribe(query)
        yield* until(() => live.snapshot().get(query) !== undefined)
        yield* onSecond(bank.deposit({ account: bob, amount: 7 }))
        yield* use(remote.deposit({ account: ada, amount: 1 }))
        expect(live.snapshot().get(query)).toEqual(Exit.succeed(7))
      })
    ))

  it("fail if their partition can't be found, without affecting other queries", () =>
    run(
      Effect.gen(function* () {
        const { use } = yield* (yield* world()).client()
        const first = (account: string) => use(Stream.runCollect(Stream.take(remote.faulty.live({ account }), 1)))
        const all = [reasonOf(first("no JSON")), reasonOf(first("0.5")), first(JSON.stringify(bob))] as const
        const [thrown, noKey, found] = yield* Effect.all(all, { concurrency: "unbounded" })
        expect([thrown._tag, noKey._tag, found]).toEqual(["InvalidInput", "InvalidInput", [2]])
      })
    ))

  it("share a run among the users of one partition, but not across partitions", () =>
    run(
      Effect.gen(function* () {
        const { local, page } = yield* pagesOf()
        const pages = yield* Effect.forEach([ada, amy, bob], (user) => page(user, [remote.myBranch.with({})]))
        const shown = () => pages.map((each) => String(each.shown()))
        expect(shown()).toEqual(["1,0", "1,0", "2,0"])
        runs.myBranch = 0
        yield* local(Effect.provide(balances.set(nameIn(1, 2), 1), Bank.at(1)))
        yield* until(() => shown().join(" ") === "1,1 1,1 2,0")
        expect(runs.myBranch).toBe(1)
      })
    ))
})

describe("mutations in the user's partition", () => {
  it("take effect once and in order, and end in the snapshot that has their change", () =>
    run(
      Effect.gen(function* () {
        const { page, stored } = yield* pagesOf({ isOwnStoreApart: true })
        const { failOver, live, loseResponses, shown, use } = yield* page(ada, [
          remote.myBalance.with({}),
          remote.visited.with({})
        ])
        const atEnd: Array<unknown> = []
        const mutate = (call: ReturnType<typeof remote.myDouble>) =>
          Effect.forkChild(Effect.exit(use(live.mutate(call, () => atEnd.push(shown()[0])))), {
            startImmediately: true
          })
        yield* Fiber.join(yield* mutate(remote.myDeposit({ amount: 1 })))
        yield* loseResponses
        const calls = [
          remote.myDouble({}),
          remote.myDeposit({ amount: 500 }),
          remote.myDeposit({ amount: 3 }),
          remote.myDouble({})
        ]
        const fibers = yield* Effect.forEach(calls, mutate)
        yield* until(stored(ada), (balance) => balance === 10)
        yield* failOver
        const exits = yield* Fiber.joinAll(fibers)
        expect(exits.map((exit) => (Exit.isSuccess(exit) ? exit.value : Cause.squash(exit.cause)))).toEqual([
          2,
          expect.any(TooMuch),
          5,
          10
        ])
        expect(atEnd).toEqual([1, 10, 10, 10, 10])
        expect(yield* stored(ada)).toBe(10)
      })
    ))

  it("store their progress in that partition, so a client never shows a change before its mutation has ended", () =>
    run(
      Effect.gen(function* () {
        const { page } = yield* pagesOf({ isOwnStoreApart: true })
        const { live, shown, use } = yield* page(ada, [remote.myBalance.with({})])
        let ended = 0
        const doubled: Array<unknown> = []
        live.onSnapshot(() => void (shown()[0] !== ended && doubled.push([shown()[0], ended])))
        const deposit = live.mutate(remote.myDeposit({ amount: 1 }), () => ended++)
        yield* use(Effect.replicateEffect(deposit, 30, { concurrency: 10 }))
        expect([ended, doubled]).toEqual([30, []])
      })
    ))

  it("end when the progress shows them, even if the server has not responded yet", () =>
    run(
      Effect.gen(function* () {
        // The second server blocks the retry of the mutation, but serves the queries.
        const gate = Latch.makeUnsafe()
        const myDouble = ServerFunction.make("myDouble", {
          payload: {},
          success: Schema.Int,
          error: TooMuch,
          partition: { of: Bank, by: Effect.as(gate.await, ada) },
          run: () => Effect.die("The mutation has run twice")
        })
        const { page, stored } = yield* pagesOf({ isOwnStoreApart: true, changedOnSecond: { myDouble } })
        const { failOver, live, loseResponses, shown, use } = yield* page(ada, [remote.myBalance.with({})])
        yield* Effect.andThen(use(live.mutate(remote.myDeposit({ amount: 1 }))), loseResponses)
        let hasEnded = false
        const doubled = yield* Effect.forkChild(use(live.mutate(remote.myDouble({}), () => (hasEnded = true))))
        yield* until(stored(ada), (balance) => balance === 2)
        yield* failOver
        yield* until(() => shown()[0] === 2)
        expect(hasEnded).toBe(true)
        yield* gate.open
        expect(yield* Fiber.join(doubled)).toBe(2)
      })
    ))

  it.each([nameIn(0), ada])("are refused if they would run in another store, and block no later one (%s)", (user) =>
    run(
      Effect.gen(function* () {
        const { page } = yield* pagesOf()
        const { live, shown, use } = yield* page(user, [remote.myBalance.with({})])
        const refused = [
          [remote.myPayment({ account: user }), "depends on its payload"],
          [remote.myOther({}), "run in one store"],
          [remote.myVisit({}), "run in one store"]
        ] as const
        for (const [call, why] of refused) {
          const calls = [reasonOf(live.mutate(call)), live.mutate(remote.myDeposit({ amount: 1 }))] as const
          const [{ message }, balance] = yield* use(Effect.all(calls, { concurrency: "unbounded" }))
          expect(message).toContain(why)
          expect(shown()).toEqual([balance])
          yield* use(call)
        }
        expect(shown()).toEqual([3])
      })
    )
  )
})
