/**
 * Runs 10,000 executions of 10 steps up to a long sleep, and then replays them with `WeftWorkflow.check`, in a new process
 * whose heap is limited to 256 MB. Exits with 1 if the check takes longer than the executions did.
 *
 * ```sh
 * node bench/workflowCheck.ts                          # on a file
 * node bench/workflowCheck.ts --store URL --count 1000 # the store must be empty
 * ```
 */
import { execFileSync } from "node:child_process"
import { mkdtempDisposableSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { Array, Effect, Layer, Schema, Stream } from "effect"
import { Activity, DurableClock, Workflow } from "effect/workflow"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"

const { values } = parseArgs({
  options: { store: { type: "string" }, count: { type: "string", default: "10000" }, role: { type: "string" } }
})
const count = Number(values.count)

const Order = Workflow.make("Order", { payload: { id: Schema.Int }, idempotencyKey: ({ id }) => `${id}` })
const step = (i: number) => Activity.make({ name: `step ${i}`, success: Schema.Int, execute: Effect.succeed(i) })
const workflows = Order.toLayer(() =>
  Effect.andThen(Effect.forEach(Array.range(1, 10), step), DurableClock.sleep({ name: "wait", duration: "30 days" }))
)

const isBusy = (state: "ready" | "running") =>
  Effect.map(Stream.runHead(WeftWorkflow.list(Order, { state })), ({ _tag }) => _tag === "Some")

const run = Effect.gen(function* () {
  const start = (id: number) => Order.execute({ id }, { discard: true })
  yield* Effect.forEach(Array.range(1, count), start, { concurrency: 64, discard: true })
  while ((yield* isBusy("ready")) || (yield* isBusy("running"))) yield* Effect.sleep("500 millis")
}).pipe(Effect.provide(Layer.provideMerge(workflows, WeftWorkflow.layer())))

const check = Effect.flatMap(WeftWorkflow.check(workflows), ({ counts }) =>
  counts.continues === count ? Effect.void : Effect.die(`Unexpected verdicts: ${JSON.stringify(counts)}`)
)

if (values.role === undefined) {
  using folder = mkdtempDisposableSync(join(tmpdir(), "weft-check-"))
  const store = values.store ?? `file:${join(folder.path, "orders.weft")}`
  const secondsOf = (role: string, ...flags: Array<string>): number => {
    const args = [...flags, import.meta.filename, "--role", role, "--store", store, "--count", values.count]
    const seconds = Number(execFileSync(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] }))
    console.log(`${role}: ${count} executions in ${seconds.toFixed(1)} s`)
    return seconds
  }
  const ran = secondsOf("run")
  process.exitCode = secondsOf("check", "--max-old-space-size=256") < ran ? 0 : 1
} else {
  const began = performance.now()
  await Effect.runPromise(
    Effect.provide(values.role === "run" ? run : check, Store.layer(Backends.layer(values.store!)))
  )
  console.log(`${(performance.now() - began) / 1_000}`)
}
