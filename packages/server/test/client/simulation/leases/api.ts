/** The API of the simulated servers, and what the checker reads of their store. Each item is its own name. */
import { Effect, Option, Schedule, Schema } from "effect"
import { Catalog, DJobs, DQueue, DSet, Sessions, type Store, Tx } from "@weft/domain"
import { StoreTupleSpace } from "@weft/tuplespace"
import type { EntryOf } from "../../../../src/admin/Viewer.ts"
import { workOfQueue, workOfSpace } from "../../../../src/admin/work.ts"
import * as Collections from "../../../../src/Collections.ts"
import * as ServerFunction from "../../../../src/ServerFunction.ts"

export const kinds = ["jobs", "queue", "tuples"] as const
export type Kind = (typeof kinds)[number]

/** The first field of a tuple. Some takers want only one color. */
export const colors = ["red", "blue"]

const redelivery = { maxDeliveries: 1000, redeliverAfter: 0 }

/** The result of a job is the name of the delivery that has completed it. */
const declareJobs = () => DJobs.make("jobs", { value: Schema.String, result: Schema.String, retry: Schedule.forever })
const jobs = declareJobs()
const queue = DQueue.make("queue", { value: Schema.String, ...redelivery })
const tuples = StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([Schema.String, Schema.String]), ...redelivery })

/** The deliveries for which `finish` has committed. */
export const finished = DSet.make("finished", { value: Schema.String })

const finish = ServerFunction.make("finish", {
  payload: { kind: Schema.Literals(kinds), lease: ServerFunction.Lease, by: Schema.String },
  error: Sessions.LeaseLost,
  run: ({ by, kind, lease }) =>
    Effect.andThen(
      finished.add(by),
      kind === "jobs"
        ? ServerFunction.complete(jobs, lease, by)
        : ServerFunction.complete({ queue, tuples }[kind], lease)
    )
})

export const api = { jobs, queue, tuples, finish }

/**
 * Returns the API for one process. A declaration of jobs remembers the backoffs of failed runs. If all shared one, a
 * replay would find those of the first play, and take other steps.
 */
export const apiOfProcess = (): typeof api => ({ ...api, jobs: declareJobs() })

/** The same for a client, whose handle of jobs remembers them, too. */
export const remoteOfProcess = () => Collections.remote(api)

type Direct<A> = Effect.Effect<A, unknown, Store>

export const put = (kind: Kind, item: string, color: string): Direct<unknown> =>
  kind === "jobs" ? jobs.add(item, { id: item }) : kind === "queue" ? queue.offer(item) : tuples.out([color, item])

/** More than any history has. */
const limit = 1000

/** Counts the items that are leased, those in a backoff, and all that are not acknowledged, as an operator sees them. */
export type Gauge = Direct<{ readonly leased: number; readonly delayed: number; readonly left: number }>

/** The collection must have had an item. */
export const gaugeOf = Effect.fnUntraced(function* (kind: Kind): Effect.fn.Return<Gauge, unknown, Store> {
  if (kind === "jobs")
    return Effect.map(jobs.counts, ({ active, delayed, waiting }) => ({
      leased: active,
      delayed,
      left: active + delayed + waiting
    }))
  const space = yield* workOfSpace(kind)
  const work = space ?? workOfQueue(Option.getOrThrow(yield* Catalog.get(kind)) as EntryOf<"DQueue">)
  const ready: Direct<ReadonlyArray<unknown>> = space?.available(limit) ?? queue.values()
  const lists = Tx.transact(Effect.all([work.inFlight(limit), work.delayed(limit), ready]))
  return Effect.map(lists, (all) => ({ leased: all[0].length, delayed: all[1].length, left: all.flat().length }))
})
