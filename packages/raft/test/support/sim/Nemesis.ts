/**
 * Injects faults into a simulated Raft cluster, each kind at its own rate. Some are aimed at moments in which protocols
 * often fail: a new leader, a change of the members, or a snapshot that is about to be stored.
 *
 * The fault model (`docs/internals/RAFT.md`): messages may be lost, duplicated, reordered and delayed. Processes stop,
 * pause and restart. Clocks run at different rates, within the assumed bound. Disks lose data that was not synced, and
 * **one disk at a time** may lose entries or everything. A second corrupted disk, before the first is repaired, could
 * take the last copy of a committed entry. No protocol survives that; scenarios show that the cluster then stops and
 * does not lose the entry.
 *
 * An **old copy** of a disk is restored only while there are no other faults and the leader can reach the node before a
 * candidate can. A voter that has forgotten a vote or an acknowledgement cannot know it until the leader tells it.
 */
import { encodeNumber } from "../../../src/core/membership/Configurations.ts"
import { drawCorruption } from "./corruption.ts"
import { Members } from "./Members.ts"
import { type FaultTimes, NetworkFaults } from "./NetworkFaults.ts"
import type { FaultRates } from "./Options.ts"
import type { SeededRandom } from "./Random.ts"
import type { SimNode, World } from "./SimNode.ts"
import type { Opportunity } from "./World.ts"

export class Nemesis implements FaultTimes {
  private readonly world: World
  private readonly random: SeededRandom
  private readonly network: NetworkFaults
  private readonly members: Members
  /** One election timeout in microseconds. Faults last a fraction or a multiple of it. */
  readonly electionTimeoutMicros: number
  active = true
  /** Time at which the last fault with a duration ends. */
  private disturbedUntil = 0
  /** No fault may start before this time. */
  private calmUntil = 0

  constructor(world: World) {
    this.world = world
    this.random = world.random.fork("nemesis")
    this.network = new NetworkFaults(world, this.random, this)
    this.members = new Members(world, this.random.fork("members"))
    this.electionTimeoutMicros = world.options.tickMicros * (world.options.limits.electionTicks ?? 10)
  }

  start(): void {
    const { faults } = this.world.options
    for (const kind of Object.keys(faults) as Array<keyof FaultRates>)
      if (faults[kind] > 0) this.schedule(kind, faults[kind])
    this.world.onOpportunity = (kind, node) => this.aimFault(kind, node)
    this.world.onProcessEnd = (node) => this.restartEnded(node)
  }

  /** Schedules faults of one kind as a Poisson process. `rate`: mean number in ten seconds. */
  private schedule(kind: keyof FaultRates, rate: number): void {
    const wait = (-Math.log(1 - this.random.fraction()) * 10_000_000) / rate
    this.world.events.after(wait, () => {
      if (!this.active) return
      if (this.world.events.now >= this.calmUntil) this.injectFault(kind)
      this.schedule(kind, rate)
    })
  }

  private injectFault(kind: keyof FaultRates): void {
    const victim = this.pickVictim()
    switch (kind) {
      case "partition":
        return this.network.startRandomPartition(victim) ? this.corruptLater(victim) : undefined
      case "flap":
        return this.network.isolateRepeatedly(victim)
      case "slowLink":
      case "clog":
        return this.network.disturbLink(kind)
      case "crash":
        if (this.random.chance(0.1)) return this.powerCut()
        return this.random.chance(0.15) ? this.crashLoop(victim) : this.crash(victim)
      case "pause":
        return this.pause(victim)
      case "clock":
        return this.changeClockRate(victim)
      case "diskSlow":
      case "diskHang":
      case "diskFail":
        return this.disturbDisk(kind, victim)
      case "corruption":
        return this.corruptDisk(victim)
      case "diskLost":
        return this.members.loseDisk(victim, () => this.downtime())
      case "diskRolledBack":
        return this.restoreOldDisk(victim)
      case "membership":
        return this.members.changeMembers()
      case "transfer":
        return this.transferLeadership(victim)
      case "version":
        return this.changeVersion(victim)
      case "compact":
      case "campaign":
      case "stop":
        return this.runOperatorCommand(kind, victim)
    }
  }

  /** Picks the leader often, because faults matter most there, otherwise any machine. */
  private pickVictim(): SimNode {
    const leader = this.world.leader()
    if (leader !== undefined && this.random.chance(0.4)) return leader
    return this.random.pick(this.world.nodes)
  }

  faultDuration(least: number, most: number): number {
    const micros = this.electionTimeoutMicros * (least + this.random.fraction() * (most - least))
    this.disturbedUntil = Math.max(this.disturbedUntil, this.world.events.now + micros)
    return micros
  }

  private downtime(): number {
    return this.faultDuration(0.05, 4)
  }

