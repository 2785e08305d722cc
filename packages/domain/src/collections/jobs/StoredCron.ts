/** Converts a `Cron` schedule to JSON and back, so that it can be stored with a job. */
import * as Cron from "effect/Cron"
import * as DateTime from "effect/DateTime"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"

const Numbers = Schema.Array(Schema.Int)

export const StoredCron = Schema.Struct({
  seconds: Numbers,
  minutes: Numbers,
  hours: Numbers,
  days: Numbers,
  months: Numbers,
  weekdays: Numbers,
  /** Whether both the day of the month and the weekday must match. */
  and: Schema.Boolean,
  zone: Schema.optional(Schema.String),
  onDstOverlap: Schema.Literals(["earlier", "later", "both"])
})
export type StoredCron = typeof StoredCron.Type

export const storedCron = (cron: Cron.Cron): StoredCron => {
  const fields = {
    seconds: [...cron.seconds],
    minutes: [...cron.minutes],
    hours: [...cron.hours],
    days: [...cron.days],
    months: [...cron.months],
    weekdays: [...cron.weekdays],
    onDstOverlap: cron.onDstOverlap
  }
  const zone = Option.getOrUndefined(cron.tz)
  return {
    ...fields,
    // Effect shows this only by comparison.
    and: Cron.Equivalence(cron, Cron.make({ ...fields, tz: zone, and: true })),
    zone: zone === undefined ? undefined : DateTime.zoneToString(zone)
  }
}

export const cronOf = ({ zone, ...fields }: StoredCron): Cron.Cron =>
  Cron.make({ ...fields, tz: zone === undefined ? undefined : Option.getOrUndefined(DateTime.zoneFromString(zone)) })

/**
 * The next time of a schedule that replaces one with the same id, as processes do when they start. `next` is the first
 * time after `now`.
 */
export const timeAfterReplacing = (
  before: { readonly cron?: StoredCron | undefined; readonly ready: number },
  cron: StoredCron,
  next: number,
  now: number
): number => {
  if (before.cron === undefined) return next
  // No worker has seen this time yet. It still gives its job.
  if (before.ready <= now) return before.ready
  if (JSON.stringify(before.cron) !== JSON.stringify(cron)) return next
  // `next` may have had its job, from a process whose clock is ahead. Or it comes too late: `Cron.next` leaves out a time
  // that does not exist on the day on which summer begins, if it is called shortly before. If the time is further away,
  // the clock was wrong.
  return before.ready <= (nextTime(cron, next) ?? next) ? before.ready : next
}

/** The first time of a schedule after `millis`. `undefined` if there is none, as for February 30. */
export const nextTime = (cron: StoredCron, millis: number): number | undefined => {
  try {
    return Cron.next(cronOf(cron), millis).getTime()
  } catch {
    return undefined
  }
}
