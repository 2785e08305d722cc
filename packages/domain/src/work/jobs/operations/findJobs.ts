/**
 * Finds the jobs that match a filter, for `list` and for `bulk.ts`. One transaction that read a long list of jobs would
 * keep conflicting with the workers. So a search reads the list in *stretches*: pages that each take one read of the
 * store, in a transaction of their own.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, successor } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDone, type JobCells, listPositionOf } from "../stored/JobCells.ts"
import { keysAfter, type StoredJob } from "../stored/JobKeys.ts"
import type { JobMetadata } from "../stored/JobValue.ts"
import { invalidJobInput } from "../stored/newJob.ts"
import { maxPageBytes, pageOf } from "../../../stm/operations/pagesByBytes.ts"
import { states } from "../types/JobSchemas.ts"
import type { Job, State } from "../types/JobTypes.ts"
import type { Criteria, Search } from "./bulkSteps.ts"
import { groupEntries, type Stretch } from "./groupEntries.ts"
import { decodeValue, type JobQueue } from "./JobQueue.ts"

/**
 * How many entries the first stretch has, and any stretch at most. The first is short, because the size of the entries
 * is not known yet.
 */
export const stretchEntries = { first: 16, max: 2_048 }

/** The `where` of a tool that lacks the application's migrations. It says why a value that fails it may match anyway. */
interface ToolsWhere {
  readonly doubtAbout?: (schema: number, value: unknown) => StoreError | undefined
}

const isWithin = (period: Criteria["added"], millis: number | undefined): boolean =>
  period === undefined ||
  (millis !== undefined && millis >= (period.from ?? -Infinity) && millis < (period.before ?? Infinity))

const hasError = ({ failure }: JobMetadata, error: string | boolean): boolean =>
  typeof error === "boolean" ? error === (failure !== undefined) : failure?.includes(error) === true

export const matchesCriteria = (
  { added, error, finished, group, name, ready }: Criteria,
  metadata: JobMetadata
): boolean =>
  (name === undefined || metadata.name === name) &&
  (group === undefined || metadata.group?.key === group) &&
  (error === undefined || hasError(metadata, error)) &&
  isWithin(added, metadata.added) &&
  isWithin(ready, metadata.ready) &&
  isWithin(finished, metadata.finished)

/** Returns the part of a list in which jobs can match. Some lists are sorted by a time that the filter limits. */
export const rangeOf = (cells: JobCells, state: State, { finished, ready }: Criteria): Range => {
  const { end, start } = keysAfter(cells.lists[state])
  if (finished !== undefined && !isDone({ state })) return { start, end: start }
  const { before, from } = (state === "delayed" ? ready : finished) ?? {}
  return {
    start: from === undefined ? start : start + encodePart(from),
    end: before === undefined ? end : start + encodePart(before)
  }
}

/** A job whose metadata matches. `bytes` is the size of its entry and of its value. */
export interface Found {
  readonly key: Key
  readonly job: StoredJob
  readonly bytes: number
}

/** Returns the job of an entry, if its metadata matches. */
export const foundAt = (tx: TxView, cells: JobCells, criteria: Criteria, key: Key): StoredJob | undefined => {
  const job = cells.jobWithKey(tx, key)
  return job !== undefined && matchesCriteria(criteria, job.metadata) ? job : undefined
}

/**
 * Reads a stretch. `last` is its last key, or `undefined` if the range ends within it. `nextLimit` is how many entries
 * the next stretch may have, judged by the size of this stretch's entries.
 */
export const readStretch = (tx: TxView, cells: JobCells, criteria: Criteria, state: State, range: Stretch) => {
  const { group } = criteria
  const entries = group === undefined ? tx.range(range) : groupEntries(tx, cells, group, state, range)
  const largest = entries.reduce((max, { value }) => Math.max(max, value.size), 1)
  const found = entries.flatMap((entry): ReadonlyArray<Found> => {
    const job = cells.jobAt(entry)
    const bytes = entry.key.length + entry.value.size + (job.metadata.valueBytes ?? 0)
    return matchesCriteria(criteria, job.metadata) ? [{ key: entry.key, job, bytes }] : []
  })
  return {
    found,
    examined: entries.length,
    last: entries.length < range.limit ? undefined : entries.at(-1)!.key,
    nextLimit: Math.min(8 * range.limit, stretchEntries.max, Math.ceil(maxPageBytes / largest))
  }
}

