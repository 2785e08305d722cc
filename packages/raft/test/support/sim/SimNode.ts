/**
 * Simulates one machine of a Raft cluster. Its disk persists, while its process crashes and restarts. Each process runs
 * the production code of a node, with a state machine and a clock of its own rate.
 */
import type { Applied, ApplyContext, StateMachine } from "../../../src/core/clients/StateMachine.ts"
import type { Configuration, Entry, Message, NodeId, Output, RaftEvent, SnapshotMeta } from "../../../src/core/Types.ts"
import { defaultLimits } from "../../../src/core/Config.ts"
import { decodeMessage, encodeMessage } from "../../../src/core/encoding/Codec.ts"
import { renderMessage, renderOutput, renderView } from "../Render.ts"
import { type Driver, startDriver } from "../../../src/driver/Driver.ts"
import type { ObservedNode } from "../Invariants.ts"
import { unexpectedDecodeError } from "./roundTrip.ts"
import { hashBytes, Machine } from "./Machine.ts"
import type { SeededRandom } from "./Random.ts"
import { SimDisk } from "./SimDisk.ts"
import type { SharedWorld } from "./World.ts"

export type World = SharedWorld<SimNode>

/** Messages that are buffered for a paused process. Later ones are lost. */
const maxHeldMessages = 200

export class SimNode {
  /** Number of this machine in the simulated network. */
  readonly host: number
  readonly disk: SimDisk
  id: NodeId
  driver: Driver | undefined
  machine = new Machine()
  /** The current process, as the rules see it. */
  observed: ObservedNode | undefined
  paused = false
  /** Code version that the installed program supports. */
  supports: number
  /** The current disk is an old copy of itself. */
  rolledBack = false
  /** The process has started but is still reading its disk. */
  starting = false
  private readonly world: World
  private readonly random: SeededRandom
  private readonly name: string
  /** Callbacks of processes with an earlier number are ignored. */
  private processNumber = 0
  private generation = 0
  /** First configuration of a new cluster, passed at every start until it is on the disk. */
  private bootstrap: Configuration | undefined
  private heldTasks: Array<() => void> = []
  private heldMessages = 0
  /** Clock: its value at `clockSince`, and ticks per microsecond since then. */
  private clockTicks = 0
  private clockSince = 0
  private clockRate: number
  private lastRole = "follower"
  private hasReadClock = false

  constructor(world: World, host: number, supports: number) {
    this.world = world
    this.host = host
    this.name = `n${host}`
    this.id = this.name
    this.supports = supports
    this.random = world.random.fork(this.name)
    this.clockRate = 1 / world.options.tickMicros
    this.disk = new SimDisk(
      this.name,
      world.events,
      this.random.fork(`${this.name} disk`),
      world.faults,
      world.options.disk,
      world.options.codec
    )
    world.setHost(this.id, host)
  }

  /** True if no part of the disk is known to be unreadable. */
  get diskWhole(): boolean {
    const { extent, snapshotCorrupted } = this.disk.memory.peek()
    return extent.corrupted.length === 0 && !snapshotCorrupted
  }

  get isRunning(): boolean {
    return this.driver !== undefined
  }

  /** Makes this node one of the first members of a new cluster. */
  setBootstrap(bootstrap: Configuration): void {
    this.bootstrap = bootstrap
  }

  /** Starts a process. */
  start(): void {
    const { bootstrap } = this
    const { events, options } = this.world
    const processNumber = ++this.processNumber
    this.starting = true
    this.machine = new Machine()
    const storage = this.disk.open()
    const observed = this.observe(processNumber)
    this.observed = observed
    // Each process starts with a random clock value: nothing may depend on clocks that agree between machines.
    this.clockTicks = this.random.below(10_000)
    this.world.faults.add("clockSkew")
    this.clockSince = events.now
    const alive = (): boolean => processNumber === this.processNumber
    const seed = this.random.next()
    startDriver(
      {
        raft: {
          id: this.id,
          ...(options.codec ? { cluster: "simulated" } : {}),
          seed,
          newIdentity: seed + 1,
          founding: options.founding,
          limits: options.limits,
          supports: this.supports,
          now: this.clockTicks,
          ...(bootstrap === undefined ? {} : { bootstrap }),
          ...(options.leaseDriftBound === undefined ? {} : { leaseDriftBound: options.leaseDriftBound })
        },
        machine: this.stateMachine(processNumber, observed),
        net: { send: (message) => this.send(message), flush: () => {} },
        storage,
        clock: { ticks: () => this.ticks() },
        defer: (task) =>
          events.after(this.random.below(options.cycleMicros), () => {
            if (!alive()) return
            if (this.paused) this.heldTasks.push(() => this.runCycle(processNumber, observed, task))
            else this.runCycle(processNumber, observed, task)
          }),
        probe: this.probe(processNumber, observed),
        maxResults: 64
      },
      (driver) => {
        if (!alive()) return driver instanceof Error ? undefined : driver.end()
        this.starting = false
        if (driver instanceof Error) return this.handleEnd(driver)
        this.driver = driver
        this.world.invariants.started(observed)
        this.world.trace?.(events.now, this.id, () => `starts, process ${processNumber}: ${this.describe()}`)
        this.scheduleTick(processNumber)
      }
    )
  }

