/**
 * The commands `weft job repeat` and `weft job schedules`. They set a schedule, which adds jobs at given times, and
 * list the schedules of a queue.
 */
import * as Cron from "effect/Cron"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { DJobs } from "@weft/domain"
import { JobSchemas } from "@weft/domain/internal/client"
import { millisOfText } from "@weft/domain/internal/durations"
import { invalidInput } from "@weft/domain/internal/errors"
import { dateOf } from "../../admin/columns.ts"
import { textOfTimes } from "../../admin/jobs.ts"
import { fromText, name, open, writable } from "../collections.ts"
import { inStore, target } from "../common.ts"
import { duration, limit, optional, printPage, reveal, withDefault } from "../flags.ts"
import { type Row } from "../output.ts"

const timesOf = (text: string, givenZone: Option.Option<string>) => {
  const millis = millisOfText(text)
  const isInterval = !Number.isNaN(millis)
  if (isInterval && Option.isSome(givenZone))
    return Effect.fail(
      invalidInput("An interval has no --zone. Nothing was done. For a time of day, use a cron expression")
    )
  if (isInterval) return Effect.succeed<Cron.Cron | Duration.Input>(millis)
  if (!/[@*]|\s.*\s/.test(text))
    return Effect.fail(
      invalidInput(`${JSON.stringify(text)} is neither an interval nor a cron expression. Nothing was done`)
    )
  const zone = Option.getOrElse(givenZone, () => "UTC")
  // A form that has a meaning in Unix keeps it, even if `DJobs.cron` refuses it because BullMQ reads it otherwise.
  return Effect.catch(Effect.fromResult(Cron.parse(text, zone)), () => DJobs.cron(text, zone))
}

const date = (flag: string, description: string) =>
  Flag.map(optional(Flag.String(flag), description), Option.getOrUndefined)

export const repeat = Command.make(
  "repeat",
  {
    ...target,
    name,
    id: Argument.String("id"),
    times: Argument.String("times").pipe(Argument.withDescription("Such as `0 7 * * *`, `@daily` or `5 minutes`")),
    value: Argument.String("value").pipe(Argument.withDescription("JSON, or a string")),
    zone: optional(Flag.String("zone"), "The time zone of a cron expression. Default: UTC"),
    start: date("start", "The earliest time, such as 2030-01-31T07:00Z"),
    end: date("end", "The latest time"),
    overlap: withDefault(
      Flag.Literals("overlap", JobSchemas.Overlap.literals),
      "skip",
      "Whether to skip a run while the previous job is unfinished"
    ),
    catchUp: duration("catch-up", "Each missed time gets its job, unless it is longer ago than this, such as `7 days`")
  },
  Effect.fnUntraced(function* ({ catchUp, end, id, name, overlap, start, times, value, zone }) {
    const { handle, value: schema } = yield* Effect.flatMap(open(name, "DJobs"), writable)
    const job: unknown = yield* fromText("value", schema, value)
    yield* handle.repeat(id, yield* timesOf(times, zone), job, {
      start,
      end,
      overlap,
      catchUp: Option.getOrUndefined(catchUp)
    })
  }, inStore)
).pipe(Command.withDescription("Sets a schedule, which adds a job each time it is due. `remove` deletes it"))

export const schedules = Command.make(
  "schedules",
  { ...target, name, limit, reveal },
  Effect.fnUntraced(function* ({ json, limit, name }) {
    const { handle, toJson } = yield* open(name, "DJobs")
    const rows = (yield* handle.schedules({ limit })).map((schedule): Row => ({
      id: schedule.id,
      times: textOfTimes(schedule),
      next: dateOf(schedule.nextMillis),
      end: schedule.endMillis === undefined ? undefined : dateOf(schedule.endMillis),
      last: schedule.lastJob,
      skipped: schedule.skipped,
      value: Option.getOrUndefined(Option.map(schedule.value, toJson)),
      ...(schedule.unreadable === undefined ? {} : { unreadable: schedule.unreadable })
    }))
    yield* printPage(json, rows, limit)
  }, inStore)
).pipe(Command.withDescription("Prints schedules"))
