/** A bank in partitions behind two servers, in simulated time. Each store can be stopped. */
import { Context, Effect, Latch, Layer, Option, References, Schema, type Scope } from "effect"
import { DCounter, DMap, Partitions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import { OpenPort } from "../../src/serve/net/listen.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { Network } from "../client/simulation/Network.ts"
import { World } from "../client/simulation/World.ts"
import { forEver, openPage, type PageOptions } from "../support/simulatedSite.ts"

export const count = 3

/** The indexes of the stores that are not partitions. */
export const [apart, archived] = [count, count + 1]

export type Fault = "hangs" | "fails"

class Backends extends Context.Service<Backends, ReadonlyArray<Backend["Service"]>>()("Backends") {}

class Bank extends Partitions.Service<Bank>()("Bank", {
  count,
  backend: (index) =>
    Layer.effect(
      Backend,
      Effect.map(Backends, (all) => all[index]!)
    )
}) {}

class Archive extends Store.named<Archive>()("archive") {}

export const nameIn = (index: number): string =>
  Array.from({ length: 100 }, (_, i) => `user${i}`).find((name) => Partitions.indexOf(name, count) === index)!

const balances = DMap.make("balances", { key: Schema.String, value: Schema.Int, partitionBy: (key) => key })
const balanceOf = (account: string) =>
  Effect.map(
    balances.get(account),
    Option.getOrElse(() => 0)
  )
const deposit = (account: string) =>
  Effect.flatMap(balanceOf(account), (balance) => Effect.as(balances.set(account, balance + 1), balance + 1))

const ofAccount = {
  payload: { account: Schema.String },
  success: Schema.Int,
  partition: { of: Bank, by: ({ account }: { readonly account: string }) => account }
}

const makeApi = (login: Login.Login<Login.Identity>) => {
  const me = Effect.map(login.identity, ({ user }) => user)
  const plain = { payload: {}, success: Schema.Int }
  const visits = DMap.make("visits", { key: Schema.Int, value: Schema.Int, partitionBy: "local" })
  const filed = DCounter.make("filed", { store: Archive })
  return {
    deposit: ServerFunction.make("deposit", { ...ofAccount, run: ({ account }) => deposit(account) }),
    balance: ServerQuery.make("balance", { ...ofAccount, run: ({ account }) => balanceOf(account) }),
    /** Only a permission in the store allows this call. */
    audit: ServerQuery.make("audit", { ...ofAccount, run: ({ account }) => balanceOf(account) }),
    myDeposit: ServerFunction.make("myDeposit", {
      ...plain,
      partition: { of: Bank, by: me },
      run: () => Effect.flatMap(me, deposit)
    }),
    visit: ServerFunction.make("visit", { ...plain, run: () => Effect.as(visits.set(1, 1), 1) }),
    visits: ServerQuery.make("visits", { ...plain, run: () => visits.size }),
    filed,
    files: ServerQuery.make("files", { ...plain, store: Archive, run: () => filed.get }),
    file: ServerFunction.make("file", { ...plain, store: Archive, run: () => filed.addAndGet(1) })
  }
}

/** A store whose calls take 2 ms. */
const stoppable = () => {
  const { capabilities, changes, commit, outcome, read } = MemoryBackend.make()
  const isUp = Latch.makeUnsafe(true)
  const state = { fault: "hangs" as Fault, calls: 0, refusesCommits: false, failingCalls: 0 }
  const gate = Effect.suspend(() => {
    state.calls++
    if (state.failingCalls-- > 0) return Effect.fail(unavailable("The connection was reset"))
    return !isUp.isOpen() && state.fault === "fails" ? Effect.fail(unavailable("No connection")) : isUp.await
  })
  const gated = <A, E>(call: () => Effect.Effect<A, E>) => Effect.flatMap(Effect.delay(gate, 2), call)
  const backend: Backend["Service"] = {
    capabilities: { ...capabilities, reach: "network" },
    changes,
    outcome: (id) => gated(() => outcome(id)),
    read: (request) => gated(() => read(request)),
    commit: (requests) => gated(() => (state.refusesCommits ? Effect.fail(unavailable("Read only")) : commit(requests)))
  }
  const stop = (fault: Fault) => {
    state.fault = fault
    isUp.closeUnsafe()
  }
  return { backend, state, stop, start: () => void isUp.openUnsafe() }
}

const bankOf = Effect.fnUntraced(function* (sim: Sim, own: number, options: StoreServer.OptionsWithCollections) {
  const world = new World(sim, new Prng(1), yield* Effect.context<never>())
  const network = new Network(world, { delay: 0, loss: 0 })
  const stores = Array.from({ length: count + 2 }, stoppable)
  const revoked = new Set<string>()
  const login = Login.make({
    authenticate: ({ token }) => Effect.sync(() => (revoked.has(token!) ? undefined : forEver(token!))),
    permissions: {
      default: { read: ["filed"], functions: ["deposit", "balance", "myDeposit", "visit", "visits", "file", "files"] }
    }
  })
  const api = makeApi(login)
  const backends = stores.map(({ backend }) => backend)
  const backendAt = (index: number) => Layer.succeed(Backend, backends[index]!)
  const services = Layer.merge(
    own === apart ? Store.layer(backendAt(apart)) : Bank.at(own),
    Archive.layer(backendAt(archived))
  )
  const all = Layer.provideMerge(services, Layer.provide(Bank.layer, Layer.succeed(Backends, backends)))
  const serve = Effect.fnUntraced(function* (name: string, members: Partial<typeof api> = api) {
    const host = world.addHost(name)
    const server = Layer.fresh(
      Layer.provideMerge(StoreServer.layerWith(members as typeof api, { ...options, login }), all)
    )
    const context = yield* Effect.provideService(Layer.build(server), OpenPort, () => network.listen(host))
    yield* Effect.sleep(1)
    return Effect.provideContext(context)
  })
  const local = yield* serve("one")
  const page = (user: string, given: PageOptions = {}) => openPage(world, network, api, user, given)
  const stored = (account: string) => local(api.balance({ account }))
  return { api, local, page, remote: Collections.remote(api), revoked, serve, sim, stored, stores }
})

/** Runs a test in simulated time. `own` is the index of the servers' own store. */
export const inBank = (
  own: number,
  test: (bank: Effect.Success<ReturnType<typeof bankOf>>) => Effect.fn.Return<void, unknown, Scope.Scope>,
  options: StoreServer.OptionsWithCollections = {}
): Promise<void> => {
  const sim = new Sim()
  const tested = Effect.flatMap(bankOf(sim, own, options), (bank) =>
    Effect.ensuring(
      Effect.gen(() => test(bank)),
      Effect.sync(() => bank.stores.forEach(({ start }) => start()))
    )
  )
  return sim.run(Effect.provideService(Effect.scoped(tested), References.MinimumLogLevel, "None"))
}
