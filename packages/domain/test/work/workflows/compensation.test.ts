/**
 * Tests compensation, interruption and child workflows, with one small workflow for each guarantee in
 * GUARANTEES-JOBS.md. `does(name)` is a step (an activity) that logs its name, and `undone(step, name)` gives a
 * step a compensation (`laws.ts`). An item is a task in a `DurableQueue`. A stalled execution is retried by itself, as
 * after a non-determinism error. A halted execution waits for an operator. `programs/` has random workflows.
 */
import { assert, describe } from "@effect/vitest"
import { Effect, Exit, Fiber, Layer, Schedule, Schema, Semaphore } from "effect"
import { PersistedQueue } from "effect/persistence"
import { Activity, DurableDeferred, DurableQueue, Workflow } from "effect/workflow"
import { storeError } from "../../../src/backend/errors.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as WeftPersistedQueue from "../../../src/effect/WeftPersistedQueue.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Workflows from "../../../src/work/workflows/inspect.ts"
import { withOptions } from "../../../src/work/workflows/options.ts"
import type { workflowNamed } from "../../support/workflows/support.ts"
import {
  executions,
  promiseOf,
  race,
  scenario,
  signal,
  sleep,
  step,
  transactional
} from "../../support/workflows/support.ts"
import { executeChild, failingStep, inOrder, inParallel, law, wait3s, type WorkflowCode } from "./laws.ts"

const counter = DCounter.make("counter")
const inspected: Workflows.Found = { name: "Law", tag: "Law", queue: "", executions }

/** Starts a `DurableQueue` with a worker. Returns the function by which a workflow adds an item and awaits it. */
const startQueue = Effect.fnUntraced(function* (handle: (name: string) => Effect.Effect<unknown, string>) {
  const queue = DurableQueue.make({
    name: "work",
    payload: { name: Schema.String },
    error: Schema.String,
    idempotencyKey: ({ name }) => name
  })
  const queues = yield* Layer.build(Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))
  const worker = DurableQueue.makeWorker(queue, ({ name }) => Effect.asVoid(handle(name)))
  yield* Effect.forkScoped((yield* scenario(() => Effect.void)).call(Effect.provideContext(worker, queues)))
  return (name: string) => Effect.provideContext(DurableQueue.process(queue, { name }), queues)
})

