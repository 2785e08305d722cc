/** The option `open` limits the executions of a key that have not ended. `lines.ts` has the harness. */
import { assert } from "@effect/vitest"
import { Effect, Exit, Stream } from "effect"
import { Workflow } from "effect/workflow"
import * as Archive from "../../../../src/admin/archive/Archive.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { executions, loggedStep, signal, step } from "../../../support/workflows/support.ts"
import { inOrder, inParallel, law, makeOutage, resumeWith, wait3s, type WorkflowCode } from "../laws.ts"
import { makeGauge, openShop, range } from "./shop.ts"
import { aMinute, found, type Lines, type Open, openLines, places, usual } from "./lines.ts"

law("executions of a full key wait in the order of their starts, and leave nothing behind", function* ({ log }) {
  const shop = yield* openLines(usual(log), { max: 2 })
  yield* inOrder(shop.app.work, shop.startMany("a", 5), shop.start("b"), wait3s)
  assert.sameMembers(log, ["a 0", "a 1", "b"])
  assert.deepInclude(yield* shop.get("a 2"), { state: "suspended", key: "a", waitsFor: [{ kind: "key", name: "a" }] })
  yield* inOrder(shop.go("a 1"), wait3s)
  assert.deepStrictEqual(yield* shop.states("a 0", "a 1", "a 2", "a 3"), ["suspended", "success", "suspended", "waits"])
  yield* inOrder(...["a 4", "a 3", "a 2", "b"].map(shop.go), wait3s, shop.go("a 0"), wait3s)
  assert.deepStrictEqual([log.slice(3), yield* places.size], [["a 2", "a 3", "a 4"], 0])
})

law("a start joins its transaction, and concurrent starts in one get places of their own", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  yield* Effect.flip(Tx.transact(inOrder(shop.start("a undone"), Effect.fail("no"))))
  assert.strictEqual(yield* places.size, 0)
  const ids = yield* Effect.forEach(range(20), (i) => shop.workflow.executionId({ key: `a ${i}` }))
  const scheduling = Effect.succeed({ open: { key: "a", max: 3, onFull: "wait" as const } })
  const common = { scheduling, isOtherThan: () => Effect.succeed(false) }
  const starts = ids.map((id, i) => executions.start(["Law", id], { json: { key: `a ${i}` }, ...common }))
  yield* inOrder(Tx.transact(inParallel(...starts)), shop.app.work, wait3s)
  assert.deepStrictEqual([log.length, yield* places.size], [3, 20])
})

law("the lowest limit counts, and a higher one admits many at once", function* ({ log }) {
  const shop = yield* openLines(usual(log), (key) => ({ max: key.includes("low") ? 1 : 300 }))
  yield* inOrder(shop.app.work, shop.startAll("a gone", "a first", "a low"), shop.startMany("a", 110), wait3s)
  yield* inOrder(shop.go("a gone"), wait3s)
  assert.deepStrictEqual(log, ["a gone", "a first"])
  yield* inOrder(shop.go("a first"), wait3s, shop.startAll("b low", "b second"), wait3s)
  assert.deepStrictEqual(log, ["a gone", "a first", "a low", "b low"])
  yield* inOrder(shop.go("a low"), aMinute)
  assert.strictEqual(log.length, 114)
})

/** None of these lets the waiting execution "a 1" run, or costs it its place. */
const nudges: Record<string, (shop: Lines, id: string) => WorkflowCode> = {
  "a signal": (shop) => shop.go("a 1"),
  "a second start": (shop) => shop.start("a 1"),
  "a resume": ({ app, workflow }, id) => app.call(workflow.resume(id)),
  "a retry of its job": (_, id) => executions.queue("Law").retry(id),
  "a start after its job was removed": (shop, id) => inOrder(executions.queue("Law").remove(id), shop.start("a 1")),
  "a resume after its job was cancelled": ({ app, workflow }, id) =>
    inOrder(executions.queue("Law").cancel(id), app.call(workflow.resume(id))),
  "an export and an import": () => {
    const collections = [executions.queue("Law"), executions.journal, places]
    return Effect.flatMap(Stream.runCollect(Archive.export(collections)), (lines) =>
      Stream.runDrain(Archive.import(collections, Stream.fromIterable(lines), { replace: true }))
    )
  }
}
for (const [what, nudge] of Object.entries(nudges))
  law(`an execution keeps waiting for its key after ${what}`, function* ({ log }) {
    const shop = yield* openLines(usual(log))
    const [worker] = yield* Effect.all([shop.app.work, shop.startMany("a", 3), wait3s])
    yield* inOrder(worker.stop, shop.withId((id) => nudge(shop, id))("a 1"), shop.app.work, aMinute)
    assert.deepStrictEqual([log, yield* shop.states("a 1", "a 2")], [["a 0"], ["waits", "waits"]])
    yield* inOrder(shop.go("a 0"), wait3s)
    assert.deepStrictEqual(log.slice(0, 2), ["a 0", "a 1"])
  })

