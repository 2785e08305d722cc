/**
 * Reads job queues, their jobs and their schedules for the dashboard (`handlers.ts`) and for `weft job`. Each call
 * reads one page, however many jobs there are.
 */
import * as Arr from "effect/Array"
import * as Cron from "effect/Cron"
import * as DateTime from "effect/DateTime"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Struct from "effect/Struct"
import type * as DJobs from "@weft/domain/DJobs"
import { InspectCollections, InspectJobs, storedCron, toJsonBy } from "@weft/domain/internal"
import { JobSchemas } from "@weft/domain/internal/client"
import * as Tx from "@weft/domain/Tx"
import type * as Responses from "../protocol/operators/AdminResponses.ts"
import { maxCounted, maxRows, pageRows, phaseOf, sizeOfList } from "../protocol/operators/AdminResponses.ts"
import { abridged, fromId, isInvalidKey, shapeOf, withDates } from "./columns.ts"
import { filterOf, hasSearch, type JobSelection } from "./jobSearch.ts"
import type { NameOf } from "./processes.ts"
import { showOutput } from "./secrets.ts"
import { type EntryOf, mayWrite, type Read, type Viewer } from "./Viewer.ts"

type Queue = EntryOf<"DJobs">

/** Returns the counts and controls of a queue. */
export const summaryOf = (viewer: Viewer, { name }: { readonly name: string }): Read<Responses.Queue> =>
  Effect.map(InspectJobs.summary(name), ({ controls: { heldUntilMillis, isPaused }, ...rest }) => ({
    name,
    ...rest,
    isPaused,
    heldUntilMillis,
    mayWrite: mayWrite(viewer, name)
  }))

const rowOf = ({ toJson }: Queue, job: DJobs.Job<unknown>, nameOf: NameOf): Responses.Job => ({
  ...Struct.pick(job, ["id", "state", "attempts", "failure", "addedMillis", "readyMillis"]),
  ...Struct.pick(job, ["startedMillis", "finishedMillis", "isCancelling"]),
  value: Option.match(job.value, {
    onNone: () => "(only a newer version of the application can read it)",
    // A search also lists the jobs that it can't rule out (`olderEntries.ts`).
    onSome: (value) => (job.unreadable === undefined ? toJson(value) : `(may match) ${job.unreadable}`)
  }),
  name: job.name,
  group: job.group?.key,
  isSchedule: job.repeats,
  worker: job.state === "active" && job.session !== undefined ? nameOf(job.session) : undefined
})

/**
 * The Schema of a cursor: the last job of a page, without its contents. The job's id alone is not enough,
 * because the job may have moved in the list by the next call, or be gone.
 */
const Position = Schema.Struct({
  ...JobSchemas.jobOf(Schema.Never, Schema.Never).fields,
  // The jobs of workflows have fields that no typed client sees.
  group: Schema.UndefinedOr(
    Schema.Struct({ ...JobSchemas.StoredGroup.fields, position: Schema.UndefinedOr(Schema.Int) })
  ),
  isHeld: Schema.optional(Schema.Boolean)
})

export const cursorOf = (job: DJobs.Job<unknown>): string => {
  const none = Option.none()
  const position = {
    ...Struct.omit(job, ["unreadable", "checkpoint"]),
    value: none,
    result: none,
    failure: undefined,
    progress: undefined,
    parents: []
  }
  return JSON.stringify(toJsonBy(Position)(position))
}

/** Returns the job of a cursor. */
export const jobAt = (cursor: string | undefined) =>
  cursor === undefined ? Effect.undefined : fromId(Position, cursor)

/**
 * Returns the first jobs that match, and whether more follow. `list` returns fewer jobs than the limit if they are
 * large, so a short page does not mean the end. A second read finds that out.
 */
const listWithHasMore = Effect.fnUntraced(function* (
  { handle }: Queue,
  filter: DJobs.State | DJobs.Filter<unknown>,
  page: { readonly after: DJobs.Job<unknown> | undefined; readonly limit: number }
) {
  const jobs = yield* handle.list(filter, page)
  const after = jobs.at(-1)
  return { jobs, hasMore: after !== undefined && (yield* handle.list(filter, { after, limit: 1 })).length > 0 }
})

