/**
 * Finds the entries and jobs that a search can't rule out without the application's code. The search compares a value as
 * it is stored, but the application may read it through a migration, or add a default.
 */
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import { fieldOf, keptFields, type Shape } from "@weft/domain/core/values/Shape"
import { missingFields } from "@weft/domain/core/values/ShapeDifference"
import { migrationTest, shapesInUse } from "@weft/domain/core/values/ShapeHistory"
import { InspectMaps } from "@weft/domain/internal"
import * as Entries from "@weft/domain/internal/Entries"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { shapeOf } from "./columns.ts"
import type { Found, OrderedMap } from "./mapOrders.ts"
import { fieldsIn, valueTest } from "./valueTest.ts"
import type { EntryOf, Read } from "./Viewer.ts"

/** Why entries of one Schema may match. With `lacking`, only those that lack this top-level field. */
interface Doubt {
  readonly reason: string
  readonly lacking?: string | undefined
}

const contains = (tree: unknown, node: object): boolean =>
  tree === node || (Predicate.isObjectOrArray(tree) && Object.values(tree).some((each) => contains(each, node)))

const fieldsOf = (shape: Shape) => (shape.t === "struct" ? Object.entries(shape.fields) : [])

/** `field` is the top-level field that the search compares, or `undefined` for all. */
const doubtsAbout = (
  stored: Shape,
  { defaults, history }: Omit<Entries.Described, "size">,
  field: string | undefined
) => {
  const isMigrated = migrationTest(history)
  return shapesInUse(history).flatMap((reader): ReadonlyArray<Doubt> => {
    const named = field === undefined ? undefined : fieldOf(reader, field)
    if (isMigrated(stored, reader))
      return field !== undefined && keptFields(stored, reader).includes(field)
        ? []
        : [{ reason: "has an older Schema, and only your application has its migration" }]
    if (isMigrated(reader, stored))
      return named === undefined || fieldOf(stored, field!) !== undefined
        ? []
        : [{ reason: "has a newer Schema, whose migration has replaced this field" }]
    const missing = missingFields(stored, reader)
    return Entries.fieldsWithStoredDefault(reader, defaults)
      .filter((each) => missing.has(each) && (named === undefined || contains(named, each)))
      .map((each) => ({
        reason: "lacks a field with a default, which only your application knows",
        lacking: fieldsOf(reader).find(([, own]) => own === each)?.[0]
      }))
  })
}

/** Says why a value that doesn't match as it is stored under the Schema of this number may match anyway. */
type DoubtAbout = (schema: number | undefined, value: unknown) => StoreError | undefined

/** Returns `undefined` if no Schema of the collection is in doubt for this search. */
const doubtsOf = Effect.fnUntraced(function* (name: string, text: string) {
  const described = yield* Entries.describeSchemas(name)
  const field = fieldsIn(text)?.[0]
  const doubts = new Map<number | undefined, ReadonlyArray<Doubt>>(
    described.schemas.map(({ isRetired, number, value }) => [
      number,
      isRetired || value === undefined ? [] : doubtsAbout(value, described, field)
    ])
  )
  const cure = `Run \`Migrations.migrate\` for ${JSON.stringify(name)}, or search in another field, as in name=Ada`
  const doubtAbout: DoubtAbout = (schema, value) => {
    const doubt = doubts
      .get(schema)
      ?.find(({ lacking }) => lacking === undefined || Object(value)[lacking] === undefined)
    return doubt && invalidInput(`It ${doubt.reason}. ${cure}`)
  }
  return [...doubts.values()].some(({ length }) => length > 0) ? doubtAbout : undefined
})

/**
 * Returns a function that takes entries which don't match as they are stored, and returns those that may match anyway.
 * It reads them again, but only if some Schema is in doubt.
 */
export const doubtfulEntriesOf = Effect.fnUntraced(function* ({ entry, hasMigrations }: OrderedMap, text: string) {
  const doubtAbout = hasMigrations ? undefined : yield* doubtsOf(entry.name, text)
  return (misses: ReadonlyArray<Found>): Read<ReadonlyArray<Found>> => {
    if (doubtAbout === undefined) return Effect.succeed([])
    const keys = misses.map(({ key }) => key)
    return Effect.map(InspectMaps.schemaNumbersOf(entry.handle, keys), (numbers) =>
      misses.flatMap(({ key, value }, i) => {
        const doubt = doubtAbout(numbers[i], Result.getOrUndefined(value))
        return doubt === undefined ? [] : [{ key, value: Result.fail(doubt) }]
      })
    )
  }
})

/** Returns the `where` of a search for jobs. A job that may match then counts as unreadable (`findJobs.ts`). */
export const jobValueTest = (
  queue: EntryOf<"DJobs">,
  text: string,
  timeZone?: string
): Read<(value: unknown) => boolean> =>
  Effect.map(doubtsOf(queue.name, text), (doubtAbout) =>
    Object.assign(valueTest(queue.toJson, text, { shape: shapeOf(queue), timeZone }), { doubtAbout })
  )
