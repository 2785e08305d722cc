/**
 * The state of a transaction over all its attempts: its options, its participants, its current attempt and its result.
 * `run/runTransaction.ts` creates it, and `RunLoop.ts` takes it from one attempt to the next.
 */
import type * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { causeWithoutSecrets } from "../../backend/withoutSecrets.ts"
import { unobservedClock } from "../../backend/time/hostClock.ts"
import type { Committed } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { pushed } from "../../core/pushed.ts"
import { Attempt } from "./Attempt.ts"
import type { AbortReason } from "./AbortReason.ts"
import type { Contender, EngineParts, Guard } from "./EngineParts.ts"
import { labelOf, type OperationSpec } from "./OperationSpec.ts"
import type { Participant } from "./Participant.ts"
import type { TransactOptions } from "./TransactOptions.ts"

const noParticipants: Array<Participant> = []

export class RunningTransaction {
  declare readonly engine: EngineParts
  declare readonly guard: Guard
  declare readonly fiber: Fiber.Fiber<any, any>
  /** The caller's context, which doesn't contain the transaction. */
  declare readonly context: Context.Context<never>
  declare readonly options: TransactOptions
  /** Set if the body is one operation that was called outside `Tx.transact`. The transaction has only one fiber then. */
  declare readonly operation: OperationSpec<unknown> | undefined
  /** Orders the transactions of an engine by their age. */
  declare readonly startNumber: number
  /** Only `join` changes this list. */
  participants = noParticipants
  /** Made when the transaction first competes with another one. Most transactions never do. */
  contender: Contender | undefined = undefined
  /** Whether an attempt has written, or the caller's options imply writes. Until then, the transaction is a *reader*. */
  declare isWriter: boolean
  /** Whether each attempt of this reader holds its version from its first read on. No commit can then abort it. */
  declare keepsSnapshot: boolean
  attempt: Attempt | undefined = undefined
  /** Number of the current attempt, from 1. */
  number = 0
  /** The abort reason of the attempt before. */
  lastAbortReason: AbortReason | undefined = undefined
  /**
   * Set if the transaction retries in outages: a transient error of the store starts another attempt instead of ending
   * it. `wanted`: this begins after the current body. `active`: the run loop has begun it (`retryInOutages`).
   */
  outageRetries: "wanted" | "active" | undefined = undefined
  /** The reads and commits that all its attempts have sent to the store. */
  roundTrips = 0
  /**
   * The result or error of the transaction, once it is final. If a timeout fires after that, it must not report that
   * nothing was written.
   */
  result: Exit.Exit<unknown, unknown> | undefined = undefined
  /** Version of the commit once it is known. The stamps of appended cells contain the same version. */
  committedAt: Version = -1
  /** The reply to the commit, with its sums and the cells that it has taken. */
  reply: Committed | undefined = undefined

  constructor(
    engine: EngineParts,
    guard: Guard,
    fiber: Fiber.Fiber<any, any>,
    options: TransactOptions,
    operation: OperationSpec<unknown> | undefined
  ) {
    this.engine = engine
    this.guard = guard
    this.fiber = fiber
    this.context = fiber.context
    this.options = options
    this.operation = operation
    this.startNumber = engine.nextStartNumber()
    this.isWriter = options.external !== undefined || options.isExclusive === true
    this.keepsSnapshot = options.readOnly === true
  }

  /** Name for messages: the given label, or that of the only operation. */
  get label(): string | undefined {
    return this.operation === undefined ? this.options.label : labelOf(this.operation)
  }

  get isOneOperation(): boolean {
    return this.operation !== undefined || this.options.isOneOperation === true
  }

  /**
   * The operation that the current attempt calls directly, without a body. That is done in the first attempt of a
   * transaction that consists of one operation, and saves building a context. Later attempts run the operation as an
   * effect, because after a new epoch its collection may have to be opened again (`Opening`).
   */
  get directOperation(): OperationSpec<unknown> | undefined {
    return this.number === 1 ? this.operation : undefined
  }

  clock(): Clock.Clock {
    return unobservedClock(this.fiber.getRef(Clock.Clock))
  }

  join<P extends Participant>(participant: P): P {
    this.participants = pushed(this.participants, participant)
    return participant
  }

  /** Returns the participant of a class, if one has joined. `is` comes from `core/typeId.ts`. */
  find<P extends Participant>(is: (value: unknown) => value is P): P | undefined {
    const { participants } = this
    for (let i = 0; i < participants.length; i++) {
      const participant = participants[i]
      if (is(participant)) return participant
    }
    return undefined
  }

  beginAttempt(): Attempt {
    this.endAttempt()
    this.number++
    return (this.attempt = new Attempt(this))
  }

  /** Ends the current attempt. Its view can't be used any more, and its snapshot is closed. */
  endAttempt(): void {
    const { attempt } = this
    if (attempt === undefined) return
    attempt.active = false
    this.engine.reader.closeSnapshot(attempt.snapshot)
  }

  /** Takes the fiber out of the attempt, so that what follows is outside the transaction. */
  restoreContext(): void {
    if (this.fiber.context !== this.context) this.fiber.setContext(this.context)
  }

  /** Runs the effects given to `onCommit` once, uninterruptibly. They can't fail the transaction, which has committed. */
  runHooks(): Effect.Effect<void> {
    const attempt = this.attempt!
    const { hooks } = attempt
    attempt.hooks = undefined
    if (hooks === undefined) return Effect.void
    const log = (cause: Cause.Cause<never>) => {
      this.engine.noteFailure(`onCommit of ${this.label ?? "(no name)"}`, cause)
      return Effect.logError(
        "An effect given to Tx.onCommit failed; the transaction has committed",
        causeWithoutSecrets(cause)
      )
    }
    return Effect.uninterruptible(
      Effect.forEach(hooks, ({ effect }) => Effect.catchCause(effect, log), { discard: true })
    )
  }

  /** Releases all that the transaction holds. */
  end(exit: Exit.Exit<unknown, unknown>): void {
    const { participants } = this
    this.restoreContext()
    this.endAttempt()
    this.contender?.releaseAll()
    for (let i = 0; i < participants.length; i++) participants[i]!.afterEnd?.(exit)
  }
}
