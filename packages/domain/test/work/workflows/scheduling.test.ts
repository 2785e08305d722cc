/**
 * Tests `WeftWorkflow.withScheduling`. The first word of an execution's key is its customer, and a last word such as
 * `!-1` is its priority. Each worker has four slots, unless a test says otherwise. The helpers are in `laws.ts`.
 */
import { assert } from "@effect/vitest"
import { Cause, Effect, Option, Schedule, Stream } from "effect"
import { Activity } from "effect/workflow"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { JobStates } from "../../../src/work/jobs/stored/states/JobStates.ts"
import * as inspect from "../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { executions, race, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { failingStep, inOrder, law, millisOf, wait3s, type WorkflowCode } from "./laws.ts"

type Scheduling = ReturnType<Parameters<typeof WeftWorkflow.withScheduling>[1]>

const priorityOf = (key: string) => (key.includes("!") ? Number(key.split("!")[1]) : undefined)
const ranked = (key: string): Scheduling => ({ priority: priorityOf(key) })
const limited =
  (concurrency?: number) =>
  (key: string): Scheduling => ({ group: { key: key.split(" ")[0]!, concurrency }, ...ranked(key) })

const range = (length: number) => Array.from({ length }, (_, i) => i)
const work = (name = "work", millis = 10_000) => step(name, Effect.sleep(millis))
const loop = Effect.forEach(range(25), (i) => inOrder(work(`work ${i}`), sleep(`pause ${i}`, 2_000)))
const day = 86_400_000

/** Only `workflow` has the scheduling. The workers, and `app`, which signals and interrupts, don't know of it. */
const open = Effect.fnUntraced(function* (
  body: (key: string) => WorkflowCode,
  scheduling: (key: string) => Scheduling = limited(),
  options?: Parameters<typeof scenario>[1]
) {
  const app = yield* scenario(body, { concurrency: 4, ...options })
  const workflow = WeftWorkflow.withScheduling(app.workflow, ({ key }) => scheduling(key))
  const start = (key: string) => app.call(workflow.execute({ key }, { discard: true }))
  const get = (key: string) =>
    Effect.flatMap(workflow.executionId({ key }), (id) => app.call(WeftWorkflow.get(workflow, id)))
  return {
    app,
    workflow,
    found: inspect.of(executions, workflow._tag),
    start,
    startMany: (name: string, count: number, end = "") =>
      Effect.forEach(range(count), (i) => start(`${name} ${i}${end}`)),
    secondsOf: (key: string) =>
      Effect.map(millisOf(Effect.exit(app.call(workflow.execute({ key })))), (millis) => Math.round(millis / 1_000)),
    get: (key: string) => Effect.map(get(key), Option.getOrUndefined),
    stateOf: (key: string) => Effect.map(get(key), (it) => Option.getOrUndefined(it)?.state)
  }
})
type Opened = Effect.Success<ReturnType<typeof open>>

/** A step that counts how many of its kind run at a time. */
const makeGauge = () => {
  const gauge = { now: 0, most: 0 }
  const enter = Effect.sync(() => (gauge.most = Math.max(gauge.most, ++gauge.now)))
  const leave = Effect.sync(() => gauge.now--)
  return { gauge, counted: (name: string) => step(name, Effect.ensuring(inOrder(enter, Effect.sleep(10_000)), leave)) }
}

law("one customer's batch does not delay another customer", function* () {
  const { app, secondsOf, startMany } = yield* open(() => work())
  yield* Effect.all([app.work, startMany("big", 60)])
  assert.strictEqual(yield* secondsOf("small"), 10)
})

law("the limit holds across workers, and after wake-ups and interrupts", function* () {
  const { counted, gauge } = makeGauge()
  const body = Effect.onInterrupt(inOrder(counted("a"), sleep("s", 30_000), counted("b")), () =>
    Effect.orDie(counted("c"))
  )
  const { app, secondsOf, startMany } = yield* open(() => body, limited(2))
  const [ids] = yield* Effect.all([startMany("a", 12), app.work, app.work])
  for (const i of [0, 3, 6, 9]) yield* Effect.delay(app.call(app.workflow.interrupt(ids[i]!)), 17_000)
  for (const i of range(12)) yield* secondsOf(`a ${i}`)
  assert.deepStrictEqual(gauge, { now: 0, most: 2 })
})

