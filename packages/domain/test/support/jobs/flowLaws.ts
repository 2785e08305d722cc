/** Tests for flows: jobs that wait for other jobs. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string, options: { readonly keepDead?: number; readonly keepCompleted?: number } = {}) => {
  const retry = Schedule.recurs(0)
  const parts = DJobs.make(`${name} parts`, {
    value: ofKind(Schema.Int),
    result: Schema.BigInt,
    keepCompleted: 0,
    retry,
    ...options
  })
  const sums = DJobs.make(`${name} sums`, { value: ofKind(Schema.Int), retry })
  /** Adds the parts `p0`, `p1` and so on, and the job `sum` that waits for them. */
  const addFlow = (count: number, options?: DJobs.AddOptions) =>
    Tx.transact(
      Effect.flatMap(
        Effect.forEach(Array.from({ length: count }), (_, n) => parts.add(n, { id: `p${n}` })),
        (ids) => sums.add(0, { id: "sum", children: ids.map(parts.ref), ...options })
      )
    )
  const outcomes = (parent = sums.ref("sum")) =>
    Effect.map(parts.childrenOf(parent), (all) =>
      all.map(({ failure, id, result, state }) =>
        [id, state, Option.getOrUndefined(result) ?? failure].join(" ").trim()
      )
    )
  return { parts, sums, addFlow, outcomes, runParts: drain(parts, (n) => BigInt(n * 10)) }
}

