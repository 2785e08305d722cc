/**
 * Decides the grants of a semaphore with many holders, for all requests of this process. No grant is stored, so each
 * request would otherwise read all tickets ahead of it, and each waiter would be told of each release.
 *
 * The process keeps the front of the queue, and reads only the tickets behind that. A new ticket always goes to the end,
 * and earlier tickets can only leave. So if a request fits beside the tickets that the process has kept, it is granted,
 * even if some of them have gone. Only while a request does not fit must the process know of each release. It then
 * follows the store's changes, with one stream for all its requests.
 *
 * Anything unusual, such as an outage or a ticket that is gone, gives the result `unknown`. The request then reads the
 * queue by itself (`TicketsAhead.ts`).
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { sharedByCopies } from "../../../backend/copies.ts"
import type { Change, ReadReply } from "../../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../../core/commits/Version.ts"
import { channelOf } from "../../../core/keys/Channels.ts"
import { type Key, prefixEnd, successor } from "../../../core/keys/Key.ts"
import { stampBytes } from "../../../core/keys/KeyCodec.ts"
import { OrderedKeys } from "../../../core/keys/OrderedKeys.ts"
import { stampOf, versionOf } from "../../../core/locks/LockCells.ts"
import type { Demand } from "../../../core/locks/TicketsAhead.ts"
import { setRecent } from "../../../core/setRecent.ts"
import type { Engine } from "../../../stm/engine/Engine.ts"
import type { Session } from "../../sessions/Sessions.ts"
import { maxKeptQueues, minKeptRequests } from "./QueueTotals.ts"
import { storedDemandOf } from "./modeOps.ts"

/** The number of tickets in one read. The process reads on when half as many of those that it has are waiting. */
const pageTickets = 1024

/** If the request is granted, a version at which it is. */
export type Verdict = Version | "waits" | "unknown"

interface Ticket extends Demand {
  readonly key: Key
}

interface Request {
  /** The key of the ticket. */
  readonly key: Key
  /** That key and a number, because a client's request may arrive twice. */
  readonly id: Key
  readonly resume: (verdict: Verdict) => void
}

const followed = sharedByCopies("followedPermits", () => new WeakMap<Engine, Map<Key, FollowedPermits>>())

export class FollowedPermits {
  private readonly engine: Engine
  private readonly start: Key
  private readonly end: Key
  /** The tickets before `readUpTo`, perhaps with some that have gone. `taken` is the weight of the granted ones. */
  private granted = new OrderedKeys<Ticket>()
  private waiting = new OrderedKeys<Ticket>()
  private taken = 0
  private readUpTo: Key
  /** All releases up to this version are known. -1 before the first read. */
  private followedTo: Version = -1
  /** The number of tickets that were kept when the process last knew that all of them exist. */
  private exactSize = 0
  /** The newest version from which anything is known. */
  private version: Version = -1
  private readonly requests = new OrderedKeys<Request>()
  /** The requests that want to know whether they must wait. */
  private readonly asking = new OrderedKeys<Request>()
  /** While a read is in flight: the tickets that have gone meanwhile, which its reply may still have. */
  private goneDuringRead: Set<Key> | undefined = undefined
  private feed: { fiber?: Fiber.Fiber<unknown, unknown> } | undefined = undefined
  /** Set from a read of the queue's start until a request gets its verdict. Otherwise such reads might never end. */
  private isFresh = false

  private constructor(engine: Engine, queue: Key) {
    this.engine = engine
    this.start = this.readUpTo = queue
    this.end = prefixEnd(queue)
  }

  /** Whether this process has found the queue long. */
  static has(engine: Engine, queue: Key): boolean {
    return followed.get(engine)?.has(queue) === true
  }

  static of(engine: Engine, queue: Key): FollowedPermits {
    const ofStore = followed.get(engine) ?? new Map<Key, FollowedPermits>()
    const permits = ofStore.get(queue) ?? new FollowedPermits(engine, queue)
    followed.set(engine, ofStore)
    setRecent(ofStore, queue, permits, maxKeptQueues)
    return permits
  }

