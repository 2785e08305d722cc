/**
 * Exports and imports the jobs of a `DJobs` queue as lines of text. Each line is a job, with its id, its value and its
 * state.
 */
import * as Schema from "effect/Schema"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decode, decodePart } from "../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import type { Collection } from "../../collections/base/Collection.ts"
import { controlsKey } from "../../jobs/stored/controls.ts"
import { Controls } from "../../jobs/types/ControlTypes.ts"
import { StoredFailure } from "../../jobs/stored/FailureLog.ts"
import { childKey, StoredChild } from "../../jobs/stored/flows.ts"
import { JobCells, withoutRun } from "../../jobs/stored/JobCells.ts"
import { Group, JobRef } from "../../jobs/types/JobSchemas.ts"
import { decodeJob, encodeJob, type JobRecord } from "../../jobs/stored/JobValue.ts"
import { StoredSchedule } from "../../jobs/stored/StoredSchedule.ts"
import { KeyOf } from "../../schema/Key.ts"
import { type Layout, type Line, keysWithin, onlyKey, storedValue as value, wholeValue } from "./Layout.ts"

const optionalCount = Schema.optionalKey(Schema.Int)
const optionalMillis = Schema.optionalKey(Schema.Finite)

/** The fields of a `JobRecord` in the order of the lines. A job that is active has no run in the file. */
const record = {
  priority: Schema.Finite,
  added: Schema.Finite,
  ready: Schema.Finite,
  failures: optionalCount,
  firstFailed: optionalMillis,
  crashes: optionalCount,
  failure: Schema.optionalKey(Schema.String),
  logged: optionalCount,
  trace: Schema.optionalKey(Schema.String),
  progress: Schema.optionalKey(Schema.Json),
  result: Schema.optionalKey(Schema.Json),
  resultShape: Schema.optionalKey(Schema.JsonObject),
  uniqueUntil: optionalMillis,
  /** Only of a completed job. */
  started: optionalMillis,
  timeout: optionalMillis,
  cancel: Schema.optionalKey(Schema.Literals(["cancelled", "removed"])),
  schedule: Schema.optionalKey(StoredSchedule),
  maxAttempts: optionalCount,
  keepResult: optionalMillis,
  hasNext: Schema.optionalKey(Schema.Literal(true)),
  group: Schema.optionalKey(Group),
  slot: optionalCount,
  position: optionalCount,
  children: optionalCount,
  parents: Schema.optionalKey(Schema.Array(Schema.Struct({ ...JobRef.fields, index: Schema.Int })))
} satisfies Record<Exclude<keyof JobRecord, "finished" | "postponed" | "session" | "state">, Schema.Constraint>

const unfinished = Schema.Literals(["waiting", "delayed", "blocked"])
const finished = Schema.Literals(["completed", "dead", "cancelled"])

/**
 * The record of an active job without its run. One that is cancelled is delayed and due. So the scheduler ends it, and tells
 * its group and its parents, whose lines may come later.
 */
const afterRun = (active: JobRecord): JobRecord => {
  const { postponed, ...record } = withoutRun(active)
  if (record.cancel !== undefined) return { ...record, state: "delayed" }
  return postponed === undefined ? { ...record, state: "waiting" } : { ...record, state: "delayed", ready: postponed }
}

/** A value that this process has written still has the fields that are `undefined`. Its bytes don't. */
const withoutUndefined = (fields: unknown): object => JSON.parse(JSON.stringify(fields))

export const jobLayout = (base: Collection<any>): Layout => {
  const cells = new JobCells(base.name)
  const ids = new KeyOf<string>(Schema.String, `job queue ${JSON.stringify(base.name)}`)
  const controls = controlsKey(base.name)
  const id = Schema.String
  const schema = Schema.Union([
    // `isNext`: it starts when the job with its id is done.
    Schema.Struct({ id, isNext: Schema.optionalKey(Schema.Literal(true)), state: unfinished, value, ...record }),
    Schema.Struct({ id, state: finished, value, ...record, finished: Schema.Finite }),
    // The job is gone, but its id is still taken, or its result is kept.
    Schema.Struct({ id, state: Schema.Literal("used"), ...record, finished: optionalMillis }),
    // A child of the job with this id.
    Schema.Struct({ id, index: Schema.Int, child: StoredChild }),
    // A failure of the job with this id.
    Schema.Struct({ id, index: Schema.Int, failed: StoredFailure }),
    Schema.Struct({ controls: Controls })
  ])
  const cellOf = ({ child, failed, id, index, isNext }: Line) => {
    if (id === undefined) return controls
    const key = ids.encode(cells.jobs, id)
    if (failed !== undefined) return cells.failures.keyOf(id, index)
    if (child !== undefined) return childKey({ queue: base.name, id }, child.state !== "pending", index)
    return isNext === true ? cells.next + encodePart(id) : key
  }
  return {
    ranges: [
      onlyKey(controls),
      keysWithin(cells.jobs),
      keysWithin(cells.next),
      keysWithin(cells.children),
      keysWithin(cells.failures.prefix)
    ],
    schemaOf: () => schema,
    pathOf: wholeValue,
    read: ({ key, value: stored }) => {
      if (key === controls) return { controls: withoutUndefined(jsonOf(stored)) }
      if (key.startsWith(cells.children)) {
        const [id, , index] = decode(key.slice(cells.children.length))
        return { id, index, child: withoutUndefined(jsonOf(stored)) }
      }
      if (key.startsWith(cells.failures.prefix)) {
        const [id, index] = decode(key.slice(cells.failures.prefix.length))
        return { id, index, failed: withoutUndefined(jsonOf(stored)) }
      }
      const { record, value } = decodeJob(stored)
      const { state, ...rest } = record.state === "active" ? afterRun(record) : record
      const isNext = key.startsWith(cells.next)
      return {
        id: decodePart(key, (isNext ? cells.next : cells.jobs).length).part,
        ...(isNext ? { isNext } : {}),
        state,
        ...(value === undefined ? {} : { value }),
        ...withoutUndefined(rest)
      }
    },
    cellOf,
    write: (tx, { id, isNext, schema: _, value, ...line }) => {
      const cellKey = cellOf({ id, isNext, ...line })
      const json = line["child"] ?? line["failed"] ?? line["controls"]
      if (json !== undefined) return tx.set(cellKey, jsonValue(json))
      // The Schema has checked the fields.
      const record = line as JobRecord
      const job = { id, value, record }
      if (isNext === true) tx.set(cellKey, encodeJob(job))
      else cells.replace(tx, cells.getJob(tx, id), job)
    }
  }
}
