/** Failing handlers and retry Schedules, with the backoffs that a worker on the store gives them. */
import { Context, Data, Duration, Effect, Schedule, Schema } from "effect"
import { DJobs } from "@weft/domain"
import type { Step } from "../outages/table.ts"

export class BadUrl extends Schema.TaggedError<BadUrl>()("BadUrl", {}) {}
export class Declared extends Schema.TaggedError<Declared>()("Declared", {}) {}
class Http extends Data.TaggedError("Http")<{ status: number }> {}

export const Patience = Context.Reference("Patience", { defaultValue: () => 0 })

export const thrice = Schedule.upTo(Schedule.exponential("1 second"), { times: 3 })
export const when = (retries: (error: any) => boolean) => Schedule.while(thrice, ({ input }) => retries(input))
export const once = (backoff: (error: any) => Effect.Effect<Duration.Input>) =>
  Schedule.modifyDelay(Schedule.recurs(1), ({ input }) => Effect.map(backoff(input), Duration.fromInputUnsafe))
export const unavailable = () => Effect.fail(new Http({ status: 503 }))
export const badUrl = () => Effect.fail(new BadUrl())
export const unlessBadUrl = when((error) => !(error instanceof BadUrl))

interface Situation {
  readonly handle: (attempt: number) => Step
  readonly retry: Schedule.Schedule<unknown>
  /** The seconds between the attempts, until the job is dead. */
  readonly backoffs: ReadonlyArray<number>
  readonly options?: DJobs.AddOptions
}

export const situations: Record<string, Situation> = {
  // This comes first, because it needs a known time: it starts at a full minute, and fails 3 seconds later.
  "the store's time": {
    handle: () => Effect.delay(unavailable(), "3 seconds"),
    retry: Schedule.upTo(Schedule.cron("*/10 * * * * *") as Schedule.Schedule<unknown>, { times: 2 }),
    backoffs: [7, 7]
  },
  "the time since the first failure": {
    handle: () => Effect.delay(unavailable(), "2 seconds"),
    retry: Schedule.upTo(Schedule.spaced("1 second"), { duration: "7 seconds" }),
    backoffs: [1, 1, 1]
  },
  "a class": { handle: badUrl, retry: unlessBadUrl, backoffs: [] },
  "a tag": { handle: badUrl, retry: when(({ _tag }) => _tag !== "BadUrl"), backoffs: [] },
  "a field": { handle: unavailable, retry: when(({ status }) => status >= 500), backoffs: [1, 2, 4] },
  "a plain object": { handle: () => Effect.fail({ seconds: 3 }), retry: once((e) => Effect.succeed(e)), backoffs: [3] },
  "a cause": {
    handle: () => Effect.tryPromise(() => Promise.reject({ code: "ECONNRESET" })),
    retry: when(({ cause }) => cause?.code === "ECONNRESET"),
    backoffs: [1, 2, 4]
  },
  "a defect": {
    handle: () => Effect.die(new TypeError()),
    retry: when((e) => !(e instanceof TypeError)),
    backoffs: []
  },
  "a timeout": {
    handle: (attempt) => (attempt === 1 ? unavailable() : Effect.never),
    retry: when((error) => !(error instanceof DJobs.JobTimedOut)),
    options: { timeout: "1 second" },
    backoffs: [1]
  },
  "a later error": { handle: (n) => (n < 3 ? unavailable() : badUrl()), retry: unlessBadUrl, backoffs: [1, 2] },
  "a declared class": { handle: () => new Declared(), retry: when((e) => !(e instanceof Declared)), backoffs: [] },
  "a handler that interrupts itself": { handle: () => Effect.interrupt, retry: thrice, backoffs: [1, 2, 4] },
  maxAttempts: { handle: unavailable, retry: thrice, options: { maxAttempts: 2 }, backoffs: [1] },
  "a deadline": { handle: unavailable, retry: thrice, options: { startWithin: "2 seconds" }, backoffs: [1] },
  "a negative backoff": { handle: unavailable, retry: once(() => Effect.succeed(-5_000)), backoffs: [0] },
  "an infinite backoff": {
    handle: unavailable,
    retry: once(() => Effect.succeed(Duration.infinity)),
    options: { startWithin: "1 hour" },
    backoffs: []
  },
  "a service of the worker": { handle: unavailable, retry: once(() => Patience), backoffs: [5] },
  "a Schedule that dies": {
    handle: unavailable,
    retry: once(() => Effect.die("a bug")),
    options: { maxAttempts: 2 },
    backoffs: [1]
  }
}