law("a signal does not wake an execution that waits for its key, and is kept for it", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  yield* inOrder(shop.startMany("a", 2), shop.go("a 1"), shop.go("a 0"))
  assert.deepStrictEqual(yield* shop.states("a 1"), ["waits"])
  yield* inOrder(shop.app.work, wait3s)
  assert.deepStrictEqual(yield* shop.states("a 0", "a 1"), ["success", "success"])
})

law(
  "an interrupt ends a waiting execution without a worker, and an admitted one after its compensations",
  function* ({ log }) {
    const shop = yield* openLines(usual(log))
    yield* inOrder(shop.startMany("a", 3), shop.interrupt("a 1"))
    assert.deepStrictEqual(yield* shop.listed({ state: "ended" }), ["a 1"])
    yield* inOrder(shop.app.work, wait3s, shop.interrupt("a 0"), wait3s)
    assert.deepStrictEqual(yield* shop.states("a 0", "a 1", "a 2"), ["suspended", "interrupted", "waits"])
    yield* aMinute
    assert.deepStrictEqual(log, ["a 0", "undo a 0", "a 2"])
  }
)

law("a failed execution keeps its place and blocks its key, until it is ended by force", function* ({ does, log }) {
  const shop = yield* openLines(
    (key) => inOrder(does(key), key.includes("bad") ? Effect.fail("no") : signal("go")),
    (key) => ({ max: key.startsWith("a") ? 1 : 2 }),
    { halts: true }
  )
  yield* inOrder(shop.app.work, shop.startAll("a bad", "a next", "roomy bad", "half bad", "half good"), wait3s)
  const id = yield* shop.workflow.executionId({ key: "a bad" })
  assert.deepStrictEqual((yield* inspect.blockedKeys(found, [])).blocked, [{ key: "a", id, state: "failed" }])
  assert.notInclude(log, "a next")
  yield* inOrder(inspect.stop(found, id, "abort"), wait3s)
  assert.deepStrictEqual([log.at(-1), (yield* inspect.blockedKeys(found, [])).blocked], ["a next", []])
})

law("an execution is admitted while a removed one with its id still runs", function* ({ does, log }) {
  const hangs = step("hangs", Effect.uninterruptible(Effect.sleep("1 minute")))
  const shop = yield* openLines((key) =>
    log.length === 0 ? inOrder(does("old"), hangs) : inOrder(does(key), signal("go"))
  )
  yield* inOrder(shop.app.work, shop.startAll("a", "a 1"), wait3s, inspect.stop(found, shop.app.id, "abort"))
  yield* inOrder(inspect.remove(found, shop.app.id), shop.start("a"), shop.go("a 1"), Effect.sleep("5 minutes"))
  assert.deepStrictEqual(log, ["old", "a 1", "a"])
})