/** Tests the values of jobs. Gives an error for each value that this process can't read. Call it before any write. */
export const testValues = <A>(
  queue: JobQueue<A>,
  tx: TxView,
  jobs: ReadonlyArray<StoredJob>,
  where: Search<A>["where"]
): ReadonlyArray<boolean | StoreError> => {
  if (where === undefined) return jobs.map(() => true)
  tx.prefetch(queue.cells.valueKeys(jobs), [])
  const values = queue.base.values.convertAll(jobs, (job) => decodeValue(queue, tx, job))
  const { doubtAbout } = where as ToolsWhere
  return values.map((value, i) => {
    if (Result.isFailure(value)) return value.failure
    if (where(value.success)) return true
    const doubt = doubtAbout?.(schemaNumberOf(queue.cells.getValue(tx, jobs[i]!)!.bytes), value.success)
    return doubt ?? false
  })
}

/**
 * Implements `list` with a filter. If this process can't decode the value of a job, `where` can't test it. Such a job
 * is included in the result, and marked as unreadable. `show` converts stored jobs into what the caller gets.
 */
export const findJobs = Effect.fnUntraced(function* <A, J>(
  queue: JobQueue<A>,
  { criteria, where }: Search<A>,
  { after, limit }: { readonly after: Job<unknown> | undefined; readonly limit: number },
  show: (tx: TxView, jobs: ReadonlyArray<StoredJob>) => ReadonlyArray<J>
): Effect.fn.Return<ReadonlyArray<J>, StoreError, any> {
  const { base, cells } = queue
  if (criteria.flow !== undefined) return yield* invalidJobInput("`list` takes no flow. `childrenOf` shows one")
  const page: Array<J> = []
  let bytes = 0
  for (const state of states.slice(after === undefined ? 0 : states.indexOf(after.state))) {
    if (criteria.state?.includes(state) === false) continue
    const { end, start } = rangeOf(cells, state, criteria)
    const behind = after?.state === state ? successor(cells.listKey(after.id, listPositionOf(after, state))) : start
    let from: Key | undefined = behind > start ? behind : start
    for (let entries = stretchEntries.first; from !== undefined;) {
      const range: Range = { start: from, end }
      const read = (limit: number) =>
        base.operation("list", (tx) => readStretch(tx, cells, criteria, state, { ...range, limit }))
      const { found, last, nextLimit } = yield* inSmallSteps(entries, read)
      const some = pageOf(found, where === undefined ? limit - page.length : entries, ({ bytes }) => bytes)
      // A second transaction reads the jobs that were found, with their values, and tests them again. Workers may take
      // these jobs meanwhile. But the set of keys is fixed and taken jobs drop out, so this can't conflict forever.
      const open = base.operation("list", (tx) => {
        const keys = some.map(({ key }) => key)
        tx.prefetch([...keys, ...cells.valueKeys(some.map(({ job }) => job))], [])
        const present = some.flatMap((each) => {
          const job = foundAt(tx, cells, criteria, each.key)
          return job === undefined ? [] : [{ ...each, job }]
        })
        const testResults = testValues(queue, tx, jobsOf(present), where)
        const matches = present.filter((_, i) => testResults[i] !== false).slice(0, limit - page.length)
        const results = testResults.filter((result) => result !== false)
        const shown = show(tx, jobsOf(matches)).map((job, i) => {
          const result = results[i]!
          return result === true ? job : { unreadable: result.reason.message, ...job }
        })
        return { shown, size: matches.reduce((sum, each) => sum + each.bytes, 0) }
      })
      const { shown, size } = some.length === 0 ? { shown: [], size: 0 } : yield* open
      page.push(...shown)
      bytes += size
      if (page.length >= limit || bytes >= maxPageBytes) return page
      const reached: Key | undefined = some.length < found.length ? some.at(-1)!.key : last
      from = reached && successor(reached)
      entries = nextLimit
    }
  }
  return page
})

const jobsOf = (found: ReadonlyArray<Found>) => found.map(({ job }) => job)