  /** Injects a fault soon after a critical moment, at the same node or another one. */
  private aimFault(kind: Opportunity, node: SimNode): void {
    const { now } = this.world.events
    if (!this.active || now < this.calmUntil || !this.random.chance(this.world.options.aim)) return
    const target = this.random.chance(0.6) ? node : this.random.pick(this.world.nodes)
    const delay = this.random.chance(0.3) ? 0 : this.random.below(this.electionTimeoutMicros)
    this.world.events.after(delay, () => {
      if (!this.active || target.driver === undefined || this.world.events.now < this.calmUntil) return
      const names = {
        freshLeader: "aimedAtFreshLeader",
        membershipChange: "aimedAtMembershipChange",
        compaction: "aimedAtCompaction"
      } as const
      this.world.recordFault(names[kind], target.id, () => `${delay} us after ${node.id}'s ${kind}`)
      const { faults } = this.world.options
      const possible: Array<() => void> = []
      if (faults.crash > 0)
        possible.push(
          () => this.crash(target),
          () => this.powerCut()
        )
      if (faults.pause > 0) possible.push(() => this.pause(target))
      if (faults.partition > 0)
        possible.push(
          () => (this.network.isolateNode(target) ? this.corruptLater(target) : undefined),
          () => this.network.splitByMembership(node)
        )
      if (faults.transfer > 0) possible.push(() => this.transferLeadership(target))
      if (faults.diskHang > 0) possible.push(() => this.disturbDisk("diskHang", target))
      if (faults.membership > 0) possible.push(() => this.members.changeMembers())
      if (possible.length > 0) this.random.pick(possible)()
    })
  }

  private crash(victim: SimNode, down = this.downtime()): void {
    if (!victim.isRunning) return
    victim.crash()
    this.restartAfter(victim, down)
  }

  /** Crashes a process soon after each of its starts, so that messages from one run arrive in another. */
  private crashLoop(victim: SimNode): void {
    this.world.recordFault("crashLoop", victim.id, () => "")
    let at = 0
    for (let i = this.random.between(2, 4); i > 0; i--) {
      this.world.events.after(at, () => {
        if (this.active) this.crash(victim, this.electionTimeoutMicros * 0.02)
      })
      at += this.electionTimeoutMicros * (0.1 + this.random.fraction() * 2)
    }
  }

  /** Crashes all machines at once, like a power failure. */
  private powerCut(longest = 4): void {
    this.world.trace?.(this.world.events.now, "network", () => "the power goes")
    for (const node of this.world.nodes) this.crash(node, this.faultDuration(0.05, longest))
  }

  /** Restarts a machine after a delay, unless it already runs. */
  restartAfter(victim: SimNode, micros: number): void {
    this.world.events.after(micros, () => this.restart(victim))
  }

  private restart(victim: SimNode): void {
    if (victim.isRunning || victim.starting) return
    this.world.faults.add("restart")
    victim.start()
  }

  /** Restarts a machine whose process ended by itself. */
  restartEnded(victim: SimNode): void {
    this.restartAfter(victim, this.active ? this.downtime() : this.electionTimeoutMicros * 0.1)
  }

  private pause(victim: SimNode): void {
    if (!victim.isRunning || victim.paused) return
    this.world.recordFault("pause", victim.id, () => "")
    victim.pause()
    this.world.events.after(this.faultDuration(0.1, 5), () => victim.resume())
  }

  private changeClockRate(victim: SimNode): void {
    const { drift } = this.world.options
    if (drift === 0) return
    // The limits of the allowed range find more bugs than the middle.
    const rate = this.random.chance(0.6) ? (this.random.chance(0.5) ? 1 + drift : 1 - drift) : 1
    this.world.recordFault("clockDrift", victim.id, () => `rate ${rate.toFixed(3)}`)
    victim.setClockRate(rate)
  }

  private disturbDisk(kind: "diskSlow" | "diskHang" | "diskFail", victim: SimNode): void {
    const { events } = this.world
    if (kind === "diskSlow") {
      victim.disk.slow(this.random.pick([5, 30, 200]))
      events.after(this.faultDuration(0.5, 5), () => victim.disk.slow(1))
    } else if (kind === "diskHang") {
      victim.disk.hang(events.now + this.faultDuration(0.3, 6))
    } else if (victim.isRunning) {
      victim.disk.failNext(this.random.chance(0.5) ? "sync" : "full")
    }
  }

  private corruptDisk(victim: SimNode): void {
    if (!this.members.mayCorrupt(victim)) return
    const corruption = drawCorruption(victim, this.random)
    if (corruption === undefined) return
    this.members.markCorrupted(victim)
    this.world.recordFault(corruption.kind, victim.id, () => corruption.description)
    if (corruption.kind === "entryFlipped" && victim.driver !== undefined && this.random.chance(0.4)) {
      // Scrubbing finds the corruption while the node runs.
      corruption.inflict()
      victim.driver.hint({ _tag: "CorruptionFound", from: corruption.other, to: corruption.other })
      return victim.driver.hint({ _tag: "CorruptionFound", from: corruption.from, to: corruption.to })
    }
    if (victim.isRunning) victim.crash()
    corruption.inflict()
    this.restartAfter(victim, this.downtime())
  }

