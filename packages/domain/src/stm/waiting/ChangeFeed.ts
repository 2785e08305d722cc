/**
 * Wakes waiting transactions when the store reports a change of what they read. A feed is one stream of changed keys. It
 * follows the channels of a read set (`core/keys/Channels.ts`), and all waiters with the same channels share it. So the
 * ranges of a feed never change, and a waiter needs only one feed.
 *
 * A feed starts with its first waiter and ends when nobody has waited for a while, because some stores keep the process
 * alive for it. After a gap in the stream, every waiter compares what it read with the store, so no wake-up is lost.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import * as Cause from "effect/Cause"
import { endsWaits, unavailable } from "../../backend/errors.ts"
import { wholeNumber } from "../../backend/input/numbers.ts"
import type { Reads } from "../../backend/retryingReads.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "../../backend/time/timers.ts"
import type { Change, FollowedRange } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { widen } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { AsyncReader } from "../reads/AsyncReader.ts"
import type { Waiter, Waiters } from "./Waiters.ts"

/** The feed ends after this time without waiters, in milliseconds. */
const idleMillis = 500

/**
 * A transaction may begin to wait after the feed has passed its snapshot. The feed remembers the keys of the latest
 * commits, so that such a waiter needn't ask the store what it has missed. Beyond this many commits or keys, the feed
 * evicts the older half.
 */
const maxRecentCommits = 512
const maxRecentKeys = 16_384

/**
 * A waiter uses the one feed of all changes if the engine has `maxFeeds` feeds already, or if its own feed would need
 * more than `maxFeedRanges` ranges.
 */
const maxFeeds = 256
const maxFeedRanges = 64

/** A transaction that waits for a change. */
export interface AttemptWaiter extends Waiter {
  readonly attempt: Attempt
  readonly feed: ChangeFeed | undefined
  version: number
  /** Ends the wait with an error of the store. */
  readonly fail: (error: StoreError) => void
}

/** The running feeds of an engine. */
export class ChangeFeeds {
  private readonly feeds = new Map<string, ChangeFeed>()
  private readonly make: (ranges: ReadonlyArray<FollowedRange>, onEnd: () => void) => ChangeFeed

  constructor(engine: StoreClient, waiters: Waiters, reader: AsyncReader) {
    this.make = (ranges, onEnd) => new ChangeFeed(engine, waiters, reader, ranges, onEnd)
  }

  /** Returns the feed that a waiter with this read set needs. The caller must start it. */
  feedFor({ entries, ranges }: Attempt["journal"]): ChangeFeed {
    const keys = entries.flatMap(({ key, read }) => (read ? [key] : []))
    const followed = widen(keys, ranges ?? []) ?? []
    const hasCapacity = this.feeds.size < maxFeeds && followed.length <= maxFeedRanges
    return this.feedOf(hasCapacity || this.feeds.has(nameOf(followed)) ? followed : [])
  }

  private feedOf(ranges: ReadonlyArray<FollowedRange>): ChangeFeed {
    const name = nameOf(ranges)
    const feed = this.feeds.get(name) ?? this.make(ranges, () => this.feeds.delete(name))
    this.feeds.set(name, feed)
    return feed
  }
}

/** Returns a string that identifies a list of ranges. The two separators are characters that no key contains. */
const nameOf = (ranges: ReadonlyArray<FollowedRange>): string =>
  ranges.map(({ start, suffix = "" }) => `${start}\u0100${suffix}`).join("\u0101")

export class ChangeFeed {
  private readonly engine: StoreClient
  private readonly waiters: Waiters
  private readonly reader: AsyncReader
  /** Waiters were notified of all commits up to this version. -1 while there is no feed. */
  position: Version = -1
  /** The keys of the newest commits that the feed has reported. All commits after the version `recentFrom` are here. */
  private readonly recent: Array<{ readonly version: Version; readonly keys: ReadonlyArray<Key> }> = []
  private recentFrom: Version = -1
  /** Number of keys in `recent`. */
  private recentKeys = 0

