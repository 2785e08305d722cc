/**
 * Transactions described as data, so that a test can run the same ones on a store (`interpret`) and on plain JavaScript
 * maps (`runModel`). After a concurrent run on a store, the results must equal those of some serial order of the same
 * transactions (`serialOutcomes`).
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import type { Transaction } from "../../../src/stm/kernel/Transaction.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Aborted } from "../../../testing/workloads/harness.ts"
import * as Cells from "../../../testing/internal/Cells.ts"

/**
 * One step of a body. The body logs what it sees. What it writes depends on what it has seen, so a wrong read has
 * visible consequences.
 */
export type Step =
  | { readonly op: "read"; readonly key: string }
  /** Sets a key to the sum of all numbers seen so far, plus `plus`. */
  | { readonly op: "write"; readonly key: string; readonly plus: number }
  | { readonly op: "remove"; readonly key: string }
  /** Adds to the counter of that name without reading it. */
  | { readonly op: "add"; readonly key: string; readonly plus: number }
  | { readonly op: "counter"; readonly key: string }
  /** Reads all keys that start with this text. */
  | { readonly op: "range"; readonly key: string }
  /** Appends the sum plus `plus` to a log, without reading it. */
  | { readonly op: "append"; readonly key: string; readonly plus: number }
  | { readonly op: "takeFirst"; readonly key: string }
  /** Reads a key, and waits while it is absent. */
  | { readonly op: "await"; readonly key: string }
  | { readonly op: "retry" }
  | { readonly op: "abort" }
  | { readonly op: "orElse"; readonly left: Body; readonly right: Body }

export type Body = ReadonlyArray<Step>

/** How a body ended. `blocked`: it waits forever. */
export type BodyEnd = "ok" | "abort" | "blocked"

export interface State {
  readonly cells: ReadonlyMap<string, number>
  readonly counters: ReadonlyMap<string, number>
  readonly logs: ReadonlyMap<string, ReadonlyArray<number>>
}

/** What a transaction has read so far, as text and as a sum. `orElse` undoes writes, but not this. */
export interface Observations {
  readonly log: Array<string>
  sum: number
}

const observe = (observations: Observations, what: string, value: number | undefined) => {
  observations.log.push(`${what}=${value ?? "-"}`)
  observations.sum += value ?? 0
}

type ModelExit = { readonly end: "ok" | "abort" | "retry"; readonly state: State }

const withEntry = <A>(map: ReadonlyMap<string, A>, key: string, value: A | undefined): ReadonlyMap<string, A> => {
  const next = new Map(map)
  if (value === undefined) next.delete(key)
  else next.set(key, value)
  return next
}

/** Runs a body alone on a state. */
export const runModel = (body: Body, before: State, observations: Observations): ModelExit => {
  let state = before
  for (const step of body) {
    if (step.op === "orElse") {
      const left = runModel(step.left, state, observations)
      const chosen = left.end === "retry" ? runModel(step.right, state, observations) : left
      if (chosen.end !== "ok") return { end: chosen.end, state: before }
      state = chosen.state
      continue
    }
    const end = runStep(step, state, observations)
    if (typeof end === "string") return { end, state: before }
    state = end
  }
  return { end: "ok", state }
}

const runStep = (
  step: Exclude<Step, { op: "orElse" }>,
  state: State,
  observations: Observations
): State | "abort" | "retry" => {
  switch (step.op) {
    case "read":
      observe(observations, step.key, state.cells.get(step.key))
      return state
    case "await":
      observe(observations, step.key, state.cells.get(step.key))
      return state.cells.has(step.key) ? state : "retry"
    case "write":
      return { ...state, cells: withEntry(state.cells, step.key, observations.sum + step.plus) }
    case "remove":
      return { ...state, cells: withEntry(state.cells, step.key, undefined) }
    case "add":
      return {
        ...state,
        counters: withEntry(state.counters, step.key, (state.counters.get(step.key) ?? 0) + step.plus)
      }
    case "counter":
      observe(observations, step.key, state.counters.get(step.key) ?? 0)
      return state
    case "range":
      for (const key of [...state.cells.keys()].sort()) {
        if (key.startsWith(step.key)) observe(observations, `${step.key}*`, state.cells.get(key))
      }
      return state
    case "append":
      return {
        ...state,
        logs: withEntry(state.logs, step.key, [...(state.logs.get(step.key) ?? []), observations.sum + step.plus])
      }
    case "takeFirst": {
      const [first, ...rest] = state.logs.get(step.key) ?? []
      observe(observations, step.key, first)
      return first === undefined ? state : { ...state, logs: withEntry(state.logs, step.key, rest) }
    }
    case "retry":
    case "abort":
      return step.op
  }
}