  private observe(processNumber: number): ObservedNode {
    const node = this
    const { id, rolledBack } = this
    const { mirror } = this.disk
    const electionTicks = this.world.options.limits.electionTicks ?? defaultLimits.electionTicks
    return {
      id,
      rolledBack,
      foundsWithAll: this.world.options.founding === "all",
      durable: mirror,
      get running() {
        return node.driver !== undefined && node.processNumber === processNumber
      },
      get mayNotVote() {
        if (node.driver === undefined || node.processNumber !== processNumber) return true
        const { contactAt, role } = node.driver.raft
        return role === "leader" || node.ticks() - contactAt < electionTicks
      },
      get raft() {
        // Rules may read the disk after the process has ended, but not its core.
        if (node.driver === undefined || node.processNumber !== processNumber) throw new Error(`${id} is not running`)
        return node.driver.raft
      }
    }
  }

  private runCycle(processNumber: number, observed: ObservedNode, task: () => void): void {
    this.hasReadClock = false
    task()
    const { driver, world } = this
    if (processNumber !== this.processNumber || driver === undefined || driver.ended) return
    // Between its cycles, a driver copies snapshots. Its core then does not know the time, and may seem to have a lease.
    if (!this.hasReadClock) return
    try {
      const { raft } = driver
      world.invariants.checkCycle(observed)
      if (raft.role !== this.lastRole) {
        world.occurrences.add(`${this.lastRole} -> ${raft.role}`)
        this.lastRole = raft.role
      }
      world.addToDigest(world.events.now)
      world.addToDigest((this.host << 24) ^ (raft.term << 12) ^ raft.lastIndex)
      world.addToDigest((raft.commit << 12) ^ raft.applied)
    } catch (error) {
      world.fail(error)
    }
  }

  private scheduleTick(processNumber: number): void {
    this.world.events.after(1 / this.clockRate, () => {
      if (processNumber !== this.processNumber) return
      const tick = (): void => this.driver?.tick()
      if (this.paused) this.heldTasks.push(tick)
      else tick()
      this.scheduleTick(processNumber)
    })
  }

  private ticks(): number {
    this.hasReadClock = true
    return this.clockTicks + (this.world.events.now - this.clockSince) * this.clockRate
  }

  /** Lets the clock run at `rate` times the real speed from now on. */
  setClockRate(rate: number): void {
    this.clockTicks = this.ticks()
    this.clockSince = this.world.events.now
    this.clockRate = rate / this.world.options.tickMicros
  }

  private stateMachine(processNumber: number, observed: ObservedNode): StateMachine {
    const { machine, world } = this
    return {
      apply: (bytes: Uint8Array, context: ApplyContext) =>
        machine.apply(bytes, context, (command) => {
          if (processNumber !== this.processNumber) return
          try {
            world.invariants.recordExecution(observed, command, context.index)
          } catch (error) {
            // If this were thrown here, it would count as a failed command.
            world.fail(error)
          }
        }),
      snapshot: () => {
        const state = machine.snapshot()
        return [state.subarray(0, 7), state.subarray(7)]
      },
      restore: (bytes) => machine.restore(bytes)
    }
  }

  /** Passes everything that happens in a process to the checks and to the trace. */
  private probe(processNumber: number, observed: ObservedNode) {
    const { world } = this
    const { invariants, events, trace } = world
    let saving: { readonly meta: SnapshotMeta | undefined; hash: number } = { meta: undefined, hash: 0 }
    return {
      ready: (output: Output) => {
        invariants.checkOutput(observed, output)
        if (output.snapshotWanted > 0) world.onOpportunity("compaction", this)
        if (trace !== undefined) {
          // Messages are traced separately. Format the text now, because the object is reused.
          const rest = renderOutput({ ...output, messages: [] })
          for (const line of rest) trace(events.now, this.id, () => line)
        }
      },
      applied: (entry: Entry, applied: Applied) => {
        invariants.checkApplied(observed, entry.index, this.machine.chain)
        world.occurrences.add(`applied ${entry.kind} ${applied._tag}`)
        trace?.(events.now, this.id, () => `applied ${entry.index}: ${applied._tag}`)
      },
      restored: (index: number) => {
        invariants.checkRestored(observed, index, this.machine.chain)
        world.occurrences.add("restored from a snapshot")
      },
      saving: (meta: SnapshotMeta, chunk: Uint8Array | undefined) => {
        if (saving.meta !== meta) saving = { meta, hash: 0 }
        if (chunk === undefined) invariants.checkSnapshot(observed, meta.index, saving.hash)
        else saving.hash = hashBytes(saving.hash, chunk)
      },
      event: (event: RaftEvent) => this.handleEvent(observed, event),
      fatal: (error: unknown) => {
        if (processNumber === this.processNumber) this.handleEnd(error)
      },
      thrown: (error: unknown) => world.fail(error)
    }
  }