  /** Number of the feed's waiters. `wasAwaited` says whether a waiter has come since `untilIdle` last checked. */
  private waiting = 0
  private wasAwaited = false
  /** Open while the feed has no waiter. */
  private readonly isUnused = Latch.makeUnsafe(true)
  /** The ranges that the feed follows. An empty list means all keys. */
  private readonly ranges: ReadonlyArray<FollowedRange>
  private readonly onEnd: () => void

  constructor(
    engine: StoreClient,
    waiters: Waiters,
    reader: AsyncReader,
    ranges: ReadonlyArray<FollowedRange>,
    onEnd: () => void
  ) {
    this.engine = engine
    this.waiters = waiters
    this.reader = reader
    this.ranges = ranges
    this.onEnd = onEnd
  }

  /** Keeps the feed running for a waiter, until the returned function is called. */
  retain(): () => void {
    this.waiting++
    this.wasAwaited = true
    this.isUnused.closeUnsafe()
    let isRetained = true
    return () => {
      if (isRetained && --this.waiting === 0) this.isUnused.openUnsafe()
      isRetained = false
    }
  }

  /** Starts the feed after `version`, unless it already runs. */
  start(version: Version): void {
    if (this.position >= 0) return
    this.skipTo(version)
    this.engine.fork(this.whileAwaited)
  }

  /**
   * Runs the feed until it has had no waiters for `idleMillis`. A waiter may arrive while the feed shuts down. So the
   * feed counts its waiters once more afterwards, and starts again if there is one.
   */
  private readonly whileAwaited: Effect.Effect<void> = Effect.suspend(() =>
    Effect.flatMap(Effect.forkChild(this.run), (running) =>
      Effect.andThen(
        inBackground(this.untilIdle),
        Effect.flatMap(Fiber.interrupt(running), () => {
          if (this.waiting > 0) return this.whileAwaited
          this.position = -1
          this.onEnd()
          return Effect.void
        })
      )
    )
  )

  private readonly untilIdle: Effect.Effect<void> = Effect.flatMap(this.isUnused.await, () => {
    this.wasAwaited = false
    return Effect.flatMap(Effect.sleep(idleMillis), () =>
      this.waiting === 0 && !this.wasAwaited ? Effect.void : this.untilIdle
    )
  })

  private remember(version: Version, keys: ReadonlyArray<Key>): void {
    this.recent.push({ version, keys })
    this.recentKeys += keys.length
    if (this.recent.length < maxRecentCommits && this.recentKeys <= maxRecentKeys) return
    for (const dropped of this.recent.splice(0, Math.ceil(this.recent.length / 2))) {
      this.recentKeys -= dropped.keys.length
      this.recentFrom = dropped.version
    }
  }

  private skipTo(version: Version): void {
    this.position = version
    this.recent.length = 0
    this.recentKeys = 0
    this.recentFrom = version
  }

  /** Whether a commit after `since` ends the wait of an attempt. `undefined` if no longer known. */
  hasTouched(
    { journal, wakes }: Pick<Attempt, "journal"> & Pick<Waiter, "wakes">,
    since: Version
  ): boolean | undefined {
    if (this.position <= since) return false
    if (since < this.recentFrom) return undefined
    const isRead = (key: Key) =>
      journal.find(key)?.read === true || (journal.ranges ?? []).some(({ end, start }) => key >= start && key < end)
    const missed = this.recent.slice(this.recent.findLastIndex(({ version }) => version <= since) + 1)
    return missed.some(({ keys, version }) => keys.some(isRead) && (wakes?.(version, keys.filter(isRead)) ?? true))
  }

