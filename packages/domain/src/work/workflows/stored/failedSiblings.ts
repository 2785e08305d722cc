/**
 * Finds the children and items that have failed beside a failure which a resume repeats. That failure has interrupted
 * their waits, so the next run would fail with the next of them. Their outcomes may arrive after the run has ended, so
 * it can't list them as it does steps (`WorkflowRun.drop`). Pure.
 */
import { type Entry, labelIn, labelOf, type Stored } from "./entries.ts"
import type { Journal } from "./Journal.ts"
import { resultOf } from "./timeline.ts"

/** A child that was cancelled must not start again. Nor must one that has failed because of that (`awaitChild`). */
const hasFailedByItself = (entry: Entry): boolean => {
  const { outcome, value } = resultOf(entry.value)
  return outcome === "defect" ? !JSON.stringify(value).includes('\\" was interrupted') : outcome === "failure"
}

/** Returns the labels of the failed siblings. Once these are forgotten, `OwnedWork.endsStop` drops their outcomes. */
export const failedSiblings = (journal: Journal, failures: ReadonlyArray<string>, inbox: Stored): Array<string> => {
  const [given, dropped] = [new Set<string>(), new Set<string>()]
  for (const [how, path] of journal.events) {
    if (how === "forgotten") for (const label of path) given.delete(label)
    if (how === "given") given.add(labelIn(path.at(-1)!))
    if (how === "dropped" && failures.some((label) => given.has(label))) dropped.add(labelIn(path.at(-1)!))
  }
  return [...journal.loaded, ...inbox].flatMap(([[, , kind, name], entry]) => {
    const label = labelOf(kind, name)
    const isUnseen = kind === "signal" && journal.has("owned", name) && dropped.has(label) && !given.has(label)
    return isUnseen && hasFailedByItself(entry) ? label : []
  })
}
