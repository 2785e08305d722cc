/**
 * One turn of this process on some hot ranges: a short lease during which only its transactions write them. A store
 * with `hasKeyTurns` grants the turn in its reply to a read. If the store grants none, the process gets the turn by
 * writing a priority cell, which makes the writers of other processes wait (`SharedPriority.ts`). The call that gets
 * the turn also fetches what its members will read.
 *
 * A member *holds* all its ranges from its first read of one of them until its commit is queued. Several members can
 * hold a range together if they only read it. So members that would conflict run one after the other, and each sees the
 * writes of the one before. All other members run concurrently.
 *
 * `TurnQueue.ts` creates a turn and calls `run`. The turn is acquired, starts its members, and ends when their commits have
 * an outcome. docs/internals/TURNS.md has the whole picture.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { TurnRequest, Write } from "../../core/commits/Commit.ts"
import { Footprint } from "../../core/commits/Footprint.ts"
import { concat, distinct, noReads, rangeOf, type Reads, sizeOf } from "../../core/commits/Reads.ts"
import { maxTurnWaitMillis, turnLeaseMillis } from "../../core/commits/Turns.ts"
import type { Version } from "../../core/commits/Version.ts"
import { channelOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { OutdatedRead } from "../kernel/AbortReason.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { PrioritizingEngine } from "./HeldPriority.ts"
import type { HotRange } from "./HotRanges.ts"

/**
 * Members may begin only within this many milliseconds after the start of the turn. Transactions that have not begun by
 * then stay in the turn queue.
 */
const admissionMillis = turnLeaseMillis / 10

/** A turn has time for a body of this length, in milliseconds. The rest of its lease is for the commit. */
export const maxBodyMillis = turnLeaseMillis * 0.65

/**
 * A turn is slow if its bodies take longer than this factor times the commit latency, or if the time since its request
 * exceeds the factor squared times that latency.
 */
const slowTurnFactor = 6

/** The maximum number of members of a turn, and of keys and ranges that it fetches for them. */
export const maxMembers = 256
const maxReads = 4096

/** The maximum number of rows of a range that a member reads ahead for the others. */
const maxRowsAhead = 1024

/** A transaction in the turn queue. */
export interface Ticket {
  readonly transaction: RunningTransaction
  readonly hotRanges: ReadonlyArray<HotRange>
  /**
   * The ranges that the transaction has changed in its trial run, the attempt that shows what it reads and writes.
   * `undefined` if the transaction has made no trial run.
   */
  readonly changed: ReadonlyArray<HotRange> | undefined
  /** What it will probably read. */
  readonly reads: Reads
  /**
   * Whether the transaction has conflicted in an earlier turn, with a writer that the store's turns don't stop. Its
   * next turn then also writes a priority cell.
   */
  readonly needsCell: boolean
  /**
   * Set only for a transaction that commits with the user's SQL. It must not wait for its ranges while its SQL
   * transaction is open. So it holds them from its start, but at most for this many milliseconds. Bodies that use their
   * ranges only at their end can then still overlap.
   */
  readonly holdMillis: number | undefined
  readonly resume: () => void
  /**
   * Called if the turn ends while the transaction's body still runs. `isExcused` says that the body is not to blame: it
   * is waiting for other members, or the whole process has stalled.
   */
  readonly onExpiry: (isExcused: boolean) => void
  /**
   * The turn that has started this transaction. `wasOldest` is set if the transaction was the oldest of the waiters for
   * which the process asked for a turn.
   */
  turn?: Turn
  wasOldest?: true
}

/** A member's `PendingCommit`, as the turn uses it. The turn sets `turn` to `"ends"` on its last commit. */
export interface MemberCommit {
  readonly status: "queued" | "sent" | "committed" | "failed"
  readonly writes: ReadonlyArray<Write>
  turn: "obeys" | "ends" | undefined
  turnNumber: number | undefined
  observe(observer: () => void): void
}

export interface TurnEngine extends PrioritizingEngine {
  readonly groupCommit:
    | { readonly batchMillis: number; gatheringTurns: number; noticeVersion(version: Version): void }
    | undefined
}

