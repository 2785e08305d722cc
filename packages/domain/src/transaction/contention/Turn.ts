/**
 * One turn of this process on some hot spots. It comes from the store, or else from one cell of `SharedPriority`. The call
 * that gets it also brings what its *members* will read. Those that share a spot run one after the other, each on the writes
 * of the one before, and their last batch ends the turn.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Write } from "../../core/commits/Commit.ts"
import { Footprint } from "../../core/commits/Footprint.ts"
import { distinct, noReads, type Reads, sizeOf } from "../../core/commits/Reads.ts"
import { maxTurnWaitMillis, turnLeaseMillis } from "../../core/commits/Turns.ts"
import type { Version } from "../../core/commits/Version.ts"
import { channelOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { PrioritizingEngine } from "./HeldPriority.ts"
import type { Spot } from "./HotSpots.ts"

/** No member begins later than this after the start of its turn, in milliseconds. The others keep their places. */
export const sliceMillis = turnLeaseMillis / 10

/** A turn has time for a body of this length, in milliseconds. The rest of its lease is for the commit. */
export const maxBodyMillis = turnLeaseMillis * 0.65

/** The most members of a turn, and the most keys and ranges that it fetches for them. */
export const maxMembers = 256
const maxReads = 4096

/** A transaction in line. */
export interface Place {
  readonly transaction: RunningTransaction
  readonly spots: ReadonlyArray<Spot>
  /** What it will probably read. */
  readonly reads: Reads
  /** Whether a writer that the store's turns don't stop has beaten it. */
  readonly needsCell: boolean
  readonly resume: () => void
  /** Called if the turn ends before the body. `hasStalled`: the whole process has not run for a while. */
  readonly onExpiry: (hasStalled: boolean) => void
  /** Its turn, once that has started it, and whether it was the oldest for which a turn was asked. */
  turn?: Turn
  wasOldest?: true
}

export interface MemberCommit {
  readonly status: "queued" | "sent" | "committed" | "failed"
  readonly writes: ReadonlyArray<Write>
  turn: "obeys" | "ends" | undefined
  turnSlot: number | undefined
  observe(observer: () => void): void
}

export interface TurnEngine extends PrioritizingEngine {
  readonly groupCommit: { gatheringTurns: number; noticeVersion(version: Version): void } | undefined
}

export class Turn {
  readonly spots: ReadonlySet<Spot>
  readonly slot: number
  /** The waiters that it may still start, and the members whose bodies run. */
  private admitted = new Set<Place>()
  readonly members = new Set<Place>()
  sharedKey: Key | undefined = undefined
  /** Whether the store may have given the turn. A read may fail after that. */
  isInStore = false
  private readonly engine: TurnEngine
  private readonly waiters: Set<Place>
  private readonly commits: Array<MemberCommit> = []
  private readonly served = Deferred.makeUnsafe<void>()
  private startMillis = 0
  private isStarting = false

  constructor(engine: TurnEngine, waiters: Set<Place>, spots: ReadonlySet<Spot>, slot: number) {
    this.engine = engine
    this.waiters = waiters
    this.spots = spots
    this.slot = slot
  }

  /** Whether a body may still begin. */
  get isOpen(): boolean {
    return this.now <= this.startMillis + sliceMillis
  }

