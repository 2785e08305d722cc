/** A problem accounts for all dead work, and blames an error only for the work that has died of it. */
import { Array, Effect, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DQueue, DTopic } from "@weft/domain"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { failuresOf } from "../../src/admin/problems/causes.ts"
import { deadJobProblems } from "../../src/admin/problems/deadJobs.ts"
import { headline, problemLine } from "../../src/protocol/operators/problemLine.ts"
import { type Any, inProcess, mails, problems, runThenWait, simulate } from "./problemsWorld.ts"
import { executions, step } from "./workStates.ts"
import { InspectTopics } from "@weft/domain/internal"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import { until } from "@weft/domain/test/until"

const value = Schema.String
const errors = ["timeout", "refused", "refused", "refused", "full"]
const eachFails = (add: (error: string) => Any, process: Any) =>
  Effect.forEach(errors, (error) => Effect.andThen(add(error), Effect.flip(process)))

const jobs = DJobs.make("jobs", { value })
const queue = DQueue.make("queue", { value, maxDeliveries: 1 })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]), maxDeliveries: 1 })
const topic = DTopic.make("topic", { value })

it.each<readonly [string, Any]>([
  ["dead jobs", eachFails((error) => jobs.add(error, { maxAttempts: 1 }), jobs.process(Effect.fail))],
  ["dead letters", eachFails((error) => queue.offer(error), queue.process(Effect.fail))],
  [
    "dead letters",
    eachFails(
      (error) => space.out([error]),
      space.process([any], ([error]) => Effect.fail(error))
    )
  ],
  [
    "dead letters",
    Effect.flatMap(Effect.tap(topic.subscribe("a"), topic.publishAll(errors)), ({ deadLetters, worker }) =>
      Effect.raceFirst(
        worker(({ value }) => Effect.fail(value), { retry: Schedule.recurs(0) }),
        until(deadLetters(), ({ length }) => length === errors.length, { pause: Effect.sleep(20) })
      )
    )
  ],
  ["failed executions", executions("failed", ...errors.map((error) => step(Effect.fail(error))))("Pay")]
])("%s are counted by their errors (%#)", (noun, plant) =>
  simulate(
    Effect.gen(function* () {
      yield* runThenWait(plant, "1 second")
      const lines = (yield* problems).map(problemLine)
      expect(lines).toEqual([expect.stringMatching(`^refused · .*: 5 ${noun}, 3 of them with this error · `)])
      for (const other of ["1 with: timeout", "1 with: full"]) expect(lines[0]).toContain(other)
    })
  )
)

it("a line names three errors, and says if it has not read all", () => {
  const { describe } = failuresOf(["a", "b", "outer, caused by b", "c", "d", undefined], (each) => each)
  expect(describe("9 dead", 9, "Here")).toEqual({
    cause: "b",
    message: "9 dead, 2 of the 6 that were read with this error",
    detail: "Here. Also 1 with: a; 1 with: c; 2 with other errors"
  })
  expect(failuresOf(["a", "a"], (each) => each).describe("2 dead", 2)).toEqual({ cause: "a", message: "2 dead" })
})

const headlines = Effect.map(problems, (all) => all.map(headline))

it("many dead jobs don't hide the older ones of another name", () =>
  simulate(
    Effect.gen(function* () {
      const die = (_tag: "Digest" | "Welcome") =>
        Effect.andThen(mails.add({ _tag }, { maxAttempts: 1 }), Effect.flip(mails.process(() => Effect.fail(_tag))))
      yield* runThenWait(die("Welcome"), "1 second")
      yield* runThenWait(Effect.replicateEffect(die("Digest"), 100), 0)
      expect(yield* headlines).toEqual(['mails, jobs "Digest": 100 dead jobs', 'mails, jobs "Welcome": 1 dead job'])
    })
  ))

it("the dead jobs of many names share a line", () =>
  simulate(
    Effect.gen(function* () {
      const named = DJobs.make("named", { value: Schema.Struct({ _tag: Schema.String }) })
      const add = (n: number) => named.add({ _tag: `kind ${n}` }, { maxAttempts: 1 })
      yield* runThenWait(
        Effect.forEach(Array.range(1, 23), (n) => Effect.andThen(add(n), Effect.flip(named.process(Effect.fail)))),
        0
      )
      expect((yield* headlines).slice(19)).toEqual([expect.stringMatching(/: 1 dead job$/), "named: 3 more dead jobs"])
    })
  ))

it("a check that has not read all dead work says so", () =>
  simulate(
    inProcess(
      Effect.gen(function* () {
        const firstTwo = (queue: typeof jobs | typeof mails) =>
          Effect.map(
            Effect.flatMap(queue.counts, (counts) => deadJobProblems({ name: queue.name, counts }, 2)),
            (all) => all.map(({ message }) => message)
          )
        yield* eachFails(() => jobs.add("no", { maxAttempts: 1 }), jobs.process(Effect.fail))
        expect(yield* firstTwo(jobs)).toEqual(["5 dead jobs, 2 of the 2 that were read with this error"])
        yield* eachFails(() => mails.add({ _tag: "Digest" }, { maxAttempts: 1 }), mails.process(Effect.fail))
        expect(yield* firstTwo(mails)).toEqual(["at least 2 dead jobs", "3 more dead jobs"])

        yield* Effect.all([topic.subscribe("a"), topic.subscribe("b"), topic.publishAll(errors)])
        yield* Effect.replicateEffect(Effect.andThen(giveUp(topic, "a"), giveUp(topic, "b")), 3)
        const letters = yield* InspectTopics.deadBySubscription("topic", 9, 2)
        expect(Array.fromIterable(letters).map(([name, { found, hasMore }]) => [name, found.length, hasMore])).toEqual([
          ["a", 2, true],
          ["b", 3, false]
        ])
      })
    )
  ))

it("dead jobs without a name are told from those with one", () =>
  simulate(
    Effect.gen(function* () {
      const mixed = DJobs.make("mixed", { value: Schema.Union([value, Schema.TaggedStruct("Digest", {})]) })
      const die = (job: string | { readonly _tag: "Digest" }) =>
        Effect.andThen(mixed.add(job, { maxAttempts: 1 }), Effect.flip(mixed.process(() => Effect.fail("no"))))
      yield* runThenWait(Effect.forEach(["a", "b", { _tag: "Digest" } as const], die), 0)
      expect(yield* headlines).toEqual(["mixed: 2 dead jobs without a name", 'mixed, jobs "Digest": 1 dead job'])
    })
  ))
