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
import { InvalidInput, make as storeError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { wire, type Wire } from "../protocol/Wire.ts"
import { limitPayload } from "./fields.ts"
import { type Caller, collectionKind, type KindTypes, rpc, type Types } from "./Kind.ts"

const State = Schema.Literals(["waiting", "delayed", "active", "completed", "dead"])
const maybeNumber = Schema.optional(Schema.Number)

const jobOf = <A, B>(value: Wire<A>, result: Wire<B>) =>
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

const jobsTable = <A, B>(h: DJobs<A, B, any>, value: Wire<A>, result: Wire<B>) => {
  const job = jobOf(value, result)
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
      ({ atMillis, delayMillis, id, priority, uniqueForMillis, value }) =>
        h.add(value, { id, priority, delay: delayMillis, at: atMillis, uniqueFor: uniqueForMillis })
    ),
    repeat: rpc("write", { ...id, cron: StoredCron, value, priority: maybeNumber }, Schema.Void, (p) =>
      h.repeat(p.id, cronOf(p.cron), p.value, { priority: p.priority })
    ),
    get: rpc("read", id, Schema.Option(job), (p) => h.get(p.id)),
    list: rpc(
      "read",
      { state: State, after: Schema.optional(job), limit: Schema.optionalKey(Schema.Int) },
      Schema.Array(job),
      ({ state, ...page }) => h.list(state, page)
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
      () => h.counts
    ),
    remove: rpc("write", id, Schema.Boolean, (p) => h.remove(p.id)),
    retry: rpc("write", id, Schema.Boolean, (p) => h.retry(p.id))
  }
}

type JobsTable<A, B> = ReturnType<typeof jobsTable<A, B>>

/** Times are sent in milliseconds. */
const timesOf = ({ at, delay, uniqueFor }: AddOptions) =>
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

type RemoteJobs<A, B> = Omit<DJobs<A, B, Remote>, "worker" | "process">

const jobsHandle = <A, B>({ name, send }: Caller<JobsTable<A, B>>): RemoteJobs<A, B> => ({
  name,
  add: (value, options: AddOptions = {}) => {
    const { id, priority } = options
    return Effect.flatMap(timesOf(options), (times) => send("add", { value, id, priority, ...times }))
  },
  repeat: (id, cron, value, options) =>
    send("repeat", { id, cron: storedCron(cron), value, priority: options?.priority }),
  get: (id) => send("get", { id }),
  list: (state, { after, limit } = {}) => send("list", { state, after, ...limitPayload(limit) }),
  counts: send("counts", {}),
  remove: (id) => send("remove", { id }),
  retry: (id) => send("retry", { id })
})

export interface JobsKind extends KindTypes {
  readonly types: this["handle"] extends DJobs<infer A, infer B, infer R>
    ? Types<JobsTable<A, B>, RemoteJobs<A, B>, R>
    : never
}

export const jobsKind = collectionKind<JobsKind>(["DJobs"], (handle, { result, value }) => ({
  table: jobsTable(handle, wire(value!), wire(result ?? Schema.Unknown)),
  client: jobsHandle
}))