describe("the journal tracks which steps need compensation", () => {
  law("an interrupt compensates an old step, and skips a newly deployed one", function* ({ does, log, note, undone }) {
    let added: WorkflowCode = Effect.void
    const app = yield* scenario(() => inOrder(added, undone(does("charge"), "refund"), signal("never")))
    yield* Effect.all([app.work, app.start, wait3s])
    added = undone(Activity.make({ name: "check", execute: note("check") }), "uncheck")
    yield* Effect.all([app.interrupt, Effect.exit(app.result)])
    assert.deepStrictEqual(log, ["charge", "refund"])
  })

  for (const change of [
    "a bug",
    "no such step",
    "no such compensation",
    "no such finalizer",
    "a new step with a result"
  ] as const)
    law(`a deploy with ${change} stalls compensation until a rollback`, function* ({ does, log, undone }) {
      const [finalizer, charge] = [undone(Effect.void, "mail"), undone(does("charge"), "refund")]
      let part: WorkflowCode = inOrder(finalizer, charge)
      const app = yield* scenario(() => inOrder(part, signal("never")))
      yield* Effect.all([app.work, app.start, wait3s])
      part = {
        "a bug": Effect.die("a bug"),
        "no such step": finalizer,
        "no such compensation": inOrder(finalizer, does("charge")),
        "no such finalizer": charge,
        "a new step with a result": inOrder(does("check"), part)
      }[change]
      yield* Effect.all([app.interrupt, wait3s])
      assert.match((yield* app.job)!.failure!, /must undo (the step "charge"|what a finalizer)/)
      assert.deepStrictEqual(log, ["charge"])
      part = inOrder(finalizer, charge)
      yield* Effect.exit(app.result)
      assert.deepStrictEqual(log, ["charge", "refund", "mail"])
    })

  law("a later failure compensates the winner and the loser of a race", function* ({ does, log, slow, undone }) {
    const sides = race(undone(slow("late"), "undo late"), undone(does("early"), "undo early"))
    const app = yield* scenario(() => inOrder(sides, sleep("nap", 10_000), failingStep))
    yield* Effect.all([app.work, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["late begins", "early", "late", "undo late", "undo early"])
  })

  for (const [what, other] of Object.entries<WorkflowCode>({
    "waits for a signal": signal("never"),
    sleeps: sleep("nap", 60_000),
    fails: step("fails", Effect.delay(Effect.fail("no"), 500))
  }))
    law(`a losing step with a compensation finishes, although its sibling ${what}`, function* ({ log, slow, undone }) {
      const app = yield* scenario(() => race(sleep("limit", 100), undone(inParallel(slow("book"), other), "cancel")))
      yield* Effect.all([app.work, app.result])
      assert.deepStrictEqual(log, ["book begins", "book"])
    })

  law("a losing branch still interrupts its step outside withCompensation", function* ({ log, slow, undone }) {
    const loser = inOrder(Effect.forkChild(slow("poll")), undone(inParallel(signal("a"), signal("b")), "cancel"))
    const app = yield* scenario(() => inOrder(race(sleep("limit", 100), loser), sleep("rest", 10_000)))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["poll begins"])
  })

  for (const [what, inside] of Object.entries<(book: WorkflowCode) => WorkflowCode>({
    "its time limit still ends a step": (book) => Effect.raceFirst(book, sleep("own limit", 1_000)),
    "a promise still ends a step": (book) => inParallel(Effect.raceFirst(book, promiseOf(1_000)), signal("never")),
    "a forked step is still interrupted": (book) => inOrder(Effect.forkChild(book), signal("never"))
  }))
    law(`inside a losing withCompensation, ${what}`, function* ({ does, log, slow, undone }) {
      const loser = undone(inside(slow("book")), "cancel")
      const app = yield* scenario(() => inOrder(race(sleep("limit", 100), loser), does("next")))
      yield* Effect.all([app.work, app.result])
      assert.deepStrictEqual(log, ["book begins", "next"])
    })

  law("a losing step runs again after a restart, although its sibling waits", function* ({ log, slow, undone }) {
    const loser = undone(inParallel(signal("never"), slow("book")), "cancel")
    const app = yield* scenario(() => race(sleep("limit", 100), loser), { grace: 0 })
    const worker = yield* app.work
    yield* inOrder(app.start, wait3s, worker.stop, app.work, app.result)
    assert.deepStrictEqual(log, ["book begins", "book begins", "book"])
  })

  law("a race inside a losing withCompensation ends beside its step", function* ({ log, note, slow, undone }) {
    const waits = Effect.onInterrupt(signal("never"), () => note("stops"))
    const loser = undone(inParallel(slow("book"), Effect.raceFirst(waits, sleep("own limit", 1_000))), "cancel")
    const app = yield* scenario(() => race(sleep("limit", 100), loser))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["book begins", "stops", "book"])
  })

  law("a losing branch gets no signal while its step finishes", function* ({ does, log, note, slow, undone }) {
    const waits = inOrder(signal("ok"), note("the loser continues"))
    const loser = undone(inParallel(slow("book"), waits), "cancel")
    const app = yield* scenario(() => inOrder(race(sleep("limit", 100), loser), signal("ok"), does("ship")))
    yield* inOrder(app.work, app.start, wait3s, app.send("ok"), app.result)
    assert.deepStrictEqual(log, ["book begins", "book", "ship"])
  })

  law("a losing branch gives its permit to the step beside it", function* ({ log, note, undone }) {
    const app = yield* scenario(() => {
      const permit = Semaphore.makeUnsafe(1)
      const both = inParallel(permit.withPermit(signal("never")), step("book", permit.withPermit(note("book"))))
      return race(sleep("limit", 100), undone(both, "cancel"))
    })
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["book"])
  })

  law("a losing wait does not wait for the step of another withCompensation", function* ({ log, note, slow, undone }) {
    const waits = Effect.onInterrupt(undone(signal("never"), "nothing"), () => note("stops"))
    const app = yield* scenario(() => race(sleep("limit", 100), inParallel(undone(slow("book"), "cancel"), waits)))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["book begins", "stops", "book"])
  })

  law("a race inside withCompensation still interrupts its loser after another has", function* ({ log, slow, undone }) {
    const first = race(sleep("first limit", 100), undone(signal("never"), "nothing"))
    const second = undone(Effect.raceFirst(slow("book"), sleep("second limit", 100)), "cancel")
    const app = yield* scenario(() => inOrder(first, second))
    yield* Effect.all([app.work, app.result])
    assert.deepStrictEqual(log, ["book begins"])
  })

  for (const what of ["an earlier step", "a step that has timed out"] as const)
    law(
      `${what} inside a failing withCompensation can't be compensated, and halts the execution`,
      function* ({ does, log, slow, undone }) {
        const part =
          what === "an earlier step"
            ? inOrder(slow("book"), failingStep)
            : inOrder(Effect.raceFirst(slow("book"), sleep("limit", 100)), Effect.fail("late"))
        const app = yield* scenario(() =>
          inOrder(undone(does("charge"), "refund"), undone(Effect.orDie(part), "cancel"))
        )
        yield* Effect.all([app.work, app.start, wait3s, wait3s, app.resume, wait3s])
        assert.match((yield* app.job)!.failure!, /can't undo the step "book".*by force/)
        assert.deepStrictEqual([yield* app.state, log.at(-1)], ["failed", "refund"])
        yield* Effect.all([Workflows.stop(inspected, app.id, "abort"), Effect.exit(app.result)])
      }
    )

  law("withCompensation around Fiber.join stalls until it moves into the fork", function* ({ log, slow, undone }) {
    let part: WorkflowCode = Effect.flatMap(Effect.forkChild(slow("book")), (fork) =>
      undone(Fiber.join(fork), "cancel")
    )
    const app = yield* scenario(() => inParallel(part, failingStep))
    yield* Effect.all([app.work, app.start, wait3s])
    assert.match((yield* app.job)?.failure ?? "it has ended", /forked outside of it/)
    part = Effect.flatMap(Effect.forkChild(undone(slow("book"), "cancel")), Fiber.join)
    yield* Effect.flip(app.result)
    assert.deepStrictEqual(log, ["book begins", "book", "cancel"])
  })

  law("two compensations with one name both run", function* ({ does, log, undone }) {
    const app = yield* scenario(() => inOrder(undone(does("a"), "release"), undone(does("b"), "release"), failingStep))
    yield* Effect.all([app.work, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["a", "b", "release", "release"])
  })

  law("a finished compensation does not run again after a deploy renames it", function* ({ does, log, undone }) {
    let name = "refund"
    const waits = Workflow.withCompensation(does("reserve"), () => Effect.asVoid(signal("back")))
    const app = yield* scenario(() => inOrder(waits, undone(does("charge"), name), failingStep))
    yield* Effect.all([app.work, app.start, wait3s])
    name = "pay back"
    yield* Effect.all([app.send("back"), Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["reserve", "charge", "refund"])
  })
})

describe("steps in flight finish before compensation begins", () => {
  law("transactional steps in parallel with a failure are compensated, or never commit", function* () {
    const take = (i: number) =>
      Workflow.withCompensation(transactional(`take ${i}`, counter.add(-1)), () =>
        Effect.asVoid(Effect.orDie(transactional(`return ${i}`, counter.add(1))))
      )
    const steps = Array.from({ length: 9 }, (_, i): WorkflowCode => take(i))
    const app = yield* scenario((key) => Effect.all(steps.toSpliced(Number(key), 0, failingStep), { concurrency: 3 }))
    yield* app.work
    for (const key of "012345") yield* Effect.flip(app.call(app.workflow.execute({ key })))
    assert.strictEqual(yield* counter.get, 0)
  })

  law("compensation waits even for a step that has no compensation", function* ({ does, log, slow, undone }) {
    const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), inParallel(slow("mail"), failingStep)))
    yield* Effect.all([app.work, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["charge", "mail begins", "mail", "refund"])
  })

  law("a step cut off by a shutdown runs again before it is compensated", function* ({ does, log, slow, undone }) {
    const app = yield* scenario(() => inOrder(undone(slow("charge"), "refund"), does("ship")))
    const { stop } = yield* app.work
    yield* Effect.all([app.start, wait3s, stop, app.interrupt, app.work, Effect.exit(app.result)])
    assert.deepStrictEqual(log, ["charge begins", "charge begins", "charge", "refund"])
  })

  for (const kind of ["step", "child"] as const)
    law(`a ${kind} that does not end is reported as overdue after settleTime`, function* () {
      const long = step("long", Effect.sleep("1 minute"))
      const child = yield* scenario(() => long, { workflow: "Child" })
      const app = yield* scenario(() => (kind === "step" ? long : executeChild(child)), { settleTime: "20 seconds" })
      yield* Effect.all([app.work, child.work, app.start, wait3s, app.interrupt, Effect.sleep("15 seconds")])
      assert.isUndefined(yield* Workflows.overdue(inspected))
      yield* Effect.sleep("10 seconds")
      assert.include((yield* Workflows.overdue(inspected))?.what, `the ${kind}`)
      yield* Effect.exit(app.result)
      assert.strictEqual(yield* executions.overdue.size, 0)
    })
})

