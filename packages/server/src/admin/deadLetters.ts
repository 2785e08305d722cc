/**
 * Lists, searches and changes the dead letters of a queue, a tuple space or a topic for the dashboard. One test selects
 * the letters for the list, the count and the bulk actions, so that an action applies to what was shown.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { hasMask } from "@weft/domain/core/values/Secrets"
import { InspectTopics, StepLimit } from "@weft/domain/internal"
import { Stamp } from "@weft/domain/Key"
import * as Tx from "@weft/domain/Tx"
import { maxCounted, pageRows, type Row, type RowAction } from "../protocol/operators/AdminResponses.ts"
import { fromId, shapeOf } from "./columns.ts"
import type { Section, ZonedSearch } from "./Section.ts"
import { valueTest } from "./valueTest.ts"
import type { EntryOf, Read } from "./Viewer.ts"
import type { Listed, Work } from "./work.ts"

/** Only the letters of a topic have a subscription. */
interface Place {
  readonly subscription?: string | undefined
  readonly stamp: Stamp
}

type Letter = Listed & Place

/** What differs between the kinds of collections. */
interface Letters extends Pick<Work, "shape" | "toJson"> {
  readonly page: (
    limit: number,
    after: Place | undefined,
    subscription: string | undefined
  ) => Read<ReadonlyArray<Letter>>
  /** Decodes the id of a row, or a cursor. */
  readonly placeOf: (id: string) => Read<Place>
  readonly handleOf: (subscription: string | undefined) => Pick<Work["handle"], `${RowAction}DeadLetters`>
}

export const lettersOfWork = ({ handle, shape, toJson }: Work): Letters => ({
  shape,
  toJson,
  page: (limit, after) => handle.deadLetters({ limit, after: after?.stamp }),
  placeOf: (id) =>
    Effect.map(fromId(Schema.Tuple([Schema.Int, Schema.Int]), id), (parts) => ({ stamp: new Stamp(...parts) })),
  handleOf: () => handle
})

export const lettersOfTopic = ({ handle, toJson }: EntryOf<"DTopic">): Letters => ({
  shape: shapeOf({ handle }),
  toJson,
  page: (limit, after, only) =>
    InspectTopics.deadLetters(handle, limit, after && { ...after, subscription: after.subscription! }, only),
  placeOf: (id) =>
    Effect.map(fromId(Schema.Tuple([Schema.String, Schema.Int, Schema.Int]), id), ([subscription, ...parts]) => ({
      subscription,
      stamp: new Stamp(...parts)
    })),
  handleOf: (subscription = "") => InspectTopics.deadLettersOf(handle, subscription)
})

const idOf = ({ stamp: { index, version }, subscription }: Place): string =>
  JSON.stringify(subscription === undefined ? [version, index] : [subscription, version, index])

const stampBefore = ({ index, version }: Stamp): Stamp =>
  index > 0 ? new Stamp(version, index - 1) : new Stamp(version - 1, 0xffff)

/** Returns whether a letter matches, or `undefined` if that depends on a value that can't be read. */
const testOf = ({ shape, toJson }: Letters, { error, timeZone, value }: ZonedSearch) => {
  const hasValue = value === undefined ? undefined : valueTest(toJson, value, { shape, timeZone })
  return (letter: Letter): boolean | undefined => {
    if (error !== undefined && letter.failure?.includes(error) !== true) return false
    return hasValue === undefined || Option.getOrUndefined(Option.map(letter.value, hasValue))
  }
}

/** How many letters one step of a search or of a bulk action reads at most. */
const stepLetters = 256

/** Passes the letters to `visit` in steps, while that returns `true`. A step that is too large is repeated with fewer. */
const walk = Effect.fnUntraced(function* (
  { page }: Letters,
  { subscription }: ZonedSearch,
  start: Place | undefined,
  visit: (some: ReadonlyArray<Letter>) => Read<boolean>
) {
  const steps = new StepLimit(stepLetters)
  let after = start
  do {
    after = yield* steps.run(
      Effect.fnUntraced(function* (limit) {
        const some = yield* page(limit, after, subscription)
        return (yield* visit(some)) && some.length === limit ? some.at(-1) : undefined
      })
    )
  } while (after !== undefined)
})

