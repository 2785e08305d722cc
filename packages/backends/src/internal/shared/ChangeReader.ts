/**
 * Streams the changes of a store on another machine, which sends this process only the channels that its streams need
 * (`core/keys/Channels.ts`).
 *
 * A stream first subscribes to its channels, and then reads the log by itself until it has caught up. So no commit falls
 * between the two. From there on, one `Follower` serves all streams from memory. If the follower may have missed something
 * that it can't read again, it ends. Each stream then restarts at its own position, and reports a gap if there is one.
 *
 * `PostgresBackend.ts` and `RedisBackend.ts` each give it a `ChangeSource`, which reads their log and is notified of
 * commits.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as RcMap from "effect/RcMap"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Change, ChangesRequest, CommitRecord } from "@weft/domain/core/commits/Commit"
import { epochOf, type Version } from "@weft/domain/core/commits/Version"
import { type Channel, channelOf, everything } from "@weft/domain/core/keys/Channels"
import { feed, select, withProgress } from "@weft/domain/core/machine/MachineReads"
import { WaitingStreams } from "@weft/domain/core/machine/WaitingStreams"
import { closedError } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { sharedLogReads } from "./sharedLogReads.ts"
import { SparseLog } from "./SparseLog.ts"

/** A subscription outlasts its last stream by this time, in milliseconds. The next stream may then need no call. */
const lingerMillis = 1000

/**
 * How much a process wants to know of a commit: only its version, also its keys, also the cells that it has replaced, or
 * also the new ones. Each level includes the levels before it.
 */
export const details = ["version", "keys", "before", "values"] as const

/**
 * A subscription to the commits of one channel, at one level of detail. The detail `version` is used only with the
 * channel that has all keys.
 */
export interface Interest {
  readonly channel: Channel
  readonly detail: (typeof details)[number]
}

/** Returns the channels of the interests whose level of detail is `least` or higher. */
export const channelsWith = (interests: ReadonlyArray<Interest>, least: Interest["detail"]): ReadonlyArray<Channel> =>
  interests.filter(({ detail }) => details.indexOf(detail) >= details.indexOf(least)).map(({ channel }) => channel)

/** One page of the log: the commits after some version, up to `upTo`. It has only what the given interests ask for. */
export interface LogPage {
  /** The version of the store. */
  readonly version: Version
  /** The log has every commit after this version. */
  readonly logStart: Version
  /**
   * The version up to which the log will soon be truncated (`Progress.expiring`). May be left out unless an interest
   * has the detail `before`.
   */
  readonly expiring?: Version | undefined
  readonly upTo: Version
  readonly records: ReadonlyArray<CommitRecord>
}

/** What a `ChangeSource` calls to report new commits. The `Follower` below implements it. */
export interface Listener {
  /** The version that the follower has reached. -1 until a stream has read the log. */
  readonly version: () => Version
  /** Makes the follower read the log. With `version`, it skips that read if it has reached that version by then. */
  readonly wake: (version?: Version) => void
  /**
   * Hands over commits directly, so that the follower need not read the log. `records` must have every commit after the
   * version `after`, up to `upTo`, that concerns a confirmed subscription.
   */
  readonly push: (after: Version, upTo: Version, records: ReadonlyArray<CommitRecord>, expiring?: Version) => void
  /** Ends the follower, because its subscriptions are lost. With an error, its streams fail instead of restarting. */
  readonly lose: (error?: StoreError) => void
}

/** Notifies the listener of the commits that match an interest, until the scope closes. */
export type Subscribe = (interest: Interest) => Effect.Effect<void, never, Scope.Scope>

export interface ChangeSource {
  /**
   * How many commits the log keeps however old they are. A quiet stream reports its progress after each quarter of that
   * number.
   */
  readonly certainCommits?: number
  readonly readLog: (from: Version, interests: ReadonlyArray<Interest>) => Effect.Effect<LogPage, StoreError>
  /**
   * Reports new commits to `listener` while the store has streams. Whatever the interests, it must report each new
   * epoch. It must also report the store's version often enough that the log still has all commits since the last
   * version that it reported.
   */
  readonly listen: (listener: Listener) => Effect.Effect<Subscribe, never, Scope.Scope>
  /** Whether a stream that has started continues after an error. The source must back off by itself. */
  readonly isTransient: (error: StoreError) => boolean
}

interface Subscription extends Interest {
  /** After this version, the follower has all commits for this interest. `Infinity` until a stream has read the log. */
  since: Version
}

/** Where a stream is. */
interface Cursor {
  readonly request: ChangesRequest
  from: Version
  hasStarted: boolean
}

const encodeInterest = ({ channel, detail }: Interest): string => `${details.indexOf(detail)}${channel}`

const decodeInterest = (name: string): Interest => ({ channel: name.slice(1), detail: details[Number(name[0])]! })

