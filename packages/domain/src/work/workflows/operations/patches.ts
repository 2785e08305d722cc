/**
 * Decides whether an execution runs a step that a deploy has added (`WeftWorkflow.patched`). It does not if an earlier
 * run had begun what follows that step. The answer is stored, because later runs will have begun it in any case.
 */
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../../backend/copies.ts"
import type { WorkflowRun } from "../run/WorkflowRun.ts"
import { choiceOf, labelIn, labelOf, splitLabel, prefixes, type Stored, type Values } from "../stored/entries.ts"

/** What follows a new step. A `race` is a `DurableDeferred.raceAll`, and a `child` is named by its execution's id. */
export interface Next {
  readonly step?: string | ReadonlyArray<string> | undefined
  readonly sleep?: string | ReadonlyArray<string> | undefined
  readonly signal?: string | ReadonlyArray<string> | undefined
  readonly race?: string | ReadonlyArray<string> | undefined
  readonly child?: string | ReadonlyArray<string> | undefined
}

const kinds = ["step", "sleep", "signal", "race", "child"] as const

/** Returns the kind and the name by which `Next` names the wait with this label, such as `sleep month 3`. */
const nameOf = (label: string): string => {
  const [kind] = splitLabel(label)
  const name = kind === "step" ? choiceOf(label) : splitLabel(label)[1]
  if (name.startsWith(prefixes.clock)) return `sleep ${name.slice(prefixes.clock.length)}`
  if (name.startsWith(prefixes.race)) return `race ${name.slice(prefixes.race.length)}`
  if (name.startsWith(prefixes.child)) return `child ${name.slice(name.lastIndexOf("/") + 1)}`
  return `${kind} ${name}`
}

/** In a compensation, Weft adds to a name which work is undone. A user's own name may end in the same way. */
const withPlainName = (name: string) => [name, name.replace(/ \(for (step|signal|owned|detached|finalizers) .*\)$/, "")]

/** Returns the labels of the waits that an entry shows to have begun. A signal's own entry only shows its arrival. */
const begunBy = ([[, , kind, name], { value }]: Stored[number]): ReadonlyArray<string> => {
  if (kind === "step" || kind === "begun") return [labelOf("step", name)]
  // The function has come to a new step, whether or not it has skipped it.
  if (kind === "patch") return [labelOf("step", `${name}/1`)]
  if (kind === "clock" || kind === "owned" || kind === "detached") return [labelOf("signal", name)]
  if (kind === "awaited") return [name]
  // The cast is right, because the kind of an entry says what it has.
  const events = kind === "events" ? (value as Values["events"]) : []
  return events.flatMap(([how, path]) => (how === "forgotten" ? path : path.map(labelIn)))
}

interface Patches {
  /** What earlier runs have begun. */
  readonly begun: ReadonlySet<string>
  /** What this run has named as following each new step. `isFirstYes`: no earlier run had chosen to run that step. */
  readonly asked: Map<string, { readonly next: ReadonlyArray<string>; readonly isFirstYes: boolean }>
}

const ofRuns = sharedByCopies("patches", () => new WeakMap<WorkflowRun, Patches>())

export const patched = Effect.fnUntraced(function* (run: WorkflowRun, name: string, before: Next) {
  const { journal, nowMillis: at } = run
  if (!ofRuns.has(run))
    ofRuns.set(run, {
      begun: new Set(journal.loaded.flatMap(begunBy).map(nameOf).flatMap(withPlainName)),
      asked: new Map()
    })
  const { asked, begun } = ofRuns.get(run)!
  const refuse = (text: string) =>
    Effect.die(new Error(run.refuse(`patched(${JSON.stringify(name)}) ${text}. Deploy, and resume`)))
  const next = kinds.flatMap((kind) => [before[kind] ?? []].flat().map((each) => `${kind} ${each}`))
  if (next.length === 0) return yield* refuse("names nothing that follows the new step. Name a step, a sleep or a wait")
  if (String(asked.get(name)?.next ?? next) !== String(next))
    return yield* refuse(
      "is called at two places, and would give the first answer again. Add the index of the loop to the name"
    )
  const stored = journal.get("patch", name)?.value
  const runs = stored ?? !next.some((each) => begun.has(each))
  if (!asked.has(name)) asked.set(name, { next, isFirstYes: stored === undefined && runs })
  if (stored !== undefined) return stored
  // An execution may sleep through one deploy. A second new step that names only the first then finds nothing begun,
  // although the execution is past both. That shows only here, so stop before a loop repeats it for all its iterations.
  const wrong = runs ? undefined : [...asked].find(([, it]) => it.isFirstYes && it.next.includes(`step ${name}`))
  if (wrong !== undefined)
    return yield* refuse(
      `is skipped, but the new step ${JSON.stringify(wrong[0])} before it was not. Let that one also name the ${next.join(" and the ")}`
    )
  journal.put("patch", name, { at, value: runs }, "later")
  return runs
})
