/**
 * Server functions with the `partition` option: exactly-once calls, permissions, the audit log, and what they refuse.
 */
import { Clock, Effect, Fiber, Layer, Redacted, Schema, Stream } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { describe, expect, it } from "vitest"
import { DCounter, Partitions, Store } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Description } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as Permissions from "../../src/Permissions.ts"
import { lastCallsOf } from "../../src/serve/calls/storedCalls.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { hour, portOf, reasonOf, skippingClock } from "../support/endUsers.ts"
import { run } from "../support/served.ts"
import { balances, Bank, bank, count, credits, nameIn, remote, TooMuch, world } from "./world.ts"

const [ada, bob] = [nameIn(1), nameIn(2)]
const tokens = { token: Redacted.make("administrator"), users: { shop: Redacted.make("s") } }

describe("a function with a partition", () => {
  it("commits its writes and its outcome in that partition, and changes nothing if it fails", () =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* world()
        const { use } = yield* client()
        expect(yield* use(Effect.flip(remote.deposit({ account: ada, amount: 500 })))).toBeInstanceOf(TooMuch)
        expect(yield* use(remote.deposit({ account: ada, amount: 5 }))).toBe(5)
        expect(yield* use(remote.balance({ account: ada }))).toBe(5)
        expect(yield* local(bank.deposit({ account: ada, amount: 1 }))).toBe(6)
        expect(yield* local(Bank.all(balances.size))).toEqual([0, 1, 0, 0])
        expect(yield* local(Bank.all(lastCallsOf(Store).size))).toEqual([0, 1, 0, 0])
      })
    ))

  it("takes effect once if it is retried at another server, or if its idempotency key is reused", () =>
    run(
      Effect.gen(function* () {
        const { client, stored } = yield* world()
        const { failOver, loseResponses, use } = yield* client()
        const withKey = remote.deposit({ account: ada, amount: 1 }, { idempotencyKey: "first" })
        yield* use(withKey)
        yield* loseResponses
        const deposits = [ada, bob, bob].map((account) => remote.deposit({ account, amount: 10 }))
        const calls = yield* Effect.forkChild(use(Effect.all(deposits, { concurrency: "unbounded" })))
        yield* until(Effect.all([stored(ada), stored(bob)]), ([a, b]) => a + b === 31)
        yield* failOver
        expect((yield* Fiber.join(calls)).toSorted((a, b) => a - b)).toEqual([10, 11, 20])
        expect(yield* use(withKey)).toBe(1)
        expect([yield* stored(ada), yield* stored(bob)]).toEqual([11, 20])
      })
    ))

  it("fails with CommitUnknown if it is retried on a release that can't find its partition", () =>
    run(
      Effect.gen(function* () {
        const deposit = ServerFunction.make("deposit", {
          payload: { owner: Schema.String },
          success: Schema.Int,
          error: TooMuch,
          partition: { of: Bank, by: ({ owner }) => owner },
          run: () => Effect.succeed(0)
        })
        const { client, stored } = yield* world({}, { changedOnSecond: { deposit } })
        const { failOver, loseResponses, use } = yield* client()
        const call = use(remote.deposit({ account: ada, amount: 1 }))
        yield* call
        yield* loseResponses
        const lost = yield* Effect.forkChild(reasonOf(call))
        yield* until(stored(ada), (balance) => balance === 2)
        yield* failOver
        expect((yield* Fiber.join(lost))._tag).toBe("CommitUnknown")
        expect((yield* reasonOf(call)).message).toContain("can't find the partition")
      })
    ))

  it("leaves no outcome in any partition after two hours", () =>
    run(
      Effect.gen(function* () {
        const { clock, skipTo } = yield* skippingClock
        const { client, local } = yield* Effect.provideService(world(), Clock.Clock, clock)
        const { use } = yield* client()
        for (const account of [ada, bob]) yield* use(remote.deposit({ account, amount: 1 }))
        const start = Description.of(lastCallsOf(Store))!.base.items
        const read = Store.use(({ engine }) =>
          engine.backend.read({ keys: [], ranges: [{ start, end: prefixEnd(start), limit: 10 }] })
        )
        const cells = local(Bank.all(Effect.map(read, ({ ranges }) => ranges[0]!.length)))
        expect(yield* cells).toEqual([0, 1, 1, 0])
        yield* skipTo(clock.currentTimeMillisUnsafe() + 3 * hour)
        yield* until(cells, (all) => all.every((size) => size === 0))
      })
    ))

  it("may wait for a later call, has its partition's services, and can send a job to another partition", () =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* world()
        const { use } = yield* client()
        const rich = yield* Effect.forkChild(use(remote.whenRich({ account: bob })), { startImmediately: true })
        expect(yield* use(remote.credit({ account: ada, to: bob }))).toBe(1)
        const arrived = local(Effect.provide(credits.counts, Bank.get(bob)))
        yield* until(arrived, ({ waiting }) => waiting === 1)
        yield* use(remote.deposit({ account: bob, amount: 3 }))
        expect(yield* Fiber.join(rich)).toBe(3)
      })
    ))

  it("starts a workflow of its partition's Layer", () => {
    const Open = Workflow.make("Open", {
      payload: { account: Schema.String },
      idempotencyKey: ({ account }) => account
    })
    const workflow = Open.toLayer(({ account }) =>
      Activity.make({ name: "open", execute: Effect.orDie(balances.set(account, 1)) })
    )
    class Shards extends Partitions.Service<Shards>()("Shards", {
      count,
      backend: () => MemoryBackend.layer(),
      layer: Layer.provideMerge(workflow, WeftWorkflow.layer())
    }) {}
    const app = {
      open: ServerFunction.make("open", {
        payload: { account: Schema.String },
        success: Schema.String,
        partition: { of: Shards, by: ({ account }) => account },
        run: (payload) => Open.execute(payload, { discard: true })
      })
    }
    const server = Layer.provide(StoreServer.layerWith(app, { port: 0 }), Shards.at(0))
    return run(
      Effect.gen(function* () {
        const client = Client.layer(app, `weft://127.0.0.1:${portOf(yield* Layer.build(server))}`)
        yield* Effect.provide(
          Effect.forEach([ada, bob], (account) => Collections.remote(app).open({ account })),
          client
        )
        yield* until(Shards.all(balances.size), (sizes) => sizes.join() === "0,1,1,0")
      }).pipe(Effect.provide(Shards.layer))
    )
  })

  it.each([true, false])("is authorized by the server's store, audited in its partition (separate: %s)", (isApart) =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* world({ ...tokens, audit: true }, { isOwnStoreApart: isApart })
        const { use } = yield* client({ token: tokens.users.shop })
        const grant = Permissions.permissions.set("shop", { functions: ["deposit", "balance"] })
        yield* local(Effect.provide(grant, Bank.get(ada)))
        const deposit = (account: string) => use(remote.deposit({ account, amount: 1 }))
        expect((yield* reasonOf(deposit(ada)))._tag).toBe("Denied")
        expect((yield* reasonOf(use(remote.balance({ account: ada }))))._tag).toBe("Denied")
        yield* local(grant)
        for (const account of [nameIn(0), ada, bob]) expect(yield* deposit(account)).toBe(1)
        expect(yield* use(remote.balance({ account: bob }))).toBe(1)
        const logs = yield* local(Bank.all(Permissions.audit.values({ limit: 100 })))
        const users = logs.map((log) =>
          log.flatMap(({ collections, user }) => (collections.includes("balances") ? [user] : []))
        )
        expect(users).toEqual([["shop"], ["shop"], ["shop"], []])
      })
    )
  )

  it("is audited for a job that it sends, but not for the relay, which carries the jobs of all users", () =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* world({ ...tokens, audit: true })
        const { use } = yield* client({ token: tokens.users.shop })
        yield* local(Permissions.permissions.set("shop", { functions: ["credit"] }))
        yield* use(remote.credit({ account: ada, to: bob }))
        yield* until(local(Effect.provide(credits.counts, Bank.get(bob))), ({ waiting }) => waiting === 1)
        const logs = yield* local(Bank.all(Permissions.audit.values({ limit: 100 })))
        const users = logs.map((log) =>
          log.flatMap(({ collections, user }) => (collections.includes("credits") ? [user] : []))
        )
        expect(users).toEqual([[], ["shop"], [], []])
      })
    ))

  it.each([true, false])("a revocation ends a live query and a waiting call (separate own store: %s)", (isApart) =>
    run(
      Effect.gen(function* () {
        const { client, local } = yield* world(tokens, { isOwnStoreApart: isApart })
        const { use } = yield* client({ token: tokens.users.shop })
        yield* local(Permissions.permissions.set("shop", { functions: ["balance", "whenRich"] }))
        const waiting = yield* Effect.forkChild(reasonOf(use(remote.whenRich({ account: bob }))))
        const seen: Array<number> = []
        const follow = Stream.runForEach(remote.balance.live({ account: bob }), (n) => Effect.sync(() => seen.push(n)))
        const live = yield* Effect.forkChild(reasonOf(use(follow)))
        yield* until(() => seen.length > 0)
        yield* local(Permissions.permissions.remove("shop"))
        expect((yield* Fiber.join(live))._tag).toBe("Denied")
        yield* local(bank.deposit({ account: bob, amount: 1 }))
        expect((yield* Fiber.join(waiting))._tag).toBe("Denied")
      })
    )
  )

  it("fails inside a client's withLock, or if it needs the server's own store, in every partition", () =>
    run(
      Effect.gen(function* () {
        const { client, stored } = yield* world()
        const { use } = yield* client()
        for (const account of [nameIn(0), ada]) {
          const deposit = remote.deposit({ account, amount: 1 })
          const lock = remote.locks.write("/bank")
          expect((yield* reasonOf(use(lock.withLock(deposit)))).message).toContain("Call it outside withLock")
          expect(yield* stored(account)).toBe(0)
          expect(yield* use(Effect.scoped(Effect.andThen(lock.scoped, deposit)))).toBe(1)
          for (const what of ["permissions", "disconnect", "job"] as const) {
            const { message } = yield* reasonOf(use(remote.onOwnStore({ account, what })))
            expect(message).toContain("needs the server's own store")
          }
        }
      })
    ))

  it("can't also have a named store", () => {
    const options = { payload: {}, success: Schema.Void, run: () => Effect.void, store: Store }
    const partition = { of: Bank, by: () => 1 }
    expect(() => ServerFunction.make("both", { ...options, partition })).toThrow("Leave out `store`")
  })
})

it("a client's call or stream fails if the collection lives in another partition than the server's own", () =>
  run(
    Effect.gen(function* () {
      const visits = DCounter.make("visits", { partitionBy: () => ada })
      const { failOver, use } = yield* (yield* world({}, { changedOnSecond: { visits } })).client()
      yield* failOver
      for (const call of [remote.visits.add(1), Stream.runDrain(remote.visits.changes())])
        expect((yield* use(Effect.flip(call))).message).toContain('"visits" belongs to partition 1')
    })
  ))