const idleBodies: Record<string, WorkflowCode> = {
  sleeps: sleep("s", day),
  "waits for a signal": signal("go"),
  "backs off": Activity.retry(failingStep, { schedule: Schedule.spaced(day) }),
  "has failed": inOrder(work("same", 0), work("same", 0)),
  "has stalled": Effect.die("a bug"),
  "polls with a long journal": Effect.forEach(range(99), (i) => inOrder(work(`${i}`, 0), sleep(`${i}`, 5_000)))
}
for (const [what, body] of Object.entries(idleBodies))
  law(`an execution that ${what} holds no permit`, function* () {
    const { app, secondsOf, start } = yield* open((key) => (key === "a" ? body : work()), limited(), { escapes: true })
    yield* Effect.all([app.work, start("a"), Effect.sleep(202_500)])
    assert.strictEqual(yield* secondsOf("a next"), 10)
  })

law("a sleep inside a step holds its permit", function* () {
  const { app, secondsOf, start } = yield* open((key) => (key === "a" ? step("s", sleep("s", 600_000)) : work()))
  yield* Effect.all([app.work, start("a")])
  assert.strictEqual(yield* secondsOf("a next"), 610)
})

law("a parent leaves its permit to its children, however many or quick", function* () {
  const child = (key: string) => shop.workflow.execute({ key: `a ${key}` })
  const bodies: Record<string, () => WorkflowCode> = {
    "a many": () => Effect.forEach(range(30), (i) => child(`${i}`), { concurrency: 5 }),
    "a hasty": () => race(Effect.as(child("quick"), "in time"), Effect.as(sleep("limit", 900), "late")),
    "a nested": () => step("outer", child("inner"))
  }
  const shop: Opened = yield* open((key) => bodies[key]?.() ?? work("work", key === "a quick" ? 0 : 1_000))
  yield* shop.app.work
  assert.isBelow(yield* shop.secondsOf("a many"), 33)
  assert.strictEqual(yield* shop.secondsOf("a nested"), 1)
  assert.strictEqual(yield* shop.app.call(shop.workflow.execute({ key: "a hasty" })), "in time")
})

law("a parent is not replayed for each child of another workflow, and soon frees its permit", function* () {
  const child = yield* scenario(() => work("work", 500), { workflow: "Child", concurrency: 1 })
  let runs = 0
  const children = Effect.forEach(range(40), (i) => child.workflow.execute({ key: `${i}` }), { concurrency: 40 })
  const parent = inOrder(
    Effect.sync(() => runs++),
    children
  )
  const { app, secondsOf, start } = yield* open((key) => (key === "a" ? parent : Effect.void))
  yield* Effect.all([app.work, child.work, start("a")])
  assert.strictEqual(yield* secondsOf("a next"), 5)
  yield* secondsOf("a")
  assert.isAtMost(runs, 5)
})

law("an execution that waits for its group is ready, also if that is paused", function* () {
  const { app, found, start, startMany, stateOf } = yield* open(() => work())
  const queue = executions.queue("Law")
  yield* Effect.all([app.work, start("a"), startMany("a", 4), queue.group("b").pause, start("b"), wait3s])
  // The interrupt adds a second job, which follows the run.
  yield* app.interrupt
  assert.deepStrictEqual(yield* Effect.forEach(["a", "a 3", "b"], stateOf), ["running", "ready", "ready"])
  const count = (state: inspect.State) => app.call(Stream.runCount(WeftWorkflow.list(app.workflow, { state })))
  const { counts } = yield* inspect.summaryOf(found)
  assert.deepStrictEqual([yield* count("ready"), counts.ready, counts.running], [5, 5, 1])
  const first = yield* inspect.unended(found, "ready", { after: undefined, limit: 3 })
  const second = yield* inspect.unended(found, "ready", { after: first.last, limit: 3 })
  assert.sameMembers(
    [...first.rows, ...second.rows].map(({ payload }) => Object(payload).key),
    ["a 0", "a 1", "a 2", "a 3", "b"]
  )
})

