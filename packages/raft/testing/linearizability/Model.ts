/**
 * What you describe about an object so that its histories can be checked for linearizability: how it behaves if only
 * one client uses it. `registers.ts` and `containers.ts` have ready models.
 *
 * Rules for a model (for the built-in ones tested against an exhaustive checker):
 * - `step` is a function: the same state, input and output give the same result. It never changes its arguments.
 * - With an output, `step` returns the next state, or `illegal` if the object could not have returned it.
 * - With `unknown`, `step` returns the state after the operation took effect, with any output.
 * - Inputs are JSON values, and equal inputs have equal effects.
 * - Two states have the same `stateKey` exactly when they are equal.
 * - `observes(input, output)` is true if the operation with this output never changes the state.
 * - Operations of different partitions do not affect each other (P-compositionality, Horn & Kroening 2015).
 */
import type { Operation, Unknown } from "./History.ts"

/** The object could not have returned this output in this state. */
export const illegal: unique symbol = Symbol("weft/illegal")
export type Illegal = typeof illegal

export interface Model<S, I, O> {
  readonly name: string
  readonly initial: S
  readonly step: (state: S, input: I, output: O | Unknown) => S | Illegal
  readonly stateKey: (state: S) => string
  readonly observes: (input: I, output: O | Unknown) => boolean
  /** The part of the object that an operation touches. `undefined` if it touches all of it; then nothing is split. */
  readonly partition?: (input: I) => string | undefined
  /**
   * Returns the unknown operations that can matter, given the completed ones. Omit an operation only if every legal
   * order that uses it can be changed into one that does not. Unknown operations make the search exponential.
   */
  readonly useful?: (
    unknowns: ReadonlyArray<Operation<I, O>>,
    known: ReadonlyArray<Operation<I, O>>
  ) => ReadonlyArray<Operation<I, O>>
  /** Finds a few operations that no order can explain, without a search. The checker confirms them with a search. */
  readonly refute?: (operations: ReadonlyArray<Operation<I, O>>) => ReadonlyArray<Operation<I, O>> | undefined
  /** Suggests which operations to try first (smaller numbers first). Affects only the speed. */
  readonly hint?: (operations: ReadonlyArray<Operation<I, O>>) => (operation: Operation<I, O>) => number
  /** True only if no order can continue once `input` has taken effect in `state`. Ends hopeless branches early. */
  readonly deadEnd?: (operations: ReadonlyArray<Operation<I, O>>) => (state: S, input: I) => boolean
  readonly show: (input: I, output: O | Unknown) => string
  readonly showState: (state: S) => string
}

/** Values that models store, compared by their JSON text. */
export type Value = string | number | boolean | null | ReadonlyArray<Value> | { readonly [name: string]: Value }

/** Text that is the same exactly for equal values. The order of object keys does not matter. */
export const valueKey = (value: Value): string => {
  if (value === null || typeof value !== "object") return JSON.stringify(value)
  if (Array.isArray(value)) return `[${value.map(valueKey).join(",")}]`
  const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))
  return `{${entries.map(([name, part]) => `${JSON.stringify(name)}:${valueKey(part)}`).join(",")}}`
}
