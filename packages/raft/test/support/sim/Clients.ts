/**
 * Simulates the clients of a Raft cluster, with sessions, retries, timeouts, lost replies, and reads.
 *
 * A request ends when its result is certain: answered, certainly without effect, or unknown (its session ended while a
 * copy of it may have been applied). Otherwise the client repeats it with the same sequence number, at any node, as a
 * real client would. So only the sessions ensure exactly-once execution.
 */
import type { Proposal } from "../../../src/core/Types.ts"
import type { ProposeOutcome } from "../../../src/driver/Ports.ts"
import { Histories } from "./Histories.ts"
import { invariant } from "./invariant.ts"
import { type Command, decodeResult, encodeCommand } from "./Machine.ts"
import { encodeNumber } from "../../../src/core/membership/Configurations.ts"
import type { SeededRandom } from "./Random.ts"
import type { SimNode, World } from "./SimNode.ts"

interface Request {
  readonly command: Command
  readonly bytes: Uint8Array
  readonly session: number
  readonly sequence: number
  readonly historyId: number
  /** `log`: a read through the log, without a session, because it can be repeated safely. */
  readonly read: "readIndex" | "lease" | "log" | undefined
  attempts: number
  done: boolean
}

/**
 * After some attempts, clients wait longer each time. Otherwise slow nodes would commit only copies of old requests.
 */
const waitFactor = ({ attempts }: Request): number => Math.max(1, attempts - 10)

const noBytes = new Uint8Array(0)

/** Maximum operations per key in a history. More would cost more time than they find bugs. */
const maxRequests = 1500

/** Counters and histories shared by all clients of a run. */
export class Workload {
  readonly histories: Histories
  readonly clients: Array<SimClient> = []
  /** Numbers of the last value, command and request. */
  values = 0
  commands = 0
  requests = 0
  /** True while clients make new requests. */
  isOpen = true

  constructor(world: World) {
    this.histories = new Histories(world.options.clients.keys)
    for (let i = 0; i < world.options.clients.count; i++) this.clients.push(new SimClient(world, this, i))
  }

  start(): void {
    for (const client of this.clients) client.scheduleNext()
  }

  /** Number of requests without a result. */
  get waiting(): number {
    return this.clients.reduce((sum, client) => sum + client.waiting, 0)
  }
}

export class SimClient {
  private readonly world: World
  private readonly workload: Workload
  private readonly number: number
  private readonly random: SeededRandom
  private readonly requests = new Map<number, Request>()
  private session = 0
  private isOpeningSession = false
  private sequence = 0
  /** The node that gave the last response. */
  private favourite = 0

  constructor(world: World, workload: Workload, number: number) {
    this.world = world
    this.workload = workload
    this.number = number
    this.random = world.random.fork(`client ${number}`)
  }

  get waiting(): number {
    return this.requests.size
  }

  /** Makes a request from time to time, while the workload is open. */
  scheduleNext(): void {
    const { clients } = this.world.options
    this.world.events.after(this.random.between(clients.thinkMicros >> 2, clients.thinkMicros * 2), () => {
      if (!this.workload.isOpen) return
      if (this.requests.size < clients.outstanding && this.workload.requests < maxRequests && this.hasSessionRoom())
        this.makeRequest()
      this.scheduleNext()
    })
  }

  /** A session stores a limited number of unconfirmed results. Sometimes a client exceeds the limit to test that. */
  private hasSessionRoom(): boolean {
    const kept = this.world.options.limits.maxSessionResults ?? 1024
    return this.sequence + 1 - this.resolved() < kept || this.random.chance(0.02)
  }

  /** Makes one more request, to show that a healed cluster accepts requests. */
  makeRequest(): void {
    if (this.session === 0) return this.openSession()
    const { clients } = this.world.options
    const { histories } = this.workload
    const key = this.random.below(clients.keys)
    const query = this.random.chance(clients.reads) ? histories.drawRead(key, this.random) : undefined
    this.workload.requests++
    if (query !== undefined) {
      const mode = this.random.chance(0.1) ? "log" : this.random.chance(clients.leaseReads) ? "lease" : "readIndex"
      return this.startRequest(query, mode)
    }
    if (this.random.chance(0.02))
      return this.startRequest({ op: "explode", key, value: 0, expected: 0, id: 0 }, undefined)
    const command = histories.draw(key, this.random, ++this.workload.values, this.number, ++this.workload.commands)
    this.startRequest(command, undefined)
  }

