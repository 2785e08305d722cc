/**
 * Decides when an attempt on an asynchronous store stops following the present, and holds its version.
 * `contention/readers.ts` says which transactions may.
 *
 * Usually an attempt moves its snapshot forward, and runs again if a commit has changed one of its reads. With busy
 * concurrent writers, a long reader might never finish that way. So `AsyncReader.ts` and `Fetcher.ts` ask this class
 * before they abort an attempt or check its reads. Once an attempt holds its version, a `PastReader` serves all its
 * reads.
 */
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { GroupCommit } from "../commits/GroupCommit.ts"
import { holdsFromStart, isLongReader, isReaderWithPolicy, readsMoreThan } from "../contention/readers.ts"
import type { EngineWithPast } from "../past/afterSnapshotLoss.ts"
import type { AsyncAttempt, HeldReads } from "./AsyncSnapshot.ts"
import { PastReader } from "./PastReader.ts"

/**
 * A long reader holds its version only if it has run for this many milliseconds. A younger attempt runs again instead.
 * Its retry fetches all its reads together, and so mostly needs no stream of changes.
 */
const holdAfterMillis = 50

/** A reader's read set of more keys and entries than this is never sent to the store, which could refuse it as too large. */
const maxCheckedReads = 1024

export const isLargeReader = ({ journal, transaction }: AsyncAttempt): boolean =>
  !transaction.isWriter && readsMoreThan(journal, maxCheckedReads)

export class Holds {
  private readonly engine: EngineWithPast
  private readonly groupCommit: GroupCommit

  constructor(engine: EngineWithPast, groupCommit: GroupCommit) {
    this.engine = engine
    this.groupCommit = groupCommit
  }

  /** Returns what serves the reads of an attempt that holds its version, or is to hold it from its first read on. */
  readerOf(attempt: AsyncAttempt): HeldReads | undefined {
    const { snapshot } = attempt
    if (snapshot.state === "empty" && holdsFromStart(attempt.transaction) && !attempt.hasBodyEnded)
      snapshot.past ??= new PastReader(this.engine, this.groupCommit, attempt)
    return snapshot.past
  }

  /** Called when a commit has overwritten a read. Returns whether the attempt continues at its version. */
  whenOvertaken(attempt: AsyncAttempt): boolean {
    return (this.isWorthKeeping(attempt) || isReaderWithPolicy(this.engine, attempt)) && this.tryToHold(attempt)
  }

  /** Called when only the store can tell whether a read has changed. Returns whether the attempt needs no such check. */
  whenInDoubt(attempt: AsyncAttempt): boolean {
    return (this.isWorthKeeping(attempt) && this.tryToHold(attempt)) || this.insteadOfCheck(attempt)
  }

  /**
   * Called before a step that makes the store check all reads, now or at the end. Returns whether the attempt holds its
   * version instead, or is aborted so that the next one can.
   */
  insteadOfCheck(attempt: AsyncAttempt): boolean {
    if (!isLargeReader(attempt)) return false
    if (this.tryToHold(attempt)) return true
    attempt.transaction.keepsSnapshot = true
    attempt.abort({ _tag: "Restart", reason: "it had read too much for a check" })
    return true
  }

  private isWorthKeeping(attempt: AsyncAttempt): boolean {
    const { firstReadMillis = Infinity } = attempt.snapshot
    return isLongReader(attempt) && monotonicMillis(this.engine.clock) - firstReadMillis >= holdAfterMillis
  }

  private tryToHold(attempt: AsyncAttempt): boolean {
    const { snapshot, transaction } = attempt
    // Only a version that the store has confirmed can be held. A cached, speculative or guessed state may never have
    // been the store's newest while the transaction ran.
    const isStored = snapshot.state === "stored" && !snapshot.hasAssumptions
    if (!isStored || !attempt.active || attempt.hasBodyEnded || attempt.abortReason !== undefined) return false
    // A transaction must see the commits that its process has queued before it began. This version may lack some.
    if (!this.groupCommit.speculativeReads.hasAllUpTo(snapshot.queuedBefore, snapshot.version)) return false
    snapshot.past = new PastReader(this.engine, this.groupCommit, attempt)
    transaction.contender?.releaseKeys()
    return true
  }
}