export class Turn {
  readonly hotRanges: ReadonlySet<HotRange>
  /** Tells this turn from the other turns that this process has at the same time. */
  readonly turnNumber: number
  /**
   * The waiters that this turn may still start. `members` has those that it has started, and whose bodies still run.
   */
  private admitted: ReadonlyArray<Ticket> = []
  readonly members = new Set<Ticket>()
  /** What later members will read. The next fetch of any member brings it along (`reads/Fetcher.ts`). */
  expected: Reads = noReads
  /** The start keys of the ranges in which a member has read ahead. */
  private readonly rangesReadAhead = new Set<Key>()
  /** The key of the priority cell that the process has written for this turn, if any. */
  sharedKey: Key | undefined = undefined
  /**
   * Whether the store may have granted the turn. This stays true if the request fails, because the store may have
   * granted the turn before the failure.
   */
  isInStore = false
  private readonly engine: TurnEngine
  private readonly waiters: Set<Ticket>
  /** The members that hold their ranges, and those that wait for them in the middle of their bodies. */
  private readonly holders = new Set<Ticket>()
  private readonly blocked = new Map<Ticket, Deferred.Deferred<void>>()
  private readonly commits: Array<MemberCommit> = []
  /** Completed when the last member has left. */
  private readonly allLeft = Deferred.makeUnsafe<void>()
  private readonly askedMillis: number
  private startMillis = Infinity
  private isStarting = false

  constructor(engine: TurnEngine, waiters: Set<Ticket>, hotRanges: ReadonlySet<HotRange>, turnNumber: number) {
    this.engine = engine
    this.waiters = waiters
    this.hotRanges = hotRanges
    this.turnNumber = turnNumber
    this.askedMillis = this.now
  }

  /** Whether a body may still begin. */
  get isOpen(): boolean {
    return this.admitted.length > 0 && this.now < this.startMillis + admissionMillis
  }

  /** Whether a member has written one of these keys, or into one of these ranges. */
  hasWritten({ keys, ranges }: OutdatedRead): boolean {
    const changed = Footprint.ofTurn([...keys.map(({ key }) => rangeOf(key)), ...ranges])
    return this.commits.some(({ writes }) => changed.overlapsWrites(writes))
  }

