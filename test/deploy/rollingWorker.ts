/**
 * One release of an application, with workers for jobs, items and workflows: `rollingWorker.ts URL RELEASE`. It reports
 * each run to its parent, and shuts down gracefully on `SIGTERM`. The parent uses the collections, too.
 */
import { NodeRuntime } from "@effect/platform-node"
import { Effect, Layer, Logger, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { Backends } from "@weft/backends"
import { DJobs, DQueue } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { generousMillis, longLeaseStore } from "@weft/domain/test/timeouts"

export type Release = "old" | "new"

/** A handler or a step has begun. `attempt` is the attempt number that its queue reports. */
export interface Started {
  readonly name: string
  readonly attempt: number
  readonly atMillis: number
}

export const steps = ["first", "second", "third"]

/** Only the new release can read a task of the kind `new`. */
export const releaseOf = (release: Release) => {
  const kinds: ReadonlyArray<Release> = release === "new" ? ["old", "new"] : ["old"]
  const fields = { kind: Schema.Literals(kinds), n: Schema.Int, millis: Schema.Int }
  const value = Schema.Struct(fields)
  return {
    jobs: DJobs.make("jobs", { value }),
    items: DQueue.make("items", { value }),
    Task: Workflow.make("Task", { payload: fields, idempotencyKey: ({ n }) => `${n}` })
  }
}

export const servicesAt = (address: string) =>
  WeftWorkflow.layer({ grace: generousMillis, concurrency: 64 }).pipe(
    Layer.provideMerge(longLeaseStore(Backends.layer(address)))
  )

const work = (name: string, millis: number, attempt = 1) =>
  Effect.suspend(() => {
    process.send!({ name, attempt, atMillis: Date.now() } satisfies Started)
    return Effect.sleep(millis)
  })

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(1))
  const { items, jobs, Task } = releaseOf(process.argv[3] as Release)
  const workflows = Task.toLayer(({ millis, n }) =>
    Effect.forEach(steps, (name) => Activity.make({ name, execute: work(`${name} step ${n}`, millis) }), {
      discard: true
    })
  )
  const takeItems = Effect.forever(
    items.process(({ millis, n }, { deliveries }) => work(`item ${n}`, millis, deliveries), { grace: generousMillis })
  )
  const workers = [
    jobs.worker(({ millis, n }, { attempts }) => work(`job ${n}`, millis, attempts), {
      concurrency: 16,
      grace: generousMillis
    }),
    ...Array.from({ length: 16 }, () => takeItems),
    Layer.launch(workflows),
    Effect.sync(() => process.send!("ready"))
  ]
  Effect.all(workers, { concurrency: "unbounded" }).pipe(
    Effect.provide(servicesAt(process.argv[2]!)),
    Effect.provideService(Logger.LogToStderr, true),
    NodeRuntime.runMain
  )
}
