/**
 * Implements the requests of `RaftNode`, such as `propose` and `read`. It turns the callbacks of the driver into
 * effects, which wait for a leader, can be interrupted, and fail with a `RaftError`.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { decodeNumber, encodeNumber } from "../core/membership/Configurations.ts"
import type { Applied, Configuration, NodeId, Proposal } from "../core/Types.ts"
import type { Cancel, Driver, ProposeOutcome } from "../driver/Driver.ts"
import { CommandFailed, OutcomeUnknown, RaftError, type RaftErrorReason, Refused, Stopped } from "../RaftError.ts"
import type { Connections } from "../Transport.ts"
import { awaitOthers } from "./awaitOthers.ts"
import { awaitRemoval, requestFromLeader } from "./Membership.ts"

export interface RequestOptions {
  readonly tickMillis: number
  /** How long a request waits for a leader: the option `leaderWaitTimeout`. */
  readonly leaderWaitMillis: number
  /** Why the node has stopped, if it has. */
  readonly stopReason: () => string
}

/** A node runs in real time, so waiting for it must not depend on a clock that a test has stopped. */
export const inRealTime = Effect.provideService(Clock.Clock, Clock.Clock.defaultValue())

/** The session fields of a proposal that has no client session. `core/Entry.ts` describes them. */
export const withoutSession = { session: 0, sequence: 0, resolved: 0 }

/** Backoff between two attempts if no leader is known. It ends early when there is one. */
const leaderlessTicks = 10

type Outcome<A> = Effect.Effect<A, RaftErrorReason>

const refused = (because: Refused["because"]): Outcome<never> => Effect.fail(new Refused({ because }))
const outcomeUnknown: Outcome<never> = Effect.fail(new OutcomeUnknown({}))

/** These failures end by themselves, usually when the next leader is elected. The request had no effect. */
const isTemporary = (reason: RaftErrorReason): boolean =>
  reason._tag === "Refused"
    ? ["NotLeader", "Transferring", "NotReady", "ChangeInProgress"].includes(reason.because)
    : reason._tag === "Unreachable"

const resultOf = (applied: Applied): Outcome<Uint8Array> => {
  switch (applied._tag) {
    case "Result":
      return Effect.succeed(applied.data)
    case "SessionOpened":
      return Effect.succeed(encodeNumber(applied.session))
    case "VersionSwitched":
      return Effect.succeed(encodeNumber(applied.version))
    case "Failed":
      return Effect.fail(new CommandFailed({ detail: applied.message }))
    case "SessionUnknown":
    case "Forgotten":
    case "TooManyOutstanding":
      return refused(applied._tag)
    default:
      return Effect.succeed(new Uint8Array(0))
  }
}

export class NodeRequests {
  private readonly driver: Driver
  private readonly connections: Connections
  private readonly options: RequestOptions
  /** For each request that waits for a leader, the function that ends its backoff. */
  private readonly waiting = new Set<() => void>()
  private isRemoved = false

  constructor(driver: Driver, connections: Connections, options: RequestOptions) {
    this.driver = driver
    this.connections = connections
    this.options = options
  }

  propose(proposal: Proposal): Effect.Effect<Uint8Array, RaftError> {
    return this.retryUntilLeader(
      "propose",
      this.runRequest((done) => this.driver.propose(proposal, (outcome) => done(this.resultOfProposal(outcome))))
    )
  }

  /** Returns the number of the session. */
  openSession(): Effect.Effect<number, RaftError> {
    return Effect.map(this.propose({ kind: "openSession", ...withoutSession, data: new Uint8Array(0) }), decodeNumber)
  }

  // Switches all nodes to this code version of commands. Fails if the cluster has a higher version already.
  switchVersion(version: number): Effect.Effect<void, RaftError> {
    // Only such integers can be encoded. For any other number the data stays empty, and the core refuses the request as
    // `Malformed`.
    const data = Number.isSafeInteger(version) && version >= 0 ? encodeNumber(version) : new Uint8Array(0)
    return Effect.flatMap(this.propose({ kind: "version", ...withoutSession, data }), (activeVersion) => {
      if (decodeNumber(activeVersion) <= version) return Effect.void
      const reason = new Refused({ because: "VersionUnsupported" })
      return Effect.fail(new RaftError({ node: this.driver.raft.id, operation: "propose", reason }))
    })
  }

  /** Like `propose`, but passes `atAppend`: returns as soon as the leader has the proposal in its log. */
  append(proposal: Proposal): Effect.Effect<void, RaftError> {
    const request = this.runRequest<Uint8Array>((done) =>
      this.driver.propose(proposal, (outcome) => done(this.resultOfProposal(outcome)), true)
    )
    return Effect.asVoid(this.retryUntilLeader("propose", request))
  }

  /** Waits until every voter has applied what was committed before. */
  awaitAll(): Effect.Effect<void, RaftError> {
    const { leaderWaitMillis: waitMillis, tickMillis: intervalMillis } = this.options
    const otherVoters = awaitOthers(this.driver, this.connections, { intervalMillis, waitMillis }).pipe(
      Effect.mapError((reason) => new RaftError({ node: this.driver.raft.id, operation: "awaitAll", reason })),
      inRealTime
    )
    return Effect.all([this.read("readIndex"), otherVoters], { concurrency: "unbounded", discard: true })
  }

