/**
 * Lets an operator *release* an execution that has stalled, because its code has passed over work of its journal
 * (`run/UnclaimedWork.ts`). A tool for operators has no code of the workflow, so the run stores its `Stall`.
 *
 * A release changes no outcome. It only marks the old work as gone, or as renamed. The code's new name is then an alias
 * of the old one, which the journal keeps. So the history, the compensations and a rollback are not affected.
 */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import { invalidInput } from "../../../backend/errors.ts"
import * as Tx from "../../../stm/Tx.ts"
import { choiceOf, isWork, labelOf, ofStall, prefixes, type Ref, splitLabel, type Stall } from "./entries.ts"
import { type Executions, now, together } from "./Executions.ts"
import type { Journal } from "./Journal.ts"
import { describe, listOf } from "./timeline.ts"
import { givenNamesOf, partsOf, withPlainName } from "./givenNames.ts"

/** What has become of the old work. The names are those that the markers take. */
export type Release =
  | { readonly gone: ReadonlyArray<string>; readonly renamed?: undefined }
  | { readonly renamed: { readonly from: string; readonly to: string }; readonly gone?: undefined }

/** Returns the name by which a marker or a release refers to some work. */
export const markerNameOf = (label: string): string => givenNamesOf(label).at(-1)!

/** Whether the new work could take over the outcome of the old. */
export const isSameKind = (a: string, b: string): boolean =>
  splitLabel(a)[0] === splitLabel(b)[0] && partsOf(a)[0] === partsOf(b)[0]

/** Returns the function that gives the stored name for a name in the code. A step's name has no attempt here. */
export const aliasesIn = (journal: Journal): ((kind: "step" | "signal", name: string) => string) => {
  const plain = (label: string) => withPlainName(choiceOf(label))[1]!
  const aliases = new Map<string, string>()
  for (const [label, { value }] of journal.all("awaited"))
    if (value?.renamedTo !== undefined) aliases.set(labelOf(splitLabel(label)[0], plain(value.renamedTo)), plain(label))
  // The backoffs of `Activity.retry` are named after their step, and must not be slept again.
  const ofBackoff = (name: string) => {
    const [from, to] = [name.indexOf(prefixes.retry) + prefixes.retry.length, name.lastIndexOf("/")]
    const step = name.includes(prefixes.retry) ? aliases.get(labelOf("step", name.slice(from, to))) : undefined
    return step === undefined ? name : name.slice(0, from) + step + name.slice(to)
  }
  return (kind, name) => (aliases.size > 0 ? (aliases.get(labelOf(kind, name)) ?? ofBackoff(name)) : name)
}

/** Returns the stall of a journal as operators see it. `mayBeRenamed`: the new work can take over that result. */
export const shownStall = (journal: Journal) => {
  const { next, passed } = journal.get("awaited", ofStall)?.value?.stall ?? {}
  const shown = (label: string) => ({ kind: partsOf(label)[0], name: markerNameOf(label) })
  const old = passed?.map((it) => ({ ...shown(it), mayBeRenamed: next !== undefined && isSameKind(it, next) }))
  return old && { passed: Arr.dedupe(old), next: next === undefined ? undefined : shown(next) }
}

/** Returns the labels that a release applies to, or why it does not apply to this stall. */
const select = (
  { next, passed }: Stall,
  { gone, renamed }: Release,
  isBulk: boolean
): ReadonlyArray<string> | string => {
  const names = gone ?? [renamed.from]
  const named = passed.filter((label) => givenNamesOf(label).some((name) => names.includes(name)))
  if (named.length === 0) return `its code has passed over ${listOf(passed)}, and you have named none of that`
  // The other names may be of later work, which executions with quite another stall have passed over, too.
  if (isBulk && !named.some((label) => givenNamesOf(label).includes(names[0]!))) return "it has another stall"
  if (renamed === undefined) return named
  if (next === undefined) return "its code has no new work at that place"
  if (!givenNamesOf(next).includes(renamed.to)) return `the new work at that place is ${describe(next)}`
  const old = named.find((label) => isSameKind(label, next))
  return old === undefined ? `${describe(next)} can't take over the result of ${describe(named[0]!)}` : [old]
}

/** Releases an execution, and lets it run. If the release does not apply to it, changes nothing, and returns why. */
export const tryRelease = Effect.fnUntraced(function* (
  executions: Executions,
  ref: Ref,
  release: Release,
  isBulk: boolean = false
) {
  const { inbox, journal, results } = executions
  const [entry, hasEnded] = yield* Effect.all([executions.entry(ref, "awaited", ofStall), results.has(ref)], together)
  const stored = entry?.value?.stall
  if (stored === undefined || hasEnded) return "it has not stalled at work that its code has passed over"
  const beside = stored.beside?.find((label) => givenNamesOf(label).some((name) => name === release.renamed?.to))
  const stall = beside === undefined ? stored : { ...stored, next: beside }
  const labels = select(stall, release, isBulk)
  if (typeof labels === "string") return labels
  const mark = Effect.fnUntraced(function* (label: string) {
    const key = [...ref, ...splitLabel(label)] as const
    // Under an alias, the execution would wait for a signal that nobody sends any more.
    const isPending = !isWork(label) && !(yield* journal.has(key)) && !(yield* inbox.has(key))
    const fact = release.renamed && !isPending ? { renamedTo: stall.next! } : { isOffPath: true }
    const { at, value } = (yield* executions.entry(ref, "awaited", label)) ?? {
      at: (yield* executions.entry(ref, ...splitLabel(label)))?.at ?? (yield* now),
      value: null
    }
    yield* journal.set([...ref, "awaited", label], { at, value: { ...value, ...fact } })
  })
  yield* Effect.forEach(labels, mark, together)
  yield* Effect.andThen(journal.remove([...ref, "awaited", ofStall]), executions.resume(ref))
  return undefined
}, Tx.transact)

/** Checks a release, which may come from a program without types. */
export const checkRelease = ({ gone, renamed }: Release) => {
  const names = Array.isArray(gone) ? gone : [renamed?.from, renamed?.to]
  const isValid = (gone === undefined) !== (renamed === undefined) && names.length > 0
  return isValid && names.every((name) => typeof name === "string")
    ? Effect.void
    : invalidInput(
        "A release needs either the names of the work that is gone, or the old and the new name of the work that is renamed. Nothing was released"
      )
}
