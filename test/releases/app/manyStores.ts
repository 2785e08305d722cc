/** Tenants and partitions. */
import { Effect, Layer, Queue, Schema, Stream } from "effect"
import { Backends } from "@weft/backends"
import { DJobs, DMap, Partitions, Store, Tenants, Tx } from "@weft/domain"
import { has } from "./Feature.ts"
import { Sample, sampleOf } from "./samples.ts"

const plans = DMap.make("plans", { key: Schema.String, value: Sample, partitionBy: "local" })
const credits = DJobs.make("credits", { value: Sample })
const tenants = ["acme", "globex"]

/** The URL of each store is `prefix` and its name. */
export const manyStoresAt = (prefix: string) => {
  const backend = (name: string) => Backends.layer(prefix + name)
  class Shared extends Store.named<Shared>()("shared") {}
  class Orgs extends Tenants.Service<Orgs>()("Orgs", { directory: Shared, backend }) {}
  class Bank extends Partitions.Service<Bank>()("Bank", { count: 2, backend: (i) => backend(`bank${i}`) }) {}
  const shared = Shared.layer(backend("shared"))
  const all = Layer.merge(shared, Bank.layer)

  const write = Effect.gen(function* () {
    for (const name of tenants) {
      yield* Orgs.create(name)
      yield* Effect.provide(plans.set("plan", sampleOf(name)), Orgs.store(name))
    }
    yield* Bank.all(plans.set("plan", sampleOf("bank")))
    for (const to of ["ada", "bob", "eve"])
      yield* Effect.provide(Tx.transact(Bank.send(credits, to, sampleOf("credit"))), Bank.get("ada"))
  }).pipe(Effect.provide(all))

  const check = Effect.gen(function* () {
    yield* has(Stream.runCollect(Orgs.names), tenants)
    for (const name of tenants) yield* has(Effect.provide(plans.values(), Orgs.store(name)), [sampleOf(name)])
    yield* has(Bank.all(plans.values()), [[sampleOf("bank")], [sampleOf("bank")]])
    const received = yield* Queue.unbounded<unknown>()
    yield* Effect.forkScoped(Bank.worker(credits, (sample) => Queue.offer(received, sample)))
    yield* has(Effect.replicateEffect(Queue.take(received), 3), Array(3).fill(sampleOf("credit")))
  }).pipe(Effect.scoped, Effect.provide(all))

  return { Bank, Orgs, shared, write, check }
}