law("skip ends a new execution as interrupted, and whoever awaits it gets a defect that says so", function* ({ log }) {
  const shop = yield* openLines(usual(log), { onFull: "skip" })
  const { app, workflow } = shop
  const id = yield* workflow.executionId({ key: "a 1" })
  const expectSkip = (call: WorkflowCode) =>
    Effect.map(Effect.catchDefect(app.call(call), Effect.succeed), (defect: any) => {
      assert.strictEqual(defect.name, "WorkflowSkipped")
      assert.include(defect.message, `${id} of workflow "Law" was skipped, because its open key "a" was full`)
    })
  const polled = Effect.flatMap(workflow.poll(id), (it: any) => it.value.exit)
  const calls = [workflow.execute({ key: "a 1" }), WeftWorkflow.awaitResult(workflow, id), polled]
  yield* inOrder(app.work, shop.start("a 0"), ...calls.map(expectSkip))
  assert.strictEqual((yield* inspect.show(found, id))?.result, 'Skipped, because its open key "a" was full')
  yield* inOrder(shop.go("a 0"), wait3s, shop.startAll("a 1", "a 2"), wait3s)
  assert.deepStrictEqual([log, yield* shop.states("a 1")], [["a 0", "a 2"], ["interrupted"]])

  // The results of 2f76a096e, for a skip and for an interrupt.
  const setResult = (position: number) =>
    executions.results.set(["Law", id], { at: 0, value: { cause: [{}] }, position })
  yield* inOrder(setResult(-1), ...calls.map(expectSkip), setResult(0))
  assert.isTrue(Exit.hasInterrupts(yield* Effect.exit(app.call(calls[0]!))))
})

law("interrupt stops the oldest, and the newest starts after its compensations", function* ({ log }) {
  const shop = yield* openLines(usual(log), { onFull: "interrupt" })
  yield* inOrder(shop.app.work, shop.start("a 0"), wait3s, shop.start("a 0"), aMinute)
  assert.deepStrictEqual(log, ["a 0"], "a repeated start interrupts nothing")
  yield* inOrder(shop.startAll("a 1", "a 2", "a 3", "a 1"), aMinute)
  assert.deepStrictEqual(log, ["a 0", "undo a 0", "a 3"])
  assert.deepStrictEqual(yield* shop.listed({ key: "a" }), ["a 3"])
})

law("interrupt keeps the newest executions, also when the limit falls", function* ({ log }) {
  const shop = yield* openLines(usual(log), (key) => ({ onFull: "interrupt", max: key === "a low" ? 1 : 3 }))
  yield* inOrder(shop.app.work, shop.startMany("a", 3), wait3s, shop.startAll("a 3", "a 4"), aMinute)
  assert.deepStrictEqual(yield* shop.listed({ key: "a" }), ["a 2", "a 3", "a 4"])
  yield* inOrder(shop.start("a low"), aMinute)
  assert.deepStrictEqual(yield* shop.listed({ key: "a" }), ["a low"])
  yield* inOrder(shop.start("a high"), aMinute)
  assert.deepStrictEqual(yield* shop.listed({ key: "a" }), ["a high"])
})

law(
  "if a compensation fails, the key stays blocked, and further starts don't repeat it",
  function* ({ does, log, note }) {
    const bank = makeOutage()
    const refund = () => Effect.orDie(step("refund", inOrder(note("refund"), bank.call)))
    const body = (key: string) => inOrder(Workflow.withCompensation(does(key), refund), signal("go"))
    const shop = yield* openLines(body, { onFull: "interrupt" })
    yield* inOrder(shop.app.work, shop.start("a"), wait3s, shop.start("a 1"), wait3s, shop.start("a 2"), wait3s)
    assert.deepStrictEqual(
      [log, yield* shop.states("a", "a 1", "a 2")],
      [
        ["a", "refund"],
        ["failed", "interrupted", "waits"]
      ]
    )
    yield* inOrder(bank.end, shop.app.resume, wait3s)
    assert.deepStrictEqual(log, ["a", "refund", "refund", "a 2"])
  }
)

law("list and interruptAll find the executions of one key", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  const interruptAll = (key: string) => shop.app.call(WeftWorkflow.interruptAll(shop.workflow, { key }))
  yield* inOrder(shop.startMany("a", 120), shop.startAll("ab 0", "ab 1"), shop.interrupt("ab 1"))
  const all = range(120).map((i) => `a ${i}`)
  assert.deepStrictEqual(yield* shop.listed({ key: "a" }), all)
  assert.deepStrictEqual(yield* shop.listed({ key: "a", state: "ready" }), ["a 0"])
  yield* inOrder(shop.app.work, wait3s, Effect.flip(Tx.transact(inOrder(interruptAll("a"), Effect.fail("no")))))
  assert.deepStrictEqual([yield* interruptAll("a"), yield* interruptAll("none")], [120, 0])
  yield* aMinute
  assert.sameMembers(log, ["a 0", "ab 0", "undo a 0"])
  assert.sameMembers(yield* shop.listed({ key: "a", state: "ended" }), all)
  for (const key of [undefined as never, "k".repeat(201), "\ud800"])
    assert.strictEqual((yield* Effect.flip(interruptAll(key))).reason._tag, "InvalidInput")
})