const interestsOf = ({ progress, ranges = [], values }: ChangesRequest): ReadonlyArray<Interest> => {
  const detail = values === "before" ? values : values ? "values" : "keys"
  const channels = new Set(ranges.length === 0 ? [everything] : ranges.map(channelOf))
  const interests = [...channels].map((channel): Interest => ({ channel, detail }))
  const lacksVersions = progress === true && !channels.has(everything)
  return lacksVersions ? [...interests, { channel: everything, detail: "version" }] : interests
}

/** Whether the log has the commits after a version. */
const hasCommitsAfter = ({ logStart, version }: LogPage, from: Version): boolean => from >= logStart && from <= version

/** Returns what a stream wants of a page. */
const changesOf = (page: LogPage, { from, request }: Cursor): ReadonlyArray<Change> => {
  const { records, upTo, version: to } = page
  if (!hasCommitsAfter(page, from))
    return [{ _tag: "Gap", from, to, reason: from > to || epochOf(from) !== epochOf(to) ? "epoch" : "trimmed" }]
  const found = records.flatMap((record) => (record.version > from ? (select(record, request) ?? []) : []))
  return withProgress(found, { from, values: request.values }, upTo, page)
}

/**
 * Follows the store's log for all subscribed channels, and keeps the latest commits in memory. It gets them by `push`,
 * or reads them after `wake`.
 */
class Follower implements Listener {
  readonly subscriptions = new Set<Subscription>()
  private readonly source: ChangeSource
  private readonly readForStream: ChangeSource["readLog"]
  private readonly onLost: () => void
  /** `undefined` until a stream has read the log. */
  private log: SparseLog | undefined
  /**
   * The highest store version that a page has reported. A stream beyond that version may have seen commits that the
   * store has lost, so it reads the log by itself.
   */
  private storeVersion: Version = -1
  /**
   * The last version of a push that could not be used, because earlier commits were missing. Until `log` has reached
   * this version, later pushes can't be used either.
   */
  private missedUpTo: Version = -1
  private readonly waiting = new WaitingStreams()
  private readonly hasLog = Latch.makeUnsafe()
  private readonly isBehind = Latch.makeUnsafe()
  /** The highest version for which the follower was woken since it last began to read. */
  private wantedVersion: Version = -1
  private isLost = false
  private error: StoreError | undefined

  constructor(source: ChangeSource, onLost: () => void) {
    this.source = source
    this.readForStream = sharedLogReads((from, interests) => source.readLog(from, interests))
    this.onLost = onLost
  }

  readonly version = (): Version => this.log?.version ?? -1

  readonly wake = (version: Version = Infinity): void => {
    this.wantedVersion = Math.max(this.wantedVersion, version)
    this.isBehind.openUnsafe()
  }

  readonly push: Listener["push"] = (after, upTo, records, expiring) => {
    const { log } = this
    if (log !== undefined && Math.max(after, this.missedUpTo) <= log.version)
      return this.add(log, { records, upTo, expiring })
    this.missedUpTo = Math.max(this.missedUpTo, upTo)
    this.wake()
  }

  readonly lose = (error?: StoreError): void => {
    if (this.isLost) return
    this.error = error
    this.isLost = true
    this.onLost()
    this.waiting.wakeAll()
  }

  /** Returns the next part of a stream, and waits until there is one. Returns nothing once the follower has ended. */
  next(cursor: Cursor, own: ReadonlyArray<Subscription>): Effect.Effect<ReadonlyArray<Change>, StoreError> {
    return Effect.suspend(() => {
      const { log } = this
      const { from, request } = cursor
      if (this.isLost) return this.error === undefined ? Effect.succeed([]) : Effect.fail(this.error)
      // The stream can be served from memory if `log` has the commits after `from`, or will reach `from` soon.
      const isInMemory = log !== undefined && (log.remembers(from) || (from > log.version && from <= this.storeVersion))
      if (!isInMemory || own.some(({ since }) => from < since)) {
        return Effect.flatMap(this.readForStream(from, own), (page) => {
          this.begin(own, page)
          cursor.hasStarted = true
          const found = changesOf(page, cursor)
          return found.length > 0 ? Effect.succeed(found) : this.next(cursor, own)
        })
      }
      cursor.hasStarted = true
      const found = from < log.version ? feed(log, request, from).elements : []
      return found.length > 0 ? Effect.succeed(found) : Effect.andThen(this.wait(log, cursor), this.next(cursor, own))
    })
  }

  /**
   * Starts the log in memory if there is none, and records from which version on it serves the subscriptions `own`.
   * Call it with a page that was read after they were made.
   */
  private begin(own: ReadonlyArray<Subscription>, page: LogPage): void {
    const log = (this.log ??= new SparseLog(page.version, this.source.certainCommits))
    this.storeVersion = Math.max(this.storeVersion, page.version)
    for (const each of own) if (each.since === Infinity) each.since = Math.max(page.version, log.version)
    this.hasLog.openUnsafe()
    if (epochOf(page.version) !== epochOf(log.version)) this.wake()
  }

