/**
 * The group, the priority and the open key of an execution. The process that starts it chooses them, and the entry
 * `start` keeps them. So any process can add a job for the execution, even if it doesn't know the workflow.
 */
import * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import type * as Workflow from "effect/workflow/Workflow"
import { isStruct } from "../../../backend/content.ts"
import { invalidInput } from "../../../backend/errors.ts"
import { checkCallOptions } from "../../../backend/input/knownOptions.ts"
import { wholeNumber } from "../../../backend/input/numbers.ts"
import { byPriority, groupOf, oneOf } from "../../jobs/stored/newJob.ts"
import { type Entry, OnFull } from "./entries.ts"

/** What the function of `withScheduling` returns for one execution. */
interface Scheduling {
  /**
   * At most `concurrency` executions of this workflow with this `key` run at a time, across all processes. The key has
   * up to 200 characters. `concurrency` is from 1 to 1,000. Default: 1.
   */
  readonly group?: { readonly key: string; readonly concurrency?: number | undefined } | undefined
  /** Lower numbers run first. A whole number from -1,000 to 1,000. Default: that of the parent, or 0. */
  readonly priority?: number | undefined
  /** Limits the executions of this workflow that have the same key and have not ended, even if they are suspended. */
  readonly open?: OpenLimit | undefined
}

interface OpenLimit {
  /** Up to 200 characters. */
  readonly key: string
  /** From 1 to 1,000. Default: 1. */
  readonly max?: number | undefined
  /**
   * What a new execution does if the key has `max` open ones. Default: `wait`.
   * - `wait`: it is suspended until its turn comes, in the order of the starts.
   * - `skip`: it ends as interrupted, without running. Whoever awaits it gets the defect `WorkflowSkipped`.
   * - `interrupt`: it interrupts the oldest, and waits until that has ended. A newer start replaces it meanwhile.
   */
  readonly onFull?: typeof OnFull.Type | undefined
}

/** The limits of `open` are those of a group of jobs. */
const [maxKeyCharacters, maxOpen] = [200, 1_000]

/** Throws unless an open key can be stored. */
export const checkedKey = (key: string): string => {
  if (typeof key === "string" && key.isWellFormed() && key.length <= maxKeyCharacters) return key
  const given = typeof key === "string" ? `this one of ${key.length}` : typeof key
  throw invalidInput(`An open key must be well-formed text of up to ${maxKeyCharacters} characters, not ${given}`)
}

const openLimitOf = ({ key, max = 1, onFull = "wait" }: OpenLimit) => ({
  key: checkedKey(key),
  max: wholeNumber("The max of open", max, 1, maxOpen),
  onFull: oneOf("onFull", OnFull.literals, onFull)
})

/** A worker remembers for each priority whose turn it is, so their number is limited. */
const maxPriority = 1_000

const SchedulingOf = Context.Reference<(payload: any) => Scheduling>("@weft/domain/WeftWorkflow/SchedulingOf", {
  defaultValue: () => () => ({})
})

/**
 * Returns the workflow with a function that chooses the `group`, the `priority` and the `open` limit of each execution
 * from its payload. Start executions with the returned workflow. The process that starts one calls the function, which
 * must be pure, and the execution keeps the result. A child inherits only the priority of its parent.
 *
 * Only an execution that is running counts towards the limit of its group. One that waits for its group is `ready`.
 * Priorities also apply within a group. An execution counts towards its `open` limit until it has ended.
 *
 * ```ts
 * const Fair = WeftWorkflow.withScheduling(Order, ({ customer }) => ({ group: { key: customer, concurrency: 2 } }))
 * const OneByOne = WeftWorkflow.withScheduling(Sync, ({ user }) => ({ open: { key: user } }))
 * ```
 *
 * - Errors: if the function throws or returns an invalid value, nothing is started, and `execute` dies. A parent stops
 *   as failed instead, and waits to be resumed. So does a parent whose child would wait for the parent's own `open`
 *   key. In a longer cycle, one parent gets the defect `WorkflowDeadlock` from its child.
 * - Cost: a few reads for each run in a group. Such an execution suspends at every sleep and child, and replays its
 *   journal afterwards. With more than 16 children of other workflows, it first waits for up to 5 seconds. With `open`,
 *   a start and an end each read up to `max` small entries, and conflict with the others of their key. The first
 *   start that finds a key full, and each that is skipped, also reads the payloads of its admitted executions.
 */
export const withScheduling = <W extends Workflow.Workflow<any, any, any, any>>(
  workflow: W,
  scheduling: (payload: W["payloadSchema"]["Type"]) => Scheduling
): W => {
  if (typeof scheduling !== "function") throw new RangeError("WeftWorkflow.withScheduling expects a function")
  // The cast is right, because an annotation changes no type.
  return workflow.annotate(SchedulingOf, scheduling) as W
}

/** The function of `withScheduling` has thrown, or has returned a value that is invalid, or would cause a deadlock. */
export class InvalidScheduling extends Data.TaggedError("InvalidScheduling")<{
  readonly message: string
  readonly cause: unknown
}> {}

const optionNames = {
  group: { key: true, concurrency: true },
  priority: true,
  open: { key: true, max: true, onFull: true }
} as const

const checked = (given: Scheduling, inherited: number | undefined): Entry["scheduling"] => {
  // A promise or an Effect has none of the options, and would silently mean no limit.
  if (!isStruct(given)) throw invalidInput("It must return a plain object, such as { group: { key }, priority }")
  checkCallOptions("Its result", given, optionNames)
  const { group, open, priority = inherited } = given
  if (group === undefined && priority === undefined && open === undefined) return undefined
  return {
    ...(open !== undefined && { open: openLimitOf({ ...open }) }),
    ...(group !== undefined && { group: groupOf({ ...group }) }),
    ...(priority !== undefined && { priority: wholeNumber("The priority", priority, -maxPriority, maxPriority) })
  }
}

/**
 * Calls the function of `withScheduling`. Fail by this only for a new execution, so that a later change of that
 * function can't break the replay of a parent. `parent` is the entry `start` of that parent.
 */
export const choose = (workflow: Workflow.Any, payload: unknown, parent?: Entry) =>
  Effect.try({
    try: () => checked(Context.get(workflow.annotations, SchedulingOf)(payload), parent?.scheduling?.priority),
    catch: (cause) => {
      const message = `An execution of ${JSON.stringify(workflow._tag)} was not started. Fix the function of withScheduling. ${String(cause)}`
      return new InvalidScheduling({ message, cause })
    }
  })

export type Choice = ReturnType<typeof choose>

/**
 * Returns the options of a job for the execution with this entry `start`. Each priority of executions is two priorities
 * of jobs. Wake-ups get the more urgent one, so they don't wait behind a batch of starts. Workers and groups alternate
 * between the two (`fairPriority`), so wake-ups don't starve the starts either.
 */
export const jobOptionsOf = ({ scheduling: { group, priority = 0 } = {} }: Entry, kind: "start" | "wake-up") => ({
  priority: 2 * priority + (kind === "start" ? 1 : 0),
  group: group && { ...group, [byPriority]: true }
})
export type JobOptions = ReturnType<typeof jobOptionsOf>
