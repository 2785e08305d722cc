/**
 * Tests when a workflow may use the name of a signal, sleep (timer) or step (activity) twice. A replay finds results by
 * name, so a repeated name usually halts the execution. After the rewrite that the error suggests, `resume` must
 * continue it. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Effect, Fiber, Schema } from "effect"
import { Activity, DurableDeferred } from "effect/workflow"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { inOrder, wait3s, inParallel, law, type WorkflowCode } from "./laws.ts"

const inRace = (wait: WorkflowCode, i: number) =>
  DurableDeferred.raceAll({
    name: `iteration ${i}`,
    success: Schema.Any,
    error: Schema.Any,
    effects: [wait, sleep(`limit ${i}`, 61_000)]
  })

const contexts: Record<string, (wait: WorkflowCode, i: number) => WorkflowCode> = {
  "the function": (wait) => wait,
  "a fork": (wait) => Effect.flatMap(Effect.forkChild(wait), Fiber.join),
  "a race": (wait, i) => Effect.raceFirst(wait, sleep(`limit ${i}`, 60_000)),
  "a durable race": inRace,
  "a step": (wait, i) => step(`wait ${i}`, wait),
  "a race in a step": (wait, i) => step(`wait ${i}`, inRace(wait, i)),
  "the second attempt of a retry": (wait, i) =>
    Activity.retry(
      Activity.CurrentAttempt.use((n) => (i === 0 && n === 1 ? Effect.fail("busy") : wait)),
      { times: 1 }
    )
}
for (const [where, inContext] of Object.entries(contexts)) {
  for (const suspends of [false, true])
    law(
      `a loop can't receive a signal twice in ${where}${suspends ? ", with a replay" : ""}`,
      function* ({ does, log }) {
        let nameOf = (_: number) => "payment"
        const iteration = (i: number) =>
          inOrder(inContext(signal(nameOf(i)), i), does(`book ${i}`), suspends ? sleep(`nap ${i}`, 1_500) : Effect.void)
        const app = yield* scenario(() => inOrder(iteration(0), iteration(1)))
        yield* Effect.all([app.work, app.start, app.send("payment"), wait3s, app.resume, wait3s])
        assert.match((yield* app.job)!.failure!, /received the signal "payment" already.*add the index/)
        nameOf = (i) => (i === 0 ? "payment" : `payment ${i}`)
        yield* Effect.all([app.resume, wait3s])
        assert.deepStrictEqual([yield* app.state, log], ["suspended", ["book 0"]])
        yield* Effect.all([app.send("payment 1"), app.result])
        assert.deepStrictEqual(log, ["book 0", "book 1"])
      }
    )

  law(`two parallel branches receive the same signal in ${where}, one much later`, function* () {
    const late = inOrder(sleep("nap", 5_000), inContext(signal("go"), 1))
    const app = yield* scenario(() => inOrder(inParallel(inContext(signal("go"), 0), late), sleep("rest", 5_000)))
    yield* Effect.all([app.work, app.start, app.send("go"), app.result])
  })
}

law("a loop may race the same signal against timers until it arrives", function* ({ log, note }) {
  const iteration = (i: number) => Effect.raceFirst(signal("cancel"), Effect.as(sleep(`day ${i}`, 2_000), "day"))
  const app = yield* scenario(() =>
    inOrder(...[0, 1].map((i) => Effect.tap(iteration(i), (end) => step(`${i}`, note(end)))))
  )
  yield* Effect.all([app.work, app.start, wait3s, app.send("cancel"), app.result])
  assert.deepStrictEqual(log, ["day", "cancel"])
})

for (const [seconds, expected] of [
  [8, "b"],
  [12, "late"]
] as const)
  law(`two races share a 10 s timer, which decides about a signal at ${seconds} s`, function* ({ does }) {
    const limit = Effect.as(sleep("limit", 10_000), "late")
    const first = inOrder(Effect.raceFirst(signal("a"), limit), does("ask b"))
    const app = yield* scenario(() => Effect.andThen(first, Effect.raceFirst(signal("b"), limit)))
    yield* Effect.all([app.work, app.start, Effect.delay(app.send("a"), 5_000)])
    yield* Effect.delay(app.send("b"), (seconds - 5) * 1_000)
    assert.strictEqual(yield* app.result, expected)
  })

interface Rewrite {
  readonly refused: WorkflowCode
  readonly advice: string
  readonly mended: WorkflowCode
  /** The work of both versions together. */
  readonly work: ReadonlyArray<string>
}