  /**
   * Acquires the turn, runs its members, and ends it. `dismissWaiters` lets the remaining waiters continue without a
   * turn.
   */
  run(dismissWaiters: () => void): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      const { engine } = this
      if (Exit.isFailure(yield* Effect.exit(this.acquire()))) dismissWaiters()
      else yield* this.runMembers()
      const last = this.commits.at(-1)
      // No member has written anything, as when a product is sold out. The remaining waiters will probably not write
      // either, so they continue immediately instead of waiting for further turns.
      if (last !== undefined && !this.isOpen && this.commits.every(({ writes }) => writes.length === 0))
        dismissWaiters()
      if (last !== undefined) yield* Effect.callback<void>((resume) => last.observe(() => resume(Effect.void)))
      for (const range of this.hotRanges) range.version = Math.max(engine.lastVersion, engine.changedVersion)
      const hasEnded = this.commits.some(({ status, turn }) => turn === "ends" && status === "committed")
      // If no commit has ended the turn in the store, a separate call must end it.
      if (this.isInStore && !hasEnded)
        yield* Effect.exit(withTurnTimeout(engine.backend.read({ ...noReads, turn: this.requestFor([]) })))
    })
  }

  /**
   * Marks the ranges as slow for a while if this turn is slow (`slowTurnFactor`). Slow ranges get turns of their own,
   * so that they don't delay unrelated data.
   */
  noteIfSlow(): void {
    const { askedMillis, engine, now, startMillis } = this
    const millis = slowTurnFactor * engine.groupCommit!.batchMillis
    if (now - startMillis > millis || now - askedMillis > slowTurnFactor * millis)
      for (const range of this.hotRanges) range.slowUntilMillis = now + turnLeaseMillis
  }

  private acquire(): Effect.Effect<void, unknown> {
    return Effect.gen({ self: this }, function* () {
      const { backend, groupCommit, sharedPriority } = this.engine
      const tickets = this.eligibleWaiters()
      if (tickets[0] !== undefined) tickets[0].wasOldest = true
      const reads = backend.readCache === undefined ? noReads : readsOf(tickets)
      backend.readCache?.expectTurn?.(reads)
      const footprint = Footprint.ofTurn(this.hotRanges)
      if (backend.capabilities.hasKeyTurns === true) {
        this.isInStore = true
        // The request for the turn also reads the priority cells. Otherwise the members could violate a priority that
        // began during the wait.
        const reply = yield* withTurnTimeout(
          sharedPriority.readCells({ ...reads, turn: this.requestFor([...this.hotRanges]) })
        )
        this.isInStore = reply.hasTurn === true
        groupCommit!.noticeVersion(reply.version)
      }
      if (!this.isInStore || tickets.some(({ needsCell }) => needsCell) || (yield* sharedPriority.isWanted(footprint)))
        yield* sharedPriority.acquire(this, footprint, footprint, reads)
    })
  }

  /** Each request ends the previous turn with this number, so a request without ranges only ends the turn. */
  private requestFor(hotRanges: ReadonlyArray<HotRange>): TurnRequest {
    return { client: this.engine.clientId, turnNumber: this.turnNumber, keys: hotRanges.map(({ start }) => start) }
  }

  /** Returns the oldest waiters whose ranges all belong to this turn. */
  private eligibleWaiters(): ReadonlyArray<Ticket> {
    const covered: Array<Ticket> = []
    for (const ticket of this.waiters)
      if (ticket.hotRanges.every((range) => this.hotRanges.has(range)) && covered.push(ticket) === maxMembers) break
    return covered
  }

  /** Starts the members, and waits until all have left or the time of the turn is over. */
  private runMembers(): Effect.Effect<void> {
    const contested = [...this.hotRanges].filter((range) => this.hasChangedElsewhere(range))
    this.engine.stats.turns++
    this.engine.groupCommit!.gatheringTurns++
    this.admitted = this.eligibleWaiters()
    this.startMillis = this.now
    this.startMembers()
    // Some members have skipped their trial run, because earlier transactions with their label were fast. If such a
    // member is slow after all, it leaves the turn early, and its attempt counts as the trial run.
    const first = this.expireAfter(admissionMillis, ({ changed }) => changed === undefined)
    return Effect.map(
      Effect.andThen(first, () => this.expireAfter(maxBodyMillis, () => true)),
      () => {
        for (const range of this.hotRanges) range.noteTurn(contested.includes(range), this.askedMillis, this.now)
        this.noteIfSlow()
      }
    )
  }

  /**
   * Waits until all members have left, but at most `millis`. Then admits no more, and removes the members that `isDue`
   * selects.
   */
  private expireAfter(millis: number, isDue: (ticket: Ticket) => boolean): Effect.Effect<void> {
    if (this.members.size === 0) return Effect.void
    return Effect.map(Effect.timeoutOption(Deferred.await(this.allLeft), millis), () => {
      this.admitted = []
      for (const ticket of [...this.members].filter(isDue)) {
        ticket.onExpiry(this.blocked.has(ticket) || this.now > this.startMillis + turnLeaseMillis)
        this.leave(ticket)
      }
    })
  }

  /** Whether another process may have changed the range since this process last had a turn on it. */
  private hasChangedElsewhere(range: HotRange): boolean {
    const { readCache } = this.engine.backend
    const version = readCache?.version() ?? this.engine.gaps.foreign
    if (version <= range.version) return false
    const commits = readCache?.recentKeys?.(range.version, version, [channelOf(range)]) ?? []
    return commits.length === 0 || commits.some((keys) => keys.some((key) => range.start <= key && key < range.end))
  }

  /**
   * Lets a member hold its ranges, before it reads one of them. If another member is in the way, returns an effect that
   * waits until the ranges are free.
   */
  hold(ticket: Ticket): Effect.Effect<void> | undefined {
    if (ticket.holdMillis !== undefined) return undefined
    if (!this.blocked.has(ticket)) {
      if (this.holders.has(ticket) || this.mayHold(ticket)) return void this.holders.add(ticket)
      this.blocked.set(ticket, Deferred.makeUnsafe())
    }
    return Deferred.await(this.blocked.get(ticket)!)
  }

  /**
   * Called when a member has read the first `limit` rows of a range. If further members change that range, they usually
   * want the following rows, for example when each books the first free seat. `keysOf` returns the keys to prefetch for
   * a given number of rows. It may suspend the member, which then calls this again.
   */
  readAhead(name: Key, limit: number, keysOf: (rows: number) => ReadonlyArray<Key>): void {
    if (this.rangesReadAhead.has(name) || ![...this.hotRanges].some(({ start }) => start === name)) return
    const takers = this.admitted.filter(({ changed, hotRanges }) =>
      (changed ?? hotRanges).some(({ start }) => start === name)
    )
    const rows = Math.min(limit * takers.length, maxRowsAhead)
    if (rows > limit) this.expected = concat(this.expected, { keys: keysOf(rows), ranges: [] })
    this.rangesReadAhead.add(name)
  }

  private mayHold(ticket: Ticket): boolean {
    for (const holder of this.holders)
      if (changesRangeOf(holder, ticket) || changesRangeOf(ticket, holder)) return false
    return true
  }

  private unblock(ticket: Ticket): void {
    const held = this.blocked.get(ticket)
    if (this.blocked.delete(ticket)) Deferred.doneUnsafe(held!, Effect.void)
  }

  /** Removes a member, whose body has ended or run out of time, and starts those that have waited for its ranges. */
  leave(ticket: Ticket, commit?: MemberCommit): void {
    if (!this.members.delete(ticket)) return
    if (commit !== undefined) this.commits.push(commit)
    for (const range of ticket.hotRanges) range.users--
    this.holders.delete(ticket)
    this.startMembers()
    this.unblock(ticket)
  }

  /**
   * Starts or unblocks every transaction that can continue now. Most members run to their end inside `resume`, and so
   * call this method again through `leave`. That inner call returns immediately, and the loop here continues, which
   * keeps the stack flat.
   */
  private startMembers(): void {
    if (this.isStarting) return
    this.isStarting = true
    for (let ticket = this.next(); ticket !== undefined; ticket = this.next()) {
      const { changed, holdMillis } = ticket
      if (this.blocked.has(ticket) || changed === undefined || holdMillis !== undefined) this.holders.add(ticket)
      if (holdMillis !== undefined && holdMillis < admissionMillis)
        this.engine.fork(Effect.map(Effect.sleep(holdMillis), () => this.holders.delete(ticket) && this.startMembers()))
      if (!this.waiters.delete(ticket)) this.unblock(ticket)
      else {
        this.members.add(ticket)
        ticket.turn = this
        ticket.resume()
      }
    }
    this.isStarting = false
    if (this.members.size === 0) this.endWithLastBatch()
  }

  private next(): Ticket | undefined {
    for (const ticket of this.blocked.keys()) if (this.members.has(ticket) && this.mayHold(ticket)) return ticket
    return this.isOpen ? this.admitted.find((ticket) => this.waiters.has(ticket) && this.mayHold(ticket)) : undefined
  }

  /**
   * Lets the last commit end the turn in the store if it is not sent yet, which saves a call. Otherwise `run` ends the
   * turn.
   */
  private endWithLastBatch(): void {
    const last = this.commits.findLast(({ writes }) => writes.length > 0)
    if (this.isInStore && last?.status === "queued") {
      last.turn = "ends"
      last.turnNumber = this.turnNumber
    }
    if (this.sharedKey !== undefined) this.engine.sharedPriority.release(this.sharedKey)
    this.engine.groupCommit!.gatheringTurns--
    Deferred.doneUnsafe(this.allLeft, Effect.void)
  }

  private get now(): number {
    return monotonicMillis(this.engine.clock)
  }
}

