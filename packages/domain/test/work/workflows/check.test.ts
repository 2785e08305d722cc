/** Tests `WeftWorkflow.check`. The tests of random deploys compare its verdicts with what then happens. */
import { assert } from "@effect/vitest"
import { Deferred, Effect, Layer, Schema } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { promiseOf, scenario, signal, sleep, step, transactional } from "../../support/workflows/support.ts"
import { deployed, executeChild, failingStep, inOrder, inParallel, law, wait3s, type WorkflowCode } from "./laws.ts"

type Tools = Parameters<Parameters<typeof law>[1]>[0]

const go = signal("go")
const stock = DCounter.make("stock")
const inStock = transactional(
  "reserve",
  Effect.flatMap(stock.get, (count) => Tx.check(count > 0))
)

const check = (workflow: Workflow.Any, code: WorkflowCode) =>
  WeftWorkflow.check((workflow as Workflow.Workflow<string, any, any, any>).toLayer(() => code) as Layer.Layer<never>)

type Case = readonly [old: WorkflowCode, next: WorkflowCode, verdict: string, cause?: RegExp]

const cases: Record<string, (tools: Tools) => Case> = {
  "the same code": ({ does }) => [inOrder(does("a"), go), inOrder(does("a"), go), "continues"],
  "a step after the wait": ({ does }) => [go, inOrder(go, does("b")), "continues"],
  "a wait for data": ({ does }) => [inOrder(does("a"), inStock), inOrder(does("a"), inStock), "continues"],
  "a patch": ({ does }) => [
    inOrder(does("a"), go),
    inOrder(Effect.when(does("b"), WeftWorkflow.patched("b", { before: { step: "a" } })), does("a"), go),
    "continues"
  ],
  "a promise before the steps": ({ does }) => [
    inOrder(does("a"), go),
    inOrder(promiseOf(2_000), does("a"), go),
    "continues"
  ],
  "a function that would now end": ({ does, note }) => [
    inOrder(does("a"), go),
    inOrder(
      does("a"),
      Workflow.addFinalizer(() => note("finalizer"))
    ),
    "continues"
  ],
  "a rename": ({ does }) => [inOrder(does("a"), go), inOrder(does("b"), go), "stalls", /"b" is new.*the step "a"$/],
  "a step before a sleep": ({ does }) => [
    sleep("trial", 1e8),
    inOrder(does("fee"), sleep("trial", 1e8)),
    "stalls",
    /"fee" is new.*the sleep "trial"/
  ],
  "a step before a wait for data": ({ does }) => [inStock, inOrder(does("fee"), inStock), "stalls", /"reserve"/],
  "a check that fails": ({ does }) => [inOrder(does("a"), go), Effect.fail("no"), "stalls", /it fails/],
  "a result that can't be read": () => [
    inOrder(step("a", Effect.succeed("text")), go),
    Activity.make({ name: "a", success: Schema.Int, execute: Effect.succeed(1) }),
    "stalls",
    /^this code can't read the stored outcome of the step "a"$/
  ],
  "a removal": ({ does }) => [inOrder(does("a"), go), go, "mayStall", /passed over the step "a"/],
  "a removal before a wait for data": ({ does }) => [inOrder(does("a"), inStock), inStock, "mayStall", /"a"/],
  "a bug": ({ does }) => [go, inOrder(Effect.die(new TypeError("a bug")), does("a")), "throws", /TypeError: a bug/],
  "a bug before a cleanup step": ({ does }) => [
    inOrder(does("a"), go),
    Effect.onError(Effect.die(new TypeError("a bug")), () => does("alert")),
    "throws",
    /TypeError: a bug/
  ],
  "a write outside a step": () => [go, stock.add(1), "throws", /outside a step/],
  "a name that is used twice": ({ does }) => [inOrder(does("a"), go), inOrder(does("a"), does("a")), "throws", /twice/],
  "a step that waits inside": ({ does }) => [
    step("outer", inOrder(does("a"), go)),
    step("outer", inOrder(does("b"), go)),
    "unknown",
    /inside the step "outer"/
  ],
  "an added step": ({ does }) => [
    inOrder(does("a"), go),
    inOrder(WeftWorkflow.added("b"), transactional("b", stock.add(1)), does("a"), go),
    "unknown",
    /first runs the step "b"/
  ],
  "a promise that hangs": () => [go, inOrder(promiseOf(60_000), go), "unknown", /promise/],
  "a wait in memory before the steps, as for a slow read": ({ does }) => [
    inOrder(does("a"), go),
    inOrder(Deferred.await(Deferred.makeUnsafe<void>()), does("a"), go),
    "unknown",
    /waits outside a step/
  ],
  "a removal beside a wait in memory that the signal may end": ({ does }) => [
    inOrder(does("a"), go),
    inParallel(Deferred.await(Deferred.makeUnsafe<void>()), go),
    "mayStall",
    /passed over the step "a"/
  ],
  "a new signal to another execution": () => {
    const Done = DurableDeferred.make("done")
    const token = new DurableDeferred.TokenParsed({ workflowName: "Other", executionId: "1", deferredName: "done" })
    return [
      go,
      DurableDeferred.succeed(Done, { token: token.asToken, value: undefined }),
      "unknown",
      /another execution/
    ]
  },
  "a compensation in progress": ({ does, note }) => {
    const codeOf = (undo: WorkflowCode) =>
      inOrder(
        Workflow.withCompensation(does("a"), () => Effect.orDie(inOrder(undo, go))),
        failingStep
      )
    return [codeOf(Effect.void), codeOf(note("undo")), "unknown", /compensating/]
  }
}

