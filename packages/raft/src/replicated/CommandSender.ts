/**
 * Sends the commands of one process's replicated objects to the Raft cluster, so that each takes effect once.
 *
 * Commands that are called at the same time share a log entry. Each entry has a number in a session (thesis 6.3). If
 * its response is lost, it is sent again under this number, and the cluster returns the stored response instead of
 * applying it again. The retries stop when all callers of the entry have been interrupted. Otherwise the entry could
 * take effect after commands that these callers have sent since.
 */
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Semaphore from "effect/Semaphore"
import { membersOf } from "../core/membership/Configurations.ts"
import { inRealTime } from "../node/NodeRequests.ts"
import { OutcomeUnknown, RaftError, Refused } from "../RaftError.ts"
import type { RaftNode } from "../RaftNode.ts"
import { widen } from "./declare.ts"
import {
  bytesOfCommand,
  decodeOutcomes,
  encodeCommands,
  type EncodedCommand,
  ENTRY_HEAD_BYTES,
  type ObjectsMachine
} from "./ObjectsMachine.ts"

/** Bytes of commands in one log entry. A single longer command has an entry of its own. */
const MAX_ENTRY_BYTES = 64 * 1024

/** Backoff before an entry is sent again that the cluster had no capacity for. */
const BUSY_BACKOFF_MILLIS = 10

/** How often an entry is sent again after its response was lost. Each attempt takes up to `requestTicks`. */
const MAX_RETRIES = 8

/** Backoff before the first of these attempts. The next ones are longer, because a large entry may only need time. */
const RETRY_BACKOFF_MILLIS = 100

export interface OutgoingCommand extends EncodedCommand {
  /** The code version that added the command. */
  readonly since: number
}

type EntryResponse = Effect.Effect<Uint8Array, RaftError>

interface Session {
  readonly id: number
  nextSequence: number
  /** Entries without a response, oldest first. */
  readonly openSequences: Set<number>
}

const isUnknown = ({ reason }: RaftError): boolean => reason._tag === "OutcomeUnknown"
const isRefused =
  (because: Refused["because"]) =>
  ({ reason }: RaftError): boolean =>
    reason._tag === "Refused" && reason.because === because

/** Retries a request that is idempotent, until its outcome is known. */
const retryUntilKnown = <A>(request: Effect.Effect<A, RaftError>): Effect.Effect<A, RaftError> =>
  Effect.retry(request, {
    while: isUnknown,
    times: MAX_RETRIES,
    schedule: Schedule.exponential(RETRY_BACKOFF_MILLIS)
  })

export interface SenderOptions {
  /** Sends an entry, and returns its response when that is certain enough for the caller. */
  readonly propose: RaftNode["propose"]
  /**
   * The maximum number of entries from the oldest one without a response to the newest. Must not exceed
   * `maxSessionResults`.
   */
  readonly maxOpenEntries: number
  readonly maxOpenCommands: number
  /** Longer entries are refused by the cluster. */
  readonly maxCommandBytes: number
  readonly leaderWaitMillis: number
}

export class CommandSender {
  readonly node: RaftNode
  private readonly machine: ObjectsMachine
  private readonly context: Context.Context<never>
  private readonly options: SenderOptions
  private readonly preparing = Semaphore.makeUnsafe(1)
  /** Commands that no entry contains yet, each with the function that takes its response. */
  private readonly waiting = new Map<OutgoingCommand, (response: EntryResponse) => void>()
  /** Commands in entries without a response, each with the function to call if its caller is interrupted. */
  private readonly sent = new Map<OutgoingCommand, () => void>()
  private session: Session | undefined
  private scheduled = false

  constructor(node: RaftNode, machine: ObjectsMachine, options: SenderOptions, context: Context.Context<never>) {
    this.node = node
    this.machine = machine
    this.options = options
    this.context = context
  }

