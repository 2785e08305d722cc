/**
 * Checks whether the responses that clients got from a shared object are linearizable (Herlihy & Wing 1990): is there
 * an order of all operations, each at an instant between its call and its return, in which an object with a single
 * client would have given the same responses? A test records the operations as a history, and describes the object as a
 * model.
 *
 * Tested in test/linearizability*.test.ts: the checker agrees with an exhaustive search on small histories. Every
 * `NotLinearizable` contains operations that are not linearizable by themselves. `Undecided` names the limit that was
 * reached.
 *
 * Cost: the history is split by partition (key, element), and each part is searched depth first with memoization. The
 * search is linear where few operations overlap. It becomes expensive with overlap, and most of all with unknown
 * operations, which may take effect at any later time. The problem is NP-complete (Gibbons & Korach 1997), hence the
 * limits.
 */
import { counterexample, type Counterexample, render } from "./linearizability/counterexample.ts"
import { type History, type Operation, validate } from "./linearizability/History.ts"
import type { Model } from "./linearizability/Model.ts"
import { type Found, type Limits, search, type Spent } from "./linearizability/search.ts"
import { timelineHtml } from "./linearizability/timeline.ts"
import { checkOptionNames } from "../src/core/knownOptions.ts"

export * from "./linearizability/History.ts"
export { illegal, type Illegal, type Model, type Value, valueKey } from "./linearizability/Model.ts"
export * from "./linearizability/registers.ts"
export * from "./linearizability/containers.ts"
export type { Counterexample, Limits }

/** Enough for millions of operations with little overlap. Uses at most some seconds and 200 MB. */
export const defaultLimits: Limits = { maxSteps: 20_000_000, maxConfigurations: 1_000_000 }

export type Verdict<I, O> =
  | {
      readonly _tag: "Linearizable"
      /** An order for each partition. Unknown operations that it does not need are omitted. */
      readonly orders: ReadonlyMap<string | undefined, ReadonlyArray<Operation<I, O>>>
      readonly steps: number
    }
  | {
      readonly _tag: "NotLinearizable"
      readonly counterexample: Counterexample<I, O>
      readonly text: string
      /** Returns the counterexample as a self-contained HTML file. */
      readonly html: () => string
      readonly steps: number
    }
  | {
      readonly _tag: "Undecided"
      /** The limit that was reached. */
      readonly limit: "maxSteps" | "maxConfigurations" | "timeout"
      /** Partitions without a verdict. All others are linearizable. */
      readonly partitions: ReadonlyArray<string | undefined>
      readonly text: string
      readonly steps: number
    }

/** Checks a whole history against a model. Throws `HistoryMalformed` if the history is impossible for any client. */
export const check = <S, I, O>(
  model: Model<S, I, O>,
  history: History<I, O>,
  limits: Partial<Limits> = {}
): Verdict<I, O> => {
  checkOptionNames("Linearizability.check", limits, {
    maxSteps: true,
    maxConfigurations: true,
    timeout: true,
    now: true
  })
  validate(history)
  const bounds = { ...defaultLimits, ...limits }
  const spent: Spent = { steps: 0, startedAt: bounds.now?.() ?? 0 }
  const orders = new Map<string | undefined, ReadonlyArray<Operation<I, O>>>()
  const undecided: Array<{ readonly partition: string | undefined; readonly found: Found<I, O> & { _tag: "GaveUp" } }> =
    []
  for (const [partition, operations] of splitByPartition(model, history)) {
    // A model may find a violation of a few operations without a search. The search then confirms it.
    const refuted = model.refute?.(operations)
    const found = search(model, refuted ?? operations, bounds, spent)
    if (found._tag === "Order" && refuted === undefined) orders.set(partition, found.order)
    else if (found._tag === "NoOrder") return reportViolation(model, partition, refuted ?? operations, spent)
    else if (found._tag === "GaveUp") undecided.push({ partition, found })
    else throw new Error(`model ${model.name}: refute named operations that have an order; the model is wrong`)
  }
  const [first] = undecided
  if (first === undefined) return { _tag: "Linearizable", orders, steps: spent.steps }
  const { limit } = first.found
  const partitions = undecided.map(({ partition }) => partition)
  const text =
    `undecided: ${model.name}: ${limit} (${bounds[limit]}) was reached after ${spent.steps} steps; ` +
    `no verdict on ${partitions
      .map((partition) => partition ?? "the whole object")
      .slice(0, 10)
      .join(", ")}. ` +
    `Raise the limit, or record fewer unknown operations`
  return { _tag: "Undecided", limit, partitions, text, steps: spent.steps }
}

const reportViolation = <S, I, O>(
  model: Model<S, I, O>,
  partition: string | undefined,
  operations: ReadonlyArray<Operation<I, O>>,
  spent: Spent
): Verdict<I, O> => {
  const example = counterexample(model, partition, operations)
  const text = render(model, example)
  const html = (): string => timelineHtml(model, example, text)
  return { _tag: "NotLinearizable", counterexample: example, text, html, steps: spent.steps }
}

/** Splits the history by partition. A single operation on the whole object prevents the split. */
const splitByPartition = <S, I, O>(
  model: Model<S, I, O>,
  history: History<I, O>
): Map<string | undefined, Array<Operation<I, O>>> => {
  const parts = new Map<string | undefined, Array<Operation<I, O>>>()
  for (const operation of history) {
    const partition = model.partition?.(operation.input)
    if (partition === undefined) return new Map([[undefined, [...history]]])
    const part = parts.get(partition)
    if (part === undefined) parts.set(partition, [operation])
    else part.push(operation)
  }
  return parts
}
