/**
 * Handles a taken patch (`WeftWorkflow.patched` has returned `true`) that a resume may *bypass*. Say the patch is in
 * the fallback of a failed step, and that step now succeeds. New code then never calls the patch, and looks like old
 * code, which must stop (`run/Patches.ts`). Pure.
 *
 * So a resume marks such patches, and keeps the failures that have led to them. A worker continues past a marked patch
 * if its code is known to have it, because one of its runs has called it. If none has, the worker first makes a *dry
 * run*: a replay with the old failures, which starts and stores nothing. If that shows nothing either, the execution
 * stalls, and an operator may waive the patch.
 */
import { choiceOf, type Entry, labelOf, prefixes, splitLabel, type TakenPatch } from "./entries.ts"
import { Journal } from "./Journal.ts"

type Taken = readonly [name: string, Entry<"patch"> & { readonly value: TakenPatch }]

const takenPatches = (journal: Journal): ReadonlyArray<Taken> =>
  [...journal.all("patch")].filter((patch): patch is [...Taken] => patch[1].value !== false)

export const bypassedPatches = (journal: Journal): ReadonlyArray<Taken> =>
  takenPatches(journal).filter(([, { value }]) => value.bypass === "possible")

/**
 * Call this before the journal forgets these failures. A child that starts again also repeats the work that was
 * compensated, so it may bypass any patch.
 */
export const markBypassed = (journal: Journal, failures: ReadonlyArray<string>): void => {
  // The code of a step may handle failures of which the journal knows nothing.
  const repeatedSteps = failures
    .filter((label) => splitLabel(label)[0] === "step")
    .map((label) => `step ${choiceOf(label)}`)
  const mayBeBypassed = ({ followsFailure, within }: TakenPatch) =>
    followsFailure || repeatedSteps.some((step) => step === within) || journal.has("reopened")
  const patches = takenPatches(journal).filter(([, { value }]) => value.bypass !== "waived" && mayBeBypassed(value))
  if (patches.length === 0) return
  for (const [name, { at, value }] of patches)
    journal.put("patch", name, { at, value: { ...value, bypass: "possible" } }, "now")
  for (const [kind, name] of failures.map(splitLabel)) {
    // The backoffs of a retry are forgotten with its failures.
    const stored = kind === "signal" && journal.has("clock", name) ? "clock" : kind
    const entry = journal.get(stored, name)
    if (entry !== undefined) journal.put("superseded", labelOf(stored, name), entry, "now")
  }
}

/** Returns a copy of the journal that has the forgotten failures again. */
export const withOldFailures = (journal: Journal): Journal => {
  const copy = new Journal(journal.loaded)
  for (const [label, entry] of journal.all("superseded")) {
    const [kind, name] = splitLabel(label)
    // A race without an outcome is entered, so the dry run finds the patches inside.
    copy.learn(kind, name, name.startsWith(prefixes.race) ? undefined : entry)
  }
  return copy
}
