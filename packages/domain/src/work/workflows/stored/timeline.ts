/**
 * Turns the journal of an execution into what people want to see: its steps and waits, in the order of time.
 * `inspect.ts` shows that time line. Runs also use this file, to name entries in their messages. Pure.
 *
 * A stored journal is a list of pairs `[[workflow, id, kind, name], entry]`. A *label* is the kind and the name of an
 * entry, with a space between them, such as `step charge/1`. `entries.ts` lists all kinds. The time line shows these:
 * - `step`: the outcome of a step.
 * - `started`: a step that has no outcome. It is shown unless it has `failed`.
 * - `clock`: a durable sleep. Its value is the time at which the sleep ends.
 * - `signal`: the outcome of a `DurableDeferred`, a race, a child or an item of a `DurableQueue`.
 * - `owned`: a child or an item that this execution has started, and may stop. Its state is `stopped` if no outcome
 *   will come.
 * - `detached`: a child that this execution has started, and never stops.
 * - `interrupt`: a request to interrupt the execution.
 *
 * The names have these forms:
 * - A step: `NAME/ATTEMPT`.
 * - A sleep: `DurableClock/NAME`. In a compensation, ` (for LABEL)` may follow, which names the work that is
 *   compensated.
 * - The backoff of `Activity.retry`: a sleep whose NAME is `Activity.retry/STEP/ATTEMPT`.
 * - A race: `raceAll/NAME`.
 * - A child: `child/WORKFLOW/ID`.
 * - An item: `DurableQueue/QUEUE/ID`.
 */
import type * as Schema from "effect/Schema"
import {
  type OutcomeKind,
  isFailure,
  labelOf,
  type Outcome,
  type Owned,
  splitLabel,
  prefixes,
  type Ref,
  type Stored
} from "./entries.ts"
import type { Journal } from "./Journal.ts"
import { progressOf } from "./progress.ts"

/** Something that an execution has done, has received, or waits for. Times are in milliseconds since 1970. */
export interface Event {
  /** `race`: the winner of `DurableDeferred.raceAll`. `data`: a step that waits with `Tx.retry`. */
  readonly kind: "step" | "sleep" | "signal" | "child" | "race" | "data" | "interrupt"
  readonly name: string
  /**
   * `none`: it has no result, and nothing waits for one. Examples are a sleep that is over, and a child that is not
   * awaited.
   */
  readonly outcome: OutcomeKind | "waiting" | "none"
  readonly startMillis: number
  /** Only a sleep may end in the future. */
  readonly endMillis?: number | undefined
  /** Which attempt of `Activity.retry` a step is, from 1. */
  readonly attempt?: number | undefined
  /** The result, or the error. */
  readonly value?: Schema.Json | undefined
  readonly child?: { readonly workflow: string; readonly id: string } | undefined
}

const { child: childPrefix, clock: clockPrefix, item: itemPrefix, race: racePrefix, retry: retryPrefix } = prefixes

/** Returns the value of an outcome, or its errors and defects. */
export const resultOf = (json: Schema.Json): Pick<Event, "value"> & { outcome: OutcomeKind } => {
  // The cast is right, because the entries of steps, signals and results have an outcome.
  const outcome = json as Outcome
  if ("value" in outcome) return { outcome: "success", value: outcome.value ?? undefined }
  if (outcome.fullKey !== undefined)
    return {
      outcome: "interrupted",
      value: `Skipped, because its open key ${JSON.stringify(outcome.fullKey)} was full`
    }
  const errors = outcome.cause.flatMap(({ frames: _, ...reason }) => Object.values(reason))
  if (errors.length === 0) return { outcome: "interrupted" }
  const isDefect = outcome.cause.some((reason) => "defect" in reason)
  return { outcome: isDefect ? "defect" : "failure", value: errors.length === 1 ? errors[0]! : errors }
}

/** Splits a name at its last slash: `charge/1` becomes `charge` and `1`. */
const splitLast = (name: string) =>
  [name.slice(0, name.lastIndexOf("/")), name.slice(name.lastIndexOf("/") + 1)] as const

const givenNameOf = (sleep: string): string => sleep.slice(clockPrefix.length).replace(/ \(for .*\)$/, "")

export const isBackoff = (label: string): boolean => label.startsWith(labelOf("signal", clockPrefix + retryPrefix))

/** Takes the name of a backoff, and returns the step and the attempt that have failed. */
export const retryOf = (backoff: string) => {
  const [step, attempt] = splitLast(givenNameOf(backoff).slice(retryPrefix.length))
  return { step, attempt: Number(attempt) }
}

/** Returns the name under which people see a sleep: the one that the user gave it, or `backoff of STEP`. */
const sleepName = (name: string): string => {
  const given = givenNameOf(name)
  return given.startsWith(retryPrefix) ? `backoff of ${retryOf(name).step}` : given
}

/** Operators see this many of the things that an execution waits for. */
export const maxWaitsFor = 16

/** Takes the label of something that a suspended execution waits for, and returns the kind and name to show for it. */
export const awaited = (label: string): Pick<Event, "kind" | "name"> => {
  const name = label.slice(label.indexOf(" ") + 1)
  // An execution is suspended on a step only if that step waits for data, with `Tx.retry`.
  if (label === labelOf("step", name)) return { kind: "data", name: splitLast(name)[0] }
  if (name.startsWith(clockPrefix)) return { kind: "sleep", name: sleepName(name) }
  if (name.startsWith(childPrefix)) return { kind: "child", name: splitLast(name.slice(childPrefix.length))[0] }
  return { kind: "signal", name }
}

