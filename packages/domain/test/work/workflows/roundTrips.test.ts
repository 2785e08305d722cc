/** Counts the reads and commits of workflows that don't use `withScheduling`. The helpers are in `laws.ts`. */
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { scenario, signal, sleep, step } from "../../support/workflows/support.ts"
import { executeChild, inOrder, law, wait3s, type WorkflowCode } from "./laws.ts"

law("each part of an execution's life takes a fixed number of round trips", function* ({ counts, does }) {
  const child = yield* scenario(() => does("ship"), { workflow: "Child" })
  const body = inOrder(does("pay"), sleep("short", 100), signal("go"), executeChild(child), signal("never"))
  const app = yield* scenario(() => body)
  const callsOf = (action: WorkflowCode) =>
    Effect.map(
      inOrder(
        Effect.sync(() => (counts.calls = 0)),
        action,
        wait3s
      ),
      () => counts.calls
    )
  yield* Effect.all([app.work, child.work, wait3s])
  assert.deepStrictEqual(
    yield* Effect.forEach([app.start, app.send("go"), app.resume, app.interrupt], callsOf),
    [26, 49, 22, 14]
  )
})

law("a full worker that alternates wake-ups and starts takes a fixed number of round trips", function* ({ counts }) {
  const work = (name: string) => step(name, Effect.sleep(1_000))
  const app = yield* scenario(() => inOrder(work("a"), sleep("s", 2_000), work("b")), { concurrency: 1 })
  const execute = (i: number) => app.call(app.workflow.execute({ key: `${i}` }, { discard: true }))
  yield* Effect.all([Effect.forEach([1, 2, 3, 4, 5, 6, 7, 8], execute), app.work, Effect.sleep(20_000)])
  assert.strictEqual(counts.calls, 202)
})
