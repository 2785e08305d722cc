/** The options of a workflow that apply where it is started. They are an annotation of the workflow. */
import * as Context from "effect/Context"
import type * as Workflow from "effect/workflow/Workflow"
import { checkOptions } from "../../backend/input/knownOptions.ts"

interface StartOptions {
  /**
   * What `execute` does outside a workflow if its idempotency key has an execution with another payload. Default:
   * `refuse`.
   * - `refuse`: it dies with `InvalidInput`, whose code is `IdempotencyKeyReused`.
   * - `ignore`: the first payload wins, and the caller gets that execution.
   */
  readonly onOtherPayload?: "refuse" | "ignore" | undefined
  /**
   * What becomes of an execution that a parent has started with `discard`, if that parent succeeds first. The start
   * records this, so a deploy changes only later starts. Default: `continue`.
   */
  readonly onParentSuccess?: "continue" | "stop" | undefined
}

const values = { onOtherPayload: ["refuse", "ignore"], onParentSuccess: ["continue", "stop"] }

const OptionsOf = Context.Reference<StartOptions>("@weft/domain/WeftWorkflow/OptionsOf", { defaultValue: () => ({}) })

export const optionsOf = ({ annotations }: Workflow.Any): StartOptions => Context.get(annotations, OptionsOf)

/**
 * Returns the workflow with these options, in addition to those that it has. Start executions with the returned
 * workflow.
 *
 * ```ts
 * const Report = WeftWorkflow.withOptions(DailyReport, { onOtherPayload: "ignore" })
 * const LateFee = WeftWorkflow.withOptions(Fee, { onParentSuccess: "stop" })
 * ```
 *
 * - Errors: throws for an unknown option or value.
 * - Cost: none.
 */
export const withOptions = <W extends Workflow.Workflow<any, any, any, any>>(workflow: W, options: StartOptions): W => {
  checkOptions("WeftWorkflow.withOptions", options, { onOtherPayload: true, onParentSuccess: true })
  const given = Object.entries(options).filter(([, value]) => value !== undefined)
  for (const [name, value] of given) {
    // The cast is right, because the names are checked.
    const valid = values[name as keyof StartOptions]
    if (!valid.includes(value))
      throw new RangeError(
        `${name} of WeftWorkflow.withOptions must be "${valid.join('" or "')}", not ${String(value)}`
      )
  }
  // The cast is right, because an annotation changes no type.
  return workflow.annotate(OptionsOf, { ...optionsOf(workflow), ...Object.fromEntries(given) }) as W
}
