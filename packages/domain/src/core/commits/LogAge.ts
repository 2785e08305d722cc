/**
 * The rule by which a store truncates its commit log by age (the limit `recentMillis`). `logSql.ts` and `luaWrite.ts`
 * repeat it.
 *
 * Each batch that changes cells may drop the oldest `stepCommits` commits. It does so if at least `minCommits` remain,
 * and if the first `marginCommits` of the remaining ones are old, too. So the rule looks at the time of one commit, and
 * needs no timer.
 *
 * All times are the `atMillis` of commits. So a store needs no clock, and its replicas agree.
 */

/** The value of `recentMillis` for a store that keeps commits of any age. */
export const unlimited = Number.MAX_SAFE_INTEGER

/** This many of the newest commits are kept, however old they are. */
export const minCommits = 256

/** One batch drops this many commits. A store that logs whole batches rounds this up to the end of a batch. */
export const stepCommits = 32

/**
 * This many commits are kept beyond the retention time. A change stream learns of commits on other keys only
 * periodically, so its position lags by up to a quarter of `minCommits`, and through a server by twice that. A burst
 * after a quiet day must not give it a gap.
 */
export const marginCommits = minCommits / 2

interface LogLimits {
  readonly recentCommits: number
  readonly recentMillis: number
}

/**
 * How many commits a log keeps at any age, unless they are large. Streams report their progress after each quarter of
 * that number.
 */
export const certainCommits = ({ recentCommits, recentMillis }: LogLimits): number =>
  recentMillis < unlimited ? Math.min(recentCommits, minCommits) : recentCommits

/**
 * A time in the far future counts as old, and so does `NaN`. Otherwise one commit with a wrong time would block the
 * truncation of all later ones.
 */
export const isOld = (atMillis: number, nowMillis: number, recentMillis: number): boolean =>
  !(Math.abs(nowMillis - atMillis) <= recentMillis)

/**
 * A log with a row for each batch. `commits` of a row is cumulative: the number of commits up to the end of that row.
 */
interface Rows<Row> {
  /** The log has the commits after this row. */
  readonly first: Row
  readonly last: Row
  /** Returns the oldest row whose cumulative `commits` is at least this number. */
  readonly rowReaching: (commits: number) => Row
}

/**
 * Plans the next truncation: the log may be truncated up to the row `end` once the row `marginEnd` is old. `undefined`
 * if the log is too short.
 */
export const nextStep = <Row extends { readonly commits: number }>(
  log: Rows<Row>
): { readonly end: Row; readonly marginEnd: Row } | undefined => {
  if (log.last.commits - log.first.commits < minCommits + stepCommits) return undefined
  const end = log.rowReaching(log.first.commits + stepCommits)
  if (log.last.commits - end.commits < minCommits) return undefined
  return { end, marginEnd: log.rowReaching(end.commits + marginCommits) }
}
