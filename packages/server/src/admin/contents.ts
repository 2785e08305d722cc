/**
 * Shows the contents of any collection as tables of JSON for the admin web page, and changes single rows. It needs no
 * code of the applications that use the store, only the descriptions of collections that the store contains.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { InvalidInput, make as storeError, type StoreError } from "@weft/domain/StoreError"
import type { Store } from "@weft/domain/Store"
import type * as Catalog from "@weft/domain/Catalog"
import type * as DJobs from "@weft/domain/DJobs"
import type * as DQueue from "@weft/domain/DQueue"
import { Stamp, type Part as KeyPart } from "@weft/domain/Key"
import { JsonCodec, toJsonBy } from "@weft/domain/internal"
import type { Row } from "../protocol/AdminRpcs.ts"

type Read<A> = Effect.Effect<A, StoreError, Store>

export interface Page {
  /** The id of the last row that was shown. */
  readonly after: string | undefined
  readonly limit: number
}

/** A part of a collection, such as the entries of a map or the dead jobs of a queue. */
export interface Part {
  readonly name: string
  readonly count?: Read<number> | undefined
  readonly rows: (page: Page) => Read<ReadonlyArray<Row>>
  readonly retry?: ((id: string) => Read<boolean>) | undefined
  readonly remove?: ((id: string) => Read<boolean>) | undefined
}

/** Returns the parts of a collection, the most important one first. */
export const partsOf = (entry: Catalog.Entry): ReadonlyArray<Part> => {
  const value = { encode: entry.toJson }
  const key = jsonOf(entry.key)
  switch (entry.kind) {
    case "DMap": {
      const { handle } = entry
      const rows: Part["rows"] = ({ after, limit }) =>
        Effect.map(
          handle.results({ limit, ...(after === undefined ? {} : { after: key.decode(after) as KeyPart }) }),
          (found) =>
            found.map(([k, result]) => ({
              id: JSON.stringify(key.encode(k)),
              cells: {
                key: key.encode(k),
                value: Result.isSuccess(result) ? value.encode(result.success) : result.failure.reason.message
              }
            }))
        )
      const remove = (id: string) => Effect.map(handle.removeMany([key.decode(id) as KeyPart]), (count) => count > 0)
      return [{ name: "entries", count: handle.size, rows, remove }]
    }
    case "DSet": {
      const { handle } = entry
      const rows: Part["rows"] = ({ after, limit }) =>
        Effect.map(
          handle.values({ limit, ...(after === undefined ? {} : { after: key.decode(after) as KeyPart }) }),
          (found) =>
            found.map((each) => ({ id: JSON.stringify(key.encode(each)), cells: { element: key.encode(each) } }))
        )
      return [{ name: "elements", count: handle.size, rows, remove: (id) => handle.remove(key.decode(id) as KeyPart) }]
    }
    case "DQueue":
    case "DPriorityQueue":
      return queueParts(entry.handle, value)
    case "DJobs":
      return jobStates.map((state) => jobPart(entry.handle, state, value))
    case "DList": {
      const { handle } = entry
      const rows: Part["rows"] = ({ after, limit }) => {
        const from = after === undefined ? 0 : Number(after) + 1
        return Effect.map(handle.values({ from, until: from + limit }), (found) =>
          found.map((each, i) => ({ id: String(from + i), cells: { index: from + i, value: value.encode(each) } }))
        )
      }
      return [{ name: "items", count: handle.size, rows }]
    }
    case "DTopic": {
      const { handle } = entry
      const subscriptions = Effect.map(handle.subscriptions, (names) =>
        names.map((name) => ({ id: name, cells: { name } }))
      )
      return [
        { name: "messages", rows: ({ limit }) => Effect.map(handle.values(limit), toNumberedRows(value)) },
        { name: "subscriptions", rows: () => subscriptions }
      ]
    }
    case "DCounter":
    case "DDoc":
    case "DRef":
    case "DStruct": {
      // The stores of these collections have one value. Its type depends on the kind.
      const get: Read<unknown> = entry.handle.get
      const shown = (found: unknown) =>
        value.encode(entry.kind === "DStruct" ? fieldsThatAreSet(found) : (found ?? null))
      return [{ name: "value", rows: () => Effect.map(get, (found) => [{ id: "", cells: { value: shown(found) } }]) }]
    }
    case "DBytes":
      return [{ name: "size", rows: () => Effect.map(entry.handle.size, (bytes) => [{ id: "", cells: { bytes } }]) }]
  }
}

