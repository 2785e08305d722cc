/**
 * Runs one Raft node. The protocol core (`Raft`) only decides what to do, and this driver does it: it sends messages,
 * writes to the disk, applies commands and replies to requests. `RaftNode` wraps it for applications.
 *
 * It gets its sockets, disk, clock and timers from outside (`driver/Ports.ts`), so a simulation can run the same code.
 * It works in cycles. Each cycle processes everything that has arrived, sends the messages, makes one disk write, applies
 * committed entries, and replies to requests (Raft thesis, 10.2.1). A request starts a cycle after all callbacks that
 * are already due, so a burst of requests becomes one write.
 *
 * Guarantees: every request ends exactly once, at the latest after `requestTicks`, unless the caller cancels it with
 * the function that it got. Nothing is called after `end`. A failed disk or a broken invariant stops the node
 * (`Probe.fatal`), and its open requests get the reply `Unknown`. A callback that throws harms only its own request
 * (`Probe.thrown`).
 */
import { Outbox } from "../core/Fifo.ts"
import { Raft } from "../core/Raft.ts"
import { Replica } from "../core/clients/Replica.ts"
import type { StateMachine } from "../core/clients/StateMachine.ts"
import * as Types from "../core/Types.ts"
import { withDefaults } from "../core/knownOptions.ts"
import { Disk, restoreSnapshot } from "./Disk.ts"
import { checkCluster, checkOptions } from "./checkOptions.ts"
import { type OpenRequest, OpenRequests } from "./OpenRequests.ts"
import type { AdminOutcome, Cancel, ClockPort, DeferPort, NetPort, Probe, ProposeOutcome } from "./Ports.ts"
import { Results } from "./Results.ts"
import type { LogStorage } from "../LogStorage.ts"

export { BadOptions } from "./checkOptions.ts"
export type * from "./Ports.ts"

export interface DriverOptions {
  readonly raft: Types.RaftOptions
  readonly machine: StateMachine
  readonly net: NetPort
  /** Used by this driver only. The caller closes it. */
  readonly storage: LogStorage
  readonly clock: ClockPort
  readonly defer: DeferPort
  /**
   * Runs a callback as soon as the present one has returned, as `queueMicrotask` does. A message or a finished disk
   * write starts its cycle this way, without waiting for other callbacks. One command needs several of these in a row,
   * so any delay would add up. Default `defer`.
   */
  readonly soon?: DeferPort
  readonly probe?: Probe
  /**
   * How many responses of applied commands the driver keeps. A node may apply a command of its own before it learns at
   * which log position that command is, and must then find the response again. Default 4,096.
   */
  readonly maxResults?: number
  /** The same limit in bytes. Default 16 MiB. */
  readonly maxResultBytes?: number
  /**
   * The maximum number of iterations in one cycle. A cycle also ends after a tenth of a tick, so that other callbacks
   * can run. Default 8.
   */
  readonly maxIterations?: number
}

const outcomeUnknown = { _tag: "Unknown" } as const

/**
 * Once a cycle has taken this many ticks, the rest of its work waits for the next one. A *tick* is the unit of all Raft
 * timers.
 */
const maxCycleTicks = 0.1

const makeReplica = ({ machine, raft }: DriverOptions): Replica =>
  new Replica(machine, { supports: raft.supports ?? 0, limits: withDefaults(Types.defaultLimits, raft.limits) })

/**
 * Starts a node: restores its snapshot from the storage, then creates the driver. An unreadable snapshot counts as
 * corruption and is replaced from the leader. Passes an error to `done` if the options are wrong (`BadOptions`), the storage
 * fails (`LogStorageError`) or the snapshot needs newer code (`VersionUnsupported`).
 */
