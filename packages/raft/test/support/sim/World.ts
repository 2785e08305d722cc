/**
 * The state that all parts of one simulated run share: the clock, the network, the nodes, and what has happened so far.
 */
import type { NodeId } from "../../../src/core/Types.ts"
import type { Message } from "../../../src/core/Types.ts"
import type { Driver } from "../../../src/driver/Driver.ts"
import { RaftInvariants } from "../Invariants.ts"
import { EventQueue } from "./EventQueue.ts"
import type { Network } from "./Network.ts"
import type { SimOptions } from "./Options.ts"
import { SeededRandom } from "./Random.ts"
import { type FaultKind, Tally } from "./Tally.ts"

/** Writes a trace line: simulated time in microseconds, source, text. */
export type Trace = (micros: number, who: string, text: () => string) => void

/** A critical moment at a node, at which faults may be aimed. */
export type Opportunity = "freshLeader" | "membershipChange" | "compaction"

/** The properties of a node that the world needs. */
interface SimulatedNode {
  readonly id: NodeId
  readonly paused: boolean
  readonly driver: Driver | undefined
}

export class SharedWorld<Node extends SimulatedNode> {
  readonly options: SimOptions
  readonly events = new EventQueue()
  readonly random: SeededRandom
  readonly faults = new Tally()
  readonly messages = new Tally()
  /** How often each change of role, outcome of a request or other event occurred. Shows what the runs cover. */
  readonly occurrences = new Tally()
  readonly invariants = new RaftInvariants()
  readonly nodes: Array<Node> = []
  /** Set by the simulation right after construction, because the network needs the world's events first. */
  network!: Network<Message>
  /** Called at critical moments. */
  onOpportunity: (kind: Opportunity, node: Node) => void = () => {}
  /** Called when a node's process has ended by itself. */
  onProcessEnd: (node: Node) => void = () => {}
  /** The first broken rule, or crash of the code under test. It ends the run. */
  failure: unknown = undefined
  readonly trace: Trace | undefined
  /** Rolling hash over everything that happened. Equal seeds give equal hashes. */
  digest = 0x811c9dc5 | 0
  private readonly hosts = new Map<NodeId, number>()
  /** True after the phase with faults. */
  healed = false

  constructor(options: SimOptions, trace: Trace | undefined) {
    this.options = options
    this.trace = trace
    this.random = new SeededRandom(options.seed, "world")
  }

  /** Stops the run at the next step. Only the first failure is reported. */
  fail(error: unknown): void {
    this.failure ??= error
  }

  /** Adds a number to the digest. */
  addToDigest(value: number): void {
    this.digest = Math.imul(this.digest ^ value, 0x01000193) ^ (this.digest >>> 13)
  }

  setHost(id: NodeId, host: number): void {
    this.hosts.set(id, host)
  }

  /** The place at which a node of this name runs, or -1 if it was never started. */
  hostOf(id: NodeId): number {
    return this.hosts.get(id) ?? -1
  }

  /** The running node of this name. */
  find(id: NodeId): Node | undefined {
    const node = this.nodes[this.hostOf(id)]
    return node?.id === id ? node : undefined
  }

  recordFault(kind: FaultKind, who: string, text: () => string): void {
    this.faults.add(kind)
    this.trace?.(this.events.now, who, () => `FAULT ${kind} ${text()}`)
  }

  /** Nodes that run and are not paused. */
  running(): Array<Node> {
    return this.nodes.filter((node) => node.driver !== undefined && !node.paused)
  }

  /** The running leader with the highest term, if any. */
  leader(): Node | undefined {
    let best: Node | undefined
    for (const node of this.nodes) {
      const raft = node.driver?.raft
      if (raft === undefined || raft.role !== "leader") continue
      if (best === undefined || raft.term > (best.driver?.raft.term ?? 0)) best = node
    }
    return best
  }
}
