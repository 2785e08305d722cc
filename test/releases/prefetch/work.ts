/** The numbered work of `scenario.ts`, in a form that each release compiles. */
import { type Effect, Schema } from "effect"
import { DJobs, DQueue } from "@weft/domain"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"

type Step = Effect.Effect<unknown, unknown, any>

interface Kind {
  readonly put: (n: number) => Step
  /** `number` is the attempt or the delivery. */
  readonly worker: (handler: (n: number, number: number) => Effect.Effect<void>) => Step
}

const jobs = DJobs.make("jobs", { value: Schema.Int })
const items = DQueue.make("items", { value: Schema.Int })
const tuples = StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([Schema.Int]) })

export const kinds: Record<string, Kind> = {
  jobs: { put: (n) => jobs.add(n), worker: (handler) => jobs.worker((n, run) => handler(n, run.attempts)) },
  items: { put: (n) => items.offer(n), worker: (handler) => items.worker((n, item) => handler(n, item.deliveries)) },
  tuples: {
    put: (n) => tuples.out([n]),
    worker: (handler) => tuples.worker([any], ([n], tuple) => handler(n, tuple.deliveries))
  }
}
