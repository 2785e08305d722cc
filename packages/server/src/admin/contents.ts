/**
 * Shows the contents of any collection as tables for the dashboard (`handlers.ts`), and changes single rows. It needs
 * no code of the applications that use the store, only the descriptions of collections that the store contains.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as Catalog from "@weft/domain/Catalog"
import { type Key, keysWithin } from "@weft/domain/core/keys/Key"
import { Description, InspectItems, InspectTopics, toJsonBy } from "@weft/domain/internal"
import { invalidInput } from "@weft/domain/internal/errors"
import type { Part } from "@weft/domain/Key"
import * as Tx from "@weft/domain/Tx"
import * as SpaceStatus from "@weft/tuplespace/internal/SpaceStatus"
import { pageRows, type Row, type Rows, type Section as Summary } from "../protocol/operators/AdminResponses.ts"
import { abridged, type Cut, truncateJson, dateOf, fieldsBy, fromId, keyShapeOf, withDates } from "./columns.ts"
import { deadSection, lettersOfTopic, lettersOfWork } from "./deadLetters.ts"
import { listEntries } from "./mapOrders.ts"
import { removeEntry } from "./maps.ts"
import type { Counted, Query, Section } from "./Section.ts"
import { newestMessages, oneMessage } from "./topics.ts"
import type { EntryOf, Read } from "./Viewer.ts"
import { holdersOf, type Listed, waitingIn, withHolders, type Work, type WorkOfSpace, workOfQueue } from "./work.ts"

const limit = pageRows

/** Makes a page of rows that were read with `limit + 1`. The extra row tells whether another page follows. */
const pageOf = (rows: ReadonlyArray<Row>): Rows => ({
  rows: rows.slice(0, limit),
  next: rows.length > limit ? rows[limit - 1]!.id : undefined
})

/** Like `pageOf`, for a list that can't be read from a cursor. It warns if rows are left out. */
const firstPageOnly = (rows: ReadonlyArray<Row>): Rows => ({
  rows: rows.slice(0, limit),
  warning: rows.length > limit ? `These are the first ${limit}.` : undefined
})

// Decodes the id of a row to its key. The cast is right, because a key Schema that does not encode to key parts would
// never have been stored.
const keyOf = ({ key }: Catalog.Entry, id: string) => fromId(key as Schema.Codec<Part, unknown>, id)

/** The `count` of a section that has a counter. */
const exactly = (size: Read<number>) => () => Effect.map(size, (count) => ({ count }))

/**
 * Returns the sections of a collection, the most important one first. `jobs.ts` shows job queues. `holders` names the
 * processes that hold leased items.
 */
export const sectionsOf = (entry: Catalog.Entry, holders = holdersOf): ReadonlyArray<Section> => {
  const fields = (value: unknown) => fieldsBy(entry)(Result.succeed(value))
  const singleValueSection = (value: Read<Row["fields"]>): ReadonlyArray<Section> => [
    { name: "value", rows: () => Effect.map(value, (fields) => ({ rows: [{ id: "", cells: {}, fields }] })) }
  ]
  switch (entry.kind) {
    case "DMap": {
      const { handle } = entry
      const remove = (id: string, version?: number) => removeEntry(entry, id, version)
      const rows = (query: Query) => listEntries(entry, query)
      return [{ name: "entries", count: exactly(handle.size), rows, remove }]
    }
    case "DSet":
      return [setSection(entry)]
    case "DQueue":
    case "DPriorityQueue":
      return queueSections(entry, fields, holders)
    case "DJobs":
      return []
    case "DList": {
      const rows = Effect.fnUntraced(function* ({ cursor }: Query) {
        const from = cursor === undefined ? 0 : (yield* fromId(Schema.Int, cursor)) + 1
        const found = yield* entry.handle.values({ from, until: from + limit + 1 })
        return pageOf(found.map((each, i) => ({ id: `${from + i}`, cells: { index: from + i }, fields: fields(each) })))
      })
      return [{ name: "items", count: exactly(entry.handle.size), rows }]
    }
    case "DTopic":
      return [messagesSection(entry), deadOfTopic(entry, fields)]
    case "DCounter":
      return singleValueSection(Effect.map(wholeValue(entry), fields)).map((section) => ({
        ...section,
        count: exactly(entry.handle.get)
      }))
    case "DCounterByKey":
      return [countersSection(entry)]
    case "DDoc":
    case "DRef":
      return singleValueSection(Effect.map(wholeValue(entry), fields))
    case "DBytes":
      return singleValueSection(Effect.map(entry.handle.size, (bytes) => ({ bytes })))
  }
}

