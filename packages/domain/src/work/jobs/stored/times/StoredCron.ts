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
    // A `Cron` doesn't expose this flag. So this compares it with a `Cron` that has the flag.
    and: Cron.Equivalence(cron, Cron.make({ ...fields, tz: zone, and: true })),
    zone: zone === undefined ? undefined : DateTime.zoneToString(zone)
  }
}

export const cronOf = ({ zone, ...fields }: StoredCron): Cron.Cron =>
  Cron.make({ ...fields, tz: zone === undefined ? undefined : Option.getOrUndefined(DateTime.zoneFromString(zone)) })
