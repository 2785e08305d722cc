/**
 * Keeps a step that a deploy has renamed from running again.
 *
 * A replay may ask for an unknown step where an earlier run went on to a stored one. The new step was added, or is the old one
 * under another name. To find out, the run pretends that it has succeeded, and sees whether the function comes to the old one.
 * It stores nothing of that trial, and its job begins another run.
 */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import { choiceOf, type Entry, isFailure, isTimer, labelIn, labelOf } from "../stored/entries.ts"
import type { Question } from "../stored/reopen.ts"
import { describe } from "../stored/timeline.ts"
import { maxSkips, type Move, nextMove, patienceMillis } from "./nextMove.ts"
import type { Wait } from "./Wait.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"

/** Ends the run of a trial. It has a question if the function has not come to the old step. */
export class Tried extends Data.TaggedClass("Tried")<{ readonly question?: Question }> {
  static readonly is = (error: unknown): error is Tried => Predicate.isTagged(error, "Tried")
}

const isNewStep = ({ branch, kind, name }: Wait): boolean => kind === "step" && !isTimer(name) && !branch.step

/** A new step, and the stored step whose place it may have taken. */
type Suspect = readonly [Wait, old: string, Entry]

const suspectOf = (run: WorkflowRun, wait: Wait): Suspect | undefined => {
  const { journal } = run
  // The steps of handlers that ran before a resume are on no path any more.
  const repair = journal.get("repair")
  const mayBeHandler = ({ at }: Entry) => repair && at <= repair.at && at >= (repair.value.sinceMillis ?? 0)
  const ahead = [...journal.all("step")].flatMap(([name, entry]) => {
    const label = labelOf("step", name)
    const counts = entry.at >= wait.afterMillis && (!mayBeHandler(entry) || journal.has("debt", label))
    return counts && !run.uses.has(label) && !isTimer(name) && !isFailure(entry) ? [[wait, label, entry] as const] : []
  })
  if (ahead.length === 0 || journal.has("begun", wait.name) || journal.hasForgotten(wait.label)) return undefined
  const places = new Map(journal.paths.map((path) => [path.at(-1)!, path.slice(0, -1).join()]))
  const place = wait.path.slice(0, -1).map(labelIn).join()
  if (places.has(wait.label)) return undefined
  return ahead.filter(([, label]) => (places.get(label) ?? place) === place).sort((a, b) => a[2].at - b[2].at)[0]
}

const suspectAmong = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Suspect | undefined =>
  waits.reduce<Suspect | undefined>((it, wait) => it ?? (isNewStep(wait) ? suspectOf(run, wait) : undefined), undefined)

const trial = Effect.fnUntraced(function* (run: WorkflowRun, make: (move: Move) => unknown) {
  const fiber = yield* Effect.fiber
  let suspect: Suspect | undefined
  for (let passed = 0; passed < maxSkips && run.state._tag === "running" && !run.stopped.isOpen();) {
    const move = run.branches.isQuiet ? nextMove(run) : undefined
    const waits = move?._tag === "start" ? move.waits : []
    // The deploy that has added one step may have renamed a later one.
    if (suspect === undefined || run.uses.has(suspect[1])) suspect = suspectAmong(run, waits)
    const stored = suspect?.[2]
    const wait = stored && waits.find((it) => isNewStep(it) && it.afterMillis <= stored.at)
    if (stored && wait?.work !== undefined && wait.work._tag !== "outside") {
      run.give(wait, { at: wait.afterMillis, value: wait.work.isVoid ? { value: null } : stored.value }, false)
      passed++
    } else if (move && !["start", "wait", "stall", "suspend", "readInbox"].includes(move._tag)) make(move)
    else if (move && (suspect === undefined || move._tag === "readInbox")) break
    else if (move && suspect && run.branches.absent().length === 0) {
      const [{ label }, old] = suspect
      const text = `This code has ${describe(label)} instead of ${describe(old)}, which has run. If that is a new name, it would run twice. Deploy the old name, and resume. If it is other work, name it`
      return new Tried({ question: { text, choices: { [choiceOf(label)]: [label] } } })
    } else if (!(yield* run.nextChange(fiber, patienceMillis))) break
  }
  return new Tried({})
})

/** Returns a trial, if one of the first steps that a run wants to start may be a renamed one. */
export const checkNames = (run: WorkflowRun, waits: ReadonlyArray<Wait>, make: (move: Move) => unknown) => {
  if (run.names !== "unchecked" || run.state._tag !== "running") return undefined
  run.names = suspectAmong(run, waits) ? "onTrial" : "checked"
  return run.names === "onTrial" ? Effect.flatMap(trial(run, make), Effect.fail) : undefined
}