/** Names an entry in a message. */
export const describe = (label: string): string => {
  const [kind, name] = splitLabel(label)
  const named = (what: string, text: string) => `${what} ${JSON.stringify(text)}`
  // Messages list the work that must still be compensated. A compensation is listed by the name of its step. A workflow
  // can also add finalizers that belong to no step. They have no names, so one phrase stands for all of them.
  if (kind === "finalizers") return "what a finalizer without a step undoes"
  if (kind === "step") return named("the step", splitLast(name)[0])
  if (name.startsWith(racePrefix)) return named("the race", name.slice(racePrefix.length))
  if (name.startsWith(itemPrefix)) return named("an item of the queue", splitLast(name.slice(itemPrefix.length))[0])
  const other = awaited(label)
  return named(`the ${other.kind}`, other.name)
}

/** The maximum number of entries that a message lists. */
const maxListed = 5

export const listOf = (labels: ReadonlyArray<string>): string => {
  const all = [...new Set(labels.map(describe))]
  return all.slice(0, maxListed).join(", ") + (all.length > maxListed ? ` and ${all.length - maxListed} more` : "")
}

/**
 * Returns the labels of the work that has succeeded, or may have, and whose compensation has not run.
 *
 * Work inside `withCompensation` has an entry of the kind `compensation`, whose name is the label of that work. Its
 * value is `open` from just before the work begins, `registered` once Effect has registered the compensation, and
 * `done` once the compensation has run.
 */
export const notUndone = (journal: Journal): Array<string> =>
  [...journal.all("compensation")].flatMap(([label, { value }]) => {
    if (value !== "open") return value === "registered" ? label : []
    const [kind, name] = splitLabel(label)
    // The entry is `open`, so it depends on the work whether there is something to compensate. Work with an outcome
    // counts unless it has failed. Work without one counts if it has begun, except for a child or an item that was
    // stopped.
    if (kind === "step") return (progressOf(journal, name) ?? "failed") === "failed" ? [] : label
    const outcome = journal.get(kind, name)
    if (outcome !== undefined) return isFailure(outcome) ? [] : label
    return (journal.get("owned", name)?.value.state ?? "stopped") === "stopped" ? [] : label
  })

/** Returns the event for a step, or `undefined` if the step is not shown. `key` is `NAME/ATTEMPT`. */
const stepEvent = (key: string, what: Omit<Event, "kind" | "name">): Event | undefined => {
  const [name, attempt] = splitLast(key)
  // Two kinds of steps are not the user's. `Activity.retry` reads the time in a step, which is not shown. A short sleep
  // is stored as a step, and is shown as a sleep.
  if (name.startsWith(retryPrefix)) return undefined
  if (name.startsWith(clockPrefix)) return { kind: "sleep", name: sleepName(name), ...what, outcome: "none" }
  return { kind: "step", name, attempt: Number(attempt), ...what }
}

/**
 * Returns the time line of an execution. `journal` must be in the order of its commits. `waitsFor` has the labels of
 * what the execution has been waiting for since `sinceMillis`.
 */
export const timelineOf = (journal: Stored, waitsFor: ReadonlyArray<string>, sinceMillis: number): Array<Event> => {
  const signals = new Map(journal.flatMap(([[, , kind, name], entry]) => (kind === "signal" ? [[name, entry]] : [])))
  const finished = new Set(journal.flatMap(([[, , kind, name]]) => (kind === "step" ? name : [])))
  // The waits that no event shows yet. Those that remain at the end get events of their own.
  const unshownWaits = new Set(waitsFor)
  // Returns "waiting" if the execution waits for this signal, and otherwise "none". The caller shows that wait in its
  // event, so this also removes it from `unshownWaits`.
  const takeWait = (signal: string) => (unshownWaits.delete(labelOf("signal", signal)) ? "waiting" : "none")
  const childEvent = (name: string, [workflow, id]: Ref, startMillis: number, isStopped: boolean): Event => {
    const end = signals.get(name)
    const result = end ? resultOf(end.value) : ({ outcome: isStopped ? "interrupted" : takeWait(name) } as const)
    return { kind: "child", name: workflow, child: { workflow, id }, startMillis, endMillis: end?.at, ...result }
  }
  // `at` is when the entry was made, and `took` is how long its step had run by then.
  const eventOf = ([[, , kind, name], { at, took = 0, value }]: Stored[number]): Event | undefined => {
    const times = { startMillis: at - took, endMillis: at }
    if (kind === "step") return stepEvent(name, { ...times, ...resultOf(value) })
    if (kind === "started" && value !== "failed" && !finished.has(name))
      return stepEvent(name, {
        outcome: value === "running" || value === "waiting" ? "waiting" : "interrupted",
        startMillis: at
      })
    if (kind === "clock")
      return { kind: "sleep", name: sleepName(name), outcome: takeWait(name), ...times, endMillis: Number(value) }
    if (kind === "signal" && !name.startsWith(childPrefix)) {
      const isRace = name.startsWith(racePrefix)
      const named = isRace ? ({ kind: "race", name: name.slice(racePrefix.length) } as const) : { kind, name }
      return { ...named, ...times, ...resultOf(value) }
    }
    // The casts are right, because the kind of an entry says what it has.
    if (kind === "detached") return childEvent(name, value as Ref, at, false)
    const owned = kind === "owned" ? (value as Owned) : undefined
    if (owned && "child" in owned) return childEvent(name, owned.child, at, owned.state === "stopped")
    return kind === "interrupt" && name === "" ? { kind, name, outcome: "none", ...times } : undefined
  }
  const stored = journal.flatMap((each) => eventOf(each) ?? []).sort((a, b) => a.startMillis - b.startMillis)
  return [
    ...stored,
    ...Array.from(unshownWaits, (label): Event => ({ ...awaited(label), outcome: "waiting", startMillis: sinceMillis }))
  ]
}
