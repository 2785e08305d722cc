/**
 * The caller's side of `retryAll`, `cancelAll` and `removeAll`: checks the filter, and asks for one step after the
 * other. A step is one call of `bulk.ts`, which changes some of the jobs. Clients of a server use this too, so it
 * imports nothing of the engine.
 */
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import * as Record from "effect/Record"
import * as Schema from "effect/Schema"
import { invalidInput } from "../../../backend/errors.ts"
import { epochMillisOf } from "../../../backend/input/dates.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { requireKnownOptions } from "../../../backend/input/knownOptions.ts"
import type { BulkActions, BulkOptions, Filter, ListFilter } from "../types/BulkTypes.ts"
import { State } from "../types/JobSchemas.ts"
import { undefinedSelection } from "../../../backend/selections.ts"

const Period = Schema.Struct({ from: Schema.optional(Schema.Finite), before: Schema.optional(Schema.Finite) })

/**
 * The serializable form of a selection: a `Filter` without its `where`, or the id of a flow's root job. Times are in
 * milliseconds since 1970.
 */
export const Criteria = Schema.Struct({
  state: Schema.optional(Schema.Array(State)),
  name: Schema.optional(Schema.String),
  group: Schema.optional(Schema.String),
  error: Schema.optional(Schema.Union([Schema.String, Schema.Boolean])),
  added: Schema.optional(Period),
  ready: Schema.optional(Period),
  finished: Schema.optional(Period),
  flow: Schema.optional(Schema.String)
})
export type Criteria = typeof Criteria.Type

export const BulkAction = Schema.Literals(["retry", "cancel", "remove"])
export type BulkAction = typeof BulkAction.Type

export const BulkStep = Schema.Struct({
  changed: Schema.Int,
  examined: Schema.Int,
  cursor: Schema.String,
  isLast: Schema.Boolean
})
export type BulkStep = typeof BulkStep.Type

/** A filter that was checked. */
export interface Search<in A> {
  readonly criteria: Criteria
  readonly where: Filter<A>["where"] | undefined
  /** Set if one call in this process runs all steps of a bulk action. */
  readonly isWholeCall?: boolean
}

/**
 * Converts the dates of a period to milliseconds. Anything that is not a date is left as it is, and the Schema refuses
 * it.
 */
const inMillis = (period: unknown): unknown => {
  if (typeof period !== "object" || period === null) return period
  const millisOf = (date: any) => (date === undefined ? date : (epochMillisOf(date) ?? String(date)))
  const given = Object.entries(period).map(([name, date]) => [name, millisOf(date)])
  // A date in place of a period has no fields, and must not be mistaken for a period without bounds.
  return given.length === 0 ? String(period) : Object.fromEntries(given)
}

/** Checks a filter. A misspelt condition would select more jobs than the caller means, so it is refused, too. */
export const searchOf = <A>(
  method: string,
  given: string | ListFilter<A> | Criteria
): Effect.Effect<Search<A>, StoreError> =>
  Effect.suspend(() => {
    if (Predicate.hasProperty(given, "group") && given.group === undefined)
      return Effect.fail(undefinedSelection(method, "`group` of its filter"))
    // The cast is harmless, because the Schema checks all fields.
    const { added, finished, ready, state, where, ...rest } = (
      typeof given === "string" ? { state: given } : { ...given }
    ) as Filter<A>
    const periods = { added: inMillis(added), ready: inMillis(ready), finished: inMillis(finished) }
    const all: Record<string, unknown> = { ...rest, ...periods, state: typeof state === "string" ? [state] : state }
    const plain = Record.filter(all, Predicate.isNotUndefined)
    return Effect.mapBoth(Schema.decodeUnknownEffect(Criteria)(plain, { onExcessProperty: "error" }), {
      onFailure: ({ message }) => invalidInput(`The filter of jobs is not valid. Nothing was done. ${message}`),
      onSuccess: (criteria) => ({ criteria, where })
    })
  })

const undefinedField = (given: unknown): string | undefined =>
  Predicate.isObject(given) ? Object.keys(given).find((name) => given[name] === undefined) : undefined

/**
 * Refuses a filter in which a condition, or a bound of a period, is `undefined`. `list` ignores most of these, but
 * here that would change more jobs than the caller means.
 */
export const requireDefined = (
  action: BulkAction,
  filter: string | Filter<never> | Criteria
): Effect.Effect<void, StoreError> => {
  const periods = typeof filter === "string" ? [] : [filter?.added, filter?.ready, filter?.finished]
  const field = [filter, ...periods].map(undefinedField).find(Predicate.isNotUndefined)
  return field === undefined
    ? Effect.void
    : Effect.fail(undefinedSelection(`${action}All`, `\`${field}\` of its filter`))
}

/** Makes the methods from the function that runs one step. The first step has no cursor. */
export const bulkActions = <A, R>(
  step: (action: BulkAction, search: Search<A>, cursor: string | undefined) => Effect.Effect<BulkStep, StoreError, R>
): BulkActions<Filter<A>, R> => {
  const method =
    (action: BulkAction) =>
    <E = never, R2 = never>(filter: string | Filter<A> | Criteria, options: BulkOptions<E, R2> = {}) =>
      Effect.gen(function* () {
        yield* requireKnownOptions("A bulk action", options, { from: true, onProgress: true })
        const { from, onProgress } = options
        const search = { ...(yield* searchOf(`${action}All`, filter)), isWholeCall: from === undefined }
        yield* requireDefined(action, filter)
        for (let cursor = from; ;) {
          const { isLast, ...progress } = yield* step(action, search, cursor)
          if (onProgress !== undefined) yield* onProgress(progress)
          if (isLast) return progress.changed
          cursor = progress.cursor
        }
      })
  return { retryAll: method("retry"), cancelAll: method("cancel"), removeAll: method("remove") }
}