type Interpretation = Effect.Effect<void, StoreError | Aborted, Store | Transaction>

/** Runs a body on the current store. `pause` runs before every step and at the end. */
export const interpret = (body: Body, observations: Observations, pause: Effect.Effect<void>): Interpretation =>
  Effect.gen(function* () {
    for (const step of body) {
      yield* pause
      yield* interpretStep(step, observations, pause)
    }
    yield* pause
  })

const interpretStep = (step: Step, observations: Observations, pause: Effect.Effect<void>): Interpretation => {
  const observeValue = (what: string) => (value: unknown) => observe(observations, what, value as number | undefined)
  switch (step.op) {
    case "read":
      return Effect.map(Cells.get(step.key), observeValue(step.key))
    case "await":
      return Effect.flatMap(Cells.get(step.key), (value) => {
        observeValue(step.key)(value)
        return Tx.check(value !== undefined)
      })
    case "write":
      return Effect.suspend(() => Cells.set(step.key, observations.sum + step.plus))
    case "remove":
      return Cells.remove(step.key)
    case "add":
      return Cells.add(step.key, step.plus)
    case "counter":
      return Effect.map(Cells.counter(step.key), observeValue(step.key))
    case "range":
      return Effect.map(Cells.range(step.key), (values) => values.forEach(observeValue(`${step.key}*`)))
    case "append":
      return Effect.suspend(() => Cells.append(step.key, observations.sum + step.plus))
    case "takeFirst":
      return Effect.map(Cells.takeFirst(step.key), observeValue(step.key))
    case "retry":
      return Tx.retry
    case "abort":
      return Effect.fail(new Aborted())
    case "orElse":
      return Tx.orElse(interpret(step.left, observations, pause), () => interpret(step.right, observations, pause))
  }
}

/** Reads the state of a store: cells, counters and logs with the given names. */
export const readState = (names: {
  readonly cells: ReadonlyArray<string>
  readonly counters: ReadonlyArray<string>
  readonly logs: ReadonlyArray<string>
}): Effect.Effect<State, StoreError, Store> =>
  Effect.gen(function* () {
    const cells = new Map<string, number>()
    const counters = new Map<string, number>()
    const logs = new Map<string, ReadonlyArray<number>>()
    for (const name of names.cells) {
      const value = yield* Cells.get(name)
      if (value !== undefined) cells.set(name, value as number)
    }
    for (const name of names.counters) counters.set(name, yield* Cells.counter(name))
    for (const name of names.logs) logs.set(name, (yield* Cells.log(name)) as ReadonlyArray<number>)
    return { cells, counters, logs }
  })

/** The result of a run as text, for comparison. */
export const outcomeText = (
  ends: ReadonlyArray<{ readonly end: BodyEnd; readonly log: ReadonlyArray<string> }>,
  state: State
): string => {
  const bodies = ends.map(({ end, log }) => (end === "blocked" ? end : `${end}(${log.join(" ")})`))
  const formatMap = (map: ReadonlyMap<string, unknown>) =>
    [...map]
      .filter(([, v]) => v !== 0 && !(Array.isArray(v) && v.length === 0))
      .sort()
      .map(([k, v]) => `${k}:${String(v)}`)
  return `${bodies.join(" | ")} => ${[...formatMap(state.cells), ...formatMap(state.counters), ...formatMap(state.logs)].join(" ")}`
}

/** The results of all serial orders. A body that would wait runs later, or is blocked in the end. */
export const serialOutcomes = (bodies: ReadonlyArray<Body>, start: State): ReadonlySet<string> => {
  const outcomes = new Set<string>()
  const ends = bodies.map((): { end: BodyEnd; log: ReadonlyArray<string> } => ({ end: "blocked", log: [] }))
  const runRemaining = (remaining: ReadonlyArray<number>, state: State): void => {
    let hasProgress = false
    for (const i of remaining) {
      const observations: Observations = { log: [], sum: 0 }
      const exit = runModel(bodies[i]!, state, observations)
      if (exit.end === "retry") continue
      hasProgress = true
      ends[i] = { end: exit.end, log: observations.log }
      runRemaining(
        remaining.filter((j) => j !== i),
        exit.state
      )
      ends[i] = { end: "blocked", log: [] }
    }
    if (!hasProgress) outcomes.add(outcomeText(ends, state))
  }
  runRemaining(
    bodies.map((_, i) => i),
    start
  )
  return outcomes
}