describe("child workflows, steps and queue items", () => {
  const startUntilSuccess = (workflow: ReturnType<typeof workflowNamed>) =>
    withOptions(workflow, { onParentSuccess: "stop" }).execute({ key: "a" }, { discard: true })

  for (const how of ["interrupt", "failure", "lost race", "success", "force"] as const)
    law(`a child starts no further step after the ${how} of its parent`, function* ({ does, log, undone }) {
      const child = yield* scenario(() => inOrder(undone(does("pack"), "unpack"), signal("truck"), does("ship")), {
        workflow: "Child"
      })
      const limited = race(executeChild(child), sleep("limit", how === "lost race" ? 2_000 : 60_000))
      const rest =
        how === "failure"
          ? inParallel(limited, inOrder(sleep("nap", 2_000), failingStep))
          : how === "success"
            ? inOrder(startUntilSuccess(child.workflow), sleep("nap", 2_000))
            : inOrder(limited, signal("never"))
      const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), rest))
      yield* Effect.all([app.work, child.work, app.start, wait3s])
      if (how === "interrupt") yield* app.interrupt
      if (how === "force") yield* Workflows.stop(inspected, app.id, "abort")
      yield* Effect.all([wait3s, child.send("truck"), wait3s])
      assert.deepStrictEqual(log, [
        "charge",
        "pack",
        "unpack",
        ...(how === "interrupt" || how === "failure" ? ["refund"] : [])
      ])
    })

  for (const why of ["it is detached", "a caller has started it", "another parent waits for it"] as const)
    law(`a child survives its parent's interrupt if ${why}`, function* () {
      const child = yield* scenario(() => signal("go"), { workflow: "Child" })
      const detached = child.workflow.execute({ key: "a" }, { discard: true, detached: true })
      const app = yield* scenario(() => inOrder(why === "it is detached" ? detached : Effect.void, executeChild(child)))
      if (why === "a caller has started it") yield* child.start
      yield* Effect.all([app.work, child.work, app.start, wait3s])
      if (why === "another parent waits for it") yield* app.call(app.workflow.execute({ key: "b" }, { discard: true }))
      yield* Effect.all([wait3s, app.interrupt, Effect.exit(app.result), child.send("go")])
      assert.strictEqual(yield* child.result, "go")
    })

  for (const isUndone of [true, false])
    law(`a restarted child gets new idempotency keys only if it was compensated: ${isUndone}`, function* ({ undone }) {
      const keys = new Set<string>()
      const book = step(
        "book",
        Effect.map(Activity.idempotencyKey("book"), (key) => keys.add(key).size)
      )
      const grandchild = yield* scenario(() => book, { workflow: "Grandchild" })
      const both = inOrder(book, executeChild(grandchild))
      const child = yield* scenario(() => inOrder(isUndone ? undone(both, "cancel") : both, failingStep), {
        workflow: "Child"
      })
      const app = yield* scenario(() => executeChild(child), { halts: true })
      yield* Effect.all([
        app.work,
        child.work,
        grandchild.work,
        app.start,
        wait3s,
        app.resume,
        wait3s,
        app.resume,
        wait3s
      ])
      assert.strictEqual(keys.size, isUndone ? 6 : 2)
    })

  law("a parent compensates its child only after the grandchild's step ends", function* ({ log, slow, undone }) {
    const grandchild = yield* scenario(() => inOrder(slow("pack"), signal("never")), { workflow: "Grandchild" })
    const starts = startUntilSuccess(grandchild.workflow)
    const child = yield* scenario(() => inOrder(starts, sleep("nap", 500)), { workflow: "Child" })
    const app = yield* scenario(() => inOrder(undone(executeChild(child), "cancel"), failingStep))
    yield* Effect.all([app.work, child.work, grandchild.work, Effect.flip(app.result)])
    assert.deepStrictEqual(log, ["pack begins", "pack", "cancel"])
  })

  law("an item that its worker can't decode waits until it can be decoded", function* () {
    let isKnown = false
    const named = (name: Schema.String) =>
      DurableQueue.make({ name: "work", payload: { name }, idempotencyKey: () => "" })
    const queues = yield* Layer.build(Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore()))
    const app = yield* scenario(() =>
      Effect.provideContext(DurableQueue.process(named(Schema.String), { name: "a" }), queues)
    )
    const worker = DurableQueue.makeWorker(
      named(Schema.String.check(Schema.makeFilter(() => isKnown))),
      () => Effect.void
    )
    yield* Effect.all([app.work, Effect.forkScoped(app.call(Effect.provideContext(worker, queues))), app.start, wait3s])
    assert.strictEqual(yield* app.state, "suspended")
    isKnown = true
    yield* app.result
  })

  law("a transactional step that loses a race while it waits in Tx.check never commits", function* () {
    const takes = transactional(
      "take",
      inOrder(
        Effect.flatMap(counter.get, (n) => Tx.check(n > 0)),
        counter.add(-1)
      )
    )
    const effects = [signal("cancel"), Effect.as(sleep("limit", 60_000), "")] as const
    const givenUp = DurableDeferred.raceAll({ name: "given up", success: Schema.String, error: Schema.Never, effects })
    const app = yield* scenario(() => inOrder(race(takes, givenUp), signal("never")))
    yield* Effect.all([app.work, app.start, wait3s, app.send("cancel"), wait3s, counter.add(1), wait3s])
    assert.strictEqual(yield* counter.get, 1)
  })

  law(
    "an interrupt compensates a running item and removes a waiting one, and a new execution runs both",
    function* ({ log, note, undone }) {
      const item = yield* startQueue((name) => Effect.delay(note(name), "5 seconds"))
      const second = inOrder(sleep("nap", 500), undone(item("b"), "undo b"))
      const app = yield* scenario(() => inParallel(undone(item("a"), "undo a"), second), { keep: "10 seconds" })
      yield* Effect.all([
        app.work,
        app.start,
        wait3s,
        app.interrupt,
        Effect.exit(app.result),
        Effect.sleep("30 seconds")
      ])
      assert.deepStrictEqual(log.splice(0), ["a", "undo a"])
      yield* app.result
      assert.deepStrictEqual(log, ["a", "b"])
    }
  )

  for (const kind of ["step", "item", "race", "outer step", "child"] as const)
    law(`a resume repeats all attempts of a failed ${kind}, with their backoffs`, function* ({ log, note }) {
      const bank = Effect.andThen(note("call"), Effect.fail("down"))
      const item = yield* startQueue(() => bank)
      const retried = (self: WorkflowCode) =>
        Activity.retry(self, { name: "payment", schedule: Schedule.spaced("70 seconds"), times: 1 })
      const charge = retried(step("charge", bank))
      const child = yield* scenario(() => charge, { workflow: "Child" })
      const parts = {
        step: charge,
        item: retried(item("a")),
        race: race(charge),
        "outer step": step("outer", charge),
        child: executeChild(child)
      }
      const app = yield* scenario(() => parts[kind], { halts: true })
      yield* Effect.all([app.work, child.work])
      for (const begin of [app.start, app.resume]) {
        yield* Effect.andThen(begin, Effect.sleep("60 seconds"))
        assert.lengthOf(log, 1)
        yield* Effect.sleep("20 seconds")
        assert.deepStrictEqual([log.splice(0).length, yield* app.state], [2, "failed"])
      }
    })
})

