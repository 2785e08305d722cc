/** An older release ends executions without freeing their places. `lines.ts` has the harness. */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import { Executions } from "../../../../src/work/workflows/stored/Executions.ts"
import { repairLines } from "../../../../src/work/workflows/stored/openLimits.ts"
import { executions, scenario } from "../../../support/workflows/support.ts"
import { inOrder, law, resumeWith, wait3s } from "../laws.ts"
import { range } from "./shop.ts"
import { found, openLines, places, usual } from "./lines.ts"

/** Ends an execution as a release without open limits does. `test/releases` has the real one. */
const endAndKeepPlace = (id: string) =>
  Tx.transact(executions.end(["Law", id], { value: null }, "success", { at: 0, value: null }))

/** The removal of the execution begins before a worker sees its end. */
const endAndRemove = (id: string) =>
  Tx.transact(inOrder(endAndKeepPlace(id), executions.journal.remove(["Law", id, "start", ""])))

law("a worker frees a stale place at its start, and when the execution ends", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  const end = shop.withId(endAndKeepPlace)
  yield* inOrder(Effect.forEach(range(100), (i) => inOrder(shop.start(`${i}`), end(`${i}`))))
  yield* inOrder(shop.startMany("a", 4), end("a 0"), shop.app.work, wait3s)
  assert.deepStrictEqual([log, yield* places.size], [["a 1"], 3])
  yield* inOrder(end("a 1"), wait3s)
  assert.deepStrictEqual(log, ["a 1", "a 2"])
  yield* inOrder(shop.withId(endAndRemove)("a 2"), wait3s, end("a 3"), wait3s)
  assert.deepStrictEqual([log, yield* places.size], [["a 1", "a 2", "a 3"], 0])
})

law("a start frees a stale place without a worker", function* ({ log }) {
  const shop = yield* openLines(usual(log), { onFull: "skip" })
  yield* inOrder(shop.start("a 0"), shop.withId(endAndKeepPlace)("a 0"), shop.start("a 1"))
  yield* inOrder(shop.withId((id) => inOrder(endAndKeepPlace(id), inspect.remove(found, id)))("a 1"), shop.start("a 1"))
  assert.deepStrictEqual([yield* shop.states("a 1"), yield* places.size], [["ready"], 1])
})

law("a child that starts again frees its own stale place", function* ({ log }) {
  const shop = yield* openLines(usual(log), { max: 2 }, { workflow: "Child" })
  const parent = yield* scenario(() => shop.workflow.execute({ key: "a" }), { halts: true })
  const failure = { cause: [{ error: "no" }] }
  const fail = Tx.transact(executions.end(["Child", shop.app.id], failure, "failure", { at: 0, value: null }))
  yield* inOrder(parent.work, parent.start, wait3s, fail, wait3s, parent.resume, wait3s)
  assert.deepStrictEqual([yield* shop.states("a"), yield* places.size], [["ready"], 1])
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

law("executions that are removed as they end share a few checks of all places", function* ({ log }) {
  const shop = yield* openLines(usual(log))
  const [watched, checks] = [new Executions("workflow"), { count: 0 }]
  const slowPage: typeof places.page = (options) => {
    checks.count++
    return Effect.delay(places.page(options), 100)
  }
  Object.assign(watched.places.map, { page: slowPage })
  const end = shop.withId(endAndRemove)
  yield* inOrder(shop.startMany("a", 2), Effect.forkScoped(repairLines(watched, "Law")), wait3s)
  for (const i of range(30)) yield* inOrder(end(`without a key ${i}`), Effect.sleep(50))
  yield* inOrder(end("a 0"), wait3s)
  assert.deepStrictEqual([yield* shop.states("a 1"), checks.count], [["ready"], 3])
})
