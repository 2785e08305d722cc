/**
 * Executions that wait for each other's open keys. An execution "a b" has the key "a", and awaits the child "b for a b",
 * which has the key "b". `lines.ts` has the harness.
 */
import { assert } from "@effect/vitest"
import { Effect, Semaphore } from "effect"
import { executions, scenario, signal, sleep } from "../../../support/workflows/support.ts"
import { inOrder, inParallel, law, wait3s, type WorkflowCode } from "../laws.ts"
import { aMinute, type Lines, openLines, places } from "./lines.ts"
import { range } from "./shop.ts"

type Around = (child: WorkflowCode, childNamed: (suffix: number) => WorkflowCode) => WorkflowCode

/** Logs each defect that a parent catches. An execution with "holds" in its name only waits for the signal "go". */
const openBank = Effect.fnUntraced(function* (
  log: Array<string>,
  around: Around = (child) => child,
  open?: Parameters<typeof openLines>[1]
) {
  const body = (key: string) => {
    if (key.includes("holds")) return signal("go")
    if (key.includes("for")) return Effect.void
    const childNamed = (suffix?: number) =>
      shop.workflow.execute({ key: `${key.split(" ")[1]} for ${key}${suffix ?? ""}` })
    const caught = (defect: unknown) => Effect.sync(() => void log.push(String(defect)))
    return inOrder(sleep("first", 2_000), Effect.catchDefect(around(childNamed(), childNamed), caught))
  }
  const shop: Lines = yield* openLines(body, open, { concurrency: 100 })
  yield* shop.app.work
  return shop
})

const keysIn = (log: Array<string>) =>
  log.map((text) =>
    /^WorkflowDeadlock: A deadlock over the open keys? (.*?):/.exec(text)?.[1]?.match(/\w/g)?.sort().join("")
  )

const waits: Record<string, Around> = {
  "a child": (child) => child,
  "a child or a signal": (child) => Effect.raceFirst(child, signal("cancel")),
  "a child under a semaphore": (child) => {
    const guarded = Semaphore.makeUnsafe(1).withPermit(child)
    return inParallel(guarded, guarded)
  },
  "a child that it has started before": (child) => inOrder(Effect.raceFirst(child, sleep("limit", 5_000)), child),
  "30 children": (_, childNamed) => inParallel(...range(30).map(childNamed))
}
for (const [what, around] of Object.entries(waits))
  law(`of two that wait for each other's keys, one catches the cycle, if each awaits ${what}`, function* ({ log }) {
    const shop = yield* openBank(log, around)
    yield* inOrder(shop.startAll("a b", "b a", "a c"), aMinute)
    assert.deepStrictEqual(yield* shop.states("a b", "b a", "a c"), ["success", "success", "success"])
    assert.deepStrictEqual([keysIn(log), yield* places.size], [["ab"], 0])
  })

law("a cycle of three keys ends one child, and names the executions", function* ({ log }) {
  const shop = yield* openBank(log)
  yield* inOrder(shop.startAll("a b", "b c", "c a"), aMinute)
  assert.deepStrictEqual(keysIn(log), ["abc"])
  assert.sameMembers(yield* shop.states("b for a b", "c for b c", "a for c a"), ["success", "success", "defect"])
  assert.lengthOf(log[0]!.match(/execution \w+ of "Law"/g)!, 4)
})

for (const count of [1, 30])
  law(`a wait for ${count} children with a time limit ends by itself`, function* ({ log }) {
    const children: Around = (_, childNamed) => inParallel(...range(count).map(childNamed))
    const shop = yield* openBank(log, (...all) =>
      Effect.raceFirst(children(...all), inOrder(sleep("a", 3_000), sleep("b", 30_000)))
    )
    yield* inOrder(shop.startAll("a b", "b a"), aMinute)
    assert.deepStrictEqual([log, yield* shop.states("a b", "b a")], [[], ["success", "success"]])
  })

for (const cycle of [["a b", "b a"], ["a a"]])
  law(`there is no cycle in ${cycle.join(", ")} while another holder of a key can end`, function* ({ log }) {
    const shop = yield* openBank(log, undefined, (key) => ({ max: key.startsWith("a") ? 2 : 1 }))
    yield* inOrder(shop.startAll("a holds", ...cycle), aMinute)
    assert.deepStrictEqual(yield* shop.states(cycle[0]!), ["suspended"])
    yield* inOrder(shop.go("a holds"), aMinute)
    assert.deepStrictEqual([log, yield* places.size], [[], 0])
  })