/** Only the application knows the initial values of the others. */
const fieldsThatAreSet = (record: unknown): object =>
  Object.fromEntries(Object.entries(record as object).filter(([, field]) => field !== undefined))

const queueParts = (queue: DQueue.DQueue<unknown>, value: Pick<Json, "encode">): ReadonlyArray<Part> => {
  const undelivered = (found: ReadonlyArray<DQueue.Undelivered<unknown>>): ReadonlyArray<Row> =>
    found.map(({ deliveries, dueMillis, failure, stamp, value: item }) => ({
      id: JSON.stringify([stamp.version, stamp.index]),
      cells: {
        value: Option.match(item, {
          onNone: () => "(written by a newer version of the application)",
          onSome: value.encode
        }),
        deliveries,
        ...(failure === undefined ? {} : { error: failure }),
        ...(dueMillis === undefined ? {} : { due: dateOf(dueMillis) })
      }
    }))
  return [
    { name: "waiting", count: queue.size, rows: ({ limit }) => Effect.map(queue.values(limit), toNumberedRows(value)) },
    { name: "delayed", rows: ({ limit }) => Effect.map(queue.delayed(limit), undelivered) },
    {
      name: "dead",
      rows: ({ after, limit }) =>
        Effect.map(
          queue.deadLetters({ limit, ...(after === undefined ? {} : { after: stampOf(after) }) }),
          undelivered
        ),
      retry: (id) => Effect.map(queue.reviveDeadLetters([stampOf(id)]), (count) => count > 0),
      remove: (id) => Effect.map(queue.clearDeadLetters([stampOf(id)]), (count) => count > 0)
    }
  ]
}

const jobStates = ["waiting", "active", "delayed", "blocked", "dead", "cancelled", "completed"] as const

const jobPart = (jobs: DJobs.DJobs<unknown, unknown>, state: DJobs.State, value: Pick<Json, "encode">): Part => ({
  name: state,
  count: Effect.map(jobs.counts, (counts) => counts[state]),
  rows: ({ after, limit }) =>
    Effect.gen(function* () {
      const last = after === undefined ? undefined : Option.getOrUndefined(yield* jobs.get(after))
      const found = yield* jobs.list(state, { limit, ...(last === undefined ? {} : { after: last }) })
      return found.map((job) => ({
        id: job.id,
        cells: {
          id: job.id,
          value: Option.match(job.value, {
            onNone: () => "(written by a newer version of the application)",
            onSome: value.encode
          }),
          attempts: job.attempts,
          ...(job.progress === undefined ? {} : { progress: job.progress }),
          ...(job.failure === undefined ? {} : { error: job.failure }),
          added: dateOf(job.addedMillis),
          ...(job.finishedMillis === undefined ? {} : { finished: dateOf(job.finishedMillis) })
        }
      }))
    }),
  ...(state === "waiting" || state === "active" ? {} : { retry: jobs.retry }),
  remove: jobs.remove
})

/** Rows of values that have no key. */
const toNumberedRows = (value: Pick<Json, "encode">) => (found: ReadonlyArray<unknown>) =>
  found.map((each, i): Row => ({ id: String(i), cells: { position: i + 1, value: value.encode(each) } }))

/** Returns a time as a string. Times without an end, such as those of `Duration.infinity`, are no dates. */
export const dateOf = (millis: number): string =>
  Math.abs(millis) <= 8.64e15 ? new Date(Math.floor(millis)).toISOString() : "never"

const stampOf = (id: string): Stamp => {
  const [version, index] = parseId(id) as readonly [number, number]
  return new Stamp(version, index)
}

interface Json {
  readonly encode: (value: unknown) => Schema.Json
  readonly decode: (text: string) => unknown
}

/** Converts keys to JSON, and rows' ids back to keys. */
const jsonOf = (schema: Schema.Codec<unknown, unknown> = Schema.Unknown): Json => {
  const decode = Schema.decodeUnknownOption(JsonCodec.of(schema))
  return {
    encode: toJsonBy(schema),
    decode: (text) => Option.getOrThrowWith(decode(parseId(text)), () => invalidId(text))
  }
}

const parseId = (text: string): unknown => {
  try {
    return JSON.parse(text)
  } catch {
    throw invalidId(text)
  }
}

const invalidId = (id: string): StoreError =>
  storeError(new InvalidInput({ message: `${JSON.stringify(id)} is not the id of a row. Nothing was changed` }))
