/**
 * Decides which transactions wait for a turn (`KeyTurns.ts`), and when.
 *
 * All other processes wait while a member fetches. So a writer first makes a *trial run* outside the turn, which finds out what
 * it reads. The turn then brings all of that. A transaction skips the trial run if those of its name have lately written, and
 * have run from memory. It then waits before its first read, and needs only one attempt.
 *
 * A slow body keeps the others waiting for long, so it gets a turn only after it has lost without one. A body that is too slow
 * for any turn is left to the priorities.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import type { Key } from "../../core/keys/Key.ts"
import { IsOutside } from "../../interop/sharedWork.ts"
import { IsYielding } from "../client/Policy.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Loss, Restart } from "../kernel/Ending.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { isChanged, mayBeHot } from "./HotKeys.ts"
import { KeyTurns, maxHoldMillis, type MemberCommit, type Need, type TurnEngine } from "./KeyTurns.ts"

/** A transaction that has had so many turns without a commit does without them. Its conflicts then earn it priority. */
const maxTurns = 3

/** A slow body gets a turn after so many conflicts with other processes. */
const slowBodyConflicts = 2

/** A transaction skips its trial run if those of its name delay a turn by fewer round trips than this, on average. */
const maxDirectCost = 0.5
const costWindow = 16
const maxNames = 1024

/** What the reader knows of an attempt. */
export interface TrialRun {
  /** What another attempt would probably read. */
  readonly reads: Reads
  /** What this one did not find in memory. */
  readonly fetched: Reads
  /** The time from its first read to the end of its body, in milliseconds. Later waits don't make a body slow. */
  readonly bodyMillis: number
}

interface Engine extends TurnEngine {
  trialRunOf(attempt: Attempt): TrialRun
  contenderOf(transaction: RunningTransaction): { readonly foreign: number; turns: number; releaseKeys(): void }
}

interface Commit extends MemberCommit {
  readonly version: number
  readonly isChained: boolean
  readonly writes: ReadonlyArray<unknown>
}

export class TurnPolicy {
  readonly turns: KeyTurns
  private readonly engine: Engine
  /** By the name of a transaction: the round trips by which its first attempts would have delayed a turn. */
  private readonly costs = new Map<string, number>()

  constructor(engine: Engine) {
    this.engine = engine
    this.turns = new KeyTurns(engine)
  }

  /** Returns what an attempt must wait for before its first read. */
  beforeFirstRead(transaction: RunningTransaction, reads: Reads): Effect.Effect<void> | undefined {
    const { hotKeys } = this.turns
    if (transaction.hasQueued || this.turns.has(transaction)) return undefined
    if (!reads.keys.some((key) => hotKeys.isHot(key)) || !this.mayWait(transaction)) return undefined
    // In the key's queue, a trial run would only delay the members of a turn.
    transaction.hasQueued = true
    const { label, number, options } = transaction
    if (label === undefined || number > 1 || options.readOnly === true) return undefined
    if ((this.costs.get(label) ?? Infinity) >= maxDirectCost) return undefined
    const keys = reads.keys.filter((key) => hotKeys.isWatched(key))
    return this.wait(transaction, { keys, reads })
  }

  /** Called when a body has ended. Returns the ending of its attempt if that must wait for a turn instead of committing. */
  afterBody(attempt: Attempt, isWriting: boolean): Restart | undefined {
    const { hotKeys } = this.turns
    if (hotKeys.isEmpty) return undefined
    hotKeys.sweep(this.now)
    const keys = hotKeys.readBy(attempt.journal)
    if (!keys.some((key) => hotKeys.isHot(key))) return undefined
    const { transaction } = attempt
    const run = this.engine.trialRunOf(attempt)
    if (transaction.number === 1) this.noteCost(transaction, isWriting ? this.costOf(transaction, keys, run) : 1)
    return isWriting ? restartAfter(this.waitAfter(attempt, keys, run)) : undefined
  }

  /** Called when the store has rejected a commit, because another process has the turn on `key`. */
  afterRejection(attempt: Attempt, key: Key): Restart | undefined {
    const { hotKeys } = this.turns
    hotKeys.noteLoss(key, true, this.now)
    const keys = [...new Set([key, ...hotKeys.readBy(attempt.journal)])]
    return restartAfter(this.waitAfter(attempt, keys, this.engine.trialRunOf(attempt), true))
  }

  /** Called after each real conflict with another process. */
  noteConflict({ journal }: Attempt, { keys }: Loss): void {
    if (this.engine.backend.capabilities.hasKeyTurns !== true) return
    for (const { key } of keys) {
      const entry = journal.find(key)
      this.turns.hotKeys.noteLoss(key, entry !== undefined && isChanged(entry), this.now)
    }
  }