law("a key of two is stuck if both of its holders are", function* ({ log }) {
  const shop = yield* openBank(log, undefined, { max: 2 })
  yield* inOrder(shop.startAll("a a 1", "a a 2"), aMinute)
  assert.deepStrictEqual([keysIn(log), yield* places.size], [["a"], 0])
})

law("the end of a holder reveals a cycle if the child has a lower limit", function* ({ log }) {
  const shop = yield* openBank(log, undefined, (key) => ({ max: /^a (b|holds)$/.test(key) ? 2 : 1 }))
  yield* inOrder(shop.startAll("a holds", "a b", "b a"), aMinute, shop.go("a holds"), aMinute)
  assert.deepStrictEqual([keysIn(log), yield* places.size], [["ab"], 0])
})

law("a child that a caller has started is not ended, and runs after its parent", function* ({ log }) {
  const shop = yield* openBank(log)
  yield* inOrder(shop.startAll("a a", "a for a a"), aMinute)
  assert.deepStrictEqual([keysIn(log), yield* shop.states("a a", "a for a a")], [["a"], ["success", "success"]])
})

law("a child that another parent awaits is not ended either", function* ({ log }) {
  const child = Effect.suspend((): WorkflowCode => shop.workflow.execute({ key: "a child" }))
  const starts = Effect.suspend((): WorkflowCode => shop.workflow.execute({ key: "a child" }, { discard: true }))
  const first = inOrder(
    starts,
    sleep("nap", 10_000),
    Effect.catchDefect(child, (it) => Effect.succeed(log.push(String(it))))
  )
  const shop: Lines = yield* openLines((key) => (key === "a" ? first : key === "b" ? child : Effect.void))
  yield* inOrder(shop.app.work, shop.start("a"), wait3s, shop.start("b"), aMinute)
  assert.deepStrictEqual([keysIn(log), yield* shop.states("a child", "b")], [["a"], ["success", "success"]])
})

law("a parent that does not catch the cycle fails with it, and its interrupt frees the others", function* () {
  // The cycle goes through a workflow without a key.
  const middle = yield* scenario((key): WorkflowCode => shop.workflow.execute({ key: `${key} child` }), {
    workflow: "With/slash",
    halts: true
  })
  const other = (key: string) => middle.workflow.execute({ key: key === "a" ? "b" : "a" })
  const shop: Lines = yield* openLines((key) => (key.includes("child") ? Effect.void : other(key)))
  yield* inOrder(shop.app.work, shop.startAll("a", "b"), aMinute, middle.work, aMinute)
  const failed = yield* executions.queue("With/slash").list("dead")
  assert.lengthOf(failed, 1)
  assert.match(failed[0]!.failure!, /WorkflowDeadlock: A deadlock over the open keys "(a", "b|b", "a)"/)
  yield* inOrder(middle.call(middle.workflow.interrupt(failed[0]!.id)), aMinute)
  assert.deepStrictEqual([yield* places.size, (yield* shop.states("a", "b")).includes("success")], [0, true])
})

law("a child that outlives its parent may wait for that parent's key, and for its result", function* ({ does, log }) {
  const middle = yield* scenario(
    (): WorkflowCode => inOrder(...["a child", "a"].map((key) => shop.workflow.execute({ key })), does("middle")),
    { workflow: "Middle" }
  )
  const first = inOrder(middle.workflow.execute({ key: "a" }, { discard: true }), sleep("nap", 10_000))
  const shop: Lines = yield* openLines((key) => inOrder(key === "a" ? first : Effect.void, does(key)))
  yield* inOrder(shop.app.work, middle.work, shop.start("a"), aMinute)
  assert.deepStrictEqual(log, ["a", "a child", "middle"])
})

law("a parent and a child that await each other don't hang", function* ({ note, log }) {
  const orNote = (wait: WorkflowCode) => Effect.catchDefect(wait, (defect) => note(String(defect)))
  const child = yield* scenario((): WorkflowCode => orNote(parent.workflow.execute({ key: "a" })), {
    workflow: "Child"
  })
  const [starts, awaits] = [true, false].map((discard) => child.workflow.execute({ key: "a" }, { discard }))
  const parent = yield* scenario((): WorkflowCode => inOrder(starts!, sleep("nap", 10_000), orNote(awaits!)))
  yield* inOrder(parent.work, child.work, parent.result, child.result)
  assert.match(
    log[0]!,
    /^WorkflowDeadlock: A deadlock: execution \w+ of "\w+" waits for its child "\w+", which waits for it/
  )
})
