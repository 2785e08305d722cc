/**
 * The application of a fault run. An order is a transfer between accounts that also adds a job, a message and a tuple.
 * Whichever process handles one of these counts it. In the end, everything must have been counted once.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { DJobs, DMap, DTopic, Tx } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { type Order, stepKey, steps } from "./ledger.ts"

const counts = DMap.make("counts", { key: Schema.String, value: Schema.Int })
const jobs = DJobs.make("jobs", { value: Schema.String })
const topic = DTopic.make("topic", { value: Schema.String })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String]) })

const countOf = (key: string) =>
  Effect.map(
    counts.get(key),
    Option.getOrElse(() => 0)
  )

const add = Tx.fn("add")(function* (key: string, amount: number) {
  yield* counts.set(key, (yield* countOf(key)) + amount)
})

const transfer = Tx.fn("transfer")(function* ({ amount, from, id, to }: Order) {
  yield* add(from, -amount)
  yield* add(to, amount)
  yield* add(stepKey("transfer", id), 1)
  yield* jobs.add(id)
  yield* topic.publish(id)
  yield* space.out([id])
})

const untilHandled = Tx.fn("untilHandled")(function* (id: string) {
  for (const step of steps) if (!(yield* counts.has(stepKey(step, id)))) return yield* Tx.retry
})

/** Two transactions, so only the lock keeps an update from being lost. */
const countUnderLock = Lock.write("/shared").withLock(
  Effect.flatMap(countOf("locked"), (count) => counts.set("locked", count + 1))
)

/** Places an order, and waits until all its steps are done. */
export const place = (order: Order) =>
  Effect.andThen(transfer(order), Effect.all([untilHandled(order.id), countUnderLock], { concurrency: 2 }))

const handleTuple = Effect.gen(function* () {
  const { done, tuple } = yield* space.takeLeased([any])
  // A tuple comes again only if its process has lost its lease, which no fault may cause.
  yield* add(stepKey("tuple", tuple[0]), 1)
  yield* done
})

/** Handles jobs, messages and tuples, and stands for election. Ends only by a failure, such as a lost lock. */
export const work = Effect.gen(function* () {
  const subscription = yield* topic.subscribe("all", { from: "start" })
  const handleMessage = Effect.flatMap(subscription.take, ({ value }) => add(stepKey("message", value), 1))
  yield* Effect.all(
    [
      jobs.worker((id, run) => Tx.transact(Effect.andThen(add(stepKey("job", id), 1), run.complete())), {
        concurrency: 4
      }),
      Effect.forever(Tx.transact(handleMessage)),
      Effect.forever(Effect.scoped(handleTuple)),
      Coordination.election("leader").lead(() => Effect.andThen(add("terms", 1), Effect.never))
    ],
    { concurrency: "unbounded" }
  )
})

/** Holds a lock. Transactions inside fail if it is lost. */
export const holding = (name: string) => Lock.write(`/own/${name}`).withLock

export const allCounts = Stream.runCollect(counts.stream())
