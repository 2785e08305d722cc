/** Tests the rules of `WeftWorkflow` that depend on the store: transactions, wake-ups, time and expiry. */
import { strict as assert } from "node:assert"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import * as Activity from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import {
  asTimePasses,
  executions,
  loggedStep,
  race,
  scenario,
  signal,
  sleep,
  transactional,
  waitUntil
} from "./support.ts"

const counter = DCounter.make("law-workflow")

const undone = <R>(self: Effect.Effect<unknown, never, R>) =>
  Effect.flip(Tx.transact(Effect.andThen(self, Effect.fail("no"))))

const laws = [
  {
    name: "workflows: concurrent starts respect the limit of an open key, in order, and leave no entry of it",
    run: Effect.gen(function* () {
      const log: Array<string> = []
      const it = yield* scenario((key) =>
        Effect.all([loggedStep(log, `${key} begins`), signal("go"), loggedStep(log, `${key} ends`)])
      )
      const limited = (onFull: "wait" | "skip" | "interrupt") =>
        WeftWorkflow.withScheduling(it.workflow, () => ({ open: { key: "one", onFull } }))
      const start = (key: string, onFull: Parameters<typeof limited>[0] = "wait") =>
        it.call(limited(onFull).execute({ key }, { discard: true }))
      const line = it.call(Stream.runCollect(WeftWorkflow.list(it.workflow, { key: "one" })))
      const untilLogged = (count: number) =>
        waitUntil(
          `${count} steps`,
          Effect.sync(() => log.length >= count)
        )
      yield* undone(start("undone"))
      yield* Effect.all([it.work, Effect.forEach(["a", "b", "c", "d"], (key) => start(key), { concurrency: 4 })])
      yield* start("skipped", "skip")
      const order = yield* line
      const keys = order.map(({ payload }) => Option.getOrThrow(payload).key)
      assert.deepEqual(keys.toSorted(), ["a", "b", "c", "d"])
      for (const { id } of order.slice(0, 3).toReversed())
        yield* Tx.transact(executions.signal(["Law", id], "go", { value: "go" }))
      yield* Effect.all([untilLogged(7), start("newest", "interrupt"), untilLogged(8)])
      const steps = keys.flatMap((key) => [`${key} begins`, `${key} ends`])
      assert.deepEqual(log, [...steps.slice(0, 7), "newest begins"])
      assert.equal(yield* it.call(WeftWorkflow.interruptAll(it.workflow, { key: "one" })), 1)
      yield* waitUntil(
        "the key is gone",
        Effect.map(executions.places.map.size, (size) => size === 0)
      )
      assert.equal(yield* executions.ended.size, 6)
    })
  },
  {
    name: "workflows: wake-ups and new executions take turns",
    run: Effect.gen(function* () {
      const log: Array<string> = []
      const it = yield* scenario(
        (key) => Effect.andThen(key.startsWith("old") ? signal("go") : Effect.void, loggedStep(log, key.slice(0, 3))),
        { concurrency: 1 }
      )
      const start = (key: string) => it.call(it.workflow.execute({ key }, { discard: true }))
      const queue = executions.queue("Law")
      const ids = yield* Effect.forEach(["old 1", "old 2", "old 3"], start)
      const { stop } = yield* it.work
      yield* waitUntil(
        "all are suspended",
        Effect.map(queue.counts, ({ delayed }) => delayed === 3)
      )
      yield* stop
      yield* Effect.forEach(["new 1", "new 2", "new 3"], start)
      yield* Effect.forEach(ids, (id) => Tx.transact(executions.signal(["Law", id], "go", { value: "go" })))
      yield* it.work
      yield* waitUntil(
        "all have ended",
        Effect.map(executions.ended.size, (size) => size === 6)
      )
      assert.deepEqual(log, ["old", "new", "old", "new", "old", "new"])
    })
  },
  {
    name: "workflows: starts, signals and interrupts join the caller's transaction, and a replay repeats no step",
    run: Effect.gen(function* () {
      const log: Array<string> = []
      const it = yield* scenario(() => Effect.andThen(loggedStep(log, "first"), signal("go")))
      yield* it.work
      yield* undone(it.start)
      assert.equal(yield* it.job, undefined)
      assert.match(String(yield* Effect.exit(Tx.transact(it.result))), /a transaction can't wait for it/)
      yield* Tx.transact(it.start)
      yield* it.reaches("suspended")
      yield* undone(Effect.andThen(it.send("go", "undone"), it.interrupt))
      assert.equal(yield* it.state, "suspended")
      yield* Tx.transact(Effect.andThen(it.send("go", "kept"), it.send("go", "too late")))
      assert.deepEqual([yield* it.result, yield* it.result, log], ["kept", "kept", ["first"]])
    })
  },
  {
    name: "workflows: a transactional step writes only if it succeeds, and waits for data even if its process stops",
    run: Effect.gen(function* () {
      const fails = transactional("fails", Effect.andThen(counter.add(100), Effect.fail("no")))
      const takes = Effect.gen(function* () {
        yield* counter.add(-2)
        yield* Tx.check((yield* counter.get) >= 0)
      })
      const it = yield* scenario(() =>
        Effect.all([Effect.flip(fails), transactional("a", takes), transactional("b", takes)])
      )
      const { stop } = yield* it.work
      yield* it.start
      yield* it.reaches("suspended")
      yield* counter.add(3)
      yield* waitUntil(
        "the step has taken 2",
        Effect.map(counter.get, (left) => left === 1)
      )
      yield* it.reaches("suspended")
      yield* it.work
      yield* stop
      yield* counter.add(1)
      assert.deepEqual([yield* it.result, yield* counter.get], [["no", null, null], 0])
    })
  },
  {
    name: "workflows: code that can't read a stored result stalls the execution, and a rollback lets it continue",
    run: Effect.gen(function* () {
      const log: Array<string> = []
      let success: Schema.Codec<any> = Schema.String
      const it = yield* scenario(() =>
        Workflow.withCompensation(Effect.void, () => loggedStep(log, "undo")).pipe(
          Effect.andThen(Activity.make({ name: "price", success, execute: Effect.succeed("ten") })),
          Effect.tap(signal("go"))
        )
      )
      yield* Effect.all([it.work, it.start, it.reaches("suspended")])
      success = Schema.Int
      yield* it.send("go")
      yield* waitUntil(
        "it stalls",
        Effect.map(it.job, (job) => job?.failure !== undefined)
      )
      assert.match((yield* it.job)!.failure!, /can't read the stored outcome of the step "price"/)
      success = Schema.String
      assert.deepEqual([yield* asTimePasses(it.result), log], ["ten", []])
    })
  },
  {
    name: "workflows: an interrupt reaches the children, and a compensation that waits holds back the next one",
    run: Effect.gen(function* () {
      const log: Array<string> = []
      const child = yield* scenario(() => signal("never"), { workflow: "Child" })
      const it = yield* scenario(() =>
        Effect.all([
          Workflow.withCompensation(Effect.void, () => Effect.sync(() => void log.push("release"))),
          Workflow.withCompensation(Effect.void, () => Effect.andThen(signal("back"), loggedStep(log, "refund"))),
          child.workflow.execute({ key: "a" }),
          loggedStep(log, "ship")
        ])
      )
      yield* Effect.all([it.work, child.work, it.start, child.reaches("suspended"), it.interrupt])
      yield* Effect.all([child.reaches("ended"), it.reaches("suspended")])
      assert.deepEqual(log, [])
      yield* it.send("back")
      const exit = yield* Effect.exit(it.result)
      assert.deepEqual(
        [Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause), log],
        [true, ["refund", "release"]]
      )
    })
  },
  {
    name: "workflows: a time limit and a signal count in the order of their times, even if no worker ran in between",
    run: Effect.gen(function* () {
      const limit = (millis: number) => Effect.as(sleep("limit", millis), "limit")
      const late = yield* scenario(() => race(signal("approved"), limit(1_100)), { workflow: "Late" })
      const inTime = yield* scenario(() => race(limit(1_400), signal("approved")), { workflow: "InTime" })
      for (const it of [late, inTime]) {
        const { stop } = yield* it.work
        yield* Effect.all([it.start, it.reaches("suspended"), stop])
      }
      yield* Effect.all([
        TestClock.adjust(1_200),
        late.send("approved"),
        inTime.send("approved"),
        TestClock.adjust(300)
      ])
      yield* Effect.all([late.work, inTime.work])
      assert.deepEqual(yield* Effect.all([late.result, inTime.result]), ["limit", "approved"])
    })
  },
  {
    name: "workflows: an execution expires after its end, and so does a signal whose execution never starts",
    run: Effect.gen(function* () {
      const log: Array<string> = []
      const body = () =>
        Effect.all([sleep("longer than keep", 1_100), loggedStep(log, "ran"), signal("early")], { discard: true })
      const it = yield* scenario(body, { keep: 500 })
      const never = yield* scenario(body, { keep: 500, workflow: "Never" })
      yield* Effect.all([it.send("early"), never.send("early"), it.work, it.start, it.reaches("suspended")])
      yield* TestClock.adjust(1_100)
      yield* Effect.all([
        it.reaches("ended", 10),
        it.send("after the end"),
        TestClock.adjust(500),
        it.reaches("none", 50)
      ])
      yield* waitUntil(
        "the signal is deleted",
        Effect.map(executions.journal.size, (size) => size === 0),
        50
      )
      assert.deepEqual([yield* executions.ended.size, yield* it.job, log], [0, undefined, ["ran"]])
      yield* Effect.all([
        it.send("early"),
        it.start,
        it.reaches("suspended"),
        TestClock.adjust(1_100),
        it.reaches("ended", 10)
      ])
      assert.deepEqual(log, ["ran", "ran"])
    })
  }
]

export const workflowLaws: ReadonlyArray<Law> = laws.map(({ name, run }) => ({ name, run: Effect.scoped(run) }))
