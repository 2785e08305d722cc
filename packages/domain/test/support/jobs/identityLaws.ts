/** Tests that each added value is a job of its own, also if several share an id. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { OnWait } from "../../../src/stm/waiting/OnWait.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (
  name: string,
  options?: { readonly keepCompleted?: number; readonly retry?: typeof Schedule.forever }
) => {
  const value = Schema.String
  const jobs = DJobs.make(`law-${name}`, { value: ofKind(value), result: value, retry: Schedule.recurs(0), ...options })
  const parents = DJobs.make(`law-${name} parents`, { value })
  return {
    jobs,
    parents,
    addParent: (id: string, children: string, rest?: DJobs.AddOptions) =>
      parents.add("", { id, children: children.split(" ").map(jobs.ref), ...rest }),
    /** What a parent has of its children: their results, or else their states. */
    seenBy: (id: string) =>
      Effect.map(jobs.childrenOf(parents.ref(id)), (all) =>
        all.map(({ result, state }) => Option.getOrElse(result, () => state)).join(" ")
      ),
    /** Runs the next job, whose result is its value, and `steps` during that run. */
    during: <E>(steps: (run: DJobs.Run<string>) => Effect.Effect<unknown, E, Store>) =>
      jobs.process((value, run) => Effect.as(steps(run), value)),
    /** Completes jobs until none waits, and returns their values. */
    runAll: Effect.suspend(() => {
      const ran: Array<string> = []
      return Effect.map(
        drain(jobs, (value) => {
          ran.push(value)
          return value
        }),
        () => ran.join(" ")
      )
    })
  }
}

/** Starts a fiber that waits for a result, or for why there is none. Returns when that fiber waits. */
const startWaiter = Effect.fnUntraced(function* (jobs: ReturnType<typeof make>["jobs"], id: string) {
  let isWaiting = false
  const outcome = Effect.catchTag(jobs.awaitResult(id), "NoJobResult", ({ state }) => Effect.succeed(state))
  const fiber = yield* Effect.forkDetach(Effect.provideService(outcome, OnWait, () => void (isWaiting = true)))
  yield* waitUntil(
    "the caller waits",
    Effect.sync(() => isWaiting)
  )
  return Fiber.join(fiber)
})

const debounce = { onDuplicate: "debounce", delay: 0 } as const