  private handleEvent(observed: ObservedNode, event: RaftEvent): void {
    const { world } = this
    world.invariants.checkEvent(observed, event)
    world.occurrences.add(event._tag)
    if (event._tag === "RoleChanged" && event.role === "leader") world.onOpportunity("freshLeader", this)
    if (event._tag === "ConfigurationChanged") {
      if (event.configuration.outgoing.length > 0) {
        world.occurrences.add("joint configuration")
        world.onOpportunity("membershipChange", this)
      }
    }
  }

  /** The driver has stopped. A failed disk or an old program is intended by the run; anything else is a bug. */
  private handleEnd(error: unknown): void {
    const { world } = this
    const own = error as { readonly _tag?: unknown; readonly name?: unknown }
    if (own._tag === "DiskFailed") {
      this.disk.countFailure()
      world.trace?.(world.events.now, this.id, () => `ends: its disk has failed: ${this.describe()}`)
    } else if (error instanceof Error && error.name === "VersionUnsupported") {
      world.occurrences.add("ended by an unsupported version")
      this.supports = world.options.maxVersion
    } else {
      world.fail(error)
    }
    this.endProcess()
    world.onProcessEnd(this)
  }

  /** Ends the process, for example after a graceful stop. */
  endProcess(): void {
    this.processNumber++
    this.heldTasks = []
    this.heldMessages = 0
    this.paused = false
    this.starting = false
    this.lastRole = "follower"
    const { driver } = this
    this.driver = undefined
    driver?.end()
    this.disk.crash()
  }

  /** Crashes the process. Its disk keeps everything durable, and perhaps more. */
  crash(): void {
    const { id, world } = this
    world.recordFault("crash", id, () => `${this.disk.pending} calls in flight; ${this.describe()}`)
    this.endProcess()
    // Its connections break, and some peers notice that.
    for (const node of world.nodes) {
      if (!node.isRunning || node.paused || !this.random.chance(0.3)) continue
      world.faults.add("connectionReset")
      node.driver?.hint({ _tag: "Unreachable", peer: id })
    }
  }

  /** Pauses the process. Its machine's clock continues, and messages are buffered. */
  pause(): void {
    this.paused = true
  }

  resume(): void {
    if (!this.paused) return
    this.paused = false
    const { heldTasks } = this
    this.heldTasks = []
    this.heldMessages = 0
    for (const task of heldTasks) task()
  }

  /** Runs a task in the node's process, as soon as it is not paused. Never runs it if the process ends first. */
  whenRunning(task: () => void): void {
    if (this.paused) this.heldTasks.push(task)
    else task()
  }

  /** Replaces the machine: empty disk, new name. The old name never returns. */
  replaceIdentity(): void {
    this.disk.wipe()
    this.generation++
    this.bootstrap = undefined
    this.id = `${this.name}.${this.generation}`
    this.rolledBack = false
    this.world.setHost(this.id, this.host)
  }

  private describe(): string {
    return this.driver === undefined ? "not running" : renderView(this.driver.raft.snapshot()).join("; ")
  }

  private send(message: Message): boolean {
    const { world } = this
    const { full } = world.options
    if (full > 0 && !world.healed && !world.network.isReliable && this.random.chance(full)) {
      world.faults.add("transportFull")
      return false
    }
    this.post(message)
    return true
  }

  private post(message: Message): void {
    const { world } = this
    world.messages.add(message._tag)
    const to = world.hostOf(message.to)
    if (to < 0) return
    world.trace?.(world.events.now, this.id, () => `-> ${renderMessage(message)}`)
    if (!world.options.codec) return world.network.send(this.host, to, message)
    const bytes = encodeMessage(message)
    if (!world.healed && !world.network.isReliable && this.random.chance(world.options.spoilt)) {
      world.faults.add("messageSpoilt")
      const wrong = unexpectedDecodeError(bytes, this.random)
      return wrong === undefined ? undefined : world.fail(wrong)
    }
    world.network.send(this.host, to, decodeMessage(bytes))
  }

  receive(message: Message): void {
    const { driver, world } = this
    // Messages to an earlier name of this machine also arrive, and the core must refuse them.
    if (driver === undefined) return
    if (this.paused) {
      if (this.heldMessages++ < maxHeldMessages) this.heldTasks.push(() => this.driver?.receive(message))
      return
    }
    world.trace?.(world.events.now, this.id, () => `<- ${message.from} ${message._tag} of term ${message.term}`)
    driver.receive(message)
  }
}