  read(mode: "readIndex" | "lease"): Effect.Effect<void, RaftError> {
    return this.retryUntilLeader(
      "read",
      this.runRequest((done) =>
        this.driver.read(mode, (index) => done(index === undefined ? refused("NotLeader") : Effect.void))
      )
    )
  }

  transfer(to: NodeId | undefined): Effect.Effect<NodeId | undefined, RaftError> {
    const request = { _tag: "Transfer", ...(to !== undefined && { to }) } as const
    return Effect.map(this.adminRequest("transfer", request), ({ leader }) => leader)
  }

  remove(id: NodeId): Effect.Effect<void, RaftError> {
    return Effect.asVoid(this.adminRequest("remove", { _tag: "Remove", id }))
  }

  private adminRequest(operation: RaftError["operation"], request: Parameters<typeof requestFromLeader>[2]) {
    return this.retryUntilLeader(operation, requestFromLeader(this.driver, this.connections, request))
  }

  /**
   * Retries the request after a temporary failure (`isTemporary`), such as a missing leader, for at most
   * `leaderWaitMillis`.
   */
  private retryUntilLeader<A>(operation: RaftError["operation"], attempt: Outcome<A>): Effect.Effect<A, RaftError> {
    const fail = (reason: RaftErrorReason): Effect.Effect<never, RaftError> =>
      Effect.fail(new RaftError({ node: this.driver.raft.id, operation, reason }))
    return Effect.catch(attempt, (reason) =>
      isTemporary(reason) ? Effect.catch(this.retry(attempt), fail) : fail(reason)
    )
  }

  private retry<A>(attempt: Outcome<A>): Outcome<A> {
    const schedule = Schedule.upTo(Schedule.forever, { duration: this.options.leaderWaitMillis })
    const orRemoved = Effect.mapError(attempt, (reason) =>
      // `isRemoved` may be outdated. If this node has a leader again, it is a member after all.
      this.isRemoved && this.driver.raft.leader === undefined && isTemporary(reason)
        ? new Refused({ because: "Removed" })
        : reason
    )
    return Effect.andThen(this.backoff, orRemoved).pipe(Effect.retry({ while: isTemporary, schedule }), inRealTime)
  }

  /**
   * The pause before a retry. It lasts one tick if a leader is known. Without a leader, it lasts `leaderlessTicks`, or
   * until there is one. Many requests may wait then, and if they all retried each tick, they would slow down the
   * election. It never lasts longer than `leaderWaitTimeout`.
   */
  private readonly backoff: Effect.Effect<void> = Effect.callback((resume) => {
    const cleanUp = (): void => {
      clearTimeout(timer)
      this.waiting.delete(end)
    }
    const end = (): void => {
      cleanUp()
      resume(Effect.void)
    }
    const ticks = this.driver.raft.leader === undefined ? leaderlessTicks : 1
    const timer = setTimeout(end, Math.min(this.options.tickMillis * ticks, this.options.leaderWaitMillis))
    this.waiting.add(end)
    return Effect.sync(cleanUp)
  })

  /** Call it when this node knows a new leader. */
  endBackoffs(): void {
    for (const end of this.waiting) end()
  }

  /**
   * Waits until this node is removed from the cluster. From then on, requests that wait for a leader fail with
   * `Removed`.
   */
  awaitRemoval(addresses: Configuration["addresses"] = {}): Effect.Effect<void> {
    return Effect.map(inRealTime(awaitRemoval(this.driver, this.connections, addresses)), () => {
      this.isRemoved = true
      this.endBackoffs()
    })
  }

  private runRequest<A>(start: (done: (outcome: Outcome<A>) => void) => Cancel): Outcome<A> {
    return Effect.callback((resume) => {
      if (this.driver.ended) return resume(Effect.fail(new Stopped({ detail: this.options.stopReason() })))
      return Effect.sync(start(resume))
    })
  }

  private resultOfProposal(outcome: ProposeOutcome): Outcome<Uint8Array> {
    switch (outcome._tag) {
      case "Applied":
        return resultOf(outcome.applied)
      case "Refused":
        return refused(
          outcome.reason === "Busy" && this.isLeaderUnreachable(outcome.leader) ? "NotLeader" : outcome.reason
        )
      case "Appended":
        return Effect.succeed(new Uint8Array(0))
      case "Superseded":
        // Its leader was deposed. The command will never take effect, so the next leader can get it.
        return refused("NotLeader")
      case "Unknown":
        return outcomeUnknown
    }
  }

  /** Returns whether there is no connection to the leader. The transport then refuses requests as if it were busy. */
  private isLeaderUnreachable(leader: NodeId | undefined): boolean {
    return leader !== undefined && leader !== this.driver.raft.id && !this.connections.isConnected(leader)
  }
}
