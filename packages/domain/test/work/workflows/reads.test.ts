/** Tests that a workflow's function can't read a store outside a step. The helpers are in `laws.ts`. */
import { assert, describe } from "@effect/vitest"
import { Effect, Schema, Stream } from "effect"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as View from "../../../src/data/collections/View.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { scenario, signal, step, workflowNamed } from "../../support/workflows/support.ts"
import { inOrder, law, wait3s, type WorkflowCode } from "./laws.ts"

const prices = DMap.make("prices", { key: Schema.String, value: Schema.Int })
const price = prices.get("tea")

describe("outside a step", () => {
  const reads: Record<string, readonly [(view: View.View<number, Store>) => WorkflowCode, call: string]> = {
    "a read": [() => price, "prices.get"],
    "a read whose defect is caught": [() => Effect.exit(price), "prices.get"],
    "a read of a store in memory": [() => Effect.provide(price, Store.layerMemory), "prices.get"],
    "a transaction": [() => Tx.transact(price), "Tx.transact"],
    "Tx.outside": [() => Tx.outside(price), "prices.get"],
    "a stream": [() => Stream.runDrain(prices.stream()), "prices."],
    "a view": [(view) => view.get, "Tx.transact"],
    "the copy of a view": [View.current, "View.current"],
    "the state of another execution": [() => WeftWorkflow.get(workflowNamed("Other"), "a"), ""]
  }
  for (const [what, [readOf, call]] of Object.entries(reads))
    law(`${what} stops the execution, which continues once that is a step`, function* ({ does, log, undone }) {
      const read = readOf(yield* View.make(prices.size))
      let code = read
      const app = yield* scenario(() => inOrder(undone(does("charge"), "refund"), code, does("ship")))
      yield* Effect.all([app.work, app.start, wait3s])
      const { failure } = (yield* app.job)!
      assert.include(failure, `It reads a store (${call}`)
      assert.include(failure, 'outside a step, after the step "charge"')
      assert.deepStrictEqual([yield* app.state, log], ["failed", ["charge"]])
      code = step("read", Effect.asVoid(read))
      yield* Effect.all([app.resume, app.result])
      assert.deepStrictEqual(log, ["charge", "ship"])
    })

  law("a wait for data is refused, instead of holding its worker", function* () {
    const app = yield* scenario(() => DQueue.make("empty", { value: Schema.Int }).take)
    yield* Effect.all([app.work, app.start, wait3s])
    assert.include((yield* app.job)!.failure, "It reads a store (empty.take)")
  })
})

describe("a read is allowed", () => {
  law("in a step that uses the function's context", function* () {
    const app = yield* scenario(() =>
      Effect.flatMap(Effect.context<Store>(), (context) => step("a", Effect.provideContext(prices.size, context)))
    )
    yield* app.work
    assert.strictEqual(yield* app.result, 0)
  })

  law("in a cleanup that only a suspension runs", function* ({ log, note }) {
    const app = yield* scenario(() =>
      Effect.onInterrupt(signal("go"), () => Effect.orDie(inOrder(price, note("read"))))
    )
    yield* Effect.all([app.work, app.start, wait3s])
    assert.deepStrictEqual([yield* app.state, log], ["suspended", ["read"]])
  })

  law("on the way to the compensations of an interrupted execution", function* ({ does, log, undone }) {
    let added: WorkflowCode = Effect.void
    const app = yield* scenario(() => inOrder(added, undone(does("charge"), "refund"), signal("go")))
    yield* Effect.all([app.work, app.start, wait3s])
    added = price
    yield* Effect.all([app.interrupt, Effect.exit(app.result)])
    assert.deepStrictEqual(log, ["charge", "refund"])
  })
})
