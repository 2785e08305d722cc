/**
 * Decides whether an execution runs a step that a deploy has added (`WeftWorkflow.patched`). Say the deploy adds
 * step B before step C. An execution skips B if an earlier run had begun C. The decision is stored,
 * because later replays find C begun either way. `run/Patches.ts` keeps older code, which lacks the patch, from
 * ignoring that decision.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { WorkflowRun } from "../run/WorkflowRun.ts"
import { isWork, labelOf, splitLabel } from "../stored/entries.ts"
import { waitKinds } from "../stored/givenNames.ts"

/** What follows a new step. */
export interface Next {
  /** The names of activities. */
  readonly step?: string | ReadonlyArray<string> | undefined
  /** The names of durable sleeps. */
  readonly sleep?: string | ReadonlyArray<string> | undefined
  /** The names of signals (`DurableDeferred`). */
  readonly signal?: string | ReadonlyArray<string> | undefined
  /** The name of a `DurableDeferred.raceAll` or an `Activity.raceAll`. */
  readonly race?: string | ReadonlyArray<string> | undefined
  /** The idempotency key of a child workflow, `WORKFLOW/KEY`, or the id of its execution. */
  readonly child?: string | ReadonlyArray<string> | undefined
  /** The idempotency key of an item of a `DurableQueue`, or `QUEUE/KEY`. */
  readonly item?: string | ReadonlyArray<string> | undefined
}

const namesOf = (names: Next["step"]): ReadonlyArray<string> => [names ?? []].flat()

/**
 * Returns an error message if `before` can never match. `patched` would then be `true` for each past iteration of a
 * loop.
 */
const validateBefore = (before: Next): string | undefined => {
  const unknown = Object.keys(before).find((key) => !waitKinds.some((kind) => kind === key))
  if (unknown !== undefined) return `names a ${JSON.stringify(unknown)}. Use one of ${waitKinds.join(", ")}`
  const all = waitKinds.flatMap((kind) => namesOf(before[kind]))
  if (all.length === 0) return "names nothing that follows the new step. Name a step, a sleep or a wait"
  if (all.some((name) => typeof name !== "string")) return "has a name that is not a string. Pass the name or the key"
  const stored = namesOf(before.signal).find((name) => isWork(labelOf("signal", name)))
  if (stored === undefined) return undefined
  return `names the signal ${JSON.stringify(stored)}, which is not one of your names. Name the sleep, race, child or item`
}

const refuse = (run: WorkflowRun, name: string, text: string) =>
  Effect.die(new Error(run.refuse(`patched(${JSON.stringify(name)}) ${text}. Deploy, and resume`)))

/**
 * Returns whether the new step runs, for a patch that has no stored decision. `next` has the wait names in `before`.
 */
const decide = Effect.fnUntraced(function* (run: WorkflowRun, name: string, next: ReadonlyArray<string>) {
  const { answered, asked, reached, started } = run.patches
  // Children of different workflows often share a key, such as the id of an order. An earlier child with that key would
  // be mistaken for the one in `before`.
  for (const each of next) {
    const group = yield* reached.groupOf(each)
    if (Option.isNone(group)) continue
    const text = `names the ${each}, but one of ${JSON.stringify(group.value)} with that key comes before the new step. Put the name of the workflow or queue before the key: "NAME/${splitLabel(each)[1]}"`
    return yield* refuse(run, name, text)
  }
  const hasBegun = (names: ReadonlyArray<string>) =>
    Effect.map(started.hasAny(names), (isStarted) => isStarted || names.some((each) => answered.has(each)))
  if (!(yield* hasBegun(next))) return true
  // What this run has reached already, such as a deadline of all iterations, does not show that the execution is past
  // the new step. Even a new execution would skip the step.
  const [ahead, behind] = [[], []] as [Array<string>, Array<string>]
  for (const each of next) ((yield* reached.hasAny([each])) ? behind : ahead).push(each)
  if (!(yield* hasBegun(ahead)))
    return yield* refuse(
      run,
      name,
      `names the ${behind[0]}, which also comes before the new step. Name what follows it`
    )
  // Say one deploy adds step B before step C, and the next deploy adds step A with only B in `before`. An execution
  // that began C before both deploys never began B, so it wrongly runs A. The mistake can only be detected here, when B
  // is skipped. Stop before a loop repeats the mistake.
  const wrong = [...asked].find(([, it]) => it.isFirstYes && it.next.includes(`step ${name}`))
  if (wrong === undefined) return false
  const text = `is skipped, but the new step ${JSON.stringify(wrong[0])} before it was not. Let that one also name the ${next.join(" and the ")}`
  return yield* refuse(run, name, text)
})

const recordPatch = Effect.fnUntraced(function* (run: WorkflowRun, name: string, next: ReadonlyArray<string>) {
  const { failures, journal, patches } = run
  const fiber = yield* Effect.fiber
  const stored = journal.get("patch", name)?.value || undefined
  if (stored === undefined) yield* patches.refuseMisplaced(fiber)
  const position = stored?.position ?? journal.all("patch").size
  patches.misplaced.noteTaken(fiber, { name, next, position })
  if (stored !== undefined && stored.bypass === undefined) return
  const within = patches.around(run.coroutineOf(fiber)).at(-1)
  const value = { next, position, followsFailure: failures.hasAny, ...(within !== undefined && { within }) }
  // A `true` is stored before the new step starts. After a crash in that step, old code would otherwise take the old path.
  journal.put("patch", name, { at: run.nowMillis, value }, "beforeWork")
})

export const patched = Effect.fnUntraced(function* (run: WorkflowRun, name: string, before: Next) {
  const { journal, patches } = run
  const fault = validateBefore(before)
  if (fault !== undefined) return yield* refuse(run, name, fault)
  const next = waitKinds.flatMap((kind) => namesOf(before[kind]).map((each) => `${kind} ${each}`))
  const isNew = !journal.has("patch", name)
  const runs = isNew ? yield* decide(run, name, next) : journal.get("patch", name)!.value !== false
  if (String(patches.asked.get(name)?.next ?? next) !== String(next)) {
    const text = "is called in two places, and would give the first answer again. Add the index of the loop to the name"
    return yield* refuse(run, name, text)
  }
  patches.noteAsked(name, next, isNew && runs)
  if (runs) yield* recordPatch(run, name, next)
  else if (isNew) journal.put("patch", name, { at: run.nowMillis, value: false }, "later")
  return runs
})
