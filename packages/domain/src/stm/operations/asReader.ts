/**
 * Keeps a function that only reads from conflicting with writers, although its transaction writes. A server runs each
 * call of a function in a transaction that also stores the call's outcome. These bookkeeping writes alone would make
 * the commit validate all that the function's body has read.
 *
 * If the body writes nothing, its result is right for its snapshot, whatever commits later. So its reads leave the read
 * set, and the commit validates only the reads that were made before and after the body.
 */
import * as Effect from "effect/Effect"
import { typeId } from "../../core/typeId.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { mayCommit, type Participant } from "../kernel/Participant.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { attemptOf, inAttempt } from "../context/currentAttempt.ts"

/** A call that must see the writes of its client's earlier calls, although those calls may commit while it runs. */
export interface OrderedCall {
  /** Whether a result may miss all commits after its snapshot. Once this is `false`, it stays so. */
  readonly mayMissCommits: boolean
  noteDataWrite(): void
}

class ReadOnlyBody implements Participant {
  static readonly is = typeId(this, "ReadOnlyBody")
  private readonly call: OrderedCall | undefined
  /**
   * Set once the body has ended without a write. `forgotten`: its reads have left the read set. `kept`: they stay
   * there, because the store has not confirmed them yet.
   */
  reads: "forgotten" | "kept" | undefined = undefined

  constructor(call: OrderedCall | undefined) {
    this.call = call
  }

  /**
   * The bookkeeping writes have marked the transaction as a writer, and a writer can't hold its version. So a retry
   * clears that mark.
   */
  beforeBody({ transaction }: Attempt): undefined {
    if (this.reads !== undefined) transaction.isWriter = false
    this.reads = undefined
  }

  /** `entries` and `ranges` count what the journal had before the body. */
  afterReads(root: Attempt, entries: number, ranges: number): void {
    const { engine, journal, snapshot } = root
    // If the store's reads may lag, the snapshot may have been stale during the whole call, so the reads stay in the
    // read set.
    if (this.call?.mayMissCommits === false || engine.backend.capabilities.reads === "local") return
    engine.reader.closeSnapshot(snapshot)
    this.reads = mayCommit(root, false) && !snapshot.needsCheck ? "forgotten" : "kept"
    if (this.reads === "forgotten") journal.forgetReadsAfter(entries, ranges)
    // A time that was read before the body is recent enough for the bookkeeping writes.
    root.hasOldTime = undefined
  }

  beforeCommit(attempt: Attempt): void {
    // If this attempt has a conflict, the next one should hold its version, and not get priority.
    if (this.reads === "kept") attempt.transaction.isWriter = false
    if (this.reads === "forgotten" && this.call?.mayMissCommits === false)
      attempt.abort({ _tag: "Restart", reason: "an earlier call of its client had written" })
  }
}

/** Whether the body of the current attempt has ended as a reader, so that all further operations are bookkeeping. */
export const hasEndedAsReader = (transaction: RunningTransaction): boolean =>
  transaction.find(ReadOnlyBody.is)?.reads !== undefined

/**
 * Runs `body`, and removes its reads from the read set if it has written nothing. Must run inside a transaction that
 * has not written yet.
 */
export const asReader = <A, E, R>(body: Effect.Effect<A, E, R>, call: OrderedCall | undefined) =>
  Effect.withFiber((fiber) => {
    const { root, transaction } = attemptOf(fiber)!
    const [entries, ranges] = [root.journal.entries.length, root.journal.ranges?.length ?? 0]
    return Effect.tap(body, () => {
      if (transaction.isWriter) return Effect.sync(() => call?.noteDataWrite())
      const reader = transaction.find(ReadOnlyBody.is) ?? transaction.join(new ReadOnlyBody(call))
      return inAttempt(() => reader.afterReads(root, entries, ranges))
    })
  })