  private startRequest(command: Command, read: Request["read"]): void {
    const padding = this.random.below(this.world.options.clients.maxPadding + 1)
    const request: Request = {
      command,
      bytes: encodeCommand(command, read === undefined ? padding : 0),
      session: read === undefined ? this.session : 0,
      // Reads outside the log have their own sequence numbers, below 0.
      sequence: read === undefined ? ++this.sequence : -++this.workload.requests,
      historyId: command.op === "explode" ? -1 : this.workload.histories.call(this.number, command),
      read,
      attempts: 0,
      done: false
    }
    this.requests.set(request.sequence, request)
    this.attempt(request)
  }

  private attempt(request: Request): void {
    if (request.done) return
    const attempt = ++request.attempts
    if (attempt > 1) this.world.faults.add("clientRetried")
    const { timeoutMicros } = this.world.options.clients
    this.world.events.after(timeoutMicros * waitFactor(request), () => {
      if (request.attempts === attempt) this.attempt(request)
    })
    const node = this.chooseNode()
    this.afterDelay(() => {
      if (node.driver === undefined || request.done) return
      node.whenRunning(() => this.sendRequest(node, request))
    })
  }

  private sendRequest(node: SimNode, request: Request): void {
    const { driver } = node
    if (driver === undefined) return
    if (request.read === "readIndex" || request.read === "lease") return this.sendRead(node, request, request.read)
    const proposal: Proposal = {
      kind: "command",
      session: request.session,
      sequence: Math.max(0, request.sequence),
      resolved: request.read === "log" ? 0 : this.resolved(),
      data: request.bytes
    }
    driver.propose(proposal, (outcome) => {
      this.checkEntry(request, outcome)
      this.afterDelay(() => this.handleOutcome(node, request, outcome), true)
    })
  }

  /** Checks that a response belongs to the command that was proposed (identified by index and term). */
  private checkEntry(request: Request, outcome: ProposeOutcome): void {
    if (outcome._tag !== "Applied") return
    const committed = this.world.invariants.committedAt(outcome.index)
    invariant(
      committed !== undefined && committed.term === outcome.term,
      "a response comes from a committed entry",
      () => `${outcome.index}.${outcome.term}`
    )
    const { entry } = committed
    invariant(
      entry === undefined || (entry.session === request.session && entry.sequence === Math.max(0, request.sequence)),
      "a response comes from the entry that its request became",
      () => `request ${request.session}/${request.sequence}, entry ${entry?.session}/${entry?.sequence}`
    )
  }

  private sendRead(node: SimNode, request: Request, mode: "readIndex" | "lease"): void {
    const { invariants } = this.world
    const committed = invariants.commitIndex
    const { driver, observed } = node
    if (driver === undefined || observed === undefined) return
    const asked = invariants.beginRead(observed)
    driver.read(mode, (index) => {
      if (index === undefined) {
        this.world.occurrences.add(`read by ${mode} refused`)
        return this.afterDelay(() => this.retryLater(request))
      }
      this.world.occurrences.add(`read by ${mode} answered`)
      invariants.checkReadIndex(node.id, index, committed)
      if (mode === "readIndex") invariants.checkRead(observed, asked)
      const result = decodeResult(node.machine.query(request.bytes))
      this.afterDelay(
        () => this.finish(request, () => this.workload.histories.ok(request.historyId, request.command, result)),
        true
      )
    })
  }

  private handleOutcome(node: SimNode, request: Request, outcome: ProposeOutcome): void {
    if (request.done) return
    this.world.occurrences.add(outcome._tag === "Refused" ? `refused ${outcome.reason}` : `propose ${outcome._tag}`)
    switch (outcome._tag) {
      case "Applied":
        this.favourite = node.host
        return this.handleApplied(request, outcome.applied)
      case "Refused":
        if (outcome.reason === "TooLarge") {
          return this.finish(request, () => this.workload.histories.failed(request.historyId, request.command))
        }
        if (outcome.leader !== undefined) this.favourite = Math.max(0, this.world.hostOf(outcome.leader))
        return this.giveUpIfCertain(request) ? undefined : this.retryLater(request)
      case "Superseded":
        return this.giveUpIfCertain(request) ? undefined : this.retryLater(request)
      default:
        return this.retryLater(request)
    }
  }

  /**
   * A refused or superseded request never takes effect, and sometimes its client relies on that. Not if the network
   * duplicates messages: then a forwarded request may exist twice, and the response covers only one of them.
   */
  private giveUpIfCertain(request: Request): boolean {
    const isOnlyAttempt =
      request.attempts === 1 && request.read === undefined && this.world.options.network.doubling === 0
    if (!isOnlyAttempt || !this.random.chance(0.3)) return false
    this.world.invariants.forbidCommand(request.command.id)
    this.finish(request, () => this.workload.histories.failed(request.historyId, request.command))
    return true
  }

