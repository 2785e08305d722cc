/**
 * A histogram of durations that is small as JSON, and that can be added to those of other processes. Each bucket is 26 %
 * wider than the one before, so a percentile is off by at most that much. Pure.
 */

/** The number of the first bucket that is used, and then the counts from that bucket on. Empty without a duration. */
export type Histogram = ReadonlyArray<number>

const bucketsPerDoubling = 3

/** Bucket 0 ends at a microsecond, and the last one at 12 days. */
export const bucketCount = 40 * bucketsPerDoubling + 1

export const bucketOf = (millis: number): number =>
  millis > 0.001 ? Math.min(bucketCount - 1, Math.ceil(bucketsPerDoubling * Math.log2(millis * 1000))) : 0

/** Makes a histogram from the counts of all buckets. */
export const fromCounts = (counts: ReadonlyArray<number>): Histogram => {
  const first = counts.findIndex((count) => count > 0)
  return first < 0 ? [] : [first, ...counts.slice(first, counts.findLastIndex((count) => count > 0) + 1)]
}

export const add = (a: Histogram, b: Histogram): Histogram => {
  if (a.length === 0 || b.length === 0) return a.length === 0 ? b : a
  const first = Math.min(a[0]!, b[0]!)
  const countIn = (times: Histogram, bucket: number) => (bucket < times[0]! ? 0 : (times[1 + bucket - times[0]!] ?? 0))
  const sum = [first]
  const end = Math.max(a[0]! + a.length, b[0]! + b.length) - 1
  for (let bucket = first; bucket < end; bucket++) sum.push(countIn(a, bucket) + countIn(b, bucket))
  return sum
}

/** Returns the quantile `share` (0 to 1) in milliseconds, or `undefined` for an empty histogram. */
export const percentile = ([first = 0, ...counts]: Histogram, share: number): number | undefined => {
  let rank = share * counts.reduce((sum, count) => sum + count, 0)
  for (const [i, count] of counts.entries()) {
    if (count > 0 && rank <= count) return 2 ** ((first + i - 1 + rank / count) / bucketsPerDoubling) / 1000
    rank -= count
  }
  return undefined
}
