/**
 * Job queues (`DJobs`) over RPC: the operations of the server, and the handle of a client. Clients can add and manage
 * jobs, but not run workers: a worker needs a session in the process that has the store.
 */
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { AddOptions, DJobs } from "@weft/domain/DJobs"
import { inMillis } from "@weft/domain/extension"
import { cronOf, storedCron, StoredCron } from "@weft/domain/internal"
import { InvalidInput, make as storeError, type StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { wire } from "../protocol/Wire.ts"
import { rpc, type OperationTable } from "./call.ts"
import { type Send, limitPayload } from "./Send.ts"

const State = Schema.Literals(["waiting", "delayed", "active", "completed", "dead"])
const maybeNumber = Schema.optional(Schema.Number)

const jobOf = (value: Schema.Top, result: Schema.Top) =>
  Schema.Struct({
    id: Schema.String,
    state: State,
    value: Schema.Option(value),
    result: Schema.Option(result),
    priority: Schema.Number,
    attempts: Schema.Int,
    failure: Schema.UndefinedOr(Schema.String),
    progress: Schema.Union([Schema.Undefined, Schema.Json]),
    addedMillis: Schema.Number,
    readyMillis: Schema.Number,
    startedMillis: Schema.UndefinedOr(Schema.Number),
    finishedMillis: Schema.UndefinedOr(Schema.Number),
    repeats: Schema.Boolean,
    session: Schema.UndefinedOr(Schema.String)
  })

/** The calls of a job queue, for the server. */
export const jobsTable = (schema: Schema.Constraint, results: Schema.Constraint | undefined): OperationTable => {
  const value = wire<any>(schema)
  const job = jobOf(value, wire<any>(results ?? Schema.Unknown))
  const id = { id: Schema.String }
  return {
    add: rpc(
      "write",
      {
        value,
        id: Schema.optional(Schema.String),
        priority: maybeNumber,
        delayMillis: maybeNumber,
        atMillis: maybeNumber,
        uniqueForMillis: maybeNumber
      },
      Schema.String,
      (h, { atMillis, delayMillis, id, priority, uniqueForMillis, value }) =>
        h.add(value, { id, priority, delay: delayMillis, at: atMillis, uniqueFor: uniqueForMillis })
    ),
    repeat: rpc("write", { ...id, cron: StoredCron, value, priority: maybeNumber }, Schema.Void, (h, p) =>
      h.repeat(p.id, cronOf(p.cron), p.value, { priority: p.priority })
    ),
    get: rpc("read", id, Schema.Option(job), (h, p) => h.get(p.id)),
    list: rpc(
      "read",
      { state: State, after: Schema.optional(job), limit: Schema.optionalKey(Schema.Int) },
      Schema.Array(job),
      (h, { state, ...page }) => h.list(state, page)
    ),
    counts: rpc(
      "read",
      {},
      Schema.Struct({
        waiting: Schema.Int,
        delayed: Schema.Int,
        active: Schema.Int,
        completed: Schema.Int,
        dead: Schema.Int
      }),
      (h) => h.counts
    ),
    remove: rpc("write", id, Schema.Boolean, (h, p) => h.remove(p.id)),
    retry: rpc("write", id, Schema.Boolean, (h, p) => h.retry(p.id))
  }
}

/** Times are sent in milliseconds. */
const timesOf = ({ at, delay, uniqueFor }: AddOptions): Effect.Effect<object, StoreError> =>
  Effect.gen(function* () {
    const start = at === undefined ? Option.none() : DateTime.make(at)
    if (at !== undefined && Option.isNone(start)) {
      return yield* storeError(
        new InvalidInput({ message: `A job cannot start at ${String(at)}, which is no date. Nothing was sent` })
      )
    }
    return {
      ...(Option.isSome(start) ? { atMillis: start.value.epochMilliseconds } : {}),
      ...(delay === undefined ? {} : { delayMillis: yield* inMillis("A delay", delay) }),
      ...(uniqueFor === undefined ? {} : { uniqueForMillis: yield* inMillis("The time of uniqueFor", uniqueFor) })
    }
  })

/** A client's handle of a job queue. */
export const jobsHandle = (name: string, send: Send): Omit<DJobs<any, any, Remote>, "worker" | "process"> => ({
  name,
  add: (value, options: AddOptions = {}) => {
    const { id, priority } = options
    return Effect.flatMap(timesOf(options), (times) => send("add", { value, id, priority, ...times }))
  },
  repeat: (id, cron, value, options) =>
    send("repeat", { id, cron: storedCron(cron), value, priority: options?.priority }),
  get: (id) => send("get", { id }),
  list: (state, { after, limit } = {}) => send("list", { state, after, ...limitPayload(limit) }),
  counts: send("counts"),
  remove: (id) => send("remove", { id }),
  retry: (id) => send("retry", { id })
})