export const startDriver = (options: DriverOptions, done: (driver: Driver | Error) => void): void => {
  const make = (replica: Replica | undefined): Driver | Error => {
    try {
      return new Driver(options, replica)
    } catch (error) {
      return error instanceof Error ? error : new Error(String(error))
    }
  }
  const { snapshot, snapshotCorrupted } = options.storage.restored
  if (snapshot === undefined || snapshotCorrupted) return done(make(undefined))
  const replica = makeReplica(options)
  restoreSnapshot(options, snapshot, replica, (result) =>
    done(result instanceof Error ? result : make(result ? replica : undefined))
  )
}

export class Driver {
  readonly raft: Raft
  readonly replica: Replica
  private readonly options: DriverOptions
  private readonly disk: Disk
  private readonly results: Results
  private readonly requests: OpenRequests
  private readonly maxIterations: number
  private readonly chunkBytes: number
  private readonly inbox = new Outbox<Types.Input>()
  /** A cycle, as a function for `defer`. */
  private readonly cycle = (): void => this.runCycle()
  private isTickDue = false
  private isScheduled = false
  /** True while `performWork` uses the disk. A storage may respond immediately, and `reportToCore` must know that. */
  private isWorking = false
  private hasEnded = false

  /** Use {@link startDriver}. `replica`: restored from the storage's snapshot, if there is a readable one. */
  constructor(options: DriverOptions, replica: Replica | undefined) {
    const { clock, defer, raft, storage } = options
    const { restored } = storage
    checkOptions(raft, storage.limits)
    this.options = options
    this.maxIterations = options.maxIterations ?? 8
    this.chunkBytes = raft.limits?.snapshotChunkBytes ?? Types.defaultLimits.snapshotChunkBytes
    this.requests = new OpenRequests(raft.limits?.requestTicks ?? Types.defaultLimits.requestTicks)
    this.results = new Results(options.maxResults ?? 4096, options.maxResultBytes ?? 16 * 1024 * 1024)
    const snapshotCorrupted = restored.snapshot !== undefined && replica === undefined
    // Reading the disk may have taken long. That must not count towards the election timeout, so the timers start now.
    this.raft = new Raft(
      { ...raft, now: clock.ticks() },
      snapshotCorrupted ? { ...restored, snapshotCorrupted } : restored
    )
    checkCluster(raft, this.raft.configuration)
    this.replica = replica ?? makeReplica(options)
    if (replica !== undefined) this.announceRestored(replica.applied)
    this.disk = new Disk(storage, defer, {
      persisted: (write) => this.reportToCore({ _tag: "Persisted", write }),
      chunkStored: (index, end) => this.reportToCore({ _tag: "ChunkStored", index, end }),
      installed: (install, stored) => this.finishInstall(install, stored),
      snapshotSaved: ({ bytes, index }) => this.reportToCore({ _tag: "SnapshotMade", index, bytes }),
      snapshotFailed: (thrown) => {
        if (thrown !== undefined) options.probe?.thrown?.(thrown)
        this.reportToCore({ _tag: "SnapshotFailed" })
      },
      failed: (reason) => this.reportToCore({ _tag: "DiskFailed", reason })
    })
    this.schedule()
  }

  /** True once the node has stopped, by `end` or a fatal error. */
  get ended(): boolean {
    return this.hasEnded
  }

  /** Runs the timers in the next cycle. Call it about once per tick. */
  tick(): void {
    this.isTickDue = true
    this.schedule()
  }

  /** Accepts a message, and keeps it until the next cycle. The caller limits how many it reads from its sockets. */
  receive(message: Types.Message): void {
    this.enqueue({ _tag: "Receive", message }, this.options.soon)
  }

  /**
   * Proposes a command or a session operation, here or through the leader. Calls `done` once, in a later cycle. The log
   * keeps `proposal.data` itself, so never change these bytes afterwards. With `atAppend`, the outcome is `Appended` as
   * soon as the leader has the command in its log.
   */
  propose(proposal: Types.Proposal, done: (outcome: ProposeOutcome) => void, atAppend = false): Cancel {
    return this.submit({ _tag: "Propose", done }, (requestId) => ({ _tag: "Propose", requestId, proposal, atAppend }))
  }

