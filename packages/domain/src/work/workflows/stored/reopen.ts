/**
 * Prepares the journal of a child workflow that has ended, and that its parent starts again, as when an operator
 * resumes the parent. `handleJob.ts` calls this before the child's next run. Pure.
 *
 * The child *forgets* its failure, the steps that were compensated ("undone" in the code), and the steps of these
 * compensations: their entries are deleted, so they can run again. It keeps its signals and all other steps. These
 * changes may take several commits, with a crash in between. So they are made in an order that lets the next run call
 * `reopen` again and do the rest.
 */
import { markBypassed } from "./bypassedPatches.ts"
import { choiceOf, isFailure, isTimer, isWork, labelIn, labelOf, splitLabel, prefixes, type Repair } from "./entries.ts"
import { failedSiblings } from "./failedSiblings.ts"
import type { Journal } from "./Journal.ts"
import { startedSteps } from "./progress.ts"
import { listOf, notUndone } from "./timeline.ts"

/** What an operator must decide before an execution can continue. */
export interface Question {
  readonly text: string
  readonly choices: Repair["choices"]
}

const labelsOf = (journal: Journal, ...kinds: ReadonlyArray<"step" | "signal" | "clock" | "owned" | "detached">) =>
  kinds.flatMap((kind) =>
    [...journal.all(kind).keys()].map((name) => labelOf(kind === "clock" ? "signal" : kind, name))
  )

/** Returns the labels together with those of related work: the steps and races around each, and all work inside it. */
export const withRelatives = (journal: Journal, labels: ReadonlyArray<string>): Set<string> => {
  const given = new Set(labels)
  const related = journal.paths.filter((path) => path.some((label) => given.has(label)))
  const ofChildren = labels.flatMap((label) =>
    label.startsWith("owned ") ? labelOf("signal", splitLabel(label)[1]) : []
  )
  return new Set([...labels, ...ofChildren, ...related.flat()])
}

const hasEffect = (label: string) => isWork(label) && !isTimer(splitLabel(label)[1]) && !label.includes(prefixes.race)

/** Returns the labels of the work that compensations have undone, and of its relatives. */
export const undoneWork = (journal: Journal): Set<string> =>
  withRelatives(
    journal,
    [...journal.all("compensation")].flatMap(([label, { value }]) => (value === "done" ? label : []))
  )

/** Returns the labels of a child's work that may have taken effect, and was not undone. */
export const remainingWork = (journal: Journal): ReadonlyArray<string> => {
  const undone = undoneWork(journal)
  // A child or an item has two entries, and a compensation names only one of them.
  const children = [...journal.all("owned").keys()].map((name) => labelOf("signal", name))
  return [...startedSteps(journal.loaded), ...labelsOf(journal, "signal", "detached"), ...children].filter(
    (label) => hasEffect(label) && !undone.has(label) && !journal.has("compensationWork", label)
  )
}

/**
 * Gives the undone steps new idempotency keys. If a step has booked something and was undone, the outside service would
 * respond to its old key with the cancelled booking. So the child begins a new generation of keys. Each other step that
 * has begun stays in its generation, because it may have taken effect.
 */
const beginGeneration = (journal: Journal, undone: ReadonlySet<string>): void => {
  const { at, value } = journal.get("reopened")!
  const before = { at, value: journal.get("generation")?.value ?? 0 }
  const stepsAmong = (labels: Iterable<string>) =>
    new Set([...labels].filter((it) => it.startsWith("step ")).map(choiceOf))
  const renewed = stepsAmong(undone)
  for (const name of stepsAmong([...startedSteps(journal.loaded), ...journal.paths.flat()]))
    if (renewed.has(name)) journal.remove("generation", labelOf("step", name), "now")
    else if (!journal.has("generation", labelOf("step", name)))
      journal.put("generation", labelOf("step", name), before, "now")
  journal.put("generation", "", { at, value: value.generation }, "now")
}

/**
 * Returns further labels that the child must forget: the sleeps that had not ended when the child ended, the children
 * and items that it has stopped, and the signals that each replay sends again.
 */
const unfinishedLabels = (journal: Journal): Array<string> => {
  const delivered = new Set(journal.events.flatMap(([how, path]) => (how === "delivered" ? labelIn(path.at(-1)!) : [])))
  const stopped = [...journal.all("owned").keys()].filter((name) => !journal.has("signal", name))
  return [
    ...labelsOf(journal, "clock").filter((label) => !delivered.has(label)),
    ...stopped.flatMap((name) => [labelOf("owned", name), labelOf("signal", name)]),
    ...[...journal.all("signal")].flatMap(([name, { mustReplay }]) => (mustReplay ? labelOf("signal", name) : []))
  ]
}

/**
 * Prepares the journal. If it can't tell which steps must run again, it changes nothing, and returns a question for an
 * operator. `chosen` has the labels of the steps that the operator has named.
 */
