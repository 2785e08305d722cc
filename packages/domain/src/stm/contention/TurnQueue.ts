/**
 * The queue in which the writers of this process wait for data that other processes want, too. It is served oldest
 * first, in turns (`Turn.ts`). A waiter never leaves the queue because it has waited long. The more writers wait, the
 * more of them share each turn, so a backlog drains.
 *
 * This affects speed and fairness, never correctness. docs/internals/TURNS.md has the whole picture.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Range } from "../../core/commits/Commit.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import { maxClientTurns, maxTurnKeys, turnLeaseMillis } from "../../core/commits/Turns.ts"
import type { Key } from "../../core/keys/Key.ts"
import { averageWindow, groupsOf, HotRanges, HotRange } from "./HotRanges.ts"
import { maxMembers, type MemberCommit, type Ticket, Turn, type TurnEngine } from "./Turn.ts"

/** The maximum size of `costsByLabel`. When it is reached, the map is cleared. */
const maxLabels = 1024

/**
 * A made-up range that makes all fast waiters share one turn. A range is *slow* for a while after a turn on it has
 * taken long. `plan` adds this range to each waiter that has no slow range, and waiters with a common range share a
 * turn. In a benchmark of orders, a separate turn for each warehouse took twice the CPU time.
 */
const fastGroupRange = /* @__PURE__ */ new HotRange({ start: "", end: "" })

export class TurnQueue {
  readonly hotRanges = new HotRanges()
  private readonly engine: TurnEngine
  private readonly waiters = new Set<Ticket>()
  /**
   * The turns that the process has or has asked for, each with a `Deferred` for its end. No two have a range in common.
   */
  private readonly turns = new Map<Turn, Deferred.Deferred<void>>()
  private isPlanning = false
  /**
   * For each label of transactions: by how many round trips such a transaction would delay its turn on average, if it
   * made no trial run.
   */
  private readonly costsByLabel = new Map<string, number>()

  constructor(engine: TurnEngine) {
    this.engine = engine
  }

  get hasMembers(): boolean {
    return this.turns.size > 0 && [...this.turns.keys()].some(({ members }) => members.size > 0)
  }

  hotRangesAmong(reads: Reads): ReadonlyArray<HotRange> {
    return this.hotRanges.among(reads, monotonicMillis(this.engine.clock))
  }

  heat(range: Range): void {
    this.hotRanges.heat(range, monotonicMillis(this.engine.clock))
  }

  /** Returns about how many members the next turn will have on the range that starts at `name`. */
  countFor(name: Key): number {
    return this.turns.size === 0
      ? 0
      : Math.min(this.hotRangesAmong({ keys: [name], ranges: [] })[0]?.users ?? 0, maxMembers)
  }

  /**
   * Whether a transaction should run once before it waits for a turn, so that its turn can fetch its reads ahead. The
   * result is false only if earlier transactions with this label would not have delayed a turn.
   */
  needsTrialRun(label: string | undefined): boolean {
    return label === undefined || Math.round(this.costsByLabel.get(label) ?? 1) > 0
  }

  noteCost(label: string | undefined, cost: number): void {
    if (label === undefined) return
    if (this.costsByLabel.size >= maxLabels) this.costsByLabel.clear()
    const before = this.costsByLabel.get(label) ?? cost
    this.costsByLabel.set(label, before + (cost - before) / averageWindow)
  }

  /** The caller must call `leave`, also after an interruption. */
  join(ticket: Ticket): void {
    this.waiters.add(ticket)
    for (const range of ticket.hotRanges) range.users++
    // If a current turn has this waiter's first range, the waiter can't get a turn yet, and the end of that turn plans
    // anyway.
    if (![...this.turns.keys()].some(({ hotRanges }) => hotRanges.has(ticket.hotRanges[0]!))) this.planSoon()
  }