  /** Returns what a writer must wait for after a loss. If its body was cut short, it makes another trial run first. */
  afterLoss(attempt: Attempt): Effect.Effect<void> | undefined {
    const { hotKeys } = this.turns
    const { hasBodyEnded, journal, transaction } = attempt
    if (hotKeys.isEmpty || !transaction.isWriter || (!hasBodyEnded && transaction.number === 1)) return undefined
    const keys = hotKeys.readBy(journal)
    if (!keys.some((key) => hotKeys.isHot(key))) return undefined
    return this.waitAfter(attempt, keys, this.engine.trialRunOf(attempt))
  }

  /** Called when a commit has joined the queue, before its batch is sent. */
  noteQueued({ journal, transaction }: Attempt, commit: Commit): void {
    if (this.engine.backend.capabilities.hasKeyTurns !== true) return
    const { turns } = this
    if (commit.writes.length === 0) return turns.leave(transaction)
    // A chain of commits wins or loses as one.
    const isWin = !turns.has(transaction) && !commit.isChained
    const isUpdate = journal.entries.some((entry) => entry.read && isChanged(entry) && mayBeHot(entry.key))
    if (isUpdate && this.mayWait(transaction)) commit.turn = "obeys"
    turns.leave(transaction, commit)
    if (turns.hotKeys.isEmpty) return
    const keys = turns.hotKeys.readBy(journal)
    if (keys.length === 0) return
    commit.observe(() => {
      if (commit.status !== "committed") return
      for (const key of keys)
        turns.hotKeys.noteCommit(key, { version: commit.version, isWritten: isChanged(journal.find(key)!), isWin })
    })
  }

  private waitAfter({ transaction }: Attempt, keys: ReadonlyArray<Key>, run: TrialRun, isRejected = false) {
    if (this.turns.has(transaction) || !this.mayWait(transaction)) return undefined
    const { reads } = run
    // A turn saves the body its fetches.
    const bodyMillis = run.bodyMillis - 2 * transaction.roundTrips * this.engine.groupCommit!.batchMillis
    if (bodyMillis < this.turns.slowMillis) return this.wait(transaction, { keys, reads })
    this.noteCost(transaction, costWindow)
    const contender = this.engine.contenderOf(transaction)
    if (2 * bodyMillis > maxHoldMillis || transaction.options.escalate === false) contender.turns = maxTurns
    else if (isRejected || contender.foreign >= slowBodyConflicts)
      return this.wait(transaction, { keys, reads, bodyMillis })
    return undefined
  }

  private wait(transaction: RunningTransaction, need: Need): Effect.Effect<void> {
    const contender = this.engine.contenderOf(transaction)
    return Effect.suspend(() => {
      contender.releaseKeys()
      return Effect.map(this.turns.wait(transaction, need), (hasTurn) => {
        contender.turns = hasTurn ? contender.turns + 1 : maxTurns
        transaction.hasQueued = false
      })
    })
  }

  /** A transaction with priority has others wait for it. The body of an external one may be slow, and hold locks of its own. */
  private mayWait({ contender, context, options }: RunningTransaction): boolean {
    if (contender !== undefined && (contender.isPrioritized || contender.turns >= maxTurns)) return false
    // A member may be waiting for this transaction in its body, and the next turn waits for that member.
    if (this.turns.hasMembers && Context.get(context, IsOutside)) return false
    return options.external === undefined && !Context.get(context, IsYielding)
  }

  /** Outside a turn, one round trip may have fetched the hot keys. The turn brings these anyway. */
  private costOf(transaction: RunningTransaction, keys: ReadonlyArray<Key>, { fetched }: TrialRun): number {
    const hasFetchedHotKey = transaction.isOneOperation || fetched.keys.some((key) => keys.includes(key))
    const isFirstFree = hasFetchedHotKey && !this.turns.has(transaction)
    return Math.max(transaction.roundTrips - Number(isFirstFree), 0)
  }

  private noteCost({ label }: RunningTransaction, cost: number): void {
    if (label === undefined) return
    if (this.costs.size >= maxNames) this.costs.clear()
    const before = this.costs.get(label) ?? cost
    this.costs.set(label, before + (cost - before) / costWindow)
  }

  private get now(): number {
    return monotonicMillis(this.engine.clock)
  }
}

const restartAfter = (first: Effect.Effect<void> | undefined): Restart | undefined =>
  first && { _tag: "Restart", reason: "it had waited for its turn on a hot key", first }