  /** Follows the store's stream of changes from `position` on, and opens it again whenever it breaks. */
  private readonly run: Effect.Effect<void, StoreError> = Effect.suspend(() => {
    const { backend, outages } = this.engine
    const changes = Stream.suspend(() =>
      backend.changes({
        from: this.position,
        ranges: this.ranges,
        values: false,
        // The feed asks for no `Progress` reports, so its position may fall far behind while its keys are quiet. If the
        // stream breaks, it may then resume with a gap. That is cheap: it costs each waiter only one read.
        progress: false,
        onlyReadable: true
      })
    )
    const broken = (cause: Cause.Cause<StoreError>) => {
      const error = Option.getOrElse(Cause.findErrorOption(cause), () =>
        unavailable(`A change stream ended. ${Cause.pretty(cause)}`)
      )
      // The stream failed for a reason that may last, such as a revoked token or a server's limit of streams. The
      // waiters would then hang without an error. So each waiter reads the store, and fails if that read is refused, too.
      const mayLast = endsWaits(error) || error.reason._tag === "Overloaded"
      return Stream.fromEffect(Effect.andThen(mayLast ? this.recheckWaiters() : Effect.void, Effect.fail(error)))
    }
    // A stream that simply ends is treated as broken, too, and is opened again.
    const untilBroken = Stream.catchCause(Stream.concat(changes, Stream.failCause(Cause.empty)), broken)
    return Stream.runForEachArray(
      outages.retryStream(untilBroken, () => true),
      (all) => this.onChanges(all)
    )
  })

  private onChanges(changes: ReadonlyArray<Change>): Effect.Effect<void> {
    let hasGap = false
    for (const change of changes) {
      if (change._tag === "Commit") {
        const keys = change.changes.map(({ key }) => key)
        this.notifyWaiters(change.version, keys)
      } else if (change._tag === "Progress") this.position = Math.max(this.position, change.version)
      else {
        this.skipTo(change.to)
        hasGap = true
        // A waiter's filter (`wakes`) must see every commit in order, and the gap has skipped some. So such a waiter
        // wakes now.
        for (const waiter of this.ownWaiters()) if (waiter.wakes !== undefined) this.waiters.wakeNow(waiter)
      }
    }
    // A `Progress` says that nothing of interest has changed, which is no reason to distrust the read cache.
    if (changes.some(({ _tag }) => _tag !== "Progress"))
      this.engine.changedVersion = Math.max(this.engine.changedVersion, this.position)
    return hasGap ? this.recheckWaiters() : Effect.void
  }

  private notifyWaiters(version: Version, keys: ReadonlyArray<Key>): void {
    if (version <= this.position) return
    this.position = version
    this.remember(version, keys)
    this.waiters.notify(version, keys, this)
  }

  private ownWaiters(): ReadonlyArray<AttemptWaiter> {
    // The cast is right, because only `waitForChange.ts` creates waiters.
    return (this.waiters.snapshot() as ReadonlyArray<AttemptWaiter>).filter(({ feed }) => feed === this)
  }

  /**
   * Compares each waiter's read set with the store, and wakes those whose data has changed. A waiter fails if the store
   * refuses that permanently.
   */
  private recheckWaiters(): Effect.Effect<void> {
    const { reader, waiters } = this
    return Effect.forEach(
      this.ownWaiters(),
      (blocked) => {
        const checked = this.engine.outages.retry(reader.check(blocked.attempt), (error) => !endsWaits(error))
        return Effect.match(checked, {
          onFailure: (error) => {
            if (waiters.remove(blocked)) blocked.fail(error)
          },
          onSuccess: (version) => {
            if (version === undefined) waiters.wakeNow(blocked)
            else blocked.version = version
          }
        })
      },
      { discard: true, concurrency: 16 }
    ).pipe(Effect.catchCause(() => Effect.sync(() => this.ownWaiters().forEach((waiter) => waiters.wakeNow(waiter)))))
  }
}

/** Returns the version after which a stream of changes begins: the one given, or the present one. */
export const startOf = (backend: Reads, from: Version | undefined): Effect.Effect<Version, StoreError> =>
  from === undefined
    ? Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version)
    : Effect.try({
        try: () => wholeNumber("The version `from`", from),
        // `wholeNumber` throws nothing else.
        catch: (error) => error as StoreError
      })