  /** Returns whether the request with this stamp is granted. With `waits`, waits for that. */
  check(stamp: Key, session: Session, waits: boolean): Effect.Effect<Verdict> {
    return Effect.callback((resume) => {
      const key = this.start + stamp
      if (session.isLost() || (key < this.readUpTo && !this.has(key))) return resume(Effect.succeed("unknown"))
      const request: Request = {
        key,
        id: key + this.engine.uniqueNumber(),
        resume: (verdict) => {
          unsubscribe()
          resume(Effect.succeed(verdict))
        }
      }
      const leave = () => {
        this.settle([request], "unknown")
        this.decide()
      }
      const unsubscribe = session.whenLost(leave)
      this.version = Math.max(this.version, versionOf(stamp))
      this.requests.insert(request.id, request)
      if (!waits) this.asking.insert(request.id, request)
      this.decide()
      return Effect.sync(() => {
        unsubscribe()
        this.remove(request)
        this.decide()
      })
    })
  }

  private has(key: Key): boolean {
    return (this.granted.get(key) ?? this.waiting.get(key)) !== undefined
  }

  private get size(): number {
    return this.granted.size + this.waiting.size
  }

  private remove({ id }: Request): boolean {
    this.asking.remove(id)
    return this.requests.remove(id)
  }

  /** A caller that resumes may make another request, so the state must be complete. */
  private settle(requests: ReadonlyArray<Request>, verdict: Verdict): void {
    for (const request of requests.filter((each) => this.remove(each))) request.resume(verdict)
  }

  /** Grants the tickets that fit, tells the requests, and begins or ends the calls of the store that the others need. */
  private decide(): void {
    const { end, start } = this
    let next = this.waiting.first(start, end)
    for (; next !== undefined && this.taken + next.weight <= next.permits; next = this.waiting.first(start, end)) {
      this.waiting.remove(next.key)
      this.granted.insert(next.key, next)
      this.taken += next.weight
    }
    const passed = within(this.requests, start, next?.key ?? this.readUpTo)
    const [granted, gone] = [passed.filter(({ key }) => this.has(key)), passed.filter(({ key }) => !this.has(key))]
    // A request must wait only if it does not fit at a version at which it is in the queue.
    const blocked = next === undefined ? [] : within(this.asking, next.key, this.firstKeyAfter(this.followedTo))
    const verdicts = [
      ...granted.map((request) => [request, this.version] as const),
      ...gone.map((request) => [request, "unknown"] as const),
      ...blocked.map((request) => [request, "waits"] as const)
    ]
    if (verdicts.length > 0) this.isFresh = false
    for (const [request] of verdicts) this.remove(request)
    for (const [request, verdict] of verdicts) request.resume(verdict)
    this.callStore()
  }

  private firstKeyAfter(version: Version): Key {
    return this.start + stampBytes(version + 1, 0)
  }

  private callStore(): void {
    if (this.requests.size === 0) return this.rest()
    const isReading = this.goneDuringRead !== undefined
    if (this.feed === undefined && !isReading && this.isOutdated) this.forget()
    if (this.feed === undefined && this.waiting.size > 0) this.follow()
    const needsMore = this.waiting.size < pageTickets / 2 && this.requests.first(this.readUpTo, this.end) !== undefined
    if (needsMore && this.goneDuringRead === undefined) this.read()
  }

  /**
   * Whether to read the queue anew, after the process has missed releases. Either the tickets that have gone may use more
   * memory than the others, or a request does not fit, and following all commits since then would take longer.
   */
  private get isOutdated(): boolean {
    if (this.isFresh) return false
    return (
      this.size > 2 * this.exactSize + pageTickets ||
      (this.waiting.size > 0 && this.version - this.followedTo > this.size)
    )
  }

  private rest(): void {
    this.stopFollowing()
    const ofStore = followed.get(this.engine)!
    if (this.size < minKeptRequests && ofStore.get(this.start) === this) ofStore.delete(this.start)
  }

  private stopFollowing(): void {
    const { feed } = this
    this.feed = undefined
    feed?.fiber?.interruptUnsafe()
  }

  private forget(): void {
    this.stopFollowing()
    this.granted = new OrderedKeys()
    this.waiting = new OrderedKeys()
    this.taken = 0
    this.readUpTo = this.start
    this.followedTo = -1
    this.goneDuringRead = undefined
  }

