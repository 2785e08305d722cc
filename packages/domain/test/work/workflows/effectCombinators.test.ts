/**
 * The guarantees of workflows (GUARANTEES-JOBS.md) must hold with timeouts, streams, scopes, forks and other valid
 * uses of Effect that the random workflows in `programs/` lack. `does(name)` is a step (an activity) that logs its
 * name, and `undone(step, name)` gives a step a compensation (`laws.ts`).
 */
import { assert, expect } from "@effect/vitest"
import { Deferred, Effect, Stream } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { promiseOf, race, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { executeChild, failingStep, inOrder, inParallel, law, wait3s } from "./laws.ts"
import { stableText } from "../../support/stableText.ts"

law(
  "a step that finished after it lost to a promise also loses in each replay",
  function* ({ does, log, slow, undone }) {
    const limited = Effect.raceFirst(undone(slow("charge"), "refund"), Effect.flip(promiseOf(1_000)))
    const decide = Effect.matchEffect(limited, { onSuccess: () => does("ship"), onFailure: () => does("apologize") })
    const app = yield* scenario(() => inOrder(decide, sleep("nap", 10_000), failingStep))
    yield* Effect.all([app.work, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["charge begins", "charge", "apologize", "refund"])
  }
)

law("an execution does not suspend for a signal while its concurrent stream is busy", function* () {
  const first = Stream.make(Effect.asVoid(signal("never")), promiseOf(3_000)).pipe(
    Stream.mapEffect((part) => part, { concurrency: 2, unordered: true }),
    Stream.take(1)
  )
  const app = yield* scenario(() => Stream.runDrain(first))
  yield* Effect.all([app.work, app.start, wait3s, wait3s])
  assert.strictEqual(yield* app.state, "ended")
})

law("a release step in the workflow's scope runs at the end, not at a suspension", function* ({ does, log }) {
  const rented = Workflow.provideScope(Effect.acquireRelease(does("rent"), () => does("return")))
  const app = yield* scenario(() => inOrder(rented, signal("go")))
  yield* Effect.all([app.work, app.start, wait3s])
  assert.deepStrictEqual([yield* app.state, log], ["suspended", ["rent"]])
  yield* Effect.all([app.send("go"), app.result])
  assert.deepStrictEqual(log, ["rent", "return"])
})

law("a compensation registered inside a compensation does not run", function* ({ does, log }) {
  const transfer = Workflow.withCompensation(does("refund"), () => does("take back"))
  const app = yield* scenario(() =>
    inOrder(
      Workflow.withCompensation(does("charge"), () => transfer),
      failingStep
    )
  )
  yield* Effect.all([app.work, Effect.flip(app.result)])
  assert.deepStrictEqual(log, ["charge", "refund"])
})

law("a detached fork starts no step during compensation", function* ({ does, log, slow }) {
  const charge = Workflow.withCompensation(does("charge"), () => Effect.orDie(slow("refund")))
  const app = yield* scenario(() =>
    inOrder(charge, Effect.forkDetach(inOrder(promiseOf(3_000), does("ship"))), failingStep)
  )
  yield* Effect.all([app.work, Effect.flip(app.result)])
  assert.deepStrictEqual(log, ["charge", "refund begins", "refund"])
})

law("an endless retry around one signal halts the execution at maxJournalEntries", function* () {
  const app = yield* scenario(() => Activity.retry(inOrder(signal("go"), Effect.fail("no")), {}), {
    maxJournalEntries: 20
  })
  yield* Effect.all([app.send("go"), app.work, app.start, wait3s])
  assert.match((yield* app.job)!.failure!, /more than 20 times.*add the index/)
  yield* Effect.all([app.interrupt, Effect.exit(app.result)])
})

for (const detached of [false, true])
  law(`a child stopped by a lost race can start again, detached: ${detached}`, function* ({ does, log, undone }) {
    const child = yield* scenario(() => inOrder(undone(does("pack"), "unpack"), sleep("way", 10_000), does("ship")), {
      workflow: "Child"
    })
    const start = (options = {}) => child.workflow.execute({ key: "a" }, { ...options, discard: true })
    const loses = race(inOrder(start(), signal("never")), sleep("limit", 3_000))
    const app = yield* scenario(() => inOrder(loses, start({ detached }), sleep("nap", 3_000), sleep("rest", 30_000)))
    yield* Effect.all([app.work, child.work, app.result])
    assert.deepStrictEqual(log, ["pack", "unpack", "pack", "ship"])
  })

for (const [kind, make] of Object.entries({ plain: step, transactional }))
  for (const millis of [500, 5_000])
    law(
      `a child started in a ${kind} step is interrupted when its branch loses a race after ${millis} ms`,
      function* ({ does, log, undone }) {
        const child = yield* scenario(
          () => inOrder(undone(does("pack"), "unpack"), sleep("way", 10_000), does("ship")),
          {
            workflow: "Child"
          }
        )
        const start = make("start", child.workflow.execute({ key: "a" }, { discard: true }))
        const loses = race(inOrder(start, signal("never")), sleep("limit", millis))
        const app = yield* scenario(() => inOrder(loses, sleep("rest", 30_000)))
        yield* Effect.all([app.work, child.work, app.result])
        assert.deepStrictEqual(log, ["pack", "unpack"])
      }
    )

law("an uninterruptible branch can wait for another branch that awaits a signal", function* () {
  const isReady = yield* Deferred.make<void>()
  const open = Deferred.succeed(isReady, undefined)
  const app = yield* scenario(() =>
    inParallel(inOrder(signal("go"), open), Effect.uninterruptible(Deferred.await(isReady)))
  )
  yield* Effect.all([app.work, app.start, wait3s, app.send("go"), wait3s])
  assert.strictEqual(yield* Effect.ensuring(app.state, open), "ended")
})

law("two compensations both run, although their races have the same name", function* ({ does, log }) {
  const book = (name: string) =>
    Workflow.withCompensation(does(name), () => Effect.orDie(race(does(`cancel ${name}`), signal("by hand"))))
  const app = yield* scenario(() => inOrder(book("car"), book("room"), failingStep))
  yield* Effect.all([app.work, Effect.flip(app.result)])
  assert.deepStrictEqual(log, ["car", "room", "cancel room", "cancel car"])
})

law("an interrupt compensates the steps before a step with an unstorable result", function* ({ does, log, undone }) {
  const mail = step(
    "mail",
    // @effect-diagnostics-next-line lazyPromiseInEffectSync:off -- this is the mistake that the engine refuses
    Effect.sync(() => Promise.resolve(log.push("mail")))
  )
  const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), mail))
  yield* Effect.all([app.work, app.start, wait3s, app.interrupt, wait3s])
  assert.deepStrictEqual([yield* app.state, log], ["ended", ["charge", "mail", "refund"]])
})

law("a transactional step restarts a child that is still being interrupted", function* ({ does, log, undone }) {
  const child = yield* scenario(() => inOrder(undone(does("pack"), "unpack"), sleep("way", 10_000), does("ship")), {
    workflow: "Child"
  })
  const again = transactional("again", child.workflow.execute({ key: "a" }, { discard: true }))
  const app = yield* scenario(() =>
    inOrder(race(executeChild(child), sleep("limit", 3_000)), again, sleep("rest", 30_000))
  )
  yield* Effect.all([app.work, child.work, app.result])
  assert.deepStrictEqual(log, ["pack", "unpack", "pack", "ship"])
})

law("an execution stalls if a race with a compensation replays to another result", function* ({ does, undone }) {
  let result = "first"
  const branch = Effect.map(undone(does("book"), "cancel"), () => result)
  const app = yield* scenario(() => Effect.tap(race(branch), signal("go")))
  yield* inOrder(app.work, app.start, wait3s)
  result = "second"
  yield* inOrder(app.send("go"), wait3s)
  expect(stableText((yield* app.job)?.failure ?? "")).toMatchSnapshot()
  result = "first"
  assert.strictEqual(yield* app.result, "first")
})
