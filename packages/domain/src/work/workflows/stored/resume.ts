/**
 * Resumes a failed or stalled workflow execution, for an operator or an application. A resume repeats only the failure
 * that its caller could have seen, never a later one. If it repeats nothing, it returns the reason.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { shellWord } from "../../../core/shellWord.ts"
import type { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import type * as DJobs from "../../jobs/DJobs.ts"
import { endBackoffs } from "./backoffs.ts"
import { bypassedPatches } from "./bypassedPatches.ts"
import { childSignal, choiceOf, type Entry, type Halt, isFailure, type Ref, splitLabel } from "./entries.ts"
import { type Executions, hasFailed, suspendedOn, type Suspension, together } from "./Executions.ts"
import { Journal } from "./Journal.ts"
import { isBackoff } from "./timeline.ts"

/** The name of a workflow on the command line. */
export const nameOf = (engine: string, tag: string): string => (engine === "workflow" ? tag : `${engine}/${tag}`)

/** Returns a command that a person can paste into a shell. */
export const commandOf = ({ name }: Executions, verb: string, [tag, id]: Ref, ...flags: Array<string>) =>
  ["weft", "workflow", verb, nameOf(name, tag), id, ...flags].map(shellWord).join(" ")

/** The choice that repeats no step. It lets fixed code continue. */
const none = "none"

/** Whether a resume would fail in the same way again, unless it names a step. */
export const needsStep = ({ choices, forget, isChosen }: Halt): boolean =>
  !isChosen && forget.length === 0 && Object.keys(choices).length > 0

/** Returns the names that a resume accepts. */
export const stepsOf = ({ choices }: Halt): ReadonlyArray<string> => [
  ...Object.keys(choices).filter((name) => name !== none),
  none
]

type Job = DJobs.Job<Suspension>

/**
 * Returns an id that distinguishes one failure of an execution from the next. It is "" unless the execution's job has
 * failed, or it is suspended in a backoff. The label of a backoff has the number of its attempt.
 */
export const failureIdOf = (job: Job | undefined): string =>
  job !== undefined && hasFailed(job)
    ? `${job.startedMillis}/${job.finishedMillis}`
    : (suspendedOn(job)?.find(isBackoff) ?? "")

export const readFailureId = (executions: Executions, [tag, id]: Ref) =>
  Effect.map(executions.queue(tag).get(id), (job) => failureIdOf(Option.getOrUndefined(job)))

/** Returns why a resume repeats nothing, or `undefined` if it does. */
const whyNothingRepeats = (job: Job | undefined, failureId: string, skipBackoff = false): string | undefined => {
  if (job === undefined) return undefined
  const backsOff = suspendedOn(job)?.some(isBackoff)
  if (hasFailed(job) || (backsOff && skipBackoff))
    return failureIdOf(job) === failureId ? undefined : "it has failed again since. Look at that failure first"
  if (job.state === "active" && skipBackoff) return "it is running. Only a backoff outside a step can be skipped"
  if (job.state !== "delayed") return job.state === "active" ? "it is running" : "it is already waiting for a worker"
  if (job.failure !== undefined) return undefined
  const advice = backsOff ? ". To retry now, resume with --skip-backoff (skipBackoff)" : ""
  return `it has not failed. It is replayed once, but its sleeps and backoffs keep their end times${advice}`
}

export interface Request {
  /** The failed steps to repeat, and no others. */
  readonly steps?: ReadonlyArray<string> | undefined
  /** Lets the children whose payloads were refused start again with their stored ones. */
  readonly keepPayload?: boolean | undefined
  /** Ends the backoffs that a suspended execution waits for. */
  readonly skipBackoff?: boolean | undefined
  /** The failure that the caller has seen (`failureIdOf`). Default: the present one. */
  readonly failureId?: string | undefined
}

/**
 * The result of a resume. If the execution has not ended, but has nothing to repeat, `idle` is a message that says why.
 */
export interface Resumed {
  readonly isResumed: boolean
  readonly idle?: string
}

/**
 * Waives the bypassed patches (`bypassedPatches.ts`) whose `before` names one of `steps`, so that code without these
 * patches may continue. Returns whether there are any.
 */