  private giveUp(): void {
    this.forget()
    this.settle(within(this.requests, this.start, this.end), "unknown")
    this.callStore()
  }

  private read(): void {
    const { end, engine, readUpTo, start, version } = this
    const gone = (this.goneDuringRead = new Set<Key>())
    const ranges = [
      { start: readUpTo, end, limit: pageTickets },
      { start, end, limit: 1 }
    ]
    const read = Effect.map(engine.backend.read({ keys: [], ranges }), (reply) => {
      if (this.goneDuringRead !== gone || reply.version < version) return
      if (this.followedTo >= 0 && epochOf(reply.version) !== epochOf(this.followedTo)) return
      this.add(reply, gone)
      this.goneDuringRead = undefined
      this.decide()
    })
    engine.forkWith(
      engine.context,
      Effect.ensuring(
        Effect.ignore(read),
        Effect.sync(() => this.goneDuringRead === gone && this.giveUp())
      )
    )
  }

  private add({ ranges: [page, front], version }: ReadReply, gone: ReadonlySet<Key>): void {
    if (this.followedTo < 0) {
      this.followedTo = version
      this.isFresh = true
    } else if (this.feed === undefined) this.catchUp(version)
    // This also finds releases that the process has missed, as long as the oldest holders leave first.
    for (const { key } of within(this.granted, this.start, front![0]?.key ?? this.end)) this.strikeOff(key)
    for (const { cell, key } of page!)
      if (!gone.has(key)) this.waiting.insert(key, { key, ...storedDemandOf(cell.value) })
    this.readUpTo = page!.length < pageTickets ? this.firstKeyAfter(version) : successor(page!.at(-1)!.key)
    this.version = Math.max(this.version, version)
    if (this.followedTo >= version || this.isFresh) this.exactSize = this.size
  }

  /** Learns the releases up to a version from the recent keys that this process knows, if it does. */
  private catchUp(to: Version): void {
    const { engine, followedTo } = this
    const channels = [channelOf({ start: this.start, end: this.end })]
    const commits = (engine.backend.readCache ?? engine.sync)?.recentKeys?.(followedTo, to, channels) ?? []
    for (const [i, keys] of commits.entries()) this.applyCommit(followedTo + 1 + i, keys)
  }

  /** Returns the keys of the tickets that the commit has deleted. A ticket is never rewritten. */
  private applyCommit(version: Version, keys: ReadonlyArray<Key>): ReadonlyArray<Key> {
    const deleted = keys.filter((key) => key.startsWith(this.start) && versionOf(stampOf(key)) < version)
    for (const key of deleted) this.strikeOff(key)
    this.followedTo = version
    this.version = Math.max(this.version, version)
    return deleted
  }

  private strikeOff(key: Key): void {
    this.taken -= this.granted.get(key)?.weight ?? 0
    this.granted.remove(key)
    this.waiting.remove(key)
    this.goneDuringRead?.add(key)
  }

  private follow(): void {
    const { end, engine, followedTo, start } = this
    const feed: NonNullable<FollowedPermits["feed"]> = (this.feed = {})
    const onChange = (change: Change): boolean => {
      if (this.feed !== feed || change._tag === "Gap") return false
      if (change._tag !== "Commit") return true
      const deleted = this.applyCommit(
        change.version,
        change.changes.map(({ key }) => key)
      )
      this.exactSize = this.size
      this.settle(
        deleted.flatMap((key) => within(this.requests, key, prefixEnd(key))),
        "unknown"
      )
      this.decide()
      return true
    }
    const changes = engine.backend.changes({
      from: followedTo,
      ranges: [{ start, end }],
      values: false,
      progress: false
    })
    const following = Effect.ignore(Stream.runForEachWhile(changes, (change) => Effect.sync(() => onChange(change))))
    feed.fiber = engine.forkWith(
      engine.context,
      Effect.ensuring(
        following,
        Effect.sync(() => this.feed === feed && this.giveUp())
      )
    )
    if (this.feed !== feed) feed.fiber.interruptUnsafe()
  }
}

const within = <A>(all: OrderedKeys<A>, start: Key, end: Key): ReadonlyArray<A> => {
  const found: Array<A> = []
  all.forEach(start, end, (each) => found.push(each) > 0)
  return found
}