export const identityLaws: ReadonlyArray<Law> = [
  {
    name: "callers that keep adding an id each get the result of their value, or of the one that replaced it",
    run: Effect.gen(function* () {
      const { during, jobs } = make("shared-results")
      const request = (value: string) => Effect.andThen(jobs.add(value, { id: "a" }), startWaiter(jobs, "a"))
      let waiters = [yield* request("0")]
      for (const n of [1, 2, 3]) {
        const earlier = waiters
        const result = yield* during(() =>
          Effect.map(Effect.forEach([`old ${n}`, `${n}`], request), (added) => (waiters = added))
        )
        assert.equal(result, `${n - 1}`)
        for (const waiter of earlier) assert.equal(yield* waiter, result)
      }
      yield* jobs.cancel("a")
      assert.deepEqual(yield* Effect.all(waiters), ["cancelled", "cancelled"])
    })
  },
  {
    name: "a waiter gets the outcome of its job, even if the commit that ends the job adds its id again",
    run: Effect.gen(function* () {
      const { during, jobs } = make("added-again")
      yield* jobs.add("today", { id: "a" })
      const waiter = yield* startWaiter(jobs, "a")
      const again = jobs.add("tomorrow", { id: "a", delay: "1 day" })
      yield* during((run) => Tx.transact(Effect.andThen(run.complete("today"), again)))
      assert.equal(yield* waiter, "today")
    })
  },
  {
    name: "an id names the newest job, and a cancel ends it for its waiters and its parents",
    run: Effect.gen(function* () {
      const { addParent, during, jobs, parents, runAll, seenBy } = make("newest-cancelled")
      yield* jobs.add("first", { id: "a" })
      const steps = Effect.gen(function* () {
        yield* jobs.add("second", { id: "a" })
        const { state, value } = Option.getOrThrow(yield* jobs.get("a"))
        assert.deepEqual([state, value, (yield* jobs.counts).blocked], ["blocked", Option.some("second"), 1])
        yield* addParent("p", "a")
        const waiter = yield* startWaiter(jobs, "a")
        yield* Effect.andThen(jobs.cancel("a"), jobs.add("third", { id: "a" }))
        return waiter
      })
      let waiter: Effect.Effect<unknown, unknown> = Effect.void
      yield* during(() => Effect.map(steps, (started) => (waiter = started)))
      assert.deepEqual([yield* waiter, yield* seenBy("p")], ["cancelled", "cancelled"])
      yield* expectStates(parents, { p: "dead" })
      assert.equal(yield* runAll, "third")
    })
  },
  {
    name: "a parent waits for the value that its child's id had when the parent was added",
    run: Effect.gen(function* () {
      const { addParent, during, jobs, parents, runAll, seenBy } = make("parent-of-next")
      yield* jobs.add("old", { id: "a" })
      for (const id of ["before", "again"]) yield* addParent(id, "a")
      const steps = [jobs.add("new", { id: "a" }), addParent("after", "a"), parents.remove("again")]
      yield* during(() => Effect.all([...steps, addParent("again", "a")]))
      yield* expectStates(parents, { before: "waiting", after: "blocked", again: "blocked" })
      yield* runAll
      assert.deepEqual(yield* Effect.forEach(["before", "after", "again"], seenBy), ["old", "new", "new"])
    })
  },
  {
    name: "the parents of a job go to the newer job that replaces it, or that follows when it is dead",
    run: Effect.gen(function* () {
      const dies = make("inherits-dead")
      yield* Effect.andThen(dies.jobs.add("old", { id: "a" }), dies.addParent("p", "a"))
      yield* Effect.flip(dies.during(() => Effect.andThen(dies.jobs.add("new", { id: "a" }), Effect.fail("no"))))
      assert.deepEqual([yield* dies.runAll, yield* dies.seenBy("p")], ["new", "new"])

      const { addParent, during, jobs, runAll, seenBy } = make("inherits-replaced")
      yield* Effect.andThen(jobs.add("old", { id: "a" }), addParent("p", "a"))
      yield* during((run) => Effect.all([jobs.add("next", { id: "a" }), addParent("q", "a"), run.postpone("1 day")]))
      yield* jobs.add("newest", { id: "a", ...debounce })
      assert.deepEqual([yield* runAll, yield* seenBy("p"), yield* seenBy("q")], ["newest", "newest", "newest"])
    })
  },
  {
    name: "a parent of a unique child that is done and gone gets its outcome",
    run: Effect.gen(function* () {
      const { addParent, jobs, parents, runAll, seenBy } = make("unique-child", { keepCompleted: 0 })
      yield* jobs.add("rate", { id: "kept", uniqueFor: "1 hour", keepResult: "1 hour" })
      yield* jobs.add("", { id: "taken", uniqueFor: "1 hour" })
      yield* runAll
      yield* addParent("p", "kept taken")
      yield* expectStates(parents, { p: "waiting" })
      assert.equal(yield* seenBy("p"), "rate completed")
    })
  },
  {
    name: "a parent that is still blocked waits for a child that is retried, and gets its new result",
    run: Effect.gen(function* () {
      const { addParent, jobs, parents, runAll, seenBy } = make("retried-child")
      for (const id of ["a", "b"]) yield* jobs.add(id, { id })
      yield* parents.add("", { id: "ahead", group: "g" })
      yield* Effect.all([addParent("blocked", "a b"), addParent("queued", "a", { group: "g" }), addParent("on", "a")])
      yield* jobs.process(() => Effect.succeed("wrong"))
      yield* addParent("late", "a b")
      yield* TestClock.adjust(1)
      yield* jobs.retry("a")
      yield* jobs.process(Effect.succeed)
      assert.deepEqual((yield* drain(parents)).toSorted(), ["ahead", "on"])
      assert.equal(yield* runAll, "a")
      assert.deepEqual(yield* Effect.forEach(["blocked", "late", "queued"], seenBy), ["a b", "a b", "a"])
      assert.equal((yield* parents.counts).waiting, 3)
    })
  },
  {
    name: "a dead parent gets the result of a cancelled child that is retried",
    run: Effect.gen(function* () {
      const { addParent, jobs, parents, runAll, seenBy } = make("retried-flow")
      yield* Effect.all([jobs.add("a", { id: "a" }), addParent("p", "a"), jobs.cancel("a")])
      yield* Effect.andThen(jobs.retry("a"), parents.retry("p"))
      yield* expectStates(parents, { p: "blocked" })
      yield* runAll
      yield* expectStates(parents, { p: "waiting" })
      assert.equal(yield* seenBy("p"), "a")
    })
  },
  {
    name: "`retry` or a debounced add during a run overrides the `postpone` or the backoff of that run",
    run: Effect.gen(function* () {
      const { during, jobs, runAll } = make("wake-up", { retry: Schedule.spaced("1 day") })
      const paid = jobs.add("paid", { id: "a", ...debounce })
      const cases: ReadonlyArray<readonly [string, Parameters<typeof during<unknown>>[0]]> = [
        ["look", (run) => Effect.andThen(run.postpone("1 day"), Effect.map(jobs.retry("a"), assert.ok))],
        ["paid", (run) => Effect.andThen(run.postpone("1 day"), paid)],
        ["paid", (run) => Effect.andThen(paid, run.postpone("1 day"))],
        ["paid", () => Effect.andThen(paid, Effect.fail("no"))]
      ]
      for (const [expected, steps] of cases) {
        yield* jobs.add("look", { id: "a" })
        yield* Effect.ignore(during(steps))
        assert.equal(yield* runAll, expected)
        assert.equal((yield* jobs.counts).delayed, 0)
      }
    })
  },
  {
    name: "a job that is added while its id runs has its position in its group from its commit on",
    run: Effect.forEach(["g", "other"], (group) =>
      Effect.gen(function* () {
        const { during, jobs, runAll } = make(`next-in-${group}`)
        yield* jobs.add("a1", { id: "a", group })
        const add = (value: string) => jobs.add(value, { id: value[0]!, group: "g" })
        const isNoneWaiting = Effect.map(jobs.counts, ({ waiting }) => assert.equal(waiting, 0))
        yield* during(() => Effect.andThen(Effect.forEach(["a2", "b", "a3", "c"], add), isNoneWaiting))
        assert.equal(yield* runAll, "a3 b c")
      })
    )
  },
  {
    name: "a generated id finds its job in every state, with any priority, and can be added again",
    run: Effect.forEach([0, -1.5, 1e21], (priority) =>
      Effect.gen(function* () {
        const { during, jobs, runAll } = make(`generated ${priority}`, { retry: Schedule.spaced(100) })
        const id = yield* jobs.add("first", { priority, delay: 100 })
        for (const _ of [1, 2]) {
          yield* expectStates(jobs, { [id]: "delayed" })
          yield* TestClock.adjust(100)
          yield* Effect.flip(during(() => Effect.andThen(expectStates(jobs, { [id]: "active" }), Effect.fail("no"))))
        }
        yield* jobs.remove(id)
        const plain = yield* jobs.add("first", { priority })
        yield* expectStates(jobs, { [id]: undefined, [plain]: "waiting" })
        assert.equal((yield* jobs.submit("dropped", { id: plain })).outcome, "kept")
        yield* during((run) => jobs.add("second", { id: run.id }))
        assert.deepEqual([yield* runAll, yield* jobs.awaitResult(plain)], ["second", "second"])
      })
    )
  },
  {
    name: "large values that share an id stay apart, also over an export, and leave nothing behind",
    run: Effect.gen(function* () {
      const { during, jobs, runAll } = make("large-values", { keepCompleted: 0 })
      const [first, second, third] = ["a", "b", "c"].map((letter) => letter.repeat(5_000)) as [string, string, string]
      yield* jobs.add("small", { id: "a" })
      yield* jobs.add(first, { id: "a", onDuplicate: "replace" })
      yield* failNext(jobs)
      yield* jobs.retry("a")
      let text = ""
      const steps = Effect.andThen(
        Effect.forEach([second, third], (value) => jobs.add(value, { id: "a" })),
        Effect.map(exportText([jobs]), (exported) => (text = exported))
      )
      assert.equal(yield* during(() => steps), first)
      assert.equal(yield* runAll, third)
      assert.doesNotMatch(yield* exportText([jobs]), /aaa|bbb|ccc/)
      assert.equal(yield* inNewStore(Effect.andThen(importText([jobs], text), runAll)), `${first} ${third}`)
    })
  }
]
