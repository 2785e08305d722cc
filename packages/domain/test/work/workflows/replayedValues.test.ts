/** Tests that code outside steps gets the same time and random numbers in each replay. The helpers are in `laws.ts`. */
import { assert, describe } from "@effect/vitest"
import { Clock, DateTime, Deferred, Effect, Fiber, Layer, Logger, Random, Schedule } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { unavailable } from "../../../src/backend/errors.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import {
  executions,
  promiseOf,
  race,
  scenario,
  signal,
  sleep,
  step,
  workflowNamed
} from "../../support/workflows/support.ts"
import { executeChild, failingStep, inOrder, inParallel, law, makeOutage, wait3s, type WorkflowCode } from "./laws.ts"

const minute = 60_000
const takes = (name: string, minutes = 0) => step(name, Effect.sleep(minutes * minute))
const replays = inOrder(sleep("replay 1", 2_000), sleep("replay 2", 2_000))
const passes = (minutes: number) => Effect.sleep(minutes * minute)

/** `look(name)` reads the time and draws a number. `seen` has what all runs have got there. */
const makeWitness = Effect.map(Clock.currentTimeMillis, (startMillis) => {
  const seen = new Map<string, Array<readonly [millis: number, draw: number]>>()
  const minutesOf = (millis: number) => Math.round((millis - startMillis) / minute)
  const distinct = (name: string, field: 0 | 1) => [...new Set(seen.get(name)!.map((it) => it[field]))]
  return {
    seen,
    look: (name: string) =>
      Effect.map(Effect.all([Clock.currentTimeMillis, Random.next]), (values) =>
        seen.getOrInsert(name, []).push(values)
      ),
    minutes: (name: string) => distinct(name, 0).map(minutesOf),
    draws: (name: string) => distinct(name, 1),
    /** Asserts that each place was replayed, has had one time, and has had one number of its own. */
    check: (minutes: Record<string, number>) => {
      const names = [...seen.keys()]
      for (const name of names) assert.isAbove(seen.get(name)!.length, 1, name)
      assert.deepStrictEqual(
        Object.fromEntries(names.map((name) => [name, distinct(name, 0).map(minutesOf)])),
        Object.fromEntries(Object.entries(minutes).map(([name, it]) => [name, [it]]))
      )
      const draws = names.flatMap((name) => distinct(name, 1))
      assert.deepStrictEqual([draws.length, new Set(draws).size], [names.length, names.length])
    }
  }
})

law("a sleep until a date ends at that date, although the execution has waited for a worker", function* () {
  const date = (yield* Clock.currentTimeMillis) + 60 * minute
  const until = Effect.flatMap(Clock.currentTimeMillis, (now) => sleep("until", date - now))
  const app = yield* scenario(() => Effect.andThen(until, step("wakes", Clock.currentTimeMillis)))
  yield* inOrder(app.start, passes(40), app.work)
  assert.closeTo((yield* app.result) as number, date, 1_000)
})

law("a step that is repeated after an outage gets the same time", function* ({ log, note }) {
  const { call, end } = makeOutage(Effect.die(unavailable("down")))
  const app = yield* scenario(() =>
    Effect.flatMap(Clock.currentTimeMillis, (now) => step("a", inOrder(note(`${now}`), call)))
  )
  yield* inOrder(app.work, app.start, wait3s, end, app.result)
  assert.deepStrictEqual([log.length > 1, new Set(log).size], [true, 1])
})

type Look = (name: string) => WorkflowCode

/** A promise that is slow in the first run, and fast in replays. */
const slowAtFirst = (millis: number) => {
  let runs = 0
  return Effect.suspend(() => promiseOf(runs++ === 0 ? millis : 1))
}

/** Deletes the times that runs have stored, as if runs of 2f76a096e had got this far. */
const forgetTimes = (ref: readonly [string, string]) =>
  Effect.flatMap(executions.journal.keys({ prefix: [...ref, "sent"] }), (keys) => executions.journal.removeMany(keys))

