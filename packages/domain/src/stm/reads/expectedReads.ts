/**
 * Predicts what the next attempt of a transaction will read: the same as the attempts before it. The attempt fetches
 * all of that with its first request. A wrong prediction costs only bytes, because nothing joins the read set until it
 * is read.
 */
import type { Range } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import { concat, distinct, noReads, rangeName, type Reads } from "../../core/commits/Reads.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"
import { type AsyncAttempt, isAsync } from "./AsyncSnapshot.ts"

/** The limits of what a retry prefetches: keys, ranges, and bytes of values as the last attempt saw them. */
const maxExpectedKeys = 4096
export const maxExpectedRanges = 256
const maxExpectedBytes = 4 * 1024 * 1024

/**
 * Returns what the attempt after `last` is expected to read. If the body of `last` did not reach its end, its read set
 * is incomplete. Then what `last` had fetched or expected counts, too.
 */
export const expectedAfter = (last: AsyncAttempt): Reads => {
  const { hasBodyEnded, journal, snapshot } = last
  if (bytesRead(journal) > maxExpectedBytes) return noReads
  const read = { keys: journal.reads().map(({ key }) => key), ranges: snapshot.rangesAsked ?? [] }
  const { keys, ranges } = distinct(hasBodyEnded ? read : concat(read, snapshot.fetchedIfAny?.all ?? noReads))
  return { keys: keys.slice(0, maxExpectedKeys), ranges: ranges.slice(0, maxExpectedRanges) }
}

/** Adds ranges to the attempt's next request, if it makes one. Unlike `tx.prefetch`, this causes no round trip. */
export const fetchAlong = (tx: TxView, ranges: ReadonlyArray<Range>): void => {
  const { root } = asAttempt(tx)
  if (!isAsync(root)) return
  const { fetched } = root.snapshot
  const missing = ranges.filter((range) => !fetched.ranges.has(rangeName(range)))
  fetched.expected = distinct(concat(fetched.expected, { keys: [], ranges: missing }))
}

const bytesRead = ({ entries, ranges = [] }: Journal): number => {
  let bytes = 0
  for (const { base } of entries) bytes += base?.value.size ?? 0
  for (const range of ranges) for (const { cell, key } of range.entries) bytes += key.length + cell.value.size
  return bytes
}
