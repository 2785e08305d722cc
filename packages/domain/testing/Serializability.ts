/**
 * Checks whether the transactions of a test run could have run one after the other, in an order that agrees with real
 * time (strict serializability). It infers which transaction must precede which, and looks for cycles, with the method
 * of Elle (Kingsbury, Alvaro, VLDB 2020). It reports the simplest cycle of each connected group. Runs in almost linear
 * time.
 */
import * as Graph from "./checker/Graph.ts"
import type { LocalAnomalyKind } from "./checker/infer.ts"
import { infer } from "./checker/infer.ts"
import type { History } from "./History.ts"
import { format as formatTransaction } from "./History.ts"

/**
 * Names of the anomalies, after Adya and Elle:
 * - `G0` dirty write, `G1a` aborted read, `G1b` intermediate read, `G1c` circular information flow
 * - `GSingle` read skew, `LostUpdate`, `WriteSkew`, `LongFork`, `G2` any other cycle of anti-dependencies
 * - `StaleRead` a read that is too old for its time, `RealTime` another cycle that only exists because of real time
 * - `Internal` a transaction contradicts itself, `Garbage` a value that nobody wrote, `Duplicate` an append that was
 *   applied twice
 * - `IncompatibleOrder` two reads of a list, neither of which is a prefix of the other
 */
export type Kind =
  | LocalAnomalyKind
  | "G0"
  | "G1c"
  | "GSingle"
  | "LostUpdate"
  | "WriteSkew"
  | "LongFork"
  | "G2"
  | "StaleRead"
  | "RealTime"

/** One violation of serializability. */
export interface Anomaly {
  readonly kind: Kind
  /** Indices into the history, in the order of the cycle. */
  readonly transactions: ReadonlyArray<number>
  readonly message: string
}

/** The result of `check`. `format` renders it as a string. */
export interface Verdict {
  /** Whether no anomaly was found. */
  readonly ok: boolean
  readonly transactions: number
  /** Number of edges in the dependency graph. */
  readonly edges: number
  readonly anomalies: ReadonlyArray<Anomaly>
}

/** Options of `check` and `assert`. */
export interface Options {
  /**
   * Whether a transaction that ended before another one started must precede it (*strict* serializability). Default
   * true.
   */
  readonly realTime?: boolean | undefined
}

/** Nodes to visit in the search for the simplest cycle of a group. Beyond that, any of its cycles is reported. */
const maxSearchVisits = 200_000

/** Checks a history. Throws `RangeError` if it is invalid, for example if a value was written twice to one key. */
export const check = (history: History, options: Options = {}): Verdict => {
  const checkedHistory = options.realTime === false ? history.map((t) => ({ ...t, start: 0, end: 0 })) : history
  const { graph, keys, localAnomalies } = infer(checkedHistory)
  const anomalies: Array<Anomaly> = [...localAnomalies]
  for (const component of graph.components()) {
    anomalies.push(describe(history, keys, graph, simplestCycle(graph, component)))
  }
  return { ok: anomalies.length === 0, transactions: history.length, edges: graph.edges, anomalies }
}

/** Throws an `Error` with all anomalies and their transactions if the history is not strictly serializable. */
export const assert = (history: History, options?: Options): Verdict => {
  const verdict = check(history, options)
  if (!verdict.ok) throw new Error(format(history, verdict))
  return verdict
}

/** The result as text, with at most ten anomalies in full. */
export const format = (history: History, verdict: Verdict): string => {
  if (verdict.ok) return `${verdict.transactions} transactions, ${verdict.edges} edges: strictly serializable`
  const counts = new Map<Kind, number>()
  for (const { kind } of verdict.anomalies) counts.set(kind, (counts.get(kind) ?? 0) + 1)
  const head = [...counts].map(([kind, count]) => `${count} ${kind}`).join(", ")
  const blocks = verdict.anomalies.slice(0, 10).map(({ kind, message, transactions }) => {
    const lines = transactions.slice(0, 12).map((i) => `    T${i} ${formatTransaction(history[i]!)}`)
    return [`  ${kind}: ${message}`, ...lines].join("\n")
  })
  return [`${verdict.transactions} transactions, ${verdict.anomalies.length} anomalies (${head})`, ...blocks].join("\n")
}

const edgeKindsBySimplicity = [Graph.ww, Graph.ww | Graph.wr, Graph.ww | Graph.wr | Graph.rw] as const

/**
 * Finds the cycle with the simplest kinds of edges. Prefers cycles without real time, then those with few
 * anti-dependencies.
 */
