/**
 * Parses the cron expressions that other job queues accept. Effect's parser knows only those of Unix, and its error
 * doesn't say which form it has met. So this translates each form that a `Cron` can express, and names the others.
 */
import * as Cron from "effect/Cron"
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../../backend/StoreError.ts"
import { invalidJobInput } from "../stored/newJob.ts"
import { cronOf, storedCron } from "../stored/times/StoredCron.ts"

const aliases: ReadonlyMap<string, string> = new Map(
  Object.entries({
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@weekdays": "0 0 * * 1-5",
    "@weekends": "0 0 * * 0,6",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
    "@minutely": "* * * * *",
    "@secondly": "* * * * * *"
  })
)

/** The forms that no `Cron` can express. The patterns leave out the letters in names such as JUL, WED and THU. */
const unsupported: ReadonlyArray<readonly [pattern: RegExp, why: string]> = [
  [/^@/, `it is none of ${[...aliases.keys()].join(", ")}`],
  [
    /(?<![a-z])l|(?<=sun|mon|tue|wed|thu|fri|sat)l/i,
    "`L` (last) is not supported. Name all days that can be the last, such as 28-31, and let the handler check `run.scheduledMillis`"
  ],
  [/\dw/i, "`W` (the nearest weekday) is not supported. Let the handler check `run.scheduledMillis`"],
  [/(?<![a-z])h/i, "`H` (a hashed time) is not supported. Choose a number"]
]

const parse = (expression: string, zone: string): Result.Result<Cron.Cron, string> => {
  const text = aliases.get(expression.trim().toLowerCase()) ?? expression.trim()
  const refused = unsupported.find(([pattern]) => pattern.test(text))
  if (refused !== undefined) return Result.fail(refused[1])
  const fields = text.split(/\s+/).map((field) => (field === "?" ? "*" : field))
  if (fields.length < 5 || fields.length > 6)
    return Result.fail(`it needs 5 fields, or 6 with the seconds first, and has ${fields.length}`)
  const [days = "", months, weekdays = ""] = fields.splice(-3)
  const withDays = (ofMonth: string, ofWeek: string) =>
    Result.mapError(Cron.parse([...fields, ofMonth, months, ofWeek].join(" "), zone), ({ message }) => message)
  if (weekdays.includes("#")) {
    const [, weekday, nth] = /^(\w+)#([1-5])$/.exec(weekdays) ?? []
    if (weekday === undefined || days !== "*")
      return Result.fail("`#` takes one weekday and a number from 1 to 5, and `*` as the day of the month")
    const week = withDays(`${7 * Number(nth) - 6}-${Math.min(7 * Number(nth), 31)}`, weekday)
    return Result.map(week, (each) => cronOf({ ...storedCron(each), and: true }))
  }
  if (days !== "*" && weekdays !== "*" && (days.startsWith("*") || weekdays.startsWith("*")))
    return Result.fail(
      "with `*/` in one field of days, Unix runs on the days that match both, and BullMQ on those that match either. For either, write a range such as 1-31/2. For both, use Cron.parse"
    )
  return withDays(days, weekdays)
}

/**
 * Parses a cron expression for `repeat` and `declareSchedules`. Unlike `Cron.parse`, it accepts `@daily` and its
 * siblings, `?` for any day, and `MON#2` for the second Monday of a month. `zone` is a name such as `Europe/Berlin`.
 *
 * - Errors: `InvalidInput`, which names the form that is not supported, such as `L`.
 * - Cost: none in the store.
 *
 * @example
 * ```ts run
 * import { Cron, Effect } from "effect"
 * import { DJobs } from "@weft/domain"
 *
 * const patchDay = Effect.runSync(DJobs.cron("0 9 ? * TUE#2", "UTC"))
 * console.log(Cron.next(patchDay, "2030-01-01").toISOString()) // => 2030-01-08T09:00:00.000Z
 * ```
 */
export const cron = (expression: string, zone: string): Effect.Effect<Cron.Cron, StoreError> =>
  Effect.fromResult(
    Result.mapError(parse(expression, zone), (why) =>
      invalidJobInput(`${JSON.stringify(expression)} is no cron expression in ${zone}: ${why}`)
    )
  )
