/** The API of the differential test of batches, and the stores on which a server may run it. */
import { Context, Effect, Layer, Option, Schema } from "effect"
import { DCounter, DJobs, DList, DMap, DQueue, DSet, DTopic, Lock, Partitions, Store, Tenants } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Collections from "../../../src/Collections.ts"
import * as ServerFunction from "../../../src/ServerFunction.ts"
import * as ServerQuery from "../../../src/ServerQuery.ts"
import { everyKind } from "./everyKind.ts"

const { Int } = Schema
const local = { partitionBy: "local" } as const

class FirstPartition extends Context.Service<FirstPartition, Layer.Layer<Backend>>()("FirstPartition") {}

class Bank extends Partitions.Service<Bank>()("Bank", {
  count: 2,
  backend: (index) => (index === 0 ? Layer.unwrap(FirstPartition) : MemoryBackend.layer())
}) {}

const balances = DCounter.byKey("balances", { key: Int, partitionBy: (account) => account })

const User = Schema.Struct({ address: Int, profile: Schema.String })
const users = DMap.indexed("users", {
  key: Int,
  value: User,
  indexes: { address: { key: Int, unique: "perPartition", of: ({ address }) => [address] } },
  ...local
})
const log = DList.make("log", { value: Int, ...local })
/** No call changes it, so reads have one right result. */
const prices = DMap.make("prices", { key: Int, value: Int, ...local })
const notes = DCounter.byKey("notes", { key: Int, ...local })

export const api = {
  ...everyKind,
  users,
  log,
  prices,
  /** A restricted user may not write it. */
  secrets: DMap.make("secrets", { key: Int, value: Int, ...local }),
  tags: DSet.make("tags", { value: Int, ...local }),
  visits: DCounter.byKey("visits", { key: Int, ...local }),
  orders: DQueue.make("orders", { value: Int, ...local }),
  news: DTopic.make("news", { value: Schema.String, ...local }),
  mails: DJobs.make("mails", { value: Schema.Tuple([Int, Schema.String]) }),
  locks: Lock.make("locks"),
  logLength: ServerQuery.make("logLength", { payload: {}, success: Int, run: () => log.size }),
  /** Fails for 11, and is slow for 10. */
  price: ServerQuery.make("price", {
    payload: { key: Int },
    success: Int,
    error: Schema.Literal("unknown"),
    run: ({ key }) =>
      Effect.andThen(
        key === 10 ? Effect.sleep(30) : Effect.void,
        Effect.flatMap(prices.get(key % 10), (found) =>
          key === 11 ? Effect.fail("unknown" as const) : Effect.succeed(Option.getOrThrow(found))
        )
      )
  }),
  /** Its calls have no order, so each adds to its own counter. Some are slow. */
  note: ServerFunction.make("note", {
    payload: { n: Int },
    success: Int,
    ordered: false,
    run: ({ n }) => Effect.andThen(n % 23 === 7 ? Effect.sleep(30) : Effect.void, notes.addAndGet(n, 1))
  }),
  deposit: ServerFunction.make("deposit", {
    payload: { account: Int },
    success: Schema.Void,
    partition: { of: Bank, by: ({ account }) => account },
    run: ({ account }) => balances.add(account, 1)
  })
}

export const remote = Collections.remote(api)

export const permissions = {
  read: ["prices", "secrets"],
  write: ["users", "log", "tags", "visits", "orders", "news", "mails", ...Object.keys(everyKind)],
  locks: [{ tree: "locks", path: "/" }],
  functions: ["logLength", "price", "deposit", "note"]
}

const jobsIn = (state: "waiting" | "delayed" | "blocked") =>
  Effect.map(api.mails.list(state, { limit: 1000 }), (jobs) => jobs.map(({ value }) => Option.getOrThrow(value)[0]))

export const contents = Effect.all({
  users: Effect.map(users.entries(), (all) => all.map(([key, { address }]) => [key, address])),
  log: log.values(),
  notes: notes.entries(),
  secrets: api.secrets.entries(),
  tags: api.tags.values(),
  visits: api.visits.entries(),
  orders: api.orders.values(),
  news: Effect.map(api.news.values({ limit: 1000 }), (all) => all.map((text) => text.trim())),
  waiting: jobsIn("waiting"),
  delayed: jobsIn("delayed"),
  blocked: jobsIn("blocked")
})

const bankOn = (first: Layer.Layer<Backend>) => Layer.provide(Bank.layer, Layer.succeed(FirstPartition, first))

/** By the kind of the server's own store, its services. */
export const layouts = {
  plain: (backend: Layer.Layer<Backend>) => Layer.merge(Store.layer(backend), bankOn(MemoryBackend.layer())),
  partition: (backend: Layer.Layer<Backend>) => Layer.provideMerge(Bank.at(0), bankOn(backend)),
  tenant: (backend: Layer.Layer<Backend>) => {
    class Shops extends Tenants.Service<Shops>()("Shops", { backend: (_: string) => backend }) {}
    return Layer.merge(Layer.provide(Shops.get("corner"), Shops.layer), bankOn(MemoryBackend.layer()))
  }
}