  /** Retries a request while it is refused with `Busy`, for at most `leaderWaitTimeout`. */
  private retryWhileBusy<A>(request: Effect.Effect<A, RaftError>): Effect.Effect<A, RaftError> {
    const schedule = Schedule.spaced(BUSY_BACKOFF_MILLIS).pipe(
      Schedule.upTo({ duration: this.options.leaderWaitMillis })
    )
    return Effect.retry(request, { while: isRefused("Busy"), schedule })
  }

  /** Returns the encoded outcome of a command. */
  send(call: OutgoingCommand): EntryResponse {
    return Effect.callback((resume) => {
      if (this.waiting.size + this.sent.size >= this.options.maxOpenCommands) return resume(this.refused("Busy"))
      this.waiting.set(call, resume)
      this.schedule()
      // If the caller is interrupted before the command is in an entry, the command is dropped and never takes effect.
      return Effect.sync(() => {
        this.waiting.delete(call)
        this.sent.get(call)?.()
      })
    })
  }

  private refused(because: Refused["because"], detail?: string): Effect.Effect<never, RaftError> {
    const reason = new Refused({ because, ...(detail !== undefined && { detail }) })
    return Effect.fail(new RaftError({ node: this.node.id, operation: "propose", reason }))
  }

  private schedule(): void {
    if (this.scheduled) return
    this.scheduled = true
    // All fibers that are due now add their commands first.
    queueMicrotask(() => {
      this.scheduled = false
      while (this.waiting.size > 0 && this.canSend()) this.sendEntry(this.takeCalls())
    })
  }

  /**
   * Whether another entry may be sent now. Until this sender has a session and the cluster has adopted a declaration of
   * its objects (`Agreement.ts`), only one entry is in flight, because sending it sets up both (`prepare`).
   */
  private canSend(): boolean {
    if (this.session === undefined || this.machine.agreement.agreed === undefined) return this.sent.size === 0
    const { nextSequence, openSequences } = this.session
    const [oldest = nextSequence] = openSequences
    return nextSequence - oldest < this.options.maxOpenEntries
  }

  /**
   * Takes the next commands for one entry. An entry is accepted or refused as a whole. So all its commands must need
   * the same code version, and either all match the cluster's declaration or none. A command that is too new for the
   * cluster then can't make others fail.
   */
  private takeCalls(): ReadonlyMap<OutgoingCommand, (response: EntryResponse) => void> {
    const taken = new Map<OutgoingCommand, (response: EntryResponse) => void>()
    const [[first] = []] = this.waiting
    const maxBytes = Math.min(MAX_ENTRY_BYTES, this.options.maxCommandBytes)
    const isAccepted = this.machine.accepts(first!)
    const isLikeFirst = (call: OutgoingCommand) =>
      call.since === first!.since && this.machine.accepts(call) === isAccepted
    let bytes = ENTRY_HEAD_BYTES
    for (const [call, resume] of this.waiting) {
      bytes += bytesOfCommand(call)
      if (taken.size > 0 && (bytes > maxBytes || !isLikeFirst(call))) break
      taken.set(call, resume)
      this.waiting.delete(call)
    }
    return taken
  }

  private sendEntry(taken: ReadonlyMap<OutgoingCommand, (response: EntryResponse) => void>): void {
    const calls = [...taken.keys()]
    const responses = Effect.gen({ self: this }, function* () {
      const now = yield* Clock.currentTimeMillis
      const seed = yield* Random.nextIntBetween(0, 2 ** 32, { halfOpen: true })
      return decodeOutcomes(yield* inRealTime(this.transmit(encodeCommands(calls, now, seed), calls)))
    })
    const fiber = Effect.runForkWith(this.context)(responses)
    let callers = calls.length
    const onCallerInterrupted = () => {
      if (--callers === 0) fiber.interruptUnsafe()
    }
    for (const call of calls) this.sent.set(call, onCallerInterrupted)
    fiber.addObserver((exit) => {
      for (const call of calls) this.sent.delete(call)
      let at = 0
      for (const [call, resume] of taken) {
        if (Exit.isSuccess(exit)) resume(Effect.succeed(exit.value[at++]!))
        else
          resume(Effect.catchIf(Effect.failCause(exit.cause), isRefused("VersionUnsupported"), () => this.tooNew(call)))
      }
      this.schedule()
    })
  }