/** Changes letters in one commit, and returns how many. */
const change = ({ handleOf }: Letters, action: RowAction, places: ReadonlyArray<Place>): Read<number> =>
  Effect.forEach(
    Map.groupBy(places, ({ subscription }) => subscription),
    ([subscription, some]) => handleOf(subscription)[`${action}DeadLetters`](some.map(({ stamp }) => stamp))
  ).pipe(
    Effect.map((counts) => counts.reduce((sum, count) => sum + count, 0)),
    Tx.transact
  )

/** Adds up what `use` returns for the matches of each step. A letter that only may match is left out. */
const sumOverMatches = Effect.fnUntraced(function* (
  letters: Letters,
  search: ZonedSearch,
  use: (matches: ReadonlyArray<Letter>) => Read<number>,
  report?: (sum: number) => void
) {
  const test = testOf(letters, search)
  let sum = 0
  yield* walk(letters, search, undefined, (some) =>
    Effect.map(use(some.filter((each) => test(each) === true)), (count) => {
      sum += count
      report?.(sum)
      return true
    })
  )
  return sum
})

/** Returns a page of the letters that may match. The first page of a search also counts them. */
const matchingPage = Effect.fnUntraced(function* (letters: Letters, search: ZonedSearch, cursor: string | undefined) {
  const test = testOf(letters, search)
  const isCounting = Object.keys(search).some((name) => name !== "timeZone") && cursor === undefined
  const page: Array<Letter> = []
  const hasSecrets = ({ value }: Letter) => Option.exists(value, (each) => hasMask(letters.toJson(each)))
  let [count, needsSecrets] = [0, false]
  yield* walk(letters, search, cursor === undefined ? undefined : yield* letters.placeOf(cursor), (some) =>
    Effect.sync(() => {
      const matches = some.filter((each) => test(each) !== false)
      needsSecrets ||= search.value !== undefined && some.some(hasSecrets)
      page.push(...matches.slice(0, pageRows - page.length))
      return (count += matches.length) <= (isCounting ? maxCounted : pageRows)
    })
  )
  return {
    page,
    needsSecrets,
    next: count > pageRows ? idOf(page.at(-1)!) : undefined,
    found: isCounting ? { count: Math.min(count, maxCounted), hasMore: count > maxCounted } : undefined
  }
})

/** `rowOfItem` makes the columns that a letter shares with the items of other sections. */
export const deadSection = (letters: Letters, rowOfItem: (item: Listed) => Row): Section => {
  const rowOf = (letter: Letter): Row => {
    const [{ stamp, subscription }, row] = [letter, rowOfItem(letter)]
    const ofTopic = subscription !== undefined && { subscription, message: InspectTopics.idOf(stamp) }
    return { ...row, id: idOf(letter), cells: { ...ofTopic, ...row.cells } }
  }
  const changeOne = (action: RowAction) => (id: string) =>
    Effect.flatMap(letters.placeOf(id), (place) => Effect.map(change(letters, action, [place]), (count) => count > 0))
  return {
    name: "dead",
    rows: ({ cursor, letterSearch, timeZone }) =>
      Effect.map(matchingPage(letters, { ...letterSearch, timeZone }, cursor), ({ page, ...rest }) => ({
        rows: page.map(rowOf),
        ...rest
      })),
    row: Effect.fnUntraced(function* (id) {
      const place = yield* letters.placeOf(id)
      const first = yield* letters.page(1, { ...place, stamp: stampBefore(place.stamp) }, place.subscription)
      return first.map(rowOf).find((row) => row.id === id)
    }),
    retry: changeOne("retry"),
    remove: changeOne("remove"),
    letters: {
      count: (search) => sumOverMatches(letters, search, ({ length }) => Effect.succeed(length)),
      change: (action, search, report) =>
        sumOverMatches(letters, search, (matches) => change(letters, action, matches), report)
    }
  }
}