  /** Waits until the log has a commit for a stream, and moves its cursor over those before it. */
  private wait(log: SparseLog, cursor: Cursor): Effect.Effect<void> {
    return Effect.callback((resume) => {
      // Other fibers may have run since the caller checked.
      if (cursor.from < log.version || this.isLost) return resume(Effect.void)
      const remove = this.waiting.add(log.version, cursor.request, (from) => {
        cursor.from = Math.max(cursor.from, from)
        resume(Effect.void)
      })
      return Effect.sync(remove)
    })
  }

  /** Waits until the store may have new commits, and reads one page of them. */
  readonly follow: Effect.Effect<void> = Effect.flatMap(Effect.andThen(this.hasLog.await, this.isBehind.await), () => {
    if (this.isLost) return Effect.never
    this.isBehind.closeUnsafe()
    const log = this.log!
    const { version: from } = log
    if (this.wantedVersion <= from) return Effect.void
    this.wantedVersion = -1
    const requestedSubscriptions = new Set(this.subscriptions)
    return Effect.match(this.source.readLog(from, [...requestedSubscriptions]), {
      // Each stream then reads by itself, and reports the error.
      onFailure: () => this.lose(),
      onSuccess: (page) => {
        if (!hasCommitsAfter(page, from)) return this.lose()
        // Subscriptions that were made during this read are not in the page, so the follower lacks their commits up to
        // `upTo`. Their streams may be waiting already, and would miss these commits. So they are woken, and read that
        // part of the log by themselves.
        const lateSubscriptions = [...this.subscriptions].filter(
          (each) => !requestedSubscriptions.has(each) && each.since < page.upTo
        )
        for (const each of lateSubscriptions) each.since = page.upTo
        if (lateSubscriptions.length > 0) this.waiting.wakeAll()
        this.add(log, page)
        if (log.version < page.version) this.wake()
      }
    })
  })

  private add(log: SparseLog, { expiring, records, upTo }: Pick<LogPage, "expiring" | "records" | "upTo">): void {
    if (this.isLost || upTo <= log.version) return
    log.add(records, upTo)
    log.expiring = expiring ?? log.expiring
    this.waiting.notify(log, records.length === 0 ? upTo : records[0]!.version - 1)
    log.trim()
  }
}

/** Starts a follower, with a map that subscribes to an interest while any stream needs it. */
const startFollower = Effect.fnUntraced(function* (source: ChangeSource, onLost: () => void) {
  const follower = new Follower(source, onLost)
  yield* Effect.addFinalizer(() => Effect.sync(() => follower.lose()))
  const subscribe = yield* source.listen(follower)
  yield* Effect.forkScoped(Effect.forever(follower.follow))
  const subscriptions = yield* RcMap.make({
    idleTimeToLive: lingerMillis,
    lookup: Effect.fnUntraced(function* (name: string) {
      const subscription: Subscription = { ...decodeInterest(name), since: Infinity }
      yield* subscribe(subscription)
      yield* Effect.addFinalizer(() => Effect.sync(() => follower.subscriptions.delete(subscription)))
      follower.subscriptions.add(subscription)
      return subscription
    })
  })
  return { follower, subscriptions }
})

/** Returns the `changes` of a `Backend`. A store without streams has no fiber and keeps no commits. */
export const make = Effect.fnUntraced(function* (
  source: ChangeSource
): Effect.fn.Return<(request: ChangesRequest) => Stream.Stream<Change, StoreError>, never, Scope.Scope> {
  let isClosed = false
  // Numbers the followers. A follower that has ended stays in the map until its streams have left it, so new streams
  // need a new key.
  let generation = 0
  const followers = yield* RcMap.make({
    idleTimeToLive: lingerMillis,
    lookup: (own: number) => startFollower(source, () => void (generation = Math.max(generation, own + 1)))
  })
  yield* Effect.addFinalizer(() => Effect.sync(() => void (isClosed = true)))

  const joinFollower = Effect.fnUntraced(function* (cursor: Cursor) {
    if (isClosed) return yield* Effect.fail(closedError())
    const { follower, subscriptions } = yield* RcMap.get(followers, generation)
    const own = yield* Effect.forEach(
      interestsOf(cursor.request),
      (each) => RcMap.get(subscriptions, encodeInterest(each)),
      {
        concurrency: "unbounded"
      }
    )
    return Effect.flatMap(follower.next(cursor, own), ([first, ...rest]) => {
      if (first === undefined) return Cause.done()
      const last = rest.at(-1) ?? first
      cursor.from = last._tag === "Gap" ? last.to : last.version
      return Effect.succeed([first, ...rest] as const)
    })
  })

  return (request) =>
    Stream.suspend(() => {
      const cursor: Cursor = { request, from: request.from, hasStarted: false }
      // Closing the store interrupts a stream that is subscribing.
      const joined = Effect.catchCause(joinFollower(cursor), (cause) =>
        isClosed ? Effect.fail(closedError()) : Effect.failCause(cause)
      )
      // When its follower ends, or after a transient error, the stream joins the next follower, and continues at
      // `cursor`.
      return Stream.fromPull(joined).pipe(
        Stream.scoped,
        Stream.catchIf(
          (error) => cursor.hasStarted && !isClosed && source.isTransient(error),
          () => Stream.empty
        ),
        Stream.forever
      )
    })
})