describe("each replay gets the same time and numbers", () => {
  // The signal "go" comes after 5 minutes, and "early" at the start.
  const programs: Record<string, readonly [(look: Look) => WorkflowCode, minutes: Record<string, number>]> = {
    "after a step, a sleep and a signal": [
      (look) =>
        inOrder(
          inOrder(look("a"), look("b"), takes("s", 1), look("c"), sleep("nap", 2 * minute), look("d")),
          inOrder(signal("go"), look("e"), signal("early"), look("f"))
        ),
      { a: 0, b: 0, c: 1, d: 3, e: 5, f: 5 }
    ],
    "in parallel branches": [
      (look) =>
        inOrder(
          look("before"),
          inParallel(
            inOrder(look("a1"), takes("a", 2), look("a2"), signal("go"), look("a3")),
            inOrder(look("b1"), takes("b", 1), look("b2"), signal("go"), look("b3"))
          ),
          look("after")
        ),
      { before: 0, a1: 0, b1: 0, a2: 2, b2: 1, a3: 5, b3: 5, after: 5 }
    ],
    "after a race that replays skip": [
      (look) => {
        const side = (wait: WorkflowCode) => inOrder(Random.next, Clock.currentTimeMillis, wait, Random.next)
        const raced = race(side(signal("go")), side(inOrder(takes("s", 1), sleep("limit", 60 * minute))))
        return inOrder(raced, look("a"), inParallel(look("b"), look("c")))
      },
      { a: 5, b: 5, c: 5 }
    ],
    "in the loser of a race": [
      (look) => {
        const loser = Effect.onInterrupt(signal("never"), () => Effect.orDie(look("a")))
        return inOrder(Effect.raceFirst(loser, sleep("limit", 1_000)), look("b"))
      },
      { a: 0, b: 0 }
    ],
    "after waits in memory": [
      (look) =>
        Effect.gen(function* () {
          const done = yield* Deferred.make<void>()
          const fork = yield* Effect.forkChild(inOrder(takes("a", 1), Deferred.succeed(done, undefined), takes("b", 1)))
          yield* inOrder(look("a"), look("b"), Deferred.await(done), look("c"), Fiber.join(fork), look("d"))
        }),
      { a: 0, b: 0, c: 1, d: 2 }
    ],
    "after a promise that a step overtakes only in the first run": [
      (look) => inParallel(inOrder(slowAtFirst(2 * minute), look("a")), takes("s", 1)),
      { a: 1 }
    ],
    "after a promise that a step overtakes only in replays": [
      (look) =>
        Effect.flatMap(Effect.forkChild(takes("s", 1)), (fork) =>
          inOrder(promiseOf(10), look("a"), Fiber.join(fork), look("b"))
        ),
      { a: 0, b: 1 }
    ],
    "after a signal that only the first run sends": [
      (look) => {
        const other = DurableDeferred.make("other")
        const token = DurableDeferred.tokenFromExecutionId(other, { workflow: workflowNamed("X"), executionId: "x" })
        return inOrder(DurableDeferred.succeed(other, { token, value: undefined }), inParallel(look("a"), look("b")))
      },
      { a: 0, b: 0 }
    ],
    "in the attempts of a retry with jitter": [
      (look) => {
        const attempt = Effect.flatMap(Activity.CurrentAttempt, (n) =>
          inOrder(signal("early"), look(`${n}`), failingStep)
        )
        const schedule = Schedule.jittered(Schedule.spaced(minute))
        return Effect.ignore(Activity.retry(attempt, { name: "retry", schedule, times: 2 }))
      },
      { 1: 0, 2: 1, 3: 2 }
    ],
    "in fibers that a callback starts": [
      (look) =>
        Effect.flatMap(Effect.context<any>(), (context) => {
          const fork = (name: string) => Effect.runForkWith(context)(look(name))
          return Effect.promise(() => Promise.resolve().then(() => ["a", "b"].map(fork)))
        }),
      { a: 0, b: 0 }
    ]
  }
  for (const [where, [program, minutes]] of Object.entries(programs))
    law(where, function* () {
      const { check, look } = yield* makeWitness
      const code = program(look)
      const app = yield* scenario(() => inOrder(code, replays))
      yield* Effect.all([app.work, app.start, app.send("early"), passes(5), app.send("go"), app.result])
      check(minutes)
    })

  law("after the start of a child that is started again", function* () {
    const { check, look } = yield* makeWitness
    const child = yield* scenario(() => signal("never"), { workflow: "Child" })
    const start = child.workflow.execute({ key: "a" }, { discard: true })
    const loser = inOrder(start, look("a"), signal("never"))
    const app = yield* scenario(() => inOrder(Effect.raceFirst(loser, sleep("limit", 2 * minute)), start, replays))
    yield* Effect.all([child.work, app.work, app.result])
    check({ a: 0 })
  })

  law("where the journal has no times", function* () {
    const { check, look, seen } = yield* makeWitness
    const [program, minutes] = programs["in parallel branches"]!
    const app = yield* scenario(() => inOrder(program(look), signal("end"), replays))
    yield* Effect.all([app.work, app.start, passes(5), app.send("go"), passes(5), forgetTimes(["Law", app.id])])
    // A run of 2f76a096e has read the real time, which no replay can know.
    seen.clear()
    yield* Effect.all([app.send("end"), app.result])
    check(minutes)
  })

  for (const isForgotten of [false, true])
    law(`in compensations after an interrupt${isForgotten ? ", without stored times" : ""}`, function* () {
      const { check, look } = yield* makeWitness
      const undo = (self: WorkflowCode, name: string) =>
        Workflow.withCompensation(self, () => Effect.orDie(inOrder(look(name), sleep(name, 2 * minute))))
      const app = yield* scenario(() =>
        inOrder(undo(undo(takes("a"), "third"), "second"), undo(takes("b"), "first"), signal("never"))
      )
      yield* Effect.all([app.work, app.start, passes(5), app.interrupt, passes(3)])
      if (isForgotten) yield* forgetTimes(["Law", app.id])
      yield* Effect.exit(app.result)
      check({ first: 5, second: 7, third: 9 })
    })

  law("through every effect of the Clock", function* () {
    const seen = new Set<number>()
    const toMillis = Effect.map((nanos: bigint) => Number(nanos / 1_000_000n))
    const times = [
      Effect.map(DateTime.now, DateTime.toEpochMillis),
      toMillis(Clock.currentTimeNanos),
      toMillis(Clock.monotonicTimeNanos)
    ]
    const app = yield* scenario(() =>
      inOrder(
        Effect.forEach(
          times,
          Effect.map((it) => seen.add(it))
        ),
        replays
      )
    )
    yield* Effect.all([app.work, app.result])
    assert.strictEqual(seen.size, 1)
  })
})