const retry = (self: WorkflowCode) => Activity.retry(self, { times: 3 })
const permit = Coordination.semaphore("permits", { permits: 2 }).take()

/** `work` logs its name, and fails in the first `failures` attempts. */
const rewrites: Record<string, (work: (name: string, failures?: number) => WorkflowCode) => Rewrite> = {
  "a wait after a released lock": (work) => ({
    refused: step("call", inOrder(Lock.write("/token").withLock(Effect.void), signal("hook"))),
    advice: "Effect.andThen(stepWithLock, wait)",
    mended: Effect.andThen(step("call", Lock.write("/token").withLock(work("call"))), signal("hook")),
    work: ["call"]
  }),
  "a retry under a permit": (work) => ({
    refused: step("call", permit.withLock(retry(step("inner", work("call", 1))))),
    advice: "Activity.retry(stepWithLock, { times: 3 })",
    mended: retry(step("call", permit.withLock(work("call", 1)))),
    work: ["call", "call"]
  }),
  "a wait for a signal after a race for it": (work) => {
    const approved = (hook: WorkflowCode) =>
      inOrder(Effect.raceFirst(hook, sleep("reminder", 60_000)), hook, step("ship", work("ship")))
    return {
      refused: approved(signal("hook")),
      advice: "fork the wait once",
      mended: Effect.flatMap(Effect.forkChild(signal("hook")), (fiber) => approved(Fiber.join(fiber))),
      work: ["ship"]
    }
  },
  "one deadline in parallel races": (work) => {
    const races = (limit: WorkflowCode) =>
      inOrder(
        inParallel(...["a", "b"].map((name) => Effect.raceFirst(signal(name), limit))),
        step("close", work("close"))
      )
    return {
      refused: races(sleep("limit", 10_000)),
      advice: "fork the wait once",
      mended: Effect.flatMap(Effect.forkChild(sleep("limit", 10_000)), (fiber) => races(Fiber.join(fiber))),
      work: ["close"]
    }
  },
  "one step in two branches": (work) => {
    const [user, a, b] = [step("user", work("user")), step("a", work("a")), step("b", work("b"))]
    return {
      refused: inParallel(inOrder(user, a), inOrder(user, b)),
      advice: "Effect.flatMap(step, rest)",
      mended: Effect.flatMap(user, () => inParallel(a, b)),
      work: ["user", "a", "b"]
    }
  },
  "a retry inside a retry": (work) => {
    const inner = (name: string) => inOrder(retry(step(name, work("download"))), step("upload", work("upload", 1)))
    return {
      refused: retry(inner("download")),
      advice: "to the later names, or the outer Activity.CurrentAttempt",
      mended: retry(Activity.CurrentAttempt.use((n) => inner(n === 1 ? "download" : `download ${n}`))),
      work: ["download", "upload", "download", "upload"]
    }
  },
  "a retry inside a retry, whose result can be reused,": (work) => {
    const [download, upload] = [retry(step("download", work("download"))), step("upload", work("upload", 1))]
    return {
      refused: retry(inOrder(download, upload)),
      advice: "Effect.flatMap(step, rest)",
      mended: Effect.flatMap(download, () => retry(upload)),
      work: ["download", "upload", "upload"]
    }
  }
}
for (const [what, rewriteOf] of Object.entries(rewrites))
  law(`${what} is refused, and continues after the rewrite that its error suggests`, function* ({ log, note }) {
    const { advice, mended, refused, work } = rewriteOf((name, failures = 0) =>
      Effect.andThen(
        note(name),
        Activity.CurrentAttempt.use((n) => (n > failures ? Effect.void : Effect.fail("down")))
      )
    )
    let code = refused
    const app = yield* scenario(() => code)
    yield* Effect.all([app.work, app.start, app.send("hook"), wait3s])
    assert.include((yield* app.job)!.failure!, advice)
    code = mended
    yield* Effect.all([app.resume, app.result])
    assert.deepStrictEqual(log, work)
  })