describe("a suspension is not a failure", () => {
  for (const way of ["onError", "catchCause", "ensuring"] as const)
    law(`a step in ${way} runs at a failure, and not at a suspension`, function* ({ does, log }) {
      const body = inOrder(inParallel(signal("a"), signal("b")), does("ship"), failingStep)
      const app = yield* scenario(() =>
        way === "ensuring" ? Effect.ensuring(body, does("undo")) : Effect[way as "onError"](body, () => does("undo"))
      )
      yield* Effect.all([app.work, app.start, wait3s, app.send("a"), wait3s, app.send("b"), Effect.exit(app.result)])
      assert.deepStrictEqual(log, ["ship", "undo"])
    })

  const nap = Effect.sleep("2 seconds")
  const contexts = {
    "inside a step": step("asks", Effect.andThen(nap, signal("yes"))),
    "before a step": Effect.tap(signal("yes"), step("notes", nap)),
    "after a promise": Effect.andThen(promiseOf(100), signal("yes"))
  }
  for (const [where, side] of Object.entries(contexts))
    for (const [millis, winner] of [
      [1_000, "yes"],
      [20_000, "limit"]
    ] as const)
      law(`with no worker, a signal awaited ${where} races a timer by arrival time: ${winner} wins`, function* () {
        const app = yield* scenario(() => race(Effect.as(sleep("limit", 15_000), "limit"), side))
        const { stop } = yield* app.work
        yield* Effect.all([
          app.start,
          wait3s,
          stop,
          Effect.delay(app.send("yes"), millis),
          Effect.sleep(20_000),
          app.work
        ])
        assert.strictEqual(yield* app.result, winner)
      })

  law("an execution suspends while a branch waits for a suspended branch's semaphore", function* () {
    const app = yield* scenario(() => {
      const permits = Semaphore.makeUnsafe(1)
      return inParallel(permits.withPermit(signal("a")), permits.withPermit(signal("b")))
    })
    yield* Effect.all([app.work, app.start, wait3s])
    assert.strictEqual(yield* app.state, "suspended")
    yield* Effect.all([app.send("b"), app.send("a"), app.result])
  })
})

