/** What is stored of a schedule, and the times that follow from it. Times are in milliseconds since 1970. */
import * as Cron from "effect/Cron"
import * as Schema from "effect/Schema"
import { Overlap } from "../types/JobSchemas.ts"
import { cronOf, StoredCron } from "./StoredCron.ts"

export const StoredSchedule = Schema.Struct({
  /** A `Cron`, or an interval. */
  times: Schema.Union([StoredCron, Schema.Int.check(Schema.isGreaterThan(0))]),
  start: Schema.optional(Schema.Finite),
  end: Schema.optional(Schema.Finite),
  overlap: Overlap,
  /** The time of the job that must be done before the next one is added. */
  last: Schema.optional(Schema.Finite),
  /** How many times were skipped since the last job. 0 unless set. */
  skipped: Schema.optional(Schema.Int)
})
export type StoredSchedule = typeof StoredSchedule.Type

/** The id of the job that a schedule adds for one of its times. */
export const scheduledId = (schedule: string, time: number): string => `${schedule}@${new Date(time).toISOString()}`

/** The last time that a `Date` can have. */
const maxDateMillis = 8.64e15

/** The first time after `millis`, whatever the end is. `undefined` if there is none, as for February 30. */
export const timeAfter = ({ start, times }: StoredSchedule, millis: number): number | undefined => {
  const after = start === undefined ? millis : Math.max(millis, start - 1)
  if (typeof times === "number") {
    const origin = start ?? 0
    const next = origin + (Math.floor((after - origin) / times) + 1) * times
    return next <= maxDateMillis ? next : undefined
  }
  try {
    return Cron.next(cronOf(times), after).getTime()
  } catch {
    return undefined
  }
}

/** Returns the time, unless the schedule has ended by then. */
export const unlessEnded = ({ end = maxDateMillis }: StoredSchedule, time: number | undefined): number | undefined =>
  time !== undefined && time <= end ? time : undefined

/**
 * The next time of a schedule that replaces one with the same id, as processes do when they start. `ready` is the next time
 * of the old one, and `next` the first time of the new one after `now`.
 */
export const timeAfterReplacing = (
  before: StoredSchedule,
  ready: number,
  after: StoredSchedule,
  next: number,
  now: number
): number => {
  if (ready < (after.start ?? ready)) return next
  // No worker has seen this time yet. It still gives its job.
  if (ready <= now) return ready
  if (JSON.stringify(before.times) !== JSON.stringify(after.times) || before.start !== after.start) return next
  // `next` may have had its job, from a process whose clock is ahead. Or it comes too late: `Cron.next` leaves out a time
  // that does not exist on the day on which summer begins, if it is called shortly before. If the time is further away,
  // the clock was wrong.
  return ready <= (timeAfter(after, next) ?? next) ? ready : next
}
