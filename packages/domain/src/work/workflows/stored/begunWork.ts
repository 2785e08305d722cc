/**
 * Lists the work that earlier runs of an execution have *begun*, and where: its steps, sleeps, signals, races, children
 * and queued items. `run/UnclaimedWork.ts` compares that with what the code asks for. Pure.
 */
import { type Entry, isWork, type Kind, labelIn, labelOf, prefixes, splitLabel } from "./entries.ts"
import type { Journal } from "./Journal.ts"
import { unknownStep } from "./progress.ts"

export interface Begun {
  readonly label: string
  readonly kind: Kind
  readonly entry: Entry
  /** What has begun it: the function, its cleanup after a failure, a handler of its interrupt, or a compensation. */
  readonly phase: string
  readonly followsDefect: boolean
  /** The labels of the steps and races around it, the outermost first. */
  readonly around: ReadonlyArray<string>
}

export const [inFunction, inCleanup, afterInterrupt] = ["", "cleanup", labelOf("interrupt", "")]

/** A child has several entries, and may be asked for in three ways. All stand for its outcome. */
export const labelOfWork = (kind: Kind, name: string): string =>
  kind === "awaited" ? name : labelOf(kind === "step" || kind === "started" ? "step" : "signal", name)

/** The backoffs of `Activity.retry` belong to their step, and a deploy may change them. */
export const isPartOfRetry = (label: string): boolean => label.includes(prefixes.retry)

const kinds = ["step", "started", "signal", "owned", "detached", "clock", "awaited"] as const

/** Returns the labels of the waits that have got their outcomes, and of those that were only ever cancelled. */
const endsIn = (journal: Journal) => {
  const [delivered, cancelled] = [new Set<string>(), new Set<string>()]
  for (const [how, path] of journal.events)
    if (how === "reset") for (const label of path) delivered.delete(label)
    else if (how !== "scheduled") (how === "cancelled" ? cancelled : delivered).add(labelIn(path.at(-1)!))
  return { delivered, lost: cancelled.difference(delivered) }
}

/** Returns the labels of all that is not new. A wait that was only asked for, or cancelled, has not begun. */
export const knownLabels = (journal: Journal): ReadonlyArray<string> => [
  ...kinds.flatMap((kind) =>
    [...journal.all(kind).keys()].map((name) => labelOfWork(kind, name)).filter((it) => kind !== "signal" || isWork(it))
  ),
  ...[...journal.all("awaited").values()].flatMap(({ value }) => value?.around ?? []),
  ...journal.paths.flatMap((path) => path.slice(0, -1)),
  ...endsIn(journal).delivered,
  ...journal.resetTimes.keys()
]

/** Returns the test of whether an entry shows work that unchanged code asks for again. */
const evidenceIn = (journal: Journal) => {
  const [{ delivered, lost }, { resetTimes }] = [endsIn(journal), journal]
  return ({ entry: { at, value }, kind, label }: Pick<Begun, "entry" | "kind" | "label">): boolean => {
    const [of, name] = splitLabel(label)
    if (kind === "step") return true
    if (kind === "started") return value !== "failed" && name !== unknownStep && !journal.has("step", name)
    if (kind === "owned") return journal.get(kind, name)!.value.state === "running"
    // A child that starts again may have another payload.
    const isOfThisStart = at >= journal.get("start")!.at
    if (kind === "detached") return isOfThisStart
    if (kind === "signal") return isWork(label) || delivered.has(label)
    // A mere wait that has lost its race has had no effect.
    if (kind === "clock" || lost.has(label)) return !lost.has(label)
    const hasOtherEntry =
      [prefixes.clock, prefixes.race, prefixes.child].some((prefix) => name.startsWith(prefix)) ||
      (["step", "started", "owned"] as const).some((other) => journal.has(other, name))
    return (of === "step" || of === "signal") && !hasOtherEntry && isOfThisStart && !resetTimes.has(label)
  }
}

/** Returns the begun work that `isWanted` accepts, the earliest first, without that inside finished steps and races. */
export const begunWork = (
  journal: Journal,
  isWanted: (work: Pick<Begun, "entry" | "kind" | "label">) => boolean
): ReadonlyArray<Begun> => {
  const wanted = kinds.flatMap((kind) =>
    Array.from(journal.all(kind), ([name, entry]) => ({ label: labelOfWork(kind, name), kind, entry })).filter(
      (it) => !isPartOfRetry(it.label) && isWanted(it)
    )
  )
  if (wanted.length === 0) return []
  // A race has no place of its own on record. Nor has the nested work of 8045a955e, but it is in the history.
  const nested = [...journal.all("awaited")].map(([label, { value }]) => [...(value?.around ?? []), label])
  const places = new Map<string, ReadonlyArray<string>>()
  for (const path of [...nested.filter((it) => it.length > 1), ...journal.paths])
    for (const [depth, label] of path.entries()) places.set(labelOfWork(...splitLabel(label)), path.slice(0, depth))
  const steps = [...journal.all("step").values()]
  const startedBySteps = new Set(steps.flatMap(({ children = [] }) => children.map((it) => labelOf("signal", it))))
  const isFinished = (label: string) => {
    const entry = journal.get(...splitLabel(label))
    return entry !== undefined && entry.mustReplay !== true
  }
  return wanted
    .filter(evidenceIn(journal))
    .flatMap((each) => {
      const { entry, kind, label } = each
      const place = journal.get("awaited", label)?.value
      const around = place?.around ?? places.get(label)
      // 8045a955e records no place for a child that a transactional step has started.
      const isDuring = ({ at, took = 0 }: Entry) => at - took <= entry.at && entry.at <= at
      if (around === undefined && (startedBySteps.has(label) || (kind === "detached" && steps.some(isDuring))))
        return []
      // A race without waits has none either. If each replay runs it anyway, a rename repeats nothing more.
      if (around === undefined && entry.mustReplay === true && isWork(label)) return []
      const phase = entry.compensates ?? (entry.isAfterInterrupt ? afterInterrupt : (place?.phase ?? inFunction))
      // After a deploy, the work may have ended in another step than it has begun in.
      const isInFinished = [around, places.get(label)].some((it) => it?.some(isFinished))
      return isInFinished ? [] : { ...each, phase, followsDefect: place?.followsDefect === true, around: around ?? [] }
    })
    .sort((a, b) => a.entry.at - b.entry.at)
}
