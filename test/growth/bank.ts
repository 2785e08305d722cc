/** A bank as the guide builds it, in one store or in partitions. Its clients are the same for both. */
import { Effect, Layer, Option, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DCounter, DJobs, DList, DMap, Partitions, Store, Tx } from "@weft/domain"
import type { StoreError } from "@weft/domain/StoreError"
import { Api, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"

/** What the bank gives each new account. */
export const gift = 100

export class Refused extends Schema.TaggedError<Refused>()("Refused", {}) {}

const outcome = { success: Schema.Void, error: Refused }

/** Counts each user's visits. The two functions that the browser client in `page.ts` calls return this count. */
const ofPage = {
  visit: Api.fn("visit", { payload: {}, success: Schema.Int }),
  visits: Api.fn("visits", { payload: {}, success: Schema.Int })
}

export const visitors = DMap.make("visitors", { key: Schema.String, value: Schema.Int, partitionBy: (user) => user })

const pageFunctions = <P extends object>(where: P) => {
  const visits = Effect.map(
    visitors.get("ada"),
    Option.getOrElse(() => 0)
  )
  const visit = Effect.flatMap(visits, (count) => Effect.as(visitors.set("ada", count + 1), count + 1))
  return {
    visit: ServerFunction.make("visit", { ...ofPage.visit.options, ...where, run: () => visit }),
    visits: ServerFunction.make("visits", { ...ofPage.visits.options, ...where, run: () => visits })
  }
}

export const api = {
  ...ofPage,
  signUp: Api.fn("signUp", { payload: { account: Schema.String, address: Schema.String }, ...outcome }),
  transfer: Api.fn("transfer", { payload: { from: Schema.String, to: Schema.String, amount: Schema.Int }, ...outcome })
}

const byKey = { key: Schema.String, partitionBy: (key: string) => key }

/** The account that has claimed each email address. */
export const claims = DMap.make("claims", { ...byKey, value: Schema.String })
/** The address of each account. */
export const accounts = DMap.make("accounts", { ...byKey, value: Schema.String })
export const balances = DMap.make("balances", { ...byKey, value: Schema.Int })
/** All changes of an account's balance. */
export const statementOf = (account: string) =>
  DList.make(`statement/${account}`, { value: Schema.Int, partitionBy: () => account })
export const lastAuditId = DCounter.make("last audit id", { partitionBy: () => "audits" })
/** Each partition has a copy of all prices. */
export const prices = DMap.make("prices", { key: Schema.String, value: Schema.Int, partitionBy: "local" })

const Credit = Schema.Struct({ to: Schema.String, amount: Schema.Int, address: Schema.optionalKey(Schema.String) })
/** A credit with an address opens its account. */
export const credits = DJobs.make("credits", { value: Credit })

const balanceOf = (account: string) =>
  Effect.map(
    balances.get(account),
    Option.getOrElse(() => 0)
  )

const receive = Tx.fn("receive")(function* ({ address, amount, to }: typeof Credit.Type, run: DJobs.Run) {
  if (address !== undefined) yield* accounts.set(to, address)
  yield* balances.set(to, (yield* balanceOf(to)) + amount)
  yield* statementOf(to).append(amount)
  yield* run.complete()
})

type Send<R> = (credit: typeof Credit.Type) => Effect.Effect<unknown, StoreError, R>

const signUp = <R>(send: Send<R>) =>
  Effect.fnUntraced(function* ({ account, address }: { account: string; address: string }) {
    if (yield* claims.has(address)) return yield* new Refused()
    yield* claims.set(address, account)
    yield* send({ to: account, amount: Option.getOrThrow(yield* prices.get("gift")), address })
  })

const transfer = <R>(send: Send<R>) =>
  Effect.fnUntraced(function* ({ amount, from, to }: { amount: number; from: string; to: string }) {
    const balance = yield* balanceOf(from)
    if (balance < amount) return yield* new Refused()
    yield* balances.set(from, balance - amount)
    yield* statementOf(from).append(-amount)
    yield* send({ to, amount })
  })

const concurrency = 8

export const inOneStore = (url: string) => {
  const send = (credit: typeof Credit.Type) => credits.add(credit)
  const functions = Api.implement(api, {
    ...pageFunctions({}),
    signUp: ServerFunction.make("signUp", { ...api.signUp.options, run: signUp(send) }),
    transfer: ServerFunction.make("transfer", { ...api.transfer.options, run: transfer(send) })
  })
  const store = Store.layer(Backends.layer(url))
  const serve = (port: number, onReady: Effect.Effect<unknown>) =>
    Effect.andThen(onReady, credits.worker(receive, { concurrency })).pipe(
      Effect.provide(Layer.provideMerge(StoreServer.layerWith(functions, { port, ...longQueueTime }), store))
    )
  return { serve, store }
}

export const inPartitions = (urls: ReadonlyArray<string>) => {
  class Bank extends Partitions.Service<Bank>()("Bank", {
    count: urls.length,
    backend: (index) => Backends.layer(urls[index]!)
  }) {}
  const send = (credit: typeof Credit.Type) => Bank.send(credits, credit.to, credit)
  const functions = Api.implement(api, {
    ...pageFunctions({ partition: { of: Bank, by: Effect.succeed("ada") } }),
    signUp: ServerFunction.make("signUp", {
      ...api.signUp.options,
      partition: { of: Bank, by: ({ address }) => address },
      run: signUp(send)
    }),
    transfer: ServerFunction.make("transfer", {
      ...api.transfer.options,
      partition: { of: Bank, by: ({ from }) => from },
      run: transfer(send)
    })
  })
  const serve = (port: number, onReady: Effect.Effect<unknown>) => {
    const server = Layer.provide(StoreServer.layerWith(functions, { port, ...longQueueTime }), Bank.at(0))
    return Effect.provide(
      Effect.andThen(onReady, Bank.worker(credits, receive, { concurrency })),
      Layer.provideMerge(server, Bank.layer)
    )
  }
  return { Bank, serve }
}
