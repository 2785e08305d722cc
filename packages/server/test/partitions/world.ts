/** A bank in partitions, and two servers of it. Each server opens the partitions itself, as a process of its own would. */
import { Context, Effect, Layer, Option, Schema, Stream } from "effect"
import { DCounter, DJobs, DMap, Partitions, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as Permissions from "../../src/Permissions.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { proxy } from "../support/connection.ts"
import { login, portOf } from "../support/endUsers.ts"
import { longQueueTime } from "../support/longQueueTime.ts"

export const count = 4

class Backends extends Context.Service<Backends, ReadonlyArray<Backend["Service"]>>()("Backends") {}

/** A service of which each partition has its own instance. */
class Branch extends Context.Service<Branch, number>()("Branch") {}

export class Bank extends Partitions.Service<Bank>()("Bank", {
  count,
  backend: (index) =>
    Layer.effect(
      Backend,
      Effect.map(Backends, (all) => all[index]!)
    ),
  layer: (index) => Layer.succeed(Branch, index)
}) {}

/** Returns the `nth` name that belongs to a partition. */
export const nameIn = (index: number, nth = 0): string =>
  Array.from({ length: 100 }, (_, i) => `user${i}`).filter((name) => Partitions.indexOf(name, count) === index)[nth]!

export class TooMuch extends Schema.TaggedError<TooMuch>()("TooMuch", {}) {}

export const balances = DMap.make("balances", { key: Schema.String, value: Schema.Int, partitionBy: (key) => key })
export const credits = DJobs.make("credits", { value: Schema.String })
export const balanceOf = (account: string) =>
  Effect.map(
    balances.get(account),
    Option.getOrElse(() => 0)
  )

const add = Effect.fnUntraced(function* (account: string, amount: number) {
  const balance = (yield* balanceOf(account)) + amount
  yield* balances.set(account, balance)
  return balance > 100 ? yield* new TooMuch() : balance
})

const ofAccount = { payload: { account: Schema.String }, success: Schema.Int }
const byAccount = { of: Bank, by: ({ account }: { readonly account: string }) => account }
const me = Effect.map(login.identity, ({ user }) => user)
const byUser = { of: Bank, by: me }
const visits = DCounter.make("visits", { partitionBy: "local" })

/** How often the query `myBranch` has run. */
export const runs = { myBranch: 0 }

export const bank = {
  visits,
  credits,
  locks: Lock.make("default"),
  deposit: ServerFunction.make("deposit", {
    payload: { account: Schema.String, amount: Schema.Int },
    success: Schema.Int,
    error: TooMuch,
    partition: { of: Bank, by: ({ account }) => account },
    run: ({ account, amount }) => add(account, amount)
  }),
  whenRich: ServerFunction.make("whenRich", {
    ...ofAccount,
    partition: byAccount,
    run: ({ account }) => Effect.tap(balanceOf(account), (balance) => Tx.check(balance > 0))
  }),
  credit: ServerFunction.make("credit", {
    payload: { account: Schema.String, to: Schema.String },
    success: Schema.Int,
    partition: byAccount,
    run: ({ to }) => Effect.andThen(Bank.send(credits, to, to), Branch)
  }),
  onOwnStore: ServerFunction.make("onOwnStore", {
    payload: { account: Schema.String, what: Schema.Literals(["permissions", "disconnect", "job"]) },
    success: Schema.Void,
    error: DJobs.LeaseLost,
    partition: byAccount,
    run: ({ account, what }) =>
      ({
        permissions: Effect.asVoid(Permissions.permissions.remove(account)),
        disconnect: login.disconnect(account),
        job: ServerFunction.complete(credits, { id: "a", session: "c" })
      })[what]
  }),
  balance: ServerQuery.make("balance", {
    ...ofAccount,
    partition: byAccount,
    run: ({ account }) => balanceOf(account)
  }),
  faulty: ServerQuery.make("faulty", {
    ...ofAccount,
    partition: { of: Bank, by: ({ account }) => JSON.parse(account) },
    run: () => Branch
  }),
  visited: ServerQuery.make("visited", { payload: {}, success: Schema.Int, run: () => visits.get }),
  myDeposit: ServerFunction.make("myDeposit", {
    payload: { amount: Schema.Int },
    success: Schema.Int,
    error: TooMuch,
    partition: byUser,
    run: ({ amount }) => Effect.flatMap(me, (user) => add(user, amount))
  }),
  myDouble: ServerFunction.make("myDouble", {
    payload: {},
    success: Schema.Int,
    error: TooMuch,
    partition: byUser,
    run: () => Effect.flatMap(me, (user) => Effect.flatMap(balanceOf(user), (balance) => add(user, balance)))
  }),
  myPayment: ServerFunction.make("myPayment", { ...ofAccount, partition: byAccount, run: () => Branch }),
  myVisit: ServerFunction.make("myVisit", { payload: {}, success: Schema.Int, run: () => visits.addAndGet(1) }),
  myOther: ServerFunction.make("myOther", {
    payload: {},
    success: Schema.Int,
    partition: { of: Bank, by: Effect.succeed("other") },
    run: () => Branch
  }),
  myBalance: ServerQuery.make("myBalance", {
    payload: {},
    success: Schema.Int,
    partition: byUser,
    run: () => Effect.flatMap(me, balanceOf)
  }),
  myBranch: ServerQuery.make("myBranch", {
    payload: {},
    success: Schema.Tuple([Schema.Int, Schema.Int]),
    partition: byUser,
    authorize: () => Effect.map(Effect.flatMap(me, balanceOf), (balance) => balance >= 0),
    run: () =>
      Effect.andThen(
        Effect.sync(() => runs.myBranch++),
        Effect.all([Branch, balances.size])
      )
  })
}

export const remote = Collections.remote(bank)

export interface Setting {
  /** By default, the servers' own store is partition 0. */
  readonly isOwnStoreApart?: boolean
  /** If true, a server is not notified of the other server's commits. */
  readonly isSilent?: boolean
  /** API entries that replace the entries of `bank` on the second server. */
  readonly changedOnSecond?: Partial<Record<keyof typeof bank, unknown>>
}

const silent = (backend: Backend["Service"]): Backend["Service"] => ({
  capabilities: backend.capabilities,
  read: (request) => backend.read(request),
  commit: (requests) => backend.commit(requests),
  outcome: (id) => backend.outcome(id),
  raiseEpoch: backend.raiseEpoch,
  changes: () => Stream.never
})

export const world = Effect.fnUntraced(function* (
  options: StoreServer.OptionsWithCollections = {},
  { changedOnSecond, isOwnStoreApart, isSilent }: Setting = {}
) {
  const open = Effect.sync(() => (isSilent ? silent(MemoryBackend.make()) : MemoryBackend.make()))
  const backends = yield* Effect.replicateEffect(open, count + 1)
  const own = isOwnStoreApart ? Store.layer(Layer.succeed(Backend, backends[count]!)) : Bank.at(0)
  const stores = Layer.provideMerge(own, Layer.provide(Bank.layer, Layer.succeed(Backends, backends)))
  const servers = yield* Effect.forEach([bank, { ...bank, ...changedOnSecond } as typeof bank], (api) =>
    Layer.build(
      Layer.fresh(Layer.provideMerge(StoreServer.layerWith(api, { port: 0, ...longQueueTime, ...options }), stores))
    )
  )
  const client = Effect.fnUntraced(function* (given: Client.Options = {}, protocol = "weft") {
    let target = portOf(servers[0]!)
    const link = yield* proxy(() => target)
    const context = yield* Layer.build(Client.layer(bank, `${protocol}://127.0.0.1:${link.port}`, given))
    return {
      use: Effect.provideContext(context),
      loseResponses: Effect.sync(link.swallowResponses),
      /** Breaks the connection. The next one goes to the other server. */
      failOver: Effect.sync(() => {
        target = portOf(servers[1]!)
        link.cut()
      })
    }
  })
  const local = Effect.provideContext(servers[0]!)
  const stored = (account: string) => local(Effect.provide(balanceOf(account), Bank.get(account)))
  return { client, local, onSecond: Effect.provideContext(servers[1]!), stored }
})