/** Reads the value of a collection that has only one. A ref that was never set is `null`. */
export const wholeValue = (entry: EntryOf<"DCounter" | "DDoc" | "DRef">): Read<unknown> =>
  Effect.map(entry.handle.get, (found) => found ?? null)

const keyCell = (entry: Catalog.Entry, key: Schema.Json) => truncateJson(withDates(keyShapeOf(entry), key))

const setSection = (entry: EntryOf<"DSet">): Section => ({
  name: "elements",
  count: exactly(entry.handle.size),
  rows: Effect.fnUntraced(function* ({ cursor }) {
    const after = cursor === undefined ? undefined : yield* keyOf(entry, cursor)
    const found = (yield* entry.handle.values({ after, limit: limit + 1 })).map(toJsonBy(entry.key))
    return pageOf(
      found.map((each) => ({ id: JSON.stringify(each), cells: { element: keyCell(entry, each) }, fields: {} }))
    )
  }),
  remove: (id) => Effect.flatMap(keyOf(entry, id), entry.handle.remove)
})

const countersSection = (entry: EntryOf<"DCounterByKey">): Section => ({
  name: "counters",
  rows: Effect.fnUntraced(function* ({ cursor }) {
    const after = cursor === undefined ? undefined : yield* keyOf(entry, cursor)
    const rows = (yield* entry.handle.entries({ after, limit: limit + 1 })).map(([stored, value]) => {
      const key = toJsonBy(entry.key)(stored)
      return { id: JSON.stringify(key), cells: { key: keyCell(entry, key) }, fields: { value }, version: value }
    })
    return pageOf(rows)
  }),
  remove: Effect.fnUntraced(
    function* (id, shown) {
      const key = yield* keyOf(entry, id)
      const now = shown === undefined ? undefined : yield* entry.handle.get(key)
      if (now !== shown)
        return yield* invalidInput(`The counter has changed from ${shown} to ${now}. Nothing was removed`)
      return yield* Effect.as(entry.handle.reset(key), true)
    },
    (self) => Tx.transact(self)
  )
})

const messagesSection = (entry: EntryOf<"DTopic">): Section => ({
  name: "messages",
  count: (max) => InspectTopics.countMessages(entry.name, max),
  rows: ({ cursor, search }) => (search === undefined ? newestMessages(entry, cursor) : oneMessage(entry, search))
})

type Fields = (value: unknown) => Row["fields"]

const rowBy =
  (fields: Fields) =>
  (item: Listed): Row => {
    const { deliveries, dueMillis, failure, holder, stamp, value } = item
    return {
      id: JSON.stringify([stamp.version, stamp.index]),
      cells: {
        ...(holder === undefined ? {} : { holder }),
        deliveries,
        ...(failure === undefined ? {} : { error: failure }),
        ...(dueMillis === undefined ? {} : { due: dateOf(dueMillis) })
      },
      fields: Option.match(value, {
        onNone: () => ({ unreadable: "A newer version of the application wrote it" }),
        onSome: fields
      })
    }
  }

/** The dead letters of all subscriptions of a topic. */
const deadOfTopic = (entry: EntryOf<"DTopic">, fields: Fields): Section => ({
  ...deadSection(lettersOfTopic(entry), rowBy(fields)),
  count: (max) => InspectTopics.countDeadLetters(entry.name, max)
})