describe("the time is", () => {
  law("that of the interrupt in its handler", function* () {
    const { look, minutes } = yield* makeWitness
    const handler = Effect.orDie(inOrder(takes("only an interrupt gets past this"), look("a")))
    const app = yield* scenario(() =>
      Effect.onInterrupt(signal("never"), () => Effect.orDie(inOrder(look("b"), handler)))
    )
    yield* Effect.all([app.work, app.start, passes(5), app.interrupt, Effect.exit(app.result)])
    assert.deepStrictEqual([minutes("a"), minutes("b").at(-1)], [[5], 5])
  })

  law("new behind the work that a resume repeats, and stays beside it", function* () {
    const { look, minutes } = yield* makeWitness
    const bank = makeOutage()
    const charge = Effect.exit(step("charge", bank.call))
    const app = yield* scenario(
      () =>
        Effect.gen(function* () {
          const beside = inOrder(promiseOf(100), look("beside"))
          const [exit] = yield* Effect.all([charge, beside], { concurrency: 2 })
          yield* inOrder(look("behind"), exit)
        }),
      { halts: true }
    )
    yield* Effect.all([app.work, app.start, passes(5), bank.end, app.resume, app.result])
    assert.deepStrictEqual([minutes("beside"), minutes("behind")], [[0], [0, 5]])
  })

  law("new in a compensation that runs again, because its child was started again", function* () {
    const { look, minutes } = yield* makeWitness
    const booked = Workflow.withCompensation(takes("book"), () => Effect.orDie(look("a")))
    const child = yield* scenario(() => inOrder(booked, failingStep), { workflow: "Child" })
    const app = yield* scenario(() => executeChild(child), { halts: true })
    yield* Effect.all([child.work, app.work, app.start, passes(5), app.resume, wait3s])
    assert.deepStrictEqual(minutes("a"), [0, 5])
  })

  law("that of its turn in an execution that has waited for its key", function* () {
    const { look, minutes } = yield* makeWitness
    const app = yield* scenario(() => Effect.void)
    const Queued = WeftWorkflow.withScheduling(workflowNamed("Queued"), () => ({
      open: { key: "one", max: 1, onFull: "wait" }
    }))
    yield* app.call(Layer.build(Queued.toLayer(({ key }) => Effect.as(inOrder(look(key), sleep("a", 5 * minute)), 1))))
    yield* app.call(inOrder(Queued.execute({ key: "a" }, { discard: true }), Queued.execute({ key: "b" })))
    assert.deepStrictEqual([minutes("a"), minutes("b")], [[0], [5]])
  })

  law("real in steps and logs, and so are their numbers", function* () {
    const { draws, look, minutes } = yield* makeWitness
    const dates: Array<number> = []
    const logger = Logger.layer([Logger.make(({ date }) => dates.push(date.getTime()))])
    const real = yield* Random.Random
    const withService = Effect.map(Random.Random, (random) => assert.strictEqual(random, real))
    const inside = Effect.flatMap(Effect.context<never>(), (context) =>
      step(
        "a",
        inOrder(look("own"), Effect.provideContext(look("given"), context), withService, sleep("restart", 61 * minute))
      )
    )
    const app = yield* scenario(() => inOrder(Effect.provide(Effect.log("run"), logger), inside))
    yield* Effect.all([app.work, app.result])
    for (const name of ["own", "given"]) assert.deepStrictEqual([minutes(name), draws(name).length], [[0, 61], 2])
    assert.isAtLeast(dates.at(-1)! - dates[0]!, 61 * minute)
  })

  law("stored without a commit of its own, and once for many reads", function* () {
    const app = yield* scenario(() => inOrder(Effect.replicateEffect(Clock.currentTimeMillis, 500), signal("go")))
    yield* Effect.all([app.work, app.start, wait3s])
    const stored = yield* executions.journal.entries({ prefix: ["Law", app.id, "sent"] })
    assert.deepStrictEqual(
      stored.map(([, { value }]) => (value as ReadonlyArray<unknown>).length),
      [2]
    )
    const versions = yield* Effect.forEach([stored[0]![0], ["Law", app.id, "awaited", "signal go"] as const], (key) =>
      Effect.map(Effect.flatMap(executions.journal.getVersioned(key), Effect.fromOption), ({ version }) => version)
    )
    assert.strictEqual(versions[0], versions[1])
  })
})

