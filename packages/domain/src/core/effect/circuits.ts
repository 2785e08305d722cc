/**
 * The state machine of a circuit for Effect's `CircuitBreaker`, as its `CircuitBreakerStore` specifies it. Pure.
 *
 * A closed circuit admits all calls. An open one admits none until `untilMillis`. A half-open one admits one call, the
 * *probe*, which has a lease until `untilMillis`. Each change of state and each probe begins a new *generation*, and the
 * outcome of a call from an earlier generation is dropped.
 *
 * All callers of a dependency share its circuit. So a step that changes nothing returns no state to store, and the calls
 * of a healthy dependency don't conflict.
 */
import type { Step } from "./rateLimits.ts"

export interface Circuit {
  readonly state: "Closed" | "Open" | "HalfOpen"
  readonly generation: number
  /** When an open circuit admits a probe, when a lease ends, or when a closed circuit forgets its `openings`. */
  readonly untilMillis: number
  /** The openings since the backoff was reset, and the length of the last one. */
  readonly openings: number
  readonly openMillis: number
  /** The failures in a row, for the policy `Consecutive`. */
  readonly streak: number
  /** The latest outcomes, for the policy `Rate`, with "1" for a failure and "0" for a success. */
  readonly outcomes: string
  readonly expiresMillis: number
}

export interface Settings {
  readonly idleMillis: number
  readonly leaseMillis: number
}

export interface Outcome {
  readonly generation: number
  readonly outcome: "Success" | "Failure" | "Ignored"
  readonly tripPolicy:
    | { readonly _tag: "Consecutive"; readonly failures: number }
    | { readonly _tag: "Rate"; readonly threshold: number; readonly minimumCalls: number; readonly size: number }
  /** How long the circuit opens if this outcome trips it. */
  readonly openMillis: number
}

/** The state that a step has found, and the circuit that it leaves. */
export interface Change {
  readonly from: Circuit["state"]
  readonly circuit: Circuit
}

/** A circuit is kept this much longer than it must, so that only a few of its calls have to postpone its expiry. */
const slack = 1 / 16

const unused: Circuit = {
  state: "Closed",
  generation: 0,
  untilMillis: 0,
  openings: 0,
  openMillis: 0,
  streak: 0,
  outcomes: "",
  expiresMillis: 0
}

/** A generation is at least the time in microseconds, so a circuit that has expired does not repeat its generations. */
const enter = (before: Circuit, now: number, state: Circuit["state"], untilMillis: number): Circuit => ({
  ...before,
  state,
  untilMillis,
  generation: Math.max(before.generation + 1, Math.floor(now * 1000)),
  streak: 0,
  outcomes: ""
})

/** Ends a step that has used a circuit. The circuit is idle only once its open time or its lease has ended. */
const keep = (before: Circuit, after: Circuit, now: number, { idleMillis }: Settings): Step<Circuit, Change> => {
  const idleSince = after.state === "Closed" ? now : Math.max(now, after.untilMillis)
  const result = { from: before.state, circuit: after }
  if (after === before && before.expiresMillis >= idleSince + idleMillis) return { result }
  const expiresMillis = idleSince + idleMillis * (1 + slack)
  return { result, next: { state: { ...after, expiresMillis }, untilMillis: expiresMillis } }
}

/** Admits a call, or returns for how long the circuit stays open, or that another call is its probe. */
export const admit = (
  found: Circuit | undefined,
  now: number,
  settings: Settings
): Step<Circuit, Change | number | "probing"> => {
  if (found === undefined) return keep(unused, enter(unused, now, "Closed", 0), now, settings)
  const { openings, state, untilMillis } = found
  if (state === "Closed")
    return keep(found, openings > 0 && now >= untilMillis ? { ...found, openings: 0 } : found, now, settings)
  if (now < untilMillis) return { result: state === "Open" ? untilMillis - now : "probing" }
  return keep(found, enter(found, now, "HalfOpen", now + settings.leaseMillis), now, settings)
}

/** Extends the lease of a probe, unless another one has taken its place. */
export const renew = (
  found: Circuit | undefined,
  now: number,
  settings: Settings,
  generation: number
): Step<Circuit, Change | undefined> =>
  found?.generation === generation
    ? keep(found, { ...found, untilMillis: now + settings.leaseMillis }, now, settings)
    : { result: undefined }

const open = (before: Circuit, now: number, { openMillis }: Outcome): Circuit => ({
  ...enter(before, now, "Open", now + openMillis),
  openings: before.openings + 1,
  openMillis
})

const afterProbe = (before: Circuit, now: number, call: Outcome): Circuit => {
  if (call.outcome === "Failure") return open(before, now, call)
  if (call.outcome === "Success") return enter(before, now, "Closed", now + before.openMillis)
  return enter(before, now, "HalfOpen", 0)
}

const afterCall = (before: Circuit, now: number, call: Outcome): Circuit => {
  const { outcome, tripPolicy: policy } = call
  if (outcome === "Ignored") return before
  if (policy._tag === "Consecutive") {
    const streak = outcome === "Failure" ? before.streak + 1 : 0
    if (streak >= policy.failures) return open(before, now, call)
    return streak === before.streak ? before : { ...before, streak }
  }
  const outcomes = (before.outcomes + (outcome === "Failure" ? "1" : "0")).slice(-policy.size)
  const failures = outcomes.replaceAll("0", "").length
  if (outcomes.length >= policy.minimumCalls && failures > 0 && failures / outcomes.length >= policy.threshold)
    return open(before, now, call)
  return outcomes === before.outcomes ? before : { ...before, outcomes }
}

/** Counts the outcome of a call, unless its generation has ended. */
export const record = (
  found: Circuit | undefined,
  now: number,
  settings: Settings,
  call: Outcome
): Step<Circuit, Change | undefined> =>
  found?.generation === call.generation
    ? keep(found, (found.state === "Closed" ? afterCall : afterProbe)(found, now, call), now, settings)
    : { result: undefined }
