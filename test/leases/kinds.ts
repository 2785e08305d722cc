/** Gives queues, tuple spaces and job queues one interface, so that each scenario in `table.ts` is written once. */
import { type Duration, Effect, Option, Schedule, Schema } from "effect"
import { Catalog, DJobs, DQueue, Migrations } from "@weft/domain"
import { LocalTupleSpace, StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { workOfSpace } from "../../packages/server/src/admin/work.ts"
import type { Step } from "../outages/table.ts"

export interface Delivery {
  readonly value: string
  /** Counts from 1. */
  readonly number: number
  /** Acknowledges the work. With a local handle, it joins a transaction. */
  readonly done: Step
  /** Only in a typed client. */
  readonly lease?: unknown
}

export type Handler = (delivery: Delivery) => Step

export interface Definition {
  readonly value: Schema.Codec<string, unknown>
  readonly maxDeliveries?: number | undefined
  /** Not for jobs. */
  readonly redeliverAfter?: number | undefined
  /** The Schema of the release before, whose values all become `"migrated"`. */
  readonly migratesFrom?: Schema.Codec<string, unknown> | undefined
}

/**
 * `h` is a handle from `make`, or the corresponding remote handle. Their types differ, and the rows must not depend on
 * that.
 */
export interface Kind {
  readonly make: (definition: Definition) => any
  readonly put: (h: any, value: string, timeToLive?: Duration.Input) => Step
  /** Each way to handle one piece of work. A job queue has no `takeLeased`. Neither way calls `done`. */
  readonly ways: Partial<Record<"process" | "takeLeased", (h: any, handler: Handler, options?: unknown) => Step>>
  /** Handles work until it is interrupted. */
  readonly worker: (h: any, handler: Handler, options?: object) => Step
  /** Removes all work. */
  readonly clear: (h: any) => Step
  /** Returns the error of each dead letter. */
  readonly deadLetters: (h: any) => Effect.Effect<ReadonlyArray<string>, unknown, any>
  readonly retryDead: (h: any) => Step
  readonly removeDead: (h: any) => Step
  /** The handle that the CLI and the dashboard make without the application's code. */
  readonly ofOperator: Step
}

export const name = "work"

const fromCatalog = Effect.map(Catalog.get(name), (entry) => (Option.getOrThrow(entry) as Catalog.Entry).handle)

const sharedDeadLetters: Pick<Kind, "deadLetters" | "retryDead" | "removeDead"> = {
  deadLetters: (h) => Effect.map(h.deadLetters(), (all: Array<any>) => all.map(({ failure }) => failure)),
  retryDead: (h) => h.retryDeadLetters(),
  removeDead: (h) => h.removeDeadLetters()
}

const migrationsFrom = (before: Definition["migratesFrom"]) =>
  before && [Migrations.migration(before, () => "migrated")]

const ofItem = (item: any): Delivery => ({ ...item, number: item.deliveries })

export const items: Kind = {
  make: ({ migratesFrom, ...options }) => DQueue.make(name, { ...options, migrations: migrationsFrom(migratesFrom) }),
  put: (h, value, timeToLive) => h.offer(value, { timeToLive }),
  ways: {
    process: (h, handler, options) => h.process((_: string, item: unknown) => handler(ofItem(item)), options),
    takeLeased: (h, handler) => Effect.scoped(Effect.flatMap(h.takeLeased, (item) => handler(ofItem(item))))
  },
  worker: (h, handler, options) => h.worker((_: string, item: unknown) => handler(ofItem(item)), options),
  clear: (h) => h.clear,
  ...sharedDeadLetters,
  ofOperator: fromCatalog
}

const ofTuple = ([value]: [string], leased: any): Delivery => ofItem({ ...leased, value })

export const tuples: Kind = {
  make: ({ migratesFrom, value, ...options }) =>
    StoreTupleSpace.make(name, {
      tuple: Schema.Tuple([value]),
      ...options,
      migrations: migratesFrom && [Migrations.migration(Schema.Tuple([migratesFrom]), () => ["migrated"] as const)]
    }),
  put: (h, value, timeToLive) => h.out([value], { timeToLive }),
  ways: {
    process: (h, handler, options) =>
      h.process([any], (tuple: [string], leased: unknown) => handler(ofTuple(tuple, leased)), options),
    takeLeased: (h, handler) =>
      Effect.scoped(Effect.flatMap(h.takeLeased([any]), (leased: any) => handler(ofTuple(leased.tuple, leased))))
  },
  worker: (h, handler, options) =>
    h.worker([any], (tuple: [string], leased: unknown) => handler(ofTuple(tuple, leased)), options),
  clear: (h) => h.takeAll([any]),
  ...sharedDeadLetters,
  ofOperator: Effect.map(workOfSpace(name), (work) => work!.handle)
}

export const localTuples: Kind = {
  ...tuples,
  make: ({ value, ...options }) => LocalTupleSpace.make(name, { tuple: Schema.Tuple([value]), ...options })
}

const ofJob = (value: string, run: any): Delivery => ({
  value,
  number: run.attempts,
  done: run.complete(),
  lease: run.lease
})

const forJobs = <A>(h: any, state: string, each: (id: string) => Effect.Effect<A, unknown, any>) =>
  Effect.flatMap(h.list(state), (all: Array<{ id: string }>) => Effect.forEach(all, ({ id }) => each(id)))

export const jobs: Kind = {
  make: (given) =>
    DJobs.make(name, {
      value: given.value,
      migrations: migrationsFrom(given.migratesFrom),
      retry:
        given.maxDeliveries === undefined
          ? undefined
          : Schedule.upTo(Schedule.exponential("1 second"), { times: given.maxDeliveries - 1 })
    }),
  put: (h, value, startWithin) => h.add(value, { startWithin }),
  ways: { process: (h, handler) => h.process((value: string, run: unknown) => handler(ofJob(value, run))) },
  worker: (h, handler, options) => h.worker((value: string, run: unknown) => handler(ofJob(value, run)), options),
  clear: (h) => forJobs(h, "active", h.cancel.bind(h)),
  deadLetters: (h) => forJobs(h, "dead", (id) => Effect.map(h.failures(id), ([last]: Array<any>) => last.message)),
  retryDead: (h) => h.retryAll("dead"),
  removeDead: (h) => h.removeAll("dead"),
  ofOperator: fromCatalog
}
