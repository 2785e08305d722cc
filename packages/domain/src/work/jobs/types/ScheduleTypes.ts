/** The public types of the schedules of a `DJobs` queue. */
import type * as Cron from "effect/Cron"
import type * as DateTime from "effect/DateTime"
import type * as Duration from "effect/Duration"
import type * as Option from "effect/Option"
import type { Overlap as OverlapSchema } from "./JobSchemas.ts"
import type { JobOptions } from "./AddTypes.ts"

/**
 * What a schedule does at one of its times if its last job is not done. `allow`: it adds a job. `skip`: it adds none,
 * unless the last job has failed. That job then gets one last attempt, and the new job follows it.
 */
export type Overlap = typeof OverlapSchema.Type

/** Options of `repeat`. Those of `JobOptions` apply to each job that the schedule adds. */
export interface RepeatOptions extends JobOptions {
  /** The earliest time. An interval counts from here, so this is its first time. Default: 1970, in UTC. */
  readonly start?: DateTime.DateTime.Input | undefined
  /** The latest time. After its last time the schedule is removed. Default: none. */
  readonly end?: DateTime.DateTime.Input | undefined
  /** What happens if the previous job is not done yet. Default: `skip`. */
  readonly overlap?: Overlap | undefined
  /**
   * Gives each missed time its job, oldest first, unless that time is longer ago than this. With `overlap: "skip"`,
   * these jobs run one by one. Default: of the times that an outage has missed, only the oldest gets a job.
   */
  readonly catchUp?: Duration.Input | undefined
}

/** A schedule for `declareSchedules`, with the arguments of `repeat`. */
export interface DeclaredSchedule<out A> extends RepeatOptions {
  /** Identifies the schedule in its queue. Must be unique in the set. */
  readonly id: string
  /** When to add a job: a `Cron` or an interval. */
  readonly times: Cron.Cron | Duration.Input
  /** The payload of each job. */
  readonly value: A
}

/** A schedule as `schedules` returns it. Times are in milliseconds since 1970. */
export interface JobSchedule<out A> {
  /** The id given to `repeat` or `declareSchedules`. Pass it to `remove` to end the schedule. */
  readonly id: string
  /** The value that the schedule's jobs get. `None` only together with `unreadable`. */
  readonly value: Option.Option<A>
  /** Present if this process cannot read the value. It says why, and what to do. */
  readonly unreadable?: string | undefined
  /** Its `Cron`, or its interval in milliseconds. */
  readonly times: Cron.Cron | number
  /** Present if its `Cron` was given without a zone: the zone in which it runs. */
  readonly impliedZone?: string | undefined
  /** The `start` option, in milliseconds since 1970. */
  readonly startMillis: number | undefined
  /** The `end` option, in milliseconds since 1970. */
  readonly endMillis: number | undefined
  /** What the schedule does when it is due and its last job is not done. */
  readonly overlap: Overlap
  /** The `catchUp` option, in milliseconds. */
  readonly catchUpMillis?: number | undefined
  /** The priority of its jobs. A lower number starts first. */
  readonly priority: number
  /** The time of its next job, in milliseconds since 1970. It is in the past while the schedule catches up. */
  readonly nextMillis: number
  /** The id of its last job, which may be gone. */
  readonly lastJob: string | undefined
  /**
   * How many of its times since then have got no job: no worker ran, that job was not done, or `startWithin` was over.
   * Of one outage, a `Cron` counts at most 1,000.
   */
  readonly skipped: number
}
