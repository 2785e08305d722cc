/** Signals and the starts of children guess that they are new. A wrong guess must change nothing. */
import { assert, it } from "@effect/vitest"
import { Effect, Option, type Scope } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Sim } from "../../../testing/Sim.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { withLongLease } from "../../support/timeouts.ts"
import { executions, loggedStep, scenario, signal } from "../../support/workflows/support.ts"
import { inOrder, type WorkflowCode } from "./laws.ts"
import { range } from "./scheduling/shop.ts"

type Elsewhere = (self: WorkflowCode) => WorkflowCode

/** Unlike that of `law`, the other process has a read cache of its own. */
const inTwoProcesses = (
  name: string,
  body: (elsewhere: Elsewhere) => Generator<Effect.Effect<any, any, Store | Scope.Scope>, void, never>
) =>
  it(name, () => {
    const server = MemoryBackend.make()
    const inProcess = (self: WorkflowCode) =>
      Effect.scoped(Effect.flatMap(openProcess(remote(server)), ({ run }) => run(Effect.scoped(self))))
    const test = inProcess(Effect.gen(() => body(inProcess))) as Effect.Effect<unknown, unknown>
    return new Sim().run(withLongLease(Effect.timeout(test, "1 hour")))
  })

inTwoProcesses("a signal keeps its first value, also within a user's transaction", function* (elsewhere) {
  const app = yield* scenario(() => Effect.all([signal("alone"), signal("inside")]))
  yield* inOrder(app.start, ...range(12).map((i) => app.send(`new ${i}`)))
  const sendElsewhere = (name: string) =>
    elsewhere(Tx.transact(executions.signal(["Law", app.id], name, { value: "first" })))
  const seen: Array<unknown> = []
  const look = Effect.map(executions.inbox.get(["Law", app.id, "signal", "inside"]), (entry) =>
    seen.push(Option.getOrThrow(entry).value)
  )
  yield* inOrder(sendElsewhere("inside"), Tx.transact(inOrder(app.send("inside", "second"), look)))
  yield* inOrder(sendElsewhere("alone"), app.send("alone", "second"), app.work)
  assert.deepStrictEqual([seen, yield* app.result], [[{ value: "first" }], ["first", "first"]])
})

inTwoProcesses("a parent gets the result of a child that another process has run", function* (elsewhere) {
  const log: Array<string> = []
  const childOf = (where: string) =>
    scenario((key) => Effect.as(key === "a" ? loggedStep(log, where) : Effect.void, where), { workflow: "Child" })
  const child = yield* childOf("here")
  const app = yield* scenario(() => Effect.forEach([...range(12), "a"], (i) => child.workflow.execute({ key: `${i}` })))
  yield* elsewhere(Effect.flatMap(childOf("there"), (it) => inOrder(it.work, it.result)))
  yield* inOrder(child.work, app.work)
  assert.deepStrictEqual([(yield* app.result).at(-1), log], ["there", ["there"]])
})