  /**
   * Waits until this node's state is recent enough for a linearizable read, then calls `done`. Read the state machine
   * inside `done`. `undefined`: refused; retry.
   */
  read(mode: "readIndex" | "lease", done: (index: Types.Index | undefined) => void): Cancel {
    return this.submit({ _tag: "Read", done }, (requestId) => ({ _tag: "Read", requestId, mode }))
  }

  /** Transfers leadership to `to`, or to the most up-to-date voter. */
  transfer(to: Types.NodeId | undefined, done: (outcome: AdminOutcome) => void): Cancel {
    return this.submit({ _tag: "Admin", done }, (requestId) => ({ _tag: "Transfer", requestId, to }))
  }

  /** Changes the members to exactly these sets. Leader only. */
  changeMembership(
    change: {
      readonly voters: ReadonlyArray<Types.NodeId>
      readonly learners: ReadonlyArray<Types.NodeId>
      readonly addresses: Types.Configuration["addresses"]
      readonly force: boolean
    },
    done: (outcome: AdminOutcome) => void
  ): Cancel {
    return this.submit({ _tag: "Admin", done }, (requestId) => ({ _tag: "ChangeMembership", requestId, ...change }))
  }

  /** Passes an input that needs no response. */
  hint(
    input: Extract<
      Types.Input,
      { readonly _tag: "Abstain" | "Campaign" | "Compact" | "CorruptionFound" | "Unreachable" }
    >
  ): void {
    this.enqueue(input)
  }

  /** Stops gracefully: transfers leadership if this node leads, then ends. Calls `done` once. */
  stop(done: () => void): void {
    const finish = (): void => {
      this.end()
      done()
    }
    if (this.hasEnded || this.raft.role !== "leader") finish()
    else this.transfer(undefined, finish)
  }

  /** Stops the node immediately. Open requests get the reply `Unknown`, reads are refused. */
  end(): void {
    if (this.hasEnded) return
    this.hasEnded = true
    this.disk.end()
    this.inbox.take()
    for (const request of this.requests.takeAll()) this.endWithoutReply(request)
  }

  private endWithoutReply(request: OpenRequest): void {
    this.guard(() => (request._tag === "Read" ? request.done(undefined) : request.done(outcomeUnknown)))
  }

  /** Runs a callback of the user. If it throws, the node and all other requests continue. */
  private guard(callback: () => void): void {
    try {
      callback()
    } catch (error) {
      this.options.probe?.thrown?.(error)
    }
  }

  /** Passes a request to the core in the next cycle. If the node has stopped, replies immediately. */
  private submit(request: OpenRequest, input: (requestId: number) => Types.Input): Cancel {
    if (this.hasEnded) {
      this.endWithoutReply(request)
      return () => {}
    }
    const requestId = this.requests.add(request)
    this.enqueue(input(requestId))
    return this.requests.canceller(requestId)
  }

  private enqueue(input: Types.Input, defer?: DeferPort): void {
    if (this.hasEnded) return
    this.inbox.push(input)
    this.schedule(defer)
  }

  /**
   * Reports a finished disk operation to the core: immediately in the cycle that requested it, otherwise in the next
   * one.
   */
  private reportToCore(input: Types.Input): void {
    if (this.isWorking) this.raft.step(input)
    else this.enqueue(input, this.options.soon)
  }

  /** Requests another cycle, unless one is scheduled or running. */
  private schedule(defer = this.options.defer): void {
    if (this.isScheduled || this.hasEnded) return
    this.isScheduled = true
    defer(this.cycle)
  }

  /**
   * Runs one cycle: passes the inputs to the core, and does its work, until none is left or a limit is reached.
   */
  private runCycle(): void {
    if (this.hasEnded) return
    try {
      const until = this.takeInputs() + maxCycleTicks
      for (let iterations = 0; !this.hasEnded && (!this.inbox.isEmpty || this.raft.hasWork()); iterations++) {
        if (iterations > 0 && (iterations === this.maxIterations || this.options.clock.ticks() > until))
          return this.options.defer(this.cycle)
        // The callback of a finished request may have made new requests. They need not wait for the next cycle.
        if (!this.inbox.isEmpty) this.takeInputs()
        this.performWork(this.raft.ready())
      }
      this.isScheduled = false
    } catch (error) {
      this.fail(error)
    }
  }