describe("the seed", () => {
  law("is new for a new execution with the same id", function* () {
    const { draws, look } = yield* makeWitness
    const app = yield* scenario(() => look("a"))
    yield* Effect.all([app.work, app.result, app.call(WeftWorkflow.remove(app.workflow, app.id)), app.result])
    assert.lengthOf(draws("a"), 2)
  })

  for (const isUndone of [false, true])
    law(
      `of a child that starts again ${isUndone ? "is new if it was undone" : "stays with its steps"}`,
      function* ({ undone }) {
        const { draws, look, minutes } = yield* makeWitness
        const bank = makeOutage()
        const charge = step("charge", bank.call)
        const child = yield* scenario(() => inOrder(look("a"), takes("book"), isUndone ? Effect.void : charge), {
          workflow: "Child"
        })
        const parent = yield* scenario(
          () => (isUndone ? inOrder(undone(executeChild(child), "cancel"), charge) : executeChild(child)),
          { workflow: "Parent" }
        )
        const app = yield* scenario(() => executeChild(parent), { halts: true })
        yield* Effect.all([child.work, parent.work, app.work, app.start, passes(5), bank.end, app.resume, app.result])
        assert.deepStrictEqual([draws("a").length, minutes("a")], isUndone ? [2, [0, 5]] : [1, [0]])
      }
    )

  law("is missing in an execution of an earlier release, which goes on as before", function* () {
    const { draws, look, minutes } = yield* makeWitness
    const app = yield* scenario(() => inOrder(look("a"), DCounter.make("stock").get, sleep("a", minute)))
    yield* Effect.all([app.startWithoutSeed, app.work, app.result])
    assert.deepStrictEqual([draws("a").length, minutes("a")], [2, [0, 1]])
  })
})

law("a deploy changes no time or number beyond the next step, sleep or signal", function* () {
  const { check, look } = yield* makeWitness
  const extra = inOrder(Random.next, Clock.currentTimeMillis)
  const branch = (name: string) => inOrder(takes(name, 1), look(name))
  const rest = inOrder(signal("early"), look("c"), takes("last", 1), look("d"), signal("go"))
  let code = inOrder(takes("gone"), inParallel(branch("a"), branch("b")), rest)
  const app = yield* scenario(() => code)
  yield* Effect.all([app.work, app.start, app.send("early"), passes(5)])
  const added = inOrder(WeftWorkflow.added("new"), takes("new"))
  code = inOrder(WeftWorkflow.removed("gone"), extra, inParallel(extra, branch("b"), branch("a")), added, extra, rest)
  yield* Effect.all([app.send("go"), app.result])
  check({ a: 1, b: 1, c: 1, d: 2 })
})
