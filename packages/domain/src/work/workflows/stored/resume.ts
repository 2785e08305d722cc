/** Resumes an execution for a person or a program, and refuses a resume that would do nothing. */
import * as Effect from "effect/Effect"
import { invalidInput } from "../../../backend/errors.ts"
import * as Tx from "../../../stm/Tx.ts"
import { type Halt, isFailure, type Ref } from "./entries.ts"
import { type Executions, together } from "./Executions.ts"

/** The name of a workflow on the command line. */
export const nameOf = (engine: string, tag: string): string => (engine === "workflow" ? tag : `${engine}/${tag}`)

const shellWord = (text: string): string => (/^[\w./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`)

/** Returns a command that a person can paste into a shell. */
export const commandOf = ({ name }: Executions, verb: "resume" | "remove", [tag, id]: Ref, ...flags: Array<string>) =>
  ["weft", "workflow", verb, nameOf(name, tag), id, ...flags].map(shellWord).join(" ")

/** The choice that repeats no step. It lets mended code go on. */
const none = "none"

/** Whether a resume would fail in the same way again, unless it names a step. */
export const needsStep = ({ choices, forget, isChosen }: Halt): boolean =>
  !isChosen && forget.length === 0 && Object.keys(choices).length > 0

/** Returns the names that a resume accepts. */
export const stepsOf = ({ choices }: Halt): ReadonlyArray<string> => [
  ...Object.keys(choices).filter((name) => name !== none),
  none
]

/**
 * Lets an execution run again. With `steps`, a failed one repeats these, and no others. Returns `false` if the execution
 * does not exist or has succeeded.
 */
export const resume = Effect.fnUntraced(function* (executions: Executions, ref: Ref, steps?: ReadonlyArray<string>) {
  const [{ job, result }, entry] = yield* Effect.all([executions.find(ref), executions.entry(ref, "halt")], together)
  const refuse = (why: string) =>
    invalidInput(`Execution ${ref[1]} of workflow ${JSON.stringify(ref[0])} was not resumed, because ${why}`)
  if (result !== undefined && isFailure(result))
    return yield* refuse(
      `it has ended without success. To run it again from its start, remove it, and start it anew: ${commandOf(executions, "remove", ref)}`
    )
  if (result !== undefined) return false
  if (entry === undefined || (job !== undefined && job.state !== "dead" && job.state !== "cancelled")) {
    if (steps?.some((step) => step !== none) !== true) return yield* executions.resume(ref)
    if (!(yield* executions.journal.has([...ref, "start", ""]))) return false
    return yield* refuse(
      `it has no failed step to name. Resume it without one: ${commandOf(executions, "resume", ref)}`
    )
  }
  const halt = entry.value
  const names = stepsOf(halt)
  const unknown = steps?.find((step) => !names.includes(step))
  if (steps === undefined ? needsStep(halt) : unknown !== undefined) {
    const why =
      unknown === undefined
        ? "Weft can't tell which step is safe to repeat"
        : `it can't repeat ${JSON.stringify(unknown)}`
    const commands = names.map((name) => `\n  ${commandOf(executions, "resume", ref, "--step", name)}`).join("")
    return yield* refuse(
      `${why}. Name the step, or "${none}" if you have mended the code. WeftWorkflow.resume takes these names as steps.${commands}`
    )
  }
  if (steps !== undefined) {
    const value = { ...halt, forget: steps.flatMap((step) => halt.choices[step] ?? []), isChosen: true }
    yield* executions.journal.set([...ref, "halt", ""], { ...entry, value })
  }
  return yield* executions.resume(ref)
}, Tx.transact)
