/**
 * A process of `openLimits.processes.test.ts`, under any release. It does what each line of its input says, and prints
 * a line when that is done. Its executions print when they begin, and then wait for a signal.
 */
import { createInterface } from "node:readline"
import { Effect, Layer, Logger, Option, Schedule, Schema, Stream } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"

const Sync = Workflow.make("Sync", { payload: { name: Schema.String }, idempotencyKey: ({ name }) => name })
const OneByOne = WeftWorkflow.withScheduling(Sync, () => ({ open: { key: "ada" } }))
const Go = DurableDeferred.make("go")

const worker = Sync.toLayer(({ name }) =>
  Effect.andThen(
    Activity.make({ name: "begin", execute: Effect.sync(() => console.log(`begins ${name}`)) }),
    DurableDeferred.await(Go)
  )
)

const perform = Effect.fnUntraced(function* (line: string) {
  const [verb, name = ""] = line.split(" ") as [string, string?]
  const executionId = yield* Sync.executionId({ name })
  const token = DurableDeferred.tokenFromExecutionId(Go, { workflow: Sync, executionId })
  if (verb === "work") yield* Layer.build(worker)
  else if (verb === "start") yield* OneByOne.execute({ name }, { discard: true })
  else if (verb === "repeat") yield* Sync.execute({ name }, { discard: true })
  else if (verb === "signal") yield* DurableDeferred.succeed(Go, { token, value: undefined })
  else if (verb === "interrupt") yield* Sync.interrupt(executionId)
  // Any other verb is a state to wait for.
  else
    yield* Effect.repeat(WeftWorkflow.get(Sync, executionId), {
      until: Option.exists(({ outcome, state }) => (outcome ?? state) === verb),
      schedule: Schedule.spaced(20)
    })
  console.log("done")
})

const store = Store.layer(Backends.layer(process.argv[2]!))

await Stream.fromAsyncIterable(createInterface({ input: process.stdin }), (error) => error).pipe(
  Stream.runForEach(perform),
  Effect.scoped,
  Effect.provide([Layer.provide(WeftWorkflow.layer({ grace: 0 }), store), Logger.layer([])]),
  Effect.runPromise
)
