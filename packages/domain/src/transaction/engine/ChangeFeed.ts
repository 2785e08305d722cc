/**
 * Wakes waiting transactions when the store reports a change of what they read. An engine has at most one feed of all
 * changes, and one for each channel of signals. A feed starts with its first waiter and ends when nobody has waited for a
 * while, because some stores keep the process alive for it. After a gap in the stream, every waiter compares what it read
 * with the store, so no wake-up is lost.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import type { Signal } from "../../backend/Backend.ts"
import type { Change } from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import { channelOf } from "../../core/keys/Signals.ts"
import type { Version } from "../../core/commits/Version.ts"
import { wholeNumber } from "../run/numbers.ts"
import type { AsyncReader } from "./AsyncReader.ts"
import type { AttemptState } from "./AttemptState.ts"
import type { StoreClient } from "./StoreClient.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "./timers.ts"
import type { Waiter, Waiters } from "./Waiters.ts"

/** Backoff before a broken feed resumes, in milliseconds. Doubles from the first value to the second. */
const firstRestartMillis = 5
const maxRestartMillis = 1_000

/** The feed ends after this time without waiters, in milliseconds. */
const idleMillis = 500

/**
 * A transaction may begin to wait after the feed has passed its snapshot. The feed remembers the keys of the latest
 * commits, so that such a waiter needn't ask the store what it has missed. Beyond so many commits or keys, the feed
 * forgets the older half.
 */
const maxRecentCommits = 512
const maxRecentKeys = 16_384

/** Backoff before a waiter is checked again after a gap, while the store is unavailable, in milliseconds. */
const gapRetryMillis = 50

