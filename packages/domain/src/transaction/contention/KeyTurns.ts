/**
 * Lets this process take turns with others on hot keys (`HotKeys.ts`). This affects speed and fairness, never correctness: the
 * store validates each commit as ever. docs/internals/TURNS.md has the whole picture.
 *
 * A writer that has read a hot key would probably lose its commit. So it waits for a turn instead, which is no conflict. The
 * process asks for one turn on the keys of all its waiting writers. The call that gets the turn also brings the read cache up
 * to date. These writers are the *members* of the turn. They run from memory, each on the writes of the one before, and their
 * last batch ends the turn. So a turn is two calls, however many members it has.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { ReadReply } from "../../core/commits/Commit.ts"
import { concat, noReads, type Reads, sizeOf } from "../../core/commits/Reads.ts"
import { maxTurnKeys, maxTurnWaitMillis, turnLeaseMillis } from "../../core/commits/Turns.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import { HotKeys } from "./HotKeys.ts"

/** A body is *slow* if it takes longer than so many batches, and so many milliseconds. */
const slowBatches = 6
const minSlowMillis = 20

/** A turn waits at most so long for the bodies of its members, in milliseconds. The rest of its lease is for their commit. */
export const maxHoldMillis = turnLeaseMillis / 2

/** Further writers wait for the next turn, so that the bodies of one fit into its lease. */
const maxMembers = 256

/** The call that gets a turn fetches at most so many keys and ranges for its members. */
const maxReads = 4096

/** A commit of a member. */
export interface MemberCommit {
  readonly position: number
  readonly status: "queued" | "sent" | "committed" | "failed"
  turn: "obeys" | "ends" | undefined
  observe(observer: () => void): void
}

export interface TurnEngine extends StoreClient {
  readonly groupCommit:
    | { readonly batchMillis: number; isGathering: boolean; noticeVersion(version: Version): void }
    | undefined
  /** Called after each wait for a turn. */
  noteTurnWait(transaction: RunningTransaction, millis: number): void
}

/** What a transaction needs of a turn. */
export interface Need {
  readonly keys: ReadonlyArray<Key>
  /** What it will probably read. */
  readonly reads: Reads
  /** Only for a slow body: how long it has taken, in milliseconds. */
  readonly bodyMillis?: number | undefined
}

interface Waiter extends Need {
  readonly transaction: RunningTransaction
  readonly sinceMillis: number
  readonly resume: (hasTurn: boolean) => void
}

export class KeyTurns {
  readonly hotKeys = new HotKeys()
  private readonly engine: TurnEngine
  /** The oldest first. */
  private readonly waiters = new Set<Waiter>()
  /** The members of the present turn whose bodies still run, and the newest commit of the others. */
  private readonly members = new Set<RunningTransaction>()
  private lastCommit: MemberCommit | undefined = undefined
  /** Done when no member runs any more. */
  private membersLeft = Deferred.makeUnsafe<void>()
  /** Set while `takeTurns` runs. */
  private idle: Deferred.Deferred<void> | undefined = undefined
  /** The start of the last turn, and how long that turn took. */
  private last: { readonly version: Version; readonly startMillis: number; millis: number } | undefined = undefined

  constructor(engine: TurnEngine) {
    this.engine = engine
  }

  /** From which time on a body is slow, in milliseconds. A turn waits so long for a member that is not known to be. */
  get slowMillis(): number {
    return Math.min(Math.max(slowBatches * this.engine.groupCommit!.batchMillis, minSlowMillis), maxHoldMillis)
  }

  get hasMembers(): boolean {
    return this.members.size > 0
  }

  has(transaction: RunningTransaction): boolean {
    return this.hasMembers && this.members.has(transaction)
  }