  /** Passes everything that has arrived to the core. Returns the time in ticks. */
  private takeInputs(): number {
    const inputs = this.inbox.take()
    // Read the clock after taking the cycle's messages. Otherwise a pause could give an old message a new time.
    const now = this.options.clock.ticks()
    this.raft.step({ _tag: "Clock", now, suspended: this.options.clock.suspendedTicks?.() })
    for (const input of this.requests.withoutCancelled(inputs)) this.raft.step(input)
    this.requests.startDeadlines(now)
    if (this.isTickDue) {
      this.isTickDue = false
      this.raft.step({ _tag: "Tick", now })
      for (const request of this.requests.takeExpired(now)) this.endWithoutReply(request)
    }
    return now
  }

  /** Does the work of one output of the core, in the order that `core/Output.ts` prescribes. */
  private performWork(output: Types.Output): void {
    const { net, probe } = this.options
    if (probe?.ready !== undefined) this.guard(() => probe.ready?.(output))
    for (const message of output.messages) {
      if (net.send(message) === false) this.raft.step({ _tag: "Dropped", message })
    }
    if (output.messages.length > 0) net.flush()
    this.isWorking = true
    for (const chunk of output.chunks) this.disk.storeChunk(chunk)
    if (output.persist !== undefined) this.disk.write(output.persist)
    if (output.install !== undefined) this.disk.install(output.install)
    for (const entry of output.committed) this.apply(entry)
    if (output.snapshotWanted > 0) this.makeSnapshot()
    for (const wanted of output.chunkReads) {
      const { length, meta, offset, to } = wanted
      this.disk.readChunk(meta.index, offset, length, (data) =>
        this.reportToCore({ _tag: "ChunkRead", to, index: meta.index, offset, data })
      )
    }
    this.isWorking = false
    // Call the callbacks of requests last, because they may propose again.
    for (const reply of output.replies) this.reply(reply)
    for (const { index, requestId } of output.reads) {
      const request = this.requests.take(requestId)
      if (request?._tag === "Read") this.guard(() => request.done(index))
    }
    if (this.hasEnded) return
    if (probe?.event !== undefined) for (const event of output.events) this.guard(() => probe.event?.(event))
    for (const event of output.events) if (event._tag === "DiskFailed") this.fail(event)
  }

  private apply(entry: Types.Entry): void {
    const applied = this.replica.apply(entry)
    if (this.requests.size > 0) this.results.add(entry.index, entry.term, applied)
    const { probe } = this.options
    if (probe?.applied !== undefined) this.guard(() => probe.applied?.(entry, applied))
  }

  /**
   * Saves a snapshot of all that was applied. Call it after `end`, so that no later command is missing from it. Calls
   * `done` once, with the reason if it has failed.
   */
  saveAfterEnd(done: (failure?: unknown) => void): Cancel {
    const ignore = (): void => {}
    const disk = new Disk(this.options.storage, this.options.defer, {
      persisted: ignore,
      chunkStored: ignore,
      installed: ignore,
      snapshotSaved: () => done(),
      snapshotFailed: (thrown) => done(thrown ?? "the disk lacks the last entries, or has a newer snapshot"),
      failed: done
    })
    try {
      const { index, chunks } = this.replica.snapshotChunks()
      const meta = describeSnapshot(this.raft, index)
      if (meta === undefined) done()
      else disk.save(meta, chunks, this.chunkBytes)
    } catch (error) {
      done(error)
    }
    return () => disk.end()
  }