const matchingPage = Effect.fnUntraced(function* (queue: Queue, selection: JobSelection, cursor: string | undefined) {
  const filter = yield* filterOf(queue, selection)
  const isCounting = hasSearch(selection) && cursor === undefined
  const page = { after: yield* jobAt(cursor), limit: isCounting ? maxCounted : pageRows }
  const isWholeState = !hasSearch(selection) && filter.state === selection.list
  const { hasMore, jobs: all } = yield* listWithHasMore(queue, isWholeState ? filter.state : filter, page)
  const jobs = all.slice(0, pageRows)
  return {
    jobs,
    next: hasMore || all.length > pageRows ? cursorOf(jobs.at(-1)!) : undefined,
    found: isCounting ? { count: all.length, hasMore } : undefined
  }
})

/**
 * Returns a page of the delayed jobs that have failed. They have an index of their own, so the other delayed jobs cost
 * nothing, however many there are.
 */
const failingPage = Effect.fnUntraced(function* ({ handle, name }: Queue, cursor: string | undefined) {
  const after = cursor === undefined ? undefined : yield* fromId(Schema.Tuple([Schema.Int, Schema.String]), cursor)
  const listed = yield* InspectJobs.listFailing(name, pageRows + 1, after)
  const jobs = yield* Effect.forEach(listed.slice(0, pageRows), ([, id]) => handle.get(id), { concurrency: 16 })
  return {
    jobs: jobs.flatMap(Option.toArray),
    next: listed.length > pageRows ? JSON.stringify(listed[pageRows - 1]) : undefined
  }
})

/** A text that is no valid id may still be in a value. */
const jobWithId = ({ handle }: Queue, text: string | undefined) =>
  text === undefined
    ? Effect.undefined
    : Effect.catchIf(Effect.map(handle.get(text), Option.getOrUndefined), isInvalidKey, () => Effect.undefined)

export const jobsIn = Effect.fnUntraced(function* (
  queue: Queue,
  { cursor, ...selection }: JobSelection & { readonly cursor?: string | undefined },
  nameOf: NameOf
) {
  const { jobs, ...page } = yield* selection.list === "failing" && !hasSearch(selection)
    ? failingPage(queue, cursor)
    : matchingPage(queue, selection, cursor)
  const shown = (job: DJobs.Job<unknown>) => {
    const row = rowOf(queue, job, nameOf)
    return { ...row, value: abridged(withDates(shapeOf(queue), row.value)) }
  }
  const text = selection.search?.value
  const withId = cursor === undefined && jobs.every(({ id }) => id !== text) ? yield* jobWithId(queue, text) : undefined
  const size = sizeOfList(yield* InspectJobs.summary(queue.name), selection.list)
  return { ...page, jobs: jobs.map(shown), withId: withId && shown(withId), size } satisfies Responses.Jobs
})

/** Returns how many jobs a bulk action would change. It leaves schedules, and the jobs that only may match. */
export const countJobs = Effect.fnUntraced(function* (queue: Queue, selection: JobSelection) {
  if (!hasSearch(selection) && selection.list !== "planned")
    return sizeOfList(yield* InspectJobs.summary(queue.name), selection.list)
  const filter = yield* filterOf(queue, selection)
  const isChanged = (job: DJobs.Job<unknown>) => !job.repeats && !("where" in filter && job.unreadable !== undefined)
  let count = 0
  let after: DJobs.Job<unknown> | undefined
  do {
    const jobs = yield* queue.handle.list(filter, { after, limit: maxCounted })
    count += jobs.filter(isChanged).length
    after = jobs.at(-1)
  } while (after !== undefined)
  return count
})

export const attemptsOf = (failures: ReadonlyArray<DJobs.Failure>, nameOf: NameOf): ReadonlyArray<Responses.Attempt> =>
  failures
    .toReversed()
    .map(({ error: _, session, worker, ...attempt }) => ({ ...attempt, worker: worker ?? nameOf(session) }))

type Child = Responses.JobDetail["children"][number]