/** A transaction that waits for a change. */
export interface AttemptWaiter extends Waiter {
  readonly attempt: AttemptState
  /** The feed that reports its changes. `undefined` on a store in memory. */
  readonly feed: ChangeFeed | undefined
  version: number
  /** Ends the wait with an error of the store. */
  readonly fail: (error: StoreError) => void
}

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
  private backoffMillis = firstRestartMillis
  /** Number of the feed's waiters. `wasAwaited` says whether a waiter has come since `untilIdle` last looked. */
  private waiting = 0
  private wasAwaited = false
  /** `undefined` for the feed of all changes. */
  private readonly channel: string | undefined
  /** The running feeds of channels. All feeds of an engine share this. */
  private readonly channels: Map<string, ChangeFeed>

  constructor(
    engine: StoreClient,
    waiters: Waiters,
    reader: AsyncReader,
    channel?: string,
    channels = new Map<string, ChangeFeed>()
  ) {
    this.channel = channel
    this.channels = channels
    this.engine = engine
    this.waiters = waiters
    this.reader = reader
  }

  /**
   * Returns the feed that a waiter with this read set needs. If all its keys are signals of one channel, that is the
   * feed of the channel. Otherwise it is this feed, which has all changes.
   */
  feedFor({ entries, ranges }: AttemptState["journal"]): ChangeFeed {
    if (this.engine.backend.signals === undefined || ranges !== undefined) return this
    const [channel, ...others] = entries.flatMap(({ key, read }) => (read ? [channelOf(key)] : []))
    if (channel === undefined || others.some((other) => other !== channel)) return this
    const feed =
      this.channels.get(channel) ?? new ChangeFeed(this.engine, this.waiters, this.reader, channel, this.channels)
    this.channels.set(channel, feed)
    return feed
  }

  /** Keeps the feed running for a waiter, until the returned function is called. */
  retain(): () => void {
    this.waiting++
    this.wasAwaited = true
    let isRetained = true
    return () => {
      if (isRetained) this.waiting--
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
          if (this.channel !== undefined) this.channels.delete(this.channel)
          return Effect.void
        })
      )
    )
  )

  private readonly untilIdle: Effect.Effect<void> = Effect.suspend(() => {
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

  /** Whether a commit after `since` changed something that an attempt read. `undefined` if no longer known. */
  hasTouched({ journal }: Pick<AttemptState, "journal">, since: Version): boolean | undefined {
    if (this.position <= since) return false
    if (since < this.recentFrom) return undefined
    for (let i = this.recent.length - 1; i >= 0 && this.recent[i]!.version > since; i--) {
      for (const key of this.recent[i]!.keys) {
        if (journal.find(key)?.read === true) return true
        for (const { end, start } of journal.ranges ?? []) if (key >= start && key < end) return true
      }
    }
    return false
  }

  private readonly run: Effect.Effect<never> = Effect.suspend(() =>
    Effect.forever(
      Effect.flatMap(
        Effect.exit(
          Effect.suspend(() => {
            const { channel, engine, position: from } = this
            return channel === undefined
              ? Stream.runForEachArray(engine.backend.changes({ from, values: false }), (all) => this.onChanges(all))
              : Stream.runForEach(engine.backend.signals!(channel, from), (signal) => this.onSignal(signal))
          })
        ),
        (exit) => {
          const backoff = this.backoffMillis
          this.backoffMillis = Math.min(backoff * 2, maxRestartMillis)
          const error = Option.getOrUndefined(Exit.findErrorOption(exit))
          // The stream failed for a reason that may be permanent, such as a revoked token. The waiters would then hang
          // without an error. So each waiter reads the store, and fails if that read is refused, too.
          const checked = error?.endsWaits === true ? this.recheckWaiters() : Effect.void
          return Effect.andThen(checked, Effect.sleep(backoff))
        }
      )
    )
  )

  private onSignal({ keys, version }: Signal): Effect.Effect<void> {
    this.backoffMillis = firstRestartMillis
    if (keys === "unknown") this.skipTo(version)
    else this.notifyWaiters(version, keys)
    return this.afterChanges(keys === "unknown")
  }

  private onChanges(changes: ReadonlyArray<Change>): Effect.Effect<void> {
    this.backoffMillis = firstRestartMillis
    let hasGap = false
    for (const change of changes) {
      if (change._tag === "Commit") {
        const keys = change.changes.map(({ key }) => key)
        this.notifyWaiters(change.version, keys)
      } else if (change._tag === "Progress") this.position = Math.max(this.position, change.version)
      else {
        this.skipTo(change.to)
        hasGap = true
      }
    }
    return this.afterChanges(hasGap)
  }

  private notifyWaiters(version: Version, keys: ReadonlyArray<Key>): void {
    if (version <= this.position) return
    this.position = version
    this.remember(version, keys)
    for (const key of keys) this.waiters.notify(version, key)
  }

  private afterChanges(hasGap: boolean): Effect.Effect<void> {
    this.engine.changedVersion = Math.max(this.engine.changedVersion, this.position)
    return hasGap ? this.recheckWaiters() : Effect.void
  }

  /**
   * Compares each waiter's read set with the store, and wakes those whose data has changed. A waiter fails if the store
   * refuses that permanently.
   */
  private recheckWaiters(): Effect.Effect<void> {
    const { reader, waiters } = this
    // The cast is right, because only `waitForChange.ts` creates waiters.
    const own = () => (waiters.snapshot() as ReadonlyArray<AttemptWaiter>).filter(({ feed }) => feed === this)
    return Effect.forEach(
      own(),
      (blocked) => {
        const checked = Effect.retry(reader.fetcher.check(blocked.attempt), {
          schedule: Schedule.spaced(gapRetryMillis),
          while: (error) => !error.endsWaits
        })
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
    ).pipe(Effect.catchCause(() => Effect.sync(() => own().forEach((waiter) => waiters.wakeNow(waiter)))))
  }
}

/** Returns the version after which a stream of changes begins: the one given, or the present one. */
export const startOf = (
  { backend }: Pick<StoreClient, "backend">,
  from: Version | undefined
): Effect.Effect<Version, StoreError> =>
  from === undefined
    ? Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version)
    : Effect.try({
        try: () => wholeNumber("The version `from`", from),
        // `wholeNumber` throws nothing else.
        catch: (error) => error as StoreError
      })
