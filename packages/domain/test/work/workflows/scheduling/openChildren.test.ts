/** Children and successors under a limit on open executions. `lines.ts` has the harness. */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import * as Tx from "../../../../src/stm/Tx.ts"
import { executions, scenario, signal, sleep, step } from "../../../support/workflows/support.ts"
import { inOrder, inParallel, law, makeOutage, wait3s, type WorkflowCode } from "../laws.ts"
import { range } from "./shop.ts"
import { aMinute, type Lines, openLines, places, usual } from "./lines.ts"

law("the children of a key run one by one, and those that wait end with their parent", function* ({ log }) {
  const shop = yield* openLines(usual(log), {}, { workflow: "Child" })
  const parent = yield* scenario(() => inParallel(...range(30).map((i) => shop.workflow.execute({ key: `a ${i}` }))))
  yield* inOrder(shop.app.work, parent.work, parent.start, wait3s)
  yield* inOrder(shop.go(log[0]!), wait3s)
  assert.lengthOf(log, 2)
  yield* inOrder(parent.interrupt, Effect.exit(parent.result))
  assert.deepStrictEqual([log.slice(2), yield* places.size], [[`undo ${log[1]}`], 0])
})

for (const onFull of ["wait", "skip"] as const)
  law(`a child that starts again joins its line again, with ${onFull}`, function* ({ does, log }) {
    const outage = makeOutage()
    const body = (key: string) => (key === "a child" ? inOrder(step("call", outage.call), does(key)) : signal("go"))
    const shop = yield* openLines(body, { onFull }, { workflow: "Child" })
    const parent = yield* scenario(() => shop.workflow.execute({ key: "a child" }), { halts: true })
    yield* inOrder(
      shop.app.work,
      parent.work,
      parent.start,
      wait3s,
      shop.start("a other"),
      outage.end,
      parent.resume,
      wait3s
    )
    const expected: unknown = onFull === "wait" ? [["waits"], "suspended"] : [["interrupted"], "failed"]
    assert.deepStrictEqual([yield* shop.states("a child"), yield* parent.state] as unknown, expected)
    yield* inOrder(shop.go("a other"), wait3s, parent.resume, parent.result)
    assert.deepStrictEqual([log, yield* places.size], [["a child"], 0])
  })

law("a child that was stopped while it waited keeps its payload and its signals", function* ({ log }) {
  const shop = yield* openLines(usual(log), {}, { workflow: "Child" })
  const child = shop.workflow.execute({ key: "a 1" })
  const parent = yield* scenario(() => inOrder(Effect.raceFirst(child, sleep("limit", 10_000)), child))
  yield* inOrder(shop.start("a 0"), shop.app.work, parent.work, parent.start, wait3s, shop.go("a 1"), aMinute)
  yield* inOrder(shop.go("a 0"), wait3s)
  assert.deepStrictEqual([log, yield* parent.state], [["a 0", "a 1"], "ended"])
})

law("the parent of a skipped child can catch that", function* ({ log }) {
  const shop = yield* openLines(usual(log), { onFull: "skip" }, { workflow: "Child" })
  const parent = yield* scenario(() =>
    Effect.catchDefect(shop.workflow.execute({ key: "a 1" }), (it) => Effect.succeed(String(it)))
  )
  yield* inOrder(shop.start("a 0"), parent.work)
  assert.match(yield* parent.result, /^WorkflowSkipped: .* its open key "a" was full/)
})

for (const how of ["directly", "through another workflow"])
  law(`a parent is refused if it awaits a child behind its own place ${how}`, function* ({ does, log }) {
    const child = Effect.suspend((): WorkflowCode => shop.workflow.execute({ key: "a child" }))
    const middle = yield* scenario(() => child, { workflow: "Middle" })
    const first = how.startsWith("through") ? middle.workflow.execute({ key: "a" }) : child
    const shop: Lines = yield* openLines((key) => (key === "a" ? first : does(key)), { onFull: "interrupt" })
    yield* inOrder(shop.start("a"), shop.app.work, middle.work, wait3s)
    const refused = how.startsWith("through") ? middle : shop.app
    assert.include((yield* refused.job)!.failure, `its key "a" is full, and it would wait for execution ${shop.app.id}`)
    assert.deepStrictEqual([yield* refused.state, log], ["failed", []])
    assert.deepStrictEqual(yield* shop.states("a child"), [undefined])
  })

law("a parent may await a child of its own key while there is room, and one of another key", function* ({ does, log }) {
  const children = Effect.suspend((): WorkflowCode =>
    Effect.forEach(["a 1", "b 1"], (key) => shop.workflow.execute({ key }))
  )
  const body = (key: string) => (key === "a" ? children : key === "b 0" ? signal("go") : does(key))
  const shop: Lines = yield* openLines(body, (key) => ({ max: key.startsWith("a") ? 2 : 1 }))
  yield* inOrder(shop.startAll("b 0", "a"), shop.app.work, wait3s, shop.go("b 0"), shop.app.result)
  assert.deepStrictEqual(log, ["a 1", "b 1"])
})

for (const onFull of ["wait", "skip", "interrupt"] as const)
  for (const detached of [true, false])
    law(`a successor waits for its starter, with ${onFull} and detached: ${detached}`, function* ({ does, log }) {
      const next = Effect.suspend((): WorkflowCode =>
        shop.workflow.execute({ key: "a 1" }, { discard: true, detached })
      )
      const shop: Lines = yield* openLines(
        (key) => inOrder(key === "a" ? inOrder(next, sleep("s", 5_000)) : Effect.void, does(key)),
        { onFull }
      )
      yield* inOrder(shop.start("a"), shop.app.work, aMinute)
      assert.deepStrictEqual(
        [log, yield* shop.states("a", "a 1")],
        [
          ["a", "a 1"],
          ["success", "success"]
        ]
      )
    })

law("a child that starts again frees its own stale place", function* ({ log }) {
  const shop = yield* openLines(usual(log), { max: 2 }, { workflow: "Child" })
  const parent = yield* scenario(() => shop.workflow.execute({ key: "a" }), { halts: true })
  const failure = { cause: [{ error: "no" }] }
  const fail = Tx.transact(executions.end(["Child", shop.app.id], failure, "failure", { at: 0, value: null }))
  yield* inOrder(parent.work, parent.start, wait3s, fail, wait3s, parent.resume, wait3s)
  assert.deepStrictEqual([yield* shop.states("a"), yield* places.size], [["ready"], 1])
})