/** The sections that queues and tuple spaces share. */
const workSections = (work: Work, fields: Fields, holders: typeof holdersOf): ReadonlyArray<Section> => [
  {
    name: "delayed",
    rows: () => Effect.map(work.delayed(limit + 1), (found) => firstPageOnly(found.map(rowBy(fields)))),
    backoffs: { count: work.backoffs, end: work.handle.retryDelayed() }
  },
  {
    name: "leased",
    rows: () =>
      work.inFlight(limit + 1).pipe(
        Effect.flatMap((found) => withHolders(found, holders)),
        Effect.map((found) => firstPageOnly(found.map(rowBy(fields))))
      )
  },
  deadSection(lettersOfWork(work), rowBy(fields))
]

/** Returns the tabs of a space. Unlike `spaceSections`, this need not open the space. */
export const summarizeSpace = (
  name: string,
  actions: Summary["actions"],
  maxCounted: number,
  isEmpty: boolean
): Read<Array<Summary>> => {
  const keys = SpaceStatus.keysOf(name)
  const { countCells, countLive } = InspectItems
  const tuples = (count: typeof countLive, prefix: Key) =>
    isEmpty ? Effect.succeed({ count: 0 }) : count(keysWithin(prefix), maxCounted)
  const tab = (name: string, count: Read<Counted>, rest?: Partial<Summary>) =>
    Effect.map(count, (counted): Summary => ({ name, ...counted, actions: [], ...rest }))
  const tabs = [
    tab("available", tuples(countLive, keys.tuples)),
    tab("delayed", tuples(countLive, keys.delayed), { mayRetryDelayed: actions.includes("retry") }),
    tab("leased", tuples(countCells, keys.inFlight)),
    tab("dead", tuples(countCells, keys.dead), { actions }),
    // Takes may wait in a space that is empty.
    tab(
      "takers",
      maxCounted === 0 ? Effect.succeed({ count: 0, hasMore: true }) : countCells(keysWithin(keys.tickets), maxCounted)
    )
  ]
  return Effect.all(tabs, { concurrency: tabs.length })
}

/** Converts one field of a template to JSON. */
const fieldToJson = (value: unknown): Schema.Json =>
  value === null || typeof value === "boolean" || (typeof value === "number" && Number.isFinite(value))
    ? value
    : String(value)

export const spaceSections = (
  name: string,
  space: WorkOfSpace & Cut,
  holders: typeof holdersOf
): ReadonlyArray<Section> => {
  const fields = (tuple: unknown) => {
    const json = withDates(space.shape, space.toJson(tuple))
    return space.isWhole === true ? { value: json } : { tuple: abridged(json) }
  }
  const available = Effect.map(space.available(limit + 1), (found) => firstPageOnly(found.map(rowBy(fields))))
  const takers = Effect.map(SpaceStatus.takersOf(name), (found) =>
    firstPageOnly(
      found.map(({ stamp, template }) => ({
        id: String(stamp),
        cells: {},
        fields: { template: template.map(fieldToJson) }
      }))
    )
  )
  return [
    { name: "available", rows: () => available },
    ...workSections(space, fields, holders),
    { name: "takers", rows: () => takers }
  ]
}

const queueSections = (
  entry: EntryOf<"DQueue" | "DPriorityQueue">,
  fields: Fields,
  holders: typeof holdersOf
): ReadonlyArray<Section> => {
  const queue = entry.handle
  const waiting = Effect.map(waitingIn(entry, limit + 1), (found) =>
    firstPageOnly(found.map((each, i) => ({ ...rowBy(fields)(each), cells: { position: i + 1 } })))
  )
  const { base, queueCells } = Description.of(queue)!
  const cells = queueCells!
  const counts: Readonly<Record<string, Section["count"]>> = {
    delayed: (max) =>
      Effect.flatMap(InspectItems.delayedRanges(base, cells), ({ later }) => InspectItems.countLive(later, max)),
    leased: (max) => InspectItems.countCells(keysWithin(cells.inFlight), max),
    dead: (max) => InspectItems.countCells(keysWithin(cells.dead), max)
  }
  return [
    { name: "waiting", count: (max) => InspectItems.countWaiting(base, cells, queue.size, max), rows: () => waiting },
    ...workSections(workOfQueue(entry), fields, holders).map((each) => ({ ...each, count: counts[each.name] }))
  ]
}
