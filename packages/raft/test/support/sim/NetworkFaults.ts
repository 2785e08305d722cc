/**
 * Injects network faults into a simulated Raft cluster: partitions, isolated machines, and slow or blocked links.
 * Clients may keep writing to an isolated leader.
 */
import { encodeCommand } from "./Machine.ts"
import { splitOldVoters, bridge, isolate, oneWay, type Partition, ring, split } from "./Partitions.ts"
import type { SeededRandom } from "./Random.ts"
import type { SimNode, World } from "./SimNode.ts"

/** The parts of the fault injector that network faults need. */
export interface FaultTimes {
  /** One election timeout in microseconds. */
  readonly electionTimeoutMicros: number
  /** False once all faults have ended. */
  readonly active: boolean
  /** Draws the duration of a fault in microseconds. `least` and `most` are in election timeouts. */
  faultDuration(least: number, most: number): number
}

export class NetworkFaults {
  private readonly world: World
  private readonly random: SeededRandom
  private readonly times: FaultTimes
  private readonly partitions = new Set<Partition>()

  constructor(world: World, random: SeededRandom, times: FaultTimes) {
    this.world = world
    this.random = random
    this.times = times
  }

  /** True if no partition is active. */
  get isWhole(): boolean {
    return this.partitions.size === 0
  }

  /** Removes all partitions. */
  heal(): void {
    for (const partition of this.partitions) partition.heal()
    this.partitions.clear()
  }

  private hosts(): ReadonlyArray<number> {
    return this.world.nodes.map(({ host }) => host)
  }

  /** Creates a random partition. True if it isolated a leader that clients keep writing to. */
  startRandomPartition(victim: SimNode): boolean {
    const { network } = this.world
    const hosts = this.hosts()
    const shape = this.random.below(6)
    if (shape === 0) return this.isolateNode(victim)
    if (shape === 1) this.startPartition(oneWay(network, hosts, this.random, victim.host))
    else if (shape === 2) this.startPartition(ring(network, hosts, this.random))
    else if (shape === 3) this.startPartition(bridge(network, hosts, this.random))
    else this.startPartition(split(network, hosts, this.random))
    return false
  }

  /**
   * Isolates one machine. If it leads, clients may keep writing to it. Then its log ends in entries that must be
   * truncated later, and the result is true.
   */
  isolateNode(victim: SimNode): boolean {
    this.startPartition(isolate(this.world.network, this.hosts(), victim.host))
    const { driver } = victim
    if (driver?.raft.role !== "leader" || !this.random.chance(0.5)) return false
    this.world.recordFault("partitionedLeaderFlooded", victim.id, () => "")
    for (let i = this.random.pick([2, 5, 20]); i > 0; i--) {
      this.world.events.after(this.random.below(this.times.electionTimeoutMicros * 0.8), () => {
        const data = encodeCommand({ op: "read", key: 0, value: 0, expected: 0, id: 0 }, this.random.below(8))
        if (victim.driver === driver && !victim.paused)
          driver.propose({ kind: "command", session: 0, sequence: 0, resolved: 0, data }, () => {})
      })
    }
    return true
  }

  /** Isolates the nodes that vote only in the old set. */
  splitByMembership({ driver, host }: SimNode): void {
    if (driver === undefined) return
    const { outgoing, voters } = driver.raft.configuration.configuration
    const leaving = outgoing.filter((id) => !voters.includes(id)).map((id) => this.world.hostOf(id))
    const old = leaving.filter((other) => other >= 0 && other !== host)
    const others = this.hosts().filter((other) => !old.includes(other))
    const partition = splitOldVoters(this.world.network, old, others)
    if (partition !== undefined) this.startPartition(partition)
  }

  private startPartition(partition: Partition, micros = this.times.faultDuration(0.3, 6)): void {
    this.world.recordFault(partition.kind, "network", () => partition.description)
    this.partitions.add(partition)
    this.world.events.after(micros, () => {
      if (this.partitions.delete(partition)) {
        partition.heal()
        this.world.trace?.(this.world.events.now, "network", () => `healed: ${partition.description}`)
      }
    })
  }

  /** Repeatedly isolates a machine and reconnects it. */
  isolateRepeatedly(victim: SimNode): void {
    this.world.recordFault("partitionFlapping", "network", () => victim.id)
    for (let i = 0; i < 6; i++) {
      this.world.events.after(i * this.times.electionTimeoutMicros * 0.7, () => {
        if (this.times.active)
          this.startPartition(
            isolate(this.world.network, this.hosts(), victim.host),
            this.times.electionTimeoutMicros * 0.4
          )
      })
    }
  }

  disturbLink(kind: "slowLink" | "clog"): void {
    const { events, network } = this.world
    const [from, to] = this.random.shuffle([...this.hosts()]) as [number, number]
    const micros = this.times.faultDuration(0.5, 5)
    this.world.trace?.(events.now, "network", () => `${kind} ${from} -> ${to} for ${Math.round(micros / 1000)} ms`)
    if (kind === "clog") return network.clog(from, to, events.now + micros)
    network.slow(from, to, Math.floor(this.times.faultDuration(0.02, 0.6)))
    events.after(micros, () => network.slow(from, to, 0))
  }
}