/** How many children one read looks up. */
const childrenPerRead = 200

/** A parent has a dead child as "pending" while it waits for its retry. Only the child's own queue knows better. */
const withDeaths = Effect.fnUntraced(function* (children: ReadonlyArray<Child>, deaths: typeof InspectJobs.deaths) {
  const pending = children.filter(({ state }) => state === "pending")
  const found = (yield* Effect.forEach(Arr.chunksOf(pending, childrenPerRead), (some) => deaths(some))).flat()
  const deathOf = new Map(Arr.zip(pending, found))
  return children.map((child): Child => {
    const death = deathOf.get(child)
    return death === undefined ? child : { ...child, ...death, state: "dead" }
  })
})

const rankOf = ({ state }: Child): number => (state === "dead" ? 0 : state === "completed" ? 2 : 1)

/** Returns a job with its failed attempts and its flow. `deaths` may read queues that the viewer may not. */
export const jobDetail = Effect.fnUntraced(function* (
  queue: Queue,
  id: string,
  nameOf: NameOf,
  deaths: typeof InspectJobs.deaths
) {
  const { handle } = queue
  const [found, failures, children] = yield* Tx.transact(
    Effect.all([handle.get(id), handle.failures(id), InspectCollections.childrenOf(handle.ref(id))])
  )
  if (Option.isNone(found)) return null
  const job = found.value
  return {
    ...rowOf(queue, job, nameOf),
    ...Struct.pick(job, ["priority", "maxAttempts", "isCancelling", "progress", "parents"]),
    result: (yield* showOutput(handle.name, "result"))(Option.getOrUndefined(job.result)),
    failures: attemptsOf(failures, nameOf),
    childCount: job.children,
    children: (yield* withDeaths(children, deaths))
      .toSorted((a, b) => rankOf(a) - rankOf(b))
      .slice(0, maxRows)
      .map(({ failure, id, queue, state }) => ({ queue, id, state, failure }))
  } satisfies Responses.JobDetail
})

/** Returns whether it changed the job. A retry that was meant for a dead job must not repeat one that has completed. */
export const changeJob = Effect.fnUntraced(function* (
  { handle }: Queue,
  id: string,
  action: Responses.JobAction,
  seen: Pick<Responses.Job, "addedMillis" | "state"> | undefined
) {
  const isAsSeen = (job: DJobs.Job<unknown>) =>
    job.addedMillis === seen?.addedMillis && phaseOf(job.state) === phaseOf(seen.state)
  if (seen !== undefined && !Option.exists(yield* handle.get(id), isAsSeen)) return false
  return yield* handle[action](id)
}, Tx.transact)

/** The times of a schedule, in words. */
export const textOfTimes = ({
  catchUpMillis,
  impliedZone,
  times
}: Pick<DJobs.JobSchedule<unknown>, "catchUpMillis" | "impliedZone" | "times">): string => {
  const window = catchUpMillis === undefined ? "" : `, catches up ${Duration.format(Duration.millis(catchUpMillis))}`
  if (typeof times === "number") return `every ${Duration.format(Duration.millis(times))}${window}`
  const zone = Option.match(times.tz, { onSome: DateTime.zoneToString, onNone: () => impliedZone ?? "" })
  // The text of a `Cron` with both fields of days reads as if one of them were enough.
  const needsBoth = times.days.size > 0 && times.weekdays.size > 0 && storedCron(times).and
  return `${`${Cron.format(times)} ${zone}`.trim()}${needsBoth ? ", if both day fields match" : ""}${window}`
}

export const schedulesOf = ({ handle, toJson }: Queue, after: string | undefined): Read<Responses.Schedules> =>
  Effect.map(handle.schedules({ after, limit: pageRows + 1 }), (found) => ({
    schedules: found.slice(0, pageRows).map((each) => ({
      ...Struct.pick(each, ["id", "nextMillis", "lastJob", "skipped"]),
      times: textOfTimes(each),
      value: Option.getOrUndefined(Option.map(each.value, (value) => abridged(toJson(value))))
    })),
    next: found.length > pageRows ? found[pageRows - 1]!.id : undefined
  }))
