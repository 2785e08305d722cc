/**
 * Sums up what processes have reported, for the dashboard and `weft problems`: the stats of each name, and the *hot
 * keys*, on which attempts conflict. Pure, except for `readHotKeys`.
 *
 * The input is a `History`: the reports of a span of time, in *steps* of equal length. A conflict is attributed to the
 * keys whose change has caused it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import * as Catalog from "@weft/domain/Catalog"
import type { Key, Part } from "@weft/domain/core/keys/Key"
import { encode, encodePart } from "@weft/domain/core/keys/KeyCodec"
import { decode, format } from "@weft/domain/core/keys/KeyDecode"
import { type Stats, sumByName } from "@weft/domain/core/reports/Stats"
import * as Histogram from "@weft/domain/core/reports/Histogram"
import { InspectCollections, type InspectHistory } from "@weft/domain/internal"
import { maxRows } from "../protocol/operators/AdminResponses.ts"
import type * as Responses from "../protocol/operators/ReportResponses.ts"
import { remediesOf, keyInWords } from "@weft/domain/core/keyNames"
import { keyShapeOf, withDates } from "./columns.ts"
import { type Read, withoutPatterns } from "./Viewer.ts"

type History = InspectHistory.History

const sum = <A>(all: ReadonlyArray<A>, numberOf: (each: A) => number): number =>
  all.reduce((total, each) => total + numberOf(each), 0)

/** Stats, together with the index of their step in the history. */
type InStep = readonly [step: number, stats: Stats]

const inSteps = ({ steps }: History, isWanted: (stats: Stats) => boolean): ReadonlyArray<InStep> =>
  steps.flatMap((all, step) => all.filter(isWanted).map((stats) => [step, stats] as const))

const sumByStep = ({ steps }: History, found: ReadonlyArray<InStep>, numberOf: (stats: Stats) => number) => {
  const sums = steps.map(() => 0)
  for (const [step, stats] of found) sums[step]! += numberOf(stats)
  return sums
}

const timesOf = (all: ReadonlyArray<Stats>): Histogram.Histogram =>
  all.map(({ times }) => times).reduce(Histogram.add, [])

const isTransaction = (kind: Stats["kind"]): boolean => kind === "transaction" || kind === "unnamed"

/**
 * Returns how many calls have failed. For a transaction, only the errors that its application does not expect count.
 * For a handler or a snapshot, all errors count.
 */
const failuresOf = ({ course, errors, kind }: Stats): number => (isTransaction(kind) ? (course?.faults ?? 0) : errors)

const latestError = (all: ReadonlyArray<Stats>): string | undefined =>
  all.findLast(({ course, kind }) => isTransaction(kind) && course?.fault !== undefined)?.course?.fault?.cause ??
  all.findLast(({ detail }) => detail !== "")?.detail

/** Calls that should have had this many errors hardly ever have none by chance. */
const missingErrors = 12

/**
 * Returns the step in which the latest series of errors has begun. Only enough calls without an error end a series. A
 * step may have none by chance, and jobs that keep failing wait ever longer, so they leave steps without calls.
 */
const firstOfLastErrors = (calls: ReadonlyArray<number>, errors: ReadonlyArray<number>): number | undefined => {
  let first: number | undefined
  let [seriesCalls, seriesErrors, healthyCalls] = [0, 0, 0]
  for (let step = errors.findLastIndex((count) => count > 0); step >= 0; step--) {
    if (errors[step] === 0) healthyCalls += calls[step]!
    else if (healthyCalls * seriesErrors > missingErrors * seriesCalls) break
    else {
      seriesCalls += healthyCalls + calls[step]!
      seriesErrors += errors[step]!
      ;[first, healthyCalls] = [step, 0]
    }
  }
  return first
}

const rowOf = (history: History, name: string, found: ReadonlyArray<InStep>): Responses.NameStats => {
  const all = found.map(([, stats]) => stats)
  const callsByStep = sumByStep(history, found, ({ calls }) => calls)
  const errorsByStep = sumByStep(history, found, failuresOf)
  const [calls, times] = [sum(all, (each) => each.calls), timesOf(all)]
  const since = firstOfLastErrors(callsByStep, errorsByStep)
  return {
    name,
    calls,
    callsByStep,
    errors: sum(all, failuresOf),
    expectedErrors: sum(all, (stats) => stats.errors - failuresOf(stats)),
    error: latestError(all),
    errorsSinceMillis: since === undefined ? undefined : history.startMillis + since * history.stepMillis,
    attempts: calls + sum(all, ({ conflicts }) => conflicts),
    p50: Histogram.percentile(times, 0.5),
    p99: Histogram.percentile(times, 0.99),
    roundTrips: sum(all, ({ roundTrips }) => roundTrips) / Math.max(1, calls)
  }
}

export const statsOf = (
  history: History,
  kind: Stats["kind"],
  isWanted: (name: string) => boolean
): Responses.Stats => {
  const isShown = (stats: Stats) => stats.kind === kind && isWanted(stats.name)
  const found = inSteps(history, isShown)
  const times = history.steps.map((all) => timesOf(all.filter(isShown)))
  return {
    startMillis: history.startMillis,
    stepMillis: history.stepMillis,
    calls: sumByStep(history, found, ({ calls }) => calls),
    errors: sumByStep(history, found, failuresOf),
    conflicts: sumByStep(history, found, ({ conflicts }) => conflicts),
    p50: times.map((each) => Histogram.percentile(each, 0.5) ?? null),
    p99: times.map((each) => Histogram.percentile(each, 0.99) ?? null),
    rows: Array.from(
      Map.groupBy(found, ([, { name }]) => name),
      ([name, own]) => rowOf(history, name, own)
    )
      .sort((a, b) => b.errors - a.errors || b.calls - a.calls)
      .slice(0, maxRows)
  }
}

