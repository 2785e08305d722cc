/**
 * The Schemas of what `AdminRpcs` tell about the work that all processes have reported. `admin/reports.ts` computes
 * these responses. Each covers a *span* of time, in *steps* of equal length. `lost` counts the attempts that had a
 * conflict. Times are in milliseconds.
 */
import * as Schema from "effect/Schema"

const { Array: List, Boolean: Flag, Literals, NullOr, Number: Num, optional, String: Text, Struct } = Schema

/**
 * How far to look back: 10 minutes in steps of 10 seconds, an hour in minutes, a day in steps of 10 minutes, or a week
 * in hours.
 */
export const Span = Literals(["minutes", "hour", "day", "week"])
export type Span = typeof Span.Type

/**
 * What was counted. `transaction` has the named transactions, which include the functions and queries of a server. The
 * calls of a `queue` are the runs of its handlers. A `snapshot` counts only if it was long or had a conflict.
 */
export const WorkKind = Literals(["transaction", "queue", "snapshot", "turn"])
export type WorkKind = typeof WorkKind.Type

/** The statistics of one transaction, queue or job name over a whole span. */
export const NameStats = Struct({
  name: Text,
  calls: Num,
  callsByStep: List(Num),
  /** The calls that have failed. For a transaction, only defects and errors of the store count. */
  errors: Num,
  /** The calls of a transaction that have ended with an error of the application, such as `NotFound`. */
  expectedErrors: Num,
  /** The tag or name of the latest error. If a transaction has failed, the cause of its latest failure. */
  error: optional(Text),
  /** When the latest streak of steps with errors began. Steps without calls don't end a streak. */
  errorsSinceMillis: optional(Num),
  /** How often the body has run, apart from the runs that have asked to wait. */
  attempts: Num,
  p50: optional(Num),
  p99: optional(Num),
  /** The average number of round trips per call. */
  roundTrips: Num
})
export type NameStats = typeof NameStats.Type

/** Time series with one value per step, aggregated over the selected names. The last step has not ended. */
export const Stats = Struct({
  startMillis: Num,
  stepMillis: Num,
  calls: List(Num),
  errors: List(Num),
  conflicts: List(Num),
  p50: List(NullOr(Num)),
  p99: List(NullOr(Num)),
  /** At most `maxRows`. Those with most errors come first, and then those with most calls. */
  rows: List(NameStats),
  /** Set only if one queue is selected: the statistics for each job name in that queue. */
  jobs: optional(List(NameStats)),
  /** Whether the one selected transaction has no name. Then only the calls that have lost an attempt or failed count. */
  isUnnamed: optional(Flag)
})
export type Stats = typeof Stats.Type

/** A key on which attempts have conflicted. */
export const HotKey = Struct({
  /** In the user's words, such as `stock: apples`. */
  key: Text,
  collection: optional(Text),
  /** Suggested remedies, the simplest first. Code is between backticks. */
  remedies: List(Text),
  lost: Num,
  lostByStep: List(Num),
  /**
   * The transactions, most conflicts first. `share` is the fraction of their attempts that has conflicted on this key,
   * from 0 to 1. If it `isUnnamed`, its calls that win at once are not reported, so that is the share of its retries.
   */
  losers: List(Struct({ name: Text, lost: Num, share: Num, isUnnamed: Flag }))
})
export type HotKey = typeof HotKey.Type
