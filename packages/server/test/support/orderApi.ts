/** What clients know of the workflow of `orders.ts`. A browser loads this. */
import * as Schema from "effect/Schema"
import * as DurableDeferred from "effect/workflow/DurableDeferred"
import * as Workflow from "effect/workflow/Workflow"

export class Refused extends Schema.TaggedError<Refused>()("Refused", { at: Schema.Date }) {}

export const Order = Workflow.make("Order", {
  payload: { key: Schema.String, cents: Schema.BigInt },
  idempotencyKey: ({ key }) => key,
  success: Schema.Struct({ cents: Schema.BigInt, decision: Schema.String }),
  error: Refused
}).annotate(Workflow.CaptureDefects, true)

export const Decided = DurableDeferred.make("decision", { success: Schema.String })
export const signals = { decided: Decided }
