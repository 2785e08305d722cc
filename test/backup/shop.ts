/**
 * The application of `drill.processes.test.ts`, and its module for `weft --module`. It has ten stores: the default one,
 * two named ones, four partitions and three tenants. `SITE` is their URL, with `{}` in place of each store's name.
 */
import { Config, Context, Effect, Layer, Option, Schedule, Schema } from "effect"
import * as Backends from "@weft/backends/Backends"
import { DCounter, DJobs, DMap, DQueue, DSet, Partitions, Store, Tenants, Tx } from "@weft/domain"

const backend = (name: string) =>
  Backends.layerConfig(Config.map(Config.String("SITE"), (site) => site.replace("{}", name)))

class Queues extends Store.named<Queues>()("queues") {}
class Shared extends Store.named<Shared>()("shared") {}

export const stores = [
  Queues.layer(backend("queues")),
  Store.layer(backend("main")),
  Shared.layer(backend("shared"))
] as const

/** A job that writes to another store fails while that store is closed. */
const retry = Schedule.spaced("200 millis")

/** Counts each step that must happen exactly once, by its name and id, in the store where it happens. */
export const steps = DCounter.byKey("steps", { key: Schema.Tuple([Schema.String, Schema.Int]), partitionBy: "local" })
const once = <E, R>(step: string, id: number, rest: Effect.Effect<unknown, E, R>) =>
  Tx.transact(Effect.andThen(steps.add([step, id], 1), rest))

export const invoices = DJobs.make("invoices", { value: Schema.Int })
export const picks = DQueue.make("picks", { value: Schema.Int })

export const mails = DJobs.make("mails", { value: Schema.Int, retry, store: Queues })
export const wantedMails = DSet.make("wanted", { value: Schema.Int, store: Queues })
export const sentMails = DSet.make("sent", { value: Schema.Int })

export const balances = DMap.make("balances", { key: Schema.Int, value: Schema.Int, partitionBy: "local" })
const credits = DJobs.make("credits", { value: Schema.Int })
const change = (by: number) => balances.modifyAt(0, (balance) => Option.some(Option.getOrElse(balance, () => 0) + by))

const replies = DJobs.make("replies", { value: Schema.Int, retry })
export const billedReplies = DSet.make("billed", { value: Schema.Int, store: Shared })

/** Lets the drill act in the handlers: `before` runs first in each, and `onBilled` after a write to `billedReplies`. */
export class Drill extends Context.Service<
  Drill,
  { readonly before: (id: number) => Effect.Effect<void>; readonly onBilled: (id: number) => void }
>()("Drill") {}

const before = (id: number) => Drill.use((drill) => drill.before(id))

/** Handlers that wait in `before` must not keep the others from running. */
const many = { concurrency: 100, grace: 0 }

const replyWorker = replies.worker(
  Effect.fnUntraced(function* (id, run) {
    yield* before(id)
    yield* billedReplies.add(id)
    yield* Drill.useSync(({ onBilled }) => onBilled(id))
    yield* once("reply", id, run.complete())
  }),
  many
)

export class Bank extends Partitions.Service<Bank>()("Bank", { count: 4, backend: (i) => backend(`bank${i}`) }) {}

export class Orgs extends Tenants.Service<Orgs>()("Orgs", {
  directory: Shared,
  backend: (tenant) => backend(`org${tenant}`),
  layer: () => Layer.effectDiscard(Effect.forkScoped(replyWorker))
}) {}

export const tenantNames = ["acme", "globex", "initech"]

/** What customers do. Each call commits in one store, and leaves work for the workers. */
export const calls = {
  order: (id: number) => once("order", id, Effect.andThen(invoices.add(id), picks.offer(id))),
  mail: (id: number) => Tx.transactWith(Effect.andThen(wantedMails.add(id), mails.add(id)), { store: Queues }),
  debit: (id: number) =>
    Effect.provide(once("debit", id, Effect.andThen(change(-1), Bank.send(credits, `${id}`, id))), Bank.at(id % 4)),
  ticket: (id: number) => Effect.provide(once("ticket", id, replies.add(id)), Orgs.get(tenantNames[id % 3]!))
}

const workers = Effect.all(
  [
    invoices.worker((id, run) => Effect.andThen(before(id), once("invoice", id, run.complete())), many),
    picks.worker((id, { done }) => Effect.andThen(before(id), once("pick", id, done)), many),
    mails.worker((id) => Effect.andThen(before(id), sentMails.add(id)), many),
    Bank.worker(
      credits,
      (id, run) => Effect.andThen(before(id), once("credit", id, Effect.andThen(change(1), run.complete()))),
      many
    )
  ],
  { concurrency: "unbounded" }
)

/** The running application. The commands must not build it, and would die without `Drill`. */
export const layer = Layer.effectDiscard(Effect.forkScoped(workers)).pipe(
  Layer.provideMerge([Bank.layer, Orgs.layer]),
  Layer.provideMerge([...stores])
)
