/** Runs one step of `jobs.processes.test.ts` under a release, and prints its result as JSON. */
import { Cron, Effect, Logger, Schedule, Schema } from "effect"
import { TestClock } from "effect/testing"
import { Backends } from "@weft/backends"
import { DJobs, Store } from "@weft/domain"

const prices = DJobs.make("prices", { value: Schema.Int, retry: Schedule.forever })
const bills = DJobs.make("bills", { value: Schema.Null })
const refunds = DJobs.make("refunds", { value: Schema.Struct({ id: Schema.String }) })
const cents = Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(0)))
const partial = DJobs.make("refunds", { value: Schema.Struct({ id: Schema.String, cents }) })
const [step, url, given] = process.argv.slice(2) as [string, string, string]

const hour = 3_600_000
const atHour = (self: Effect.Effect<unknown, unknown>) =>
  Effect.provide(Effect.andThen(TestClock.setTime(Number(given) * hour), self), TestClock.layer())

const print = (result: unknown) => Effect.sync(() => console.log(JSON.stringify(result)))

const steps: Record<string, Effect.Effect<unknown, unknown, any>> = {
  replace: prices.add(Number(given), { id: "tea", onDuplicate: "replace" }),
  add: prices.add(Number(given), { id: "tea" }),
  succeed: prices.process((_, run) => Effect.succeed(run.idempotencyKey)),
  refund: Effect.andThen(
    refunds.add({ id: "whole" }),
    Effect.forEach([5, 0], (cents) => partial.add({ id: `${cents}`, cents }))
  ),
  refunded: Effect.replicateEffect(
    refunds.process(({ id }) => Effect.succeed(id)),
    2
  ),
  fail: Effect.flip(prices.process((_, run) => Effect.fail(run.idempotencyKey))),
  repeat: Effect.andThen(
    bills.repeat("daily", Cron.parseUnsafe("0 9 * * *"), null, { start: "2131-01-06T12:00Z" }),
    Effect.map(bills.schedules(), ([daily]) => new Date(daily!.nextMillis))
  ),
  // The clock of these steps shows the given hour of 1970.
  catchUp: Effect.as(bills.repeat("hourly", "1 hour", null, { catchUp: "1 day" }), null),
  postpone: bills.process((_, run) => Effect.as(run.postpone(1), null)),
  bill: bills.process((_, run) => Effect.succeed(run.scheduledMillis! / hour))
}

await Effect.flatMap(steps[step] as Effect.Effect<unknown, unknown>, print).pipe(
  Effect.scoped,
  Effect.provide([Store.layer(Backends.layer(url)), Logger.layer([])]),
  (self) => (["catchUp", "postpone", "bill"].includes(step) ? atHour(self) : self),
  Effect.runPromise
)
