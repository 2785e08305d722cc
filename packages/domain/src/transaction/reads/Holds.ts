/**
 * Decides when an attempt on an asynchronous store stops following the present, and holds its version.
 * `contention/readers.ts` says which transactions may.
 */
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { GroupCommit } from "../commits/GroupCommit.ts"
import { holdsFromStart, isLongReader, isReaderWithPolicy, readsMoreThan } from "../contention/readers.ts"
import type { EngineWithPast } from "../past/afterSnapshotLoss.ts"
import type { AsyncAttempt, HeldReads } from "./AsyncSnapshot.ts"
import { PastReader } from "./PastReader.ts"

/** A younger attempt rather runs again. Its retry fetches all its reads at once, and so mostly needs no stream of changes. */
const maxLostMillis = 50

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

  /** Returns what answers the reads of an attempt that holds its version, or is to hold it from its first read on. */
  readerOf(attempt: AsyncAttempt): HeldReads | undefined {
    const { snapshot } = attempt
    if (snapshot.state === "empty" && holdsFromStart(attempt.transaction) && !attempt.hasBodyEnded)
      snapshot.past ??= new PastReader(this.engine, this.groupCommit, attempt)
    return snapshot.past
  }

  /** Called when a commit has overwritten a read. Returns whether the attempt goes on at its version. */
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
    return isLongReader(attempt) && monotonicMillis(this.engine.clock) - firstReadMillis >= maxLostMillis
  }

  private tryToHold(attempt: AsyncAttempt): boolean {
    const { snapshot, transaction } = attempt
    // Any other state may never have been the store's newest while the transaction ran.
    const isStored = snapshot.state === "stored" && !snapshot.hasAssumptions
    if (!isStored || !attempt.active || attempt.hasBodyEnded || attempt.ending !== undefined) return false
    // A transaction sees the commits that its process has queued before it.
    if (!this.groupCommit.speculativeReads.hasAllUpTo(snapshot.queuedBefore, snapshot.version)) return false
    snapshot.past = new PastReader(this.engine, this.groupCommit, attempt)
    transaction.contender?.releaseKeys()
    return true
  }
}