export const flowLaws: ReadonlyArray<Law> = [
  {
    name: "a parent starts after its last child, and gets the results of children that are gone",
    run: Effect.gen(function* () {
      const { addFlow, outcomes, parts, runParts, sums } = make("law-flow")
      yield* addFlow(3)
      yield* parts.process(() => Effect.succeed(7n))
      yield* expectStates(sums, { sum: "blocked" })
      assert.deepEqual(yield* outcomes(), ["p0 completed 7", "p1 pending", "p2 pending"])
      yield* runParts
      yield* expectStates(parts, { p0: undefined, p2: undefined })
      const children = yield* sums.process((_, run) => parts.childrenOf(run))
      assert.deepEqual(
        children.map(({ result }) => Option.getOrThrow(result)),
        [7n, 10n, 20n]
      )
      assert.deepEqual(yield* outcomes(), [])
    })
  },
  {
    name: "a flow needs no ids",
    run: Effect.gen(function* () {
      const { parts, runParts, sums } = make("law-flow-unnamed")
      const id = yield* Tx.transact(
        Effect.flatMap(parts.add(1), (child) => sums.add(0, { children: [parts.ref(child)] }))
      )
      yield* runParts
      assert.deepEqual(yield* drain(sums), [id])
    })
  },
  {
    name: "a parent waits for a dead child until that is retried, unless it may continue",
    run: Effect.gen(function* () {
      const { addFlow, outcomes, parts, runParts, sums } = make("law-flow-dead")
      yield* addFlow(1)
      yield* sums.add(0, { id: "other", children: [parts.ref("p0")], onChildFailure: "continue" })
      yield* failNext(parts)
      yield* expectStates(sums, { sum: "blocked", other: "waiting" })
      assert.match((yield* outcomes(sums.ref("other"))).join(), /^p0 dead .*no/)
      yield* parts.retry("p0")
      yield* runParts
      yield* expectStates(sums, { sum: "waiting" })
      assert.deepEqual(yield* outcomes(), ["p0 completed 0"])
    })
  },
  {
    name: "a parent is dead, and does not start, if its child is removed, expires or is replaced",
    run: Effect.forEach(["removed", "expires", "replaced"], (how) =>
      Effect.gen(function* () {
        const { addFlow, parts, runParts, sums } = make(`law-flow-${how}`, { keepDead: 1_000 })
        yield* addFlow(2)
        yield* failNext(parts)
        if (how === "removed") yield* parts.remove("p0")
        else if (how === "replaced") yield* parts.add(5, { id: "p0" })
        else yield* TestClock.adjust(60_000)
        yield* parts.process(() => Effect.succeed(1n))
        yield* runParts
        const { failure, state } = Option.getOrThrow(yield* sums.get("sum"))
        assert.equal(state, "dead")
        assert.match(failure!, /job "p0" of .* was removed/)
        yield* sums.retry("sum")
        yield* expectStates(sums, { sum: "waiting" })
      })
    )
  },
  {
    name: "a dead parent that is retried still waits for its other children",
    run: Effect.gen(function* () {
      const { addFlow, parts, runParts, sums } = make("law-flow-retry")
      yield* addFlow(2)
      yield* parts.remove("p1")
      yield* sums.retry("sum")
      yield* expectStates(sums, { sum: "blocked" })
      yield* runParts
      yield* expectStates(sums, { sum: "waiting" })
    })
  },
  {
    name: "a child may have several parents, also if it runs or is completed when one is added",
    run: Effect.gen(function* () {
      const { addFlow, outcomes, parts, sums } = make("law-flow-parents", { keepCompleted: 60_000 })
      const children = [parts.ref("p0")]
      yield* addFlow(1)
      yield* Effect.scoped(
        Effect.gen(function* () {
          yield* Effect.forkScoped(parts.worker(() => Effect.as(sums.add(0, { id: "during", children }), 3n)))
          yield* waitUntil(
            "the child is done",
            Effect.map(parts.counts, ({ completed }) => completed === 1)
          )
        })
      )
      yield* sums.add(0, { id: "after", children })
      for (const id of ["sum", "during", "after"]) {
        yield* expectStates(sums, { [id]: "waiting" })
        assert.deepEqual(yield* outcomes(sums.ref(id)), ["p0 completed 3"])
      }
    })
  },
  {
    name: "a child does not start another job that reuses the id of its removed parent",
    run: Effect.gen(function* () {
      const { addFlow, parts, sums } = make("law-flow-ids")
      yield* addFlow(1)
      yield* sums.remove("sum")
      yield* sums.add(0, { id: "sum", children: [parts.ref(yield* parts.add(0, { delay: 1_000 }))] })
      yield* parts.process(() => Effect.succeed(0n))
      yield* expectStates(sums, { sum: "blocked" })
    })
  },
  {
    name: "a parent keeps its delay, and joins its group after its children",
    run: Effect.gen(function* () {
      const { addFlow, parts, runParts, sums } = make("law-flow-mixed")
      yield* addFlow(1, { group: "g" })
      yield* sums.add(0, { id: "late", children: [parts.ref("p0")], delay: 1_000 })
      yield* sums.add(0, { id: "plain", group: "g" })
      yield* runParts
      yield* expectStates(sums, { sum: "blocked", late: "delayed", plain: "waiting" })
      assert.deepEqual(yield* drain(sums), ["plain", "sum"])
    })
  },
  {
    name: "a cycle or a missing child is refused, and a flow that is added twice runs once",
    run: Effect.gen(function* () {
      const { addFlow, parts, runParts, sums } = make("law-flow-cycle")
      yield* addFlow(1)
      yield* addFlow(1)
      yield* sums.add(0, { id: "top", children: [sums.ref("sum")] })
      yield* expectRefusal(parts.add(0, { id: "p0", children: [sums.ref("top")] }), "InvalidInput", /wait for itself/)
      yield* expectRefusal(sums.add(0, { id: "new", children: [sums.ref("new")] }), "InvalidInput", /wait for itself/)
      yield* expectRefusal(
        sums.add(0, { id: "new", children: [parts.ref("p0"), parts.ref("x")] }),
        "InvalidInput",
        /no job "x"/
      )
      assert.deepEqual(Option.getOrThrow(yield* parts.get("p0")).parents, [sums.ref("sum")])
      yield* runParts
      assert.deepEqual(yield* drain(sums), ["sum", "top"])
    })
  },
  {
    name: "a flow continues in another store after an export",
    run: Effect.gen(function* () {
      const { addFlow, outcomes, parts, runParts, sums } = make("law-flow-export")
      yield* addFlow(2)
      yield* parts.process(() => Effect.succeed(7n))
      const text = yield* exportText([parts, sums])
      yield* inNewStore(
        Effect.gen(function* () {
          yield* importText([parts, sums], text)
          yield* expectStates(sums, { sum: "blocked" })
          yield* runParts
          yield* expectStates(sums, { sum: "waiting" })
          assert.deepEqual(yield* outcomes(), ["p0 completed 7", "p1 completed 10"])
        })
      )
    })
  }
]