export const reopen = (journal: Journal, chosen: ReadonlyArray<string> | undefined): Question | undefined => {
  const {
    at,
    value: { isUndone }
  } = journal.get("reopened")!
  const [compensationWork, repair] = [
    journal.all("compensationWork"),
    journal.get("repair")?.value ?? { forget: [], choices: {} }
  ]
  const all = labelsOf(journal, "step", "signal", "clock", "owned").filter((label) => !compensationWork.has(label))
  const compensated = [...journal.all("compensation")].flatMap(([label, { value }]) =>
    isUndone || value === "done" ? label : []
  )
  const undoneLabels = withRelatives(journal, isUndone ? [...all, ...startedSteps(journal.loaded)] : compensated)
  const entryOf = (label: string) => journal.get(...splitLabel(label))
  const keptLabels = all.filter((label) => hasEffect(label) && !undoneLabels.has(label))
  const succeeded = keptLabels.filter((label) => !label.startsWith("owned ") && !isFailure(entryOf(label)!))
  // The function has finalizers of its own, such as `onInterrupt`. Their steps have begun after the interrupt.
  const afterInterrupt = keptLabels.filter((label) => entryOf(label)!.isAfterInterrupt)
  const finalizerWork = [...compensationWork]
    .flatMap(([label, { value }]) => (value.startsWith("finalizers") && hasEffect(label) ? label : []))
    .concat(afterInterrupt)
  // Three things may have undone any of the finished steps, without the journal telling which: a finalizer that belongs
  // to no step, an operator who has undone work by hand because no compensation did, and the interruption of a child
  // that a step had started.
  const doubts = [
    ...finalizerWork,
    ...notUndone(journal),
    ...succeeded.filter((label) => entryOf(label)!.children?.some((name) => !journal.has("signal", name)))
  ]
  // Such a finalizer may also have cancelled a step that failed or was cut off, which then needs a new idempotency key.
  const started = finalizerWork.length === 0 ? [] : startedSteps(journal.loaded)
  const unsure = started.filter((label) => hasEffect(label) && !undoneLabels.has(label) && !compensationWork.has(label))
  const doubted = [...new Set([...succeeded, ...unsure])]
  const isInDoubt = doubts.length > 0 && doubted.some((label) => !afterInterrupt.includes(label))
  const isCauseUnclear = !isUndone && repair.forget.length === 0 && Object.keys(repair.choices).length > 0
  if (chosen === undefined && (isInDoubt || isCauseUnclear)) {
    const choices: Record<string, ReadonlyArray<string>> = { none: [], ...repair.choices }
    for (const label of isInDoubt ? doubted : [])
      choices[choiceOf(label)] = [...new Set([...(choices[choiceOf(label)] ?? []), label])]
    const what = isInDoubt ? `which of its steps are undone, after ${listOf(doubts)}` : "which step made it fail"
    const how = isInDoubt ? "must run again with a new idempotency key" : "must run again"
    return { text: `Its parent starts it again, but Weft can't tell ${what}. Name the steps that ${how}`, choices }
  }
  const chosenLabels = doubts.length === 0 ? [] : withRelatives(journal, chosen ?? [])
  const undone = new Set([...chosenLabels, ...undoneLabels, ...compensationWork.keys()])
  if (undone.size > 0) beginGeneration(journal, undone)
  for (const [name, entry] of journal.all("owned"))
    if (undoneLabels.has(labelOf("owned", name)))
      journal.put("owned", name, { ...entry, value: { ...entry.value, isUndone: true } }, "now")
  const repeated = [...repair.forget, ...(chosen ?? [])]
  const failed = [...repeated, ...failedSiblings(journal, repeated, []), labelOf("interrupt", "")]
  markBypassed(journal, repeated)
  // A new payload has deleted the signals (`Executions.reopen`), but the history still has their events.
  const deleted = isUndone ? journal.paths.flat().filter((label) => !isWork(label) && !entryOf(label)) : []
  journal.forget([...new Set([...[...failed, ...undone].filter(isWork), ...unfinishedLabels(journal), ...deleted])])
  for (const [kind, name] of [...undone].map(splitLabel)) if (kind === "step") journal.remove("started", name, "now")
  for (const label of [...compensated, ...chosenLabels]) journal.remove("compensation", label, "now")
  for (const label of compensationWork.keys()) journal.remove("compensationWork", label, "now")
  for (const name of isUndone ? [...journal.all("sent").keys()] : []) journal.remove("sent", name, "now")
  journal.remove("compensating", "", "now")
  journal.put("repair", "", { at, value: { forget: [], choices: {} } }, "now")
  // `unsaved` is called for its side effect: it turns the new events into entries. So they are stored before the
  // removal of `reopened`, which must be the last change.
  journal.unsaved(at)
  journal.remove("reopened", "", "now")
  return undefined
}