law("an interrupt during a run takes no second permit", function* () {
  const { app, secondsOf, start } = yield* open((key) => work("work", key === "a" ? 60_000 : 10_000), limited(2))
  yield* Effect.all([app.work, start("a"), wait3s, app.interrupt])
  assert.strictEqual(yield* secondsOf("a next"), 10)
})

law("the counts of a group include its suspended executions", function* () {
  const { app, start } = yield* open(() => signal("go"))
  yield* Effect.all([app.work, start("a"), start("a urgent !-1"), wait3s])
  assert.deepInclude(yield* executions.queue("Law").group("a").counts, { delayed: 2, blocked: 0, active: 0 })
})

/** Each of these makes the suspended execution "a" run again. */
const wakeUps: Record<string, (shop: Opened) => WorkflowCode> = {
  "a signal": ({ app }) => app.send("go"),
  "an interrupt": ({ app }) => app.interrupt,
  "a resume after its job was cancelled": ({ app }) => inOrder(executions.queue("Law").cancel(app.id), app.resume),
  "a resume after its job was removed": ({ app }) => inOrder(executions.queue("Law").remove(app.id), app.resume),
  "a start after its job was removed": ({ app }) => inOrder(executions.queue("Law").remove(app.id), app.start),
  "an export and an import": ({ app }) =>
    Effect.gen(function* () {
      const collections = [executions.queue("Law"), executions.journal]
      yield* app.send("go")
      const lines = yield* Stream.runCollect(Archive.export(collections))
      yield* Stream.runDrain(Archive.import(collections, Stream.fromIterable(lines), { replace: true }))
    })
}
for (const [what, wake] of Object.entries(wakeUps))
  law(`an execution keeps its group and its priority after ${what}`, function* ({ log, note }) {
    const body = (key: string) => inOrder(note(key), key === "a" ? signal("go") : Effect.void)
    const shop = yield* open(body, (key) => ({ group: { key: "all" }, priority: key === "a" ? -1 : 0 }))
    const [worker] = yield* Effect.all([shop.app.work, shop.start("a"), wait3s])
    yield* Effect.all([worker.stop, shop.startMany("b", 3), wake(shop)])
    assert.deepInclude(yield* executions.queue("Law").group("all").counts, { waiting: 1, blocked: 3 })
    yield* Effect.all([shop.app.work, wait3s])
    assert.deepStrictEqual(log, ["a", "a", "b 0", "b 1", "b 2"])
  })

for (const [where, scheduling, concurrency] of [
  ["in a group", limited(), 4],
  ["in a worker", ranked, 1]
] as const) {
  law(`${where}, lower priorities run first, and equal ones in order`, function* ({ log, note }) {
    const body = (key: string) => inOrder(note(key), work())
    const { app, secondsOf, start } = yield* open(body, scheduling, { concurrency })
    yield* Effect.all([app.work, start("a"), wait3s])
    yield* Tx.transact(Effect.forEach(["a z !1", "a y", "a x", "a w !-1", "a v", "a u !-1000"], start))
    yield* secondsOf("a z !1")
    assert.deepStrictEqual(log, ["a", "a u !-1000", "a w !-1", "a y", "a x", "a v", "a z !1"])
  })

  law(`${where}, a wake-up does not wait for a batch`, function* () {
    const body = (key: string) => (key === "a first !2" ? sleep("s", 5_000) : work())
    const { app, secondsOf, start, startMany } = yield* open(body, scheduling, { concurrency })
    yield* Effect.all([app.work, start("a first !2"), startMany("a", 20, " !2")])
    assert.strictEqual(yield* secondsOf("a first !2"), 10)
  })

  law(`${where}, wake-ups starve no start, even between the runs of an urgent loop`, function* () {
    const body = (key: string) => (key === "a late !1" ? work() : loop)
    const { app, secondsOf, start, startMany } = yield* open(body, scheduling, { concurrency })
    yield* Effect.all([
      app.work,
      startMany("a", 3, " !1"),
      Effect.sleep(55_000),
      start("a urgent"),
      Effect.sleep(40_000)
    ])
    assert.isBelow(yield* secondsOf("a late !1"), 50)
  })

  law(`${where}, a start whose turn it is still waits for more urgent work`, function* ({ log, note }) {
    const body = (key: string) => inOrder(key === "a" ? signal("go") : Effect.void, note(key), work())
    const { app, secondsOf, start } = yield* open(body, scheduling, { concurrency })
    yield* Effect.all([app.work, start("a"), wait3s, app.send("go"), wait3s, start("a next"), start("a urgent !-1")])
    yield* secondsOf("a next")
    assert.deepStrictEqual(log, ["a", "a urgent !-1", "a next"])
  })
}

