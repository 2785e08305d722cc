/**
 * Searches a whole map for a text, in steps, for the dashboard and `weft find`. The first steps look the text up among
 * the keys and in each index, which is fast however large the map is. The later steps compare every entry with the
 * text, by the same test as the search of jobs.
 *
 * The server keeps nothing between two steps, and each page is a read of its own. So a search blocks no writer, and its
 * caller may stop it at any time. In exchange, a search does not see a consistent snapshot of the map, and may find an
 * entry twice.
 */
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { toJsonIn } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { By, pageRows, type SearchStep } from "../protocol/operators/AdminResponses.ts"
import { fromId, isInvalidKey, keyShapeOf, shapeOf } from "./columns.ts"
import type { Search } from "./keySearch.ts"
import {
  cursorAfter,
  type Found,
  type FoundPage,
  type OrderedMap,
  orderOf,
  pageIn,
  rowsOf,
  withOrders
} from "./mapOrders.ts"
import { doubtfulEntriesOf } from "./olderEntries.ts"
import { valueTest } from "./valueTest.ts"
import type { EntryOf, Read } from "./Viewer.ts"

/**
 * A step reads page after page until it has reached one of these limits: the entries that it has compared, the
 * characters of their JSON, or the matches that it has found.
 */
const maxPerStep = { entries: 1_000, characters: 4_000_000, matches: pageRows }

/**
 * The page size that is used as long as nothing has matched and the entries are small. Pages of `pageRows` cost nearly
 * twice as much for each entry. Even longer pages would need much memory if large values follow.
 */
const longPageRows = 320

/** The maximum number of unreadable entries that the result of one step lists. */
const maxListedUnreadable = 10

/**
 * Where the next step of a search begins. `at` is the order in which it looks the text up (the keys, or one index), or
 * "values" once the search compares every entry with the text.
 */
const Position = Schema.Struct({
  at: Schema.Union([By, Schema.Literal("values")]),
  cursor: Schema.optional(Schema.String)
})
type Position = typeof Position.Type

export interface Step extends FoundPage {
  readonly compared: number
  /** The entries whose values can't be decoded, or need the application's code, so the step can't tell whether they match. */
  readonly unreadable: ReadonlyArray<Found>
}

const textOf = (position: Position): string => JSON.stringify(position)

/**
 * Whether an error says that an index lacks changes, or has an unreadable entry. That must not end the search, because
 * the later steps compare all entries anyway.
 */
const isIndexError = ({ reason }: StoreError) => reason._tag === "SchemaMismatch" || reason._tag === "Undecodable"

const emptyPage: FoundPage = { found: [], next: undefined }

const lookUp = Effect.fnUntraced(function* (map: OrderedMap, search: Search, by: By, cursor: string | undefined) {
  const order = yield* orderOf(map, by)
  const page: Read<FoundPage> = Effect.catchIf(
    pageIn(order, search, { cursor }),
    (error) => cursor === undefined && isInvalidKey(error),
    () => Effect.succeed(emptyPage)
  )
  const { found, next, warning } = yield* Effect.catchIf(
    page,
    (error) => by !== "key" && isIndexError(error),
    (): Effect.Effect<FoundPage> => {
      const warning = `The search skipped the index ${JSON.stringify(by === "key" ? by : by.index)}, which can't be read now. It still compares all keys and values.`
      return Effect.succeed({ ...emptyPage, warning })
    }
  )
  const following = map.orders[map.orders.indexOf(order) + 1]?.by ?? "values"
  return {
    // Leave out the column with the index key, unless there is a warning, which tells the person to look at it.
    found: warning === undefined ? found.map(({ key, value }) => ({ key, value })) : found,
    next: textOf(next === undefined ? { at: following } : { at: by, cursor: next }),
    warning,
    compared: 0,
    unreadable: []
  } satisfies Step
})

/** Estimates the serialized length of some JSON. Serializing it would cost more than the comparison. */
const charactersOf = (json: Schema.Json): number => {
  if (typeof json !== "object" || json === null) return typeof json === "string" ? json.length + 2 : 8
  let sum = 2
  if (Array.isArray(json)) for (const item of json) sum += charactersOf(item)
  else for (const name in json) sum += name.length + charactersOf((json as Schema.JsonObject)[name]!)
  return sum
}

const scanEntries = Effect.fnUntraced(function* (map: OrderedMap, search: Search, from: string | undefined) {
  const { entry, orders } = map
  const findDoubtful = yield* doubtfulEntriesOf(map, search.text.trim())
  let [compared, characters, cursor] = [0, 0, from]
  const { text, timeZone } = search
  const isInKey = valueTest(toJsonIn(map.context, entry.key), text, { shape: keyShapeOf(entry), timeZone })
  const matches = valueTest<Schema.Json>(identity, text, { shape: shapeOf(entry), timeZone })
  const isInValue = (value: unknown) => {
    // Hidden secrets are masked in this JSON, so no match depends on a secret.
    const json = entry.toJson(value)
    characters += charactersOf(json)
    return matches(json)
  }
  const [found, unreadable]: [Array<Found>, Array<Found>] = [[], []]
  const isFull = () =>
    compared >= maxPerStep.entries || characters >= maxPerStep.characters || found.length >= maxPerStep.matches
  do {
    const areSmall = characters > 0 && characters / compared < maxPerStep.characters / maxPerStep.entries
    const rows = Math.min(areSmall && found.length === 0 ? longPageRows : pageRows, maxPerStep.entries - compared)
    const page = yield* pageIn(orders[0], { text: "" }, { cursor, rows })
    const misses: Array<Found> = []
    cursor = page.next
    for (const [i, each] of page.found.entries()) {
      if (found.length === maxPerStep.matches) {
        cursor = cursorAfter(entry.key, page.found[i - 1]!, map.context)
        break
      }
      compared++
      if (isInKey(each.key)) found.push(each)
      else if (Result.isFailure(each.value)) unreadable.push(each)
      else if (isInValue(each.value.success)) found.push(each)
      else misses.push(each)
    }
    unreadable.push(...(yield* findDoubtful(misses)))
    // A store in memory returns immediately, and other callers of the server must get to run.
    yield* Effect.yieldNow
  } while (cursor !== undefined && !isFull())
  return { found, compared, unreadable, next: cursor && textOf({ at: "values", cursor }) } satisfies Step
})

/** Runs one step of a search. `cursor` is the `next` that the previous step has returned, or `undefined` at first. */
export const searchStep = (map: OrderedMap, search: Search, cursor: string | undefined): Read<Step> =>
  Effect.gen(function* () {
    const position: Position = cursor === undefined ? { at: "key" } : yield* fromId(Position, cursor)
    return position.at === "values"
      ? yield* scanEntries(map, search, position.cursor)
      : yield* lookUp(map, search, position.at, position.cursor)
  })

/** Runs `searchStep`, and converts its result to the rows that the dashboard shows. */
export const searchStepOf = (stored: EntryOf<"DMap">, search: Search, cursor: string | undefined): Read<SearchStep> =>
  Effect.gen(function* () {
    const map = yield* withOrders(stored)
    const { found, unreadable, ...step } = yield* searchStep(map, search, cursor)
    return {
      ...step,
      rows: rowsOf(map, found),
      unreadable: { count: unreadable.length, rows: rowsOf(map, unreadable.slice(0, maxListedUnreadable)) },
      indexes: map.indexes,
      skipsSecrets: map.hidesSecrets
    }
  })