  private handleApplied(request: Request, applied: Extract<ProposeOutcome, { _tag: "Applied" }>["applied"]): void {
    const { histories } = this.workload
    switch (applied._tag) {
      case "Result": {
        const result = decodeResult(applied.data)
        return this.finish(request, () => histories.ok(request.historyId, request.command, result))
      }
      case "Failed":
        invariant(request.command.op === "explode", "only a faulty command fails", () => applied.message)
        return this.finish(request, () => {})
      case "SessionUnknown":
        return this.abandonSession(request.session)
      case "TooManyOutstanding":
        // Later requests have used up the limit, so this one would wait forever. The client gives up the session.
        this.sendSessionCommand(
          { kind: "closeSession", session: request.session, sequence: 0, resolved: 0, data: noBytes },
          () => {}
        )
        return this.abandonSession(request.session)
      default:
        throw new Error(`a command was answered by ${applied._tag}`)
    }
  }

  /** The session has ended. It is no longer known whether copies of its open requests were applied before. */
  private abandonSession(session: number): void {
    if (session === this.session) this.session = 0
    for (const request of Array.from(this.requests.values())) {
      if (request.session !== session || request.read !== undefined) continue
      this.finish(request, () => this.workload.histories.unknown(request.historyId, request.command))
    }
  }

  private finish(request: Request, record: () => void): void {
    if (request.done) return
    request.done = true
    this.requests.delete(request.sequence)
    if (request.historyId >= 0) record()
    this.world.addToDigest(request.attempts)
    const { sessionEnds } = this.world.options.clients
    if (this.requests.size === 0 && this.workload.isOpen && this.random.chance(sessionEnds)) this.endSession()
  }

  private retryLater(request: Request): void {
    const { tickMicros } = this.world.options
    const attempt = request.attempts
    this.world.events.after(this.random.between(tickMicros >> 2, tickMicros * 2) * waitFactor(request), () => {
      if (request.attempts === attempt) this.attempt(request)
    })
  }

  private openSession(): void {
    if (this.isOpeningSession) return
    this.isOpeningSession = true
    const retry = (): void => {
      this.isOpeningSession = false
    }
    // If there is no response in time, opens another session. The limit on sessions removes the unused one.
    this.world.events.after(this.world.options.clients.timeoutMicros, retry)
    this.sendSessionCommand({ kind: "openSession", session: 0, sequence: 0, resolved: 0, data: noBytes }, (outcome) => {
      if (outcome._tag !== "Applied" || outcome.applied._tag !== "SessionOpened" || this.session !== 0) return
      this.session = outcome.applied.session
      this.sequence = 0
    })
  }

  /** Closes the session, or lets an operator expire all sessions that were not used recently. */
  private endSession(): void {
    const { session } = this
    this.session = 0
    if (this.random.chance(0.5)) {
      this.sendSessionCommand({ kind: "closeSession", session, sequence: 0, resolved: 0, data: noBytes }, () => {})
    } else {
      const before = this.world.invariants.commitIndex - this.random.below(20)
      const data = encodeNumber(Math.max(0, before))
      this.sendSessionCommand({ kind: "expireSessions", session: 0, sequence: 0, resolved: 0, data }, () => {})
    }
  }

  private sendSessionCommand(proposal: Proposal, done: (outcome: ProposeOutcome) => void): void {
    const node = this.chooseNode()
    this.afterDelay(() => {
      node.whenRunning(() => node.driver?.propose(proposal, (outcome) => this.afterDelay(() => done(outcome), true)))
    })
  }

  /** The lowest sequence number without a response. */
  private resolved(): number {
    let lowest = this.sequence + 1
    for (const { read, session, sequence } of this.requests.values()) {
      if (read === undefined && session === this.session && sequence < lowest) lowest = sequence
    }
    return lowest
  }

  private chooseNode(): SimNode {
    const { nodes } = this.world
    const host = this.random.chance(0.3) ? this.random.below(nodes.length) : this.favourite
    return nodes[host] as SimNode
  }

  /** Simulates the connection between client and node. Replies may be lost. */
  private afterDelay(then: () => void, reply = false): void {
    const { clients, network } = this.world.options
    if (reply && !this.world.healed && this.random.chance(clients.replyLoss)) {
      this.world.faults.add("replyLost")
      return
    }
    this.world.events.after(this.random.between(network.delayMinMicros, network.delayMaxMicros), () => {
      try {
        then()
      } catch (error) {
        this.world.fail(error)
      }
    })
  }
}