  run(onFailure: () => void): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      const { engine, now: askedMillis } = this
      if (Exit.isFailure(yield* Effect.exit(this.acquire()))) onFailure()
      else yield* this.serve(askedMillis)
      const last = this.commits.at(-1)
      if (last !== undefined) yield* Effect.callback<void>((resume) => last.observe(() => resume(Effect.void)))
      for (const spot of this.spots) spot.version = Math.max(engine.lastVersion, engine.changedVersion)
      const hasEnded = this.commits.some(({ status, turn }) => turn === "ends" && status === "committed")
      if (this.isInStore && !hasEnded) yield* Effect.exit(this.ask([], noReads))
    })
  }

  private acquire(): Effect.Effect<void, unknown> {
    return Effect.gen({ self: this }, function* () {
      const { backend, groupCommit, sharedPriority } = this.engine
      const places = this.coveredWaiters()
      if (places[0] !== undefined) places[0].wasOldest = true
      const reads = backend.readCache === undefined ? noReads : readsOf(places)
      const footprint = Footprint.ofTurn(this.spots)
      if (backend.capabilities.hasKeyTurns === true) {
        this.isInStore = true
        const reply = yield* this.ask([...this.spots], reads)
        this.isInStore = reply.hasTurn === true
        groupCommit!.noticeVersion(reply.version)
      }
      if (!this.isInStore || places.some(({ needsCell }) => needsCell) || (yield* sharedPriority.isWanted(footprint)))
        this.sharedKey = yield* sharedPriority.acquire(footprint, footprint, reads)
    })
  }

  /** Without spots, this only ends the turn. */
  private ask(spots: ReadonlyArray<Spot>, reads: Reads) {
    const turn = { client: this.engine.clientId, slot: this.slot, keys: spots.map(({ start }) => start) }
    return Effect.timeout(this.engine.backend.read({ ...reads, turn }), maxTurnWaitMillis + turnLeaseMillis)
  }

  private coveredWaiters(): ReadonlyArray<Place> {
    const covered: Array<Place> = []
    for (const place of this.waiters)
      if (place.spots.every((spot) => this.spots.has(spot)) && covered.push(place) === maxMembers) break
    return covered
  }

  private serve(askedMillis: number): Effect.Effect<void> {
    const contested = [...this.spots].filter((spot) => this.hasChangedElsewhere(spot))
    const holdMillis = sliceMillis + maxBodyMillis
    this.engine.stats.turns++
    this.engine.groupCommit!.gatheringTurns++
    this.admitted = new Set(this.coveredWaiters())
    this.startMillis = this.now
    this.startMembers()
    const served = this.members.size === 0 ? Effect.void : Effect.timeoutOption(Deferred.await(this.served), holdMillis)
    return Effect.map(served, () => {
      const { now } = this
      this.admitted.clear()
      for (const place of this.members) {
        place.onExpiry(now > this.startMillis + turnLeaseMillis)
        this.leave(place)
      }
      for (const spot of this.spots) spot.noteTurn(contested.includes(spot), askedMillis, now)
    })
  }

  private hasChangedElsewhere(spot: Spot): boolean {
    const { backend: { readCache }, foreignVersion } = this.engine
    const version = readCache?.version() ?? foreignVersion
    if (version <= spot.version) return false
    const commits = readCache?.recentKeys?.(spot.version, version, [channelOf(spot)]) ?? []
    return commits.length === 0 || commits.some((keys) => keys.some((key) => spot.start <= key && key < spot.end))
  }

  leave(place: Place, commit?: MemberCommit): void {
    if (!this.members.delete(place)) return
    if (commit !== undefined) this.commits.push(commit)
    for (const spot of place.spots) spot.users--
    this.startMembers()
  }

  /** Most members have left again when `resume` returns. So this is a loop, which keeps the stack flat. */
  private startMembers(): void {
    if (this.isStarting) return
    this.isStarting = true
    for (let place = this.nextMember(); place !== undefined; place = this.nextMember()) {
      this.admitted.delete(place)
      if (!this.waiters.delete(place)) continue
      this.members.add(place)
      place.turn = this
      place.resume()
    }
    this.isStarting = false
    if (this.members.size === 0) this.endWithLastBatch()
  }

  /** Returns the oldest waiter that shares no spot with a member, nor with an older waiter. */
  private nextMember(): Place | undefined {
    const busy = new Set([...this.members].flatMap(({ spots }) => spots))
    for (const place of this.isOpen ? this.admitted : []) {
      if (!place.spots.some((spot) => busy.has(spot))) return place
      for (const spot of place.spots) busy.add(spot)
      if (busy.size === this.spots.size) break
    }
    return undefined
  }

  private endWithLastBatch(): void {
    const last = this.commits.findLast(({ writes }) => writes.length > 0)
    if (this.isInStore && last?.status === "queued") {
      last.turn = "ends"
      last.turnSlot = this.slot
    }
    if (this.sharedKey !== undefined) this.engine.sharedPriority.release(this.sharedKey)
    this.engine.groupCommit!.gatheringTurns--
    Deferred.doneUnsafe(this.served, Effect.void)
  }

  private get now(): number {
    return monotonicMillis(this.engine.clock)
  }
}

const readsOf = (places: ReadonlyArray<Place>): Reads => {
  let size = 0
  const all = places.map(({ reads }) => reads).filter((reads) => (size += sizeOf(reads)) <= maxReads)
  return distinct({ keys: all.flatMap(({ keys }) => keys), ranges: all.flatMap(({ ranges }) => ranges) })
}