  /** Corrupts its disk or another one just before a machine with a diverged log reconnects. */
  private corruptLater(victim: SimNode): void {
    if (this.world.options.faults.corruption === 0 || !this.random.chance(0.5)) return
    this.world.events.after(this.electionTimeoutMicros * (0.8 + this.random.fraction() * 3), () => {
      if (!this.active || this.world.events.now < this.calmUntil) return
      this.corruptDisk(this.random.chance(0.5) ? victim : this.random.pick(this.world.nodes))
      if (this.world.options.faults.crash === 0 || this.random.chance(0.5)) return
      // Also cut the power everywhere. Then there is no leader, and nodes must ask all members for lost entries.
      this.network.heal()
      this.powerCut(1)
    })
  }

  /** Restores an old copy of a disk later, then holds back other faults until the node knows what it has lost. */
  private restoreOldDisk(victim: SimNode): void {
    const { events, network } = this.world
    victim.disk.keepBackup()
    const wait = this.electionTimeoutMicros * (0.5 + this.random.fraction() * 8)
    events.after(wait, () => {
      if (!this.active || events.now < this.calmUntil) return
      this.calmUntil = Math.max(events.now, this.disturbedUntil) + 4 * this.electionTimeoutMicros
      events.at(this.calmUntil - this.electionTimeoutMicros, () => {
        const leader = this.world.leader()
        const stable = leader !== undefined && leader !== victim && this.network.isWhole && !victim.paused
        if (!this.active || !stable || !victim.isRunning || !this.members.mayLose(victim)) return
        this.calmUntil = events.now + 12 * this.electionTimeoutMicros
        network.isReliable = true
        events.at(this.calmUntil, () => {
          network.isReliable = false
        })
        victim.crash()
        this.members.rollBack(victim)
        this.restartAfter(victim, this.electionTimeoutMicros * 0.2)
      })
    })
  }

  private transferLeadership(victim: SimNode): void {
    const leader = this.world.leader()
    if (leader?.driver === undefined || leader.paused) return
    this.world.recordFault("leaderTransferred", leader.id, () => `to ${victim.id}`)
    // Sometimes a node that does not lead gets the request.
    const asked = this.random.chance(0.1) && victim.driver !== undefined ? victim.driver : leader.driver
    asked.transfer(this.random.chance(0.3) ? undefined : victim.id, ({ _tag }) =>
      this.world.occurrences.add(`transfer ${_tag}`)
    )
  }

  /** A rolling upgrade: machines get the next program version one by one, and sometimes a request switches to it. */
  private changeVersion(victim: SimNode): void {
    const { options, world } = { options: this.world.options, world: this.world }
    const old = world.nodes.filter((node) => node.supports < options.maxVersion)
    if (old.length > 0 && this.random.chance(0.7)) {
      const node = this.random.pick(old)
      node.supports++
      return this.crash(node)
    }
    if (this.random.chance(0.2) && victim.isRunning && victim.supports > 0) {
      world.recordFault("programTakenBack", victim.id, () => `from ${victim.supports}`)
      victim.supports--
      return this.crash(victim)
    }
    const version = this.random.between(0, options.maxVersion)
    world.recordFault("versionSwitched", victim.id, () => `to ${version}`)
    victim.driver?.propose(
      // Sometimes an invalid version.
      {
        kind: "version",
        session: 0,
        sequence: 0,
        resolved: 0,
        data: encodeNumber(version).slice(this.random.chance(0.1) ? 3 : 0)
      },
      (outcome) => world.occurrences.add(`version ${outcome._tag}`)
    )
  }

  private runOperatorCommand(kind: "compact" | "campaign" | "stop", victim: SimNode): void {
    const { driver } = victim
    if (driver === undefined || victim.paused) return
    if (kind === "campaign") return driver.hint({ _tag: "Campaign" })
    if (kind === "compact") {
      this.world.faults.add("compactionForced")
      return driver.hint({ _tag: "Compact" })
    }
    this.world.trace?.(this.world.events.now, victim.id, () => "stops gracefully")
    driver.stop(() => {
      if (victim.driver !== driver) return
      victim.endProcess()
      this.restartAfter(victim, this.downtime())
    })
  }

  /** Ends all faults. All nodes run, disks and links work at full speed, and clocks are exact. */
  heal(): void {
    this.active = false
    const { network, nodes } = this.world
    this.network.heal()
    network.heal()
    for (const node of nodes) {
      node.disk.heal()
      node.setClockRate(1)
      node.resume()
      this.restart(node)
    }
    this.world.healed = true
    this.world.trace?.(this.world.events.now, "network", () => "all faults end")
  }
}
