/**
 * Turns the journal of an execution into what people want to see: its steps and waits, in the order of time.
 * `inspect.ts` shows that time line. Runs also use this file, to name entries in their messages. A *label* is the kind
 * and the name of an entry. Pure.
 */
import type * as Schema from "effect/Schema"
import {
  type Ending,
  isFailure,
  labelOf,
  type Outcome,
  type Owned,
  partsOf,
  prefixes,
  type Ref,
  type Stored
} from "./entries.ts"
import type { Journal } from "./Journal.ts"

/** Something that an execution has done, has got, or waits for. Times are in milliseconds since 1970. */
export interface Event {
  /** `race`: the winner of `DurableDeferred.raceAll`. `data`: a step that waits with `Tx.retry`. */
  readonly kind: "step" | "sleep" | "signal" | "child" | "race" | "data" | "interrupt"
  readonly name: string
  /**
   * `none`: it has no result, and nothing waits for one. Examples are a sleep that is over, and a child that is not
   * awaited.
   */
  readonly outcome: Ending | "waiting" | "none"
  readonly startMillis: number
  /** Only a sleep may end in the future. */
  readonly endMillis?: number | undefined
  /** Which attempt of `Activity.retry` a step is, from 1. */
  readonly attempt?: number | undefined
  /** The result, or the error. */
  readonly value?: Schema.Json | undefined
  readonly child?: { readonly workflow: string; readonly id: string } | undefined
}

const { child: ofChild, clock: ofClock, item: ofItem, race: ofRace, retry: ofRetry } = prefixes

/** Returns the value of an outcome, or its errors and defects. */
export const resultOf = (json: Schema.Json): Pick<Event, "value"> & { outcome: Ending } => {
  // The cast is right, because the entries of steps, signals and results have an outcome.
  const outcome = json as Outcome
  if ("value" in outcome) return { outcome: "success", value: outcome.value ?? undefined }
  const errors = outcome.cause.flatMap((reason) => Object.values(reason))
  if (errors.length === 0) return { outcome: "interrupted" }
  const isDefect = outcome.cause.some((reason) => "defect" in reason)
  return { outcome: isDefect ? "defect" : "failure", value: errors.length === 1 ? errors[0]! : errors }
}

const splitLast = (name: string) =>
  [name.slice(0, name.lastIndexOf("/")), name.slice(name.lastIndexOf("/") + 1)] as const

const sleepName = (name: string): string => {
  const given = name.slice(ofClock.length).replace(/ \(for .*\)$/, "")
  return given.startsWith(ofRetry) ? `backoff of ${splitLast(given.slice(ofRetry.length))[0]}` : given
}

/** Says what a label of `Suspension.waitsFor` stands for. */
export const awaited = (label: string): Pick<Event, "kind" | "name"> => {
  const name = label.slice(label.indexOf(" ") + 1)
  if (label === labelOf("step", name)) return { kind: "data", name: splitLast(name)[0] }
  if (name.startsWith(ofClock)) return { kind: "sleep", name: sleepName(name) }
  if (name.startsWith(ofChild)) return { kind: "child", name: splitLast(name.slice(ofChild.length))[0] }
  return { kind: "signal", name }
}

/** Names an entry in a message. */
export const describe = (label: string): string => {
  const [kind, name] = partsOf(label)
  const named = (what: string, text: string) => `${what} ${JSON.stringify(text)}`
  if (kind === "finalizers") return "what a finalizer without a step undoes"
  if (kind === "step") return named("the step", splitLast(name)[0])
  if (name.startsWith(ofRace)) return named("the race", name.slice(ofRace.length))
  if (name.startsWith(ofItem)) return named("an item of the queue", splitLast(name.slice(ofItem.length))[0])
  const other = awaited(label)
  return named(`the ${other.kind}`, other.name)
}

/** Most entries that a message names. */
const maxListed = 5

