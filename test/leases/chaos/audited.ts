/** The API of the servers of `kills.chaos.test.ts`. Each piece of work is a number. */
import { Effect, Schedule, Schema } from "effect"
import { DCounter, DJobs, DQueue, Sessions } from "@weft/domain"
import { ServerFunction } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"

export const kinds = ["jobs", "items", "tuples"] as const
export type Kind = (typeof kinds)[number]

/** The slots of each worker process, for each kind. */
export const slots = 8

const redelivery = { maxDeliveries: 100, redeliverAfter: 0 }

const work = {
  jobs: DJobs.make("jobs", { value: Schema.Int, retry: Schedule.forever }),
  items: DQueue.make("items", { value: Schema.Int, ...redelivery }),
  tuples: StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([Schema.Int]), ...redelivery })
}

/** How often `pay` has committed for each piece of work. */
export const payments = DCounter.byKey("payments", { key: Schema.Tuple([Schema.String, Schema.Int]) })

const pay = ServerFunction.make("pay", {
  payload: { kind: Schema.Literals(kinds), id: Schema.Int, lease: ServerFunction.Lease },
  error: Sessions.LeaseLost,
  run: ({ id, kind, lease }) =>
    Effect.andThen(
      payments.add([kind, id], 1),
      kind === "jobs" ? ServerFunction.complete(work.jobs, lease) : ServerFunction.complete(work[kind], lease)
    )
})

export const api = { ...work, pay }

/** Whether a handler completes this piece by `pay`. It leaves each other one to its worker, which acknowledges it. */
export const isPaid = (id: number): boolean => id % 4 === 0

/** A line of a worker's diary: a handler has begun. */
export type Entry = readonly [kind: Kind, id: number, delivery: number]