const simplestCycle = (graph: Graph.Graph, component: ReadonlyArray<number>): ReadonlyArray<Graph.Edge> => {
  const members = new Set(component)
  const edges = component.flatMap((node) => [...graph.edgesFrom(node)]).filter((e) => members.has(graph.edge(e).to))
  for (const time of [0, Graph.rt]) {
    for (const kinds of edgeKindsBySimplicity) {
      const single =
        kinds === edgeKindsBySimplicity[2]
          ? shortest(graph, members, edges, Graph.rw, edgeKindsBySimplicity[1] | time)
          : undefined
      const cycle = single ?? shortest(graph, members, edges, kinds, kinds | time)
      if (cycle !== undefined) return cycle
    }
  }
  return shortest(graph, members, edges, 15, 15) ?? []
}

/** Finds the shortest cycle with one edge of `firstMask` and other edges of `mask`, within the limit. */
const shortest = (
  graph: Graph.Graph,
  members: ReadonlySet<number>,
  edges: ReadonlyArray<number>,
  firstMask: number,
  mask: number
): ReadonlyArray<Graph.Edge> | undefined => {
  const budget: Graph.Budget = { visits: maxSearchVisits }
  let best: ReadonlyArray<number> | undefined
  for (const e of edges) {
    if (budget.visits <= 0) break
    const { from, kind, to } = graph.edge(e)
    if ((kind & firstMask) === 0) continue
    const back = graph.path({ from: to, to: from, mask, members, budget })
    if (back !== undefined && (best === undefined || back.length + 1 < best.length)) best = [e, ...back]
  }
  return best?.map((e) => graph.edge(e))
}

const describe = (
  history: History,
  keys: ReadonlyArray<string>,
  graph: Graph.Graph,
  cycle: ReadonlyArray<Graph.Edge>
): Anomaly => {
  const steps = withoutTimePoints(history.length, cycle)
  const names = steps.map(({ from, kind, keyIndex }) => {
    const why = kind === Graph.rt ? "ended before the start of" : `${kindName(kind)} on "${keys[keyIndex]}" before`
    return `T${from} ${why}`
  })
  const start = steps[0]?.from
  return {
    kind: classify(history, keys, steps),
    transactions: steps.map((step) => step.from),
    message:
      steps.length === 0
        ? `a cycle that was not found within ${maxSearchVisits} visits`
        : `${names.join(" ")} T${start}`
  }
}

const kindName = (kind: number): string => (kind === Graph.ww ? "ww" : kind === Graph.wr ? "wr" : "rw")

/** Replaces a path through points in time by one edge of real time. The cycle then begins at a transaction. */
const withoutTimePoints = (transactions: number, cycle: ReadonlyArray<Graph.Edge>): ReadonlyArray<Graph.Edge> => {
  const first = cycle.findIndex((edge) => edge.from < transactions)
  if (first === -1) return []
  const rotated = [...cycle.slice(first), ...cycle.slice(0, first)]
  const steps: Array<Graph.Edge> = []
  let from = -1
  for (const edge of rotated) {
    if (edge.to >= transactions) {
      if (edge.from < transactions) from = edge.from
    } else steps.push(edge.from >= transactions ? { ...edge, from } : edge)
  }
  return steps
}

const classify = (history: History, keys: ReadonlyArray<string>, steps: ReadonlyArray<Graph.Edge>): Kind => {
  const count = (kind: number) => steps.filter((step) => step.kind === kind).length
  const antiDependencies = count(Graph.rw)
  if (count(Graph.rt) > 0) return antiDependencies === 1 ? "StaleRead" : "RealTime"
  if (antiDependencies === 0) return count(Graph.wr) === 0 ? "G0" : "G1c"
  const keyIndex = steps[0]!.keyIndex
  const updates = (t: number) => {
    const ops = history[t]!.ops.filter((op) => op.key === keys[keyIndex])
    return (
      ops.some((op) => op.f === "read" || op.f === "list") && ops.some((op) => op.f === "write" || op.f === "append")
    )
  }
  if (steps.every((step) => step.keyIndex === keyIndex && updates(step.from))) return "LostUpdate"
  if (antiDependencies === 1) return "GSingle"
  if (antiDependencies === steps.length) return "WriteSkew"
  const adjacent = steps.some((step, i) => step.kind === Graph.rw && steps[(i + 1) % steps.length]!.kind === Graph.rw)
  return adjacent ? "G2" : "LongFork"
}