/** Returns the stats of one transaction. Hot keys and problems also lead to those without a name. */
export const statsOfTransaction = (history: History, name: string): Responses.Stats => {
  const kinds = new Set(inSteps(history, (stats) => stats.name === name).map(([, { kind }]) => kind))
  const isUnnamed = kinds.has("unnamed") && !kinds.has("transaction")
  return { ...statsOf(history, isUnnamed ? "unnamed" : "transaction", (each) => each === name), isUnnamed }
}

/**
 * Returns the stats of the runs in a job queue, or only of the jobs named `job`. In the result, `jobs` has a row for
 * each job name.
 */
export const statsOfQueue = (history: History, queue: string, job: string | undefined): Responses.Stats => {
  const steps = history.steps.map((all) =>
    all.filter((stats) => stats.name === queue && stats.job === (job ?? stats.job))
  )
  const byJob = steps.map((all) => all.map((stats) => ({ ...stats, name: stats.job })))
  return {
    ...statsOf({ ...history, steps }, "queue", () => true),
    jobs: statsOf({ ...history, steps: byJob }, "queue", (name) => name !== "").rows
  }
}

/**
 * Returns the share of a transaction's attempts that have had a conflict on one key. `lost` is the number of these
 * attempts.
 *
 * A transaction without a name is reported only if it has had a conflict, so every reported call has had one in its
 * first attempt. Counting those attempts would overstate the share. So for such transactions only the later attempts
 * count.
 */
const shareOf = ({ calls, conflicts, kind }: Stats, lost: number): number =>
  Math.min(1, kind === "unnamed" ? Math.max(0, lost - calls) / Math.max(1, conflicts) : lost / (calls + conflicts))

const maxHotKeys = 24

type HotKey = Responses.HotKey & { readonly stored: Key }

/**
 * Returns the keys with the most conflicts. Each key is described for people by `keyInWords`. Keys with the same
 * description count as one, such as all cells of an index. `kinds` has the kind of each collection.
 */
export const hotKeysOf = (history: History, kinds: ReadonlyMap<string, string>): ReadonlyArray<HotKey> => {
  const found = inSteps(history, ({ kind }) => isTransaction(kind))
  const totals = Map.groupBy(sumByName(found.map(([, stats]) => stats)), ({ name }) => name)
  const words = new Map<Key, string>()
  const wordsOf = (key: Key) => words.get(key) ?? words.set(key, keyInWords(format(key), kinds)).get(key)!
  // One attempt may conflict on several cells with the same description. So the sum is capped at the number of
  // conflicts.
  const keyConflicts = found.flatMap(([step, { conflicts, lost, name }]) =>
    Array.from(
      Map.groupBy(lost, ([key]) => wordsOf(key)),
      ([key, same]) => ({
        step,
        name,
        key,
        stored: same[0]![0],
        lost: Math.min(
          conflicts,
          sum(same, ([, n]) => n)
        )
      })
    )
  )
  const conflictsIn = (some: typeof keyConflicts) => sum(some, ({ lost }) => lost)
  return [...Map.groupBy(keyConflicts, ({ key }) => key)]
    .map(([key, same]) => ({ key, same, lost: conflictsIn(same) }))
    .sort((a, b) => b.lost - a.lost)
    .slice(0, maxHotKeys)
    .map(({ key, lost, same }) => {
      const steps = Map.groupBy(same, ({ step }) => step)
      const losers = Array.from(
        Map.groupBy(same, ({ name }) => name),
        ([name, own]) => {
          const [total, itsLost] = [totals.get(name)![0]!, conflictsIn(own)]
          return { name, lost: itsLost, share: shareOf(total, itsLost), isUnnamed: total.kind === "unnamed" }
        }
      )
      return {
        key,
        stored: same[0]!.stored,
        collection: [...kinds.keys()].find((name) => same[0]!.stored.startsWith(encodePart(name))),
        remedies: remediesOf(format(same[0]!.stored), kinds),
        lost,
        lostByStep: history.steps.map((_, step) => conflictsIn(steps.get(step) ?? [])),
        losers: losers.sort((a, b) => b.lost - a.lost).slice(0, maxRows)
      }
    })
}

/** Returns the key of an entry with its times as strings. Other keys, such as those of ranges, stay as they are. */
const keyWithDates = (entry: Catalog.Entry, stored: Key): Key =>
  Result.getOrElse(
    Result.try(() => {
      const parts = decode(stored)
      // The casts are right for numbers and tuples, and `withDates` changes nothing else.
      const shown = () => withDates(keyShapeOf(entry), parts[2] as Schema.Json) as Part
      return parts[1] === true ? encode(parts.with(2, shown())) : stored
    }),
    () => stored
  )

/** Like `hotKeysOf`, and shows the times in keys as tables do. Also reads the Schemas of their collections. */
export const readHotKeys: (history: History) => Read<ReadonlyArray<Responses.HotKey>> = Effect.fnUntraced(function* (
  history: History
) {
  const kinds = yield* InspectCollections.kindsAndIndexes
  const hot = hotKeysOf(history, kinds)
  const names = new Set(hot.flatMap(({ collection }) => collection ?? []))
  const entries = (yield* withoutPatterns(Effect.forEach(names, (name) => Catalog.get(name)))).flatMap(Option.toArray)
  return hot.map(({ stored, ...each }) => {
    const entry = entries.find(({ name }) => name === each.collection)
    if (entry === undefined || entry.kind === "unreadable") return each
    return { ...each, key: keyInWords(format(keyWithDates(entry, stored)), kinds) }
  })
})