  /** Waits until a transaction is a member of a turn. Returns `false` if it must do without. */
  wait(transaction: RunningTransaction, need: Need): Effect.Effect<boolean> {
    return Effect.callback((resume) => {
      if (this.engine.isClosing) return resume(Effect.succeed(false))
      const waiter: Waiter = {
        ...need,
        transaction,
        keys: need.keys.slice(0, maxTurnKeys),
        sinceMillis: this.now,
        resume: (hasTurn) => resume(Effect.succeed(hasTurn))
      }
      this.waiters.add(waiter)
      if (this.idle === undefined) {
        this.idle = Deferred.makeUnsafe()
        // The fiber starts in a later task, so the writers that the same response has woken share the turn.
        this.engine.fork(this.takeTurns)
      }
      return Effect.sync(() => void this.waiters.delete(waiter))
    })
  }

  /** Called when a member has queued its commit, before that is sent. Or without a commit, when it needs the turn no longer. */
  leave(transaction: RunningTransaction, commit?: MemberCommit): void {
    if (this.members.size === 0 || !this.members.delete(transaction)) return
    if (commit !== undefined && commit.position > (this.lastCommit?.position ?? -1)) this.lastCommit = commit
    if (this.members.size === 0) this.endWithLastCommit()
  }

  private endWithLastCommit(): void {
    this.members.clear()
    this.engine.groupCommit!.isGathering = false
    if (this.lastCommit?.status === "queued") this.lastCommit.turn = "ends"
    Deferred.doneUnsafe(this.membersLeft, Effect.void)
  }

  /** Takes one turn after the other, while transactions wait. A call that asks for a turn also ends the one before. */
  private readonly takeTurns: Effect.Effect<void> = Effect.gen({ self: this }, function* () {
    for (let mayHaveTurn = false; mayHaveTurn || this.waiters.size > 0;) {
      const { keys, reads } = this.nextRequest()
      const reply = yield* this.ask(keys, reads)
      // A read may fail after it has got its turn, for example because its response is too large.
      mayHaveTurn = reply === undefined ? keys.length > 0 : reply.hasTurn === true && (yield* this.use(keys, reply))
      if (reply?.hasTurn !== true && keys.length > 0) this.dismissWaiters()
      yield* this.whileWaitersArrive(-1)
    }
    Deferred.doneUnsafe(this.idle!, Effect.void)
    this.idle = undefined
  })

  /** The callers whose commits have just ended may come back at once. Waits until a turn of the event loop brings no further one. */
  private whileWaitersArrive(before: number): Effect.Effect<void> {
    const { size } = this.waiters
    return size > before && size < maxMembers
      ? Effect.flatMap(Effect.yieldNow, () => this.whileWaitersArrive(size))
      : Effect.void
  }

  private nextRequest(): { readonly keys: ReadonlyArray<Key>; readonly reads: Reads } {
    let keys = new Set<Key>()
    let reads = noReads
    for (const waiter of this.firstWaiters()) {
      const more = new Set([...keys, ...waiter.keys])
      if (more.size > maxTurnKeys) break
      keys = more
      if (sizeOf(reads) + sizeOf(waiter.reads) <= maxReads) reads = concat(reads, waiter.reads)
    }
    return { keys: [...keys], reads }
  }

  /** Without keys, this only ends the turn. If the store fails or dies, transactions learn that from their own calls. */
  private ask(keys: ReadonlyArray<Key>, reads: Reads): Effect.Effect<ReadReply | undefined> {
    const { backend, clientId } = this.engine
    const turn = { client: clientId, keys }
    return backend
      .read({ keys: [...new Set([...keys, ...reads.keys])], ranges: reads.ranges, turn })
      .pipe(
        Effect.timeoutOption(maxTurnWaitMillis + turnLeaseMillis),
        Effect.matchCause({ onSuccess: Option.getOrUndefined, onFailure: () => undefined })
      )
  }

