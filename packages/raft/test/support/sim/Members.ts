/**
 * Changes the members of a simulated Raft cluster, and decides which disks may be corrupted. Usually that is one at a
 * time, so that every possible quorum has an intact copy of each committed entry. While the members stay the same,
 * entries and snapshots on any minority of disks may be corrupted at the same time (`minorityCorrupted`): of a majority
 * that has an entry, at least one disk is then intact.
 */
import type { NodeId } from "../../../src/core/Types.ts"
import { isWhole } from "./corruption.ts"
import type { SeededRandom } from "./Random.ts"
import type { SimNode, World } from "./SimNode.ts"

interface MemberSets {
  readonly voters: ReadonlyArray<NodeId>
  readonly learners: ReadonlyArray<NodeId>
}

export class Members {
  private readonly world: World
  private readonly random: SeededRandom
  /** The machines whose disks may be corrupted. */
  private corruptedNodes: ReadonlyArray<SimNode> = []
  /** Names of nodes that will never run again but may still be members. */
  private readonly lostNames = new Set<NodeId>()

  constructor(world: World, random: SeededRandom) {
    this.world = world
    this.random = random
  }

  /** All nodes in any known configuration. Any of them may be in the log of the next leader. */
  private namesInForce(): Set<NodeId> {
    const names = new Set<NodeId>()
    for (const { driver } of this.world.nodes) {
      if (driver === undefined) continue
      const { configuration } = driver.raft.configuration
      for (const id of [...configuration.voters, ...configuration.outgoing]) names.add(id)
    }
    return names
  }

  /** True if every known configuration has at least three voters, in both of its sets. */
  private hasEnoughVoters(): boolean {
    let known = 0
    for (const { driver } of this.world.nodes) {
      if (driver === undefined) return false
      for (const { configuration, index } of driver.raft.snapshot().configurations) {
        // Index 0 means the time before the first entry.
        if (index === 0) continue
        if (configuration.voters.length < 3) return false
        if (configuration.outgoing.length > 0 && configuration.outgoing.length < 3) return false
        known++
      }
    }
    return known > 0
  }

  /** True if this machine's disk may be lost now, in addition to `others` that are corrupted. */
  mayLose(victim: SimNode, others = 0): boolean {
    const { nodes, options } = this.world
    // Bootstrapping waits for every initial member. If one is gone permanently, only an operator can help.
    if (options.founding === "all" && nodes.every(({ driver }) => driver?.raft.lineage === undefined)) return false
    this.corruptedNodes = this.corruptedNodes.filter((node) => !isWhole(node))
    if (this.corruptedNodes.filter((node) => node !== victim).length > others) return false
    const inForce = this.namesInForce()
    for (const id of this.lostNames) if (inForce.has(id)) return false
    return this.hasEnoughVoters()
  }

  /** True if entries or a snapshot on this machine's disk may be corrupted now. */
  mayCorrupt(victim: SimNode): boolean {
    const { minorityCorrupted, nodes } = this.world.options
    return this.mayLose(victim, minorityCorrupted ? Math.ceil(nodes / 2) - 2 : 0)
  }

  markCorrupted(victim: SimNode): void {
    this.corruptedNodes = [...this.corruptedNodes.filter((node) => node !== victim), victim]
  }

  /** The disk is lost permanently. The machine returns empty under a new name, and waits to be added as a member. */
  loseDisk(victim: SimNode, downtime: () => number): void {
    if (!this.mayLose(victim)) return
    this.world.recordFault("diskLost", victim.id, () => "comes back under a new name")
    if (victim.isRunning) victim.crash()
    this.lostNames.add(victim.id)
    this.corruptedNodes = []
    victim.replaceIdentity()
    this.world.events.after(downtime(), () => {
      if (!victim.isRunning && !victim.starting) victim.start()
    })
  }

  /** Replaces the disk by an old copy of itself. */
  rollBack(victim: SimNode): void {
    if (!victim.disk.rollBack()) return
    this.markCorrupted(victim)
    victim.rolledBack = true
    this.world.recordFault("diskRolledBack", victim.id, () => "an old image of its disk is put back")
  }

  /** Asks the leader to change the members. Most changes are small, some are large. */
  changeMembers(): void {
    const leader = this.world.leader()
    if (leader?.driver === undefined || leader.paused) return
    const { configuration } = leader.driver.raft.configuration
    const running = this.world.nodes.filter((node) => node.isRunning).map(({ id }) => id)
    const candidates = running.filter((id) => !this.lostNames.has(id))
    const present = configuration.voters.filter((id) => !this.lostNames.has(id))
    const voters = this.drawVoters(present, candidates)
    const least = this.corruptedNodes.some((node) => !isWhole(node)) ? 3 : 1
    if (voters.length < least) return
    const learners = candidates.filter((id) => !voters.includes(id) && this.random.chance(0.4))
    this.countFaults(configuration.voters, voters, learners)
    // For a forced change, the leader does not check that the new voters are connected and have most of the log.
    const force = this.random.chance(0.1)
    const addresses = this.random.chance(0.3) ? Object.fromEntries(voters.map((id) => [id, `${id}:7000`])) : {}
    const asked = this.random.chance(0.05) ? this.random.pick(this.world.running()).driver : leader.driver
    asked?.changeMembership({ ...this.sometimesInvalid({ voters, learners }), addresses, force }, (outcome) =>
      this.world.occurrences.add(`membership ${outcome._tag}${outcome._tag === "Refused" ? ` ${outcome.reason}` : ""}`)
    )
  }

  /** Sometimes makes an invalid request: no voters, a learner that is also a voter, or too many members. */
  private sometimesInvalid(change: MemberSets): MemberSets {
    if (!this.random.chance(0.05)) return change
    const { learners, voters } = change
    const many = Array.from({ length: 70 }, (_, i) => `x${i}`)
    return this.random.pick([
      { voters: [], learners },
      { voters, learners: voters },
      { voters, learners: many }
    ])
  }

  private drawVoters(present: ReadonlyArray<NodeId>, candidates: ReadonlyArray<NodeId>): ReadonlyArray<NodeId> {
    const others = candidates.filter((id) => !present.includes(id))
    const kind = this.random.below(5)
    if (kind === 0) {
      const all = this.random.shuffle([...candidates])
      return all.slice(0, this.random.between(1, all.length))
    }
    const next = this.random.shuffle([...present])
    if (kind <= 2 && others.length > 0) next.push(this.random.pick(others))
    if (kind >= 2 && next.length > 1) next.shift()
    return next
  }

  private countFaults(
    before: ReadonlyArray<NodeId>,
    voters: ReadonlyArray<NodeId>,
    learners: ReadonlyArray<NodeId>
  ): void {
    const { faults, events, trace } = this.world
    const added = voters.some((id) => !before.includes(id))
    const removed = before.some((id) => !voters.includes(id) && !learners.includes(id))
    if (added && removed) faults.add("memberReplaced")
    else if (added) faults.add("memberAdded")
    else if (removed) faults.add("memberRemoved")
    if (before.some((id) => !voters.includes(id) && learners.includes(id))) faults.add("memberDemoted")
    trace?.(events.now, "operator", () => `wants voters ${voters}, learners ${learners}`)
  }
}