const withTurnTimeout = <A, E>(call: Effect.Effect<A, E>) => Effect.timeout(call, maxTurnWaitMillis + turnLeaseMillis)

/**
 * A transaction whose body has outlasted a turn writes a priority cell, and then sleeps so that other processes can
 * notice the cell. Returns the length of that sleep. Later turns learn of the cell when they are granted, so the sleep
 * need only cover a running turn. For writers that take no turns, it lasts at least half of the body's overrun. So the
 * wasted turn and the sleep together block others for at most about one run of the body.
 */
export const noticeAfterTurn = ({ groupCommit }: TurnEngine, bodyMillis: number): number =>
  Math.max(slowTurnFactor * groupCommit!.batchMillis, (bodyMillis - admissionMillis - maxBodyMillis) / 2)

const changesRangeOf = ({ changed, hotRanges }: Ticket, other: Ticket): boolean =>
  (changed ?? hotRanges).some((range) => other.hotRanges.includes(range))

const readsOf = (tickets: ReadonlyArray<Ticket>): Reads => {
  let size = 0
  const all = tickets.map(({ reads }) => reads).filter((reads) => (size += sizeOf(reads)) <= maxReads)
  return distinct({ keys: all.flatMap(({ keys }) => keys), ranges: all.flatMap(({ ranges }) => ranges) })
}
