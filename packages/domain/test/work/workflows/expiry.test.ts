/**
 * Tests what remains of a workflow execution when its retention ends, or it is removed or restarted. The tests write
 * the maps of `Executions.ts` directly: `journal` (the event history), `results`, `inbox` (pending signals and
 * interrupts), and `ended` (the executions by their end time).
 */
import { assert, it } from "@effect/vitest"
import { Effect, Latch } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { now } from "../../../src/work/workflows/stored/Executions.ts"
import { expireSome, startExpiry } from "../../../src/work/workflows/stored/expiry.ts"
import { removeExecution } from "../../../src/work/workflows/stored/remove.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { executions } from "../../support/workflows/support.ts"

const payload = {
  json: null,
  scheduling: Effect.undefined,
  isOtherThan: () => Effect.succeed(false),
  differenceFrom: () => Effect.undefined
}

const { ended, journal, results } = executions
const startKey = ["Order", "a", "start", ""] as const
const keepMillis = 1_000

it("a delayed expiry commit does not delete the journal of a new execution with the same id", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const fast = yield* openProcess(remote(server))
    yield* fast.run(journal.set(startKey, { at: 1, value: "old" }))
    yield* fast.run(results.set(["Order", "a"], { at: 2, value: null }))
    yield* fast.run(ended.set(["Order", 2, "a"], "success"))

    const [hasSent, arrives] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const commit: typeof server.commit = (requests) =>
      Effect.andThen(hasSent.open, arrives.whenOpen(server.commit(requests)))
    const late = yield* openProcess(remote({ ...server, commit }))
    const overtake = Effect.gen(function* () {
      yield* hasSent.await
      yield* fast.run(expireSome(executions, keepMillis))
      assert.isFalse(yield* fast.run(journal.has(startKey)))
      yield* fast.run(journal.set(startKey, { at: 3, value: "new" }))
      yield* arrives.open
    })
    yield* Effect.all([late.run(expireSome(executions, keepMillis)), overtake], { concurrency: 2 })
    assert.deepStrictEqual(yield* fast.run(journal.values()), [{ at: 3, value: "new" }])
  }).pipe(Effect.scoped, (test) => new Sim().run(test)))

it("a process that was idle for hours still expires an execution that another process has ended", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const [idle, other] = [yield* openProcess(remote(server)), yield* openProcess(remote(server))]
    yield* idle.run(startExpiry(executions, 60_000, yield* Effect.scope))
    for (const id of ["a", "b"]) {
      yield* Effect.sleep("3 hours")
      yield* other.run(ended.set(["Order", other.engine.nowMillis(), id], "success"))
      assert.strictEqual(yield* other.run(Effect.delay(ended.size, "59 seconds")), 1)
      assert.strictEqual(yield* other.run(Effect.delay(ended.size, "10 seconds")), 0)
    }
  }).pipe(Effect.scoped, (test) => new Sim().run(test)))

const { inbox } = executions
const [ref, parent] = [["Order", "a"] as const, ["Shop", "a"] as const]
const names = (length: number) => Array.from({ length }, (_, i) => `${i}`)
const entry = { at: 1, value: null }
const storeEndedExecution = Effect.all([
  journal.set(startKey, entry),
  results.set(ref, { at: 2, value: { cause: [{ error: "no" }] } }),
  ended.set(["Order", 2, "a"], "failure")
])
const inMemory = Effect.provide(Store.layerMemory)

it.live("in each workflow, only executions that are old enough expire", () =>
  Effect.gen(function* () {
    const recent = yield* now
    for (const workflow of ["A", "B", "C"])
      for (const at of workflow === "A" ? [recent] : [2, recent]) yield* ended.set([workflow, at, `${at}`], "success")
    yield* expireSome(executions, recent / 2)
    assert.deepStrictEqual(
      (yield* ended.keys()).map(([, at]) => at),
      [recent, recent, recent]
    )
  }).pipe(inMemory)
)

it.live("a partly expired execution keeps its result and its parents, but loses its start entry", () =>
  Effect.gen(function* () {
    yield* Effect.andThen(storeEndedExecution, executions.setParents(ref, [parent], parent))
    yield* journal.setMany(names(499).map((name) => [[...ref, "clock", name], entry]))
    assert.isTrue(yield* Tx.transact(executions.deleteSome(["Order", 2, "a"])))
    assert.deepStrictEqual(yield* journal.keys(), [[...ref, "parents", ""]])
    assert.isTrue(yield* results.has(ref))
  }).pipe(inMemory)
)

it.live("`removeExecution` deletes all pending signals, however many there are", () =>
  Effect.gen(function* () {
    yield* Effect.andThen(
      storeEndedExecution,
      inbox.setMany(names(501).map((name) => [[...ref, "signal", name], entry]))
    )
    yield* removeExecution(executions, ref)
    assert.deepStrictEqual(yield* Effect.all([inbox.size, results.size]), [0, 0])
  }).pipe(inMemory)
)

it.live("a restarted child does not expire, keeps signals sent after its end, and drops its interrupt", () =>
  Effect.gen(function* () {
    const send = (name: string) => Tx.transact(executions.signal(ref, name, null, 60_000))
    yield* Effect.all([
      storeEndedExecution,
      send("to no child"),
      executions.setParents(ref, [parent], parent),
      send("late")
    ])
    yield* inbox.set([...ref, "interrupt", ""], entry)
    yield* Tx.transact(
      executions.startChild(ref, payload, { ref: parent, isAwaited: true }, { state: "stopped", child: ref })
    )
    yield* expireSome(executions, keepMillis)
    assert.isTrue(yield* journal.has(startKey))
    assert.deepStrictEqual(yield* inbox.keys(), [[...ref, "signal", "late"]])
  }).pipe(inMemory)
)
