/**
 * Adds up the results of many simulated runs of Raft clusters: faults, messages and role changes by kind, speed, and
 * the longest time without a leader.
 */
import { messageTags } from "../../../src/core/encoding/Codec.ts"
import type { RunReport } from "./Simulation.ts"
import { faultKinds, Tally } from "./Tally.ts"

/** All role changes of the protocol. */
export const roleTransitions = [
  "follower -> preCandidate",
  "preCandidate -> follower",
  "preCandidate -> candidate",
  "candidate -> leader",
  "candidate -> follower",
  "leader -> follower"
] as const

/** The result of one seed, as passed between threads. */
export type RunSummary = Pick<
  RunReport,
  | "seed"
  | "digest"
  | "steps"
  | "simulatedMicros"
  | "checks"
  | "operations"
  | "undecided"
  | "committed"
  | "electionTimeouts"
  | "convergenceMicros"
  | "faults"
  | "messages"
  | "occurrences"
> & {
  readonly failure: { readonly rule: string; readonly message: string } | undefined
  /** Processor time of one run in milliseconds. */
  readonly millis: number
  readonly nodes: number
}

export const summarize = (report: RunReport, millis: number): RunSummary => {
  const { failure, options, ...rest } = report
  return {
    ...rest,
    nodes: options.nodes,
    millis,
    failure: failure === undefined ? undefined : { rule: failure.rule, message: failure.message }
  }
}

export class RunTotals {
  readonly faults = new Tally()
  readonly messages = new Tally()
  readonly occurrences = new Tally()
  readonly nodes = new Tally()
  readonly failures: Array<RunSummary> = []
  seeds = 0
  steps = 0
  checks = 0
  operations = 0
  undecided = 0
  committed = 0
  simulatedMicros = 0
  millis = 0
  worstElection = { timeouts: 0, seed: 0 }
  worstConvergence = { micros: 0, seed: 0 }

  add(run: RunSummary): void {
    this.seeds++
    this.steps += run.steps
    this.checks += run.checks
    this.operations += run.operations
    this.undecided += run.undecided
    this.committed += run.committed
    this.simulatedMicros += run.simulatedMicros
    this.millis += run.millis
    this.faults.merge(run.faults)
    this.messages.merge(run.messages)
    this.occurrences.merge(run.occurrences)
    this.nodes.add(`${run.nodes} nodes`)
    if (run.electionTimeouts > this.worstElection.timeouts) {
      this.worstElection = { timeouts: run.electionTimeouts, seed: run.seed }
    }
    if (run.convergenceMicros > this.worstConvergence.micros) {
      this.worstConvergence = { micros: run.convergenceMicros, seed: run.seed }
    }
    if (run.failure !== undefined) this.failures.push(run)
  }

  /** Simulated time divided by the processor time that it took. */
  get speedFactor(): number {
    return this.simulatedMicros / 1000 / Math.max(1, this.millis)
  }

  /** Kinds of faults, message types and role changes that did not occur in any run. */
  neverOccurred(): ReadonlyArray<string> {
    return [
      ...faultKinds.filter((kind) => this.faults.get(kind) === 0).map((kind) => `fault ${kind}`),
      ...messageTags.filter((type) => this.messages.get(type) === 0).map((type) => `message ${type}`),
      ...roleTransitions.filter((name) => this.occurrences.get(name) === 0).map((name) => `transition ${name}`)
    ]
  }
}
