/** What the suites about actions share: work that has failed, and a network that delays calls. */
import { Effect, Layer, Logger, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import type { Page as Tab } from "playwright-core"
import { DJobs, DQueue } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as Workflows from "@weft/domain/internal/Workflows"
import { until } from "@weft/domain/test/until"
import type { Start } from "./operator.ts"

export type Started = Awaited<ReturnType<Start>>

export const quietly = Effect.provide(Logger.layer([]))

export const mails = DJobs.make("mails", { value: Schema.String, keepCompleted: 100 })
export const failMail = quietly(Effect.ignore(mails.process(() => Effect.fail("mailbox full"))))

/** The value of each job is its id. */
export const addDeadMails = (...ids: ReadonlyArray<string>) =>
  Effect.forEach(ids, (id) => Effect.andThen(mails.add(id, { id, maxAttempts: 1 }), failMail))

export const uploads = DQueue.make("uploads", { value: Schema.String, maxDeliveries: 1 })

export const failItems = <A>(queue: DQueue.DQueue<A>, values: ReadonlyArray<A>, error = "503") =>
  Effect.forEach(values, (value) =>
    Effect.andThen(queue.offer(value), quietly(Effect.ignore(queue.process(() => Effect.fail(error)))))
  )

const Charge = Workflow.make("Charge", {
  payload: { order: Schema.String },
  idempotencyKey: ({ order }) => order,
  error: Schema.String
}).annotate(Workflow.SuspendOnFailure, true)

export const chargesView = "workflows?queue=workflow/runs/Charge"

/** Starts a worker for a workflow whose step always fails. All its executions have the open key "ada". */
export const startCharges = async ({ service }: Started) => {
  const step = Activity.make({ name: "charge", error: Schema.String, execute: Effect.fail("declined") })
  const worker = Layer.provideMerge(
    Charge.toLayer(() => step),
    WeftWorkflow.layer()
  )
  const context = await service.runPromise(quietly(Layer.buildWithScope(worker, service.scope)))
  const ofAda = WeftWorkflow.withScheduling(Charge, () => ({ open: { key: "ada", max: 10 } }))
  const [found] = Workflows.among(["workflow/journal", "workflow/runs/Charge"])
  const fail = Effect.fnUntraced(function* (order: string) {
    const id = yield* ofAda.execute({ order }, { discard: true })
    yield* until(Workflows.show(found!, id), (execution) => execution?.state === "failed")
  })
  return { fail: (order: string) => service.runPromise(Effect.provideContext(fail(order), context)) }
}

/** Holds back each call of an RPC until `release`. `isHeld` resolves at the first one. */
export const holdCalls = async (tab: Tab, tag: string) => {
  const [held, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  await tab.route(/\/rpc\b/, async (route) => {
    if (route.request().postData()!.includes(`"${tag}"`)) {
      held.resolve()
      await released.promise
    }
    await route.fallback()
  })
  return { isHeld: held.promise, release: released.resolve }
}
