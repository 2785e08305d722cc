/** The command `weft find`. It searches a map as the dashboard does, and prints the entries as `weft range` does. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { type Found, type OrderedMap, orderOf, pageIn, withOrders } from "../../admin/mapOrders.ts"
import { searchStep, type Step } from "../../admin/mapSearch.ts"
import type { Read } from "../../admin/Viewer.ts"
import { name, open, toJson } from "../collections.ts"
import { inStore, NothingThere, refuse, target } from "../common.ts"
import { limit, noteLimit, optional, reveal } from "../flags.ts"
import { rowPrinter } from "../output.ts"
import { progress } from "../progress.ts"

type Steps = (cursor: string | undefined) => Read<Step>

/** Returns the steps of a search that looks only in one index. */
const stepsInIndex = Effect.fnUntraced(function* (map: OrderedMap, text: string, index: string) {
  const order = yield* orderOf(map, { index })
  if (order.needsSecrets)
    return yield* refuse(
      `The keys of the index ${JSON.stringify(index)} may come from Redacted fields. Nothing was read. Add --reveal, or leave out --index.`
    )
  const steps: Steps = (cursor) =>
    Effect.map(pageIn(order, { text }, { cursor }), (page) => ({
      ...page,
      warning: page.warning ?? page.refusal,
      compared: 0,
      unreadable: []
    }))
  return steps
})

/**
 * Runs the steps of a search until it has printed `maxMatches` entries, or the search has ended. Of the entries that
 * can't be read, it keeps only their number and the first one.
 */
const printMatches = Effect.fnUntraced(function* (
  { entry }: OrderedMap,
  steps: Steps,
  maxMatches: number,
  isJson: boolean
) {
  const { flush, print } = rowPrinter(isJson)
  const count = yield* progress("entries", yield* entry.handle.size)
  const matches = new Set<string>()
  const warnings = new Set<string>()
  const unreadable: { count: number; first?: Found | undefined } = { count: 0 }
  let cursor: string | undefined
  do {
    const step = yield* steps(cursor)
    for (const { cells, key, value } of step.found) {
      const keyJson = toJson(entry.key, key)
      const id = JSON.stringify(keyJson)
      if (matches.has(id) || matches.size === maxMatches) continue
      matches.add(id)
      yield* print({
        key: keyJson,
        // `cells` has the entry's index key. It is printed only if there is a warning, which refers to it.
        ...(step.warning !== undefined && cells),
        ...(Result.isSuccess(value)
          ? { value: entry.toJson(value.success) }
          : { unreadable: value.failure.reason.message })
      })
    }
    if (step.warning !== undefined) warnings.add(step.warning)
    unreadable.count += step.unreadable.length
    unreadable.first ??= step.unreadable[0]
    yield* count(step.compared)
    cursor = step.next
  } while (cursor !== undefined && matches.size < maxMatches)
  return { flush, printed: matches.size, warnings, unreadable }
}, Effect.scoped)

const reasonOf = ({ value }: Found): string => (Result.isFailure(value) ? value.failure.reason.message : "")

export const find = Command.make(
  "find",
  {
    ...target,
    name,
    text: Argument.String("text").pipe(
      Argument.withSchema(Schema.NonEmptyString),
      Argument.withDescription(
        "A substring of a key or value, a prefix of an index key, or an exact field value: address.city=Oslo"
      )
    ),
    index: optional(Flag.String("index"), "Searches only this index, which is fast. Default: also reads every entry"),
    limit,
    reveal
  },
  Effect.fnUntraced(function* ({ index, json, limit, name, text }) {
    if (limit < 1) return yield* refuse("--limit must be at least 1. Nothing was read.")
    const map = yield* Effect.flatMap(open(name, "DMap"), withOrders)
    const { entry } = map
    const steps: Steps = Option.isSome(index)
      ? yield* stepsInIndex(map, text, index.value)
      : (cursor) => searchStep(map, { text }, cursor)
    const { flush, printed, unreadable, warnings } = yield* printMatches(map, steps, limit, json)
    for (const warning of warnings) yield* Console.error(warning)
    yield* Effect.andThen(flush, noteLimit(limit, printed))
    if (unreadable.first !== undefined)
      return yield* refuse(
        `${unreadable.count} of the values can't be read, so their entries may match, too. The first has the key ${JSON.stringify(toJson(entry.key, unreadable.first.key))}. ${reasonOf(unreadable.first)}`
      )
    if (printed > 0) return
    const hint = map.hidesSecrets && Option.isNone(index) ? " Only --reveal searches the Redacted fields." : ""
    return yield* new NothingThere({ message: `${name} has no entry for ${text}. Search is case-sensitive.${hint}` })
  }, inStore)
).pipe(Command.withDescription("Finds the entries of a map by their keys, index keys and values"))