  /**
   * Takes a transaction out of the queue, or out of its turn. `commit` is given if it is a member that has queued its
   * commit, which is not sent yet.
   */
  leave(ticket: Ticket, commit?: MemberCommit): void {
    if (!this.waiters.delete(ticket)) return ticket.turn?.leave(ticket, commit)
    for (const range of ticket.hotRanges) range.users--
    this.planSoon()
  }

  /**
   * Plans the next turns after a moment. One response often wakes many callers, and they should share a turn. So this
   * yields twice, and then again as long as further waiters arrive.
   */
  private planSoon(): void {
    if (this.isPlanning) return
    this.isPlanning = true
    const whileGrowing = (before: number): Effect.Effect<void> =>
      Effect.flatMap(Effect.yieldNow, () => {
        const { size } = this.waiters
        return size > before && size < maxMembers ? whileGrowing(size) : Effect.sync(() => this.plan())
      })
    this.engine.fork(whileGrowing(0), true)
  }

  /**
   * Groups the waiters by their ranges, oldest first, and asks for a turn for each group that no current turn overlaps.
   */
  private plan(): void {
    const { engine, turns, waiters } = this
    this.isPlanning = false
    // A transaction that comes back after a conflict is older than those that have come meanwhile.
    const sorted = [...waiters].sort((a, b) => a.transaction.startNumber - b.transaction.startNumber)
    waiters.clear()
    for (const ticket of sorted) waiters.add(ticket)
    for (const turn of turns.keys()) turn.noteIfSlow()
    const now = monotonicMillis(engine.clock)
    const withFastGroup = (hotRanges: ReadonlyArray<HotRange>) =>
      hotRanges.length === maxTurnKeys || hotRanges.some((range) => now < range.slowUntilMillis)
        ? hotRanges
        : [...hotRanges, fastGroupRange]
    const wanted = sorted.map(({ hotRanges }) => withFastGroup(hotRanges))
    const busy = [...turns.keys()].flatMap(({ hotRanges }) => withFastGroup([...hotRanges]))
    const max = Math.min(engine.backend.capabilities.maxTurns ?? Infinity, maxClientTurns)
    for (const hotRanges of groupsOf(wanted, busy, max - turns.size)) {
      hotRanges.delete(fastGroupRange)
      // The store tells the turns of one client apart by their numbers. This finds the lowest free one.
      const used = new Set([...turns.keys()].map(({ turnNumber }) => turnNumber))
      let turnNumber = 0
      while (used.has(turnNumber)) turnNumber++
      const turn = new Turn(engine, waiters, hotRanges, turnNumber)
      const ended = Deferred.makeUnsafe<void>()
      const end = Effect.sync(() => {
        turns.delete(turn)
        if (waiters.size > 0) this.planSoon()
        Deferred.doneUnsafe(ended, Effect.void)
      })
      turns.set(turn, ended)
      engine.fork(
        Effect.andThen(
          turn.run(() => this.dismissWaiters(hotRanges)),
          end
        ),
        true
      )
    }
  }

  /**
   * Lets waiters continue without a turn. If the store has failed or is closed, they learn that from their own calls.
   */
  dismissWaiters(of?: ReadonlySet<HotRange>): void {
    const all = [...this.waiters].filter(({ hotRanges }) => hotRanges.some((range) => of?.has(range) ?? true))
    for (const ticket of all) this.leave(ticket)
    for (const range of all.flatMap(({ hotRanges }) => hotRanges)) range.untilMillis = 0
    for (const { resume } of all) resume()
  }

  /** Waits until the process has ended its turns. Otherwise other processes would wait for the end of their leases. */
  readonly close: Effect.Effect<void> = Effect.suspend(() => {
    this.dismissWaiters()
    if (this.turns.size === 0) return Effect.void
    const ended = Effect.timeoutOption(Effect.forEach([...this.turns.values()], Deferred.await), turnLeaseMillis)
    return Effect.ignore(this.engine.grace.waitUnlessDown(ended))
  })
}
