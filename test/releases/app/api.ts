/**
 * The application's collections and functions. Each release runs this folder, so it may use only what all of them have.
 */
import { Context, Effect, Option, Schedule, Schema } from "effect"
import * as Weft from "@weft/domain"
import { ServerFunction, ServerQuery } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"
import { Labels, Sample } from "./samples.ts"

const { Coordination, DBytes, DCounter, DDoc, DJobs, DList, DMap, DPriorityQueue, DQueue, DRef, DSet, DTopic } = Weft
const { Int, String: Text } = Schema

/** Nothing may expire, or become due, by itself. */
export const century = "36500 days"

/** A piece of work. */
export const Task = Schema.Struct({ batch: Text, name: Text, sample: Sample })
export type Task = typeof Task.Type

const retry = Schedule.spaced(1)

/** What an export has. */
export const collections = {
  ref: DRef.make("ref", { value: Schema.Option(Sample), initial: Option.none() }),
  counter: DCounter.make("counter"),
  map: DMap.make("map", { key: Schema.Tuple([Text, Int]), value: Sample, timeToLive: century }),
  labels: DMap.make("labels", { key: Text, value: Labels }),
  users: DMap.indexed("users", {
    key: Text,
    value: Schema.Struct({ email: Text, visits: Int }),
    indexes: { email: { key: Text, of: ({ email }) => [email], unique: true } },
    totals: { visits: { fields: ["visits"], sum: ({ visits }) => visits } }
  }),
  set: DSet.make("set", { value: Text }),
  list: DList.make("list", { value: Sample }),
  doc: DDoc.make("doc", { value: Schema.Record(Text, Schema.Struct({ task: Schema.NullOr(Task) })), initial: {} }),
  bytes: DBytes.make("bytes"),
  news: DTopic.make("news", { value: Sample, timeToLive: century }),
  queue: DQueue.make("queue", { value: Task }),
  ranked: DPriorityQueue.make("ranked", { value: Task }),
  notices: DTopic.make("notices", { value: Schema.Struct({ batch: Text, name: Text }), timeToLive: century }),
  jobs: DJobs.make("jobs", { value: Task, result: Sample }),
  imports: DJobs.make("imports", { value: Task, checkpoint: Sample, retry }),
  reports: DJobs.make("reports", { value: Text, result: Sample }),
  chapters: DJobs.make("chapters", { value: Task, result: Labels }),
  books: DJobs.make("books", { value: Task }),
  ticks: DJobs.make("ticks", { value: Task }),
  crowd: DJobs.make("crowd", { value: Schema.Struct({ batch: Text, name: Text }) }),
  ledger: DCounter.byKey("ledger", { key: Schema.Tuple([Text, Text]) })
}

const orders = DMap.make("orders", { key: Text, value: Sample })

export class Duplicate extends Schema.TaggedError<Duplicate>()("Duplicate", { first: Sample }) {}

export const api = {
  ...collections,
  tuples: StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([Schema.Literal("task"), Text, Task]) }),
  locks: Weft.Lock.make("locks"),
  coordination: Coordination.make(),
  tokens: DMap.make("tokens", { key: Text, value: Int }),
  order: ServerFunction.make("order", {
    payload: { batch: Text, sample: Sample },
    success: Sample,
    error: Duplicate,
    run: Effect.fnUntraced(function* ({ batch, sample }) {
      const first = yield* orders.get(batch)
      if (Option.isSome(first)) return yield* new Duplicate({ first: first.value })
      return yield* Effect.as(orders.set(batch, sample), sample)
    })
  }),
  orderOf: ServerQuery.make("orderOf", {
    payload: { batch: Text },
    success: Schema.Option(Sample),
    run: ({ batch }) => orders.get(batch)
  })
}

/** The handles of `api`: those on a store, or those of a typed client. */
export class Handles extends Context.Service<Handles, typeof api>()("Handles") {}