  /** Runs the members of a turn that has come. Returns whether the store may still hold the turn afterwards. */
  private use(keys: ReadonlyArray<Key>, reply: ReadReply): Effect.Effect<boolean> {
    return Effect.gen({ self: this }, function* () {
      const admitted = this.membersOf(new Set(keys))
      const turn = this.noteStart(keys, admitted, reply)
      if (admitted.length === 0) return true
      for (const { transaction } of admitted) this.members.add(transaction)
      this.membersLeft = Deferred.makeUnsafe()
      this.engine.groupCommit!.isGathering = true
      this.resume(admitted, true)
      yield* this.awaitMembers(this.slowMillis + 2 * (admitted.at(-1)!.bodyMillis ?? 0), turn.startMillis)
      this.endWithLastCommit()
      const commit = this.lastCommit
      this.lastCommit = undefined
      if (commit === undefined) return true
      yield* Effect.callback<void>((resume) => commit.observe(() => resume(Effect.void)))
      turn.millis = this.now - turn.startMillis
      return commit.status !== "committed" || commit.turn !== "ends"
    })
  }

  /** Members that queue for a key run one after the other. So this waits as long as one leaves in each `stepMillis`. */
  private awaitMembers(stepMillis: number, startMillis: number): Effect.Effect<void> {
    const { size } = this.members
    const millis = Math.min(stepMillis, startMillis + maxHoldMillis - this.now)
    if (size === 0 || millis <= 0) return Effect.void
    return Effect.flatMap(Effect.timeoutOption(Deferred.await(this.membersLeft), millis), () =>
      this.members.size < size ? this.awaitMembers(stepMillis, startMillis) : Effect.void
    )
  }

  private firstWaiters(): ReadonlyArray<Waiter> {
    const first: Array<Waiter> = []
    for (const waiter of this.waiters.values()) if (first.push(waiter) === maxMembers) break
    return first
  }

  /** A slow member would lose to any that commits while it runs. So it comes last, and a turn has only one. */
  private membersOf(held: ReadonlySet<Key>): ReadonlyArray<Waiter> {
    const covered = this.firstWaiters().filter(({ keys }) => keys.every((key) => held.has(key)))
    const slow = covered.filter(({ bodyMillis }) => bodyMillis !== undefined)
    return [...covered.filter(({ bodyMillis }) => bodyMillis === undefined), ...slow.slice(0, 1)]
  }

  /** Tells `hotKeys` which keys have just changed. Cells have no times, so it estimates these from the pace of versions. */
  private noteStart(keys: ReadonlyArray<Key>, admitted: ReadonlyArray<Waiter>, { cells, version }: ReadReply) {
    const { engine, last, now } = this
    engine.stats.turns++
    engine.groupCommit!.noticeVersion(version)
    if (last !== undefined) {
      const commitsPerTurn = ((version - last.version) * last.millis) / (now - last.startMillis)
      const changes = keys.map((key, i) => {
        const changed = cells[i]?.version ?? 0
        return { key, version: changed, ageInTurns: (version - changed + 1) / commitsPerTurn }
      })
      this.hotKeys.noteTurn(
        changes,
        admitted.map((waiter) => waiter.keys),
        now
      )
    }
    return (this.last = { version, startMillis: now, millis: last?.millis ?? 0 })
  }

  private resume(waiters: ReadonlyArray<Waiter>, hasTurn: boolean): void {
    const { now } = this
    for (const waiter of waiters) {
      // A member that has run before may have interrupted this one.
      if (!this.waiters.delete(waiter)) this.leave(waiter.transaction)
      else {
        this.engine.noteTurnWait(waiter.transaction, now - waiter.sinceMillis)
        waiter.resume(hasTurn)
      }
    }
  }

  /** Lets all transactions that wait go on without a turn. */
  dismissWaiters(): void {
    this.hotKeys.clear()
    this.resume([...this.waiters], false)
  }

  /** Waits until the process has ended its turn. Otherwise other processes would wait for the end of its lease. */
  readonly close: Effect.Effect<void> = Effect.suspend(() => {
    const { engine, idle } = this
    if (idle === undefined) return Effect.void
    this.dismissWaiters()
    return Effect.ignore(engine.grace.waitUnlessDown(Effect.timeoutOption(Deferred.await(idle), turnLeaseMillis)))
  })

  private get now(): number {
    return monotonicMillis(this.engine.clock)
  }
}