export const listOf = (labels: ReadonlyArray<string>): string => {
  const all = [...new Set(labels.map(describe))]
  return all.slice(0, maxListed).join(", ") + (all.length > maxListed ? ` and ${all.length - maxListed} more` : "")
}

/** Returns the labels of the work that has succeeded, or may have, and whose compensation has not run. */
export const notUndone = (journal: Journal): Array<string> =>
  [...journal.all("compensation")].flatMap(([label, { value }]) => {
    if (value !== "open") return value === "owed" ? label : []
    const [kind, name] = partsOf(label)
    const outcome = journal.get(kind, name)
    if (outcome !== undefined) return isFailure(outcome) ? [] : label
    const hasBegun =
      kind === "step"
        ? journal.has("begun", name)
        : (journal.get("owned", name)?.value.state ?? "stopped") !== "stopped"
    return hasBegun ? label : []
  })

const ofStep = (key: string, what: Omit<Event, "kind" | "name">): Event | undefined => {
  const [name, attempt] = splitLast(key)
  // `Activity.retry` reads the time in a step, and a short sleep is a step.
  if (name.startsWith(ofRetry)) return undefined
  if (name.startsWith(ofClock)) return { kind: "sleep", name: sleepName(name), ...what, outcome: "none" }
  return { kind: "step", name, attempt: Number(attempt), ...what }
}

/**
 * Returns the time line of an execution. `journal` must be in the order of its commits. `waitsFor` has the labels of
 * what the execution has been waiting for since `sinceMillis`.
 */
export const timelineOf = (journal: Stored, waitsFor: ReadonlyArray<string>, sinceMillis: number): Array<Event> => {
  const signals = new Map(journal.flatMap(([[, , kind, name], entry]) => (kind === "signal" ? [[name, entry]] : [])))
  const left = new Set(waitsFor)
  const waitingOrNone = (signal: string) => (left.delete(labelOf("signal", signal)) ? "waiting" : "none")
  const ofChildRef = (name: string, [workflow, id]: Ref, startMillis: number, isStopped: boolean): Event => {
    const end = signals.get(name)
    const result = end ? resultOf(end.value) : ({ outcome: isStopped ? "interrupted" : waitingOrNone(name) } as const)
    return { kind: "child", name: workflow, child: { workflow, id }, startMillis, endMillis: end?.at, ...result }
  }
  const eventOf = ([[, , kind, name], { at, took = 0, value }]: Stored[number]): Event | undefined => {
    const times = { startMillis: at - took, endMillis: at }
    if (kind === "step") return ofStep(name, { ...times, ...resultOf(value) })
    if (kind === "begun")
      return ofStep(name, { outcome: value === "lost" ? "interrupted" : "waiting", startMillis: at })
    if (kind === "clock")
      return { kind: "sleep", name: sleepName(name), outcome: waitingOrNone(name), ...times, endMillis: Number(value) }
    if (kind === "signal" && !name.startsWith(ofChild)) {
      const isRace = name.startsWith(ofRace)
      const named = isRace ? ({ kind: "race", name: name.slice(ofRace.length) } as const) : { kind, name }
      return { ...named, ...times, ...resultOf(value) }
    }
    // The casts are right, because the kind of an entry says what it has.
    if (kind === "detached") return ofChildRef(name, value as Ref, at, false)
    const owned = kind === "owned" ? (value as Owned) : undefined
    if (owned && "child" in owned) return ofChildRef(name, owned.child, at, owned.state === "stopped")
    return kind === "interrupt" && name === "" ? { kind, name, outcome: "none", ...times } : undefined
  }
  const stored = journal.flatMap((each) => eventOf(each) ?? []).sort((a, b) => a.startMillis - b.startMillis)
  return [
    ...stored,
    ...Array.from(left, (label): Event => ({ ...awaited(label), outcome: "waiting", startMillis: sinceMillis }))
  ]
}