for (const [what, caseOf] of Object.entries(cases))
  law(`the check judges ${what}, and changes nothing`, function* (tools) {
    const [old, next, verdict, cause] = caseOf(tools)
    const app = yield* deployed(old)
    yield* inOrder(app.stop, wait3s)
    const before = [tools.counts.commits, ...tools.log]
    const { counts, findings, isSafe } = yield* check(app.workflow, next)
    assert.deepStrictEqual([tools.counts.commits, ...tools.log], before)
    assert.deepStrictEqual(
      Object.entries(counts).filter(([, count]) => count > 0),
      [[verdict, 1]]
    )
    assert.strictEqual(isSafe, verdict === "continues" || verdict === "unknown")
    if (cause !== undefined) assert.match(findings[0]!.cause, cause)
  })

law("the check groups executions by cause, with keys, the cure and its progress", function* ({ does }) {
  const { call, work, workflow } = yield* scenario((key) => inOrder(does("a"), key < "g" ? go : sleep("nap", 1e8)))
  const keys = [..."abcdefgh"]
  yield* inOrder(work, ...keys.map((key) => call(workflow.execute({ key }, { discard: true }))), wait3s)
  const progress: Array<string> = []
  const code = workflow.toLayer(({ key }) => (key === "h" ? Effect.sync(() => key.repeat(-1)) : does("b")))
  const { findings } = yield* WeftWorkflow.check(code, {
    onProgress: ({ checked, total }) => Effect.sync(() => progress.push(`${checked}/${total}`))
  })
  const [renamed, thrown] = findings
  assert.deepStrictEqual([renamed!.count, renamed!.keys.length, thrown!.count, thrown!.keys], [7, 5, 1, ["h"]])
  assert.includeMembers(keys, [...renamed!.keys])
  assert.include(renamed!.cure, "weft workflow release Law --all with --renamed a --to b")
  assert.match(thrown!.stack!, /RangeError.*check\.test\.ts/s)
  assert.deepStrictEqual(
    progress,
    keys.map((_, i) => `${i + 1}/8`)
  )
})

law("the check starts no worker, even if the Layer has an engine of its own", function* ({ does, log }) {
  const { start, workflow } = yield* scenario(() => Effect.void, { name: "orders" })
  yield* start
  const code = Layer.provide(
    workflow.toLayer(() => does("a")),
    WeftWorkflow.layer({ name: "orders" })
  )
  const { counts } = yield* WeftWorkflow.check(code, { onProgress: () => wait3s })
  assert.deepStrictEqual([counts.continues, log], [1, []])
})

law(
  "the check names open executions whose workflow the code lacks, and leaves out those that have ended",
  function* () {
    const [child, ended] = [
      yield* scenario(() => go, { workflow: "Child" }),
      yield* scenario(() => Effect.void, { workflow: "Ended" })
    ]
    yield* inOrder(child.work, ended.work, ended.result)
    const code = inParallel(executeChild(child), go)
    const { counts, findings } = yield* check((yield* deployed(code)).workflow, code)
    assert.deepStrictEqual(
      [counts.continues, findings.map(({ keys, workflow }) => [workflow, keys])],
      [1, [["Child", [child.id]]]]
    )
  }
)

law("the check replays a failed execution, and one that was resumed as it will run", function* ({ does }) {
  const code = inOrder(does("a"), failingStep)
  const app = yield* deployed(code, { halts: true })
  yield* app.stop
  assert.match((yield* check(app.workflow, code)).findings[0]!.cause, /has failed/)
  yield* app.resume
  assert.strictEqual((yield* check(app.workflow, code)).counts.continues, 1)
})

law("the check names a payload that the code can't read", function* () {
  const app = yield* deployed(go)
  const other = Workflow.make("Law", { payload: { key: Schema.Int }, idempotencyKey: () => "a" })
  const { findings } = yield* check(other, go)
  assert.deepInclude(findings[0], { verdict: "stalls", cause: "this code can't read its payload", keys: [app.id] })
})

law("the check refuses a Layer without workflows", function* () {
  assert.include((yield* Effect.flip(WeftWorkflow.check(Layer.empty))).message, "has no workflow")
})

law("the check is refused inside a transaction", function* () {
  const { workflow } = yield* deployed(go)
  assert.include(String(yield* Effect.exit(Tx.transact(check(workflow, go)))), "WeftWorkflow.check can't run inside")
})