  private makeSnapshot(): void {
    try {
      // If the state machine wants no snapshot now, the core is told that the snapshot has failed.
      if (this.options.machine.wantsSnapshot?.("due") === false) return this.reportToCore({ _tag: "SnapshotFailed" })
      const { index, chunks } = this.replica.snapshotChunks()
      const meta = describeSnapshot(this.raft, index)
      if (meta === undefined) return this.reportToCore({ _tag: "SnapshotFailed" })
      this.disk.save(meta, this.observeChunks(meta, chunks), this.chunkBytes)
    } catch (error) {
      this.options.probe?.thrown?.(error)
      this.reportToCore({ _tag: "SnapshotFailed" })
    }
  }

  /** Passes on the chunks of a snapshot, and shows each to the probe. */
  private *observeChunks(meta: Types.SnapshotMeta, chunks: Iterable<Uint8Array>): Generator<Uint8Array> {
    const { probe } = this.options
    for (const chunk of chunks) {
      if (probe?.saving !== undefined) this.guard(() => probe.saving?.(meta, chunk))
      yield chunk
    }
    if (probe?.saving !== undefined) this.guard(() => probe.saving?.(meta, undefined))
  }

  /**
   * The disk has installed or refused a snapshot from the leader. If it has installed it, restores the state machine.
   */
  private finishInstall({ meta }: Types.Install, stored: boolean): void {
    const { index } = meta
    if (!stored) return this.reportToCore({ _tag: "InstallFailed", index })
    this.disk.restore(meta, this.replica, (error) => {
      // The snapshot needs newer code or is malformed. This node cannot continue, but its disk is intact.
      if (error !== undefined) return this.fail(error)
      this.announceRestored(index)
      this.reportToCore({ _tag: "SnapshotInstalled", index })
    })
  }

  private announceRestored(index: Types.Index): void {
    this.results.clear(index + 1)
    this.guard(() => this.options.probe?.restored?.(index))
  }

  private reply(reply: Types.Reply): void {
    const request = this.requests.take(reply.requestId)
    if (request?._tag === "Propose") this.guard(() => request.done(this.outcome(reply)))
    else if (request?._tag === "Admin") this.guard(() => request.done(adminOutcome(reply)))
  }

  private outcome(reply: Types.Reply): ProposeOutcome {
    switch (reply._tag) {
      case "Committed": {
        const { index, term } = reply
        const applied = this.results.get(index, term)
        // The command is committed, but its response is no longer stored: a snapshot was installed, or too many
        // commands have followed. If the command has a session, the caller gets the response by sending it again.
        return applied === undefined ? outcomeUnknown : { _tag: "Applied", index, term, applied }
      }
      case "Superseded":
      case "Appended":
        return { _tag: reply._tag }
      case "Refused":
        return { _tag: "Refused", reason: reply.reason, leader: reply.leader }
      default:
        return outcomeUnknown
    }
  }

  /** Stops the node immediately, and passes the reason to `Probe.fatal`. */
  fail(error: unknown): void {
    if (this.hasEnded) return
    this.end()
    this.options.probe?.fatal?.(error)
  }
}

/** Turns the core's reply to a change of members or a transfer of leadership into the result for its caller. */
const adminOutcome = (reply: Types.Reply): AdminOutcome => {
  switch (reply._tag) {
    case "Committed":
      return { _tag: "Done", leader: undefined }
    case "Transferred":
      return { _tag: "Done", leader: reply.leader }
    case "Refused":
      return { _tag: "Refused", reason: reply.reason, leader: reply.leader }
    case "TransferTimedOut":
      return { _tag: "TimedOut" }
    default:
      return { _tag: "Unknown" }
  }
}

/**
 * Describes the snapshot that the node is about to make. Its length is not known yet. Returns `undefined` if a newer
 * snapshot has replaced that part of the log.
 */
const describeSnapshot = (raft: Raft, index: Types.Index): Types.SnapshotMeta | undefined => {
  const term = raft.termOf(index)
  const at = raft.snapshot().configurations.findLast((known) => known.index <= index)
  if (term === undefined || at === undefined || index <= raft.snapshotIndex) return undefined
  return { index, term, configuration: at.configuration, configurationIndex: at.index, bytes: Number.MAX_SAFE_INTEGER }
}