law("an urgent execution takes the permit of one that still waits for a worker", function* ({ log, note }) {
  const body = (key: string) => inOrder(note(key), work())
  const { app, secondsOf, start, startMany } = yield* open(body, limited(2), { concurrency: 1 })
  yield* Effect.all([app.work, ...["b", "c", "d"].map((key) => startMany(key, 1)), wait3s])
  yield* Effect.forEach(["a z !2", "a y !1", "a x !2", "a w !-1", "a v !1", "b urgent !-1"], start)
  yield* secondsOf("a x !2")
  const first = ["b 0", "a w !-1", "b urgent !-1", "c 0", "d 0"]
  assert.deepStrictEqual(log, [...first, "a y !1", "a v !1", "a z !2", "a x !2"])
})

law("an urgent execution with a lower limit takes no permit of a full group", function* () {
  const { app, secondsOf, start, startMany } = yield* open(
    () => work(),
    (key) => limited(key.includes("!") ? 1 : 2)(key)
  )
  yield* Effect.all([startMany("a", 2), start("a !-1"), app.work])
  assert.strictEqual(yield* secondsOf("a !-1"), 20)
})

law("an urgent wake-up in a group overtakes those that were due before it", function* () {
  const { app, start, startMany, stateOf } = yield* open((key) => sleep("s", key.includes("!") ? 20_000 : 10_000))
  const [worker] = yield* Effect.all([app.work, startMany("a", 5), start("b !-1"), wait3s])
  const wakeTwo = Operation.make(Store, "wake", (tx) => new JobStates("workflow/runs/Law").makeDueJobsReady(tx, 2))
  yield* Effect.all([worker.stop, Effect.delay(wakeTwo, 30_000)])
  assert.deepStrictEqual(yield* Effect.forEach(["b !-1", "a 4"], stateOf), ["ready", "suspended"])
})

law("a child that starts again keeps its scheduling, unless it gets another payload", function* () {
  const ref = ["Child", "id"] as const
  const restart = Effect.fnUntraced(function* (json: string, priority: number) {
    const differenceFrom = (stored: unknown) => Effect.succeed(stored === json ? undefined : "it differs")
    const payload = { json, differenceFrom, scheduling: Effect.succeed({ priority }) }
    const earlier = (yield* executions.entry(ref, "start")) && ({ state: "stopped", child: ref } as const)
    yield* executions.startChild(ref, payload, ["Law", "parent"], earlier)
    const { job } = yield* executions.find(ref)
    yield* executions.end(ref, { cause: [{}] }, "interrupted")
    return job!.priority
  }, Tx.transact)
  assert.deepStrictEqual([yield* restart("a", 1), yield* restart("a", 2), yield* restart("b", 3)], [3, 3, 7])
})