for (const where of ["item", "race"] as const)
  law(`a store outage is retried, and not recorded as the failure of its ${where}`, function* () {
    let outages = where === "item" ? 11 : 1
    const away = storeError(new StoreError.Unavailable({ message: "away" }))
    const flaky = Effect.suspend(() => (outages-- > 0 ? Effect.die(away) : Effect.void))
    const item = yield* startQueue(() => flaky)
    const app = yield* scenario(() => (where === "item" ? item("a") : race(flaky)))
    yield* Effect.all([app.work, app.result])
  })

describe("invalid workflows are refused", () => {
  const adds = counter.add(1)
  const refused = [
    [/can't wait for the signal "yes"/, transactional("asks", inOrder(adds, signal("yes")))],
    [/NothingToWaitFor/, transactional("waits", Tx.retry)],
    [
      /can't be retried inside one transaction/,
      transactional("outer", Activity.retry(inOrder(adds, failingStep), { times: 1 }))
    ]
  ] as const
  for (const [message, part] of refused)
    law(`a misused transactional step fails and writes nothing: ${message.source}`, function* () {
      const app = yield* scenario((): WorkflowCode => part)
      yield* app.work
      assert.match(String(yield* Effect.exit(app.result)), message)
      assert.strictEqual(yield* counter.get, 0)
    })

  law("a child that awaits its parent fails instead of deadlocking", function* () {
    let parent: WorkflowCode = Effect.void
    const child = yield* scenario(() => parent, { workflow: "Child" })
    const app = yield* scenario(() => executeChild(child))
    parent = executeChild(app)
    yield* Effect.all([app.work, child.work])
    assert.match(String(yield* Effect.exit(app.result)), /cannot await itself/)
  })

  for (const [message, value] of [
    [/returned a promise/, Promise.resolve(1)],
    [/its result can't be stored/, 0.5]
  ] as const)
    law(
      `a step with an unusable result is compensated after a fix and a resume: ${message.source}`,
      function* ({ log, undone }) {
        let result: any = value
        const charge = Activity.make({ name: "charge", success: Schema.Int, execute: Effect.sync(() => result) })
        const app = yield* scenario(() => inOrder(undone(charge, "refund"), signal("never")))
        yield* Effect.all([app.work, app.start, wait3s])
        assert.match((yield* app.job)!.failure!, message)
        result = 1
        yield* Effect.all([app.resume, wait3s, app.interrupt, Effect.exit(app.result)])
        assert.deepStrictEqual(log, ["refund"])
      }
    )

  law("a transactional step that interrupts itself and is retried commits once", function* () {
    const left = [Effect.interrupt]
    const pay = step(
      "pay",
      inOrder(
        adds,
        Effect.suspend(() => left.shift() ?? Effect.void)
      )
    )
    const app = yield* scenario(() => pay.annotateMerge(transactional("", Effect.void).annotations))
    yield* Effect.all([app.work, app.result])
    assert.strictEqual(yield* counter.get, 1)
  })

  law("an execution over maxJournalBytes halts, and an interrupt compensates it", function* ({ does, log, undone }) {
    const large = undone(step("large", Effect.succeed("é".repeat(600))), "undo")
    const app = yield* scenario(() => inOrder(large, does("next")), { maxJournalBytes: 1_000 })
    yield* Effect.all([app.work, app.start, wait3s])
    assert.match((yield* app.job)!.failure!, /maxJournalBytes is 1000/)
    assert.isTrue(Exit.hasInterrupts(yield* Effect.andThen(app.interrupt, Effect.exit(app.result))))
    assert.deepStrictEqual(log, ["undo"])
  })
})

law("store calls grow linearly with the children of a parent, which replays once", function* ({ counts }) {
  let runs = 0
  const child = yield* scenario((key) => promiseOf(50 * Number(key.split("/")[1])), {
    workflow: "Child",
    concurrency: 200
  })
  const app = yield* scenario((key) => {
    runs++
    return inParallel(...Array.from({ length: Number(key) }, (_, i) => child.workflow.execute({ key: `${key}/${i}` })))
  })
  const callsForEach = Effect.fnUntraced(function* (children: number) {
    counts.calls = 0
    yield* app.call(app.workflow.execute({ key: `${children}` }))
    return counts.calls / children
  })
  yield* Effect.all([app.work, child.work])
  const [few, many] = [yield* callsForEach(50), yield* callsForEach(200)]
  assert.isAtMost(many, few * 1.1)
  assert.strictEqual(runs, 2)
})
