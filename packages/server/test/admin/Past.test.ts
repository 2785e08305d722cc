/**
 * Tests `Past`, which learns how long the jobs, messages and items of a collection usually wait. Work that waits much
 * longer is reported as late. That baseline must follow regular schedules, but must not grow because of outages. The
 * tests run in simulated time, with the helpers of `problemsWorld.ts`.
 */
import { type Duration, Effect } from "effect"
import { describe, expect, it } from "vitest"
import {
  backups,
  digests,
  inProcess,
  runThenWait,
  mails,
  news,
  nextNight,
  nights,
  problems,
  simulate,
  uploads
} from "./problemsWorld.ts"

describe("the usual wait", () => {
  const subscribed = news.subscribe("archive")
  const produce = Effect.all([backups.add("all"), news.publish(1), uploads.offer(1)])
  const consume = Effect.all([
    backups.process(() => Effect.void),
    Effect.flatMap(subscribed, ({ take }) => take),
    uploads.take
  ])
  const work = (count: number, time: Duration.Input) =>
    Effect.replicateEffect(
      mails.process(() => Effect.sleep(time)),
      count
    )
  const lateCollections = Effect.map(problems, (all) => all.map(({ collection }) => collection))

  /** Adds work at each step. At `+`, the consumers then do all that waits. At `-`, they are down. */
  const play = Effect.fnUntraced(function* (steps: string, interval: Duration.Input) {
    yield* inProcess(subscribed)
    let waiting = 0
    for (const step of steps) {
      const count = step === "+" ? waiting + 1 : 0
      waiting += 1 - count
      yield* runThenWait(Effect.andThen(produce, Effect.replicateEffect(consume, count)), interval)
    }
  })

  it.each([
    ["one outage", "++--++++---", "1 hour"],
    ["two outages on one day", "+---+---++---", "1 hour"],
    ["three outages in two weeks", "++-++++-++++-++-", "20 hours"],
    ["an outage of days", "+---+-", "1 day"],
    ["two outages of hours, a week apart", `+-${"+".repeat(20)}-++-`, "8 hours"]
  ] as const)("is not raised by %s", (_, steps, interval) =>
    simulate(
      Effect.map(Effect.andThen(play(steps, interval), lateCollections), (found) => {
        expect(found).toEqual(["backups", "news", "uploads"])
      })
    )
  )

  it("is not raised by the slow backlog after an outage", () =>
    simulate(
      Effect.gen(function* () {
        yield* runThenWait(digests(6), "2 hours")
        yield* runThenWait(work(6, "2 minutes"), "1 day")
        yield* runThenWait(digests(1), "10 minutes")
        expect(yield* lateCollections).toEqual(["mails"])
      })
    ))

  it("is an hour if cron starts the consumers each hour, even if they then keep running for minutes", () =>
    simulate(
      Effect.gen(function* () {
        yield* inProcess(subscribed)
        for (let hour = 0; hour < 5; hour++) {
          yield* runThenWait(produce, "55 minutes")
          if (hour > 3) expect(yield* lateCollections).toEqual([])
          yield* runThenWait(
            Effect.andThen(
              consume,
              Effect.replicateEffect(Effect.delay(Effect.andThen(produce, consume), "1 minute"), 4)
            ),
            "1 minute"
          )
        }
        yield* runThenWait(produce, "2 hours")
        expect(yield* lateCollections).toEqual(["backups", "news", "uploads"])
      })
    ))

  it("is a week if cron starts the consumers each week", () =>
    simulate(
      Effect.gen(function* () {
        const week = runThenWait(Effect.all([digests(2), uploads.offer(1), uploads.offer(2)]), "7 days")
        const run = runThenWait(Effect.all([work(2, 0), uploads.take, uploads.take]), "5 minutes")
        yield* Effect.all([week, run, week, run, week])
        expect(yield* lateCollections).toEqual([])
      })
    ))

  it("is a weekend if cron starts the worker only on weekdays", () =>
    simulate(
      Effect.gen(function* () {
        const weekday = Effect.andThen(runThenWait(digests(1), "1 day"), runThenWait(work(1, 0), 0))
        const weekend = runThenWait(digests(1), "3 days")
        const week = Effect.all([weekend, runThenWait(work(1, 0), 0), Effect.replicateEffect(weekday, 4)])
        yield* Effect.all([week, week, weekend])
        expect(yield* lateCollections).toEqual([])
      })
    ))

  it("is the time that a daily backlog takes to drain", () =>
    simulate(
      Effect.gen(function* () {
        const night = Effect.andThen(digests(12), work(12, "20 seconds"))
        yield* Effect.all([nights(3, night), nextNight, runThenWait(digests(1), "5 minutes")])
        expect(yield* lateCollections).toEqual([])
        yield* Effect.sleep("5 minutes")
        expect(yield* lateCollections).toEqual(["mails"])
      })
    ))
})