law("a child inherits the priority, unless it has its own, and never the group", function* () {
  const child = yield* open(() => signal("go"), ranked, { workflow: "Child" })
  const starts = [
    child.app.workflow.execute({ key: "plain" }, { discard: true }),
    child.workflow.execute({ key: "unranked" }, { discard: true, detached: true }),
    child.workflow.execute({ key: "own !0" }, { discard: true })
  ]
  const { app, start } = yield* open(() => inOrder(...starts, signal("go")))
  yield* Effect.all([app.work, start("a !-3"), wait3s])
  const schedulingOf = (key: string) =>
    Effect.flatMap(child.workflow.executionId({ key }), (id) => executions.entry(["Child", id], "start"))
  assert.deepStrictEqual(
    (yield* Effect.forEach(["plain", "unranked", "own !0"], schedulingOf)).map((it) => it!.scheduling),
    [{ priority: -3 }, { priority: -3 }, { priority: 0 }]
  )
})

law("a deploy changes only new executions", function* () {
  const { counted, gauge } = makeGauge()
  let scheduling = limited(1)
  const shop = yield* open(
    () => inOrder(sleep("s", 60_000), counted("a")),
    (key) => scheduling(key)
  )
  yield* Effect.all([shop.app.work, shop.startMany("a old", 4)])
  scheduling = limited(3)
  for (const i of range(4)) yield* shop.secondsOf(`a old ${i}`)
  assert.strictEqual(gauge.most, 1)
  yield* Effect.all([shop.startMany("a new", 4), shop.secondsOf("a new 3")])
  assert.strictEqual(gauge.most, 3)
})

const noCustomer = (): never => {
  throw new Error("no such customer")
}

law("an invalid scheduling starts nothing", function* () {
  const results: ReadonlyArray<readonly [() => unknown, string]> = [
    [noCustomer, "no such customer"],
    [() => undefined, "must return a plain object"],
    [async () => ({ priority: 1 }), "must return a plain object"],
    [() => ({ group: { key: 17 } }), "key of a group must be a well-formed Unicode string, not 17"],
    [() => ({ group: {} }), "key of a group must be"],
    [() => ({ group: null }), "key of a group must be"],
    [() => ({ group: { key: "x".repeat(201) } }), "maxGroupCharacters"],
    [() => ({ group: { key: "a", concurrency: 0 } }), "concurrency of a group must be a whole number from 1"],
    [() => ({ group: { key: "a", rateLimit: { max: 1, per: 1 } } }), "no option `group.rateLimit`"],
    [() => ({ priority: 0.5 }), "from -1000 to 1000, not 0.5"],
    [() => ({ priority: 1_001 }), "from -1000 to 1000, not 1001"]
  ]
  for (const [result, text] of results) {
    const { start } = yield* open(() => Effect.void, result as () => Scheduling)
    const error = String(Cause.squash(yield* Effect.flip(Effect.sandbox(start("a")))))
    assert.include(error, 'An execution of "Law" was not started. Fix the function of withScheduling')
    assert.include(error, text)
  }
  assert.deepStrictEqual([yield* executions.journal.keys(), yield* executions.queue("Law").list("waiting")], [[], []])
})

const asIs = (start: WorkflowCode) => start
for (const [where, around] of [
  ["its function", asIs],
  ["a transaction", (start: WorkflowCode) => transactional("t", start)]
] as const)
  law(`a parent fails without undoing anything if a child in ${where} has no valid scheduling`, function* (tools) {
    let scheduling: () => Scheduling = noCustomer
    const child = yield* open(
      () => Effect.void,
      () => scheduling(),
      { workflow: "Child" }
    )
    const start = around(child.workflow.execute({ key: "a" }, { discard: true }))
    const { app, get } = yield* open(() => inOrder(tools.undone(tools.does("book"), "cancel"), start, signal("go")))
    yield* Effect.all([app.work, child.app.work, app.start, wait3s])
    assert.include((yield* get("a"))!.failure, "no such customer")
    assert.deepStrictEqual([yield* app.state, yield* child.get("a")], ["failed", undefined])
    scheduling = () => ({})
    yield* Effect.all([app.resume, wait3s])
    // A replay does not call the function for a child that has started.
    scheduling = noCustomer
    yield* Effect.all([app.send("go"), app.result])
    assert.deepStrictEqual([tools.log, yield* child.stateOf("a")], [["book"], "ended"])
  })