  /**
   * Returns the error for a command that some member is too old for. The commands of an entry are refused together, but
   * each error names what the members lack for this one command.
   */
  private tooNew(call: OutgoingCommand): Effect.Effect<never, RaftError> {
    const obstacles = this.machine.obstacles(call, membersOf(this.node.driver.raft.configuration.configuration))
    return this.refused("VersionUnsupported", obstacles.length > 0 ? obstacles.join("; ") : undefined)
  }

  /** Proposes the entry of these commands until it has a response. */
  private transmit(bytes: Uint8Array, calls: ReadonlyArray<OutgoingCommand>): EntryResponse {
    const { session } = this
    if (session === undefined || this.node.driver.replica.version < calls[0]!.since || !this.acceptsAll(calls)) {
      return Effect.flatMap(this.prepare(calls), () => this.transmit(bytes, calls))
    }
    const sequence = session.nextSequence++
    session.openSequences.add(sequence)
    // Once a response was lost, the entry may have taken effect. A later refusal applies only to its own attempt, so
    // from then on each error becomes `OutcomeUnknown`.
    let wasResponseLost = false
    const attempt = Effect.suspend(() => {
      const [resolved = sequence] = session.openSequences
      return this.options.propose(bytes, { session: session.id, sequence, resolved })
    }).pipe(Effect.tapError((error) => Effect.sync(() => (wasResponseLost ||= isUnknown(error)))))
    return retryUntilKnown(this.retryWhileBusy(attempt)).pipe(
      Effect.mapError((error) =>
        wasResponseLost
          ? new RaftError({ node: error.node, operation: error.operation, reason: new OutcomeUnknown({}) })
          : error
      ),
      Effect.ensuring(Effect.sync(() => session.openSequences.delete(sequence))),
      Effect.catchIf(isRefused("SessionUnknown"), () => {
        if (this.session === session) this.session = undefined
        return this.transmit(bytes, calls)
      })
    )
  }

  private acceptsAll(calls: ReadonlyArray<OutgoingCommand>): boolean {
    return calls.every((call) => this.machine.accepts(call))
  }

  /**
   * Prepares what an entry needs. Opens a session if there is none. If the commands are newer than the cluster's code
   * version or declaration, raises these. That fails if a member is too old.
   */
  private prepare(calls: ReadonlyArray<OutgoingCommand>): Effect.Effect<void, RaftError> {
    const { machine, node } = this
    const { since } = calls[0]!
    const isEnough = () => this.acceptsAll(calls)
    const steps = Effect.gen({ self: this }, function* () {
      if (this.session === undefined)
        this.session = { id: yield* node.openSession, nextSequence: 1, openSequences: new Set() }
      if (since > node.driver.replica.version) {
        // Refused if another process has meanwhile switched to a higher version, which is as good.
        yield* Effect.catchIf(node.switchVersion(since), isRefused("VersionUnsupported"), (error) =>
          since <= node.driver.replica.version ? Effect.void : Effect.fail(error)
        )
      }
      if (!isEnough()) yield* widen(node, machine.agreement, isEnough)
    })
    // All these steps are idempotent, so they can be retried. If their outcome stays unknown, the commands themselves
    // were still never sent. So the error is a refusal, not `OutcomeUnknown`.
    return Effect.catchIf(this.preparing.withPermit(retryUntilKnown(this.retryWhileBusy(steps))), isUnknown, () =>
      this.refused("NotLeader")
    )
  }
}
