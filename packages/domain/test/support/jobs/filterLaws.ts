/** Tests for finding jobs by a filter, and for changing many jobs or a whole flow. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) =>
  DJobs.make(name, { value: ofKind(Schema.Int), result: Schema.Int, retry: Schedule.spaced("1 hour") })
type Jobs = ReturnType<typeof make>

const numbered = (length: number) => Array.from({ length }, (_, value) => ({ value, id: `j${value}` }))

/** Returns the ids that match, from pages of two. */
const idsOf = Effect.fnUntraced(function* <A>(jobs: DJobs.DJobs<A, any>, filter: DJobs.Filter<A>) {
  const all: Array<DJobs.Job<A>> = []
  for (let before = -1; before < all.length;) {
    before = all.length
    all.push(...(yield* jobs.list(filter, { after: all.at(-1), limit: 2 })))
  }
  return all.map(({ id }) => id).join(" ")
})

const failWith = (jobs: Jobs, error: string) => Effect.flip(jobs.process(() => Effect.fail(error)))

export const filterLaws: ReadonlyArray<Law> = [
  {
    name: "a filter finds jobs by state, group, time, error and value, page by page",
    run: Effect.gen(function* () {
      const jobs = make("law-find")
      yield* jobs.addMany([
        { id: "dead", value: 1, maxAttempts: 1, group: "a" },
        { id: "failing", value: 2 }
      ])
      yield* TestClock.setTime(10)
      yield* Effect.andThen(failWith(jobs, "timeout"), failWith(jobs, "HTTP 500"))
      yield* jobs.addMany(numbered(40).map((job) => ({ ...job, group: job.value < 38 ? undefined : "a" })))
      const expected: ReadonlyArray<readonly [DJobs.Filter<number>, string]> = [
        [{ group: "a" }, "j38 j39 dead"],
        [{ group: "a", state: ["dead", "blocked"] }, "j39 dead"],
        [{ error: true }, "failing dead"],
        [{ error: "500" }, "failing"],
        [{ added: { before: 10 } }, "failing dead"],
        [{ added: { from: new Date(10) }, where: (n) => n % 13 === 2 }, "j2 j15 j28"],
        [{ ready: { from: 11 } }, "failing"],
        [{ finished: { from: 10, before: 11 } }, "dead"],
        [{ finished: { before: 10 } }, ""]
      ]
      for (const [filter, ids] of expected) assert.equal(yield* idsOf(jobs, filter), ids, JSON.stringify(filter))
    })
  },
  {
    name: "`retryAll` runs the failing jobs now, each once although they fail again, and resumes at its cursor",
    run: Effect.gen(function* () {
      const jobs = make("law-run-now")
      yield* jobs.addMany(numbered(18))
      yield* Effect.replicateEffect(failNext(jobs), 18)
      yield* jobs.add(0, { id: "later", delay: "1 day" })
      yield* jobs.repeat("schedule", "2 hours", 0)
      yield* TestClock.adjust(1)
      const filter = { state: "delayed", error: true } as const
      const stop = (at: DJobs.BulkProgress) => (at.changed > 0 ? Effect.fail(at) : Effect.void)
      const stopped = (yield* Effect.flip(jobs.retryAll(filter, { onProgress: stop }))) as DJobs.BulkProgress
      assert.deepEqual([stopped.changed, (yield* jobs.counts).waiting], [16, 16])
      yield* Effect.replicateEffect(failNext(jobs), 2)
      const from = stopped.cursor
      yield* expectRefusal(jobs.retryAll("delayed", { from }), "InvalidInput", /cursor/)
      assert.equal(yield* jobs.retryAll(filter, { from }), 18)
      assert.equal(yield* idsOf(jobs, { state: "delayed" }), "j0 j1 schedule later")
      assert.deepEqual([yield* jobs.retryAll("delayed"), yield* jobs.removeAll("delayed")], [3, 0])
    })
  },
  {
    name: "`cancelAll` and `removeAll` change only what matches, and no job that they have unblocked",
    run: Effect.gen(function* () {
      const jobs = make("law-cancel-all")
      yield* jobs.addMany(numbered(6).map((job) => ({ ...job, group: job.value < 3 ? "a" : "b" })))
      yield* jobs.add(6, { id: "j6", group: "b", delay: 1_000 })
      assert.equal(yield* jobs.cancelAll({ state: ["waiting", "delayed"], where: (n) => n < 3 }), 1)
      const whileOneRuns = Effect.flatMap(jobs.cancelAll({ group: "b" }), (count) =>
        Effect.sync(() => {
          assert.equal(count, 4)
          return 0
        })
      )
      yield* Effect.ignore(jobs.process(() => whileOneRuns))
      assert.equal(yield* idsOf(jobs, { state: "cancelled" }), "j0 j3 j4 j5 j6")
      assert.equal(yield* Tx.transact(Effect.andThen(jobs.add(7, { group: "b" }), jobs.removeAll({ group: "b" }))), 5)
      assert.equal(yield* idsOf(jobs, {}), "j1 j2 j0")
    })
  },
  {
    name: "of two jobs with one id, `cancelAll` ends only the one that matches",
    run: Effect.gen(function* () {
      const jobs = make("law-cancel-one")
      for (const [cancelled, ran] of [
        [1, [2]],
        [2, [1]]
      ] as const) {
        yield* jobs.add(1, { id: "a" })
        yield* Effect.flip(jobs.process(() => Effect.andThen(jobs.add(2, { id: "a" }), Effect.fail("no"))))
        assert.equal(yield* jobs.cancelAll({ where: (n) => n === cancelled }), 1)
        yield* jobs.retry("a")
        const values: Array<number> = []
        yield* drain(jobs, (value) => values.push(value))
        assert.deepEqual(values, ran)
      }
      yield* expectStates(jobs, { a: "cancelled" })
    })
  },
  {
    name: "a value that `where` cannot read is listed, stays as it is, and fails the call after the others are done",
    run: Effect.gen(function* () {
      const older = DJobs.make("law-where", { value: Schema.Literals(["a", "b"]) })
      const newer = DJobs.make("law-where", { value: Schema.Literals(["a", "b", "c"]) })
      yield* older.addMany((["a", "b"] as const).map((value) => ({ value, id: value })))
      yield* newer.add("c", { id: "c" })
      const filter = { where: (value: string) => value !== "b" }
      const listed = (yield* older.list(filter)).map(({ id, unreadable }) => `${id} ${unreadable !== undefined}`)
      assert.deepEqual(listed, ["a false", "c true"])
      yield* expectRefusal(older.removeAll(filter), "Undecodable", /1 jobs .* "c".* changed 1 others/)
      yield* expectStates(newer, { a: undefined, b: "waiting", c: "waiting" })
    })
  },
  {
    name: "list refuses a group that is undefined, and ignores any other such condition",
    run: Effect.gen(function* () {
      const jobs = make("law-no-group")
      yield* jobs.add(1, { group: "a" })
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(jobs.list({ state: "waiting", group: undefined }), "InvalidInput", /`list` .*`group`/)
      const form = { state: undefined, name: undefined, error: undefined, added: { from: undefined }, ready: undefined }
      assert.equal((yield* jobs.list(form)).length, 1)
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(jobs.retryAll({ state: "dead", finished: { from: undefined } }), "InvalidInput", /`from`/)
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(jobs.cancelAll({ group: "a", name: undefined }), "InvalidInput", /`name`/)
      // @ts-expect-error The types refuse it, too.
      yield* expectRefusal(jobs.removeAll({ group: "a", state: undefined }), "InvalidInput", /`state`/)
    })
  },
  {
    name: "retryAll keeps the order of a group whose jobs have ended in another",
    run: Effect.gen(function* () {
      const jobs = make("law-group-order")
      yield* jobs.addMany(numbered(12).map((job) => ({ ...job, group: "a", maxAttempts: 1 })))
      yield* Effect.replicateEffect(failWith(jobs, "down"), 2)
      yield* TestClock.adjust(5)
      yield* jobs.cancel("j7")
      yield* TestClock.adjust(5)
      yield* jobs.cancelAll({ group: "a" })
      assert.equal(yield* jobs.retryAll({ state: ["cancelled", "dead"], group: "a" }), 12)
      assert.deepEqual(
        yield* Effect.replicateEffect(jobs.process(Effect.succeed), 12),
        numbered(12).map(({ value }) => value)
      )
    })
  },
  {
    name: "a filter that is empty or misspelt changes no job",
    run: Effect.gen(function* () {
      const jobs = make("law-bad-filter")
      const wrong = [{}, { group: undefined }, { added: { from: undefined } }, { state: "dead", grup: "a" }]
      const times = [{ before: "soon" }, { until: 5 }, new Date(5)].map((added) => ({ state: "dead", added }))
      for (const filter of [...wrong, ...times, { flow: "a" }])
        // As a caller without types would.
        yield* expectRefusal(jobs.removeAll(filter as never), "InvalidInput", /filter|flow/)
      yield* expectRefusal(jobs.retryAll({ group: "a" } as never), "InvalidInput", /The state must be/)
    })
  },
  {
    name: "a flow across queues is cancelled from the top and retried from the bottom, without the jobs of others",
    run: Effect.gen(function* () {
      const [leaves, tops] = [make("law-flow-leaves"), make("law-flow-tops")]
      const ids = ["done", "dead", "reused", "both", "shared"]
      yield* leaves.addMany(ids.map((id) => ({ id, value: 1, maxAttempts: 1 })))
      const middle = { id: "middle", children: ids.map(leaves.ref), onChildFailure: "continue" } as const
      yield* tops.add(2, middle)
      yield* tops.add(3, { id: "root", children: [leaves.ref("both"), tops.ref("middle")] })
      yield* tops.add(4, { id: "other", children: [leaves.ref("shared")] })
      yield* Effect.all([leaves.process(Effect.succeed), failNext(leaves), failNext(leaves)])
      yield* leaves.add(5, { id: "reused" })
      assert.equal(yield* tops.cancelAll({ flow: "root" }), 3)
      yield* expectStates(tops, { root: "cancelled", middle: "cancelled", other: "blocked" })
      yield* expectStates(leaves, { both: "cancelled", shared: "waiting", reused: "waiting" })
      yield* leaves.cancel("reused")
      assert.equal(yield* tops.retryAll({ flow: "root" }), 4)
      yield* expectStates(tops, { root: "blocked", middle: "blocked" })
      assert.deepEqual(yield* drain(leaves, (n) => n), ["shared", "dead", "both"])
      const results = (yield* leaves.childrenOf(tops.ref("middle"))).map(({ result }) => Option.getOrNull(result))
      assert.deepEqual(results, [1, 1, null, 1, 1])
      assert.deepEqual(
        (yield* drain(tops, (n) => n)).filter((id) => id !== "other"),
        ["middle", "root"]
      )
    })
  }
]