law("an invalid limit starts nothing", function* () {
  for (const open of [{ key: 1 }, { max: 0 }, { max: 1_001 }, { onFull: "drop" }, { concurrency: 2 }]) {
    const shop = yield* openLines(() => Effect.void, open as Open)
    assert.isTrue(Exit.hasDies(yield* Effect.exit(shop.start("a"))), JSON.stringify(open))
  }
  assert.deepStrictEqual([yield* executions.journal.size, yield* places.size], [0, 0])
})

law("executions from before the deploy have no key, and don't count", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  yield* inOrder(shop.app.work, shop.app.start, wait3s, shop.startAll("a", "a 1"), wait3s)
  assert.deepStrictEqual([log, yield* shop.listed({ key: "a" })], [["a", "a 1"], ["a 1"]])
})

law("a signal from before the start does not expire while its execution waits", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  const early = shop.withId((id) => Tx.transact(executions.signal(["Law", id], "go", { value: "go" }, 30_000)))
  yield* inOrder(shop.app.work, shop.start("a 0"), early("a 1"), shop.start("a 1"), aMinute, shop.go("a 0"), wait3s)
  assert.deepStrictEqual(yield* shop.states("a 0", "a 1"), ["success", "success"])
})

law("an execution that has waited for its key also keeps to its group", function* ({ log }) {
  const { counted, gauge } = makeGauge()
  const shop = yield* openShop(
    (key) => inOrder(counted("work"), loggedStep(log, key)),
    (key) => ({ open: { key: key[0]! }, group: { key: "all" } })
  )
  yield* inOrder(shop.startMany("a", 2), shop.startMany("b", 2), shop.app.work, aMinute)
  assert.deepStrictEqual([log, gauge.most], [["a 0", "b 0", "a 1", "b 1"], 1])
})

law("a waiting execution whose place is lost joins its line again at a resume", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  yield* inOrder(shop.startAll("a 0", "a"), shop.app.work, wait3s, places.clear, shop.startAll("a 1", "a 2"))
  yield* inOrder(resumeWith(shop.app), shop.go("a 0"), wait3s)
  assert.deepStrictEqual(
    [log, yield* shop.listed({ key: "a" })],
    [
      ["a 0", "a 1"],
      ["a 1", "a 2", "a"]
    ]
  )
})

/** Ends an execution as 8045a955e did, which left its place. */
const endAndKeepPlace = (id: string) =>
  Tx.transact(executions.end(["Law", id], { value: null }, "success", { at: 0, value: null }))

law("the first worker frees the stale places of a store, and later ones don't look again", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  const end = shop.withId(endAndKeepPlace)
  yield* Effect.forEach(range(100), (i) => inOrder(shop.start(`${i}`), end(`${i}`)))
  yield* inOrder(shop.startMany("a", 4), end("a 0"), end("a 1"), shop.withId((id) => inspect.remove(found, id))("a 1"))
  yield* inOrder(shop.app.work, wait3s)
  assert.deepStrictEqual([log, yield* places.size], [["a 2"], 2])
  yield* inOrder(end("a 2"), shop.app.work, wait3s)
  assert.deepStrictEqual([log, yield* places.size], [["a 2"], 2])
})

law("a start frees a stale place without a worker", function* ({ log }) {
  const shop = yield* openLines(usual(log), { onFull: "skip" })
  yield* inOrder(shop.start("a 0"), shop.withId(endAndKeepPlace)("a 0"), shop.start("a 1"))
  yield* inOrder(shop.withId((id) => inOrder(endAndKeepPlace(id), inspect.remove(found, id)))("a 1"), shop.start("a 1"))
  assert.deepStrictEqual([yield* shop.states("a 1"), yield* places.size], [["ready"], 1])
})
