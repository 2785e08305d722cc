/** Tests the runs that stay in memory for a prompt signal or child (`PromptWaits.ts`). The helpers are in `laws.ts`. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { suspendedOn } from "../../../src/work/workflows/stored/Executions.ts"
import { executions, scenario, signal, sleep, step, waitUntil } from "../../support/workflows/support.ts"
import { inOrder, inParallel, law, millisOf, wait3s, type WorkflowCode } from "./laws.ts"
import { byCustomer, byPriority, openShop, range, timedStep } from "./scheduling/shop.ts"

/** Lets a run get as far as it can, and is too short for the end of its stay. */
const soon = Effect.sleep(200)
const queue = executions.queue("Law")

/** Starts a worker that has seen one prompt signal. `runs` has the key of each later run. */
const openWarm = Effect.fnUntraced(function* (
  ...[body, scheduling = byPriority, options]: Parameters<typeof openShop>
) {
  const runs: Array<string> = []
  const code = (key: string) => {
    if (key === "first") return signal("go")
    runs.push(key)
    return body(key)
  }
  const shop = yield* openShop(code, scheduling, options)
  const send = (key: string, name = "go") =>
    Effect.flatMap(shop.workflow.executionId({ key }), (id) =>
      Tx.transact(executions.signal(["Law", id], name, { value: name }))
    )
  const { stop } = yield* shop.app.work
  yield* inOrder(shop.start("first"), soon, send("first"), soon)
  return { ...shop, runs, send, stop }
})

law("prompt signals cost no replay, however many they are", function* () {
  const { runs, send, start, stateOf } = yield* openWarm(() => Effect.forEach(range(20), (i) => signal(`${i}`)))
  yield* inOrder(start("a"), ...range(20).map((i) => inOrder(soon, send("a", `${i}`))), soon)
  assert.deepStrictEqual([runs, yield* stateOf("a")], [["a"], "ended"])
})

law("only the first prompt child of a workflow costs a replay", function* ({ log, note }) {
  const child = yield* scenario(() => timedStep("work", 300), { workflow: "Child" })
  const children = Effect.forEach(range(5), (i) => child.workflow.execute({ key: `${i}` }))
  const app = yield* scenario(() => inOrder(note("run"), children))
  yield* Effect.all([app.work, child.work, app.result])
  assert.deepStrictEqual(log, ["run", "run"])
})

law("a workflow stops staying after eight stays in vain, until a wait is prompt again", function* () {
  const { send, start, stateOf } = yield* openWarm(() => signal("go"))
  const states = (key: string, answer: WorkflowCode = inOrder(wait3s, send(key))) =>
    Effect.map(Effect.all([start(key), soon, stateOf(key), answer, soon]), ([, , state]) => state)
  const many = (name: string, count: number) => Effect.forEach(range(count), (i) => states(`${name} ${i}`))
  assert.deepStrictEqual(yield* many("a", 7), Array(7).fill("running"))
  assert.strictEqual(yield* states("stays", send("stays")), "running")
  assert.deepStrictEqual(yield* many("b", 10), [...Array(8).fill("running"), "suspended", "suspended"])
  assert.strictEqual(yield* states("prompt", send("prompt")), "suspended")
  assert.strictEqual(yield* states("c"), "running")
})

law("an execution is suspended a second after its wait began, and no signal around then is lost", function* () {
  const { get, send, start, stateOf } = yield* openWarm(() => signal("go"), byPriority, { concurrency: 100 })
  const signalled = (millis: number, key = `after ${millis}`) =>
    Effect.andThen(inOrder(start(key), Effect.sleep(millis), send(key), soon), stateOf(key))
  const delays = range(40).map((i) => 990 + i)
  const [states] = yield* Effect.all(
    [Effect.forEach(delays, (it) => signalled(it), { concurrency: "unbounded" }), start("a")],
    { concurrency: 2 }
  )
  const waiting = yield* get("a")
  assert.deepStrictEqual(
    [new Set(states), waiting?.state, waiting?.waitsFor],
    [new Set(["ended"]), "suspended", [{ kind: "signal", name: "go" }]]
  )
})

law("a signal after a pause neither starts a step nor ends its execution", function* ({ does, log }) {
  const { send, start, stateOf } = yield* openWarm((key) =>
    inOrder(signal("go"), key === "a" ? does("a") : Effect.void)
  )
  const states = Effect.all([stateOf("a"), stateOf("b")])
  yield* inOrder(start("a"), start("b"), soon, Tx.transact(inOrder(queue.pause, send("a"), send("b"))), wait3s)
  assert.deepStrictEqual([log, yield* states], [[], ["ready", "ready"]])
  yield* inOrder(queue.resume, wait3s)
  assert.deepStrictEqual([log, yield* states], [["a"], ["ended", "ended"]])
})

const suspendsAtOnce = {
  "in a group": [byCustomer(2), {}],
  "under maxActive": [byPriority, { maxActive: 10 }],
  "in a full worker": [byPriority, { concurrency: 1 }]
} as const
for (const [where, [scheduling, options]] of Object.entries(suspendsAtOnce))
  law(`a run ${where} suspends at once`, function* () {
    const { start, stateOf } = yield* openWarm(() => signal("go"), scheduling, options)
    yield* inOrder(start("a"), soon)
    assert.strictEqual(yield* stateOf("a"), "suspended")
  })

law("a run suspends as soon as its worker is full", function* () {
  const body = (key: string) => (key === "a" ? signal("go") : timedStep())
  const { runs, start, stateOf } = yield* openWarm(body, byPriority, { concurrency: 2 })
  yield* inOrder(start("a"), soon, start("b"), start("c"), soon)
  assert.deepStrictEqual([runs, yield* stateOf("a")], [["a", "b", "c"], "suspended"])
})

law("a stay delays neither an interrupt nor a shutdown", function* () {
  const { app, start, stateOf, stop } = yield* openWarm(() => signal("go"), byPriority, { grace: undefined })
  yield* inOrder(start("a"), start("b"), soon, app.interrupt, soon)
  assert.strictEqual(yield* stateOf("a"), "ended")
  assert.isBelow(yield* millisOf(stop), 200)
  assert.strictEqual(yield* stateOf("b"), "suspended")
})

const notPrompt = {
  "only sleeps": [sleep("long", 5_000), "suspended"],
  "has broken a rule": [
    inParallel(signal("go"), inOrder(step("twice", Effect.void), step("twice", Effect.void))),
    "failed"
  ]
} as const
for (const [what, [code, state]] of Object.entries(notPrompt))
  law(`a run that ${what} does not stay`, function* () {
    const { start, stateOf } = yield* openWarm(() => code)
    yield* inOrder(start("a"), soon)
    assert.strictEqual(yield* stateOf("a"), state)
  })

law("a stay does not delay a sleep that ends in it", function* () {
  const limited = Effect.raceFirst(signal("go"), sleep("limit", 500))
  const { app } = yield* openWarm(() => inOrder(sleep("before", 900), limited))
  assert.isBelow(yield* millisOf(app.result), 1_700)
})

it.effect("under a TestClock, which stands still, a run suspends at once", () =>
  Effect.gen(function* () {
    const app = yield* scenario(() => inOrder(signal("first"), step("between", Effect.void), signal("second")))
    const awaits = (label: string) =>
      waitUntil(
        label,
        Effect.map(app.job, (job) => suspendedOn(job)?.[0] === label)
      )
    yield* Effect.all([app.work, app.start, awaits("signal first"), app.send("first"), awaits("signal second")])
    assert.strictEqual(yield* app.state, "suspended")
  }).pipe(Effect.provide(Store.layerMemory))
)