const waivePatches = Effect.fnUntraced(function* ({ journal }: Executions, ref: Ref, steps: ReadonlyArray<string>) {
  // Ignore the names of steps that had failed. An operator who passes such a name is only repeating the earlier resume,
  // and does not mean to waive a patch.
  const failed = (yield* journal.keys({ prefix: [...ref, "superseded"] })).map(([, , , label]) => choiceOf(label))
  const names = steps.filter((step) => !failed.includes(step))
  const patches = bypassedPatches(new Journal(yield* journal.entries({ prefix: [...ref, "patch"] })))
  const named = patches.filter(([, { value }]) => value.next.some((each) => names.includes(splitLabel(each)[1])))
  for (const [name, { at, value }] of named)
    yield* journal.set([...ref, "patch", name], { at, value: { ...value, bypass: "waived" } })
  return named.length > 0
})

/** For each child that was refused because its payload differs, makes the next start keep the stored payload. */
export const keepPayloads = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  { at, value }: Entry<"halt">
) {
  const { children = [], difference = "" } = value.refused ?? {}
  for (const child of children) {
    // The child was removed, so it has no payload to keep.
    if ((yield* executions.entry(child, "start")) === undefined) continue
    // A parent that takes over the child of a removed execution has no entry yet.
    const owned = (yield* executions.entry(ref, "owned", childSignal(child)))?.value ?? { state: "stopped", child }
    const entry = { at, value: { ...owned, keepsPayload: difference } }
    yield* executions.journal.set([...ref, "owned", childSignal(child)], entry)
  }
})

const resumeSeenFailure = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  { keepPayload, skipBackoff, steps }: Request,
  failureId: string
): Effect.fn.Return<Resumed, StoreError, Store> {
  const [{ job, result }, entry] = yield* Effect.all([executions.find(ref), executions.entry(ref, "halt")], together)
  const because = (why: string) =>
    `Execution ${ref[1]} of workflow ${JSON.stringify(ref[0])} was not resumed, because ${why}`
  const refuse = (why: string) => invalidInput(because(why))
  if (result !== undefined && isFailure(result))
    return yield* refuse(
      `it has ended without success. To rerun it from the beginning, remove it, and start it again: ${commandOf(executions, "remove", ref)}`
    )
  if (result !== undefined) return { isResumed: false }
  const idle = whyNothingRepeats(job, failureId, skipBackoff)
  if (idle !== undefined) {
    // A replay lets deployed code continue, for example past a sleep that it no longer has. A running execution is not
    // woken, because the extra run could repeat a failure that nobody has seen.
    yield* executions.wake(ref)
    return { isResumed: false, idle: because(idle) }
  }
  const waitsFor = suspendedOn(job)
  if (waitsFor !== undefined) {
    yield* Effect.andThen(endBackoffs(executions, ref, waitsFor), executions.wake(ref))
    return { isResumed: true }
  }
  if (entry === undefined || (job !== undefined && !hasFailed(job))) {
    if (steps?.some((step) => step !== none) !== true) return { isResumed: yield* executions.resume(ref) }
    if (yield* waivePatches(executions, ref, steps)) return { isResumed: yield* executions.resume(ref) }
    if (!(yield* executions.journal.has([...ref, "start", ""]))) return { isResumed: false }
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
      `${why}. Name the step, or "${none}" if you have fixed the code. WeftWorkflow.resume takes these names as steps.${commands}`
    )
  }
  if (keepPayload) yield* keepPayloads(executions, ref, entry)
  if (steps !== undefined) {
    const value = { ...halt, forget: steps.flatMap((step) => halt.choices[step] ?? []), isChosen: true }
    yield* executions.journal.set([...ref, "halt", ""], { ...entry, value })
  }
  return { isResumed: yield* executions.resume(ref) }
}, Tx.transact)

/**
 * Lets a failed or stalled execution run again. The failure is read before the transaction, because a transaction that
 * is repeated after a conflict may find a later one.
 */
export const resume = Effect.fnUntraced(function* (executions: Executions, ref: Ref, request: Request = {}) {
  return yield* resumeSeenFailure(
    executions,
    ref,
    request,
    request.failureId ?? (yield* readFailureId(executions, ref))
  )
})
